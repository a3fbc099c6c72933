//! Keeps a restore from reviving what was revoked after its state.
//!
//! | in the restored state | if the newest state is known | otherwise | unless the user keeps them |
//! |---|---|---|---|
//! | an invitation | removed unless that has it | kept | kept |
//! | its link | closed unless that has it | closed | closed |
//! | a lent key | suspended unless that lends it alike | suspended | kept |
//! | the managers' join token | replaced unless that has it | replaced | replaced |
//! | the workers' join token | replaced unless that has it | replaced | kept |
//! | an access credential or a named token | removed unless that has it | removed | kept |
//! | a worker | removed unless that has it | waits for approval | kept |
//!
//! A doubtful worker is not removed, because the workers hold the data that the recovered swarm needs.

use std::collections::BTreeSet;

use skep_api::{ClusterSpec, Digest, Id, SecretBytes, Time, Upstream};

use crate::state::{Change, Invitation, Key, Loan, NamedToken, Object, View};
use crate::write::enrolment::{await_approval, remove_token};

/// Identifies everything that gives access to the swarm. Backups store the result.
pub fn credentials(view: &View) -> BTreeSet<Digest> {
    let mut all = BTreeSet::from_iter(view.accesses().map(|access| of_id(access.id)));
    all.extend(view.nodes().map(|node| of_id(node.id)));
    for (name, invitation) in view.all::<Invitation>() {
        let loan = view.get::<Loan>(name).into_iter();
        let lent =
            loan.flat_map(|it| it.upstreams.iter().filter(|one| !it.suspended.contains(&one.name)));
        all.extend(lent.map(|upstream| of_lent(invitation, upstream)));
        all.extend((!invitation.is_closed()).then_some(invitation.proof));
        all.extend(invitation.link.map(|_| of_invitation(invitation)));
    }
    all.extend(view.all::<NamedToken>().map(|(_, token)| token.proof));
    let secrets =
        view.authority().into_iter().flat_map(|it| [&it.worker_secret, &it.manager_secret]);
    all.extend(secrets.map(|secret| Digest::of(secret.expose())));
    all
}

/// Revokes as the table says, once this node is the only manager. `newest` are the [`credentials`]
/// of the swarm's newest state, `keeps` is the user's choice without them, and the secrets are 16 new
/// random bytes each.
pub fn revoke_again(
    view: &View,
    newest: Option<&BTreeSet<Digest>>,
    keeps: bool,
    [worker_secret, manager_secret]: [SecretBytes; 2],
) -> Vec<Change> {
    let is_revoked = |digest: Digest| newest.is_some_and(|valid| !valid.contains(&digest));
    let is_doubtful = |digest: Digest| newest.is_none() || is_revoked(digest);
    let is_withheld = |digest: Digest| if keeps { is_revoked(digest) } else { is_doubtful(digest) };
    let accesses = view.accesses().filter(|access| is_withheld(of_id(access.id)));
    let mut changes = Vec::from_iter(accesses.map(|access| Change::Remove(Key::Access(access.id))));
    for (name, invitation) in view.all::<Invitation>() {
        if is_doubtful(invitation.proof) {
            let mut closed = invitation.clone();
            closed.link_mut().is_closed = true;
            if is_revoked(of_invitation(invitation)) {
                changes.extend(Invitation::removal(view, name));
                continue;
            }
            changes.push(view.put_record(name, "", &closed));
        }
        changes.extend(suspend_loan(view, name, &|it| is_withheld(of_lent(invitation, it))));
    }
    for (name, _) in view.all::<NamedToken>().filter(|(_, it)| is_withheld(it.proof)) {
        changes.extend(remove_token(view, name).unwrap_or_default());
    }
    let Some(before) = view.authority() else { return changes };
    let mut authority = before.clone();
    for node in view.nodes().filter(|node| node.seat.is_none() && is_revoked(of_id(node.id))) {
        changes.push(Change::Remove(Key::Node(node.id)));
        changes.extend(view.remove_volume_pages(node.id));
        authority.removed.insert(node.id, refused_until(view));
    }
    let workers = view.nodes().filter(|node| node.seat.is_none() && newest.is_none() && !keeps);
    changes.extend(workers.map(|node| await_approval(view, node)));
    if is_withheld(Digest::of(before.worker_secret.expose())) {
        authority.worker_secret = worker_secret;
    }
    if is_doubtful(Digest::of(before.manager_secret.expose())) {
        authority.manager_secret = manager_secret;
    }
    if authority != *before {
        changes.push(Change::Update(Object::Authority(authority)));
    }
    changes
}

