//! A digest of a volume's names, links and contents, which is the same on every file system.

use std::io::{self, Write};

use ring::digest::{Context, SHA256};
use skep_api::{Digest, Error, ErrorKind};
use tar::Header;

use super::{Writer, backup};
use crate::Space;

const BLOCK_BYTES: usize = 512;

/// Hashes a tar archive without its modes and times.
struct Hasher {
    sum: Context,
    header: Vec<u8>,
    /// The bytes up to the next header.
    remaining: u64,
}

impl Space {
    /// Archives a volume that no task uses. Fails if the archive would lack a file or a link.
    pub fn archive_completely(&self, archive: &mut dyn Write) -> Result<(), Error> {
        let mut first_flaw = None;
        let mut warn = |flaw| {
            first_flaw.get_or_insert(flaw);
        };
        let mut writer = Writer::of_volume(archive, &mut warn);
        writer.is_for_move = true;
        backup::run(self, writer, None)?;
        let Some(flaw) = first_flaw else { return Ok(()) };
        let message =
            format!("the copy is incomplete ({flaw}); remove that file or stop its writer");
        Err(Error::new(ErrorKind::FailedPrecondition, message))
    }

    /// Reads the whole volume for its digest.
    pub fn content_digest(&self) -> Result<Digest, Error> {
        let mut hasher = Hasher { sum: Context::new(&SHA256), header: Vec::new(), remaining: 0 };
        self.archive_completely(&mut hasher)?;
        let mut digest = [0; 32];
        digest.copy_from_slice(hasher.sum.finish().as_ref());
        Ok(Digest(digest))
    }
}

impl Write for Hasher {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.remaining > 0 {
            let count = self.remaining.min(data.len() as u64) as usize;
            self.sum.update(&data[..count]);
            self.remaining -= count as u64;
            return Ok(count);
        }
        let count = data.len().min(BLOCK_BYTES - self.header.len());
        self.header.extend_from_slice(&data[..count]);
        if self.header.len() == BLOCK_BYTES {
            let mut header = Header::from_byte_slice(&self.header).clone();
            // The end marker has no size.
            self.remaining = header.entry_size().unwrap_or(0).next_multiple_of(BLOCK_BYTES as u64);
            header.set_mode(0);
            header.set_mtime(0);
            header.set_cksum();
            self.sum.update(header.as_bytes());
            self.header.clear();
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
