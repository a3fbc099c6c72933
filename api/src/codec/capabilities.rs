//! How nodes advertise capabilities, and how a service's workload records those that it needs.
//!
//! Nodes list each platform with and without `+apps`, and add their names in an engine label.
//! A workload's platform is `PLATFORM[+apps][,INTERFACE]...`.

use super::node_dates::{CERTIFICATE_EXPIRY, LAST_SEEN};
use crate::capability::FEATURES;
use crate::{NodeDescription, Workload, WorkloadKind};

const LABEL: &str = "skep.capabilities";
const SEPARATOR: &str = ",";
/// The label's value for a stored description of Skep 0.1.0 or 0.2.0, which has none.
const UNLABELLED: &str = "trigger:command,trigger:http";

impl NodeDescription {
    /// Declares the node's WASI platforms, triggers and host interfaces.
    pub fn advertise(&mut self, platforms: &[&str], triggers: &[&str], interfaces: &[&str]) {
        let forms = |name| ["", Workload::PLATFORM_APPS].map(|suffix| format!("{name}{suffix}"));
        self.platforms = platforms.iter().flat_map(forms).collect();
        let mut names: Vec<_> = triggers.iter().map(|name| format!("trigger:{name}")).collect();
        names.extend(FEATURES.iter().chain(interfaces).map(|name| (*name).to_owned()));
        self.engine_labels.insert(LABEL.to_owned(), names.join(SEPARATOR));
    }

    /// Adds a capability to those that the node has [advertised](Self::advertise).
    pub fn add_capability(&mut self, name: &str) {
        if let Some(names) = self.engine_labels.get_mut(LABEL) {
            names.extend([SEPARATOR, name]);
        }
    }

    /// The node's [capabilities](crate::capability).
    pub fn capabilities(&self) -> impl Iterator<Item = &str> {
        let unlabelled = if self.platforms.is_empty() { "" } else { UNLABELLED };
        let names = self.engine_labels.get(LABEL).map_or(unlabelled, String::as_str);
        self.wasi_platforms().chain(names.split_terminator(SEPARATOR))
    }

    /// Whether the node has this [capability](crate::capability).
    pub fn has(&self, capability: &str) -> bool {
        self.capabilities().any(|name| name == capability)
    }

    /// The versions of core WASI that the node runs, such as `wasip2`.
    pub fn wasi_platforms(&self) -> impl Iterator<Item = &str> {
        let names = self.platforms.iter().map(String::as_str);
        names.filter(|name| !name.ends_with(Workload::PLATFORM_APPS))
    }

    /// The engine labels, except those that carry the capabilities and the conditions.
    pub fn plain_engine_labels(&self) -> impl Iterator<Item = (&String, &String)> {
        self.engine_labels.iter().filter(|(key, _)| {
            ![LABEL, super::conditions::LABEL, LAST_SEEN, CERTIFICATE_EXPIRY]
                .contains(&key.as_str())
        })
    }
}

impl Workload {
    /// Appended to the platform of an image that needs more than one component with plain WASI
    /// imports. It does not restrict placement.
    pub const PLATFORM_APPS: &str = "+apps";

    /// The [capabilities](crate::capability) that a node needs to run the image. There are none if
    /// its platform is unknown.
    pub fn capabilities(&self) -> Vec<&str> {
        let mut parts = self.platform.split(SEPARATOR);
        let Some(platform) = parts.next().filter(|name| !name.is_empty()) else {
            return Vec::new();
        };
        let trigger = match self.kind {
            WorkloadKind::Command => "trigger:command",
            WorkloadKind::Http => "trigger:http",
        };
        let mut names = vec![platform.trim_end_matches(Self::PLATFORM_APPS), trigger];
        names.extend(parts);
        names
    }

    /// Appends [`Self::PLATFORM_APPS`] to the platform. Call it before
    /// [`Self::require_interfaces`].
    pub fn require_apps(&mut self) {
        if !self.platform.ends_with(Self::PLATFORM_APPS) {
            self.platform.push_str(Self::PLATFORM_APPS);
        }
    }

    /// Replaces the host interfaces that the image needs. Each must be a capability of some node.
    pub fn require_interfaces(&mut self, interfaces: &[&str]) {
        *self = self.without_interfaces();
        for name in interfaces {
            self.platform.extend([SEPARATOR, *name]);
        }
    }

    /// The workload as the image alone determines it, whichever nodes the swarm has.
    pub fn without_interfaces(&self) -> Self {
        let platform = self.platform.split(SEPARATOR).next().unwrap_or_default().to_owned();
        Self { platform, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const KEY_VALUE: &str = "wasi:keyvalue/store@0.2.0-draft";
    const LATER: &str = "example:queue/publish@1.0.0";

    #[test]
    fn a_node_has_exactly_what_it_advertises() {
        let mut node = NodeDescription::default();
        node.advertise(&["wasip2"], &["command"], &[LATER]);
        let mut expected = BTreeSet::from(["wasip2", "trigger:command", LATER]);
        expected.extend(FEATURES);
        assert_eq!(BTreeSet::from_iter(node.capabilities()), expected);
        assert_eq!(node.plain_engine_labels().count(), 0);
    }

    #[test]
    fn a_workload_needs_its_platform_its_trigger_and_its_latest_interfaces() {
        let platform = "wasip2+apps".to_owned();
        let plain = Workload { kind: WorkloadKind::Http, platform, needs: Vec::new() };
        let mut workload = plain.clone();
        workload.require_interfaces(&[LATER]);
        workload.require_interfaces(&[KEY_VALUE]);
        assert_eq!(workload.capabilities(), ["wasip2", "trigger:http", KEY_VALUE]);
        assert_eq!(workload.without_interfaces(), plain);
    }
}
