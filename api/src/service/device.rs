//! The devices that a service requests, and the serial ports that a node offers.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::bus::{BusDevice, Unit};
use crate::{Error, Result, excerpt};

/// The ports of one service. Each has an address, and buffers for its connections.
const DEVICES_MAX: usize = 32;
/// The length of a path: twice the longest name that udev gives a port.
const PATH_BYTES_MAX: usize = 512;
/// The length of a DNS label.
const LABEL_BYTES_MAX: usize = 63;

/// Linux's directories for other kinds of device.
const OTHER_DIRECTORIES: &str = "accel apex block bus disk dma_heap dri dvb infiniband input kfd \
    mapper mqueue net snd usb v4l vfio";
/// Linux's names for other kinds of device, without their numbers.
const OTHER_NAMES: &str = "apex_ cec console dsp fb full fuse gpiochip gpiomem hailo hiddev hidraw \
    hwrng i2c- iio kmem kmsg kvm lirc loop loop-control lp mali md media mem mmcblk mmcblkp mpp_service \
    null nvidia nvidia-modeset nvidia-uvm nvidia-uvm-tools nvidiactl nvme nvmen nvmenp parport \
    ppp pps ptmx ptp random rfkill rga rtc sg sr tpm tpmrm tty uhid uinput urandom vchiq \
    vcio vcsm vcsm-cma vhost-net vhost-vsock video watchdog zero zfs";

/// A service's request for a serial port or a device on a bus: `SOURCE[:TARGET][:PERMISSIONS]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The path under which a node offers the port.
    pub source: String,
    /// The path of the task's virtual file.
    pub target: String,
    /// Whether the task may read.
    pub readable: bool,
    /// Whether the task may write.
    pub writable: bool,
}

impl Device {
    /// The service label that lists them.
    pub const LABEL: &'static str = "skep.devices";
    /// The end of each [host name](Self::host).
    pub const DOMAIN: &'static str = ".serial.internal";
    /// What messages about other kinds of device say.
    pub const SUPPORTED: &'static str = "only serial ports, I2C addresses, GPIO lines and SPI \
        devices are supported, such as /dev/ttyUSB0, /dev/i2c-1@0x48, /dev/gpiochip0@17 and \
        /dev/spidev0.0";

    /// Parses the value of [`Self::LABEL`].
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        let mut devices: Vec<Self> = Vec::new();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let device: Self = entry.parse()?;
            if Self::is_other_kind(entry) {
                let message = format!("device {}: {}", device.source, Self::SUPPORTED);
                return Err(Error::invalid(message).hint("remove the entry"));
            }
            if devices.len() == DEVICES_MAX {
                let message = format!("a service can have at most {DEVICES_MAX} devices");
                return Err(Error::invalid(message).hint("divide them among several services"));
            }
            if devices.iter().any(|other| other.source == device.source) {
                let message = format!("device {} is listed twice", device.source);
                return Err(Error::invalid(message).hint("remove one of the entries"));
            }
            if devices.iter().any(|other| other.target == device.target) {
                let message = format!("two devices have the target {}", device.target);
                return Err(Error::invalid(message).hint("give each its own target"));
            }
            let mut ports = devices.iter().filter(|other| other.unit().or(device.unit()).is_none());
            if let Some(other) = ports.find(|other| other.host() == device.host()) {
                let (first, second, host) = (&other.target, &device.target, device.host());
                let message = format!("device targets {first} and {second} are both named {host}");
                return Err(Error::invalid(message).hint("give each target its own file name"));
            }
            devices.push(device);
        }
        Ok(devices)
    }

    /// `None` for a serial port.
    pub fn unit(&self) -> Option<Unit> {
        Some(BusDevice::parse(&self.source).ok()??.unit)
    }

    /// Whether an entry names something that is known to be unsupported. Any other path may be a
    /// serial port, because udev rules give ports names of their own.
    pub fn is_other_kind(entry: &str) -> bool {
        let source = entry.split(':').next().unwrap_or_default().trim_end_matches('/');
        let Some(name) = source.strip_prefix("/dev/") else {
            return !source.starts_with('/') || source == "/dev";
        };
        let directory = name.split('/').next().unwrap_or_default();
        let without_numbers =
            |name: &str| name.replace(|c: char| c.is_ascii_digit() || c == '.', "");
        let stem = without_numbers(name);
        // `sda1` is a disk, and `sdm120` a meter.
        let is_disk = (stem.starts_with("sd") || stem.starts_with("vd"))
            && stem.len() == 3
            && name.len() <= "sda10".len();
        is_disk
            || OTHER_DIRECTORIES.split_whitespace().any(|other| other == directory)
            || OTHER_NAMES.split_whitespace().any(|other| without_numbers(other) == stem)
    }

    /// The host name of the port's socket: `meter.serial.internal` for the target `/dev/meter`.
    pub fn host(&self) -> String {
        let name = self.target.rsplit('/').next().unwrap_or_default().chars();
        let letter = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
        let label: String = name.take(LABEL_BYTES_MAX).map(letter).collect();
        let label = Some(label.trim_matches('-')).filter(|label| !label.is_empty());
        format!("{}{}", label.unwrap_or("port"), Self::DOMAIN)
    }

    /// The virtual address of a task's device at this index. It is link-local, so the egress rules
    /// deny it to every other task.
    pub fn address(index: usize) -> IpAddr {
        Ipv4Addr::new(169, 254, 3, (index % DEVICES_MAX) as u8 + 1).into()
    }
}

