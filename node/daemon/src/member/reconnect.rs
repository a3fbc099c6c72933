//! What keeps members in contact: announcing a new address, and readmission.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{ErrorKind, Result};
use tokio::time::sleep;

use super::{Member, MemberContext};
use crate::identity::NodeKey;
use crate::swarm::addressing::NodeAddresses;

/// The first and the longest pause between requests for readmission.
const READMISSION_RETRY_MIN: Duration = Duration::from_secs(1);
const READMISSION_RETRY_MAX: Duration = Duration::from_secs(60);

impl Member {
    /// Announces a new address to the swarm. Tasks keep running.
    pub(crate) async fn advertise(&self, place: NodeAddresses) {
        let old = self.common.place.send_replace(place.clone());
        self.common.remotes.set_own_addresses(super::own_addresses(&place));
        if old.ip() != place.ip() {
            // A connection from the old address would stay silent until the next heartbeat.
            self.common.remotes.switch_manager();
            self.common.addr.send_replace(place.ip().to_string());
        }
        if let Some(manager) = self.manager().await {
            manager.advertise(&place.advertise_addr);
        }
    }

    /// How to replace the certificate, if it has expired.
    pub(crate) fn expiry_hint(&self) -> Option<String> {
        self.common.identity.check_expiry().err()?.hint
    }
}

/// Requests readmission while the node has no session. It does so, less often, even if the certificate
/// looks valid: a device without a real-time clock cannot tell.
pub(super) async fn seek_readmission(common: Arc<MemberContext>) {
    // The key stays the same across attempts, in case a response is lost.
    let (mut retry, mut key, mut logged) = (READMISSION_RETRY_MIN, None, None);
    loop {
        let is_expired = common.identity.check_expiry().is_err();
        sleep(if is_expired { retry } else { READMISSION_RETRY_MAX }).await;
        retry = (retry + READMISSION_RETRY_MIN).min(READMISSION_RETRY_MAX);
        if common.worker.is_managed() {
            continue;
        }
        key = key.or_else(|| NodeKey::generate().ok());
        let Some(new_key) = &key else { continue };
        match Box::pin(request_readmission(&common, new_key)).await {
            Ok(()) => {
                tracing::info!("this node was readmitted and has a new certificate");
                (key, logged) = (None, None);
            }
            Err(error) if is_expired && logged.as_ref() != Some(&error) => {
                tracing::error!(%error, hint = error.hint, "this node's certificate has expired");
                logged = Some(error);
            }
            Err(error) => tracing::debug!(%error, "this node was not readmitted"),
        }
    }
}

/// Tries each manager until one accepts.
async fn request_readmission(common: &MemberContext, key: &NodeKey) -> Result<()> {
    let mut outcome = Err(skep_api::Error::new(ErrorKind::Unavailable, "no manager is known"));
    for manager in common.remotes.candidates() {
        outcome = match common.identity.is_dated_past(&manager).await {
            true => common.identity.request_date(&manager, key).await,
            false => common.identity.request_readmission(&manager, key).await,
        };
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}
