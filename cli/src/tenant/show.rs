//! `tenant ls`, `inspect` and `usage`.

use serde_json::{Map, Value, json};
use skep_api::{Bytes, Quota, Time};
use skep_wire::pb;

use crate::args::{Inspect, ListArgs};
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::out::{self, Column, List, row};

const COLUMNS: &[Column] = &[
    ("Name", "NAME"),
    ("State", "STATE"),
    ("Tasks", "TASKS"),
    ("Stacks", "STACKS"),
    ("Ports", "PORTS"),
    ("ExpiresAt", "EXPIRES"),
];
const USAGE_COLUMNS: &[Column] = &[
    ("Name", "NAME"),
    ("Tasks", "TASKS"),
    ("CPUs", "CPUS"),
    ("Memory", "MEMORY"),
    ("Disk", "DISK"),
    ("CPUSeconds", "CPU SECONDS"),
    ("Requests", "REQUESTS"),
    ("Received", "RECEIVED"),
    ("Sent", "SENT"),
];
/// Exact sums over all nodes, for scripts.
const USAGE_NUMBERS: &[Column] = &[
    ("NanoCPUs", "NANOCPUS"),
    ("MemoryBytes", "MEMORY"),
    ("DiskBytes", "DISK"),
    ("ReceivedBytes", "RECEIVED"),
    ("SentBytes", "SENT"),
    ("LogBytes", "LOGS"),
    ("CompileSeconds", "COMPILE SECONDS"),
];

pub(super) async fn list(client: &Client, names: Vec<String>) -> CliResult<Vec<pb::Tenant>> {
    Ok(client.hosting().list_tenants(pb::ListTenantsRequest { names }).await?.into_inner().tenants)
}

pub(super) async fn ls(client: &Client, args: &ListArgs) -> CliResult<()> {
    let (mut names, mut states) = (Vec::new(), Vec::new());
    for filter in &args.filters {
        match filter.split_once('=') {
            Some(("name", prefix)) => names.push(prefix),
            Some(("state", state @ ("active" | "suspended" | "expired"))) => states.push(state),
            _ => {
                return Err(CliError::new(format!("invalid filter '{filter}'"))
                    .hint("use name=PREFIX, state=active, state=suspended or state=expired"));
            }
        }
    }
    let listed = client.hosting().list_tenants(pb::ListTenantsRequest::default()).await?;
    let pb::ListTenantsResponse { mut tenants, warnings } = listed.into_inner();
    out::warnings(&warnings);
    tenants.retain(|of| names.is_empty() || names.iter().any(|name| of.name.starts_with(name)));
    tenants.retain(|of| states.is_empty() || states.contains(&of.state.as_str()));
    let rows = tenants.iter().map(|tenant| {
        row([
            ("ID", tenant.id.as_str().into()),
            ("Name", tenant.name.as_str().into()),
            ("State", tenant.state.as_str().into()),
            ("Tasks", against_limit(tenant, Quota::Tasks)),
            ("Stacks", tenant.stacks.join(",").into()),
            ("Ports", ports(tenant).into()),
            ("ExpiresAt", tenant.expires_at_ns.map_or("never".to_owned(), time).into()),
        ])
    });
    List { columns: COLUMNS, further: &[("ID", "ID")], quiet_key: "Name", rows: rows.collect() }
        .print(args.format.as_deref(), args.quiet)
}

pub(super) async fn inspect(client: &Client, args: &Inspect) -> CliResult<()> {
    let (mut found, mut errors) = (Vec::new(), Errors::default());
    for name in &args.names {
        match list(client, vec![name.clone()]).await {
            Ok(tenants) => found.extend(tenants.iter().map(details)),
            Err(error) => errors.push(error),
        }
    }
    crate::inspect::print(&found, args, pretty)?;
    errors.into_result()
}

