use std::sync::Arc;

use expect_test::expect;
use skep_api::{Result, STACK_LABEL, SecretBytes};

use super::stacks::summary;
use crate::state::ReplacedContent;
use crate::tests::{Cluster, cluster, secret_spec, service_spec};
use crate::*;

/// Rotates a secret with a credential that is limited to `stack`, or swarm-wide.
fn rotated_by(cluster: &mut Cluster, stack: Option<&str>, name: &str, data: &str) -> String {
    let (view, data) = (cluster.view(), SecretBytes::new(data.as_bytes().to_vec()));
    let admitted = admit_rotate_secret(&view, name, data, &mut cluster.ids);
    let owned = admitted.and_then(|(mut changes, actions)| {
        admit_owner(&view, stack, &mut changes)?;
        Ok((changes, actions))
    });
    summary(cluster, owned)
}

fn rotated(cluster: &mut Cluster, name: &str, data: &str) -> String {
    rotated_by(cluster, None, name, data)
}

/// The files that a service has of secrets and configs: `target=name`.
fn files(cluster: &Cluster, service: &str) -> String {
    let view = cluster.view();
    let component = &view.service_named(service).expect(service).spec.task.component;
    let secrets = component.secrets.iter().map(|r| (r.target.name.clone(), r.name.clone()));
    let configs = component.configs.iter().map(|r| (r.target.name.clone(), r.name.clone()));
    let files = secrets.chain(configs).map(|(target, name)| format!("{target}={name}"));
    files.collect::<Vec<_>>().join(" ")
}

