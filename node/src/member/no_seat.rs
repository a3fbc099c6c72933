//! The worker-only build's counterpart of `seat`: its member never has a manager.

use std::sync::Arc;

use skep_api::{Error, Result, SecretBytes};

use super::{Common, Member};
use crate::identity::Identity;
use crate::remotes::Remotes;
use crate::routes::Part;
use crate::swarm::Machine;

pub(crate) enum OwnManager {}

pub(super) enum RunningManager {}

impl RunningManager {
    pub(super) fn open(manager: OwnManager, _: &Machine, _: &Arc<Identity>, _: &Remotes) -> Self {
        match manager {}
    }

    pub(super) fn part(&self) -> Part {
        match *self {}
    }

    pub(super) fn is_only_manager(&self) -> bool {
        match *self {}
    }

    pub(super) async fn give_up(self, _: &Remotes) {}
}

impl Member {
    pub(crate) async fn unlock_key(&self) -> Option<SecretBytes> {
        None
    }
}

impl Common {
    /// Fails. Only a released manager promotes this node, which then continues as a worker.
    pub(super) async fn start_own_manager(&self) -> Result<RunningManager> {
        Err(crate::worker_only::no_manager()
            .hint("demote this node with `skep node demote`, or install the `skep` package"))
    }

    pub(super) async fn manager_failed(&self) -> Error {
        std::future::pending().await
    }
}

pub(super) async fn contact_nodes(_: Arc<Common>) {}