pub(super) async fn usage(
    client: &Client,
    names: Vec<String>,
    format: Option<&str>,
) -> CliResult<()> {
    let request = pb::ListTenantsRequest { names };
    let response = client.hosting().get_tenant_usage(request).await?.into_inner();
    response.warnings.iter().for_each(|warning| out::note(warning));
    let seconds = |nanos: u64| Value::from((nanos / 1_000_000) as f64 / 1000.0);
    let rows = response.tenants.iter().map(|tenant| {
        let usage = tenant.usage.unwrap_or_default();
        row([
            ("Name", tenant.name.as_str().into()),
            ("Tasks", against_limit(tenant, Quota::Tasks)),
            ("CPUs", against_limit(tenant, Quota::Cpus)),
            ("Memory", against_limit(tenant, Quota::Memory)),
            ("Disk", against_limit(tenant, Quota::Disk)),
            ("CPUSeconds", seconds(usage.cpu_ns)),
            ("Requests", usage.requests.into()),
            ("Received", Bytes(usage.received_bytes).to_string().into()),
            ("Sent", Bytes(usage.sent_bytes).to_string().into()),
            ("NanoCPUs", usage.nano_cpus.into()),
            ("MemoryBytes", usage.memory_bytes.into()),
            ("DiskBytes", usage.disk_bytes.into()),
            ("ReceivedBytes", usage.received_bytes.into()),
            ("SentBytes", usage.sent_bytes.into()),
            ("LogBytes", usage.log_bytes.into()),
            ("CompileSeconds", seconds(usage.compile_ns)),
        ])
    });
    List { columns: USAGE_COLUMNS, further: USAGE_NUMBERS, quiet_key: "Name", rows: rows.collect() }
        .print(format, false)
}

pub(super) fn ports(tenant: &pb::Tenant) -> &str {
    tenant.policy.get("ports").filter(|ports| !ports.is_empty()).map_or("none", String::as_str)
}

/// `USED/LIMIT`, with CPUs in thousandths.
fn against_limit(tenant: &pb::Tenant, quota: Quota) -> Value {
    let step = if quota == Quota::Cpus { 1_000_000 } else { 1 };
    let text = tenant.quotas.iter().find(|of| of.name == quota.name()).map(|of| {
        format!("{}/{}", quota.format(Some(of.used() / step * step)), quota.format(of.limit))
    });
    text.into()
}

pub(crate) fn time(nanos: u64) -> String {
    Time::from_secs(nanos / 1_000_000_000).to_string()
}

fn details(tenant: &pb::Tenant) -> Value {
    let quota = |of: &pb::QuotaUse| (of.name.clone(), json!({"Used": of.used, "Limit": of.limit}));
    json!({
        "ID": tenant.id,
        "Name": tenant.name,
        "State": tenant.state,
        "CreatedAt": time(tenant.created_at_ns),
        "ExpiresAt": tenant.expires_at_ns.map(time),
        "Stacks": tenant.stacks,
        "Domains": tenant.domains,
        "Policy": tenant.policy,
        "Quotas": tenant.quotas.iter().map(quota).collect::<Map<_, _>>(),
    })
}

fn pretty(tenant: &Value) -> String {
    let fields = [tenant, &tenant["Policy"]].into_iter().filter_map(Value::as_object).flatten();
    let mut page = String::new();
    for (name, value) in fields {
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let text = Vec::from_iter(values.iter().filter_map(Value::as_str)).join(",");
        if !text.is_empty() {
            page += &format!("{:<14}{text}\n", format!("{name}:"));
        }
    }
    let rows = Quota::ALL.iter().map(|quota| {
        let amount = |key: &str| tenant["Quotas"][quota.name()][key].as_u64();
        let used = amount("Used").map_or("-".to_owned(), |used| quota.format(Some(used)));
        vec![quota.name().to_owned(), used, quota.format(amount("Limit"))]
    });
    let header = ["QUOTA", "USED", "LIMIT"].map(str::to_owned).into();
    format!("{page}\n{}", out::table(header, rows.collect()))
}
