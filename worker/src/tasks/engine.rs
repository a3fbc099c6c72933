//! The supervisor's task backend: the image store and the runtime, or a fake in tests.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use hyper::{Request, Response};
use skep_api::{
    Assignment, CronOutcome, Digest, Durations, Error, OrderBy, Probe, StorageGrant, TaskCause,
    TaskState, TenantGrant, Time, TriggerGrant, WorkloadKind,
};
use skep_images::{ImageStore, RunnableImage, RunnablePart};
pub(crate) use skep_runtime::Stream;
use skep_runtime::{
    AppPart, Child, ChildRequest, Component, FileTree, HttpBody, ImageFiles, Outcome, Plan,
    Runtime, Sandbox, SandboxStats, ShellCode, Snapshot, TenantRuntime, Tenants,
};
use skep_worker_core::Usage;

use super::attachment::Attachment;
use super::fetch::Fetcher;
use crate::clock;
use crate::telemetry::otlp::Tracer;

/// The most compiled images that a node reports. Managers store the list for every node, and use it
/// only to break ties.
const COMPILED_MAX: usize = 64;

/// Prepares tasks.
#[async_trait]
pub(crate) trait Engine: Send + Sync + 'static {
    /// Downloads a task's image unless it is here.
    async fn fetch(&self, _: &Assignment, _: &StorageGrant) -> Result<(), Error> {
        Ok(())
    }

    /// Downloads a task's image again if it is damaged. Returns whether it was.
    async fn repair(&self, _: &Assignment, _: &StorageGrant) -> Result<bool, Error> {
        Ok(false)
    }

    /// A status message for the tasks that wait for an image.
    fn progress(&self, _image: &str) -> Option<(TaskCause, String)> {
        None
    }

    /// Has the images and the private code of the removed tenants with these IDs deleted.
    fn purge(&self, _tenants: Vec<String>) {}

    /// Tells it the pinned image of the node's shell.
    fn set_shell(&self, _image: Option<String>) {}

    /// Unpacks and compiles a task's fetched image.
    async fn prepare(&self, task: &Assignment) -> Result<Box<dyn Ready>, Error>;

    /// The same for a tenant's task.
    async fn prepare_confined(
        &self,
        _: &Assignment,
        _: &TenantGrant,
        _: &StorageGrant,
    ) -> Result<Box<dyn Ready>, Error> {
        Err(Error::internal("this engine cannot confine tasks"))
    }

    /// Connects the task of a command to its user.
    async fn attach(&self, _: &Assignment) -> Result<Attachment, Error> {
        Err(Error::internal("this engine cannot attach users"))
    }

    /// The shell's code, for the daemon's own tasks or for those of `tenant`.
    async fn shell(&self, _tenant: Option<&TenantRuntime>) -> Result<ShellCode, Error> {
        Err(Error::internal("this engine has no shell"))
    }

    /// The work that [`Self::shell`] has yet to do, such as "compiling".
    fn shell_work(&self) -> Option<&'static str> {
        None
    }

    /// The tenants' processes; fakes have none.
    fn tenants(&self) -> Option<&Tenants> {
        None
    }

    /// The images whose compiled code is here, the most recent [`COMPILED_MAX`] of them. Blocks.
    fn compiled(&self) -> BTreeSet<Digest>;
}

/// A prepared component.
pub(crate) trait Ready: Send + Sync {
    /// Its workload kind.
    fn kind(&self) -> WorkloadKind;

    /// Its image; fakes have none.
    fn image(&self) -> Option<Arc<RunnableImage>> {
        None
    }

    /// Whether it serves only after [`Running::loaded`].
    fn loads_app(&self) -> bool {
        false
    }

    /// Whether it has baseline code.
    fn is_baseline(&self) -> bool {
        false
    }

    /// Starts it with its granted resources.
    fn start(&self, plan: Plan) -> Result<Arc<dyn Running>, Error>;
}

/// A running task. Dropping it kills it.
#[async_trait]
pub(crate) trait Running: Send + Sync {
    /// Waits for the task to exit.
    async fn wait(&self) -> Outcome;

