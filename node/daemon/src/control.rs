//! Requests to this node itself: its membership, images and volumes.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, TryStreamExt};
use skep_api::{Availability, Caller, Error};
use skep_images::{Auth, Force};
use skep_wire::{pb, to_status};
use tokio_util::io::StreamReader;
use tonic::{Request, Response, Status, Streaming};

use crate::plugin::{Plugin, Upload};
use crate::swarm::{Force as Leaving, Join, Swarm};
use crate::{disk_usage, images, local_tasks, remote_commands, removal_log, tasks};

/// The service for one node.
pub(crate) struct Service {
    pub(crate) swarm: Arc<Swarm>,
}

impl Service {
    fn plugin(&self) -> std::result::Result<&dyn Plugin, Status> {
        self.swarm.machine().plugin().map_err(status)
    }
}

type Reply<T> = std::result::Result<Response<T>, Status>;
type ProgressStream =
    Pin<Box<dyn Stream<Item = std::result::Result<pb::ImageProgress, Status>> + Send>>;

fn status(error: impl Into<Error>) -> Status {
    to_status(&error.into())
}

/// The caller, on whose behalf the request runs.
pub(crate) fn caller<T>(request: &Request<T>) -> Caller {
    request.extensions().get().copied().unwrap_or(Caller::Stranger)
}

/// A client's chunks as one byte stream.
pub fn sent<S>(first: Vec<u8>, more: S) -> Upload
where
    S: Stream<Item = std::result::Result<Vec<u8>, Status>> + Send + Unpin + 'static,
{
    let pieces = futures_util::stream::iter([Ok(first)]).chain(more);
    Box::new(StreamReader::new(pieces.map_ok(bytes::Bytes::from).map_err(std::io::Error::other)))
}

/// Decodes a request's availability.
pub fn availability(number: i32) -> std::result::Result<Availability, Status> {
    let known = pb::Availability::try_from(number).map(Availability::from);
    known.map_err(|_| status(Error::invalid(format!("unknown availability {number}"))))
}

impl Service {
    pub(crate) async fn info(&self, request: Request<pb::InfoRequest>) -> Reply<pb::InfoResponse> {
        Ok(Response::new(self.swarm.info(caller(&request)).await))
    }

    pub(crate) async fn init_swarm(
        &self,
        request: Request<pb::InitSwarmRequest>,
    ) -> Reply<pb::InitSwarmResponse> {
        let node_id = self.plugin()?.init(&self.swarm, request.into_inner()).await?.to_string();
        Ok(Response::new(pb::InitSwarmResponse { node_id }))
    }

    pub(crate) async fn restore_swarm(
        &self,
        request: Request<Streaming<pb::RestoreSwarmRequest>>,
    ) -> Reply<pb::InitSwarmResponse> {
        let node_id = self.plugin()?.restore(&self.swarm, request.into_inner()).await?.to_string();
        Ok(Response::new(pb::InitSwarmResponse { node_id }))
    }

    pub(crate) async fn join_swarm(
        &self,
        request: Request<pb::JoinSwarmRequest>,
    ) -> Reply<pb::JoinSwarmResponse> {
        let request = request.into_inner();
        let join = Join {
            availability: availability(request.availability)?,
            remote_addr: request.remote_addr,
            token: request.token,
            advertise_addr: request.advertise_addr,
            listen_addr: request.listen_addr,
        };
        let (node, role) = self.swarm.join(join).await.map_err(status)?;
        let role = pb::NodeRole::from(role).into();
        Ok(Response::new(pb::JoinSwarmResponse { node_id: node.to_string(), role }))
    }

    pub(crate) async fn leave_swarm(
        &self,
        request: Request<pb::LeaveSwarmRequest>,
    ) -> Reply<pb::LeaveSwarmResponse> {
        let force = if request.get_ref().force { Leaving::Yes } else { Leaving::No };
        let warnings = crate::local_stores::leave_warnings(&self.swarm).await;
        self.swarm.leave(force).await.map_err(status)?;
        Ok(Response::new(pb::LeaveSwarmResponse { warnings }))
    }

    pub(crate) async fn unlock_swarm(
        &self,
        request: Request<pb::UnlockSwarmRequest>,
    ) -> Reply<pb::UnlockSwarmResponse> {
        self.plugin()?.unlock(&self.swarm, &request.get_ref().key).await.map_err(status)?;
        Ok(Response::new(pb::UnlockSwarmResponse {}))
    }

    pub(crate) async fn restart(
        &self,
        _: Request<pb::RestartRequest>,
    ) -> Reply<pb::RestartResponse> {
        self.swarm.restart().ask(&self.swarm).await.map_err(status)?;
        Ok(Response::new(pb::RestartResponse {}))
    }

