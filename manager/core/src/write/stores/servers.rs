//! Stores whose keys are in Redis. Each task follows its own service's `url`, so services that
//! disagree about it have different data under one name.

use std::collections::BTreeSet;

use skep_api::{Danger, Service, StoreSpec};

use super::opens;
use super::per_node::{name_of, written_services};
use crate::query::stores::uses_key_values;
use crate::state::labels::RunOf;
use crate::state::{Change, View, warnings};
use crate::write::admit::dangers::version_of;

/// The stores that `changes` split between services, or whose keys they leave behind.
pub(crate) fn store_server_dangers(view: &View, changes: &[Change]) -> Vec<Danger> {
    let written = written_services(changes);
    if written.is_empty() {
        return Vec::new();
    }
    let is_written = |service: &Service| written.contains_key(&service.id);
    let unchanged = view.services().filter(|service| !is_written(service));
    let after = Vec::from_iter(unchanged.chain(written.values().flatten().copied()));
    let mut dangers = splits(view, &after, &is_written);
    if !dangers.is_empty() {
        let earlier = splits(view, &Vec::from_iter(view.services()), &is_written);
        dangers.retain(|it| !earlier.contains(it));
    }
    for next in written.values().flatten() {
        dangers
            .extend(view.service(next.id).into_iter().flat_map(|it| hidden_keys(view, it, next)));
    }
    dangers
}

/// Each store about which a written service disagrees with another that may use it.
fn splits(
    view: &View,
    services: &[&Service],
    is_written: &dyn Fn(&Service) -> bool,
) -> Vec<Danger> {
    // A command keeps the settings that its service had when it started.
    let all = services.iter().copied().filter(|service| RunOf::of(&service.spec).is_none());
    let all = Vec::from_iter(all.map(|service| (service, view.service_settings(service))));
    let mut dangers = Vec::new();
    for (one, own) in &all {
        for (label, store) in own.options.stores.iter().filter(|it| it.1.redis.is_some()) {
            let name = name_of(one, own, label);
            for (other, settings) in all.iter().filter(|it| is_written(one) || is_written(it.0)) {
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
                let split = (here != there)
                    .then(|| warnings::split_store(&name, here, first, there, second));
                dangers.extend(split.filter(|it| !dangers.contains(it)));
            }
        }
    }
    dangers
}

/// The stores that move between Redis and the built-in store. A new address of the server is no
/// danger, because a failover needs one.
fn hidden_keys(view: &View, stored: &Service, next: &Service) -> Vec<Danger> {
    let [old, new] = [stored, next].map(|it| view.service_settings(it));
    let labels = BTreeSet::from_iter(old.options.stores.keys().chain(new.options.stores.keys()));
    let used = labels.into_iter().filter(|it| opens(&old, it) && opens(&new, it));
    let hidden = used.filter(|_| uses_key_values(stored)).filter_map(|label| {
        let [before, after] = [&old, &new].map(|it| it.options.stores.get(label));
        let [was_remote, is_remote] =
            [before, after].map(|it| it.is_some_and(|it| it.redis.is_some()));
        let name = name_of(stored, &old, label);
        (was_remote != is_remote && (was_remote || name.find(view).is_ok()))
            .then(|| warnings::hidden_keys(name, place(before), &next.spec.name, place(after)))
    });
    hidden.map(|it| it.at(version_of(stored))).collect()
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
        store_server_dangers(&view, &changes).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_store_name_that_means_different_data_in_a_stack_is_a_danger() {
        let (keys, sql) = ("wasi:keyvalue/store@0.2.0-draft", "fermyon:spin/sqlite@2.0.0");
        for (stores, place) in [
            (r#"{"default":{}}"#, "in the built-in store"),
            (r#"{"default":{"url":"redis://db/1"}}"#, "in Redis at db:6379/1"),
            (r#"{"default":{"url":"redis://other"}}"#, "in Redis at other:6379/0"),
        ] {
            let places = format!("in Redis at db:6379/0 for shop_a and {place} for shop_b");
            let expected = format!("store shop/default is not shared: its keys are {places}");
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
