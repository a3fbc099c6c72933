//! Routes are written `HOST/PATH`, with `+SECRET` for a password, `@NETWORK` for an address list,
//! `~` for `strip_prefix` and `!` for a closed route.

use serde_json::json;
use skep_api::{AssignmentItem, RouteSpec, UpdateState};

use super::admit_routes;
use super::passwords::secret_name;
use crate::removal_warnings;
use crate::state::{Change, Key, RetainedRoutes};
use crate::tests::{Cluster, cluster, service_spec};
use crate::write::admit::route_secret::admit_route_secrets;
use crate::{ServiceWrite, Store, admit_abort_rollout, admit_update_service};

fn label(routes: &str) -> String {
    let long = |text: &str| {
        let mut route = json!({"strip_prefix": text.ends_with('~')});
        let mut rest = text.trim_end_matches('~');
        for (mark, key) in [('@', "allow_from"), ('+', "basic_auth")] {
            if let Some((head, value)) = rest.split_once(mark) {
                (rest, route[key]) = (head, value.into());
            }
        }
        route["host"] = rest.into();
        route
    };
    format!("label=skep.routes:{}", json!(Vec::from_iter(routes.split_whitespace().map(long))))
}

/// The routes that a node receives for `web`, which a snapshot must preserve.
fn in_force(swarm: &Cluster) -> String {
    let view = swarm.view();
    let web = view.service_named("web").unwrap().id;
    assert_eq!(Store::restore(view.snapshot()).unwrap().view().routes_of(web), view.routes_of(web));
    let all = crate::assignments(&view, view.find_node("n1").unwrap().id);
    let routes = all.values().flat_map(|item| match item {
        AssignmentItem::Routes(item) if item.service == web => item.routes.as_slice(),
        _ => &[],
    });
    let short = |route: &RouteSpec| {
        let marks = [
            secret_name(route).map(|name| format!("+{name}")),
            route.allow_from.as_ref().map(|list| format!("@{list}")),
            route.strip_prefix.then(|| "~".to_owned()),
            route.weight.map(|_| "!".to_owned()),
        ];
        format!("{route}{}", String::from_iter(marks.into_iter().flatten()))
    };
    Vec::from_iter(routes.map(short)).join(" ")
}

fn deployed_with(routes: &str, settings: &str) -> Cluster {
    let mut swarm = cluster("node n1\nnode n2\nsecret s\nsecret t");
    swarm.run(&format!(
        "svc web replicas=2 update.order=start-first {} {settings}\nrun",
        label(routes)
    ));
    swarm
}

fn deployed(routes: &str) -> Cluster {
    deployed_with(routes, "")
}

fn update(swarm: &mut Cluster, settings: &str, routes: &str) {
    swarm.run(&format!("update web {settings} {}", label(routes)));
}

fn state(swarm: &Cluster) -> Option<UpdateState> {
    Some(swarm.view().service_named("web")?.update_status.as_ref()?.state)
}

fn fail_release(swarm: &mut Cluster, routes: &str) {
    update(swarm, "force=1", routes);
    swarm.run("decide\nstate web.1 failed \"boom\"\ndecide");
    assert_eq!(state(swarm), Some(UpdateState::Paused));
}

fn finish(swarm: &mut Cluster) {
    swarm.run(&"run\nwait 60\n".repeat(5));
}

