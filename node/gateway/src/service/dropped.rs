//! Settings that an update through Docker's API leaves out.
//!
//! `docker stack deploy` does not send `x-` keys or the host addresses of ports, so their absence
//! does not mean that the user removed them.
//!
//! | left out | by a stack deploy | by any other update |
//! |---|---|---|
//! | an option that restricts access | kept, with a warning | removed, with a warning |
//! | an option that protects data | kept, with a warning | removed |
//! | another option | removed, with a warning | removed |
//! | a port's host address | kept, with a warning | removed, with a warning |

use std::net::IpAddr;

use skep_api::{Device, EXTRA_HOSTS_LABEL, PortConfig, ServiceOption, ServiceSpec};

use super::hosts;
use crate::warnings;

/// Without one of these, a service would leave its data or its backups, drop messages, or run a job at once.
const PROTECTING: [&str; 8] = [
    "backup_volumes",
    "before_update",
    "blobs",
    "message_attempts",
    "schedule",
    "stores",
    "update_lock",
    "volume_affinity",
];

/// Where the spec of an update comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    StackDeploy,
    Other,
}

/// Applies the table above to `new`, and returns the warnings.
pub(super) fn reconcile(old: &ServiceSpec, new: &mut ServiceSpec, source: Source) -> Vec<String> {
    let mut warnings = Vec::new();
    for (label, value) in &old.labels {
        let Some(option) = ServiceOption::of_label(label) else { continue };
        if label == EXTRA_HOSTS_LABEL {
            // Another spelling of the same hosts would replace the tasks.
            if hosts::lines(&old.labels) == hosts::lines(&new.labels) {
                new.labels.insert(label.clone(), value.clone());
            }
            continue;
        }
        let protects = source == Source::StackDeploy && PROTECTING.contains(&option.name);
        let outcome = match (source, option.restricts || protects) {
            _ if new.labels.contains_key(label) => continue,
            (Source::Other, false) => continue,
            (Source::Other, true) => "removed, and no longer restricts the service".to_owned(),
            (Source::StackDeploy, false) => {
                let key = if label == Device::LABEL { "devices" } else { "x-skep" };
                format!("removed. Docker's client does not send {key}; set it under deploy.labels")
            }
            (Source::StackDeploy, true) => {
                new.labels.insert(label.clone(), value.clone());
                format!(
                    "kept unchanged, because Docker's client does not send x-skep. Set it under \
                     deploy.labels, or remove it with `docker service update --label-rm {label} {}`",
                    old.name
                )
            }
        };
        warnings.push(warnings::dropped_option(&old.name, label, outcome).into());
    }
    let sent = new.endpoint.ports.clone();
    for port in new.endpoint.ports.iter_mut().filter(|port| port.host_ip.is_none()) {
        let Some(addr) = earlier_address(&old.endpoint.ports, &sent, port) else { continue };
        let outcome = if source == Source::StackDeploy {
            port.set_host_ip(addr);
            format!(
                "stays limited to {addr}, because Docker's client does not send host addresses. \
                 To open it, use --publish-rm and --publish-add of `docker service update`"
            )
        } else {
            format!(
                "is no longer limited to {addr}. Docker's client does not send host addresses; \
                 use `skep` to keep them"
            )
        };
        let (target, protocol) = (port.target, port.protocol.name());
        warnings.push(warnings::dropped_address(&old.name, target, protocol, outcome).into());
    }
    warnings
}

/// The host address that `port` had, under its number or under one that the update drops.
fn earlier_address(old: &[PortConfig], sent: &[PortConfig], port: &PortConfig) -> Option<IpAddr> {
    let is_same = |a: &PortConfig, b: &PortConfig| {
        (a.protocol, a.published) == (b.protocol, b.published)
            && (a.published != 0 || a.target == b.target)
    };
    if let Some(same) = old.iter().find(|it| is_same(it, port)) {
        return same.host_ip;
    }
    let dropped = old.iter().filter(|it| !sent.iter().any(|new| is_same(it, new)));
    dropped
        .filter(|it| (it.protocol, it.target) == (port.protocol, port.target))
        .find_map(|port| port.host_ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restriction_never_disappears_unannounced() {
        for (label, source, is_kept, warning) in [
            ("skep.egress", Source::StackDeploy, true, "skep.egress was kept"),
            ("skep.egress", Source::Other, false, "skep.egress was removed"),
            ("skep.rebalance", Source::StackDeploy, false, "skep.rebalance was removed"),
            ("skep.rebalance", Source::Other, false, ""),
            ("skep.schedule", Source::StackDeploy, true, "skep.schedule was kept"),
            ("skep.schedule", Source::Other, false, ""),
            ("skep.devices", Source::StackDeploy, false, "does not send devices"),
            ("tier", Source::StackDeploy, false, ""),
        ] {
            let (mut old, mut new) = (ServiceSpec::default(), ServiceSpec::default());
            old.labels.insert(label.to_owned(), String::new());
            let said = reconcile(&old, &mut new, source).concat();
            assert!(said.contains(warning) && said.is_empty() == warning.is_empty(), "{said}");
            assert_eq!(new == old, is_kept, "{label} {source:?}");
            assert_eq!(reconcile(&old, &mut old.clone(), source), [""; 0]);
        }
    }

    #[test]
    fn a_stack_deploy_keeps_a_host_address_and_another_update_announces_its_loss() {
        let spec = |numbers: &[u16], limited: u16| {
            let mut spec = ServiceSpec::default();
            for &published in numbers {
                let mut port = PortConfig { target: 80, published, ..PortConfig::default() };
                if published == limited {
                    port.set_host_ip([127, 0, 0, 1].into());
                }
                spec.endpoint.ports.push(port);
            }
            spec
        };
        let old = spec(&[81, 82], 81);
        for (numbers, limited) in [(&[81, 82, 83][..], 81), (&[82, 83], 83)] {
            let mut new = spec(numbers, 0);
            let said = reconcile(&old, &mut new, Source::Other).concat();
            assert!(said.contains("port 80/tcp is no longer limited"), "{said}");
            assert_eq!(new, spec(numbers, 0));
            assert_eq!(reconcile(&old, &mut new, Source::StackDeploy).len(), 1);
            assert_eq!(new, spec(numbers, limited));
        }
        assert_eq!(reconcile(&old, &mut old.clone(), Source::Other), [""; 0]);
    }
}
