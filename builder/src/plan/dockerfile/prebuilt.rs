//! A `FROM scratch` stage that starts a finished `.wasm` file, as with Docker+Wasm. Nothing is compiled.

use std::path::{Path, PathBuf};

use super::files::{self, Context};
use super::stage::{Base, Stage};
use super::start::Invocation;
use crate::diagnostics::{Error, Result};
use crate::formats::dockerfile::Instruction;
use crate::formats::script::Variables;

const SCRATCH: &str = "scratch";

pub(super) fn is_module(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "wasm")
}

/// The context's file that the stage starts. Skep's own build replaces that of a Rust or Go stage.
pub(super) fn module(
    context: &Context<'_>,
    stage: &Stage,
    service: Option<&Invocation>,
) -> Result<Option<PathBuf>> {
    if stage.image != SCRATCH || stage.base == Some(Base::Compiled) {
        return Ok(None);
    }
    let search = stage.environment.get("PATH").map_or("", String::as_str);
    // A service's command may have only the arguments.
    for service in service.into_iter().chain([&Invocation::default()]) {
        let (words, origin) = stage.words(context, service);
        let Some(program) = words.first().map(|it| it.trim_end_matches("#_start")) else {
            continue;
        };
        let places = [".", "/"].into_iter().chain(search.split(':'));
        let paths = places.map(|it| files::absolute(&stage.directory.join(it), program));
        let mut sources = paths.filter_map(|it| stage.files.get(&it)?.path());
        if let Some(source) = sources.find(|it| is_module(it)) {
            return Ok(Some(source.clone()));
        } else if is_module(Path::new(program)) {
            let text =
                format!("{origin}: {program} is not a copy of a `.wasm` file in the context");
            return Err(Error::new(text).hint("build the file first, and `COPY` it from there"));
        }
    }
    Ok(None)
}

/// The absolute patterns of the `.wasm` files that a `FROM scratch` stage copies from the context.
pub(crate) fn patterns(instructions: &[Instruction], arguments: &Variables) -> Vec<PathBuf> {
    let (mut variables, mut is_scratch, mut all) =
        (arguments.clone(), false, Vec::<PathBuf>::new());
    for instruction in instructions {
        let values = instruction.words.iter().filter_map(|it| instruction.value(it, &variables));
        match (instruction.name.as_str(), Vec::from_iter(values).as_slice()) {
            ("FROM", [image, ..]) => is_scratch = image == SCRATCH,
            ("ARG", words) => {
                for (name, default) in words.iter().filter_map(|it| it.split_once('=')) {
                    variables.entry(name.to_owned()).or_insert_with(|| default.to_owned());
                }
            }
            ("COPY" | "ADD", [sources @ .., _])
                if is_scratch && instruction.option("from").is_none() =>
            {
                all.extend(sources.iter().map(|it| files::absolute(Path::new("/"), it)));
            }
            _ => {}
        }
    }
    all.retain(|it| is_module(it));
    all
}
