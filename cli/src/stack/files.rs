//! Finds and loads compose files.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::OnceLock;

use skep_api::{SecretBytes, Tenant};
use skep_build::stack::containers::FailedPlan;
use skep_build::stack::{Stack, context, projects};
use skep_build::{BuildFiles, Guesses, Invocation, LocalDisk, Unknowns, project_marker};
use skep_compose::{
    Compat, ComposeError, Conversion, Interpolation, Loaded, Options, Project, ReadFile,
    SourceFile, StackSpec, discover,
};
use skep_wire::pb;

use super::warnings;
use crate::args::{ComposeFiles, Dialect};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::user_file::{decode, read_bounded};

/// Part of the environment: the variables of the tenant for whom this process reads compose files.
static TENANT_VARIABLES: OnceLock<BTreeMap<String, String>> = OnceLock::new();

/// Ends the name of the override file that `skep up` writes.
pub(super) const OVERRIDE_EXTENSION: &str = "skep.yaml";

/// Reads the files that compose files name.
pub(super) struct Files;

impl ReadFile for Files {
    fn read(&self, path: &str) -> std::io::Result<Vec<u8>> {
        read_file(Path::new(path))
    }

    fn has_entry(&self, path: &str) -> bool {
        exists(path)
    }
}

/// Like [`Files`], and keeps the text of the compose files that others include or extend.
#[derive(Default)]
struct Included(RefCell<BTreeMap<String, String>>);

impl ReadFile for Included {
    fn read(&self, path: &str) -> std::io::Result<Vec<u8>> {
        let bytes = Files.read(path)?;
        let is_yaml = Path::new(path).extension().is_some_and(|it| it == "yml" || it == "yaml");
        if is_yaml && let Ok(text) = skep_api::decode_text(&bytes) {
            self.0.borrow_mut().insert(path.to_owned(), text);
        }
        Ok(bytes)
    }

    fn has_entry(&self, path: &str) -> bool {
        exists(path)
    }
}

/// Like [`Files`], with a placeholder for content that cannot be read before the build.
struct BeforeBuild {
    /// The files that a build may create.
    outputs: Vec<String>,
    /// The files that got a placeholder.
    replaced: RefCell<Vec<String>>,
}

impl ReadFile for BeforeBuild {
    fn read(&self, path: &str) -> std::io::Result<Vec<u8>> {
        match std::fs::metadata(path) {
            // A pipe can be read only once.
            Ok(found) if path.starts_with("/dev/") || !(found.is_file() || found.is_dir()) => {}
            Err(_) if self.outputs.iter().any(|output| output == path) => {}
            _ => return Files.read(path),
        }
        self.replaced.borrow_mut().push(path.to_owned());
        Ok(b"placeholder".to_vec())
    }
}

/// Loaded compose files, and where they were found.
pub(super) struct Found {
    pub(super) loaded: Loaded,
    /// The base directory of relative paths.
    pub(super) dir: String,
    pub(super) compat: Compat,
    pub(super) build_files: BuildFiles,
    /// Skep wrote the compose file for a project that has none, so its services have one image.
    pub(super) is_generated: bool,
    /// A build may ask the user a question.
    pub(super) may_ask: bool,
    /// `skep up` runs it, so builds keep debug information.
    pub(super) is_development: bool,
    /// The images that were just built, by tag. Another build may take a tag before the deploy.
    pub(super) built: BTreeMap<String, String>,
    /// What those builds have guessed, by tag.
    pub(super) guesses: BTreeMap<String, Guesses>,
    /// How the file starts each service with a built image, from before its command was adapted.
    pub(super) invocations: BTreeMap<String, Invocation>,
    /// The lines that the plans do not follow.
    pub(super) unknowns: Rc<Unknowns>,
    /// The services that cannot start until the user accepts a risk.
    pub(super) unaccepted: Vec<FailedPlan>,
    /// The name and text of each file, to find the lines of later errors.
    texts: Vec<(String, String)>,
}

impl Found {
    /// The stack's name, if `given`, the environment or the file states one.
    pub(super) fn stated_name(&self, given: Option<&str>) -> CliResult<Option<String>> {
        let name =
            discover::name(given, &environment(), &self.dir, &self.loaded.project.name, &Files);
        Ok(name.map_err(skep_api::Error::from)?)
    }

    /// The stack's name: `given`, else from the environment or the file, else the directory's.
    pub(super) fn project_name(&self, given: Option<&str>) -> CliResult<String> {
        Ok(self.stated_name(given)?.unwrap_or_else(|| discover::name_of_folder(&self.dir)))
    }

