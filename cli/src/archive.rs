//! Tar streams to and from the daemon, for `skep cp` and `skep volume export` and `import`.

pub(crate) mod local;

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Cursor, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use futures_util::{StreamExt, stream};
use skep_wire::pb::{self, ArchiveLocation};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tonic::Streaming;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::output_file::{self, OutputFile};

const CHUNK_BYTES: usize = 256 << 10;
/// Chunks read ahead of a slow connection.
const CHUNKS_QUEUED_MAX: usize = 4;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Saves an export as a tar file, or writes it to standard output for `-`.
pub(crate) async fn export(
    client: &Client,
    request: pb::ExportArchiveRequest,
    file: PathBuf,
) -> CliResult<()> {
    if file.as_os_str() != "-" {
        return download(client, request, file, save).await;
    }
    if io::stdout().is_terminal() {
        return Err(CliError::new("refusing to write a tar archive to a terminal")
            .hint("name an output file or redirect standard output"));
    }
    download(client, request, file, |archive, _| {
        io::copy(archive, &mut io::stdout().lock())?;
        output_file::sync_stdout()
    })
    .await
}

/// Copies the contents of `location` into a local directory.
pub(crate) async fn export_directory(
    client: &Client,
    location: ArchiveLocation,
    directory: PathBuf,
) -> CliResult<()> {
    let request = pb::ExportArchiveRequest { location: Some(location), ..Default::default() };
    download(client, request, directory, local::unpack).await
}

/// Extracts a tar file, or standard input for `-`, into `location`. It may be gzip-compressed.
pub(crate) async fn import(
    client: &Client,
    location: ArchiveLocation,
    file: PathBuf,
) -> CliResult<()> {
    let source: Box<dyn Read + Send> = if file.as_os_str() != "-" {
        Box::new(File::open(&file).map_err(|error| CliError::io("open", &file, &error))?)
    } else if io::stdin().is_terminal() {
        return Err(CliError::new("expected a tar archive on standard input")
            .hint("name a file or redirect standard input"));
    } else {
        Box::new(io::stdin())
    };
    upload(client, location, file, |archive, _| {
        let mut source = BufReader::new(source);
        match source.fill_buf()?.starts_with(&GZIP_MAGIC) {
            true => io::copy(&mut flate2::bufread::MultiGzDecoder::new(source), archive),
            false => io::copy(&mut source, archive),
        }
        .map(drop)
    })
    .await
}

/// Copies the contents of a local directory into `location`.
pub(crate) async fn import_directory(
    client: &Client,
    location: ArchiveLocation,
    directory: PathBuf,
) -> CliResult<()> {
    upload(client, location, directory, |archive, from| {
        let mut builder = tar::Builder::new(archive);
        builder.follow_symlinks(false);
        builder.append_dir_all("", from)?;
        builder.finish()
    })
    .await
}

fn save(archive: &mut dyn Read, file: &Path) -> io::Result<()> {
    let mut output = OutputFile::create(file)?;
    io::copy(archive, &mut output)?;
    output.finish()
}

async fn download(
    client: &Client,
    request: pb::ExportArchiveRequest,
    path: PathBuf,
    consume: fn(&mut dyn Read, &Path) -> io::Result<()>,
) -> CliResult<()> {
    let stream = client.node().export(request).await?.into_inner();
    let mut reader =
        Download { stream, chunk: Cursor::default(), failure: None, tokio: Handle::current() };
    let work =
        tokio::task::spawn_blocking(move || match (consume(&mut reader, &path), reader.failure) {
            (_, Some(status)) => Err(status.into()),
            (result, None) => result.map_err(|error| CliError::io("write", &path, &error)),
        });
    work.await.map_err(io::Error::other)?
}

async fn upload(
    client: &Client,
    location: ArchiveLocation,
    path: PathBuf,
    produce: impl FnOnce(&mut dyn Write, &Path) -> io::Result<()> + Send + 'static,
) -> CliResult<()> {
    let (sender, mut chunks) = mpsc::channel(CHUNKS_QUEUED_MAX);
    let (report, mut failure) = oneshot::channel();
    // Detached, because it may be blocked on standard input when the daemon rejects the import.
    std::thread::spawn(move || {
        let mut writer = BufWriter::with_capacity(CHUNK_BYTES, Upload(sender.clone()));
        match produce(&mut writer, &path).and_then(|()| writer.flush()) {
            Ok(()) => drop(
                sender.blocking_send(pb::ArchiveImportChunk { last: true, ..Default::default() }),
            ),
            // The daemon's response has the reason.
            Err(_) if sender.is_closed() => {}
            Err(error) => drop(report.send(CliError::io("read", &path, &error))),
        }
    });
    let first = pb::ArchiveImportChunk { location: Some(location), ..Default::default() };
    let rest = stream::poll_fn(move |context| chunks.poll_recv(context));
    let response = client.node().import(stream::iter([first]).chain(rest)).await;
    response.map(drop).map_err(|status| failure.try_recv().unwrap_or_else(|_| status.into()))
}

/// A blocking reader from the daemon.
struct Download {
    stream: Streaming<pb::ArchiveExportChunk>,
    chunk: Cursor<Vec<u8>>,
    failure: Option<tonic::Status>,
    tokio: Handle,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.chunk.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            match self.tokio.block_on(self.stream.message()) {
                Ok(None) => return Ok(0),
                Ok(Some(chunk)) => {
                    chunk.warnings.iter().for_each(|warning| out::note(warning));
                    self.chunk = Cursor::new(chunk.data);
                }
                Err(status) => {
                    self.failure = Some(status);
                    return Err(io::ErrorKind::ConnectionAborted.into());
                }
            }
        }
    }
}

/// A blocking writer to the daemon.
struct Upload(mpsc::Sender<pb::ArchiveImportChunk>);

impl Write for Upload {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let chunk = pb::ArchiveImportChunk { data: data.to_vec(), ..Default::default() };
        self.0.blocking_send(chunk).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
