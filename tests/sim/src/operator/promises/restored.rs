//! After a restore, the data and the code are those of that time.

use crate::invariants::Checked;
use crate::operator::Model;

/// Judges the sandboxes that run.
pub(super) fn sandboxes(model: &Model) -> Checked {
    let restores = &model.restores;
    let Some(backup) = &restores.chosen else { return Ok(()) };
    for (id, task) in model.originals.iter().filter_map(|id| model.tasks.get_key_value(id)) {
        let release = task.release;
        let fault = match task.slot {
            _ if restores.orphans.contains(id) => continue,
            _ if restores.earlier.contains(id) => "is from before the restore",
            None if restores.is_untouched && backup.completed == Some(release) => {
                "repeats a migration"
            }
            Some(_) if restores.is_untouched && !backup.releases.contains(&release) => {
                "is not the code of that time"
            }
            Some(_) if task.awaits_migration && model.migrated().last() < Some(&release) => {
                "lacks its migration"
            }
            _ => continue,
        };
        return Err(format!("task {id} of release {release} runs on restored data, and {fault}"));
    }
    Ok(())
}
