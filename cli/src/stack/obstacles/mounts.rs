//! The mounts of a compose file for development, which would hide a build's results.

use std::path::Path;

use skep_api::Error;
use skep_compose::{Project, Service, VolumeMount};

use super::{Obstacle, Remedy};
use crate::stack::build;
use crate::stack::files::Found;

/// The directories that such files shield from a mount of the source.
const GENERATED: [&str; 5] = ["node_modules", ".venv", "venv", ".next", ".nuxt"];
const SOURCE_EXTENSIONS: [&str; 8] = ["js", "mjs", "jsx", "ts", "tsx", "py", "go", "rs"];
/// A file with one of these in its path is only read.
const SETTINGS: [&str; 9] =
    [".env", "conf", "settings", ".ini", ".toml", ".pem", ".crt", ".key", ".sh"];
const MANIFESTS: [&str; 5] =
    ["package.json", "package-lock.json", "yarn.lock", "pnpm-lock.yaml", "requirements.txt"];
const WATCH: &str = "remove the mount; `skep up --watch` rebuilds after each edit";

/// Host paths are checked only if the node `is_local`.
pub(super) fn find(found: &Found, project: &Project, is_local: bool) -> Vec<Obstacle> {
    let mut all = Vec::new();
    for (name, service) in project.services.iter().filter(|(_, it)| !it.is_external()) {
        for mount in &service.volumes {
            let (source, target) = (&mount.source, &mount.target);
            let path = Path::new(&found.dir).join(source);
            let is_bind = is_local && mount.kind == "bind" && !source.ends_with("docker.sock");
            let hiding = hides_build(&found.dir, service, mount);
            let is_zone = is_bind && ["/etc/localtime", "/etc/timezone"].contains(&source.as_str());
            let unmount = Some(Remedy::Unmount(target.clone()));
            let (why, fix, remedy) = match hiding {
                Some(_) => ("hides what the build puts there", WATCH, unmount),
                None if is_zone => {
                    ("is outside the project", "remove the mount, and set `TZ`", unmount)
                }
                None if is_bind && !path.exists() => {
                    // A name with a dot is more likely a file that the user has yet to write.
                    let is_own = path
                        .strip_prefix(&found.dir)
                        .is_ok_and(|it| !it.to_string_lossy().contains('.'));
                    (
                        "has no source",
                        "create that directory",
                        is_own.then_some(Remedy::Create(path)),
                    )
                }
                None if is_bind && path.is_file() => {
                    let is_read = mount.read_only || SETTINGS.iter().any(|it| source.contains(it));
                    let remedy = is_read.then(|| Remedy::PassFile(target.clone()));
                    ("is a single file", "pass it in `configs` or `secrets`", remedy)
                }
                None => continue,
            };
            let error = Error::invalid(format!("service {name}: the mount at {target} {why}"));
            let choice = service.build.args.get(skep_build::DOCKERFILE_ARGUMENT);
            let is_as_before = choice.is_some_and(|it| it.as_deref() != Some("follow"));
            all.push(Obstacle {
                error: found.locate(error.hint(fix), &["services", name, "volumes"]),
                is_certain: hiding == Some(true) && !is_as_before,
                remedy: remedy.map(|it| (name.clone(), it)),
            });
        }
    }
    all
}

/// The mount that gives a language's own image its code.
pub(in crate::stack) fn of_source(service: &Service) -> Option<&VolumeMount> {
    let uses = |target: &str| {
        Path::new(&service.working_dir).starts_with(target)
            || service.command.iter().any(|word| word.contains(target))
    };
    let mut binds =
        service.volumes.iter().filter(|it| it.kind == "bind" && service.build.context.is_empty());
    binds.find(|it| uses(&it.target) && Path::new(&it.source).is_dir())
}

/// If the mount has the source or its packages, whether the app certainly cannot run beneath it.
fn hides_build(directory: &str, service: &Service, mount: &VolumeMount) -> Option<bool> {
    let context = build::context(directory, &service.build)?.canonicalize().ok()?;
    let target = Path::new(&mount.target);
    if GENERATED.iter().any(|name| target.ends_with(name)) {
        return Some(false);
    }
    let source = Path::new(directory).join(&mount.source).canonicalize().ok();
    let source = source.filter(|_| mount.kind == "bind" && context.is_dir())?;
    if context.starts_with(&source) {
        let homes = build::instructions(directory, &service.build, "WORKDIR");
        let is_home =
            homes.iter().map(String::as_str).chain(["/app"]).any(|it| Path::new(it) == target);
        // A compiled component may well read its project's directory.
        let is_compiled = ["Cargo.toml", "go.mod"].iter().any(|it| context.join(it).exists());
        return (!is_compiled).then_some(is_home);
    }
    let is_code = |path: &Path| {
        MANIFESTS.iter().any(|it| path.ends_with(it))
            || SOURCE_EXTENSIONS.iter().any(|it| path.extension().is_some_and(|own| own == *it))
    };
    let mut entries = std::fs::read_dir(&source).into_iter().flatten().flatten();
    let has_code = is_code(&source) || entries.any(|it| is_code(&it.path()));
    (source.starts_with(&context) && has_code).then_some(false)
}
