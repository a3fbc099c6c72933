//! The start of a Go or Rust program. A server that needs Linux is refused before its long build.

use std::path::Path;

use super::files::{self, Context};
use super::start::{Invocation, Launch};
use super::{Base, Layout};
use crate::diagnostics::{Error, Origin, Report, Result};
use crate::plan::follow::{Command, is_among};

const GO_LISTENERS: &str =
    "ListenAndServe net.Listen( gin.Default( gin.New( echo.New( fiber.New( grpc.NewServer(";
/// A manifest with one of these was written for WebAssembly.
const PORTED: &str = "wasi wasm spin- /spin/ bytecodealliance stealthrocket";
const HINT: &str = "write it as a `wasi:http` handler, or run it outside Skep";

/// Fails if the project in the context's `directory` cannot work. `has_clients` if it has ports.
pub(super) fn check(context: &Context<'_>, directory: &Path, has_clients: bool) -> Result<()> {
    let top = Path::new("/").join(directory);
    let read = |name: &Path| context.text(&context.files, &top.join(name));
    let manifests = ["go.mod", "Cargo.toml", ".cargo/config.toml"].map(|it| read(Path::new(it)));
    if manifests.iter().flatten().any(|it| PORTED.split(' ').any(|word| it.1.contains(word))) {
        return Ok(());
    }
    let reason = match manifests {
        [Some(_), ..] if has_clients => files::below(&context.files, &top).find_map(|(path, _)| {
            path.to_str().filter(|it| it.ends_with(".go") && !it.ends_with("_test.go"))?;
            let (name, text) = read(path).filter(|_| !path.starts_with("vendor"))?;
            let call = GO_LISTENERS.split(' ').find(|call| text.contains(call))?;
            let (origin, call) = (Origin::of_text(name, &text, call), call.trim_end_matches('('));
            Some(format!("{origin}: `{call}` needs a socket, which Go cannot open in WASI"))
        }),
        _ => None,
    };
    reason.map_or(Ok(()), |reason| Err(Error::new(reason).hint(HINT)))
}

/// Gives a component the arguments of the last command, and names the others. A site takes none.
pub(super) fn take_arguments(
    layout: &Layout,
    service: &Invocation,
    mut commands: Vec<Command>,
    launch: &mut Launch,
    report: &mut Report,
) {
    let is_site = layout.base != Base::Compiled;
    let last =
        commands.pop_if(|it| !is_site || is_among("nginx httpd-foreground", it.step.program()));
    if let Some(Command { step, .. }) = last.filter(|_| !is_site) {
        let words = Vec::from_iter(step.words.iter().map(|word| word.text.clone()));
        launch.variables.extend(step.split_variables().0);
        launch.command = match step.program() {
            "cargo" | "go" | "air" => {
                words.into_iter().skip_while(|it| it != "--").skip(1).collect()
            }
            // A file that was written for Skep has only the arguments.
            _ if words == service.command
                && !words[0].contains('/')
                && layout.stage.command.first() != words.first() =>
            {
                words
            }
            _ => words[1..].to_vec(),
        };
    }
    commands
        .iter()
        .for_each(|it| report.skip(&it.origin, format!("`{}` does not run", it.step.shown())));
}
