//! Reports the node's state, images and volumes to users.

use std::collections::BTreeSet;

use axum::{Extension, Router};
use skep_api::membership::{RELOAD_FAILED, is_clock_set};
use skep_api::{Caller, Error, ErrorKind, Id, ImageInfo, NodeRole, Result, Service};
use skep_images::ImageStore;
use skep_wire::pb::control_client::ControlClient;
use skep_wire::{from_status, pb};
use skep_worker::Volumes;
use tonic::transport::Channel;

use crate::swarm::{State, Swarm};
use crate::{disk_probe, memory, system};

const DISCONNECTED: &str =
    "WARNING: no manager is reachable; this node keeps trying, and its log has the reason";
const CLOCK_UNSET: &str = "WARNING: this machine's clock is not set; set it, or enable NTP";

impl Swarm {
    /// The node's status.
    pub(crate) async fn info(&self, caller: Caller) -> pb::InfoResponse {
        // Clients take a response with a new `start` as the success of a restart.
        self.restart().started.cancelled().await;
        let machine = self.machine();
        let mut info = pb::InfoResponse {
            version: crate::upgrade::version().to_owned(),
            node_name: self.description().hostname.clone(),
            data_root: machine.data_dir.root().display().to_string(),
            listening: self.listening().descriptions,
            tls_listener: self.listening().tls.map(|address| address.to_string()),
            cpus: self.description().cpus.0 / 1_000_000_000,
            memory_bytes: system::memory().0,
            os: self.description().os.clone(),
            arch: self.description().arch.clone(),
            kernel: system::kernel(),
            confinement: skep_runtime::Confinement::available().names(),
            images: machine.images.list().len() as u64,
            warnings: [system::warnings(), disk_probe::warnings(&machine.conditions)].concat(),
            insecure_registries: machine.config.insecure_registries.clone(),
            start: self.restart().start.clone(),
            ..Default::default()
        };
        info.warnings.extend((!is_clock_set(crate::clock::wall())).then(|| CLOCK_UNSET.into()));
        info.warnings.extend(crate::devices::warnings(&machine.config, &machine.buses));
        info.warnings.extend(crate::reload::failure().map(|why| format!("{RELOAD_FAILED}{why}")));
        info.warnings.extend(crate::reload::missing::warnings());
        info.warnings.extend(self.restart().engine_switch.warning());
        let join_settings = crate::swarm::auto_join::settings_warning(&machine.config.join);
        info.warnings.extend(join_settings.map(|text| format!("WARNING: {text}")));
        let state = self.state().await;
        info.state = match &*state {
            State::Outside => "inactive",
            State::Locked(_) => "locked",
            State::Member(member) if member.trouble().is_some() => "error",
            State::Member(member) if member.is_pending() => "pending",
            State::Member(_) => "active",
        }
        .to_owned();
        let join_warning = self.join_warning.borrow().clone();
        let is_joining = !matches!(&*state, State::Member(it) if it.removed_worker().is_none());
        // Docker's client shows the warnings of an inactive node, but not its error.
        let shown = join_warning.iter().filter(|_| is_joining);
        info.warnings.extend(shown.map(|text| format!("WARNING: {text}")));
        let State::Member(member) = &*state else {
            info.error = join_warning.unwrap_or_default();
            return info;
        };
        let place = member.place();
        info.error = member.trouble().map(|error| error.to_string()).unwrap_or_default();
        info.node_id = Some(place.node_id.to_string());
        info.cluster_id = Some(member.peer().cluster.to_string());
        info.node_addr = place.ip().to_string();
        info.warnings.extend(member.expiry_hint().map(|text| format!("WARNING: {text}")));
        info.managers = member.managers();
        info.tasks_running = member.worker().running() as u64;
        if let Some(manager) = member.manager().await {
            info.listening.push(format!("tcp://{} (the swarm's nodes)", place.listen_addr));
            manager.add_info(&mut info, caller, &machine.config);
            return info;
        }
        if !member.worker().is_managed() {
            info.warnings.push(DISCONNECTED.into());
            info.warnings.extend(crate::identity::proxy_warnings());
        }
        info
    }

    /// Grants access to the web UI, if this node has one, with the rights of `caller`.
    pub(crate) async fn open_page(&self, caller: Caller) -> Result<pb::OpenPageResponse> {
        self.machine().plugin()?;
        match &*self.state().await {
            State::Outside => Err(self.no_swarm()),
            State::Locked(_) => Err(Error::locked()),
            State::Member(member) => {
                let manager =
                    member.manager().await.ok_or_else(|| self.machine().edition.no_manager())?;
                manager.open_page(caller, &member.place()).await
            }
        }
    }

