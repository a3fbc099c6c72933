//! Decides which package manager installs a project's npm packages, and whether it must.
//!
//! | the project has | manager |
//! |---|---|
//! | `packageManager` or `devEngines.packageManager` in package.json, and that manager's lock file or none | that one |
//! | one of the [`NPM_LOCKS`], or else a workspace above it with one | that file's, in a version that reads it |
//! | neither | npm |

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use skep_api::OrderBy;

use super::install_scripts;
use crate::diagnostics::{Origin, Report, Result, warnings};
use crate::facts::{Facts, Workspace};
use crate::formats::names::NPM_LOCKS;
use crate::formats::npm_lock::{self, Locked, excludes};
use crate::formats::package::{PACKAGE, Package};
use crate::formats::{decode, digest_of};

/// The managers' settings, which may hold a registry's token.
pub(crate) const SETTINGS: [&str; 6] =
    [".npmrc", ".pnpmfile.cjs", ".yarnrc", ".yarnrc.yml", "bunfig.toml", "pnpm-workspace.yaml"];
/// A range that starts with one of these names files of the project or near it.
const LOCAL_RANGES: [&str; 7] = ["file:", "link:", "workspace:", "portal:", "patch:", ".", "/"];
/// Settings with one of these words name further files.
const LOCAL_WORDS: [&str; 4] = ["patchedDependencies", "\"patch:", "\npackages:", "\nplugins:"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// `dependencies`, and the optional ones.
    App,
    /// Also `devDependencies`.
    Build,
    /// The same, for an app whose image takes its packages from there.
    BuiltApp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tool {
    Npm,
    Pnpm,
    YarnClassic,
    Yarn,
    Bun,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manager {
    pub(crate) tool: Tool,
    /// The major versions that read the lock file.
    pub(crate) versions: RangeInclusive<u32>,
    /// The npm package with one of them. It has only a major version unless the project names one.
    pub(crate) package: String,
}

/// How the installed packages compare with the project's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Current,
    /// They fit package.json, but only their manager can compare them with its lock file, tell whether
    /// an optional one is due, or apply the project's patches.
    Unchecked,
    /// They fit package.json, but not npm's lock file.
    Different,
    /// One that package.json names is missing, or outside its range.
    Missing,
}

pub(crate) struct Packages {
    pub(crate) needs: Needs,
    /// The project needs no package.
    pub(crate) is_empty: bool,
    pub(crate) manager: Manager,
    pub(crate) lock: Option<&'static str>,
    /// The directory with the lock file, in which the manager runs.
    pub(crate) directory: PathBuf,
    pub(crate) state: State,
    /// The files from which another directory can get the same packages, if these suffice.
    pub(crate) portable: Option<BTreeMap<&'static str, Vec<u8>>>,
    /// What [`crate::facts::RECORD`] holds if the manager has installed exactly these packages.
    pub(crate) record: String,
    /// An install script that the app may need, and that does not run for the `portable` files.
    pub(crate) unknown_script: Option<&'static str>,
    /// The project's install scripts change packages.
    pub(crate) is_patched: bool,
}

impl Manager {
    pub(crate) fn npm() -> Self {
        Self { tool: Tool::Npm, versions: 0..=u32::MAX, package: "npm".to_owned() }
    }

    pub(crate) const fn program(&self) -> &'static str {
        match self.tool {
            Tool::Npm => "npm",
            Tool::Pnpm => "pnpm",
            Tool::YarnClassic | Tool::Yarn => "yarn",
            Tool::Bun => "bun",
        }
    }

    /// `declared` is the project's version or range, if it has one.
    pub(crate) fn new(name: &str, declared: &str, lock: &str) -> Self {
        let declared = declared.split('+').next().unwrap_or_default();
        // Anything else could be a URL or a path.
        let is_range = |it: char| it.is_ascii_alphanumeric() || " .-^~<>=|*".contains(it);
        let number = declared.trim_start_matches(['^', '~', '>', '=', ' ', 'v']);
        let major = number.split(['.', ' ']).next().and_then(|it| it.parse::<u32>().ok());
        let major = major.filter(|_| declared.chars().all(is_range));
        let format = lock.lines().find_map(|line| line.strip_prefix("lockfileVersion:"));
        let format = format.unwrap_or_default().trim_matches([' ', '\'', '"']);
        let is_classic = major.map_or(!lock.contains("\n__metadata:"), |it| it < 2);
        let (tool, package, usual, versions) = match name {
            "pnpm" if format.starts_with('6') => (Tool::Pnpm, "pnpm", 8, 8..=8),
            "pnpm" if format.starts_with('5') => (Tool::Pnpm, "pnpm", 7, 6..=7),
            "pnpm" => (Tool::Pnpm, "pnpm", 10, 9..=u32::MAX),
            "yarn" if is_classic => (Tool::YarnClassic, "yarn", 1, 1..=1),
            "yarn" if lock.contains("\n  version: 6\n") => {
                (Tool::Yarn, "@yarnpkg/cli-dist", 3, 3..=3)
            }
            "yarn" => (Tool::Yarn, "@yarnpkg/cli-dist", 4, 2..=u32::MAX),
            "bun" => (Tool::Bun, "bun", 1, 1..=u32::MAX),
            _ => return Self::npm(),
        };
        match major {
            Some(major) => {
                let is_open = declared.contains(['>', '|']);
                let versions = major..=if is_open { u32::MAX } else { major };
                Self { tool, versions, package: format!("{package}@{declared}") }
            }
            None => Self { tool, versions, package: format!("{package}@{usual}") },
        }
    }
}

