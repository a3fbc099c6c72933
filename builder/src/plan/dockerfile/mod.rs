//! Reads a Dockerfile as settings.
//!
//! `stage` works out which files each stage has, and where. This module finds the project among them.
//! The build runs each script in a directory with its stage's files, and reads the Dockerfile again with
//! the results, so that later instructions apply to them. It builds the last stage like any other
//! project, with the entry point that `start` finds in the command.

pub(crate) mod assumed;
mod binaries;
pub(crate) mod choice;
pub(crate) mod files;
pub(crate) mod go;
mod member;
mod native;
mod packages;
pub(crate) mod prebuilt;
mod privacy;
mod pyproject;
mod run;
mod site;
mod skipped;
mod stage;
pub(crate) mod start;
mod supervisor;
mod written;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use serde_json::{Value, json};
use skep_api::{CollectMap, KnownServer, map_of};

use self::files::{Context, Files, Source};
pub(crate) use self::privacy::check_fallback;
use self::run::Installs;
pub(crate) use self::run::{Output, Results, Script};
pub(crate) use self::stage::Base;
use self::stage::Stage;
use self::start::Invocation;
use super::follow::is_among;
use super::hosts::PathRules;
use super::requirements::{GROUPS, LOCKS, OF_DOCKERFILE};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::formats::dockerfile::Instruction;
use crate::formats::names;
use crate::formats::package::PACKAGE;
use crate::formats::proxy::is_listed;
use crate::formats::script::Variables;

/// Where a project is unless a Dockerfile says otherwise.
pub(crate) const HOME: &str = "/app";
/// The build argument with the `SOURCE:TARGET` of each mount that the image replaces, between commas.
pub(crate) const MOUNTS_ARGUMENT: &str = skep_api::variables::SKEP_COPY;
/// A task has its own directories at these paths.
const RESERVED: [&str; 7] = ["/deps", "/dev", "/proc", "/run", "/tmp", "/var/tmp", "/node_modules"];
/// These describe the container's own tools, and would mislead those of this machine.
const TOOL_VARIABLES: &str = "PATH HOME USER SHELL TMPDIR NODE_ENV NODE_PATH LD_* NPM_* YARN_* PNPM_* \
    COREPACK_* XDG_* PIP_* UV_* POETRY_* PYTHONHOME VIRTUAL_ENV";

const SERVER_HINT: &str = "run it outside Skep, and give the service `x-skep.external`";
const PROXY_HINT: &str = "remove the service, and give those behind it `ports` or `x-skep.routes`";

/// An image as a Dockerfile describes it.
#[derive(Default)]
pub(crate) struct Layout {
    pub(crate) base: Base,
    /// The directory of the project or site among the `files`.
    pub(crate) root: PathBuf,
    /// That directory in a task.
    pub(crate) home: String,
    pub(crate) files: Files,
    /// A Node.js app's own build script.
    pub(crate) script: Option<Rc<Script>>,
    /// The app's directory in that script's stage.
    pub(crate) source: Option<PathBuf>,
    pub(crate) generators: Vec<Rc<Script>>,
    /// What other scripts contribute, such as a front end.
    pub(crate) outputs: Vec<Output>,
    /// The build target, and in the context a Rust or Go project's directory, or a finished `.wasm` file.
    pub(crate) target: (PathBuf, String),
    pub(crate) origin: Origin,
    /// A site's built files must pass these.
    pub(crate) path_rules: PathRules,
    /// The scripts that have to run, in order.
    pub(crate) pending: Vec<Rc<Script>>,
    go_builds: Vec<go::Build>,
    copies: binaries::Copies,
    /// The files that Skep adds to the stage's.
    added: Files,
    stage: Stage,
}

/// The variables that a build's tools get.
pub(crate) fn for_tools(variables: &Variables) -> BTreeMap<String, Option<String>> {
    let kept =
        variables.iter().filter(|(name, _)| !is_listed(TOOL_VARIABLES, &name.to_uppercase()));
    kept.map(|(name, value)| (name.clone(), Some(value.clone()))).collect_map()
}

