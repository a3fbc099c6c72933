//! Reads an LM75 with its published driver, and switches a heater. The README lists the variables.

mod hal;

use std::env::var;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Error, Result, anyhow};
use lm75::Lm75;

use crate::hal::skep::hal::gpio::{self, ActiveLevel, PinState};
use crate::hal::skep::hal::i2c;

fn main() -> Result<()> {
    let bus = i2c::open(var("BUS").as_deref().unwrap_or("/dev/i2c-1")).map_err(Error::msg)?;
    let address = var("ADDRESS").unwrap_or("0x48".to_owned());
    let address = u8::from_str_radix(address.trim_start_matches("0x"), 16).context("ADDRESS")?;
    let mut sensor = Lm75::new(bus, address);
    let open = |line: String| gpio::open_output(&line, ActiveLevel::ActiveHigh, PinState::Inactive);
    let heater = var("HEATER").ok().map(open).transpose().context("HEATER")?;
    let target = number("TARGET")?.unwrap_or(20.0);
    let interval = number("INTERVAL")?.map(Duration::try_from_secs_f32).transpose()?;
    loop {
        // Without a reading, nothing sets the heater, and its watchdog turns it off.
        let reading = sensor.read_temperature().map_err(|error| anyhow!("no reading: {error:?}"));
        let outcome = reading.and_then(|celsius| {
            println!("temperature {celsius}");
            if let Some(heater) = &heater {
                if celsius < target { heater.set_active() } else { heater.set_inactive() }?;
            }
            var("OUTPUT").map_or(Ok(()), |path| store(path.as_ref(), celsius))
        });
        let Some(interval) = interval else { return outcome };
        outcome.unwrap_or_else(|error| eprintln!("{error:#}"));
        std::thread::sleep(interval);
    }
}

fn number(name: &'static str) -> Result<Option<f32>> {
    var(name).ok().map(|text| text.parse()).transpose().context(name)
}

/// Appends a line that survives a power cut.
fn store(path: &Path, celsius: f32) -> Result<()> {
    let time = var("SKEP_RUN_DUE").unwrap_or(UNIX_EPOCH.elapsed()?.as_secs().to_string());
    let line = format!("{time} {celsius}\n");
    let mut file = File::options().create(true).append(true).open(path).context("OUTPUT")?;
    file.write_all(line.as_bytes())?;
    file.sync_all()?;
    File::open(path.with_file_name("."))?.sync_all()?;
    print!("stored {line}");
    Ok(())
}
