use skep_api::{Authority, Id, Meta, NodeRole, RootCa, RootRotation, SecretBytes, Time};

use crate::tests::{Cluster, authority, cluster, secret};
use crate::*;

const NOW: Time = Time::from_secs(5000);
const YEAR: u64 = 365 * 24 * 3600;

fn with_authority() -> Cluster {
    let mut made = cluster("node n1\nnode n2");
    made.apply(vec![Change::Create(Object::Authority(authority()))]);
    made
}

fn changed(changes: skep_api::Result<Vec<Change>>) -> Result<Option<Authority>, String> {
    match changes.map_err(|error| error.message)?.as_slice() {
        [] => Ok(None),
        [Change::Update(Object::Authority(next))] => Ok(Some(next.clone())),
        other => panic!("{other:?}"),
    }
}

fn next_root(name: u8) -> NextRoot {
    NextRoot {
        root: RootCa { cert: vec![name; 10], key: secret(name) },
        good_until: NOW.after(std::time::Duration::from_secs(2 * YEAR)),
        same_key: false,
        cross_signed: vec![name, name],
    }
}

#[test]
fn behaviour_110_a_rotated_token_is_another_for_that_role_only() {
    let view = with_authority().view();
    let old = view.authority().expect("one").clone();
    let next = changed(admit_rotate_join_token(&view, NodeRole::Worker, secret(9)));
    assert_eq!(next, Ok(Some(Authority { worker_secret: secret(9), ..old.clone() })));
    let next = changed(admit_rotate_join_token(&view, NodeRole::Manager, secret(9)));
    assert_eq!(next, Ok(Some(Authority { manager_secret: secret(9), ..old })));
    let none = admit_rotate_join_token(&Store::new().view(), NodeRole::Worker, secret(9));
    assert_eq!(changed(none), Err("This node is not part of a swarm".to_owned()));
}

#[test]
fn behaviour_110_autolock_has_a_key_while_it_is_on() {
    let mut made = with_authority();
    let key = |made: &Cluster| made.view().authority().expect("one").unlock_key.clone();
    let set = |made: &mut Cluster, autolock: bool, fresh: SecretBytes| {
        let view = made.view();
        let swarm = view.cluster().expect("a swarm");
        let spec = skep_api::ClusterSpec { autolock, ..swarm.spec.clone() };
        let changes = admit_update_cluster(&view, swarm.meta.version, spec, &fresh);
        made.apply(changes.expect("admitted"));
    };
    let rotate = |made: &mut Cluster, fresh: SecretBytes| {
        let changes = admit_rotate_unlock_key(&made.view(), fresh);
        made.apply(changes.expect("admitted"));
    };
    rotate(&mut made, secret(1));
    assert_eq!(key(&made), None, "there is nothing to rotate");
    set(&mut made, true, secret(2));
    assert_eq!(key(&made), Some(secret(2)));
    set(&mut made, true, secret(3));
    assert_eq!(key(&made), Some(secret(2)), "an update that changes nothing keeps the key");
    rotate(&mut made, secret(4));
    assert_eq!(key(&made), Some(secret(4)));
    set(&mut made, false, secret(5));
    assert_eq!(key(&made), None);
}

#[test]
fn a_new_swarm_keeps_the_unlock_key_only_if_it_is_autolocked() {
    let node = cluster("node n1").view().find_node("n1").expect("n1").clone();
    for autolock in [false, true] {
        let spec = skep_api::ClusterSpec { autolock, ..skep_api::ClusterSpec::default() };
        let given = Authority { unlock_key: Some(secret(8)), ..authority() };
        let mut ids = skep_api::IdGen::from_u64(3);
        let admitted = admit_init(&Store::new().view(), spec, given, node.clone(), &mut ids);
        let mut store = Store::new();
        let changes = admitted.expect("a new swarm").changes;
        store.apply(1, &Entry { changes, ..Entry::default() }).expect("applies");
        let kept = store.view().authority().expect("one").unlock_key.clone();
        assert_eq!(kept, autolock.then(|| secret(8)));
    }
}

#[test]
fn behaviour_110_a_root_is_followed_by_one_that_is_good_and_another() {
    let view = with_authority().view();
    let old = view.authority().expect("one").clone();
    let begun = changed(admit_rotate_root(&view, next_root(7), NOW));
    let NextRoot { root, cross_signed, .. } = next_root(7);
    let rotation = Some(RootRotation { root, cross_signed, since: NOW });
    assert_eq!(begun, Ok(Some(Authority { rotation, ..old.clone() })));

    let soon = NOW.after(std::time::Duration::from_secs(YEAR - 1));
    let short =
        changed(admit_rotate_root(&view, NextRoot { good_until: soon, ..next_root(7) }, NOW));
    assert!(short.expect_err("refused").starts_with("CA certificate expires too soon"));
    let same = changed(admit_rotate_root(&view, NextRoot { same_key: true, ..next_root(7) }, NOW));
    assert_eq!(same, Err("Cannot update to a cert with an identical key".to_owned()));
    let trusted = NextRoot { root: old.root, same_key: true, ..next_root(7) };
    assert_eq!(changed(admit_rotate_root(&view, trusted, NOW)), Ok(None), "it is the root");
}

#[test]
fn behaviour_155_rotations_asked_for_again_converge_on_the_last() {
    let mut made = with_authority();
    let mut rotate = |next: NextRoot, now: Time| {
        let changes = admit_rotate_root(&made.view(), next, now).expect("admitted");
        made.apply(changes);
        made.view().authority().expect("one").clone()
    };
    let first = rotate(next_root(1), NOW);
    let again = rotate(next_root(1), NOW.after(std::time::Duration::from_secs(9)));
    assert_eq!(again, first, "asking twice begins nothing anew");
    let second = rotate(next_root(2), NOW);
    assert_eq!(second.rotation.map(|rotation| rotation.root), Some(next_root(2).root));
    let old = NextRoot { root: first.root.clone(), same_key: true, ..next_root(1) };
    let back = rotate(old, NOW);
    assert_eq!((back.rotation, back.root), (None, first.root), "the root there is ends it");
}

#[test]
fn an_authority_shows_which_root_signs_and_which_to_trust() {
    let mut made = authority();
    assert_eq!((made.signing_root(), made.roots().len()), (&made.root.clone(), 1));
    let NextRoot { root, cross_signed, .. } = next_root(7);
    made.rotation = Some(RootRotation { root: root.clone(), cross_signed, since: NOW });
    assert_eq!(made.signing_root(), &root);
    assert_eq!(made.roots(), [made.root.cert.clone(), root.cert]);
    assert_eq!((made.id, made.meta), (Id::from_u128(77), Meta::default()));
}
