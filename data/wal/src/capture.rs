//! A store with its followers.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Instant;

use serde::{Deserialize, Serialize};

use crate::follower::Follower;
use crate::page_set::PageSet;
use crate::source::{FileMark, PageCheck, Source};
use crate::{Segment, StoreFile, StoreFiles};

/// Reads a store for any number of followers, while SQLite writes it.
///
/// From before [`Self::open`], SQLite must not run a checkpoint by itself. To run one, hold back the
/// database's writers, then call [`Self::scan`], [`Self::confirm`] and [`Self::begin_checkpoint`],
/// let SQLite run it, and call [`Self::end_checkpoint`].
///
/// Methods that take the files block. After an error, the value is unusable.
pub struct Capture {
    sources: [Source; 2],
    followers: BTreeMap<FollowerId, Follower>,
    last_id: u64,
    position: u64,
    changed_at: Instant,
}

/// A follower of one [`Capture`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FollowerId(u64);

/// The state that a new follower's copy has.
#[derive(Debug, Clone, Copy)]
pub enum Start<'a> {
    /// None: its first round is a snapshot.
    Empty,
    /// The store's current state.
    Current,
    /// That of an earlier follower.
    After(&'a Mark),
}

/// Identifies a state of a store's files, so that a follower can resume after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark(pub(crate) [FileMark; 2]);

/// A state of the store.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// The number of transactions since the capture was opened.
    pub position: u64,
    /// When the last of them was scanned, or else when the capture was opened.
    pub since: Instant,
    /// The state of the files.
    pub mark: Mark,
}

/// The segments of a store that nothing writes meanwhile. The last one is a commit.
pub struct Snapshot {
    files: StoreFiles,
    /// `None` after the commit or an error.
    reader: Option<(Capture, FollowerId)>,
}

impl Capture {
    /// Scans the logs of both databases.
    pub fn open(files: &StoreFiles) -> io::Result<Self> {
        let key_value = Source::open(files, StoreFile::KeyValue)?;
        let sql = Source::open(files, StoreFile::Sql)?;
        Ok(Self {
            sources: [key_value, sql],
            followers: BTreeMap::new(),
            last_id: 0,
            position: 0,
            changed_at: Instant::now(),
        })
    }

    /// Adds a follower. Returns `None` if the changes since a mark are no longer known.
    pub fn follow(
        &mut self,
        files: &StoreFiles,
        start: Start<'_>,
    ) -> io::Result<Option<FollowerId>> {
        let mut changed = <[PageSet; 2]>::default();
        for file in StoreFile::ALL {
            self.scan(files, file)?;
            let source = &self.sources[file.index()];
            let pages = &mut changed[file.index()];
            match start {
                Start::Empty => pages.insert_between(0, source.pages),
                Start::Current => {}
                Start::After(mark) => match source.changes_since(files, &mark.0[file.index()])? {
                    Some(since) => *pages = since,
                    None => return Ok(None),
                },
            }
        }
        self.last_id += 1;
        self.followers.insert(FollowerId(self.last_id), Follower::new(changed));
        Ok(Some(FollowerId(self.last_id)))
    }

    /// Checks every page that is read from a database file from now on.
    pub fn check_pages(&mut self, check: PageCheck) {
        self.sources.iter_mut().for_each(|source| source.check = Some(check));
    }

    /// The first page that has failed that check for a follower. Its last segment may have it.
    pub fn damage(&self, id: FollowerId) -> Option<(StoreFile, u32)> {
        self.followers.get(&id)?.damage
    }

    /// Removes a follower.
    pub fn unfollow(&mut self, id: FollowerId) {
        self.followers.remove(&id);
    }

    /// Finds the transactions that were committed to a database since its last scan.
    pub fn scan(&mut self, files: &StoreFiles, file: StoreFile) -> io::Result<()> {
        let followers = &mut self.followers;
        let count = self.sources[file.index()].scan(files, |source, log, transaction| {
            let mut followers = followers.values_mut();
            followers.try_for_each(|it| it.record(files, (file, source, log), transaction))
        })?;
        if count > 0 {
            self.position += count;
            self.changed_at = Instant::now();
        }
        Ok(())
    }

    /// The next segment for a follower, or `None` if it has every committed transaction.
    pub fn read(&mut self, files: &StoreFiles, id: FollowerId) -> io::Result<Option<Segment>> {
        if !self.followers.get(&id).is_some_and(Follower::is_in_round) {
            StoreFile::ALL.into_iter().try_for_each(|file| self.scan(files, file))?;
        }
        let state = self.state();
        let follower = self.followers.get_mut(&id).ok_or(io::ErrorKind::NotFound)?;
        follower.read(files, &mut self.sources, state)
    }

    /// The state of a follower's copy at its last commit, or `None` before the first.
    pub fn progress(&self, id: FollowerId) -> Option<Progress> {
        let follower = self.followers.get(&id)?;
        // After a checkpoint, the same state has a newer mark.
        if follower.is_current() { Some(self.state()) } else { follower.reached }
    }

    /// The number of transactions that were scanned since the capture was opened.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Whether a checkpoint of a database is due.
    pub fn needs_checkpoint(&self, file: StoreFile) -> bool {
        self.sources[file.index()].needs_checkpoint()
    }

    /// Whether [`Self::confirm`] would make scans much cheaper.
    pub fn needs_confirmation(&self, file: StoreFile) -> bool {
        self.sources[file.index()].needs_confirmation()
    }

    /// Checks the last scan against the number of frames that SQLite reports for the log. No
    /// transaction may have written since before that scan.
    pub fn confirm(&mut self, file: StoreFile, frames: u32) -> io::Result<()> {
        self.sources[file.index()].confirm(frames)
    }

    /// Lets SQLite change the database file, and restart its log.
    pub fn begin_checkpoint(&mut self, files: &StoreFiles, file: StoreFile) -> io::Result<()> {
        self.sources[file.index()].begin_checkpoint(files)
    }

    /// Records that the database file holds `copied` frames of its log; 0 if that is unknown.
    pub fn end_checkpoint(
        &mut self,
        files: &StoreFiles,
        file: StoreFile,
        copied: u32,
    ) -> io::Result<()> {
        self.sources[file.index()].end_checkpoint(files, copied)
    }

    fn state(&self) -> Progress {
        let mark = Mark(self.sources.each_ref().map(Source::mark));
        Progress { position: self.position, since: self.changed_at, mark }
    }
}

impl Snapshot {
    /// Reads the store in `directory`. This process must have no connection to it.
    pub fn open(directory: impl AsRef<Path>) -> io::Result<Self> {
        let files = StoreFiles::new(directory.as_ref());
        let mut capture = Capture::open(&files)?;
        let reader = capture.follow(&files, Start::Empty)?.map(|id| (capture, id));
        Ok(Self { files, reader })
    }
}

impl Iterator for Snapshot {
    type Item = io::Result<Segment>;

    fn next(&mut self) -> Option<Self::Item> {
        let (capture, id) = self.reader.as_mut()?;
        let segment = capture.read(&self.files, *id).transpose()?;
        if !segment.as_ref().is_ok_and(|segment| !segment.is_commit()) {
            self.reader = None;
        }
        Some(segment)
    }
}
