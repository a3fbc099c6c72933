use expect_test::{Expect, expect};
use skep_api::{IdGen, NetworkSpec, RouteSpec, STACK_LABEL};

use crate::tests::{Cluster, cluster, config_spec, lint, secret_spec, service_spec};
use crate::write::admit::network_update::unapplied_network_changes;
use crate::*;

/// Makes something wrong.
type Break = fn(&mut StackRequest);

fn request() -> StackRequest {
    let network = NetworkSpec { name: "todo_default".to_owned(), ..NetworkSpec::default() };
    StackRequest {
        stack: "todo".to_owned(),
        networks: vec![network],
        secrets: vec![secret_spec("todo_key", "hush")],
        configs: vec![config_spec("todo_site", "{}")],
        services: vec![
            service_spec("todo_web", &["net=todo_default:web", "port=80:80", "config=todo_site"]),
            service_spec("todo_db", &["net=todo_default:db", "secret=todo_key"]),
        ],
        external_networks: Vec::new(),
        prune: Prune::Keep,
        content: Content::Rotates,
    }
}

/// Deploys, and returns the actions and the number of changes.
fn deploy(cluster: &mut Cluster, request: StackRequest) -> String {
    let mut ids = IdGen::from_u64(77);
    std::mem::swap(&mut ids, &mut cluster.ids);
    let admitted = admit_stack(&cluster.view(), request, &mut ids);
    std::mem::swap(&mut ids, &mut cluster.ids);
    summary(cluster, admitted)
}

/// Applies the changes; returns the actions.
pub(super) fn summary(
    cluster: &mut Cluster,
    admitted: skep_api::Result<(Vec<Change>, Vec<Action>)>,
) -> String {
    let (changes, actions) = match admitted {
        Ok(admitted) => admitted,
        Err(error) => return format!("{}\n", error.message),
    };
    let kind = |key: &Key| key.to_string().split(' ').next().unwrap_or_default().to_owned();
    let line = |a: &Action| {
        let changes: String = a.changes.iter().map(|part| format!(" {part}")).collect();
        let verb = match a.verb {
            Verb::Create => "Creating",
            Verb::Update => "Updating",
            Verb::Remove => "Removing",
        };
        format!("{verb} {} {}{changes}\n", kind(&a.key), a.name)
    };
    let mut text: String = actions.iter().map(line).collect();
    text.push_str(&format!("{} changes\n", changes.len()));
    cluster.apply(changes);
    lint(&cluster.view());
    text
}

#[track_caller]
fn check(text: String, expected: Expect) {
    expected.assert_eq(&text);
}

