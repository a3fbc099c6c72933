//! Tenants' tasks, which run in confined processes.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use hyper::{Request, Response};
use skep_api::{
    Assignment, CronOutcome, Error, Probe, StorageGrant, TenantGrant, TriggerGrant, WorkloadKind,
};
use skep_images::RunnableImage;
use skep_runtime::{
    Child, ChildRequest, ConfinedImage, ConfinedRequestPermit, ConfinedSandbox, FileTree, HttpBody,
    Outcome, Plan, SandboxStats, Snapshot, TenantRuntime,
};
use skep_worker_core::Usage;

use super::engine::{Ready, RequestPermit, Running, Sandboxes, Stream, check_result, usage_of};
use crate::clock;

/// Runs a tenant's confined process if this process was started as one, and returns its exit code.
/// A program whose worker runs tenants must call this first in `main`.
pub fn run_tenant_if_asked() -> Option<ExitCode> {
    skep_runtime::run_confined_if_asked(skep_store::serve_confined)
}

struct Prepared {
    tenant: TenantRuntime,
    image: Arc<RunnableImage>,
    code: Arc<ConfinedImage>,
    snapshot: Option<Arc<Snapshot>>,
}

impl Sandboxes {
    /// Unpacks and compiles the image of a tenant's task, which is in the local store.
    pub(super) async fn ready_confined(
        &self,
        task: &Assignment,
        tenant: &TenantGrant,
        #[cfg_attr(
            not(feature = "compiler"),
            expect(unused_variables, reason = "managers compile")
        )]
        storage: &StorageGrant,
    ) -> Result<Box<dyn Ready>, Error> {
        let (name, tenant) = (&task.grant.image, self.tenants.get(tenant));
        let image = self.images.runnable(name).await?;
        let missing = || Error::no_such_image(name);
        let kind = self.images.workload(name).ok_or_else(missing)?.kind;
        let kind = image.defaults.interpreter_kind(&task.grant).unwrap_or(kind);
        let (began, mut parts) = (clock::now(), Vec::new());
        for local in &image.parts {
            let fetched =
                async { tenant.prepare_elsewhere(local.digest, self.compilers(name)?).await };
            #[cfg(feature = "compiler")]
            let fetched = {
                let is_shared = storage.is_image_shared
                    || storage.shared_interpreters.contains(&local.digest.to_string());
                let is_awaited = storage.is_for_editor && image.defaults.is_interpreter();
                let tenant = &tenant;
                let own = async move {
                    match is_shared {
                        true if is_awaited => {
                            tenant.prepare_baseline(local.digest, &local.path).await
                        }
                        true => tenant.prepare_shared(local.digest, &local.path).await,
                        false => tenant.prepare(local.digest, &local.path).await,
                    }
                };
                self.own_or_fetched(local.digest, own, fetched)
            };
            let mut part = Box::pin(fetched).await?;
            local.files.iter().try_for_each(|files| part.set_files(files))?;
            parts.push(part);
        }
        self.trace(task, "compile", began);
        let code = ConfinedImage::new(kind, image.app.clone(), parts, image.clone());
        let snapshot = self.snapshot(&image, Some(&tenant)).await;
        Ok(Box::new(Prepared { tenant, image, code, snapshot }))
    }
}

impl Ready for Prepared {
    fn image(&self) -> Option<Arc<RunnableImage>> {
        Some(self.image.clone())
    }

    fn kind(&self) -> WorkloadKind {
        self.code.kind()
    }

    fn is_baseline(&self) -> bool {
        self.code.is_baseline()
    }

    fn loads_app(&self) -> bool {
        self.image.defaults.is_interpreter() && self.kind().takes_requests()
    }

    fn start(&self, mut plan: Plan) -> Result<Arc<dyn Running>, Error> {
        super::plan::apply_image(&self.image, &mut plan)?;
        plan.snapshot.clone_from(&self.snapshot);
        Ok(Arc::new(self.tenant.start(self.code.clone(), plan)?))
    }
}

#[skep_async_impl::async_impl(foreign)]
impl Running for ConfinedSandbox {
    async fn loaded(&self) {
        ConfinedSandbox::loaded(self).await;
    }

    async fn wait(&self) -> Outcome {
        ConfinedSandbox::wait(self).await
    }

    async fn stop(&self, grace: Duration) -> Outcome {
        ConfinedSandbox::stop(self, grace).await
    }

    fn profile(&self) -> Option<BoxStream<'static, Vec<u8>>> {
        Some(ConfinedSandbox::profile(self))
    }

    async fn check(&self, args: Vec<String>) -> Result<(), String> {
        check_result(self.run_again(args).await)
    }

    fn tenant(&self) -> Result<Option<TenantRuntime>, Error> {
        Ok(Some(ConfinedSandbox::tenant(self).clone()))
    }

    async fn spawn(&self, request: ChildRequest) -> Result<Child, Error> {
        ConfinedSandbox::spawn(self, request).await
    }

    fn enter(&self) -> Option<Box<dyn RequestPermit>> {
        Some(Box::new(ConfinedSandbox::enter(self).ok()?))
    }

    fn enter_for_health_check(&self) -> Option<Box<dyn RequestPermit>> {
        Some(Box::new(ConfinedSandbox::enter(self).ok()?.for_health_check()))
    }

    fn default_probe(&self) -> Probe {
        ConfinedSandbox::default_probe(self)
    }

    fn usage(&self) -> Usage {
        usage_of(&ConfinedSandbox::stats(self))
    }

    fn update_triggers(&self, grant: &TriggerGrant) {
        ConfinedSandbox::update_triggers(self, grant);
    }

    fn trigger_notice(&self) -> String {
        ConfinedSandbox::trigger_notice(self)
    }

    fn written_files(&self) -> Vec<String> {
        ConfinedSandbox::written_files(self)
    }

    fn cron_outcomes(&self) -> Vec<CronOutcome> {
        ConfinedSandbox::cron_outcomes(self)
    }

    fn stats(&self) -> Option<SandboxStats> {
        Some(ConfinedSandbox::stats(self))
    }

    fn files(&self) -> Option<FileTree> {
        Some(ConfinedSandbox::files(self))
    }
}

#[skep_async_impl::async_impl(foreign)]
impl RequestPermit for ConfinedRequestPermit {
    async fn serve(self: Box<Self>, io: Box<dyn Stream>, peer: SocketAddr) {
        ConfinedRequestPermit::serve(*self, io, peer).await;
    }

    async fn serve_forwarded(self: Box<Self>, io: Box<dyn Stream>, peer: SocketAddr) {
        self.forwarded().serve(io, peer).await;
    }

    async fn answer(
        self: Box<Self>,
        request: Box<Request<HttpBody>>,
        peer: SocketAddr,
    ) -> Result<Response<HttpBody>, Box<Request<HttpBody>>> {
        ConfinedRequestPermit::answer(*self, *request, peer).await.map_err(Box::new)
    }
}
