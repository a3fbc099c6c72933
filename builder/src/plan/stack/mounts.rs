//! The mounts of a compose file for development, which would hide a build's results.

use std::path::{Path, PathBuf};

use skep_api::Error;
use skep_compose::{Service, VolumeMount};

use super::Stack;
use super::obstacles::{Obstacle, Remedy};
use crate::facts::Disk;
use crate::plan::dockerfile::choice::DOCKERFILE_ARGUMENT;

/// The directories that such files shield from a mount of the source.
const GENERATED: [&str; 5] = ["node_modules", ".venv", "venv", ".next", ".nuxt"];
const SOURCE_EXTENSIONS: [&str; 8] = ["js", "mjs", "jsx", "ts", "tsx", "py", "go", "rs"];
/// A directory with code and one of these names is source.
const SOURCE_DIRECTORIES: &str = "src app lib api server client backend frontend pages components routes \
    controllers models middleware";
/// A file with one of these in its path is only read.
const SETTINGS: [&str; 9] =
    [".env", "conf", "settings", ".ini", ".toml", ".pem", ".crt", ".key", ".sh"];
const MANIFESTS: [&str; 5] =
    ["package.json", "package-lock.json", "yarn.lock", "pnpm-lock.yaml", "requirements.txt"];
const WATCH: &str = "remove the mount; `skep up --watch` rebuilds after each edit";

/// Host paths are checked only if the node `is_local`.
pub(super) fn find(stack: &Stack<'_>, is_local: bool) -> Vec<Obstacle> {
    let mut all = Vec::new();
    for (name, service) in stack.project.services.iter().filter(|(_, it)| !it.is_external()) {
        for mount in &service.volumes {
            let (source, target) = (&mount.source, &mount.target);
            let path = Path::new(stack.directory).join(source);
            let is_bind = is_local && mount.kind == "bind" && !source.ends_with("docker.sock");
            let hiding = hides_build(stack, service, mount);
            let is_zone = is_bind && ["/etc/localtime", "/etc/timezone"].contains(&source.as_str());
            let is_read = mount.read_only || SETTINGS.iter().any(|it| source.contains(it));
            let is_outside = !path.starts_with(stack.directory);
            let unmount = Some(Remedy::Unmount(target.clone()));
            let (why, fix, remedy) = match hiding {
                Some(_) => ("hides what the build puts there", WATCH, unmount),
                None if is_zone => {
                    ("is outside the project", "remove the mount, and set `TZ`", unmount)
                }
                None if is_bind && !stack.disk.has(&path) => {
                    // A name with a dot is more likely a file that the user has yet to write.
                    let is_own = path
                        .strip_prefix(stack.directory)
                        .is_ok_and(|it| !it.to_string_lossy().contains('.'));
                    (
                        "has no source",
                        "create that directory",
                        is_own.then_some(Remedy::Create(path)),
                    )
                }
                None if is_bind && is_read && is_outside && stack.disk.has_file(&path) => {
                    let remedy = Some(Remedy::PassFile(target.clone()));
                    ("is a file outside the project", "pass it in `configs` or `secrets`", remedy)
                }
                None => continue,
            };
            let error = Error::invalid(format!("service {name}: the mount at {target} {why}"));
            let choice = service.build.args.get(DOCKERFILE_ARGUMENT);
            let is_as_before = choice.is_some_and(|it| it.as_deref() != Some("follow"));
            all.push(Obstacle {
                error: stack.locate(error.hint(fix), &["services", name, "volumes"]),
                is_certain: hiding == Some(true) && !is_as_before,
                remedy: remedy.map(|it| (name.clone(), it)),
            });
        }
    }
    all
}

/// If the mount has the source or its packages, whether the app certainly cannot run beneath it.
fn hides_build(stack: &Stack<'_>, service: &Service, mount: &VolumeMount) -> Option<bool> {
    let disk = stack.disk;
    let context = disk.canonical(&stack.context(&service.build)?)?;
    let target = Path::new(&mount.target);
    if GENERATED.iter().any(|name| target.ends_with(name)) {
        return Some(false);
    }
    let source = disk.canonical(&Path::new(stack.directory).join(&mount.source));
    let source = source.filter(|_| mount.kind == "bind" && disk.has_directory(&context))?;
    let homes = stack.instructions(&service.build, "WORKDIR");
    if context.starts_with(&source) {
        let is_home =
            homes.iter().map(String::as_str).chain(["/app"]).any(|it| Path::new(it) == target);
        // A compiled component may well read its project's directory.
        let is_compiled = ["Cargo.toml", "go.mod"].iter().any(|it| disk.has(&context.join(it)));
        return (!is_compiled).then_some(is_home);
    }
    let is_home = homes.last().is_some_and(|it| Path::new(it) == target);
    (source.starts_with(&context) && is_source(disk, &context, &source, mount.read_only || is_home))
        .then_some(false)
}

fn is_code(path: &Path) -> bool {
    MANIFESTS.iter().any(|it| path.ends_with(it))
        || SOURCE_EXTENSIONS.iter().any(|it| path.extension().is_some_and(|own| own == *it))
}

fn code_in(disk: &dyn Disk, directory: &Path) -> Vec<PathBuf> {
    let paths = disk.names(directory).into_iter().flatten().map(|it| directory.join(it));
    paths.filter(|it| is_code(it)).collect()
}

/// An upload can have any name, so a directory's own files decide only if it `has_no_data`.
/// Otherwise it needs a usual name, or the project must import it.
pub(super) fn is_source(disk: &dyn Disk, context: &Path, source: &Path, has_no_data: bool) -> bool {
    if !disk.has_directory(source) {
        return is_code(source);
    }
    let name = source.strip_prefix(context).unwrap_or(source).to_string_lossy();
    let imports = [
        format!("require('./{name}/"),
        format!("from './{name}/"),
        format!("from {name}."),
        format!("'{name}.settings"),
    ];
    let is_imported = |file: &PathBuf| {
        let text = disk.text(file).unwrap_or_default().replace('"', "'");
        let mut rests = imports
            .iter()
            .flat_map(|it| text.split(it.as_str()).skip(1).map(move |rest| (it, rest)));
        // A computed name may be that of an upload.
        rests.any(|(start, rest)| {
            start.ends_with("settings")
                || (rest.starts_with(char::is_alphabetic)
                    && !rest.lines().take(1).any(|it| it.contains(".json")))
        })
    };
    let is_usual =
        name.split('/').all(|part| SOURCE_DIRECTORIES.split_whitespace().any(|it| it == part));
    !code_in(disk, source).is_empty()
        && (has_no_data || is_usual || code_in(disk, context).iter().any(is_imported))
}