    /// The service after which the image of `service` is named, if it has no `image:`.
    pub(super) fn image_owner<'a>(&self, service: &'a str) -> &'a str {
        let all = &self.loaded.project.services;
        let differs = all.get("web").zip(all.get(service)).is_some_and(|(a, b)| a.build != b.build);
        if self.is_generated && all.len() > 1 && !differs { "web" } else { service }
    }

    /// Finds the mistakes that [`Self::spec`] would, before the `contexts` are built. A config's
    /// file in one of them may be a result of the build.
    pub(super) fn check(&self, stack: &str, contexts: &[PathBuf]) -> CliResult<()> {
        let files = self.before_build(contexts);
        self.convert(stack, &self.loaded.project, &files).map_err(skep_api::Error::from)?;
        for path in files.replaced.take().iter().filter(|path| !Path::new(path).exists()) {
            out::warn(warnings::missing_output(path));
        }
        Ok(())
    }

    /// The objects of a variant of the project, unless some of its content is not known yet.
    pub(super) fn draft(
        &self,
        stack: &str,
        project: &Project,
        builds: bool,
    ) -> Result<Option<StackSpec>, ComposeError> {
        let built = self.loaded.project.services.values().filter(|_| builds);
        let contexts = built.filter_map(|it| context(&self.dir, &it.build));
        let files = self.before_build(&Vec::from_iter(contexts));
        let mut spec = self.convert(stack, project, &files)?;
        // The images are not composed yet.
        for (_, option) in skep_api::PartRole::OPTIONS {
            spec.services
                .iter_mut()
                .for_each(|it| drop(it.labels.remove(&format!("skep.{option}"))));
        }
        Ok(files.replaced.take().is_empty().then_some(spec))
    }

    /// The same files with a variant of their project, of which nothing is planned yet.
    #[cfg(feature = "node")]
    pub(super) fn with_project(&self, project: Project) -> Self {
        let private = self.build_files.private.clone();
        let (built, guesses, invocations, unknowns, unaccepted) = Default::default();
        Self {
            loaded: Loaded { project, ..self.loaded.clone() },
            dir: self.dir.clone(),
            build_files: BuildFiles { private, ..BuildFiles::default() },
            texts: self.texts.clone(),
            built,
            guesses,
            invocations,
            unknowns,
            unaccepted,
            ..*self
        }
    }

    /// What the plans see of it.
    pub(super) fn stack(&self) -> Stack<'_> {
        let (project, sources) = (&self.loaded.project, sources(&self.texts));
        Stack {
            project,
            directory: &self.dir,
            sources,
            is_generated: self.is_generated,
            disk: &LocalDisk,
        }
    }

    fn before_build(&self, contexts: &[PathBuf]) -> BeforeBuild {
        let mut outputs: Vec<String> =
            self.loaded.project.configs.values().map(|config| config.file.clone()).collect();
        outputs.retain(|file| {
            let path = Path::new(&self.dir).join(file);
            contexts.iter().any(|context| path.starts_with(context))
        });
        BeforeBuild { outputs, replaced: RefCell::default() }
    }

    fn convert(
        &self,
        stack: &str,
        project: &Project,
        files: &dyn ReadFile,
    ) -> Result<StackSpec, ComposeError> {
        let conversion = Conversion { env: environment(), compat: self.compat };
        skep_compose::convert_files(stack, project, &conversion, files, &sources(&self.texts))
    }

    /// The stack's objects, with the registry `credentials` of each image.
    pub(super) fn spec(
        &self,
        stack: &str,
        credentials: impl Fn(&str) -> CliResult<Option<SecretBytes>>,
    ) -> CliResult<StackSpec> {
        let mut spec =
            self.convert(stack, &self.loaded.project, &Files).map_err(skep_api::Error::from)?;
        for service in &mut spec.services {
            let component = &mut service.task.component;
            component.registry_auth = credentials(&component.image)?;
            if let Some(pinned) = self.built.get(&component.image) {
                component.image.clone_from(pinned);
            }
        }
        Ok(spec)
    }

    /// The managers' refusal of a deploy, with the line that it is about.
    pub(super) fn refusal(&self, stack: &str, status: &tonic::Status) -> CliError {
        let error = skep_wire::from_status(status);
        let files = sources(&self.texts);
        CliError::from_daemon(&skep_compose::locate_refusal(
            error,
            stack,
            &self.loaded.project,
            &files,
        ))
    }
}

/// Reads the files that [`paths`] selects, as `stack deploy` does.
pub(super) fn load(args: &ComposeFiles, interpolation: Interpolation) -> CliResult<Found> {
    load_as(Compat::Both, args, interpolation)
}

