//! Reads the other managers' clocks, and serves this one's.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use skep_api::{Skew, Time};
use skep_manager_core::calendar::{Agreement, STEP_MIN, agree};
use skep_wire::pb;
use skep_wire::pb::peers_client::PeersClient;
use tonic::Request;

use crate::raft::Group;
use crate::response::{RpcResult, answer};

/// How long a manager has to respond. A reading is off by half its round trip at most, which must
/// not look like a step.
const READ_TIMEOUT: Duration = STEP_MIN;

/// Serves this manager's clock.
pub(crate) struct ClockService(pub(crate) Arc<Group>);

impl ClockService {
    pub(crate) async fn read_clock(
        &self,
        _: Request<pb::ReadClockRequest>,
    ) -> RpcResult<pb::ReadClockResponse> {
        answer(Ok(pb::ReadClockResponse { date_ns: self.0.reader().clock.wall().as_nanos() }))
    }
}

/// Reads clocks until a majority agrees or all have responded. Returns the swarm time, and the
/// agreed date at that time.
pub(super) async fn read_clocks(group: &Group) -> (Time, Agreement) {
    let reader = group.reader();
    let view = reader.view();
    let others = view.nodes().filter(|node| node.id != group.member.node);
    let addresses: Vec<_> = others.filter_map(|node| Some(node.seat.clone()?.addr)).collect();
    let managers = addresses.len() + 1;
    let mut reads = FuturesUnordered::new();
    for addr in addresses {
        reads.push(read_clock(group, addr));
    }
    let mut offsets = vec![Skew::between(reader.clock.wall(), reader.clock.now())];
    loop {
        let now = reader.clock.now();
        let date = |offset: &Skew| now.as_nanos().saturating_add_signed(offset.as_nanos_ahead());
        let dates: Vec<_> = offsets.iter().map(date).map(Time::from_nanos).collect();
        let agreement = agree(view.date(now), &dates, managers);
        if agreement.has_majority || reads.is_empty() {
            return (now, agreement);
        }
        offsets.extend(reads.next().await.flatten());
    }
}

/// How far the clock of the manager at `addr` is ahead of the swarm's time.
async fn read_clock(group: &Group, addr: String) -> Option<Skew> {
    let clock = &group.reader().clock;
    let mut client = PeersClient::new(group.member.links.to(&addr));
    let sent_at = clock.now();
    let response = tokio::time::timeout(READ_TIMEOUT, client.read_clock(pb::ReadClockRequest {}));
    let date = Time::from_nanos(response.await.ok()?.ok()?.into_inner().date_ns);
    Some(Skew::between(date, sent_at.after(clock.now().since(sent_at) / 2)))
}
