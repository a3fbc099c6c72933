//! The control service, which handles user requests.
//!
//! Every write is admitted by the core, proposed, and acknowledged once it is readable. Reads use
//! the current view. No response contains secret content or credentials.

mod access;
mod admission;
mod authorized;
mod backup;
mod backup_lineage;
mod binds;
mod calendar;
mod certificates;
mod commands;
mod continuous_backup;
mod dates;
mod enrolment;
mod events;
mod exposure;
mod hosting;
mod image;
mod image_defaults;
mod image_policy;
mod list;
mod membership;
mod names;
mod networks;
mod node_calls;
mod node_removal;
mod perform;
mod problems;
mod projects;
mod pruned;
mod readmission;
mod relabel;
mod restores;
mod revisions;
mod rollouts;
mod routes;
mod schedule;
mod shell;
mod sources;
mod stacks;
mod store_removal;
mod stores;
mod targets;
mod task_streams;
mod tenants;
pub(crate) mod volume_moves;
mod volume_removals;
mod volume_transfers;
mod write;
mod written_files;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use parking_lot::Mutex;
use skep_api::{
    Author, ClusterSpec, ConfigSpec, Error, Id, IdGen, NetworkSpec, Node, NodeSpec, Note, Result,
    SecretBytes, SecretSpec,
};
use skep_images::ImageStore;
use skep_manager_core::{
    View, admit_create_config, admit_create_network, admit_create_secret, admit_kill_task,
    admit_remove_access, admit_remove_config, admit_remove_image, admit_remove_secret,
    admit_remove_service, admit_rotate_config, admit_rotate_secret, admit_update_cluster,
    admit_update_node, admit_update_settings, explain_service, refuse_predefined,
    unmet_dependencies,
};
use skep_wire::pb;
use tokio_util::sync::CancellationToken;
use tonic::Request;

pub(crate) use self::authorized::Called;
pub(crate) use self::continuous_backup::BackupService;
pub(crate) use self::hosting::LoanService;
pub use self::image::{CompiledImage, ResolveImage, ResolvedImage};
pub(crate) use self::problems::ProblemService;
pub(crate) use self::stores::StoreService;
pub(crate) use self::task_streams::TaskStreamService;
pub(crate) use self::tenants::TenantService;
use crate::ca::{self, UNLOCK_KEY_LEN};
use crate::raft::Group;
use crate::response::{Messages, RpcResult, answer};

/// The control service. Cheap to clone.
#[derive(Clone)]
pub struct Control(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    group: Arc<Group>,
    store: ImageStore,
    images: Arc<dyn ResolveImage>,
    ids: Arc<Mutex<IdGen>>,
    /// This node: the leader, since calls are forwarded to it.
    node: Id<Node>,
    stop: CancellationToken,
    /// The stack that the caller is limited to; `None` for swarm-wide access.
    stack: Option<String>,
    /// The caller's credential, if it is a provisioner's.
    provisioner: Option<skep_api::AccessSpec>,
    /// The caller's identity, for the audit log.
    by: Author,
    /// For the revisions that this call creates.
    provenance: skep_api::Provenance,
    /// The keys of the dangers that the caller accepts.
    accepted: String,
    /// Whether the caller loads the shell if it is told that it is missing.
    offers_shell: bool,
    /// The caller, whose rights are checked again when it writes.
    caller: Option<skep_api::Caller>,
    /// Set while the call is part of a `Perform`.
    performance: Option<Arc<perform::Performance>>,
    /// See [`Self::submit`].
    write_lock: Arc<tokio::sync::Mutex<()>>,
    accept_rates: Arc<hosting::AcceptRates>,
    commands: Arc<commands::Sessions>,
    forwards: task_streams::Forwards,
    written_files: Arc<written_files::WrittenFiles>,
}

impl Control {
    pub(crate) fn new(
        group: Arc<Group>,
        (store, images): (ImageStore, Arc<dyn ResolveImage>),
        ids: IdGen,
        node: Id<Node>,
        stop: CancellationToken,
    ) -> Self {
        let ids = Arc::new(Mutex::new(ids));
        Self(Arc::new(Inner {
            group,
            store,
            images,
            ids,
            node,
            stop,
            stack: None,
            by: Author::default(),
            provenance: Default::default(),
            accepted: String::new(),
            offers_shell: false,
            provisioner: None,
            caller: None,
            performance: None,
            write_lock: Arc::default(),
            accept_rates: Arc::default(),
            commands: Arc::default(),
            forwards: Arc::default(),
            written_files: Arc::default(),
        }))
    }

