//! When a node renews its certificate, and the loop that does.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{NodeRole, Time};
use skep_manager::root_digest;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::{Credentials, Identity, Validity};

/// How long a request for a certificate may take: a leader may have to be found first.
pub(super) const ISSUE_TIMEOUT: Duration = Duration::from_secs(10);
/// How much earlier than it was issued a certificate begins.
const BACKDATE: Duration = Duration::from_secs(3600);
/// The wait after a renewal that failed, and how much longer each next one is; Swarm's numbers.
const RETRY_STEP: Duration = Duration::from_secs(5);
/// The longest of these waits, as Swarm's.
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// The clock is looked at this often: it may have been set, and the machine asleep.
const LOOK_MAX: Duration = Duration::from_secs(60);

/// What the node was told about itself by a manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Told {
    /// What its certificate is to say.
    pub(crate) role: NodeRole,
    /// The roots to trust, X.509 DER; the last one signs. None if nothing was said about them.
    pub(crate) roots: Vec<Vec<u8>>,
    /// Whether it is to renew because the root is rotated.
    pub(crate) renew: bool,
}

/// Renews the certificate whenever it must be, until `stop`: some time before it runs out, when the
/// role is another, when the root is rotated. `told` is none until a manager was heard; `manager` gives
/// a channel to one, if any is known.
pub(crate) async fn keep_renewed(
    identity: Arc<Identity>,
    mut told: watch::Receiver<Option<Told>>,
    manager: impl Fn() -> Option<Channel> + Send + Sync,
    stop: CancellationToken,
) {
    let (mut failures, mut point) = (0, random());
    // Once nobody tells any more, only time matters.
    let mut heard = true;
    loop {
        let latest = told.borrow_and_update().clone();
        trust(&identity, latest.as_ref());
        let due = |now| why_now(&identity.current(), latest.as_ref(), now, point);
        let wait = match due(identity.now()) {
            None => {
                failures = 0;
                let at = renewal_at(identity.current().validity, point);
                at.since(identity.now()).min(LOOK_MAX)
            }
            Some(why) => {
                let renewed = renew(&identity, manager()).await;
                let still = due(identity.now());
                match &renewed {
                    Ok(()) => tracing::info!(why, "renewed the certificate"),
                    Err(error) => tracing::warn!(why, %error, "the certificate was not renewed"),
                }
                if renewed.is_ok() && still.is_none() {
                    (failures, point) = (0, random());
                    continue;
                }
                // What managers tell and what they certify may differ for a moment.
                failures += 1;
                retry_after(failures)
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            changed = told.changed(), if heard => heard = changed.is_ok(),
            () = tokio::time::sleep(wait) => {}
        }
    }
}

async fn renew(identity: &Identity, manager: Option<Channel>) -> skep_api::Result<()> {
    let manager = manager.ok_or_else(|| {
        skep_api::Error::new(skep_api::ErrorKind::Unavailable, "no manager is known")
    })?;
    identity.renew(manager).await
}

/// Follows the roots that managers tell, unless its own certificate does not lead there yet.
fn trust(identity: &Identity, told: Option<&Told>) {
    if let Some(Err(error)) = told.map(|told| identity.trust(&told.roots)) {
        tracing::warn!(%error, "the swarm's root certificates changed; renewing first");
    }
}

/// Why the certificate is to be renewed now, if it is.
pub(super) fn why_now(
    current: &Credentials,
    told: Option<&Told>,
    now: Time,
    point: u16,
) -> Option<&'static str> {
    if let Some(told) = told {
        if told.role != current.peer.role {
            return Some("the node's role changed");
        }
        // Told until the managers have heard that it is done.
        let signing = told.roots.last().map(|root| root_digest(root));
        if told.renew && signing != current.issuer {
            return Some("the root is rotated");
        }
        if !told.roots.is_empty() && told.roots != current.roots {
            return Some("the root certificates changed");
        }
    }
    (now >= renewal_at(current.validity, point)).then_some("it expires soon")
}

/// When a certificate is renewed: between 50 and 80 % of its life (semantics part 9), at a `point`
/// that chance chose, so that nodes that joined together do not all ask together.
pub(super) fn renewal_at(validity: Validity, point: u16) -> Time {
    let issued = validity.from.after(BACKDATE).min(validity.until);
    let life = validity.until.since(issued);
    issued.after(life / 2).after(life.mul_f64(0.3 * f64::from(point) / f64::from(u16::MAX)))
}

fn retry_after(failures: u32) -> Duration {
    RETRY_STEP.saturating_mul(failures).min(RETRY_MAX)
}

fn random() -> u16 {
    let mut bytes = [0; 2];
    // Without random numbers all nodes renew at half time: that is early enough.
    let _ = getrandom::fill(&mut bytes);
    u16::from_le_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600;

    fn validity(issued: u64, life: u64) -> Validity {
        Validity { from: Time::from_secs(issued - 3600), until: Time::from_secs(issued + life) }
    }

    #[test]
    fn a_certificate_is_renewed_between_half_and_four_fifths_of_its_life() {
        let of = |life, point| {
            let at = renewal_at(validity(1_000_000, life), point);
            at.since(Time::from_secs(1_000_000)).as_secs()
        };
        assert_eq!((of(90 * DAY, 0), of(90 * DAY, u16::MAX)), (45 * DAY, 72 * DAY));
        assert_eq!((of(3600, 0), of(3600, u16::MAX)), (1800, 2880), "the shortest there is");
        for point in (0..=u16::MAX).step_by(257) {
            assert!((45 * DAY..=72 * DAY).contains(&of(90 * DAY, point)), "{point}");
        }
        assert_eq!(of(0, 0), 0, "one that is worth nothing");
    }

    #[test]
    fn failed_renewals_are_tried_again_less_and_less_often() {
        let waits: Vec<_> = [1, 2, 3, 720, 721, u32::MAX].map(|n| retry_after(n).as_secs()).into();
        assert_eq!(waits, [5, 10, 15, 3600, 3600, 3600]);
    }
}
