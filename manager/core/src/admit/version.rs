//! Versions of secrets and configs.
//!
//! Objects never change. One that is to have another content gets a successor, named `NAME-v2` and so on,
//! services refer to that one, and old versions that nothing refers to are forgotten. A stack does so whose
//! file has other content than before, where Swarm refuses the whole deploy; by hand it is
//! [`super::admit_rotate_secret`].
//!
//! Versions are numbered, not named after what they hold: the digest of a short secret would give it
//! away to whoever may list secrets.
//!
//! | situation, for a name in a stack's file | what becomes of it |
//! |---|---|
//! | there is no object of that name | it is made under that name |
//! | a version of the stack's holds the same | services refer to that one, the newest of several |
//! | none does | the next version is made |
//! | the object is not the stack's | it must hold the same: it is not the stack's to replace |
//! | the file has no content for it | see [`super::current_version`] |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    ComponentSpec, Meta, STACK_LABEL, Service, ServiceOptions, ServiceSpec, TEMPLATE_DRIVER_LABEL,
    Time,
};

use crate::change::Key;
use crate::store::View;

/// The label of a version: the name of the first one.
const VERSION_OF_LABEL: &str = "skep.version_of";

/// An object that is or was what a name stands for.
#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) key: Key,
    pub(super) name: String,
    /// Whether it holds what is wanted.
    pub(super) same: bool,
    template_driver: Option<String>,
    made: (Time, u128),
}

/// What services refer to by a name in a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// This object, which is there.
    Keep(String),
    /// One that is to be made.
    Make(String),
}

/// The versions of a stack's secret, the newest first; of one that is no stack's for the stack "".
pub(super) fn secrets(
    view: &View,
    stack: &str,
    base: &str,
    same: impl Fn(&[u8]) -> bool,
) -> Vec<Version> {
    let all = view.secrets();
    let own = all.filter(|o| line(&o.meta, &o.spec.name, &o.spec.labels) == (stack, base));
    newest_first(own.map(|o| Version {
        key: Key::Secret(o.id),
        name: o.spec.name.clone(),
        same: same(o.spec.data.expose()),
        template_driver: o.spec.labels.get(TEMPLATE_DRIVER_LABEL).cloned(),
        made: (o.meta.created_at, o.id.as_u128()),
    }))
}

/// The versions of a config, as [`secrets`] has them.
pub(super) fn configs(
    view: &View,
    stack: &str,
    base: &str,
    same: impl Fn(&[u8]) -> bool,
) -> Vec<Version> {
    let all = view.configs();
    let own = all.filter(|o| line(&o.meta, &o.spec.name, &o.spec.labels) == (stack, base));
    newest_first(own.map(|o| Version {
        key: Key::Config(o.id),
        name: o.spec.name.clone(),
        same: same(&o.spec.data),
        template_driver: o.spec.labels.get(TEMPLATE_DRIVER_LABEL).cloned(),
        made: (o.meta.created_at, o.id.as_u128()),
    }))
}

/// The same bytes are other content if only one of two objects is a template.
pub(super) fn compare_templating(versions: &mut [Version], labels: &BTreeMap<String, String>) {
    for version in versions {
        version.same &= version.template_driver.as_ref() == labels.get(TEMPLATE_DRIVER_LABEL);
    }
}

fn newest_first(versions: impl Iterator<Item = Version>) -> Vec<Version> {
    let mut versions: Vec<Version> = versions.collect();
    versions.sort_by_key(|version| std::cmp::Reverse(version.made));
    versions
}

/// What all versions have in common: the stack that they belong to, and the name of the first one. The label
/// alone would not do: whoever may make secrets in one stack could name those of others in it, and be given
/// their successors.
pub(super) fn line<'a>(
    meta: &'a Meta,
    name: &'a str,
    labels: &'a BTreeMap<String, String>,
) -> (&'a str, &'a str) {
    let label = |key: &str| labels.get(key).map(String::as_str);
    let stack = match meta.stack.as_str() {
        // It may be from before managers wrote down whose objects are.
        "" => label(STACK_LABEL).unwrap_or_default(),
        stack => stack,
    };
    (stack, label(VERSION_OF_LABEL).unwrap_or(name))
}

/// What services refer to, of versions with the newest first.
pub(super) fn choose(base: &str, versions: &[Version], is_taken: impl Fn(&str) -> bool) -> Choice {
    match versions.iter().find(|version| version.same) {
        Some(version) => Choice::Keep(version.name.clone()),
        None if versions.is_empty() => Choice::Make(base.to_owned()),
        None => Choice::Make(next(base, versions, is_taken)),
    }
}

/// The name of the next version.
pub(super) fn next(base: &str, versions: &[Version], is_taken: impl Fn(&str) -> bool) -> String {
    let number = |version: &Version| {
        let text = version.name.strip_prefix(base)?.strip_prefix("-v")?;
        text.parse::<u64>().ok()
    };
    let mut last = versions.iter().filter_map(number).max().unwrap_or(1);
    // People who know Swarm have made versions by hand. There are fewer of them than numbers.
    loop {
        last = last.wrapping_add(1);
        let name = format!("{base}-v{last}");
        if !is_taken(&name) {
            return name;
        }
    }
}

/// The labels of a version.
pub(super) fn label(labels: &mut BTreeMap<String, String>, name: &str, base: &str) {
    if name != base {
        labels.insert(VERSION_OF_LABEL.to_owned(), base.to_owned());
    }
}

/// How many former versions are kept besides those that are in use: the most that one of the services
/// asks for.
pub(super) fn kept<'a>(services: impl Iterator<Item = &'a ServiceSpec>) -> usize {
    let wanted = services.map(|spec| ServiceOptions::parse(&spec.labels).unwrap_or_default());
    let most = wanted.map(|options| options.keep_versions).max();
    most.unwrap_or(ServiceOptions::KEEP_VERSIONS_DEFAULT)
}

/// The versions to forget: not the one in use, not the newest others, none that a service refers to, or a
/// task of these `users` that is still wanted: in an update such tasks are of an older spec.
pub(super) fn surplus<'a>(
    view: &View,
    users: impl Iterator<Item = &'a Service>,
    versions: &[Version],
    in_use: &str,
    kept: usize,
) -> Vec<Version> {
    let former: Vec<&Version> = versions.iter().filter(|v| v.name != in_use).skip(kept).collect();
    if former.is_empty() {
        return Vec::new();
    }
    let tasks = users.flat_map(|service| view.tasks_of(service.id));
    let old = tasks.filter(|task| task.is_wanted()).filter_map(|task| view.spec_of(task));
    let specs = view.services().map(|service| &service.spec).chain(old);
    let used: BTreeSet<Key> = specs.flat_map(|spec| references(&spec.task.component)).collect();
    former.into_iter().filter(|version| !used.contains(&version.key)).cloned().collect()
}

/// All secrets and configs that a component refers to.
pub(super) fn references(component: &ComponentSpec) -> impl Iterator<Item = Key> {
    let secrets = component.secrets.iter().map(|reference| Key::Secret(reference.id));
    secrets.chain(component.configs.iter().map(|reference| Key::Config(reference.id)))
}
