//! Compiles on this node, for itself and for nodes that have no compiler.

use std::fs::File;
use std::path::Path;

use skep_api::Digest;

use super::kept_compilers::EngineCompiler;
use super::{CodeSource, Runtime, blocking, cache_error, new_draft};
use crate::code::cache::{CodeCache, Draft};
use crate::code::compiler::{Job, OWN_BINARY, Owner, Plan, Planner, Priority, compile_in_child};
use crate::code::target::Target;
use crate::{Compiled, Compiler, PrepareError};

impl Runtime {
    /// The code of a component for the engine of a node that has no compiler, from the cache or
    /// compiled now. The file holds the code and the cache's trailer. `engine` is the name that
    /// [`CompileElsewhere`](crate::CompileElsewhere) passes.
    pub async fn compile_for(
        &self,
        engine: &str,
        component: Digest,
        wasm: &Path,
    ) -> Result<(Compiled, File), PrepareError> {
        let compiler = self.compiler_of(engine)?;
        let cache = self.0.cache_named(engine);
        let find = || {
            let cache = cache.clone();
            blocking(move || Ok(cache.find_own(&component)))
        };
        // A lookup hashes the code, and a fleet asks for it all at once.
        let lookup = self.0.compiles.lookup().await;
        let mut found = find().await?;
        drop(lookup);
        if found.is_none() {
            let by = CodeSource::Own(wasm.to_owned(), Owner::Unknown);
            self.0.refusals.check(component, &by)?;
            let _turn = self.0.compiles.turn(Some(wasm)).await;
            // An earlier turn may have compiled the same component.
            if find().await?.is_none() {
                let draft = match compiler {
                    EngineCompiler::Own(target) => {
                        self.compile(&cache, &target, component, &by).await?
                    }
                    EngineCompiler::Kept(binary, limits) => {
                        let draft = new_draft(Some(&cache), &component)?;
                        let job = Plan::default().job(component, wasm);
                        let entry = draft.file().map_err(cache_error)?;
                        compile_in_child(limits, (&binary, engine), &job, entry).await?;
                        draft
                    }
                };
                let cache = cache.clone();
                blocking(move || cache.keep(draft).map(drop).map_err(cache_error)).await?;
            }
            found = find().await?;
        }
        let nowhere = || PrepareError::Keep("the disk is full".to_owned());
        let (path, kept) = found.ok_or_else(nowhere)?;
        let made = Compiled { component, engine: engine.to_owned(), code: kept.code };
        Ok((made, File::open(path).map_err(cache_error)?))
    }

    /// Compiles into `cache`, reusing its functions, or without one into memory.
    pub(super) async fn compile_here(
        &self,
        cache: Option<&CodeCache>,
        target: &Target,
        component: Digest,
        wasm: &Path,
        owner: &Owner,
        priority: Priority,
    ) -> Result<Draft, PrepareError> {
        let plan = match cache {
            Some(cache) => self.plan(cache.clone(), target, component, wasm, owner.clone()).await?,
            None => Plan::default(),
        };
        let private = cache.zip(plan.private_to.as_deref()).map(|(cache, of)| cache.private(of));
        let draft = new_draft(private.as_ref().or(cache), &component)?;
        let mut job = plan.job(component, wasm);
        job.priority = priority;
        self.run(target, job, draft.file().map_err(cache_error)?).await?;
        keep(plan).await.map(|()| draft)
    }

    /// Chooses the packs for a component, after compiling its skeleton if that is the plan.
    async fn plan(
        &self,
        cache: CodeCache,
        target: &Target,
        component: Digest,
        wasm: &Path,
        owner: Owner,
    ) -> Result<Plan, PrepareError> {
        let path = wasm.to_owned();
        let started = blocking(move || Ok(Planner::start(cache, component, &path, owner))).await?;
        let Some((planner, plan)) = started else { return Ok(Plan::default()) };
        if !plan.is_for_skeleton() {
            return Ok(plan);
        }
        let nowhere = File::options().write(true).open("/dev/null").map_err(cache_error)?;
        match self.run(target, plan.job(component, wasm), nowhere).await {
            Ok(()) => keep(plan).await?,
            // The component has the same code.
            Err(error @ PrepareError::Limit(_)) => return Err(error),
            // A fault of the component shows again when it is compiled.
            Err(error) => tracing::debug!(%component, %error, "cannot compile the skeleton"),
        }
        blocking(move || Ok(planner.resume())).await
    }

    pub(super) async fn run(
        &self,
        target: &Target,
        job: Job,
        entry: File,
    ) -> Result<(), PrepareError> {
        match self.0.config.compiler {
            Compiler::Aside(limits) => {
                compile_in_child(limits, (Path::new(OWN_BINARY), &target.engine()), &job, entry)
                    .await
            }
            Compiler::Inside => {
                let target = *target;
                blocking(move || job.open()?.compile(&target, &entry)).await
            }
        }
    }
}

async fn keep(plan: Plan) -> Result<(), PrepareError> {
    blocking(move || {
        plan.keep();
        Ok(())
    })
    .await
}