    /// Waits until its interpreter has loaded the app.
    async fn loaded(&self) {}

    /// Lets it exit within `grace`, then kills it.
    async fn stop(&self, grace: Duration) -> Outcome;

    /// Runs its component again with these arguments, in the same sandbox. Fails unless it exits
    /// with 0.
    async fn check(&self, args: Vec<String>) -> Result<(), String>;

    /// The tenant in whose process its children run. Fails if it cannot have children.
    fn tenant(&self) -> Result<Option<TenantRuntime>, Error> {
        Err(no_sandbox())
    }

    /// Starts a child.
    async fn spawn(&self, _: ChildRequest) -> Result<Child, Error> {
        Err(no_sandbox())
    }

    /// The health check that its trigger chooses. [`Probe::Default`] connects to its main port.
    fn default_probe(&self) -> Probe {
        Probe::Default
    }

    /// A permit for one connection or request; `None` if the task is stopping or is not an HTTP
    /// handler.
    fn enter(&self) -> Option<Box<dyn RequestPermit>>;

    /// Its usage and the limits that it hits.
    fn usage(&self) -> Usage;

    /// Like [`Self::enter`], without queueing behind the task's traffic.
    fn enter_for_health_check(&self) -> Option<Box<dyn RequestPermit>> {
        None
    }

    /// Gives its event triggers a changed grant.
    fn update_triggers(&self, _: &TriggerGrant) {}

    /// The paths of some files in its writable layer.
    fn written_files(&self) -> Vec<String> {
        Vec::new()
    }

    /// What is wrong with its event triggers or its external server; empty if nothing.
    fn trigger_notice(&self) -> String {
        String::new()
    }

    /// How the latest run of each cron trigger has ended.
    fn cron_outcomes(&self) -> Vec<CronOutcome> {
        Vec::new()
    }

    /// Its counters; fakes have none.
    fn stats(&self) -> Option<SandboxStats> {
        None
    }

    /// The batches of a new profile, if it has a sandbox.
    fn profile(&self) -> Option<BoxStream<'static, Vec<u8>>> {
        None
    }

    /// Its files; fakes have none.
    fn files(&self) -> Option<FileTree> {
        None
    }
}

/// A permit for one connection or request; the task does not exit while it is held.
#[async_trait]
pub(crate) trait RequestPermit: Send {
    /// Serves http on a connection, until that or the task ends.
    async fn serve(self: Box<Self>, io: Box<dyn Stream>, peer: SocketAddr);

    /// The same for a route's connection, whose requests already have their forwarding headers.
    async fn serve_forwarded(self: Box<Self>, io: Box<dyn Stream>, peer: SocketAddr) {
        self.serve(io, peer).await;
    }

    /// Handles a request. Returns it unchanged if the queue is full.
    async fn answer(
        self: Box<Self>,
        request: Box<Request<HttpBody>>,
        peer: SocketAddr,
    ) -> Result<Response<HttpBody>, Box<Request<HttpBody>>>;
}

/// Components from the image store, run in the runtime's sandboxes.
pub(crate) struct Sandboxes {
    pub(crate) images: ImageStore,
    pub(crate) runtime: Runtime,
    pub(crate) tenants: Tenants,
    pub(crate) fetcher: Arc<Fetcher>,
    /// `None` without a mesh, whose credentials verify the managers' signatures.
    pub(crate) compilers: Option<super::precompiled::Compilers>,
    /// Whether this node compiles what fits into its memory limit.
    #[cfg(feature = "compiler")]
    pub(crate) compiles: bool,
    pub(crate) managers: tonic::transport::Channel,
    /// How long it took to fetch images.
    pub(crate) pulls: Arc<Durations>,
    /// Exports traces, if a collector is set.
    pub(crate) tracer: Option<Tracer>,
    pub(crate) shell: super::shell::Shell,
}

