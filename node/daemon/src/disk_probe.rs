//! Detects the conditions of the disk that holds the data directory.
//!
//! The probe writes nothing, so it does not wear a flash device.
//!
//! | call | shows |
//! |---|---|
//! | unlinking a name that does not exist | a read-only mount, and a frozen file system |
//! | opening a file for writing | a file system that shut itself down after an error |
//! | `statvfs` | a full disk |
//! | syncing a clean file, on every fifth probe | a device that does not respond |

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use rustix::io::Errno;
use skep_api::NodeCondition::{DiskFull, DiskReadOnly, DiskStalled};
use skep_api::{Bytes, Error, NodeCondition, NodeConditions, RaisedCondition};
use skep_storage::DiskReserve;
use skep_wire::{from_status, to_status};
use tonic::Status;

use crate::swarm::Machine;

const PROBE_EVERY: Duration = Duration::from_secs(2);
/// A sync flushes the device's cache, which slows other writers, so most probes leave it out.
const PROBES_PER_SYNC: u64 = 5;
/// A busy SD card takes a few seconds to sync.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// Writes are refused just before the reserve is reached. Twice this much clears the condition.
const FULL_MARGIN: Bytes = Bytes::mib(8);
/// Fewer free inodes than this do not suffice for an image or a volume.
const INODES_MIN: u64 = 16;
/// No file has this name.
const ABSENT: &str = ".disk-probe";

/// What one probe found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Reading {
    is_read_only: bool,
    /// The bytes that tasks may still write, if the file system tells.
    room: Option<u64>,
}

/// Keeps the disk's conditions up to date for as long as it is polled.
pub(crate) async fn watch(machine: &Machine) -> Infallible {
    let file = machine.data_dir.lock_file();
    let reserve = machine.config.disk_reserve;
    let probe = move |syncs| {
        let file = file.clone();
        async move {
            let reading = tokio::task::spawn_blocking(move || read(&file, reserve, syncs));
            reading.await.unwrap_or_default()
        }
    };
    follow(probe, &machine.conditions).await
}

/// The warnings for `skep info`, which work even if the managers cannot store the conditions.
pub(crate) fn warnings(conditions: &NodeConditions) -> Vec<String> {
    let of_disk = conditions.current().into_iter().filter(|condition| condition.is_of_disk());
    of_disk.map(|it| format!("WARNING: this node's {it}; {}", it.remedy())).collect()
}

/// Middleware for the node's own gRPC services: names the condition in an error that it causes.
pub(crate) async fn explain_errors(
    State(conditions): State<NodeConditions>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    let message = conditions.explain_if_related(status.message());
    if message == status.message() {
        return response;
    }
    to_status(&Error { message, ..from_status(&status) }).into_http()
}

/// Only one probe runs at a time, so a hung disk holds one thread.
async fn follow<F: Future<Output = Reading>>(
    probe: impl Fn(bool) -> F,
    conditions: &NodeConditions,
) -> Infallible {
    let mut raised = Raised { conditions, guards: BTreeMap::new() };
    let mut count = 0_u64;
    loop {
        count += 1;
        // Only a prompt sync clears a stall.
        let syncs = count.is_multiple_of(PROBES_PER_SYNC) || raised.has(DiskStalled);
        let mut probing = std::pin::pin!(probe(syncs));
        let prompt = tokio::time::timeout(STALLED_AFTER, &mut probing).await;
        raised.set(DiskStalled, prompt.is_err());
        let reading = match prompt {
            Ok(reading) => reading,
            Err(_) => probing.await,
        };
        let margin = FULL_MARGIN.0 * if raised.has(DiskFull) { 2 } else { 1 };
        raised.set(DiskReadOnly, reading.is_read_only);
        raised.set(DiskFull, reading.room.is_some_and(|room| room < margin));
        tokio::time::sleep(PROBE_EVERY).await;
    }
}

/// The conditions that the probe has raised.
struct Raised<'a> {
    conditions: &'a NodeConditions,
    guards: BTreeMap<NodeCondition, RaisedCondition>,
}

impl Raised<'_> {
    fn has(&self, condition: NodeCondition) -> bool {
        self.guards.contains_key(&condition)
    }

    fn set(&mut self, condition: NodeCondition, holds: bool) {
        if holds && !self.has(condition) {
            self.guards.insert(condition, self.conditions.raise(condition));
            tracing::warn!("this node's {condition}; {}", condition.remedy());
        } else if !holds && self.guards.remove(&condition).is_some() {
            tracing::info!("the condition {} has cleared", condition.name());
        }
    }
}

/// Probes the disk through an existing file. Blocks for as long as the disk does.
fn read(file: &Path, reserve: DiskReserve, syncs: bool) -> Reading {
    let unlinked = fs::remove_file(file.with_file_name(ABSENT));
    let opened = OpenOptions::new().write(true).open(file);
    let synced = opened.and_then(|file| if syncs { file.sync_data() } else { Ok(()) });
    let refuses = |result: &io::Result<()>| {
        let errno = result.as_ref().err().and_then(Errno::from_io_error);
        matches!(errno, Some(Errno::ROFS | Errno::IO))
    };
    let disk = rustix::fs::statvfs(file).ok().filter(|disk| disk.f_blocks > 0);
    let room = disk.map(|disk| {
        let reserved = reserve.of(disk.f_blocks.saturating_mul(disk.f_frsize));
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        // Some file systems have no limit on inodes, and report none.
        let has_inodes = disk.f_files == 0 || disk.f_favail >= INODES_MIN;
        if has_inodes { free.saturating_sub(reserved) } else { 0 }
    });
    Reading { is_read_only: refuses(&unlinked) || refuses(&synced), room }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn conditions_follow_the_disk_and_clear_by_themselves() {
        let with_room = |mib| Some(Reading { is_read_only: false, room: Some(Bytes::mib(mib).0) });
        // `None` is a disk that hangs.
        let disk = tokio::sync::watch::Sender::new(with_room(100));
        let probe = |_| {
            let mut disk = disk.subscribe();
            async move { disk.wait_for(Option::is_some).await.unwrap().unwrap() }
        };
        let conditions = NodeConditions::default();
        let steps = async {
            for (state, seconds, expected) in [
                (None, 4, &[][..]),
                (None, 4, &[DiskStalled]),
                (with_room(100), 3, &[]),
                (with_room(7), 3, &[DiskFull]),
                (with_room(12), 3, &[DiskFull]),
                (with_room(17), 3, &[]),
                (with_room(12), 3, &[]),
                (Some(Reading { is_read_only: true, room: None }), 3, &[DiskReadOnly]),
                (with_room(100), 3, &[]),
            ] {
                disk.send_replace(state);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                assert_eq!(conditions.current(), expected, "{state:?}");
            }
        };
        tokio::select! {
            never = follow(probe, &conditions) => match never {},
            () = steps => {}
        }
    }

    #[test]
    fn a_probe_changes_no_file_and_counts_the_reserve() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("lock");
        fs::write(&file, "").unwrap();
        let modified =
            || [&*file, directory.path()].map(|it| it.metadata().unwrap().modified().unwrap());
        let before = modified();
        let reading = read(&file, DiskReserve::Bytes(Bytes(0)), true);
        assert!(!reading.is_read_only && reading.room > Some(0), "{reading:?}");
        assert_eq!(read(&file, DiskReserve::Percent(100), true).room, Some(0));
        assert_eq!(modified(), before);
    }
}
