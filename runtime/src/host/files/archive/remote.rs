//! Transfers to and from a confined process, which alone knows its task's layer and in-memory mounts.
//!
//! Each has a stream of its own, which carries the data and then the outcome. The daemon only passes
//! the data on, and bounds the texts and each wait.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skep_api::{Error, ErrorKind};
use skep_storage::PATH_MAX;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{FileTree, PathStat};
use crate::host::files::TaskFile;
use crate::os::channel::{Frame, Stream};

/// A process that is silent for longer must not keep a thread of the daemon. Its quota may pause it.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const PIECE_BYTES: usize = 64 << 10;
/// The kinds of errors that a process can report, by their index.
const KINDS: [ErrorKind; 3] =
    [ErrorKind::InvalidArgument, ErrorKind::NotFound, ErrorKind::FailedPrecondition];

/// What to do with a path.
#[derive(Serialize, Deserialize)]
pub(crate) enum Transfer {
    Stat,
    /// With the name of its entry, unless only its content is wanted.
    Export(Option<String>),
    Import,
    Read,
    Write,
    Replace,
}

#[derive(Serialize, Deserialize)]
enum Message {
    Warning(String),
    /// Ends the data of either side. For a single file, it also confirms the opening and each write.
    Done(Option<PathStat>),
    /// The file is complete.
    Finish,
    Failed(usize, String, Option<String>),
}

/// Starts a transfer, unless the task has ended.
pub(crate) type Remote = Arc<dyn Fn(Transfer, String) -> Option<Exchange> + Send + Sync>;

/// The daemon's end of a transfer.
pub(crate) struct Exchange {
    pub(crate) stream: Stream,
    pub(crate) tokio: Handle,
    /// Keeps the task loaded.
    pub(crate) _guard: Box<dyn Send + Sync>,
}

impl Exchange {
    async fn next(&self) -> Result<Frame<Message>, Error> {
        let frame = timeout(SILENCE_MAX, self.stream.next::<Message>()).await.ok().flatten();
        match frame.ok_or_else(interrupted)? {
            Frame::Message(Message::Failed(kind, message, hint)) => Err(Error {
                hint: hint.as_deref().map(bounded),
                ..Error::new(KINDS[kind % KINDS.len()], bounded(&message))
            }),
            frame => Ok(frame),
        }
    }

    /// The next piece of data, which is empty at its end.
    pub(crate) async fn read(&self) -> Result<Vec<u8>, Error> {
        Ok(match self.next().await? {
            Frame::Data(data) => data.into(),
            Frame::Message(_) => Vec::new(),
        })
    }

    pub(crate) async fn write(&self, data: Bytes) -> Result<(), Error> {
        match timeout(SILENCE_MAX, self.stream.write(data)).await {
            Ok(Some(())) => Ok(()),
            Ok(None) => Err(self.next().await.err().unwrap_or_else(interrupted)),
            Err(_) => Err(interrupted()),
        }
    }

    /// Waits until the process has stored all that was written.
    pub(crate) async fn flush(&self) -> Result<(), Error> {
        self.stream.send(&Message::Done(None));
        self.next().await.map(drop)
    }

    /// Waits until the process has put the file in place.
    pub(crate) async fn finish(&self) -> Result<(), Error> {
        self.stream.send(&Message::Finish);
        self.next().await.map(drop)
    }

    pub(super) fn stat(&self) -> Result<PathStat, Error> {
        let Frame::Message(Message::Done(Some(stat))) = self.tokio.block_on(self.next())? else {
            return Err(interrupted());
        };
        let (path, link_target) = (bounded(&stat.path), stat.link_target.as_deref().map(bounded));
        Ok(PathStat { path, link_target, ..stat })
    }

