use std::sync::Arc;

use skep_api::AssignmentKey;

use super::*;
use crate::report::status::routes::{route_statuses, route_warnings};
use crate::state::{Change, Key, Object};
use crate::tests::{Cluster, cluster};
use crate::{View, assignments, diff};

/// A swarm with one node, which reports its port for HTTPS and an error.
fn swarm((https, error): (u16, &str), script: &str) -> Cluster {
    let mut swarm = cluster("node n1");
    let mut node = swarm.view().nodes().next().unwrap().clone();
    node.description.route_ports.https = https;
    error.clone_into(&mut node.description.route_error);
    swarm.apply(vec![Change::Update(Object::Node(node))]);
    swarm.run(script);
    swarm
}

fn write(view: &View, name: &str, routes: &str) -> Change {
    let mut service = view.service_named(name).unwrap().clone();
    Arc::make_mut(&mut service.spec).labels.insert(RouteSpec::LABEL.into(), routes.into());
    service.spec_version.0 += 1;
    Change::Update(Object::Service(service))
}

fn refusal(view: &View, visible: &View, changes: &[Change]) -> String {
    admit_routes(view, visible, changes).expect_err("refused").message
}

#[test]
fn conflicts_are_judged_on_the_outcome_of_the_whole_request() {
    let view = swarm((443, ""), "svc old label=skep.routes:a.test\nsvc new").view();
    let weighted = r#"{"host": "a.test", "weight": 1}"#;
    for (old, new, expected) in [
        (None, "a.test/api,*.a.test", None),
        (None, "A.test/", Some("already in use by service old")),
        (None, weighted, Some("already in use")),
        (Some(weighted), weighted, None),
        (Some(""), "a.test", None),
        (Some("b.test"), "b.test", Some("already in use")),
        (None, r#"{"host": "a.test/a", "tls": "off"}"#, None),
        (
            Some(r#"{"host": "a.test", "tls": "local"}"#),
            r#"{"host": "a.test/a", "tls": "off"}"#,
            Some("another `tls`"),
        ),
    ] {
        let mut changes = vec![write(&view, "new", new)];
        changes.extend(old.map(|old| write(&view, "old", old)));
        match expected {
            None => assert_eq!(admit_routes(&view, &view, &changes), Ok(()), "{new}"),
            Some(text) => assert!(refusal(&view, &view, &changes).contains(text), "{new}"),
        }
    }
    let message = refusal(&view, &view.of_stack("other"), &[write(&view, "new", "a.test/login")]);
    assert_eq!(
        message,
        "route a.test/login of service new: the host is already in use by another service"
    );
}

#[test]
fn a_service_keeps_the_port_that_routes_would_need() {
    let script = "svc proxy port=443:443\nsvc web\nsvc job mode=global-job";
    let view = swarm((443, ""), script).view();
    let mut changes = vec![write(&view, "web", "a.test")];
    assert_eq!(
        refusal(&view, &view, &changes),
        "route a.test needs port 443, which service proxy publishes"
    );
    assert!(!refusal(&view, &view.of_stack("other"), &changes).contains("proxy"));
    changes.push(Change::Remove(Key::Service(view.service_named("proxy").unwrap().id)));
    assert_eq!(admit_routes(&view, &view, &changes), Ok(()));

    let view = swarm((8443, ""), script).view();
    assert_eq!(admit_routes(&view, &view, &[write(&view, "web", "a.test")]), Ok(()));
    assert!(refusal(&view, &view, &[write(&view, "job", "a.test")]).contains("a job cannot"));
}

#[test]
fn a_task_change_sends_no_routes() {
    let mut swarm = swarm((443, ""), "svc web label=skep.routes:a.test\nrun");
    let before = swarm.view();
    let (node, web) = (before.nodes().next().unwrap().id, before.service_named("web").unwrap().id);
    swarm.run("state web.1 failed");
    let sent = diff(&assignments(&before, node), &assignments(&swarm.view(), node));
    let keys = Vec::from_iter(sent.set.iter().map(|item| item.key()));
    assert!(
        keys.contains(&AssignmentKey::Backend(web)) && !keys.contains(&AssignmentKey::Routes(web))
    );
}

#[test]
fn a_failing_route_says_why() {
    let script = "node n2\nsvc a label=skep.routes:a.test\nsvc b label=skep.routes:a.test";
    let view = swarm((443, "port 80 is in use"), script).view();
    let expected = [
        "on n1: port 80 is in use",
        "no healthy task; see `skep service ps b`",
        "another service has this route; remove one of the two",
    ];
    assert_eq!(route_statuses(&view, &view)[1].errors, expected);
    assert_eq!(route_warnings(&view, &view.service_named("a").unwrap().spec).notes, expected[..1]);
    assert!(route_statuses(&view, &view.of_stack("other")).is_empty());
}

#[test]
fn a_wildcard_and_a_host_under_it_need_a_caller_who_sees_both() {
    for (stack, old, new, is_refused) in [
        ("shop", "*.a.test", "x.a.test", true),
        ("shop", "x.a.test/api", "*.a.test", true),
        ("shop", "*.a.test", "y.x.a.test,a.test", false),
        ("", "*.a.test", "x.a.test", false),
    ] {
        let mut swarm = swarm((443, ""), "svc new");
        let spec = crate::tests::service_spec("old", &[&format!("label=skep.routes:{old}")]);
        let mut created = crate::admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap();
        let scope = Some(stack).filter(|stack| !stack.is_empty());
        for change in &mut created.changes {
            if let (Change::Create(Object::Service(service)), Some(stack)) = (change, scope) {
                service.meta.stack = stack.to_owned();
            }
        }
        swarm.apply(created.changes);
        let view = swarm.view();
        let changes = [write(&view, "new", new)];
        assert_eq!(admit_routes(&view, &view, &changes), Ok(()));
        let scoped = admit_routes(&view, &view.of_stack("other"), &changes);
        assert_eq!(scoped.is_err(), is_refused, "{old} {new}");
    }
}

#[test]
fn a_route_fails_while_all_its_weights_are_zero() {
    for (other, errors) in [(0, 1), (1, 0)] {
        let route = |weight| format!(r#"label=skep.routes:{{"host":"a.test","weight":{weight}}}"#);
        let view =
            swarm((443, ""), &format!("svc a {}\nsvc b {}\nrun", route(0), route(other))).view();
        assert_eq!(route_statuses(&view, &view)[0].errors.len(), errors);
    }
}

#[test]
fn a_redirected_host_has_one_owner_and_a_shared_route_one_protection() {
    let swarm = swarm((443, ""), "svc old\nsvc new");
    let view = swarm.view();
    let route = |keys: &str| format!(r#"{{"host": "a.test", "weight": 1, {keys}}}"#);
    let old = write(&view, "old", &route(r#""redirect_from": "b.test", "allow_from": "::1""#));
    for (new, expected) in [
        (route(r#""redirect_from": "b.test", "allow_from": "::1/128""#), ""),
        (route(r#""allow_from": "::/0""#), "another `basic_auth` or `allow_from`"),
        (route(r#""allow_from": "::1", "basic_auth": "s""#), "another `basic_auth`"),
        (r#"{"host": "b.test", "weight": 1}"#.to_owned(), "already in use"),
        (r#"{"host": "c.test", "redirect_from": "a.test"}"#.to_owned(), "already in use"),
    ] {
        let result = admit_routes(&view, &view, &[old.clone(), write(&view, "new", &new)]);
        let message = result.err().map(|error| error.message).unwrap_or_default();
        assert!(message.contains(expected) && message.is_empty() == expected.is_empty(), "{new}");
    }
}

#[test]
fn the_services_of_a_shared_route_remove_the_forms_password_in_turn() {
    let mut swarm = swarm((443, ""), "svc old\nsvc new");
    let route = |keys: &str| format!(r#"{{"host": "a.test", "weight": 1{keys}}}"#);
    let (open, login) = (route(""), route(r#", "basic_auth": "ui-login-1""#));
    let file = route(r#", "basic_auth": "staff""#);
    for (own, other, is_admitted) in
        [(&file, &login, false), (&login, &file, false), (&login, &login, true)]
    {
        let view = swarm.view();
        swarm.apply(vec![write(&view, "old", own), write(&view, "new", other)]);
        let view = swarm.view();
        let result = admit_routes(&view, &view, &[write(&view, "old", &open)]);
        assert_eq!(result.is_ok(), is_admitted, "{own} {other}");
    }
    let view = swarm.view();
    let first = vec![write(&view, "old", &open)];
    let warnings = crate::removal_warnings(&view, &first);
    assert!(warnings.iter().any(|it| it.starts_with("service new shares route")), "{warnings:?}");
    swarm.apply(first);
    let view = swarm.view();
    assert_eq!(admit_routes(&view, &view, &[write(&view, "new", &open)]), Ok(()));
}
