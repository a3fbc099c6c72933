//! The service that administers continuous backups and the rebuild of a swarm.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use skep_api::{Error, ErrorKind, Id, Node, NodeState, Note, Result, Time};
use skep_backup::{Location, PublicKey, Target};
use skep_manager_core::backup::{self, BackupSettings};
use skep_manager_core::{View, volume_moves};
use skep_wire::pb::restore_volume_request::Intent;
use skep_wire::{Job, from_status, pb, to_status};
use tonic::{Request, Status, Streaming};

use super::Control;
use crate::continuous_backup::{Backups, check_managers, disabled, open_target};
use crate::response::{Messages, RpcResult, answer};
use crate::store_jobs::StoreJobs;
use crate::warnings;

/// The names in one message of a listing: 1 MB at most.
const NAMES_PER_MESSAGE: usize = 1000;
/// The data in one message: far below gRPC's 4 MiB.
const CHUNK_BYTES: usize = 1 << 20;
/// How long a node may take to open its session, or to report a restored volume.
const REPORT_TIME_MAX: Duration = Duration::from_secs(30);

/// Serves administrators. Cheap to copy.
#[derive(Clone)]
pub(crate) struct BackupService {
    pub(crate) control: Control,
    pub(crate) backups: Backups,
    pub(crate) jobs: StoreJobs,
}

impl BackupService {
    pub(crate) fn new(control: &Control, backups: &Backups, jobs: StoreJobs) -> Self {
        Self { control: control.clone(), backups: backups.clone(), jobs }
    }

    pub(super) async fn called(
        &self,
        caller: &http::Extensions,
        call: &str,
    ) -> std::result::Result<Self, Status> {
        let control = self.control.current_for_caller(caller, call).await?;
        Ok(Self { control, ..self.clone() })
    }

    /// Stores the settings only after the target has worked, for every manager.
    async fn enable(&self, request: pb::EnableBackupsRequest) -> Result<pb::BackupStatus> {
        let view = self.control.view();
        let old = BackupSettings::stored(&view).cloned().unwrap_or_default();
        let mut settings = self.requested(&view, &old, request)?;
        settings.admit_put(&view)?;
        let target = open_target(&view, &settings).await?;
        let has_old_set = !old.set.is_empty()
            && match target.check_set(&old.set).await {
                Err(error) if error.kind == ErrorKind::NotFound => false,
                Err(error) if settings.recipient == old.recipient => return Err(error),
                _ => true,
            };
        let mut warnings = Vec::new();
        let is_refused = self.backups.is_refused(&old.set).await;
        // Another key needs another set: the blobs in this one are encrypted to the old key.
        if !has_old_set || is_refused || settings.recipient != old.recipient {
            let set = self.control.0.ids.lock().next::<BackupSettings>().to_string();
            target.create_set(&set).await?;
            let fate = if has_old_set {
                settings.start_set(&view, set);
                settings.original_retired &= !is_refused;
                if is_refused { "another swarm keeps" } else { "keep the old key to restore from" }
            } else {
                settings.set = set;
                settings.earlier_sets.retain(|_| settings.target == old.target);
                "Skep no longer reads or expires"
            };
            warnings.extend(
                (!old.set.is_empty())
                    .then(|| warnings::new_backup_set(fate, &old.set, &old.target)),
            );
        }
        target.probe(&settings.set).await?;
        if let Some(fault) = check_managers(&self.control.0.group, &settings).await.pop() {
            return Err(fault);
        }
        self.control.0.write(|view, _| Ok((vec![settings.admit_put(view)?], ()))).await?;
        let mut status = self.backups.status();
        status.warnings.extend(Note::texts(warnings));
        Ok(status)
    }