#[test]
fn a_release_tightens_at_once_and_loosens_last() {
    for (old, new, meanwhile) in [
        ("a+s", "a", "a+s"),
        ("a", "a+s", "a+s"),
        ("a+s", "a+t", "a+t"),
        ("a+s", "a@::1/128", "a+s@::1/128"),
        ("a@10.1.0.0/16", "a@10.0.0.0/8", "a@10.1.0.0/16"),
        ("a@10.0.0.0/8,::1", "a@10.1.0.0/16,::/0", "a@10.1.0.0/16,::1/128"),
        ("a@10.0.0.0/8", "a@11.0.0.0/8", "a@100::/128"),
        ("a a/x+s", "a", "a a/x+s"),
        ("a+t a/x+s", "a+t", "a+t a/x+s"),
        ("a+s", "a+s a/open", "a+s a/open+s"),
        ("a b", "", "a b"),
        ("a b+s", "a b+s c", "a b+s c"),
        ("a+s", "b", "b+s a+s"),
        ("a", "b b/x+s", "b b/x+s a a/x+s"),
        ("a a/x+s a/x/y", "b", "b a a/x+s a/x/y b/x+s b/x/y"),
        ("a a/x+s", "b~", "b~ a a/x+s b/x+s"),
        ("a/x+s~", "a/y~", "a/y+s~ a/x+s~"),
        ("a a/x+s", "a/v2~", "a/v2~ a a/v2/x+s~! a/x+s"),
        ("*.a *.a/x+s", "b.a", "b.a *.a *.a/x+s b.a/x+s"),
    ] {
        let mut swarm = deployed(old);
        update(&mut swarm, "force=1", new);
        assert_eq!(in_force(&swarm), meanwhile, "{old} to {new}");
        swarm.run("decide");
        assert_eq!(in_force(&swarm), meanwhile, "{old} to {new}");
        finish(&mut swarm);
        assert_eq!(in_force(&swarm), new);
        assert_eq!(swarm.view().services_with::<RetainedRoutes>().count(), 0);
    }
}

#[test]
fn a_failed_release_stays_protected_through_other_writes() {
    let mut swarm = deployed("a");
    swarm.run("history 0");
    update(&mut swarm, "", "a a/x+s");
    fail_release(&mut swarm, "a");
    for line in ["update web", "update web replicas=3", "update web force=2", "lead"] {
        swarm.run(&format!("{line}\ndecide"));
        assert_eq!(in_force(&swarm), "a a/x+s", "{line}");
    }
    swarm.run("update web label=skep.routes:{\"host\":\"a\",\"maintenance\":true}\ndecide");
    assert_eq!(in_force(&swarm), "a a/x+s");
    assert!(swarm.view().routes().all(|(_, route)| route.maintenance.is_some()));
    swarm.run("rm web\nrun");
    assert_eq!(swarm.view().services_with::<RetainedRoutes>().count(), 0);
}

#[test]
fn an_edit_of_routes_alone_applies_at_once_and_only_to_what_it_changes() {
    for (old, release, edit, expected) in [
        ("a+s", "a+s", "a", "a"),
        ("a+s b+s", "a+s b", "a b", "a b+s"),
        ("a+s@::1", "a+s", "a", "a@::1/128"),
        ("a+s b+s", "a+s", "a+s a/open", "a+s a/open b+s"),
        ("a a/x+s", "a", "a a/x", "a a/x"),
        ("a a/x+s", "a", "a b", "a b a/x+s b/x+s"),
        ("a a/x+s", "a a/x", "a", "a a/x+s"),
        ("a b c", "a b", "a", "a c"),
        ("a+s", "b+s", "b", "b a"),
        ("a", "b", "b+s", "b+s a+s"),
    ] {
        let mut swarm = deployed(old);
        fail_release(&mut swarm, release);
        update(&mut swarm, "", edit);
        assert_eq!(in_force(&swarm), expected, "{old} to {release} to {edit}");
        swarm.run("lead\ndecide");
        assert_eq!(in_force(&swarm), expected, "{old} to {release} to {edit}");
    }
    let mut swarm = deployed("a a/x+s");
    fail_release(&mut swarm, "a+s a/x+s");
    update(&mut swarm, "", "a+s");
    update(&mut swarm, "force=2", "a");
    assert!(in_force(&swarm).ends_with("a/x+s"), "the edit left that path protected");
    let mut swarm = deployed("a+s");
    update(&mut swarm, "", "a");
    assert_eq!(in_force(&swarm), "a");
    fail_release(&mut swarm, "a");
    assert_eq!(in_force(&swarm), "a", "the spec of the old tasks does not count");
    update(&mut swarm, "", "a+t");
    update(&mut swarm, "force=2", "a");
    assert_eq!(in_force(&swarm), "a+t");
}

