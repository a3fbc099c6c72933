//! Warns that Traefik labels have no effect, and suggests routes in their place.
//!
//! | a router has | its routes |
//! |---|---|
//! | host and path rules, and middlewares with an equivalent | are suggested |
//! | only a redirect from HTTP to HTTPS | are left out |
//! | another setting that cannot restrict access | are suggested, and a note names the setting |
//! | any other setting, or a middleware that is defined elsewhere | are closed with `maintenance` |
//! | no protection, and a route that would take requests from a protected router | are closed too |
//! | another kind of rule | are left out; if it is protected, all other routes are closed |
//!
//! A route is closed instead of left out, because a route with a shorter path would otherwise serve
//! its requests without protection.

mod router;
mod rule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skep_api::{CollectMap, RouteSpec, ServiceOptions, ServiceSpec, Warnings, excerpt};

use self::router::{Labels, Options, Router};
use self::rule::Target;
use crate::state::routes::merge::RouteTable;
use crate::state::warnings;

/// Bounds the work for one service. Real ones have up to a few kilobytes.
const LABEL_BYTES_MAX: usize = 16 * 1024;
/// The warnings of a whole stack must fit into one response.
const SUGGESTION_BYTES_MAX: usize = 16 * 1024;
/// The key that closes a route.
const CLOSED: &str = "maintenance";

/// Adds the warning for a service with Traefik labels, on itself or on its tasks.
pub(crate) fn check(spec: &ServiceSpec, found: &mut Warnings) {
    let all = spec.task.component.labels.iter().chain(&spec.labels);
    let all = Vec::from_iter(all.map(|(key, value)| (key.to_ascii_lowercase(), value.trim())));
    let own = all.iter().filter_map(|(key, value)| Some((key.strip_prefix("traefik.")?, *value)));
    let labels: Labels<'_> = own.collect_map();
    if labels.is_empty() {
        return;
    }
    let name = &spec.name;
    if labels.get("enable").is_some_and(|it| it.eq_ignore_ascii_case("false")) {
        return found.notes.push(warnings::traefik_disabled(name));
    }
    let bytes: usize = labels.iter().map(|(key, value)| key.len() + value.len()).sum();
    if spec.has_option(RouteSpec::LABEL) {
        let routers = if bytes <= LABEL_BYTES_MAX { router::all(&labels) } else { Vec::new() };
        return match routers.iter().find(|it| it.is_protected() && is_opened(it, spec)) {
            Some(it) => found.dangers.push(warnings::traefik_protection(name, quoted(it.name))),
            None => found.notes.push(warnings::traefik_beside_routes(name)),
        };
    }
    let text = (bytes <= LABEL_BYTES_MAX).then(|| Suggestion::new(&labels).text());
    let text = text.filter(|text| text.len() <= SUGGESTION_BYTES_MAX).unwrap_or_default();
    found.notes.push(warnings::traefik_without_routes(name, text));
}

/// Whether an open route serves the paths of `router`. One that no route matches may have got another host name.
fn is_opened(router: &Router<'_>, spec: &ServiceSpec) -> bool {
    let ServiceOptions { routes, .. } = &**spec.options();
    let is_open =
        |it: &RouteSpec| !it.is_protected() && it.maintenance.is_none() && it.redirect_to.is_none();
    let (table, targets) = (RouteTable::new(routes), router.targets.iter().flatten());
    let serving =
        Vec::from_iter(targets.filter_map(|it| table.find((it.host?, it.path.unwrap_or("/")))));
    // Middleware of its own is how a service checks other logins than a password.
    !spec.has_option("skep.middleware")
        && if serving.is_empty() {
            routes.iter().all(is_open)
        } else {
            serving.into_iter().any(is_open)
        }
}

#[derive(Default)]
struct Suggestion {
    /// By host and path.
    routes: BTreeMap<(String, String), Options>,
    notes: BTreeSet<String>,
}

