//! What a node does with its copy of the store group.
//!
//! | the node's table | the directory holds | step |
//! |---|---|---|
//! | retires it from the group | that group | delete |
//! | does not list it as a member | anything | keep it closed |
//! | lists it | nothing, or this group | run |
//! | names it as the survivor of a recovery | the group to recover | recover |
//! | lists it, and a leader has called | this group, damaged | replace: catch up as a new member, and then delete |
//! | lists it, and a leader has called or it is the founder | another group or node | set aside |
//! | lists it | anything else | keep it closed, for `skep store recover` |
//!
//! So a copy gives way only to a group that works without it.

use serde::{Deserialize, Serialize};
use skep_api::{Id, Node, StoreGroup};

/// The member that a directory belongs to. Its JSON is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The group.
    pub group: Id<StoreGroup>,
    /// The ID that the node had in it.
    pub node: Id<Node>,
}

/// What the member's directory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Disk {
    /// It was not read yet.
    #[default]
    Unknown,
    /// No copy.
    Empty,
    /// A usable copy.
    Intact(Owner),
    /// The owner is `None` if the index is unreadable.
    Damaged(Option<Owner>),
}

/// What to do with the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Keep it, and take no part in a group.
    Close,
    /// Run as this member.
    Run(Owner),
    /// Start a new group from the copy, with this as its only member.
    Recover(Owner),
    /// Delete it.
    Delete,
    /// Start empty, and keep it until the new copy is complete and intact.
    Replace,
    /// Keep it under another name, and start empty.
    SetAside,
}

impl Disk {
    /// The member that wrote the copy, if that is known.
    pub fn owner(self) -> Option<Owner> {
        match self {
            Self::Intact(owner) | Self::Damaged(Some(owner)) => Some(owner),
            _ => None,
        }
    }
}

/// `caller` is the group whose leader has tried to reach this node while it was closed.
pub fn next_step(
    node: Id<Node>,
    group: Option<&StoreGroup>,
    disk: Disk,
    caller: Option<Id<StoreGroup>>,
) -> Step {
    let Some(group) = group else { return Step::Close };
    let own = Owner { group: group.id, node };
    let retired = group.retired.get(&node).map(|group| Owner { group: *group, node });
    let recovers = group.founder.filter(|it| it.node == node).map(|founder| founder.recovers);
    let is_called = caller == Some(group.id);
    match (disk, recovers) {
        _ if retired.is_some() && retired == disk.owner() => Step::Delete,
        _ if !group.members.contains(&node) => Step::Close,
        (Disk::Unknown, _) | (Disk::Empty, Some(Some(_))) => Step::Close,
        (Disk::Empty, _) => Step::Run(own),
        (Disk::Intact(owner), _) if owner == own => Step::Run(own),
        (Disk::Intact(owner), Some(Some(old))) if owner.group == old => Step::Recover(own),
        (Disk::Damaged(Some(owner)), _) if owner == own && is_called => Step::Replace,
        _ if is_called || recovers == Some(None) => Step::SetAside,
        _ => Step::Close,
    }
}

#[cfg(test)]
mod tests {
    use skep_api::StoreGroupFounder;

    use super::*;

    #[test]
    fn a_copy_gives_way_only_to_a_group_that_works_without_it() {
        let node = Id::from_u128(1);
        let own = Owner { group: Id::from_u128(7), node };
        let earlier = Owner { group: Id::from_u128(6), node };
        let rejoined = Owner { node: Id::from_u128(2), ..own };
        let outside = StoreGroup::new(own.group);
        let with = |edit: &dyn Fn(&mut StoreGroup)| {
            let mut group = outside.clone();
            group.members.insert(node);
            edit(&mut group);
            group
        };
        let member = with(&|_| {});
        let founder = with(&|group| group.founder = Some(StoreGroupFounder::new(node, None)));
        let survivor =
            with(&|group| group.founder = Some(StoreGroupFounder::new(node, Some(earlier.group))));
        let retired = with(&|group| group.retired = [(node, earlier.group)].into());
        // Before and after a leader has called.
        for (group, disk, expected) in [
            (None, Disk::Intact(own), [Step::Close; 2]),
            (Some(&outside), Disk::Intact(own), [Step::Close; 2]),
            (Some(&member), Disk::Empty, [Step::Run(own); 2]),
            (Some(&member), Disk::Intact(own), [Step::Run(own); 2]),
            (Some(&member), Disk::Damaged(Some(own)), [Step::Close, Step::Replace]),
            (Some(&member), Disk::Damaged(None), [Step::Close, Step::SetAside]),
            (Some(&member), Disk::Intact(earlier), [Step::Close, Step::SetAside]),
            (Some(&member), Disk::Intact(rejoined), [Step::Close, Step::SetAside]),
            (Some(&founder), Disk::Intact(earlier), [Step::SetAside; 2]),
            (Some(&survivor), Disk::Intact(earlier), [Step::Recover(own); 2]),
            (Some(&survivor), Disk::Empty, [Step::Close; 2]),
            (Some(&retired), Disk::Intact(earlier), [Step::Delete; 2]),
            (Some(&retired), Disk::Intact(own), [Step::Run(own); 2]),
        ] {
            let steps = [None, Some(own.group)].map(|caller| next_step(node, group, disk, caller));
            assert_eq!(steps, expected, "{group:?} with {disk:?}");
        }
    }
}
