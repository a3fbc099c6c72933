//! A node's description. Its level stays, so the leader holds the node until it is upgraded.

use skep_api::{RoutePorts, Time};
use skep_wire::pb;

use super::{texts, without_implied};

/// The triggers of Skep 0.1.0 and 0.2.0, which list only their platforms.
const UNLISTED: &str = "trigger:command,trigger:http";

pub(super) fn description(node: &mut pb::NodeDescription) {
    let platforms = std::mem::take(&mut node.platforms);
    let labels = std::mem::take(&mut node.engine_labels);
    if platforms.is_empty() && labels.is_empty() {
        return;
    }
    let text = |name: &str| labels.get(name).cloned().unwrap_or_default();
    let list = |name: &str| Vec::from_iter(text(name).split_terminator(',').map(str::to_owned));
    let date = |name: &str| Time::parse_rfc3339(labels.get(name)?).map(Time::as_nanos);
    let port = |name: &str, default: u16| u32::from(text(name).parse().unwrap_or(default));

    let wasi = platforms.iter().map(|name| name.trim_end_matches("+apps"));
    let names = labels.get("skep.capabilities").map_or(UNLISTED, String::as_str);
    node.capabilities = without_implied(wasi.chain(names.split_terminator(',')));
    node.conditions = list("skep.conditions");
    node.engine = Some(pb::NodeEngine {
        name: text("skep.engine"),
        architectures: list("skep.compiles_for"),
        kept_compilers: list("skep.kept_compilers"),
    });
    node.seal_key = text("skep.seal_key");
    let device = |it: &String| pb::NodeDevice { paths: it.split('|').map(str::to_owned).collect() };
    node.devices = list("skep.devices").iter().map(device).collect();
    let RoutePorts { http, https } = RoutePorts::default();
    node.route_ports = Some(pb::RoutePorts {
        http: port("skep.routes.http_port", http),
        https: port("skep.routes.https_port", https),
    });
    node.route_error = text("skep.routes.error");
    node.closed_route_ports = texts::closed_ports(&node.route_error);
    node.certificate_expiry = date("skep.certificate_expiry");
    node.last_seen = date("skep.last_seen");
}