#[test]
fn a_stack_is_written_networks_first_and_services_last() {
    let mut cluster = cluster("node n1");
    check(
        deploy(&mut cluster, request()),
        expect![[r#"
        Creating network todo_default
        Creating secret todo_key
        Creating config todo_site
        Creating service todo_web
        Creating service todo_db
        5 changes
    "#]],
    );
    cluster.run("run");
    let view = cluster.view();
    assert_eq!(view.stack_services("todo").count(), 2);
    let network = view.network_named("todo_default").expect("made");
    assert_eq!(network.spec.labels.get(STACK_LABEL).map(String::as_str), Some("todo"));
    assert_eq!(view.services_on(network.id).count(), 2, "names became ids");
}

#[test]
fn the_same_stack_again_changes_nothing_and_says_so() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    cluster.run("run\nupdate todo_web force=3\nrun");
    let tasks: Vec<_> = cluster.view().tasks().map(|task| task.id).collect();
    check(
        deploy(&mut cluster, request()),
        expect![[r#"
        Updating service todo_web
        Updating service todo_db
        0 changes
    "#]],
    );
    cluster.run("run");
    assert_eq!(cluster.view().tasks().map(|task| task.id).collect::<Vec<_>>(), tasks);
}

#[test]
fn a_changed_stack_updates_its_services_and_prunes_on_request() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    let mut next = request();
    next.services.pop();
    next.services[0].task.component.image = "web:2".to_owned();
    next.services.push(service_spec("todo_api", &[]));
    check(
        deploy(&mut cluster, next.clone()),
        expect![[r#"
            Updating service todo_web image
            Creating service todo_api
            2 changes
        "#]],
    );
    next.prune = Prune::Remove;
    check(
        deploy(&mut cluster, next),
        expect![[r#"
        Removing service todo_db
        Updating service todo_web
        Updating service todo_api
        1 changes
    "#]],
    );
}

#[test]
fn changed_content_refuses_the_whole_stack_if_it_is_fixed() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    let before = cluster.store.clone();
    let mut next = request();
    next.content = Content::Fixed;
    next.services[0].task.component.image = "web:2".to_owned();
    next.configs[0] = config_spec("todo_site", "changed");
    check(
        deploy(&mut cluster, next.clone()),
        expect![[r#"
        failed to update config todo_site: only updates to Labels are allowed
    "#]],
    );
    next.configs.clear();
    next.secrets[0] = secret_spec("todo_key", "changed");
    check(
        deploy(&mut cluster, next),
        expect![[r#"
        failed to update secret todo_key: only updates to Labels are allowed
    "#]],
    );
    assert_eq!(cluster.store, before, "nothing is half done");
}

#[test]
fn nothing_is_written_if_anything_is_wrong() {
    let mut cluster = cluster("node n1\nsvc other port=90:90\nnet todo_taken");
    let before = cluster.store.clone();
    let broken: [(&str, Break); 9] = [
        ("port of another", |r| r.services[1] = service_spec("todo_db", &["port=90:1"])),
        ("port of the stack", |r| r.services[1] = service_spec("todo_db", &["port=80:1"])),
        ("no such secret", |r| r.services[1] = service_spec("todo_db", &["secret=nope"])),
        ("no such network", |r| r.services[1] = service_spec("todo_db", &["net=nope"])),
        ("no external network", |r| r.external_networks.push("outside".to_owned())),
        ("a name of another", |r| r.networks[0].name = "todo_taken".to_owned()),
        ("a service of another", |r| r.services[1].name = "other".to_owned()),
        ("a service twice", |r| r.services[1].name = "todo_web".to_owned()),
        ("no stack name", |r| r.stack = "\" \"".to_owned()),
    ];
    let mut text = String::new();
    for (what, break_it) in broken {
        let mut request = request();
        break_it(&mut request);
        text.push_str(&format!("{what}: {}", deploy(&mut cluster, request)));
    }
    assert_eq!(cluster.store, before);
    let services = cluster.view();
    let other = services.service_named("other").expect("other").id.to_string();
    check(
        text.replace(&other, "ID"),
        expect![[r#"
            port of another: failed to create service todo_db: port '90' is already in use by service 'other' (ID) as an ingress port
            port of the stack: failed to create service todo_db: port '80' is already in use by service 'todo_web' (2y06qhpjxk0zkonnfjn3qdgse) as an ingress port
            no such secret: failed to create service todo_db: secret not found: nope
            no such network: failed to create service todo_db: network nope not found
            no external network: network "outside" is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed
            a name of another: failed to create network todo_taken: network with name todo_taken already exists
            a service of another: failed to create service other: name conflicts with an existing object: service other already exists
            a service twice: service todo_web is in the stack twice
            no stack name: invalid stack name: "\" \""
        "#]],
    );
}

#[test]
fn a_port_may_move_between_services_of_a_stack() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    let mut next = request();
    next.services[0].endpoint.ports[0].published = 81;
    next.services[1].endpoint.ports = request().services[0].endpoint.ports.clone();
    next.services.reverse();
    check(
        deploy(&mut cluster, next),
        expect![[r#"
            Updating service todo_db ports
            Updating service todo_web ports
            2 changes
        "#]],
    );
}

#[test]
fn a_removed_stack_leaves_nothing_behind() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    cluster.run("run");
    let admitted = admit_remove_stack(&cluster.view(), "todo");
    check(
        summary(&mut cluster, admitted),
        expect![[r#"
        Removing service todo_db
        Removing service todo_web
        Removing secret todo_key
        Removing config todo_site
        Removing network todo_default
        5 changes
    "#]],
    );
    cluster.run("run");
    let view = cluster.view();
    assert_eq!((view.tasks_len(), view.services().count(), view.networks().count()), (0, 0, 1));
    assert_eq!(view.kept_specs().count(), 0);
    assert_eq!(view.addresses().keys().count(), 0);
    let nothing = admit_remove_stack(&view, "todo").expect("no such stack is no error");
    assert_eq!(nothing, (Vec::new(), Vec::new()));
}

#[test]
fn a_stack_that_others_use_is_not_removed() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    cluster.run("svc guest net=todo_default");
    let error = admit_remove_stack(&cluster.view(), "todo").expect_err("it is in use");
    assert_eq!(error.message, "failed to remove some resources from stack: todo");
    assert!(error.hint.expect("a reason").contains("is in use by service"));
}

/// The existing configs and secrets, and those that the stack's services use.
fn versions(cluster: &Cluster) -> String {
    let view = cluster.view();
    let mut names: Vec<_> = view.configs().map(|config| config.spec.name.clone()).collect();
    names.extend(view.secrets().map(|secret| secret.spec.name.clone()));
    names.sort();
    let mut used: Vec<_> = view
        .services()
        .flat_map(|service| {
            let component = &service.spec.task.component;
            let configs = component.configs.iter().map(|reference| reference.name.clone());
            configs.chain(component.secrets.iter().map(|reference| reference.name.clone()))
        })
        .collect();
    used.sort();
    format!("{}; used: {}", names.join(" "), used.join(" "))
}

fn with_site(content: &str, keep: &str) -> StackRequest {
    let mut next = request();
    next.configs[0] = config_spec("todo_site", content);
    let labels = &mut next.services[0].labels;
    labels.insert("skep.keep_versions".to_owned(), keep.to_owned());
    next
}

#[test]
fn changed_content_gets_a_new_version_that_services_are_updated_to() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    cluster.run("run");
    check(
        deploy(&mut cluster, with_site("two", "1")),
        expect![[r#"
            Creating config todo_site-v2
            Updating service todo_web configs deploy.labels
            Updating service todo_db
            2 changes
        "#]],
    );
    cluster.run("run");
    check(
        versions(&cluster),
        expect!["todo_key todo_site todo_site-v2; used: todo_key todo_site-v2"],
    );
    // Unchanged content reuses its version.
    check(
        deploy(&mut cluster, with_site("two", "1")),
        expect![[r#"
        Updating service todo_web
        Updating service todo_db
        0 changes
    "#]],
    );
    // An earlier version is reused.
    let before = with_site("{}", "1");
    check(
        deploy(&mut cluster, before),
        expect![[r#"
            Updating service todo_web configs
            Updating service todo_db
            1 changes
        "#]],
    );
    cluster.run("run");
    check(versions(&cluster), expect!["todo_key todo_site todo_site-v2; used: todo_key todo_site"]);
    // Only the configured number of unused versions is kept.
    deploy(&mut cluster, with_site("three", "1"));
    cluster.run("run\nrun\nrun");
    check(
        deploy(&mut cluster, with_site("three", "1")),
        expect![[r#"
            Updating service todo_web
            Updating service todo_db
            0 changes
        "#]],
    );
    check(
        versions(&cluster),
        expect!["todo_key todo_site todo_site-v2 todo_site-v3; used: todo_key todo_site-v3"],
    );
}

#[test]
fn a_version_that_is_in_use_is_not_forgotten() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    let mut next = with_site("two", "0");
    next.secrets[0] = secret_spec("todo_key", "two");
    deploy(&mut cluster, next);
    // Nothing ran yet, so that no task is of the older spec.
    check(
        versions(&cluster),
        expect!["todo_key todo_key-v2 todo_site todo_site-v2; used: todo_key-v2 todo_site-v2"],
    );
    cluster.run("run");
    deploy(&mut cluster, with_site("three", "0"));
    // The task that runs until the update replaces it has the second one.
    let text = versions(&cluster);
    assert!(text.contains("todo_site-v2 todo_site-v3"), "{text}");
}

#[test]
fn only_a_stacks_own_objects_are_replaced() {
    let mut cluster = cluster("node n1");
    let own = config_spec("todo_site", "of somebody else");
    let made =
        admit_create_config(&cluster.view(), own, &mut IdGen::from_u64(5)).expect("admitted");
    cluster.apply(made.changes);
    check(
        deploy(&mut cluster, request()),
        expect![[r#"
        failed to update config todo_site: only updates to Labels are allowed
    "#]],
    );
}

#[test]
fn running_services_swap_their_ports_and_a_rollback_swaps_them_back() {
    let mut cluster = cluster("node n1");
    let ports = |cluster: &mut Cluster| {
        cluster.run("run");
        let view = cluster.view();
        ["todo_a", "todo_b"]
            .map(|name| view.service_named(name).expect(name).endpoint.ports[0].published)
    };
    for [a, b] in [[80, 81], [81, 80]] {
        let spec = |name, port| service_spec(name, &[&format!("port={port}:{port}")]);
        let services = vec![spec("todo_a", a), spec("todo_b", b)];
        deploy(&mut cluster, StackRequest { services, ..request() });
        assert_eq!(ports(&mut cluster), [a, b]);
    }
    let view = cluster.view();
    let steps: Vec<_> = view.services().map(|s| RollbackStep::Revert(s.id)).collect();
    let mut admit = |stack: &str, steps: &[RollbackStep]| {
        admit_rollback_stack(&view, stack, steps, &mut cluster.ids)
    };
    assert!(admit("todo", &steps[..1]).unwrap_err().message.contains("already in use"));
    assert!(admit("other", &steps).unwrap_err().message.contains("not found"));
    let admitted = admit("todo", &steps);
    summary(&mut cluster, admitted);
    assert_eq!(ports(&mut cluster), [80, 81]);
}

#[test]
fn a_change_to_an_existing_network_is_applied_or_reported() {
    for (compat, internal, unapplied) in
        [("", true, "to `ipam` is"), ("\ncompat swarm", false, "to `internal`, `ipam` is")]
    {
        let mut cluster = cluster(&format!("node n1{compat}"));
        deploy(&mut cluster, request());
        cluster.run("run");
        let mut next = request();
        assert_eq!(unapplied_network_changes(&cluster.view(), "todo", &next.networks), [""; 0]);
        next.networks[0].internal = true;
        next.networks[0].ipam.subnet = "10.77.0.0/24".to_owned();
        let warnings = unapplied_network_changes(&cluster.view(), "todo", &next.networks);
        assert!(warnings.concat().contains(unapplied), "{warnings:?}");
        let reported = deploy(&mut cluster, next.clone());
        assert_eq!(reported.contains("Updating network todo_default internal\n"), internal);
        let view = cluster.view();
        let network = &view.network_named("todo_default").expect("kept").spec;
        assert_eq!((network.internal, network.ipam.subnet.as_str()), (internal, ""));
        next.networks[0].driver = "macvlan".to_owned();
        assert!(deploy(&mut cluster, next).contains("`macvlan` is not supported"));
    }
}

#[test]
fn turning_templating_on_creates_a_version() {
    let mut cluster = cluster("node n1");
    deploy(&mut cluster, request());
    let mut next = request();
    next.configs[0].labels.insert(skep_api::TEMPLATE_DRIVER_LABEL.into(), "golang".into());
    assert!(deploy(&mut cluster, next).contains("Creating config todo_site-v2"));
}

#[test]
fn a_deploy_keeps_the_password_from_the_web_uis_form() {
    let with_routes = |name: &str, routes: &str| {
        let mut spec = service_spec(name, &[]);
        spec.labels.insert(RouteSpec::LABEL.to_owned(), routes.to_owned());
        StackRequest { services: vec![spec], prune: Prune::Remove, ..request() }
    };
    let stored = r#"[{"host":"a.test","basic_auth":"todo_ui-login-1","redirect_from":"w.test"},
        "a.test/open", {"host":"a.test/staff","basic_auth":"staff"}]"#;
    let same = stored.replace(r#""basic_auth":"todo_ui-login-1","#, "");
    for (name, routes, expected) in [
        ("todo_web", same.as_str(), "todo_ui-login-1 - staff -"),
        ("todo_web", "a.test,a.test/open,a.test/staff", "todo_ui-login-1 - -"),
        ("todo_web", "b.test,w.test", "todo_ui-login-1 todo_ui-login-1"),
        ("todo_web", r#"{"host":"a.test","basic_auth":"staff"}"#, "staff"),
        ("todo_renamed", "a.test,b.test", "todo_ui-login-1 -"),
        ("todo_api", "a.test/api,b.test/api", "todo_ui-login-1 -"),
    ] {
        let mut cluster = cluster("node n1");
        deploy(&mut cluster, with_routes("todo_web", stored));
        let summary = deploy(&mut cluster, with_routes(name, routes));
        assert_eq!(summary.ends_with("\n0 changes\n"), routes == same, "{summary}");
        let view = cluster.view();
        let declared = view.service_named(name).unwrap().spec.options().routes.clone();
        let secrets = declared.iter().map(|it| it.basic_auth.as_ref().map_or("-", |it| &it.secret));
        assert_eq!(Vec::from_iter(secrets).join(" "), expected, "{routes}");
    }
}
