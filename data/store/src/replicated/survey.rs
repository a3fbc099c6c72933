//! Checks every page that a recovery would start from.
//!
//! Without a leader, a member may be unable to apply its log, and after a crash its files and
//! checksums can be at different points of it. So pages that the log will replace are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use skep_replication::replay_log;
use skep_wal::StoreFile;
use tokio::sync::Notify;

use super::StoreId;
use super::checksums::{BATCH_BYTES, Digest, UNKNOWN};
use super::copy::StoreCopy;
use super::entry::{Change, Entry};
use super::machine::{Copies, Machine};

/// What the log has yet to do to a copy.
#[derive(Default)]
struct Pending {
    version: u64,
    unfinished: Vec<Digest>,
    written: BTreeSet<(StoreFile, u32)>,
    /// The least length that each file gets.
    pages_min: BTreeMap<StoreFile, u32>,
}

/// Whether there is any store once the log is applied. Fails if a recovery could not read the log.
pub(super) async fn has_stores(machine: &Machine) -> io::Result<bool> {
    let read = |copies: &Copies| {
        let mut stores = BTreeSet::from_iter(copies.all().into_iter().map(|(id, _)| id));
        replay_log(&copies.index.directory().join("log"), &mut |entry| {
            let entry = Entry::decode(entry.data.clone()).ok_or(io::ErrorKind::InvalidData)?;
            match entry.change {
                Change::Create => stores.insert(entry.store),
                Change::Remove => stores.remove(&entry.store),
                _ => false,
            };
            Ok(())
        })?;
        Ok(!stores.is_empty())
    };
    machine.run(read).await
}

/// Fails unless all stores are intact once the log is applied. Notifies `progress` as it reads.
pub(super) async fn check(machine: &Machine, progress: &Notify) -> io::Result<()> {
    for (id, pending) in machine.run(read_log).await? {
        for file in StoreFile::ALL {
            let judge = |damaged: Vec<u32>| {
                let page = damaged.into_iter().find(|page| pending.keeps(file, *page));
                page.map_or(Ok(()), |page| {
                    let name = file.name();
                    Err(io::Error::other(format!("page {page} of {name} in store {id} is damaged")))
                })
            };
            judge(machine.with_copy(id, move |copy, _| check_journal(copy, file)).await?)?;
            let shape = machine.shape(id, file).await?;
            for pages in shape.runs(BATCH_BYTES) {
                let checked = machine.with_copy(id, move |copy, _| copy.check_pages(file, &pages));
                judge(checked.await?.damaged)?;
                progress.notify_one();
            }
        }
    }
    Ok(())
}

impl Pending {
    fn keeps(&self, file: StoreFile, page: u32) -> bool {
        !self.written.contains(&(file, page))
            && self.pages_min.get(&file).is_none_or(|min| page <= *min)
    }

    fn commit(&mut self) {
        self.version += 1;
        for Digest { file, shape, sums } in self.unfinished.drain(..) {
            self.written.extend(sums.into_iter().map(|(page, _)| (file, page)));
            let min = self.pages_min.entry(file).or_insert(shape.pages);
            *min = shape.pages.min(*min);
        }
    }
}

fn read_log(copies: &Copies) -> io::Result<BTreeMap<StoreId, Pending>> {
    let mut stores = BTreeMap::new();
    for (id, copy) in copies.all() {
        stores.insert(id, Pending { version: copy.lock().state.version, ..Pending::default() });
    }
    replay_log(&copies.index.directory().join("log"), &mut |entry| {
        let Entry { store, change } =
            Entry::decode(entry.data.clone()).ok_or(io::ErrorKind::InvalidData)?;
        if change == Change::Remove {
            stores.remove(&store);
        } else if let (Change::Write(batch), Some(pending)) = (change, stores.get_mut(&store))
            && (batch.term, batch.base) == (entry.term.number, pending.version)
        {
            pending.unfinished.truncate(batch.part as usize);
            pending.unfinished.push(Digest::of(&batch.segment));
            if batch.segment.is_commit() {
                pending.commit();
            }
        }
        Ok(())
    })?;
    Ok(stores)
}

/// The pages that a journal lacks, or has with other content.
fn check_journal(copy: &StoreCopy, file: StoreFile) -> io::Result<Vec<u32>> {
    let sums = &copy.sums[file.index()];
    let mut newest = BTreeMap::from_iter(sums.journaled.iter().map(|page| (*page, UNKNOWN)));
    newest
        .extend(copy.read_journal(file, |_| Ok(()))?.into_iter().flatten().flat_map(|it| it.sums));
    let expected = sums.get(&Vec::from_iter(newest.keys().copied()))?;
    let pages = newest.into_iter().zip(expected);
    let damaged = pages.filter(|((_, found), sum)| *sum != UNKNOWN && found != sum);
    Ok(damaged.map(|((page, _), _)| page).collect())
}
