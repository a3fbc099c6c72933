//! Caches code for the engine of the binary that will replace this one.

use skep_api::Digest;

use super::{Runtime, blocking, cache_error};
use crate::code::compiler::compile_elsewhere;
use crate::{CompileElsewhere, Compiled, PrepareError};

impl Runtime {
    /// Puts a component's code on disk where a runtime with that other `engine` finds it, unless it is
    /// there with a valid proof. Calls must not overlap.
    pub async fn fetch_for(
        &self,
        engine: &str,
        component: Digest,
        others: &dyn CompileElsewhere,
    ) -> Result<(), PrepareError> {
        *self.0.next_engine.lock() = Some(engine.to_owned());
        let cache = self.0.cache_named(engine);
        let (found, cache) = blocking(move || Ok((cache.find(&component), cache))).await?;
        let made = |code| Compiled { component, engine: engine.to_owned(), code };
        if found.is_some_and(|(_, kept)| others.check(&made(kept.code), &kept.proof).is_ok()) {
            return Ok(());
        }
        let draft = cache.download(&component).map_err(cache_error)?;
        let entry = draft.file().map_err(cache_error)?;
        compile_elsewhere(others, engine.to_owned(), component, entry).await?;
        blocking(move || cache.keep(draft).map(drop).map_err(cache_error)).await
    }
}
