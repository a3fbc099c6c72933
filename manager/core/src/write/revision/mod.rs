//! The revisions of a stack: what was shipped, when and by whom.
//!
//! A revision is the set of a stack's [specs](content), and its ID is a hash of them. The history
//! has one record for each time that the stack got another revision. Revisions share the
//! records of their specs.
//!
//! | event | the history |
//! |---|---|
//! | a user's write changes the content | gains an entry in the same request |
//! | the host [resets](reset) the stack to its starter | gains an entry, even with the same content |
//! | a service rolls back by itself, or a request is cut short | shows the result, which the next write stores |
//! | the stack is older than feature level 8 | is [derived](migrate) from its services, until the next write stores it |
//! | it has more entries than the swarm's limit | loses the oldest, except as many that [worked](outcome), the last that has each live version, and [saves](saves) |
//! | a new entry displaces one that worked | keeps that as a spare, until the new one is rolled out |
//! | ... and adds a service, which no update monitors | keeps that until the next entry judges the new one |
//! | the stack's last service is removed | is removed, except that entry, the starter and the saves of a tenant that remains |
//! | a tenant gives up the stack | is removed |

mod built;
mod choice;
mod content;
mod difference;
mod migrate;
mod outcome;
mod pin_to;
mod reset;
mod rollback;
mod saves;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{CollectMap, Provenance, RevisionOrigin, STACK_LABEL, Service, ServiceSpec, Time};

pub use self::built::{admit_build, keep_own_build};
pub use self::choice::Choice;
pub use self::difference::{Difference, changed_values};
pub use self::migrate::Pruned;
pub(crate) use self::outcome::clean_up;
pub(crate) use self::outcome::is_rolled_out;
pub use self::pin_to::stack_on;
pub use self::reset::reset_effects;
pub use self::saves::{Version, retention_rule};
use crate::query::live::live_versions;
use crate::query::live::retention::applied;
use crate::query::updates::has_rolled_back;
pub use crate::state::StackRevision;
use crate::state::{
    Change, ENTRY_BYTES_MAX, Key, Object, RevisionSpec, StackRestore, UndoneDeploy, View,
};

/// The hexadecimal digits of a revision's ID.
const ID_DIGITS: usize = 12;
/// A record must fit into a Raft entry. No rollback can return to a larger spec.
const RECORD_BYTES_MAX: usize = ENTRY_BYTES_MAX / 3 * 2;

/// The revisions of one stack.
#[derive(Debug)]
pub struct History<'a> {
    pub(super) view: &'a View,
    pub(super) stack: &'a str,
    /// By sequence number.
    entries: BTreeMap<u64, StackRevision>,
    /// The specs that were read from services, by digest, each with its service's owner.
    specs: BTreeMap<String, (RevisionSpec, String)>,
}

impl<'a> History<'a> {
    /// The history of `stack`. `pruned` is called only if none is stored.
    pub fn of(view: &'a View, stack: &'a str, pruned: &dyn Fn(&str) -> Pruned) -> Self {
        let mut history = Self::stored(view, stack);
        if history.entries.is_empty() {
            migrate::derive(&mut history, &pruned(stack));
        }
        let last = members(view, stack).max_by_key(|service| migrate::changed_at(service));
        if let Some(last) = last
            && let Some(entry) = history.push_current(view, migrate::changed_at(last))
        {
            entry.is_automatic_rollback = has_rolled_back(last);
            history.note_failed_saves(has_rolled_back);
            history.note_cut_rollback();
        }
        history.note_automatic_rollbacks();
        history
    }

    fn stored(view: &'a View, stack: &'a str) -> Self {
        let entries = stored(view, stack).map(|(number, it)| (number, it.clone())).collect_map();
        Self { view, stack, entries, specs: BTreeMap::new() }
    }

    /// The entries, newest first. The first is the stack as it is.
    pub fn entries(&self) -> impl Iterator<Item = &StackRevision> {
        self.entries.values().rev()
    }

    /// The spec that a service has in `revision`, without secrets' versions and without a login.
    pub fn spec(&self, revision: &StackRevision, service: &str) -> Option<&ServiceSpec> {
        Some(&self.content(revision.services.get(service)?)?.spec)
    }

    fn content(&self, digest: &str) -> Option<&RevisionSpec> {
        self.specs.get(digest).map(|it| &it.0).or_else(|| self.view.get(&self.key(digest)))
    }

    fn key(&self, name: impl std::fmt::Display) -> String {
        format!("{}/{name}", self.stack)
    }

    fn push_current(&mut self, view: &View, at: Time) -> Option<&mut StackRevision> {
        let specs = members(view, self.stack).map(|service| (service, &*service.spec));
        self.push(view, specs.collect(), at)
    }

