//! How the store group continues after a lost majority, or after a restore of the managers' state.
//!
//! | the nodes' copies | recovery |
//! |---|---|
//! | one leads a majority | is refused as unnecessary |
//! | none is usable, or they are of different groups and none was chosen | is refused |
//! | otherwise | starts a new group from the chosen one, or the longest intact one, or the longest |
//!
//! A retired copy is not usable: the table that has its node delete it may be on its way. Nor is an
//! empty one: its node could not start the group, and the other members would have left the old one.

use std::time::Duration;

use skep_api::{Id, IdGen, Node, Note, Result, StoreGroup, StoreGroupFounder, human_duration};

use crate::refused;

// A recovery needs `--force`, with which the user gives up the writes of the lost copies.
skep_api::warnings! {
    note later_writes(age) = "this copy last changed {age}; any later write is lost";
    note damaged_copy() = "this copy is damaged or incomplete; restore each store that refuses calls with `skep store restore`";
    note later_copy(node, state) = "node {node} has {state} copy with later writes; once it is in that node's \
        `worker/replicas/set-aside`, `skep store import` reads its intact stores";
}

/// A node's copy of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Survivor {
    /// The node.
    pub node: Id<Node>,
    /// The time since the copy last changed, if its node knows.
    pub age: Option<Duration>,
    group: Id<StoreGroup>,
    position: u64,
    /// Whether it leads a majority.
    pub leads: bool,
    /// Whether it is complete, and its check found no damage.
    pub is_intact: bool,
}

impl Survivor {
    /// The copy of `group` on `node`, whose log ends at `position`. A node `leads` only while a
    /// majority follows it. The position 0 means that the copy is empty.
    pub fn new(node: Id<Node>, group: Id<StoreGroup>, position: u64, leads: bool) -> Self {
        Self { node, age: None, group, position, leads, is_intact: position > 0 }
    }

    /// What a recovery from this copy loses.
    pub fn warnings(&self) -> Vec<String> {
        let age = self.age.map_or("at an unknown time".to_owned(), |age| {
            format!("{} ago", human_duration(age).to_lowercase())
        });
        let mut warnings = vec![later_writes(age)];
        if !self.is_intact {
            warnings.push(damaged_copy());
        }
        Note::texts(warnings)
    }

    /// A warning for each of `copies` that has later writes than this one.
    pub fn passed_over(
        &self,
        copies: &[Self],
        host_name: &dyn Fn(Id<Node>) -> String,
    ) -> Vec<String> {
        let warning = |copy: &Self| {
            let (node, state) =
                (host_name(copy.node), if copy.is_intact { "an intact" } else { "a damaged" });
            later_copy(node, state)
        };
        copies
            .iter()
            .filter(|it| it.group == self.group && it.position > self.position)
            .map(|copy| warning(copy).into())
            .collect()
    }

    fn is_empty(&self) -> bool {
        self.position == 0
    }

    fn is_retired(&self, current: Option<&StoreGroup>) -> bool {
        current.is_some_and(|group| group.retired.get(&self.node) == Some(&self.group))
    }
}

/// The copy from which to recover: that of the `chosen` node, or else the best.
pub fn choose_survivor(
    current: Option<&StoreGroup>,
    copies: &[Survivor],
    chosen: Option<Id<Node>>,
    host_name: &dyn Fn(Id<Node>) -> String,
) -> Result<Survivor> {
    if let Some(leader) = copies.iter().find(|copy| copy.leads) {
        let leader = host_name(leader.node);
        return Err(refused(format!("node {leader} serves the replicated stores with a majority"))
            .hint("no recovery is needed; replace a lost node with `skep node rm` and a new one"));
    }
    let mut eligible = Vec::from_iter(copies.iter().copied());
    eligible
        .retain(|copy| !copy.is_retired(current) && chosen.is_none_or(|node| node == copy.node));
    let (empty, eligible): (Vec<_>, Vec<_>) = eligible.into_iter().partition(Survivor::is_empty);
    let Some(best) = eligible.iter().copied().max_by_key(|copy| (copy.is_intact, copy.position))
    else {
        let holder = chosen.map_or("no available node has a".to_owned(), |node| {
            format!("node {} has no", host_name(node))
        });
        let empty = empty.iter().map(|it| format!("; the copy on {} is empty", host_name(it.node)));
        let empty = String::from_iter(empty);
        return Err(refused(format!("{holder} usable copy of the replicated stores{empty}")).hint(
            "start a node that has one and name it with `--from`, or restore each store with \
             `skep store restore` or `skep store import --force --node NODE`",
        ));
    };
    if let Some(other) = eligible.iter().find(|copy| copy.group != best.group) {
        let [one, other] = [best.node, other.node].map(host_name);
        let message =
            format!("the copies on {one} and {other} are separated by an earlier recovery");
        return Err(refused(message).hint("choose the one that was in use last with `--from`"));
    }
    Ok(best)
}

