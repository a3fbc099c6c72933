//! Tasks that stay on a disconnected node.

use anyhow::{Result, ensure};
use skep_tests::swarm::Swarm;
use skep_tests::wait_for;

#[test]
fn a_task_stays_on_a_partitioned_node_and_is_adopted_without_a_restart() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    let skep = |line: &str| swarm["m1"].skep(&Vec::from_iter(line.split(' ')));
    swarm.load("rt-http", "web:1")?;
    let flags = "-p 8080:80 --constraint node.role==worker -l skep.stay_on_disconnect=true";
    skep(&format!("service create -d --name web {flags} web:1"))?.ok()?;
    let before = swarm.wait_tasks("m1", "web", 1, |node| node == "w1")?;
    // The guest counts in its `/tmp`, which a restart would empty.
    let count = |node: &str| -> Result<u64> {
        let get = || swarm.get(node, 8080, "/count");
        Ok(wait_for("a count", get, |response| response.status == 200)?.body.parse()?)
    };
    let first = count("w1")?;

    swarm.network().part(&["m1"], &["w1"])?;
    wait_for(
        "the node to be down",
        || skep("service ps web"),
        |ps| ps.stderr.contains("stays on w1"),
    )?;
    let second = count("w1")?;
    swarm.network().heal()?;
    let third = count("m1")?;
    ensure!(first < second && second < third, "{first}, {second}, {third}");
    ensure!(swarm.wait_tasks("m1", "web", 1, |node| node == "w1")? == before);
    Ok(())
}