impl Layout {
    pub(crate) fn of(
        context: &Context<'_>,
        (instructions, target): (&[Instruction], &str),
        service: Option<&Invocation>,
        report: &mut Report,
    ) -> Result<Self> {
        let (stage, installs) =
            stage::read(context, instructions, target, &Results::new(), report)?;
        let origin = context.origin(stage.line);
        let module = prebuilt::module(context, &stage, service)?.map(|it| (it, String::new()));
        let Some(base) = module.as_ref().map(|_| Base::Compiled).or(stage.base) else {
            let image = &stage.image;
            let error = Error::new(format!(
                "{origin}: {image} is not an image of Node.js, Python, Rust, Go or nginx"
            ));
            // Without any file of the project, it is another program's image.
            let is_server = KnownServer::resembles_server(image)
                || stage.files.values().all(|it| it.path().is_none());
            return Err(if is_server { error.hint(SERVER_HINT) } else { error });
        };
        report.choose("replaced by Skep's build", &stage.image, &origin);
        let idle = installs.without_effect.iter().map(|(line, it)| format!("`{it}` (line {line})"));
        if let Some(idle) = idle.reduce(|all, it| format!("{all}, {it}")) {
            report.note(warnings::idle_lines(context.name, idle));
        }
        for (origin, text) in &installs.removals {
            report.unknown(origin, text, warnings::UNDELETED);
        }
        let (files, outputs, root) =
            (stage.files.clone(), stage.outputs.clone(), stage.directory.clone());
        let mut layout = Self { files, outputs, root, origin, stage, ..Self::plain(base) };
        let copied = layout.files.clone();
        match base {
            Base::Site(_) => {
                layout.find_site(context, &service.cloned().unwrap_or_default(), report)?
            }
            Base::Compiled => {
                layout.add_mounts(context, report);
                let unbuilt = || Some((go::module(&layout)?.1, String::new()));
                layout.target = module.or(installs.program).or_else(unbuilt).unwrap_or_default();
                (layout.go_builds, layout.copies) = (installs.go_builds, installs.copies);
                // Go takes its working directory from there.
                let directory = layout.root.display().to_string();
                layout.stage.environment.insert("PWD".to_owned(), directory);
                layout.root = files::absolute(&layout.root, service.map_or("", |it| &it.directory));
            }
            Base::Node | Base::Python => {
                layout.add_mounts(context, report);
                layout.add_mounted_code(context, report);
                layout.find_app(context, &service.cloned().unwrap_or_default(), report)?;
                if base == Base::Python {
                    layout.add_requirements(context, &installs, report);
                }
            }
        }
        layout.added.clone_from(&layout.files);
        layout.added.retain(|path, source| copied.get(path) != Some(&*source));
        if base == Base::Node {
            layout.take_script(context);
            let named = packages::with_named(context, &layout.files, &layout.root);
            layout.added.extend(named.clone());
            layout.files.extend(named);
        }
        if base == Base::Python && layout.files.keys().any(|it| it.ends_with(packages::INSTALLED)) {
            let text = "a Python image gets no packages from npm";
            report.unknown(&layout.origin, text, warnings::NO_MODULES);
        }
        (layout.pending, layout.generators) = (installs.pending, installs.generators);
        Ok(layout)
    }

    /// The last stage's files and the scripts that remain, once some have these `results`.
    pub(crate) fn with_results(
        &self,
        context: &Context<'_>,
        (instructions, target): (&[Instruction], &str),
        results: &Results,
        report: &mut Report,
    ) -> Result<(Files, Vec<Rc<Script>>)> {
        let (mut stage, installs) = stage::read(context, instructions, target, results, report)?;
        stage.files.extend(self.added.clone());
        if let Base::Site(_) = self.base {
            stage.files.remove(&self.root.join(PACKAGE));
        }
        Ok((stage.files, installs.pending))
    }

    /// The `files` of the last stage, and those that the app's own script needs in the same directory.
    pub(crate) fn with_sources(&self, mut files: Files, script: &Script) -> Files {
        let source = self.source.as_ref().unwrap_or(&script.directory);
        files.extend(match *source == self.root {
            true => script.files.clone(),
            false => files::moved(&script.files, source, &self.root),
        });
        files.extend(files::moved(&script.named, source, &self.root));
        files
    }

    fn plain(base: Base) -> Self {
        Self { base, root: HOME.into(), home: HOME.into(), ..Self::default() }
    }