    fn view(&self) -> View {
        self.0.view()
    }

    async fn rewrite_cluster(&self, request: pb::UpdateClusterRequest) -> Result<pb::Cluster> {
        let spec = request.spec.ok_or_else(|| Error::invalid("the request has no swarm spec"))?;
        let settings = spec.settings.clone();
        let spec = ClusterSpec::try_from(spec)?;
        let key = ca::fresh::<UNLOCK_KEY_LEN>()?;
        let written = self.0.write(|view, _| {
            let mut changes = admit_update_cluster(view, request.version, spec.clone(), &key)?;
            changes.extend(admit_update_settings(view, &settings)?);
            Ok((changes, ()))
        });
        written.await?;
        self.cluster().ok_or_else(|| Error::not_found("swarm not found"))
    }

    fn cluster(&self) -> Option<pb::Cluster> {
        let view = self.view();
        let mut cluster = pb::Cluster::from(view.cluster()?);
        cluster.spec.as_mut()?.settings = view.settings().values();
        Some(cluster)
    }

    async fn kill(&self, request: pb::KillTaskRequest) -> Result<pb::KillTaskResponse> {
        let grace = Duration::from_nanos(request.grace_ns);
        let killed = self.0.write(|view, _| {
            let id = view.find_task(&request.name)?.id;
            Ok((admit_kill_task(view, id, grace)?, id))
        });
        Ok(pb::KillTaskResponse { id: killed.await?.to_string() })
    }

    async fn rewrite_node(&self, request: pb::UpdateNodeRequest) -> Result<pb::Node> {
        let spec = request.spec.ok_or_else(|| Error::invalid("the request has no node spec"))?;
        let spec = NodeSpec::try_from(spec)?;
        let id = self.view().find_node(&request.id)?.id;
        self.0
            .write(|view, _| {
                let reachable = self.0.group.reachable();
                let version = request.version;
                Ok((admit_update_node(view, id, version, spec.clone(), &reachable)?, ()))
            })
            .await?;
        Ok(self.view().node(id).ok_or_else(|| Error::not_found("node not found"))?.into())
    }
}

impl Inner {
    /// The stored state visible to the caller.
    fn view(&self) -> View {
        let view = self.group.reader().view();
        match &self.stack {
            None => view,
            Some(stack) => view.of_stack(stack),
        }
    }

    /// The nodes of the reachable managers.
    fn reachable(&self) -> Vec<String> {
        let heard = self.group.reachable();
        let view = self.group.reader().view();
        let members = view.nodes().filter(|node| {
            node.id == self.node || node.seat.as_ref().is_some_and(|s| heard.contains(&s.raft_id))
        });
        members.map(|node| node.id.to_string()).collect()
    }
}

#[skep_async_impl::async_impl]
impl pb::control_server::Control for Control {
    type WatchStream = Messages<pb::WatchMessage>;
    type EventsStream = Messages<pb::EventsMessage>;
    type BackupStream = Messages<pb::BackupChunk>;

    async fn get_cluster(
        &self,
        _: Request<pb::GetClusterRequest>,
    ) -> RpcResult<pb::GetClusterResponse> {
        let cluster = self.cluster();
        self.dated(Ok(pb::GetClusterResponse { cluster, leader: self.0.node.to_string() }))
    }

    async fn update_cluster(
        &self,
        request: Request<pb::UpdateClusterRequest>,
    ) -> RpcResult<pb::Cluster> {
        self.dated(self.rewrite_cluster(request.into_inner()).await)
    }

    async fn get_join_tokens(
        &self,
        _: Request<pb::GetJoinTokensRequest>,
    ) -> RpcResult<pb::JoinTokens> {
        answer(membership::join_tokens(&self.view()))
    }

    async fn rotate_join_token(
        &self,
        request: Request<pb::RotateJoinTokenRequest>,
    ) -> RpcResult<pb::JoinTokens> {
        answer(self.0.rotate_join_token(request.into_inner()).await)
    }

    async fn get_unlock_key(
        &self,
        _: Request<pb::GetUnlockKeyRequest>,
    ) -> RpcResult<pb::UnlockKey> {
        answer(membership::unlock_key(&self.view()))
    }

