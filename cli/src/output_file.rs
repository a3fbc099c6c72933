//! A file that the client writes for the user, such as an archive or stored credentials.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Replaces a regular file only in [`Self::finish`], so that a failure keeps its old content.
/// Pipes, devices and links are written through. A new file is readable only by its owner.
#[derive(Debug)]
pub(crate) struct OutputFile {
    file: File,
    path: PathBuf,
    /// Where the content is until it is complete.
    partial: Option<PathBuf>,
}

impl OutputFile {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.write(true).mode(0o600);
        if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
            let file = options.create(true).truncate(true).open(path)?;
            return Ok(Self { file, path: path.to_owned(), partial: None });
        }
        let partial = path.with_added_extension(format!("part.{}", std::process::id()));
        // A killed client may have left one, and process IDs repeat in containers.
        let _ = fs::remove_file(&partial);
        let file = options.create_new(true).open(&partial)?;
        Ok(Self { file, path: path.to_owned(), partial: Some(partial) })
    }

    /// For settings, which stay whole and private behind a link too: this replaces its target.
    pub(crate) fn create_resolved(path: &Path) -> io::Result<Self> {
        Self::create(path.canonicalize().as_deref().unwrap_or(path))
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        if let Some(partial) = &self.partial {
            self.file.sync_all()?;
            fs::rename(partial, &self.path)?;
        }
        self.partial = None;
        Ok(())
    }
}

impl Write for OutputFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.file.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if let Some(partial) = &self.partial {
            // The error that interrupted the write is the one to report.
            let _ = fs::remove_file(partial);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &Path, content: &str) -> io::Result<OutputFile> {
        let mut output = OutputFile::create(path)?;
        output.write_all(content.as_bytes())?;
        Ok(output)
    }

    #[test]
    fn a_file_is_replaced_only_when_finished_and_a_link_is_kept() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let [file, link] = ["file", "link"].map(|name| directory.path().join(name));
        write(&file, "first")?.finish()?;
        drop(write(&file, "abandoned")?);
        assert_eq!(fs::read_to_string(&file)?, "first");
        assert_eq!(fs::read_dir(directory.path())?.count(), 1);

        std::os::unix::fs::symlink(&file, &link)?;
        write(&link, "new")?.finish()?;
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&file)?, "new");

        drop(OutputFile::create_resolved(&link)?);
        assert_eq!(fs::read_to_string(&link)?, "new");
        std::mem::forget(write(&file, "killed")?);
        OutputFile::create_resolved(&link)?.finish()?;
        assert!(link.is_symlink() && fs::read(&file)?.is_empty());
        Ok(())
    }
}
