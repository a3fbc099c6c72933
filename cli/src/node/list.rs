//! `skep node ls`.

use std::collections::BTreeSet;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Map, Value};
use skep_api::{Digest, Node, NodeState};
use skep_wire::pb;

use super::{dates, targets, upgrade};
use crate::args::ListArgs;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out::{self, Column, List, row};
use crate::tasks::natural;
use crate::{filter, queries, warnings};

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("Hostname", "HOSTNAME"),
    ("Status", "STATUS"),
    ("Availability", "AVAILABILITY"),
    ("ManagerStatus", "MANAGER STATUS"),
    ("EngineVersion", "ENGINE VERSION"),
];

const WIDE: &[Column] = &[
    ("ID", "ID"),
    ("Hostname", "HOSTNAME"),
    ("Status", "STATUS"),
    ("Availability", "AVAILABILITY"),
    ("ManagerStatus", "MANAGER STATUS"),
    ("CPUs", "CPUS"),
    ("Memory", "MEMORY"),
    ("TasksMax", "TASKS MAX"),
    ("WASI", "WASI"),
    ("EngineVersion", "ENGINE VERSION"),
    ("LastSeen", "LAST SEEN"),
];

/// Tables have it only while a node has a condition, and otherwise match Docker's.
const CONDITIONS: Column = ("Conditions", "CONDITIONS");

/// Likewise, only while a node fails to run a global service or is held back.
const TARGETS: Column = ("Targets", "TARGETS");

const FURTHER: &[Column] = &[
    TARGETS,
    CONDITIONS,
    ("Self", "SELF"),
    ("TLSStatus", "TLS STATUS"),
    ("LastSeen", "LAST SEEN"),
    ("CertificateExpiresAt", "CERTIFICATE EXPIRES"),
    ("CPUs", "CPUS"),
    ("Memory", "MEMORY"),
    ("TasksMax", "TASKS MAX"),
    ("WASI", "WASI"),
];

pub(super) async fn run(client: &Client, args: &ListArgs, wide: bool) -> CliResult<()> {
    let (request, membership) = wanted(&args.filters)?;
    let answer = client.control().list_nodes(request).await?.into_inner();
    let root = if shows_tls(args) { root(client).await } else { None };
    let about = RowContext {
        leader: answer.leader,
        reachable: answer.reachable.into_iter().collect(),
        own: queries::own_node_id(client).await?,
        root,
    };
    let nodes = answer.nodes.into_iter().map(Node::try_from);
    let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    // Every member counts as accepted.
    nodes.retain(|_| membership.is_empty() || membership.contains("accepted"));
    nodes.sort_by_cached_key(|node| natural(&node.description.hostname));
    let shows_all = wide || shows_more(args.format.as_deref());
    let is_table = args.format.is_none() && !args.quiet;
    let shows_conditions = match &args.format {
        Some(format) if format.contains(".Conditions") => true,
        _ => nodes.iter().any(|node| !node.conditions().is_empty()),
    };
    let names_targets = args.format.as_ref().is_some_and(|format| format.contains(".Targets"));
    let targets = match is_table || names_targets {
        true => targets::summaries(client, names_targets).await?,
        false => Default::default(),
    };
    let shows_targets = names_targets || !targets.is_empty();
    let rows = nodes.iter().map(|node| {
        let mut row = about.row(node, is_table);
        if shows_targets {
            let summary = targets.get(&node.id.to_string()).cloned().unwrap_or_default();
            row.insert(TARGETS.0.to_owned(), summary.into());
        }
        if shows_conditions {
            let names: Vec<_> = node.conditions().iter().map(|it| it.name()).collect();
            row.insert(CONDITIONS.0.to_owned(), names.join(",").into());
        }
        if shows_all {
            row.extend(more(node));
            row.extend(dates::fields(node));
        }
        row
    });
    let mut columns = if wide { WIDE } else { COLUMNS }.to_vec();
    columns.extend(shows_targets.then_some(TARGETS));
    columns.extend(shows_conditions.then_some(CONDITIONS));
    List { columns: columns.leak(), further: FURTHER, quiet_key: "ID", rows: rows.collect() }
        .print(args.format.as_deref(), args.quiet)?;
    print_notes(&nodes, args, is_table);
    Ok(())
}

fn print_notes(nodes: &[Node], args: &ListArgs, is_table: bool) {
    // A ready node's message is about its mesh connections.
    for node in nodes.iter().filter(|node| {
        is_table && node.status.state == NodeState::Ready && !node.status.message.is_empty()
    }) {
        out::warn(warnings::node_status(&node.description.hostname, &node.status.message));
    }
    for node in nodes.iter().filter(|_| is_table) {
        if let Some(warning) = dates::warning(node) {
            out::note(&warning);
        }
        for condition in node.conditions() {
            let name = &node.description.hostname;
            out::warn(warnings::node_condition(name, condition, condition.remedy()));
        }
    }
    // A filter may have left out the managers.
    if args.filters.is_empty() && !args.quiet {
        let managers = nodes.iter().filter(|node| node.seat.is_some());
        let managers: Vec<_> = managers.map(|node| &node.description).collect();
        let warnings =
            nodes.iter().filter_map(|node| upgrade::warning(&node.description, &managers));
        warnings.for_each(|warning| out::note(&warning));
    }
}

