//! The host addresses of ports.
//!
//! [`Port`] is a released type with no field for an address, so a service keeps the addresses in an
//! extension. Users never see it: [`restore`] puts them back before a service is merged or printed.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::model::{Port, Service};
use crate::{ComposeError, Dialect, ports};

/// Maps `PUBLISHED:TARGET/PROTOCOL` to the addresses of the ports with those numbers, in order.
const EXTENSION: &str = "x-skep-host-ip";

type Addresses = Vec<Option<IpAddr>>;

/// The address of each port that a service's tree expands to.
pub(crate) fn read(service: &Value) -> Result<Addresses, ComposeError> {
    let mut addresses = Vec::new();
    for entry in service["ports"].as_array().into_iter().flatten() {
        match ports::short_form(entry) {
            Some(short) => addresses.extend(std::iter::repeat_n(short.host_ip, short.count())),
            None => {
                let address = ports::address(entry["host_ip"].as_str().unwrap_or_default());
                addresses.push(address.map_err(|message| {
                    ComposeError::new(message).hint("`host_ip` is an address such as 127.0.0.1")
                })?);
            }
        }
    }
    Ok(addresses)
}

/// Records the address of each of the service's ports.
pub(crate) fn store(service: &mut Service, addresses: impl IntoIterator<Item = Option<IpAddr>>) {
    let mut by_port = BTreeMap::<String, Addresses>::new();
    for (port, address) in service.ports.iter().zip(addresses) {
        by_port.entry(key(port)).or_default().push(address);
    }
    by_port.retain(|_, addresses| addresses.iter().any(Option::is_some));
    match by_port.is_empty() {
        true => service.extensions.0.remove(EXTENSION),
        false => service.extensions.0.insert(EXTENSION.to_owned(), json!(by_port)),
    };
}

/// The address of each of the service's ports.
pub(crate) fn of(service: &Service) -> impl Iterator<Item = Option<IpAddr>> {
    let by_port = service.extensions.0.get(EXTENSION).unwrap_or(&Value::Null);
    let mut seen = BTreeMap::<String, usize>::new();
    service.ports.iter().map(key).map(move |key| {
        let addresses = &by_port[&key];
        let index = *seen.entry(key).and_modify(|index| *index += 1).or_default();
        IpAddr::deserialize(&addresses[index]).ok()
    })
}

/// Writes the addresses into the ports of `tree`, the serialized `service`, as `dialect` reads them.
pub(crate) fn restore(service: &Service, tree: &mut Value, dialect: Dialect) {
    if tree.as_object_mut().and_then(|tree| tree.shift_remove(EXTENSION)).is_none() {
        return;
    }
    for (index, (port, address)) in service.ports.iter().zip(of(service)).enumerate() {
        let entry = &mut tree["ports"][index];
        // Docker's dialect has addresses only in the short form.
        let is_short = dialect == Dialect::Swarm && port.mode == "ingress";
        match address {
            None => {}
            Some(IpAddr::V4(ip)) if is_short => *entry = json!(format!("{ip}:{}", key(port))),
            Some(IpAddr::V6(ip)) if is_short => *entry = json!(format!("[{ip}]:{}", key(port))),
            Some(ip) => entry["host_ip"] = json!(ip),
        }
    }
}

fn key(port: &Port) -> String {
    format!("{}:{}/{}", port.published, port.target, port.protocol)
}