    /// Appends an entry, unless the newest has that content.
    pub(super) fn push(
        &mut self,
        view: &View,
        specs: Vec<(&Service, &ServiceSpec)>,
        at: Time,
    ) -> Option<&mut StackRevision> {
        let mut services = BTreeMap::new();
        for (service, spec) in specs {
            let content = RevisionSpec::new(view, spec);
            // A spec keeps the digest that 0.5.0 gave it, which included its replica count.
            let digest = content.digest();
            let known = self.entries().filter_map(|it| it.services.get(&spec.name)).find(|key| {
                **key == digest || self.content(key).is_some_and(|it| it.is_same(&content))
            });
            let digest = known.cloned().unwrap_or(digest);
            services.insert(spec.name.clone(), digest.clone());
            self.specs.insert(digest, (content, service.meta.stack.clone()));
        }
        let is_new = self.entries().next().is_none_or(|last| last.services != services);
        is_new.then(|| self.append(services, at))
    }

    fn append(&mut self, services: BTreeMap<String, String>, at: Time) -> &mut StackRevision {
        let number = self.entries.last_key_value().map_or(0, |(number, _)| number + 1);
        let id = content::hash(&services)[..ID_DIGITS].to_owned();
        let (author, provenance, is_automatic_rollback, has_failed) = Default::default();
        let entry = StackRevision {
            id,
            services,
            at,
            author,
            provenance,
            is_automatic_rollback,
            has_failed,
            setback: None,
            is_spare: false,
            left_by: None,
        };
        self.entries.entry(number).or_insert(entry)
    }

    /// Drops the entries that are not kept in the state `after`.
    fn trim(&mut self, after: &View) {
        let limit = after.swarm_settings().revisions_kept();
        if members(after, self.stack).next().is_none() {
            let is_work = |entry: &StackRevision| entry.is_starter() || entry.save().is_some();
            let stays =
                self.entries.values().any(is_work) && after.tenant_of_stack(self.stack).is_some();
            let newest = self.entries.keys().next_back().copied();
            self.entries.retain(|number, it| stays && (is_work(it) || Some(*number) == newest));
        }
        let working = self.working();
        let [needed, kept] = [limit, limit + 1].map(|count| {
            let newest = self.entries.keys().rev().take(limit);
            self.kept(after, newest.chain(working.iter().take(count)).copied().collect())
        });
        let is_monitored = !self.adds_service();
        self.entries.retain(|number, entry| {
            entry.is_spare = is_monitored && !needed.contains(number);
            kept.contains(number)
        });
    }

    /// Applies the rules for saves and live versions to the numbers in `kept`.
    fn kept(&self, after: &View, mut kept: BTreeSet<u64>) -> BTreeSet<u64> {
        self.keep_saves(after, &mut kept);
        for service in members(after, self.stack) {
            for version in live_versions(after, service).into_iter().skip(1) {
                let entries = self.entries.iter().map(|(number, it)| (*number, it));
                kept.extend(last_with(after, self.stack, entries, version.spec).map(|it| it.0));
            }
        }
        kept
    }

    /// The changes that store this history. No cut between them leaves an entry without its specs.
    fn changes(&self) -> Vec<Change> {
        let Self { view, stack, .. } = *self;
        let used = self.entries.values().flat_map(|it| it.services.values()).map(String::as_str);
        let (used, mut changes) = (BTreeSet::from_iter(used), Vec::new());
        for (digest, (content, owner)) in &self.specs {
            let key = self.key(digest);
            if used.contains(digest.as_str()) && view.get(&key) != Some(content) {
                changes.push(view.put_record(&key, owner, content));
            }
        }
        for (number, entry) in &self.entries {
            if view.get(&self.key(number)) != Some(entry) {
                changes.push(view.put_record(&self.key(number), stack, entry));
            }
        }
        changes.retain(|it| record_of(it).is_some_and(|it| it.spec.data.len() <= RECORD_BYTES_MAX));
        for (number, _) in stored(view, stack).filter(|it| !self.entries.contains_key(&it.0)) {
            changes.extend(view.remove_record::<StackRevision>(&self.key(number)));
        }
        for (key, _) in view.all::<RevisionSpec>() {
            if name_in(key, stack).is_some_and(|digest| !used.contains(digest)) {
                changes.extend(view.remove_record::<RevisionSpec>(key));
            }
        }
        changes
    }
}

