//! The reports of the group's members.

use skep_api::{Error, ErrorKind, Id, Node, Result, StoreGroup, StoreGroupReport};

use super::members::nominees;
use super::{group, members};
use crate::state::{Change, StoreSurvey, View};

/// The voters in a report: far more than the old and the new ones of a change together.
const VOTERS_MAX: usize = 64;

/// The change for what `node` reports about the group `id`, if that is news.
pub fn admit_report(
    view: &View,
    node: Id<Node>,
    id: Id<StoreGroup>,
    report: &StoreGroupReport,
) -> Option<Change> {
    // A nominee would be wanted again at once.
    if *report == StoreGroupReport::Leaving && nominees(view).iter().any(|it| it.id == node) {
        return None;
    }
    let mut next = group(view)?.after(node, id, report)?;
    if let Some(leader) = &mut next.leader {
        leader.current.retain(|node| leader.voters.contains(node));
        for faulty in [&mut leader.damaged, &mut leader.full] {
            faulty.retain(|node| next.members.contains(node));
        }
    }
    // No group has that many, so a member cannot make the record grow.
    let is_bounded = next.leader.as_ref().is_none_or(|leader| leader.voters.len() <= VOTERS_MAX);
    (is_bounded && group(view) != Some(&next)).then(|| view.put_record(StoreGroup::KEY, "", &next))
}

/// Checks that `node` may say which stores the group holds.
pub fn admit_reporter(view: &View, node: Id<Node>) -> Result<()> {
    (super::leader(view) == Some(node)).then_some(()).ok_or_else(|| {
        Error::new(ErrorKind::FailedPrecondition, "the node does not serve the replicated stores")
    })
}

/// Whether a report of `node` about its copy of a group counts. The swarm must have been restored to
/// a state without a group, and the node has one chance.
pub fn takes_group_copy(view: &View, node: Id<Node>) -> bool {
    members(view).next().is_none()
        && view.node(node).is_some()
        && StoreSurvey::awaits_group_copy(view, node)
}

/// Whether the group may hold stores that the swarm's restored state does not list.
pub(crate) fn is_survey_pending(view: &View) -> bool {
    group(view).is_some_and(|it| !it.members.is_empty() && it.survey < StoreSurvey::number(view))
}

/// Notes that the group has reported its stores since the last restore.
pub fn end_survey(view: &View) -> Option<Change> {
    let mut next = group(view).filter(|_| is_survey_pending(view))?.clone();
    next.survey = StoreSurvey::number(view);
    Some(view.put_record(StoreGroup::KEY, "", &next))
}
