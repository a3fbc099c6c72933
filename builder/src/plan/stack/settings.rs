//! Collects the texts that may configure a web server, for the reader of access rules.

use std::path::{Path, PathBuf};

use skep_api::KnownServer;
use skep_compose::Service;

use super::Stack;
use crate::formats::dockerfile::{self, Instruction};
use crate::formats::proxy::access::{first_rule, is_server_setting};
use crate::plan::follow::is_among;

/// Links can form a cycle.
const DEPTH_MAX: usize = 8;
/// A mounted directory can hold any amount of data.
const ENTRIES_MAX: usize = 2000;
const SCRIPT_BYTES_MAX: u64 = 64 << 10;
/// A proxy's command can name a file with one of these extensions at any path.
const EXTENSIONS: [&str; 6] = ["cfg", "inc", "sh", "toml", "yaml", "yml"];

/// The name of each, its text if that can be read, and its path in the container.
type Texts = Vec<(String, Option<String>, PathBuf)>;

/// The settings among the service's mounts, configs and secrets, and an app's shell scripts there.
pub(super) fn mounted(stack: &Stack<'_>, service: &Service) -> Texts {
    let (mut all, is_server) = (Texts::new(), server(stack, service).is_some());
    let is_setting = |it: &Path| is_server_setting(it) && it != Path::new("/docker-entrypoint.sh");
    let top = Path::new(stack.directory);
    let context = stack.context(&service.build).and_then(|it| stack.disk.canonical(&it));
    let is_project = |source: &str| {
        stack
            .disk
            .canonical(&top.join(source))
            .is_some_and(|path| context.as_ref().is_some_and(|it| it.starts_with(path)))
    };
    for mount in service.volumes.iter().filter(|it| !it.source.is_empty()) {
        let target = Path::new(&mount.target);
        if mount.kind != "bind" {
            all.extend(
                is_server_setting(target).then(|| (mount.target.clone(), None, target.into())),
            );
        } else if is_server || is_setting(target) {
            collect(stack, &top.join(&mount.source), target, 0, &mut all);
        } else if !is_project(&mount.source) {
            all.extend(scripts(stack, &top.join(&mount.source), target));
        }
    }
    let configs = service.configs.iter().filter_map(|it| {
        stack.project.configs.get(&it.source).map(|own| (it, &own.file, own.content.clone()))
    });
    let secrets = service
        .secrets
        .iter()
        .filter_map(|it| Some((it, &stack.project.secrets.get(&it.source)?.file, None::<String>)));
    for (reference, file, content) in configs.chain(secrets) {
        let target = Path::new(if reference.target.is_empty() {
            &reference.source
        } else {
            &reference.target
        });
        if !file.is_empty() && (is_server || is_setting(target)) {
            collect(stack, &top.join(file), target, 0, &mut all);
        } else if (file.is_empty() && is_server_setting(target)) || (is_server && content.is_some())
        {
            all.push((target.display().to_string(), content, target.into()));
        } else if !file.is_empty() {
            all.extend(scripts(stack, &top.join(file), target));
        }
    }
    all
}

/// The shell scripts at `source`, each named by its path in the container.
fn scripts(stack: &Stack<'_>, source: &Path, target: &Path) -> Texts {
    let (mut paths, mut all, mut next) =
        (vec![(source.to_owned(), target.to_owned())], Texts::new(), 0);
    while let Some((path, target)) = paths.get(next).cloned() {
        next += 1;
        let names = stack.disk.names(&path).into_iter().flatten().take(ENTRIES_MAX - paths.len());
        paths.extend(names.map(|it| (path.join(&it), target.join(it))));
        if target.extension().is_none_or(|it| it == "sh" || it == "bash")
            && let Some(bytes) = stack.disk.bytes(&path, SCRIPT_BYTES_MAX)
            && (target.extension().is_some() || bytes.starts_with(b"#!"))
        {
            let text = String::from_utf8_lossy(&bytes).into();
            all.push((target.display().to_string(), Some(text), target));
        }
    }
    all
}