    pub(crate) async fn open_page(
        &self,
        request: Request<pb::OpenPageRequest>,
    ) -> Reply<pb::OpenPageResponse> {
        self.swarm.open_page(caller(&request)).await.map(Response::new).map_err(status)
    }

    pub(crate) async fn list_tasks_here(
        &self,
        _: Request<pb::ListTasksHereRequest>,
    ) -> Reply<pb::ListTasksHereResponse> {
        let tasks = self.swarm.tasks_here().await.iter().map(local_tasks::task).collect();
        Ok(Response::new(pb::ListTasksHereResponse { tasks }))
    }

    pub(crate) async fn read_logs_here(
        &self,
        request: Request<pb::LogsRequest>,
    ) -> Reply<local_tasks::Lines> {
        let logs = self.swarm.logs_here().await.map_err(status)?;
        Ok(Response::new(Box::pin(logs.messages(request.into_inner())?)))
    }

    pub(crate) async fn load_image(
        &self,
        request: Request<Streaming<pb::LoadImageRequest>>,
    ) -> Reply<pb::LoadImageResponse> {
        let by = caller(&request);
        let mut stream = request.into_inner();
        let first = stream.message().await?.unwrap_or_default();
        let source = sent(first.data, stream.map_ok(|message| message.data));
        if let Some(tenant) = self.swarm.owner_call(by).await.map_err(status)? {
            let image = tenant.load(&first.tag, first.files_size, source).await.map_err(status)?;
            return Ok(Response::new(pb::LoadImageResponse { image: Some((&image).into()) }));
        }
        #[cfg(feature = "compiler")]
        if let Some(upcoming) = first.upcoming {
            let start = images::precompile::start_upcoming(self.swarm.machine(), upcoming, source);
            Box::pin(start).await.map_err(status)?;
            return Ok(Response::new(pb::LoadImageResponse { image: None }));
        }
        let loaded =
            self.swarm.images().load_with_files(&first.tag, first.files_size, source).await;
        let image = loaded.map_err(status)?;
        self.swarm.publish_image(&first.tag, &image, by).await.map_err(status)?;
        #[cfg(feature = "compiler")]
        images::precompile::start(self.swarm.machine(), image.digest);
        Ok(Response::new(pb::LoadImageResponse { image: Some((&image).into()) }))
    }

    pub(crate) async fn pull_image(
        &self,
        request: Request<pb::PullImageRequest>,
    ) -> Reply<ProgressStream> {
        let pb::PullImageRequest { image, registry_auth } = request.into_inner();
        let auth = images::auth(registry_auth).map_err(status)?;
        let swarm = self.swarm.clone();
        Ok(Response::new(images::with_progress(move |progress| async move {
            let pulled = swarm.images().pull(&image, &auth, &progress).await?;
            #[cfg(feature = "compiler")]
            images::precompile::start(swarm.machine(), pulled.digest);
            Ok(pulled)
        })))
    }

    pub(crate) async fn push_image(
        &self,
        request: Request<pb::PushImageRequest>,
    ) -> Reply<ProgressStream> {
        let (swarm, by) = (self.swarm.clone(), caller(&request));
        let pb::PushImageRequest { image, registry_auth } = request.into_inner();
        let auth: Auth = images::auth(registry_auth).map_err(status)?;
        let store = self.swarm.images().clone();
        Ok(Response::new(images::with_progress(move |progress| async move {
            // The registry's digest differs from the local one if it needed standard media types.
            let digest = store.push(&image, &auth, &progress).await?;
            Box::pin(swarm.note_push(&image, by)).await?;
            Ok(skep_api::ImageInfo { digest, ..store.inspect(&image)? })
        })))
    }

    pub(crate) async fn list_images(
        &self,
        request: Request<pb::ListImagesRequest>,
    ) -> Reply<pb::ListImagesResponse> {
        let mut images = self.swarm.images_of(caller(&request)).await.map_err(status)?;
        let references = request.into_inner().references;
        images.retain(|image| images::matches(image, &references));
        let interpreters = self.swarm.images().interpreters(&images).await;
        let images = images.iter().map(Into::into).collect();
        Ok(Response::new(pb::ListImagesResponse { images, interpreters }))
    }

    pub(crate) async fn get_image(
        &self,
        request: Request<pb::ImageByName>,
    ) -> Reply<pb::GetImageResponse> {
        let name = &request.get_ref().name;
        let images = self.swarm.images();
        let image: pb::Image =
            match self.swarm.owner_call(caller(&request)).await.map_err(status)? {
                Some(tenant) => (&tenant.image(name).map_err(status)?).into(),
                None => (&images.inspect(name).map_err(status)?).into(),
            };
        let has_dockerfile = match Box::pin(images.defaults(&image.digest)).await {
            Some(defaults) => defaults.has_dockerfile(),
            None => images.inspect(&image.digest).is_ok().then_some(false),
        };
        Ok(Response::new(pb::GetImageResponse { image: Some(image), has_dockerfile }))
    }

