//! A tenant's settings as text, the form that flags, files and the API share.

use std::collections::BTreeMap;

use super::{Quota, Tenant};
use crate::{Destination, Error, Result, excerpt, map_of};

/// The entries of one list: admission compares each service with all of them.
const ENTRIES_MAX: usize = 100;
/// The length of an entry: enough for a path or a public key.
const ENTRY_BYTES_MAX: usize = 4096;

impl Tenant {
    /// Changes one setting, named as its flag is. Lists are separated by commas.
    pub fn set(&mut self, name: &str, value: &str) -> Result<()> {
        if let Some(quota) = Quota::named(name) {
            self.quotas.set(quota, quota.parse(value)?);
            return Ok(());
        }
        let (policy, list) = (&mut self.policy, List { name, value });
        match name {
            "stacks" => {
                self.stacks = list.texts()?.into_iter().chain([self.name.clone()]).collect();
            }
            "ports" => policy.ports = list.parse("a port or a range like 18000-18999", ports)?,
            "domains" => policy.domains = list.parse("a domain like example.com", domain)?,
            "nodes" => policy.nodes = list.texts()?,
            "constraints" => policy.constraints = list.texts()?,
            "registries" => policy.registries = list.parse("HOST[:PORT][/PREFIX]", registry)?,
            "egress" => {
                let parsed = Destination::parse_list(value)?;
                policy.egress = parsed.iter().map(ToString::to_string).collect();
            }
            "bind-mounts" => {
                policy.bind_mounts = list.parse("an absolute path without `..`", directory)?;
            }
            "devices" => {
                let path = |text: &str| match crate::bus::BusOffer::parse(text).ok()? {
                    Some(offer) => Some(offer.device.to_string()),
                    None => text.parse::<crate::SerialPort>().ok().map(|port| port.path),
                };
                policy.devices = list.parse("a path like /dev/ttyUSB0 or /dev/i2c-1@0x48", path)?;
            }
            "host-ports" => {
                policy.host_ports =
                    value.parse().map_err(|_| list.invalid("`true` or `false`", value))?;
            }
            "signing-keys" => policy.signing_keys = list.texts()?,
            "require" => {
                let known = |text: &str| ["landlock", "seccomp"].into_iter().find(|m| *m == text);
                let required = list.parse("`landlock` or `seccomp`", known)?;
                policy.require_landlock = required.contains(&"landlock");
                policy.require_seccomp = required.contains(&"seccomp");
                policy.waives_confinement = required.is_empty();
            }
            _ => {
                let policy = self.policy_values();
                let quotas = Quota::ALL.iter().map(|quota| quota.name());
                let known: Vec<_> = quotas.chain(policy.into_keys()).collect();
                return Err(Error::invalid(format!("`{}` is not a tenant setting", excerpt(name)))
                    .hint(format!(
                        "the settings are template, stacks, expires, delete-after, {}",
                        known.join(", ")
                    )));
            }
        }
        Ok(())
    }

    /// The policy, in the form that [`Self::set`] accepts.
    pub fn policy_values(&self) -> BTreeMap<&'static str, String> {
        let policy = &self.policy;
        let range = |(first, last): &(u16, u16)| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        };
        let required = policy.required().into_iter().zip(["landlock", "seccomp"]);
        let required = required.filter_map(|(on, name)| on.then_some(name));
        map_of([
            ("ports", Vec::from_iter(policy.ports.iter().map(range)).join(",")),
            ("domains", policy.domains.join(",")),
            ("nodes", policy.nodes.join(",")),
            ("constraints", policy.constraints.join(",")),
            ("registries", policy.registries.join(",")),
            ("egress", policy.egress.join(",")),
            ("bind-mounts", policy.bind_mounts.join(",")),
            ("devices", policy.devices.join(",")),
            ("host-ports", policy.host_ports.to_string()),
            ("signing-keys", policy.signing_keys.join(",")),
            ("require", Vec::from_iter(required).join(",")),
        ])
    }
}

/// The value of a setting that is a list.
struct List<'a> {
    name: &'a str,
    value: &'a str,
}

impl List<'_> {
    fn parse<T>(&self, rule: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Vec<T>> {
        let entry = |text: &String| parse(text).ok_or_else(|| self.invalid(rule, text));
        self.texts()?.iter().map(entry).collect()
    }

    fn texts(&self) -> Result<Vec<String>> {
        let entries = self.value.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let is_long = entries.clone().any(|entry| entry.len() > ENTRY_BYTES_MAX);
        if is_long || entries.clone().count() > ENTRIES_MAX {
            let rule = format!("at most {ENTRIES_MAX} entries of {ENTRY_BYTES_MAX} bytes");
            return Err(self.invalid(&rule, self.value));
        }
        Ok(entries.map(str::to_owned).collect())
    }

    fn invalid(&self, rule: &str, text: &str) -> Error {
        Error::invalid(format!("{}: expected {rule}, got `{}`", self.name, excerpt(text)))
    }
}

fn ports(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (1..=last).contains(&first).then_some((first, last))
}

/// A domain name in lower case.
pub(crate) fn domain(text: &str) -> Option<String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    crate::service::egress::is_name(&name).then_some(name)
}

fn registry(text: &str) -> Option<String> {
    let text = text.trim_end_matches('/');
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
    let is_valid = text.split('/').all(|part| !part.is_empty() && part.chars().all(allowed));
    is_valid.then(|| text.to_ascii_lowercase())
}

fn directory(text: &str) -> Option<String> {
    (text.starts_with('/') && text.split('/').all(|part| part != "..")).then(|| text.to_owned())
}
