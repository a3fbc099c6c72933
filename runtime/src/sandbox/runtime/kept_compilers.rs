//! The binaries of other releases, as compilers for the workers that run those.
//!
//! Such a binary keeps its security faults. It is therefore used only for engines that this build
//! lacks, shares no functions between components, and produces no code that this node runs.

use std::io;
use std::path::{Path, PathBuf};

use super::Runtime;
use crate::code::compiler::knows_engine;
use crate::code::target::{OWN, Target, engine_groups};
use crate::{CompileLimits, Compiler, PrepareError};

/// The engines of 0.1.0, 0.2.0 and 0.3.0, whose binaries do not name them.
const UNNAMED_ENGINES: [&str; 3] = ["wasmtime-48.0.8-1", "wasmtime-48.0.8-2", "wasmtime-48.0.12-3"];

/// The compiler for one engine.
pub(super) enum EngineCompiler {
    Own(Target),
    Kept(PathBuf, CompileLimits),
}

impl Runtime {
    /// Has [`Self::compile_for`] use `binary`, a Skep of another release. `engine` is the one that it
    /// runs itself, if it says. Fails if it compiles for no engine.
    pub async fn keep_compiler(&self, binary: &Path, engine: Option<&str>) -> io::Result<()> {
        let named = engine.and_then(|engine| engine.rsplit_once('-'));
        let families = match named {
            Some((settings, _)) => vec![settings.trim_end_matches(char::is_alphabetic)],
            None => UNNAMED_ENGINES.to_vec(),
        };
        let (groups, mut engines) =
            (Vec::from_iter(families.into_iter().flat_map(engine_groups)), Vec::new());
        for group in groups {
            if knows_engine(binary, &group[0]).await? {
                engines.extend(group);
            }
        }
        if engines.is_empty() {
            return Err(io::Error::other("it is not a build of Skep with a compiler"));
        }
        engines.retain(|engine| Target::of_engine(engine).is_none());
        self.0.kept_compilers.lock().extend(engines.into_iter().map(|it| (it, binary.to_owned())));
        Ok(())
    }

    pub(super) fn compiler_of(&self, engine: &str) -> Result<EngineCompiler, PrepareError> {
        let kept = self.0.kept_compilers.lock().get(engine).cloned();
        match (Target::of_engine(engine), kept, self.0.config.compiler) {
            (Some(target), ..) => Ok(EngineCompiler::Own(target)),
            // If the file was deleted, another manager may still have it.
            (None, Some(binary), Compiler::Aside(limits)) if binary.exists() => {
                Ok(EngineCompiler::Kept(binary, limits))
            }
            _ => Err(PrepareError::OtherEngine { asked: engine.to_owned(), own: OWN.engine() }),
        }
    }
}
