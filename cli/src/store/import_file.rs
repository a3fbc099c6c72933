//! Reads the SQLite file of an import, and refuses one that is not at a transaction's end.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tokio::io::{AsyncRead, AsyncReadExt};

use super::unusable;
use crate::error::{CliError, CliResult};

/// The size of a piece of an upload: far below gRPC's 4 MiB.
const CHUNK_BYTES: usize = 256 << 10;
const COPY_HINT: &str = "import a copy made with `sqlite3 FILE '.backup COPY'`";

pub(super) struct ImportFile {
    content: Box<dyn AsyncRead + Unpin>,
    name: PathBuf,
    /// The file behind any link or redirection, with its first version; `None` for a pipe.
    original: Option<(PathBuf, Version)>,
}

/// A file's size and the time of its last write.
type Version = (u64, SystemTime);

impl ImportFile {
    /// Opens `name`, or standard input for `-`.
    pub(super) async fn open(name: &Path) -> CliResult<Self> {
        let is_stdin = name == Path::new("-");
        if is_stdin && io::stdin().is_terminal() {
            return Err(
                CliError::new("no file to import").hint("run `skep store import NAME FILE`")
            );
        }
        let path = if is_stdin { Path::new("/dev/stdin") } else { name }.canonicalize().ok();
        let original = path.and_then(|path| Some((version(&path)?, path))).map(|it| (it.1, it.0));
        let content: Box<dyn AsyncRead + Unpin> = match is_stdin {
            true => Box::new(tokio::io::stdin()),
            false => Box::new(tokio::fs::File::open(name).await.map_err(|it| unusable(name, &it))?),
        };
        let file = Self { content, name: name.to_owned(), original };
        file.check().map(|()| file)
    }

    /// The next piece. It is empty at the end of a file that was at rest throughout.
    pub(super) async fn next(&mut self) -> CliResult<Vec<u8>> {
        let mut data = Vec::with_capacity(CHUNK_BYTES);
        if self.content.read_buf(&mut data).await.map_err(|it| unusable(&self.name, &it))? == 0 {
            self.check()?;
        }
        Ok(data)
    }

    fn check(&self) -> CliResult<()> {
        let Some((path, first)) = &self.original else { return Ok(()) };
        let [log, journal] = ["-wal", "-journal"].map(|it| format!("{}{it}", path.display()));
        let fault = if fs::metadata(&log).is_ok_and(|log| log.len() > 0) {
            format!("{log} may hold writes that are not in the file yet")
        } else if is_hot(&journal) {
            format!("{journal} shows that the file has part of an unfinished transaction")
        } else if version(path) != Some(*first) {
            format!("{} changed while it was read", path.display())
        } else {
            return Ok(());
        };
        Err(CliError::new(fault).hint(COPY_HINT))
    }
}

fn version(path: &Path) -> Option<Version> {
    let found = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    Some((found.len(), found.modified().ok()?))
}

/// SQLite deletes, empties or zeroes the journal of a finished transaction.
fn is_hot(journal: &str) -> bool {
    let mut first = [0];
    match File::open(journal).and_then(|mut file| file.read(&mut first)) {
        Ok(_) => first != [0],
        Err(error) => {
            !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidFilename)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_refused_unless_it_is_at_rest_from_start_to_end() {
        for (written, content, fault) in [
            ("db-journal", &b""[..], None),
            ("db-journal", b"\0\0\0\0 kept", None),
            ("db-journal", b"\xd9\xd5\x05\xf9", Some("unfinished transaction")),
            ("db-wal", b"frames", Some("not in the file yet")),
            ("db", b"x", Some("changed while it was read")),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let [file, link] = ["db", "link"].map(|name| directory.path().join(name));
            fs::write(&file, "pages").unwrap();
            std::os::unix::fs::symlink(&file, &link).unwrap();
            let mut import = ImportFile::open(&link).await.unwrap();
            assert_eq!(import.next().await.unwrap(), b"pages");
            fs::write(directory.path().join(written), content).unwrap();
            match (import.next().await, fault) {
                (Err(error), Some(fault)) => assert!(error.message.contains(fault), "{error}"),
                (end, _) => assert_eq!((end.unwrap(), fault), (Vec::new(), None)),
            }
            let is_refused = ImportFile::open(&link).await.is_err();
            assert_eq!(is_refused, fault.is_some() && written != "db", "{written}");
        }
    }
}