    /// Copies what the mounts of the source would have shown, since a Dockerfile may rely on them.
    fn add_mounts(&mut self, context: &Context<'_>, report: &mut Report) {
        let (root, origin) = (Path::new("/"), Origin::file(MOUNTS_ARGUMENT));
        for mount in context.arguments.get(MOUNTS_ARGUMENT).into_iter().flat_map(|it| it.split(','))
        {
            let Some((from, to)) = mount.split_once(":/") else {
                report.warn(&origin, warnings::invalid_copy(mount));
                continue;
            };
            let (from, to) = (files::absolute(root, from), files::absolute(root, to));
            let mut copied = files::moved(&context.files, &from, &to);
            // A mount shows it in spite of .dockerignore.
            let env_file = from.strip_prefix(root).unwrap_or(&from).join(".env");
            if (context.read)(&env_file).is_some() {
                copied.insert(to.join(".env"), Source::File(env_file));
            }
            match copied.is_empty() {
                true => report.warn(&origin, warnings::missing_copy(mount)),
                false => report.choose("copied", mount, &origin),
            }
            self.stage.files.extend(copied.clone());
            self.files.extend(copied);
        }
    }

    /// A Dockerfile for development copies only manifests, and leaves the code to a bind mount.
    fn add_mounted_code(&mut self, context: &Context<'_>, report: &mut Report) {
        let is_code = |path: &PathBuf| {
            let (name, end) =
                (path.to_string_lossy(), path.extension().unwrap_or_default().to_string_lossy());
            is_among("py js mjs cjs jsx ts tsx", &end) && !name.contains("config.")
        };
        if !self.outputs.is_empty() || self.files.keys().any(is_code) {
            return;
        }
        let manifests =
            [PACKAGE, "requirements.txt", "pyproject.toml"].map(|it| self.root.join(it));
        let from = match manifests.iter().find_map(|path| self.files.get(path)) {
            Some(Source::File(path)) => Path::new("/").join(path).with_file_name(""),
            _ => "/".into(),
        };
        report.warn(&self.origin, warnings::code_added(from.display(), self.root.display()));
        self.files.extend(files::moved(&context.files, &from, &self.root));
    }

    fn find_app(
        &mut self,
        context: &Context<'_>,
        service: &Invocation,
        report: &mut Report,
    ) -> Result<()> {
        let is_code = |path: &&PathBuf| match self.base {
            Base::Node => path.ends_with(PACKAGE) || path.extension().is_some_and(|it| it == "js"),
            _ => path.extension().is_some_and(|it| it == "py"),
        };
        let built =
            self.outputs.iter().filter(|_| self.base == Base::Node).map(|it| it.to.as_path());
        let code = Vec::from_iter(
            self.files.keys().filter(is_code).filter_map(|it| it.parent()).chain(built),
        );
        let directory = self.stage.directory.as_path();
        let has = |place: &Path, name: &str| self.files.contains_key(&place.join(name));
        let manifest = directory.ancestors().find(|place| match self.base {
            Base::Node => has(place, PACKAGE),
            _ => {
                place.parent().is_some()
                    && (has(place, "pyproject.toml") || has(place, "requirements.txt"))
            }
        });
        // The command then begins with `cd`.
        let inner =
            Vec::from_iter(files::projects(&self.files).filter(|it| it.starts_with(directory)));
        let is_only = self.base == Base::Node && inner.len() == 1 && !code.contains(&directory);
        let manifest = manifest.or_else(|| is_only.then(|| inner[0]));
        let has_code = |place: &&Path| code.iter().any(|it| it.starts_with(place));
        let own = manifest
            .filter(has_code)
            .or(Some(directory).filter(|it| it.parent().is_some() && has_code(it)));
        let Some(root) =
            own.or_else(|| code.iter().copied().min_by_key(|it| it.components().count()))
        else {
            return Err(Error::new(format!(
                "{}: the stage copies no code of the project",
                self.origin
            )));
        };
        self.root = root.to_owned();
        if self.base == Base::Node {
            self.enter_member(context, service, report);
        }
        if self.root.parent().is_none() || RESERVED.iter().any(|it| self.root.starts_with(it)) {
            report.warn(&self.origin, warnings::reserved_directory(self.root.display(), HOME));
        } else {
            self.home = self.root.display().to_string();
        }
        report.choose("directory", &self.home, &self.origin);
        Ok(())
    }