/// The group that `survivor` starts. `seen` is the group's ID when the copies were compared.
pub fn recovered(
    current: Option<&StoreGroup>,
    survivor: Survivor,
    seen: Option<Id<StoreGroup>>,
    ids: &mut IdGen,
) -> Result<StoreGroup> {
    if current.map(|group| group.id) != seen {
        let message = "another recovery of the replicated stores has begun";
        return Err(refused(message).hint("`skep store ls` shows whether they are available"));
    }
    if survivor.is_retired(current) {
        let message =
            format!("node {} has left the group, and is deleting its copy", survivor.node);
        return Err(refused(message).hint("try again, to recover from another node"));
    }
    let mut next = StoreGroup::new(ids.next());
    next.founder = Some(StoreGroupFounder::new(survivor.node, Some(survivor.group)));
    next.members.insert(survivor.node);
    next.wanted.insert(survivor.node);
    Ok(next)
}

/// Removes from a restored record whatever would have a node delete or set aside its copy. The group
/// may have gone on since the state was saved, so its leader must confirm that again.
pub fn distrusted(saved: &StoreGroup) -> StoreGroup {
    let mut next = saved.clone();
    let retired = std::mem::take(&mut next.retired);
    if let Some(leader) = &mut next.leader {
        leader.settled = None;
        leader.is_empty = false;
        let leaving = retired.into_iter().filter(|(_, group)| *group == saved.id);
        next.members.extend(leaving.map(|(node, _)| node));
    } else if next.founder.is_none_or(|founder| founder.recovers.is_none()) {
        // It was about to start. If it did, its members report their copies.
        next = StoreGroup::new(saved.id);
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_names_the_age_and_damage_of_its_copy() {
        let mut copy = Survivor::new(Id::from_u128(1), Id::from_u128(7), 0, false);
        assert!(copy.warnings()[0].contains("unknown") && copy.warnings()[1].contains("damaged"));
        (copy.age, copy.is_intact) = (Some(Duration::from_secs(7200)), true);
        assert!(matches!(&copy.warnings()[..], [age] if age.contains("2 hours ago")));
    }

    #[test]
    fn a_recovery_prefers_an_intact_copy_and_names_a_later_one() {
        let name = |node: Id<Node>| node.to_string();
        for (intact, expected) in [([true, true], 0), ([false, true], 1), ([false, false], 0)] {
            let mut copies = [9, 8]
                .map(|n: u64| Survivor::new(Id::from_u128(n.into()), Id::from_u128(7), n, false));
            [copies[0].is_intact, copies[1].is_intact] = intact;
            let chosen = choose_survivor(None, &copies, None, &name).unwrap();
            assert_eq!(chosen, copies[expected]);
            assert_eq!(chosen.passed_over(&copies, &name).len(), expected);
        }
    }

    #[test]
    fn no_recovery_starts_from_an_empty_copy() {
        let copy = |node, group, position| {
            let copy = Survivor::new(Id::from_u128(node), Id::from_u128(group), position, false);
            Survivor { is_intact: false, ..copy }
        };
        let (empty, damaged) = (copy(1, 7, 0), copy(2, 6, 9));
        let choose = |copies: &[_], node| choose_survivor(None, copies, node, &|_| "n1".to_owned());
        for refusal in [choose(&[empty], None), choose(&[empty, damaged], Some(empty.node))] {
            assert!(refusal.unwrap_err().message.ends_with("the copy on n1 is empty"));
        }
        assert_eq!(choose(&[damaged, empty], None), Ok(damaged));
    }

    #[test]
    fn no_recovery_starts_from_a_copy_that_its_node_is_told_to_delete() {
        let mut group = StoreGroup::new(Id::from_u128(7));
        let copies = [1, 2].map(|node| Survivor::new(Id::from_u128(node), group.id, 9, false));
        let [voter, leaver] = copies;
        for (retired, expected) in [(Id::from_u128(6), leaver), (group.id, voter)] {
            group.retired.insert(leaver.node, retired);
            let choose = |node| choose_survivor(Some(&group), &copies, node, &|it| it.to_string());
            assert_eq!(choose(None), Ok(expected));
            assert_eq!(choose(Some(leaver.node)).is_ok(), expected == leaver);
            // It may have been chosen just before it was retired.
            let next = recovered(Some(&group), leaver, Some(group.id), &mut IdGen::from_u64(1));
            assert_eq!(next.is_ok(), expected == leaver);
        }
    }
}
