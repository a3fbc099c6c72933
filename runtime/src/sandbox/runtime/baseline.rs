//! Starts an interpreter's tasks on baseline code, while its optimised code is still missing.
//!
//! | the node has | a task gets |
//! |---|---|
//! | optimised code | that |
//! | none | baseline code, and the optimising compiler starts in the background |
//! | just seen a lasting or repeated failure of either compiler | optimised code, once it is compiled in the ordinary way |
//!
//! Baseline code has its own directory and fingerprint in the cache, so no lookup of optimised code
//! finds it, and no other node can request it. It survives a restart, after which the next task starts
//! the optimising compiler again.
//!
//! Callers pass only components that the node's administrator vouches for. Winch would be a second
//! compiler to attack, and unlike Cranelift, it has no epoch check between bulk memory instructions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_api::Digest;

use super::{CodeSource, Runtime, blocking, cache_error, new_draft};
use crate::code::cache::CodeCache;
use crate::code::compiler::{Owner, Plan, Priority, is_large};
use crate::code::target::{OWN, Target, Tier};
use crate::trigger::component::{Prepared, Received, load_received};
use crate::{Component, PrepareError};

/// How often a compilation in the background gives way and starts again. Then it takes an ordinary turn.
const YIELDS_MAX: usize = 3;
/// How often a failure that may pass, such as a killed compiler, leaves the next task to try again.
const RETRIES_MAX: usize = 2;
/// How long a failure counts.
const FAILURE_TIME: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Baselines {
    is_preferred: AtomicBool,
    loaded: tokio::sync::Mutex<BTreeMap<Digest, Weak<Prepared>>>,
    optimising: Mutex<BTreeSet<Digest>>,
    failures: Mutex<BTreeMap<Digest, Failures>>,
}

#[derive(Default)]
struct Failures {
    recent: Vec<Instant>,
    /// The component itself is the cause.
    is_lasting: bool,
}

impl Failures {
    fn add(&mut self, error: &PrepareError, now: Instant) {
        self.recent.push(now);
        self.is_lasting |= match error {
            PrepareError::Limit(limit) => limit.is_lasting(),
            other => matches!(other, PrepareError::Compile(_) | PrepareError::Module(_)),
        };
    }

    fn allow_retry(&mut self, now: Instant) -> bool {
        self.recent.retain(|at| now.duration_since(*at) < FAILURE_TIME);
        !self.is_lasting && self.recent.len() <= RETRIES_MAX
    }
}

impl Runtime {
    /// Makes [`Self::prepare_interpreter`] use baseline code, for a developer's own node.
    pub fn prefer_baseline(&self) {
        self.0.baselines.is_preferred.store(true, Ordering::Relaxed);
    }

    /// Like [`Self::prepare`], but it may return baseline code.
    pub async fn prepare_interpreter(
        &self,
        component: Digest,
        wasm: &Path,
    ) -> Result<Component, PrepareError> {
        match self.prefers_baseline() {
            true => Box::pin(self.prepare_baseline(component, wasm)).await,
            false => Box::pin(self.prepare(component, wasm)).await,
        }
    }

    /// Like [`Self::prepare`], but it returns baseline code rather than wait.
    pub async fn prepare_baseline(
        &self,
        component: Digest,
        wasm: &Path,
    ) -> Result<Component, PrepareError> {
        if let Some(code) = self.baseline_file(component, wasm).await {
            match self.load_baseline(component, code).await {
                Ok(loaded) => {
                    self.optimise_later(component, wasm);
                    return Ok(loaded);
                }
                Err(error) => {
                    self.remove_baseline(component);
                    self.note_failure(component, &error);
                }
            }
        }
        Box::pin(self.prepare(component, wasm)).await
    }

    /// Compiles the code that [`Self::prepare_interpreter`] would wait for.
    pub async fn precompile_interpreter(
        &self,
        component: Digest,
        wasm: &Path,
    ) -> Result<(), PrepareError> {
        match self.preferred_baseline(component, wasm).await {
            Some(_) => Ok(()),
            None => Box::pin(self.prepare(component, wasm)).await.map(drop),
        }
    }

    /// Whether this node starts interpreters on baseline code.
    pub fn prefers_baseline(&self) -> bool {
        self.0.baselines.is_preferred.load(Ordering::Relaxed) && OWN.baseline().is_some()
    }

    async fn preferred_baseline(&self, component: Digest, wasm: &Path) -> Option<PathBuf> {
        if self.prefers_baseline() { self.baseline_file(component, wasm).await } else { None }
    }

    /// The verified baseline code of a component, unless a task should use optimised code.
    pub(crate) async fn baseline_file(&self, component: Digest, wasm: &Path) -> Option<PathBuf> {
        let target = OWN.baseline().filter(|_| is_large(wasm) && self.needs_baseline(component))?;
        let (runtime, wasm) = (self.clone(), wasm.to_owned());
        // No tenant is charged for it, so stopping a task must not make it start again.
        let compiled = tokio::spawn(skep_api::boxed(async move {
            let compiled = runtime.compile_baseline(&target, component, &wasm).await;
            compiled.inspect_err(|error| runtime.note_failure(component, error)).ok()?
        }));
        compiled.await.ok()?.filter(|_| self.needs_baseline(component))
    }

