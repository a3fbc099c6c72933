//! The guides to devices. Files simulate their sensors and lines.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use skep_tests::release::{Publisher, VERSION, running};
use skep_tests::{Daemon, Setup, edge_binary, free_port, repository, wait_for};

use super::nodes::{join, wait_for_nodes};
use super::reader::{Reader, block};
use crate::source_apps::add_interpreter;

const WINDOWS: &str = "devices/update-windows.md";
const WINDOW: &str = r#"["Mon-Fri 22:00-04:00", "Sat-Sun 00:00-24:00"]"#;

/// Restarts the reader's daemon with these flags.
fn restart(reader: &mut Reader, flags: &str) -> Result<()> {
    let flags = flags.split_whitespace().chain(["--node-name=node1"]);
    reader.daemon.stop()?;
    reader.daemon.set_args(flags.map(str::to_owned).collect());
    reader.daemon.restart()?;
    wait_for("the node", || reader.sh("skep node ls"), |nodes| nodes.contains("Ready")).map(drop)
}

fn device_in_zone(reader: &Reader, name: &str, zone: &str) -> Result<Daemon> {
    let listen = format!("--listen-addr=127.0.0.1:{}", free_port()?);
    let (args, env) =
        (vec![format!("--node-name={name}"), listen], vec![("TZ".into(), zone.into())]);
    let device = Daemon::start_with(Setup { args, env, ..Setup::default() })?;
    join(reader, &device)?;
    Ok(device)
}

#[test]
fn one_of_two_devices_waits_for_its_window_until_that_is_overridden() -> Result<()> {
    let mut reader = Reader::start()?;
    reader.sh("skep node update --availability drain node1")?;
    let _devices =
        [device_in_zone(&reader, "pi-7", "Asia/Tokyo")?, device_in_zone(&reader, "pi-8", "UTC")?];
    wait_for_nodes(&reader, "Ready", 3)?;
    reader.daemon.load("hello-http", "meter:1")?;
    reader.daemon.load("rt-http", "meter:2")?;
    reader.write("compose.yaml", &block(WINDOWS, WINDOW)?.replace("meter:2", "meter:1"))?;
    reader.sh("skep stack deploy site")?;
    // Otherwise a slow device could still be held back by its download when the deploy ends.
    reader
        .sh("skep service create --name preload --mode global meter:2; skep service rm preload")?;
    // This window is open in UTC only.
    let hour = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() / 3600;
    reader.replace(WINDOW, &format!("['{}:00-{}:00']", hour % 24, (hour + 2) % 24));
    reader.expect_failure("held back");
    reader.follow(WINDOWS, "", &[])?;
    let targets = || reader.sh("skep node targets --format '{{.Image}} {{.State}}'");
    wait_for("both updates", targets, |it| it.matches("meter:2 running").count() == 2).map(drop)
}

#[test]
fn a_python_app_holds_its_update_lock_while_it_measures() -> Result<()> {
    let mut reader = Reader::start()?;
    add_interpreter(&reader.daemon, "Python")?;
    let measure = "import os\ndef measure():\n    print('measuring', flush=True)\n    \
                   while not os.path.exists('/tmp/done'): time.sleep(0.1)\n";
    let lock = block(WINDOWS, "update-lock.internal")?;
    reader.write("meter.py", &format!("{measure}{lock}while True: time.sleep(60)\n"))?;
    reader.write("requirements.txt", "requests\n")?;
    reader.replace(WINDOW, "['00:00-24:00']");
    reader.replace(
        "image: meter:2",
        "build: {context: ., target: meter.py}\n    command: python meter.py",
    );
    reader.follow(WINDOWS, "# Update windows", &[])?;
    reader.sh("skep stack deploy --build site")?;
    let measurements =
        || Ok(reader.sh("skep service logs site_meter")?.matches("measuring").count());
    wait_for("the lock", measurements, |count| *count == 1)?;
    let update = reader.sh("skep service update --env-add VERSION=2 site_meter || [ $? = 4 ]")?;
    ensure!(update.contains("locked: 1"), "{update}");
    reader.sh("touch done; skep cp done \"$(skep ps -q)\":/tmp")?;
    wait_for("the update", measurements, |count| *count == 2).map(drop)
}

