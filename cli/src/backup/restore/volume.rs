//! Replaces a volume's files. Its node pauses the tasks that use it, and saves the present files, so
//! the client may end at any time. The leader brings tasks that use another copy to the restored one.
//!
//! | situation | node |
//! |---|---|
//! | `--node` is given | that one |
//! | the backup is of an earlier copy | that of the current one, if it is ready |
//! | the node that made the backup is ready, or one with its host name | that one |
//! | that node is still a member, and the node below has no recorded copy of its volume, but another one | none: that is another replica's |
//! | one other node has a volume of that name | that one |
//! | only one node is ready | that one |
//! | otherwise | none: the user chooses |
//!
//! The leader then confirms that the volume's tasks could run there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Seek};

use futures_util::StreamExt;
use skep_api::{Id, Node, NodeState, Time};
use skep_backup::layout::{Snapshot, Subject};
use skep_wire::pb;
use skep_wire::pb::restore_volume_request::Intent;

use super::Step;
use crate::backup::lineage;
use crate::backup_source::{Source, displaced};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::transfer::{blocking, upload};
use crate::{all_nodes, out, queries};

pub(super) struct VolumePlan {
    pub(super) step: Step,
    /// The snapshot, and its set.
    backup: (String, Snapshot),
    pub(super) name: String,
    pub(super) node: Id<Node>,
    /// The nodes of other replicas' volumes of that name, whose tasks do not follow this copy.
    pub(super) separate: BTreeSet<Id<Node>>,
    intent: Intent,
    /// The moves from which the node was chosen.
    moves: BTreeMap<Id<Node>, Id<Node>>,
}

impl VolumePlan {
    /// `services` are those that will mount the volume, unless they are the present ones.
    pub(super) async fn new(
        client: &Client,
        (set, snapshot): (&str, &Snapshot),
        name: &str,
        node: Option<&str>,
        services: &[pb::ServiceSpec],
    ) -> CliResult<Self> {
        check_owner(client, snapshot, name).await?;
        let copies = copies(client, name).await?;
        let moves = crate::volume::current_nodes(client, name).await?;
        let ready = ready_nodes(client).await?;
        let moved = snapshot.node.and_then(|old| moves.get(&old));
        let moved = moved.filter(|id| ready.iter().any(|it| it.id == **id)).map(Id::to_string);
        let chosen = match node.or(moved.as_deref()) {
            Some(node) => {
                let found = client.control().get_node(pb::ByName { name: node.to_owned() }).await?;
                Node::try_from(found.into_inner())?
            }
            None => {
                let origin = (snapshot.node, snapshot.host.as_str());
                choose_node(&queries::nodes(client).await?, origin, name, &copies, &moves)?
            }
        };
        let mut check = pb::CheckVolumeRestoreRequest::default();
        (check.volume, check.node) = (name.to_owned(), chosen.id.to_string());
        check.origin = snapshot.node.filter(|_| node.is_none()).map(|it| it.to_string());
        check.services = services.to_vec();
        client.backups().check_volume_restore(check).await?;
        let copy = copies.iter().find(|copy| copy.node == chosen.id.to_string());
        let intent = if copy.is_some() { Intent::Replace } else { Intent::Create };
        let mut users = BTreeSet::new();
        for task in copy.iter().flat_map(|copy| &copy.used_by) {
            let task = client.control().get_task(pb::ByName { name: task.clone() }).await?;
            let user = queries::service(client, task.into_inner().task.unwrap_or_default().service)
                .await?;
            if user.spec.mode.is_job() {
                let message = format!("volume {name} is in use by job {}", user.spec.name);
                return Err(CliError::new(message)
                    .hint("a restart would repeat its work; wait for its end, or remove it"));
            }
            users.insert(user.spec.name.clone());
        }
        let mut what = format!("volume {name} on {}", chosen.description.hostname);
        if !users.is_empty() {
            what = format!("{what} (restarts {})", Vec::from_iter(users).join(", "));
        }
        let step = Step { what, exists: copy.is_some(), time: snapshot.time };
        Ok(Self {
            step,
            backup: (set.to_owned(), snapshot.clone()),
            name: name.to_owned(),
            node: chosen.id,
            separate: BTreeSet::new(),
            intent,
            moves,
        })
    }

