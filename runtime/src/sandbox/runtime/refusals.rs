//! Remembers the components that exceeded a compile limit, and would tie up the compiler again.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use skep_api::{Bytes, Digest};

use super::{CodeSource, Runtime};
use crate::{CompileLimit, PrepareError};

/// How many are remembered.
#[cfg(feature = "compiler")]
const REFUSED_MAX: usize = 1000;

/// By component and tenant. A tenant's private functions can cause a refusal, so it binds no other owner.
#[derive(Default)]
pub(super) struct Refusals(Mutex<BTreeMap<(Digest, Option<String>), CompileLimit>>);

impl Refusals {
    /// Fails as the last compilation did. Another node has its own limits.
    pub(super) fn check(&self, component: Digest, by: &CodeSource) -> Result<(), PrepareError> {
        let limit = self.0.lock().get(&(component, by.layer().map(str::to_owned))).copied();
        limit.filter(|_| by.others().is_none()).map_or(Ok(()), |it| Err(PrepareError::Limit(it)))
    }

    #[cfg(feature = "compiler")]
    pub(super) fn note(&self, component: Digest, by: &CodeSource, error: &PrepareError) {
        let mut refused = self.0.lock();
        if let PrepareError::Limit(limit) = error
            && limit.is_lasting()
        {
            if refused.len() >= REFUSED_MAX {
                refused.pop_first();
            }
            refused.insert((component, by.layer().map(str::to_owned)), *limit);
        }
    }
}

impl Runtime {
    /// This node's memory limit for compiling, if the component has exceeded it.
    pub fn exceeded_memory(&self, component: Digest) -> Option<Bytes> {
        let refused = self.0.refusals.0.lock();
        let mut own = refused.range((component, None)..).take_while(|(of, _)| of.0 == component);
        own.find_map(|(_, limit)| match limit {
            CompileLimit::Memory(limit) => Some(*limit),
            _ => None,
        })
    }
}