impl FromStr for Device {
    type Err = Error;

    fn from_str(entry: &str) -> Result<Self> {
        let is_permissions =
            |text: &str| !text.is_empty() && text.chars().all(|c| "rwm".contains(c));
        let (paths, permissions) = entry
            .rsplit_once(':')
            .filter(|(_, last)| is_permissions(last))
            .unwrap_or((entry, "rw"));
        // An empty target is the source.
        let paths = paths.strip_suffix(':').unwrap_or(paths);
        // The names in `/dev/serial` contain colons.
        let (source, target) = match paths.find(":/") {
            Some(at) => (&paths[..at], &paths[at + 1..]),
            None => (paths, paths),
        };
        let has_stray_colon = |path: &str| path.contains(':') && !path.starts_with("/dev/serial/");
        let readable = permissions.contains('r');
        let writable = permissions.contains('w');
        if [source, target].into_iter().any(|path| !is_path(path) || has_stray_colon(path))
            || !(readable || writable)
        {
            return Err(Error::invalid(format!(
                "device `{}` must be SOURCE[:TARGET][:r|w|rw], with absolute paths",
                excerpt(entry)
            ))
            .hint("for example `/dev/ttyUSB0:/dev/meter`"));
        }
        let Some(device) = BusDevice::parse(source)? else {
            return Ok(Self { source: source.into(), target: target.into(), readable, writable });
        };
        if !(readable && (writable || matches!(device.unit, Unit::Gpio(_)))) {
            let message = format!("device {device} cannot be limited to `{permissions}`");
            return Err(Error::invalid(message).hint("use `rw`, or `r` for a GPIO input"));
        }
        let target = BusDevice::like(device.unit, target)?.to_string();
        Ok(Self { source: device.to_string(), target, readable, writable })
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let permissions = match (self.readable, self.writable) {
            (true, true) => "",
            (true, false) => ":r",
            (false, _) => ":w",
        };
        write!(f, "{}:{}{permissions}", self.source, self.target)
    }
}

/// Whether `text` is an absolute path in its only spelling, without the separators of labels.
fn is_path(text: &str) -> bool {
    let is_name = |name: &str| !["", ".", ".."].contains(&name);
    text.len() <= PATH_BYTES_MAX
        && text.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name))
        && !text.contains(|c: char| c.is_control() || c == ',' || c == '|')
}

/// A port that a node offers: `PATH[,SETTING=VALUE]...`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SerialPort {
    /// The path that services name, and that the node opens.
    pub path: String,
    /// The speed. `None` keeps the port's own.
    pub baud: Option<u32>,
    /// From 5 to 8.
    pub data_bits: u8,
    /// `None` for no parity bit.
    pub parity: Option<Parity>,
    /// 1 or 2.
    pub stop_bits: u8,
    /// `None` for no flow control.
    pub flow_control: Option<FlowControl>,
}

/// The parity of a serial line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parity {
    /// An even number of ones.
    Even,
    /// An odd number of ones.
    Odd,
}

/// The flow control of a serial line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowControl {
    /// The RTS and CTS lines.
    Hardware,
    /// The XON and XOFF characters.
    Software,
}

impl SerialPort {
    fn set(&mut self, name: &str, value: &str) -> std::result::Result<(), &'static str> {
        match (name, value) {
            ("baud", _) => {
                let baud = value.parse().ok().filter(|baud| *baud > 0);
                self.baud = Some(baud.ok_or("a positive number, such as `baud=9600`")?);
            }
            ("data-bits", "5" | "6" | "7" | "8") => self.data_bits = value.parse().unwrap_or(8),
            ("data-bits", _) => return Err("5, 6, 7 or 8"),
            ("parity", "none") => self.parity = None,
            ("parity", "even") => self.parity = Some(Parity::Even),
            ("parity", "odd") => self.parity = Some(Parity::Odd),
            ("parity", _) => return Err("`none`, `even` or `odd`"),
            ("stop-bits", "1" | "2") => self.stop_bits = value.parse().unwrap_or(1),
            ("stop-bits", _) => return Err("1 or 2"),
            ("flow-control", "none") => self.flow_control = None,
            ("flow-control", "hardware") => self.flow_control = Some(FlowControl::Hardware),
            ("flow-control", "software") => self.flow_control = Some(FlowControl::Software),
            ("flow-control", _) => return Err("`none`, `hardware` or `software`"),
            _ => return Err("one of baud, data-bits, parity, stop-bits and flow-control"),
        }
        Ok(())
    }
}

