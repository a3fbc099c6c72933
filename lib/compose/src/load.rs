//! Reads compose files into a project, by the [`Rules`] of a dialect.
//!
//! Unlike compose-go, the specification's reference implementation, this checks each file before it
//! merges the next one, so that an error has a location. Errors about a file's shape have the texts
//! of Docker's client in both dialects, and no `remote` resource is loaded.

mod extends;
mod fallback;
mod include;
mod version;

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use serde_json::{Map, Value};

use crate::budget::Budget;
use crate::decode::Decoder;
use crate::dialect::Rules;
use crate::ignored::Ignored;
use crate::merge::{self, Marks};
use crate::parse::{self, Node};
use crate::spec::{self, label_file, lower, order, paths};
use crate::{ComposeError, Dialect, Project, Warning, interpolate, path, schema, warnings};

/// How many files a project may consist of. Big ones include a few dozen; each is at most 4 MB.
const FILES_MAX: usize = 100;

/// A compose file.
#[derive(Debug, Clone, Copy)]
pub struct SourceFile<'a> {
    /// Its name in errors.
    pub name: &'a str,
    /// Its content.
    pub text: &'a str,
}

/// Options for loading compose files.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The deployer's environment, for interpolation.
    pub env: BTreeMap<String, String>,
    /// The base of relative paths: the first file's directory.
    pub working_dir: String,
    /// What `~` stands for.
    pub home: Option<String>,
    /// Whether variables are interpolated.
    pub interpolation: Interpolation,
    /// How the command reads them.
    pub compat: Compat,
    /// The profiles whose services are wanted, besides those in `COMPOSE_PROFILES`; `*` is all.
    pub profiles: Vec<String>,
    /// Files with further variables, instead of `.env`.
    pub env_files: Vec<String>,
}

/// How a command reads compose files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Compat {
    /// For `stack deploy`: as `docker stack deploy` does, except that a setting which that would
    /// drop has Compose's meaning. So do files that it would refuse.
    #[default]
    Both,
    /// That of `docker stack deploy` alone, with its errors.
    Swarm,
    /// The compose specification alone, as for `skep up`.
    Spec,
}

/// Whether variables in values are interpolated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Interpolation {
    /// Variables are substituted.
    #[default]
    On,
    /// Variables are left as written (`--skip-interpolation`).
    Off,
}

/// Reads the files that compose files name: `env_file`s, secrets and configs.
pub trait ReadFile {
    /// Reads the file at an absolute path. Implementations must bound the read: a secret or config
    /// is at most 1 MB, so slightly more is enough to detect an oversized one.
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;

    /// Whether anything has this path, even if it cannot be read.
    fn has_entry(&self, path: &str) -> bool {
        let absent = [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory];
        !self.read(path).is_err_and(|error| absent.contains(&error.kind()))
    }
}

/// Loaded compose files.
#[derive(Debug, Clone, PartialEq)]
pub struct Loaded {
    /// The files, merged.
    pub project: Project,
    /// Warnings about ignored settings, in display order.
    pub warnings: Vec<Warning>,
    /// The dialect used.
    pub dialect: Dialect,
    /// The inputs whose absence could be a slip, each with whether it is there. [`add_inputs`](crate::add_inputs) and
    /// [`advise`](crate::advise) find them.
    pub inputs: BTreeMap<String, bool>,
}

/// Loads compose files; each overrides the earlier ones.
pub fn load(
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) -> Result<Loaded, ComposeError> {
    match options.compat {
        Compat::Swarm => load_as(Dialect::Swarm, files, options, read_file),
        Compat::Spec => {
            load_as(Dialect::Spec, files, &with_env_files(options, read_file)?, read_file)
        }
        Compat::Both => fallback::load(files, &with_env_files(options, read_file)?, read_file),
    }
}

/// Adds the variables of `.env` or its replacements to the options. The environment takes
/// precedence.
pub(crate) fn with_env_files(
    options: &Options,
    read_file: &dyn ReadFile,
) -> Result<Options, ComposeError> {
    let mut options = options.clone();
    let directory = options.working_dir.clone();
    let files = std::mem::take(&mut options.env_files);
    options.env = spec::with_env_files(options.env, &directory, &files, read_file)?;
    Ok(options)
}

