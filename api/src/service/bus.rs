//! I2C addresses, GPIO lines and SPI devices. A service requests one as a [`Device`].

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::{Device, Error, Result, excerpt, parse_duration};

/// A slower transfer would keep the bus from other tasks for minutes.
pub const SPI_HZ_MIN: u32 = 1_000;
/// Nearly every chip supports it.
const SPI_HZ_DEFAULT: u32 = 500_000;
/// A deadline must fit into an `Instant`.
const WATCHDOG_MAX: Duration = Duration::from_secs(24 * 3600);

/// The part of a bus that one task gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// An address of seven bits.
    I2c(u8),
    /// A line's offset on its chip.
    Gpio(u32),
    /// The chip select that the path stands for.
    Spi,
}

/// `/dev/i2c-1@0x48`, `/dev/gpiochip0@17` or `/dev/spidev0.0`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BusDevice {
    /// The character device.
    pub path: String,
    /// What follows the `@`.
    pub unit: Unit,
}

impl BusDevice {
    /// The start of the file name gives the kind. Returns `None` for any other device.
    pub fn parse(text: &str) -> Result<Option<Self>> {
        let name = text.rsplit('/').next().unwrap_or_default();
        let kinds = [("i2c", Unit::I2c(0)), ("gpiochip", Unit::Gpio(0)), ("spidev", Unit::Spi)];
        let kind = kinds.into_iter().find(|(start, unit)| {
            name.starts_with(start) && (*unit == Unit::Spi || name.contains('@'))
        });
        kind.map(|(_, unit)| Self::like(unit, text)).transpose()
    }

    /// Parses a device of the same kind as `unit`, which is also the default.
    pub(crate) fn like(unit: Unit, text: &str) -> Result<Self> {
        let Some((path, number)) = text.split_once('@') else {
            return Ok(Self { path: text.to_owned(), unit });
        };
        let unit = match unit {
            // The other addresses are reserved, and some reach every chip.
            Unit::I2c(_) => number
                .strip_prefix("0x")
                .and_then(|digits| u8::from_str_radix(digits, 16).ok())
                .filter(|address| (0x08..=0x77).contains(address))
                .map(Unit::I2c)
                .ok_or("`@` must be followed by one address from 0x08 to 0x77"),
            Unit::Gpio(_) => {
                number.parse().map(Unit::Gpio).or(Err("`@` must be followed by one line's number"))
            }
            Unit::Spi => Err("an SPI device has no `@`"),
        };
        let invalid = |rule| {
            Error::invalid(format!("device {}: {rule}", excerpt(text)))
                .hint("for example /dev/i2c-1@0x48, /dev/gpiochip0@17 or /dev/spidev0.0")
        };
        Ok(Self { path: path.to_owned(), unit: unit.map_err(invalid)? })
    }
}

impl fmt::Display for BusDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unit {
            Unit::I2c(address) => write!(f, "{}@{address:#04x}", self.path),
            Unit::Gpio(line) => write!(f, "{}@{line}", self.path),
            Unit::Spi => f.write_str(&self.path),
        }
    }
}

/// The state of an output while no task drives it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SafeLevel {
    /// `true` is high.
    Driven(bool),
    /// Neither driven nor pulled.
    Input,
}

/// A device that a node offers: `DEVICE[,SETTING=VALUE]...`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BusOffer {
    /// What services name.
    pub device: BusDevice,
    /// A line without one is only an input.
    pub safe: Option<SafeLevel>,
    /// How long a line keeps a level that its task does not set again.
    pub watchdog: Option<Duration>,
    /// The SPI speed with which each task starts.
    pub speed_hz: u32,
    /// The SPI mode with which each task starts.
    pub mode: u8,
    /// The file that stands in for the hardware.
    pub simulation: Option<PathBuf>,
}