    pub(super) fn has_destination_of(&self, other: &Self) -> bool {
        (&self.name, &self.node) == (&other.name, &other.node)
    }

    /// What the leader compares with the times of migrations.
    pub(super) fn described(&self) -> Option<pb::RestoredVolume> {
        let mut volume = pb::RestoredVolume::default();
        (volume.name, volume.node) = (self.name.clone(), self.backup.1.node?.to_string());
        volume.time_ns = self.step.time.as_nanos();
        Some(volume)
    }

    /// The volume that gets the files, as `NAME@NODE`.
    pub(super) fn destination(&self) -> String {
        format!("{}@{}", self.name, self.node)
    }

    /// Fetches and authenticates the whole archive, so that a damaged one changes nothing.
    pub(super) async fn download(&self, source: &Source) -> CliResult<File> {
        let (set, snapshot) = &self.backup;
        let archive = source.archive((set, snapshot));
        let read = blocking(move || {
            let mut file = tempfile::tempfile()?;
            io::copy(&mut archive.open()?, &mut file)?;
            file.rewind().map(|()| file)
        });
        source.or_older(&snapshot.name(set), read.await).await
    }

    /// With `save`, the node first backs up the present files, for an undo to that time or else to
    /// the time of that backup. Returns the time, if it did.
    pub(super) async fn apply(
        &self,
        client: &Client,
        mut archive: File,
        save: Option<Option<Time>>,
    ) -> CliResult<Option<Time>> {
        let moves = crate::volume::current_nodes(client, &self.name).await?;
        let mut own = self.backup.1.node.iter().chain([&self.node]);
        if own.any(|node| moves.get(node) != self.moves.get(node)) {
            return Err(CliError::new(format!("volume {} has moved meanwhile", self.name))
                .hint("run the command again"));
        }
        let header = pb::RestoreVolumeRequest {
            name: self.name.clone(),
            lost_node: self.node.to_string(),
            intent: self.intent.into(),
            saves_replaced: save.is_some(),
            undo_ns: save.flatten().map(Time::as_nanos),
            separate_nodes: self.separate.iter().map(Id::to_string).collect(),
            ..Default::default()
        };
        let message = move |data: Vec<u8>| pb::RestoreVolumeRequest {
            last: data.is_empty(),
            data,
            ..header.clone()
        };
        let mut backups = client.backups();
        let restored = upload(
            move |output| io::copy(&mut archive, output).map(drop),
            |pieces| async move { backups.restore_volume(pieces.map(message)).await },
        );
        let undo_ns = restored.await?.undo_ns;
        Box::pin(lineage::settle(client, self.destination())).await;
        out::line(&format!("Restored volume {}.", self.name))?;
        Ok(undo_ns.map(Time::from_nanos))
    }
}

/// The volumes on the available nodes.
pub(super) async fn present(client: &Client) -> CliResult<Vec<pb::Volume>> {
    let request = pb::LogsRequest { volumes: true, ..Default::default() };
    let (responses, _) = all_nodes::ask(client, request).await?;
    Ok(responses.into_iter().flat_map(|response| response.volumes).collect())
}

/// Those of this name.
async fn copies(client: &Client, name: &str) -> CliResult<Vec<pb::Volume>> {
    Ok(present(client).await?.into_iter().filter(|volume| volume.name == name).collect())
}

/// The ID of the node that had a moved volume at `at`, if all its backups are of that one copy.
pub(super) async fn holder_then(
    client: &Client,
    source: &Source,
    name: &str,
    at: Option<Time>,
) -> CliResult<Option<String>> {
    let moves = crate::volume::moved_to(client, name).await?;
    let Some((set, state)) = source.find(&Subject::State, at).filter(|_| !moves.is_empty()) else {
        return Ok(None);
    };
    // Without a readable state, the user names the node.
    let header = source.header(state.name(set)).await.ok();
    let Some(displaced) = header.and_then(|it| displaced(&it, name, &moves)) else {
        return Ok(None);
    };
    let newest = source.newest_copies((name, at), &moves, &displaced);
    let only = newest.values().next().filter(|_| newest.len() == 1);
    Ok(only.and_then(|(_, it)| it.node).map(|node| node.to_string()))
}

