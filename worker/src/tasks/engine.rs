//! What runs tasks, as the supervisor sees it: the image store and the runtime, or a fake in tests.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use hyper::{Request, Response};
use skep_api::{Assignment, Digest, Durations, Error, Time, WorkloadKind};
use skep_images::{
    Auth, BlobSource, ImageError, ImageStore, Pieces, RunnableImage, RunnablePart, Silent,
};
use skep_runtime::{
    AppPart, Component, HttpBody, ImageFiles, Outcome, Plan, PlanExtension, Runtime, Sandbox,
};
use skep_wire::pb::blobs_client::BlobsClient;
use skep_wire::{from_status, pb};
use skep_worker_core::Usage;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::Channel;

use crate::clock;
use crate::telemetry::otlp::Tracer;

/// How many images a node says that it has compiled: managers keep it of every node, and prefer such
/// nodes among equals only.
const COMPILED_MAX: usize = 64;

/// Makes tasks ready.
#[async_trait]
pub(crate) trait Engine: Send + Sync + 'static {
    /// Has the component of a task at hand: fetched, checked and compiled.
    async fn prepare(&self, task: &Assignment) -> Result<Box<dyn Ready>, Error>;

    /// The images whose compiled code is here, the most recent [`COMPILED_MAX`] of them. Blocks.
    fn compiled(&self) -> BTreeSet<Digest>;
}

/// A component at hand.
pub(crate) trait Ready: Send + Sync {
    /// What kind of workload it is.
    fn kind(&self) -> WorkloadKind;

    /// Starts it with all that it may touch.
    fn start(&self, plan: Plan, extension: PlanExtension) -> Result<Arc<dyn Running>, Error>;
}

/// A task that runs. Dropping it cuts it off.
#[async_trait]
pub(crate) trait Running: Send + Sync {
    /// Waits for its end.
    async fn wait(&self) -> Outcome;

    /// Lets it end by itself within `grace`, then ends it.
    async fn stop(&self, grace: Duration) -> Outcome;

    /// Runs its component once more with these arguments, in the same sandbox. What is wrong, unless
    /// that ends with exit code 0.
    async fn check(&self, args: Vec<String>) -> Result<(), String>;

    /// The right to one connection, or to one request; none if the task is stopping, or is none that
    /// answers http.
    fn enter(&self) -> Option<Box<dyn Visit>>;

    /// What it used so far, and what it meets.
    fn usage(&self) -> Usage;

    /// The sandbox itself, for who looks into it; fakes have none.
    fn sandbox(&self) -> Option<&Sandbox> {
        None
    }
}

/// The right to have one connection served, or one request: the task does not end before.
#[async_trait]
pub(crate) trait Visit: Send {
    /// Serves http on a connection, until that or the task ends.
    async fn serve(self: Box<Self>, io: Box<dyn Stream>, peer: SocketAddr);

    /// Answers a request. It comes back untouched if too many wait already.
    async fn answer(
        self: Box<Self>,
        request: Request<HttpBody>,
        peer: SocketAddr,
    ) -> Result<Response<HttpBody>, Request<HttpBody>>;
}

/// A connection of whatever kind.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Components from the image store, run in the runtime's sandboxes.
pub(crate) struct Sandboxes {
    pub(crate) images: ImageStore,
    pub(crate) runtime: Runtime,
    /// The managers, who hold what users loaded.
    pub(crate) managers: Channel,
    /// Knows whether it was managers who made the code that they send.
    #[cfg(not(feature = "compiler"))]
    pub(crate) passport: Option<Arc<dyn crate::mesh::Passport>>,
    /// How long it took to fetch images.
    pub(crate) pulls: Arc<Durations>,
    /// Tells a collector, if there is one.
    pub(crate) tracer: Option<Tracer>,
}

#[async_trait]
impl Engine for Sandboxes {
    async fn prepare(&self, task: &Assignment) -> Result<Box<dyn Ready>, Error> {
        let image = task.grant.image.as_str();
        if self.images.component(image).is_some() {
            match self.ready(task).await {
                Err(error) if !self.images.is_intact(image).await => {
                    tracing::warn!(%error, image, "the image is damaged and is fetched again");
                }
                result => return result,
            }
        }
        self.download(task).await?;
        self.ready(task).await
    }

    fn compiled(&self) -> BTreeSet<Digest> {
        let mut images = self.images.list();
        images.sort_by_key(|image| Reverse((image.created_secs, image.digest)));
        let held = images.iter().filter(|image| self.runtime.has_code(&image.component));
        held.take(COMPILED_MAX).map(|image| image.digest).collect()
    }
}

impl Sandboxes {
    /// Unpacks and compiles a task's image, which is in the local store.
    async fn ready(&self, task: &Assignment) -> Result<Box<dyn Ready>, Error> {
        let image = self.images.runnable(&task.grant.image).await?;
        let (began, mut parts) = (clock::now(), Vec::new());
        for part in &image.parts {
            let component = self.compiled(&task.grant.image, part).await?;
            let files = part.files.as_ref().map(|path| ImageFiles::open(path, image.clone()));
            let files = files.transpose().map_err(|error| {
                Error::internal(format!("cannot open the files of the image: {error}"))
            })?;
            parts.push((component, files));
        }
        self.trace(task, "compile", began);
        Ok(Box::new(Compiled { runtime: self.runtime.clone(), image, parts }))
    }