/// The records to write after `changes`, a request of `author`, for each stack that they change.
pub fn record(
    view: &View,
    changes: &[Change],
    (author, provenance, now): (&str, &Provenance, Time),
    pruned: &dyn Fn(&str) -> Pruned,
) -> Vec<Change> {
    let written = changes.iter().flat_map(|change| match change {
        Change::Create(Object::Service(it)) | Change::Update(Object::Service(it)) => {
            [Some(it), view.service(it.id)]
        }
        Change::Remove(Key::Service(id)) => [view.service(*id), None],
        _ => [None; 2],
    });
    let stacks = written.flatten().filter_map(|service| service.spec.labels.get(STACK_LABEL));
    let stacks = BTreeSet::from_iter(stacks);
    if stacks.is_empty() {
        return Vec::new();
    }
    let (after, mut records) = (applied(view, changes), Vec::new());
    let is_undo = changes.iter().any(|change| {
        matches!(change, Change::Create(it) | Change::Update(it) if it.is_record::<UndoneDeploy>())
    });
    for stack in stacks {
        let mut history = History::of(view, stack, pruned);
        let is_new = history.push_current(&after, now).is_some();
        let is_reset = provenance.origin == Some(RevisionOrigin::Reset);
        if is_reset && !is_new {
            history.repeat_newest(now);
        }
        if let Some(entry) = history.entries.values_mut().next_back().filter(|_| is_new || is_reset)
        {
            (entry.author, entry.provenance) = (author.to_owned(), provenance.clone());
            if view.get::<StackRestore>(stack).is_some() {
                "Restore from a backup".clone_into(&mut entry.provenance.message);
            }
            history.note_failed_saves(|service| saves::is_unstarted(view, service));
            history.judge_replaced(is_undo);
            // Only now, so that a write which changes nothing takes no revision away.
            history.trim(&after);
        }
        records.extend(history.changes());
    }
    records
}

/// The changes that remove the stored history of `stack`.
pub(crate) fn forget(view: &View, stack: &str) -> Vec<Change> {
    History { view, stack, entries: BTreeMap::new(), specs: BTreeMap::new() }.changes()
}

/// Whether `change` writes a part of a history. Two such requests for one stack would conflict.
pub fn is_recording(change: &Change) -> bool {
    matches!(change, Change::Create(it) | Change::Update(it)
        if it.is_record::<StackRevision>() || it.is_record::<RevisionSpec>())
}

impl View {
    /// The ID of the newest stored revision in which `service` has `spec`.
    pub fn revision_of(&self, service: &Service, spec: &ServiceSpec) -> Option<&str> {
        let stack = service.spec.labels.get(STACK_LABEL)?;
        let (_, newest) = last_with(self, stack, stored(self, stack), spec)?;
        Some(&newest.id)
    }

    /// Their images.
    pub(crate) fn revision_images(&self) -> impl Iterator<Item = (skep_api::Digest, &String)> {
        self.revision_specs().filter_map(|(stack, spec)| {
            Some((crate::pinned_digest(&spec.task.component.image)?, stack))
        })
    }
}

/// Identifies `spec` also after a rollback has restored it.
pub(crate) fn spec_digest(view: &View, spec: &ServiceSpec) -> String {
    RevisionSpec::new(view, spec).digest()
}

/// The services of a stack, without its running commands.
pub(crate) fn members<'a>(view: &'a View, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    view.stack_services(stack).filter(|service| !crate::is_command_job(&service.spec))
}

fn stored<'a>(view: &'a View, stack: &str) -> impl Iterator<Item = (u64, &'a StackRevision)> {
    let all = view.all::<StackRevision>();
    all.filter_map(move |(key, entry)| Some((name_in(key, stack)?.parse().ok()?, entry)))
}

/// The last of `entries` that has `spec`, or else that has it with other sources of its secrets: a
/// device that keeps an earlier release gets the service's current ones.
fn last_with<'a>(
    view: &View,
    stack: &str,
    entries: impl Iterator<Item = (u64, &'a StackRevision)>,
    spec: &ServiceSpec,
) -> Option<(u64, &'a StackRevision)> {
    let content = RevisionSpec::new(view, spec);
    let exact = content.digest();
    let matching = entries.filter_map(|(number, entry)| {
        let digest = entry.services.get(&spec.name)?;
        let stored = view.get::<RevisionSpec>(&format!("{stack}/{digest}"));
        let is_exact = *digest == exact || stored.is_some_and(|it| it.is_same(&content));
        (is_exact || stored.is_some_and(|it| it.is_same(&content.with_secrets_of(it))))
            .then_some((is_exact, number, entry))
    });
    matching.max_by_key(|it| (it.0, it.1)).map(|(_, number, entry)| (number, entry))
}

/// The last part of a key of `stack`, whose own name may have a slash.
fn name_in<'a>(key: &'a str, stack: &str) -> Option<&'a str> {
    key.strip_prefix(stack)?.strip_prefix('/').filter(|name| !name.contains('/'))
}

fn record_of(change: &Change) -> Option<&skep_api::Config> {
    match change {
        Change::Create(Object::Config(it)) | Change::Update(Object::Config(it)) => Some(it),
        _ => None,
    }
}
