//! An overlay's open files.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock, Weak};

use rustix::fs::{AtFlags, FileType, OFlags, linkat, unlinkat};
use rustix::io::Errno;
use wasmtime_wasi::p2::bindings::filesystem::types::PathFlags;

use super::{Identity, Metadata, Overlay, Place, State, open_file};

const OPEN_PREFIX: &str = crate::WritableLayer::OPEN_PREFIX;

/// What all descriptors of one file share.
pub(crate) struct OpenFile {
    pub(super) overlay: Arc<Overlay>,
    pub(super) identity: Identity,
    /// Set if it was first opened in the image.
    pub(super) lower_path: Option<String>,
    /// The copy that has since replaced the image's file.
    pub(super) copy: OnceLock<Arc<File>>,
    /// Its name in the layer once the task has removed it. Without one, it would not be measured.
    kept_as: OnceLock<String>,
}

pub(super) enum Entry {
    File(File, Arc<OpenFile>),
    /// Its path without links.
    Directory(String),
}

impl Overlay {
    pub(super) fn open(
        self: &Arc<Self>,
        path: &str,
        links: PathFlags,
        flags: OFlags,
    ) -> io::Result<Entry> {
        if !flags.intersects(OFlags::WRONLY | OFlags::RDWR) {
            let state = self.read()?;
            let place = self.walk(&state, path, links)?.last;
            if place.found()?.kind == FileType::Directory {
                return Ok(Entry::Directory(place.path));
            }
            let file = open_file(self.side(&state, &place)?, &place.path, flags)?;
            return self.register(&state, file, place);
        }
        let state = &mut *self.write()?;
        let is_exclusive = flags.contains(OFlags::CREATE | OFlags::EXCL);
        let links = if is_exclusive { PathFlags::empty() } else { links };
        let mut walk = self.walk_to_change(state, path, links)?;
        let open = |state: &State, path: &str| open_file(state.upper()?, path, flags);
        let file = match walk.last.kind() {
            None if !flags.contains(OFlags::CREATE) => return Err(Errno::NOENT.into()),
            None if path.ends_with('/') => return Err(Errno::ISDIR.into()),
            None => self.create(state, &mut walk, open)?,
            Some(_) if is_exclusive => return Err(Errno::EXIST.into()),
            Some(FileType::Directory) => return Err(Errno::ISDIR.into()),
            Some(FileType::Symlink) => return Err(Errno::LOOP.into()),
            Some(_) => {
                let bytes = if flags.contains(OFlags::TRUNC) { 0 } else { u64::MAX };
                self.copy_up(state, &mut walk, bytes)?;
                self.note_write(&walk.last);
                self.layer.space.removed();
                open(state, &walk.last.path)?
            }
        };
        state.journal.sync()?;
        self.note_file(&walk.last);
        walk.last.upper = Some(Metadata::of(file.as_fd())?);
        self.register(state, file, walk.last)
    }

    /// Lets the descriptors of an image's file read its new copy.
    pub(super) fn redirect_readers(
        &self,
        state: &State,
        path: &str,
        original: &Metadata,
    ) -> io::Result<()> {
        if let Some(open) = self.find_open(original.identity) {
            let copy = open_file(state.upper()?, path, OFlags::RDONLY)?;
            open.copy.get_or_init(|| Arc::new(copy));
        }
        Ok(())
    }

    /// Keeps a file that is about to lose its last name within the layer's limit.
    pub(super) fn keep_if_open(
        &self,
        state: &State,
        path: &str,
        found: &Metadata,
    ) -> io::Result<()> {
        if let Some(open) = self.find_open(state.identity(found)) {
            let name = format!("{}/{OPEN_PREFIX}{}", self.layer.name, found.identity.1);
            linkat(state.upper()?, path, self.layer.space.descriptor(), &name, AtFlags::empty())?;
            open.kept_as.get_or_init(|| name);
        }
        Ok(())
    }

    fn find_open(&self, identity: Identity) -> Option<Arc<OpenFile>> {
        self.open.lock().get(&identity).and_then(Weak::upgrade)
    }

    fn register(self: &Arc<Self>, state: &State, file: File, place: Place) -> io::Result<Entry> {
        let identity = state.identity(&place.found()?);
        let mut all = self.open.lock();
        let open = all.get(&identity).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lower_path = place.upper.is_none().then_some(place.path);
            let (copy, kept_as) = Default::default();
            Arc::new(OpenFile { overlay: self.clone(), identity, lower_path, copy, kept_as })
        });
        all.insert(identity, Arc::downgrade(&open));
        Ok(Entry::File(file, open))
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let mut all = self.overlay.open.lock();
        if all.get(&self.identity).is_some_and(|open| open.strong_count() == 0) {
            all.remove(&self.identity);
        }
        drop(all);
        if let Some(name) = self.kept_as.get() {
            let space = &self.overlay.layer.space;
            // Otherwise it is removed with the layer.
            let _ = unlinkat(space.descriptor(), name, AtFlags::empty());
            space.removed();
        }
    }
}
