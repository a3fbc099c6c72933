//! The npm packages that are installed for a project, and the workspace that it belongs to.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use ignore::gitignore::GitignoreBuilder;
use skep_api::{CollectMap, OrderBy};

use super::read::read_if_present;
use super::{Disk, Facts, LocalDisk};
use crate::diagnostics::Error;
use crate::formats::names::NPM_LOCKS;
use crate::formats::package::{PACKAGE, Package};
use crate::formats::{decode, digest_of, npm_lock};

/// Exists while Skep installs a project's packages, and after that was interrupted.
pub(crate) const INCOMPLETE: &str = "node_modules/.skep-incomplete";
/// Identifies the lock file and the packages of the last installation that Skep ran.
pub(crate) const RECORD: &str = "node_modules/.skep-installed";
/// pnpm's and Yarn's own accounts of what is installed.
const STATE_FILES: [&str; 3] = [".pnpm/lock.yaml", ".yarn-integrity", ".yarn-state.yml"];
/// The directory in which patch-package keeps its files.
const PATCHES: &str = "patches";
const PNPM_WORKSPACE: &str = "pnpm-workspace.yaml";

#[derive(Default)]
pub(crate) struct Installed {
    /// The version of each dependency in `package.json` that Node.js would find.
    pub(crate) direct: BTreeMap<String, String>,
    /// The versions below the project's and its workspace's `node_modules`, by absolute path.
    pub(crate) all: BTreeMap<PathBuf, String>,
    /// The commits of those that npm installed from git.
    pub(crate) commits: BTreeMap<PathBuf, String>,
    /// The digests of the [`STATE_FILES`], and of the project's patches.
    pub(crate) state: String,
    pub(crate) record: Option<String>,
}

/// A directory above the project that lists it as a member.
pub(crate) struct Workspace {
    pub(crate) root: PathBuf,
    pub(crate) files: BTreeMap<&'static str, Result<Vec<u8>, Error>>,
}

impl Installed {
    pub(super) fn read(facts: &Facts) -> Self {
        let mut found = Self::default();
        let is_complete = |directory: &&Path| !directory.join(INCOMPLETE).exists();
        for (name, _) in
            facts.package.build_dependencies().chain(facts.package.optional_dependencies())
        {
            let path = |directory: &Path| directory.join("node_modules").join(name);
            let nearest = facts.root.ancestors().find(|it| path(it).exists()).filter(is_complete);
            found.direct.extend(nearest.map(|it| (name.to_owned(), version(&path(it)))));
        }
        let above = facts.workspace.as_ref().map(|workspace| workspace.root.as_path());
        for directory in above.into_iter().chain([facts.root.as_path()]).filter(is_complete) {
            found.add_packages(&directory.join("node_modules"));
            let read = |name| fs::read(directory.join("node_modules").join(name)).ok();
            let own = read(".package-lock.json").and_then(|it| npm_lock::parse(&decode(&it)).ok());
            let from_git =
                own.into_iter().flatten().filter_map(|(path, it)| Some((path, it.commit?)));
            found.commits.extend(from_git.map(|(path, commit)| (directory.join(path), commit)));
            found
                .state
                .extend(STATE_FILES.into_iter().filter_map(read).map(|it| digest_of(&it).hex()));
        }
        let patches = facts.root.join(PATCHES).read_dir().into_iter().flatten().flatten();
        let patches = patches.filter(|it| it.path().is_file()).map(|it| fs::read(it.path()));
        found.state.extend(BTreeSet::from_iter(patches.flatten().map(|it| digest_of(&it).hex())));
        found.record = fs::read_to_string(facts.root.join(RECORD)).ok();
        found
    }

    fn add_packages(&mut self, directory: &Path) {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            let (path, is_link) = (entry.path(), entry.path().is_symlink());
            match entry.file_name().as_encoded_bytes() {
                [b'.', ..] => {}
                [b'@', ..] if is_link => {}
                [b'@', ..] => self.add_packages(&path),
                _ => {
                    // A link leads to pnpm's store, or to a member of the workspace.
                    let target = is_link.then(|| path.canonicalize().ok()).flatten();
                    let member = target.filter(|it| !it.iter().any(|part| part == "node_modules"));
                    let is_new = self.all.insert(path.clone(), version(&path)).is_none();
                    if let Some(package) = member.or((!is_link).then_some(path)).filter(|_| is_new)
                    {
                        self.add_packages(&package.join("node_modules"));
                    }
                }
            }
        }
    }
}

/// Empty if the package does not state one.
fn version(package: &Path) -> String {
    #[derive(serde::Deserialize)]
    struct Manifest {
        version: String,
    }
    let text = fs::read(package.join(PACKAGE)).map(|bytes| decode(&bytes)).unwrap_or_default();
    serde_json::from_str(&text).map(|it: Manifest| it.version).unwrap_or_default()
}

impl Workspace {
    pub(super) fn find(project: &Path, bytes_max: u64) -> Option<Self> {
        let read = |root: &Path, name: &str| LocalDisk.bytes(&root.join(name), bytes_max);
        let root = project.ancestors().skip(1).find(|root| {
            let of_pnpm = read(root, PNPM_WORKSPACE).and_then(|bytes| {
                let file: serde_yaml::Value = serde_yaml::from_str(&decode(&bytes)).ok()?;
                serde_yaml::from_value(file.get("packages")?.clone()).ok()
            });
            let of_npm = || Package::parse(&PACKAGE, &decode(&read(root, PACKAGE)?)).ok();
            let patterns: Option<Vec<String>> = of_pnpm.or_else(|| Some(of_npm()?.workspaces()));
            project.strip_prefix(root).is_ok_and(|it| is_member(&patterns.unwrap_or_default(), it))
        })?;
        let file = |name| Some((name, read_if_present(&root.join(name), bytes_max)?));
        // These decide what is installed.
        let files = [PACKAGE].into_iter().chain(NPM_LOCKS).filter_map(file);
        Some(Self { root: root.to_owned(), files: files.collect_map() })
    }
}

/// The patterns have the syntax of `.gitignore`, with braces, but always start at the root.
fn is_member(patterns: &[String], path: &Path) -> bool {
    let (mut rules, mut sorted) = (GitignoreBuilder::new(""), patterns.to_vec());
    sorted.order_by_key(|pattern| pattern.starts_with('!'));
    for pattern in &sorted {
        let (sign, rest) = pattern.split_at(usize::from(pattern.starts_with('!')));
        // The package manager reports an invalid one.
        let _ = rules.add_line(None, &format!("{sign}/{}", rest.trim_start_matches("./")));
    }
    rules.build().is_ok_and(|rules| rules.matched(path, true).is_ignore())
}
