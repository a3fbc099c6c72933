//! Limits on published ports that keep nodes working.
//!
//! | a write publishes | result |
//! |---|---|
//! | a port that nodes use for the swarm itself | refused |
//! | more ports than a node has file descriptors for | refused |
//! | a host address, while a manager cannot honour it | refused |
//! | a host address, with a stack-scoped credential | refused: it would bypass `--ingress-addr` |
//! | only ports that the service already has | admitted |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Error, ErrorKind, PortConfig, Protocol, Result, Service, Subject};

use crate::state::{Change, Key, Object, View};

/// The default ports of the control plane and the mesh.
pub const SWARM_PORTS: [(Protocol, u16); 3] = skep_api::membership::SWARM_PORTS;

/// Checks the ports that `changes` add. `stack` is the scope of the caller's credential, and
/// `ports_max` the number of ports that the swarm may publish in total.
pub(crate) fn admit_ports(
    view: &View,
    stack: Option<&str>,
    changes: &[Change],
    ports_max: usize,
) -> Result<()> {
    let mut counts = BTreeMap::new();
    for change in changes {
        match change {
            Change::Create(Object::Service(service)) | Change::Update(Object::Service(service)) => {
                added(view, service).try_for_each(|port| check(view, stack, port))?;
                counts.insert(service.id, count(service));
            }
            Change::Remove(Key::Service(id)) => drop(counts.insert(*id, 0)),
            _ => {}
        }
    }
    let before: usize = counts.keys().filter_map(|id| view.service(*id)).map(count).sum();
    let growth = counts.values().sum::<usize>().saturating_sub(before);
    if growth == 0 {
        return Ok(());
    }
    let total = view.services().map(count).sum::<usize>() + growth;
    if total > ports_max {
        return Err(Error::invalid(format!(
            "the swarm would publish {total} ports; the limit is {ports_max}, an eighth of the \
             leader's file descriptors"
        ))
        .hint(
            "publish a smaller range, or raise the daemons' limit (`ulimit -n`, `LimitNOFILE`)",
        ));
    }
    Ok(())
}

fn count(service: &Service) -> usize {
    service.spec.endpoint.ports.len()
}

/// The ports that the stored version of `service` does not have.
fn added<'a>(view: &View, service: &'a Service) -> impl Iterator<Item = &'a PortConfig> {
    let key = |port: &PortConfig| (port.protocol, port.published, port.host_ip);
    let stored = view.service(service.id).into_iter();
    let stored: BTreeSet<_> = stored.flat_map(|old| &old.spec.endpoint.ports).map(key).collect();
    service.spec.endpoint.ports.iter().filter(move |port| !stored.contains(&key(port)))
}

fn check(view: &View, stack: Option<&str>, port: &PortConfig) -> Result<()> {
    let number = port.published;
    let mut managers = view.nodes().filter_map(|node| node.seat.as_ref()?.addr.rsplit_once(':'));
    if SWARM_PORTS.contains(&(port.protocol, number))
        || (port.protocol == Protocol::Tcp && managers.any(|(_, own)| own.parse() == Ok(number)))
    {
        return Err(Error::invalid(format!("port {number} is reserved for traffic between nodes"))
            .hint("publish another port")
            .about(Subject::Port(number)));
    }
    let Some(addr) = port.host_ip else { return Ok(()) };
    let refused = |kind, rule: &str| {
        Error::new(kind, format!("port {number}: the host address {addr} needs {rule}"))
    };
    if stack.is_some() {
        return Err(refused(ErrorKind::PermissionDenied, "swarm-wide access")
            .hint("remove the address, or ask an administrator to publish the port")
            .about(Subject::Port(number)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use skep_api::SpecVersion;

    use super::*;
    use crate::tests::cluster;

    fn publish(view: &View, addr: &str, ports: std::ops::Range<u16>) -> Vec<Change> {
        let mut web = view.service_named("web").unwrap().clone();
        let port = |published| PortConfig {
            host_ip: addr.parse().ok(),
            target: 80,
            published,
            ..Default::default()
        };
        Arc::make_mut(&mut web.spec).endpoint.ports = ports.map(port).collect();
        web.spec_version = SpecVersion(view.version() + 1);
        vec![Change::Update(Object::Service(web))]
    }

    #[test]
    fn ports_that_would_harm_a_node_are_refused() {
        let view = cluster("node n1\nsvc web").view();
        assert_eq!(admit_ports(&view, None, &publish(&view, "", 80..90), 10), Ok(()));
        for (stack, addr, ports, message) in [
            (None, "", 80..91, "11 ports; the limit is 10"),
            (None, "", 2376..2379, "port 2377 is reserved"),
            (None, "", 7946..7947, "port 7946 is reserved"),
            (Some("shop"), "127.0.0.1", 80..81, "swarm-wide access"),
        ] {
            let error = admit_ports(&view, stack, &publish(&view, addr, ports), 10).unwrap_err();
            assert!(error.message.contains(message), "{error:?}");
        }
    }

    #[test]
    fn a_service_keeps_the_ports_that_an_earlier_release_admitted() {
        let mut swarm = cluster("node n1\nsvc web");
        swarm.apply(publish(&swarm.view(), "", 2370..2390));
        let view = swarm.view();
        assert_eq!(admit_ports(&view, None, &publish(&view, "", 2370..2389), 10), Ok(()));
    }
}