/// Loads compose files in one dialect.
pub(crate) fn load_as(
    dialect: Dialect,
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) -> Result<Loaded, ComposeError> {
    if files.is_empty() {
        return Err(ComposeError::new("Specify a Compose file (with --compose-file)"));
    }
    let budget = &Budget::new(read_file);
    let loader = Loader {
        options,
        dialect,
        rules: dialect.rules(),
        budget,
        decoder: Decoder { options, dialect, budget, notices: Vec::new() },
        ignored: Ignored::default(),
        version: None,
        sources: Vec::new(),
        base_files: BTreeMap::new(),
    };
    let scope = Scope {
        dir: options.working_dir.clone(),
        env: Rc::new(options.env.clone()),
        chain: Vec::new(),
    };
    let sources = files.iter().map(|file| Source {
        name: file.name.to_owned(),
        path: path::absolute(&scope.dir, file_name(file.name)),
        text: file.text.to_owned(),
    });
    loader.load(sources.collect(), &scope)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Reads a file, with an error as Docker's client gives it.
pub(crate) fn read(files: &dyn ReadFile, path: &str) -> Result<Vec<u8>, ComposeError> {
    files.read(path).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
            io::ErrorKind::IsADirectory => {
                return ComposeError::new(format!("read {path}: is a directory"));
            }
            _ => error.to_string(),
        };
        ComposeError::new(format!("open {path}: {why}"))
    })
}

/// Decodes a compose or env file.
pub(crate) fn text_of(bytes: &[u8], path: &str) -> Result<String, ComposeError> {
    skep_api::decode_text(bytes).map_err(|error| ComposeError {
        hint: error.hint.map(Into::into),
        ..ComposeError::new(format!("failed to read {path}: {}", error.message)).in_file(path)
    })
}

/// Adds file, line and column to an error that does not have them yet.
fn place(error: ComposeError, file: &str, root: &Node) -> ComposeError {
    if error.file.is_some() {
        return error;
    }
    match error.path.is_empty() {
        true => error.in_file(file),
        false => {
            let (spot, _) = root.find(&error.path);
            error.in_file(file).on(spot)
        }
    }
}

/// A file's text.
struct Source {
    /// Its name in errors.
    name: String,
    /// Its absolute path.
    path: String,
    text: String,
}

impl Source {
    fn read(files: &dyn ReadFile, path: &str) -> Result<Self, ComposeError> {
        let text = text_of(&read(files, path)?, path)?;
        Ok(Self { name: path.to_owned(), path: path.to_owned(), text })
    }
}

/// The context of one project: the main one, or one that is included.
#[derive(Clone)]
struct Scope {
    /// Where relative paths start.
    dir: String,
    env: Rc<BTreeMap<String, String>>,
    /// The files whose `include` led here, by their paths.
    chain: Vec<String>,
}

/// A checked file, without what it extends and includes.
struct File {
    name: String,
    /// Where the paths of files to extend start.
    dir: String,
    root: Value,
    marks: Marks,
}

struct Loader<'a> {
    options: &'a Options,
    dialect: Dialect,
    rules: &'static Rules,
    budget: &'a Budget<'a>,
    decoder: Decoder<'a>,
    ignored: Ignored,
    /// The version of the files so far, if the dialect has versions.
    version: Option<String>,
    /// The files that are not decoded yet, to find the places of later errors.
    sources: Vec<(String, Node)>,
    /// The files that services extend, by path and directory.
    base_files: BTreeMap<(String, String), Rc<File>>,
}

