//! The dependents of many volumes, with one pass over the services and revisions.

use std::collections::BTreeMap;

use skep_api::{Id, MountKind, Node, Service, ServiceSpec};

use super::Resource;
use crate::state::{RevisionSpec, View};

/// The key of the sources with a template, which can name any volume.
const ANY: &str = "";

/// The users of specs, by the sources of those specs' volumes.
struct BySource<'a, T>(BTreeMap<&'a str, Vec<T>>);

impl<'a, T: Copy> BySource<'a, T> {
    fn add(&mut self, spec: &'a ServiceSpec, user: T) {
        for mount in &spec.task.component.mounts {
            if let MountKind::Volume { source: Some(source), .. } = &mount.kind {
                let key = if source.contains("{{") { ANY } else { source.as_str() };
                self.0.entry(key).or_default().push(user);
            }
        }
    }

    /// A user is repeated for each of its specs.
    fn of(&self, keys: &[&str]) -> Vec<T> {
        keys.iter().filter_map(|key| self.0.get(*key)).flatten().copied().collect()
    }
}

impl View {
    /// Those of the volumes `names` on `node` that have a dependent.
    pub fn volumes_with_dependents(&self, node: Id<Node>, mut names: Vec<String>) -> Vec<String> {
        let mut services = BySource::<&Service>(BTreeMap::new());
        for service in self.services() {
            for spec in self.specs_of(service.id).chain([&service.spec]).chain(&service.previous) {
                services.add(spec, service);
            }
        }
        let mut specs = BySource::<(&str, &RevisionSpec)>(BTreeMap::new());
        for (key, stored) in self.all::<RevisionSpec>() {
            specs.add(&stored.spec, (key, stored));
        }
        names.retain(|name| {
            let name = name.as_str();
            let keys =
                Vec::from_iter([name, ANY].into_iter().chain(self.set_aside_from(name, node)));
            let volume = Resource::Volume { name, node: Some(node) };
            let (services, specs) = (services.of(&keys), specs.of(&keys));
            !self.needs_among(volume, services, specs).dependents.is_empty()
        });
        names
    }
}
