//! What a Dockerfile's stage would contain. Only the stages that it depends on are read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::files::{self, Context, Files, Source};
use super::run::{self, Installs, NO_FILES, Output, Results};
use crate::diagnostics::{Effect, Error, Report, Result};
use crate::formats::dockerfile::{INVALID_HINT, Instruction};
use crate::formats::dockerignore::Rules;
use crate::formats::normalized;
use crate::formats::proxy::access::is_server_setting;
use crate::formats::script::{self, VALUE_BYTES_MAX, Variables};
use crate::plan::follow::{LIMIT_HINT, is_among};

/// Bounds the depth of stages that build on each other.
const STAGES_MAX: usize = 100;
/// An image holds no more, and each `COPY --from` can double them.
const FILES_MAX: usize = 100_000;
/// The `sh` of these images is BusyBox or Bash.
const WITHOUT_DASH: &str = "alpine ubi8 ubi9 amazonlinux fedora centos rockylinux";
const FEWER_FILES: Effect =
    Effect::new("the image lacks files that Docker would copy", "add another `COPY` for them");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Base {
    Node,
    Python,
    /// A web server, with the directory that it serves by default.
    Site(&'static str),
    /// Rust or Go.
    Compiled,
}

#[derive(Clone, Default)]
pub(super) struct Stage {
    pub(super) image: String,
    /// That of its `FROM`.
    pub(super) line: usize,
    pub(super) base: Option<Base>,
    pub(super) directory: PathBuf,
    pub(super) environment: Variables,
    pub(super) arguments: Variables,
    pub(super) files: Files,
    pub(super) outputs: Vec<Output>,
    /// The place and text of each instruction or file that may write a server's settings unseen.
    pub(super) unfollowed: Vec<(String, String)>,
    pub(super) entrypoint: Vec<String>,
    pub(super) command: Vec<String>,
    /// That of the later of these two.
    pub(super) command_line: usize,
    pub(super) is_exposed: bool,
    pub(super) volumes: Vec<String>,
    /// It has copies of what a container would mount.
    pub(super) replaces_mounts: bool,
    /// As in an image's config.
    pub(super) healthcheck: Value,
}

struct Reader<'a> {
    context: &'a Context<'a>,
    results: &'a Results,
    /// Each begins with its `FROM`.
    stages: Vec<&'a [Instruction]>,
    globals: Variables,
    done: BTreeMap<usize, Stage>,
    installs: Installs,
    report: &'a mut Report,
}

impl Stage {
    pub(super) fn variables(&self) -> Variables {
        self.environment.clone().into_iter().chain(self.arguments.clone()).collect()
    }

    pub(super) fn has_bash(&self) -> bool {
        self.image.is_empty() || WITHOUT_DASH.split(' ').any(|it| self.image.contains(it))
    }
}

/// Reads the stage named `target`, or else the last one.
pub(super) fn read(
    context: &Context<'_>,
    instructions: &[Instruction],
    target: &str,
    results: &Results,
    report: &mut Report,
) -> Result<(Stage, Installs)> {
    let (before, rest) =
        instructions.split_at(instructions.iter().take_while(|it| it.name != "FROM").count());
    let stages = Vec::from_iter(rest.chunk_by(|_, next| next.name != "FROM"));
    let count = stages.len();
    if !(1..=STAGES_MAX).contains(&count) {
        return Err(Error::new(format!(
            "{} must have 1 to {STAGES_MAX} stages, got {count}",
            context.name
        ))
        .hint(INVALID_HINT));
    }
    let (globals, done, installs) = Default::default();
    let mut reader = Reader { context, results, stages, globals, done, installs, report };
    let mut outer = Stage::default();
    // A Dockerfile chooses among its stages with these, and has none for WebAssembly.
    for (name, value) in [("PLATFORM", "linux/amd64"), ("OS", "linux"), ("ARCH", "amd64")] {
        outer
            .arguments
            .extend(["BUILD", "TARGET"].map(|it| (format!("{it}{name}"), value.to_owned())));
    }
    before.iter().try_for_each(|instruction| reader.apply(0, &mut outer, instruction))?;
    reader.globals = outer.arguments;
    let stage = reader.stage(reader.find(target, count).unwrap_or(count - 1))?;
    Ok((stage, reader.installs))
}