    /// Brings a task's image into the local store, or repairs it there.
    async fn download(&self, task: &Assignment) -> Result<(), Error> {
        let image = task.grant.image.as_str();
        let auth = match &task.registry_auth {
            Some(header) => Auth::from_header(&String::from_utf8_lossy(header.expose()))?,
            None => Auth::FromConfig,
        };
        let (began, since) = (Instant::now(), clock::now());
        // What came from a registry is there; what was loaded, and what a registry does not give any
        // more, the managers may have.
        if let Err(refused) = self.images.pull(image, &auth, &Silent).await {
            self.fetch(image).await.map_err(|error| match error {
                ImageError::Peer { .. } | ImageError::NoSuchImage { .. }
                    if !matches!(refused, ImageError::NoSuchImage { .. }) =>
                {
                    refused
                }
                error => error,
            })?;
        }
        self.pulls.add(began.elapsed());
        self.trace(task, "pull", since);
        Ok(())
    }

    /// A step of a task's start that began then is over.
    fn trace(&self, task: &Assignment, step: &str, began: Time) {
        if let Some(tracer) = &self.tracer {
            tracer.step(task, step, began);
        }
    }

    /// The code of a pinned image's component, compiled here.
    #[cfg(feature = "compiler")]
    async fn compiled(&self, _: &str, local: &RunnablePart) -> Result<Component, Error> {
        Ok(self.runtime.prepare(local.digest, &local.path).await?)
    }

    /// The code of a pinned image's component, which managers compile.
    #[cfg(not(feature = "compiler"))]
    async fn compiled(&self, image: &str, local: &RunnablePart) -> Result<Component, Error> {
        let nobody = || Error::internal("nobody here knows whom to trust with compiling");
        let passport = self.passport.clone().ok_or_else(nobody)?;
        let (channel, image) = (self.managers.clone(), digest_of(image)?);
        let managers = crate::tasks::precompiled::Managers { channel, image, passport };
        Ok(self.runtime.prepare_elsewhere(local.digest, Arc::new(managers)).await?)
    }

    /// Fetches a pinned image from the managers.
    async fn fetch(&self, image: &str) -> Result<(), ImageError> {
        let digest = digest_of(image)?;
        let source = Managers { channel: self.managers.clone(), image: digest };
        self.images.adopt(digest, None, &source).await.map(drop)
    }
}

/// The digest of a pinned image.
fn digest_of(image: &str) -> Result<Digest, ImageError> {
    let digest = image.rsplit_once('@').and_then(|(_, digest)| digest.parse().ok());
    digest.ok_or_else(|| ImageError::NoSuchImage { name: image.to_owned(), asked: None })
}

/// The managers, as the ones that an image is fetched from.
struct Managers {
    channel: Channel,
    image: Digest,
}

#[async_trait]
impl BlobSource for Managers {
    async fn read(&self, blob: Digest) -> std::io::Result<Pieces> {
        let (image, blob) = (self.image.0.to_vec(), blob.0.to_vec());
        let request = pb::GetBlobRequest { image, blob, ..Default::default() };
        let answer = BlobsClient::new(self.channel.clone()).get(request).await;
        let pieces = answer.map_err(|status| std::io::Error::other(from_status(&status)))?;
        let pieces = pieces.into_inner();
        Ok(pieces.map_ok(|piece| Bytes::from(piece.data)).map_err(std::io::Error::other).boxed())
    }
}

struct Compiled {
    runtime: Runtime,
    image: Arc<RunnableImage>,
    /// The code and the files of each part of the image; never empty.
    parts: Vec<(Component, Option<ImageFiles>)>,
}

impl Ready for Compiled {
    fn kind(&self) -> WorkloadKind {
        self.parts[0].0.kind()
    }

    fn start(
        &self,
        mut plan: Plan,
        mut extension: PlanExtension,
    ) -> Result<Arc<dyn Running>, Error> {
        if let Some(app) = &self.image.app {
            let parts = self.parts.iter().cloned().map(|(code, files)| AppPart::new(code, files));
            return Ok(Arc::new(self.runtime.start_app(app, parts.collect(), plan, extension)?));
        }
        let (component, files) = &self.parts[0];
        component.check_policy(&extension.grant)?;
        self.image.defaults.apply(&mut plan.grant);
        extension.image_files.clone_from(files);
        Ok(Arc::new(self.runtime.start_extended(component, plan, extension)?))
    }
}

#[async_trait]
impl Running for Sandbox {
    async fn wait(&self) -> Outcome {
        Sandbox::wait(self).await
    }

    async fn stop(&self, grace: Duration) -> Outcome {
        Sandbox::stop(self, grace).await
    }

    async fn check(&self, args: Vec<String>) -> Result<(), String> {
        let (outcome, said) = Sandbox::run_again(self, args).await;
        match (outcome, said.trim()) {
            (Outcome::Exited(0), _) => Ok(()),
            (outcome, "") => Err(outcome.to_string()),
            (outcome, said) => Err(format!("{outcome}: {said}")),
        }
    }

    fn usage(&self) -> Usage {
        Usage {
            cpu: self.cpu_time(),
            waits_to_write: self.waits_to_write(),
            refused: self.requests().refused,
        }
    }

    fn enter(&self) -> Option<Box<dyn Visit>> {
        Some(Box::new(Sandbox::enter(self).ok()?))
    }

    fn sandbox(&self) -> Option<&Sandbox> {
        Some(self)
    }
}

#[async_trait]
impl Visit for skep_runtime::Visit {
    async fn serve(self: Box<Self>, io: Box<dyn Stream>, peer: SocketAddr) {
        if let Err(error) = skep_runtime::Visit::serve(*self, io, peer).await {
            // A client's fault as a rule; what is the task's is in its own output.
            tracing::debug!(%peer, %error, "connection ended");
        }
    }

    async fn answer(
        self: Box<Self>,
        request: Request<HttpBody>,
        peer: SocketAddr,
    ) -> Result<Response<HttpBody>, Request<HttpBody>> {
        skep_runtime::Visit::answer(*self, request, peer).await
    }
}
