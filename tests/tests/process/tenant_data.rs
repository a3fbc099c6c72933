//! Tenants' images, volumes and stores: ownership, the disk quota, and deletion.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{Access, Daemon, Finished, PASSWORD, Registry, USER};
use skep_tests::{files_below, free_port, guest, http, wait_for};

struct Tenant<'a> {
    daemon: &'a Daemon,
    token: String,
}

fn admin(daemon: &Daemon, line: &str) -> Result<String> {
    Ok(daemon.skep(&Vec::from_iter(line.split_whitespace()))?.ok()?.trim().to_owned())
}

impl<'a> Tenant<'a> {
    fn create(daemon: &'a Daemon, arguments: &str) -> Result<Self> {
        Ok(Self { daemon, token: admin(daemon, &format!("tenant create -q {arguments}"))? })
    }

    fn run(&self, line: &str) -> Result<Finished> {
        let mut client = self.daemon.client();
        client.current_dir(guest("files")?.with_file_name("")).env("SKEP_TOKEN", &self.token);
        self.daemon.run(client.args(line.split_whitespace()))
    }

    fn is_refused(&self, line: &str, reason: &str) -> Result<()> {
        let error = self.run(line)?.refused()?;
        ensure!(error.contains(reason), "{line}: {error}");
        Ok(())
    }

    /// Runs the `files` guest with a volume at `/d`, and returns its output.
    fn files(&self, service: &str, volume: &str, arguments: &str) -> Result<String> {
        self.run("image load files.wasm -t ann/files")?.ok()?;
        let mount = format!("--mount src={volume},dst=/d");
        self.run(&format!(
            "service create -d --name {service} {mount} ann/files {arguments} wait"
        ))?
        .ok()?;
        let logs = || admin(self.daemon, &format!("service logs --raw {service}"));
        wait_for("its output", logs, |text| text.contains("waits"))
    }
}

#[test]
fn a_tenant_runs_only_images_that_it_loaded_or_that_a_registry_serves_it() -> Result<()> {
    let (daemon, registry) = (Daemon::start_swarm()?, Registry::start(Access::Password)?);
    let (host, private) = (format!("127.0.0.1:{}", registry.port()), registry.image("private:1"));
    let ann = Tenant::create(&daemon, &format!("ann --registries {host}"))?;
    let bob = Tenant::create(&daemon, "bob")?;
    ann.run("image load exit-code.wasm -t ann/app:1")?.ok()?;
    let digest = ann.run("image ls --format {{.Digest}}")?.ok()?.trim().to_owned();
    for image in ["ann/app:1", &format!("bob/app@{digest}"), &digest, &digest[7..19]] {
        for command in
            ["service create -d --name bob_a --no-resolve-image", "image rm", "image inspect"]
        {
            bob.is_refused(&format!("{command} {image}"), "No such image")?;
        }
    }
    bob.is_refused("image load files.wasm -t ann/app:1", "does not own the name")?;
    bob.run("image load exit-code.wasm -t bob/app")?.ok()?;
    assert_eq!(bob.run("image ls --format {{.Repository}}")?.ok()?, "bob/app\n");
    ann.run("service create -d --name ann_a --replicas 0 ann/app:1")?.ok()?;
    ann.is_refused("image rm ann/app:1", "service ann_a")?;
    bob.run("image rm bob/app")?.ok()?;

    daemon.load("files", &private)?;
    daemon
        .skep_input(&["login", "-u", USER, "--password-stdin", &host], PASSWORD.as_bytes())?
        .ok()?;
    admin(&daemon, &format!("image push {private}"))?;
    ann.run(&format!("service create -d --name ann_b --with-registry-auth {private} wait"))?
        .ok()?;
    daemon.wait_running("ann_b", 1)?;
    let create = format!("service create -d --name bob_b {private}");
    bob.is_refused(&create, "policy does not allow")?;
    admin(&daemon, &format!("tenant update bob --registries {host}"))?;
    bob.is_refused(&create, "credentials")
}