impl Reader<'_> {
    fn find(&self, name: &str, before: usize) -> Option<usize> {
        let named = self.stages[..before]
            .iter()
            .rposition(|it| it[0].words.get(1) == Some(&name.to_lowercase()));
        named.or_else(|| name.parse::<usize>().ok().filter(|index| *index < before))
    }

    fn stage(&mut self, index: usize) -> Result<Stage> {
        if let Some(stage) = self.done.get(&index) {
            return Ok(stage.clone());
        }
        let instructions = self.stages[index];
        let from = &instructions[0];
        let image = self.value(from, &from.words[0], &self.globals)?;
        let mut stage = match self.find(&image, index) {
            Some(parent) => self.stage(parent)?,
            None => {
                let directory = if image.starts_with("tiangolo/") { "/app" } else { "/" }.into();
                let arguments =
                    [("PATH".to_owned(), "/usr/local/bin:/usr/bin:/bin".to_owned())].into();
                Stage {
                    arguments,
                    base: base_of(&image),
                    image,
                    line: from.line,
                    directory,
                    ..Stage::default()
                }
            }
        };
        if instructions.iter().any(|it| it.name == "ENTRYPOINT") {
            stage.command.clear();
        }
        instructions[1..].iter().try_for_each(|it| self.apply(index, &mut stage, it))?;
        self.done.insert(index, stage.clone());
        Ok(stage)
    }

    fn invalid(&self, instruction: &Instruction, reason: &str) -> Error {
        Error::new(format!("{}: {reason}", self.context.origin(instruction.line)))
            .hint(INVALID_HINT)
    }

    /// Outside a command, backquotes and `$(` are plain text.
    fn value(
        &self,
        instruction: &Instruction,
        word: &str,
        variables: &Variables,
    ) -> Result<String> {
        let plain = || script::value(&word.replace('`', "\\`").replace("$(", "\\$("), variables);
        let value =
            script::value(word, variables).or_else(plain).filter(|it| it.len() <= VALUE_BYTES_MAX);
        value.ok_or_else(|| {
            let reason = format!(
                "`{}` has no value: its quotes must be closed, the variable of `${{NAME:?}}` must be set, \
                 and it can have at most {VALUE_BYTES_MAX} bytes",
                skep_api::excerpt(word)
            );
            self.invalid(instruction, &reason)
        })
    }

    fn apply(&mut self, index: usize, stage: &mut Stage, instruction: &Instruction) -> Result<()> {
        let mut text = instruction.words.join(" ");
        text.extend(instruction.document.iter().map(|it| format!("\n{}", it.0)));
        // The instruction may delete a template after its use.
        let templates = Vec::from_iter(text.split([' ', '<', '"', ';']).filter_map(|word| {
            let path = files::absolute(&stage.directory, word);
            let is_read =
                instruction.name == "RUN" && text.contains('>') && is_server_setting(&path);
            is_read.then(|| self.context.text(&stage.files, &path))?
        }));
        self.follow(index, stage, instruction)?;
        let origin = self.context.origin(instruction.line);
        if instruction.name == "RUN" {
            stage.unfollowed.push((origin.to_string(), text));
            stage.unfollowed.extend(templates);
        }
        if stage.files.len() > FILES_MAX {
            let text = format!("{origin}: a stage can have at most {FILES_MAX} files");
            return Err(Error::new(text).hint(LIMIT_HINT));
        }
        Ok(())
    }

    fn follow(&mut self, index: usize, stage: &mut Stage, instruction: &Instruction) -> Result<()> {
        let Instruction { name, words, line, .. } = instruction;
        let (origin, variables) = (self.context.origin(*line), stage.variables());
        let value = |word: &str| self.value(instruction, word, &variables);
        let values = || words.iter().map(|word| value(word)).collect::<Result<Vec<_>>>();
        match name.as_str() {
            "ARG" => {
                for word in script::words(&words[0]) {
                    let (name, default) =
                        word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
                    let chosen = match (self.context.arguments.get(name), default) {
                        (None, Some(default)) => Some(value(default)?),
                        (given, _) => given.or(self.globals.get(name)).cloned(),
                    };
                    stage.arguments.extend(chosen.map(|chosen| (name.to_owned(), chosen)));
                }
            }
            "ENV" => {
                let single = words[0].split_once([' ', '\t']).filter(|it| !it.0.contains('='));
                let pairs = script::words(&words[0]).into_iter().map(|word| word.split_once('='));
                let mut names = Vec::new();
                for pair in single.map_or_else(|| pairs.collect(), |pair| vec![Some(pair)]) {
                    let (name, text) = pair.ok_or_else(|| {
                        self.invalid(instruction, "`ENV` must have the form NAME=VALUE")
                    })?;
                    stage.arguments.remove(name);
                    stage.environment.insert(value(name)?, value(text.trim())?);
                    names.push(name);
                }
                names.iter().for_each(|name| self.report.choose("variable", name, &origin));
            }
            "WORKDIR" => {
                stage.directory = files::absolute(&stage.directory, &value(&words[0])?);
                stage.files.insert(stage.directory.clone(), Source::Directory);
            }
            "COPY" | "ADD" => {
                let words = values()?;
                self.copy(index, stage, instruction, &words)?;
            }
            "RUN" => {
                let inputs = (self.context, self.results);
                run::follow(inputs, stage, instruction, &mut self.installs, self.report)?;
            }
            "CMD" => (stage.command, stage.command_line) = (words.clone(), *line),
            "ENTRYPOINT" => (stage.entrypoint, stage.command_line) = (words.clone(), *line),
            "EXPOSE" | "VOLUME" => {
                let (all, is_port) = (values()?, name == "EXPOSE");
                self.report.choose(if is_port { "port" } else { "volume" }, all.join(" "), &origin);
                stage.is_exposed |= is_port;
                stage.volumes.extend(all.into_iter().filter(|_| !is_port));
            }
            "HEALTHCHECK" => {
                let invalid = || self.invalid(instruction, "an option of `HEALTHCHECK` is invalid");
                stage.healthcheck = healthcheck(instruction).ok_or_else(invalid)?;
            }
            "ONBUILD" => self.report.unknown(&origin, "`ONBUILD` is not followed", NO_FILES),
            _ => self.installs.without_effect.push((*line, name.clone())),
        }
        Ok(())
    }

    fn copy(
        &mut self,
        index: usize,
        stage: &mut Stage,
        copy: &Instruction,
        words: &[String],
    ) -> Result<()> {
        let origin = self.context.origin(copy.line);
        let Some((to, sources)) = words.split_last() else { return Ok(()) };
        let is_into = to.ends_with('/') || to == "." || to.ends_with("/.") || sources.len() > 1;
        let (to, excluded) = (files::absolute(&stage.directory, to), self.excluded(copy)?);
        stage.files.extend(is_into.then(|| (to.clone(), Source::Directory)));
        if let Some((text, expands)) = &copy.document {
            let expanded = || script::substitute(text, &stage.variables());
            let text = if *expands { expanded() } else { Some(text.clone()) };
            match text.filter(|_| !is_into) {
                Some(text) => _ = stage.files.insert(to.clone(), Source::Text(text)),
                None => self.report.unknown(&origin, "the here-document is not copied", NO_FILES),
            }
        }
        let mut other = None;
        if let Some(name) = copy.option("from") {
            let Some(found) = self.find(&self.value(copy, name, &self.globals)?, index) else {
                let text = format!("nothing is copied from the image {name}");
                self.report.unknown(&origin, text, NO_FILES);
                return Ok(());
            };
            other = Some(self.stage(found)?);
        }
        let writer = other.as_ref().filter(|_| is_server_setting(&to));
        stage.unfollowed.extend(writer.into_iter().flat_map(|it| it.unfollowed.clone()));
        for source in sources {
            let from = files::absolute(Path::new("/"), source);
            let all = other.as_ref().map_or(&self.context.files, |other| &other.files);
            let has_parents = copy.option("parents").is_some_and(|it| it != "false");
            let mut copied = match has_parents {
                true => files::with_parents(all, source, &to).unwrap_or_default(),
                false => files::copied(all, &from, &to, &stage.files),
            };
            let (is_missing, is_file) = (copied.is_empty(), files::is_file(all, &from));
            // Patterns are relative to each source, and do not apply to a file that is named itself.
            if !is_file || has_parents {
                copied.retain(|path, _| {
                    excluded.ignoring(path.strip_prefix(&to).unwrap_or(path)).is_none()
                });
            }
            self.exclude_at_any_depth(copy, &to, &mut copied);
            let outputs = other.iter().flat_map(|it| &it.outputs).filter(|_| !is_file);
            let mut outputs = Vec::from_iter(outputs.filter_map(|it| it.copied(&from, &to)));
            let last = other.as_ref().filter(|_| is_missing && outputs.is_empty());
            outputs.extend(last.and_then(|it| it.outputs.last()?.beside(&from, &to)));
            if is_missing && outputs.is_empty() {
                self.note_missing(copy, source, other.is_some())?;
            } else if copy.name == "ADD" && (source.contains(".tar") || source.ends_with(".tgz")) {
                let text = format!("{source} is copied, but not unpacked");
                self.report.unknown(&origin, text, NO_FILES);
            }
            stage.files.extend(copied);
            stage.outputs.extend(outputs);
        }
        stage.base =
            stage.base.or(other.and_then(|other| other.base).filter(|it| *it == Base::Compiled));
        Ok(())
    }

    /// Release 0.6.0 matched the patterns in this way, and an upgrade must publish no further file.
    fn exclude_at_any_depth(&mut self, copy: &Instruction, to: &Path, copied: &mut Files) {
        for (name, value) in &copy.options {
            let Some(pattern) = glob::Pattern::new(value).ok().filter(|_| name == "exclude") else {
                continue;
            };
            let mut first = None;
            copied.retain(|path, source| {
                let mut parts = path.strip_prefix(to).unwrap_or(path).ancestors();
                let is_own = matches!(source, Source::File(it) if it.is_relative());
                let is_matched = is_own && parts.any(|it| pattern.matches_path(it));
                if is_matched {
                    first.get_or_insert_with(|| path.display().to_string());
                }
                !is_matched
            });
            if let Some(path) = first {
                let text = format!("`--exclude={value}` also leaves out files such as {path}");
                self.report.unknown(&self.context.origin(copy.line), text, FEWER_FILES);
            }
        }
    }

    /// The patterns of `--exclude`.
    fn excluded(&self, copy: &Instruction) -> Result<Rules> {
        let known = "exclude from chown chmod link parents checksum keep-git-dir unpack";
        if let Some((name, _)) = copy.options.iter().find(|it| !is_among(known, &it.0)) {
            return Err(
                self.invalid(copy, &format!("`--{name}` is not an option of `{}`", copy.name))
            );
        }
        let all = copy.options.iter().filter(|it| it.0 == "exclude");
        Rules::of_patterns(&Vec::from_iter(all.map(|it| it.1.replace(['"', '\''], ""))))
            .ok_or_else(|| self.invalid(copy, "a pattern of `--exclude` is invalid"))
    }

    fn note_missing(&mut self, copy: &Instruction, source: &str, is_of_stage: bool) -> Result<()> {
        let installed =
            ["node_modules", "env", "/usr/", "wheels", ".local", "/install", "requirements"];
        let is_replaced =
            self.installs.program.is_some() || installed.iter().any(|it| source.contains(it));
        let name = normalized(Path::new(source.rsplit('@').next().unwrap_or(source)));
        let (origin, name) = (self.context.origin(copy.line), name.display());
        let path = files::absolute(Path::new("/"), source);
        let reason = match is_of_stage {
            true if is_replaced => {
                self.report.choose("replaced by Skep's build", source, &origin);
                return Ok(());
            }
            true => "no step that Skep follows writes it",
            false if source.contains("://") || source.starts_with("git@") => {
                "Skep downloads no files"
            }
            false if source.contains(['*', '?', '[']) => return Ok(()),
            false if (self.context.exists)(path.strip_prefix("/").unwrap_or(&path)) => {
                "it is private, or git ignores it"
            }
            false => {
                return Err(
                    self.invalid(copy, &format!("{name} is missing, or .dockerignore lists it"))
                );
            }
        };
        self.report.unknown(&origin, format!("{name} is not copied: {reason}"), NO_FILES);
        Ok(())
    }
}

