//! The calls of `skep swarm upgrade`.

use skep_api::release::SignedChecksums;
use skep_api::{Error, Node, NodeRole, OrderBy, Result, SigningKey};
use skep_manager_core::View;
use skep_manager_core::upgrade::{self, NodeUpgrade, Upgrade, UpgradeState};
use skep_wire::pb;
use tonic::Request;

use crate::control::{Control, Inner};
use crate::images::fetch_listed;
use crate::response::{RpcResult, answer};

impl Control {
    pub(crate) async fn start_upgrade(
        &self,
        request: Request<pb::StartUpgradeRequest>,
    ) -> RpcResult<pb::UpgradeStatus> {
        let control = self.current_for_caller(request.extensions(), "StartUpgrade").await?;
        answer(Box::pin(control.0.start_upgrade(request.into_inner())).await)
    }

    pub(crate) async fn get_upgrade(
        &self,
        request: Request<pb::GetUpgradeRequest>,
    ) -> RpcResult<pb::UpgradeStatus> {
        let control = self.current_for_caller(request.extensions(), "GetUpgrade").await?;
        answer(Ok(control.0.upgrade_status()))
    }

    pub(crate) async fn resume_upgrade(
        &self,
        request: Request<pb::ResumeUpgradeRequest>,
    ) -> RpcResult<pb::UpgradeStatus> {
        let control = self.current_for_caller(request.extensions(), "ResumeUpgrade").await?;
        let (skip, now) = (&request.get_ref().skip, self.0.group.reader().clock.now());
        let written = control.0.write(|view, _| Ok((upgrade::admit_resume(view, skip, now)?, ())));
        answer(written.await.map(|()| control.0.upgrade_status()))
    }

    pub(crate) async fn abort_upgrade(
        &self,
        request: Request<pb::AbortUpgradeRequest>,
    ) -> RpcResult<pb::UpgradeStatus> {
        let control = self.current_for_caller(request.extensions(), "AbortUpgrade").await?;
        let written = control.0.write(|view, _| Ok((upgrade::admit_abort(view)?, ())));
        answer(written.await.map(|()| control.0.upgrade_status()))
    }
}

impl Inner {
    async fn start_upgrade(&self, request: pb::StartUpgradeRequest) -> Result<pb::UpgradeStatus> {
        let mut asked = Upgrade::default();
        asked.release =
            SignedChecksums { checksums: request.checksums, signatures: request.signatures };
        let mut release = asked.release.release()?;
        if !request.dry_run {
            let name = release.image_name();
            fetch_listed(&self.group, &self.store, &name).await;
            let image = self.view().image_named(&name).map(|image| image.info.digest);
            let held = image.map(|image| self.store.all_blobs_of(&image)).unwrap_or_default();
            if held.is_empty() {
                return Err(Error::no_such_image(name));
            }
            release.archives.retain(|_, (_, digest)| held.contains(digest));
            asked.image = image;
        }
        (asked.version, asked.builds) = (release.version, release.archives.into_keys().collect());
        (asked.rollout, asked.parallelism) = (request.rollout, request.parallelism);
        asked.timeout_secs = request.timeout_secs;
        let is_signed_by = |keys: &str| {
            let keys = SigningKey::parse_all(keys).unwrap_or_default();
            skep_images::release::is_signed(&asked.release, &keys)
        };
        let now = self.group.reader().clock.now();
        let plan = |view: &View| upgrade::plan(view, asked.clone(), now, &is_signed_by);
        if request.dry_run {
            let view = self.view();
            let planned = plan(&view)?;
            let refusal = upgrade::admit_start(&view, &planned).err();
            let (reason, hint) = refusal.map(|it| (it.message, it.hint)).unwrap_or_default();
            let hint = hint.unwrap_or_default();
            return Ok(pb::UpgradeStatus { reason, hint, ..status(&view, &planned) });
        }
        self.write(|view, _| Ok((vec![upgrade::admit_start(view, &plan(view)?)?], ()))).await?;
        Ok(self.upgrade_status())
    }

    fn upgrade_status(&self) -> pb::UpgradeStatus {
        let view = self.view();
        view.upgrade().map(|upgrade| status(&view, upgrade)).unwrap_or_default()
    }
}

fn status(view: &View, upgrade: &Upgrade) -> pb::UpgradeStatus {
    let mut nodes = upgrade.nodes(view);
    nodes.order_by_key(|(node, _)| {
        (node.role == NodeRole::Worker, node.description.hostname.clone())
    });
    let pending = nodes.iter().filter(|(_, place)| place.is_pending());
    let is_needed = |build: &&String| {
        pending.clone().any(|(node, _)| match view.upgrade_report(node) {
            Some(report) => report.build == **build,
            // It has only just joined.
            None => build.ends_with(node.description.arch.trim_end_matches('l')),
        })
    };
    let (state, reason) = match upgrade.state {
        UpgradeState::Running => ("running", String::new()),
        UpgradeState::AwaitingPromotion => ("awaiting-promotion", String::new()),
        UpgradeState::Paused => ("paused", upgrade.pause_reason(view)),
        UpgradeState::Aborted => ("aborted", String::new()),
        UpgradeState::Completed => ("completed", String::new()),
    };
    pb::UpgradeStatus {
        version: upgrade.version.clone(),
        state: state.to_owned(),
        reason,
        hint: String::new(),
        is_busy: upgrade::is_busy(view, upgrade),
        verdict: upgrade::verdict(view, upgrade) as u32,
        builds: upgrade.builds.iter().filter(is_needed).cloned().collect(),
        nodes: nodes.iter().map(|(node, place)| row(view, upgrade, node, *place)).collect(),
    }
}

fn row(view: &View, upgrade: &Upgrade, node: &Node, place: NodeUpgrade) -> pb::NodeUpgradeStatus {
    let error = upgrade.error_of(view, node).unwrap_or_default();
    let build = view.upgrade_report(node).map_or("", |report| &report.build);
    let (state, detail) = match place {
        NodeUpgrade::Failed => ("failed", error),
        NodeUpgrade::Restarting => ("restarting", ""),
        NodeUpgrade::Upgraded => ("upgraded", ""),
        NodeUpgrade::NoKey => ("no-key", "it has no `upgrade-key`, so it takes no upgrade"),
        NodeUpgrade::Skipped => ("skipped", ""),
        NodeUpgrade::OtherKey => ("other-key", "none of its keys has signed this release"),
        NodeUpgrade::NoArchive => ("no-archive", build),
        _ if upgrade.has_ended() => ("not-upgraded", ""),
        NodeUpgrade::Pinned => ("pinned", "waits for `skep node unpin`"),
        NodeUpgrade::Offline => ("offline", "upgrades when it returns"),
        NodeUpgrade::AwaitsManagers => ("waiting", "for the managers"),
        NodeUpgrade::AwaitsStores => ("waiting", "for another member of the replicated stores"),
        _ if upgrade.image.is_none() => ("waiting", "for its turn"),
        NodeUpgrade::Downloading => ("downloading", error),
        NodeUpgrade::Window => ("waiting", "for an update window"),
        NodeUpgrade::Locked => ("waiting", "for an update lock"),
        NodeUpgrade::Ready => ("waiting", "for its turn"),
    };
    pb::NodeUpgradeStatus {
        node_id: node.id.to_string(),
        hostname: node.description.hostname.clone(),
        role: if node.role == NodeRole::Manager { "manager" } else { "worker" }.to_owned(),
        version: view.release_of(node).to_owned(),
        state: state.to_owned(),
        detail: detail.to_owned(),
    }
}