    /// The node's images.
    pub fn images(&self) -> &ImageStore {
        &self.machine().images
    }

    /// On a manager, replicates a locally loaded image to the swarm's managers.
    pub async fn publish_image(&self, tag: &str, image: &ImageInfo, by: Caller) -> Result<()> {
        self.put_image(tag, image, false, by).await
    }

    /// Records that a loaded name was pushed, and so means its registry's image from now on.
    pub(crate) async fn note_push(&self, tag: &str, by: Caller) -> Result<()> {
        let Some((name, image)) = self.images().loaded(tag).filter(|_| !tag.contains('@')) else {
            return Ok(());
        };
        match self.manager().await {
            Some(_) => self.put_image(tag, &image, true, by).await,
            None => Ok(self.images().mark_pushed(name).await?),
        }
    }

    async fn put_image(
        &self,
        tag: &str,
        image: &ImageInfo,
        is_pushed: bool,
        by: Caller,
    ) -> Result<()> {
        let Some(mut control) = self.control(by).await else { return Ok(()) };
        let name = self.images().loaded(tag).map_or_else(|| tag.to_owned(), |(name, _)| name);
        let from = match &*self.state().await {
            State::Member(member) => member.place().advertise_addr,
            _ => return Ok(()),
        };
        let request = pb::PutImageRequest { name, image: Some(image.into()), from, is_pushed };
        control.put_image(request).await.map_err(|status| from_status(&status))?;
        Ok(())
    }

    /// Adds a name to an image. An administrator's deploy lists it in the swarm, but a tenant's cannot.
    pub(crate) async fn tag_image(&self, source: &str, target: &str, by: Caller) -> Result<()> {
        self.images().tag(source, target).await?;
        if let Some((name, image)) = self.images().loaded(target)
            && self.manager().await.is_some_and(|manager| manager.is_image_for_tenants(&name))
        {
            self.publish_image(target, &image, by).await?;
        }
        Ok(())
    }

    /// Removes a name from the swarm's list of loaded images, if present.
    pub async fn unlist_image(&self, name: &str, by: Caller) -> Result<()> {
        let Some(mut control) = self.control(by).await else { return Ok(()) };
        match control.remove_image(pb::ByName { name: name.to_owned() }).await {
            Err(status) if status.code() != tonic::Code::NotFound => Err(from_status(&status)),
            _ => Ok(()),
        }
    }

    /// On a manager, a control client that acts as the caller.
    pub(crate) async fn control(&self, by: Caller) -> Option<ControlClient<Channel>> {
        // A layer on the services themselves would copy each of their routes.
        let services = self.manager().await?.router();
        let router = Router::new().fallback_service(services).layer(Extension(by));
        Some(ControlClient::new(memory::channel(router)))
    }

    /// The node's volumes; there are none before it is in a swarm.
    pub(crate) async fn volumes(&self) -> Result<Vec<pb::Volume>> {
        let state = self.state().await;
        let State::Member(member) = &*state else { return Ok(Vec::new()) };
        Ok(member.worker().volumes().list().into_iter().map(Into::into).collect())
    }

    /// The node's volume store.
    pub async fn volume_store(&self) -> Result<Volumes> {
        let state = self.state().await;
        let State::Member(member) = &*state else { return Err(self.no_swarm()) };
        Ok(member.worker().volumes().clone())
    }

    /// The images that services run, as their specs name them: those of the tasks here, and on a
    /// manager those of all live versions. Each service once for each image.
    pub(crate) async fn images_in_use(&self) -> Vec<String> {
        let here = self.tasks_here().await.into_iter();
        let here = here.filter(|here| !here.state.is_terminal());
        let mut used: BTreeSet<(Id<Service>, String)> =
            here.map(|here| (here.task.service, here.task.grant.image)).collect();
        if let Some(manager) = self.manager().await {
            used.extend(manager.live_images());
        }
        used.into_iter().map(|(_, image)| image).collect()
    }

    /// Fails on a manager that cannot read the swarm's state, and so does not know the services.
    pub(crate) async fn check_services_known(&self) -> Result<()> {
        match &*self.state().await {
            State::Locked(_) => Err(Error::locked()),
            State::Member(member)
                if member.peer().role == NodeRole::Manager && member.manager().await.is_none() =>
            {
                let message =
                    "this node's manager is not running, so the images in use are unknown";
                Err(Error::new(ErrorKind::Unavailable, message)
                    .hint("see `skep info`, or remove single images with `skep image rm`"))
            }
            _ => Ok(()),
        }
    }

    /// The compiled code cache.
    pub(crate) fn cache(&self) -> std::path::PathBuf {
        self.machine().data_dir.cache()
    }
}