    fn add_requirements(
        &mut self,
        context: &Context<'_>,
        installs: &Installs,
        report: &mut Report,
    ) {
        let has_package = ["pyproject.toml", "setup.py"]
            .iter()
            .any(|it| self.files.contains_key(&self.root.join(it)));
        let mut wanted = if has_package { Files::new() } else { installs.package.clone() };
        wanted.extend(installs.manifests.clone());
        for (path, source) in files::moved(&wanted, Path::new("/"), &self.root) {
            self.files.entry(path).or_insert(source);
        }
        if let Some(groups) = &installs.groups {
            self.files.insert(self.root.join(GROUPS), Source::Text(groups.join("\n")));
        }
        let usual =
            context.text(&self.files, &self.root.join("requirements.txt")).unwrap_or_default().1;
        if installs.requirements.iter().all(|line| usual.lines().any(|it| it == line)) {
            return;
        }
        let has = |name: &&str| installs.manifests.contains_key(&Path::new("/").join(name));
        let own = context
            .text(&installs.package, Path::new("/pyproject.toml"))
            .filter(|(_, text)| !text.contains("[tool.uv") && !LOCKS.iter().any(has))
            .and_then(|it| pyproject::requirements(&it.1, vec![pyproject::DEPENDENCIES.into()]));
        if own.is_some() || installs.manifests.is_empty() {
            let lines = [own.unwrap_or_default(), installs.requirements.clone()].concat();
            self.files.insert(self.root.join(OF_DOCKERFILE), Source::Text(lines.join("\n")));
        } else {
            let text =
                "only the project's manifest is installed, and not the packages of `pip install`";
            report.unknown(&self.origin, text, warnings::NO_PACKAGES);
        }
    }

    /// A mount that only makes sense if the project is at [`HOME`], which it would leave.
    pub(crate) fn stranded<'a>(&self, service: &'a Invocation) -> Option<&'a String> {
        let is_unused =
            self.home != HOME && files::below(&self.files, Path::new(HOME)).next().is_none();
        service
            .mounts
            .iter()
            .find(|it| is_unused && it.starts_with("/app/") && !it.contains("node_modules"))
    }

    /// The minor version of the image's Python, if the interpreter's is newer.
    pub(crate) fn older_python(&self) -> Option<u8> {
        super::settings::older_python(&self.stage.image)
    }

    /// Those of the last stage's `files` that are beside the project.
    pub(crate) fn outside(&self, mut files: Files) -> Files {
        files.retain(|path, source| {
            let is_built = match self.base {
                Base::Compiled if source.path() == Some(&self.target.0) => true,
                Base::Compiled => path.extension().is_some_and(|it| it == "rs" || it == "go"),
                _ => path.starts_with(&self.root) || Path::new(&self.home).starts_with(path),
            };
            let is_private = path.iter().any(|name| names::is_private(&name.to_string_lossy()));
            !is_built && !is_private && !RESERVED.iter().any(|it| path.starts_with(it))
        });
        files
    }

    /// A development server would read a front end's public variables from its `service`.
    pub(crate) fn build_variables(&self, service: Option<&Invocation>) -> Variables {
        if let Some(script) = &self.script {
            return script.variables.clone();
        }
        let starts = ["NEXT_PUBLIC_", "REACT_APP_", "VITE_", "VUE_APP_"];
        let is_public = |name: &str| starts.iter().any(|it| name.starts_with(it));
        let own =
            service.into_iter().flat_map(|it| it.variables.clone()).filter(|it| is_public(&it.0));
        self.stage.variables().into_iter().chain(own).collect_map()
    }

    /// The `config` of a container's image. It has none of a service's own values.
    pub(crate) fn process(&self, start: &start::Start, service: Option<&Invocation>) -> Value {
        let launch = service.is_none().then_some(&start.launch);
        let variables = launch.map_or(&self.stage.environment, |launch| &launch.variables);
        let mut process = json!({
            "Env": Vec::from_iter(variables.iter().map(|(name, value)| format!("{name}={value}"))),
            "WorkingDir": self.home,
            "Healthcheck": self.stage.healthcheck,
            "Volumes": map_of(self.stage.volumes.iter().map(|path| (path, json!({})))),
        });
        if self.base == Base::Compiled {
            process["WorkingDir"] = json!(self.stage.directory.to_string_lossy());
            let all = launch.map_or(&[][..], |launch| launch.command.as_slice());
            // The arguments of `ENTRYPOINT` stay when a service replaces those of `CMD`.
            let fixed = self.stage.entrypoint.get(1..).filter(|it| all.starts_with(it));
            let (fixed, rest) = all.split_at(fixed.map_or(0, <[String]>::len));
            process["Entrypoint"] =
                ["app"].into_iter().chain(fixed.iter().map(String::as_str)).collect();
            process["Cmd"] = json!(launch.map(|_| rest));
        }
        process
    }
}
