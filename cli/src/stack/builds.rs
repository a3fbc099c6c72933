//! Builds the services that have `build:` and loads their images, for `skep build`, `skep up` and
//! `skep stack deploy --build`. `skep build --push` pushes them instead.

mod check;
mod commands;
mod earlier;
mod exports;
mod fetch;
mod footprint;
mod imports;
mod load;
mod parts;
mod schedule;
mod upcoming;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use skep_build::stack::commands::of_image;
use skep_build::stack::context;
use skep_build::{
    Artifact, BuildFiles, Docker, Invocation, Job, Report, Service, Unchanged, Unknowns,
    context_metadata,
};
use skep_compose::{Build, Interpolation, Warning, discover};

pub(super) use self::check::failed_plans;
pub(super) use self::commands::{adapt, refusal};
pub(super) use self::earlier::keep_builds;
use self::exports::follow_exports;
use self::fetch::Images;
use self::load::load_all;
pub(super) use self::load::{Purpose, remove_trial_images};
pub(super) use self::parts::parts_of;
use self::parts::{Composer, Part, Paths, compose_ready_made, link_wash_service};
use self::schedule::Scheduled;
use super::files::{self, Files, Found};
use super::push::{self, Registries};
use super::warnings;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{args, out};

/// The images to build, with all that their jobs borrow.
#[derive(Default)]
struct Builds {
    images: Vec<Image>,
    /// Also those of the services that are not built now.
    contexts: Vec<PathBuf>,
    /// Where the paths of a compose file start.
    directory: PathBuf,
    unknowns: Rc<Unknowns>,
    refusal: Option<skep_api::Error>,
    may_ask: bool,
    is_development: bool,
}

struct Image {
    tag: String,
    /// For messages.
    name: String,
    context: PathBuf,
    build: Build,
    /// The services that may run it.
    services: Vec<Service>,
    invocation: Option<Invocation>,
    parts: Vec<Part>,
}

/// `skep build`.
pub(crate) async fn run(client: &Client, args: &args::Build) -> CliResult<()> {
    let (builds, files) = if let Some(tag) = &args.tag {
        let (mut builds, files) = single(args, tag)?;
        Box::pin(earlier::keep_single(client, &mut builds.images[0])).await?;
        (builds, files)
    } else {
        files::detect_tenant(client).await;
        let (mut found, stack, selected) = requested_stack(args)?;
        Box::pin(keep_builds(client, &mut found, &stack, true)).await?;
        (Builds::of(&mut found, &stack, selected)?, found.build_files)
    };
    let images = Box::pin(builds.run(Images::Daemon(client), &files, unchanged(args), &[])).await?;
    imports::warn_of_missing(&images);
    load_all(client, images, unchanged(args), Purpose::Any).await.map(drop)
}

/// `skep build --push`.
pub(crate) fn and_push(args: &args::Build) -> CliResult<()> {
    let registries = Registries::new(&args.insecure_registry, &args.registry_ca)?;
    let (builds, files) = requested(args)?;
    builds.images.iter().try_for_each(|image| push::check_name(&image.tag))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let images = runtime.block_on(builds.run(
        Images::Registries(&registries),
        &files,
        unchanged(args),
        &[],
    ))?;
    imports::warn_of_missing(&images);
    runtime.block_on(registries.push(images))
}

/// `skep build --plan`.
pub(crate) fn print_plans(args: &args::Build) -> CliResult<()> {
    let (builds, files) = requested(args)?;
    for (index, image) in builds.images.iter().enumerate() {
        warn_of_docker_options(&image.name, &image.build);
        let mut report = Report::default();
        let planned = builds.job(image, &files).explain(&mut report);
        let first = ["image", &image.tag, &image.context.to_string_lossy()].map(str::to_owned);
        let rows = [first].into_iter().chain(report.choices().iter().cloned());
        let rows = rows.chain(image.parts.iter().map(Part::choice)).map(Vec::from).collect();
        let table = out::table(["CHOICE", "VALUE", "CAUSE"].map(str::to_owned).into(), rows);
        out::raw(format!("{}{table}", if index > 0 { "\n" } else { "" }).as_bytes())?;
        report.notes().iter().for_each(|message| out::note(message));
        if planned.is_err() || index + 1 == builds.images.len() {
            builds.unknowns.take_text(true).into_iter().for_each(out::warn);
        }
        planned.map_err(skep_api::Error::from)?;
    }
    Ok(builds.refusal.map_or(Ok(()), Err)?)
}

