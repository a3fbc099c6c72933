//! The decoded tenant records, indexed by stack.

use std::sync::Arc;

use skep_api::{Config, Id, Record, Service, Tenant};

use super::map::Map;
use super::{Tables, View};

/// An index of the records table.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tenants {
    by_record: Map<Id<Config>, Arc<Tenant>>,
    by_stack: Map<String, Arc<Tenant>>,
}

impl View {
    /// All tenants, by name.
    pub fn tenants(&self) -> impl Iterator<Item = &Tenant> + Clone {
        let all = self.tables().tenants.by_stack.iter();
        all.filter(|(stack, tenant)| **stack == tenant.name).map(|(_, tenant)| &**tenant)
    }

    /// The tenant with this name.
    pub fn tenant(&self, name: &str) -> Option<&Tenant> {
        self.tenant_of_stack(name).filter(|tenant| tenant.name == name)
    }

    /// The tenant that owns `stack`.
    pub fn tenant_of_stack(&self, stack: &str) -> Option<&Tenant> {
        self.tables().tenants.by_stack.get(stack).map(|tenant| &**tenant)
    }

    /// The tenant that owns `service`.
    pub fn tenant_of_service(&self, service: Id<Service>) -> Option<&Tenant> {
        self.tenant_of_stack(&self.service(service)?.meta.stack)
    }
}

impl Tables {
    /// Updates the index after the config or record `id` was written or removed.
    pub(super) fn index_tenant(&mut self, id: Id<Config>) {
        let Tenants { by_record, by_stack } = &mut self.tenants;
        if let Some(old) = by_record.remove(&id) {
            for stack in &old.stacks {
                if by_stack.get(stack).is_some_and(|owner| owner.name == old.name) {
                    by_stack.remove(stack);
                }
            }
        }
        if let Some(record) = self.records.get(id)
            && record.spec.name.split('/').next() == Some(Tenant::KIND)
            && let Ok(tenant) = serde_json::from_slice::<Tenant>(&record.spec.data)
        {
            let tenant = Arc::new(tenant);
            for stack in &tenant.stacks {
                by_stack.insert(stack.clone(), Arc::clone(&tenant));
            }
            by_record.insert(id, tenant);
        }
    }
}