/// A tenant that has taken over a name gets the earlier owner's data only through `--as`.
async fn check_owner(client: &Client, snapshot: &Snapshot, name: &str) -> CliResult<()> {
    if !matches!(&snapshot.subject, Subject::Volume(original, _) if original == name) {
        return Ok(());
    }
    let listed = client.hosting().list_tenants(pb::ListTenantsRequest::default()).await?;
    for tenant in listed.into_inner().tenants {
        let has_name = tenant.stacks.iter().any(|stack| name.starts_with(&format!("{stack}_")));
        if has_name && snapshot.owner.as_ref() != Some(&tenant.id) {
            let message = format!(
                "the name {name} belongs to tenant {}, but its backup does not",
                tenant.name
            );
            return Err(CliError::new(message).hint("restore it with `--as NEW_NAME`"));
        }
    }
    Ok(())
}

pub(super) async fn ready_nodes(client: &Client) -> CliResult<Vec<Node>> {
    let mut nodes = queries::nodes(client).await?;
    nodes.retain(|node| node.status.state == NodeState::Ready);
    Ok(nodes)
}

fn choose_node(
    nodes: &[Node],
    (origin, host): (Option<Id<Node>>, &str),
    name: &str,
    copies: &[pb::Volume],
    current_nodes: &BTreeMap<Id<Node>, Id<Node>>,
) -> CliResult<Node> {
    let only = |fits: &dyn Fn(&Node) -> bool| {
        let mut fitting = nodes.iter().filter(|it| it.status.state == NodeState::Ready && fits(it));
        fitting.next().filter(|_| fitting.next().is_none()).cloned()
    };
    let copy_on = |node: &Node| copies.iter().find(|copy| copy.node == node.id.to_string());
    let is_member = nodes.iter().any(|node| Some(node.id) == origin);
    let current = |node: Id<Node>| current_nodes.get(&node).copied().unwrap_or(node);
    let is_separate = |it: &Node| {
        is_member && copy_on(it).is_some() && Some(current(it.id)) != origin.map(current)
    };
    let other = only(&|node| copy_on(node).is_some()).or_else(|| only(&|_| true));
    let chosen = only(&|node| Some(node.id) == origin)
        .or_else(|| only(&|node| node.description.hostname == host))
        .or(other.filter(|node| !is_separate(node)));
    chosen.ok_or_else(|| {
        CliError::new(format!("node {host}, which had volume {name}, is not ready"))
            .hint("start it, or choose another with `skep restore volume --node NODE`")
    })
}

#[cfg(test)]
mod tests {
    use skep_api::{Meta, NodeDescription, NodeRole, NodeSpec, NodeStatus};

    use super::*;

    #[test]
    fn a_backup_of_a_node_that_is_down_replaces_no_separate_volume() {
        let [down, other, gone] = [1, 2, 3].map(Id::from_u128);
        let nodes = [(down, NodeState::Down), (other, NodeState::Ready)].map(|(id, state)| Node {
            id,
            meta: Meta::default(),
            spec: NodeSpec::default(),
            description: NodeDescription::default(),
            status: NodeStatus { state, ..NodeStatus::default() },
            role: NodeRole::Worker,
            seat: None,
        });
        let unused = [pb::Volume { node: other.to_string(), ..Default::default() }];
        let choose = |origin, copies: &[pb::Volume], current_nodes| {
            let chosen = choose_node(&nodes, (Some(origin), "w1"), "v", copies, &current_nodes);
            chosen.ok().map(|node| node.id)
        };
        assert_eq!(choose(down, &unused, BTreeMap::new()), None);
        assert_eq!(choose(down, &unused, BTreeMap::from([(other, down)])), Some(other));
        assert_eq!(choose(down, &[], BTreeMap::new()), Some(other));
        assert_eq!(choose(gone, &unused, BTreeMap::new()), Some(other));
    }
}
