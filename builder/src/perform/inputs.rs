//! Skips a build whose inputs have not changed.
//!
//! Tools that embed an interpreter are slow and give another component each time, which would restart
//! every task. Cargo and Go keep track of their own inputs and are reproducible, so they always run.
//!
//! | file | compared by |
//! |---|---|
//! | in the project, or named there by a path that starts with `../` | content |
//! | ignored by the project's `.gitignore`, but source code outside a build's output | content |
//! | shipped beside the component, since the command may write it | content |
//! | in `node_modules` or a virtual environment | size and time |
//! | in another service's directory, which the project does not import | nothing |
//! | a compose file, `spin.toml`, `*.wasm`, a cache, or otherwise ignored by the project's `.gitignore` | nothing |

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

use ignore::{DirEntry, WalkBuilder};
use skep_api::{CollectMap, Digest};

use super::tools::{cache_directory, write_cache};
use super::{BuildFiles, Job, Note, Unchanged};
use crate::diagnostics::Result;
use crate::facts::{is_environment, is_generated};
use crate::formats::names::{is_compose_file, is_env_file};
use crate::formats::{digest_of, normalized, spin};

/// A project with more files is always built, because comparing them would take as long.
const FILES_MAX: usize = 200_000;
/// A larger file is compared by size and time.
const CONTENT_BYTES_MAX: u64 = 1 << 20;
const PACKAGE_DIRECTORIES: [&str; 3] = ["node_modules", ".venv", "venv"];
const CACHE_DIRECTORIES: [&str; 5] = [".git", ".spin", ".cache", ".vite", "__pycache__"];
const OUTPUT_DIRECTORIES: [&str; 5] = ["build", "coverage", "dist", "out", "target"];
const CODE_EXTENSIONS: [&str; 8] = ["cjs", "js", "jsx", "mjs", "py", "ts", "tsx", "wit"];
/// Installing packages rewrites these, and a build may do that.
const LOCK_FILES: [&str; 6] = [
    "package-lock.json",
    ".package-lock.json",
    "yarn.lock",
    "pnpm-lock.yaml",
    "uv.lock",
    "Cargo.lock",
];
/// Variables that describe a terminal, a login or a deploy. A build may read any other.
const SESSION_VARIABLES: [&str; 9] =
    ["_", "COLUMNS", "DISPLAY", "GPG_TTY", "LINES", "OLDPWD", "PWD", "SHLVL", "WINDOWID"];
const SESSION_PREFIXES: [&str; 10] = [
    "DBUS_",
    "GNOME_",
    "ITERM_",
    "SKEP_",
    "SPIN_VARIABLE_",
    "SSH_",
    "TERM_",
    "TMUX",
    "VSCODE_",
    "XDG_",
];

/// A command that produces one file.
pub(super) struct Step<'a> {
    /// The command and its variables.
    recipe: String,
    directory: &'a Path,
    output: &'a Path,
    unchanged: Unchanged,
    note: Note,
    /// Other services' directories below this one.
    nested: Vec<PathBuf>,
    /// Further files and directories that the command reads.
    pub(super) sources: Vec<PathBuf>,
    /// Further directories of installed packages.
    pub(super) packages: Vec<PathBuf>,
    /// Lists the files that the image gets beside the output.
    pub(super) shipped: &'a dyn Fn() -> Vec<PathBuf>,
}

#[derive(Default)]
struct Snapshot {
    sources: BTreeMap<PathBuf, Digest>,
    packages: BTreeMap<PathBuf, Digest>,
}

impl<'a> Step<'a> {
    pub(super) fn new(job: &Job<'_>, command: &str, directory: &'a Path, output: &'a Path) -> Self {
        let value = |(name, value): (&String, &Option<String>)| {
            (name.clone(), value.clone().or_else(|| std::env::var(name).ok()))
        };
        let variables: Vec<_> = job.variables.iter().map(value).collect();
        let recipe = format!("{command} {variables:?}");
        let root = normalized(directory);
        let contexts = job.contexts.iter().map(|context| normalized(context));
        Self {
            recipe,
            directory,
            output,
            unchanged: job.unchanged,
            note: job.note,
            nested: contexts.filter(|other| other.starts_with(&root) && *other != root).collect(),
            sources: Vec::new(),
            packages: Vec::new(),
            shipped: &Vec::<PathBuf>::new,
        }
    }