/// Reads them as Docker Compose does.
#[cfg(feature = "node")]
pub(super) fn load_for_up(args: &ComposeFiles) -> CliResult<Found> {
    load_as(Compat::Spec, args, Interpolation::On)
}

fn load_as(default: Compat, args: &ComposeFiles, interpolation: Interpolation) -> CliResult<Found> {
    let files = paths(args)?;
    let compat = match args.compat {
        // The override file belongs to `skep up`, and Docker Compose reads it too.
        None if files.iter().any(|file| is_override(file)) => Compat::Spec,
        None => default,
        Some(Dialect::Swarm) => Compat::Swarm,
        Some(Dialect::Spec) => Compat::Spec,
    };
    let current = std::env::current_dir()?;
    let working_dir = match files[0].as_str() {
        "-" => current,
        file => current.join(Path::new(file).parent().unwrap_or(Path::new(""))),
    };
    let is_generated = is_marker(&files[0]) && files[1..].iter().all(|file| is_override(file));
    let texts = files.iter().map(|file| source_text(file)).collect::<CliResult<Vec<_>>>()?;
    let texts: Vec<_> = files.into_iter().zip(texts).collect();
    let sources = sources(&texts);
    let dir = working_dir.to_string_lossy().into_owned();
    let options = Options {
        env: environment(),
        working_dir: dir.clone(),
        home: std::env::var("HOME").ok(),
        interpolation,
        compat,
        profiles: args.profiles.clone(),
        env_files: args.env_files.clone(),
    };
    let included = Included::default();
    let loaded = skep_compose::load(&sources, &options, &included);
    let mut loaded = loaded.map_err(skep_api::Error::from)?;
    skep_compose::advise(&mut loaded, &sources, &options, &Files);
    let named = texts.iter().map(|it| &it.0).filter(|it| !is_marker(it));
    let named = named.filter_map(|it| Path::new(it).file_name());
    loaded.inputs.extend(named.map(|it| (format!("file {}", it.display()), it != "-")));
    loaded.inputs.extend(args.files.is_empty().then(|| ("file *".to_owned(), false)));
    let texts: Vec<_> = included.0.into_inner().into_iter().chain(texts).collect();
    skep_compose::add_inputs(&mut loaded, &self::sources(&texts), &options, &Files);
    let given = texts.iter().map(|(name, _)| name).filter(|name| !is_marker(name));
    let secrets = loaded.project.secrets.values().map(|secret| &secret.file);
    let secrets = secrets.filter(|file| !file.is_empty());
    let env_files = loaded.project.services.values().flat_map(|service| &service.env_file);
    let named = secrets.chain(env_files.map(|file| &file.path)).map(|file| working_dir.join(file));
    let private = given.chain(&args.env_files).map(PathBuf::from).chain(named).collect();
    let build_files = BuildFiles { private, ..BuildFiles::default() };
    let (may_ask, built, guesses, invocations, unknowns, unaccepted) = Default::default();
    Ok(Found {
        loaded,
        dir,
        compat,
        build_files,
        is_generated,
        may_ask,
        is_development: false,
        built,
        guesses,
        invocations,
        unknowns,
        unaccepted,
        texts,
    })
}

pub(super) fn as_request(stack: &str, spec: StackSpec) -> pb::DeployStackRequest {
    pb::DeployStackRequest {
        stack: stack.to_owned(),
        networks: spec.networks.iter().map(Into::into).collect(),
        secrets: spec.secrets.iter().map(Into::into).collect(),
        configs: spec.configs.iter().map(Into::into).collect(),
        services: spec.services.iter().map(Into::into).collect(),
        external_networks: spec.external_networks,
        ..Default::default()
    }
}

fn sources(texts: &[(String, String)]) -> Vec<SourceFile<'_>> {
    texts.iter().map(|(name, text)| SourceFile { name, text }).collect()
}

/// The compose files on the command line, or else those in the current directory. Never empty.
pub(super) fn paths(args: &ComposeFiles) -> CliResult<Vec<String>> {
    let found = paths_if_any(args)?;
    match found.is_empty() {
        false => Ok(found),
        true => {
            Err(CliError::new("Specify a Compose file (with --compose-file)").hint(advice(args)))
        }
    }
}

pub(super) fn paths_if_any(args: &ComposeFiles) -> CliResult<Vec<String>> {
    if !args.files.is_empty() {
        return Ok(args.files.clone());
    }
    let mut found = Vec::new();
    if args.compat != Some(Dialect::Swarm) {
        let dir = std::env::current_dir()?.to_string_lossy().into_owned();
        let files = discover::files(&dir, &environment(), &Files);
        found = files.map_err(skep_api::Error::from)?;
        if found.is_empty() {
            found.extend(marker(&dir));
        }
    }
    Ok(found)
}