#[test]
fn a_release_that_is_rolled_back_keeps_its_protection_while_its_tasks_run() {
    for is_automatic in [true, false] {
        let mut swarm = deployed("a");
        update(&mut swarm, "force=1 update.action=rollback", "a a/x+s b+s");
        swarm.run("decide\nstate web.1 running\ndecide\nstate web.1/a shutdown\ndecide");
        if is_automatic {
            swarm.run("state web.2 failed \"boom\"");
        } else {
            let view = swarm.view();
            swarm.write(admit_abort_rollout(&view, view.service_named("web").unwrap().id).unwrap());
        }
        swarm.run("decide");
        assert_eq!(state(&swarm), Some(UpdateState::RollbackStarted));
        assert_eq!(in_force(&swarm), "a a/x+s");
        finish(&mut swarm);
        assert_eq!(in_force(&swarm), "a");
        assert_eq!(swarm.view().services_with::<RetainedRoutes>().count(), 0);
    }
}

#[test]
fn a_protection_that_was_set_during_an_update_outlasts_its_rollback() {
    for (old, release, edit, expected) in [
        ("a", "a", "a+s", "a+s"),
        ("a+s", "a+s b+s", "a+t b+s", "a+t"),
        ("a", "a b", "a b a/x@::1", "a a/x@::1/128"),
        ("a+s", "a", "a@::1", "a+s@::1/128"),
    ] {
        for way in ["automatic", "abort", "rollback"] {
            let mut swarm = deployed(old);
            match way {
                "automatic" => update(&mut swarm, "force=1 update.action=rollback", release),
                _ => fail_release(&mut swarm, release),
            }
            update(&mut swarm, "", edit);
            let view = swarm.view();
            let web = view.service_named("web").unwrap().id;
            match way {
                "automatic" => swarm.run("decide\nstate web.1 failed \"boom\""),
                "abort" => swarm.write(admit_abort_rollout(&view, web).unwrap()),
                _ => swarm.run("rollback web"),
            }
            finish(&mut swarm);
            assert_eq!(state(&swarm), Some(UpdateState::RollbackCompleted), "{way}");
            swarm.run("update web force=5");
            finish(&mut swarm);
            assert_eq!(in_force(&swarm), expected, "{way} after {edit}");
        }
    }
}

#[test]
fn a_rollback_declares_the_protection_that_an_edit_added_and_a_later_update_dropped() {
    for (old, edit, later, expected) in [
        ("a@::1", "a a/x+s", "a@::1", "a@::1/128 a/x+s@::1/128"),
        ("a", "a a/x+s", "a", "a a/x+s"),
        ("a", "a a/x+s", "a a/x+t", "a a/x+s"),
    ] {
        let mut swarm = deployed(old);
        fail_release(&mut swarm, "a");
        update(&mut swarm, "", edit);
        update(&mut swarm, "force=2 update.action=rollback", later);
        swarm.run("decide\nstate web.1 failed \"boom\"");
        finish(&mut swarm);
        assert_eq!(state(&swarm), Some(UpdateState::RollbackCompleted), "{later}");
        assert_eq!(in_force(&swarm), expected, "{later}");
        assert_eq!(
            swarm.view().services_with::<RetainedRoutes>().count(),
            0,
            "the spec has all that is in force"
        );
    }
}

#[test]
fn a_replaced_spec_without_tasks_is_retained_until_the_leader_has_seen_the_write() {
    let mut swarm = deployed("a");
    update(&mut swarm, "force=1", "a+s");
    update(&mut swarm, "force=2", "a");
    assert_eq!(in_force(&swarm), "a+s");
    swarm.run("decide");
    assert_eq!(in_force(&swarm), "a");
}

#[test]
fn a_task_on_an_offline_node_keeps_its_protection_if_it_can_serve_again() {
    for (settings, expected) in [("", "a"), ("label=skep.stay_on_disconnect:true", "a+s")] {
        let mut swarm = deployed_with("a+s", settings);
        swarm.run("node n2 down\nrun");
        update(&mut swarm, "force=1", "a");
        finish(&mut swarm);
        assert_eq!(in_force(&swarm), expected);
        swarm.run("node n2 ready\nlead\ndecide");
        assert_eq!(in_force(&swarm), expected);
        finish(&mut swarm);
        assert_eq!(in_force(&swarm), "a");
    }
}

