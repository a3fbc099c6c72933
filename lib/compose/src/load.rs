//! Reads compose files into a project.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde_json::{Map, Value};

use crate::budget::Budget;
use crate::decode::Decoder;
use crate::error::{Forbidden, Warning};
use crate::ignored::Ignored;
use crate::model::Project;
use crate::parse::{self, Node};
use crate::schema::{self, NEWEST};
use crate::{ComposeError, dialect, interpolate, merge, spec};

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
    /// Which dialects are understood.
    pub compat: Compat,
    /// The profiles whose services are wanted, besides those in `COMPOSE_PROFILES`; `*` is all.
    pub profiles: Vec<String>,
    /// Files with further variables, instead of `.env`.
    pub env_files: Vec<String>,
}

/// Which dialects of compose files are understood.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Compat {
    /// Files that `docker stack deploy` accepts keep that meaning; others follow the compose
    /// specification.
    #[default]
    Both,
    /// That of `docker stack deploy` alone, with its errors.
    Swarm,
    /// The compose specification alone.
    Spec,
}

/// A dialect of compose files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// That of `docker stack deploy`.
    Swarm,
    /// The compose specification.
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
}

/// Loads compose files; each overrides the earlier ones.
pub fn load(
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) -> Result<Loaded, ComposeError> {
    match options.compat {
        Compat::Swarm => swarm(files, options, read_file),
        Compat::Spec => spec::load(files, &with_env_files(options, read_file)?, read_file),
        Compat::Both => {
            let options = &with_env_files(options, read_file)?;
            swarm(files, options, read_file).or_else(|first| {
                let loaded = spec::load(files, options, read_file);
                let mut loaded =
                    loaded.map_err(|second| most_useful_error(first.clone(), second))?;
                let changed =
                    dialect::changed_environment(&loaded.project, &first, options, read_file);
                loaded.warnings.extend(changed);
                Ok(loaded)
            })
        }
    }
}

