//! Reads a volume's archive from its snapshot. The bases of an incremental one are first downloaded
//! into temporary files.

use std::fs::File;
use std::io::{self, Read};

use skep_api::{Error, ErrorKind, Time};
use skep_backup::layout::Snapshot;
use skep_backup::volume::{Decoder, TrailerReader};

use super::{Named, Object, Source, unreadable};
use crate::{out, warnings};

/// A volume's backup that has not been opened.
pub(crate) struct Archive {
    snapshot: Object,
    /// From the full snapshot on; `None` if one is lost.
    bases: Option<Vec<Object>>,
}

/// Prints a warning at the end of an archive with flaws.
struct Reported(TrailerReader<Box<dyn Read + Send>>);

impl Source {
    /// The archive of a volume's snapshot in a set.
    pub(crate) fn archive(&self, (set, snapshot): (&str, &Snapshot)) -> Archive {
        let bases = self.chain((set, snapshot)).map(|chain| {
            Vec::from_iter(chain.iter().skip(1).rev().map(|it| self.object(it.name(set))))
        });
        Archive { snapshot: self.object(snapshot.name(set)), bases }
    }

    /// A snapshot and then its bases; `None` if one of those is lost.
    pub(super) fn chain<'a>(
        &'a self,
        (set, snapshot): (&str, &'a Snapshot),
    ) -> Option<Vec<&'a Snapshot>> {
        self.sets.iter().find(|it| it.0 == set)?.1.chain(snapshot)
    }

    /// If a snapshot has the files that a restore replaced: whether `at` asks for them. No other
    /// time does, so that a repeated restore does not find them as the newest backup.
    pub(crate) fn undo_for(
        &self,
        (set, snapshot): (&str, &Snapshot),
        at: Option<Time>,
    ) -> Option<bool> {
        let undo_of = |it: &Snapshot| self.manifests.get(set)?.entry(it)?.undo;
        let undo = undo_of(snapshot)?;
        // A later attempt of a stack's restore may have saved the restored files.
        let series = self.sets.iter().find(|it| it.0 == set)?.1.series(&snapshot.subject);
        let is_first = series.iter().find(|it| undo_of(it) == Some(undo)) == Some(snapshot);
        Some(at.is_some_and(|at| (at == undo && is_first) || at == snapshot.time))
    }
}

impl Archive {
    /// The tar archive. It blocks, and so does the reader.
    pub(crate) fn open(self) -> io::Result<impl Read + Send> {
        self.open_with_trailer().map(Reported)
    }

    /// The same, for a caller that reports the flaws itself.
    pub(crate) fn open_with_trailer(self) -> io::Result<TrailerReader<Box<dyn Read + Send>>> {
        let Self { mut snapshot, bases } = self;
        let bases = bases.ok_or_else(|| {
            let reason = "the target has lost a snapshot that it builds on";
            io::Error::other(format!("cannot read {}: {reason}", snapshot.name))
        })?;
        if bases.is_empty() {
            return snapshot.open().map(TrailerReader::new);
        }
        let bases = bases.into_iter().map(download).collect::<io::Result<_>>()?;
        let decoder = Decoder::new(snapshot.decrypt()?, bases);
        let plaintext = Box::new(decoder.map_err(|error| unreadable(&snapshot.name, &error))?);
        Ok(TrailerReader::new(Box::new(Named { plaintext, name: snapshot.name })))
    }
}

fn download(base: Object) -> io::Result<File> {
    let interruption = base.interruption.clone();
    let copy = || {
        let mut file = tempfile::tempfile()?;
        io::copy(&mut base.open()?, &mut file).map(|_| file)
    };
    copy().map_err(|error| {
        // Only the file's errors come from the operating system.
        if error.raw_os_error().is_none() {
            return error;
        }
        interruption.record();
        let message = format!("cannot write a temporary file: {error}");
        let error = Error::new(ErrorKind::FailedPrecondition, message);
        io::Error::other(
            error.hint("set TMPDIR to a directory with room for three times the volume"),
        )
    })
}

impl Read for Reported {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        if count == 0
            && !buffer.is_empty()
            && let Some(trailer) = self.0.take_trailer().filter(|it| it.flaws.count > 0)
        {
            let (volume, flaws) = (trailer.volume, trailer.flaws);
            out::warn(warnings::flawed_volume(volume, flaws));
        }
        Ok(count)
    }
}
