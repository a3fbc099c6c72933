//! The dependents of a resource, and the removal of the node's volumes and images that have none.
//!
//! A manager answers from its own state, once that has all of the leader's writes. A worker asks the
//! leader about a volume, which may be the only copy. Its images can be downloaded again, so only its
//! own tasks count for those.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{Caller, Digest, Error, ErrorKind, ImageInfo, Result};
use skep_wire::from_status;
use skep_wire::pb::broker_client::BrokerClient;
use skep_wire::pb::{self, Dependent, ResourceKind};

use crate::swarm::{State, Swarm};

/// How long an `inspect` waits for the leader.
const LIST_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a removal waits for the leader: long enough for an election.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(10);
const STALE: &str = "the leader does not confirm this manager's list";

/// The part of an image that goes when one of its names is removed.
#[derive(Debug)]
pub struct ImageRemoval {
    /// The tags that go.
    pub tags: Vec<String>,
    /// The image's digest, unless it keeps another tag.
    pub digest: Option<Digest>,
}

impl ImageRemoval {
    fn of(name: &str, ImageInfo { mut tags, digest, .. }: ImageInfo) -> Self {
        let is_digest =
            name.contains('@') || digest.hex().starts_with(name.trim_start_matches("sha256:"));
        let is_whole = tags.len() <= 1 || is_digest;
        tags.retain(|tag| is_whole || matches!(tag.strip_prefix(name), Some("" | ":latest")));
        Self { tags, digest: is_whole.then_some(digest) }
    }
}

impl Swarm {
    /// Whether this node's manager, if it has one, has applied every write that the leader had
    /// acknowledged before this call.
    async fn catch_up(&self, limit: Duration) -> bool {
        let Some(manager) = self.manager().await else { return true };
        let confirm = async {
            let watch = self.control(Caller::Local).await?.watch(pb::WatchRequest {}).await;
            let newest = watch.ok()?.into_inner().message().await.ok()??;
            manager.wait_until_applied(newest.version).await;
            Some(())
        };
        matches!(tokio::time::timeout(limit, Box::pin(confirm)).await, Ok(Some(())))
    }

    /// Fails on a manager that may not know all dependents of images.
    pub(crate) async fn check_images_known(&self, name: &str) -> Result<()> {
        if self.catch_up(REMOVAL_WAIT_MAX).await {
            return Ok(());
        }
        let message = "the leader does not confirm which images are unused";
        Err(Error::new(ErrorKind::Unavailable, message).hint(format!(
            "a service may need them; try again, or run `skep image rm --force {name}`"
        )))
    }

    pub(crate) async fn dependents(
        &self,
        by: Caller,
        request: &pb::ListDependentsRequest,
    ) -> Result<Vec<Dependent>> {
        let (name, kind) = (request.name.as_str(), request.kind());
        let (channel, node, is_managed) = match &*self.state().await {
            State::Member(it) => (it.channel.clone(), it.peer().node, it.worker().is_managed()),
            State::Locked(_) => return Err(Error::locked()),
            _ => return Ok(Vec::new()),
        };
        let image = match self.owner_call(by).await? {
            _ if kind != ResourceKind::Image => None,
            Some(tenant) => tenant.image(name).ok(),
            None => self.images().inspect(name).ok(),
        };
        let image = image.map(|image| ImageRemoval::of(name, image));
        if let Some(manager) = self.manager().await {
            let is_current = self.catch_up(LIST_WAIT_MAX).await;
            let mut found = manager.dependents(by, request, (node, image.as_ref()))?;
            found.extend((!is_current).then(|| Dependent::unknown(STALE)));
            return Ok(found);
        }
        if kind == ResourceKind::Image {
            return Ok(self.image_dependents_here(image.and_then(|it| it.digest)).await);
        }
        if kind == ResourceKind::Volume && is_managed {
            let mut leader = BrokerClient::new(channel);
            let call = leader.list_volume_dependents(removal(name, false));
            if let Ok(Ok(listed)) = tokio::time::timeout(LIST_WAIT_MAX, Box::pin(call)).await {
                return Ok(listed.into_inner().dependents);
            }
        }
        let volumes = self.volumes().await?.into_iter();
        let own = volumes.filter(|it| kind == ResourceKind::Volume && it.name == name);
        let tasks =
            own.flat_map(|it| it.used_by).map(|id| Dependent::new("task", &id, "running", true));
        Ok(tasks.chain([Dependent::unknown("no manager has told this node")]).collect())
    }

