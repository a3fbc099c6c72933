//! The commands of the rootless guide's unit. The test takes the place of systemd, which a test
//! machine may not run.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixDatagram;

use anyhow::{Context, Result};
use skep_tests::{LIMIT, binary};

use super::reader::Reader;

fn wait_until_told(systemd: &UnixDatagram, state: &str) -> Result<()> {
    let mut message = [0; 1024];
    loop {
        let length = systemd.recv(&mut message).with_context(|| format!("no {state}"))?;
        if String::from_utf8_lossy(&message[..length]).contains(state) {
            return Ok(());
        }
    }
}

#[test]
fn a_user_service_starts_reloads_and_keeps_the_shop_after_a_crash() -> Result<()> {
    let mut reader = Reader::with_shop()?;
    let (project, home) = (reader.dir()?, reader.daemon.dir().join("home"));
    fs::create_dir_all(home.join(".local/bin"))?;
    symlink(binary()?, home.join(".local/bin/skep"))?;
    reader.enter(&home)?;
    reader.replace("~/", &format!("{}/", home.display()));
    reader.follow("swarm/rootless.md", "", &["systemctl", "loginctl", "journalctl"])?;
    let unit = fs::read_to_string(home.join(".config/systemd/user/skep.service"))?
        .replace("%h", &home.display().to_string());
    let setting = |key: &str| {
        let value = unit.lines().find_map(|line| line.strip_prefix(key));
        value.with_context(|| format!("the unit has no {key}"))
    };

    let socket = reader.daemon.dir().join("notify");
    let systemd = UnixDatagram::bind(&socket)?;
    systemd.set_read_timeout(Some(LIMIT))?;
    // The daemon keeps the test's socket and data directory.
    let flags = setting("ExecStart=")?.split(' ').skip(2).map(str::to_owned);
    reader.daemon.set_args(flags.chain(["--node-name=node1".to_owned()]).collect());
    reader.daemon.set_env(vec![("NOTIFY_SOCKET".to_owned(), socket.display().to_string())]);
    reader.daemon.kill()?;
    reader.daemon.restart()?;
    wait_until_told(&systemd, "READY=1")?;
    reader.sh(setting("ExecReload=")?)?;
    wait_until_told(&systemd, "READY=1")?;

    reader.enter(&home.join(".config/skep"))?;
    reader.follow("swarm/operations.md", "## Restart a daemon", &[])?;
    reader.follow("swarm/upgrading.md", "# Upgrading", &[])?;
    reader.enter(&project)?;
    reader.follow("start/sample-app.md", "## Deploy it", &["stack deploy"])?;
    reader.daemon.stop()?;
    wait_until_told(&systemd, "STOPPING=1\nEXTEND_TIMEOUT_USEC=360000000")
}
