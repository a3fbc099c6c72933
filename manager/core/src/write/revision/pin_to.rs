//! `node pin --to`: a rollback of a stack's global services on one node.
//!
//! The rollback of those services is drafted and checked, but not written. Its specs go into
//! [pins](crate::query::targets::pin) instead. One that is not live becomes an earlier version of its
//! service, with its own routes, ports and egress list.

use std::collections::BTreeSet;

use skep_api::{Error, IdGen, Mode, Node, Result, STACK_LABEL, Service, Slot, SpecVersion};

use super::{History, members};
use crate::query::live::retention::{self, applied};
use crate::query::live::{connectivity, serving_versions};
use crate::query::moves::hostname;
use crate::query::nodes::has_target;
use crate::query::owned_slot::last_established;
use crate::query::targets::migration;
use crate::query::{constraint, depends_on, devices};
use crate::state::{
    KeptWorkload, Pin, PinnedSpec, ServiceTriggers, Setback, StackRevision, View, name_some,
    refused, warnings,
};
use crate::write::admit::stack_rollback::{Step, admit_steps};
use crate::{Change, PinOutcome};

/// The only stack that has global services for `node`.
pub fn stack_on<'a>(view: &'a View, node: &Node) -> Result<&'a str> {
    let here = view.global_services().filter(|it| has_target(view, it, node));
    let mut stacks = BTreeSet::from_iter(here.filter_map(|it| it.spec.labels.get(STACK_LABEL)));
    let (host, count) = (hostname(view, node.id), stacks.len());
    stacks.pop_first().map(String::as_str).filter(|_| count == 1).ok_or_else(|| {
        Error::invalid(format!("node {host} has global services of {count} stacks"))
            .hint(format!("name the stack: `skep node pin {host} STACK --to REVISION`"))
    })
}

impl History<'_> {
    /// The rollback of the services that a pin of `node` would hold at `revision`.
    pub fn draft_pin(
        &self,
        revision: &StackRevision,
        node: &Node,
        ids: &mut IdGen,
    ) -> Result<Vec<Change>> {
        let (view, stack) = (self.view, self.stack);
        let services = self.pinnable(revision, node).into_iter();
        let specs = Vec::from_iter(services.filter_map(|service| {
            let content = self.content(revision.services.get(&service.spec.name)?)?;
            (!content.is_of(view, service)).then(|| content.restored(view, stack, Some(service)))
        }));
        Ok(admit_steps(view, stack, &Vec::from_iter(specs.iter().map(Step::Return)), ids)?.0)
    }

    /// Admits the pins. `draft` is from [`Self::draft_pin`], with what managers know of its images.
    pub fn admit_pin(
        &self,
        revision: &StackRevision,
        node: &Node,
        draft: &[Change],
    ) -> Result<PinOutcome> {
        let (view, host, shown) = (self.view, &node.description.hostname, self.describe(revision));
        let (drafted, mut outcome) = (applied(view, draft), PinOutcome::default());
        for service in self.pinnable(revision, node) {
            self.check_migration(revision, service, node)?;
            let then = drafted.service(service.id).unwrap_or(service);
            check_node(view, then, node)?;
            outcome.changes.extend(pin(view, service, then, node)?);
            outcome.services.push(service.spec.name.clone());
        }
        if outcome.services.is_empty() {
            return Err(refused(format!("{shown} has no global service that node {host} may run"))
                .hint("a service must still exist, and have had `mode: global` in that revision"));
        }
        let triggers = draft.iter().filter(|change| {
            matches!(change, Change::Create(it) | Change::Update(it) if it.is_record::<ServiceTriggers>())
        });
        outcome.changes.extend(triggers.cloned());
        let changed = revision.changed_since(self.entries().next()).into_iter();
        let others = changed.filter(|name| !outcome.services.contains(name)).cloned();
        outcome
            .warnings
            .extend(name_some(others).map(|names| warnings::unpinned_changes(host, names)));
        let has_failed = revision.setback() == Some(Setback::Failed);
        outcome.warnings.extend(has_failed.then(|| warnings::failed_revision(shown)));
        Ok(outcome.for_node(node))
    }

    /// The services that are global now and in `revision`, where they were meant for `node`.
    fn pinnable(&self, revision: &StackRevision, node: &Node) -> Vec<&Service> {
        let is_pinnable = |service: &&Service| {
            self.spec(revision, &service.spec.name).is_some_and(|spec| {
                [spec.mode, service.spec.mode] == [Mode::Global; 2]
                    && !service.spec.options().runs_before_update
                    && constraint::all_hold(spec, node)
                    && devices::missing(node, &spec.options().devices).is_none()
            })
        };
        members(self.view, self.stack).filter(is_pinnable).collect()
    }

    /// A pin runs no migration, so it must not take a node past one that is outstanding.
    fn check_migration(&self, to: &StackRevision, service: &Service, node: &Node) -> Result<()> {
        let (view, slot, name) = (self.view, Slot::Node(node.id), &service.spec.name);
        let first_with = |of: &StackRevision| {
            self.entries.values().position(|it| it.services.get(name) == of.services.get(name))
        };
        let own = last_established(view, service.id, slot)
            .and_then(|task| self.find(view.revision_of(service, view.spec_of(task)?)?).ok());
        let is_owed = depends_on::holds_update(view, service)
            || migration::awaited(view, service, slot).is_some();
        if !is_owed || first_with(to) <= own.and_then(first_with) {
            return Ok(());
        }
        let host = &node.description.hostname;
        Err(refused(format!("service {name} waits for a migration before node {host} may advance"))
            .hint("unpin the node if it is pinned, and let the migration complete first"))
    }
}