#[test]
fn a_pin_conflicts_with_the_decision_that_forgets_its_versions_password() {
    let mut swarm = deployed_with("a+s", "mode=global");
    update(&mut swarm, "image=web:2", "a");
    let view = swarm.view();
    let pin = crate::admit_pin_node(&view, view.find_node("n2").unwrap().id, None).unwrap();
    finish(&mut swarm);
    assert_eq!(in_force(&swarm), "a");
    let entry = crate::Entry { time: swarm.view().time(), changes: pin.changes };
    assert!(Store::restore(view.snapshot()).unwrap().apply(view.version() + 1, &entry).is_ok());
    assert!(swarm.store.apply(swarm.view().version() + 1, &entry).is_err());
}

#[test]
fn a_previous_version_without_tasks_keeps_its_routes_and_their_secret() {
    for (new, meanwhile) in [("b", "b+s a+s"), ("a+t", "a+t")] {
        let mut swarm = deployed("a+s");
        update(&mut swarm, "force=1 update.monitor=100", new);
        swarm.run("run");
        let is_removable = |swarm: &Cluster| {
            let view = swarm.view();
            let removal = Change::Remove(Key::Secret(view.secret_named("s").unwrap().id));
            admit_route_secrets(&view, None, &[removal], |_, _| Ok(())).is_ok()
        };
        assert!(swarm.view().tasks().all(|it| it.spec_version.0 > 0 || !it.is_active()));
        assert_eq!(in_force(&swarm), meanwhile);
        assert!(!is_removable(&swarm));
        finish(&mut swarm);
        assert!(is_removable(&swarm));
    }
}

#[test]
fn a_dropped_route_gives_way_to_a_service_of_the_same_owner_and_to_a_port() {
    let mut swarm = deployed("a b");
    fail_release(&mut swarm, "");
    let (view, spec) = (swarm.view(), service_spec("api", &[&label("b")]));
    let changes = crate::admit_create_service(&view, spec, &mut swarm.ids).unwrap().changes;
    assert!(admit_routes(&view, &view.of_stack("other"), &changes).is_err());
    assert_eq!(admit_routes(&view, &view, &changes), Ok(()));
    swarm.write(changes);
    assert_eq!(in_force(&swarm), "a");
    swarm.run("rm api\nsvc proxy port=80:80\ndecide");
    assert_eq!(in_force(&swarm), "");
}

#[test]
fn among_very_many_routes_a_new_one_is_protected_as_a_whole() {
    let many = Vec::from_iter((0..50).map(|n| format!("h{n}/p{n}"))).join(" ");
    let mut swarm = deployed(&format!("{many} a a/x+s"));
    update(&mut swarm, "force=1", &format!("{many} a b"));
    assert_eq!(in_force(&swarm), format!("{many} a b+s a/x+s"));
}

#[test]
fn a_write_names_what_it_removes() {
    let all = "secret=t env=SPIN_VARIABLE_A=1 env=URL=2 env=MODE=3";
    let view = deployed_with("a+s b@10.0.0.0/8", all).view();
    let web = view.service_named("web").unwrap();
    let warnings = |routes: &str, settings: &str| {
        let settings = format!("{settings} {}", label(routes));
        let spec = service_spec("web", &Vec::from_iter(settings.split(' ')));
        let write = ServiceWrite::Spec(Box::new(spec));
        let changes = admit_update_service(&view, web.id, web.meta.version, write).unwrap();
        removal_warnings(&view, &changes).join("\n").replace("service web: this change ", "")
    };
    assert_eq!(warnings("a+s b+s@10.1.0.0/16", all), "");
    assert_eq!(
        warnings("a+t a/open b@0.0.0.0/0", all),
        "replaces s with t as the `basic_auth` of route a\n\
         removes the password (`basic_auth: s`) of route a/open\n\
         adds to the address list (`allow_from`) of route b"
    );
    assert_eq!(
        warnings("a+s b", "env=URL="),
        "removes the address list (`allow_from`) of route b; the protection stays until the tasks \
         that were deployed with it have gone\n\
         removes the secret t\n\
         removes the value of the variable SPIN_VARIABLE_A\n\
         removes the value of the variable URL"
    );
}
