//! The override file, which divides a compose file between Skep and Docker Compose. Both read it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Map, Value, json};
use skep_api::{CollectMap, ServiceOption, map_of};
use skep_compose::{Project, Service, VolumeMount};

use super::obstacles::Remedy;
use super::proxies::{self, StaticFiles};
use super::{Stack, containers, settings};
use crate::diagnostics::{ACCEPT_ARGUMENT, Origin, Report, warnings};
use crate::formats::proxy::Rule;
use crate::plan::component::quoted;
use crate::plan::dockerfile::MOUNTS_ARGUMENT;

pub(super) const HOST: &str = "host.docker.internal";
/// Begins the comment that has Docker's command.
const COMMAND_PREFIX: &str = "#   docker compose ";
/// Added to a port that is privileged or in use.
const PORT_OFFSET: u16 = 10_000;

/// The top-level key with the settings of the node.
const NODE_KEY: &str = "x-skep-up";

/// The port at which the node serves the routes that replace a proxy.
pub fn http_port(project: &Project) -> Option<u16> {
    project.extensions.0.get(NODE_KEY)?["http_port"].as_u64()?.try_into().ok()
}

/// The ports of this machine that a service both publishes and is bound to.
pub fn host_ports(project: &Project) -> Vec<u16> {
    let mut all = Vec::new();
    for service in project.services.values() {
        let Some(options) = service.extensions.0.get("x-skep") else { continue };
        let bound = ServiceOption::label_value(&options["external"]);
        let published = service.ports.iter().filter_map(|it| u16::try_from(it.published).ok());
        all.extend(published.filter(|port| {
            bound.split([',', '=', '"', ' ']).any(|it| it == format!("{HOST}:{port}"))
        }));
    }
    all
}

/// The file's text, and the list of what it does not replace. `is_free` tells whether a port of this machine is unused.
pub fn text(
    stack: &Stack<'_>,
    remedies: &[(String, Remedy)],
    command: Option<&str>,
    is_free: fn(u16) -> bool,
) -> (String, Option<skep_api::Note>) {
    let mut text = "# `skep up` wrote this file, and reads it after the compose file.\n".to_owned();
    if let Some(rest) = command {
        text +=
            &format!("# Docker Compose 2.24.4 or later starts the rest:\n{COMMAND_PREFIX}{rest}\n");
    }
    let mut draft = Draft::new(stack, remedies, is_free);
    let services = draft.text();
    let list = draft.parts.report.unknowns.take_text(true);
    text.extend(list.iter().flat_map(|it| it.lines()).map(|line| format!("# {line}\n")));
    (text + if services.is_empty() { "services: {}\n" } else { &services }, list)
}

/// The [`command`] in a file's text.
pub fn command_in(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.strip_prefix(COMMAND_PREFIX))
}

/// The arguments of `docker compose`, if it has anything to run.
pub fn command(
    paths: &[String],
    env_files: &[String],
    profiles: &[String],
    remedies: &[(String, Remedy)],
) -> Option<String> {
    let mut words = Vec::new();
    for (flag, values) in [("-f", paths), ("--env-file", env_files), ("--profile", profiles)] {
        words.extend(values.iter().map(|value| format!("{flag} {}", quoted(value))));
    }
    let rest = remedies.iter().filter(|it| matches!(it.1, Remedy::Bind(_) | Remedy::LeaveToDocker));
    let rest = Vec::from_iter(rest.map(|it| it.0.as_str())).join(" ");
    (!rest.is_empty()).then(|| format!("{} up -d --no-deps {rest}", words.join(" ")))
}

struct Draft<'a> {
    stack: &'a Stack<'a>,
    remedies: &'a [(String, Remedy)],
    is_free: fn(u16) -> bool,
    /// The host ports that services publish.
    taken: BTreeSet<u64>,
    /// Those of the proxies that Skep replaces.
    rules: Vec<Rule>,
    /// Those proxies. It is empty if one has access rules.
    proxies: BTreeMap<&'a String, &'a Service>,
    /// The port of this machine that takes the place of theirs.
    port: Option<u64>,
    files: Vec<StaticFiles>,
    parts: Parts,
}