/// Whether anything has this path. Unlike for [`Path::exists`], a broken link counts.
pub(super) fn exists(path: impl AsRef<Path>) -> bool {
    path.as_ref().symlink_metadata().is_ok()
}

/// The `.wasm` files in the current directory.
pub(super) fn components() -> Vec<String> {
    let entries = std::fs::read_dir(".").into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut components = Vec::from_iter(names.filter(|name| name.ends_with(".wasm")));
    components.sort();
    components
}

/// What to do in a directory that is not a project.
fn advice(args: &ComposeFiles) -> String {
    let components = components();
    if components.len() > 1 {
        return format!("select a component with `-c FILE`: {}", components.join(", "));
    }
    let has_wadm = Path::new("wadm.yaml").exists();
    // With Swarm's dialect, this directory may well have a compose file or be a project.
    let is_searched = args.compat != Some(Dialect::Swarm);
    let found = if is_searched { skep_build::projects_below(Path::new(".")) } else { Vec::new() };
    if !found.is_empty() {
        return format!(
            "{}there are projects in {}. To run them, save this as compose.yaml, and add `ports:` \
             to those that serve HTTP:\n\n{}",
            if has_wadm { "Skep does not read wadm.yaml, but " } else { "" },
            found.join(", "),
            projects::compose_file(&found)
        );
    }
    if has_wadm {
        return "Skep does not read wadm.yaml; list its components in a compose.yaml".to_owned();
    }
    "run this in the directory that has compose.yaml, or name a file with `-c FILE`".to_owned()
}

/// The name of a project's file that stands in for a compose file, such as `spin.toml`.
pub(super) fn marker(directory: &str) -> Option<String> {
    project_marker(Path::new(directory))
}

pub(super) fn is_override(file: &str) -> bool {
    file.strip_suffix(OVERRIDE_EXTENSION).is_some_and(|stem| stem.ends_with('.'))
}

pub(super) fn is_marker(file: &str) -> bool {
    if file.ends_with(".wasm") {
        return Path::new(file).is_file();
    }
    let file = Path::new(file);
    // This spares the usual compose file a look at its directory.
    let is_yaml = file.extension().is_some_and(|it| it == "yml" || it == "yaml");
    !is_yaml && file.parent().and_then(project_marker).is_some_and(|name| file.ends_with(name))
}

/// Sets the tenant variables if the client's credential belongs to a tenant.
pub(super) async fn detect_tenant(client: &Client) {
    // The command itself reports any failure.
    if client.has_credential()
        && let Ok(caller) = client.operations().get_caller(pb::GetCallerRequest {}).await
        && let pb::GetCallerResponse { tenant, tenant_domain, .. } = caller.into_inner()
        && !tenant.is_empty()
    {
        set_tenant(&tenant, Tenant::default_host(&tenant, &tenant_domain).as_deref());
    }
}

pub(super) fn set_tenant(name: &str, host: Option<&str>) {
    TENANT_VARIABLES.get_or_init(|| skep_compose::tenant_variables(name, host));
}

/// The variables that are text.
pub(super) fn environment() -> BTreeMap<String, String> {
    let all = std::env::vars_os();
    all.filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
        .chain(TENANT_VARIABLES.get().cloned().unwrap_or_default())
        .collect()
}

fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let file = std::fs::File::open(path).map_err(|error| match path.read_link() {
        Ok(target) if error.kind() == std::io::ErrorKind::NotFound => {
            std::io::Error::other(format!(
                "no such file or directory: it is a link to {}; restore that, or remove the link",
                target.display()
            ))
        }
        _ if path.is_dir() => rustix::io::Errno::ISDIR.into(),
        _ => error,
    });
    read_bounded(file?)
}

fn source_text(file: &str) -> CliResult<String> {
    if is_marker(file) {
        let tenant = TENANT_VARIABLES.get().and_then(|variables| variables.get("SKEP_TENANT"));
        let text = skep_build::compose_file(Path::new(file), tenant.map(String::as_str));
        return Ok(text.map_err(skep_api::Error::from)?);
    }
    let read = match file {
        "-" => read_bounded(std::io::stdin()),
        path => read_file(Path::new(path)),
    };
    let bytes = read.map_err(|error| CliError::io("open", file.as_ref(), &error))?;
    decode(&file, &bytes)
}
