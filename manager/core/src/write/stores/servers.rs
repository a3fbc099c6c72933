//! Stores whose keys are in Redis. Each task follows its own service's `url`, so services that
//! disagree about it have different data under one name.
//!
//! That is a warning and no refusal: each service gets what its spec says, a backup with such specs
//! must restore, and `service update` changes one service at a time.

use std::collections::BTreeSet;

use skep_api::{Service, StoreSpec};

use super::opens;
use super::per_node::{name_of, written_services};
use crate::query::stores::uses_key_values;
use crate::state::labels::RunOf;
use crate::state::{Change, View};

const FIX: &str = "list the store with the same `url` in both, or give one store another name";

/// Names each store about which a service in `changes` disagrees with another that may use it.
pub(crate) fn store_server_warnings(view: &View, changes: &[Change]) -> Vec<String> {
    let written = written_services(changes);
    if written.is_empty() {
        return Vec::new();
    }
    let is_written = |service: &Service| written.contains_key(&service.id);
    let unchanged = view.services().filter(|service| !is_written(service));
    let after = unchanged.chain(written.values().flatten().copied());
    // A command keeps the settings that its service had when it started.
    let after = after.filter(|service| RunOf::of(&service.spec).is_none());
    let after = Vec::from_iter(after.map(|service| (service, view.service_settings(service))));
    let mut warnings = BTreeSet::new();
    for (one, own) in &after {
        for (label, store) in own.options.stores.iter().filter(|it| it.1.redis.is_some()) {
            let name = name_of(one, own, label);
            for (other, settings) in after.iter().filter(|it| is_written(one) || is_written(it.0)) {
                let listed = settings.options.stores.get(label);
                let may_use =
                    listed.is_some() || (opens(settings, label) && uses_key_values(other));
                if !may_use || name_of(other, settings, label) != name {
                    continue;
                }
                let mut both =
                    [(&one.spec.name, place(Some(store))), (&other.spec.name, place(listed))];
                both.sort();
                let [(first, here), (second, there)] = both;
                if here == there {
                    continue;
                }
                warnings.insert(format!(
                    "store {name} is not shared: its keys are {here} for {first} and {there} for \
                     {second}; {FIX}"
                ));
            }
        }
    }
    Vec::from_iter(warnings)
}

/// Where the keys are. The user, the password and TLS do not change that.
fn place(store: Option<&StoreSpec>) -> String {
    match store.and_then(|store| store.redis.as_ref()) {
        Some(at) => format!("in Redis at {}:{}/{}", at.host, at.port, at.database),
        None => "in the built-in store".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{Workload, WorkloadKind};

    use super::*;
    use crate::tests::{cluster, service_spec};
    use crate::{Object, admit_create_service};

    /// Adds a service that imports `import` beside `shop_a`, whose `default` is in Redis.
    fn admit(stack: &str, stores: &str, import: &str) -> Vec<String> {
        let mut swarm = cluster(
            r#"svc shop_a label=com.docker.stack.namespace:shop label=skep.stores:{"default":{"url":"redis://db"}}"#,
        );
        let owner = format!("label=com.docker.stack.namespace:{stack}");
        let stores = format!("label=skep.stores:{stores}");
        let spec = service_spec(&format!("{stack}_b"), &[owner.as_str(), stores.as_str()]);
        let view = swarm.view();
        let mut changes = admit_create_service(&view, spec, &mut swarm.ids).unwrap().changes;
        for change in &mut changes {
            if let Change::Create(Object::Service(service)) = change {
                service.workload = Some(Workload {
                    kind: WorkloadKind::Http,
                    wasi: "wasip2".to_owned(),
                    capabilities: [import.to_owned()].into(),
                    content: Default::default(),
                    needs: Vec::new(),
                });
            }
        }
        store_server_warnings(&view, &changes)
    }

    #[test]
    fn a_store_name_that_means_different_data_in_a_stack_is_reported() {
        let (keys, sql) = ("wasi:keyvalue/store@0.2.0-draft", "fermyon:spin/sqlite@2.0.0");
        for (stores, place) in [
            (r#"{"default":{}}"#, "in the built-in store"),
            (r#"{"default":{"url":"redis://db/1"}}"#, "in Redis at db:6379/1"),
            (r#"{"default":{"url":"redis://other"}}"#, "in Redis at other:6379/0"),
        ] {
            let places = format!("in Redis at db:6379/0 for shop_a and {place} for shop_b");
            let expected =
                format!("store shop/default is not shared: its keys are {places}; {FIX}");
            assert_eq!(admit("shop", stores, keys), [expected]);
        }
        for (stack, stores, import, warnings) in [
            ("shop", r#"{"default":{"url":"rediss://ann@db:6379/0"}}"#, keys, 0),
            ("blog", r#"{"default":{}}"#, keys, 0),
            ("shop", r#"{"cache":{}}"#, sql, 0),
            ("shop", r#"{"cache":{}}"#, keys, 1),
        ] {
            assert_eq!(admit(stack, stores, import).len(), warnings, "{stores}");
        }
    }
}
