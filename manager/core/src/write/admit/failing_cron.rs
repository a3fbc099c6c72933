//! The record of the cron triggers whose last run failed.

use skep_api::{CronTrigger, Id, Node, Task};

use crate::state::{Change, CronStatus, FailingCron, TriggerStatus, View};

/// The change that stores a node's report, if it has news. `outcomes` has triggers of `task`, and
/// whether the last run of each failed. Only the task that was given a trigger's latest run counts.
pub fn admit_cron_outcomes(
    view: &View,
    node: Id<Node>,
    task: Id<Task>,
    outcomes: &[(CronTrigger, bool)],
) -> Option<Change> {
    let service = view.task(task).filter(|it| it.node == Some(node))?.service;
    let key = service.to_string();
    let stored = view.get::<FailingCron>(&key);
    let fails = |cron: &&CronStatus| {
        let is_runner = cron.runs.last().is_some_and(|run| run.task == task);
        match outcomes.iter().find(|(trigger, _)| is_runner && *trigger == cron.trigger) {
            Some((_, has_failed)) => *has_failed,
            None => stored.is_some_and(|it| it.triggers.contains(&cron.trigger)),
        }
    };
    let failing = view.get::<TriggerStatus>(&key)?.cron.iter().filter(fails);
    let record = FailingCron { triggers: failing.map(|cron| cron.trigger.clone()).collect() };
    if record.triggers.is_empty() {
        return view.remove_record::<FailingCron>(&key);
    }
    let stack = &view.service(service)?.meta.stack;
    (stored != Some(&record)).then(|| view.put_record(&key, stack, &record))
}

/// Removes the records whose service or triggers are gone.
pub(crate) fn clean_up(view: &View) -> Vec<Change> {
    view.remove_records::<FailingCron>(|key, it| first_current(view, key, it).is_none())
}

/// The first failing trigger that the service still has.
pub(crate) fn first_current<'a>(
    view: &'a View,
    key: &str,
    record: &FailingCron,
) -> Option<&'a CronTrigger> {
    let mut current = view.get::<TriggerStatus>(key)?.cron.iter().map(|cron| &cron.trigger);
    current.find(|trigger| record.triggers.contains(*trigger))
}
