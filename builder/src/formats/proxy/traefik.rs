//! Reads routes from Traefik's labels.

use skep_compose::Service;

use super::{HOST, Rule};

pub(crate) fn of_labels(name: &str, service: &Service) -> Vec<Rule> {
    let labels = service.labels.iter().chain(&service.deploy.labels);
    let labels = Vec::from_iter(labels.filter(|it| it.0.starts_with("traefik.http.")));
    let port =
        labels.iter().find(|it| it.0.ends_with(".server.port")).map_or("", |it| it.1.as_str());
    let strips_path = labels.iter().any(|it| it.0.ends_with(".prefixes"));
    let mut rules = Vec::new();
    for (_, rule) in labels.iter().filter(|it| it.0.ends_with(".rule")) {
        let values =
            |call: &'static str| rule.split(call).skip(1).filter_map(|it| it.split('`').next());
        let host = values("Host(`").next().unwrap_or(HOST);
        for path in values("PathPrefix(`").chain((!rule.contains("Path")).then_some("")) {
            let own = Rule::new(path, &format!("{name}:{port}"), strips_path);
            rules.push(Rule { host: host.to_owned(), ..own });
        }
    }
    rules
}

/// The kinds of the service's middlewares that no rule stands for.
pub(crate) fn other_middlewares(service: &Service) -> impl Iterator<Item = &str> {
    let keys = service.labels.keys().chain(service.deploy.labels.keys());
    let kinds =
        keys.filter_map(|it| it.strip_prefix("traefik.http.middlewares.")?.split('.').nth(1));
    kinds.filter(|it| !it.eq_ignore_ascii_case("stripprefix"))
}