    /// The images, by digest, and the volumes in `usage` that are not in use but have a dependent.
    pub(crate) async fn needed_in(&self, usage: &pb::DiskUsageResponse) -> Result<Vec<String>> {
        let node = match &*self.state().await {
            State::Member(member) => member.peer().node,
            _ => return Ok(Vec::new()),
        };
        // As in an `inspect`, a manager without a leader answers from its own state.
        self.catch_up(LIST_WAIT_MAX).await;
        let kept = Box::pin(self.images_to_keep()).await;
        let (mut needed, volumes) = unused_in(usage, &kept);
        let Some(manager) = self.manager().await else {
            for name in volumes {
                let request = dependents_of(ResourceKind::Volume, &name);
                let found = Box::pin(self.dependents(Caller::Local, &request)).await?;
                if found.iter().any(|it| it.kind != Dependent::UNKNOWN) {
                    needed.push(name);
                } else if !found.is_empty() {
                    // Each further volume would wait for the managers in vain.
                    break;
                }
            }
            return Ok(needed);
        };
        // A prune also keeps some images that have no dependent.
        needed.retain(|digest| {
            let image = self.images().inspect(digest).ok().map(|it| ImageRemoval::of(digest, it));
            let request = dependents_of(ResourceKind::Image, digest);
            let found = manager.dependents(Caller::Local, &request, (node, image.as_ref()));
            found.is_ok_and(|found| !found.is_empty())
        });
        needed.extend(manager.volumes_with_dependents(node, volumes));
        Ok(needed)
    }

    /// The tasks on this node that run an image, or else the node if it keeps that.
    async fn image_dependents_here(&self, image: Option<Digest>) -> Vec<Dependent> {
        let Some(image) = image else { return Vec::new() };
        let (tasks, digest) = (self.tasks_here().await, image.to_string());
        let tasks = tasks
            .iter()
            .filter(|it| !it.state.is_terminal() && it.task.grant.image.ends_with(&digest));
        let mut found =
            Vec::from_iter(tasks.map(|it| Dependent::new("task", &it.task.name, "running", true)));
        if found.is_empty() && Box::pin(self.images_to_keep()).await.contains(&image) {
            found.push(Dependent::new("node", "", "to start or roll back a task", false));
        }
        found
    }

    /// Refuses to remove an image used by a local task or by a service known to this node.
    pub(crate) async fn refuse_used_image(&self, name: &str, force: bool) -> Result<()> {
        let Ok(image) = self.images().inspect(name) else { return Ok(()) };
        self.check_images_known(name).await.or_else(|error| force.then_some(()).ok_or(error))?;
        let image = ImageRemoval::of(name, image);
        if let Some(manager) = self.manager().await {
            manager.check_image_removal(name, &image)?;
        }
        let here = self.image_dependents_here(image.digest).await;
        let Some(task) = here.iter().find(|it| it.blocks_removal) else { return Ok(()) };
        let message = format!("conflict: image {name} is used by task {}", task.name);
        Err(Error::new(ErrorKind::AlreadyExists, message).hint("move or remove its service first"))
    }

    /// The images that no clean-up may remove: those that services run, that this node may have to
    /// start without a manager, and that a rollback needs.
    pub(crate) async fn images_to_keep(&self) -> BTreeSet<Digest> {
        let store = self.images();
        // A service whose image was not pinned uses whatever that name stands for here.
        let digest = |name: String| Some(store.inspect(&name).ok()?.digest);
        let mut names = BTreeSet::from_iter(self.images_in_use().await);
        if let State::Member(member) = &*self.state().await {
            names.extend(member.worker().images());
        }
        let used = Vec::from_iter(names.into_iter().filter_map(digest));
        let mut kept = BTreeSet::from_iter(used.iter().flat_map(|it| store.rollback_images(*it)));
        kept.extend(used);
        if let Some(manager) = self.manager().await {
            kept.extend(manager.images_with_dependents().into_iter().filter_map(digest));
        }
        kept
    }

