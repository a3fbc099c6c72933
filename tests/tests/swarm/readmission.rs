//! Nodes whose certificates expired while they were off.

use anyhow::{Result, ensure};
use skep_tests::swarm::{Seen, Swarm};
use skep_tests::wait_for;

use crate::addresses::{skep, wait_info};
use crate::joining::at_another_time;

#[test]
fn an_expired_device_returns_as_itself_only_after_an_administrator_readmits_it() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    let id = swarm["w1"].id()?;
    skep(&swarm, "m1", "node update --label-add site=barn w1")?;
    skep(&swarm, "w1", "volume create readings")?;
    swarm["w1"].stop()?;
    swarm["m1"].stop()?;
    // The only manager holds the CA's key, and renews its own certificate.
    for name in ["m1", "w1"] {
        swarm[name].set_env(at_another_time("+100d")?.env);
        swarm[name].restart()?;
    }
    wait_info(&swarm, "w1", &format!("skep node readmit {id}"))?;
    wait_for("a refusal", || Ok(swarm["w1"].log()), |log| log.contains("is not approved"))?;
    ensure!(swarm["m1"].seen("w1")?.state != "ready");

    skep(&swarm, "m1", "node readmit w1")?;
    let back = swarm.wait_seen("m1", "w1", "readmitted", Seen::is_worker)?;
    ensure!(back.id == id && back.all["Spec"]["Labels"]["site"] == "barn", "{}", back.all);
    ensure!(skep(&swarm, "w1", "volume ls -q")? == "readings\n");
    wait_info(&swarm, "w1", "Swarm: active")
}