impl FromStr for SerialPort {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = |reason: String| {
            Error::invalid(format!("--allow-device {}: {reason}", excerpt(text)))
                .hint("for example `/dev/ttyUSB0,baud=9600,parity=even`")
        };
        let mut parts = text.split(',').map(str::trim);
        let path = parts.next().unwrap_or_default();
        if !path.parse().is_ok_and(|device: Device| device.source == path) {
            return Err(invalid("the port must be one absolute path".to_owned()));
        }
        if Device::is_other_kind(path) {
            return Err(invalid(Device::SUPPORTED.to_owned()));
        }
        let mut port = Self {
            path: path.to_owned(),
            baud: None,
            data_bits: 8,
            parity: None,
            stop_bits: 1,
            flow_control: None,
        };
        apply_settings(parts, |name, value| port.set(name, value)).map_err(invalid)?;
        Ok(port)
    }
}

/// Passes each `NAME=VALUE` to `set`, whose error is the rule that the value breaks.
pub(crate) fn apply_settings<'a>(
    settings: impl Iterator<Item = &'a str>,
    mut set: impl FnMut(&str, &str) -> std::result::Result<(), &'static str>,
) -> std::result::Result<(), String> {
    let mut seen = Vec::new();
    for setting in settings {
        let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
        set(name, value).map_err(|rule| format!("`{}` must be {rule}", excerpt(name)))?;
        if seen.contains(&name) {
            return Err(format!("`{name}` is set twice"));
        }
        seen.push(name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY_PATH: &str = "/dev/serial/by-path/pci-0000:00:14.0-usb-0:1:1.0-port0";

    #[test]
    fn requests_are_parsed_in_dockers_forms() {
        for (entry, shown, host) in [
            ("/dev/ttyUSB0", "/dev/ttyUSB0:/dev/ttyUSB0", "ttyusb0"),
            ("/dev/ttyUSB0:r", "/dev/ttyUSB0:/dev/ttyUSB0:r", "ttyusb0"),
            ("/dev/ttyUSB0::r", "/dev/ttyUSB0:/dev/ttyUSB0:r", "ttyusb0"),
            ("/dev/ttyS1:/dev/My_Meter:rwm", "/dev/ttyS1:/dev/My_Meter", "my-meter"),
            (&format!("{BY_PATH}:/m:w"), &format!("{BY_PATH}:/m:w"), "m"),
            (BY_PATH, &format!("{BY_PATH}:{BY_PATH}"), "pci-0000-00-14-0-usb-0-1-1-0-port0"),
        ] {
            let device: Device = entry.parse().unwrap();
            assert_eq!(device.to_string(), shown);
            assert_eq!(device.host(), format!("{host}.serial.internal"));
            assert_eq!(shown.parse(), Ok(device));
        }
        let many = Vec::from_iter((0..=DEVICES_MAX).map(|n| format!("/dev/ttyS{n}"))).join(",");
        for bad in
            ["ttyS0", "/a:b", "/a:/b:x", "/a:m", "/a/../b", "/a:/", "/a,/a:/b", "/a/m,/b/M", &many]
        {
            Device::parse_list(bad).expect_err(bad);
        }
        assert!(Device::parse_list("/dev/video0").unwrap_err().message.contains(Device::SUPPORTED));
    }

    #[test]
    fn a_request_keeps_its_json() {
        let json = r#"{"source":"/a","target":"/b","readable":true,"writable":false}"#;
        assert_eq!(serde_json::to_string(&"/a:/b:r".parse::<Device>().unwrap()).unwrap(), json);
    }

    #[test]
    fn only_known_devices_are_of_another_kind() {
        let others = "/dev/dri:/dev/dri /dev/snd/ /dev/video0 /dev/i2c-1 /dev/gpiochip0 /dev/sda1 \
            /dev/net/tun /dev/bus/usb/001/002 /dev/tty /dev/tty1 /dev/nvme0n1 vendor.com/gpu=all /dev";
        others
            .split_whitespace()
            .for_each(|entry| assert!(Device::is_other_kind(entry), "{entry}"));
        for entry in ["/dev/ttyS0:/dev/null", "/dev/pts/3", "/dev/sdm120", "/dev/zigbee", BY_PATH] {
            assert!(!Device::is_other_kind(entry), "{entry}");
        }
    }

    #[test]
    fn line_settings_are_parsed_or_named_in_the_error() {
        let text = "/dev/ttyS1,baud=300,data-bits=7,parity=odd,stop-bits=2,flow-control=hardware";
        let port: SerialPort = text.parse().unwrap();
        assert_eq!((port.baud, port.data_bits, port.stop_bits), (Some(300), 7, 2));
        assert_eq!(
            (port.parity, port.flow_control),
            (Some(Parity::Odd), Some(FlowControl::Hardware))
        );
        for (text, reason) in [
            ("ttyS1", "absolute path"),
            ("/dev/ttyS1:/dev/meter", "one absolute path"),
            ("/dev/ttyS1:9600", "one absolute path"),
            ("/dev/video0", "only serial ports"),
            ("/dev/ttyS1,baud=0", "`baud` must be a positive number"),
            ("/dev/ttyS1,9600", "`9600` must be one of baud"),
            ("/dev/ttyS1,parity=odd,parity=even", "set twice"),
        ] {
            let error = text.parse::<SerialPort>().unwrap_err().message;
            assert!(error.contains(reason), "{error}");
        }
    }
}
