//! Keeps room for the stores that services name, which have no record until their first use.

use std::collections::BTreeSet;

use skep_api::{Quota, Result, STORES_MAX, StoreSpec};

use super::StoreName;
use super::per_node::name_of;
use crate::query::stores::uses_stores;
use crate::state::{View, refused};

impl StoreName {
    /// Refuses a new store that only the entry `*` allows, if a named one would then no longer fit.
    pub(super) fn check_room_for_named(&self, view: &View) -> Result<()> {
        let mut taken = named(view);
        if self.label == StoreSpec::DEFAULT || taken.contains(&self.shared()) {
            return Ok(());
        }
        taken.extend(Self::counted(view));
        let rule = "the stores that services name count before their first use";
        if taken.iter().filter(|it| it.owner == self.owner).count() >= STORES_MAX {
            let message = format!("{} already has {STORES_MAX} stores; {rule}", self.owner);
            return Err(refused(message).hint("remove one with `skep store rm`"));
        }
        let Some(tenant) = view.tenant_of_stack(self.stack()) else { return Ok(()) };
        taken
            .retain(|it| view.tenant_of_stack(it.stack()).is_some_and(|of| of.name == tenant.name));
        let used = taken.len() as u64;
        match tenant.quotas.limit(Quota::Stores) {
            Some(limit) if used >= limit => {
                let mut error = Quota::Stores.exceeded(&tenant.name, used, used + 1, limit);
                error.message = format!("{}; {rule}", error.message);
                Err(error)
            }
            _ => Ok(()),
        }
    }
}

/// The stores that services list, and `default` of each service that uses stores.
fn named(view: &View) -> BTreeSet<StoreName> {
    let mut names = BTreeSet::new();
    for service in view.services() {
        let settings = view.service_settings(service);
        let stores = &settings.options.stores;
        if uses_stores(service) || !stores.is_empty() {
            let listed = stores.keys().map(String::as_str).filter(|it| *it != StoreSpec::ANY);
            let labels = listed.chain([StoreSpec::DEFAULT]);
            names.extend(labels.map(|label| name_of(service, &settings, label)));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use skep_api::{StoreRecord, Tenant};

    use super::*;
    use crate::tests::{Cluster, cluster};

    fn first_use(swarm: &mut Cluster, label: &str) -> Result<()> {
        let (view, name) = (swarm.view(), StoreName::parse(&format!("shop/{label}"))?);
        name.admit_first_use(&view)?;
        let record = StoreRecord { id: swarm.ids.next(), home: view.find_node("n1")?.id.into() };
        swarm.apply(vec![name.admit_put(&view, record, None)?]);
        Ok(())
    }

    #[test]
    fn stores_opened_through_a_star_leave_room_for_the_named_ones() {
        for (is_tenant, limit) in [(true, 4), (false, STORES_MAX)] {
            let mut swarm = cluster("node n1");
            swarm.run(
                r#"svc shop_a label=com.docker.stack.namespace:shop label=skep.stores:{"*":{},"cache":{}}"#,
            );
            if is_tenant {
                let tenant = Tenant::new("1".to_owned(), "shop");
                swarm.apply(vec![swarm.view().put_record("shop", "shop", &tenant)]);
            }
            for number in 2..limit {
                first_use(&mut swarm, &format!("s{number}")).unwrap();
            }
            let message = first_use(&mut swarm, "more").unwrap_err().message;
            assert!(message.ends_with("count before their first use"), "{message}");
            first_use(&mut swarm, "default").unwrap();
            first_use(&mut swarm, "cache").unwrap();
        }
    }
}