impl Suggestion {
    fn new(labels: &Labels<'_>) -> Self {
        let (mut this, routers) = (Self::default(), router::all(labels));
        let mut closes_all = false;
        for router in &routers {
            if router.only_redirects() && !router.is_protected() {
                this.note(router, "it only redirects to HTTPS, so it gets no route");
                continue;
            }
            let targets = router.targets.as_deref().unwrap_or_default();
            let added =
                targets.iter().filter_map(|target| this.add(router, target, &routers)).count();
            if targets.is_empty() || added < targets.len() {
                let rule = "a route needs valid options, a literal host and at most a path prefix";
                this.note(router, &format!("not converted; {rule}"));
                if router.is_protected() {
                    this.note(router, "it may restrict access, so `maintenance` closes all routes");
                    closes_all = true;
                }
            }
            for setting in &router.restrictions {
                let effect = "may restrict access, so `maintenance` closes the route";
                this.note(router, &format!("{setting} is not converted and {effect}"));
            }
            for setting in &router.omitted {
                this.note(router, &format!("{setting} is not converted"));
            }
            if let Some(secret) = router.options.get("basic_auth").and_then(Value::as_str) {
                let secret = quoted(secret);
                this.note(router, &format!("put its users into the secret {secret}, one per line"));
            }
        }
        for options in this.routes.values_mut().filter(|_| closes_all) {
            options.insert(CLOSED, json!(true));
        }
        if this.routes.len() > 1 && routers.iter().any(Router::is_protected) {
            let rule = "the longest path wins, and /admin does not cover /admin.php";
            this.notes.insert(format!("check which paths are protected: {rule}"));
        }
        if labels.keys().any(|key| key.starts_with("tcp.") || key.starts_with("udp.")) {
            this.notes.insert("TCP and UDP routers are not converted; publish a port".to_owned());
        }
        this
    }

    /// Adds a route, unless it is invalid. Routers for the same host and path combine their options.
    fn add<'a>(
        &mut self,
        router: &Router<'a>,
        target: &Target<'_>,
        all: &[Router<'a>],
    ) -> Option<()> {
        let mut options = router.options.clone();
        let written = entry(target.host?, target.path.unwrap_or_default(), &options);
        let route = RouteSpec::parse_list(&Value::from_iter(written).to_string()).ok()?.pop()?;
        if target.strips || router.stripped.iter().any(|it| it.trim_end_matches('/') == route.path)
        {
            options.insert("strip_prefix", json!(true));
        } else if !router.stripped.is_empty() {
            self.note(router, "stripPrefix is converted only for a route with that path");
        }
        if target.is_exact {
            self.note(router, "unlike its Path rule, a route also matches all paths below");
        }
        let mut protected = all.iter().filter(|other| other.is_protected());
        if !router.is_protected() && protected.any(|other| router.takes_from(target, other)) {
            self.note(router, "its route would bypass a protected one, so `maintenance` closes it");
            options.insert(CLOSED, json!(true));
        }
        let merged = self.routes.entry((route.host, route.path)).or_default();
        let differs = options.iter().any(|(key, new)| merged.get(key).is_some_and(|it| it != new));
        merged.extend(options);
        if differs || !router.restrictions.is_empty() {
            merged.insert(CLOSED, json!(true));
        }
        if differs {
            self.note(
                router,
                "it conflicts with another router, so `maintenance` closes the route",
            );
        }
        Some(())
    }

    fn note(&mut self, router: &Router<'_>, text: &str) {
        self.notes.insert(format!("router {}: {text}", quoted(router.name)));
    }

    /// Indented lines, each after a line break.
    fn text(self) -> String {
        let (mut lines, mut label) = (Vec::new(), Vec::new());
        for ((host, path), options) in &self.routes {
            let entry = entry(host, path, options);
            let fields = Vec::from_iter(entry.iter().map(|(key, value)| format!("{key}: {value}")));
            lines.push(format!("    - {{{}}}", fields.join(", ")));
            label.push(Value::from_iter(entry));
        }
        if !lines.is_empty() {
            lines.insert(0, "x-skep:\n    routes:".to_owned());
            let label = Value::from(label).to_string().replace('\'', "''");
            lines.push(format!(
                "or, in deploy.labels for Docker's client:\n    skep.routes: '{label}'"
            ));
            lines.push("middlewares on Traefik's entry points are not included".to_owned());
        }
        lines.into_iter().chain(self.notes).fold(String::new(), |text, line| text + "\n  " + &line)
    }
}

/// The fields of a route's long form.
fn entry(host: &str, path: &str, options: &Options) -> Vec<(&'static str, Value)> {
    let path = (!path.is_empty()).then(|| ("path", json!(path)));
    [("host", json!(host))].into_iter().chain(path).chain(options.clone()).collect()
}

/// Docker's client prints warnings without escaping them.
fn quoted(text: &str) -> String {
    format!("`{}`", excerpt(text).escape_debug())
}