    /// Awaits `build`, unless the output is what the same inputs produced last time.
    pub(super) async fn run(
        &self,
        name: &str,
        files: &BuildFiles,
        build: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let key = digest_of(self.output.as_os_str().as_encoded_bytes()).hex();
        let record = cache_directory().map(|cache| cache.join("builds").join(key));
        let before = self.scan();
        files.add_inputs(before.iter().flat_map(|inputs| inputs.sources.keys().cloned()));
        let last = record.as_ref().and_then(|record| fs::read_to_string(record).ok());
        if self.unchanged == Unchanged::Skip
            && last.is_some()
            && last == before.as_ref().and_then(|inputs| self.fingerprint(inputs))
        {
            (self.note)(&format!("{name} is up to date"));
            return Ok(());
        }
        (self.note)(&format!("Building {name}"));
        build.await?;
        if let (Some(record), Some(before), Some(after)) = (record, before, self.scan())
            // The build may have missed an edit that was made while it ran.
            && before.sources.iter().all(|(path, stamp)| after.sources.get(path) == Some(stamp))
            && let Some(fingerprint) = self.fingerprint(&after)
        {
            write_cache(&record, fingerprint.as_bytes(), self.note);
        }
        Ok(())
    }

    fn fingerprint(&self, inputs: &Snapshot) -> Option<String> {
        let mut bytes = self.recipe.clone().into_bytes();
        for (path, stamp) in inputs.sources.iter().chain(&inputs.packages) {
            bytes.extend(path.as_os_str().as_encoded_bytes());
            bytes.extend(stamp.0);
        }
        let mut inherited = std::env::vars_os().collect_map();
        inherited.retain(|name, _| may_read(&self.recipe, &name.to_string_lossy()));
        bytes.extend(format!("{inherited:?}").bytes());
        for path in (self.shipped)() {
            bytes.extend(path.as_os_str().as_encoded_bytes());
            bytes.extend(digest_of(&fs::read(&path).ok()?).0);
        }
        bytes.extend(digest_of(&fs::read(self.output).ok()?).0);
        Some(digest_of(&bytes).to_string())
    }

    /// None if the inputs cannot be listed.
    fn scan(&self) -> Option<Snapshot> {
        let directory = normalized(self.directory);
        let mut scan =
            Scan { pending: self.sources.clone(), nested: self.nested.clone(), ..Scan::default() };
        scan.follow(&self.recipe, &directory, Ancestors::AreInputs)?;
        // Node.js also looks for packages in the directories above.
        let hoisted = directory.ancestors().map(|parent| parent.join("node_modules"));
        for packages in self.packages.iter().cloned().chain(hoisted) {
            scan.add_packages(&packages)?;
        }
        scan.pending.push(directory);
        while let Some(root) = scan.pending.pop() {
            scan.add_sources(&root)?;
        }
        Some(scan.found)
    }
}

/// Whether a path such as `../..` refers to a package, or is just text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ancestors {
    AreInputs,
    AreText,
}

#[derive(Default)]
struct Scan {
    found: Snapshot,
    visited: BTreeSet<PathBuf>,
    pending: Vec<PathBuf>,
    nested: Vec<PathBuf>,
}

impl Scan {
    fn add_sources(&mut self, root: &Path) -> Option<()> {
        if self.found.sources.contains_key(root) || !self.visited.insert(root.to_owned()) {
            return Some(());
        }
        let mut walk = WalkBuilder::new(root);
        // Rules from outside the project could hide all of it.
        walk.standard_filters(false).git_ignore(true).require_git(false).follow_links(true);
        let nested = self.nested.clone();
        walk.filter_entry(move |entry| is_own(entry, &nested));
        for entry in walk.build().flatten() {
            let path = entry.path();
            if path.is_dir() {
                self.visited.insert(path.to_owned());
                // These are usually ignored by git.
                for child in path.read_dir().into_iter().flatten().flatten() {
                    if is_one_of(&child.file_name(), &PACKAGE_DIRECTORIES)
                        || is_environment(&child.path())
                    {
                        self.add_packages(&child.path())?;
                    }
                }
                env_files(path).iter().try_for_each(|file| self.add_source(file))?;
            } else {
                self.add_source(path)?;
            }
        }
        self.add_ignored_code(root)
    }

