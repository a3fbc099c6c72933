//! Maps the commands of `RUN` to Skep's own steps. Only a project's scripts and tools are executed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::binaries::Copies;
use super::files::{self, Context, Files, Source};
use super::stage::{Base, Stage};
use super::{packages, privacy, skipped, written};
use crate::diagnostics::{Effect, Origin, Report, Result, warnings};
use crate::formats::dockerfile::Instruction;
use crate::formats::normalized;
use crate::formats::package::PACKAGE;
use crate::formats::proxy::Finding;
use crate::formats::script::Variables;
use crate::plan::follow::{self, Command, Reading, Usage, World, is_among};
use crate::plan::launch::{self, option};
use crate::plan::translations;

/// A task has no system packages, users or file modes.
const SYSTEM: &str = "apt apt-get apk yum dnf addgroup adduser groupadd useradd usermod groupmod \
    update-ca-certificates corepack rustup virtualenv pipx chmod chown chgrp ls ulimit";
/// A path with one of these is not among a site's pages.
const SYSTEM_PATHS: &str = "/var/ /tmp /etc /root cache node_modules .pyc .pyo .py[";
/// After one of these, `test` cannot rely on the stage's files.
const CHANGING: &str = "mkdir touch rm cp mv ln";

/// The files of a stage after each script that has run, by [`Script::id`].
pub(crate) type Results = BTreeMap<(usize, usize), Files>;

/// What all stages ask of Skep's own steps.
#[derive(Default)]
pub(super) struct Installs {
    /// The lines of a requirements file with all that pip installs.
    pub(super) requirements: Vec<String>,
    /// The lines of [`crate::plan::requirements::GROUPS`].
    pub(super) groups: Option<Vec<String>>,
    /// The scripts that have no result yet, in order.
    pub(super) pending: Vec<Rc<Script>>,
    /// The runs of `prisma generate`. They write among the packages, so each installation repeats them.
    pub(super) generators: Vec<Rc<Script>>,
    /// The commands that would delete files of the project, and do not run.
    pub(super) removals: Vec<(Origin, String)>,
    /// The lines that may leave out a part of a script's output.
    pub(super) omissions: Vec<(Origin, String)>,
    /// The manifests from which another tool installs, below the root.
    pub(super) manifests: Files,
    /// The files of the directory that `pip install .` installs, likewise.
    pub(super) package: Files,
    /// A Rust or Go project's directory in the context, and its build target.
    pub(super) program: Option<(PathBuf, String)>,
    pub(super) go_builds: Vec<super::go::Build>,
    pub(super) copies: Copies,
    /// Instructions and commands, with their lines.
    pub(super) without_effect: BTreeSet<(usize, String)>,
}

/// A run of a script of package.json, or of a command that uses the project's packages.
pub(crate) struct Script {
    /// The line of its instruction, and the command's position there.
    pub(crate) id: (usize, usize),
    pub(crate) name: String,
    pub(crate) arguments: Vec<String>,
    /// The `arguments` are a whole command.
    pub(crate) is_command: bool,
    pub(crate) directory: PathBuf,
    pub(crate) files: Files,
    /// What replaces its package.json for the installation.
    pub(crate) named: Files,
    pub(crate) variables: Variables,
    pub(crate) origin: Origin,
}

/// A place for the files of a script that has not run yet. A plan looks for the project there too.
#[derive(Clone)]
pub(crate) struct Output {
    pub(crate) script: Rc<Script>,
    /// Relative to the script's directory.
    pub(crate) from: PathBuf,
    pub(crate) to: PathBuf,
}

impl Output {
    /// A directory next to the script's, which nothing else can have written.
    pub(super) fn beside(&self, from: &Path, to: &Path) -> Option<Self> {
        let parent = self.script.directory.parent().filter(|it| it.parent().is_some())?;
        let rest = from.strip_prefix(parent).ok()?.to_str()?;
        (!rest.contains(['*', '.']) && !rest.contains("node_modules")).then(|| Self {
            from: Path::new("..").join(rest),
            to: to.to_owned(),
            ..self.clone()
        })
    }

    /// Where the script writes the file that ends up at `path`.
    pub(super) fn source_of(&self, path: &Path) -> Option<PathBuf> {
        Some(self.script.directory.join(&self.from).join(path.strip_prefix(&self.to).ok()?))
    }

