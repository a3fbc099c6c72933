//! Runs the triggers of a task side by side, and decides the task's outcome.
//!
//! They start once the entry script has reached the server. A trigger that ends by itself ends its
//! task, and so the task's children.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use skep_executor::{Account, PANICKED};

use crate::Outcome;
use crate::host::engine::Engines;
use crate::host::lifecycle::StopSignals;
use crate::host::task::Task;
use crate::trigger::Running;

/// The result of [`Running::run`].
type Run<'a> = Pin<Box<dyn Future<Output = Option<Outcome>> + Send + 'a>>;

pub(super) async fn run(
    engines: Arc<Engines>,
    task: Arc<Task>,
    triggers: Arc<[Arc<dyn Running>]>,
) -> Outcome {
    let executor = match engines.executor() {
        Ok(executor) => executor,
        Err(error) => return Outcome::Failed(error),
    };
    let script = Box::pin(super::children::run_entry_script(&task)).await;
    let outcome = match &script {
        Ok(_) => {
            let runs = triggers.iter().map(|trigger| trigger.clone().run(executor)).collect();
            join(runs, &task.stops, || kill(&task.stops, &task.account)).await
        }
        Err(outcome) => {
            // Refuses the requests that have waited for the server.
            kill(&task.stops, &task.account);
            outcome.clone()
        }
    };
    task.family.end().await;
    let outcome = task.memory.eviction().map_or(outcome, Into::into);
    // The daemon may exit next, so the rest of the grace period goes to the send buffers.
    if task.stops.requested.is_cancelled() {
        task.stops.killed.run_until_cancelled(task.sockets.overflows_sent()).await;
    }
    task.memory.end_reservation();
    outcome
}

/// Ends a task now, whatever its guests do, without waiting for its CPU quota.
pub(super) fn kill(stops: &StopSignals, account: &Account) {
    stops.killed.cancel();
    account.kill();
    // Closes idle connections and refuses new ones.
    stops.request(Duration::ZERO);
}

/// Waits for all runs. One that ends by itself ends the task with its outcome, so that no task runs
/// with only some of its triggers. After a stop, the first failure counts.
async fn join(mut runs: Vec<Run<'_>>, stops: &StopSignals, kill: impl FnOnce()) -> Outcome {
    let mut outcome = next(&mut runs, stops).await;
    let is_stopping = stops.requested.is_cancelled();
    if !is_stopping && !runs.is_empty() {
        kill();
    }
    while !runs.is_empty() {
        let later = next(&mut runs, stops).await;
        if is_stopping && outcome.is_success() {
            outcome = later;
        }
    }
    outcome
}

/// Removes the run that ends next, and returns its outcome.
async fn next(runs: &mut Vec<Run<'_>>, stops: &StopSignals) -> Outcome {
    let (index, outcome) = poll_fn(|cx| {
        for (index, run) in runs.iter_mut().enumerate() {
            if let Poll::Ready(outcome) = run.as_mut().poll(cx) {
                return Poll::Ready((index, outcome));
            }
        }
        Poll::Pending
    })
    .await;
    drop(runs.remove(index));
    match outcome {
        Some(outcome) => outcome,
        None if stops.killed.is_cancelled() => Outcome::Killed,
        None => Outcome::Failed(PANICKED.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ending(outcome: Option<Outcome>) -> Run<'static> {
        Box::pin(std::future::ready(outcome))
    }

    #[tokio::test]
    async fn a_trigger_that_ends_by_itself_ends_the_others_and_decides_the_outcome() {
        for (ended, expected) in [
            (Some(Outcome::Exited(0)), Outcome::Exited(0)),
            (Some(Outcome::Trapped("x".into())), Outcome::Trapped("x".into())),
            (None, Outcome::Failed(PANICKED.into())),
        ] {
            let stops = StopSignals::default();
            let other: Run<'_> = Box::pin(async {
                stops.killed.cancelled().await;
                None
            });
            let outcome = join(vec![other, ending(ended)], &stops, || stops.killed.cancel()).await;
            assert_eq!(outcome, expected);
        }
    }

    #[tokio::test]
    async fn a_stop_lets_every_trigger_finish_and_reports_the_first_failure() {
        use Outcome::{Killed, Stopped};

        for (outcomes, expected) in [
            ([Stopped, Stopped], Stopped),
            ([Stopped, Killed], Killed),
            ([Killed, Stopped], Killed),
        ] {
            let stops = StopSignals::default();
            stops.request(Duration::from_secs(10));
            let runs = outcomes.map(Some).map(ending).into();
            assert_eq!(join(runs, &stops, || stops.killed.cancel()).await, expected);
            assert!(!stops.killed.is_cancelled());
        }
    }
}