    /// Refuses to put an empty volume in the place of a missing one that a service needs.
    pub(crate) async fn check_volume_creation(&self, name: &str) -> Result<()> {
        let request = dependents_of(ResourceKind::Volume, name);
        let dependents = self.dependents(Caller::Local, &request).await?;
        if dependents.iter().all(|it| it.kind != "missing-volume") {
            return Ok(());
        }
        let message = format!("create {name}: the volume is missing from this node's disk");
        Err(Error::new(ErrorKind::FailedPrecondition, message).hint(format!(
            "`skep problems` lists your choices, and `skep volume abandon {name}` starts empty"
        )))
    }

    /// Removes a volume that no dependent blocks.
    pub(crate) async fn remove_volume(&self, by: Caller, request: &pb::VolumeByName) -> Result<()> {
        let (volumes, name) = (self.volume_store().await?, &request.name);
        let volume = volumes.inspect(name)?;
        if request.with_task && volume.kept_for.is_some() {
            return Ok(volumes.remove_kept(name).await?);
        }
        if volume.anonymous_of.is_none() && volume.used_by.is_empty() {
            match self.check_volume_removal(by, removal(name, request.force)).await {
                Err(error) if request.force && error.kind == ErrorKind::Unavailable => {}
                checked => checked?,
            }
        }
        Ok(volumes.remove(name).await?)
    }

    /// Removes a volume that has no dependent.
    pub(crate) async fn prune_volume(&self, name: &str) -> Result<()> {
        let volumes = self.volume_store().await?;
        if volumes.inspect(name)?.anonymous_of.is_none() {
            let request = pb::CheckVolumeRemovalRequest { is_prune: true, ..removal(name, false) };
            self.check_volume_removal(Caller::Local, request).await?;
        }
        Ok(volumes.remove(name).await?)
    }

    async fn check_volume_removal(
        &self,
        by: Caller,
        request: pb::CheckVolumeRemovalRequest,
    ) -> Result<()> {
        use tonic::Code::{FailedPrecondition, PermissionDenied};

        let (name, is_named) = (request.name.clone(), !request.is_prune);
        let unconfirmed = |why: &str| {
            Error::new(ErrorKind::Unavailable, format!("remove {name}: {why}")).hint(format!(
                "a service may need it; try again, or run `skep volume rm --force {name}`"
            ))
        };
        let no_answer = || unconfirmed("no manager confirms that the volume is unused");
        let (channel, node) = match &*self.state().await {
            State::Member(member) => (member.channel.clone(), member.peer().node),
            _ => return Err(self.no_swarm()),
        };
        // The leader decides every prune, because it also asks the node with the current copy.
        if is_named && let Some(manager) = self.manager().await {
            let is_current = self.catch_up(REMOVAL_WAIT_MAX).await;
            // `--force` does not override a refusal that this manager knows of.
            manager.check_volume_removal(by, (&request, node))?;
            return is_current.then_some(()).ok_or_else(no_answer);
        }
        let mut leader = BrokerClient::new(channel);
        let call = Box::pin(leader.check_volume_removal(request));
        match tokio::time::timeout(REMOVAL_WAIT_MAX, call).await {
            Ok(Ok(_)) => Ok(()),
            // The managers have removed this node. It can still hold a service's only data, so the
            // user must name the volume.
            Ok(Err(status)) if status.code() == PermissionDenied && is_named => Ok(()),
            Ok(Err(status)) if status.code() == FailedPrecondition => Err(from_status(&status)),
            _ => Err(no_answer()),
        }
    }
}

/// The digests of the `kept` images that no service runs, and the volumes that no task uses.
fn unused_in(usage: &pb::DiskUsageResponse, kept: &BTreeSet<Digest>) -> (Vec<String>, Vec<String>) {
    let images = usage.images.iter().filter(|it| it.services == 0);
    let digests = images.filter_map(|it| Some(it.image.as_ref()?.digest.clone()));
    let digests = digests.filter(|it| it.parse::<Digest>().is_ok_and(|it| kept.contains(&it)));
    let volumes = usage.volumes.iter().filter_map(|it| it.volume.as_ref());
    let names = volumes.filter(|it| it.used_by.is_empty()).map(|it| it.name.clone());
    (digests.collect(), names.collect())
}

fn dependents_of(kind: ResourceKind, name: &str) -> pb::ListDependentsRequest {
    pb::ListDependentsRequest { name: name.to_owned(), kind: kind.into() }
}

fn removal(name: &str, force: bool) -> pb::CheckVolumeRemovalRequest {
    pb::CheckVolumeRemovalRequest { name: name.to_owned(), force, is_prune: false }
}
