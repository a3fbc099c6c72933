//! The dispatcher with many nodes, and heartbeat periods per node.

mod bench;
mod harness;

use anyhow::{Context, Result};
use skep_api::Digest;
use skep_tests::wait_for;
use skep_wire::pb;

use self::harness::Fleet;

#[test]
fn one_more_replica_is_a_small_delta() -> Result<()> {
    let mut fleet = Fleet::start(1, "5m")?;
    fleet.add(5)?;
    fleet.skep(&format!("node update --availability pause {}", fleet.agents[1].0))?;
    fleet.deploy(200)?;
    for replicas in [201, 200] {
        let before = fleet.received();
        fleet.skep(&format!("service scale -d web={replicas}"))?;
        fleet.wait_routed(replicas)?;
        let after = fleet.received();
        assert_eq!(after[0].route, after[1].route);
        let bytes = after[1].bytes - before[1].bytes;
        assert!(bytes < 300, "{bytes} bytes");
    }
    Ok(())
}

#[test]
fn a_follower_forwards_more_streams_than_http2_allows_by_default() -> Result<()> {
    let mut fleet = Fleet::start(2, "5m")?;
    fleet.addresses.remove(0);
    fleet.add(80)?;
    assert!(fleet.query("node ls -q")?.lines().count() >= 82);
    Ok(())
}

#[test]
fn a_silent_node_is_judged_by_its_own_heartbeat_period() -> Result<()> {
    let fleet = Fleet::start(1, "1s")?;
    let state = |node: &str| fleet.skep(&format!("node inspect -f {{{{.Status.State}}}} {node}"));
    let wait = |node, wanted: &str| wait_for(wanted, || state(node), |state| state == wanted);
    let mut device = fleet.worker("device")?;
    wait("device", "ready")?;
    device.kill()?;
    wait("device", "down")?;
    fleet.skep("node update --label-add skep.heartbeat=1h device")?;
    device.restart()?;
    wait("device", "ready")?;
    device.freeze()?;

    let server = fleet.worker("server")?;
    wait("server", "ready")?;
    server.freeze()?;
    wait("server", "down")?;
    assert_eq!(state("device")?, "ready");
    Ok(())
}

#[test]
fn a_node_gets_no_code_without_a_task_and_cannot_pass_for_an_earlier_release() -> Result<()> {
    let mut fleet = Fleet::start(1, "5m")?;
    fleet.add(1)?;
    let mut registration = fleet.registration(&fleet.agents[0].0)?;
    registration.description.as_mut().context("a description")?.level = 10;
    let refusal = fleet.refusal("Dispatcher/Session", &registration)?;
    assert!(refusal.contains("of an earlier protocol"), "{refusal}");

    fleet.managers[0].load("hello-http", "web:1")?;
    let [image, blob] = fleet.managers[0].digests("web:1")?.map(|it| it.parse::<Digest>());
    let code = pb::OpenTransferRequest {
        image: image?.0.to_vec(),
        blob: blob?.0.to_vec(),
        engine: fleet.skep("daemon --print-engine")?,
        ..Default::default()
    };
    let refusal = fleet.refusal("Transfers/Open", &code)?;
    assert!(refusal.contains("No such image"), "{refusal}");
    Ok(())
}