    async fn rotate_unlock_key(
        &self,
        _: Request<pb::RotateUnlockKeyRequest>,
    ) -> RpcResult<pb::UnlockKey> {
        answer(self.0.rotate_unlock_key().await)
    }

    async fn get_root_ca(&self, _: Request<pb::GetRootCaRequest>) -> RpcResult<pb::RootCaState> {
        answer(membership::root_ca(&self.view(), self.0.stack.is_none()))
    }

    async fn rotate_root_ca(
        &self,
        request: Request<pb::RotateRootCaRequest>,
    ) -> RpcResult<pb::RootCaState> {
        answer(self.0.rotate_root_ca(request.into_inner()).await)
    }

    async fn backup(&self, request: Request<pb::BackupRequest>) -> RpcResult<Self::BackupStream> {
        let images = (&self.0.group, &self.0.store);
        let pieces = backup::stream(self.view(), &request.get_ref().key, images).await;
        answer(pieces.map(StreamExt::boxed))
    }

    async fn create_service(
        &self,
        request: Request<pb::CreateServiceRequest>,
    ) -> RpcResult<pb::CreateServiceResponse> {
        let this = self.0.offering_shell(request.get_ref().offers_shell);
        answer(Box::pin(this.create_service(request.into_inner())).await)
    }

    async fn update_service(
        &self,
        request: Request<pb::UpdateServiceRequest>,
    ) -> RpcResult<pb::UpdateServiceResponse> {
        let this = self.0.offering_shell(request.get_ref().offers_shell);
        answer(Box::pin(this.update_service(request.into_inner())).await)
    }