#[test]
fn volumes_and_stores_share_a_quota_and_are_deleted_from_a_node_that_was_off() -> Result<()> {
    let (manager, mut worker, port) =
        (Daemon::start_swarm()?, Daemon::start_with(worker_setup())?, free_port()?);
    let join = skep_tests::swarm::printed_join(&admin(&manager, "swarm join-token worker")?)?;
    let listen = format!("--advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:{}", free_port()?);
    admin(&worker, &format!("{} {listen}", join.join(" ")))?;
    let settings = format!("ann --disk 4MiB --ports {port} --constraints node.role==worker");
    let ann = Tenant::create(&manager, &settings)?;
    admin(&worker, "volume create ann_older")?;

    ann.run("image load store-client.wasm -t ann/store")?.ok()?;
    ann.run(&format!("service create -d --name ann_store -p {port}:80 ann/store"))?.ok()?;
    let sql = |text: &str| http::get(port, &format!("/default/sql/{}", text.replace(' ', "+")));
    wait_for(
        "the store",
        || sql("create table if not exists t(x)/select 77"),
        |r| r.body.contains("77"),
    )?;
    let output = ann.files("ann_a", "ann_a", "write /d/x secret")?;
    ensure!(output.contains("6 bytes"), "{output}");
    let insert = || sql("insert into t values(zeroblob(1000000))");
    ensure!(!insert()?.body.contains("Error"));
    // The new volume has the quota measured again.
    fs::write(worker.data().join("worker/volumes/ann_a/_data/large"), vec![1; 4 << 20])?;
    let output = ann.files("ann_b", "ann_b", "write /d/x y")?;
    ensure!(output.contains("error"), "{output}");
    let full = insert()?.body;
    ensure!(full.contains("DatabaseFull"), "{full}");

    ann.run("service create -d --name ann_c --mount src=ann_older,dst=/d ann/files")?.ok()?;
    let tasks = || admin(&manager, "service ps --no-trunc ann_c");
    wait_for("a refusal", tasks, |text| text.contains("belongs to another owner"))?;

    worker.kill()?;
    admin(&manager, "tenant rm --force ann")?;
    let successor = Tenant::create(&manager, &settings)?;
    worker.restart()?;
    for (node, directory) in [
        (&worker, "worker/stores"),
        (&worker, "images/blobs"),
        (&manager, "images/blobs"),
        (&worker, "cache"),
    ] {
        wait_for(directory, || files_below(&node.data().join(directory)), Vec::is_empty)?;
    }
    assert_eq!(admin(&worker, "volume ls -q")?, "ann_older");
    let output = successor.files("ann_a", "ann_a", "cat /d/x")?;
    ensure!(output.contains("NotFound"), "{output}");
    Ok(())
}

/// Publishes ports on another loopback address than the manager.
fn worker_setup() -> skep_tests::Setup {
    skep_tests::Setup { ingress: Some([127, 0, 0, 2].into()), ..Default::default() }
}

#[test]
fn a_tenants_per_node_store_is_counted_exported_and_deleted_with_it() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let port = free_port()?;
    let ann = Tenant::create(&daemon, &format!("ann --disk 4MiB --stores 1 --ports {port}"))?;
    ann.run("image load store-client.wasm -t ann/store")?.ok()?;
    let create = |name: &str, label: &str| {
        format!(
            r#"service create -d --name {name} -l skep.stores={{"{label}":{{"scope":"node"}}}}"#
        )
    };
    ann.run(&format!("{} -p {port}:80 ann/store", create("ann_a", "default")))?.ok()?;
    ann.is_refused(&format!("{} ann/store", create("ann_b", "more")), "quota `stores`")?;
    wait_for("the store", || http::get(port, "/default/increment/n"), |it| it.status == 200)?;
    let full = http::get(port, "/default/sql/CREATE+TABLE+t+AS+SELECT+zeroblob(6e6)")?.body;
    ensure!(full.contains("DatabaseFull"), "{full}");

    let name = wait_for("its record", || ann.run("store ls -q")?.ok(), |it| it.contains('@'))?;
    let file = daemon.dir().join("ann.db");
    ann.run(&format!("store export {} -o {}", name.trim(), file.display()))?.ok()?;
    assert_eq!(http::get(port, "/default/increment/n")?.body, "2");
    ann.run(&format!("store import -f {} {}", name.trim(), file.display()))?.ok()?;
    wait_for("the imported value", || http::get(port, "/default/get/n"), |it| it.body == "1")?;

    admin(&daemon, "tenant rm --force ann")?;
    let files = || files_below(&daemon.data().join("worker/stores"));
    wait_for("the deletion", files, Vec::is_empty)?;
    wait_for("an empty list", || admin(&daemon, "store ls --format {{.ID}}"), String::is_empty)?;
    Ok(())
}
