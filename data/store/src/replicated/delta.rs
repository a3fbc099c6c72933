//! Transfers the pages of a database that the receiver of a snapshot lacks.
//!
//! For each window of pages, the sender lists their checksums, the receiver compares them with the
//! content of its files and lists the pages that it wants, and the sender sends those as segments.
//!
//! They are staged in a sparse file, which a later attempt reuses. The old copy stays whole until
//! all have arrived and were read back intact, and that file becomes the new copy's `patch`.
//!
//! If the disk has no room for both and a majority holds the store elsewhere, they are merged
//! earlier. The old copy is then *torn*, until this snapshot, another one or the log completes it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use skep_api::Bytes;
use skep_replication::{SnapshotSpace, Stream};
use skep_storage::DiskReserve;
use skep_wal::{End, Segment, StoreFile};

use super::checksums::{BATCH_BYTES, Checksums, Shape, UNKNOWN, checksum};
use super::index::{create_directory, create_file};
use super::machine::{Machine, SharedCopy};
use super::patch::{self, patch_path};
use super::wire::{read_json, write_json};
use super::{StoreId, on_disk};
use crate::sqlite::database::free_bytes;
use crate::store::remote::{read, write};

/// The pages that share a round trip and a sync.
const WINDOW_BYTES: u32 = 16 << 20;
/// The room that staging leaves above the reserve, for the journals and the log.
const MARGIN_BYTES: u64 = 8 << 20;

/// The two databases of a store that is being received. Its methods block, except for `receive`.
pub(super) struct Patch {
    machine: Machine,
    old: Option<SharedCopy>,
    /// The version that all listed pages belong to.
    version: u64,
    space: SnapshotSpace,
    staging: PathBuf,
    /// The directory of the new copy.
    directory: PathBuf,
    parts: Vec<Part>,
}

struct Part {
    old: Option<File>,
    staged: File,
    /// The staged pages that the old file lacks.
    unmerged: BTreeSet<u32>,
    sums: Checksums,
}

/// Sends a file of a pinned copy. The pages in its journal are listed as unknown, and not sent.
/// Damaged pages are left out if the receiver was told that the copy `lacks_pages`.
pub(super) async fn send(
    machine: &Machine,
    (id, file, shape): (StoreId, StoreFile, Shape),
    lacks_pages: bool,
    mut stream: &mut dyn Stream,
) -> io::Result<()> {
    for pages in shape.runs(WINDOW_BYTES) {
        let listed = machine.with_copy(id, move |copy, _| {
            let n = file.index();
            let sums = pages.iter().zip(copy.known_sums(file, &pages)?);
            let sums =
                sums.map(|(page, sum)| if copy.sums[n].is_in_file(*page) { sum } else { UNKNOWN });
            Ok(Vec::from_iter(sums.flat_map(u64::to_be_bytes)))
        });
        let listed = listed.await?;
        write(&mut stream, listed).await?;
        let wanted: Vec<u32> = read_json(stream).await?;
        for batch in wanted.chunks((BATCH_BYTES / shape.page_size) as usize) {
            let intact = match lacks_pages {
                true => machine.check_pages(id, file, batch.to_vec()).await?.intact,
                false => machine.read_intact(id, file, batch.to_vec()).await?,
            };
            let (numbers, data): (Vec<u32>, Vec<Vec<u8>>) = intact.into_iter().unzip();
            if !numbers.is_empty() {
                let segment = Segment::new(file, shape.pages, &numbers, &data.concat(), End::More)?;
                write(&mut stream, segment.into_bytes()).await?;
            }
        }
        write(&mut stream, Vec::<u8>::new()).await?;
    }
    Ok(())
}

impl Patch {
    /// Fails at once if the store cannot fit. The caller has pinned its old copy.
    pub(super) fn begin(
        machine: Machine,
        (id, version, shapes): (StoreId, u64, [Shape; 2]),
        directory: PathBuf,
        mut space: SnapshotSpace,
    ) -> io::Result<Self> {
        if !shapes.into_iter().all(Shape::is_valid) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let (old, staging) = (machine.0.get(id), machine.0.index.staging_directory(id));
        create_directory(&staging)?;
        // A copy that is torn already has nothing to lose.
        space.may_overwrite |= old.as_ref().is_some_and(|old| old.lock().state.is_torn());
        let open = |directory: &Path, file: StoreFile| patch::open(&directory.join(file.name()));
        let (mut parts, mut needed) = (Vec::new(), 0_u64);
        for (file, shape) in StoreFile::ALL.into_iter().zip(shapes) {
            let staged_bytes = create_file(&staging.join(file.name()))?.metadata()?.blocks() * 512;
            let old = machine
                .0
                .check(old.as_ref().map(|old| open(&old.lock().directory, file)).transpose())?;
            let old_bytes = old.as_ref().map(File::metadata).transpose()?.map_or(0, |it| it.len());
            needed += shape.bytes().saturating_sub(old_bytes + staged_bytes);
            needed += u64::from(shape.pages) * size_of::<u64>() as u64;
            let mut sums = Checksums::new(&directory, file);
            sums.shape = shape;
            parts.push(Part {
                old,
                staged: open(&staging, file)?,
                unmerged: BTreeSet::new(),
                sums,
            });
        }
        check_room(&staging, needed, space.reserve_bytes)?;
        Ok(Self { machine, old, version, space, staging, directory, parts })
    }