/// The settings that a proxy mounts or copies, beginning with those that replace others.
pub(super) fn of_proxy(stack: &Stack<'_>, proxy: &Service) -> Texts {
    let (mut all, context) =
        (mounted(stack, proxy), stack.context(&proxy.build).unwrap_or_default());
    let file = stack.dockerfile(&proxy.build);
    let instructions = dockerfile::parse("", &file);
    all.extend(
        (instructions.is_err() && !file.is_empty())
            .then(|| ("its Dockerfile".to_owned(), None, PathBuf::new())),
    );
    let is_copy = |it: &&Instruction| is_among("COPY ADD", &it.name) && it.option("from").is_none();
    let copies = instructions.iter().flatten().filter(is_copy).rev();
    for (target, sources) in copies.filter_map(|it| it.words.split_last()) {
        for source in sources {
            // A pattern or a variable can stand for any file of its directory.
            let parts = source.trim_matches('"').split('/');
            let parts = parts.take_while(|it| !it.contains(['*', '?', '$']));
            let path = parts.fold(context.clone(), |path, part| path.join(part));
            if stack.disk.has(&path) {
                collect(stack, &path, Path::new(target), 0, &mut all);
            }
        }
    }
    all
}

/// Describes the first of the proxy's access rules, or settings that may have one.
pub(super) fn access_rule(stack: &Stack<'_>, proxy: &Service) -> Option<String> {
    let kind = server(stack, proxy)?;
    let mut all = Vec::from_iter(of_proxy(stack, proxy).into_iter().map(|it| (it.0, it.1)));
    all.push(("its Dockerfile".to_owned(), Some(stack.dockerfile(&proxy.build))));
    let command = [proxy.entrypoint.join("\n"), proxy.command.join("\n")].join("\n");
    all.push(("its command".to_owned(), Some(command)));
    for (name, service) in &stack.project.services {
        let labels =
            service.labels.iter().chain(&service.deploy.labels).filter(|it| it.0.starts_with(kind));
        let labels = labels.map(|(key, value)| format!("{key}={value}\n"));
        all.push((format!("the labels of {name}"), Some(labels.collect())));
        let variables =
            service.environment.iter().filter(|it| service == proxy || it.0 == "NETWORK_ACCESS");
        let variables = variables.filter_map(|(key, value)| {
            let key = if key.starts_with("TRAEFIK_") { key.replace('_', ".") } else { key.clone() };
            Some(format!("{key}={}\n", value.as_ref()?))
        });
        all.push((format!("the variables of {name}"), Some(variables.collect())));
    }
    let found = all
        .iter()
        .find_map(|(name, text)| Some(format!("`{}` in {name}", first_rule(text.as_ref()?)?)));
    // nginx-proxy needs no rule for these.
    let passwords = proxy.volumes.iter().find(|it| it.target.contains("/htpasswd"));
    let unread = all.iter().find(|it| it.1.is_none());
    found
        .or(passwords.map(|it| format!("passwords in {}", it.target)))
        .or(unread.map(|it| format!("settings in {} that Skep cannot read", it.0)))
}

/// The web server that the service's image or one of its stages has.
fn server(stack: &Stack<'_>, service: &Service) -> Option<&'static str> {
    let all = stack.stages(&service.build).into_iter().filter(|it| is_among("FROM ARG", &it.name));
    let images = all.map(|it| it.words.join(" ").to_lowercase() + " ");
    KnownServer::proxy_in(&(String::from_iter(images) + &stack.base_image(service)))
}

/// Adds the settings at `path`, which the container has at `target`.
fn collect(stack: &Stack<'_>, path: &Path, target: &Path, depth: usize, all: &mut Texts) {
    let extension = path.extension().unwrap_or_default().to_str().unwrap_or_default();
    let is_skipped = ["node_modules", ".git", "acme.json"].iter().any(|it| path.ends_with(it))
        || ["md", "html", "js", "css", "pem", "crt", "key", "sock", "log"].contains(&extension);
    // Among the pages, a server reads no other settings.
    let is_page =
        target.iter().any(|it| it == "html" || it == "htdocs") && !path.ends_with(".htaccess");
    if is_skipped || depth > DEPTH_MAX {
        return;
    }
    if let Some(names) = stack.disk.names(path) {
        for name in names {
            collect(stack, &path.join(&name), &target.join(&name), depth + 1, all);
        }
    } else if !is_page
        && (depth == 0 || is_server_setting(target) || EXTENSIONS.contains(&extension))
    {
        let name = path.strip_prefix(stack.directory).unwrap_or(path).display().to_string();
        let text = stack.disk.text(path);
        all.extend((text.is_some() || is_server_setting(target)).then_some((
            name,
            text,
            target.into(),
        )));
    }
}
