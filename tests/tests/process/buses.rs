//! The thermostat sample, on a simulated sensor and relay.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup, wait_for};

/// 18.5 °C.
const COLD: [u8; 2] = [18, 0x80];

#[test]
fn a_published_driver_reads_its_sensor_and_the_heater_is_off_without_readings() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [sensor, relay] = ["sensor", "relay"].map(|name| dir.path().join(name));
    fs::write(&sensor, COLD)?;
    fs::write(&relay, "1")?;
    let offers = [
        ("i2c-1@0x48", &sensor),
        ("i2c-1@0x49", &sensor),
        ("gpiochip0@17,safe=low,watchdog=500ms", &relay),
        ("gpiochip0@18,safe=low", &relay),
    ];
    let args =
        offers.map(|(it, file)| format!("--allow-device=/dev/{it},simulate={}", file.display()));
    let daemon = Daemon::start_with(Setup { args: args.into(), ..Setup::default() })?;
    let skep = |line: &str| daemon.skep(&Vec::from_iter(line.split_whitespace()));
    let heater = |level: &str| {
        wait_for("the heater", || Ok(fs::read_to_string(&relay)?), |it| it.trim() == level)
    };
    heater("0")?;
    daemon.init_swarm()?;
    daemon.load("thermostat", "thermostat:1")?;

    let line =
        |number: u8| format!("--device /dev/gpiochip0@{number} -e HEATER=/dev/gpiochip0@{number}");
    let job = format!("run --rm --device /dev/i2c-1@0x49 {}", line(18));
    assert_eq!(skep(&format!("{job} -e ADDRESS=0x49 thermostat:1"))?.ok()?, "temperature 18.5\n");
    heater("0")?;
    let other = skep(&format!("{job} thermostat:1"))?.stderr;
    ensure!(other.contains("the service has no device /dev/i2c-1@0x48"), "{other}");

    let flags = "--name room --stop-grace-period 10ms -e INTERVAL=0.05 --device /dev/i2c-1@0x48";
    skep(&format!("service create -d {flags} {} thermostat:1", line(17)))?.ok()?;
    heater("1")?;
    fs::remove_file(&sensor)?;
    heater("0")?;
    let problems = || Ok(skep("problems")?.stdout);
    wait_for("the problem", problems, |table| table.contains("/dev/i2c-1@0x48"))?;
    fs::write(&sensor, COLD)?;
    heater("1")?;
    wait_for("its end", problems, |table| !table.contains("hardware-failing"))?;
    assert_eq!(daemon.tasks("room")?.len(), 1);
    Ok(())
}
