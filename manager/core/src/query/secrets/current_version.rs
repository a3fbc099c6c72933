//! The version of a secret or config that a service gets when it names one after a rotation.
//!
//! | a new reference names | the service gets |
//! |---|---|
//! | the original name, even if that object was removed | the newest version |
//! | the same, for an object of a compose file | the newest version that its stack uses, because a deploy can return to earlier content |
//! | a later version, such as `NAME-v2` | that version |
//! | anything, with `--compat swarm` | that object |

use skep_api::{Compat, ComponentSpec, Id, Note, STACK_LABEL, Service};

use super::version::{self, Version};
use crate::state::{Key, View, warnings};

/// Points the references of `component` at current versions, except those that `is_fixed` selects
/// by their key and name.
pub(crate) fn follow(
    view: &View,
    component: &mut ComponentSpec,
    is_fixed: impl Fn(Key, &str) -> bool,
) {
    if view.compat() == Compat::Swarm {
        return;
    }
    let successor = |key: Key, name: &str| {
        if is_fixed(key, name) {
            return None;
        }
        let Versions { base, current, .. } = versions(view, key, name)?;
        (base == name).then_some((current.key, current.name))
    };
    for reference in &mut component.secrets {
        if let Some((Key::Secret(id), name)) = successor(Key::Secret(reference.id), &reference.name)
        {
            reference.id = id;
            reference.name = name;
        }
    }
    for reference in &mut component.configs {
        if let Some((Key::Config(id), name)) = successor(Key::Config(reference.id), &reference.name)
        {
            reference.id = id;
            reference.name = name;
        }
    }
}

/// Warns about each secret or config of a service that a rotation has replaced.
pub fn rotation_warnings(view: &View, service: Id<Service>) -> Vec<Note> {
    let Some(service) = view.service(service) else { return Vec::new() };
    let warning = |key: Key| {
        let name = view.name_of(key);
        let versions = versions(view, key, name)?;
        // A stack's own file decides its content. Any other service should learn of a rollback.
        let is_own = service.spec.labels.get(STACK_LABEL) == Some(&versions.stack);
        let newer = if is_own { versions.current } else { versions.newest };
        (newer.key != key).then(|| warnings::rotated(key.parts().0, name, &newer.name))
    };
    version::references(&service.spec.task.component).filter_map(warning).collect()
}

/// The name of the newest version, if `name` is the original name of an object that was removed.
/// `kind` has the ID zero.
pub(crate) fn newest_name(view: &View, kind: Key, name: &str) -> Option<String> {
    versions(view, kind, name).map(|versions| versions.newest.name)
}

/// The version that the original name of a secret means.
pub(crate) fn of_secret(view: &View, name: &str) -> Option<Id<skep_api::Secret>> {
    let current = versions(view, Key::Secret(Id::from_u128(0)), name)?.current;
    view.secret_named(&current.name).map(|secret| secret.id)
}

/// The newest of `versions` that a service of `stack` uses.
pub(crate) fn deployed<'a>(
    view: &View,
    stack: &str,
    versions: &'a [Version],
) -> Option<&'a Version> {
    versions.iter().find(|candidate| {
        let mut services = view.stack_services(stack);
        services.any(|of| version::references(&of.spec.task.component).any(|k| k == candidate.key))
    })
}

/// The versions of one secret or config.
struct Versions {
    stack: String,
    /// The original name.
    base: String,
    current: Version,
    newest: Version,
}

/// The versions of what a reference names. Its ID may be zero.
fn versions(view: &View, key: Key, name: &str) -> Option<Versions> {
    let objects: Vec<_> = match key {
        Key::Secret(_) => (view.secrets().filter(|o| o.spec.name.starts_with(name)))
            .map(|o| (Key::Secret(o.id), &o.meta, &o.spec.name, &o.spec.labels))
            .collect(),
        _ => (view.configs().filter(|o| o.spec.name.starts_with(name)))
            .map(|o| (Key::Config(o.id), &o.meta, &o.spec.name, &o.spec.labels))
            .collect(),
    };
    // Any stack can write the label of a version, but only the owner of a prefix can write the name.
    let later = objects.iter().filter(|(_, meta, own, labels)| {
        let number = own[name.len()..].strip_prefix("-v");
        number.is_some_and(|number| number.parse::<u64>().is_ok())
            && version::line(meta, own, labels).1 == name
    });
    let named = objects.iter().find(|(_, _, own, _)| *own == name);
    let (found, meta, own, labels) = named.or_else(|| later.min_by_key(|of| of.1.created_at))?;
    let has_id = ![Key::Secret(Id::from_u128(0)), Key::Config(Id::from_u128(0))].contains(&key);
    if has_id && *found != key {
        return None;
    }
    let (stack, base) = version::line(meta, own, labels);
    let versions = match key {
        Key::Secret(_) => version::secrets(view, stack, base, |_| false),
        _ => version::configs(view, stack, base, |_| false),
    };
    let deployed = labels.get(STACK_LABEL).and_then(|_| deployed(view, stack, &versions));
    let newest = versions.first()?;
    Some(Versions {
        stack: stack.to_owned(),
        base: base.to_owned(),
        current: deployed.unwrap_or(newest).clone(),
        newest: newest.clone(),
    })
}
