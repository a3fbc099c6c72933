//! Brings the images of tasks to this node.
//!
//! The managers come first, also for an image from a registry, because only they send deltas.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Assignment, Digest, Error, Reference, StorageGrant};
use skep_images::{Auth, Downloader, ImageError, ImageStore, Progress, ProgressStep, Transfer};
use skep_wire::pb;
use tonic::transport::Channel;

/// How long a transfer may make no progress. Its task is then rejected; the next one resumes it.
const STALL_MAX: Duration = Duration::from_secs(600);

pub(crate) struct Fetcher {
    images: ImageStore,
    pub(super) downloader: Downloader,
    /// The downloads in progress, by image reference.
    progress: Mutex<BTreeMap<String, ProgressStep>>,
}

/// Publishes the progress of a download until it is dropped.
pub(super) struct Reporter<'a>(pub(super) &'a Fetcher, pub(super) &'a str);

impl Fetcher {
    pub(crate) fn new(images: &ImageStore, managers: &Channel) -> Self {
        let downloader = Downloader::new(images.clone(), managers.clone(), STALL_MAX);
        Self { images: images.clone(), downloader, progress: Mutex::default() }
    }

    /// Downloads or repairs a task's image.
    pub(super) async fn download(
        &self,
        task: &Assignment,
        grant: &StorageGrant,
    ) -> Result<(), Error> {
        let (image, store) = (task.grant.image.as_str(), self.store(grant));
        let auth = match store.bound_login(image, task.registry_auth.as_ref()) {
            Some(header) => Auth::from_header(&String::from_utf8_lossy(header.expose()))?,
            None => Auth::FromConfig,
        };
        let reporter = Reporter(self, image);
        let managers_first = !store.prefers_registry(image);
        let mut failure = None;
        if managers_first {
            failure = self.ask_managers(grant, &reporter).await.err();
            let has_registry = Reference::parse(image).is_some_and(|name| name.host.is_some());
            if failure.is_none() && !has_registry {
                return Ok(());
            }
        }
        // For an image that is here by now, this only sets its name.
        let Err(refused) = store.pull(image, &auth, &reporter).await else { return Ok(()) };
        if !managers_first {
            failure = self.ask_managers(grant, &reporter).await.err();
        }
        match failure {
            None => Ok(()),
            Some(
                ImageError::Peer { .. }
                | ImageError::Damaged { .. }
                | ImageError::NoSuchImage { .. },
            ) if !matches!(refused, ImageError::NoSuchImage { .. }) => Err(refused.into()),
            Some(error) => Err(error.into()),
        }
    }

    /// Downloads the shell, which only managers have.
    pub(super) async fn download_shell(&self, image: &str) -> Result<(), ImageError> {
        self.ask_managers(&StorageGrant::default(), &Reporter(self, image)).await
    }

    /// Records the owner of a task's image, and the image that a rollback needs.
    pub(super) async fn register(&self, image: &str, grant: &StorageGrant) -> Result<(), Error> {
        let Ok(image) = digest_of(image) else { return Ok(()) };
        if let Some(previous) = previous(grant).find(|previous| self.images.holds(previous)) {
            self.images.keep_for_rollback(image, previous);
        }
        if grant.tenant.is_some() && !grant.is_image_shared {
            self.store(grant).claim(image).await?;
        }
        Ok(())
    }

    /// A status message for the tasks that wait for this image.
    pub(super) fn progress(&self, image: &str) -> Option<String> {
        self.progress
            .lock()
            .get(image)
            .map(|step| format!("downloading {} of {}", step.done, step.total))
    }

    async fn ask_managers(
        &self,
        grant: &StorageGrant,
        reporter: &Reporter<'_>,
    ) -> Result<(), ImageError> {
        let mut bases: Vec<_> = previous(grant).filter(|image| self.images.holds(image)).collect();
        // Unrelated components share their language's runtime. But the size of such a delta would
        // tell a tenant something about another's image.
        if grant.tenant.is_none() {
            let newest = self.images.list().into_iter().max_by_key(|image| image.created_secs);
            bases.extend(newest.map(|image| image.digest));
        }
        let request = pb::OpenTransferRequest {
            image: digest_of(reporter.1)?.0.to_vec(),
            base_images: bases.iter().map(|image| image.0.to_vec()).collect(),
            pull: !self.images.prefers_registry(reporter.1),
            ..Default::default()
        };
        self.downloader.image(request, None, reporter).await.map(drop)
    }

    fn store(&self, grant: &StorageGrant) -> ImageStore {
        let Some(mut tenant) = grant.tenant.clone() else { return self.images.clone() };
        // The managers applied the quota when they admitted the image.
        tenant.disk_bytes = u64::MAX;
        self.images.for_tenant(&tenant)
    }
}

impl Progress for Reporter<'_> {
    fn report(&self, step: &ProgressStep) {
        match step.transfer {
            Transfer::Downloading => self.0.progress.lock().insert(self.1.to_owned(), step.clone()),
            _ => self.0.progress.lock().remove(self.1),
        };
    }
}

impl Drop for Reporter<'_> {
    fn drop(&mut self) {
        self.0.progress.lock().remove(self.1);
    }
}

/// The digest of a pinned image.
pub(super) fn digest_of(image: &str) -> Result<Digest, ImageError> {
    let digest = image.rsplit_once('@').and_then(|(_, digest)| digest.parse().ok());
    digest.ok_or_else(|| ImageError::NoSuchImage { name: image.to_owned(), asked: None })
}

fn previous(grant: &StorageGrant) -> impl Iterator<Item = Digest> {
    grant.previous_images.iter().filter_map(|digest| digest.parse().ok())
}
