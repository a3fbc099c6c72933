//! Reads a directory into [`Facts`], breadth first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::fs::{self, FileType};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use skep_api::{Bytes, map_of};

use super::git::Git;
use super::{Disk, Entry, Facts, Installed, Kind, LocalDisk, Workspace};
use crate::diagnostics::{Error, Origin, Result};
use crate::formats::dockerignore::Rules;
use crate::formats::names::{self, DOCKERIGNORE};
use crate::formats::package::{PACKAGE, Package};
use crate::formats::{compose, decode};

/// Twice the files of an image. No further directory is listed.
const ENTRIES_MAX: usize = 200_000;
/// The start of a file that is searched for secrets, unless all of it is read anyway.
const SEARCHED_BYTES_MAX: u64 = 1 << 20;
/// A larger source or setting is data.
const TEXT_BYTES_MAX: u64 = 4 << 20;
/// The lock file of a large workspace.
const LOCK_BYTES_MAX: u64 = 64 << 20;
/// The project's own lock file for npm's packages. Node.js cannot read a longer text either.
const NPM_LOCK_BYTES_MAX: u64 = 512 << 20;
/// All else that is kept. Files near the root, which decide most, come first.
const KEPT_BYTES_MAX: u64 = 256 << 20;
/// Reaches `api/src/index.js` in a site at `apps/web/dist`. Of deeper files, only Python's are kept.
const TEXT_DEPTH_MAX: usize = 6;
const TEXT_EXTENSIONS: [&str; 24] = [
    "cfg", "cjs", "conf", "cts", "env", "go", "in", "js", "json", "jsonc", "jsx", "lock", "lockb",
    "mjs", "mts", "rb", "rs", "sh", "toml", "ts", "tsx", "txt", "wit", "yaml",
];
const TEXT_NAMES: [&str; 3] = [".yarnrc.yml", "config.yml", "go.mod"];
/// A compose file is often above its projects, as with `services/web`.
const COMPOSE_LEVELS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To recognise a project. Git, installed packages and the directories above are left out.
    Survey,
    Build,
}

impl Facts {
    /// `wants` says, from the facts so far, whether a directory is listed or a file is opened.
    pub(crate) fn read(
        directory: &Path,
        purpose: Purpose,
        wants: &dyn Fn(&Self, &Path) -> bool,
    ) -> Result<Self> {
        let root =
            directory.canonicalize().map_err(|error| Error::io("open", directory, &error))?;
        let git = (purpose == Purpose::Build).then(|| Git::new(&root));
        let mut reader = Reader { facts: Self::empty(root), git, wants, kept_bytes: 0 };
        let mut pending = VecDeque::from(reader.list(Path::new("")));
        reader.facts.parse_settings(directory);
        while let Some(path) = pending.pop_front() {
            pending.extend(reader.visit(&path));
        }
        let Reader { mut facts, git, .. } = reader;
        if let Some(git) = git {
            facts.git_failure = git.failure;
            facts.unread_gitignores = git.unread;
            facts.read_surroundings();
        }
        Ok(facts)
    }

    fn empty(root: PathBuf) -> Self {
        let kind = Kind::Directory { names: None, is_generated: false, ignores_all: false };
        let entry = Entry { kind, link: None, ignored: None, is_tracked: false };
        Self {
            root,
            entries: map_of([(PathBuf::new(), entry)]),
            link_targets: BTreeSet::new(),
            dockerignore: Ok(Rules::default()),
            package: Package::default(),
            package_error: None,
            build_files: BTreeMap::new(),
            installed: Installed::default(),
            workspace: None,
            has_componentize: false,
            compose_secrets: BTreeMap::new(),
            unread_compose_files: BTreeMap::new(),
            unread_gitignores: BTreeMap::new(),
            git_failure: None,
        }
    }

    fn parse_settings(&mut self, directory: &Path) {
        self.dockerignore = self.required_text(DOCKERIGNORE).and_then(|text| {
            // A misread rule would publish the files that it protects.
            let bytes = self.bytes(DOCKERIGNORE).unwrap_or_default();
            skep_api::decode_text(bytes).map_err(|it| Error::from(it).within(&DOCKERIGNORE))?;
            Rules::parse(&text.unwrap_or_default())
        });
        let path = directory.join(PACKAGE);
        let parse = |text: String| Package::parse(&path.display(), &text);
        match self.required_text(PACKAGE).and_then(|text| text.map(parse).transpose()) {
            Ok(package) => self.package = package.unwrap_or_default(),
            Err(error) => self.package_error = Some(error),
        }
    }

    fn read_surroundings(&mut self) {
        for name in self.package.build_files() {
            let text = LocalDisk.bytes(&self.root.join(name), TEXT_BYTES_MAX).map(|it| decode(&it));
            self.build_files.extend(text.map(|text| (name.to_owned(), text)));
        }
        if self.has_file(PACKAGE) {
            self.workspace = Workspace::find(&self.root, NPM_LOCK_BYTES_MAX);
            self.installed = Installed::read(self);
        }
        let has_tool = |name| self.root.join(name).join("bin/componentize-py").is_file();
        self.has_componentize = [".venv", "venv"].into_iter().any(has_tool);
        for (level, directory) in self.root.ancestors().take(COMPOSE_LEVELS).enumerate() {
            let unread = &mut self.unread_compose_files;
            self.compose_secrets.extend(compose_secrets(directory, &"../".repeat(level), unread));
        }
    }
}