    /// The part of it that `COPY from to` takes.
    pub(super) fn copied(&self, from: &Path, to: &Path) -> Option<Self> {
        let from = from.ancestors().find(|it| !it.to_string_lossy().contains('*'))?;
        let (from, to) = match from.strip_prefix(&self.to) {
            Ok(rest) => (self.from.join(rest), to.to_owned()),
            Err(_) => (self.from.clone(), to.join(self.to.strip_prefix(from).ok()?)),
        };
        let script = self.script.clone();
        (!from.starts_with("node_modules")).then(|| Self { script, from: normalized(&from), to })
    }
}

pub(super) struct Run<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) stage: &'a mut Stage,
    /// What `--mount` shows of the context and of other stages.
    pub(super) mounted: Files,
    pub(super) installs: &'a mut Installs,
    results: &'a Results,
    id: (usize, usize),
    /// The parts of the last command that Skep's own step lacks, each as a sentence.
    pub(super) lost: Vec<String>,
}

pub(super) fn follow(
    (context, results): (&Context<'_>, &Results),
    stage: &mut Stage,
    instruction: &Instruction,
    mounted: Files,
    installs: &mut Installs,
    report: &mut Report,
) -> Result<()> {
    let (words, line) = (stage.command_of(instruction), instruction.line);
    let (origin, text) = (context.origin(line), words.join(" "));
    let script = words.last().filter(|_| instruction.is_shell_form);
    if let Some((path, content)) = script.and_then(|it| written::file(it, &stage.variables()))
        && let path = files::absolute(&stage.directory, &path)
        && privacy::is_setting(&path)
    {
        report.choose("followed", format!("the text of {}", path.display()), &origin);
        stage.files.insert(path, Source::Text(content));
        return Ok(());
    }
    let Reading { commands, obstacle, .. } = read(context, stage, &words, &origin, report)?;
    // A part of the line that is not followed, and may matter to a web server.
    let mut unseen = obstacle.map(|_| "this `RUN`".to_owned());
    stage.has_run = true;
    let mut run = Run { context, stage, mounted, installs, results, id: (line, 0), lost: vec![] };
    // A command that does not run may be the condition of those that are chained to it.
    let mut is_guarded = false;
    for command in &commands {
        let Command { step, origin, usage, is_certain, .. } = command;
        let (program, words) = (step.program(), step.texts());
        is_guarded &= step.is_chained;
        run.id.1 += 1;
        let is_known = *is_certain && !is_guarded && step.words.iter().all(|it| !it.is_expanded);
        if is_among(SYSTEM, program) || step.activates() {
            let is_system = |it: &&str| SYSTEM_PATHS.split(' ').any(|part| it.contains(part));
            let mut plain = words.iter().skip(1).filter(|it| !is_among("-R -v -f", it));
            let hides = program == "chmod" && plain.next().is_some_and(|it| written::hides(it));
            if hides && plain.any(|it| it.contains("www") || !is_system(it)) {
                unseen = Some("`chmod`".to_owned());
            }
            run.installs.without_effect.insert((line, format!("RUN {program}")));
        } else if is_known && (run.follows_binary(command) || run.command(command).is_some()) {
            report.choose("followed", step.shown(), origin);
            run.lost
                .drain(..)
                .for_each(|it| report.skip(origin, &it, &text, warnings::LOST_OPTION));
        } else {
            run.lost.clear();
            is_guarded |= *usage == Usage::Chained && !follow::is_routine(step);
            let fact = format!("`{}` does not run", step.shown());
            let is_removal = program == "rm" || step.has("rm") || step.has("-delete");
            match is_removal && !skipped::only_cleans(run.stage, command) {
                true => run.installs.removals.push((origin.clone(), fact)),
                false if words == ["nginx", "-t"] => {}
                false => {
                    unseen = Some(format!("`{}`", step.shown()));
                    let is_harmless = is_removal || skipped::is_harmless(run.stage, command);
                    report.skip(origin, &fact, &text, effect(run.stage, &text, is_harmless));
                }
            }
        }
    }
    let unseen = unseen.map(|it| format!("{it} is not followed, and may change what is served"));
    run.stage.unfollowed.extend(unseen.map(|it| Finding::new(origin, it, text)));
    Ok(())
}

/// Of a skipped part of the `RUN` with this `text`. For a web server's stage, [`privacy`] judges all of them.
fn effect(stage: &Stage, text: &str, is_harmless: bool) -> Effect {
    let is_site = matches!(stage.base, Some(Base::Site(_)));
    match is_site || (is_harmless && !skipped::redirects_into_app(stage, text)) {
        true => warnings::NO_FILES,
        false => warnings::UNCHANGED,
    }
}

fn read(
    context: &Context<'_>,
    stage: &Stage,
    words: &[String],
    origin: &Origin,
    report: &mut Report,
) -> Result<Reading> {
    let has = |kind: &str, path: &Path, earlier: &[Command]| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_own = path.starts_with(&stage.directory) && stage.directory.parent().is_some();
        // Any other missing file may come from the base image, or from a command that does not run.
        let is_source =
            ["lock", ".env", PACKAGE, "requirements", ".sh"].iter().any(|it| name.contains(it));
        match files::is_file(&stage.files, path) {
            _ if earlier.iter().any(|it| is_among(CHANGING, it.step.program())) => None,
            true => Some(kind != "-d"),
            false if files::is_directory(&stage.files, path) => Some(kind != "-f"),
            false => {
                (is_source || (is_own && !stage.has_run && earlier.is_empty())).then_some(false)
            }
        }
    };
    let world = World {
        directory: &stage.directory,
        environment: Some(&stage.variables()),
        scripts: &|path| context.text(&stage.files, path),
        package: None,
        members: None,
        build: Some(&has),
        has_bash: stage.has_bash(),
    };
    let reading = follow::read(words, origin, world)?;
    // Any command after it is named by itself.
    let is_last = reading.obstacle.is_some() && reading.commands.iter().all(|it| it.is_certain);
    if let Some((origin, subject)) = reading.doubt.as_ref().filter(|_| is_last) {
        let (fact, text) = (format!("{subject} in `RUN` is not followed"), words.join(" "));
        report.skip(origin, &fact, &text, effect(stage, &text, !skipped::has_code(stage)));
    }
    Ok(reading)
}

