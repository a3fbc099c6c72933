//! Checks that every manager sees a directory target.
//!
//! Only the leader writes backups, so the directory must be the same shared one on all managers.
//! They prove it by finding the set's marker there.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use skep_api::{Error, ErrorKind, Node, Result};
use skep_backup::{Location, Target};
use skep_manager_core::backup::BackupSettings;
use skep_wire::pb::peers_client::PeersClient;
use skep_wire::{from_status, pb};
use tonic::Request;

use crate::raft::Group;
use crate::response::{RpcResult, answer};

/// How long a manager may take to check the directory.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);

/// Serves the leader.
pub(crate) struct Peers;

impl Peers {
    pub(crate) async fn check_backup_directory(
        &self,
        request: Request<pb::CheckBackupDirectoryRequest>,
    ) -> RpcResult<pb::CheckBackupDirectoryResponse> {
        let probed = Box::pin(probe(request.into_inner())).await;
        answer(probed.map(|()| pb::CheckBackupDirectoryResponse {}))
    }
}

async fn probe(request: pb::CheckBackupDirectoryRequest) -> Result<()> {
    // Without credentials, this opens no bucket.
    let target = Target::open(&Location::parse(&request.directory, "", "")?, None)?;
    target.probe(&request.set).await
}

/// An error for each other manager that cannot use the target, if that is a directory.
pub(crate) async fn check_managers(group: &Arc<Group>, settings: &BackupSettings) -> Vec<Error> {
    if !settings.target.starts_with('/') {
        return Vec::new();
    }
    let view = group.reader().view();
    let mut checks = Vec::new();
    for node in view.nodes().filter(|node| node.id != group.member.node) {
        if let Some(seat) = &node.seat {
            checks.push(check(PeersClient::new(group.member.links.to(&seat.addr)), node, settings));
        }
    }
    join_all(checks).await.into_iter().flatten().collect()
}

async fn check(
    mut peer: PeersClient<tonic::transport::Channel>,
    node: &Node,
    settings: &BackupSettings,
) -> Option<Error> {
    let (directory, set) = (settings.target.clone(), settings.set.clone());
    let request = pb::CheckBackupDirectoryRequest { directory, set };
    let checked = tokio::time::timeout(CHECK_TIME_MAX, peer.check_backup_directory(request)).await;
    let why = match checked.map(|checked| checked.map_err(|status| from_status(&status))) {
        Ok(Ok(_)) => return None,
        Ok(Err(error)) if error.kind == ErrorKind::NotFound => {
            "it does not see what the leader wrote there".to_owned()
        }
        Ok(Err(error)) => error.message,
        Err(_) => "it does not respond".to_owned(),
    };
    let (host, directory) = (&node.description.hostname, &settings.target);
    let message = format!("manager {host} cannot use the directory {directory}: {why}");
    Some(Error::new(ErrorKind::FailedPrecondition, message).hint(
        "with several managers, mount one shared directory at the same path on all of them, or \
         use a bucket",
    ))
}
