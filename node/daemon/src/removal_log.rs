//! Reports the volumes that users remove or overwrite on this node to the leader, for the audit log.
//!
//! A removal with `--force` needs no leader, so its report stays in a file until a leader has it.
//! The file is written after the removal, which must also work on a full disk.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use skep_api::{Caller, Error, Remote, Result};
use skep_wire::pb;
use skep_wire::pb::broker_client::BrokerClient;
use tonic::{Code, Request};

use crate::control::caller;
use crate::swarm::{State, Swarm};

/// How long the user's response waits for the entry.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long one report may take.
const REPORT_TIME_MAX: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The stored form of a [`pb::ReportRemovalRequest`].
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    volumes: Vec<String>,
    is_prune: bool,
    pub(crate) is_import: bool,
    credential: String,
    from: String,
}

/// A report about the user of `request`, without volumes yet.
pub(crate) fn report_of<T>(request: &Request<T>, is_prune: bool) -> Report {
    let credential = match caller(request) {
        Caller::User(proof) => proof.to_string(),
        _ => String::new(),
    };
    let from = request.extensions().get::<Remote>().map(|it| it.0.to_string()).unwrap_or_default();
    Report { volumes: Vec::new(), is_prune, is_import: false, credential, from }
}

/// Runs `remove`, and reports the volumes that it has listed, even if it fails or its user disconnects.
pub(crate) async fn logged<T: Send + 'static>(
    swarm: Arc<Swarm>,
    mut report: Report,
    remove: impl Future<Output = (Vec<String>, Result<T>)> + Send + 'static,
) -> Result<T> {
    let work = tokio::spawn(skep_api::boxed(async move {
        let outcome;
        (report.volumes, outcome) = remove.await;
        if !report.volumes.is_empty() {
            let verb = if report.is_import { "imported into" } else { "removed" };
            tracing::info!(volumes = ?report.volumes, from = report.from, "a user {verb} volumes");
            let nanos = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
            let file = swarm.machine().data_dir.removals().join(format!("{nanos:020}.json"));
            let (path, stored) = (file.clone(), report.clone());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&path, &stored)).await
            {
                tracing::warn!(%error, "the audit entry of a removal will not survive a restart");
            }
            let sent = tokio::spawn(skep_api::boxed(send(Arc::downgrade(&swarm), file, report)));
            let _ = tokio::time::timeout(WAIT_MAX, sent).await;
        }
        outcome
    }));
    work.await.map_err(|error| Error::internal(format!("removing a volume: {error}")))?
}

/// Sends the reports that no leader had accepted when the daemon stopped.
pub(crate) fn resume(swarm: &Arc<Swarm>) {
    let (reports, swarm) = (saved(&swarm.machine().data_dir.removals()), Arc::downgrade(swarm));
    tokio::spawn(skep_api::boxed(async move {
        for (file, report) in reports {
            send(swarm.clone(), file, report).await;
        }
    }));
}

fn save(file: &Path, report: &Report) -> io::Result<()> {
    file.parent().map_or(Ok(()), skep_durable::create_directories)?;
    skep_durable::replace(file, &serde_json::to_vec(report)?, skep_durable::PRIVATE)
}

/// The readable reports in `directory`, oldest first.
fn saved(directory: &Path) -> Vec<(PathBuf, Report)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries.map(|it| it.path()).collect();
    files.sort();
    let read = |file: &Path| io::Result::Ok(serde_json::from_slice(&fs::read(file)?)?);
    let report = |file: PathBuf| match read(&file) {
        Ok(report) => Some((file, report)),
        Err(error) => {
            tracing::warn!(%error, file = %file.display(), "cannot read a removal's audit entry");
            None
        }
    };
    files.into_iter().filter_map(report).collect()
}

async fn send(swarm: Weak<Swarm>, file: PathBuf, report: Report) {
    let Report { volumes, is_prune, is_import, credential, from } = report;
    let request = pb::ReportRemovalRequest { volumes, is_prune, is_import, credential, from };
    while let Some(swarm) = swarm.upgrade() {
        let is_settled = is_settled(swarm, request.clone());
        if tokio::time::timeout(REPORT_TIME_MAX, is_settled).await == Ok(true) {
            // A file that stays only repeats the entry after a restart.
            let _ = fs::remove_file(file);
            return;
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Makes one attempt. A node that is in no swarm, or has been removed from it, has no audit log.
async fn is_settled(swarm: Arc<Swarm>, request: pb::ReportRemovalRequest) -> bool {
    let mut leader = match &*swarm.state().await {
        State::Member(member) => BrokerClient::new(member.channel.clone()),
        State::Locked(_) => return false,
        State::Outside => return true,
    };
    drop(swarm);
    let refusal = leader.report_removal(request).await.err();
    refusal.is_none_or(|it| matches!(it.code(), Code::PermissionDenied | Code::NotFound))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_of_level_11_opens_whole_beside_a_damaged_one() -> io::Result<()> {
        let golden = include_str!("../../../tests/golden/level-11.removal.json").trim_end();
        let root = tempfile::tempdir()?;
        let directory = root.path().join("removals");
        assert!(saved(&directory).is_empty());
        save(&directory.join("2.json"), &serde_json::from_str(golden)?)?;
        fs::write(directory.join("1.json"), &golden[1..])?;
        let [(file, report)] = &saved(&directory)[..] else { panic!("one report is readable") };
        assert_eq!(report.volumes, ["data", "uploads"]);
        assert_eq!(fs::read_to_string(file)?, golden);
        Ok(())
    }
}
