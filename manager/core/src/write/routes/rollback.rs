//! A password, an address list or maintenance that a user sets during an update is not part of the
//! release, so the spec to which the update returns gets it too.

use serde_json::{Value, json};
use skep_api::{RouteSpec, Service, ServiceSpec};

use crate::query::live::retention;
use crate::query::rollout::previous_spec;
use crate::query::updates::replaces_tasks;
use crate::state::View;
use crate::state::routes::merge::{RouteTable, key};

/// `target` with those edits, if it has the tasks of the service's previous version.
pub(crate) fn with_edits(view: &View, service: &Service, target: &ServiceSpec) -> ServiceSpec {
    let mut spec = target.clone();
    let Some(kept) = previous_spec(view, service).filter(|it| !replaces_tasks(it, target)) else {
        return spec;
    };
    let kept = kept.options().routes.clone();
    let kept = RouteTable::new(&kept);
    let (written, current) = (entries(target), entries(&service.spec));
    let (mut edited, mut switched) = (written.clone(), Vec::new());
    for route in retention::of_previous(view, service) {
        let Some(old) = kept.find(key(&route)) else { continue };
        let is_it = |entry: &&(RouteSpec, Value)| key(&entry.0) == key(&route);
        let mut set = protections(&route, Some(old));
        if !set.is_empty() && !edited.iter().any(|it| is_it(&it)) {
            // A later update may have dropped the route that the edit added.
            let above = || written.iter().find(|it| key(&it.0) == key(old));
            let entry = current.iter().find(is_it).map(|it| it.1.clone());
            let entry = entry.or_else(|| Some(narrowed(above()?.1.clone(), &route)));
            edited.extend(entry.map(|entry| (route.clone(), entry)));
            set = protections(&route, None);
        }
        if let Some((_, entry)) = edited.iter_mut().find(|it| key(&it.0) == key(&route)) {
            set.into_iter().for_each(|(name, value)| entry[name] = value);
        }
        if route.maintenance != old.maintenance {
            switched.push(route);
        }
    }
    if let Some(label) = spec.labels.get_mut(RouteSpec::LABEL) {
        if edited != written {
            *label = Value::from_iter(edited.into_iter().map(|(_, entry)| entry)).to_string();
        }
        if let Some(text) = RouteSpec::label_with_maintenance(label, &switched) {
            *label = text;
        }
    }
    spec
}

/// The password and the address list of `route` by their keys, unless `old` has the same.
fn protections(route: &RouteSpec, old: Option<&RouteSpec>) -> Vec<(&'static str, Value)> {
    let auth = route
        .basic_auth
        .as_ref()
        .filter(|_| old.is_none_or(|old| old.basic_auth != route.basic_auth));
    let list = route
        .allow_from
        .as_ref()
        .filter(|_| old.is_none_or(|old| old.allow_from != route.allow_from));
    let auth = auth.map(|it| ("basic_auth", json!(it)));
    auth.into_iter().chain(list.map(|it| ("allow_from", json!(it)))).collect()
}

/// The entry of a route, for the part of it that `part` matches.
fn narrowed(mut entry: Value, part: &RouteSpec) -> Value {
    if let Some(keys) = entry.as_object_mut() {
        keys.retain(|key, _| !["path", "redirect_from", "strip_prefix"].contains(&key.as_str()));
        keys.insert("host".to_owned(), part.host.as_str().into());
        keys.extend(
            (!part.path.is_empty()).then(|| ("path".to_owned(), part.path.as_str().into())),
        );
        keys.extend(part.strip_prefix.then(|| ("strip_prefix".to_owned(), true.into())));
    }
    entry
}

/// Each entry of the label, parsed and in its long form.
fn entries(spec: &ServiceSpec) -> Vec<(RouteSpec, Value)> {
    let written = RouteSpec::written(&spec.labels);
    let long = written.into_iter().map(|it| if it.is_object() { it } else { json!({"host": it}) });
    spec.options().routes.clone().into_iter().zip(long).collect()
}
