//! Waiting for an update with stages. Managers judge its failures, so the client only follows.
//!
//! | the open stage | the wait |
//! |---|---|
//! | updates or watches | goes on |
//! | waits for its promotion | ends well |
//! | has nothing to observe | fails after [`BLOCKED_MAX`] |

use std::time::{Duration, Instant};

use skep_api::{RolloutStage, Service, UpdateState};
use skep_wire::pb;

use crate::client::Client;
use crate::error::{CliError, CliResult};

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
    /// It has waited for nodes for too long.
    Blocked(CliError),
}

/// Follows the stages of one service.
#[derive(Default)]
pub(super) struct Stages {
    last: Option<(Instant, pb::Rollout)>,
    blocked_since: Option<Instant>,
}

impl Stages {
    /// The progress of `service`, if an update with stages is in progress.
    pub(super) async fn look(
        &mut self,
        client: &Client,
        service: &Service,
    ) -> CliResult<Option<Progress>> {
        let state = service.update_status.as_ref().map(|status| status.state);
        if state != Some(UpdateState::Updating)
            || !service.spec.labels.contains_key(RolloutStage::LABEL)
            || service.replicas() == Some(0)
        {
            return Ok(None);
        }
        let now = Instant::now();
        if self.last.as_ref().is_none_or(|(at, _)| now - *at >= READ_EVERY) {
            let request = pb::GetRolloutRequest { service: service.id.to_string() };
            self.last = Some((now, client.rollouts().get_rollout(request).await?.into_inner()));
        }
        let Some((_, rollout)) = self.last.as_ref().filter(|(_, it)| it.stage > 0) else {
            return Ok(None);
        };
        let is_blocked = rollout.state == "blocked";
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or(now));
        let pb::Rollout { message, stage, stages, service_name: name, .. } = rollout;
        Ok(Some(match rollout.state.as_str() {
            "awaiting_promotion" => Progress::Held(message.clone()),
            _ if self.blocked_since.is_some_and(|since| now - since >= BLOCKED_MAX) => {
                let (action, verb) = match *stage as usize == stages.len() {
                    true => ("undo it", "abort"),
                    false => ("skip the stage", "promote --force"),
                };
                Progress::Blocked(CliError::new(message.clone()).hint(format!(
                    "the roll-out continues when nodes return; {action} with `skep service \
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
