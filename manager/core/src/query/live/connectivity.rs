//! Remembers the egress lists and ingress ports of a service's earlier versions.
//!
//! A task's own spec does not tell, because an edit of these settings alone applies to running
//! tasks. A *release* is a write that replaces tasks for any reason but their ports.
//!
//! | situation | the earlier versions |
//! |---|---|
//! | a release changes the list or the ports | keep those that they had until now |
//! | any other write only adds destinations | gain them, if they have a list |
//! | ... or changes the list in another way | get the new list |
//! | ... or removes a port | lose it |
//! | a port gets another host address or name, or another service publishes it | lose it |
//! | the service returns to one of them, or it is no longer live | that one is forgotten |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Compat, Destination, Id, PortConfig, Protocol, PublishMode, Service, ServiceSpec, SpecVersion,
    Task,
};

use crate::query::live::retention::RECORD_BYTES_MAX;
use crate::query::tenancy::policy::allows_port;
use crate::query::updates::replaces_tasks;
use crate::state::routes::merge::route_ports;
use crate::state::{Change, Connectivity, IngressPort, Object, RetainedConnectivity, View};

/// Adds the records that the services in `changes` need, each before its service.
pub(crate) fn note(view: &View, changes: &mut Vec<Change>) {
    for index in (0..changes.len()).rev() {
        let Change::Update(Object::Service(next)) = &changes[index] else { continue };
        let Some(stored) = view.service(next.id).filter(|it| it.spec != next.spec) else {
            continue;
        };
        let known = entries(view, next.id);
        let (old, new) = (Connectivity::stated(view, stored), Connectivity::stated(view, next));
        let mut all = known.to_vec();
        if !is_release(&stored.spec, &next.spec) {
            all.iter_mut().for_each(|entry| entry.edit(&old, &new));
        } else if old != new {
            let mut versions = live_numbers(view, stored);
            versions.retain(|number| known.iter().all(|it| !it.versions.contains(number)));
            all.push(Connectivity { versions, ..old });
        }
        // Otherwise a release that drops the port later would reopen it on its earlier address.
        for entry in &mut all {
            entry.ports.retain(|it| {
                new.port(it.protocol, it.published)
                    .is_none_or(|now| (&now.name, now.host_ip) == (&it.name, it.host_ip))
            });
        }
        retain_versions(&mut all, &|number| {
            view.spec(next.id, SpecVersion(*number)).is_some_and(|it| is_release(it, &next.spec))
        });
        while serde_json::to_vec(&all).is_ok_and(|json| json.len() > RECORD_BYTES_MAX) {
            all.pop();
        }
        if all != known {
            let change = put(view, next, all);
            changes.splice(index..index, change);
        }
    }
}

/// The record that gives `version`, which becomes live, the settings of the spec in `then`.
pub(crate) fn revive(view: &View, then: &Service, version: SpecVersion) -> Option<Change> {
    let mut all = entries(view, then.id).to_vec();
    retain_versions(&mut all, &|number| *number != version.0);
    all.insert(
        0,
        Connectivity { versions: [version.0].into(), ..Connectivity::stated(view, then) },
    );
    put(view, then, all)
}

/// Prunes the records of these services.
pub(crate) fn reconcile(view: &View, services: &BTreeSet<Id<Service>>) -> Vec<Change> {
    let mut changes = Vec::new();
    for id in view.services_with::<RetainedConnectivity>().filter(|id| services.contains(id)) {
        let removal = view.remove_record::<RetainedConnectivity>(&id.to_string());
        let Some(service) = view.service(id) else {
            changes.extend(removal);
            continue;
        };
        let (mut all, numbers) = (entries(view, id).to_vec(), live_numbers(view, service));
        retain_versions(&mut all, &|number| numbers.contains(number));
        for entry in &mut all {
            entry
                .ports
                .retain(|it| view.publishers(it.protocol, it.published).all(|by| by.1 == id));
        }
        let removal = removal.filter(|_| all.is_empty());
        // Only a write checks the version, so one precedes the removal.
        if removal.is_some() || all != entries(view, id) {
            changes.extend(put(view, service, all));
            changes.extend(removal);
        }
    }
    changes
}

/// The ports that are open only for earlier versions. They give way to published ports, to routes
/// and to the tenant's policy.
pub(crate) fn dropped_ports(view: &View, service: &Service) -> Vec<PortConfig> {
    let all = entries(view, service.id);
    if all.is_empty() || view.compat() == Compat::Swarm {
        return Vec::new();
    }
    let mut open = BTreeMap::new();
    for port in all.iter().flat_map(|entry| &entry.ports) {
        let IngressPort { protocol, published, target, name, host_ip } = port.clone();
        if view.publishers(protocol, published).next().is_none()
            && allows_port(view, service, published)
            && !is_held_by_other(view, service.id, protocol, published)
        {
            let mode = PublishMode::Ingress;
            let port = PortConfig { name, protocol, target, published, mode, host_ip };
            open.entry((protocol, published)).or_insert(port);
        }
    }
    if view.routed_services().next().is_some() || !view.swarm_settings().web_ui.host.is_empty() {
        for (number, _) in route_ports(view) {
            open.remove(&(Protocol::Tcp, number));
        }
    }
    open.into_values().collect()
}