/// What is written besides a service's own lines.
#[derive(Default)]
struct Parts {
    /// The `x-skep` of the current service.
    options: Map<String, Value>,
    secrets: String,
    report: Report,
}

impl Parts {
    fn set(&mut self, option: &str, value: Value) {
        self.options.insert(option.to_owned(), value);
    }
}

impl<'a> Draft<'a> {
    fn new(
        stack: &'a Stack<'a>,
        remedies: &'a [(String, Remedy)],
        is_free: fn(u16) -> bool,
    ) -> Self {
        let ports = stack.project.services.values().flat_map(|it| &it.ports);
        let (mut rules, mut is_guarded) = (Vec::<Rule>::new(), false);
        for (name, remedy) in
            remedies.iter().filter(|it| matches!(it.1, Remedy::OmitProxy | Remedy::Route))
        {
            let Some(proxy) = stack.project.services.get(name) else { continue };
            is_guarded |= settings::access_rule(stack, proxy).is_some();
            let own = (*remedy == Remedy::Route).then(|| Rule::new("", name, false));
            for mut new in [proxies::rules(stack, proxy), Vec::from_iter(own)] {
                new.retain(|rule| {
                    rules.iter().all(|it| (&it.host, &it.path) != (&rule.host, &rule.path))
                        && !remedies.iter().any(|it| {
                            it.0 == rule.service
                                && matches!(
                                    it.1,
                                    Remedy::Bind(_) | Remedy::LeaveToDocker | Remedy::OmitProxy
                                )
                        })
                });
                rules.append(&mut new);
            }
        }
        let taken = ports.map(|it| it.published).collect();
        let (proxies, port, files, parts) = Default::default();
        let mut draft =
            Self { stack, remedies, is_free, taken, rules, proxies, port, files, parts };
        if !is_guarded {
            draft.replace_proxies();
        }
        draft
    }

    /// Finds the files and the port that take their place.
    fn replace_proxies(&mut self) {
        let services = self.stack.project.services.iter();
        let is_proxy =
            |name: &str| [Remedy::OmitProxy, Remedy::Route].iter().any(|it| self.has(name, it));
        self.proxies = services.filter(|it| is_proxy(it.0)).collect_map();
        for name in self.proxies.keys() {
            self.files.extend(proxies::other_work(
                self.stack,
                name,
                &self.rules,
                &mut self.parts.report,
            ));
        }
        // A site that passes every path on keeps its own name and port.
        if self.only_rule().is_some() {
            let remedies = self.remedies;
            self.proxies.retain(|name, _| remedies.contains(&((*name).clone(), Remedy::OmitProxy)));
        }
        let ports = self.proxies.values().flat_map(|it| &it.ports).filter(|it| it.target != 443);
        let wanted = ports.min_by_key(|it| it.target != 80).map(|it| it.published);
        self.port = match wanted.and_then(|it| u16::try_from(it).ok()) {
            _ if self.rules.is_empty() => None,
            None => (!self.called().is_empty()).then(|| self.free_port(80)),
            Some(0) => Some(self.free_port(0)),
            Some(port) if (self.is_free)(port) => Some(port.into()),
            Some(port) => {
                let other = self.free_port(port);
                let text =
                    format!("its port {port} is privileged or in use, so {other} replaces it");
                self.parts.report.unknown(&Origin::file("the proxy"), text, warnings::MOVED_PORT);
                Some(other)
            }
        };
    }

    fn has(&self, name: &str, remedy: &Remedy) -> bool {
        self.remedies.iter().any(|it| it.0 == name && it.1 == *remedy)
    }