impl BusOffer {
    /// Returns `None` for any other kind of device.
    pub fn parse(text: &str) -> Result<Option<Self>> {
        let invalid = |reason: String| {
            Error::invalid(format!("--allow-device {}: {reason}", excerpt(text)))
                .hint("for example `/dev/i2c-1@0x48` or `/dev/gpiochip0@17,safe=low,watchdog=5s`")
        };
        let mut parts = text.split(',').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let Some(device) = BusDevice::parse(name)? else { return Ok(None) };
        if name.contains(':') || name.parse::<Device>().is_err() {
            return Err(invalid("the device must be one absolute path".to_owned()));
        }
        let mut offer = Self {
            device,
            safe: None,
            watchdog: None,
            speed_hz: SPI_HZ_DEFAULT,
            mode: 0,
            simulation: None,
        };
        crate::service::device::apply_settings(parts, |name, value| offer.set(name, value))
            .map_err(invalid)?;
        if offer.watchdog.is_some() && offer.safe.is_none() {
            return Err(invalid("`watchdog` needs `safe`".to_owned()));
        }
        Ok(Some(offer))
    }

    fn set(&mut self, name: &str, value: &str) -> std::result::Result<(), &'static str> {
        match (self.device.unit, name) {
            (_, "simulate") if value.starts_with('/') => self.simulation = Some(value.into()),
            (_, "simulate") => return Err("a file's absolute path"),
            (Unit::Gpio(_), "safe") => {
                self.safe = Some(match value {
                    "low" | "high" => SafeLevel::Driven(value == "high"),
                    "input" => SafeLevel::Input,
                    _ => return Err("`low`, `high` or `input`"),
                });
            }
            (Unit::Gpio(_), "watchdog") => {
                let allowed = Duration::from_millis(1)..=WATCHDOG_MAX;
                let time = parse_duration(value).ok().filter(|time| allowed.contains(time));
                self.watchdog = Some(time.ok_or("from 1ms to 24h")?);
            }
            (Unit::Spi, "speed") => {
                let speed = value.parse().ok().filter(|speed| *speed >= SPI_HZ_MIN);
                self.speed_hz = speed.ok_or("a number of hertz, at least 1000")?;
            }
            (Unit::Spi, "mode") => {
                self.mode = value.parse().ok().filter(|mode| *mode <= 3).ok_or("0, 1, 2 or 3")?;
            }
            (Unit::I2c(_), _) => return Err("`simulate`, the only setting of an I2C address"),
            (Unit::Gpio(_), _) => return Err("one of safe, watchdog and simulate"),
            (Unit::Spi, _) => return Err("one of speed, mode and simulate"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_one_spelling() {
        for (entry, shown) in [
            ("/dev/i2c-1@0x4A", "/dev/i2c-1@0x4a:/dev/i2c-1@0x4a"),
            ("/dev/i2c-0@0x8:/dev/i2c-1", "/dev/i2c-0@0x08:/dev/i2c-1@0x08"),
            ("/dev/gpiochip4@07:/dev/gpiochip0@17:r", "/dev/gpiochip4@7:/dev/gpiochip0@17:r"),
            ("/dev/spidev0.1:/adc:rwm", "/dev/spidev0.1:/adc"),
        ] {
            assert_eq!(Device::parse_list(entry).unwrap()[0].to_string(), shown);
            assert_eq!(Device::parse_list(shown), Device::parse_list(entry));
        }
        let bad = "/dev/i2c-1 /dev/i2c-1@48 /dev/i2c-1@0x00 /dev/i2c-1@0x48:r /dev/gpiochip0@1:w \
            /dev/gpiochip0@1-3 /dev/spidev0.0@1 /dev/gpiochip0@1,/dev/gpiochip1@1:/dev/gpiochip0";
        for list in bad.split_whitespace() {
            Device::parse_list(list).expect_err(list);
        }
    }

    #[test]
    fn a_wrong_setting_is_named() {
        assert_eq!(BusOffer::parse("/dev/ttyS0,baud=300"), Ok(None));
        for (text, reason) in [
            ("i2c-1@0x48", "absolute path"),
            ("/dev/i2c-1@0x48,0x49", "`0x49` must be `simulate`"),
            ("/dev/gpiochip0@1,safe=off", "`safe` must be `low`"),
            ("/dev/gpiochip0@1,safe=low,safe=high", "set twice"),
            ("/dev/gpiochip0@1,watchdog=1s", "needs `safe`"),
            ("/dev/spidev0.0,mode=4", "`mode` must be 0"),
        ] {
            let error = BusOffer::parse(text).unwrap_err().message;
            assert!(error.contains(reason), "{error}");
        }
    }
}
