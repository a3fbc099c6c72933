//! `ContainerSpec.Hosts`, lines of a hosts file, to and from the option `extra_hosts`.

use skep_api::{EXTRA_HOSTS_LABEL, excerpt};

use crate::failure::Failure;
use crate::json::Map;

/// The longest IPv6 address, with brackets. An address is repeated for each of its names.
const ADDRESS_BYTES_MAX: usize = 47;

/// Converts `ADDRESS NAME...` lines to the option's value, which managers validate.
pub(super) fn label(lines: &[String]) -> Result<String, Failure> {
    let mut label = String::new();
    for line in lines {
        let entry = line.trim().split_once(char::is_whitespace);
        let entry = entry.filter(|(address, _)| address.len() <= ADDRESS_BYTES_MAX);
        let Some((address, names)) = entry.filter(|_| !line.contains([',', '='])) else {
            let line = excerpt(line);
            return Err(Failure::invalid(format!("Hosts: `{line}` must be like `192.0.2.7 db`")));
        };
        label.extend(names.split_whitespace().map(|name| format!("{name}={address},")));
    }
    label.pop();
    Ok(label)
}

/// One line for each entry of the option.
pub(super) fn lines(labels: &Map) -> Vec<String> {
    let entries = labels.get(EXTRA_HOSTS_LABEL).into_iter().flat_map(|text| text.split(','));
    let entries = entries.filter_map(|entry| entry.split_once(['=', ':']));
    entries.map(|(name, address)| format!("{} {}", address.trim(), name.trim())).collect()
}
