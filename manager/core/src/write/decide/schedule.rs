//! Jobs that run on a schedule (`skep.schedule`).
//!
//! A run is an iteration of the job. It is first written to the job's [`ScheduleStatus`], together
//! with the next due time, and the iteration follows that record. Each step is one change, so a run
//! starts once wherever a leader fails. [`super::job`] fills slots only while a run is active.
//! All times in the record are dates; [`super::followed`] handles steps of the calendar.
//!
//! | situation | change |
//! |---|---|
//! | the schedule is new or changed | the next run is its first time after now |
//! | a run is due | it starts; one run stands for all that are overdue |
//! | ... and all nodes start it themselves ([`super::standing`]) | only the next run moves on |
//! | ... for over a minute, with `missed: skip` | it is recorded as missed |
//! | ... and the active run only waits for a retry or a node | that run has failed, and the new one starts |
//! | ... and the active run works | by `overlap`: skipped, queued, or it replaces that run |
//! | a user forced an update | a run starts, and replaces the active one |
//! | the active run has nothing left to do | complete or failed; a queued run starts |
//! | the schedule or the service is gone | the record is removed |

use skep_api::{
    Id, JobStatus, Origin, Overlap, RunState, Schedule, ScheduleStatus, Service, Task, TaskState,
    Time,
};

use super::{followed, job};
use crate::query::standing;
use crate::query::tasks::stays;
use crate::state::cron::Timetable;
use crate::state::{Change, Object, View};

/// The runs of a scheduled job, as stored or, for a new schedule, as they are about to be.
pub fn schedule_status(view: &View, service: &Service, now: Time) -> Option<ScheduleStatus> {
    let settings = view.service_settings(service);
    let schedule = settings.options.schedule.as_ref()?;
    let mut status = stored(view, service.id).cloned().unwrap_or_default();
    adopt(&mut status, schedule, view.date(now));
    standing::merge_runs(view, service, &mut status);
    Some(status)
}

/// Brings forward the next runs that a step back of the calendar has left too far ahead.
pub(super) fn rewind(view: &View, now: Time) -> Vec<Change> {
    let rewind = |service: &Service| {
        let settings = view.service_settings(service);
        let schedule = settings.options.schedule.as_ref()?;
        let before = stored(view, service.id).filter(|status| follows(status, schedule))?;
        let mut status = before.clone();
        followed::rewind(&mut status, &Timetable::new(schedule).ok()?, view.date(now));
        (status != *before)
            .then(|| view.put_record(&service.id.to_string(), &service.meta.stack, &status))
    };
    view.scheduled().filter_map(rewind).collect()
}

/// Starts and ends the runs of all scheduled jobs.
pub(super) fn reconcile(view: &View, now: Time) -> Vec<Change> {
    let mut changes = Vec::new();
    let date = view.date(now);
    for service in view.scheduled() {
        let settings = view.service_settings(service);
        let Some((schedule, job)) = settings.options.schedule.as_ref().zip(service.job) else {
            continue;
        };
        let before = stored(view, service.id);
        if before.is_some_and(|status| awaits_next_run(status, schedule, job, date)) {
            continue;
        }
        let mut status = before.cloned().unwrap_or_else(|| first_status(view, service, job, date));
        adopt(&mut status, schedule, date);
        if status.iteration < job.iteration {
            if standing::applies(view, service) {
                status.forced_version = Some(service.spec_version.0);
            }
            if !standing::covers_all_nodes(view, service) {
                start(&mut status, date, date);
            }
            status.iteration = job.iteration;
        }
        if status.iteration == job.iteration {
            advance(view, service, schedule, &mut status, now);
        }
        if before != Some(&status) {
            changes.push(view.put_record(&service.id.to_string(), &service.meta.stack, &status));
        }
        if status.iteration > job.iteration {
            let job = Some(JobStatus { iteration: status.iteration, ..job });
            changes.push(Change::Update(Object::Service(Service { job, ..service.clone() })));
        }
    }
    changes
}

/// Removes the record of a service that is gone or has no schedule.
pub(super) fn clean_up(view: &View, id: Id<Service>) -> Option<Change> {
    let is_unused =
        view.service(id).is_none_or(|s| s.job.is_some() && !view.service_settings(s).is_scheduled);
    is_unused.then(|| view.remove_record::<ScheduleStatus>(&id.to_string()))?
}

/// When the next run is due.
pub(super) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let next = view.scheduled().filter_map(|service| stored(view, service.id)?.next).min();
    next.map(|date| (view.time_of(date), "a scheduled run is due"))
}

