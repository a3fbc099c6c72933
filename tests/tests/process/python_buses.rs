//! Python's packages for I2C, GPIO and SPI, on simulated devices.

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup};

use crate::source_apps::{add_interpreter, shell};

/// Each device, its other settings, and its file, which the probes create.
const DEVICES: [(&str, &str, &str); 6] = [
    ("/dev/i2c-1@0x48", "", "i2c-48"),
    ("/dev/i2c-1@0x49", "", "unplugged"),
    ("/dev/spidev0.0", "", "spi-0"),
    ("/dev/gpiochip0@4", "", "gpio-4"),
    ("/dev/gpiochip0@5", "", "gpio-5"),
    ("/dev/gpiochip0@17", ",safe=low", "gpio-17"),
];

/// `originals::buses` checks the same transcript with the original packages.
#[test]
fn the_bus_packages_give_the_results_of_their_originals() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let files = directory.path().display();
    let offers = DEVICES.map(|(device, settings, file)| {
        format!("--allow-device={device}{settings},simulate={files}/{file}")
    });
    let args = offers.into_iter().chain([format!("--allow-bind={files}")]).collect();
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    add_interpreter(&daemon, "Python")?;
    let build = shell(&daemon, "skep build -t app:1 --target probes.py \"$APPS/buses\" 2>&1")?;
    ensure!(build.contains("RPi.GPIO is replaced with rpi-lgpio"), "{build}");
    ensure!(!build.contains("has native code") && !build.contains("may fail"), "{build}");
    let devices = DEVICES.map(|(device, ..)| format!("--device {device}")).join(" ");
    let run = format!("skep run --rm {devices} -v '{files}:/files' app:1 python probes.py /files");
    assert_eq!(shell(&daemon, &run)?, "ok\n");
    Ok(())
}
