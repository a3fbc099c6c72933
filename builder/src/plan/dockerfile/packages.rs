//! What the package managers in `RUN` install.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::files::{self, Context, Files, Source};
use super::pyproject;
use super::run::Run;
use super::stage::Base;
use crate::formats::names::NPM_LOCKS;
use crate::formats::package::PACKAGE;
use crate::plan::follow::{Command, is_among};
use crate::plan::launch::option;
use crate::plan::packages::SETTINGS;
use crate::plan::requirements::LOCKS;

/// Stands for the installed packages, so that `COPY`, `mv` and `rm` apply to them. It has a line
/// for each package that a command names, and [`DEVELOPMENT`].
pub(super) const INSTALLED: &str = "node_modules/.skep";
const DEVELOPMENT: &str = "--include=dev";
const PRODUCTION: &str =
    "--production --prod -P --omit=dev --only=production --only=prod --production=true";
/// Python packages that only install or check others.
const PYTHON_TOOLS: &str =
    "pip wheel setuptools poetry poetry-plugin-export pipenv uv pdm virtualenv flake8";
/// Skep does their work, or fetches them itself.
const NODE_TOOLS: &str = "npm pnpm yarn nodemon pm2 serve ts-node tsx typescript forever \
    turbo corepack knex sequelize-cli typeorm @angular/cli @nestjs/cli @vue/cli";
/// The options of Node's package managers with a value, which is not a package.
const NODE_OPTIONS: &str = "--prefix --cwd --dir -C --omit --only --include --registry --loglevel \
    --cache --cache-folder --store-dir --reporter --modules-folder --filter -F --workspace workspace";
/// These choose the packages of a workspace.
const FILTERS: &str =
    "--workspace --workspaces -w -ws --filter -F -r --recursive workspace workspaces";
/// pip's other options with a value, which is not a package.
const PIP_OPTIONS: &str = "-t --target --prefix --root --src -w --wheel-dir -f --find-links --timeout \
    --default-timeout --retries --trusted-host --proxy --cert --client-cert --cache-dir --log --report \
    --root-user-action --progress-bar --upgrade-strategy --exists-action --use-feature --use-deprecated \
    -C --config-settings --python --python-version --platform --implementation --abi --link-mode";
/// A script of package.json with one of these in its name writes files.
const BUILD_WORDS: &str = "build bundle compile dist export generate prod production tsc webpack";
/// Requirements files can include each other.
const INCLUDES_MAX: usize = 32;

fn installed<'a>(files: &'a Files, directory: &Path) -> impl Iterator<Item = &'a str> + use<'a> {
    match files.get(&directory.join(INSTALLED)) {
        Some(Source::Text(text)) => text.lines(),
        _ => "".lines(),
    }
}

pub(super) fn has_development(files: &Files, directory: &Path) -> bool {
    installed(files, directory).any(|it| it == DEVELOPMENT)
}

/// The project's package.json with the packages that commands have named, if there are any.
pub(super) fn with_named(context: &Context<'_>, files: &Files, directory: &Path) -> Files {
    let path = directory.join(PACKAGE);
    let text = context.text(files, &path).map_or("{}".to_owned(), |it| it.1);
    let Ok(before @ Value::Object(_)) = serde_json::from_str(&text) else { return Files::new() };
    let mut package = before.clone();
    for (name, range) in installed(files, directory).filter(|it| *it != DEVELOPMENT).map(split) {
        let listed = before["dependencies"].get(name).or(before["devDependencies"].get(name));
        let range = range.or(listed.and_then(Value::as_str)).unwrap_or("*");
        if package["dependencies"].is_null() || package["dependencies"].is_object() {
            package["dependencies"][name] = json!(range);
        }
        package.get_mut("devDependencies").and_then(Value::as_object_mut).map(|it| it.remove(name));
    }
    Files::from_iter((package != before).then(|| (path, Source::Text(package.to_string()))))
}