impl Run<'_> {
    /// `None` if Skep has no such step.
    fn command(&mut self, command: &Command) -> Option<()> {
        let (mut words, directory) = (command.step.texts(), &command.directory);
        words[0] =
            command.step.program().trim_end_matches(|it: char| it.is_ascii_digit() || it == '.');
        let words = match words.as_slice() {
            ["python", "-m", rest @ ..] => rest,
            ["uv", "pip", ..] => &words[1..],
            all => all,
        };
        let plain = Vec::from_iter(words.iter().copied().filter(|word| !word.starts_with('-')));
        let path = |name: &str| files::absolute(directory, name);
        // The shell would replace these.
        let is_literal = !plain.iter().any(|it| it.contains('{') || it.starts_with('~'));
        if words.contains(&"config") && words.concat().contains("://") {
            self.lose(&["config"], |_| true);
        }
        match plain[..] {
            _ if words.contains(&"collectstatic")
                || translations::are_compiled_by(&command.step) => {}
            ["mkdir" | "touch" | "cp" | "mv", ..] if !is_literal => return None,
            ["mkdir", ..] if !words.contains(&"-m") && !plain.concat().contains('*') => {
                self.stage.files.extend(plain[1..].iter().map(|it| (path(it), Source::Directory)))
            }
            ["touch", ..] if plain.len() == words.len() => {
                for name in &plain[1..] {
                    self.stage.files.entry(path(name)).or_insert(Source::Text(String::new()));
                }
            }
            ["rm", ..] if !plain.concat().contains('{') => {
                let is_recursive = letters(words, "rRfv")?.contains(['r', 'R']);
                plain[1..].iter().for_each(|name| self.remove(&path(name), is_recursive));
            }
            [program @ ("cp" | "mv"), ref sources @ .., to] if !sources.is_empty() => {
                let keeps = letters(words, "rRafpvn")?.contains('n');
                sources
                    .iter()
                    .try_for_each(|from| self.copy(directory, from, to, program == "mv", keeps))?;
            }
            // The text that the context reads has Unix's line ends.
            ["dos2unix", ref names @ ..]
            | ["sed", "s/\\r$//" | "s/\\r$//g" | "s/\\r//" | "s/\\r//g", ref names @ ..] => {
                let matching = |name: &&str| files::matching(&self.stage.files, &path(name), true);
                for file in Vec::from_iter(names.iter().flat_map(matching)) {
                    let text = self.context.text(&self.stage.files, &file)?.1;
                    self.stage.files.insert(file, Source::Text(text));
                }
            }
            ["pip", "install" | "wheel" | "sync", ..] => self.pip(directory, &words[1..])?,
            [
                "poetry" | "pipenv" | "uv" | "pdm",
                "install" | "sync" | "export" | "requirements",
                ..,
            ] => self.python_manager(directory, words),
            ["python", "setup.py", "install" | "develop"] => self.take_manifests(directory),
            ["node" | "python" | "pip"]
                if words.iter().any(|it| is_among("-v -V --version", it)) => {}
            ["venv", ..] | ["uv" | "poetry" | "pip", "venv" | "config" | "cache", ..] => {}
            ["npm" | "yarn" | "pnpm" | "bun", ..] => self.package_manager(command, words)?,
            ["prisma" | "prisma@", "generate", ..] => self.generate(command)?,
            ["turbo" | "turbo@" | "nx" | "lerna", ..] => self.in_workspace(command, &plain)?,
            ["tsc" | "webpack" | "babel", ..] | ["ng" | "vite" | "nest" | "next", "build", ..] => {
                let rest = self.beyond_build_script(directory, words);
                self.script(command, directory, "build", rest)?;
            }
            ["go", "mod" | "get", ..] | ["cargo", "clean" | "fetch" | "init" | "new", ..] => {}
            ["go" | "cargo", "build" | "install" | "chef", ..] => self.compile(command, words)?,
            _ => return None,
        }
        Some(())
    }

    pub(super) fn lose(&mut self, words: &[&str], is_lost: impl Fn(&str) -> bool) {
        let names =
            launch::option_names(words.iter().copied()).into_iter().filter(|it| is_lost(it));
        self.lost.extend(names.map(|it| format!("`{it}` and its values do not reach the build")));
    }

    fn remove(&mut self, pattern: &Path, is_recursive: bool) {
        let Stage { files, outputs, .. } = &mut *self.stage;
        if outputs.iter().any(|it| pattern.starts_with(&it.to))
            && !pattern.ends_with("node_modules")
        {
            let text = format!("{} is not removed", pattern.display());
            self.installs.omissions.push((self.context.origin(self.id.0), text));
        }
        let all = files::matching(files, pattern, true);
        let parents = Vec::from_iter(
            all.iter().filter_map(|it| Some((it.parent()?.to_owned(), Source::Directory))),
        );
        files.retain(|path, source| match is_recursive {
            true => !path.ancestors().any(|it| all.contains(it)),
            false => *source == Source::Directory || !all.contains(path),
        });
        files.extend(parents);
        outputs.retain(|it| !(is_recursive && it.to.starts_with(pattern)));
    }

    /// `None` if nothing has that name.
    pub(super) fn copy(
        &mut self,
        directory: &Path,
        from: &str,
        to: &str,
        moves: bool,
        keeps: bool,
    ) -> Option<()> {
        let (pattern, place) = (files::absolute(directory, from), files::absolute(directory, to));
        let all = files::matching(&self.stage.files, &pattern, true);
        // A directory takes a new name in spite of a slash. Outside its own, a stage has unknown ones.
        let is_new = all.len() == 1
            && !all.iter().any(|it| files::is_file(&self.stage.files, it))
            && self.stage.directory.parent().is_some()
            && place.starts_with(&self.stage.directory);
        let is_into =
            (to.ends_with('/') && !is_new) || files::is_directory(&self.stage.files, &place);
        let target = |path: &Path| match path.file_name() {
            Some(name) if is_into && from != "." && !from.ends_with("/.") && name != "*" => {
                place.join(name)
            }
            _ => place.clone(),
        };
        let mut copied = Files::from_iter(
            all.iter().flat_map(|it| files::moved(&self.stage.files, it, &target(it))),
        );
        let outputs =
            self.stage.outputs.iter().filter(|_| !files::is_file(&self.stage.files, &pattern));
        let outputs =
            Vec::from_iter(outputs.filter_map(|it| it.copied(&pattern, &target(&pattern))));
        (!all.is_empty() || !outputs.is_empty() || pattern.ends_with("node_modules"))
            .then_some(())?;
        let count = copied.len();
        copied.retain(|path, _| !(keeps && files::is_file(&self.stage.files, path)));
        if moves && copied.len() == count {
            self.remove(&pattern, true);
        }
        self.stage.files.extend(copied);
        self.stage.outputs.extend(outputs);
        Some(())
    }

    /// The arguments that make the script `build` end with this command.
    fn beyond_build_script<'a>(&mut self, directory: &Path, words: &'a [&'a str]) -> &'a [&'a str] {
        let package = self.context.package(&self.stage.files, directory);
        let last = package["scripts"]["build"].as_str().and_then(|it| it.rsplit("&&").next());
        let own = Vec::from_iter(last.unwrap_or_default().split_whitespace());
        let is_start = !own.is_empty() && words.get(..own.len()).is_some_and(|it| *it == own[..]);
        self.lose(words, |it| !is_start && it.starts_with('-'));
        &words[if is_start { own.len() } else { words.len() }..]
    }

    /// Without a `name`, it is the command as it is written.
    pub(super) fn script(
        &mut self,
        command: &Command,
        directory: &Path,
        name: &str,
        arguments: &[&str],
    ) -> Option<()> {
        let script = self.described(command, directory, name, arguments)?;
        if let Some(files) = self.results.get(&self.id) {
            self.stage.files.clone_from(files);
        } else {
            self.installs.pending.push(script.clone());
            self.stage.outputs.push(Output { script, from: PathBuf::new(), to: directory.into() });
        }
        Some(())
    }

    pub(super) fn generate(&mut self, command: &Command) -> Option<()> {
        let script = self.described(command, &command.directory, "", &command.step.texts());
        self.installs.generators.push(script.filter(|_| self.stage.base == Some(Base::Node))?);
        Some(())
    }

    fn described(&self, it: &Command, at: &Path, name: &str, words: &[&str]) -> Option<Rc<Script>> {
        self.stage.files.get(&at.join(PACKAGE))?;
        let mut variables = self.stage.variables();
        // The bundlers of that time use a hash function that Node.js 17 has turned off.
        let version =
            self.stage.image.strip_prefix("node:").and_then(|it| it.split(['.', '-']).next());
        if version.and_then(|it| it.parse::<u32>().ok()).is_some_and(|it| it < 17) {
            let options = variables.entry("NODE_OPTIONS".to_owned()).or_default();
            options.push_str(" --openssl-legacy-provider");
        }
        variables.extend(it.step.split_variables().0);
        let shown = Vec::from_iter(words.iter().filter_map(|it| it.split('=').next()));
        Some(Rc::new(Script {
            id: self.id,
            name: if name.is_empty() { shown.join(" ") } else { name.to_owned() },
            arguments: words.iter().map(|it| (*it).to_owned()).collect(),
            is_command: name.is_empty(),
            directory: at.to_owned(),
            files: self.stage.files.clone(),
            named: packages::with_named(self.context, &self.stage.files, at),
            variables,
            origin: it.origin.clone(),
        }))
    }

    fn compile(&mut self, command: &Command, words: &[&str]) -> Option<()> {
        let directory = command.directory.as_path();
        // cargo-chef only fills Docker's cache. Later stages copy its list of dependencies.
        if words.contains(&"cargo-chef") {
            return Some(());
        } else if words[1] == "chef" {
            self.stage.files.insert(directory.join("recipe.json"), Source::Text(String::new()));
            return Some(());
        }
        let manifest = if words[0] == "go" { "go.mod" } else { "Cargo.toml" };
        let (top, source) = directory.ancestors().find_map(|top| {
            let path = top.join(manifest);
            Some((top, self.mounted.get(&path).or(self.stage.files.get(&path))?))
        })?;
        let Source::File(source) = source else { return None };
        let target = match words {
            ["cargo", "install", ..] if option(words, "--path").is_none() => return None,
            ["go", "install", .., tool] if tool.contains('@') => return None,
            ["cargo", ..] => option(words, "--bin -p --package").unwrap_or_default().to_owned(),
            [.., before, last] => {
                let is_package = !is_among("-o -ldflags -tags", before)
                    && !last.starts_with('-')
                    && last.contains(['.', '/']);
                let mut package = files::absolute(directory, if is_package { last } else { "." });
                if is_package && (last.ends_with(".go") || last.ends_with("...")) {
                    package.pop();
                }
                package.strip_prefix(top).ok()?.display().to_string()
            }
            _ => return None,
        };
        if words[0] == "go" {
            let inherited = |name: &str| self.stage.variables().remove(name);
            let build = super::go::Build::of(command, (top, target.clone()), inherited);
            self.installs.go_builds.push(build);
        }
        self.installs.program = Some((source.with_file_name(""), target));
        let lost = "--features -F --all-features --no-default-features";
        self.lose(words, |it| is_among(lost, it));
        Some(())
    }
}

/// The letters of a utility's options. `None` if one is not among those that are `known`.
fn letters(words: &[&str], known: &str) -> Option<String> {
    let options = words.iter().filter_map(|word| match *word {
        "--recursive" => Some("r"),
        "--force" | "--" => Some("f"),
        _ => word.strip_prefix('-'),
    });
    Some(String::from_iter(options)).filter(|all| all.chars().all(|it| known.contains(it)))
}
