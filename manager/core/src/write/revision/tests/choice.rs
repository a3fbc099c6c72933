use super::*;
use crate::state::{NodeFaults, StackRestore};

const LATER: &str = "run\nwait 30\nrun\nwait 30\nrun";

/// Follows `steps`, and returns the last refusal or else the image and replica count. `3` deploys
/// that image, and a word after it says how that goes. `back` rolls back, and `cut` loses its client.
fn outcome(swarm: &mut Cluster, steps: &str) -> String {
    for step in steps.split(", ") {
        let (verb, rest) = step.split_once(' ').unwrap_or((step, ""));
        match verb {
            "scale" => {
                let view = swarm.view();
                let web = view.service_named("s_web").unwrap();
                let mode = skep_api::Mode::Replicated { replicas: rest.parse().unwrap() };
                let spec = ServiceSpec { mode, ..ServiceSpec::clone(&web.spec) };
                let spec = crate::ServiceWrite::Spec(Box::new(spec));
                let scaled = crate::admit_update_service(&view, web.id, web.meta.version, spec);
                write(swarm, scaled.unwrap());
            }
            "back" | "cut" => {
                let ended = if verb == "back" { roll_back } else { begin_rollback };
                if let Err(error) = ended(swarm, rest) {
                    return error.message;
                }
            }
            "errors" => {
                let task = swarm.find("s_web.1");
                let faults =
                    NodeFaults { failing_requests: [task.id].into(), ..Default::default() };
                let key = task.node.unwrap().to_string();
                swarm.apply(vec![swarm.view().put_record(&key, "", &faults)]);
            }
            "later" => swarm.run(LATER),
            "crash" => swarm.run("decide\nstate s_web.1 failed\ndecide"),
            image => ship(swarm, image, rest),
        }
    }
    let view = swarm.view();
    let web = view.service_named("s_web").unwrap();
    assert!(!crate::query::rollout::is_paused(web), "{steps}");
    format!("{} x{}", web.spec.task.component.image, web.replicas().unwrap())
}

fn ship(swarm: &mut Cluster, image: &str, how: &str) {
    let action = if how == "reverts" { "rollback" } else { "pause" };
    let request = request(&[&format!("web image=web:{image} update.action={action}")]);
    let (changes, _) = admit_stack(&swarm.view(), request, &mut swarm.ids).unwrap();
    commit(swarm, changes, &Provenance::default());
    swarm.run(&match how {
        "" => LATER.to_owned(),
        "starts" => "run\nwait 9\nrun".to_owned(),
        "hangs" => "decide".to_owned(),
        "crashes" => "run\nwait 9\nrun\nstate s_web.1 failed\n".repeat(2) + "decide",
        _ => format!("run\nstate s_web.1 failed\n{LATER}"),
    });
}

#[test]
fn a_rollback_goes_to_the_last_different_code_that_worked() {
    let none = "each other revision of stack s failed or was rolled back";
    let rows = [
        ("1, 2, scale 2, scale 4, scale 6, scale 5, scale 3, back", "web:1 x3"),
        ("1, 2 pauses, back", "web:1 x1"),
        ("1, 2 pauses, 3, back", "web:1 x1"),
        ("1, 2 starts, errors, 3, back", "web:1 x1"),
        ("1, 2, later, errors, 3, back", "web:2 x1"),
        ("1, 2 hangs, 3, back", "web:1 x1"),
        ("1, 2 crashes, 3, back", "web:1 x1"),
        ("1, 2, later, crash, 3, back", "web:2 x1"),
        ("1, 2 reverts, 3, back", "web:1 x1"),
        ("1, 2 reverts, back", "web:1 x1"),
        ("1, 2, 3 reverts, 4 reverts, 5 reverts, back", "web:1 x1"),
        ("1, 2, 3, back, back", "web:1 x1"),
        ("1, 2, 3, back, 4, back, back", "web:1 x1"),
        ("1, 2, back, back", "web:2 x1"),
        ("1, 2 pauses, back, back", none),
        ("1, 2, 3, back 3, back", "web:3 x1"),
        ("1, 2, back, back 2", "web:2 x1"),
        ("1, 2, back, 2, 3, back", "web:2 x1"),
        // An interrupted rollback is completed, however far it got.
        ("1, 2, 3, cut, back", "web:2 x1"),
        ("1, 2, 3, cut, later, scale 2, back", "web:2 x2"),
        ("1, 2, 3, cut, crash, back", "web:2 x1"),
        ("1, 2, 3, cut 2, later, back 2", "web:2 x1"),
        ("1, 2, 3, cut, cut, back, back", "web:1 x1"),
    ];
    let found = rows.map(|(steps, expected)| (steps, expected, outcome(&mut swarm(), steps)));
    assert_eq!(Vec::from_iter(found.into_iter().filter(|it| it.1 != it.2)), []);
}