fn is_build(name: &str) -> bool {
    name.split([':', '-', '_']).any(|it| is_among(BUILD_WORDS, it))
        && !["prisma", "start", "migrat", "test"].iter().any(|it| name.contains(it))
}

/// `NAME@RANGE`.
fn split(word: &str) -> (&str, Option<&str>) {
    word.rsplit_once('@')
        .filter(|it| !it.0.is_empty())
        .map_or((word, None), |it| (it.0, Some(it.1)))
}

impl Run<'_> {
    pub(super) fn package_manager(&mut self, command: &Command, words: &[&str]) -> Option<()> {
        self.stage.base.get_or_insert(Base::Node);
        let elsewhere = option(words, "--prefix --cwd --dir -C");
        let directory = files::absolute(&command.directory, elsewhere.unwrap_or("."));
        // Skep installs after the mount has gone. Its other files must stay out of the image.
        // Of the settings with a token, only Bun's would not be left out by its name.
        let names = NPM_LOCKS.into_iter().chain(SETTINGS).chain([PACKAGE]);
        let paths = names.filter(|it| *it != "bunfig.toml").map(|it| directory.join(it));
        let manifests = paths.filter_map(|it| self.mounted.get_key_value(&it));
        self.stage.files.extend(manifests.map(|(path, source)| (path.clone(), source.clone())));
        // npm keeps the options before `--`. The others pass on all that follows the script's name.
        let end = words.iter().position(|it| *it == "--").or_else(|| {
            let at =
                words.iter().position(|it| it.starts_with("build") && Some(*it) != elsewhere)?;
            (words[0] != "npm").then_some(at + 1)
        });
        let (words, rest) = words.split_at(end.unwrap_or(words.len()));
        if option(words, "--modules-folder").is_some_and(|it| !it.contains("node_modules")) {
            return self.script(command, &command.directory, "", &command.step.texts());
        }
        self.lose(words, |it| is_among("--registry --modules-folder", it));
        let is_global = words.iter().any(|it| is_among("-g --global global", it));
        let is_tool = |it: &&str| is_among(NODE_TOOLS, split(it).0);
        let is_listed = |it: &&str| !it.contains(':') && it.contains('/') == it.starts_with('@');
        let plain = words.windows(2).filter(|it| !is_among(NODE_OPTIONS, it[0])).map(|it| it[1]);
        let plain = plain.filter(|it| !it.starts_with('-') && it.parse::<u64>().is_err());
        let plain = Vec::from_iter(
            plain.filter(|it| words[0] != "npm" || Some(*it) != option(words, "-w")),
        );
        match plain[..] {
            ["cache" | "fetch" | "config" | "set", ..] => {}
            [] if words.iter().any(|it| is_among("-v --version", it)) => {}
            [] | ["ci" | "clean-install" | "prune", ..] | ["workspaces", "focus", ..] => {
                self.install(command, &directory, words, &[])
            }
            ["install" | "i" | "add", ref names @ ..]
                if !is_global && names.iter().all(is_listed) =>
            {
                let names = names.iter().copied().filter(|it| !is_tool(it));
                let names = Vec::from_iter(names);
                self.install(command, &directory, words, &names);
            }
            ["install" | "i" | "add", ref tools @ ..] | ["global", "add", ref tools @ ..]
                if tools.iter().all(is_tool) => {}
            [.., "prisma", "generate"] | ["prisma", "generate", ..] => self.generate(command)?,
            [.., name] if self.only_generates(name) => self.generate(command)?,
            // pnpm copies a member there, with its packages.
            ["deploy", to] if words[0] == "pnpm" => {
                let filter = option(words, "--filter -F")?;
                let from = self.context.member(&self.stage.files, &directory, filter)?;
                self.copy(&directory, &format!("{}/.", from.display()), to, false, false)?;
            }
            ["turbo" | "nx" | "lerna", ..] | ["dlx", "turbo", ..] => {
                self.in_workspace(command, &plain)?
            }
            _ if words.iter().any(|it| is_among(FILTERS, it.split('=').next().unwrap_or(it))) => {
                self.in_workspace(command, &plain)?
            }
            ["run" | "run-script", name] | [name] if is_build(name) => {
                self.script(command, &directory, name, rest.strip_prefix(&["--"]).unwrap_or(rest))?;
            }
            _ => return None,
        }
        Some(())
    }

    /// Whether a script of that name, in any member of a workspace, is Prisma's generator alone.
    fn only_generates(&self, name: &str) -> bool {
        files::projects(&self.stage.files).filter(|_| !name.contains("build")).any(|it| {
            let package = self.context.package(&self.stage.files, it);
            let text = package["scripts"][name].as_str().unwrap_or_default();
            text.contains("prisma generate") && !text.contains(['&', ';'])
        })
    }

    /// A command that chooses among a workspace's members itself. `plain` lacks its options.
    pub(super) fn in_workspace(&mut self, command: &Command, plain: &[&str]) -> Option<()> {
        let (top, words) = (&command.directory, command.step.texts());
        if plain.windows(2).any(|it| it[0].starts_with("turbo") && it[1] == "prune") {
            // The whole workspace stands for the part that Turborepo would copy.
            let out = files::absolute(top, option(&words, "--out-dir").unwrap_or("out"));
            let all =
                ["", "json", "full"].map(|it| files::moved(&self.stage.files, top, &out.join(it)));
            self.stage.files.extend(all.into_iter().flatten());
            return Some(());
        }
        let targets = option(&words, "--target --targets");
        plain.iter().copied().chain(targets).any(is_build).then_some(())?;
        self.script(command, top, "", &words)
    }

    fn install(&mut self, command: &Command, directory: &Path, words: &[&str], names: &[&str]) {
        let mut variables = self.stage.variables();
        variables.extend(command.step.split_variables().0);
        let is_production = words.iter().any(|it| is_among(PRODUCTION, it))
            || option(words, "--omit") == Some("dev")
            || variables.get("NODE_ENV").is_some_and(|it| it == "production");
        let is_forced = words.iter().any(|it| is_among("--include=dev --production=false", it));
        let earlier = installed(&self.stage.files, directory).filter(|it| *it != DEVELOPMENT);
        let all = earlier
            .chain(names.iter().copied())
            .chain((!is_production || is_forced).then_some(DEVELOPMENT));
        let text = Vec::from_iter(all).join("\n");
        self.stage.files.insert(directory.join(INSTALLED), Source::Text(text));
    }

    pub(super) fn pip(&mut self, directory: &Path, words: &[&str]) -> Option<()> {
        if !matches!(self.stage.base, Some(Base::Node | Base::Compiled)) {
            self.stage.base = Some(Base::Python);
        }
        let is_sync = words.contains(&"sync");
        self.lose(words, |it| it == "--pre");
        let mut words = words.iter().copied().filter(|it| !is_among("install wheel sync", it));
        while let Some(word) = words.next() {
            let name = word.split(['=', '<', '>', '~', '[']).next().unwrap_or(word);
            let mut value = || word.split_once('=').map(|it| it.1).or_else(|| words.next());
            let letters = word.strip_prefix('-').map(|it| it.trim_start_matches(['U', 'q', 'v']));
            let attached = letters.and_then(|it| it.strip_prefix('r'));
            match name {
                _ if name == "--requirement" || attached.is_some() => {
                    let file = attached.filter(|it| !it.is_empty()).or_else(value)?;
                    // Another tool may have written it from a manifest.
                    let included = self.include(files::absolute(directory, file));
                    included.or((!self.installs.manifests.is_empty()).then_some(()))?;
                }
                "-i" | "--index-url" | "--extra-index-url" | "-c" | "--constraint"
                | "--no-binary" | "--only-binary" => {
                    self.installs.requirements.push(format!("{name} {}", value()?));
                }
                "--group" => self.take_lists(directory, vec![pyproject::group(value()?)])?,
                "--extra" => self.take_lists(directory, vec![pyproject::extra(value()?)])?,
                _ if is_among(PIP_OPTIONS, name) => _ = value(),
                _ if word.starts_with('-')
                    || is_among(PYTHON_TOOLS, name)
                    || name.contains('*') => {}
                _ if is_sync => self.include(files::absolute(directory, word))?,
                _ if word.starts_with(['.', '/']) => {
                    let package = files::absolute(directory, name);
                    self.installs.package.extend(files::moved(
                        &self.stage.files,
                        &package,
                        Path::new("/"),
                    ));
                    self.take_manifests(&package);
                    let extras = pyproject::extras(word);
                    if !extras.is_empty() && self.take_lists(&package, extras).is_none() {
                        self.lost.push(format!("the packages of `{word}` are not installed"));
                    }
                }
                _ => self.installs.requirements.push(word.to_owned()),
            }
        }
        Some(())
    }

    /// uv, Poetry, PDM or Pipenv, which install a manifest's groups and extras.
    pub(super) fn python_manager(&mut self, directory: &Path, words: &[&str]) {
        self.take_manifests(directory);
        let mut parts = words.iter().flat_map(|it| it.splitn(2, '='));
        let is_export = words[0] == "pipenv" || (words[0] == "poetry" && words.contains(&"export"));
        let (mut lists, mut has_default) = (Vec::new(), !is_export);
        while let Some(part) = parts.next() {
            let kind = match part {
                "--dev" | "-d" => {
                    has_default = true;
                    continue;
                }
                "--no-dev" | "--prod" | "--production" | "--no-default-groups" | "--without" => {
                    has_default = false;
                    continue;
                }
                "--all-extras" | "--all-groups" => {
                    lists.push(part[2..].to_owned());
                    continue;
                }
                "--extra" | "--extras" | "-E" => "extra",
                "--group" | "--with" | "-G" | "--only" => "group",
                _ => continue,
            };
            has_default &= part != "--only";
            let names =
                parts.next().unwrap_or_default().split([',', ' ']).filter(|it| *it != "main");
            lists.extend(names.map(|name| format!("{kind} {name}")));
        }
        lists.extend(has_default.then(|| "default-groups".to_owned()));
        self.installs.groups = Some(lists);
    }

    fn take_lists(&mut self, directory: &Path, lists: Vec<String>) -> Option<()> {
        let (all, file) = ([&self.mounted, &self.stage.files], directory.join("pyproject.toml"));
        let (_, text) = all.iter().find_map(|it| self.context.text(it, &file))?;
        self.installs.requirements.extend(pyproject::requirements(&text, lists)?);
        Some(())
    }

    fn include(&mut self, file: PathBuf) -> Option<()> {
        if file.ends_with("pyproject.toml") {
            return self.take_lists(file.parent()?, vec![pyproject::DEPENDENCIES.into()]);
        }
        let mut pending = vec![file];
        for _ in 0..INCLUDES_MAX {
            let Some(file) = pending.pop() else { return Some(()) };
            let all = [&self.mounted, &self.stage.files];
            let (_, text) = all.iter().find_map(|it| self.context.text(it, &file))?;
            for line in text.lines() {
                match line.strip_prefix("-r").and_then(|rest| rest.split_whitespace().next()) {
                    Some(name) => pending.push(files::absolute(file.parent()?, name)),
                    None => self.installs.requirements.push(line.to_owned()),
                }
            }
        }
        None
    }

    pub(super) fn take_manifests(&mut self, directory: &Path) {
        self.stage.base.get_or_insert(Base::Python);
        for name in LOCKS.into_iter().chain(["pyproject.toml", "Pipfile", "setup.py", "setup.cfg"])
        {
            let (from, to) = (directory.join(name), Path::new("/").join(name));
            for all in [&self.stage.files, &self.mounted] {
                self.installs.manifests.extend(files::moved(all, &from, &to));
            }
        }
    }
}
