//! `skep network`: sets of services that resolve and reach each other.

use serde_json::{Value, json};
use skep_api::{Ipam, NetworkSpec, OrderBy, Subnet};
use skep_wire::pb;

use crate::ago::pretty_time;
use crate::args::{self, Inspect, ListArgs, NetworkCreate};
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::out::{self, Column, List, row, text};
use crate::{all_nodes, filter, flags, inspect, pretty, system, tasks, warnings};

const COLUMNS: &[Column] =
    &[("ID", "NETWORK ID"), ("Name", "NAME"), ("Driver", "DRIVER"), ("Scope", "SCOPE")];
const FURTHER: &[Column] = &[
    ("CreatedAt", "CREATED AT"),
    ("IPv4", "IPV4"),
    ("IPv6", "IPV6"),
    ("Internal", "INTERNAL"),
    ("Labels", "LABELS"),
];

pub(crate) async fn run(client: &Client, verb: args::Network) -> CliResult<()> {
    match verb {
        args::Network::Create(create) => {
            let spec = spec(create)?;
            let created = client.control().create_network(pb::NetworkSpec::from(&spec)).await?;
            out::line(&created.into_inner().id)
        }
        args::Network::Ls { list, no_trunc } => ls(client, &list, no_trunc).await,
        args::Network::Inspect { format, verbose, names } => {
            let args = Inspect { format, pretty: false, names: names.names };
            let suffix = if verbose { "?verbose=true" } else { "" };
            inspect::run(client, &args, "/networks/", suffix, pretty::json).await
        }
        args::Network::Check => check(client).await,
        args::Network::Rm { force, names } => rm(client, force, &names.names).await,
        args::Network::Prune { filters, force } => prune(client, &filters, force).await,
    }
}

fn spec(args: NetworkCreate) -> CliResult<NetworkSpec> {
    if args.scope.as_ref().is_some_and(|scope| scope != "swarm") {
        return Err(CliError::new("only swarm scope is supported").hint("omit --scope"));
    }
    if !args.aux_addresses.is_empty() {
        return Err(CliError::new("--aux-address is not supported")
            .hint("use an --ip-range that excludes these addresses"));
    }
    if matches!(args.ipv6, Some(None | Some(true))) {
        out::warn(warnings::unused_ipv6());
    }
    Ok(NetworkSpec {
        ipam: ipam(&args)?,
        labels: flags::labels(&args.labels),
        options: flags::labels(&args.options),
        name: args.name,
        driver: args.driver,
        internal: args.internal,
        attachable: args.attachable,
    })
}

/// Runs the checks of Docker's client, with its messages; managers check the rest.
fn ipam(args: &NetworkCreate) -> CliResult<Ipam> {
    let NetworkCreate { subnets, ranges, gateways, .. } = args;
    if subnets.len() < ranges.len() || subnets.len() < gateways.len() {
        return Err(CliError::new("every ip-range or gateway must have a corresponding subnet"));
    }
    let subnet = match subnets.as_slice() {
        [] => return Ok(Ipam::default()),
        [subnet] => subnet.clone(),
        _ => {
            return Err(CliError::new("a network can have only one subnet")
                .hint("use one larger subnet, or create another network"));
        }
    };
    let block = Subnet::parse(&subnet);
    for range in ranges {
        let parsed = Subnet::parse(range);
        let parsed =
            parsed.ok_or_else(|| CliError::new(format!("invalid CIDR address: {range}")))?;
        if block.is_some_and(|block| !block.includes(parsed)) {
            return Err(CliError::new(format!("no matching subnet for range {range}")));
        }
    }
    for gateway in gateways {
        let is_inside = |block: Subnet| gateway.parse().is_ok_and(|addr| block.contains(addr));
        if block.is_some_and(|block| !is_inside(block)) {
            return Err(CliError::new(format!("no matching subnet for gateway {gateway}")));
        }
    }
    let first = |list: &[String]| list.first().cloned().unwrap_or_default();
    Ok(Ipam { subnet, ip_range: first(ranges), gateway: first(gateways) })
}

async fn ls(client: &Client, args: &ListArgs, no_trunc: bool) -> CliResult<()> {
    let known = ["id", "name", "label", "driver", "scope", "type", "dangling"];
    let found = client.json(&with_filters("/networks", &args.filters, &known)?).await?;
    let mut networks: Vec<&Value> = found.as_array().into_iter().flatten().collect();
    networks.sort_by_cached_key(|network| tasks::natural(&text(network, "/Name")));
    let rows = networks
        .into_iter()
        .map(|network| {
            let id = text(network, "/Id");
            let shown = if no_trunc { id } else { id.chars().take(12).collect() };
            let labels = network["Labels"].as_object().into_iter().flatten();
            let labels: Vec<_> =
                labels.map(|(key, value)| format!("{key}={}", text(value, ""))).collect();
            let created = pretty_time(&text(network, "/Created")).replace("utc", "UTC");
            row([
                ("ID", shown.into()),
                ("Name", network["Name"].clone()),
                ("Driver", network["Driver"].clone()),
                ("Scope", network["Scope"].clone()),
                ("CreatedAt", created.into()),
                ("IPv4", text(network, "/EnableIPv4").into()),
                ("IPv6", text(network, "/EnableIPv6").into()),
                ("Internal", text(network, "/Internal").into()),
                ("Labels", labels.join(",").into()),
            ])
        })
        .collect();
    let list = List { columns: COLUMNS, further: FURTHER, quiet_key: "ID", rows };
    list.print(args.format.as_deref(), args.quiet)
}

