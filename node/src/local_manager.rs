//! The manager as the rest of its node sees it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use skep_api::{Caller, Digest, Error, ErrorKind, Id, Node, Result, SecretBytes, Service};
use skep_daemon::NodeConfig;
use skep_daemon::plugin::{
    ImageRemoval, LocalManager, MemberContext, NodeAddresses, Page, Scope, Swarm,
};
use skep_manager::Manager;
use skep_manager_core::{Removal, Resource, conceal_names};
use skep_wire::pb;

use crate::ui::Ui;
use crate::{metrics, tenant};

const NO_COMPILER: &str = "WARNING: this manager has no compiler, so tasks start only if another \
    manager has one; install the full `skep` package here, or demote this node";

pub(crate) struct Local {
    pub(crate) manager: Arc<Manager>,
    pub(crate) ui: Arc<Ui>,
    /// The manager's services. They are built once, because a prune calls them for each object.
    pub(crate) router: Router,
}

#[skep_async_impl::async_impl]
impl LocalManager for Local {
    fn router(&self) -> Router {
        self.router.clone()
    }

    fn routes(&self, own: Router) -> Router {
        self.manager.serve_web_ui(self.ui.hosted.clone());
        self.manager.guard(own).merge(self.router())
    }

    fn unlock_key(&self) -> Option<SecretBytes> {
        self.manager.unlock_key()
    }

    fn advertise(&self, addr: &str) {
        self.manager.advertise(addr);
    }

    fn is_only_manager(&self) -> bool {
        count_managers(&self.manager) < 2
    }

    fn refuse_leaving(&self) -> Error {
        refuse_leaving(count_managers(&self.manager))
    }

    async fn failed(&self) -> Error {
        self.manager.failed().await
    }

    /// The leader tells lost nodes where it is, because they may know no remaining manager, and probes
    /// the mesh ports of the others. Any manager also lets the swarm's calendar correct the time at
    /// which it validates certificates.
    async fn contact_nodes(&self, member: &MemberContext) {
        let manager = &self.manager;
        if let Some(date) = manager.certificate_date() {
            member.identity.lower_time(date);
        }
        member.worker.tell_manager(manager.lost_nodes(), member.place().addressing.resolved).await;
        manager.record_mesh_probes(&member.worker.probe_mesh(manager.mesh_probes_due()).await);
    }

    async fn open_page(
        &self,
        caller: Caller,
        place: &NodeAddresses,
    ) -> Result<pb::OpenPageResponse> {
        self.ui.sign_in(&self.manager, caller, &place.advertise_addr).await
    }

    fn add_info(&self, info: &mut pb::InfoResponse, caller: Caller, config: &NodeConfig) {
        let manager = &self.manager;
        info.manager = true;
        info.warnings.extend(cfg!(not(feature = "compiler")).then(|| NO_COMPILER.into()));
        info.warnings.extend(manager.disk_warning().map(|text| format!("WARNING: {text}")));
        info.warnings.extend(manager.clock_warning().map(|text| format!("WARNING: {text}")));
        let view = match manager.rights_of(caller) {
            Ok((_, None)) => manager.view(),
            Ok((_, Some(stack))) => manager.view().of_stack(&stack),
            Err(_) => return,
        };
        info.feature_level = view.level();
        info.listening.extend(view.services().flat_map(|service| {
            service.endpoint.ports.iter().map(move |port| {
                let at = SocketAddr::new(config.ingress_addr, port.published);
                format!("{}://{at} (published by {})", port.protocol.name(), service.spec.name)
            })
        }));
    }

