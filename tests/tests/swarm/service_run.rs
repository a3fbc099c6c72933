//! `skep service run` across nodes.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result};
use skep_tests::swarm::Swarm;
use skep_tests::wait_for;

#[test]
fn a_command_reaches_a_workers_volume_through_a_follower_and_ends_with_the_leader() -> Result<()> {
    let mut swarm = Swarm::form(3, 1)?;
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let follower = swarm.managers_but(&[&leader]).remove(0);
    swarm[&*leader].load("files", "files:1")?;
    let skep = |line: &str| swarm[&*follower].skep(&Vec::from_iter(line.split(' ')))?.ok();
    skep(
        "service create -q --name app --constraint node.role==worker --mount src=data,dst=/data \
         files:1 write /data/f kept wait",
    )?;
    let written = || skep("service logs --raw app");
    wait_for("the task's write", written, |logs| logs.contains("waits"))?;
    // Only the volume is left to say where the service belongs.
    skep("service update -q --replicas 0 --constraint-rm node.role==worker app")?;
    let command = ["service", "run", "app", "cat", "/data/f", "ask", "Name?", "fail"];
    let done = swarm[&*follower].skep_input(&command, b"Ada\n")?;
    assert_eq!((done.code, done.stdout.as_str()), (1, "cat /data/f: kept\nName?ask Name?: Ada\n"));

    let mut client = swarm[&*follower].client();
    client.args(["service", "run", "app", "wait"]).stdout(Stdio::piped());
    let mut client = client.spawn()?;
    let mut lines = BufReader::new(client.stdout.take().context("no output")?).lines();
    lines.next().context("the command printed nothing")??;
    swarm[&*leader].kill()?;
    assert_eq!(client.wait()?.code(), Some(1));
    let names = || Ok(swarm[&*follower].skep(&["service", "ls", "--format", "{{.Name}}"])?.stdout);
    wait_for("the next leader to remove the job", names, |names| names == "app\n")?;
    let is_unused = || Ok(swarm["w1"].skep(&["volume", "rm", "--force", "data"])?.code == 0);
    wait_for("the task to end", is_unused, |is_unused| *is_unused).map(drop)
}