impl Packages {
    pub(crate) fn of(facts: &Facts, needs: Needs, report: &mut Report) -> Self {
        let workspace = workspace(facts);
        let directory = workspace.map_or(&facts.root, |workspace| &workspace.root).clone();
        let member = facts.root.strip_prefix(&directory).unwrap_or(Path::new(""));
        let origin = |name: &str| Origin::file("../".repeat(member.components().count()) + name);
        let bytes = |name: &str| match workspace {
            Some(workspace) => {
                workspace.files.get(name).map(|it| it.as_deref().unwrap_or_default())
            }
            None => facts.has_file(name).then(|| facts.bytes(name).unwrap_or_default()),
        };
        let top = workspace.and_then(|_| Package::parse(&PACKAGE, &decode(bytes(PACKAGE)?)).ok());
        let (declared, version) = top.as_ref().unwrap_or(&facts.package).manager();
        let mut locks = Vec::from_iter(NPM_LOCKS.into_iter().filter(|name| bytes(name).is_some()));
        locks.order_by_key(|lock| manager_of(lock) != declared);
        let lock = locks.first().copied();
        let name = lock.map_or(declared, |lock| manager_of(lock));
        let text = lock.and_then(bytes).map(decode).unwrap_or_default();
        let manager = Manager::new(name, if name == declared { version } else { "" }, &text);
        if facts.has_file(PACKAGE) {
            let value = format!("{}, from {}", manager.program(), lock.unwrap_or(PACKAGE));
            report.choose("packages", value, &origin(lock.unwrap_or(PACKAGE)));
        }
        for other in locks.iter().skip(1) {
            report.warn(&origin(other), warnings::second_lock(locks[0]));
        }
        let installed = &facts.installed;
        let record = format!("{text}{:?}{:?}{}", bytes(PACKAGE), installed.all, installed.state);
        let record = digest_of(record.as_bytes()).hex();
        let locked = lock
            .filter(|_| manager.tool == Tool::Npm)
            .and_then(|name| usable_npm_lock(facts, &text, member, &origin(name), report));
        let optional = Vec::from_iter(facts.package.optional_dependencies());
        let is_empty = wanted(facts, needs).is_empty() && optional.is_empty();
        let is_patched = install_scripts::write_packages(facts);
        let is_in_doubt = !has_all(facts, &optional) || is_patched;
        let state = match locked {
            _ if !has_all(facts, &wanted(facts, needs)) => State::Missing,
            Some(locked) if !has_locked(facts, needs, &directory, &locked) => State::Different,
            _ if !is_in_doubt && (lock.is_none() || manager.tool == Tool::Npm) => State::Current,
            _ if is_empty => State::Current,
            _ if installed.record.as_ref() == Some(&record) => State::Current,
            _ => State::Unchecked,
        };
        // A complete installation may have patches, or development packages that the app imports.
        let is_alone =
            workspace.is_none() && (state == State::Missing || !facts.has("node_modules"));
        let portable = is_alone.then(|| portable(facts, lock)).flatten();
        if let (Tool::YarnClassic, Some(lock), Some(_)) = (manager.tool, lock, workspace) {
            check_yarn_member(facts, &text, &origin(lock), report);
        }
        let unknown_script = install_scripts::unknown(facts);
        Self {
            needs,
            is_empty,
            manager,
            lock,
            directory,
            state,
            portable,
            record,
            unknown_script,
            is_patched,
        }
    }

    /// Like [`Self::of`], but fails if a lock file cannot be read, since nothing would be locked.
    pub(crate) fn checked(facts: &Facts, needs: Needs, report: &mut Report) -> Result<Self> {
        let failure = NPM_LOCKS.into_iter().find_map(|lock| match workspace(facts) {
            Some(workspace) => workspace.files.get(lock)?.as_ref().err(),
            None => facts.failure(lock),
        });
        failure.cloned().map_or_else(|| Ok(Self::of(facts, needs, report)), Err)
    }
}

