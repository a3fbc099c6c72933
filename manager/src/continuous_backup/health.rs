//! The input of the list of problems, from the same items and warnings as the status.

use std::time::Duration;

use skep_api::StoreRecord;
use skep_backup::layout::Subject;
use skep_manager_core::problems::BackupHealth;
use skep_manager_core::{StoreName, View};
use skep_wire::pb;

use super::coverage::live_subjects;
use super::status::{history_warnings, image_warnings, maintenance_warnings, rebuild_warnings};
use super::{Backups, lineage};

impl Backups {
    /// The health of the target and of each backup. Only the leader's is complete.
    pub(crate) fn health(&self, view: &View) -> Vec<BackupHealth> {
        let (status, subjects) = self.status_and_subjects();
        let mut target = failing("target", vec![status.error]);
        let rebuild = failing("rebuild", rebuild_warnings(view));
        let Some((_, Ok(session))) = self.opened.borrow().clone() else {
            // Without the target's listing, every item seems never to have been backed up.
            target.is_closed = status.enabled;
            return vec![target, rebuild];
        };
        let items = status.items.iter().zip(subjects);
        let items = items.map(|(item, subject)| of_item(item, of_subject(view, &subject)));
        let (known, live) = (session.known.lock(), live_subjects(view));
        // The gravest fault of a subject comes last. Data that a user has removed has none.
        let faults = lineage::faults(view, &known, &session.set).into_iter().rev();
        let faults =
            faults.filter(|it| it.awaits_node || live.contains(&it.subject)).map(|fault| {
                let mut health = of_subject(view, &fault.subject);
                (health.error, health.is_error_public) = (fault.summary, true);
                health.node = health.node.filter(|_| fault.awaits_node);
                health
            });
        let others = [
            failing("images", image_warnings(&known)),
            BackupHealth { is_past: true, ..failing("history", history_warnings(&known)) },
            failing("maintenance", maintenance_warnings(&known)),
        ];
        items.chain(faults).chain(others).chain([target, rebuild]).collect()
    }
}

/// Adds the facts of `item` to `health`.
pub(super) fn of_item(item: &pb::BackupItem, health: BackupHealth) -> BackupHealth {
    BackupHealth {
        age: Duration::from_secs(item.age_secs),
        age_limit: Duration::from_secs(item.age_limit_secs),
        error: item.error.clone(),
        is_missing: item.as_of_ns.is_none(),
        is_set_apart: item.is_set_apart(),
        is_current: (item.kind == "store").then_some(item.current),
        ..health
    }
}

fn failing(name: &str, mut errors: Vec<String>) -> BackupHealth {
    let mut health = BackupHealth::default();
    (health.name, health.error) = (name.to_owned(), errors.pop().unwrap_or_default());
    health
}

fn of_subject(view: &View, subject: &Subject) -> BackupHealth {
    let mut health = BackupHealth::default();
    match subject {
        Subject::Volume(name, node) => {
            health.name = format!("volume {name}@{}", lineage::host(view, *node));
            (health.volume, health.node) = (name.clone(), Some(*node));
        }
        Subject::Store(key) => {
            let name = StoreName::parse(key).ok();
            let shown = name.as_ref().map_or_else(|| key.clone(), |it| it.display(view));
            health.name = format!("store {shown}");
            health.stack = name.map(|it| it.stack().to_owned()).unwrap_or_default();
            health.node = view.get::<StoreRecord>(key).and_then(|it| it.home.node());
        }
        _ => "state swarm".clone_into(&mut health.name),
    }
    health
}