#[test]
fn bus_devices_are_simulated_offered_requested_and_unplugged() -> Result<()> {
    let (mut reader, guide) = (Reader::start()?, "devices/buses.md");
    let dir = reader.dir()?.display().to_string();
    // The reader's directory stands in for the root, and the test starts the daemon.
    reader.replace("sudo install", "install");
    reader.replace("/etc/", "etc/");
    reader.replace("/tmp/", &format!("{dir}/"));
    reader.replace("/usr/share/skep", &repository().join("packaging").display().to_string());
    reader.replace("skep daemon", "echo > flags");
    // These need udev and systemd. `cargo xtask soak device` has both.
    reader.follow(guide, "## Offering a device", &["udevadm", "systemctl"])?;
    reader.follow(guide, "## Without hardware", &[])?;
    let flags = reader.sh("cat flags")?;
    restart(&mut reader, &flags)?;
    reader.daemon.load("thermostat", "thermostat:1.0")?;
    let read = "skep run --rm --device /dev/i2c-1@0x48 thermostat:1.0";
    assert_eq!(reader.sh(read)?, "temperature 18.5\n");

    // The request renames two devices, so they are offered under their first names.
    let offers = block(guide, "allow-device = [")?
        .replace("gpiochip0@17", "gpiochip4@17")
        .replace("spidev0.0", "spidev0.1")
        .replace("\",", &format!(",simulate={dir}/relay\","))
        .replacen("/relay", "/sensor", 1);
    reader.write("skep.toml", &offers)?;
    restart(&mut reader, &format!("--config={dir}/skep.toml"))?;
    reader.save(guide, "thermostat:1.0", "compose.yaml")?;
    reader.sh("skep stack deploy -d room")?;
    let log = || reader.sh("skep service logs room_thermostat");
    wait_for("a reading", log, |log| log.contains("temperature 18.5"))?;

    // Only a real bus has chips that do not answer.
    reader.replace("the chip does not answer; check its wiring and its address", "");
    reader.replace("pi/dev", "node1/dev");
    reader.assume("problems", "rm sensor");
    reader.follow(guide, "## Faults", &[])
}

#[test]
fn a_python_script_toggles_a_lamp_at_the_press_of_a_button() -> Result<()> {
    let (mut reader, guide) = (Reader::start()?, "devices/python-buses.md");
    let dir = reader.dir()?;
    reader.sh(
        "echo 1 > button; touch lamp sensor; printf 'gpiozero\\nsmbus2\\n' > requirements.txt",
    )?;
    let offers =
        [("gpiochip0@4", "button"), ("gpiochip0@17,safe=low", "lamp"), ("i2c-1@0x48", "sensor")]
            .map(|(it, file)| {
                format!("--allow-device=/dev/{it},simulate={}", dir.join(file).display())
            });
    add_interpreter(&reader.daemon, "Python")?;
    restart(&mut reader, &offers.join(" "))?;
    reader.follow(guide, "", &[])?;
    reader.sh("skep stack deploy --build home")?;
    // A press before the script watches the line is lost, so the button goes up and down.
    let mut levels = ["0", "1"].into_iter().cycle();
    let press = || {
        fs::write(dir.join("button"), levels.next().unwrap_or_default())?;
        Ok(fs::read_to_string(dir.join("lamp"))?)
    };
    wait_for("the light", press, |level| level.trim() == "1")?;

    let script = "from smbus2 import SMBus; SMBus(1).read_byte(0x77)";
    let run = format!("skep run --rm --device /dev/i2c-1@0x48 home-lamp python -c '{script}'");
    reader.replace(">>> SMBus(1).read_byte(0x77)", "");
    reader.expect_failure("PermissionError");
    reader.compare(guide, "PermissionError", &run)
}

#[test]
fn a_signed_release_reaches_the_nodes_that_have_the_key() -> Result<()> {
    let (publisher, guide) = (Publisher::new()?, "devices/upgrades.md");
    let mut reader = Reader::start()?;
    reader.enter(&publisher.path(""))?;
    reader.follow(guide, "## Give each node a key", &[])?;
    restart(&mut reader, &publisher.flag())?;
    let mut devices = Vec::new();
    for (name, flags) in [("pi-7", vec![publisher.flag()]), ("pi-8", Vec::new())] {
        let listen = format!("--listen-addr=127.0.0.1:{}", free_port()?);
        let args = [flags, vec![format!("--node-name={name}"), listen]].concat();
        let setup = Setup { binary: Some(edge_binary()?), args, ..Setup::default() };
        devices.push(Daemon::start_with(setup)?);
        join(&reader, &devices[devices.len() - 1])?;
    }
    publisher.publish("99.0.1")?;
    fs::copy(skep_tests::guest("hello-http")?, publisher.path("shell-99.0.1.wasm"))?;
    reader.sh("tar -czf 99.0.1/skep-interpreters-99.0.1-all.tar.gz shell-99.0.1.wasm
         (cd 99.0.1; rm SHA256SUMS.sig; sha256sum *.tar.gz >SHA256SUMS)")?;
    reader.replace("0.8.1", "99.0.1");
    reader.follow(guide, "## Sign a release", &[])?;
    reader.follow(guide, "## Upgrade", &[])?;
    let versions = [running(&reader.daemon)?, running(&devices[0])?, running(&devices[1])?];
    assert_eq!(versions, ["99.0.1", "99.0.1", VERSION]);
    reader.sh("skep image inspect skep-shell:99.0.1").map(drop)
}
