use super::*;
use crate::query::owned_slot::tests::{LATER, devices};

/// A global service of that release, whose file `key` has the secret `source` with `value`.
fn release(number: u8, source: &str, value: &str) -> StackRequest {
    let web = format!("web mode=global image=web:{number} secret={source}:key");
    StackRequest { secrets: vec![secret_spec(source, value)], ..request(&[web.as_str()]) }
}

fn roll_out(swarm: &mut Cluster, request: StackRequest) {
    let (changes, _) = admit_stack(&swarm.view(), request, &mut swarm.ids).unwrap();
    write(swarm, changes);
    swarm.run(LATER);
}

/// Two devices, of which n1 is pinned at the release 1.
fn pinned() -> Cluster {
    let mut swarm = devices("");
    roll_out(&mut swarm, release(1, "s_key", "first"));
    let node = swarm.slot("n1").node().unwrap();
    swarm.write(crate::admit_pin_node(&swarm.view(), node, None).unwrap().changes);
    swarm
}

/// The image and the secret of the target of n1, and its revision.
fn target_of_n1(swarm: &Cluster) -> (String, Option<String>) {
    let view = swarm.view();
    let web = view.service_named("s_web").unwrap();
    let spec = view.spec(web.id, crate::target(&view, web, swarm.slot("n1")).version).unwrap();
    let component = &spec.task.component;
    let revision = view.revision_of(web, spec).map(str::to_owned);
    (format!("{} {}", component.image, component.secrets[0].name), revision)
}

#[test]
fn a_pinned_device_keeps_its_revision_when_a_secret_gets_another_source() {
    let mut swarm = pinned();
    let expected = ("web:1 s_other".to_owned(), ids(&swarm).pop());
    roll_out(&mut swarm, release(2, "s_key", "first"));
    // These push the pinned revision beyond the history's limit.
    for number in 2..9 {
        roll_out(&mut swarm, release(number, "s_other", "second"));
        assert_eq!(target_of_n1(&swarm), expected, "{number}");
    }
}

#[test]
fn a_deploy_that_returns_to_an_earlier_value_reaches_a_pinned_device() {
    let mut swarm = pinned();
    for (number, value, expected) in [(2, "second", "web:1 s_key-v2"), (3, "first", "web:1 s_key")]
    {
        roll_out(&mut swarm, release(number, "s_key", value));
        assert_eq!(target_of_n1(&swarm).0, expected);
    }
}

#[test]
fn only_undoing_a_deploy_restores_the_value_that_it_replaced_and_that_warns() {
    let mut swarm = swarm();
    roll_out(&mut swarm, release(1, "s_key", "first"));
    let second = admit_stack(&swarm.view(), release(2, "s_key", "second"), &mut swarm.ids);
    swarm.write(second.unwrap().0);
    let view = swarm.view();
    let step = crate::RollbackStep::Revert(view.service_named("s_web").unwrap().id);
    let (undone, _) = crate::admit_rollback_stack(&view, STACK, &[step], &mut swarm.ids).unwrap();
    let warnings = crate::removal_warnings(&view, &undone).concat();
    assert!(warnings.contains("from secret s_key-v2 to the earlier value in s_key;"), "{warnings}");

    roll_back(&mut swarm, "").unwrap();
    assert_eq!(target_of_n1(&swarm).0, "web:1 s_key-v2");
}
