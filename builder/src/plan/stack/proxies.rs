//! Reads which service gets which path from nginx's settings, Traefik's labels, or the proxy of a front
//! end's development server. The result only goes into an override file, which the user reviews.

use std::path::Path;

use skep_api::{Error, map_of};
use skep_compose::{Service, VolumeMount};

use super::obstacles::{Obstacle, Remedy};
use super::{Stack, commands, settings};
use crate::diagnostics::{Origin, Report, warnings};
use crate::formats::proxy::routes::Routes;
use crate::formats::proxy::{Rule, of_development_server, traefik};

const DEVELOPMENT_SETTINGS: [&str; 5] =
    ["vite.config.js", "vite.config.ts", "vite.config.mjs", "vue.config.js", "src/setupProxy.js"];

/// Where a Python image has the files that its build has collected.
const COLLECTED: &str = "/deps/skep-static";

/// A directory that a service serves in place of nginx.
pub(super) struct StaticFiles {
    pub(super) service: String,
    /// The entries of the option `static_files`.
    pub(super) entries: Vec<String>,
    /// The proxy's mount, if the service lacks it.
    pub(super) mount: Option<VolumeMount>,
}

/// The built front ends that pass requests on to another service, and have no route yet.
pub(super) fn of_sites(stack: &Stack<'_>) -> Vec<Obstacle> {
    let obstacle = |(name, service): (&String, &Service)| {
        let has_routes = commands::has_option(service, "routes");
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

/// The end of a hint about a proxy with an access rule. A port or a shorter route in its place would
/// serve the protected paths too.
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
    let mut all = read(stack, proxy).rules;
    if stack.base_image(proxy).contains("traefik") {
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

/// The directories that a service serves in the place of the proxy `name`. Lists the work that neither
/// these nor the `kept` rules do. A site serves its own files, and its build lists its other rules.
pub(super) fn other_work(
    stack: &Stack<'_>,
    name: &str,
    kept: &[Rule],
    report: &mut Report,
) -> Vec<StaticFiles> {
    let owner = kept.iter().find(|it| it.path.is_empty()).map(|it| it.service.as_str());
    let (proxy, is_site) = (&stack.project.services[name], owner == Some(name));
    let (routes, whole) = (read(stack, proxy), Origin::file(format!("service {name}")));
    let mut lose =
        |origin: &Origin, text: String| report.unknown(origin, text, warnings::UNREPLACED);
    let mut all = Vec::new();
    for (line, prefix, directory) in &routes.files {
        match owner.and_then(|it| static_files(stack, (name, it), prefix, directory.as_ref())) {
            Some(files) => all.push(files),
            None if is_site || prefix.ends_with("x.html") => {}
            None => lose(&routes.origin(*line), format!("no service has the files of {prefix}")),
        }
    }
    for (line, word) in routes.lost.iter().filter(|it| !is_site || it.1.ends_with("_pass")) {
        lose(&routes.origin(*line), format!("this `{word}` is not replaced"));
    }
    for rule in routes.rules.iter().filter(|rule| kept.iter().all(|it| it.path != rule.path)) {
        lose(&whole, format!("{}/ leads to {}, which Skep does not run", rule.path, rule.service));
    }
    if stack.base_image(proxy).contains("traefik") {
        for part in stack.project.services.values().flat_map(traefik::unreplaced) {
            lose(&whole, format!("{part} is not replaced"));
        }
    } else if routes.sources.is_empty() && !is_site {
        lose(&whole, "Skep has read none of its settings".to_owned());
    }
    for (line, name) in &routes.options {
        report.unknown(
            &routes.origin(*line),
            format!("`{name}` is not replaced"),
            warnings::UNAPPLIED_LIMIT,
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
    let subpath = |it: &VolumeMount| it.volume.clone().unwrap_or_default().subpath;
    let shared =
        app.volumes.iter().find(|it| it.source == own.source && subpath(it) == subpath(own));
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
fn read(stack: &Stack<'_>, service: &Service) -> Routes {
    let image = stack.base_image(service);
    if !image.contains("nginx") && !image.contains("caddy") {
        return Routes::default();
    }
    let files = settings::of_proxy(stack, service).into_iter().filter_map(|it| Some((it.0, it.1?)));
    let of_image = stack.instructions(&service.build, "ENV");
    let own = service.environment.iter().filter_map(|it| Some((it.0.as_str(), it.1.as_deref()?)));
    let variables = map_of(of_image.iter().filter_map(|it| it.split_once('=')).chain(own));
    Routes::read(&image, files.collect(), &variables)
}
