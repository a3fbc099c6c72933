//! Which Go package a service runs. A Dockerfile can build several, and an image has only one.

use super::Layout;
use crate::formats::normalized;
use crate::plan::follow::Command;

/// The package that the last command starts, and the arguments if that is `go run`.
pub(super) fn started(
    layout: &Layout,
    commands: &[Command],
) -> Option<(String, Option<Vec<String>>)> {
    let words = Vec::from_iter(commands.last()?.step.words.iter().map(|it| it.text.as_str()));
    let ["go", "run", rest @ ..] = &words[..] else {
        let name = file_name(words.first()?);
        let (_, package) = layout.go_binaries.iter().rev().find(|it| it.0 == name)?;
        return Some((package.clone(), None));
    };
    let at = rest.iter().position(|it| it.starts_with('.') || it.ends_with(".go"))?;
    let mut package = normalized(rest[at].as_ref());
    let is_file = rest[at].ends_with(".go");
    if is_file {
        package.pop();
    }
    let arguments = rest[at + 1..].iter().skip_while(|it| is_file && it.ends_with(".go"));
    let package = package.strip_prefix(&layout.stage.directory).unwrap_or(&package);
    Some((package.display().to_string(), Some(arguments.map(|it| (*it).to_owned()).collect())))
}

/// The name of the file that `go build` or `go install` writes, given its `-o`.
pub(super) fn binary(output: Option<&str>, package: &str) -> String {
    file_name(output.filter(|it| !it.ends_with('/')).unwrap_or(package)).to_owned()
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