    /// The settings that a request asks for, still with the old set.
    fn requested(
        &self,
        view: &View,
        old: &BackupSettings,
        request: pb::EnableBackupsRequest,
    ) -> Result<BackupSettings> {
        let location = Location::parse(&request.target, &request.endpoint, &request.region)?;
        let group = &self.control.0.group;
        let data_root = group.dir().parent().unwrap_or(group.dir()).to_owned();
        let mut settings = old.clone();
        settings.secret = match (location.directory(), request.secret.as_str()) {
            (None, "") => {
                return Err(Error::invalid("a bucket needs credentials")
                    .hint("put `ACCESS_KEY:SECRET_KEY` into a secret, and name it with --secret"));
            }
            (None, secret) => Some(view.find_secret(secret)?.id),
            (Some(directory), "") if directory.starts_with(&data_root) => {
                let message = format!("{} is in the node's data directory", directory.display());
                return Err(Error::invalid(message).hint("choose a directory on another disk"));
            }
            (Some(_), "") => None,
            (Some(_), _) => {
                return Err(Error::invalid("--secret applies only to an `s3://` target"));
            }
        };
        settings.recipient = PublicKey::parse(&request.recipient)?.to_string();
        settings.retention_secs = request.retention_secs.unwrap_or(old.retention_secs);
        settings.interval_secs = request.interval_secs.unwrap_or(old.interval_secs);
        settings.upload_period_secs = request.upload_period_secs.or(old.upload_period_secs);
        settings.tenant_budget = request.tenant_budget.or(old.tenant_budget);
        settings.target = request.target;
        settings.endpoint = request.endpoint;
        settings.region = request.region;
        settings.enabled = true;
        settings.enabled_at = group.reader().clock.now();
        Ok(settings)
    }

    async fn update(
        &self,
        change: impl Fn(&mut BackupSettings) + Sync,
    ) -> Result<pb::BackupStatus> {
        let written = self.control.0.write(|view, _| {
            let mut settings = BackupSettings::of(view).ok_or_else(disabled)?.clone();
            change(&mut settings);
            Ok((vec![settings.admit_put(view)?], ()))
        });
        written.await?;
        Ok(self.backups.confirmed_status())
    }

    async fn request(&self) -> Result<pb::BackupStatus> {
        let view = self.control.view();
        if BackupSettings::of(&view).is_some() && BackupSettings::active(&view).is_none() {
            return Err(Error::new(ErrorKind::FailedPrecondition, "a rebuild is not complete")
                .hint("run `skep backup restore` again"));
        }
        let date = self.control.0.group.reader().date();
        self.update(move |settings| settings.request(date)).await
    }

    /// The target, if `name` is in one of this swarm's sets. Disabled backups can still be read.
    async fn target_for(&self, name: &str) -> Result<Target> {
        let view = self.control.view();
        let settings = BackupSettings::stored(&view).ok_or_else(disabled)?;
        let set = name.split_once('/').map_or("", |(set, _)| set);
        if set != settings.set && !settings.earlier_sets.iter().any(|earlier| earlier == set) {
            let message = "Permission denied: the object is not in this swarm's backups";
            return Err(Error::new(ErrorKind::PermissionDenied, message));
        }
        match self.backups.open_target() {
            Some(target) => Ok(target),
            None => open_target(&view, settings).await,
        }
    }

    async fn advance(&self, asked: pb::AdvanceRebuildRequest) -> Result<pb::RebuildStatus> {
        let own = self.control.0.node;
        let is_ready = |view: &View| {
            backup::progress(view).is_none()
                || view.node(own).is_some_and(|node| node.status.state == NodeState::Ready)
        };
        self.wait_for(is_ready, "this node has not become ready").await?;
        let mut request = backup::Request {
            replacements: asked.replacements,
            abandon: asked.abandon,
            ..Default::default()
        };
        (request.place, request.release) = (asked.place, asked.release);
        self.control.0.write(|view, _| Ok((backup::advance(view, &request)?, ()))).await?;
        let Some(progress) = backup::progress(&self.control.view()) else {
            return Ok(pb::RebuildStatus::default());
        };
        let pending = progress.pending.into_iter().map(|item| pb::PendingRestore {
            is_volume: item.is_volume,
            name: item.name,
            lost_node: item.lost_node.to_string(),
            lost_host: item.lost_host,
            node: item.node.map(|node| node.to_string()).unwrap_or_default(),
            new_name: item.new_name,
        });
        Ok(pb::RebuildStatus {
            in_progress: true,
            source: progress.rebuild.source,
            holding: progress.rebuild.holding,
            pending: pending.collect(),
            awaited_hosts: progress.awaited,
        })
    }

