//! The records behind Redis, MQTT and cron triggers, their admission, and each task's share.
//!
//! A write of a service records the triggers of its image in [`ServiceTriggers`]. The reconciler in
//! `decide/triggers.rs` writes [`TriggerStatus`]. Both are stored under the service's ID.
//!
//! A task's share is a `TriggerGrant`, which changes while the task runs.

use std::collections::BTreeSet;

use skep_api::{
    CronRun, CronTrigger, Error, Id, Result, STACK_LABEL, Service, Task, Time, TriggerGrant,
    TriggerSummary, excerpt,
};

use crate::state::cron::Timetable;
use crate::state::{Change, CronStatus, ServiceTriggers, TriggerStatus, View};

impl ServiceTriggers {
    /// The triggers of the image that a task runs.
    pub(crate) fn of_task(&self, view: &View, task: &Task) -> Option<&TriggerSummary> {
        self.images.get(&view.spec_of(task)?.task.component.image)
    }
}

/// Records the event triggers of the services in `changes`, and refuses a service that cannot have
/// them. `summary` describes an image, if it is known.
pub fn note_triggers(
    view: &View,
    changes: &mut Vec<Change>,
    summary: impl Fn(&str) -> Option<TriggerSummary>,
) -> Result<()> {
    for index in (0..changes.len()).rev() {
        if let Some(service) = changes[index].written_service()
            && let Some(record) =
                record(view, service, summary(&service.spec.task.component.image))?
        {
            // Next to its service, because a large deploy spans several entries.
            changes.insert(index + 1, record);
        }
    }
    Ok(())
}

/// The change of the service's record, if it needs one.
fn record(view: &View, service: &Service, found: Option<TriggerSummary>) -> Result<Option<Change>> {
    let key = service.id.to_string();
    let image = &service.spec.task.component.image;
    let before = view.get::<ServiceTriggers>(&key);
    let mut record = before.cloned().unwrap_or_default();
    if let Some(found) = found {
        record.images.insert(image.clone(), found);
    }
    let live = view.tasks_of(service.id).filter(|task| !task.status.state.is_terminal());
    let specs = live.filter_map(|task| view.spec_of(task)).chain(&service.previous);
    let stored = view.service(service.id);
    let live = stored.into_iter().flat_map(|it| crate::query::live::live_versions(view, it));
    let specs = specs.chain(live.map(|version| version.spec));
    let used: BTreeSet<_> = specs.map(|spec| &spec.task.component.image).chain([image]).collect();
    record.images.retain(|image, summary| used.contains(image) && !summary.is_empty());
    if let Some(summary) = record.images.get(image) {
        check(service, summary)?;
    }
    if record.images.is_empty() {
        return Ok(view.remove_record::<ServiceTriggers>(&key));
    }
    // A new service has no owner yet.
    let label = service.spec.labels.get(STACK_LABEL).filter(|_| service.meta.stack.is_empty());
    let stack = label.unwrap_or(&service.meta.stack);
    Ok((before != Some(&record)).then(|| view.put_record(&key, stack, &record)))
}

fn check(service: &Service, summary: &TriggerSummary) -> Result<()> {
    let name = &service.spec.name;
    if service.spec.mode.is_job() {
        let message = format!("service {name}: an app that waits for events cannot run as a job");
        return Err(Error::invalid(message).hint("set the mode to `replicated` or `global`"));
    }
    if summary.has_messages() && service.scale_to_zero().is_some() {
        let message = format!(
            "service {name} cannot scale to zero: without a task, its Redis and MQTT triggers \
             receive no message that could wake it"
        );
        return Err(Error::invalid(message).hint("use `autoscale` with `min: 1`"));
    }
    for CronTrigger { component, expression, .. } in &summary.cron {
        let refused = |reason: &str| {
            Error::invalid(format!(
                "service {name}: the cron expression `{}` of component `{}` is invalid: {reason}",
                excerpt(expression),
                excerpt(component)
            ))
            .hint("the fields are second, minute, hour, day, month and weekday, as in `0 0 3 * * MON`")
        };
        let times = Timetable::of_trigger(expression).map_err(|reason| refused(&reason))?;
        // A year that has passed must not block later updates of the service.
        times.after(Time::ZERO).ok_or_else(|| refused("it matches no date"))?;
    }
    Ok(())
}

/// The share of a task, if its image has event triggers and its service exists.
pub(crate) fn grant(view: &View, task: &Task) -> Option<TriggerGrant> {
    // Most swarms have none, and then need not format the key.
    view.all::<ServiceTriggers>().next()?;
    let key = task.service.to_string();
    view.get::<ServiceTriggers>(&key)?.of_task(view, task)?;
    let settings = view.task_settings(task)?;
    let sleeps = crate::query::tasks::sleeps(view.service(task.service)?);
    let mut grant = TriggerGrant {
        delivers_to_all: settings.options.delivers_to_all,
        attempts: settings.options.message_attempts.unwrap_or(TriggerGrant::ATTEMPTS_DEFAULT),
        outlasts_outages: settings.options.message_attempts.is_none(),
        load_reports: sleeps.map(|sleeps| (sleeps.idle, sleeps.wait)),
        ..Default::default()
    };
    if let Some(status) = view.get::<TriggerStatus>(&key) {
        share(status, task, &mut grant);
    }
    grant.group = key;
    Some(grant)
}

fn share(status: &TriggerStatus, task: &Task, grant: &mut TriggerGrant) {
    let slot = task.slot.to_string();
    let holds = status.sessions.get(&slot).is_some_and(|session| session.holder == Some(task.id));
    grant.session = holds.then_some(slot);
    grant.is_primary = status.primary == Some(task.id);
    grant.hands_over = status.primary.is_some() && !grant.is_primary;
    // If all tasks get each message, those of an abandoned session were handled by the others.
    if grant.is_primary && !grant.delivers_to_all {
        let abandoned = status.sessions.iter().filter(|(_, session)| {
            session.abandoned_at.is_some() && session.holder != Some(task.id)
        });
        grant.abandoned_sessions = abandoned.map(|(slot, _)| slot.clone()).collect();
    }
    for CronStatus { trigger, runs, .. } in &status.cron {
        let own = runs.iter().filter(|run| run.task == task.id);
        grant.cron_runs.extend(own.map(|run| CronRun::new(trigger.clone(), run.due, run.restarts)));
    }
}

/// The services whose records differ between two views.
pub(crate) fn changed(before: &View, view: &View) -> BTreeSet<Id<Service>> {
    fn is_same<T>(old: Option<&T>, new: &T) -> bool {
        old.is_some_and(|old| std::ptr::eq(old, new))
    }
    let mut keys = BTreeSet::new();
    for (one, other) in [(before, view), (view, before)] {
        let images = one.all::<ServiceTriggers>().filter(|(key, it)| !is_same(other.get(key), *it));
        let shares = one.all::<TriggerStatus>().filter(|(key, it)| !is_same(other.get(key), *it));
        keys.extend(images.map(|(key, _)| key).chain(shares.map(|(key, _)| key)));
    }
    keys.into_iter().filter_map(|key| key.parse().ok()).collect()
}
