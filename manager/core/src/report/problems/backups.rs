//! The problems of continuous backups: one for each item of `skep backup status` that has a fault.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{BackupVerdict, Grade, Id, Node, Tenant, Time, format_duration};

use super::{nodes, stores};
use crate::state::labels::volumes_of;
use crate::state::{Problem, View, Webhook};

pub(super) const KIND: &str = "backup-failing";

/// What the leader knows about one continuous backup, or about their target.
#[derive(Debug, Clone, Default)]
pub struct BackupHealth {
    /// Such as `store shop/default`.
    pub name: String,
    /// The age of the backup.
    pub age: Duration,
    /// The age from which it is overdue.
    pub age_limit: Duration,
    /// Empty if the last attempt succeeded.
    pub error: String,
    /// The stack of a store.
    pub stack: String,
    /// The name of a volume, without its node.
    pub volume: String,
    /// Set for a target that is not open, so that the leader knows nothing about its backups.
    pub is_closed: bool,
    /// Whether the stack's users and chat services may read the error.
    pub is_error_public: bool,
    /// The node whose absence explains the fault, if it is absent.
    pub node: Option<Id<Node>>,
    /// Whether the error is a past event, which says nothing about the newest backups.
    pub is_past: bool,
    /// Whether it has no backup.
    pub is_missing: bool,
    /// Whether its node is offline, and its last backup suffices meanwhile.
    pub is_set_apart: bool,
    /// For a store, whether its node confirms that every write is uploaded.
    pub is_current: Option<bool>,
}

impl BackupHealth {
    /// Each bad verdict is a problem.
    pub fn verdict(&self) -> BackupVerdict {
        let (is_overdue, has_error) = (self.age > self.age_limit, !self.error.is_empty());
        match self.is_current {
            _ if self.is_missing && (is_overdue || has_error) => BackupVerdict::Missing,
            _ if self.is_missing => BackupVerdict::Awaited,
            _ if self.is_set_apart => BackupVerdict::Offline,
            _ if is_overdue => BackupVerdict::Overdue,
            _ if has_error => BackupVerdict::Failing,
            Some(true) => BackupVerdict::Current,
            Some(false) => BackupVerdict::Behind,
            None => BackupVerdict::OnSchedule,
        }
    }
}

/// Of several entries with one name, the last that has a fault counts.
pub(super) fn problems(view: &View, backups: &[BackupHealth], now: Time) -> Vec<Problem> {
    let mut problems = BTreeMap::new();
    if backups.iter().any(|backup| backup.is_closed) {
        // Nothing shows that these have ended.
        let told = Webhook::all(view).flat_map(|(_, it)| it.delivery.announced.values());
        for problem in told.filter(|problem| problem.kind == KIND) {
            let cause = "it cannot be checked until the backup target is open".to_owned();
            let stack = if has_same_owner(view, problem) { &problem.stack } else { "" }.to_owned();
            problems.insert(problem.id.clone(), Problem { cause, stack, ..problem.clone() });
        }
    }
    let mut owners = None;
    // That of an offline node is a consequence, which only the users of its stack see.
    for backup in backups.iter().filter(|it| it.verdict().grade() == Grade::Bad || it.is_set_apart)
    {
        if backup.node.is_some_and(|id| view.node(id).is_none_or(|it| nodes::is_retired(view, it)))
        {
            continue;
        }
        let stack = if backup.volume.is_empty() {
            backup.stack.as_str()
        } else {
            let owners = owners.get_or_insert_with(|| volume_stacks(view));
            let held = backup.node.and_then(|node| view.reported_volume(&backup.volume, node));
            let own = held.and_then(|it| it.stack.as_deref());
            owners.get(&backup.volume).copied().or(own).unwrap_or_default()
        };
        let cause = match backup.error.as_str() {
            "" => format!("the last backup is older than {}", format_duration(backup.age_limit)),
            error if backup.is_error_public => error.to_owned(),
            // The stack's users see this cause, and an error may name the target.
            // A volume's error may also name one of its files.
            _ if !stack.is_empty() || !backup.volume.is_empty() => {
                "the backup fails; an administrator can see why".to_owned()
            }
            error => error.to_owned(),
        };
        let problem = Problem::new(KIND, &backup.name, &backup.name, &cause, now);
        problems.insert(
            problem.id.clone(),
            Problem { stack: stack.to_owned(), down_node: backup.node, ..problem },
        );
    }
    problems.into_values().map(|problem| problem.with_command("skep backup status")).collect()
}

/// Whether a node cannot upload a store that is listed as unavailable. A tenant's keeps both problems,
/// because a webhook may get only that of the backup.
pub(super) fn is_explained(view: &View, backup: &Problem, others: &[Problem]) -> bool {
    let store = backup.down_node.and(backup.object.strip_prefix("store "));
    store.is_some_and(|name| {
        others.iter().any(|it| it.kind == stores::UNAVAILABLE && it.object == name)
    }) && view.tenant_of_stack(&backup.stack).is_none()
}

/// Whether the problem's stack cannot have passed to another tenant since its start. A suspended
/// tenant sees no problem anyway.
fn has_same_owner(view: &View, problem: &Problem) -> bool {
    view.tenant_of_stack(&problem.stack).is_none_or(|tenant| {
        let meta = view.record_meta::<Tenant>(&tenant.name);
        tenant.suspended || meta.is_some_and(|meta| meta.updated_at < problem.since)
    })
}

/// The stack that lists each volume in `backup_volumes`; empty if several do.
fn volume_stacks(view: &View) -> BTreeMap<String, &str> {
    let mut stacks = BTreeMap::new();
    for service in view.services() {
        let stack = service.meta.stack.as_str();
        for volume in volumes_of(&service.spec) {
            let owner = stacks.entry(volume).or_insert(stack);
            if *owner != stack {
                *owner = "";
            }
        }
    }
    stacks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_bad_however_recent_the_backup_is() {
        let view = crate::tests::cluster("node n1").view();
        for (error, age, is_missing, is_current, expected) in [
            ("", 1, false, None, BackupVerdict::OnSchedule),
            ("", 1, false, Some(false), BackupVerdict::Behind),
            ("", 1, true, None, BackupVerdict::Awaited),
            ("", 99, true, None, BackupVerdict::Missing),
            ("", 99, false, None, BackupVerdict::Overdue),
            ("gone", 1, true, None, BackupVerdict::Missing),
            ("gone", 1, false, None, BackupVerdict::Failing),
            ("gone", 0, false, Some(true), BackupVerdict::Failing),
        ] {
            let (error, [age, age_limit]) = (error.to_owned(), [age, 9].map(Duration::from_secs));
            let health = BackupHealth {
                error,
                age,
                age_limit,
                is_missing,
                is_current,
                ..Default::default()
            };
            assert_eq!(health.verdict(), expected);
            let is_listed = !problems(&view, &[health], Time::ZERO).is_empty();
            assert_eq!(is_listed, expected.grade() == Grade::Bad, "{expected:?}");
        }
    }
}