fn suspend_loan(view: &View, name: &str, is_withheld: &dyn Fn(&Upstream) -> bool) -> Vec<Change> {
    let Some(loan) = view.get::<Loan>(name) else { return Vec::new() };
    let upstreams = loan.upstreams.iter();
    let withheld = upstreams.filter(|it| is_withheld(it) || loan.suspended.contains(&it.name));
    let suspended = Vec::from_iter(withheld.map(|it| it.name.clone()));
    if suspended.len() == loan.suspended.len() {
        return Vec::new();
    }
    vec![view.put_record(name, "", &Loan { suspended, ..loan.clone() })]
}

/// Until when a node that a restore removes is refused: twice a certificate's life, because the
/// backup may predate a renewal.
pub(super) fn refused_until(view: &View) -> Time {
    let default = ClusterSpec::default();
    let life = view.cluster().map_or(&default, |cluster| &cluster.spec).node_cert_expiry;
    view.latest_date(view.time()).after(life).after(life)
}

/// Shows that an invitation exists, although its first link no longer works.
fn of_invitation(invitation: &Invitation) -> Digest {
    Digest::of(format!("invitation {}", invitation.identity()).as_bytes())
}

/// Changes with anything that a host may have narrowed, such as the paths or the budgets.
fn of_lent(invitation: &Invitation, upstream: &Upstream) -> Digest {
    let Upstream { name, url, secret, allow, budget, .. } = upstream;
    let (identity, allow, budget) =
        (invitation.identity(), allow.join(","), budget.unwrap_or_default());
    let (each, total) = (budget.each, budget.total);
    Digest::of(format!("loan {identity} {name} {url} {secret} {each} {total} {allow}").as_bytes())
}