/// Chooses the error for a file that both dialects reject. For the same fault it is Docker's, whose
/// text users search for. Otherwise Docker may only be rejecting newer syntax, so the
/// specification's error is more useful.
fn most_useful_error(first: ComposeError, second: ComposeError) -> ComposeError {
    let same = first.file == second.file && first.path == second.path && first.line == second.line;
    if same { first } else { second }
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

fn swarm(
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) -> Result<Loaded, ComposeError> {
    let dialect = Dialect::Swarm;
    let budget = &Budget::new(read_file);
    let decoder = Decoder { options, dialect, budget, notices: Vec::new() };
    let mut loader = Loader { options, decoder, version: None, ignored: Ignored::default() };
    let mut merged: Option<Project> = None;
    for file in files {
        let root = &parse::parse(file.text).map_err(|error| error.in_file(file.name))?;
        let project = loader.file(root.value()).map_err(|error| place(error, file.name, root))?;
        if options.compat != Compat::Swarm
            && let Some(path) = root.marks().keys().next()
        {
            loader.decoder.notices.push(format!(
                "{}: {}: Docker's dialect ignores `!reset` and `!override`. Apply them with \
                 --compat=spec.",
                file.name,
                path.join(".")
            ));
        }
        merged = Some(match merged {
            None => project,
            Some(base) => merge::merge(base, project).map_err(|e| e.in_file(file.name))?,
        });
    }
    let project = merged.ok_or_else(no_file)?;
    let notices = loader.decoder.notices.into_iter();
    let mut warnings: Vec<Warning> = notices.map(Warning::Notice).collect();
    // Docker ignores `depends_on`, so a cycle is valid in its dialect.
    if options.compat != Compat::Swarm
        && let Err(cycle) = spec::check_cycles(&project)
    {
        warnings.push(Warning::Notice(format!(
            "{}. None of these services can start first. Remove one from `depends_on`, or ignore \
             that key with --compat=swarm.",
            cycle.message
        )));
    }
    warnings.extend(loader.ignored.into_warnings(&project));
    Ok(Loaded { project, warnings, dialect })
}

pub(crate) fn no_file() -> ComposeError {
    ComposeError::new("Specify a Compose file (with --compose-file)")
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
pub(crate) fn place(error: ComposeError, file: &str, root: &Node) -> ComposeError {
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

struct Loader<'a> {
    options: &'a Options,
    decoder: Decoder<'a>,
    /// The version of the files so far; all must have the same.
    version: Option<String>,
    ignored: Ignored,
}

impl Loader<'_> {
    fn file(&mut self, root: Value) -> Result<Project, ComposeError> {
        let version = version(&root);
        let first = self.version.get_or_insert_with(|| version.clone());
        if *first != version {
            return Err(ComposeError::new(format!(
                "version mismatched between two composefiles : {first} and {version}"
            ))
            .at(&["version".to_owned()]));
        }
        refuse_forbidden(&root)?;
        let root = match self.options.interpolation {
            Interpolation::On => interpolate::interpolate(root, &self.options.env, Dialect::Swarm)?,
            Interpolation::Off => root,
        };
        let minor = minor(&version)?;
        self.decoder.budget.charge_tree(&root)?;
        schema::validate(&root, minor)?;
        self.ignored.collect(&root);
        let Value::Object(root) = root else {
            return Err(ComposeError::new("top-level object must be a mapping"));
        };
        let project = self.decoder.project(root, minor)?;
        Ok(Project { version, ..project })
    }
}

/// The file's version; the newest if it states none, or only `3`.
fn version(root: &Value) -> String {
    let text = match root.get("version") {
        None => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    match text.as_str() {
        "" | "3" => format!("3.{NEWEST}"),
        _ => text,
    }
}

fn minor(version: &str) -> Result<u8, ComposeError> {
    let minor = version.strip_prefix("3.").and_then(|minor| {
        let number: u8 = minor.parse().ok()?;
        (number.to_string() == minor && number <= NEWEST).then_some(number)
    });
    minor.ok_or_else(|| {
        ComposeError::new(format!("unsupported Compose file version: {version}"))
            .at(&["version".to_owned()])
            .hint(format!("omit `version`, or use one from 3.0 to 3.{NEWEST}"))
    })
}

const FORBIDDEN: &[Forbidden] = &[
    ("cpu_quota", LIMITS_ELSEWHERE),
    ("cpu_shares", LIMITS_ELSEWHERE),
    ("cpuset", LIMITS_ELSEWHERE),
    ("extends", "Support for `extends` is not implemented yet."),
    ("mem_limit", LIMITS_ELSEWHERE),
    ("memswap_limit", LIMITS_ELSEWHERE),
    (
        "volume_driver",
        "Instead of setting the volume driver on the service, define a volume using the top-level \
         `volumes` option and specify the driver there.",
    ),
    (
        "volumes_from",
        "To share a volume between services, define it using the top-level `volumes` option and \
         reference it from each service that shares it using the service-level `volumes` option.",
    ),
];
const LIMITS_ELSEWHERE: &str = "Set resource limits using deploy.resources";

fn services(root: &Value) -> impl Iterator<Item = (&String, &Map<String, Value>)> {
    let services = root.get("services").and_then(Value::as_object);
    services.into_iter().flatten().filter_map(|(name, service)| Some((name, service.as_object()?)))
}

fn refuse_forbidden(root: &Value) -> Result<(), ComposeError> {
    let mut found: BTreeSet<Forbidden> = BTreeSet::new();
    let mut first: Option<[String; 3]> = None;
    for (name, service) in services(root) {
        for entry in FORBIDDEN.iter().filter(|(key, _)| service.contains_key(*key)) {
            first.get_or_insert_with(|| ["services".into(), name.clone(), entry.0.into()]);
            found.insert(*entry);
        }
    }
    let Some(first) = first else { return Ok(()) };
    let lines: Vec<String> = found.iter().map(|(key, why)| format!("`{key}`: {why}")).collect();
    let mut error = ComposeError::new("Configuration contains forbidden properties")
        .at(&first)
        .hint(lines.join("; "));
    error.forbidden = found.into_iter().collect();
    Err(error)
}
