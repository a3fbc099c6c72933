//! `skep route`: the host names and paths at which nodes serve services.

mod maintenance;

use std::collections::BTreeMap;

use skep_api::{RouteSpec, Time};
use skep_wire::pb;

use crate::args::{self, ListArgs};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out::{self, Column, List, row};
use crate::{filter, queries};

const COLUMNS: &[Column] = &[
    ("Route", "ROUTE"),
    ("Service", "SERVICE"),
    ("Weight", "WEIGHT"),
    ("Tasks", "TASKS"),
    ("Options", "OPTIONS"),
    ("Certificate", "CERTIFICATE"),
    ("Expires", "EXPIRES"),
    ("Status", "STATUS"),
    ("Error", "ERROR"),
];
const FURTHER: &[Column] = &[
    ("Host", "HOST"),
    ("Path", "PATH"),
    ("Port", "PORT"),
    ("Stack", "STACK"),
    ("Issuer", "ISSUER"),
    ("Renews", "RENEWS"),
];

pub(crate) async fn run(client: &Client, verb: args::Route) -> CliResult<()> {
    match verb {
        args::Route::Ls(args) => ls(client, &args).await,
        args::Route::Ca => {
            let root = client.stacks().get_local_ca(pb::GetLocalCaRequest {}).await?;
            root.get_ref().pem.lines().try_for_each(out::line)
        }
        args::Route::Renew { host } => {
            client.stacks().renew_certificate(pb::RenewCertificateRequest { host }).await?;
            out::line("Renewal requested. `skep route ls` shows the result.")
        }
        args::Route::Maintenance(verb) => maintenance::run(client, verb).await,
    }
}

/// The name and routes of each service that has some, by its ID.
async fn declared(client: &Client) -> CliResult<BTreeMap<String, (String, Vec<RouteSpec>)>> {
    let mut all = BTreeMap::new();
    for service in queries::services(client, vec![RouteSpec::LABEL.to_owned()]).await? {
        let routes = service.spec.options().routes.clone();
        all.insert(service.id.to_string(), (service.spec.name.clone(), routes));
    }
    Ok(all)
}

/// Each route as nodes serve it, with the text for its options, by `SERVICE-ID ROUTE`.
async fn in_force(client: &Client) -> CliResult<BTreeMap<String, (RouteSpec, String)>> {
    let mut all = BTreeMap::new();
    let mut add = |service: &str, spec: RouteSpec, note: &str| {
        let text = format!("{} {note}", options(&spec)).trim().to_owned();
        all.insert(format!("{service} {spec}"), (spec, text));
    };
    for (id, (_, routes)) in declared(client).await? {
        routes.into_iter().for_each(|spec| add(&id, spec, ""));
    }
    let mut rows =
        client.stacks().list_retained_routes(pb::ListRoutesRequest {}).await?.into_inner();
    while let Some(row) = rows.message().await? {
        let spec = serde_json::from_str(&row.spec_json).map_err(|error| {
            CliError::new(format!("the manager sent an invalid route: {error}"))
        })?;
        add(&row.service_id, spec, "(retained)");
    }
    Ok(all)
}

async fn ls(client: &Client, args: &ListArgs) -> CliResult<()> {
    let filters = filter::pairs(&args.filters, &["host", "service", "stack", "status"])?;
    let is_status = |value: &str| {
        ["ready", "asleep", "maintenance", "failing"].contains(&&*value.to_lowercase())
    };
    if let Some((_, value)) =
        filters.iter().find(|(key, value)| *key == "status" && !is_status(value))
    {
        return Err(CliError::new(format!("invalid filter 'status={value}'"))
            .hint("a route's status is `ready`, `asleep`, `maintenance` or `failing`"));
    }
    let specs = in_force(client).await?;
    let entry =
        |it: &pb::RouteStatus| specs.get(&format!("{} {}{}", it.service_id, it.host, it.path));
    let spec = |route: &pb::RouteStatus| entry(route).map(|(spec, _)| spec);
    let matches = |route: &pb::RouteStatus, key: &str, value: &str| match key {
        "host" => route.host.eq_ignore_ascii_case(value),
        "service" => route.service_name == value || route.service_id == value,
        "stack" => route.stack == value,
        _ => status(route, spec(route)).eq_ignore_ascii_case(value),
    };
    let mut routes = queries::routes(client).await?;
    // As in Docker, filters with the same key are alternatives.
    routes.retain(|route| filter::admits(&filters, |key, value| matches(route, key, value)));
    let time = |ns: Option<u64>| text(ns.map(|ns| Time::from_secs(ns / 1_000_000_000)));
    let rows = routes.into_iter().map(|route| {
        row([
            ("Route", format!("{}{}", route.host, route.path).into()),
            ("Status", status(&route, spec(&route)).into()),
            ("Options", text(entry(&route).map(|(_, options)| options)).into()),
            ("Service", route.service_name.into()),
            ("Weight", text(route.weight).into()),
            ("Tasks", route.tasks.to_string().into()),
            ("Certificate", route.certificate.into()),
            ("Expires", time(route.certificate_expires_ns).into()),
            ("Error", route.errors.join("; ").into()),
            ("Host", route.host.into()),
            ("Path", route.path.into()),
            ("Port", text(route.port).into()),
            ("Stack", route.stack.into()),
            ("Issuer", route.certificate_issuer.into()),
            ("Renews", time(route.certificate_renews_ns).into()),
        ])
    });
    let list =
        List { columns: COLUMNS, further: FURTHER, quiet_key: "Route", rows: rows.collect() };
    list.print(args.format.as_deref(), args.quiet)
}

fn status(route: &pb::RouteStatus, spec: Option<&RouteSpec>) -> &'static str {
    match spec {
        _ if !route.errors.is_empty() => "Failing",
        Some(spec) if spec.maintenance.is_some() => "Maintenance",
        Some(spec) if spec.redirect_to.is_some() => "Ready",
        _ if route.asleep => "Asleep",
        _ => "Ready",
    }
}

fn options(spec: &RouteSpec) -> String {
    if let Some(host) = &spec.redirect_to {
        return format!("redirect to {host}");
    }
    let keys = spec.options().map(|key| if key == "protocol" { "h2c" } else { key });
    Vec::from_iter(keys).join(",")
}

fn text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}