    /// The counterpart of [`send`].
    pub(super) async fn receive(
        self,
        file: StoreFile,
        mut stream: &mut dyn Stream,
    ) -> io::Result<Self> {
        let (mut patch, n) = (self, file.index());
        let shape = patch.parts[n].sums.shape;
        for pages in shape.runs(WINDOW_BYTES) {
            let listed: Vec<u8> = read(&mut stream).await?;
            let (wanted, compared) =
                on_disk(move || Ok((patch.compare(n, &pages, &listed)?, patch))).await?;
            patch = compared;
            write_json(stream, &wanted).await?;
            loop {
                let segment: Vec<u8> = read(&mut stream).await?;
                if segment.is_empty() {
                    break;
                }
                let segment = Segment::from_bytes(segment)?;
                patch = on_disk(move || patch.stage(n, &segment).map(|()| patch)).await?;
            }
        }
        Ok(patch)
    }

    /// Puts the databases into the new directory, whose journals lead to `version`.
    pub(super) fn finish(mut self, version: u64) -> io::Result<()> {
        self.check_staged()?;
        for (file, part) in StoreFile::ALL.into_iter().zip(&mut self.parts) {
            part.sums.save(version)?;
            let (staged, to) = (self.staging.join(file.name()), self.directory.join(file.name()));
            if let Some(old) = &self.old {
                part.staged.sync_all()?;
                fs::hard_link(old.lock().directory.join(file.name()), to)?;
                fs::rename(staged, patch_path(&self.directory, file))?;
            } else {
                part.staged.set_len(part.sums.shape.bytes())?;
                fs::rename(staged, to)?;
            }
        }
        fs::remove_dir_all(&self.staging)
    }

    /// Returns those of `pages` that neither file has.
    fn compare(&mut self, n: usize, pages: &[u32], listed: &[u8]) -> io::Result<Vec<u32>> {
        if listed.len() != 8 * pages.len() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let part = &mut self.parts[n];
        // One sync at the end could outlast the sender's patience, and stall the managers' log.
        part.old.iter().chain([&part.staged]).try_for_each(File::sync_data)?;
        if part.sums.is_save_due() {
            part.sums.save(self.version)?;
        }
        let (shape, mut wanted) = (part.sums.shape, Vec::new());
        for (&page, sum) in pages.iter().zip(listed.as_chunks::<8>().0) {
            let sum = u64::from_be_bytes(*sum);
            part.sums.unsaved.insert(page, sum);
            let has = |file: &File| shape.read(file, page).is_ok_and(|data| checksum(&data) == sum);
            if sum == UNKNOWN || part.old.as_ref().is_some_and(has) {
                continue;
            }
            match has(&part.staged) {
                true => part.unmerged.extend(part.old.is_some().then_some(page)),
                false => wanted.push(page),
            }
        }
        Ok(wanted)
    }

    fn stage(&mut self, n: usize, segment: &Segment) -> io::Result<()> {
        let bytes = segment.as_bytes().len() as u64;
        let has_unmerged = self.parts.iter().any(|part| !part.unmerged.is_empty());
        let is_short =
            |needed| check_room(&self.staging, needed, self.space.reserve_bytes).is_err();
        if is_short(bytes + MARGIN_BYTES) {
            // Without unmerged pages, merging only frees what an earlier attempt has staged.
            let merges = if has_unmerged { self.space.may_overwrite } else { is_short(bytes) };
            if merges {
                self.merge()?;
            } else if is_short(bytes) {
                let size = Bytes(self.parts.iter().map(|part| part.sums.shape.bytes()).sum());
                let message = format!(
                    "this node needs up to {size} beside its old copy, which stays while no \
                     majority has the stores; free some space, or start the other members"
                );
                return Err(io::Error::new(io::ErrorKind::StorageFull, message));
            }
            check_room(&self.staging, bytes, self.space.reserve_bytes)?;
        }
        let part = &mut self.parts[n];
        for (page, data) in segment.pages() {
            if part.sums.unsaved.get(&page) != Some(&checksum(data)) {
                return Err(io::Error::other(format!("page {page} has arrived damaged")));
            }
            part.staged.write_all_at(data, part.sums.shape.offset(page))?;
            part.unmerged.extend(part.old.is_some().then_some(page));
        }
        Ok(())
    }

    /// Reads the unmerged pages back. The next attempt fetches a damaged one again.
    fn check_staged(&self) -> io::Result<()> {
        for part in &self.parts {
            let pages = Vec::from_iter(part.unmerged.iter().copied());
            for (&page, sum) in pages.iter().zip(part.sums.get(&pages)?) {
                if checksum(&part.sums.shape.read(&part.staged, page)?) != sum {
                    return Err(io::Error::other(format!("page {page} was damaged on this disk")));
                }
            }
        }
        Ok(())
    }

    /// Moves the staged pages into the old files, to make room.
    fn merge(&mut self) -> io::Result<()> {
        self.check_staged()?;
        for part in &mut self.parts {
            let Some((copy, old)) = self.old.as_ref().zip(part.old.as_ref()) else { continue };
            let pages = Vec::from_iter(std::mem::take(&mut part.unmerged));
            if !pages.is_empty() {
                copy.lock().tear(self.version, &self.machine.0.index)?;
            }
            patch::merge(&part.staged, old, &part.sums, &pages)?;
        }
        Ok(())
    }
}

/// Fails with `StorageFull` unless `needed` bytes fit above the reserve. Blocks.
pub(super) fn check_room(path: &Path, needed: u64, reserve: u64) -> io::Result<()> {
    let free = free_bytes(path, DiskReserve::Bytes(Bytes(0))).map_err(io::Error::other)?;
    let free = free.saturating_sub(reserve);
    if needed <= free {
        return Ok(());
    }
    let (needed, free) = (Bytes(needed), Bytes(free));
    let message = format!(
        "this node needs at least {needed} above its disk reserve, and has {free}; free some space"
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}
