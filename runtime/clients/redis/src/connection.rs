//! One connection to a Redis server.
//!
//! The `redis` crate encodes commands and parses replies. It would buffer a reply of any size, so
//! each is first read within bounds here.

use std::time::Duration;

use redis::{Cmd, FromRedisValue, Value, cmd};
use skep_outbound::{
    Allowance, CLOSE_TIME_MAX, Dialer, Error, OPEN_TIME_MAX, Pooled, RESULT_BYTES_MAX, Stream,
};
use tokio::time::timeout;

use super::Address;

/// The length of a line: a status, an error or the header of a value.
const LINE_BYTES_MAX: usize = 16 << 10;
/// The nesting of a reply. The parser is recursive.
const DEPTH_MAX: usize = 16;
/// The memory that a parsed value takes besides its bytes, with spare capacity in its list.
const VALUE_COST: usize = 2 * size_of::<Value>();
/// How long an abandoned command counts. A hang-up ends a blocking one at once, and a server runs
/// only one of the others at a time.
const ABANDONED_TIME_MAX: Duration = Duration::from_secs(10);
/// The codes of the errors with which a server says that it has become a replica.
const REPLICA_CODES: &[&str] = &["READONLY", "MASTERDOWN", "UNBLOCKED", "REDIRECT"];

/// The commands whose effect on a connection [`END_TRANSACTION`] undoes.
const TRANSACTION_COMMANDS: &[&str] = &["multi", "watch"];
const END_TRANSACTION: &[u8] = b"*1\r\n$7\r\nDISCARD\r\n*1\r\n$7\r\nUNWATCH\r\n";
/// The other commands that change a connection, which is then closed instead of reused.
const SESSION_COMMANDS: &[&str] = &[
    "asking",
    "auth",
    "client",
    "hello",
    "monitor",
    "psubscribe",
    "psync",
    "punsubscribe",
    "quit",
    "readonly",
    "replconf",
    "reset",
    "script",
    "select",
    "ssubscribe",
    "subscribe",
    "sunsubscribe",
    "sync",
    "unsubscribe",
];

/// A connection that has logged in and selected its database.
pub struct Connection {
    stream: Stream,
    reply_bytes_max: usize,
    /// The replies to calls that have not been read to their end.
    owed: usize,
    /// The values that each open list of the current reply still lacks.
    open_lists: Vec<usize>,
    /// The current reply so far. `None` while one that is too large is skipped.
    reply: Option<Reply>,
    session: Session,
    is_demoted: bool,
}

struct Reply {
    bytes: Vec<u8>,
    allowance: Allowance,
}

/// How a guest's commands have changed a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Session {
    Unchanged,
    Transaction,
    Changed,
}

/// What the first line of a value announces.
struct Header {
    /// The length of the line and of the string that follows it.
    len: usize,
    /// The number of values in the list that it opens.
    children: usize,
}

impl Connection {
    /// Connects, starts TLS for `rediss://`, logs in and selects the database.
    pub async fn open(dialer: &Dialer, address: &Address) -> Result<Self, Error> {
        let open = async {
            let mut stream = dialer.connect(&address.endpoint).await?;
            if address.endpoint.scheme == Address::TLS {
                stream = stream.encrypt().await?;
            }
            let mut connection = Self::new(stream);
            connection.log_in(address).await?;
            Ok(connection)
        };
        address.endpoint.open_within(OPEN_TIME_MAX, open).await
    }

    fn new(stream: Stream) -> Self {
        Self {
            stream,
            reply_bytes_max: RESULT_BYTES_MAX,
            owed: 0,
            open_lists: Vec::new(),
            reply: None,
            session: Session::Unchanged,
            is_demoted: false,
        }
    }

    async fn log_in(&mut self, address: &Address) -> Result<(), Error> {
        if address.password.is_some() || address.user.is_some() {
            let password = address.password.as_ref().map_or(&[][..], |bytes| bytes.as_slice());
            let result = self.query::<()>(cmd("AUTH").arg(&address.user).arg(password)).await;
            result.map_err(|error| match error {
                // A server that does not know the command repeats its arguments.
                Error::Server(text) if text.contains("unknown command") => {
                    Error::Server(format!("{} does not accept `AUTH`", address.endpoint))
                }
                error => error,
            })?;
        }
        if address.uses_resp3 {
            self.query::<()>(cmd("HELLO").arg(3)).await?;
        }
        if address.database != 0 {
            self.query::<()>(cmd("SELECT").arg(address.database)).await?;
        }
        Ok(())
    }

    /// Lowers the limit on the memory of one reply.
    pub fn limit_replies(&mut self, bytes: usize) {
        self.reply_bytes_max = bytes;
    }