    /// Returns the time for the command that undoes it, if the replaced files were saved.
    async fn fill_volume(
        &self,
        mut upload: Streaming<pb::RestoreVolumeRequest>,
    ) -> Result<Option<Time>> {
        let mut message = next(&mut upload).await?;
        let (name, intent) = (message.name.clone(), message.intent());
        let id =
            |text: &String| text.parse::<Id<Node>>().map_err(|_| Error::invalid("invalid node ID"));
        let lost = id(&message.lost_node)?;
        let separate = message.separate_nodes.iter().map(id).collect::<Result<BTreeSet<_>>>()?;
        if intent == Intent::Create {
            // The node may not have reported a removal yet.
            let is_free = |view: &View| view.held_volume(&name, lost).is_none();
            self.wait_for(is_free, "the node now has a volume of that name").await?;
        }
        self.control.view().check_volume_at_rest(&name)?;
        let (node, mut grant) = destination(&self.control.view(), intent, lost, &name)?;
        if intent != Intent::Rebuild {
            volume_moves::admit_restore(&self.control.view(), &name, node, &separate)?;
        }
        let host = self.control.view().find_node(&node.to_string())?.description.hostname.clone();
        let how = if intent == Intent::Replace { ", replacing its files" } else { "" };
        self.audit(vec![format!("restore volume {name:?} on node {host}{how}")]).await?;
        let volume = (name.clone(), node);
        let replacing = match message.saves_replaced && intent == Intent::Replace {
            true => {
                self.backups
                    .replace_volume(volume.clone(), message.undo_ns.map(Time::from_nanos))
                    .await?
            }
            false => None,
        };
        grant.saves_files = replacing.is_some();
        let grant = serde_json::to_vec(&grant).map_err(|it| Error::internal(it.to_string()))?;
        let job = pb::RestoreVolumeJob { name: name.clone(), grant };
        let job = self.jobs.begin(node, Job::RestoreVolume(job)).await?;
        let to_node = job.upload.clone();
        let relay = async move {
            loop {
                let chunk = pb::StoreChunk { data: message.data, end: message.last };
                if to_node.send(chunk).await.is_err() || message.last {
                    return Ok::<_, Error>(());
                }
                message = next(&mut upload).await?;
            }
        };
        tokio::try_join!(relay, job.finish())?;
        self.backups.renew_volume(&volume);
        // The scheduler must know where the volume is before its tasks are released.
        let is_reported = |view: &View| view.held_volume(&name, node).is_some();
        self.wait_for(is_reported, "the node has not reported the restored volume").await?;
        let done = |view: &View| backup::restored_volume(view, lost, &name).unwrap_or_default();
        self.control.0.write(|view, _| Ok((done(view), ()))).await?;
        if intent != Intent::Rebuild {
            Box::pin(self.bring_tasks(&name, node, &separate)).await?;
        }
        Ok(replacing.and_then(|it| it.saved()))
    }

    /// Makes a restored copy the current one, and fails if its tasks stay with another.
    async fn bring_tasks(
        &self,
        name: &str,
        node: Id<Node>,
        separate: &BTreeSet<Id<Node>>,
    ) -> Result<()> {
        let admit = |view: &View| volume_moves::admit_restore(view, name, node, separate);
        self.control.0.write(|view, _| Ok((admit(view)?, ()))).await?;
        let late = "the files are restored, but the volume's tasks have not stopped yet";
        self.wait_for(|view| view.check_volume_at_rest(name).is_ok(), late).await?;
        if volume_moves::is_restored(&self.control.view(), name, node) {
            return Ok(());
        }
        let message = "the files are restored, but the volume's tasks still use another copy";
        Err(Error::new(ErrorKind::FailedPrecondition, message).hint("see `skep problems`"))
    }

