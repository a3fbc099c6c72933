//! The utilities that create, remove or read one entry for each operand, and go on after a failure.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use bashkit::builtins::{Context, resolve_path};
use bashkit::streams::reason;

use crate::files;
use crate::filters::complain;
use crate::options::{Options, unsupported};
use crate::paths::{self, Existing, last_name, resolve, resolve_new};

/// Acts on each operand, and prints what `action` returns.
pub async fn for_each(
    call: &Context<'_>,
    utility: &str,
    operands: &[String],
    mut action: impl FnMut(&str) -> io::Result<String> + Send,
) -> io::Result<i32> {
    if operands.is_empty() {
        return Err(io::Error::other("missing operand"));
    }
    let (mut code, mask) = (0, files::UMASK.get());
    for name in operands {
        // Another command may have run during the last output.
        files::UMASK.set(mask);
        match action(name) {
            Ok(text) => call.io().fd(1).write(text.as_bytes()).await?,
            Err(error) => {
                complain(call, format!("{utility}: '{name}': {}", reason(&error))).await;
                code = 1;
            }
        }
    }
    Ok(code)
}

pub async fn mkdir(call: &Context<'_>, options: Options) -> io::Result<i32> {
    if options.has("m") && given_mode(&options).is_none() {
        return Err(unsupported("-m supports only an octal mode, such as 700"));
    }
    let mut text = String::new();
    let create = |name: &str| create_directory(call.cwd, name, &options, &mut text);
    let code = for_each(call, "mkdir", &options.operands, create).await?;
    call.io().fd(1).write(text.as_bytes()).await.map(|()| code)
}

fn given_mode(options: &Options) -> Option<u32> {
    u32::from_str_radix(options.get("m")?, 8).ok()
}

/// The names before each slash of an operand, from the shortest.
fn parents(name: &str) -> impl DoubleEndedIterator<Item = &str> {
    let ends = name.trim_end_matches('/').match_indices('/');
    ends.map(|(at, _)| &name[..at]).filter(|it| !it.is_empty() && !it.ends_with('/'))
}

/// Adds to `text` what `-v` prints, also for the parents of a directory that fails.
fn create_directory(
    directory: &Path,
    name: &str,
    options: &Options,
    text: &mut String,
) -> io::Result<String> {
    let parents = parents(name).filter(|_| options.has("p")).map(|parent| (parent, None));
    for (name, mode) in parents.chain([(name, given_mode(options))]) {
        let path = resolve_new(directory, name)?;
        if !options.has("p") || !path.is_dir() {
            fs::create_dir(&path)?;
            files::set_mode(&path, mode.unwrap_or(0o777 & !files::UMASK.get()))?;
            text.extend(options.has("v").then(|| format!("mkdir: created directory '{name}'\n")));
        }
    }
    Ok(String::new())
}

pub async fn rmdir(call: &Context<'_>, options: Options) -> io::Result<i32> {
    for_each(call, "rmdir", &options.operands, |name| {
        for name in [name].into_iter().chain(parents(name).rev().filter(|_| options.has("p"))) {
            fs::remove_dir(paths::entry(&resolve_path(call.cwd, name))?)?;
        }
        Ok(String::new())
    })
    .await
}

pub async fn rm(call: &Context<'_>, options: Options) -> io::Result<i32> {
    if options.operands.is_empty() && options.has("f") {
        return Ok(0);
    }
    let remove = |name: &str| remove(call.cwd, name, &options).map(|()| String::new());
    for_each(call, "rm", &options.operands, remove).await
}

fn remove(directory: &Path, name: &str, options: &Options) -> io::Result<()> {
    let is_missing = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
    let is_link = || resolve_new(directory, name).is_ok_and(|it| it.is_symlink());
    match resolve(directory, name).and_then(fs::symlink_metadata) {
        Err(error) if options.has("f") && is_missing(error.kind()) => Ok(()),
        // A loop of links is not a directory either.
        Err(_) if options.has("f") && name.ends_with('/') && is_link() => Ok(()),
        Err(error) => Err(error),
        Ok(found) if found.is_dir() && !options.has("r") => Err(io::Error::other("Is a directory")),
        Ok(_) if name.ends_with('/') && is_link() => {
            Err(unsupported("it is a link; name it without the slash, or its target"))
        }
        Ok(_) => files::remove(&paths::entry(&resolve_path(directory, name))?, true),
    }
}

