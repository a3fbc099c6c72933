//! A client for the line protocol.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::LINE_BYTES_MAX;

/// A connection with a timeout.
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    /// Received bytes that have not been returned as a line yet.
    heard: Vec<u8>,
    until: Instant,
}

impl Client {
    /// Connects. The timeout covers the whole connection.
    pub fn connect(to: impl ToSocketAddrs, time: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect(to)?;
        stream.set_nonblocking(true)?;
        Ok(Self { stream, heard: Vec::new(), until: Instant::now() + time })
    }

    /// Sends a line and returns the next received line.
    pub fn ask(&mut self, line: &str) -> io::Result<String> {
        self.say(format!("{line}\n").as_bytes())?;
        self.line()
    }

    /// The next line, without its terminator.
    pub fn line(&mut self) -> io::Result<String> {
        loop {
            if let Some(end) = self.heard.iter().position(|byte| *byte == b'\n') {
                let rest = self.heard.split_off(end + 1);
                let mut line = std::mem::replace(&mut self.heard, rest);
                line.truncate(end);
                return String::from_utf8(line).map_err(|_| ErrorKind::InvalidData.into());
            }
            if self.heard.len() > LINE_BYTES_MAX {
                return Err(ErrorKind::InvalidData.into());
            }
            let mut buffer = [0; 8 * LINE_BYTES_MAX];
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(read) => self.heard.extend_from_slice(&buffer[..read]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.wait(PollFlags::IN)?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn say(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.stream.write(bytes) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => bytes = &bytes[written..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.wait(PollFlags::OUT)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn wait(&self, event: PollFlags) -> io::Result<()> {
        let left = self.until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(ErrorKind::TimedOut.into());
        }
        let left = Timespec::try_from(left).map_err(io::Error::other)?;
        poll(&mut [PollFd::new(&self.stream, event)], Some(&left))?;
        Ok(())
    }
}