#[skep_async_impl::async_impl]
impl Engine for Sandboxes {
    async fn fetch(&self, task: &Assignment, grant: &StorageGrant) -> Result<(), Error> {
        let image = task.grant.image.as_str();
        // A task that was running has passed, and must resume without the registry.
        let is_unproven = grant.needs_image_proof && task.status.state != TaskState::Running;
        let asks_registry = is_unproven && self.images.qualified(image) != image;
        if is_unproven && !asks_registry && grant.has_foreign_image_name {
            return Err(
                Error::no_such_image(image).hint("load it as `STACK/NAME`, or name its registry")
            );
        }
        if asks_registry || self.images.component(image).is_none() {
            self.download(task, grant).await?;
        }
        self.fetcher.register(image, grant).await
    }

    async fn repair(&self, task: &Assignment, grant: &StorageGrant) -> Result<bool, Error> {
        if self.images.is_intact(&task.grant.image).await {
            return Ok(false);
        }
        tracing::warn!(image = task.grant.image, "the image is damaged; fetching it again");
        self.download(task, grant).await.map(|()| true)
    }

    fn progress(&self, image: &str) -> Option<(TaskCause, String)> {
        self.fetcher.progress(image).map(|text| (TaskCause::Downloading, text)).or_else(|| {
            let component = self.images.component(image)?.digest;
            (!self.runtime.has_code(&component))
                .then(|| (TaskCause::Compiling, "compiling".to_owned()))
        })
    }

    fn set_shell(&self, image: Option<String>) {
        self.shell.image.send_replace(image);
    }

    async fn shell(&self, tenant: Option<&TenantRuntime>) -> Result<ShellCode, Error> {
        match tenant {
            Some(tenant) => self.confined_shell(tenant).await.map(ShellCode::from),
            None => self.own_shell().await.map(ShellCode::from),
        }
    }

    fn shell_work(&self) -> Option<&'static str> {
        let name = self.shell.image.borrow().clone()?;
        let Some(component) = self.images.component(&name) else { return Some("downloading") };
        (!self.runtime.has_code(&component.digest)).then_some("compiling")
    }

    fn purge(&self, removed: Vec<String>) {
        for tenant in &removed {
            self.images.abandon(tenant);
        }
        if !removed.is_empty() {
            let tenants = self.tenants.clone();
            tokio::task::spawn_blocking(move || tenants.purge(&removed));
        }
    }

    async fn prepare(&self, task: &Assignment) -> Result<Box<dyn Ready>, Error> {
        self.ready(task).await
    }

    async fn prepare_confined(
        &self,
        task: &Assignment,
        tenant: &TenantGrant,
        storage: &StorageGrant,
    ) -> Result<Box<dyn Ready>, Error> {
        self.ready_confined(task, tenant, storage).await
    }

    async fn attach(&self, task: &Assignment) -> Result<Attachment, Error> {
        Attachment::open(self.managers.clone(), task.task).await
    }

    fn tenants(&self) -> Option<&Tenants> {
        Some(&self.tenants)
    }

    fn compiled(&self) -> BTreeSet<Digest> {
        let mut images = self.images.list();
        images.order_by_key(|image| Reverse((image.created_secs, image.digest)));
        let compiled = LazyCell::new(|| self.runtime.compiled_components());
        let held = images.iter().filter(|image| compiled.contains(&image.component));
        held.take(COMPILED_MAX).map(|image| image.digest).collect()
    }
}

impl Sandboxes {
    /// Unpacks and compiles a task's image, which is in the local store.
    async fn ready(&self, task: &Assignment) -> Result<Box<dyn Ready>, Error> {
        let image = self.images.runnable(&task.grant.image).await?;
        let (began, mut parts) = (clock::now(), Vec::new());
        for part in &image.parts {
            let component = self.compiled(&task.grant.image, &image, part).await?;
            let files = part.files.as_ref().map(|path| ImageFiles::open(path, image.clone()));
            let files = files.transpose().map_err(|error| {
                Error::internal(format!("cannot open the files of the image: {error}"))
            })?;
            parts.push((component, files));
        }
        self.trace(task, "compile", began);
        let interpreter = image.defaults.interpreter_kind(&task.grant);
        let (runtime, snapshot) = (self.runtime.clone(), self.snapshot(&image, None).await);
        Ok(Box::new(Compiled { runtime, image, parts, interpreter, snapshot }))
    }