/// The running task stops first, so its successor must be able to start.
fn check_node(view: &View, then: &Service, node: &Node) -> Result<()> {
    let (name, host) = (&then.spec.name, &node.description.hostname);
    if crate::query::stop::is_restoring(view, then) {
        return Err(refused(format!("service {name} is being restored"))
            .hint("pin the node once the restore is complete"));
    }
    let (reserved, memory) = (then.spec.task.reservations.memory, node.description.memory);
    if reserved > memory {
        let message = format!("service {name} reserved {reserved}, and node {host} has {memory}");
        return Err(refused(message).hint("choose another revision"));
    }
    Ok(())
}

/// The records that hold `service` on `node` as it is in `then`.
fn pin(view: &View, service: &Service, then: &Service, node: &Node) -> Result<Vec<Change>> {
    let mut live = serving_versions(view, service).into_iter().chain([service.spec_version]);
    let live = live.rfind(|version| view.spec(service.id, *version) == Some(&then.spec));
    // Versions are Raft indexes, so low ones are free, and they sort before those of any update.
    let mut free = (0..service.spec_version.0).map(SpecVersion).filter(|version| {
        view.spec(service.id, *version).is_none()
            && service.history.iter().all(|former| former.version != *version)
    });
    let version = live.or_else(|| free.next()).ok_or_else(|| {
        let name = &service.spec.name;
        refused(format!("service {name} was created anew, and cannot have an earlier version yet"))
            .hint(format!("run `skep service restart {name}` first"))
    })?;
    let pin = Pin {
        service: service.id,
        node: node.id,
        version: version.0,
        workload: then.workload.clone().map(KeptWorkload),
        spec: Some(PinnedSpec::new(&then.spec)),
    };
    let mut changes = vec![pin.put(view, service)];
    if live.is_none() {
        // Always written, so that two requests cannot give one number to different specs.
        changes.extend(connectivity::revive(view, then, version));
        changes.extend(retention::revive(view, service, version, &then.spec));
    } else {
        changes.extend(retention::guard(view, service));
    }
    Ok(changes)
}
