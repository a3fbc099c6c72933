//! Stores whose keys are in Redis. Each task follows its own service's `url`, so services that
//! disagree about it have different data under one name.
//!
//! | another service of the owner | result |
//! |---|---|
//! | lists the store with another host, port or database, or without a `url` | a deploy is refused |
//! | the same, after a write that can change only one service at a time | a warning |
//! | imports a key-value interface, and may open the store without listing it | a warning, because it may never do so |

use std::collections::BTreeSet;

use skep_api::{Error, Result, Service, StoreSpec};

use super::opens;
use super::per_node::{name_of, written_services};
use crate::query::stores::uses_key_values;
use crate::state::labels::RunOf;
use crate::state::{Change, View};

const FIX: &str = "list the store with the same `url` in both, or give one store another name";

/// Applies the module's table to the services in `changes`, and returns the warnings.
pub(crate) fn admit_store_servers(
    view: &View,
    changes: &[Change],
    is_deploy: bool,
) -> Result<Vec<String>> {
    let written = written_services(changes);
    if written.is_empty() {
        return Ok(Vec::new());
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
                let message = format!(
                    "store {name} must have the same data in all services, but its keys are {here} \
                     for {first} and {there} for {second}"
                );
                if is_deploy && listed.is_some() {
                    return Err(Error::invalid(message).hint(FIX));
                }
                warnings.insert(format!("{message}; {FIX}"));
            }
        }
    }
    Ok(Vec::from_iter(warnings))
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
    fn admit(stack: &str, stores: &str, import: &str, is_deploy: bool) -> Result<Vec<String>> {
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
        admit_store_servers(&view, &changes, is_deploy)
    }

    #[test]
    fn one_store_name_cannot_mean_different_data_in_a_stack() {
        let (keys, sql) = ("wasi:keyvalue/store@0.2.0-draft", "fermyon:spin/sqlite@2.0.0");
        for (stores, place) in [
            (r#"{"default":{}}"#, "in the built-in store"),
            (r#"{"default":{"url":"redis://db/1"}}"#, "in Redis at db:6379/1"),
            (r#"{"default":{"url":"redis://other"}}"#, "in Redis at other:6379/0"),
        ] {
            let message = admit("shop", stores, keys, true).unwrap_err().message;
            let end = format!("in Redis at db:6379/0 for shop_a and {place} for shop_b");
            assert!(
                message.starts_with("store shop/default") && message.ends_with(&end),
                "{message}"
            );
            assert_eq!(admit("shop", stores, keys, false).unwrap(), [format!("{message}; {FIX}")]);
        }
        for (stack, stores, import, warnings) in [
            ("shop", r#"{"default":{"url":"rediss://ann@db:6379/0"}}"#, keys, 0),
            ("blog", r#"{"default":{}}"#, keys, 0),
            ("shop", r#"{"cache":{}}"#, sql, 0),
            ("shop", r#"{"cache":{}}"#, keys, 1),
        ] {
            assert_eq!(admit(stack, stores, import, true).unwrap().len(), warnings, "{stores}");
        }
    }
}