/// Whether an earlier version of any service but `own` has this port.
pub(crate) fn is_held_by_other(
    view: &View,
    own: Id<Service>,
    protocol: Protocol,
    number: u16,
) -> bool {
    let mut others = view
        .services_with::<RetainedConnectivity>()
        .filter(|id| *id != own)
        .flat_map(|id| entries(view, id));
    others.any(|entry| entry.port(protocol, number).is_some())
}

/// Whether `port`, which is one of the [`dropped_ports`], belongs to the version of `task`.
pub(crate) fn keeps_port(view: &View, task: &Task, port: &PortConfig) -> bool {
    Connectivity::of(view, task).is_some_and(|it| it.ports.contains(&IngressPort::new(port)))
}

impl Connectivity {
    /// The settings of a task, unless it follows its service's spec.
    pub(crate) fn of<'a>(view: &'a View, task: &Task) -> Option<&'a Self> {
        entries(view, task.service).iter().find(|it| it.versions.contains(&task.spec_version.0))
    }

    pub(crate) fn egress(&self) -> Option<Vec<Destination>> {
        Some(self.egress.as_ref()?.iter().filter_map(|text| text.parse().ok()).collect())
    }

    /// The same as the value of the option.
    pub(crate) fn egress_label(&self) -> Option<String> {
        self.egress.as_ref().map(|list| list.join(","))
    }

    /// The settings of a service's spec. Its endpoint may still be that of the spec before.
    fn stated(view: &View, service: &Service) -> Self {
        let (settings, stated) = (view.service_settings(service), &service.spec.endpoint.ports);
        let egress =
            settings.options.egress.as_ref().map(|to| to.iter().map(ToString::to_string).collect());
        let dynamic = Vec::from_iter(stated.iter().filter(|it| it.published == 0).cloned());
        let given = service.endpoint.ports.iter();
        let chosen =
            given.filter(|it| dynamic.contains(&PortConfig { published: 0, ..(*it).clone() }));
        let ports = stated.iter().chain(chosen);
        let ports = ports.filter(|it| it.mode == PublishMode::Ingress && it.published != 0);
        let ports = ports.map(IngressPort::new).collect();
        Self { versions: BTreeSet::new(), egress, ports }
    }

    fn port(&self, protocol: Protocol, published: u16) -> Option<&IngressPort> {
        let first =
            IngressPort { protocol, published, target: 0, name: String::new(), host_ip: None };
        let found = self.ports.range(first..).next();
        found.filter(|it| (it.protocol, it.published) == (protocol, published))
    }

    /// Repeats an edit of the service's spec.
    fn edit(&mut self, old: &Self, new: &Self) {
        for gone in old.ports.difference(&new.ports) {
            self.ports.retain(|it| (it.protocol, it.published) != (gone.protocol, gone.published));
        }
        match (&old.egress, &new.egress) {
            (None, None) => {}
            (Some(before), Some(after)) if before.iter().all(|to| after.contains(to)) => {
                let Some(own) = &mut self.egress else { return };
                let mut added = after.clone();
                added.retain(|to| !before.contains(to) && !own.contains(to));
                own.extend(added);
            }
            _ => self.egress.clone_from(&new.egress),
        }
    }
}

fn entries(view: &View, service: Id<Service>) -> &[Connectivity] {
    // Most swarms have no record, and then need not format the key.
    let any = view.all::<RetainedConnectivity>().next();
    let record = any.and_then(|_| view.get::<RetainedConnectivity>(&service.to_string()));
    record.map(|it| it.entries.as_slice()).unwrap_or_default()
}

fn put(view: &View, service: &Service, entries: Vec<Connectivity>) -> Option<Change> {
    let record = RetainedConnectivity { entries };
    Some(view.put_record(&service.id.to_string(), &service.meta.stack, &record))
}

fn retain_versions(all: &mut Vec<Connectivity>, stays: &dyn Fn(&u64) -> bool) {
    all.retain_mut(|entry| {
        entry.versions.retain(stays);
        !entry.versions.is_empty()
    });
}

/// Includes the current version, which may get a task until the write that replaces it commits.
fn live_numbers(view: &View, service: &Service) -> BTreeSet<u64> {
    super::serving_versions(view, service)
        .into_iter()
        .chain([service.spec_version])
        .map(|it| it.0)
        .collect()
}

fn is_release(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    replaces_tasks(&ServiceSpec { endpoint: new.endpoint.clone(), ..old.clone() }, new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_feature_level_7_opens_whole() {
        let stored = include_str!("../../../../../tests/golden/level-7.retained-connectivity.json");
        let record: RetainedConnectivity = serde_json::from_str(stored).unwrap();
        assert_eq!(record.entries[0].egress(), Some(vec!["db.example:5432".parse().unwrap()]));
        assert_eq!(serde_json::to_string(&record).unwrap(), stored.trim_end());
    }
}