    pub(super) async fn wait_for(
        &self,
        holds: impl Fn(&View) -> bool,
        otherwise: &str,
    ) -> Result<()> {
        let mut moved = self.control.0.group.reader().watch();
        let waited = tokio::time::timeout(REPORT_TIME_MAX, moved.wait_for(|now| holds(&now.view)));
        match waited.await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::new(ErrorKind::Unavailable, otherwise).hint("run the command again")),
        }
    }
}

impl BackupService {
    pub(crate) async fn enable_backups(
        &self,
        request: Request<pb::EnableBackupsRequest>,
    ) -> RpcResult<pb::BackupStatus> {
        let this = self.called(request.extensions(), "EnableBackups").await?;
        answer(Box::pin(this.enable(request.into_inner())).await)
    }

    pub(crate) async fn disable_backups(
        &self,
        request: Request<pb::DisableBackupsRequest>,
    ) -> RpcResult<pb::BackupStatus> {
        let this = self.called(request.extensions(), "DisableBackups").await?;
        if BackupSettings::of(&this.control.view()).is_none() {
            return answer(Ok(this.backups.status()));
        }
        answer(this.update(|settings| settings.enabled = false).await)
    }

    pub(crate) async fn request_backup(
        &self,
        request: Request<pb::RequestBackupRequest>,
    ) -> RpcResult<pb::BackupStatus> {
        let this = self.called(request.extensions(), "RequestBackup").await?;
        answer(this.request().await)
    }

    pub(crate) async fn retire_original(
        &self,
        request: Request<pb::RetireOriginalRequest>,
    ) -> RpcResult<pb::BackupStatus> {
        let this = self.called(request.extensions(), "RetireOriginal").await?;
        let view = this.control.view();
        if BackupSettings::of(&view).is_some_and(|settings| settings.earlier_sets.is_empty()) {
            let error = Error::new(ErrorKind::FailedPrecondition, "this swarm has no earlier set");
            return answer(
                Err(error.hint("run this in the swarm that was restored from a backup")),
            );
        }
        answer(this.update(|settings| settings.original_retired = true).await)
    }

    pub(crate) async fn get_backup_status(
        &self,
        request: Request<pb::GetBackupStatusRequest>,
    ) -> RpcResult<pb::BackupStatus> {
        let this = self.called(request.extensions(), "GetBackupStatus").await?;
        answer(Ok(match request.get_ref().check_managers {
            true => this.backups.checked_status().await,
            false => this.backups.confirmed_status(),
        }))
    }

    pub(crate) async fn list_backup_objects(
        &self,
        request: Request<pb::BackupObjectName>,
    ) -> RpcResult<Messages<pb::BackupObjectNames>> {
        let prefix = request.into_inner().name;
        let target = self.target_for(&prefix).await.map_err(|error| to_status(&error))?;
        let names = target.list(&prefix).await.map_err(|error| to_status(&error))?;
        let pages = names.chunks(NAMES_PER_MESSAGE);
        let pages =
            Vec::from_iter(pages.map(|page| pb::BackupObjectNames { names: page.to_vec() }));
        answer(Ok(stream::iter(pages).map(Ok).boxed()))
    }