async fn rm(client: &Client, force: bool, names: &[String]) -> CliResult<()> {
    let mut errors = Errors::default();
    for name in names {
        crate::losses::warn_of_dependents(client, pb::ResourceKind::Network, name).await;
        let request = pb::RemoveNetworkRequest { name: name.clone(), is_prune: false };
        match client.control().remove_network(request).await {
            Ok(_) => out::line(name)?,
            Err(status) if force && status.code() == tonic::Code::NotFound => {}
            Err(status) => errors.push(status.into()),
        }
    }
    errors.into_result()
}

async fn prune(client: &Client, filters: &[String], force: bool) -> CliResult<()> {
    let warning =
        "WARNING! This will remove all custom networks that no service or rollback needs.";
    if !force && !system::confirmed(warning)? {
        return Ok(());
    }
    let pruned =
        client.post(&with_filters("/networks/prune", filters, &["label", "label!"])?).await?;
    system::print_names("Deleted Networks:", &pruned["NetworksDeleted"])
}

/// Has every node probe all others, and shows the faulty paths.
async fn check(client: &Client) -> CliResult<()> {
    let request = pb::LogsRequest { ways: true, ..Default::default() };
    let (answers, names) = all_nodes::ask(client, request).await?;
    let name = |id: &str| names.get(id).map_or_else(|| id.to_owned(), Clone::clone);
    let ways = answers.into_iter().flat_map(|answer| answer.ways);
    let mut ways: Vec<_> = ways.map(|way| (name(&way.from), name(&way.to), way)).collect();
    ways.order_by(|a, b| (&a.0, &a.1).cmp(&(&b.0, &b.1)));
    let tried = ways.len();
    ways.retain(|(.., way)| way.kind() != pb::WayKind::WayUdp);
    if ways.is_empty() {
        return out::line(&format!("{tried} node-to-node paths are reachable"));
    }
    let closed =
        ways.iter().filter(|(.., way)| way.kind() == pb::WayKind::WayNone && !way.indirect).count();
    let rows = ways.into_iter().map(|(from, to, way)| {
        let what = match way.kind() {
            _ if way.indirect => "indirect: the node connects back, or a manager relays",
            pb::WayKind::WayNone => "closed",
            _ => "over TCP: UDP is blocked",
        };
        vec![from, to, way.addr, what.to_owned()]
    });
    let header = ["FROM", "TO", "ADDRESS", "STATUS"].map(str::to_owned).into();
    out::raw(out::table(header, rows.collect()).as_bytes())?;
    if closed == 0 {
        return Ok(());
    }
    Err(CliError::new(format!("{closed} of {tried} node-to-node paths are unreachable"))
        .hint("allow UDP, or at least TCP, to these addresses"))
}

/// A path with filters as Docker's API takes them.
pub(crate) fn with_filters(path: &str, filters: &[String], known: &[&str]) -> CliResult<String> {
    if filters.is_empty() {
        return Ok(path.to_owned());
    }
    let mut chosen = json!({});
    for (key, value) in filter::pairs(filters, known)? {
        chosen[key][value] = true.into();
    }
    Ok(format!("{path}?filters={}", inspect::encoded(&chosen.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made(subnets: &[&str], ranges: &[&str], gateways: &[&str]) -> Result<Ipam, String> {
        let owned = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        let args = NetworkCreate {
            subnets: owned(subnets),
            ranges: owned(ranges),
            gateways: owned(gateways),
            ..NetworkCreate::default()
        };
        ipam(&args).map_err(|error| error.message)
    }

    #[test]
    fn addresses_are_checked_with_the_messages_of_dockers_client() {
        let net = &["10.1.0.0/16"][..];
        assert_eq!(made(&[], &[], &[]), Ok(Ipam::default()));
        let full = made(net, &["10.1.5.0/24"], &["10.1.0.9"]).expect("a subnet");
        assert_eq!((full.ip_range.as_str(), full.gateway.as_str()), ("10.1.5.0/24", "10.1.0.9"));
        for (subnets, ranges, gateways, message) in [
            (
                &[][..],
                &[][..],
                &["1.2.3.4"][..],
                "every ip-range or gateway must have a corresponding subnet",
            ),
            (net, &[], &["1.2.3.4"], "no matching subnet for gateway 1.2.3.4"),
            (net, &[], &["foo"], "no matching subnet for gateway foo"),
            (net, &["1.2.3.0/24"], &[], "no matching subnet for range 1.2.3.0/24"),
            (net, &["foo"], &[], "invalid CIDR address: foo"),
            (&["10.1.0.0/16", "10.2.0.0/16"], &[], &[], "a network can have only one subnet"),
        ] {
            assert_eq!(made(subnets, ranges, gateways), Err(message.to_owned()));
        }
    }

    #[test]
    fn filters_are_sent_as_docker_sends_them() {
        let path = |filters: &[&str]| {
            let filters: Vec<_> = filters.iter().map(|text| (*text).to_owned()).collect();
            with_filters("/networks", &filters, &["name", "label"])
        };
        assert_eq!(path(&[]).expect("none"), "/networks");
        let sent = path(&["name=a", "label=b=c"]).expect("two");
        assert_eq!(
            sent,
            "/networks?filters=%7B%22name%22:%7B%22a%22:true%7D%2C%22label%22:%7B%22b%3Dc%22:true%7D%7D"
        );
        assert!(path(&["nosuch=1"]).is_err());
    }
}