    async fn remove_service(&self, request: Request<pb::ByName>) -> RpcResult<pb::Removed> {
        let name = request.into_inner().name;
        let find = |view: &'_ View, name: &str| -> Result<(Id<_>, String)> {
            view.find_service(name).map(|o| (o.id, o.spec.name.clone()))
        };
        answer(self.0.remove(&name, find, admit_remove_service).await)
    }

    async fn get_service(&self, request: Request<pb::ByName>) -> RpcResult<pb::Service> {
        self.dated(list::inspected(&self.view(), &request.get_ref().name))
    }

    async fn list_services(
        &self,
        request: Request<pb::ListRequest>,
    ) -> RpcResult<pb::ListServicesResponse> {
        let (reader, wanted) = (self.0.group.reader(), request.get_ref());
        let services = list::services(&self.view(), &reader.view(), wanted, reader.clock.now());
        self.dated(Ok(pb::ListServicesResponse { services }))
    }

    async fn explain(&self, request: Request<pb::ByName>) -> RpcResult<pb::ExplainResponse> {
        let (view, reader) = (self.view(), self.0.group.reader());
        let service = view.find_service(&request.get_ref().name);
        let service = service.map_err(|error| skep_wire::to_status(&error))?;
        // Another stack's objects may block a task's placement.
        let (all, now) = (reader.view(), reader.clock.now());
        let explanation = pb::ExplainResponse {
            unmet_dependencies: unmet_dependencies(&all, service),
            disconnected_nodes: skep_manager_core::disconnected_nodes(&view, service),
            ..list::explanation(&all, explain_service(&all, service, now))
        };
        answer(Ok(schedule::with_runs(&all, service, now, explanation)))
    }

    async fn get_task(&self, request: Request<pb::ByName>) -> RpcResult<pb::TaskRow> {
        let view = self.view();
        self.dated(view.find_task(&request.get_ref().name).map(|task| list::task_row(&view, task)))
    }

    async fn list_tasks(
        &self,
        request: Request<pb::ListTasksRequest>,
    ) -> RpcResult<pb::ListTasksResponse> {
        let mut tasks = list::tasks(&self.view(), request.get_ref());
        list::add_notes(&self.0.group.reader().view(), &mut tasks);
        self.dated(Ok(pb::ListTasksResponse { tasks }))
    }

    async fn kill_task(
        &self,
        request: Request<pb::KillTaskRequest>,
    ) -> RpcResult<pb::KillTaskResponse> {
        answer(self.kill(request.into_inner()).await)
    }

    async fn get_node(&self, request: Request<pb::ByName>) -> RpcResult<pb::Node> {
        self.dated(self.view().find_node(&request.get_ref().name).map(pb::Node::from))
    }

    async fn list_nodes(
        &self,
        request: Request<pb::ListRequest>,
    ) -> RpcResult<pb::ListNodesResponse> {
        let nodes = list::nodes(&self.view(), request.get_ref());
        self.dated(Ok(pb::ListNodesResponse {
            nodes,
            leader: self.0.node.to_string(),
            reachable: self.0.reachable(),
        }))
    }

    async fn update_node(
        &self,
        request: Request<pb::UpdateNodeRequest>,
    ) -> RpcResult<pb::UpdateNodeResponse> {
        let before = self.view();
        let node = self.dated(self.rewrite_node(request.into_inner()).await)?.into_inner();
        let warnings = Note::texts(stores::drain_warnings(&before, &self.view(), &node.id));
        answer(Ok(pb::UpdateNodeResponse { node: Some(node), warnings }))
    }

    async fn remove_node(
        &self,
        request: Request<pb::RemoveNodeRequest>,
    ) -> RpcResult<pb::RemoveNodeResponse> {
        answer(self.0.remove_node(request.get_ref()).await)
    }

    async fn create_secret(&self, request: Request<pb::SecretSpec>) -> RpcResult<pb::Created> {
        let spec = SecretSpec::try_from(request.into_inner())?;
        answer(self.0.create(|view, ids| admit_create_secret(view, spec.clone(), ids)).await)
    }

    async fn get_secret(&self, request: Request<pb::ByName>) -> RpcResult<pb::Secret> {
        self.dated(self.view().find_secret(&request.get_ref().name).map(list::secret))
    }

    async fn list_secrets(
        &self,
        request: Request<pb::ListRequest>,
    ) -> RpcResult<pb::ListSecretsResponse> {
        let secrets = list::secrets(&self.view(), request.get_ref());
        self.dated(Ok(pb::ListSecretsResponse { secrets }))
    }

    async fn update_secret(
        &self,
        request: Request<pb::UpdateSecretRequest>,
    ) -> RpcResult<pb::Secret> {
        self.dated(self.relabel_secret(request.into_inner()).await)
    }

    async fn rotate_secret(
        &self,
        request: Request<pb::RotateRequest>,
    ) -> RpcResult<pb::RotateResponse> {
        let pb::RotateRequest { name, data } = request.into_inner();
        let data = SecretBytes::new(data);
        let admit =
            |view: &View, ids: &mut IdGen| admit_rotate_secret(view, &name, data.clone(), ids);
        answer(self.0.rotate(admit).await)
    }

    async fn remove_secret(&self, request: Request<pb::ByName>) -> RpcResult<pb::Removed> {
        let name = request.into_inner().name;
        let find = |view: &'_ View, name: &str| -> Result<(Id<_>, String)> {
            view.find_secret(name).map(|o| (o.id, o.spec.name.clone()))
        };
        answer(self.0.remove(&name, find, admit_remove_secret).await)
    }

    async fn create_config(&self, request: Request<pb::ConfigSpec>) -> RpcResult<pb::Created> {
        let spec = ConfigSpec::try_from(request.into_inner())?;
        answer(self.0.create(|view, ids| admit_create_config(view, spec.clone(), ids)).await)
    }

    async fn get_config(&self, request: Request<pb::ByName>) -> RpcResult<pb::Config> {
        self.dated(self.view().find_config(&request.get_ref().name).map(pb::Config::from))
    }

    async fn list_configs(
        &self,
        request: Request<pb::ListRequest>,
    ) -> RpcResult<pb::ListConfigsResponse> {
        let configs = list::configs(&self.view(), request.get_ref());
        self.dated(Ok(pb::ListConfigsResponse { configs }))
    }

    async fn update_config(
        &self,
        request: Request<pb::UpdateConfigRequest>,
    ) -> RpcResult<pb::Config> {
        self.dated(self.relabel_config(request.into_inner()).await)
    }

    async fn rotate_config(
        &self,
        request: Request<pb::RotateRequest>,
    ) -> RpcResult<pb::RotateResponse> {
        let pb::RotateRequest { name, data } = request.into_inner();
        let data = Arc::new(data);
        let admit =
            |view: &View, ids: &mut IdGen| admit_rotate_config(view, &name, data.clone(), ids);
        answer(self.0.rotate(admit).await)
    }

    async fn remove_config(&self, request: Request<pb::ByName>) -> RpcResult<pb::Removed> {
        let name = request.into_inner().name;
        let find = |view: &'_ View, name: &str| -> Result<(Id<_>, String)> {
            view.find_config(name).map(|o| (o.id, o.spec.name.clone()))
        };
        answer(self.0.remove(&name, find, admit_remove_config).await)
    }

    async fn create_network(&self, request: Request<pb::NetworkSpec>) -> RpcResult<pb::Created> {
        let spec = NetworkSpec::try_from(request.into_inner())?;
        answer(self.0.create(|view, ids| admit_create_network(view, spec.clone(), ids)).await)
    }

    async fn get_network(&self, request: Request<pb::ByName>) -> RpcResult<pb::Network> {
        let name = &request.get_ref().name;
        self.dated(
            refuse_predefined(name)
                .and_then(|()| self.view().find_network(name).map(pb::Network::from)),
        )
    }

    async fn list_networks(
        &self,
        request: Request<pb::ListRequest>,
    ) -> RpcResult<pb::ListNetworksResponse> {
        let networks = list::networks(&self.view(), request.get_ref());
        self.dated(Ok(pb::ListNetworksResponse { networks }))
    }

    async fn remove_network(
        &self,
        request: Request<pb::RemoveNetworkRequest>,
    ) -> RpcResult<pb::Removed> {
        answer(self.0.remove_network(request.get_ref()).await)
    }

    async fn put_image(
        &self,
        request: Request<pb::PutImageRequest>,
    ) -> RpcResult<pb::PutImageResponse> {
        answer(self.0.put_image(request.into_inner()).await.map(|()| pb::PutImageResponse {}))
    }

    async fn remove_image(&self, request: Request<pb::ByName>) -> RpcResult<pb::Removed> {
        let name = request.into_inner().name;
        let find = |view: &'_ View, name: &str| -> Result<(Id<_>, String)> {
            let image = view.image_named(name).ok_or_else(|| Error::no_such_image(name))?;
            Ok((image.id, image.name.clone()))
        };
        answer(self.0.remove(&name, find, admit_remove_image).await)
    }

    async fn deploy_stack(
        &self,
        request: Request<pb::DeployStackRequest>,
    ) -> RpcResult<pb::DeployStackResponse> {
        answer(Box::pin(self.0.deploy_from(request.into_inner())).await)
    }

    async fn remove_stack(
        &self,
        request: Request<pb::RemoveStackRequest>,
    ) -> RpcResult<pb::RemoveStackResponse> {
        answer(self.0.remove_stack(&request.get_ref().stack).await)
    }

    async fn perform(&self, request: Request<pb::PerformRequest>) -> RpcResult<pb::Effects> {
        Box::pin(self.perform_call(request)).await
    }

    async fn create_access(
        &self,
        request: Request<pb::CreateAccessRequest>,
    ) -> RpcResult<pb::Access> {
        self.dated(self.0.create_access(request.into_inner()).await)
    }

    async fn list_accesses(
        &self,
        _: Request<pb::ListAccessesRequest>,
    ) -> RpcResult<pb::ListAccessesResponse> {
        let view = self.view();
        let now = self.0.group.reader().clock.now();
        let accesses = view.accesses().map(|of| access::shown(&view, of, now)).collect();
        self.dated(Ok(pb::ListAccessesResponse { accesses }))
    }

    async fn remove_access(&self, request: Request<pb::ByName>) -> RpcResult<pb::Removed> {
        let name = request.into_inner().name;
        let find = |view: &'_ View, name: &str| -> Result<(Id<_>, String)> {
            view.find_access(name).map(|o| (o.id, o.spec.name.clone()))
        };
        answer(self.0.remove(&name, find, admit_remove_access).await)
    }

    async fn list_deeds(
        &self,
        _: Request<pb::ListDeedsRequest>,
    ) -> RpcResult<pb::ListDeedsResponse> {
        self.dated(Ok(self.0.audit_log()))
    }

    async fn watch(&self, _: Request<pb::WatchRequest>) -> RpcResult<Self::WatchStream> {
        answer(Ok(events::moves(self.0.clone()).boxed()))
    }

    async fn events(&self, request: Request<pb::EventsRequest>) -> RpcResult<Self::EventsStream> {
        answer(events::stream(self.0.clone(), request.into_inner()).map(StreamExt::boxed))
    }
}