/// Whether a job has a schedule and is between two runs.
pub(super) fn is_idle(view: &View, service: &Service) -> bool {
    view.service_settings(service).is_scheduled
        && !stored(view, service.id).is_some_and(|s| s.is_running())
}

fn stored(view: &View, service: Id<Service>) -> Option<&ScheduleStatus> {
    view.get(&service.to_string())
}

/// Whether a job has nothing to decide before its next run is due.
fn awaits_next_run(
    status: &ScheduleStatus,
    schedule: &Schedule,
    job: JobStatus,
    date: Time,
) -> bool {
    follows(status, schedule)
        && status.iteration == job.iteration
        && !status.is_running()
        && status.queued.is_none()
        && status.next.is_none_or(|next| next > date)
}

/// Whether `status.next` was computed from `schedule`.
fn follows(status: &ScheduleStatus, schedule: &Schedule) -> bool {
    status.cron == schedule.cron && status.timezone == schedule.timezone
}

/// A job that gains a schedule finishes the iteration that it is working on.
fn first_status(view: &View, service: &Service, job: JobStatus, date: Time) -> ScheduleStatus {
    let mut status = ScheduleStatus { iteration: job.iteration, ..Default::default() };
    let is_requested = job.iteration > 0
        && view.tasks_of(service.id).all(|task| task.job_iteration != job.iteration);
    if is_requested || view.at_work(service.id) > 0 {
        status.add_run(view.date_of_past(job.last_execution), RunState::Running, date);
    }
    status
}

/// Computes the next run if the expression or the time zone is new.
fn adopt(status: &mut ScheduleStatus, schedule: &Schedule, date: Time) {
    if !follows(status, schedule) {
        status.cron.clone_from(&schedule.cron);
        status.timezone.clone_from(&schedule.timezone);
        match Timetable::new(schedule) {
            Ok(times) => followed::begin(status, &times, date),
            Err(_) => status.next = None,
        }
    }
}

fn advance(
    view: &View,
    service: &Service,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    now: Time,
) {
    let date = view.date(now);
    if status.is_running()
        && let Some(outcome) = job::outcome(view, service, now)
    {
        status.end_run(outcome, date);
    }
    if !status.is_running() && standing::covers_all_nodes(view, service) {
        // The nodes record their own missed runs.
        let runs = status.runs.clone();
        take_due(schedule, status, date);
        (status.runs, status.queued) = (runs, None);
        return;
    }
    let due = take_due(schedule, status, date);
    if due.is_some() && is_stalled(view, service) {
        status.end_run(RunState::Failed, date);
    }
    for due in status.queued.take().into_iter().chain(due) {
        match schedule.overlap {
            _ if !status.is_running() => start(status, due, date),
            Overlap::Replace => start(status, due, date),
            Overlap::Queue if status.queued.is_none() => status.queued = Some(due),
            _ => status.add_run(due, RunState::Skipped, date),
        }
    }
}

/// Moves `status.next` past `date`, and returns the due time of the run to start, if any.
fn take_due(schedule: &Schedule, status: &mut ScheduleStatus, date: Time) -> Option<Time> {
    status.next.filter(|next| *next <= date)?;
    let Ok(times) = Timetable::new(schedule) else { return status.next.take() };
    let due = followed::advance(status, &times, date)?;
    if schedule.catches_up || date.since(due) <= Schedule::LATE_MAX {
        return Some(due);
    }
    status.add_run(due, RunState::Missed, date);
    let recent =
        times.after(due.after(date.since(due) - Schedule::LATE_MAX)).filter(|at| *at <= date)?;
    followed::include(status, recent, date);
    Some(recent)
}

fn start(status: &mut ScheduleStatus, due: Time, date: Time) {
    status.end_run(RunState::Replaced, date);
    status.add_run(due, RunState::Running, date);
    status.iteration += 1;
}

/// Whether all remaining tasks wait for a retry or a node. Such a run might never end.
fn is_stalled(view: &View, service: &Service) -> bool {
    let waits = |task: &Task| {
        task.node.is_none()
            || (task.desired == TaskState::Ready && task.origin != Origin::Fill)
            || (task.slot.node().is_some() && stays(view, task))
    };
    let wanted = view.tasks_of(service.id).filter(|task| task.is_wanted() && !task.is_standing());
    let mut wanted = wanted.peekable();
    wanted.peek().is_some()
        && wanted.all(|task| crate::query::tasks::is_current(service, task) && waits(task))
}