    /// Adds generated code and local settings. They count as packages, since a build may write them.
    fn add_ignored_code(&mut self, root: &Path) -> Option<()> {
        let mut walk = WalkBuilder::new(root);
        let nested = self.nested.clone();
        walk.standard_filters(false).hidden(true).filter_entry(move |entry| {
            is_own(entry, &nested) && !is_one_of(entry.file_name(), &OUTPUT_DIRECTORIES)
        });
        for entry in walk.build().flatten() {
            let path = entry.path();
            let extension = path.extension().unwrap_or_default();
            // In an ignored directory, JSON is more likely to be data.
            let is_code = is_one_of(extension, &CODE_EXTENSIONS)
                || (extension == "json"
                    && path.parent().is_some_and(|parent| self.visited.contains(parent)));
            if is_code && path.is_file() && !self.found.sources.contains_key(path) {
                self.found.packages.insert(path.to_owned(), digest_of(&fs::read(path).ok()?));
                self.check_size()?;
            }
        }
        Some(())
    }

    fn add_source(&mut self, path: &Path) -> Option<()> {
        let Some(metadata) = path.metadata().ok().filter(Metadata::is_file) else {
            return Some(());
        };
        let name = path.file_name()?;
        if is_one_of(name, &LOCK_FILES) {
            self.found.packages.insert(path.to_owned(), digest_of(&fs::read(path).ok()?));
            return Some(());
        }
        let content = (metadata.len() <= CONTENT_BYTES_MAX).then(|| fs::read(path).ok()).flatten();
        let stamp = content.as_deref().map_or_else(|| stamp(&metadata), digest_of);
        self.found.sources.insert(path.to_owned(), stamp);
        let extension = path.extension().unwrap_or_default();
        if let Some(text) = content.as_deref().and_then(|content| str::from_utf8(content).ok())
            && extension != "md"
        {
            let is_manifest = name == "package.json" || is_one_of(extension, &["toml", "mod"]);
            let ancestors = if is_manifest { Ancestors::AreInputs } else { Ancestors::AreText };
            self.follow(text, path.parent()?, ancestors)?;
        }
        self.check_size()
    }

    fn add_packages(&mut self, root: &Path) -> Option<()> {
        if !root.is_dir() || !self.visited.insert(root.to_owned()) {
            return Some(());
        }
        let mut walk = WalkBuilder::new(root);
        walk.standard_filters(false).follow_links(true).filter_entry(|entry| !is_derived(entry));
        for entry in walk.build().flatten() {
            let Some(metadata) = entry.metadata().ok().filter(Metadata::is_file) else { continue };
            let name = entry.file_name().to_string_lossy();
            // An editable Python package is a file with the path of its sources.
            if name.ends_with(".pth") || name.starts_with("__editable__") {
                let text = fs::read_to_string(entry.path()).unwrap_or_default();
                let paths = words(&text).map(PathBuf::from);
                self.pending
                    .extend(paths.filter(|path| path.is_absolute() && path.parent().is_some()));
            }
            let stamp = match is_one_of(entry.file_name(), &LOCK_FILES) {
                true => digest_of(&fs::read(entry.path()).ok()?),
                false => stamp(&metadata),
            };
            self.found.packages.insert(entry.into_path(), stamp);
            self.check_size()?;
        }
        Some(())
    }

    /// Queues what `text` names above `directory`, and the nested services that it imports.
    fn follow(&mut self, text: &str, directory: &Path, ancestors: Ancestors) -> Option<()> {
        for other in &self.nested {
            let Some(name) = other.strip_prefix(directory).ok().and_then(|rest| rest.iter().next())
            else {
                continue;
            };
            let forms = ["./", "cd ", "import ", "from "];
            if forms.iter().any(|form| text.contains(&format!("{form}{}", name.display()))) {
                self.pending.push(other.clone());
            }
        }
        // A single file from outside the project may import its neighbours.
        let is_single = ancestors == Ancestors::AreText && !self.visited.contains(directory);
        let is_path = |word: &&str| {
            *word == ".." || word.starts_with("../") || (is_single && word.starts_with("./"))
        };
        for word in words(text).filter(is_path) {
            let path = normalized(&directory.join(word));
            if directory.starts_with(&path) {
                if ancestors == Ancestors::AreInputs && !self.visited.contains(&path) {
                    return None;
                }
            } else if path.exists() {
                self.pending.push(path);
            } else if let Ok(siblings) = path.with_file_name("").read_dir() {
                // An import may leave out the extension, or name the one of the compiled file.
                let siblings = siblings.flatten().map(|entry| entry.path());
                self.pending.extend(siblings.filter(|file| file.file_stem() == path.file_stem()));
            }
        }
        Some(())
    }

    fn check_size(&self) -> Option<()> {
        (self.found.sources.len() + self.found.packages.len() <= FILES_MAX).then_some(())
    }
}

/// Whether an entry belongs to the project itself, and not to its packages or a `nested` service.
fn is_own(entry: &DirEntry, nested: &[PathBuf]) -> bool {
    !is_derived(entry)
        && !nested.iter().any(|other| other == entry.path())
        && !is_one_of(entry.file_name(), &PACKAGE_DIRECTORIES)
        && !is_generated(entry.path())
}

