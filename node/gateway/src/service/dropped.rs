//! Settings that an update through Docker's API leaves out.
//!
//! `docker stack deploy` does not send `x-` keys or the host addresses of ports, so their absence
//! does not mean that the user removed them.
//!
//! | left out | by a stack deploy | by any other update |
//! |---|---|---|
//! | an option that restricts access | kept, with a warning | removed, with a warning |
//! | another option | removed, with a warning | removed |
//! | a port's host address | removed, with a warning | removed, with a warning |

use std::collections::BTreeSet;

use skep_api::{Device, EXTRA_HOSTS_LABEL, PortConfig, ServiceOption, ServiceSpec};

use super::hosts;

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
        let outcome = match (source, option.restricts) {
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
        warnings.push(format!("service {}: {label} was {outcome}", old.name));
    }
    let ports = |spec: &ServiceSpec, wanted: fn(&&PortConfig) -> bool| -> BTreeSet<_> {
        spec.endpoint.ports.iter().filter(wanted).map(|p| (p.target, p.protocol.name())).collect()
    };
    let opened = &ports(new, |p| p.host_ip().is_none()) - &ports(old, |p| p.host_ip().is_none());
    for (target, protocol) in &opened & &ports(old, |p| p.host_ip().is_some()) {
        warnings.push(format!(
            "service {}: port {target}/{protocol} is no longer limited to one host address. Docker's \
             client does not send host addresses; use `skep` to keep them",
            old.name
        ));
    }
    warnings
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
    fn a_port_that_loses_its_address_is_announced() {
        let mut new = ServiceSpec::default();
        new.endpoint.ports.push(PortConfig { target: 80, ..PortConfig::default() });
        let mut old = new.clone();
        old.endpoint.ports[0].set_host_ip([127, 0, 0, 1].into());
        assert!(reconcile(&old, &mut new, Source::StackDeploy).concat().contains("port 80/tcp"));
        assert_eq!(reconcile(&old, &mut old.clone(), Source::Other), [""; 0]);
    }
}