    /// Records that a guest sends the command with this name.
    pub fn note_command(&mut self, name: &[u8]) {
        let is_in =
            |names: &[&str]| names.iter().any(|it| it.as_bytes().eq_ignore_ascii_case(name));
        if is_in(SESSION_COMMANDS) {
            self.session = Session::Changed;
        } else if is_in(TRANSACTION_COMMANDS) {
            self.session = self.session.max(Session::Transaction);
        }
    }

    /// Runs a command and converts its reply.
    pub async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, Error> {
        let (value, _allowance) = self.call(command).await?;
        redis::from_redis_value(value).map_err(|error| Error::Server(error.to_string()))
    }

    /// Runs a command. If the future is dropped, the next call skips the reply.
    pub async fn call(&mut self, command: &Cmd) -> Result<(Value, Allowance), Error> {
        self.skip_until_owed(0).await?;
        self.send(command).await?;
        self.owed += 1;
        self.receive().await
    }

    /// Sends a command whose replies the caller reads with [`Self::receive`].
    pub async fn send(&mut self, command: &Cmd) -> Result<(), Error> {
        self.stream.send(&command.get_packed_command()).await
    }

    /// The next reply or published message, and the charge for it. Cancelling loses nothing. After
    /// [`Error::TooLarge`] or [`Error::Server`], the next call returns the next one.
    pub async fn receive(&mut self) -> Result<(Value, Allowance), Error> {
        loop {
            if let Some(Reply { bytes, allowance }) = self.read_value().await? {
                let value = redis::parse_redis_value(&bytes);
                let value = value.map_err(|_| self.stream.violation("the reply is malformed"))?;
                let value = value.extract_error();
                self.is_demoted |= value.as_ref().is_err_and(is_from_replica);
                return Ok((value.map_err(|error| server_error(&error))?, allowance));
            }
        }
    }

