//! The event loop. Each round polls the listener and all connections, reads from each once, lets
//! the service commit, and only then sends the round's responses.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::LINE_BYTES_MAX;

/// More connections than this at once wait in the listener's queue.
const CONNECTIONS_MAX: usize = 64;

/// A client that neither sends nor receives for this long is dropped.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// A service that responds to lines. An error stops the server.
pub trait Service {
    /// The state of a connected client.
    type Client: Default;

    /// Responds to a line, given without its terminator. The response includes its terminators.
    fn answer(&mut self, line: &str, client: &mut Self::Client) -> io::Result<String>;

    /// Commits the handled requests, before any of their responses is sent.
    fn settle(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A server and its clients.
#[derive(Debug)]
pub struct Server<S: Service> {
    listener: TcpListener,
    service: S,
    connections: Vec<Connection<S::Client>>,
}

#[derive(Debug)]
struct Connection<C> {
    stream: TcpStream,
    client: C,
    /// Unhandled input: at most the longest line plus one read.
    heard: Vec<u8>,
    /// Pending output. No further line is handled until it is sent.
    answer: Vec<u8>,
    /// How much of it was sent.
    said: usize,
    /// The time of the last activity.
    moved: Instant,
    state: State,
}

/// A connection's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// It is open.
    Open,
    /// Input has ended; it closes once all output is sent.
    Ending,
    /// It is closed.
    Over,
}

/// Whether the task was told to stop.
enum Accepted {
    GoOn,
    Stop,
}

impl<S: Service> Server<S> {
    /// A server that listens on that port of all its addresses.
    pub fn listen(port: u16, service: S) -> io::Result<Self> {
        let listener = TcpListener::bind(("0.0.0.0", port))?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, service, connections: Vec::new() })
    }

    /// Serves until the listener is closed, which signals the task to stop. Requests received by
    /// then still get their responses.
    pub fn run(mut self) -> io::Result<()> {
        loop {
            self.wait()?;
            let accepted = self.accept()?;
            for connection in &mut self.connections {
                connection.hear();
                connection.obey(&mut self.service)?;
            }
            // Commit before responding.
            self.service.settle()?;
            let now = Instant::now();
            self.connections.iter_mut().for_each(|connection| connection.say(now));
            self.connections.retain(|connection| connection.state != State::Over);
            if let Accepted::Stop = accepted {
                return Ok(());
            }
        }
    }

    /// Waits until something can be done, or a connection has been idle for too long.
    fn wait(&self) -> io::Result<()> {
        let mut waited: Vec<PollFd<'_>> = Vec::with_capacity(1 + self.connections.len());
        let mut limit = None;
        for connection in &self.connections {
            if connection.has_line() && connection.answer.is_empty() {
                // A line from an earlier round is pending, so do not wait.
                return Ok(());
            }
            let event = match connection.answer.is_empty() {
                true => PollFlags::IN,
                false => PollFlags::OUT,
            };
            waited.push(PollFd::new(&connection.stream, event));
            limit = Some(IDLE_MAX);
        }
        if self.connections.len() < CONNECTIONS_MAX {
            waited.push(PollFd::new(&self.listener, PollFlags::IN));
        }
        let limit = limit.and_then(|limit| Timespec::try_from(limit).ok());
        poll(&mut waited, limit.as_ref())?;
        Ok(())
    }

    fn accept(&mut self) -> io::Result<Accepted> {
        while self.connections.len() < CONNECTIONS_MAX {
            match self.listener.accept() {
                Ok((stream, _)) => {
                    stream.set_nonblocking(true)?;
                    self.connections.push(Connection::new(stream));
                }
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock => break,
                    ErrorKind::ConnectionAborted => return Ok(Accepted::Stop),
                    _ => return Err(error),
                },
            }
        }
        Ok(Accepted::GoOn)
    }
}