/// Not an access credential's proof, which a user could choose again for a lesser role.
fn of_id<T>(id: Id<T>) -> Digest {
    Digest::of(id.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use skep_api::{AccessSpec, Role};

    use super::*;
    use crate::admit_create_access;
    use crate::state::TokenTerms;
    use crate::tests::{Cluster, authority, cluster, secret};
    use crate::write::enrolment::create_token;

    /// A swarm with an access credential, an invitation, a token and a worker of each name.
    fn swarm() -> Cluster {
        let mut swarm = cluster("node kept\nnode leaked");
        swarm.apply(vec![Change::Create(Object::Authority(authority()))]);
        for (name, byte) in [("kept", 101), ("leaked", 102)] {
            let (view, proof) = (swarm.view(), Digest([byte; 32]));
            let spec = AccessSpec {
                name: name.into(),
                role: Role::Admin,
                stack: None,
                templates: Vec::new(),
                proof,
                expires_at: None,
            };
            let mut changes =
                admit_create_access(&view, spec, swarm.now, &mut swarm.ids).unwrap().changes;
            changes.push(view.put_record(name, "", &Invitation::new(proof, 1)));
            changes
                .extend(create_token(&view, name, TokenTerms::default(), secret(byte)).unwrap().0);
            swarm.apply(changes);
        }
        swarm
    }

    fn names(view: &View) -> [Vec<&str>; 4] {
        [
            view.all::<Invitation>().map(|(name, _)| name).collect(),
            view.accesses().map(|access| access.spec.name.as_str()).collect(),
            view.all::<NamedToken>().map(|(name, _)| name).collect(),
            view.nodes().map(|node| node.description.hostname.as_str()).collect(),
        ]
    }

    fn restore(swarm: &mut Cluster, newest: Option<&BTreeSet<Digest>>, keeps: bool) -> View {
        swarm.apply(revoke_again(&swarm.view(), newest, keeps, [secret(201), secret(202)]));
        swarm.view()
    }

    #[test]
    fn an_older_state_revives_nothing_that_the_newest_lacks() {
        let (mut original, mut restored) = (swarm(), swarm());
        let view = original.view();
        assert!(
            revoke_again(&view, Some(&credentials(&view)), false, [secret(8), secret(9)])
                .is_empty()
        );
        let access = view.accesses().find(|access| access.spec.name == "leaked").unwrap().id;
        let node = view.find_node("leaked").unwrap().id;
        let mut changes =
            crate::admit_rotate_join_token(&view, skep_api::NodeRole::Worker, secret(77)).unwrap();
        changes.extend([Key::Access(access), Key::Node(node)].map(Change::Remove));
        changes.extend(view.remove_record::<Invitation>("leaked"));
        changes.extend(remove_token(&view, "leaked").unwrap());
        original.apply(changes);

        let view = restore(&mut restored, Some(&credentials(&original.view())), true);
        assert_eq!(names(&view), [["kept"]; 4]);
        let after = view.authority().unwrap();
        assert_eq!(
            [&after.worker_secret, &after.manager_secret],
            [&secret(201), &authority().manager_secret]
        );
        assert!(after.removed.contains_key(&node));
    }

    #[test]
    fn without_the_newest_state_no_credential_is_revived() {
        let view = restore(&mut swarm(), None, false);
        assert_eq!(names(&view).map(|names| names.len()), [2, 0, 0, 2]);
        assert_eq!(view.authority().unwrap().worker_secret, secret(201));
    }

    #[test]
    fn without_the_newest_state_a_worker_waits_for_approval() {
        use crate::write::enrolment::{approve_join, expect_approved, reject_join};
        let mut swarm = swarm();
        let view = restore(&mut swarm, None, false);
        let [kept, leaked] = ["kept", "leaked"].map(|name| view.find_node(name).unwrap().id);
        swarm.run("run\nwait 30\nrun");
        assert!([kept, leaked].iter().all(|id| expect_approved(&swarm.view(), *id).is_err()));
        swarm.apply(approve_join(&swarm.view(), "kept", swarm.now).unwrap());
        swarm.apply(reject_join(&swarm.view(), "leaked").unwrap());
        assert_eq!(expect_approved(&swarm.view(), kept), Ok(()));
        assert!(swarm.view().authority().unwrap().removed.contains_key(&leaked));
        assert_eq!(expect_approved(&restore(&mut self::swarm(), None, true), kept), Ok(()));
    }

    #[test]
    fn the_user_can_keep_what_a_recovery_needs() {
        let view = restore(&mut swarm(), None, true);
        assert_eq!(names(&view).map(|names| names.len()), [2; 4]);
        assert!(view.all::<Invitation>().all(|(_, it)| it.is_closed()));
        let after = view.authority().unwrap();
        assert_eq!(
            [&after.worker_secret, &after.manager_secret],
            [&authority().worker_secret, &secret(202)]
        );
    }

    #[test]
    fn withdrawing_an_invitation_uploads_the_state() {
        let mut swarm = swarm();
        let before = crate::write::backup::state_inputs(&swarm.view());
        swarm.apply(Vec::from_iter(swarm.view().remove_record::<Invitation>("leaked")));
        assert_ne!(crate::write::backup::state_inputs(&swarm.view()), before);
    }

    #[test]
    fn the_stored_form_of_an_id_is_stable() {
        assert_eq!(of_id(Id::<()>::from_u128(1)), Digest::of(b"0000000000000000000000001"));
    }
}
