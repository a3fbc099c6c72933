//! Which nodes can compile for which.

use std::collections::BTreeSet;

/// The wasmtime version of Skep 0.1.0, which reports no engine.
const UNNAMED_WASMTIME: &str = "48.0.8";

/// A node's engine and compilers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeEngine {
    /// Such as `wasmtime-48.0.12-3a-x86_64+v3`; empty if the node reports none.
    pub name: String,
    /// The architectures that it compiles for.
    pub architectures: Vec<String>,
    /// The engines that its binaries of other releases compile for, without their CPU levels.
    pub kept_compilers: Vec<String>,
}

impl NodeEngine {
    /// The engine `name` of a node that compiles for `architectures`, and keeps compilers for the
    /// engines `kept`.
    pub fn new(name: &str, architectures: &[&str], kept: &[String]) -> Self {
        let kept = BTreeSet::from_iter(kept.iter().map(|engine| baseline(engine)));
        let architectures = architectures.iter().map(|it| (*it).to_owned()).collect();
        Self { name: name.to_owned(), architectures, kept_compilers: Vec::from_iter(kept) }
    }

    /// The version of wasmtime that runs the node's tasks.
    pub fn wasmtime_version(&self) -> &str {
        self.part(1).unwrap_or(UNNAMED_WASMTIME)
    }

    /// Whether the node compiles its own code, if it reports an engine.
    pub fn has_compiler(&self) -> Option<bool> {
        (!self.name.is_empty()).then_some(!self.architectures.is_empty())
    }

    /// Whether this node's compiler can serve `worker`. What a node does not report is assumed to fit.
    pub fn compiles_for(&self, worker: &Self) -> bool {
        let fits = worker.part(3).filter(|_| !self.name.is_empty()).is_none_or(|wanted| {
            self.architectures.iter().any(|listed| listed == wanted)
                && (self.is_async() || !worker.is_async())
        });
        fits && self.wasmtime_version() == worker.wasmtime_version()
            && self.generation().zip(worker.generation()).is_none_or(|(own, other)| own == other)
    }

    /// Whether this node can serve `worker` with the binary of another release.
    pub fn keeps_compiler_for(&self, worker: &Self) -> bool {
        self.kept_compilers.iter().any(|kept| match worker.name.as_str() {
            "" => kept.contains(&format!("-{UNNAMED_WASMTIME}-1-")),
            name => *kept == baseline(name),
        })
    }

    fn generation(&self) -> Option<&str> {
        Some(self.part(2)?.trim_end_matches(char::is_alphabetic))
    }

    fn is_async(&self) -> bool {
        self.part(2).is_some_and(|settings| settings.contains('a'))
    }

    fn part(&self, index: usize) -> Option<&str> {
        self.name.split(['-', '+']).nth(index)
    }
}

/// An engine without its CPU level and compact memories, which do not depend on the compiler's build.
fn baseline(engine: &str) -> String {
    engine.split('+').next().unwrap_or_default().replace("c-", "-")
}