fn base_of(image: &str) -> Option<Base> {
    let last = image.rsplit('/').next()?;
    last.split(|it: char| !it.is_ascii_alphabetic()).find_map(|word| match word {
        "node" | "nodejs" | "bun" => Some(Base::Node),
        "python" | "uv" | "uvicorn" | "uwsgi" => Some(Base::Python),
        "rust" | "golang" => Some(Base::Compiled),
        "nginx" => Some(Base::Site("/usr/share/nginx/html")),
        "httpd" => Some(Base::Site("/usr/local/apache2/htdocs")),
        _ => None,
    })
}

fn healthcheck(instruction: &Instruction) -> Option<Value> {
    let test = match instruction.words.as_slice() {
        [] => return Some(Value::Null),
        [shell, _, line] if shell == "/bin/sh" => {
            vec!["CMD-SHELL".to_owned(), line.clone()]
        }
        words => ["CMD".to_owned()].iter().chain(words).cloned().collect(),
    };
    let mut check = json!({ "Test": test });
    for (name, value) in &instruction.options {
        let keys = ["Interval", "Timeout", "StartPeriod", "StartInterval", "Retries"];
        let key = keys.into_iter().find(|key| key.eq_ignore_ascii_case(&name.replace('-', "")))?;
        check[key] = match key {
            "Retries" => value.parse::<u32>().ok()?.into(),
            _ => u64::try_from(skep_api::parse_duration(value).ok()?.as_nanos()).ok()?.into(),
        };
    }
    Some(check)
}