    pub(crate) async fn read_backup_object(
        &self,
        request: Request<pb::BackupObjectName>,
    ) -> RpcResult<Messages<pb::BackupObjectChunk>> {
        let name = request.into_inner().name;
        let target = self.target_for(&name).await.map_err(|error| to_status(&error))?;
        let pieces = target.read(&name).await.map_err(|error| to_status(&error))?;
        let chunks = pieces.map_err(|error| to_status(&error)).map_ok(|piece| {
            let chunk =
                |data: &[u8]| Ok::<_, Status>(pb::BackupObjectChunk { data: data.to_vec() });
            stream::iter(Vec::from_iter(piece.chunks(CHUNK_BYTES).map(chunk)))
        });
        answer(Ok(chunks.try_flatten().boxed()))
    }

    pub(crate) async fn advance_rebuild(
        &self,
        request: Request<pb::AdvanceRebuildRequest>,
    ) -> RpcResult<pb::RebuildStatus> {
        let this = self.called(request.extensions(), "AdvanceRebuild").await?;
        answer(this.advance(request.into_inner()).await)
    }

    pub(crate) async fn restore_volume(
        &self,
        request: Request<Streaming<pb::RestoreVolumeRequest>>,
    ) -> RpcResult<pb::RestoreVolumeResponse> {
        let (_, caller, upload) = request.into_parts();
        let this = self.called(&caller, "RestoreVolume").await?;
        let saved = Box::pin(this.fill_volume(upload)).await;
        answer(saved.map(|time| pb::RestoreVolumeResponse { undo_ns: time.map(Time::as_nanos) }))
    }
}

impl BackupService {
    pub(crate) async fn follow_backup(
        &self,
        request: Request<pb::FollowBackupRequest>,
    ) -> RpcResult<pb::BackupStatus> {
        let this = self.called(request.extensions(), "FollowBackup").await?;
        answer(match this.backups.has_inherited_request() {
            true => this.request().await,
            false => Box::pin(this.backups.follow()).await,
        })
    }

    pub(crate) async fn compare_volume(
        &self,
        request: Request<pb::VolumeContent>,
    ) -> RpcResult<pb::VolumeComparison> {
        let node = crate::logs::node(&request).map_err(|error| to_status(&error))?;
        let compared = self.backups.compare_volume(node, request.into_inner()).await;
        answer(compared.map(|unchanged| pb::VolumeComparison { unchanged }))
    }

    pub(crate) async fn report_coverage(
        &self,
        request: Request<pb::CoverageReport>,
    ) -> RpcResult<pb::CoverageOrders> {
        let node = crate::logs::node(&request).map_err(|error| to_status(&error))?;
        answer(self.backups.report(node, request.into_inner()).await)
    }
}

/// A lost node's volume goes where the rebuild has placed it. A member's volume keeps its owner.
fn destination(
    view: &View,
    intent: Intent,
    node: Id<Node>,
    name: &str,
) -> Result<(Id<Node>, skep_api::StorageGrant)> {
    if intent == Intent::Rebuild {
        return backup::volume_destination(view, node, name);
    }
    view.find_node(&node.to_string())?;
    let mut grant =
        skep_api::StorageGrant { replaces_files: intent == Intent::Replace, ..Default::default() };
    if let Some(held) = view.held_volume(name, node).or(view.missing_volume(name, node).cloned()) {
        let owner = view.tenants().find(|tenant| held.tenant.as_ref() == Some(&tenant.id));
        grant.tenant = owner.map(|tenant| tenant.storage());
        grant.stack = held.stack;
    } else {
        // A tenant's tasks open no volume that lacks an owner.
        let mut stacks = name.rmatch_indices('_').map(|(end, _)| &name[..end]);
        let owner = stacks
            .find_map(|stack| Some((stack.to_owned(), view.tenant_of_stack(stack)?.storage())));
        (grant.stack, grant.tenant) = owner.unzip();
    }
    Ok((node, grant))
}

async fn next(
    upload: &mut Streaming<pb::RestoreVolumeRequest>,
) -> Result<pb::RestoreVolumeRequest> {
    let message = upload.message().await.map_err(|status| from_status(&status))?;
    message.ok_or_else(|| Error::invalid("the upload is incomplete; the volume is not restored"))
}