struct Reader<'a> {
    facts: Facts,
    git: Option<Git>,
    wants: &'a dyn Fn(&Facts, &Path) -> bool,
    kept_bytes: u64,
}

impl Reader<'_> {
    /// Lists a directory or follows a link, and returns the paths to visit next.
    fn visit(&mut self, path: &Path) -> Vec<PathBuf> {
        let Some(entry) = self.facts.entry(path) else { return Vec::new() };
        if let Some(target) = &entry.link {
            // The target may be in a directory that is not listed, such as `node_modules`.
            let Ok(inside) = target.strip_prefix(&self.facts.root).map(Path::to_owned) else {
                return Vec::new();
            };
            for part in Vec::from_iter(inside.ancestors()).into_iter().rev() {
                if let Ok(found) = self.facts.root.join(part).symlink_metadata() {
                    self.add(part, found.file_type());
                }
            }
            self.facts.link_targets.insert(inside.clone());
            return vec![inside];
        }
        let is_due = matches!(entry.kind, Kind::Directory { names: None, .. });
        if is_due && (self.wants)(&self.facts, path) { self.list(path) } else { Vec::new() }
    }

    fn list(&mut self, directory: &Path) -> Vec<PathBuf> {
        let found = self.children(directory);
        let mut next = Vec::new();
        for (name, kind) in found.iter().flatten() {
            let path = directory.join(name);
            self.add(&path, *kind);
            next.extend((!kind.is_file()).then_some(path));
        }
        if let Some(Entry { kind: Kind::Directory { names, .. }, .. }) =
            self.facts.entries.get_mut(directory)
        {
            *names = Some(found.map(|found| found.into_keys().collect()));
        }
        next
    }

    fn children(&self, directory: &Path) -> Result<BTreeMap<OsString, FileType>> {
        if self.facts.entries.len() > ENTRIES_MAX {
            let root = self.facts.root.display();
            return Err(Error::new(format!("{root} has more than {ENTRIES_MAX} files"))
                .hint("list the unused ones in .dockerignore"));
        }
        let path = self.facts.root.join(directory);
        let child = |entry: io::Result<fs::DirEntry>| {
            entry.and_then(|entry| Ok((entry.file_name(), entry.file_type()?)))
        };
        let all = path.read_dir().and_then(|entries| entries.map(child).collect());
        all.map_err(|error| Error::io("read", &path, &error))
    }

    /// Its parent must have been added.
    fn add(&mut self, path: &Path, own_type: FileType) {
        if self.facts.entry(path).is_some() {
            return;
        }
        let full = self.facts.root.join(path);
        let link = own_type.is_symlink().then(|| full.canonicalize().ok()).flatten();
        let target = link.as_ref().and_then(|target| target.metadata().ok());
        let file_type = target.map_or(own_type, |target| target.file_type());
        let parent = path.parent().and_then(|parent| self.facts.entry(parent));
        let inherited = parent.and_then(|parent| parent.ignored.clone());
        let ignored = inherited.or_else(|| self.git.as_mut()?.rule_for(&full, own_type.is_dir()));
        let is_in_doubt = ignored.is_some() || names::is_database(&path.to_string_lossy());
        let is_tracked = is_in_doubt && self.git.as_mut().is_some_and(|it| it.tracks(&full));
        let kind = if file_type.is_dir() {
            let ignores_all = ignored.is_some()
                || (own_type.is_dir() && self.git.as_mut().is_some_and(|it| it.ignores_all(&full)));
            Kind::Directory { names: None, is_generated: is_generated(&full), ignores_all }
        } else if !file_type.is_file() {
            Kind::Other(irregular(&full))
        } else if (self.wants)(&self.facts, path) {
            self.open(path, &full)
        } else {
            Kind::File { content: None, secret: None }
        };
        self.facts.entries.insert(path.to_owned(), Entry { kind, link, ignored, is_tracked });
    }

    fn open(&mut self, path: &Path, full: &Path) -> Kind {
        let size = full.metadata().map_or(0, |found| found.len());
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_own_lock = names::NPM_LOCKS.iter().any(|lock| path == Path::new(lock));
        let counted = if is_own_lock { 0 } else { size };
        let bytes_max = if is_own_lock {
            NPM_LOCK_BYTES_MAX
        } else if name.contains("lock") || name.contains("shrinkwrap") {
            LOCK_BYTES_MAX
        } else {
            TEXT_BYTES_MAX
        };
        let is_text = is_text(path, &name);
        let fits = size <= bytes_max && self.kept_bytes + counted <= KEPT_BYTES_MAX;
        let read = || fs::read(full).map_err(|error| Error::io("open", full, &error));
        let too_large = || match size > bytes_max {
            true => over_limit(full, size, bytes_max),
            false => Error::new(format!(
                "{} is not read, because the project's sources and settings have more than {}",
                full.display(),
                Bytes(KEPT_BYTES_MAX)
            ))
            .hint("list the unused ones in .dockerignore"),
        };
        let content = is_text.then(|| if fits { read() } else { Err(too_large()) });
        let secret = match &content {
            Some(Ok(bytes)) => names::secret_in(&decode(bytes)),
            _ => secret_in(full),
        };
        self.kept_bytes += if is_text && fits { counted } else { 0 };
        Kind::File { content, secret }
    }
}

