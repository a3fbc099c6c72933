//! Versions of secrets and configs.
//!
//! Secrets and configs are immutable. New content creates a successor, named `NAME-v2` and so on.
//! Services then refer to it, and old unreferenced versions are removed. A stack deploy does this when
//! the content in its file has changed, where Swarm refuses the whole deploy. For manual rotation, see
//! [`crate::write::admit::admit_rotate_secret`].
//!
//! Versions are numbered, not named after their content: the digest of a short secret would reveal it
//! to any user who may list secrets.
//!
//! | situation, for a name in a stack's file | outcome |
//! |---|---|
//! | there is no object of that name | it is created under that name |
//! | a rotation has replaced the content of a secret | the current version stays: see [`super::replaced_content`] |
//! | one of the stack's versions has the same content | services refer to the newest such version |
//! | none does | the next version is created |
//! | the stack does not own the object | the content must match, because the stack may not replace it |
//! | the file has no content for it | see [`super::current_version`] |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    ComponentSpec, Meta, OrderBy, STACK_LABEL, ServiceOptions, ServiceSpec, TEMPLATE_DRIVER_LABEL,
    Time, VERSION_OF_LABEL,
};

use crate::query::live::live_versions;
use crate::state::{Key, View};

/// A current or former version of a secret or config.
#[derive(Debug, Clone)]
pub(crate) struct Version {
    pub(crate) key: Key,
    pub(crate) name: String,
    /// Whether it has the requested content.
    pub(crate) same: bool,
    template_driver: Option<String>,
    made: (Time, u128),
}

/// The object that services use for a name in a stack's file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// An existing object.
    Keep(String),
    /// An object that must be created.
    Make(String),
}

/// The versions of a stack's secret, newest first. The stack "" selects secrets outside any stack.
pub(crate) fn secrets(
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

/// The versions of a config, like [`secrets`].
pub(crate) fn configs(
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

/// Equal bytes count as different content if only one of two objects is a template.
pub(crate) fn compare_templating(versions: &mut [Version], labels: &BTreeMap<String, String>) {
    for version in versions {
        version.same &= version.template_driver.as_ref() == labels.get(TEMPLATE_DRIVER_LABEL);
    }
}

fn newest_first(versions: impl Iterator<Item = Version>) -> Vec<Version> {
    let mut versions: Vec<Version> = versions.collect();
    versions.order_by_key(|version| std::cmp::Reverse(version.made));
    versions
}

/// The identity that all versions share: their stack and the name of the first version. The label alone
/// is not enough: a user who may create secrets in one stack could label them with another stack's
/// secret, and receive its successors.
pub(crate) fn line<'a>(
    meta: &'a Meta,
    name: &'a str,
    labels: &'a BTreeMap<String, String>,
) -> (&'a str, &'a str) {
    let label = |key: &str| labels.get(key).map(String::as_str);
    let stack = match meta.stack.as_str() {
        // The object may be from before managers recorded ownership.
        "" => label(STACK_LABEL).unwrap_or_default(),
        stack => stack,
    };
    (stack, label(VERSION_OF_LABEL).unwrap_or(name))
}

/// Chooses the version that services use. `versions` is ordered newest first.
pub(crate) fn choose(base: &str, versions: &[Version], is_taken: impl Fn(&str) -> bool) -> Choice {
    match versions.iter().find(|version| version.same) {
        Some(version) => Choice::Keep(version.name.clone()),
        None if versions.is_empty() => Choice::Make(base.to_owned()),
        None => Choice::Make(next(base, versions, is_taken)),
    }
}

/// The name of the next version.
pub(crate) fn next(base: &str, versions: &[Version], is_taken: impl Fn(&str) -> bool) -> String {
    let number = |version: &Version| {
        let text = version.name.strip_prefix(base)?.strip_prefix("-v")?;
        text.parse::<u64>().ok()
    };
    let mut last = versions.iter().filter_map(number).max().unwrap_or(1);
    // Swarm users may have created versions by hand. There are fewer names than numbers, so this ends.
    loop {
        last = last.wrapping_add(1);
        let name = format!("{base}-v{last}");
        if !is_taken(&name) {
            return name;
        }
    }
}

/// The labels of a version.
pub(crate) fn label(labels: &mut BTreeMap<String, String>, name: &str, base: &str) {
    if name != base {
        labels.insert(VERSION_OF_LABEL.to_owned(), base.to_owned());
    }
}

/// How many former versions to keep besides those in use: the highest setting among the services.
pub(crate) fn kept<'a>(services: impl Iterator<Item = &'a ServiceSpec>) -> usize {
    let valid = services.filter(|spec| ServiceOptions::check(&spec.labels).is_ok());
    let most = valid.map(|spec| spec.options().keep_versions).max();
    most.unwrap_or(ServiceOptions::KEEP_VERSIONS_DEFAULT)
}

/// Whether two secrets, or two configs, are versions of each other.
pub(crate) fn are_versions(view: &View, one: Key, other: Key) -> bool {
    let line_of = |key| match key {
        Key::Secret(id) => view.secret(id).map(|o| line(&o.meta, &o.spec.name, &o.spec.labels)),
        Key::Config(id) => view.config(id).map(|o| line(&o.meta, &o.spec.name, &o.spec.labels)),
        _ => None,
    };
    line_of(one).is_some_and(|line| line_of(other) == Some(line))
}

/// The versions to remove. Keeps the one in use, the `kept` newest others, and any that a live
/// version of a service refers to. The configs of revisions stay too, unless `kept` was lowered.
pub(crate) fn surplus(
    view: &View,
    versions: &[Version],
    in_use: &str,
    kept: usize,
) -> Vec<Version> {
    let former: Vec<&Version> = versions.iter().filter(|v| v.name != in_use).skip(kept).collect();
    if former.is_empty() {
        return Vec::new();
    }
    let specs = view.services().flat_map(|service| {
        // The record of an update that this request begins is not written yet, and the version that
        // it replaces may have no task.
        let begins = service.update_status.is_none() && service.meta.version == view.version();
        let live = live_versions(view, service).into_iter().map(|version| version.spec);
        live.chain(service.previous.as_ref().filter(|_| begins))
    });
    let mut used = BTreeSet::from_iter(specs.flat_map(|spec| references(&spec.task.component)));
    if kept >= ServiceOptions::KEEP_VERSIONS_DEFAULT {
        used.extend(view.revision_specs().flat_map(|(_, spec)| references(&spec.task.component)));
    }
    former.into_iter().filter(|version| !used.contains(&version.key)).cloned().collect()
}

/// All secrets and configs that a component refers to.
pub(crate) fn references(component: &ComponentSpec) -> impl Iterator<Item = Key> {
    let secrets = component.secrets.iter().map(|reference| Key::Secret(reference.id));
    secrets.chain(component.configs.iter().map(|reference| Key::Config(reference.id)))
}