#[test]
fn scaling_adds_no_revision_and_a_rollback_names_its_choice() {
    let mut swarm = swarm();
    outcome(&mut swarm, "1, 2 pauses, 3");
    let all = ids(&swarm);
    outcome(&mut swarm, "scale 0, scale 2");
    assert_eq!(ids(&swarm), all);
    let expected = [
        format!("skipping revision {}, which failed", all[1]),
        format!("returning to revision {}, the last different one that worked", all[2]),
    ];
    assert_eq!(history(&swarm.view()).choose("").unwrap().notes, expected);
    assert!(roll_back(&mut swarm, "").unwrap()[0].contains("`skep service scale s_web=1`"));
    assert_eq!(ids(&swarm)[0], all[2]);
}

#[test]
fn failed_revisions_displace_none_that_worked() {
    for how in ["reverts", "pauses", "hangs"] {
        let mut swarm = swarm();
        outcome(&mut swarm, "1, 2, 3, 4, 5");
        let good = ids(&swarm);
        (6..20).for_each(|image| ship(&mut swarm, &image.to_string(), how));
        let all = ids(&swarm);
        assert!(all.ends_with(&good) && all.len() <= 11, "{how}: {all:?}");
        outcome(&mut swarm, "20");
        assert!(ids(&swarm).ends_with(&good[..4]), "{how}");
    }
}

#[test]
fn an_added_service_that_crashes_displaces_no_revision_that_worked() {
    let mut swarm = swarm();
    outcome(&mut swarm, "1, 2, 3, 4, 5");
    let good = ids(&swarm);
    for image in 1..4 {
        let added = format!("new image=new:{image}");
        deploy(&mut swarm, &["web image=web:5 update.action=pause", &added]);
        swarm.run("state s_new.1 failed\ndecide");
        assert!(ids(&swarm).ends_with(&good), "{image}");
    }
    outcome(&mut swarm, "5");
    assert!(ids(&swarm).ends_with(&good));
    outcome(&mut swarm, "6");
    assert!(!ids(&swarm).contains(&good[4]));
}

#[test]
fn a_rollback_that_is_cut_after_any_change_is_repeated_to_the_same_revision() {
    for name in ["", "2"] {
        for cut in 0.. {
            let mut swarm = swarm();
            for n in 1..=3 {
                deploy(&mut swarm, &[&format!("a image=a:{n}"), &format!("b image=b:{n}")]);
            }
            swarm.apply(history(&swarm.view()).announce_rollback(&ids(&swarm)[1], name));
            let view = swarm.view();
            let history = history(&view);
            let to = history.choose(name).unwrap().revision;
            let mut changes = history.admit_rollback(to, Prune::Keep, &mut swarm.ids).unwrap().0;
            let origin = ("ann", &history.rollback_provenance(to, name), swarm.now);
            changes.extend(record(&view, &changes, origin, &|_| Vec::new()));
            let Some(stored) = changes.get(..cut) else { break };
            swarm.apply(stored.to_vec());
            swarm.run(LATER);
            roll_back(&mut swarm, name).unwrap();
            assert_eq!(services(&swarm), set(&["s_a a:2", "s_b b:2"]), "{name:?} {cut}");
            roll_back(&mut swarm, "").unwrap();
            assert_eq!(services(&swarm), set(&["s_a a:1", "s_b b:1"]), "{name:?} {cut}");
        }
    }
}