    async fn skip_until_owed(&mut self, count: usize) -> Result<(), Error> {
        while self.owed > count {
            match self.read_value().await {
                Ok(_) | Err(Error::TooLarge(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads a scalar or the header of a list. Returns the reply that this completes.
    async fn read_value(&mut self) -> Result<Option<Reply>, Error> {
        let header = self.peek_header().await?;
        if self.open_lists.is_empty() {
            let allowance = self.stream.allowance(self.reply_bytes_max);
            self.reply = Some(Reply { bytes: Vec::new(), allowance });
        }
        let appended = self.append(header.len).await;
        if appended.is_err() {
            self.reply = None;
        }
        if header.children == 0 {
            while self.open_lists.pop_if(|missing| *missing == 1).is_some() {}
            if let Some(missing) = self.open_lists.last_mut() {
                *missing -= 1;
            }
        } else if self.open_lists.len() < DEPTH_MAX {
            self.open_lists.push(header.children);
        } else {
            return Err(self.stream.violation("the reply is nested too deeply"));
        }
        if !self.open_lists.is_empty() {
            return appended.map(|()| None);
        }
        self.owed = self.owed.saturating_sub(1);
        appended.map(|()| self.reply.take())
    }

    /// Moves the next bytes to the current reply, or skips them.
    async fn append(&mut self, len: usize) -> Result<(), Error> {
        let Some(reply) = &mut self.reply else {
            self.stream.skip(len);
            return Ok(());
        };
        let frame = self.stream.read(len).await?;
        reply.bytes.extend_from_slice(&frame.bytes);
        // The frame has a charge of its own, and the bytes must not count twice.
        drop(frame);
        reply.allowance.add(len + VALUE_COST)
    }

    async fn peek_header(&mut self) -> Result<Header, Error> {
        let mut searched = 0_usize;
        let header = loop {
            let bytes = self.stream.peek(searched + 1).await?;
            let start = searched.saturating_sub(1);
            match bytes[start..].windows(2).position(|pair| pair == b"\r\n") {
                Some(end) => break Header::parse(&bytes[..start + end]),
                None if bytes.len() > LINE_BYTES_MAX => break None,
                None => searched = bytes.len(),
            }
        };
        header.ok_or_else(|| self.stream.violation("this is not a Redis reply"))
    }
}

/// The error of a transaction, or of a script before Redis 7, has the code among its words.
fn is_from_replica(error: &redis::RedisError) -> bool {
    let words = error.detail().unwrap_or_default().split([' ', '-']);
    words.chain(error.code()).any(|word| REPLICA_CODES.contains(&word))
}

/// An error as the server wrote it. The crate's own text quotes or renames the code.
fn server_error(error: &redis::RedisError) -> Error {
    Error::Server(match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => format!("{code} {detail}"),
        (Some(code), None) => code.to_owned(),
        (None, _) => error.to_string(),
    })
}

impl Header {
    fn parse(line: &[u8]) -> Option<Self> {
        let (kind, rest) = line.split_first()?;
        let len = line.len() + 2;
        let count = || str::from_utf8(rest).ok()?.parse::<usize>().ok();
        let (string, children) = match kind {
            b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => (0, 0),
            b'$' | b'*' if rest == b"-1" => (0, 0),
            b'$' | b'!' | b'=' => (count()?.checked_add(2)?, 0),
            b'*' | b'~' | b'>' => (0, count()?),
            b'%' => (0, count()?.checked_mul(2)?),
            _ => return None,
        };
        Some(Self { len: len.checked_add(string)?, children })
    }
}

impl Pooled for Connection {
    fn stream(&mut self) -> &mut Stream {
        &mut self.stream
    }

    fn start_reset(&mut self) -> bool {
        match self.session {
            _ if self.owed > 0 => false,
            Session::Unchanged => true,
            Session::Transaction => {
                self.owed = 2;
                self.stream.send_now(END_TRANSACTION)
            }
            Session::Changed => false,
        }
    }

    async fn finish_reset(&mut self) -> Result<(), Error> {
        if std::mem::replace(&mut self.session, Session::Unchanged) == Session::Unchanged {
            return Ok(());
        }
        // `DISCARD` fails if there is no transaction. If one is still open, `UNWATCH` is queued.
        self.skip_until_owed(1).await?;
        match self.receive().await? {
            (Value::Okay, _) => Ok(()),
            _ => Err(self.stream.violation("the transaction did not end")),
        }
    }

    fn is_demoted(&self) -> bool {
        self.is_demoted
    }

    async fn close(&mut self) {
        let limit = if self.owed > 0 { ABANDONED_TIME_MAX } else { CLOSE_TIME_MAX };
        let _ = timeout(limit, self.stream.hang_up()).await;
    }

    async fn ping(&mut self) -> Result<(), Error> {
        match self.call(&cmd("PING")).await {
            // A user can lack the right to ping.
            Ok(_) | Err(Error::Server(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// A command with its arguments.
pub fn command(name: &str, arguments: impl redis::ToRedisArgs) -> Cmd {
    let mut command = cmd(name);
    command.arg(arguments);
    command
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use skep_outbound::testing::{connected, scripted};
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn replies_are_framed_wherever_they_are_split() {
        let (stream, mut server) = connected();
        let mut connection = Connection::new(stream);
        for byte in "*3\r\n$1\r\n0\r\n*2\r\n$-1\r\n$2\r\n\r\n\r\n*0\r\n".bytes() {
            assert!(connection.receive().now_or_never().is_none());
            server.write_u8(byte).await.unwrap();
        }
        let (value, _) = connection.receive().await.unwrap();
        let parsed: (u8, Vec<Option<String>>, Vec<u8>) = redis::from_redis_value(value).unwrap();
        assert_eq!(parsed, (0, vec![None, Some("\r\n".to_owned())], vec![]));
    }

    #[tokio::test]
    async fn a_call_never_gets_the_reply_of_an_earlier_one() {
        let many = format!("*50000\r\n{}", ":1\r\n".repeat(50_000));
        let large = format!("$2000000\r\n{}\r\n", "x".repeat(2_000_000));
        let mut connection =
            Connection::new(scripted(format!(":1\r\n{many}{large}-ERR\r\n:5\r\n")));
        let get = cmd("GET");
        assert!(connection.call(&get).now_or_never().is_none());
        assert!(!connection.start_reset());
        assert!(matches!(connection.call(&get).await, Err(Error::TooLarge(_))));
        assert!(matches!(connection.call(&get).await, Err(Error::TooLarge(_))));
        assert!(matches!(connection.call(&get).await, Err(Error::Server(_))));
        assert_eq!(connection.query(&get).await, Ok(5));
    }

    #[tokio::test]
    async fn a_malformed_reply_is_an_error() {
        let nested = |depth| format!("{}:1\r\n", "*1\r\n".repeat(depth));
        assert!(Connection::new(scripted(nested(DEPTH_MAX))).receive().await.is_ok());
        let deep = nested(DEPTH_MAX + 1);
        let endless = "+".repeat(1 << 20);
        for bad in ["", "\r\n", "$99999999999\r\n", "*99999999\r\n", ":x\r\n", &deep, &endless] {
            assert!(Connection::new(scripted(bad)).receive().await.is_err(), "{bad:.20}");
        }
    }

    #[tokio::test]
    async fn a_replica_is_known_by_its_errors() {
        for (text, expected) in [
            ("READONLY no writes", true),
            ("ERR in a script: -READONLY no writes", true),
            ("WRONGTYPE not a list", false),
        ] {
            let mut connection = Connection::new(scripted(format!("-{text}\r\n")));
            assert!(connection.receive().await.is_err());
            assert_eq!(connection.is_demoted(), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn an_error_has_the_text_that_the_server_sent() {
        for text in ["WRONGTYPE not a list", "ERR unknown command 'x'", "NOPERM no access"] {
            let mut connection = Connection::new(scripted(format!("-{text}\r\n")));
            assert_eq!(connection.receive().await.err(), Some(Error::Server(text.to_owned())));
        }
    }
}
