//! Reads which service gets which path from nginx's settings, Traefik's labels, or the proxy of a front
//! end's development server. The result only goes into an override file, which the user reviews.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use skep_api::Error;
use skep_compose::{Service, VolumeMount};

use super::obstacles::{Obstacle, Remedy};
use super::{Stack, settings};
use crate::diagnostics::{Effect, Origin, Report};
use crate::formats::proxy::routes::{self, Routes};
use crate::formats::proxy::{Rule, of_development_server, traefik};

/// Settings lie at most this deep in a directory that is copied or mounted.
const DEPTH_MAX: usize = 2;
const DEVELOPMENT_SETTINGS: [&str; 5] =
    ["vite.config.js", "vite.config.ts", "vite.config.mjs", "vue.config.js", "src/setupProxy.js"];

/// Where a Python image has the files that its build has collected.
const COLLECTED: &str = "/deps/skep-static";
const UNREPLACED: Effect = Effect::new(
    "nothing does that in the proxy's place, so those requests may fail",
    "add `x-skep.routes` or `x-skep.static_files`, or have the app do it",
);

/// A directory that a service serves in place of nginx.
pub(super) struct StaticFiles {
    pub(super) service: String,
    /// The entries of the option `static_files`.
    pub(super) entries: Vec<String>,
    /// The proxy's mount, if the service lacks it.
    pub(super) mount: Option<VolumeMount>,
}

/// A proxy's settings, and the name and the number of lines of each file in them.
#[derive(Default)]
struct Settings {
    routes: Routes,
    files: Vec<(String, usize)>,
}

impl Settings {
    fn origin(&self, mut line: usize) -> Origin {
        for (name, count) in &self.files {
            if line <= *count {
                return Origin::line(name, line);
            }
            line -= count;
        }
        Origin::Default
    }
}

/// The built front ends that pass requests on to another service, and have no route yet.
pub(super) fn of_sites(stack: &Stack<'_>) -> Vec<Obstacle> {
    let obstacle = |(name, service): (&String, &Service)| {
        let has_routes =
            service.extensions.0.get("x-skep").is_some_and(|it| !it["routes"].is_null());
        stack.context(&service.build).filter(|_| !has_routes && !service.is_external())?;
        let Rule { path, service: other, .. } = rules(stack, service).pop()?;
        let error =
            Error::invalid(format!("service {name}: a site cannot pass {path}/ on to {other}"))
                .hint("give both services `x-skep.routes` with the same host");
        let error = stack.locate(error, &["services", name, "build"]);
        Some(Obstacle { error, is_certain: false, remedy: Some((name.clone(), Remedy::Route)) })
    };
    stack.project.services.iter().filter_map(obstacle).collect()
}

/// Whether the proxy keeps visitors out. Nothing may replace it then, because a port or a shorter
/// route would serve the protected paths too.
pub(super) fn is_guard(stack: &Stack<'_>, proxy: &Service) -> bool {
    settings::access_rule(stack, proxy).is_some()
}

/// The end of a hint about a proxy that is a guard.
pub(super) fn guard_note(stack: &Stack<'_>, proxy: &Service) -> String {
    settings::access_rule(stack, proxy).map_or_else(String::new, |rule| {
        format!(
            "; it has {rule}, so the override file opens nothing in its place: add routes \
             with `basic_auth` or `allow_from`"
        )
    })
}

/// The proxy's rules that lead to a service of the project.
pub(super) fn rules(stack: &Stack<'_>, proxy: &Service) -> Vec<Rule> {
    let mut all = read(stack, proxy).routes.rules;
    if proxy.image.contains("traefik") {
        all.extend(
            stack.project.services.iter().flat_map(|(name, it)| traefik::of_labels(name, it)),
        );
    } else if let Some(context) = stack.context(&proxy.build).filter(|_| all.is_empty()) {
        let text = |name: &str| stack.disk.text(&context.join(name)).unwrap_or_default();
        all.extend(DEVELOPMENT_SETTINGS.iter().flat_map(|it| of_development_server(&text(it))));
        // Create React App passes on whatever it does not have. The convention is this path.
        let package = serde_json::from_str::<serde_json::Value>(&text("package.json"));
        let url = package.as_ref().ok().and_then(|it| it["proxy"].as_str()?.split('/').nth(2));
        all.extend(url.map(|address| Rule::new("/api", address, false)));
    }
    let mut known = Vec::<Rule>::new();
    for rule in all {
        let mut others = stack.project.services.iter().filter(|it| it.1 != proxy);
        let named = others
            .find(|(name, it)| [*name, &it.container_name, &it.hostname].contains(&&rule.service));
        if let Some((name, _)) = named
            && !known
                .iter()
                .any(|it| (&it.host, &it.path, &it.service) == (&rule.host, &rule.path, name))
        {
            known.push(Rule { service: name.clone(), ..rule });
        }
    }
    known
}

