//! The start of a Go or Rust program.

use super::start::{Invocation, Launch};
use super::{Base, Layout, skipped};
use crate::diagnostics::{Report, warnings};
use crate::plan::follow::{Command, is_among};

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
    if let Some(Command { step, directory, .. }) = last.filter(|_| !is_site) {
        let words = Vec::from_iter(step.words.iter().map(|word| word.text.clone()));
        launch.variables.extend(step.split_variables().0);
        // Go follows it, also after `cd` or with the service's `working_dir`.
        if directory != layout.stage.directory {
            launch.variables.insert("PWD".to_owned(), directory.display().to_string());
        }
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
    for it in &commands {
        let is_harmless = is_site || skipped::is_dispensable(it);
        let effect = if is_harmless { warnings::SKIPPED } else { warnings::NOT_RUN };
        let text = format!("`{}` does not run", it.step.shown());
        report.skip(&it.origin, &text, &it.step.texts().join(" "), effect);
    }
}
