//! Lists stores with the state of their files, which their nodes are asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use prost::Message;
use skep_api::{CollectMap, Id, Node, NodeState, StoreHome, StoreRecord};
use skep_manager_core::replication::job_node;
use skep_manager_core::{StoreCopy, StoreName, View};
use skep_wire::pb::store_details::State;
use skep_wire::{Job, pb};

use super::{StoreService, home, info};

/// How long a node may take to list its directories before it counts as silent.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The nodes that one call asks at a time.
const PROBES_MAX: usize = 64;

/// The directories of the homes that responded.
pub(super) type Probed = BTreeMap<StoreHome, Vec<pb::StoreFiles>>;

impl StoreService {
    /// The caller's stores and unclaimed copies, by name.
    pub(super) async fn list(&self) -> Vec<pb::StoreDetails> {
        let view = self.control.view();
        let stores = Vec::from_iter(StoreName::all(&view));
        let copies = self.visible_copies(&view);
        let homes = stores.iter().map(|(_, record)| record.home);
        let homes = homes.chain(copies.iter().map(|copy| copy.home)).collect();
        let probed = self.probe_all(homes).await;
        let stores = stores.iter().map(|(name, record)| {
            details(&view, (name, *record), &probed, self.conversion_warning(name))
        });
        let copies = copies.iter().map(|copy| copy_details(&view, copy, &probed));
        let mut all = Vec::from_iter(stores.chain(copies));
        all.sort_by_cached_key(|store| store.info.as_ref().map(|info| info.name.clone()));
        all
    }

    /// A stack's credentials see only the copies that could become their stores' data.
    pub(super) fn visible_copies<'a>(&self, view: &'a View) -> Vec<&'a StoreCopy> {
        let is_own =
            |copy: &&StoreCopy| copy.name().is_some_and(|of| of.copies(view).contains(copy));
        StoreCopy::listed(view)
            .filter(|copy| self.control.0.stack.is_none() || is_own(copy))
            .collect()
    }

    pub(super) async fn probe_all(&self, homes: BTreeSet<StoreHome>) -> Probed {
        let probe = |home: StoreHome| {
            let this = self.clone();
            async move { Some((home, this.probe(home).await?)) }
        };
        let probes = Vec::from_iter(homes.into_iter().map(probe));
        let results: Vec<_> = stream::iter(probes).buffer_unordered(PROBES_MAX).collect().await;
        results.into_iter().flatten().collect_map()
    }

    /// The store directories of `home`, if its node is ready, can list them, and responds soon.
    pub(super) async fn probe(&self, home: StoreHome) -> Option<Vec<pb::StoreFiles>> {
        let view = self.control.view();
        job_node(&view, home).ok().filter(|node| can_list(&view, *node))?;
        tokio::time::timeout(PROBE_TIMEOUT, self.directories(home)).await.ok()?
    }

    /// The store directories of `home`. Waits for a node that is about to reconnect.
    pub(super) async fn directories(&self, home: StoreHome) -> Option<Vec<pb::StoreFiles>> {
        let node = job_node(&self.control.view(), home).ok()?;
        // A store's files precede its record, so the listing must have those of an earlier view.
        let before = self.control.0.group.reader().view();
        let reply = self.jobs.call(node, Job::List(home)).await.ok()?;
        let listed = pb::StoreFilesList::decode(&reply[..]).ok()?.stores;
        let mut missing = self.jobs.missing.lock();
        missing.retain(|name, record| record.home != home && name.record(&before).is_some());
        missing.extend(missing_stores(&before, home, &listed));
        Some(listed)
    }

    /// Lists the directories of `home` if its report suggests that files are lost, or are back.
    pub(super) fn check_reported(&self, home: StoreHome, reported: &[pb::StoreFiles]) {
        let had_missing = self.jobs.missing.lock().values().any(|record| record.home == home);
        if had_missing || !missing_stores(&self.control.view(), home, reported).is_empty() {
            let this = self.clone();
            tokio::spawn(skep_api::boxed(async move { this.probe(home).await }));
        }
    }
}

fn missing_stores(
    view: &View,
    home: StoreHome,
    listed: &[pb::StoreFiles],
) -> Vec<(StoreName, StoreRecord)> {
    let complete = BTreeSet::from_iter(listed.iter().filter(|it| !it.incomplete).map(|it| &it.id));
    let own = StoreName::all(view).filter(|(_, record)| record.home == home);
    own.filter(|(_, record)| !complete.contains(&record.id.to_string())).collect()
}

fn can_list(view: &View, node: Id<Node>) -> bool {
    view.node(node).is_some_and(|node| node.status.state == NodeState::Ready)
}

fn find(probed: &Probed, record: StoreRecord) -> Option<&pb::StoreFiles> {
    let id = record.id.to_string();
    probed.get(&record.home)?.iter().find(|files| files.id == id)
}

fn details(
    view: &View,
    (name, record): (&StoreName, StoreRecord),
    probed: &Probed,
    warning: Option<String>,
) -> pb::StoreDetails {
    let mut info = info(view, name, record);
    info.warnings.extend(warning);
    let files = find(probed, record);
    let state = match files {
        Some(files) if files.incomplete => State::Missing,
        Some(files) if files.fence.is_some() => State::Moving,
        Some(_) => State::Available,
        None if probed.contains_key(&record.home) => State::Missing,
        None => State::Unavailable,
    };
    if state == State::Missing {
        info.warnings.push(format!(
            "files of store {} are missing on node {}; restore it, or replace it with \
             `skep store import --force`",
            info.name, info.node_name
        ));
    }
    info.available = matches!(state, State::Available | State::Moving);
    let disk_bytes = files.map(|files| files.disk_bytes);
    pb::StoreDetails { info: Some(info), state: state.into(), disk_bytes }
}

fn copy_details(view: &View, copy: &StoreCopy, probed: &Probed) -> pb::StoreDetails {
    let name = copy.name();
    let (node_name, _) = home(view, copy.location());
    let id = copy.id;
    let warning = match &name {
        Some(name) if name.copies(view).contains(&copy) && name.record(view).is_some() => None,
        Some(name) if name.copies(view).contains(&copy) => Some(format!(
            "node {node_name} holds unclaimed data of store {name}; use it with `skep store adopt \
             {name} --from {id}`, or delete it with `skep store rm {id}`"
        )),
        Some(name) => Some(format!(
            "node {node_name} holds data of an earlier owner of store {name}; delete it with \
             `skep store rm {id}`"
        )),
        None => Some(format!(
            "node {node_name} holds a store without a name; use it with `skep store adopt NAME \
             --from {id}`, or delete it with `skep store rm {id}`"
        )),
    };
    let info = pb::StoreInfo {
        name: name.as_ref().map_or_else(|| id.to_string(), |name| name.display(view)),
        id: id.to_string(),
        stack: name.as_ref().map_or("", StoreName::stack).to_owned(),
        node: copy.home.to_string(),
        node_name,
        warnings: Vec::from_iter(warning),
        ..Default::default()
    };
    let disk_bytes = find(probed, copy.location()).map(|files| files.disk_bytes);
    pb::StoreDetails { info: Some(info), state: State::Unclaimed.into(), disk_bytes }
}