fn unchanged(args: &args::Build) -> Unchanged {
    if args.no_cache { Unchanged::Rebuild } else { Unchanged::Skip }
}

/// The images of the command line.
fn requested(args: &args::Build) -> CliResult<(Builds, BuildFiles)> {
    if let Some(tag) = &args.tag {
        return single(args, tag);
    }
    let (mut found, stack, selected) = requested_stack(args)?;
    Ok((Builds::of(&mut found, &stack, selected)?, found.build_files))
}

/// Its compose files, the stack's name and the selected services.
fn requested_stack(args: &args::Build) -> CliResult<(Found, String, &[String])> {
    let (mut compose, mut selected) = (args.files.clone(), args.names.as_slice());
    // A single name may be the directory of a compose file instead of a service.
    if let ([directory], []) = (selected, compose.files.as_slice()) {
        let directory = std::path::absolute(directory)?.to_string_lossy().into_owned();
        let mut found = discover::files(&directory, &BTreeMap::new(), &Files).unwrap_or_default();
        // A project's directory often has the name of its service.
        if found.is_empty()
            && files::paths(&compose).ok().is_none_or(|own| files::is_marker(&own[0]))
        {
            found.extend(files::marker(&directory));
        }
        if !found.is_empty() {
            let absolute = |file: &String| Path::new(&directory).join(file).display().to_string();
            (compose.files, selected) = (found.iter().map(absolute).collect(), &[]);
        }
    }
    let single = "to build a single project, run `skep build -t NAME DIRECTORY`";
    files::paths(&compose).map_err(|error| error.hint(single))?;
    let mut found = files::load(&compose, Interpolation::On)?;
    let is_built = |name: &String| {
        found.loaded.project.services.get(name).is_some_and(|it| it.build != Build::default())
    };
    if let Some(name) = selected.iter().find(|name| !is_built(name)) {
        return Err(CliError::new(format!("{name:?} is not a service with `build:`")).hint(single));
    }
    if !found.loaded.project.services.keys().any(is_built) {
        return Err(CliError::new("no service in the compose file has `build:`").hint(single));
    }
    for warning in &found.loaded.warnings {
        let Warning::Unsupported(keys) = warning else { continue };
        for key in keys.iter().filter(|key| key.starts_with("build.")) {
            out::warn(warnings::unused_build_key(key));
        }
    }
    let stack = found.project_name(None)?;
    set_target(&mut found, args.target.as_deref(), selected)?;
    for service in
        found.loaded.project.services.values_mut().filter(|it| it.build != Build::default())
    {
        service.build.args.extend(arguments(args)?);
    }
    Ok((found, stack, selected))
}

/// The image of `--tag`.
fn single(args: &args::Build, tag: &str) -> CliResult<(Builds, BuildFiles)> {
    let context = match args.names.as_slice() {
        [] => std::env::current_dir()?,
        [path] => std::path::absolute(path)?,
        _ => return Err(CliError::new("--tag takes one project directory")),
    };
    let files = build_files_in(&context).unwrap_or_default();
    let mut build = Build { target: args.target.clone().unwrap_or_default(), ..Build::default() };
    build.args.extend(arguments(args)?);
    if let Some(file) = &args.file {
        let path = std::path::absolute(file)?;
        if !path.is_file() {
            return Err(CliError::new(format!("--file {} is not a file", file.display()))
                .hint("name a Dockerfile by its path from the current directory"));
        }
        build.dockerfile = path.strip_prefix(&context).unwrap_or(&path).display().to_string();
    }
    let image = Image {
        tag: tag.to_owned(),
        name: tag.to_owned(),
        context,
        build,
        services: Vec::new(),
        invocation: None,
        parts: Vec::new(),
    };
    Ok((
        Builds { directory: image.context.clone(), images: vec![image], ..Builds::default() },
        files,
    ))
}