/// The kind of secret at the start of a file. Pictures and other binary files are not searched far.
pub(crate) fn secret_in(path: &Path) -> Option<&'static str> {
    const HEAD_BYTES: u64 = 1024;
    let (file, mut bytes) = (fs::File::open(path).ok()?, Vec::new());
    (&file).take(HEAD_BYTES).read_to_end(&mut bytes).ok()?;
    if !decode(&bytes).contains('\0') {
        file.take(SEARCHED_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    }
    names::secret_in(&decode(&bytes))
}

/// Whether a plan may need the file's content.
fn is_text(path: &Path, name: &str) -> bool {
    let is_near = path.components().count() <= TEXT_DEPTH_MAX;
    match path.extension().and_then(|extension| extension.to_str()) {
        _ if skep_api::site_rules::is_rule_file(name) => true,
        _ if names::is_env_file(name) => is_near,
        _ if name.contains("Caddyfile") || name.contains(".conf.") => is_near,
        Some("py") => true,
        Some("md") => path.as_os_str().eq_ignore_ascii_case("README.md"),
        Some(extension) => {
            is_near && (TEXT_EXTENSIONS.contains(&extension) || TEXT_NAMES.contains(&name))
        }
        None => is_near,
    }
}

/// Whether a directory holds installed packages or a cache.
pub fn is_generated(directory: &Path) -> bool {
    directory.file_name().is_some_and(|name| names::is_generated(&name.to_string_lossy()))
        || is_environment(directory)
        || directory.join("CACHEDIR.TAG").exists()
}

/// Whether a directory is a Python environment, under any name.
pub(crate) fn is_environment(directory: &Path) -> bool {
    ["pyvenv.cfg", "conda-meta"].iter().any(|name| directory.join(name).exists())
}

/// `None` only if nothing has this path.
pub(super) fn read_if_present(path: &Path, bytes_max: u64) -> Option<Result<Vec<u8>>> {
    path.symlink_metadata().ok()?;
    Some(match path.metadata().ok().filter(fs::Metadata::is_file).map(|found| found.len()) {
        None => Err(irregular(path)),
        Some(size) if size > bytes_max => Err(over_limit(path, size, bytes_max)),
        Some(_) => fs::read(path).map_err(|error| Error::io("open", path, &error)),
    })
}

/// The error for an entry that is not a regular file.
fn irregular(path: &Path) -> Error {
    match (path.metadata(), path.read_link()) {
        (Ok(found), _) if found.is_dir() => not_a_file(path, "a directory"),
        (Ok(_), _) => not_a_file(path, "a device, a pipe or a socket"),
        (Err(error), Ok(target)) if error.kind() == io::ErrorKind::NotFound => {
            not_a_file(path, &format!("a broken link to {}", target.display()))
        }
        (Err(error), _) => Error::io("open", path, &error),
    }
}

pub(super) fn not_a_file(path: &Path, what: &str) -> Error {
    Error::new(format!("cannot read {}: it is {what}", path.display()))
        .hint("replace it with a file, or remove it")
}

fn over_limit(path: &Path, size: u64, bytes_max: u64) -> Error {
    let (path, limit) = (path.display(), Bytes(bytes_max));
    Error::new(format!(
        "{path} is too large to read: it has {size} bytes, and the limit is {limit}"
    ))
    .hint("make the file smaller")
}

/// A directory's compose files under any name, with their secrets and env files.
fn compose_secrets(
    directory: &Path,
    prefix: &str,
    unread: &mut BTreeMap<PathBuf, Error>,
) -> Vec<(PathBuf, Origin)> {
    let mut found = Vec::new();
    for entry in directory.read_dir().into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let bytes = names::is_yaml(&name).then(|| read_if_present(&entry.path(), TEXT_BYTES_MAX));
        let text = match bytes.flatten() {
            Some(Ok(bytes)) => decode(&bytes),
            Some(Err(error)) if names::is_compose_file(&name) => {
                unread.insert(entry.path(), error);
                continue;
            }
            _ => continue,
        };
        let Some(paths) = compose::private_paths(&name, &text) else { continue };
        for path in paths.iter().chain([&name]) {
            let origin = Origin::of_text(format!("{prefix}{name}"), &text, path);
            found.extend(directory.join(path).canonicalize().map(|path| (path, origin)));
        }
    }
    found
}
