//! The image store as this node's manager uses it.

#[cfg(feature = "compiler")]
use skep_api::{Digest, ErrorKind};
use skep_api::{Error, ImageInfo, Result, SecretBytes, Workload};
use skep_daemon::plugin;
use skep_images::{ImageStore, Resolution};
use skep_manager::{ResolveImage, ResolvedImage};
#[cfg(feature = "compiler")]
use skep_runtime::{CompileLimit, PrepareError};

/// Pins tags for managers, from the node's own store or a registry, and compiles for nodes that can't.
pub(crate) struct Resolver {
    pub(crate) images: ImageStore,
    #[cfg(feature = "compiler")]
    pub(crate) runtime: skep_runtime::Runtime,
    /// Provides the signing identity.
    #[cfg(feature = "compiler")]
    pub(crate) dialer: crate::dialer::Dialer,
}

impl Resolver {
    /// Sets the version of WASI that the image's imports require of a node.
    fn with_platform(&self, image: &str, mut workload: Workload) -> Workload {
        if let Some(required) = self.images.requirements(image) {
            workload.wasi = skep_runtime::required_platform(&workload.wasi, &required.imports);
        }
        workload
    }
}

#[skep_async_impl::async_impl]
impl ResolveImage for Resolver {
    async fn resolve(&self, image: &str, auth: Option<&SecretBytes>) -> Result<ResolvedImage> {
        let (resolved, stale) = self.resolve_tag(image, auth, None).await?;
        stale.map_or(Ok(resolved), Err)
    }

    async fn resolve_tag(
        &self,
        image: &str,
        auth: Option<&SecretBytes>,
        deployed: Option<&str>,
    ) -> Result<(ResolvedImage, Option<Error>)> {
        let auth = plugin::auth(auth.map(|auth| auth.expose().to_vec()))?;
        let Resolution { image, stale, .. } =
            self.images.resolve_tag(image, &auth, deployed).await?;
        let workload = image.workload.map(|found| self.with_platform(&image.pinned, found));
        Ok((ResolvedImage { pinned: image.pinned, workload }, stale.map(Error::from)))
    }

    fn known(&self, image: &str) -> Option<Workload> {
        self.images.workload(image).map(|found| self.with_platform(image, found))
    }

    fn missing_imports(&self, image: &str) -> Vec<String> {
        self.imports(image).into_iter().filter(|name| !skep_runtime::host_offers(name)).collect()
    }

    fn imports(&self, image: &str) -> Vec<String> {
        self.images.requirements(image).map(|found| found.imports).unwrap_or_default()
    }

    fn needs(&self, image: &str) -> Vec<String> {
        self.images.requirements(image).map(|found| found.needs).unwrap_or_default()
    }

    fn triggers(&self, image: &str) -> Option<skep_api::TriggerSummary> {
        self.images.requirements(image).map(|found| found.triggers)
    }

    fn loaded(&self, image: &str) -> Option<(String, ImageInfo)> {
        self.images.loaded(image)
    }

    #[cfg(feature = "compiler")]
    fn cached_code(&self, component: Digest, engine: &str) -> Option<std::fs::File> {
        self.runtime.code_for(engine, &component)
    }

    #[cfg(feature = "compiler")]
    async fn compile_part(
        &self,
        image: &str,
        component: Option<Digest>,
        auth: Option<&SecretBytes>,
        engine: &str,
    ) -> Result<skep_manager::CompiledImage> {
        if !self.images.is_intact(image).await {
            let auth = plugin::auth(auth.map(|auth| auth.expose().to_vec()))?;
            self.images.pull(image, &auth, &skep_images::Silent).await?;
        }
        let missing = || Error::no_such_image(image);
        let local = self.images.component(image).ok_or_else(missing)?;
        let component = component.unwrap_or(local.digest);
        let is_part = self.images.components(&local.info.digest).contains(&component);
        let path = self.images.blob(&component).filter(|_| is_part).ok_or_else(missing)?;
        let compiled = self.runtime.compile_for(engine, component, &path).await;
        let (made, file) = compiled.map_err(|error| match error {
            PrepareError::Limit(CompileLimit::Memory(_)) => {
                Error::new(ErrorKind::FailedPrecondition, format!("{error} on a manager"))
                    .hint("raise the limit there with `skep daemon --compile-memory`")
            }
            other => other.into(),
        })?;
        let unknown = || Error::internal("this manager has no certificate yet");
        let proof = self.dialer.identity().ok_or_else(unknown)?.current().sign(&made.signed())?;
        Ok(skep_manager::CompiledImage { proof, file })
    }
}
