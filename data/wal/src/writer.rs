//! Applies segments to plain files.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rustix::fs::OFlags;

use crate::Segment;
use crate::files::open;

/// Writes a copy of a store. SQLite must not have the copy open, and it must have no logs.
///
/// Applying segments again, in order and up to the last one, gives the same files.
#[derive(Debug)]
pub struct Writer {
    directory: PathBuf,
    files: [Option<File>; 2],
    is_consistent: bool,
}

impl Writer {
    /// A writer for an existing directory. Each file is opened or created by its first segment.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self { directory: directory.into(), files: [None, None], is_consistent: false }
    }

    /// Sets the length of the segment's file and writes its pages, without syncing.
    pub fn apply(&mut self, segment: &Segment) -> io::Result<()> {
        self.is_consistent = false;
        let file = match &mut self.files[segment.file().index()] {
            Some(file) => file,
            none => {
                let path = self.directory.join(segment.file().name());
                none.insert(open(&path, OFlags::WRONLY | OFlags::CREATE)?)
            }
        };
        let page_size = u64::from(segment.page_size());
        let bytes = u64::from(segment.file_pages()) * page_size;
        if file.metadata()?.len() != bytes {
            file.set_len(bytes)?;
        }
        for (number, page) in segment.pages() {
            file.write_all_at(page, u64::from(number - 1) * page_size)?;
        }
        self.is_consistent = segment.is_commit();
        Ok(())
    }

    /// Whether the last segment was a commit.
    pub fn is_consistent(&self) -> bool {
        self.is_consistent
    }

    /// Makes the files that it has written, and their names, durable.
    pub fn sync(&self) -> io::Result<()> {
        self.files.iter().flatten().try_for_each(File::sync_all)?;
        File::open(&self.directory)?.sync_all()
    }
}