fn manager_of(lock: &str) -> &str {
    ["pnpm", "yarn", "bun"].into_iter().find(|name| lock.starts_with(name)).unwrap_or("npm")
}

/// The workspace whose lock file the project follows.
fn workspace(facts: &Facts) -> Option<&Workspace> {
    facts.workspace.as_ref().filter(|_| !NPM_LOCKS.iter().any(|name| facts.has_file(name)))
}

fn wanted(facts: &Facts, needs: Needs) -> Vec<(&str, &str)> {
    let mut all: Vec<_> = match needs {
        Needs::App => facts.package.dependencies().collect(),
        Needs::Build | Needs::BuiltApp => facts.package.build_dependencies().collect(),
    };
    // An optional entry replaces another of its name.
    all.retain(|(name, _)| facts.package.get("optionalDependencies")[*name].is_null());
    all
}

fn has_all(facts: &Facts, packages: &[(&str, &str)]) -> bool {
    packages.iter().all(|(name, range)| {
        facts.installed.direct.get(*name).is_some_and(|version| !excludes(range, version))
    })
}

/// Yarn 1 does not notice a changed range in a member of a workspace.
fn check_yarn_member(facts: &Facts, lock: &str, origin: &Origin, report: &mut Report) {
    let keys = lock.lines().filter_map(|line| line.strip_suffix(':')).flat_map(|it| it.split(", "));
    let keys = Vec::from_iter(keys.map(|key| key.trim_matches('"')));
    for (name, range) in facts.package.build_dependencies() {
        let prefix = format!("{name}@");
        let ranges = Vec::from_iter(keys.iter().filter_map(|key| key.strip_prefix(&prefix)));
        if !ranges.is_empty() && !ranges.contains(&range) {
            warn_unlocked(name, range, "yarn", origin, report);
        }
    }
}

fn warn_unlocked(name: &str, range: &str, program: &str, origin: &Origin, report: &mut Report) {
    report.warn(origin, warnings::unlocked_package(name, range, program));
}

/// The locked packages, unless the file is invalid or does not fit package.json.
fn usable_npm_lock(
    facts: &Facts,
    text: &str,
    member: &Path,
    origin: &Origin,
    report: &mut Report,
) -> Option<BTreeMap<String, Locked>> {
    let invalid = |error: &_| report.warn(origin, warnings::invalid_lock(error));
    let locked = npm_lock::parse(text).inspect_err(invalid).ok()?;
    let is_outdated = |(name, range): &(&str, &str)| {
        let paths = [member, Path::new("")].map(|it| it.join("node_modules").join(name));
        let found = paths.iter().find_map(|path| locked.get(path.to_str()?));
        found.is_none_or(|found| excludes(range, &found.version))
    };
    let Some((name, range)) = facts.package.build_dependencies().find(is_outdated) else {
        return Some(locked);
    };
    warn_unlocked(name, range, "npm", origin, report);
    None
}

fn has_locked(
    facts: &Facts,
    needs: Needs,
    directory: &Path,
    locked: &BTreeMap<String, Locked>,
) -> bool {
    locked.iter().all(|(path, locked)| {
        let full = directory.join(path);
        // One outside belongs to a linked project, which has its own lock file.
        let is_unused =
            path.starts_with("..") || (locked.is_for_development && needs == Needs::App);
        match facts.installed.all.get(&full) {
            _ if is_unused || locked.version.is_empty() => true,
            Some(_) if locked.commit.as_ref() != facts.installed.commits.get(&full) => false,
            Some(version) => version.trim_start_matches('v') == locked.version,
            None => locked.is_optional,
        }
    })
}

fn portable(facts: &Facts, lock: Option<&'static str>) -> Option<BTreeMap<&'static str, Vec<u8>>> {
    let is_local = |(_, range): (&str, &str)| LOCAL_RANGES.iter().any(|it| range.starts_with(it));
    let text = |name| "\n".to_owned() + &facts.text(name).unwrap_or_default();
    let has_local = facts
        .package
        .build_dependencies()
        .chain(facts.package.optional_dependencies())
        .any(is_local)
        || !facts.package.workspaces().is_empty()
        || install_scripts::write_packages(facts)
        || SETTINGS
            .into_iter()
            .chain([PACKAGE])
            .map(text)
            .any(|it| LOCAL_WORDS.iter().any(|word| it.contains(word)));
    let content = |name: &'static str| match name {
        "bun.lockb" => facts.bytes(name).map(<[u8]>::to_vec),
        _ => facts.text(name).map(String::into_bytes),
    };
    let names = SETTINGS.into_iter().chain([PACKAGE]).chain(lock).filter(|it| facts.has_file(it));
    names.map(|name| Some((name, content(name)?))).collect::<Option<_>>().filter(|_| !has_local)
}
