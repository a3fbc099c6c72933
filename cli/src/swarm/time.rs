//! `skep swarm accept-time`.

use skep_api::Time;
use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;
use crate::out;

pub(super) async fn accept(client: &Client) -> CliResult<()> {
    let accepted = client.operations().accept_time(pb::AcceptTimeRequest {}).await?.into_inner();
    let date = Time::from_secs(accepted.date_ns / 1_000_000_000);
    out::line(&format!("Accepted {date} as the swarm's date."))?;
    for name in &accepted.credentials {
        out::line(&format!("Credential {name} is valid again."))?;
    }
    for name in &accepted.tenants {
        out::line(&format!("Tenant {name} is resumed."))?;
    }
    Ok(())
}
