//! Another content for a secret or a config, by hand.
//!
//! The next version takes the place of all others in every service that uses one, of whatever stack; where the
//! file is in a task, and who may read it, stays. It is one request: no service is left with the old content
//! because another one was refused.
//!
//! | situation | what becomes of it |
//! |---|---|
//! | the newest version holds the same | services that use an older one get it |
//! | it holds something else | the next version is made, and services that use any other get it |
//! | more former versions are there than services keep | the oldest go that nothing uses, but for the first: its name is what people and files say |

use std::sync::Arc;

use skep_api::{
    ComponentSpec, ConfigSpec, Error, Id, IdGen, Result, SecretBytes, SecretSpec, Service,
    ServiceSpec,
};

use super::action::{Action, Actions, Verb};
use super::current_version::newest_name;
use super::version::{self, Version};
use super::{Admitted, admit_create_config, admit_create_secret, service};
use crate::change::{Change, Key};
use crate::store::View;

/// The version that services are to have, and what makes it if it is not there yet.
struct Next {
    key: Key,
    name: String,
    changes: Vec<Change>,
}

/// Admits another content of a secret, which may be named by any of its versions: what to propose, in this
/// order, and what to tell.
pub fn admit_rotate_secret(
    view: &View,
    name: &str,
    data: SecretBytes,
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let old = view.find_secret(name).or_else(|missing| {
        let newest = newest_name(view, Key::Secret(Id::from_u128(0)), name).ok_or(missing)?;
        view.find_secret(&newest)
    })?;
    let (stack, base) = version::line(&old.meta, &old.spec.name, &old.spec.labels);
    let versions = version::secrets(view, stack, base, |held| held == data.expose());
    let next = match versions.first().filter(|newest| newest.same) {
        Some(newest) => Next::there(newest),
        None => {
            let name = version::next(base, &versions, |name| view.secret_named(name).is_some());
            let mut labels = old.spec.labels.clone();
            version::label(&mut labels, &name, base);
            let spec = SecretSpec { name: name.clone(), labels, data };
            let Admitted { id, changes } = admit_create_secret(view, spec, ids)?;
            Next::made(Key::Secret(id), name, changes, &old.meta.stack)
        }
    };
    take_over(view, base, &versions, next)
}

/// Admits another content of a config, as [`admit_rotate_secret`] does.
pub fn admit_rotate_config(
    view: &View,
    name: &str,
    data: Arc<Vec<u8>>,
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let old = view.find_config(name).or_else(|missing| {
        let newest = newest_name(view, Key::Config(Id::from_u128(0)), name).ok_or(missing)?;
        view.find_config(&newest)
    })?;
    let (stack, base) = version::line(&old.meta, &old.spec.name, &old.spec.labels);
    let versions = version::configs(view, stack, base, |held| held == data.as_slice());
    let next = match versions.first().filter(|newest| newest.same) {
        Some(newest) => Next::there(newest),
        None => {
            let name = version::next(base, &versions, |name| view.config_named(name).is_some());
            let mut labels = old.spec.labels.clone();
            version::label(&mut labels, &name, base);
            let spec = ConfigSpec { name: name.clone(), labels, data };
            let Admitted { id, changes } = admit_create_config(view, spec, ids)?;
            Next::made(Key::Config(id), name, changes, &old.meta.stack)
        }
    };
    take_over(view, base, &versions, next)
}

impl Next {
    fn there(version: &Version) -> Self {
        Self { key: version.key, name: version.name.clone(), changes: Vec::new() }
    }

    /// A new one belongs to whom the old one does.
    fn made(key: Key, name: String, mut changes: Vec<Change>, stack: &str) -> Self {
        for change in &mut changes {
            if let Change::Create(object) = change {
                stack.clone_into(&mut object.meta_mut().stack);
            }
        }
        Self { key, name, changes }
    }
}

/// Puts one version in the place of the others, and forgets those that are too many.
fn take_over(
    view: &View,
    base: &str,
    versions: &[Version],
    next: Next,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let Next { key, name, changes } = next;
    let mut acts = Actions::new(view);
    if !changes.is_empty() {
        acts.write(Verb::Create, key, &name, changes);
    }
    let is_version = |key: Key| versions.iter().any(|version| version.key == key);
    let uses =
        |service: &&Service| version::references(&service.spec.task.component).any(is_version);
    let mut users: Vec<&Service> = view.services().filter(uses).collect();
    users.sort_by_key(|service| &service.spec.name);
    for service in &users {
        let mut spec = ServiceSpec::clone(&service.spec);
        refer(&mut spec.task.component, is_version, key, &name);
        if spec == *service.spec {
            continue;
        }
        let called = &service.spec.name;
        let changes = service::draft_update(&acts.view(), service, spec).map_err(|error| {
            Error { message: format!("service {called}: {}", error.message), ..error }
        })?;
        acts.write(Verb::Update, Key::Service(service.id), called, changes);
    }
    let kept = version::kept(users.iter().map(|service| &*service.spec));
    let former = versions.iter().filter(|version| version.name != base).cloned();
    let former: Vec<Version> = former.collect();
    let after = acts.view();
    let surplus = version::surplus(&after, users.into_iter(), &former, &name, kept);
    drop(after);
    for Version { key, name, .. } in surplus {
        acts.write(Verb::Remove, key, &name, vec![Change::Remove(key)]);
    }
    Ok(acts.finish())
}

/// Has a component refer to one version where it refers to others.
fn refer(component: &mut ComponentSpec, is_version: impl Fn(Key) -> bool, to: Key, name: &str) {
    match to {
        Key::Secret(id) => {
            let all = component.secrets.iter_mut();
            for reference in all.filter(|reference| is_version(Key::Secret(reference.id))) {
                reference.id = id;
                name.clone_into(&mut reference.name);
            }
        }
        Key::Config(id) => {
            let all = component.configs.iter_mut();
            for reference in all.filter(|reference| is_version(Key::Config(reference.id))) {
                reference.id = id;
                name.clone_into(&mut reference.name);
            }
        }
        _ => {}
    }
}