impl<C: Default> Connection<C> {
    fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            client: C::default(),
            heard: Vec::new(),
            answer: Vec::new(),
            said: 0,
            moved: Instant::now(),
            state: State::Open,
        }
    }

    fn has_line(&self) -> bool {
        self.heard.contains(&b'\n')
    }

    /// Reads the available input, unless a line is already pending.
    fn hear(&mut self) {
        if self.state != State::Open || self.has_line() || !self.answer.is_empty() {
            return;
        }
        let mut buffer = [0; LINE_BYTES_MAX];
        match self.stream.read(&mut buffer) {
            Ok(0) => self.state = State::Ending,
            Ok(read) => {
                self.heard.extend_from_slice(&buffer[..read]);
                self.moved = Instant::now();
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => self.state = State::Over,
        }
    }

    /// Handles one line, if a complete one has arrived.
    fn obey(&mut self, service: &mut impl Service<Client = C>) -> io::Result<()> {
        if !self.answer.is_empty() || self.state == State::Over {
            return Ok(());
        }
        let end = self.heard.iter().position(|byte| *byte == b'\n');
        if end.unwrap_or(self.heard.len()) > LINE_BYTES_MAX {
            self.answer = format!("error bad a line has at most {LINE_BYTES_MAX} bytes\n").into();
            self.heard.clear();
            self.state = State::Ending;
            return Ok(());
        }
        let Some(end) = end else { return Ok(()) };
        let line: Vec<u8> = self.heard.drain(..=end).collect();
        self.answer = match std::str::from_utf8(&line[..end]) {
            // Clients such as `telnet` end their lines with a carriage return, too.
            Ok(line) => {
                service.answer(line.strip_suffix('\r').unwrap_or(line), &mut self.client)?
            }
            Err(_) => "error bad a line is UTF-8 text\n".to_owned(),
        }
        .into();
        self.said = 0;
        Ok(())
    }

    /// Sends as much of the response as the client accepts.
    fn say(&mut self, now: Instant) {
        while self.said < self.answer.len() && self.state != State::Over {
            match self.stream.write(&self.answer[self.said..]) {
                Ok(0) => self.state = State::Over,
                Ok(written) => {
                    self.said += written;
                    self.moved = now;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(_) => self.state = State::Over,
            }
        }
        if self.said == self.answer.len() {
            self.answer.clear();
            self.said = 0;
            if self.state == State::Ending && !self.has_line() {
                self.state = State::Over;
            }
        }
        if now.duration_since(self.moved) >= IDLE_MAX {
            self.state = State::Over;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Client;

    /// Sums the numbers that a client sends.
    struct Sums;

    impl Service for Sums {
        type Client = u64;

        fn answer(&mut self, line: &str, sum: &mut u64) -> io::Result<String> {
            let Ok(number) = line.parse::<u64>() else { return Ok("error bad\n".to_owned()) };
            *sum += number;
            Ok(format!("ok {sum}\nand on\n"))
        }
    }

    #[test]
    fn clients_are_answered_line_by_line_and_told_apart() -> io::Result<()> {
        let server = Server::listen(0, Sums)?;
        let port = server.listener.local_addr()?.port();
        // It serves until the test program ends.
        std::thread::spawn(move || server.run());
        let connect = || Client::connect(("127.0.0.1", port), IDLE_MAX);
        let (mut one, mut other) = (connect()?, connect()?);
        assert_eq!(one.ask("3")?, "ok 3");
        assert_eq!(one.line()?, "and on");
        assert_eq!(other.ask("5\r\n6")?, "ok 5");
        assert_eq!((other.line()?, other.line()?), ("and on".to_owned(), "ok 11".to_owned()));
        assert_eq!(one.ask("4")?, "ok 7");
        assert_eq!(one.line()?, "and on");
        let long = "x".repeat(2 * LINE_BYTES_MAX - 1);
        assert_eq!(one.ask(&long)?, format!("error bad a line has at most {LINE_BYTES_MAX} bytes"));
        assert!(one.line().is_err(), "that ended the connection");
        assert_eq!(other.line()?, "and on", "and no other one");
        Ok(())
    }
}
