//! Streams a store's pages out of and into a node, for exports and moves.

mod file;
pub(crate) mod streams;

use std::time::Duration;

use skep_api::{Bytes, Id, StoreRecord};
use skep_storage::StoreResult;
use skep_wal::{Segment, StoreFile, Writer};
use tokio::time::timeout;

use self::streams::JobStreams;
use crate::call::failed;
use crate::capture::Follower;
use crate::home::Home;
use crate::home::scratch::Scratch;
use crate::sqlite::database::{blocking, check_space, free_bytes};
use crate::store::Frozen;

/// The rounds of changes that are sent before calls are held, unless one is small.
const ROUNDS_MAX: usize = 8;
/// A round of this size is sent in a moment, even over a slow link.
const SMALL_ROUND_BYTES: usize = 256 << 10;
/// How long open transactions may continue once calls are held.
const TRANSACTION_GRACE: Duration = Duration::from_secs(2);
/// How long calls are held before the fence: well within their own time limit.
const FREEZE_TIME_MAX: Duration = Duration::from_secs(6);
/// How long a fenced store waits for the move to complete before it asks to be served again.
const FENCE_TIME_MAX: Duration = Duration::from_secs(20);
/// The data that a receiver leaves unsynced, and so may have to sync while calls are held.
const UNSYNCED_BYTES_MAX: usize = 8 << 20;

impl Home {
    /// Builds a store from segments, of which the last must be a commit, and syncs it.
    pub(crate) async fn receive(
        &self,
        id: Id<StoreRecord>,
        bytes_max: u64,
        streams: &mut JobStreams<'_>,
    ) -> StoreResult<Scratch> {
        let scratch = self.scratch(id).await?;
        let mut writer = Writer::new(scratch.path());
        let mut lengths = [0; StoreFile::ALL.len()];
        let mut unsynced = 0;
        loop {
            let chunk = streams.receive().await?;
            if chunk.end {
                break;
            }
            unsynced += chunk.data.len();
            let segment = Segment::from_bytes(chunk.data).map_err(failed)?;
            let length = u64::from(segment.file_pages()) * u64::from(segment.page_size());
            let file = usize::from(segment.file() == StoreFile::Sql);
            let growth = length.saturating_sub(std::mem::replace(&mut lengths[file], length));
            if lengths.iter().sum::<u64>() > bytes_max {
                let left = Bytes(bytes_max);
                return Err(failed(format!(
                    "the tenant's disk quota leaves {left} on the new node"
                )));
            }
            let must_sync = unsynced > UNSYNCED_BYTES_MAX;
            unsynced = if must_sync { 0 } else { unsynced };
            let directory = scratch.path().to_owned();
            let reserve = self.reserve;
            writer = blocking(move || {
                check_space(
                    growth.max(segment.as_bytes().len() as u64),
                    free_bytes(&directory, reserve)?,
                )?;
                writer.apply(&segment).map_err(failed)?;
                if must_sync {
                    writer.sync().map_err(failed)?;
                }
                Ok(writer)
            })
            .await?;
        }
        if !writer.is_consistent() || lengths.contains(&0) {
            return Err(failed("the store arrived incomplete"));
        }
        blocking(move || writer.sync().map_err(failed)).await?;
        Ok(scratch)
    }
}

/// Sends a snapshot and the later changes, then holds the store's calls and sends the rest.
async fn send_until_frozen(
    home: &Home,
    id: Id<StoreRecord>,
    follower: &mut Follower,
    streams: &mut JobStreams<'_>,
) -> StoreResult<Frozen> {
    send_round(follower, streams).await?;
    for _ in 0..ROUNDS_MAX {
        if send_round(follower, streams).await? <= SMALL_ROUND_BYTES {
            break;
        }
    }
    let drain = async {
        let frozen = home.freeze(id, TRANSACTION_GRACE).await;
        while send_round(follower, streams).await? > 0 {}
        StoreResult::Ok(frozen)
    };
    timeout(FREEZE_TIME_MAX, drain).await.map_err(|_| {
        failed("the store changes faster than it can be sent; try again with fewer writes")
    })?
}

/// The old home's part of a move: sends everything, and runs `fence` while calls are held. Then it
/// tells the leader, and waits until that has settled the move.
pub(crate) async fn send_and_fence(
    home: &Home,
    id: Id<StoreRecord>,
    mut follower: Follower,
    fence: impl Future<Output = StoreResult<()>>,
    streams: &mut JobStreams<'_>,
) -> StoreResult<()> {
    let frozen = send_until_frozen(home, id, &mut follower, streams).await?;
    fence.await?;
    drop((frozen, follower));
    let finish = async {
        streams.send_piece(Vec::new()).await?;
        streams.receive().await
    };
    // However this ends, the next report settles the fence.
    let _ = timeout(FENCE_TIME_MAX, finish).await;
    Ok(())
}

/// Sends the pages that have changed since the last round, and returns their size.
pub(crate) async fn send_round(
    follower: &mut Follower,
    streams: &mut JobStreams<'_>,
) -> StoreResult<usize> {
    let mut bytes = 0;
    while let Some(segment) = follower.poll().await? {
        let is_commit = segment.is_commit();
        bytes += segment.as_bytes().len();
        streams.send_piece(segment.into_bytes()).await?;
        if is_commit {
            break;
        }
    }
    Ok(bytes)
}