#[test]
fn a_cut_deploy_does_not_count_as_a_rollback_that_wrote_nothing() {
    let mut swarm = swarm();
    outcome(&mut swarm, "1, 2");
    swarm.apply(history(&swarm.view()).announce_rollback(&ids(&swarm)[1], ""));
    swarm.run("update s_web image=web:3");
    assert_eq!(outcome(&mut swarm, "later, back"), "web:2 x1");
}

#[test]
fn the_history_marks_the_revisions_that_failed_or_were_rolled_back() {
    let mut swarm = swarm();
    outcome(&mut swarm, "1, 2 pauses, 3, back");
    ship(&mut swarm, "4", "pauses");
    let setbacks = history(&swarm.view()).setbacks();
    assert_eq!((setbacks.failed, setbacks.rolled_back), (vec![1, 4], vec![3]));
}

#[test]
fn the_entries_that_0_5_0_stored_for_scaling_keep_their_ids_and_are_one_code() {
    let mut swarm = cluster("node n1");
    for (number, (image, replicas)) in [(1, 2), (2, 2), (2, 4), (2, 3)].into_iter().enumerate() {
        let request = request(&[&format!("web image=web:{image} replicas={replicas}")]);
        let (changes, _) = admit_stack(&swarm.view(), request, &mut swarm.ids).unwrap();
        swarm.write(changes);
        swarm.run(LATER);
        let view = swarm.view();
        let spec = RevisionSpec::new(&view, &view.service_named("s_web").unwrap().spec);
        let digest = content::hash(&(&spec.spec, [0; 0]));
        let mut entry = history(&view).entries().next().unwrap().clone();
        entry.services = [("s_web".to_owned(), digest.clone())].into();
        entry.id = content::hash(&entry.services)[..ID_DIGITS].to_owned();
        let spec = view.put_record(&format!("s/{digest}"), STACK, &spec);
        swarm.apply(vec![spec, view.put_record(&format!("s/{number}"), STACK, &entry)]);
    }
    let before = ids(&swarm);
    assert_eq!(BTreeSet::from_iter(&before).len(), 4);
    assert_eq!(outcome(&mut swarm, "scale 5, cut, back"), "web:1 x5");
    assert_eq!(ids(&swarm), [&before[3..], &before[..]].concat());
    let view = swarm.view();
    let is_new = |it: &StackRevision| it.setback.is_some() || it.rollback().is_some();
    assert!(stored(&view, STACK).any(|it| is_new(it.1)));
}

#[test]
fn the_stored_form_of_level_9_is_stable() {
    for setback in ["failed", "rolled-back"] {
        let origin = serde_json::json!({"rollback": {"to": "3f9a1c07be52", "unconfirmed": "2"}});
        let stored = serde_json::json!({
            "id": "3f9a1c07be52", "services": {}, "at": Time::ZERO, "author": "ann",
            "provenance": {"commit": "", "message": "", "origin": origin},
            "is_automatic_rollback": false, "setback": setback, "is_spare": true,
            "left_by": {"to": "c41d88e0a7f3", "unconfirmed": ""},
        });
        let entry: StackRevision = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::to_value(entry).unwrap(), stored);
    }
}

#[test]
fn a_rollback_after_a_restore_does_not_return_to_later_code() {
    let mut swarm = swarm();
    outcome(&mut swarm, "1, 2");
    let mut restore = StackRestore::default();
    restore.order.at = Some(swarm.view().date_of_past(swarm.now));
    outcome(&mut swarm, "later, 3, 4");
    swarm.apply(vec![swarm.view().put_record(STACK, STACK, &restore)]);
    let request = request(&["web image=web:2 update.action=pause"]);
    let (mut changes, _) = admit_stack(&swarm.view(), request, &mut swarm.ids).unwrap();
    changes.extend(swarm.view().remove_record::<StackRestore>(STACK));
    write(&mut swarm, changes);
    assert_eq!(outcome(&mut swarm, "back"), "web:1 x1");
}