/// A task owns all its files, so it only checks that they exist.
pub async fn chown(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let follows = !options.has("h") && !options.has("R");
    for_each(call, "chown", options.operands.get(1..).unwrap_or_default(), |name| {
        let path = resolve(call.cwd, name)?;
        if follows { path.metadata() } else { path.symlink_metadata() }.map(|_| String::new())
    })
    .await
}

fn existing(options: &Options) -> Option<Existing> {
    options.last_of(&["e", "f", "m"]).map(|(name, _)| match name {
        "e" => Existing::All,
        "f" => Existing::Parents,
        _ => Existing::None,
    })
}

pub async fn realpath(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let existing = existing(&options).unwrap_or(Existing::Parents);
    for_each(call, "realpath", &options.operands, |name| {
        Ok(format!("{}\n", paths::canonical(call.cwd, name, existing)?.display()))
    })
    .await
}

/// It says nothing about an operand that fails.
pub async fn readlink(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let mut failed = false;
    let code = for_each(call, "readlink", &options.operands, |name| {
        let found = match existing(&options) {
            Some(existing) => paths::canonical(call.cwd, name, existing),
            None => resolve(call.cwd, name).and_then(fs::read_link),
        };
        failed |= found.is_err();
        Ok(found.map(|it| format!("{}\n", it.display())).unwrap_or_default())
    })
    .await?;
    Ok(code.max(failed.into()))
}

/// Where `cp`, `mv` and `ln` put each of their sources.
pub struct Destination<'a> {
    pub sources: &'a [String],
    name: &'a str,
    is_directory: bool,
}

impl<'a> Destination<'a> {
    pub fn of(operands: &'a [String], is_directory: impl Fn(&str) -> bool) -> io::Result<Self> {
        let Some((name, sources @ [_, ..])) = operands.split_last() else {
            return Err(io::Error::other("it needs a source and a destination"));
        };
        let is_directory = is_directory(name);
        if sources.len() > 1 && !is_directory {
            return Err(io::Error::other(format!("target '{name}' is not a directory")));
        }
        Ok(Self { sources, name, is_directory })
    }

    pub fn name_for(&self, source: &str) -> String {
        let last = Some(last_name(source)).filter(|it| *it != "..").unwrap_or(".");
        match self.is_directory {
            true => format!("{}/{last}", self.name.trim_end_matches('/')),
            false => self.name.to_owned(),
        }
    }
}

pub async fn ln(call: &Context<'_>, mut options: Options) -> io::Result<i32> {
    if !options.has("s") {
        return Err(unsupported("only symbolic links are supported; add -s"));
    }
    if options.operands.len() == 1 && !options.has("T") {
        options.operands.push(".".to_owned());
    }
    let destination = Destination::of(&options.operands, |name| {
        let is_entered = |it: &Path| it.is_dir() && !(options.has("n") && it.is_symlink());
        !options.has("T") && resolve(call.cwd, name).is_ok_and(|it| is_entered(&it))
    })?;
    for_each(call, "ln", destination.sources, |target| {
        let name = destination.name_for(target);
        let linked = resolve(call.cwd, &name).and_then(|it| link(call.cwd, target, &it, &options));
        linked
            .map_err(|it| io::Error::other(format!("cannot create '{name}': {}", reason(&it))))?;
        Ok(if options.has("v") { format!("'{name}' -> '{target}'\n") } else { String::new() })
    })
    .await
}

fn link(directory: &Path, target: &str, path: &Path, options: &Options) -> io::Result<()> {
    let source = resolve(directory, target).ok().and_then(|it| files::identity(&it));
    match path.symlink_metadata() {
        _ if target.is_empty() => Err(paths::missing()),
        Ok(old) if options.has("f") && old.is_dir() => Err(io::Error::other("Is a directory")),
        Ok(_) if options.has("f") && source.is_some() && source == files::own_identity(path) => {
            Err(files::same_file())
        }
        Ok(_) if options.has("f") => files::replace(path, |new| files::link(target.as_ref(), new)),
        _ => files::link(target.as_ref(), path),
    }
}