    pub(crate) async fn remove_image(
        &self,
        request: Request<pb::ImageByName>,
    ) -> Reply<pb::RemoveImageResponse> {
        let by = caller(&request);
        let pb::ImageByName { name, force } = request.into_inner();
        if let Some(tenant) = self.swarm.owner_call(by).await.map_err(status)? {
            let untagged = vec![tenant.remove_image(&name).await.map_err(status)?];
            return Ok(Response::new(pb::RemoveImageResponse { untagged, deleted: Vec::new() }));
        }
        self.swarm.refuse_used_image(&name, force).await.map_err(status)?;
        let force = if force { Force::Yes } else { Force::No };
        let removed = self.swarm.images().remove(&name, force).await.map_err(status)?;
        // Afterwards, since all managers, including this one, drop unlisted images.
        for name in &removed.untagged {
            self.swarm.unlist_image(name, by).await.map_err(status)?;
        }
        let deleted = removed.deleted.iter().map(ToString::to_string).collect();
        Ok(Response::new(pb::RemoveImageResponse { untagged: removed.untagged, deleted }))
    }

    pub(crate) async fn list_volumes(
        &self,
        request: Request<pb::ListVolumesRequest>,
    ) -> Reply<pb::ListVolumesResponse> {
        let by = caller(&request);
        let pb::ListVolumesRequest { name_parts, labels } = request.into_inner();
        let mut volumes = self.swarm.volumes_of(by).await.map_err(status)?;
        volumes.retain(|volume| {
            let named =
                name_parts.is_empty() || name_parts.iter().any(|part| volume.name.contains(part));
            let labelled = skep_api::has_labels(&volume.labels, &labels);
            named && labelled
        });
        Ok(Response::new(pb::ListVolumesResponse { volumes }))
    }

    pub(crate) async fn list_local_copies(
        &self,
        request: Request<pb::ListEarlierCopiesRequest>,
    ) -> Reply<pb::EarlierCopies> {
        let listed = Box::pin(self.swarm.earlier_copies_of(caller(&request))).await;
        listed.map(Response::new).map_err(status)
    }

    pub(crate) async fn get_volume(&self, request: Request<pb::VolumeByName>) -> Reply<pb::Volume> {
        let (by, name) = (caller(&request), request.into_inner().name);
        let volumes = self.swarm.volumes_of(by).await.map_err(status)?;
        let found = volumes.into_iter().find(|volume| volume.name == name);
        let missing = || status(Error::not_found(format!("get {name}: no such volume")));
        found.map(Response::new).ok_or_else(missing)
    }

    pub(crate) async fn remove_volume(
        &self,
        request: Request<pb::VolumeByName>,
    ) -> Reply<pb::RemoveVolumeResponse> {
        let (by, report) = (caller(&request), removal_log::report_of(&request, false));
        // The leader has logged a call that it relays.
        let is_logged = remote_commands::is_forwarded(request.extensions());
        let (swarm, request) = (self.swarm.clone(), request.into_inner());
        let force = request.force;
        let remove = async move {
            let removed = swarm.remove_volume_of(by, &request).await;
            (Vec::from_iter((removed.is_ok() && !is_logged).then_some(request.name)), removed)
        };
        match removal_log::logged(self.swarm.clone(), report, remove).await {
            Err(error) if force && error.kind == skep_api::ErrorKind::NotFound => {}
            other => other.map_err(status)?,
        }
        Ok(Response::new(pb::RemoveVolumeResponse {}))
    }

    pub(crate) async fn create_volume(
        &self,
        request: Request<pb::CreateVolumeRequest>,
    ) -> Reply<pb::Volume> {
        let made = disk_usage::create_volume(&self.swarm, request.into_inner()).await;
        made.map(Response::new).map_err(status)
    }

    pub(crate) async fn prune_volumes(
        &self,
        request: Request<pb::PruneVolumesRequest>,
    ) -> Reply<pb::PruneVolumesResponse> {
        let (swarm, report) = (self.swarm.clone(), removal_log::report_of(&request, true));
        let request = request.into_inner();
        let prune = async move {
            let mut removed = Vec::new();
            let pruned = disk_usage::prune_volumes(&swarm, request, &mut removed).await;
            (removed, pruned)
        };
        let pruned = removal_log::logged(self.swarm.clone(), report, prune).await;
        pruned.map(Response::new).map_err(status)
    }

