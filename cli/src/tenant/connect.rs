//! Tells a new tenant how to connect.

use std::net::SocketAddr;

use skep_wire::pb;

use super::show;
use crate::client::{Address, Client};
use crate::error::CliResult;
use crate::{out, warnings};

/// Prints the instructions as a shell script, which the tenant can paste or source.
pub(super) async fn print(client: &Client, tenant: &pb::Tenant, token: &str) -> CliResult<()> {
    let name = &tenant.name;
    let mut lines = vec![
        format!("# Tenant {name} connects with these settings. The token is shown only once."),
        environment(client).await,
        format!("export SKEP_TOKEN={token}"),
        format!("# Deploy:  skep stack deploy -c compose.yaml {name}"),
        format!("# Images:  skep image load app.wasm -t {name}/app"),
        "# Web UI:  skep ui".to_owned(),
        format!("# Ports:   {}", show::ports(tenant)),
    ];
    if !tenant.domains.is_empty() {
        lines.push(format!("# Domains: {}", tenant.domains.join(", ")));
    }
    out::line(&lines.join("\n"))
}

/// The variables that lead to the daemon. It never fails, because a new token must still be shown.
pub(super) async fn environment(client: &Client) -> String {
    let info = client.node_control().info(pb::InfoRequest {}).await;
    let tls = info.ok().and_then(|info| tls_address(info.get_ref()));
    let host = match (client.address(), &tls) {
        (own @ Address::Tcp(_), _) | (own, None) => own.to_string(),
        (_, Some(address)) => format!("tcp://{address}"),
    };
    let host = format!("export SKEP_HOST='{}'", host.replace('\'', r"'\''"));
    if tls.is_some() {
        return host
            + "\nexport SKEP_TLS_CA_CERT=\"$PWD/ca.pem\" # a copy of the daemon's CA certificate";
    }
    out::warn(warnings::local_address());
    host
}

/// The first listener that requires credentials, with the node's address in place of a wildcard.
pub(crate) fn tls_address(info: &pb::InfoResponse) -> Option<SocketAddr> {
    let mut address: SocketAddr = info.tls_listener.as_ref()?.parse().ok()?;
    if address.ip().is_unspecified()
        && let Ok(ip) = info.node_addr.parse()
    {
        address.set_ip(ip);
    }
    Some(address)
}
