//! The part of the store that belongs to one stack.

use std::sync::Arc;

use skep_api::Meta;

use super::{SharedSpec, Tables, View};
use crate::admit::INGRESS_NETWORK;
use crate::change::Key;

impl View {
    /// What people see who are let at one stack alone: its own objects, and what all share. Whatever is
    /// asked of this view, the answer holds nothing of other stacks, for it is not there.
    pub fn of_stack(&self, stack: &str) -> Self {
        let all = self.tables();
        let mut part = Tables {
            version: all.version,
            time: all.time,
            level: all.level,
            clusters: all.clusters.clone(),
            authorities: all.authorities.clone(),
            nodes: all.nodes.clone(),
            index: all.index.of_nodes(),
            ..Tables::default()
        };
        let is_own = |meta: &Meta| self.is_in_scope(stack, &meta.stack);
        for network in all.networks.iter() {
            if is_own(&network.meta) || network.spec.name == INGRESS_NETWORK {
                part.networks.put(Arc::clone(network));
            }
        }
        let sees_all = self.tenant_of_stack(stack).is_none();
        for image in all.images.iter().filter(|image| sees_all || is_own(&image.meta)) {
            part.images.put(Arc::clone(image));
        }
        for secret in all.secrets.iter().filter(|secret| is_own(&secret.meta)) {
            part.secrets.put(Arc::clone(secret));
        }
        for config in all.configs.iter().filter(|config| is_own(&config.meta)) {
            part.configs.put(Arc::clone(config));
        }
        let settings = super::records::settings_id();
        for record in all.records.iter().filter(|r| is_own(&r.meta) || r.id == settings) {
            part.records.put(Arc::clone(record));
            part.index_tenant(record.id);
        }
        for service in self.services().filter(|service| is_own(&service.meta)) {
            part.put_service(service.clone());
            for task in self.tasks_of(service.id) {
                let key = (task.service, task.spec_version);
                if let Some(spec) = self.spec_of(task).filter(|_| part.specs.get(&key).is_none()) {
                    part.specs.insert(key, SharedSpec { spec: Arc::clone(spec), users: 0 });
                }
                let added = part.add_task(task.clone());
                debug_assert!(added.is_ok(), "a task that is stored can be stored");
            }
        }
        Self::new(Arc::new(part))
    }

    /// The id of the record that holds the swarm's settings.
    pub(crate) fn settings_id() -> skep_api::Id<skep_api::Config> {
        super::records::settings_id()
    }

    /// Whether a credential for the stack `scope` covers `stack`. A tenant's covers all its stacks.
    pub fn is_in_scope(&self, scope: &str, stack: &str) -> bool {
        scope == stack || self.tenant_of_stack(scope).is_some_and(|of| of.stacks.contains(stack))
    }

    /// The stack that an object belongs to, empty if it is none's; of a task, its service's. None if the
    /// object is not there.
    pub fn stack_of(&self, key: Key) -> Option<&str> {
        self.facts(key).map(|(stack, _)| stack)
    }

    /// What users call an object; empty if it is not there, or its id is all.
    pub(crate) fn name_of(&self, key: Key) -> &str {
        self.facts(key).map_or("", |(_, name)| name)
    }

    /// An object's stack and name.
    fn facts(&self, key: Key) -> Option<(&str, &str)> {
        let all = self.tables();
        let (meta, name) = match key {
            Key::Cluster(_) | Key::Authority(_) | Key::Deed(_) => return None,
            Key::Node(id) => self.node(id).map(|o| (&o.meta, o.description.hostname.as_str()))?,
            Key::Service(id) => self.service(id).map(|o| (&o.meta, o.spec.name.as_str()))?,
            Key::Task(id) => (&self.service(self.task(id)?.service)?.meta, ""),
            Key::Network(id) => self.network(id).map(|o| (&o.meta, o.spec.name.as_str()))?,
            Key::Secret(id) => self.secret(id).map(|o| (&o.meta, o.spec.name.as_str()))?,
            Key::Config(id) => {
                let config = all.configs.get(id).or_else(|| all.records.get(id))?;
                (&config.meta, config.spec.name.as_str())
            }
            Key::Image(id) => all.images.get(id).map(|o| (&o.meta, o.name.as_str()))?,
            Key::Access(id) => all.accesses.get(id).map(|o| (&o.meta, o.spec.name.as_str()))?,
        };
        Some((&meta.stack, name))
    }

    /// The stacks that own something, or that somebody is let at; some several times.
    pub(crate) fn stacks(&self) -> impl Iterator<Item = &str> {
        let all = self.tables();
        let accesses = self.accesses().filter_map(|access| access.spec.stack.as_deref());
        let services = all.services.iter().map(|o| o.meta.stack.as_str());
        let networks = all.networks.iter().map(|o| o.meta.stack.as_str());
        let secrets = all.secrets.iter().map(|o| o.meta.stack.as_str());
        let configs = all.configs.iter().map(|o| o.meta.stack.as_str());
        let tenants = self.tenants().flat_map(|tenant| &tenant.stacks).map(String::as_str);
        accesses.chain(tenants).chain(services).chain(networks).chain(secrets).chain(configs)
    }
}