/// The directories that `owner` serves in the place of the proxy `name`. Lists the proxy's other work.
/// A site is its own `owner`, and its build lists that.
pub(super) fn other_work(
    stack: &Stack<'_>,
    name: &str,
    owner: Option<&str>,
    report: &mut Report,
) -> Vec<StaticFiles> {
    let (proxy, is_site) = (&stack.project.services[name], owner == Some(name));
    let (settings, mut all) = (read(stack, proxy), Vec::new());
    let mut lose = |origin: Origin, text: String| report.unknown(&origin, text, UNREPLACED);
    for (line, prefix, directory) in &settings.routes.files {
        match owner
            .and_then(|owner| static_files(stack, (name, owner), prefix, Path::new(directory)))
        {
            Some(files) => all.push(files),
            None if is_site || prefix.ends_with("x.html") => {}
            None => lose(settings.origin(*line), format!("no service has the files of {prefix}")),
        }
    }
    for (line, word) in settings.routes.lost.iter().filter(|it| !is_site || it.1.ends_with("_pass"))
    {
        lose(settings.origin(*line), format!("this `{word}` is not replaced"));
    }
    if proxy.image.contains("traefik") {
        for (other, service) in &stack.project.services {
            let keys = service.labels.keys().chain(service.deploy.labels.keys());
            let kinds = keys
                .filter_map(|it| it.strip_prefix("traefik.http.middlewares.")?.split('.').nth(1));
            for kind in kinds.filter(|it| !it.eq_ignore_ascii_case("stripprefix")) {
                lose(
                    Origin::file(format!("the labels of {other}")),
                    format!("`{kind}` is not replaced"),
                );
            }
        }
    } else if settings.files.is_empty() && !is_site {
        lose(
            Origin::file(format!("service {name}")),
            "Skep has read none of its settings".to_owned(),
        );
    }
    all
}

/// `None` unless the proxy has the directory from a mount.
fn static_files(
    stack: &Stack<'_>,
    (proxy, owner): (&str, &str),
    prefix: &str,
    directory: &Path,
) -> Option<StaticFiles> {
    let (app, mounts) = (&stack.project.services[owner], &stack.project.services[proxy].volumes);
    let mounts =
        mounts.iter().filter(|it| !it.source.is_empty() && directory.starts_with(&it.target));
    let own = mounts.max_by_key(|it| it.target.len())?;
    let is_python = stack.instructions(&app.build, "FROM").concat().contains("python");
    // The override file may remove a bind mount that has the app's code.
    let shared = app.volumes.iter().find(|it| {
        it.source == own.source
            && (it.kind != "bind" || Path::new(&it.source) != Path::new(stack.directory))
    });
    if proxy == owner && stack.context(&app.build).is_some_and(|it| it.starts_with(&own.source)) {
        return None;
    }
    let target = shared.map_or_else(|| format!("/{proxy}{}", own.target), |it| it.target.clone());
    let place = Path::new(&target).join(directory.strip_prefix(&own.target).ok()?);
    let mut entries = vec![format!("{prefix}={}", place.display())];
    // A volume is filled from the image, which has these files elsewhere.
    if is_python && directory.file_name().is_some_and(|it| it.to_string_lossy().contains("static"))
    {
        entries.push(format!("{prefix}={COLLECTED}"));
    }
    let mount = shared.is_none().then(|| VolumeMount { target, read_only: true, ..own.clone() });
    Some(StaticFiles { service: owner.to_owned(), entries, mount })
}

/// The settings that the service mounts or copies, with its variables replaced.
fn read(stack: &Stack<'_>, service: &Service) -> Settings {
    let operands = |name: &str| stack.instructions(&service.build, name);
    let image = operands("FROM").pop().unwrap_or_else(|| service.image.clone());
    let parse = match ["nginx", "caddy"].map(|it| image.contains(it)) {
        [true, _] => routes::of_nginx,
        [_, true] => routes::of_caddy,
        _ => return Settings::default(),
    };
    let context = stack.context(&service.build).unwrap_or_default();
    let copied =
        ["COPY", "ADD"].into_iter().flat_map(operands).map(|it| context.join(format!("./{it}")));
    let mounts = service.volumes.iter().filter(|it| it.kind == "bind");
    let paths = copied.chain(mounts.map(|it| Path::new(stack.directory).join(&it.source)));
    let mut pending = Vec::<(PathBuf, usize)>::from_iter(paths.map(|path| (path, 0)));
    let (mut all, mut files) = (String::new(), Vec::new());
    while let Some((path, depth)) = pending.pop() {
        let name = path.strip_prefix(stack.directory).unwrap_or(&path).to_string_lossy();
        if depth == 0 || ["conf", "nginx", "sites-", "addy"].iter().any(|it| name.contains(it)) {
            let entries = stack.disk.names(&path).into_iter().flatten().map(|it| path.join(it));
            pending.extend(entries.filter(|_| depth < DEPTH_MAX).map(|it| (it, depth + 1)));
            let own = stack.disk.text(&path).unwrap_or_default() + "\n";
            let is_used = !name.ends_with(".md")
                && ["_pass", "upstream ", "location /", "reverse_proxy"]
                    .iter()
                    .any(|it| own.contains(it));
            files.extend(is_used.then(|| (name.to_string(), own.matches('\n').count())));
            all.extend(is_used.then_some(own));
        }
    }
    let of_image = operands("ENV");
    let own = service.environment.iter().filter_map(|it| Some((it.0.as_str(), it.1.as_deref()?)));
    let variables =
        BTreeMap::from_iter(of_image.iter().filter_map(|it| it.split_once('=')).chain(own));
    let text = variables.iter().rev().fold(all, |all, (name, value)| {
        all.replace(&format!("${{{name}}}"), value).replace(&format!("${name}"), value)
    });
    Settings { routes: parse(&text), files }
}