    pub(crate) async fn prune_images(
        &self,
        request: Request<pb::PruneImagesRequest>,
    ) -> Reply<pb::PruneImagesResponse> {
        let by = caller(&request);
        let pruned = disk_usage::prune_images(&self.swarm, by, request.into_inner()).await;
        pruned.map(Response::new).map_err(status)
    }

    pub(crate) async fn list_dependents(
        &self,
        request: Request<pb::ListDependentsRequest>,
    ) -> Reply<pb::ListDependentsResponse> {
        let listed = Box::pin(self.swarm.dependents(caller(&request), request.get_ref())).await;
        let response = pb::ListDependentsResponse { dependents: listed.map_err(status)? };
        Ok(Response::new(response))
    }

    pub(crate) async fn disk_usage(
        &self,
        request: Request<pb::DiskUsageRequest>,
    ) -> Reply<pb::DiskUsageResponse> {
        let usage = disk_usage::disk_usage(&self.swarm, self.swarm.cache()).await;
        let mut usage = usage.map_err(status)?;
        if request.into_inner().with_needed {
            let needed = Box::pin(self.swarm.needed_in(&usage)).await;
            usage.needed = needed.map_err(status)?;
        }
        Ok(Response::new(usage))
    }

    pub(crate) async fn get_metrics(
        &self,
        _: Request<pb::GetMetricsRequest>,
    ) -> Reply<pb::GetMetricsResponse> {
        let text = Box::pin(crate::metrics::text(&self.swarm)).await;
        Ok(Response::new(pb::GetMetricsResponse { text }))
    }

    pub(crate) async fn resolve_image(
        &self,
        request: Request<pb::PullImageRequest>,
    ) -> Reply<pb::ResolveImageResponse> {
        let by = caller(&request);
        let pb::PullImageRequest { image, registry_auth } = request.into_inner();
        let auth = images::auth(registry_auth).map_err(status)?;
        let found = self.swarm.resolve_for(by, &image, &auth).await.map_err(status)?;
        let size = self.swarm.images().inspect(&found.digest.to_string());
        Ok(Response::new(pb::ResolveImageResponse {
            pinned: found.pinned,
            digest: found.digest.to_string(),
            // Not known before it is fetched.
            size: size.map_or(0, |image| image.size.0),
            media_type: images::MANIFEST_TYPE.to_owned(),
        }))
    }

    pub(crate) async fn tag_image(
        &self,
        request: Request<pb::TagImageRequest>,
    ) -> Reply<pb::TagImageResponse> {
        let by = caller(&request);
        let pb::TagImageRequest { source, target } = request.into_inner();
        self.swarm.tag_image(&source, &target, by).await.map_err(status)?;
        Ok(Response::new(pb::TagImageResponse {}))
    }

    pub(crate) async fn save_images(
        &self,
        request: Request<pb::SaveImagesRequest>,
    ) -> Reply<disk_usage::Archive> {
        let chunks = disk_usage::save_images(self.swarm.images(), request.into_inner().names);
        chunks.map(Response::new).map_err(status)
    }

    pub(crate) async fn load_images(
        &self,
        request: Request<Streaming<pb::Chunk>>,
    ) -> Reply<pb::LoadImagesResponse> {
        let loaded =
            disk_usage::load_images(&self.swarm, caller(&request), request.into_inner()).await;
        loaded.map(Response::new).map_err(status)
    }

    pub(crate) async fn check_login(
        &self,
        request: Request<pb::CheckLoginRequest>,
    ) -> Reply<pb::CheckLoginResponse> {
        let store = self.swarm.store_of(caller(&request)).await.map_err(status)?;
        let pb::CheckLoginRequest { registry, registry_auth } = request.into_inner();
        let auth = images::auth(Some(registry_auth)).map_err(status)?;
        store.check_login(&registry, &auth).await.map_err(status)?;
        Ok(Response::new(pb::CheckLoginResponse {}))
    }

    pub(crate) async fn task_usage(
        &self,
        request: Request<pb::TaskById>,
    ) -> Reply<pb::TaskUsageResponse> {
        let usage = tasks::usage(&self.swarm, &request.into_inner().task).await;
        usage.map(Response::new).map_err(status)
    }

    pub(crate) async fn put_file(
        &self,
        request: Request<Streaming<pb::PutFileRequest>>,
    ) -> Reply<pb::PutFileResponse> {
        let bytes = tasks::put_file(&self.swarm, caller(&request), request).await?;
        Ok(Response::new(pb::PutFileResponse { bytes }))
    }

    pub(crate) async fn get_file(
        &self,
        request: Request<pb::GetFileRequest>,
    ) -> Reply<tasks::Chunks> {
        let chunks = tasks::get_file(&self.swarm, caller(&request), request.into_inner()).await;
        chunks.map(Response::new).map_err(status)
    }
}
