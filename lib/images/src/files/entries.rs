//! Reading tar archives in bounded memory.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use skep_api::Bytes;

use super::invalid;

/// The largest header of an entry with its long names and attributes, which `tar` reads into
/// memory without a limit of its own. A path has at most 4 KiB.
const HEADER_MAX: Bytes = Bytes::kib(64);

/// Opens a layer. Its content says whether it is compressed: media types are often wrong.
pub(crate) fn open_layer(path: &Path) -> io::Result<Box<dyn Read>> {
    let mut file = BufReader::new(File::open(path)?);
    Ok(match file.fill_buf()? {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(file)),
        _ => Box::new(file),
    })
}

/// Visits the entries of an archive. `visit` must bound their number and their sizes.
pub(crate) fn for_each_entry(
    source: impl Read,
    mut visit: impl FnMut(&mut tar::Entry<'_, &mut dyn Read>) -> io::Result<()>,
) -> io::Result<()> {
    let allowance = Cell::new(HEADER_MAX.0);
    let mut source = Metered { source, allowance: &allowance };
    let mut archive = tar::Archive::new(&mut source as &mut dyn Read);
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_gnu_sparse() {
            return Err(invalid("sparse files are not supported".to_owned()));
        }
        allowance.set(entry.size());
        visit(&mut entry)?;
        io::copy(&mut entry, &mut io::sink())?;
        allowance.set(HEADER_MAX.0);
    }
    Ok(())
}

struct Metered<'a, R> {
    source: R,
    allowance: &'a Cell<u64>,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        let left = self.allowance.get().checked_sub(read as u64);
        let too_large = || invalid(format!("a tar header is larger than {HEADER_MAX}"));
        self.allowance.set(left.ok_or_else(too_large)?);
        Ok(read)
    }
}