impl Loader<'_> {
    fn load(mut self, sources: Vec<Source>, scope: &Scope) -> Result<Loaded, ComposeError> {
        let mut project = if self.rules.merges_before_decoding {
            let root = self.merged_tree(sources, scope)?;
            let project = self.lowered(root).and_then(|root| self.decode(root));
            project.map_err(|error| self.place(error))?
        } else {
            self.merged_records(sources, scope)?
        };
        match order::check_cycles(&project) {
            Err(cycle) if self.rules.refuses_cycles => return Err(self.place(cycle)),
            Err(cycle) if self.options.compat != Compat::Swarm => {
                self.decoder.notices.push(warnings::cycle(&cycle.message));
            }
            _ => {}
        }
        project.version = self.version.unwrap_or_default();
        let notices = self.decoder.notices.into_iter().map(Warning::Notice);
        let warnings = notices.chain(self.ignored.into_warnings(&project)).collect();
        Ok(Loaded { project, warnings, dialect: self.dialect, inputs: BTreeMap::new() })
    }

    /// The files of a project as one tree.
    fn merged_tree(&mut self, sources: Vec<Source>, scope: &Scope) -> Result<Value, ComposeError> {
        let mut scope = scope.clone();
        scope.chain.extend(sources.first().map(|source| source.path.clone()));
        let mut merged = Value::Object(Map::new());
        for source in sources {
            let file = Rc::new(self.file(source, &scope)?);
            let mut root = self.with_extends(&file, &scope)?;
            self.include(&mut root, &file, &scope)?;
            merged =
                merge::trees(merged, root, &file.marks, &[]).map_err(|error| self.place(error))?;
        }
        Ok(merged)
    }

    /// The files of a project, each decoded by itself.
    fn merged_records(
        &mut self,
        sources: Vec<Source>,
        scope: &Scope,
    ) -> Result<Project, ComposeError> {
        let mut files: Vec<File> = Vec::new();
        for source in sources {
            let mut file = self.file(source, scope)?;
            if self.options.compat != Compat::Swarm {
                file.root = merge::without_resets(file.root, &file.marks);
                for earlier in &mut files {
                    merge::remove_replaced(&mut earlier.root, &file.root, &file.marks);
                }
            }
            files.push(file);
        }
        let mut merged: Option<Project> = None;
        for (file, (name, node)) in files.into_iter().zip(std::mem::take(&mut self.sources)) {
            let project = self.decode(file.root).map_err(|error| place(error, &name, &node))?;
            merged = Some(match merged {
                None => project,
                Some(base) => merge::projects(base, project).map_err(|e| e.in_file(&name))?,
            });
        }
        Ok(merged.unwrap_or_default())
    }

    fn file(&mut self, source: Source, scope: &Scope) -> Result<File, ComposeError> {
        let Source { name, text, .. } = source;
        if self.sources.len() == FILES_MAX {
            let why = format!("a project may consist of at most {FILES_MAX} files");
            return Err(ComposeError::new(why).in_file(&name));
        }
        let node = parse::parse(&text).map_err(|error| {
            match self.rules.reports_empty_files && text_is_empty(&text) {
                true => ComposeError::new("empty compose file").in_file(&name),
                false => error.in_file(&name),
            }
        })?;
        let marks = node.marks();
        let root = self.checked(&node, &marks, scope);
        let root = root.map_err(|error| place(error, &name, &node));
        self.sources.push((name.clone(), node));
        Ok(File { name, dir: scope.dir.clone(), root: root?, marks })
    }

    fn checked(
        &mut self,
        node: &Node,
        marks: &Marks,
        scope: &Scope,
    ) -> Result<Value, ComposeError> {
        let mut root = node.value();
        // Every file stays in memory unchanged, for error positions. The first has its own limits.
        if !self.sources.is_empty() {
            self.budget.charge_tree(&root)?;
        }
        if self.rules.merges_before_decoding {
            root = merge::without_resets(root, marks);
        }
        if self.rules.has_versions {
            version::check(&root, &mut self.version)?;
        } else if let Value::Object(map) = &mut root {
            map.remove("version");
        }
        if self.options.interpolation == Interpolation::On {
            root = interpolate::interpolate(root, &scope.env, self.dialect, self.options.compat)?;
        }
        schema::validate(&root, self.rules.schema, version::minor(self.version.as_deref())?)?;
        if self.rules.merges_before_decoding {
            root = paths::resolve(root, &scope.dir);
        }
        self.budget.charge_tree(&root)?;
        Ok(root)
    }

    /// The services of the active profiles, in the forms that the model reads.
    fn lowered(&self, root: Value) -> Result<Value, ComposeError> {
        let from_env = self.options.env.get("COMPOSE_PROFILES").map_or("", String::as_str);
        let from_env = from_env.split(',').map(str::trim).filter(|name| !name.is_empty());
        let profiles = self.options.profiles.iter().cloned().chain(from_env.map(str::to_owned));
        lower::lower(order::choose(root, &Vec::from_iter(profiles))?)
    }

    fn decode(&mut self, root: Value) -> Result<Project, ComposeError> {
        self.ignored.collect(&root, self.options.compat);
        let Value::Object(mut root) = root else {
            return Err(ComposeError::new("top-level object must be a mapping"));
        };
        let services = root.get_mut("services").and_then(Value::as_object_mut);
        for service in services.into_iter().flat_map(Map::values_mut) {
            label_file::resolve(service, &self.options.env, self.budget)?;
        }
        self.decoder.project(root, version::minor(self.version.as_deref())?)
    }

    fn in_file(&self, error: ComposeError, file: &File) -> ComposeError {
        match self.sources.iter().rev().find(|(name, _)| *name == file.name) {
            Some((name, node)) => place(error, name, node),
            None => error.in_file(&file.name),
        }
    }

    /// Locates an error found after merging, in the last file that has most of its path.
    fn place(&self, error: ComposeError) -> ComposeError {
        let found = self.sources.iter().max_by_key(|(_, node)| node.find(&error.path).1);
        match found {
            Some((name, node)) if error.file.is_none() => place(error, name, node),
            _ => error,
        }
    }
}

/// Whether there is nothing but comments.
fn text_is_empty(text: &str) -> bool {
    text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#'))
}