    /// The snapshot for one task of an interpreted app.
    pub(super) async fn snapshot(
        &self,
        image: &Arc<RunnableImage>,
        tenant: Option<&TenantRuntime>,
    ) -> Option<Arc<Snapshot>> {
        let (layer, directory) = image.dependencies()?;
        let digests = [image.parts.first()?.digest, layer];
        self.tenants.snapshot(tenant, digests, directory, image.clone()).await
    }

    /// Brings a task's image into the local store, or repairs it there.
    async fn download(&self, task: &Assignment, grant: &StorageGrant) -> Result<(), Error> {
        let (began, since) = (Instant::now(), clock::now());
        Box::pin(self.fetcher.download(task, grant)).await?;
        self.pulls.add(began.elapsed());
        self.trace(task, "pull", since);
        Ok(())
    }

    /// Records a finished step of a task's start.
    pub(super) fn trace(&self, task: &Assignment, step: &str, began: Time) {
        if let Some(tracer) = &self.tracer {
            tracer.step(task, step, began);
        }
    }

    /// The code of a pinned image's component.
    async fn compiled(
        &self,
        image: &str,
        #[cfg_attr(
            not(feature = "compiler"),
            expect(unused_variables, reason = "managers compile")
        )]
        whole: &RunnableImage,
        local: &RunnablePart,
    ) -> Result<Component, Error> {
        let RunnablePart { digest, .. } = *local;
        let fetched =
            async { Ok(self.runtime.prepare_elsewhere(digest, self.compilers(image)?).await?) };
        #[cfg(feature = "compiler")]
        let fetched = {
            let own = async {
                Ok(match whole.defaults.is_interpreter() {
                    true => self.runtime.prepare_interpreter(digest, &local.path).await?,
                    false => self.runtime.prepare(digest, &local.path).await?,
                })
            };
            self.own_or_fetched(digest, own, fetched)
        };
        Box::pin(fetched).await
    }

    /// The managers, as the compilers of a pinned image.
    pub(super) fn compilers(
        &self,
        image: &str,
    ) -> Result<Arc<dyn skep_runtime::CompileElsewhere>, Error> {
        let no_source = || Error::internal("this node has no trusted source of compiled code");
        self.compilers.as_ref().ok_or_else(no_source)?.of(image)
    }
}

struct Compiled {
    runtime: Runtime,
    image: Arc<RunnableImage>,
    /// The code and the files of each part of the image.
    parts: Vec<(Component, Option<ImageFiles>)>,
    interpreter: Option<WorkloadKind>,
    snapshot: Option<Arc<Snapshot>>,
}

impl Ready for Compiled {
    fn image(&self) -> Option<Arc<RunnableImage>> {
        Some(self.image.clone())
    }

    fn kind(&self) -> WorkloadKind {
        match &self.image.app {
            Some(app) => app.workload_kind(),
            None => self.interpreter.unwrap_or_else(|| self.parts[0].0.kind()),
        }
    }

    fn loads_app(&self) -> bool {
        self.interpreter == Some(WorkloadKind::Http)
    }

    fn is_baseline(&self) -> bool {
        self.parts.iter().any(|part| part.0.is_baseline())
    }

    fn start(&self, mut plan: Plan) -> Result<Arc<dyn Running>, Error> {
        if plan.grant.tenant.is_some() {
            return Err(Error::internal("the task's stack was given to a tenant while it started"));
        }
        super::plan::apply_image(&self.image, &mut plan)?;
        plan.image_owner = Some(self.image.clone());
        if let Some(app) = &self.image.app {
            let parts = self.parts.iter().cloned().map(|(code, files)| AppPart::new(code, files));
            return Ok(Arc::new(self.runtime.start_app(app, parts.collect(), plan)?));
        }
        let (component, files) = &self.parts[0];
        component.check_policy(&plan.grant)?;
        plan.image_files.clone_from(files);
        plan.snapshot.clone_from(&self.snapshot);
        Ok(Arc::new(self.runtime.start(component, plan)?))
    }
}

