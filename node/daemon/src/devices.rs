//! The devices in the daemon's settings. Nothing here opens one, and they may be unplugged.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use rustix::fs::Access;
use skep_api::bus::Unit;
use skep_api::{Error, NodeDescription, Result, SerialPort};
use skep_worker::Buses;

use crate::NodeConfig;

/// The devices of one node, whose description lists them all.
const DEVICES_MAX: usize = 256;

/// The name of each device, its path, and its part of a bus.
fn offered(config: &NodeConfig) -> Vec<(String, &str, Option<Unit>)> {
    let ports = config.serial_ports.iter().map(|it| (it.path.clone(), it.path.as_str(), None));
    let buses = config.buses.iter().map(|offer| &offer.device);
    ports.chain(buses.map(|it| (it.to_string(), it.path.as_str(), Some(it.unit)))).collect()
}

/// Refuses a device that is listed twice, or a path that leads to the wrong kind of file.
pub(crate) fn check(config: &NodeConfig) -> Result<()> {
    let all = offered(config);
    if all.len() > DEVICES_MAX {
        return Err(Error::invalid(format!("--allow-device: at most {DEVICES_MAX} are allowed")));
    }
    for (index, (name, path, _)) in all.iter().enumerate() {
        if all[..index].iter().any(|(earlier, ..)| earlier == name) {
            return Err(Error::invalid(format!("--allow-device {name} is set twice"))
                .hint("remove it from the flags or from the configuration file"));
        }
        if fs::metadata(path).is_ok_and(|found| !found.file_type().is_char_device()) {
            return Err(Error::invalid(format!(
                "--allow-device {name}: it is not a serial port or a bus"
            ))
            .hint("name a port such as /dev/ttyUSB0; --allow-bind offers directories"));
        }
    }
    let mut simulations = config.buses.iter().filter_map(|offer| offer.simulation.as_ref());
    match simulations.find(|path| path.exists() && !path.is_file()) {
        Some(path) => Err(Error::invalid(format!(
            "--allow-device: `simulate={}` must name a regular file",
            path.display()
        ))),
        None => Ok(()),
    }
}

/// A warning for each device that is unplugged or fails, or that the daemon may not open.
pub(crate) fn warnings(config: &NodeConfig, buses: &Buses) -> Vec<String> {
    let ports = config.serial_ports.iter().filter_map(|SerialPort { path, .. }| {
        let error = rustix::fs::access(path.as_str(), Access::READ_OK | Access::WRITE_OK).err()?;
        Some(format!(
            "WARNING: the serial port {path} is not available: {error}; under systemd, the daemon \
             needs the drop-in for serial ports"
        ))
    });
    let faults = buses.faults().borrow().clone();
    ports.chain(faults.iter().map(|(name, fault)| format!("WARNING: {name}: {fault}"))).collect()
}

/// Names that lead to the same device now count as one.
pub(crate) fn advertise(config: &NodeConfig, description: &mut NodeDescription) {
    let all = offered(config);
    let (mut devices, mut groups) = (Vec::new(), Vec::<Vec<String>>::new());
    for (name, path, unit) in &all {
        let found = fs::metadata(path);
        if let (Err(error), None) = (&found, unit) {
            tracing::warn!(path = *path, %error, "an offered serial port is not available now");
        }
        let device = found.ok().map(|found| (found.rdev(), *unit));
        match devices.iter().position(|other: &Option<_>| other.is_some() && *other == device) {
            Some(at) => groups[at].push(name.clone()),
            None => {
                devices.push(device);
                groups.push(vec![name.clone()]);
            }
        }
    }
    description.devices = groups;
}