    /// The rule of the only service behind them, which then needs no routes.
    fn only_rule(&self) -> Option<&Rule> {
        let is_like = |first: &Rule, it: &Rule| {
            it.service == first.service && it.port == first.port && !it.strips_path
        };
        self.rules.first().filter(|first| self.rules.iter().all(|it| is_like(first, it)))
    }

    /// The proxies that other services name, and that must therefore lead to the routes.
    fn called(&self) -> Vec<&'a String> {
        let (services, has_routes) = (&self.stack.project.services, self.only_rule().is_none());
        let mut all = Vec::from_iter(self.proxies.keys().copied());
        all.retain(|name| {
            let is_named =
                services.iter().any(|it| it.0 != *name && containers::mentions(it.1, name));
            has_routes && is_named && self.has(name, &Remedy::OmitProxy)
        });
        all
    }

    fn text(&mut self) -> String {
        let mut text = String::new();
        for (name, service) in &self.stack.project.services {
            let mut lines = self.lines(name, service);
            let options = Value::from(std::mem::take(&mut self.parts.options));
            lines.extend((options != json!({})).then(|| format!("x-skep: {options}")));
            if !lines.is_empty() {
                text += &format!("  {name:?}:\n    {}\n", lines.join("\n    ").replace('$', "$$"));
            }
        }
        let networks = self.remedies.iter().filter(|it| it.1 == Remedy::DefaultDriver);
        let networks = networks.map(|(name, _)| format!("  {name:?}:\n    driver: !reset null\n"));
        let port = self.port.filter(|_| self.only_rule().is_none());
        let sections = [
            ("", port.map(|it| format!("{NODE_KEY}: {{http_port: {it}}}\n")).unwrap_or_default()),
            ("services:\n", text),
            ("networks:\n", networks.collect::<String>()),
            ("secrets:\n", self.parts.secrets.replace('$', "$$")),
        ];
        sections.iter().filter(|it| !it.1.is_empty()).flat_map(|it| [it.0, it.1.as_str()]).collect()
    }

    fn lines(&mut self, name: &str, service: &Service) -> Vec<String> {
        let own = Vec::from_iter(self.remedies.iter().filter(|it| it.0 == name).map(|it| &it.1));
        let mut lines = match own[..] {
            [Remedy::OmitProxy, ..] => return self.omitted(name, service),
            [Remedy::LeaveToDocker, ..] => vec!["profiles: !override [docker]".to_owned()],
            [Remedy::Bind(ports), ..] => self.binding(service, ports),
            _ if self.proxies.is_empty() => Vec::new(),
            _ => self.behind_proxy(name, service),
        };
        if own.contains(&&Remedy::DisableHealthCheck) {
            lines.push("healthcheck: !override {disable: true}".to_owned());
        }
        lines.extend(self.mounts(name, service, &own));
        if !matches!(own[..], [Remedy::LeaveToDocker | Remedy::Bind(_), ..]) {
            lines.extend(self.build(name, service, &own));
        }
        lines.extend(self.unshared(name, service));
        let is_gone = |other: &str| {
            self.remedies.iter().filter(|it| it.0 == other).any(|(_, remedy)| match remedy {
                Remedy::LeaveToDocker => !own.contains(&remedy),
                _ => *remedy == Remedy::OmitProxy,
            })
        };
        let needs = service.depends_on.0.iter().filter(|it| !is_gone(&it.service));
        let needs = map_of(needs.map(|it| {
            let (condition, required) = (it.condition.name(), it.required);
            (
                &it.service,
                json!({ "condition": condition, "required": required, "restart": it.restart }),
            )
        }));
        if needs.len() < service.depends_on.0.len() {
            lines.push(format!("depends_on: !override {}", json!(needs)));
        }
        let mut links = service.links.clone();
        links.retain(|link| !link.split(':').next().is_some_and(is_gone));
        if links.len() < service.links.len() {
            lines.push(format!("links: !override {}", json!(links)));
        }
        if !own.contains(&&Remedy::LeaveToDocker) {
            lines.extend(self.aliases(name, service));
        }
        lines
    }

    fn relative(&self, path: &str) -> String {
        let mut tops = Path::new(self.stack.directory).ancestors().zip(["./", "../", "../../"]);
        let inside = tops.find_map(|(top, start)| {
            let rest = top.parent().and(Path::new(path).strip_prefix(top).ok())?;
            Some(format!("{start}{}", rest.display()))
        });
        inside.unwrap_or_else(|| path.to_owned())
    }

    /// A proxy that others call stays as an external service, which leads to the node's routes.
    fn omitted(&mut self, name: &str, service: &Service) -> Vec<String> {
        let Some(port) = self.port.filter(|_| self.called().iter().any(|it| *it == name)) else {
            return vec!["profiles: !override [unused]".to_owned()];
        };
        let own = service.ports.iter().map(|it| it.target).filter(|it| *it != 443);
        let own = BTreeSet::from_iter(own.chain([80])).into_iter();
        self.parts.set("external", own.map(|it| format!("{it}={HOST}:{port}")).collect());
        let reset = ["healthcheck", "depends_on"].map(|key| format!("{key}: !reset null"));
        [format!("ports: !override [\"127.0.0.1:{port}:80\"]")].into_iter().chain(reset).collect()
    }

    /// Compose refuses a reference to a service in another profile, and Skep shares no namespace.
    fn unshared(&mut self, name: &str, service: &Service) -> Vec<String> {
        let (mut lines, origin) = (Vec::new(), Origin::file(format!("service {name}")));
        for (key, other) in containers::shared_with(service) {
            let is_proxy = self.has(other, &Remedy::OmitProxy);
            if is_proxy || !self.has(name, &Remedy::LeaveToDocker) {
                lines.push(format!("{key}: !reset null"));
                if key == "network_mode" && !is_proxy {
                    self.parts.set("egress", json!([]));
                    let text = format!("it cannot share the network of {other}");
                    self.parts.report.unknown(&origin, text, warnings::NO_EGRESS);
                }
            }
        }
        let mut sources = service.volumes_from.iter().filter_map(Value::as_array).flatten();
        let is_proxy = |it: &Value| {
            it.as_str()
                .and_then(|it| it.split(':').next())
                .is_some_and(|it| self.has(it, &Remedy::OmitProxy))
        };
        if self.has(name, &Remedy::LeaveToDocker) && sources.any(is_proxy) {
            lines.push("volumes_from: !reset null".to_owned());
            self.parts.report.unknown(
                &origin,
                "its `volumes_from` names a proxy, which does not run",
                warnings::NO_VOLUMES,
            );
        }
        lines
    }

    /// Removes mounts, and provides their files in another way. Adds those with a proxy's files.
    fn mounts(&mut self, name: &str, service: &Service, own: &[&Remedy]) -> Vec<String> {
        let (mut lines, mut kept, mut secrets) = (Vec::new(), Vec::new(), Vec::new());
        let files = Vec::from_iter(self.files.iter().filter(|it| it.service == name));
        let added = Vec::from_iter(files.iter().filter_map(|it| it.mount.clone()));
        if !files.is_empty() {
            self.parts
                .set("static_files", files.iter().flat_map(|it| it.entries.clone()).collect());
        }
        for mount in service.volumes.iter().chain(&added) {
            let (source, target) = (self.relative(&mount.source), &mount.target);
            if own.contains(&&Remedy::PassFile(target.clone())) {
                let key = format!("{name}-file-{}", secrets.len() + 1);
                self.parts.secrets += &format!("  {key:?}: {}\n", json!({ "file": source }));
                secrets.push(json!({ "source": key, "target": target }));
            } else if !own.contains(&&Remedy::Unmount(target.clone()))
                && kept.iter().all(|it: &VolumeMount| it.target != *target)
            {
                kept.push(VolumeMount { source, ..mount.clone() });
            }
        }
        if kept.len() < service.volumes.len() || !added.is_empty() {
            lines.push(format!("volumes: !override {}", json!(kept)));
        }
        lines.extend((!secrets.is_empty()).then(|| format!("secrets: {}", json!(secrets))));
        lines
    }

    /// The user must accept a risk, so the file only prepares that.
    fn build(&self, name: &str, service: &Service, own: &[&Remedy]) -> Vec<String> {
        let (mut lines, mut keys) = (Vec::new(), Vec::new());
        let mut arguments = Vec::from_iter(self.copies(name, service));
        for remedy in own {
            if let Remedy::Build { context, dockerfile } = remedy {
                let is_inline = dockerfile.contains('\n');
                let key = if is_inline { "dockerfile_inline" } else { "dockerfile" };
                keys.push(format!("context: {}", json!(self.relative(&context.to_string_lossy()))));
                keys.extend(
                    (!dockerfile.is_empty()).then(|| format!("{key}: {}", json!(dockerfile))),
                );
                lines.extend(is_inline.then(|| "image: !reset null".to_owned()));
            } else if let Remedy::Accept { keys, reason } = remedy {
                arguments.extend(reason.lines().map(|line| format!("# {line}")));
                arguments.push(format!("{ACCEPT_ARGUMENT}: \"\"  # to accept that: \"{keys}\""));
            }
        }
        keys.extend((!arguments.is_empty()).then(|| "args:".to_owned()));
        keys.extend(arguments.iter().map(|line| format!("  {line}")));
        lines.extend((!keys.is_empty()).then(|| "build:".to_owned()));
        lines.extend(keys.iter().map(|line| format!("  {line}")));
        lines
    }

    /// Has the build copy the source that was mounted. Services with one image need the same build.
    fn copies(&self, name: &str, service: &Service) -> Option<String> {
        let Stack { disk, directory, .. } = self.stack;
        let context = disk.canonical(&self.stack.context(&service.build)?)?;
        self.stack.instructions(&service.build, "FROM").pop()?;
        let mut all = BTreeSet::new();
        for (other, remedy) in self.remedies {
            if let (Remedy::Unmount(target), Some(user)) =
                (remedy, self.stack.project.services.get(other))
                && (other == name || (!user.image.is_empty() && user.image == service.image))
                && let Some(mount) =
                    user.volumes.iter().find(|it| it.target == *target && it.kind == "bind")
                && let Some(source) = disk.canonical(&Path::new(directory).join(&mount.source))
                && let Ok(inside) = source.strip_prefix(&context)
            {
                all.insert(format!("./{}:{target}", inside.display()));
            }
        }
        let (key, list) = (MOUNTS_ARGUMENT, Vec::from_iter(all).join(","));
        (!list.is_empty()).then(|| format!("{key}: {}", json!(list)))
    }

    /// A proxy's only service takes its port. Several get routes.
    fn behind_proxy(&mut self, name: &str, service: &Service) -> Vec<String> {
        if self.rules.is_empty() {
            return Vec::from_iter(self.port_behind_proxy(service));
        } else if let Some(only) = self.only_rule() {
            let host = self.port.filter(|_| only.service == name);
            return Vec::from_iter(
                host.map(|host| format!("ports: [\"127.0.0.1:{host}:{}\"]", only.port)),
            );
        }
        let (mut routes, mut lines) = (Vec::new(), Vec::new());
        for Rule { host, path, port, strips_path, .. } in
            self.rules.iter().filter(|it| it.service == name)
        {
            let shown = if path.is_empty() { "/" } else { path.as_str() };
            let mut route = json!({ "host": host, "path": shown, "port": port, "tls": "off" });
            if *strips_path {
                route["strip_prefix"] = json!(true);
            }
            if self.rules.iter().filter(|it| it.host == *host && it.path == *path).count() > 1 {
                route["weight"] = json!(1);
            }
            routes.push(route.clone());
            for proxy in self.called().into_iter().filter(|_| host == "localhost") {
                route["host"] = json!(proxy);
                routes.push(route.clone());
            }
        }
        if !routes.is_empty() {
            self.parts.set("routes", json!(routes));
        }
        // Routes need these ports, and a site's own port would lack the other service's paths.
        let is_site = self.has(name, &Remedy::Route);
        if is_site || service.ports.iter().any(|it| [80, 443].contains(&it.published)) {
            let targets = service.ports.iter().filter_map(|it| u16::try_from(it.target).ok());
            let ports = targets
                .filter(|_| routes.is_empty())
                .map(|it| format!("127.0.0.1:{}:{it}", self.free_port(it)));
            lines.push(format!("ports: !override {}", Value::from_iter(ports)));
        }
        lines
    }

    /// Docker publishes each port on loopback, where the node reaches it.
    fn binding(&mut self, service: &Service, ports: &[u16]) -> Vec<String> {
        let (mut published, mut addresses) = (Vec::new(), Vec::new());
        for &port in ports {
            let stated =
                service.ports.iter().find(|it| it.target == u64::from(port) && it.published > 0);
            // Whatever listens there now may be another project's database.
            let stated = stated.filter(|it| u16::try_from(it.published).is_ok_and(self.is_free));
            let host = stated.map_or_else(|| self.free_port(port), |it| it.published);
            published.push(format!("127.0.0.1:{host}:{port}"));
            addresses.push(format!("{port}={HOST}:{host}"));
        }
        let udp = service.ports.iter().filter(|it| it.protocol == "udp");
        published.extend(udp.map(|it| format!("127.0.0.1:{}:{}/udp", it.published, it.target)));
        self.parts.set("external", json!(addresses));
        vec![format!("ports: !override {}", json!(published))]
    }

    fn port_behind_proxy(&mut self, service: &Service) -> Option<String> {
        if !service.ports.is_empty() || self.remedies.iter().all(|it| it.1 != Remedy::OmitProxy) {
            return None;
        }
        let exposed = self.stack.instructions(&service.build, "EXPOSE");
        let mut stated = service.expose.iter().chain(&exposed);
        let port = stated.find_map(|it| it.trim_end_matches("/tcp").parse::<u16>().ok())?;
        Some(format!("ports: [\"127.0.0.1:{}:{port}\"]", self.free_port(port)))
    }

    /// Compose also resolves a container's name, its host name and the names of links. A proxy's only
    /// service takes its names and networks too.
    fn aliases(&self, name: &str, service: &Service) -> Option<String> {
        let is_only = self.only_rule().is_some_and(|it| it.service == name);
        let proxies = self.proxies.iter().filter(|_| is_only).map(|it| (it.0.as_str(), *it.1));
        let (mut names, mut networks) = (BTreeSet::new(), BTreeSet::new());
        for (own, service) in proxies.chain([(name, service)]) {
            let links = self.stack.project.services.values().flat_map(|it| &it.links);
            names.extend(links.filter_map(|link| link.strip_prefix(own)?.strip_prefix(':')));
            names.extend([own, service.container_name.as_str(), service.hostname.as_str()]);
            networks.extend(service.networks.keys().map(String::as_str));
            networks.extend(service.networks.is_empty().then_some("default"));
        }
        names.retain(|it| !["", name].contains(it) && !it.contains('{'));
        let networks =
            Value::from_iter(networks.into_iter().map(|key| (key, json!({ "aliases": names }))));
        (!names.is_empty() && service.network_mode.is_empty())
            .then(|| format!("networks: {networks}"))
    }

    fn free_port(&mut self, wanted: u16) -> u64 {
        let others = wanted.checked_add(PORT_OFFSET).unwrap_or(PORT_OFFSET)..=u16::MAX;
        // Browsers refuse that port.
        let others = others.filter(|port| *port != 10_080);
        let mut all = (wanted >= 1024).then_some(wanted).into_iter().chain(others);
        let free = all.find(|port| (self.is_free)(*port) && self.taken.insert(u64::from(*port)));
        free.unwrap_or(wanted).into()
    }
}
