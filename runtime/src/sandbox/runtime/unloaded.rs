//! Compiles code that only a confined process loads.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use skep_api::Digest;

use super::{CodeSource, Runtime, blocking, cache_error};
use crate::code::target::OWN;
use crate::{CompileLimit, Compiled, PrepareError};

/// Reports its lifetime, also if the compilation is cancelled.
struct Stopwatch<F: FnMut(Duration)>(Instant, F);

impl<F: FnMut(Duration)> Drop for Stopwatch<F> {
    fn drop(&mut self) {
        (self.1)(self.0.elapsed());
    }
}

impl Runtime {
    /// The verified cache entry of a component: the one for everyone, or else its tenant's.
    pub(crate) async fn code_file(&self, component: Digest, by: &CodeSource) -> Option<PathBuf> {
        let (inner, source) = (self.0.clone(), by.clone());
        let find = move || {
            let cache = inner.cache();
            let shared = match source.others() {
                Some(_) => cache.find(&component),
                None => cache.find_own(&component),
            };
            Ok(shared.or_else(|| cache.private(source.layer()?).find(&component)))
        };
        let (path, kept) = blocking(find).await.ok()??;
        let made = Compiled { component, engine: OWN.engine(), code: kept.code };
        by.others().is_none_or(|others| others.check(&made, &kept.proof).is_ok()).then_some(path)
    }

    /// Compiles into the cache within `limit`. `charge` gets the time, without that in the queue.
    pub(crate) async fn compile_file(
        &self,
        component: Digest,
        by: &CodeSource,
        limit: Duration,
        charge: impl FnMut(Duration),
    ) -> Result<PathBuf, PrepareError> {
        self.0.refusals.check(component, by)?;
        let _turn = self.0.turn(component, by).await;
        if let Some(path) = self.code_file(component, by).await {
            return Ok(path);
        }
        let (cache, stopwatch) = (self.0.cache_of(&OWN), Stopwatch(Instant::now(), charge));
        // A download from a manager has its own timeout, which allows for slow links.
        let limit = if by.others().is_some() { Duration::MAX } else { limit };
        let compiled =
            tokio::time::timeout(limit, self.compile_into(Some(&cache), &OWN, component, by));
        let draft =
            compiled.await.unwrap_or(Err(PrepareError::Limit(CompileLimit::Time(limit))))?;
        self.0.engines.compiles.add(stopwatch.0.elapsed());
        blocking(move || Ok(cache.keep(draft).map_err(cache_error)?.path)).await
    }
}
