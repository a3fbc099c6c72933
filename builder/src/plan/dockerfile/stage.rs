//! What a Dockerfile's stage would contain. Only the stages that it depends on are read.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use skep_api::CollectMap;

use super::files::{self, Context, Files, Source};
use super::run::{self, Installs, Output, Results};
use super::start::Invocation;
use super::{privacy, written};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::formats::dockerfile::{INVALID_HINT, Instruction};
use crate::formats::dockerignore::Rules;
use crate::formats::normalized;
use crate::formats::proxy::Finding;
use crate::formats::script::{VALUE_BYTES_MAX, Variables};
use crate::plan::follow::{LIMIT_HINT, is_among};

/// Bounds the depth of stages that build on each other.
const STAGES_MAX: usize = 100;
/// An image holds no more, and each `COPY --from` can double them.
const FILES_MAX: usize = 100_000;
/// The `sh` of these images is BusyBox or Bash.
const WITHOUT_DASH: &str = "alpine ubi8 ubi9 amazonlinux fedora centos rockylinux";
/// The start of an image's name, and its `WORKDIR`.
const HOMES: [(&str, &str); 2] = [("tiangolo/", "/app"), ("httpd", "/usr/local/apache2")];
/// `ADD` unpacks a file with one of these in its name.
const ARCHIVES: &str = "tar tgz tbz tbz2 txz";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Base {
    #[default]
    Node,
    Python,
    /// A web server, with the directory that it serves by default.
    Site(&'static str),
    /// Rust, Go or a finished `.wasm` file.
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
    pub(super) has_run: bool,
    /// The steps that may change what a web server serves, unseen.
    pub(super) unfollowed: Vec<Finding>,
    /// The place, source and target of each `COPY` whose files Skep does not have.
    pub(super) lacking: Vec<(Origin, PathBuf, PathBuf)>,
    pub(super) entrypoint: Vec<String>,
    pub(super) command: Vec<String>,
    /// That of the later of these two.
    pub(super) command_line: usize,
    /// Where the project states an assumed command.
    pub(super) command_origin: Option<Origin>,
    pub(super) is_exposed: bool,
    pub(super) volumes: Vec<String>,
    /// The words before a command in shell form, unless they are the usual ones.
    pub(super) shell: Option<Vec<String>>,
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
        self.environment.clone().into_iter().chain(self.arguments.clone()).collect_map()
    }

    /// The program and arguments of `RUN`, `CMD` or `ENTRYPOINT`.
    pub(super) fn command_of(&self, instruction: &Instruction) -> Vec<String> {
        let shell = self.shell.clone().unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]);
        let shell = shell.into_iter().filter(|_| instruction.is_shell_form);
        shell.chain(instruction.words.clone()).collect()
    }

    /// The container's entry point and command.
    pub(super) fn words(&self, context: &Context<'_>, it: &Invocation) -> (Vec<String>, Origin) {
        let own = Origin::file(format!("the command of {}", it.name));
        let (first, rest, origin) = if it.clears_entrypoint || !it.entrypoint.is_empty() {
            (&it.entrypoint, &it.command, own)
        } else if it.clears_command || !it.command.is_empty() {
            (&self.entrypoint, &it.command, own)
        } else {
            (&self.entrypoint, &self.command, context.origin(self.command_line))
        };
        let origin = self.command_origin.clone().unwrap_or(origin);
        (first.iter().skip_while(|it| it.is_empty()).chain(rest).cloned().collect(), origin)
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
        for name in ["BUILD", "TARGET"].map(|it| format!("{it}{name}")) {
            let value = context.arguments.get(&name).map_or(value, String::as_str);
            outer.arguments.insert(name, value.to_owned());
        }
    }
    let stage = if target.is_empty() { "default" } else { target };
    outer.arguments.insert("TARGETSTAGE".to_owned(), stage.to_owned());
    before.iter().try_for_each(|instruction| reader.apply(0, &mut outer, instruction))?;
    reader.globals = outer.arguments;
    let mut stage = reader.stage(reader.find(target, count).unwrap_or(count - 1))?;
    // A general image gets its interpreter from the system's packages.
    let words = stage.entrypoint.iter().chain(&stage.command).flat_map(|it| it.split(' '));
    let started = words.filter_map(base_of).find(|it| matches!(it, Base::Node | Base::Python));
    let has_source = stage.files.values().any(|it| it.path().is_some());
    stage.base = stage.base.or(started.filter(|_| has_source));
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
                let own = HOMES.into_iter().find(|it| image.starts_with(it.0));
                let directory = own.map_or("/", |it| it.1).into();
                let go_path = image.contains("golang").then_some(("GOPATH", "/go"));
                let preset = go_path.into_iter().chain([("PATH", "/usr/local/bin:/usr/bin:/bin")]);
                let arguments = preset.map(|it| (it.0.to_owned(), it.1.to_owned())).collect_map();
                let (base, line) = (base_of(&image), from.line);
                Stage { arguments, base, image, line, directory, ..Stage::default() }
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

    fn value(&self, it: &Instruction, word: &str, variables: &Variables) -> Result<String> {
        it.value(word, variables).ok_or_else(|| self.without_value(it, word))
    }

    fn without_value(&self, instruction: &Instruction, word: &str) -> Error {
        let reason = format!(
            "`{}` has no value: its quotes and braces must be closed, the variable of `${{NAME:?}}` \
             must be set, and it can have at most {VALUE_BYTES_MAX} bytes",
            skep_api::excerpt(word)
        );
        self.invalid(instruction, &reason)
    }

    fn apply(&mut self, index: usize, stage: &mut Stage, instruction: &Instruction) -> Result<()> {
        let Instruction { name, words, line, .. } = instruction;
        let (origin, variables) = (self.context.origin(*line), stage.variables());
        let value = |word: &str| self.value(instruction, word, &variables);
        let values = || words.iter().map(|word| value(word)).collect::<Result<Vec<_>>>();
        match name.as_str() {
            "ARG" => words.iter().try_for_each(|it| self.declare(stage, instruction, it))?,
            "ENV" => {
                let pairs = words.iter().filter_map(|word| word.split_once('='));
                let pairs = pairs.map(|(name, text)| Ok((value(name)?, value(text)?)));
                for (name, text) in pairs.collect::<Result<Vec<_>>>()? {
                    self.report.choose("variable", &name, &origin);
                    stage.arguments.remove(&name);
                    stage.environment.insert(name, text);
                }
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
                let mounted = self.mounted(index, stage, instruction)?;
                let inputs = (self.context, self.results);
                run::follow(inputs, stage, instruction, mounted, &mut self.installs, self.report)?;
            }
            "CMD" => (stage.command, stage.command_line) = (stage.command_of(instruction), *line),
            "ENTRYPOINT" => {
                (stage.entrypoint, stage.command_line) = (stage.command_of(instruction), *line);
            }
            "SHELL" if is_among("sh bash dash ash", words[0].rsplit('/').next().unwrap_or("")) => {
                stage.shell = Some(words.clone());
            }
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
            "ONBUILD" => {
                self.report.unknown(&origin, "`ONBUILD` is not followed", warnings::UNCHANGED)
            }
            _ => _ = self.installs.without_effect.insert((*line, name.clone())),
        }
        if stage.files.len() > FILES_MAX {
            let text = format!("{origin}: a stage can have at most {FILES_MAX} files");
            return Err(Error::new(text).hint(LIMIT_HINT));
        }
        Ok(())
    }

    /// What `--mount` shows of the context and of earlier stages.
    fn mounted(&mut self, index: usize, stage: &Stage, run: &Instruction) -> Result<Files> {
        let mut all = Files::new();
        for (_, mount) in run.options.iter().filter(|it| it.0 == "mount") {
            let field = |names: &str| {
                let mut fields = mount.split(',').filter_map(|it| it.split_once('='));
                run.value(fields.find(|it| is_among(names, it.0))?.1, &stage.variables())
            };
            let (kind, from) = (field("type"), field("source src").unwrap_or_default());
            if kind.as_deref() == Some("secret") {
                let origin = self.context.origin(run.line);
                self.report.unknown(&origin, "a secret is not mounted", warnings::NO_SECRET);
            }
            let is_bind = kind.is_none_or(|it| it == "bind");
            let Some(to) = field("target dst destination").filter(|_| is_bind) else { continue };
            let (from, to) =
                (files::absolute(Path::new("/"), &from), files::absolute(&stage.directory, &to));
            match field("from").map(|name| self.find(&name, index)) {
                None => all.extend(files::moved(&self.context.files, &from, &to)),
                Some(Some(at)) => all.extend(files::moved(&self.stage(at)?.files, &from, &to)),
                Some(None) => {}
            }
        }
        Ok(all)
    }

    /// One `NAME` or `NAME=DEFAULT` of `ARG`.
    fn declare(&self, stage: &mut Stage, instruction: &Instruction, word: &str) -> Result<()> {
        let (name, default) = word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
        let chosen = match (self.context.arguments.get(name), default) {
            (None, Some(default)) => Some(self.value(instruction, default, &stage.variables())?),
            (given, _) => given.or(self.globals.get(name)).cloned(),
        };
        stage.arguments.extend(chosen.map(|chosen| (name.to_owned(), chosen)));
        Ok(())
    }

    /// Writes the here-documents of a `COPY`.
    fn copy_documents(&self, stage: &mut Stage, copy: &Instruction, to: &Path) -> Result<()> {
        for document in &copy.documents {
            let text = document.value(&stage.variables());
            let text = text.ok_or_else(|| self.without_value(copy, &document.name))?;
            let name = if files::is_directory(&stage.files, to) { &document.name } else { "." };
            stage.files.insert(files::absolute(to, name), Source::Text(text));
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
        let count = sources.len() + copy.documents.len();
        let is_into = to.ends_with('/') || to == "." || to.ends_with("/.") || count > 1;
        let (to, excluded) = (files::absolute(&stage.directory, to), self.excluded(copy)?);
        stage.files.extend(is_into.then(|| (to.clone(), Source::Directory)));
        self.copy_documents(stage, copy, &to)?;
        let mut other = None;
        if let Some(name) = copy.option("from") {
            let Some(found) = self.find(&self.value(copy, name, &self.globals)?, index) else {
                let text = format!("nothing is copied from the image {name}");
                let replaces = sources.iter().any(|it| files::replaces(&stage.files, it, &to));
                let effect = if replaces { warnings::UNCHANGED } else { warnings::NO_FILES };
                self.report.unknown(&origin, text, effect);
                stage.lacking.push((origin, PathBuf::new(), to));
                return Ok(());
            };
            other = Some(self.stage(found)?);
        }
        self.note_privacy(stage, copy, other.as_ref(), &to);
        for source in sources {
            let from = files::absolute(Path::new("/"), source);
            let all = other.as_ref().map_or(&self.context.files, |other| &other.files);
            let has_parents = copy.option("parents").is_some_and(|it| it != "false");
            let mut copied = match has_parents {
                true => files::with_parents(all, source, &to)
                    .ok_or_else(|| self.invalid(copy, "a pattern is invalid"))?,
                false => files::copied(all, &from, &to, &stage.files),
            };
            let (is_missing, is_file) = (copied.is_empty(), files::is_file(all, &from));
            let Installs { copies, go_builds, .. } = &mut self.installs;
            if is_missing && other.is_some() && copies.is_binary(&from, go_builds) {
                copies.add(&from, &to, files::is_directory(&stage.files, &to));
            }
            // Patterns are relative to each source, and do not apply to a file that is named itself.
            if !is_file || has_parents {
                copied.retain(|path, _| {
                    excluded.ignoring(path.strip_prefix(&to).unwrap_or(path)).is_none()
                });
            }
            self.note_unexcluded(copy, &to, &copied);
            let outputs = other.iter().flat_map(|it| &it.outputs).filter(|_| !is_file);
            let mut outputs = Vec::from_iter(outputs.filter_map(|it| it.copied(&from, &to)));
            let last = other.as_ref().filter(|_| is_missing && outputs.is_empty());
            outputs.extend(last.and_then(|it| it.outputs.last()?.beside(&from, &to)));
            if is_missing && outputs.is_empty() {
                let replaces = files::replaces(&stage.files, source, &to);
                self.note_missing(copy, source, other.is_some(), replaces)?;
                stage.lacking.push((origin.clone(), from, to.clone()));
            } else if copy.name == "ADD" && is_archive(source) {
                let text = format!("{source} is copied, but not unpacked");
                self.report.unknown(&origin, text, warnings::NO_FILES);
            }
            stage.files.extend(copied);
            stage.outputs.extend(outputs);
        }
        stage.base =
            stage.base.or(other.and_then(|other| other.base).filter(|it| *it == Base::Compiled));
        Ok(())
    }

    /// Notes what may keep a web server from serving the files that `copy` takes from the stage `other`.
    fn note_privacy(
        &mut self,
        stage: &mut Stage,
        copy: &Instruction,
        other: Option<&Stage>,
        to: &Path,
    ) {
        let origin = self.context.origin(copy.line);
        if privacy::is_setting(to) {
            stage.unfollowed.extend(other.into_iter().flat_map(|it| it.unfollowed.clone()));
        } else if copy.option("chmod").is_some_and(written::hides) {
            let text = "`--chmod` does not apply, and may keep the server from a file";
            stage.unfollowed.push(Finding::new(origin.clone(), text, copy.words.join(" ")));
        }
        if copy.option("exclude").is_some() && other.is_some_and(|it| !it.outputs.is_empty()) {
            self.installs.omissions.push((origin, "`--exclude` does not apply".to_owned()));
        }
    }

    /// `*.sql` matches only at the top of a source, which is seldom meant.
    fn note_unexcluded(&mut self, copy: &Instruction, to: &Path, copied: &Files) {
        for (_, value) in copy.options.iter().filter(|it| it.0 == "exclude") {
            let Ok(pattern) = glob::Pattern::new(value) else { continue };
            let mut paths = files::below(copied, to).map(|it| it.0);
            if let Some(path) =
                paths.find(|it| it.file_name().is_some() && pattern.matches_path(it))
            {
                self.report.warn(
                    &self.context.origin(copy.line),
                    warnings::unexcluded(value, path.display()),
                );
            }
        }
    }

    /// The patterns of `--exclude`.
    fn excluded(&self, copy: &Instruction) -> Result<Rules> {
        let all = copy.options.iter().filter(|it| it.0 == "exclude");
        Rules::of_patterns(all.map(|it| it.1.as_str()))
            .ok_or_else(|| self.invalid(copy, "a pattern of `--exclude` is invalid"))
    }

    /// If the source `replaces` a file, the app would run with the earlier one.
    fn note_missing(
        &mut self,
        copy: &Instruction,
        source: &str,
        is_of_stage: bool,
        replaces: bool,
    ) -> Result<()> {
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
        let effect = if replaces { warnings::UNCHANGED } else { warnings::NO_FILES };
        self.report.unknown(&origin, format!("{name} is not copied: {reason}"), effect);
        Ok(())
    }
}

fn is_archive(name: &str) -> bool {
    name.split('.').skip(1).any(|it| is_among(ARCHIVES, it))
}

fn base_of(image: &str) -> Option<Base> {
    let last = image.rsplit('/').next()?;
    last.split(|it: char| !it.is_ascii_alphabetic()).find_map(|word| match word {
        "node" | "nodejs" | "bun" => Some(Base::Node),
        "python" | "gunicorn" | "uv" | "uvicorn" | "uwsgi" => Some(Base::Python),
        "rust" | "cargo" | "muslrust" | "golang" => Some(Base::Compiled),
        "nginx" => Some(Base::Site("/usr/share/nginx/html")),
        "httpd" => Some(Base::Site("/usr/local/apache2/htdocs")),
        _ => None,
    })
}

fn healthcheck(instruction: &Instruction) -> Option<Value> {
    let test = match Vec::from_iter(instruction.words.iter().map(String::as_str))[..] {
        [] => return Some(Value::Null),
        [line] if instruction.is_shell_form => vec!["CMD-SHELL", line],
        ["/bin/sh", "-c", line] => vec!["CMD-SHELL", line],
        ref words => [&["CMD"][..], words].concat(),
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
