//! A device's address, its local calls and its pin, and an update on its full card.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::swarm::Swarm;
use skep_tests::{Setup, wait_for};

use crate::addresses::skep;
use crate::disk::Disk;

fn shows(swarm: &Swarm, command: &str, line: &str) -> Result<()> {
    wait_for(line, || skep(swarm, "m1", command), |text| text.lines().any(|it| it == line))
        .map(drop)
}

/// Waits until the task that `node` reaches by the service's name has this variable.
fn reaches(swarm: &Swarm, node: &str, variable: &str) -> Result<()> {
    wait_for(variable, || call(swarm, node), |text| text.contains(variable)).map(drop)
}

fn call(swarm: &Swarm, node: &str) -> Result<String> {
    Ok(swarm.get(node, 8080, "/get/web/?describe")?.body)
}

#[test]
fn a_device_keeps_its_calls_its_pinned_version_and_an_update_on_a_full_card() -> Result<()> {
    let (card, mut swarm) = (Disk::new()?, Swarm::form(1, 0)?);
    swarm.add_with("w1", Setup { data: Some(card.path().join("data")), ..Setup::default() })?;
    // No gateway, and a second address that the manager does not reach.
    swarm.ip("w1", "route del default\naddress add 198.51.100.7/24 dev eth0\n")?;
    let (token, manager) = (swarm.token("worker", "m1")?, swarm["m1"].manager_addr());
    skep(&swarm, "w1", &format!("swarm join --token {token} {manager}"))?;
    shows(&swarm, "node inspect w1 --format {{.Status.Addr}}", &swarm["w1"].address().to_string())?;

    swarm["m1"].load("rt-http", "web:1")?;
    skep(&swarm, "m1", "network create site")?;
    let create = "service create -q --name web --mode global --network site --update-monitor 0s \
                  -e AT={{.Node.Hostname}} -e RELEASE=1 -l skep.stay_on_disconnect=true \
                  -l skep.traffic=local -p mode=host,published=8080,target=80 web:1";
    skep(&swarm, "m1", create)?;
    for node in ["m1", "w1"] {
        reaches(&swarm, node, "RELEASE=1")?;
        for _ in 0..10 {
            let response = call(&swarm, node)?;
            ensure!(response.contains(&format!("AT={node}")), "{response}");
        }
    }
    skep(&swarm, "m1", "service update -q --label-rm skep.traffic web")?;
    reaches(&swarm, "w1", "AT=m1")?;

    skep(&swarm, "m1", "node pin w1")?;
    skep(&swarm, "m1", "service update -q --label-add skep.traffic=local --env-add RELEASE=2 web")?;
    reaches(&swarm, "m1", "RELEASE=2")?;
    reaches(&swarm, "w1", "RELEASE=1")?;
    shows(
        &swarm,
        "node targets w1 --format {{.Service}},{{.State}},{{.Held}}",
        "web,running,pinned",
    )?;
    ensure!(skep(&swarm, "m1", "node ls")?.contains("1/1 (pinned)"));

    card.fill(0)?;
    skep(&swarm, "m1", "node unpin w1")?;
    reaches(&swarm, "w1", "RELEASE=2")?;
    swarm.network().part(&["m1"], &["w1"])?;
    swarm["w1"].stop()?;
    swarm["w1"].restart()?;
    reaches(&swarm, "w1", "RELEASE=2")
}

#[test]
fn a_device_boots_without_its_optional_files_and_counts_once_it_has_resumed() -> Result<()> {
    let (dir, mut swarm) = (tempfile::tempdir()?, Swarm::form(1, 0)?);
    let [files, moved, flags] = ["files", "moved", "flags"].map(|name| dir.path().join(name));
    fs::create_dir(&files)?;
    fs::create_dir(&flags)?;
    fs::write(files.join("key"), [7; 32])?;
    fs::write(flags.join("healthy"), "")?;
    let (at, bind) = (files.display(), flags.display());
    let args = format!("--seal-key-file={at}/key --access-log={at}/log --allow-bind={bind}");
    let args = Vec::from_iter(args.split(' ').map(str::to_owned));
    swarm.add_with("w1", Setup { args: args.clone(), ..Setup::default() })?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    swarm["m1"].load("rt-http", "web:1")?;
    let create = format!(
        "service create -q --name web --mode global --constraint node.role==worker --update-monitor 0s \
         -l skep.stay_on_disconnect=true --mount type=bind,src={bind},dst=/flags \
         --health-interval 200ms --health-retries 10000 --health-cmd"
    );
    let check = ["curl -f http://localhost/read/flags/healthy", "web:1"];
    swarm["m1"].skep(&Vec::from_iter(create.split(' ').chain(check)))?.ok()?;

    swarm["w1"].kill()?;
    fs::rename(&files, &moved)?;
    fs::remove_file(flags.join("healthy"))?;
    swarm["w1"].restart()?;
    let nodes = "node ls --format {{.Hostname}},{{.Targets}},{{.Conditions}}";
    shows(&swarm, nodes, "w1,0/1 (resuming),file-missing")?;
    shows(&swarm, "service ls --format {{.Replicas}}", "0/1")?;
    ensure!(!swarm["w1"].data().join("seal.key").exists());
    fs::write(flags.join("healthy"), "")?;
    shows(&swarm, nodes, "w1,1/1,file-missing")?;
    fs::rename(&moved, &files)?;
    shows(&swarm, nodes, "w1,1/1,")?;

    // Without its certificates, the API is closed instead of being served in plaintext.
    swarm["w1"].kill()?;
    let more = format!(
        "--node-name=w1 --host=tcp://127.0.0.1:2376 --insecure-loopback --registry-ca={at}/ca \
         --tlscacert={at}/ca --tlscert={at}/cert --tlskey={at}/tls --acme-dns-hook={at}/hook"
    );
    swarm["w1"].set_args(args.into_iter().chain(more.split(' ').map(str::to_owned)).collect());
    swarm["w1"].restart()?;
    crate::addresses::wait_info(&swarm, "w1", "runs without -H tcp://")?;
    shows(&swarm, nodes, "w1,1/1,file-missing")?;
    ensure!(swarm.network().connect("w1", ([127, 0, 0, 1], 2376).into()).is_err());
    Ok(())
}
