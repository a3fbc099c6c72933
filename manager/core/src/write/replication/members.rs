//! Keeps the group's record as [`skep_data_core::membership`] decides.
//!
//! The *nominees* are the nodes labelled `skep.stores=true`, or the managers if no node has that
//! label. A nominee is *eligible* if it runs this release, meets the policy of every tenant with a
//! replicated store, and is ready or already a member.

use std::collections::BTreeSet;

use skep_api::{Id, IdGen, Node, NodeRole, NodeState, Record, StoreGroup, StoreRecord, Tenant};
use skep_data_core::membership::{Swarm, next_group};

use super::conversion::{expire_awaited, wanted_stores};
use super::{group, has_replicated_stores};
use crate::query::tenancy::allowed::allows_node;
use crate::state::{Change, Object, StoreSurvey, View, is_record};
use crate::write::stores::StoreName;

/// The node label that nominates a node, with the value `true`.
pub(super) const LABEL: &str = StoreGroup::NODE_LABEL;

/// The changes that bring the group's record up to date, and the survey that its creation waits for.
pub fn reconcile_group(view: &View, ids: &mut IdGen) -> Vec<Change> {
    let next =
        next_group(&Observed(view), group(view), ids).filter(|next| Some(next) != group(view));
    let put = next.map(|next| view.put_record(StoreGroup::KEY, "", &next));
    put.into_iter().chain(expire_awaited(view)).collect()
}

/// Rewrites the group's record together with `changes`, if they give the group its first store or
/// replace the data of a replicated one. They then conflict with an end or a recovery of the group
/// that is proposed but not yet applied. Further new stores are left out, since many arrive at once.
pub fn guard_group(view: &View, changes: &mut Vec<Change>) {
    #[cfg(feature = "planted-bugs")]
    if skep_data_core::planted::DataBug::RacesWithGroup.is_planted() {
        return;
    }
    let Some(group) = group(view) else { return };
    let relies_on_group = |(name, new): (&str, StoreRecord)| match view.get::<StoreRecord>(name) {
        Some(old) => old.is_replicated() || new.is_replicated(),
        None => new.is_replicated() && !has_replicated_stores(view),
    };
    if changes.iter().filter_map(written_store).any(relies_on_group) {
        changes.push(view.put_record(StoreGroup::KEY, "", group));
    }
}

fn written_store(change: &Change) -> Option<(&str, StoreRecord)> {
    let (Change::Create(Object::Config(config)) | Change::Update(Object::Config(config))) = change
    else {
        return None;
    };
    let (kind, name) = config.spec.name.split_once('/').filter(|_| is_record(config))?;
    let data = (kind == StoreRecord::KIND).then_some(&config.spec.data)?;
    Some((name, serde_json::from_slice(data).ok()?))
}

struct Observed<'a>(&'a View);

impl Swarm for Observed<'_> {
    fn has_stores(&self) -> bool {
        has_replicated_stores(self.0)
    }

    fn wants_stores(&self) -> bool {
        self.0.swarm_settings().replicate_stores || !wanted_stores(self.0).is_empty()
    }

    fn node(&self, node: Id<Node>) -> Option<NodeState> {
        self.0.node(node).map(|node| node.status.state)
    }

    fn eligible(&self) -> Vec<Id<Node>> {
        let tenants = replicating_tenants(self.0);
        let allowed = |node: &&Node| tenants.iter().all(|tenant| allows_node(tenant, node));
        usable_nominees(self.0).into_iter().filter(allowed).map(|node| node.id).collect()
    }

    fn finished_survey(&self) -> Option<u64> {
        let is_finished = StoreSurvey::pending(self.0).all(|node| self.0.is_lost(node.id));
        is_finished.then(|| StoreSurvey::number(self.0))
    }
}

/// The nominees that can be members now, whatever tenants' policies say.
pub(super) fn usable_nominees(view: &View) -> Vec<&Node> {
    let is_member = |node: &Node| group(view).is_some_and(|group| group.wanted.contains(&node.id));
    let mut nominees = nominees(view);
    nominees.retain(|node| node.status.state == NodeState::Ready || is_member(node));
    nominees
}

pub(super) fn nominees(view: &View) -> Vec<&Node> {
    match view.nodes().any(is_labelled) {
        true => view.nodes().filter(|node| is_labelled(node)).collect(),
        false => view.nodes().filter(|node| node.spec.role == NodeRole::Manager).collect(),
    }
}

pub(super) fn is_labelled(node: &Node) -> bool {
    node.spec.labels.get(LABEL).is_some_and(|value| value == "true")
}

/// The tenants with a store that is or should be replicated.
pub(super) fn replicating_tenants(view: &View) -> Vec<&Tenant> {
    if view.tenants().next().is_none() {
        return Vec::new();
    }
    let replicated = StoreName::all(view).filter(|(_, record)| record.is_replicated());
    let names = replicated.map(|(name, _)| name).chain(wanted_stores(view));
    let stacks: BTreeSet<_> = names.map(|name| name.stack().to_owned()).collect();
    view.tenants().filter(|tenant| !tenant.stacks.is_disjoint(&stacks)).collect()
}