#[test]
fn all_services_that_use_a_secret_get_the_next_version_where_the_old_one_was() {
    let mut cluster = cluster(
        "node n1
         secret key
         secret other
         config key
         svc api secret=key:/app/key secret=other config=key:/app/conf
         svc web secret=key
         svc lone secret=other
         run",
    );
    expect![[r#"
        Creating secret key-v2
        Updating service api secrets
        Updating service web secrets
        3 changes
    "#]]
    .assert_eq(&rotated(&mut cluster, "key", "two"));
    cluster.run("run");
    assert_eq!(files(&cluster, "api"), "/app/key=key-v2 other=other /app/conf=key");
    assert_eq!(files(&cluster, "lone"), "other=other");
    assert_eq!(rotated(&mut cluster, "key", "two"), "0 changes\n", "once is enough");

    rotated(&mut cluster, "key-v2", "hush");
    assert_eq!(files(&cluster, "web"), "key=key-v3", "the first had that content, and is no newer");

    // Whichever version is named and used, the newest takes its place.
    let view = cluster.view();
    let web = view.service_named("web").expect("web");
    let write = |write| admit_update_service(&view, web.id, web.meta.version, write);
    assert!(write(ServiceWrite::Rollback).is_err(), "it would restore a replaced value");
    let older = ServiceWrite::Spec(Box::new(service_spec("web", &["secret=key-v2:key"])));
    cluster.apply(write(older).expect("it can name a version"));
    assert_eq!(files(&cluster, "web"), "key=key-v2");
    expect![[r#"
        Updating service web secrets
        1 changes
    "#]]
    .assert_eq(&rotated(&mut cluster, "key", "hush"));

    let view = cluster.view();
    let admitted = admit_rotate_config(&view, "key", Arc::new(b"two".to_vec()), &mut cluster.ids);
    expect![[r#"
        Creating config key-v2
        Updating service api configs
        2 changes
    "#]]
    .assert_eq(&summary(&mut cluster, admitted));
    assert_eq!(files(&cluster, "api"), "/app/key=key-v3 other=other /app/conf=key-v2");
}

#[test]
fn nothing_is_rotated_if_anything_is_wrong() {
    let mut cluster = cluster("node n1\nsecret key\nsvc web secret=key");
    let before = cluster.store.clone();
    expect!["secret data must be larger than 0 and less than 512000 bytes\n"].assert_eq(&rotated(
        &mut cluster,
        "key",
        "",
    ));
    expect!["secret nobody not found\n"].assert_eq(&rotated(&mut cluster, "nobody", "two"));
    assert_eq!(cluster.store, before);
}

#[test]
fn names_that_people_made_up_are_passed_over_and_old_versions_are_forgotten() {
    let mut cluster = cluster("node n1\nsecret key\nsecret key-v2\nsvc web secret=key\nrun");
    assert!(rotated(&mut cluster, "key", "3").starts_with("Creating secret key-v3\n"));
    for content in 4..=12 {
        rotated(&mut cluster, "key", &content.to_string());
        cluster.run("run\nrun\nrun");
    }
    let view = cluster.view();
    let mut names: Vec<_> = view.secrets().map(|secret| secret.spec.name.as_str()).collect();
    names.sort_unstable();
    // Kept: the name in the files, the unrelated second one, and five for rollbacks.
    expect!["key key-v10 key-v11 key-v12 key-v2 key-v7 key-v8 key-v9"].assert_eq(&names.join(" "));
}

/// A swarm that records owners, with objects of the stack `shop` and of others.
fn shared() -> Cluster {
    let mut cluster = cluster("node n1\nsecret key\nsvc web secret=key");
    let mut make = |stack: Option<&str>, name: &str, labels: &[(&str, &str)]| {
        let mut spec = secret_spec(name, "hush");
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        spec.labels.extend(labels);
        let view = cluster.view();
        let mut made = admit_create_secret(&view, spec, &mut cluster.ids).expect("fits");
        admit_owner(&view, stack, &mut made.changes).expect("their own");
        cluster.apply(made.changes);
    };
    make(Some("shop"), "shop_key", &[]);
    make(Some("shop"), "shop_spy", &[("skep.version_of", "key")]);
    let mut serve = |stack: Option<&str>, name: &str, secret: &str| -> Result<()> {
        let view = cluster.view();
        let spec = service_spec(name, &[&format!("secret={secret}")]);
        let mut made = admit_create_service(&view, spec, &mut cluster.ids)?;
        admit_owner(&view, stack, &mut made.changes)?;
        cluster.apply(made.changes);
        Ok(())
    };
    serve(Some("shop"), "shop_web", "shop_key").expect("their own");
    serve(Some("shop"), "shop_thief", "shop_spy").expect("their own");
    cluster
}

#[test]
fn a_label_gives_no_access_to_a_foreign_secrets_successor() {
    let mut cluster = shared();
    expect![[r#"
        Creating secret key-v2
        Updating service web secrets
        2 changes
    "#]]
    .assert_eq(&rotated(&mut cluster, "key", "two"));
    assert_eq!(files(&cluster, "shop_thief"), "shop_spy=shop_spy");
    expect!["Permission denied: `key-v3` is not part of the stack shop\n"].assert_eq(&rotated_by(
        &mut cluster,
        Some("shop"),
        "shop_spy",
        "three",
    ));
}

#[test]
fn a_stacks_users_rotate_its_objects_unless_others_use_them() {
    let mut cluster = shared();
    // The result belongs to the stack, whichever caller rotates.
    for (stack, content) in [(None, "two"), (Some("shop"), "three")] {
        let summary = rotated_by(&mut cluster, stack, "shop_key", content);
        assert!(summary.ends_with("Updating service shop_web secrets\n3 changes\n"), "{summary}");
    }
    let view = cluster.view();
    for name in ["shop_key-v2", "shop_key-v3"] {
        let secret = view.secret_named(name).expect(name);
        assert_eq!((&*secret.meta.stack, secret.spec.labels.get(STACK_LABEL)), ("shop", None));
    }
    cluster.run("svc guest secret=shop_key-v3");
    let before = cluster.store.clone();
    let refused = rotated_by(&mut cluster, Some("shop"), "shop_key", "four");
    assert!(refused.starts_with("Permission denied: service "), "{refused}");
    assert_eq!(cluster.store, before, "not for their own services either");
}

#[test]
fn a_deploy_leaves_what_was_rotated_by_hand() {
    let mut cluster = cluster("node n1\nsecret key");
    let request = |content: &str| StackRequest {
        stack: "todo".to_owned(),
        secrets: vec![secret_spec("todo_own", content)],
        services: vec![service_spec("todo_web", &["secret=key", "secret=todo_own"])],
        ..StackRequest::default()
    };
    let deploy = |cluster: &mut Cluster, request| {
        let admitted = admit_stack(&cluster.view(), request, &mut cluster.ids);
        summary(cluster, admitted)
    };
    deploy(&mut cluster, request("hush"));
    rotated(&mut cluster, "key", "two");
    rotated(&mut cluster, "todo_own", "two");
    assert_eq!(files(&cluster, "todo_web"), "key=key-v2 todo_own=todo_own-v2");
    deploy(&mut cluster, request("hush"));
    assert_eq!(files(&cluster, "todo_web"), "key=key-v2 todo_own=todo_own-v2");
    // Swarm has no versions.
    cluster.run("compat swarm");
    deploy(&mut cluster, request("hush"));
    assert_eq!(files(&cluster, "todo_web"), "key=key todo_own=todo_own");
}

#[test]
fn a_deploy_does_not_bring_back_content_that_a_rotation_replaced() {
    let mut cluster = cluster("node n1");
    // Returns the content that the service gets, and the number of warnings.
    let deploy = |cluster: &mut Cluster, content: &str| {
        let request = StackRequest {
            stack: "todo".to_owned(),
            secrets: vec![secret_spec("todo_key", content)],
            services: vec![service_spec("todo_web", &["secret=todo_key"])],
            ..StackRequest::default()
        };
        let warnings = request.replaced_content_warnings(&cluster.view()).len();
        let (mut changes, _) = admit_stack(&cluster.view(), request, &mut cluster.ids).unwrap();
        admit_owner(&cluster.view(), Some("todo"), &mut changes).unwrap();
        cluster.apply(changes);
        let view = cluster.view();
        let used = view.service_named("todo_web").unwrap().spec.task.component.secrets[0].id;
        let data = view.secret(used).unwrap().spec.data.expose();
        format!("{} {warnings}", String::from_utf8_lossy(data))
    };
    deploy(&mut cluster, "leaked");
    rotated_by(&mut cluster, Some("todo"), "todo_key", "two");
    assert_eq!(deploy(&mut cluster, "leaked"), "two 1");
    let (view, key) = (cluster.view(), "todo/todo_key");
    let stored = serde_json::to_string(view.get::<ReplacedContent>(key).unwrap()).unwrap();
    let golden = include_str!("../../../../../../tests/golden/level-7.replaced-content.json");
    assert_eq!(stored, golden.trim());

    cluster.run("run\nrun\nrun");
    let first = view.secret_named("todo_key").unwrap().id;
    cluster.apply(admit_remove_secret(&cluster.view(), first).unwrap());
    for (content, expected) in
        [("leaked", "two 1"), ("two", "two 0"), ("three", "three 0"), ("leaked", "three 1")]
    {
        assert_eq!(deploy(&mut cluster, content), expected);
    }
    rotated(&mut cluster, "todo_key", "leaked");
    assert_eq!(deploy(&mut cluster, "three"), "leaked 1");
    assert_eq!(deploy(&mut cluster, "leaked"), "leaked 0");
    cluster.apply(admit_remove_stack(&cluster.view(), "todo").unwrap().0);
    assert_eq!(cluster.view().get::<ReplacedContent>(key), None);
}

fn create(cluster: &mut Cluster, name: &str, settings: &[&str]) -> Vec<String> {
    let spec = service_spec(name, settings);
    let created = admit_create_service(&cluster.view(), spec, &mut cluster.ids).unwrap();
    cluster.apply(created.changes);
    skep_api::Note::texts(rotation_warnings(&cluster.view(), created.id))
}

#[test]
fn a_new_reference_to_the_original_name_gets_the_newest_version() {
    let mut cluster = cluster("node n1\nsecret key\nconfig conf\nsvc old secret=key\nsvc bare");
    let first = cluster.view().secret_named("key").unwrap().id;
    rotated(&mut cluster, "key", "two");
    let content = Arc::new(b"two".to_vec());
    let admitted = admit_rotate_config(&cluster.view(), "conf", content, &mut cluster.ids);
    summary(&mut cluster, admitted);
    assert!(create(&mut cluster, "new", &["secret=key", "config=conf"]).is_empty());
    assert_eq!(files(&cluster, "new"), "key=key-v2 conf=conf-v2");

    // Docker's client sends the ID.
    let write = |cluster: &mut Cluster, name: &str, write| {
        let view = cluster.view();
        let service = view.service_named(name).unwrap();
        cluster
            .apply(admit_update_service(&view, service.id, service.meta.version, write).unwrap());
    };
    for name in ["bare", "old"] {
        let mut spec = service_spec(name, &["secret=key", "replicas=2"]);
        spec.task.component.secrets[0].id = first;
        write(&mut cluster, name, ServiceWrite::Spec(Box::new(spec)));
        assert_eq!(files(&cluster, name), "key=key-v2");
    }

    rotated(&mut cluster, "key", "three");
    let warnings = create(&mut cluster, "pinned", &["secret=key-v2"]);
    assert_eq!(warnings, ["secret key-v2 was rotated; the newer version is key-v3"]);
    cluster.apply(vec![Change::Remove(Key::Secret(first))]);
    create(&mut cluster, "late", &["secret=key"]);
    assert_eq!(files(&cluster, "late"), "key=key-v3");
    rotated(&mut cluster, "key", "four");
    assert_eq!(files(&cluster, "late"), "key=key-v4");
}

#[test]
fn an_external_secret_follows_its_own_versions_whichever_stack_owns_it() {
    let mut cluster = shared();
    rotated(&mut cluster, "shop_key", "two");
    for stack in ["shop", "blog"] {
        let name = format!("{stack}_api");
        let services = vec![service_spec(&name, &["secret=shop_key", "secret=key"])];
        let request = StackRequest { stack: stack.to_owned(), services, ..Default::default() };
        let admitted = admit_stack(&cluster.view(), request, &mut cluster.ids);
        summary(&mut cluster, admitted);
        assert_eq!(files(&cluster, &name), "shop_key=shop_key-v2 key=key");
    }
    let key = cluster.view().secret_named("key").unwrap().id;
    cluster.run("rm web\nrm shop_api\nrm blog_api");
    cluster.apply(vec![Change::Remove(Key::Secret(key))]);
    let spec = service_spec("new", &["secret=key"]);
    let refused = admit_create_service(&cluster.view(), spec, &mut cluster.ids).unwrap_err();
    assert_eq!(refused.message, "secret not found: key", "shop_spy has only the label");
}

#[test]
fn a_new_service_gets_the_content_that_a_stack_returned_to() {
    let mut cluster = cluster("node n1");
    for content in ["one", "two", "one"] {
        let request = StackRequest {
            stack: "todo".to_owned(),
            secrets: vec![secret_spec("todo_key", content)],
            services: vec![service_spec("todo_web", &["secret=todo_key"])],
            ..StackRequest::default()
        };
        let admitted = admit_stack(&cluster.view(), request, &mut cluster.ids);
        summary(&mut cluster, admitted);
    }
    let view = cluster.view();
    assert!(rotation_warnings(&view, view.service_named("todo_web").unwrap().id).is_empty());
    // A rollback looks the same, and may have brought back a leaked secret.
    let warnings = create(&mut cluster, "new", &["secret=todo_key"]);
    assert_eq!(warnings, ["secret todo_key was rotated; the newer version is todo_key-v2"]);
    assert_eq!(files(&cluster, "new"), "todo_key=todo_key");
}

#[test]
fn only_a_numbered_name_is_a_later_version() {
    let mut cluster = cluster("node n1");
    let mut planted = secret_spec("db-vault_key", "planted");
    planted.labels.insert("skep.version_of".to_owned(), "db".to_owned());
    let created = admit_create_secret(&cluster.view(), planted, &mut cluster.ids).unwrap();
    cluster.apply(created.changes);
    let spec = service_spec("web", &["secret=db"]);
    let refused = admit_create_service(&cluster.view(), spec, &mut cluster.ids).unwrap_err();
    assert_eq!(refused.message, "secret not found: db");
}