/// The list request for the filters, and the memberships that they name.
pub(super) fn wanted(filters: &[String]) -> CliResult<(pb::ListRequest, BTreeSet<String>)> {
    const KNOWN: [&str; 6] = ["id", "name", "label", "node.label", "role", "membership"];
    let (mut membership, mut others) = (BTreeSet::new(), Vec::new());
    for (filter, (key, value)) in filters.iter().zip(filter::pairs(filters, &KNOWN)?) {
        match key {
            "membership" => {
                membership.insert(checked(key, value, ["accepted", "pending"])?);
            }
            "role" => others.push(format!("role={}", checked(key, value, ["worker", "manager"])?)),
            _ => others.push(filter.clone()),
        }
    }
    Ok((filter::objects(&others, &KNOWN)?, membership))
}

/// Validates a filter value against two words, ignoring case as Docker does.
fn checked(key: &str, value: &str, words: [&str; 2]) -> CliResult<String> {
    let lower = value.to_lowercase();
    if words.contains(&lower.as_str()) {
        return Ok(lower);
    }
    let message = format!("Error response from daemon: Invalid {key} filter: '{value}'");
    Err(CliError::new(message).hint(format!("{key} is {} or {}", words[0], words[1])))
}

/// Whether rows include the TLS status; JSON always does.
fn shows_tls(args: &ListArgs) -> bool {
    args.format.as_ref().is_some_and(|format| {
        format.contains("TLSStatus") || format.contains("json") || format == "yaml"
    })
}

/// Whether a template uses Skep-only fields. JSON lines omit them, to match Docker's.
fn shows_more(format: Option<&str>) -> bool {
    [".CPUs", ".Memory", ".TasksMax", ".WASI", ".LastSeen", ".CertificateExpiresAt"]
        .iter()
        .any(|key| format.is_some_and(|format| format.contains(key)))
}

/// The digest of the root that should issue node certificates. A failure does not fail the list.
async fn root(client: &Client) -> Option<Digest> {
    let answer = client.control().get_root_ca(pb::GetRootCaRequest {}).await.ok()?;
    digest(&answer.into_inner().cert)
}

/// The digest of a certificate in PEM, as nodes name their issuer.
pub(super) fn digest(pem: &str) -> Option<Digest> {
    let cert = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    Some(Digest::of(&cert))
}

/// Row data from outside the node object.
pub(super) struct RowContext {
    pub(super) leader: String,
    /// Managers that the leader can reach.
    pub(super) reachable: BTreeSet<String>,
    pub(super) own: String,
    pub(super) root: Option<Digest>,
}

impl RowContext {
    /// A row. The star is for tables: neither `-q` nor a template shows it.
    pub(super) fn row(&self, node: &Node, starred: bool) -> Map<String, Value> {
        let id = node.id.to_string();
        let is_own = id == self.own;
        row([
            ("ID", if is_own && starred { format!("{id} *") } else { id.clone() }.into()),
            ("Self", is_own.into()),
            ("Hostname", node.description.hostname.as_str().into()),
            ("Status", node.status.state.name().into()),
            ("Availability", node.spec.availability.name().into()),
            ("ManagerStatus", self.manager_status(node, &id).into()),
            ("TLSStatus", self.tls_status(node).into()),
            ("EngineVersion", node.description.engine_version.as_str().into()),
        ])
    }

    /// Empty outside the Raft group: for a worker, or a manager that is joining or leaving.
    fn manager_status(&self, node: &Node, id: &str) -> &'static str {
        match node.seat {
            None => "",
            Some(_) if id == self.leader => "Leader",
            Some(_) if self.reachable.contains(id) => "Reachable",
            Some(_) => "Unreachable",
        }
    }

    fn tls_status(&self, node: &Node) -> &'static str {
        match (node.description.issuer, self.root) {
            _ if dates::expired_at(node).is_some() => "Expired",
            (Some(issuer), Some(root)) if issuer == root => "Ready",
            (Some(_), Some(_)) => "Needs Rotation",
            _ => "Unknown",
        }
    }
}

/// What a node can run.
pub(super) fn more(node: &Node) -> Map<String, Value> {
    let description = &node.description;
    let wasi = description.wasi_platforms().map(wasi).collect::<Vec<_>>();
    row([
        ("CPUs", description.cpus.to_string().into()),
        ("Memory", description.memory.to_string().into()),
        ("TasksMax", description.tasks_max.map_or_else(String::new, |max| max.to_string()).into()),
        ("WASI", wasi.join(", ").into()),
    ])
}

/// `wasip2` as the version it is, `0.2`; another platform by its name.
fn wasi(platform: &str) -> String {
    match platform.strip_prefix("wasip") {
        Some(minor) => format!("0.{minor}"),
        None => platform.to_owned(),
    }
}
