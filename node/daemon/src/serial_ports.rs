//! The serial ports in the daemon's settings. Nothing here opens one, and they may be unplugged.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use rustix::fs::Access;
use skep_api::{Error, Result, SerialPort};

/// The ports of one node, whose description lists them all.
const PORTS_MAX: usize = 256;

/// Refuses a path that is listed twice, or that leads to something other than a character device.
pub(crate) fn check(ports: &[SerialPort]) -> Result<()> {
    if ports.len() > PORTS_MAX {
        return Err(Error::invalid(format!(
            "--allow-device: at most {PORTS_MAX} ports are allowed"
        )));
    }
    for (index, SerialPort { path, .. }) in ports.iter().enumerate() {
        if ports[..index].iter().any(|earlier| earlier.path == *path) {
            return Err(Error::invalid(format!("--allow-device {path} is set twice"))
                .hint("remove it from the flags or from the configuration file"));
        }
        if fs::metadata(path).is_ok_and(|found| !found.file_type().is_char_device()) {
            return Err(Error::invalid(format!("--allow-device {path}: it is not a serial port"))
                .hint("name a port such as /dev/ttyUSB0; --allow-bind offers directories"));
        }
    }
    Ok(())
}

/// A warning for each port that is unplugged, or that the daemon may not open.
pub(crate) fn warnings(ports: &[SerialPort]) -> Vec<String> {
    let warnings = ports.iter().filter_map(|SerialPort { path, .. }| {
        let error = rustix::fs::access(path.as_str(), Access::READ_OK | Access::WRITE_OK).err()?;
        Some(format!(
            "WARNING: the serial port {path} is not available: {error}; under systemd, the daemon \
             needs the drop-in for serial ports"
        ))
    });
    warnings.collect()
}

/// The paths of each port. Those that lead to the same device now count as one port.
pub(crate) fn paths(ports: &[SerialPort]) -> Vec<Vec<&str>> {
    let mut groups: Vec<(Option<u64>, Vec<&str>)> = Vec::new();
    for SerialPort { path, .. } in ports {
        let found = fs::metadata(path).inspect_err(|error| {
            tracing::warn!(path, %error, "an offered serial port is not available now");
        });
        let device = found.ok().map(|found| found.rdev());
        match groups.iter().position(|(other, _)| device.is_some() && *other == device) {
            Some(at) => groups[at].1.push(path),
            None => groups.push((device, vec![path])),
        }
    }
    groups.into_iter().map(|(_, paths)| paths).collect()
}