    /// Starts the optimising compiler, for a component whose baseline code a task is about to run.
    pub(crate) fn optimise_later(&self, component: Digest, wasm: &Path) {
        if !self.0.baselines.optimising.lock().insert(component) {
            return;
        }
        let (runtime, wasm) = (self.clone(), wasm.to_owned());
        tokio::spawn(skep_api::boxed(async move {
            match runtime.optimise(component, &wasm).await {
                Ok(()) => runtime.remove_baseline(component),
                Err(error) => runtime.note_failure(component, &error),
            }
            runtime.0.baselines.optimising.lock().remove(&component);
        }));
    }

    /// Removes the baseline code that no task will start on, and forgets unwanted components. Blocks.
    pub(super) fn retain_baselines(&self, wanted: impl Fn(&Digest) -> bool) {
        self.0.baselines.failures.lock().retain(|component, _| wanted(component));
        let mut replaced = self.code_sizes();
        replaced.retain(|component, _| self.has_code(component));
        replaced.into_keys().for_each(|component| self.remove_baseline(component));
    }

    fn needs_baseline(&self, component: Digest) -> bool {
        let allows = |failures: &mut Failures| failures.allow_retry(Instant::now());
        !self.has_code(&component)
            && self.0.baselines.failures.lock().get_mut(&component).is_none_or(allows)
    }

    async fn compile_baseline(
        &self,
        target: &Target,
        component: Digest,
        wasm: &Path,
    ) -> Result<Option<PathBuf>, PrepareError> {
        let cache = self.0.cache_of(target);
        let reader = cache.clone();
        if let Some((path, _)) = blocking(move || Ok(reader.find_own(&component))).await? {
            return Ok(Some(path));
        }
        // A damaged entry that cannot be removed is compiled again.
        let had_entry = cache.has(&component);
        let _turn = self.0.compiles.baseline_turn().await;
        if !self.needs_baseline(component) {
            return Ok(None);
        }
        if !had_entry && cache.has(&component) {
            // The last turn wrote it, so it is as good as this one's own result.
            return Ok(Some(cache.path(&component)));
        }
        let draft = new_draft(Some(&cache), &component)?;
        let entry = draft.file().map_err(cache_error)?;
        self.run(target, Plan::default().job(component, wasm), entry).await?;
        let keep = move || Ok(Some(cache.keep(draft).map_err(cache_error)?.path));
        blocking(keep).await
    }

    async fn load_baseline(
        &self,
        digest: Digest,
        code: PathBuf,
    ) -> Result<Component, PrepareError> {
        let mut loaded = self.0.baselines.loaded.lock().await;
        loaded.retain(|_, prepared| prepared.strong_count() > 0);
        if let Some(prepared) = loaded.get(&digest).and_then(Weak::upgrade) {
            return Ok(Component(prepared));
        }
        let engines = self.0.engines.clone();
        let load = move || load_received(&engines, &Received::File(&code), digest, Tier::Baseline);
        let component = blocking(load).await?;
        loaded.insert(digest, Arc::downgrade(&component.0));
        Ok(component)
    }

    /// A process cannot regain priority. So rather than keep another compilation waiting, it is stopped.
    async fn optimise(&self, component: Digest, wasm: &Path) -> Result<(), PrepareError> {
        let by = CodeSource::Own(wasm.to_owned(), Owner::Node);
        for _ in 0..YIELDS_MAX {
            let _turn = self.0.compiles.background_turn().await;
            if self.has_code(&component) {
                return Ok(());
            }
            self.0.refusals.check(component, &by)?;
            let (cache, began) = (self.0.cache_of(&OWN), Instant::now());
            let (owner, priority) = (Owner::Node, Priority::Background);
            let compile = self.compile_here(Some(&cache), &OWN, component, wasm, &owner, priority);
            let draft = tokio::select! {
                draft = Box::pin(compile) => draft,
                () = self.0.compiles.wanted() => continue,
            };
            let draft = draft.inspect_err(|error| self.0.refusals.note(component, &by, error))?;
            self.0.engines.compiles.add(began.elapsed());
            return blocking(move || cache.keep(draft).map(drop).map_err(cache_error)).await;
        }
        let compile = self.compile_file(component, &by, Duration::MAX, drop);
        Box::pin(compile).await.map(drop)
    }

    /// Without a retry, tasks take the ordinary way, which reports the failure and copes with a full disk.
    fn note_failure(&self, component: Digest, error: &PrepareError) {
        self.0.baselines.failures.lock().entry(component).or_default().add(error, Instant::now());
        if self.needs_baseline(component) {
            tracing::warn!(%component, %error, "cannot prepare an interpreter; its next task tries again");
        } else {
            tracing::warn!(%component, %error, "new tasks of this component wait for optimised code");
            self.remove_baseline(component);
        }
    }

    /// A running task keeps its mapping.
    fn remove_baseline(&self, component: Digest) {
        if let Some(target) = OWN.baseline() {
            CodeCache::at(&self.0.config.cache_dir, target.fingerprint()).remove(&component);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fault_of_the_component_ends_retries_for_good() {
        for (error, count, expected) in [
            (PrepareError::Compiler("killed".into()), RETRIES_MAX, [true, true]),
            (PrepareError::Keep("no space".into()), RETRIES_MAX + 1, [false, true]),
            (PrepareError::Compile("unsupported".into()), 1, [false, false]),
        ] {
            let (mut failures, now) = (Failures::default(), Instant::now());
            (0..count).for_each(|_| failures.add(&error, now));
            assert_eq!([now, now + FAILURE_TIME].map(|at| failures.allow_retry(at)), expected);
        }
    }
}