    fn add_metrics(&self, page: &mut Page) -> [(&'static str, usize, usize); 2] {
        metrics::collect(page, &self.manager)
    }

    async fn wait_until_applied(&self, index: u64) {
        self.manager.wait_until_applied(index).await;
    }

    fn live_images(&self) -> Vec<(Id<Service>, String)> {
        let (view, mut used) = (self.manager.view(), Vec::new());
        for service in view.services() {
            let live = view.live_images_of(service).into_iter();
            used.extend(live.map(|image| (service.id, image.to_owned())));
        }
        used
    }

    fn listed_images(&self) -> Vec<(String, Digest)> {
        self.manager.view().images().map(|image| (image.name.clone(), image.info.digest)).collect()
    }

    fn needed_images(&self) -> BTreeSet<Digest> {
        self.manager.view().images_needed(None)
    }

    fn images_with_dependents(&self) -> Vec<String> {
        self.manager.images_with_dependents()
    }

    fn volumes_with_dependents(&self, node: Id<Node>, names: Vec<String>) -> Vec<String> {
        self.manager.view().volumes_with_dependents(node, names)
    }

    fn check_image_removal(&self, name: &str, image: &ImageRemoval) -> Result<()> {
        self.manager.view().needs(resource(name, image)).check(Removal::Named)
    }

    fn is_image_for_tenants(&self, name: &str) -> bool {
        let view = self.manager.view();
        name.split_once('/').is_some_and(|(stack, _)| view.tenant_of_stack(stack).is_some())
            || view.shared_image(name).is_some()
    }

    fn check_volume_removal(
        &self,
        caller: Caller,
        (request, node): (&pb::CheckVolumeRemovalRequest, Id<Node>),
    ) -> Result<()> {
        let (view, scope) = (self.manager.view(), self.manager.rights_of(caller)?.1);
        let needs = view.needs(Resource::Volume { name: &request.name, node: Some(node) });
        let checked = needs.check(Removal::of(request.is_prune, request.force));
        checked.map_err(|error| match scope {
            Some(scope) => conceal_names(&view, &scope, error),
            None => error,
        })
    }

    fn earlier_copies(&self, node: Id<Node>) -> pb::EarlierCopies {
        skep_manager::earlier_copies(&self.manager.view(), Some(node))
    }

    fn dependents(
        &self,
        caller: Caller,
        request: &pb::ListDependentsRequest,
        (node, image): (Id<Node>, Option<&ImageRemoval>),
    ) -> Result<Vec<pb::Dependent>> {
        let image = image.map(|image| resource(&request.name, image));
        self.manager.dependents(caller, request, (node, image))
    }

    fn check_file_write(&self, caller: Caller, task: Id<skep_api::Task>) -> Result<()> {
        let view = self.manager.view();
        let spec = view.task(task).and_then(|it| view.spec_of(it));
        let is_ordinary = spec.is_none_or(|it| it.options().docker_api.is_none());
        if is_ordinary || self.manager.rights_of(caller)?.0 == skep_api::Role::Admin {
            return Ok(());
        }
        let message = format!(
            "Permission denied: task {task} has the option `docker_api`, so copying into it \
             requires the role admin"
        );
        Err(Error::new(ErrorKind::PermissionDenied, message).hint("ask an administrator"))
    }

    fn scope<'a>(&self, swarm: &'a Swarm, proof: Digest) -> Option<Scope<'a>> {
        tenant::scope(&self.manager, swarm, proof)
    }
}

fn resource<'a>(name: &'a str, image: &'a ImageRemoval) -> Resource<'a> {
    Resource::Image { name, tags: &image.tags, digest: image.digest }
}

fn count_managers(manager: &Manager) -> usize {
    manager.view().nodes().filter(|node| node.seat.is_some()).count()
}

/// Swarm's error for a manager that leaves without `--force`.
fn refuse_leaving(managers: usize) -> Error {
    let mut text = "You are attempting to leave the swarm on a node that is participating as a \
                        manager. "
        .to_owned();
    if managers <= 1 {
        text.push_str(
            "Removing the last manager erases all current state of the swarm. Use `--force` to \
                 ignore this message.",
        );
    } else {
        let (left, quorum) = (managers - 1, managers / 2 + 1);
        if left < quorum {
            text.push_str(&format!(
                "Removing this node leaves {left} managers out of {managers}. Without a Raft \
                     quorum your swarm will be inaccessible. "
            ));
        }
        text.push_str(
            "The only way to restore a swarm that has lost consensus is to reinitialize it with \
                 `--force-new-cluster`. Use `--force` to suppress this message.",
        );
    }
    let hint = match managers {
        0 | 1 => {
            "the swarm's services, configs and secrets would be lost; to keep them, \
                 promote another node first"
        }
        _ => "demote it first: `skep node demote` on another manager, then leave",
    };
    Error::new(ErrorKind::Unavailable, text).hint(hint)
}