#[skep_async_impl::async_impl(foreign)]
impl Running for Sandbox {
    async fn loaded(&self) {
        Sandbox::loaded(self).await;
    }

    async fn wait(&self) -> Outcome {
        Sandbox::wait(self).await
    }

    async fn stop(&self, grace: Duration) -> Outcome {
        Sandbox::stop(self, grace).await
    }

    fn profile(&self) -> Option<BoxStream<'static, Vec<u8>>> {
        Some(Sandbox::profile(self))
    }

    async fn check(&self, args: Vec<String>) -> Result<(), String> {
        check_result(self.run_again(args).await)
    }

    fn tenant(&self) -> Result<Option<TenantRuntime>, Error> {
        Ok(None)
    }

    async fn spawn(&self, request: ChildRequest) -> Result<Child, Error> {
        Sandbox::spawn(self, request).await
    }

    fn default_probe(&self) -> Probe {
        Sandbox::default_probe(self)
    }

    fn usage(&self) -> Usage {
        usage_of(&Sandbox::stats(self))
    }

    fn enter(&self) -> Option<Box<dyn RequestPermit>> {
        Some(Box::new(Sandbox::enter(self).ok()?))
    }

    fn enter_for_health_check(&self) -> Option<Box<dyn RequestPermit>> {
        Some(Box::new(Sandbox::enter(self).ok()?.for_health_check()))
    }

    fn update_triggers(&self, grant: &TriggerGrant) {
        Sandbox::update_triggers(self, grant);
    }

    fn trigger_notice(&self) -> String {
        Sandbox::trigger_notice(self)
    }

    fn written_files(&self) -> Vec<String> {
        Sandbox::written_files(self)
    }

    fn cron_outcomes(&self) -> Vec<CronOutcome> {
        Sandbox::cron_outcomes(self)
    }

    fn stats(&self) -> Option<SandboxStats> {
        Some(Sandbox::stats(self))
    }

    fn files(&self) -> Option<FileTree> {
        Some(Sandbox::files(self))
    }
}

#[skep_async_impl::async_impl(foreign)]
impl RequestPermit for skep_runtime::Visit {
    async fn serve(self: Box<Self>, io: Box<dyn Stream>, peer: SocketAddr) {
        if let Err(error) = skep_runtime::Visit::serve(*self, io, peer).await {
            // Usually the client's fault; the task's own errors are in its output.
            tracing::debug!(%peer, %error, "connection ended");
        }
    }

    async fn serve_forwarded(self: Box<Self>, io: Box<dyn Stream>, peer: SocketAddr) {
        RequestPermit::serve(Box::new(self.forwarded()), io, peer).await;
    }

    async fn answer(
        self: Box<Self>,
        request: Box<Request<HttpBody>>,
        peer: SocketAddr,
    ) -> Result<Response<HttpBody>, Box<Request<HttpBody>>> {
        skep_runtime::Visit::answer_boxed(*self, request, peer).await
    }
}

fn no_sandbox() -> Error {
    Error::invalid("the task only forwards ports to an external server, so it cannot run a command")
        .hint("reach the server with `skep port-forward`")
}

/// The result of a health check command.
pub(super) fn check_result((outcome, said): (Outcome, String)) -> Result<(), String> {
    match (outcome, said.trim()) {
        (Outcome::Exited(0), _) => Ok(()),
        (outcome, "") => Err(outcome.to_string()),
        (outcome, said) => Err(format!("{outcome}: {said}")),
    }
}

pub(super) fn usage_of(stats: &SandboxStats) -> Usage {
    Usage { cpu: stats.cpu, waits_to_write: stats.waits_to_write, refused: stats.requests.refused }
}