/// The values of `--build-arg`. One without a value is inherited.
fn arguments(args: &args::Build) -> CliResult<Vec<(String, Option<String>)>> {
    let pairs = args.build_arg.iter().map(|text| match text.split_once('=') {
        Some(("", _)) => {
            Err(CliError::new("a --build-arg has no name").hint("write it like `MODE=production`"))
        }
        Some((name, value)) => Ok((name.to_owned(), Some(value.to_owned()))),
        None => Ok((text.clone(), None)),
    });
    pairs.collect()
}

/// The private files of the stack in `directory`, if it has one that loads.
fn build_files_in(directory: &Path) -> Option<BuildFiles> {
    let names = discover::files(directory.to_str()?, &BTreeMap::new(), &Files).ok();
    let names = names.filter(|names| !names.is_empty())?;
    let files = names.iter().map(|name| directory.join(name).display().to_string()).collect();
    let compose = args::ComposeFiles { files, ..Default::default() };
    Some(files::load(&compose, Interpolation::On).ok()?.build_files)
}

/// Applies `--target` to the only image that is built. Without `selected` names, all services count.
pub(super) fn set_target(
    found: &mut Found,
    target: Option<&str>,
    selected: &[String],
) -> CliResult<()> {
    let Some(target) = target else { return Ok(()) };
    let web = found.loaded.project.services.get("web").filter(|_| found.is_generated);
    let shared = web.map(|web| web.build.clone());
    let services = found.loaded.project.services.iter_mut();
    let services =
        services.filter(|(_, it)| shared.as_ref().is_none_or(|build| it.build == *build));
    let built =
        services.filter(|(name, it)| it.build != Build::default() && is_selected(selected, name));
    let built = Vec::from_iter(built);
    if built.is_empty() || (built.len() > 1 && !found.is_generated) {
        return Err(CliError::new(format!("--target {target} needs exactly one service to build"))
            .hint("set `build.target` in the compose file"));
    }
    built.into_iter().for_each(|(_, service)| target.clone_into(&mut service.build.target));
    Ok(())
}

fn is_selected(selected: &[String], name: &String) -> bool {
    selected.is_empty() || selected.contains(name)
}

/// Builds and loads every service with `build:`, and names the image if the service does not.
/// Nothing is built unless the compose file converts to a stack, and nothing is loaded unless every
/// build succeeds. `edited` has the files that caused the build, if they are known.
pub(super) async fn services(
    client: &Client,
    found: &mut Found,
    stack: &str,
    edited: &[PathBuf],
    purpose: Purpose<'_>,
) -> CliResult<()> {
    let builds = Builds::of(found, stack, &[])?;
    found.check(stack, &builds.contexts)?;
    found.loaded.warnings.retain_mut(|warning| {
        let Warning::Unsupported(keys) = warning else { return true };
        keys.retain(|key| key != "build");
        !keys.is_empty()
    });
    let from = Images::Daemon(client);
    let tags = Vec::from_iter(builds.images.iter().map(|image| image.tag.as_str()));
    let will_run = !matches!(purpose, Purpose::DryRun(_));
    let mut images = tokio::select! {
        // It subscribes before the first build starts.
        biased;
        never = Box::pin(upcoming::send_all(client, &found.build_files, &tags)), if will_run => {
            match never {}
        }
        images = Box::pin(builds.run(from, &found.build_files, Unchanged::Skip, edited)) => images?,
    };
    Box::pin(link_wash_service(from, (&mut *found, stack), &mut images)).await?;
    imports::warn_of_missing(&images);
    Box::pin(compose_ready_made(from, (&mut *found, stack), Paths::Build, &mut images)).await?;
    for (tag, artifact) in &images {
        let guesses = match artifact {
            Artifact::Interpreted(app) => app.guesses.clone(),
            Artifact::Archive { .. } => skep_build::Guesses::default(),
            Artifact::Component(_) | Artifact::App(_) => continue,
        };
        found.guesses.insert(tag.clone(), guesses);
    }
    Box::pin(follow_exports(client, found, stack, &images)).await?;
    found.built = load_all(client, images, Unchanged::Skip, purpose).await?;
    Ok(())
}

