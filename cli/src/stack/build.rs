//! Builds the services that have `build:` and loads their images, for `skep build`, `skep up` and
//! `skep stack deploy --build`.

use std::collections::BTreeMap;
use std::io::Cursor;
use std::path::{Path, PathBuf};

use skep_compose::{Build, Interpolation, Warning, discover};

use super::files::{self, Files, Found};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::toolchain::Job;
use crate::{args, image, out};

/// `skep build`.
pub(crate) async fn run(client: &Client, args: &args::Build) -> CliResult<()> {
    if let Some(tag) = &args.tag {
        let context = match args.names.as_slice() {
            [] => std::env::current_dir()?,
            [path] => std::path::absolute(path)?,
            _ => return Err(CliError::new("--tag takes one project directory")),
        };
        let target = args.target.as_deref().unwrap_or_default();
        let job = Job { name: tag, context: &context, target, variables: &BTreeMap::new() };
        return load(client, tag, read(&job.run().await?)?).await;
    }
    let (mut compose, mut selected) = (args.files.clone(), args.names.as_slice());
    // A single name may be the directory of a compose file instead of a service.
    if let ([directory], []) = (selected, compose.files.as_slice()) {
        let directory = std::path::absolute(directory)?.to_string_lossy().into_owned();
        let found = discover::files(&directory, &BTreeMap::new(), &Files).unwrap_or_default();
        if !found.is_empty() {
            let absolute = |file: &String| Path::new(&directory).join(file).display().to_string();
            (compose.files, selected) = (found.iter().map(absolute).collect(), &[]);
        }
    }
    let single = "to build a single project, run `skep build -t NAME DIRECTORY`";
    files::paths(&compose).map_err(|error| error.hint(single))?;
    let mut found = files::load(&compose, Interpolation::On)?;
    let all = &mut found.loaded.project.services;
    all.retain(|name, service| {
        service.build != Build::default() && (selected.is_empty() || selected.contains(name))
    });
    if let Some(name) = selected.iter().find(|name| !all.contains_key(*name)) {
        return Err(CliError::new(format!("{name:?} is not a service with `build:`")).hint(single));
    }
    if all.is_empty() {
        return Err(CliError::new("no service in the compose file has `build:`").hint(single));
    }
    for warning in &found.loaded.warnings {
        let Warning::Unsupported(keys) = warning else { continue };
        for key in keys.iter().filter(|key| key.starts_with("build.")) {
            out::note(&format!("Ignoring {key}: builds use only `context`, `target` and `args`"));
        }
    }
    let stack = found.project_name(None)?;
    services(client, &mut found, &stack).await
}

/// Builds and loads every service with `build:`, and names the image if the service does not.
/// Nothing is loaded unless every build succeeds.
pub(super) async fn services(client: &Client, found: &mut Found, stack: &str) -> CliResult<()> {
    found.loaded.warnings.retain_mut(|warning| {
        let Warning::Unsupported(keys) = warning else { return true };
        keys.retain(|key| key != "build");
        !keys.is_empty()
    });
    // Held in memory, because two services may build to the same output file.
    let mut images = BTreeMap::<String, (Build, Vec<u8>)>::new();
    for (name, service) in &mut found.loaded.project.services {
        let build = &service.build;
        let Some(context) = context(&found.folder, build) else { continue };
        if service.image.is_empty() {
            service.image = format!("{stack}-{name}:latest").to_lowercase();
        }
        match images.get(&service.image) {
            None => {}
            Some((earlier, _)) if earlier == build => continue,
            Some(_) => {
                return Err(CliError::new(format!(
                    "two different builds produce the image {}",
                    service.image
                ))
                .hint(format!("set a different `image:` for service {name}")));
            }
        }
        warn_of_docker_options(name, build);
        let job = Job { name, context: &context, target: &build.target, variables: &build.args };
        images.insert(service.image.clone(), (build.clone(), read(&job.run().await?)?));
    }
    for (tag, (_, component)) in images {
        load(client, &tag, component).await?;
    }
    Ok(())
}

/// The absolute build context, if the service has `build:`.
pub(super) fn context(directory: &str, build: &Build) -> Option<PathBuf> {
    (*build != Build::default())
        .then(|| Path::new(directory).join(&build.context).components().collect())
}

fn warn_of_docker_options(service: &str, build: &Build) {
    for (key, is_unset) in [
        ("dockerfile", build.dockerfile.is_empty()),
        ("labels", build.labels.is_empty()),
        ("cache_from", build.cache_from.is_empty()),
        ("extra_hosts", build.extra_hosts.is_empty()),
        ("network", build.network.is_empty()),
    ] {
        if !is_unset {
            out::note(&format!(
                "Ignoring build.{key} of service {service}: it applies only to Dockerfiles"
            ));
        }
    }
}

fn read(component: &Path) -> CliResult<Vec<u8>> {
    std::fs::read(component).map_err(|error| CliError::io("open", component, &error))
}

async fn load(client: &Client, tag: &str, component: Vec<u8>) -> CliResult<()> {
    image::upload(client, tag, Box::new(Cursor::new(component))).await?;
    out::line(&format!("Loaded image: {tag}"))
}
