//! Waiting for an update with stages. Managers judge its failures, so the client only follows.
//!
//! | the open stage | the wait |
//! |---|---|
//! | updates or watches | goes on |
//! | waits for its promotion | ends well |
//! | waits for update windows and locks | ends, with a code of its own |
//! | has nothing to observe | fails after [`BLOCKED_MAX`] |
//!
//! The rows about nodes also apply to an update without stages.

use std::time::{Duration, Instant};

use skep_api::{Mode, RolloutStage, Service, Task, UpdateState};
use skep_wire::pb;

use super::current::{by_slot, has_converged, is_updating};
use super::stall::is_retry;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::waits::Waits;

/// Each reading costs the leader a scan of the service.
const READ_EVERY: Duration = Duration::from_secs(1);
/// Long enough for nodes that are only restarting.
const BLOCKED_MAX: Duration = Duration::from_secs(15);

/// What the open stage means for a client that waits.
pub(super) enum Progress {
    /// The update goes on, as the text says.
    Going(String),
    /// It waits for a user, as the text says.
    Held(String),
    /// It has gone as far as update windows and locks allow.
    Waiting(String),
    /// It has waited for nodes for too long.
    Blocked(CliError),
}

/// Follows the stages of one service.
#[derive(Default)]
pub(super) struct Stages {
    last: Option<(Instant, pb::Rollout)>,
    /// The update's state before the last reading.
    state: Option<UpdateState>,
    blocked_since: Option<Instant>,
}

impl Stages {
    /// A reading from before an update ended does not show the nodes that it has left waiting.
    fn must_read(&self, state: Option<UpdateState>, now: Instant) -> bool {
        state != self.state || self.last.as_ref().is_none_or(|(at, _)| now - *at >= READ_EVERY)
    }

    /// The progress of `service`, if its update has stages or is blocked. `tasks` are up to date.
    pub(super) async fn look(
        &mut self,
        client: &Client,
        service: &Service,
        tasks: &[Task],
        waits: &Waits,
    ) -> CliResult<Option<Progress>> {
        let state = service.update_status.as_ref().map(|status| status.state);
        let has_stages =
            state == Some(UpdateState::Updating) && service.spec.has_option(RolloutStage::LABEL);
        let may_be_blocked = is_updating(service)
            && service.replicas().is_none()
            && (!tasks.iter().any(Task::is_active) || !waits.disconnected_nodes.is_empty());
        let may_wait =
            service.spec.mode == Mode::Global && service.spec.options().stays_on_disconnect;
        if !(has_stages || may_be_blocked || may_wait) || service.replicas() == Some(0) {
            *self = Self::default();
            return Ok(None);
        }
        let now = Instant::now();
        if self.must_read(state, now) {
            let request = pb::GetRolloutRequest { service: service.id.to_string() };
            let rollout = match client.stacks().get_rollout(request).await {
                // Without stages, the rollout only explains a wait, so the command goes on without it.
                Err(_) if !has_stages => pb::Rollout::default(),
                response => response?.into_inner(),
            };
            (self.last, self.state) = (Some((now, rollout)), state);
        }
        let Some((_, rollout)) = &self.last else { return Ok(None) };
        let is_sound = |it: &&Task| has_converged(service, it) || (it.is_active() && !is_retry(it));
        if rollout.state == "waiting"
            && (has_stages || by_slot(service, tasks).values().all(is_sound))
        {
            return Ok(Some(Progress::Waiting(rollout.message.clone())));
        }
        let is_blocked = rollout.state == "blocked";
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or(now));
        if !(has_stages || may_be_blocked) || (rollout.stage == 0 && !is_blocked) {
            return Ok(None);
        }
        let pb::Rollout { message, stage, stages, service_name: name, .. } = rollout;
        Ok(Some(match rollout.state.as_str() {
            "awaiting_promotion" => Progress::Held(message.clone()),
            _ if self.blocked_since.is_some_and(|since| now - since >= BLOCKED_MAX) => {
                let (action, verb) = match *stage as usize == stages.len() {
                    _ if *stage == 0 => ("follow it", "status"),
                    true => ("undo it", "abort"),
                    false => ("skip the stage", "promote --force"),
                };
                Progress::Blocked(CliError::new(message.clone()).hint(format!(
                    "the roll-out continues when its tasks can run; {action} with `skep service \
                     rollout {verb} {name}`"
                )))
            }
            // The message counts the seconds down, which would fill a log.
            "watching" => Progress::Going(format!(
                "stage {stage} of {} watches the new version",
                stages.len()
            )),
            _ => Progress::Going(message.clone()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_is_kept_for_a_moment_unless_the_update_has_ended() {
        let (now, state) = (Instant::now(), Some(UpdateState::Updating));
        let last = Some((now, pb::Rollout::default()));
        let stages = Stages { last, state, blocked_since: None };
        assert!(!stages.must_read(state, now));
        assert!(stages.must_read(state, now + READ_EVERY));
        assert!(stages.must_read(Some(UpdateState::Completed), now));
    }
}