/// Composes and loads the services that consist of images, for a deploy without `--build`.
pub(super) async fn compose_images(
    client: &Client,
    found: &mut Found,
    stack: &str,
    purpose: Purpose<'_>,
) -> CliResult<()> {
    found.unknowns.take_text(false).into_iter().for_each(out::warn);
    let (from, mut images) = (Images::Daemon(client), BTreeMap::new());
    Box::pin(compose_ready_made(from, (&mut *found, stack), Paths::Skip, &mut images)).await?;
    found.built = load_all(client, images, Unchanged::Skip, purpose).await?;
    Ok(())
}

impl Builds {
    /// Names the images that have no name, and checks the `build:` of each selected service.
    fn of(found: &mut Found, stack: &str, selected: &[String]) -> CliResult<Self> {
        adapt(found, stack);
        let mut builds = Self {
            images: Vec::new(),
            contexts: Vec::new(),
            directory: PathBuf::from(&found.dir),
            unknowns: found.unknowns.clone(),
            refusal: refusal(found),
            may_ask: found.may_ask,
            is_development: found.is_development,
        };
        for (name, service) in &found.loaded.project.services.clone() {
            let Some(context) = context(&found.dir, &service.build) else { continue };
            builds.contexts.push(context.clone());
            let parts = parts_of(&found.dir, service);
            builds.contexts.extend(parts.iter().filter_map(|part| part.path.clone()));
            if !is_selected(selected, name) || service.is_external() {
                continue;
            }
            // An earlier build may create a `.wasm` file.
            if context.extension().is_none_or(|extension| extension != "wasm") {
                context_metadata(name, &context).map_err(skep_api::Error::from)?;
            }
            let owner = found.image_owner(name).to_owned();
            let tag = tag_of(found, stack, name);
            found
                .loaded
                .project
                .services
                .entry(name.clone())
                .and_modify(|it| it.image.clone_from(&tag));
            match builds.images.iter().find(|image| image.tag == tag) {
                Some(earlier) if earlier.build == service.build && earlier.parts == parts => {}
                Some(_) => {
                    return Err(CliError::new(format!(
                        "two different builds produce the image {tag}"
                    ))
                    .hint(format!("set a different `image:` for service {name}")));
                }
                None => {
                    let (build, services) = (service.build.clone(), services_of(found, &context));
                    let invocation =
                        of_image(&found.loaded.project, &found.invocations, name, &tag)?;
                    builds.images.push(Image {
                        tag,
                        name: owner,
                        context,
                        build,
                        services,
                        invocation,
                        parts,
                    });
                }
            }
        }
        Ok(builds)
    }

