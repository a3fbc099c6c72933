//! Which nodes can compile for which, from two engine labels: `skep.engine`, such as
//! `wasmtime-48.0.12-3a-x86_64+v3`, and `skep.compiles_for`, a list of architectures. A node that keeps
//! binaries of other releases lists their engines in `skep.kept_compilers`.

use std::collections::BTreeSet;

use crate::NodeDescription;

const ENGINE_LABEL: &str = "skep.engine";
const COMPILES_FOR_LABEL: &str = "skep.compiles_for";
const KEPT_LABEL: &str = "skep.kept_compilers";

/// The wasmtime version of Skep 0.1.0, which has neither label.
const UNLABELLED_WASMTIME: &str = "48.0.8";

impl NodeDescription {
    /// Records the node's engine name and the architectures that it compiles for.
    pub fn set_engine(&mut self, name: String, compiles_for: &[&str]) {
        self.engine_labels.insert(ENGINE_LABEL.to_owned(), name);
        self.engine_labels.insert(COMPILES_FOR_LABEL.to_owned(), compiles_for.join(","));
    }

    /// The version of wasmtime that runs the node's tasks.
    pub fn wasmtime_version(&self) -> &str {
        self.engine_part(1).unwrap_or(UNLABELLED_WASMTIME)
    }

    /// Whether the node compiles its own code. A node of Skep 0.1.0 does not say.
    pub fn has_compiler(&self) -> Option<bool> {
        self.engine_labels.get(COMPILES_FOR_LABEL).map(|list| !list.is_empty())
    }

    /// Whether this node's compiler can serve `worker`. What a node does not report is assumed to fit.
    pub fn compiles_for(&self, worker: &Self) -> bool {
        let architectures = self.engine_labels.get(COMPILES_FOR_LABEL);
        let fits = architectures.zip(worker.engine_part(3)).is_none_or(|(list, wanted)| {
            list.split(',').any(|listed| listed == wanted)
                && (self.has_async_engine() || !worker.has_async_engine())
        });
        fits && self.wasmtime_version() == worker.wasmtime_version()
            && self.generation().zip(worker.generation()).is_none_or(|(own, other)| own == other)
    }

    /// Records the engines that the node's binaries of other releases compile for.
    pub fn set_kept_compilers(&mut self, engines: &[String]) {
        let baselines = BTreeSet::from_iter(engines.iter().map(|engine| baseline(engine)));
        if baselines.is_empty() {
            self.engine_labels.remove(KEPT_LABEL);
        } else {
            self.engine_labels.insert(KEPT_LABEL.to_owned(), Vec::from_iter(baselines).join(","));
        }
    }

    /// Whether this node can serve `worker` with the binary of another release.
    pub fn keeps_compiler_for(&self, worker: &Self) -> bool {
        let Some(kept) = self.engine_labels.get(KEPT_LABEL) else { return false };
        match worker.engine_labels.get(ENGINE_LABEL).map(|engine| baseline(engine)) {
            Some(wanted) => kept.split(',').any(|engine| engine == wanted),
            None => kept.contains(&format!("-{UNLABELLED_WASMTIME}-1-")),
        }
    }

    fn generation(&self) -> Option<&str> {
        Some(self.engine_part(2)?.trim_end_matches(char::is_alphabetic))
    }

    fn has_async_engine(&self) -> bool {
        self.engine_part(2).is_some_and(|settings| settings.contains('a'))
    }

    fn engine_part(&self, index: usize) -> Option<&str> {
        self.engine_labels.get(ENGINE_LABEL)?.split(['-', '+']).nth(index)
    }
}

/// An engine without its CPU level and compact memories, which do not depend on the compiler's build.
fn baseline(engine: &str) -> String {
    engine.split('+').next().unwrap_or_default().replace("c-", "-")
}