    pub(super) fn export(
        &self,
        archive: &mut dyn Write,
        warn: &mut dyn FnMut(String),
    ) -> Result<(), Error> {
        loop {
            match self.tokio.block_on(self.next())? {
                Frame::Data(data) => archive.write_all(&data).map_err(|it| broken(&it))?,
                Frame::Message(Message::Warning(text)) => warn(bounded(&text)),
                Frame::Message(_) => return Ok(()),
            }
        }
    }

    pub(super) fn import(&self, archive: &mut dyn Read) -> Result<(), Error> {
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            match archive.read(&mut piece).map_err(|it| broken(&it))? {
                0 => return self.tokio.block_on(self.flush()),
                size => self.tokio.block_on(self.write(Bytes::copy_from_slice(&piece[..size])))?,
            }
        }
    }
}

impl Transfer {
    /// Performs it in the confined process. Blocks.
    pub(crate) fn serve(self, tree: &FileTree, path: &str, stream: &Stream, tokio: &Handle) {
        let mut data = Data { stream, tokio, rest: Some(Bytes::new()) };
        let mut warn = |text: String| stream.send(&Message::Warning(text));
        let receive = |file: TaskFile| tokio.block_on(receive_file(file, stream)).map(|()| None);
        let outcome = match self {
            Self::Stat => tree.stat(path).map(Some),
            Self::Export(name) => {
                tree.export_entry(path, name.as_deref(), &mut data, &mut warn).map(|()| None)
            }
            Self::Import => tree.import(path, &mut data, tokio).map(|()| None),
            Self::Read => tokio.block_on(send_file(tree, path, stream)).map(|()| None),
            Self::Write => tokio.block_on(tree.create_file(path)).and_then(receive),
            Self::Replace => tokio.block_on(tree.replace_file(path)).and_then(receive),
        };
        stream.send(&match outcome {
            Ok(stat) => Message::Done(stat),
            Err(Error { kind, message, hint, .. }) => {
                Message::Failed(KINDS.iter().position(|it| *it == kind).unwrap_or(0), message, hint)
            }
        });
    }
}

async fn send_file(tree: &FileTree, path: &str, stream: &Stream) -> Result<(), Error> {
    let mut file = tree.open_file(path).await?;
    stream.send(&Message::Done(None));
    loop {
        let piece = file.read().await?;
        if piece.is_empty() || stream.write(piece.into()).await.is_none() {
            return Ok(());
        }
    }
}

async fn receive_file(mut file: TaskFile, stream: &Stream) -> Result<(), Error> {
    stream.send(&Message::Done(None));
    while let Some(frame) = stream.next::<Message>().await {
        match frame {
            Frame::Data(data) => file.write(data).await?,
            Frame::Message(Message::Finish) => return file.finish().await,
            Frame::Message(_) => stream.send(&Message::Done(None)),
        }
    }
    Ok(())
}

/// The process's end of an archive.
struct Data<'a> {
    stream: &'a Stream,
    tokio: &'a Handle,
    /// `None` at the end.
    rest: Option<Bytes>,
}

impl Read for Data<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.as_ref().is_some_and(Bytes::is_empty) {
            self.rest = match self.tokio.block_on(self.stream.next::<Message>()) {
                Some(Frame::Data(data)) => Some(data),
                Some(Frame::Message(_)) => None,
                None => return Err(io::ErrorKind::BrokenPipe.into()),
            };
        }
        let Some(rest) = &mut self.rest else { return Ok(0) };
        let size = rest.len().min(buffer.len());
        buffer[..size].copy_from_slice(&rest.split_to(size));
        Ok(size)
    }
}

impl Write for Data<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let sent = self.tokio.block_on(self.stream.write(Bytes::copy_from_slice(data)));
        sent.map(|()| data.len()).ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn bounded(text: &str) -> String {
    text.chars().take(PATH_MAX).collect()
}

fn broken(error: &io::Error) -> Error {
    Error::invalid(format!("cannot transfer the archive: {error}"))
}

pub(super) fn interrupted() -> Error {
    Error::new(ErrorKind::Unavailable, "the task has ended, or its process does not respond")
}
