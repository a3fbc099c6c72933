//! ARM workers under `qemu-user`, joined to a manager of this machine that compiles for them.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup, free_port, http, wait_for};

use crate::dist::{self, AARCH64, ARMV7, Arch, Edition};
use crate::{guests, install, release};

pub(super) fn run() -> Result<()> {
    install::programs(&[("qemu-arm-static", "qemu-user-static")])?;
    guests::build()?;
    let manager = release::build()?;
    // A Raspberry Pi 2, 4 and 5. The last has 16 KiB pages.
    for (arch, options) in [
        (ARMV7, "-cpu cortex-a7"),
        (AARCH64, "-cpu cortex-a72"),
        (AARCH64, "-cpu cortex-a76 -p 16384"),
    ] {
        for edition in [Edition::Edge, Edition::Worker] {
            serve_secret(&manager, &dist::build(edition, arch)?, arch, options)?;
            println!("{edition:?} on {} ({options}) served its secret", arch.name);
        }
    }
    Ok(())
}

fn serve_secret(manager: &Path, binary: &Path, arch: Arch, options: &str) -> Result<()> {
    let manager = Daemon::start_with(Setup { binary: Some(manager.into()), ..Setup::default() })?;
    let init = manager.init_swarm()?;
    let emulated = manager.folder().join("emulated");
    let script = format!("#!/bin/sh\nexec qemu-{}-static {options} {binary:?} \"$@\"\n", arch.rust);
    std::fs::write(&emulated, script)?;
    std::fs::set_permissions(&emulated, PermissionsExt::from_mode(0o755))?;
    let ingress = Some([127, 0, 0, 2].into());
    let worker = Daemon::start_with(Setup { binary: Some(emulated), ingress, ..Setup::default() })?;
    let printed = init.split_whitespace().skip_while(|word| *word != "--token").take(3);
    let listen = format!("127.0.0.2:{}", free_port()?);
    let join = ["swarm", "join", "--advertise-addr", "127.0.0.2", "--listen-addr", &listen];
    worker.skep(&join.into_iter().chain(printed).collect::<Vec<_>>())?.ok()?;

    manager.load("rt-http", "web:1")?;
    manager.skep_input(&["secret", "create", "key", "-"], arch.name.as_bytes())?.ok()?;
    // The second limit is larger than a pooled memory.
    for limit in ["64m", "400m"] {
        let port = free_port()?;
        let create = format!(
            "service create -p {port}:80 --constraint node.role==worker --limit-memory {limit} \
             --secret source=key,target=/file web:1"
        );
        manager.skep(&create.split(' ').collect::<Vec<_>>())?.ok()?;
        let expected = format!("file={}", arch.name);
        wait_for(
            "the secret",
            || http::get(port, "/?describe"),
            |response| response.body.contains(&expected),
        )?;
        ensure!(http::get(port, "/trap")?.status == 500, "a trap must fail its request");
        ensure!(http::get(port, "/count")?.body == "1", "the worker must survive a trap");
    }
    Ok(())
}