/// Whether an entry is the result of a build, or describes a deployment.
fn is_derived(entry: &DirEntry) -> bool {
    let name = entry.file_name().to_string_lossy();
    is_compose_file(&name)
        || name == spin::MANIFEST
        || name.ends_with(".wasm")
        || is_one_of(entry.file_name(), &CACHE_DIRECTORIES)
}

pub(super) fn env_files(directory: &Path) -> Vec<PathBuf> {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let found = entries.filter(|entry| is_env_file(&entry.file_name().to_string_lossy()));
    found.map(|entry| entry.path()).collect()
}

fn may_read(command: &str, variable: &str) -> bool {
    let is_session = SESSION_VARIABLES.contains(&variable)
        || SESSION_PREFIXES.iter().any(|prefix| variable.starts_with(prefix));
    !is_session
        || command.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == variable)
}

fn is_one_of(name: &OsStr, names: &[&str]) -> bool {
    names.iter().any(|other| name == *other)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "\"'`()=:;,".contains(c))
}

fn stamp(metadata: &Metadata) -> Digest {
    digest_of(format!("{} {:?}", metadata.len(), metadata.modified().ok()).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_of_the_session_counts_only_if_the_command_names_it() {
        let names = ["API_URL", "SKEP_HOST", "SSH_TTY", "_"];
        assert_eq!(names.map(|name| may_read("make $SKEP_HOST", name)), [true, true, false, false]);
    }

    #[test]
    fn a_fingerprint_follows_sources_packages_and_the_output() {
        let parent = tempfile::tempdir().unwrap();
        let [project, output] = ["project", "project/app.wasm"].map(|it| parent.path().join(it));
        let write = |name: &str, text: &str| {
            let path = normalized(&project.join(name));
            fs::create_dir_all(path.parent().unwrap()).and(fs::write(&path, text)).unwrap();
        };
        write("../.gitignore", "*\n");
        write(".gitignore", "/dist\n/node_modules\n.env\n/generated\nlocal.*\n");
        write("../shared/entry.js", "import './helper.js';");
        write("src/more.js", "import '../../shared/entry.js';");
        write("src/app.js", "import '../../shared/util.js'; const up = '../../';");
        write("app.wasm", "first");
        write("target/CACHEDIR.TAG", "");
        let job = Job {
            docker: crate::Docker::default(),
            is_quiet: false,
            may_ask: false,
            is_development: false,
            note: |_| {},
            services: &[],
            name: "web",
            context: &project,
            target: "",
            variables: &BTreeMap::new(),
            contexts: &[project.clone(), project.join("api")],
            files: &BuildFiles::default(),
            unknowns: &crate::Unknowns::default(),
            unchanged: Unchanged::Skip,
        };
        let shipped = || Vec::from_iter(project.join("dist/index.html").canonicalize());
        let step = Step { shipped: &shipped, ..Step::new(&job, "build", &project, &output) };
        let fingerprint = || step.fingerprint(&step.scan().unwrap()).unwrap();
        for (name, is_input) in [
            ("src/new.js", true),
            ("src/target/a.js", true),
            (".babelrc", true),
            (".env", true),
            ("package-lock.json", true),
            ("node_modules/a/index.js", true),
            ("../node_modules/b/index.js", true),
            (".venv/lib/a.py", true),
            ("env/pyvenv.cfg", true),
            ("../shared/util.ts", true),
            ("../shared/helper.js", true),
            ("generated/api.py", true),
            ("local.json", true),
            ("app.wasm", true),
            ("dist/index.html", true),
            ("generated/rows.json", false),
            ("local.log", false),
            ("src/new.js", false),
            ("../shared/other.ts", false),
            ("api/app.js", false),
            ("other.wasm", false),
            ("compose.override.yaml", false),
            ("dist/bundle.js", false),
            ("target/debug/a", false),
            ("__pycache__/a.pyc", false),
        ] {
            let before = fingerprint();
            write(name, "x");
            assert_eq!(fingerprint() != before, is_input, "{name}");
        }
        write("app.js", "import './api/app.js';");
        assert!(step.scan().unwrap().sources.contains_key(&project.join("api/app.js")));
        assert!(!step.scan().unwrap().sources.contains_key(&project.join("env/pyvenv.cfg")));
        write("package.json", r#"{"dependencies": {"all": "file:.."}}"#);
        assert!(step.scan().is_none());
    }
}