    fn job<'a>(&'a self, image: &'a Image, files: &'a BuildFiles) -> Job<'a> {
        Job {
            name: &image.name,
            context: &image.context,
            target: &image.build.target,
            variables: &image.build.args,
            docker: Docker::new(&image.build.dockerfile, image.invocation.as_ref()),
            contexts: &self.contexts,
            services: &image.services,
            files,
            unknowns: &self.unknowns,
            unchanged: Unchanged::Skip,
            is_quiet: false,
            may_ask: self.may_ask,
            is_development: self.is_development,
            note: schedule::note,
        }
    }

    async fn run(
        &self,
        images: Images<'_>,
        files: &BuildFiles,
        unchanged: Unchanged,
        edited: &[PathBuf],
    ) -> CliResult<BTreeMap<String, Artifact>> {
        self.refusal.clone().map_or(Ok(()), Err)?;
        let mut all = Vec::new();
        for image in &self.images {
            let work = Box::pin(async move {
                warn_of_docker_options(&image.name, &image.build);
                let is_quiet = are_in_other_contexts(edited, &image.context, &self.contexts);
                let job = Job { unchanged, is_quiet, ..self.job(image, files) };
                let artifact = job.run().await.map_err(skep_api::Error::from)?;
                let (contexts, is_development) = (&self.contexts, self.is_development);
                let unknowns = &*self.unknowns;
                let composer =
                    Composer { images, contexts, files, unknowns, unchanged, is_development };
                Box::pin(composer.complete((&job, &self.directory), artifact, &image.parts)).await
            });
            let parts = image.parts.iter().filter_map(|part| part.path.as_ref());
            let contexts = Vec::from_iter(parts.chain([&image.context]));
            all.push(Scheduled::new(&image.name, &contexts, work));
        }
        let artifacts = schedule::run(all).await;
        self.unknowns.take_text(false).into_iter().for_each(out::warn);
        let artifacts = artifacts?;
        Ok(self.images.iter().map(|it| it.tag.clone()).zip(artifacts).collect())
    }
}

/// The image that the service `name` builds.
fn tag_of(found: &Found, stack: &str, name: &str) -> String {
    match found.loaded.project.services[name].image.as_str() {
        "" => format!("{stack}-{}:latest", found.image_owner(name)).to_lowercase(),
        image => image.to_owned(),
    }
}

/// The services that are built from `own`, or that have no build and may use its image.
fn services_of(found: &Found, own: &Path) -> Vec<Service> {
    let all = found.loaded.project.services.iter();
    let related = all.filter(|(_, it)| context(&found.dir, &it.build).is_none_or(|it| it == own));
    let services = related.map(|(name, service)| Service {
        name: name.clone(),
        command: service.command.clone(),
        variables: service.environment.keys().cloned().collect(),
    });
    services.collect()
}

/// Whether there are `files`, and the innermost context of each is not `own`.
fn are_in_other_contexts(files: &[PathBuf], own: &Path, contexts: &[PathBuf]) -> bool {
    let is_in_other = |file: &PathBuf| {
        let innermost = file.ancestors().find(|path| contexts.iter().any(|it| it == path));
        innermost.is_some_and(|context| context != own)
    };
    !files.is_empty() && files.iter().all(is_in_other)
}

fn warn_of_docker_options(service: &str, build: &Build) {
    for (key, is_unset) in [
        ("labels", build.labels.is_empty()),
        ("cache_from", build.cache_from.is_empty()),
        ("extra_hosts", build.extra_hosts.is_empty()),
        ("network", build.network.is_empty()),
    ] {
        if !is_unset {
            schedule::note(&warnings::docker_build_key(key, service));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_belongs_to_its_innermost_context() {
        let contexts = ["/app", "/app/api"].map(PathBuf::from);
        let is_quiet = |files: &[&str]| {
            let files: Vec<_> = files.iter().map(PathBuf::from).collect();
            contexts.each_ref().map(|own| are_in_other_contexts(&files, own, &contexts))
        };
        assert_eq!(is_quiet(&["/app/api/src/lib.rs"]), [true, false]);
        assert_eq!(is_quiet(&["/app/src/lib.rs"]), [false, true]);
        assert_eq!(is_quiet(&["/app/api/src/lib.rs", "/shared/lib.rs"]), [false, false]);
        assert_eq!(is_quiet(&[]), [false, false]);
    }
}
