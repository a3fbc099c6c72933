//! One connection to a server, and the lines of its protocol.

use std::time::Duration;

use serde_json::{Value, json};
use skep_api::excerpt;
use skep_api::messaging::{BODY_BYTES_MAX, Message};
use skep_outbound::{Dialer, Error, OPEN_TIME_MAX, Stream};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::Address;

/// A server that owes a response, or does not read, is lost after this long.
pub const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The longest line, and the most headers of a message. An `INFO` lists the servers of a cluster.
const LINE_BYTES_MAX: usize = 64 << 10;
const END: &[u8] = b"\r\n";
const HEADERS: &str = "NATS/1.0";

/// A connection that has logged in.
pub struct Connection {
    stream: Stream,
    /// The server's limit for the headers and the body of a message. It hangs up on a larger one.
    pub(crate) payload_bytes_max: usize,
}

/// What a server has sent.
#[derive(Debug, PartialEq, Eq)]
pub enum Incoming {
    /// A message for the subscription `id`.
    Message {
        id: usize,
        message: Message,
    },
    /// A message that was skipped for its size.
    Oversized {
        subject: String,
    },
    /// The request with this subject for its reply has no subscriber.
    NoResponders {
        subject: String,
    },
    Ping,
    Pong,
    /// The login is refused, or lacks a permission. The server's other errors end the connection.
    Refusal(String),
    /// Something that needs no action.
    Other,
}

/// The line before a message.
struct Head {
    id: usize,
    message: Message,
    header_bytes: usize,
    total_bytes: usize,
}

impl Connection {
    /// Connects and logs in. It uses TLS if the address or the server requires that.
    pub async fn open(dialer: &Dialer, address: &Address) -> Result<Self, Error> {
        address.endpoint.open_within(OPEN_TIME_MAX, Self::log_in(dialer, address)).await
    }

    async fn log_in(dialer: &Dialer, address: &Address) -> Result<Self, Error> {
        let mut stream = dialer.connect(&address.endpoint).await?;
        let line = peek_line(&mut stream).await?;
        stream.skip(line.len() + END.len());
        let info = line.strip_prefix("INFO ").and_then(|it| serde_json::from_str::<Value>(it).ok());
        let info = info.ok_or_else(|| stream.violation("it is not a NATS server"))?;
        if info["headers"] != true {
            return Err(stream.violation("it lacks headers; use nats-server 2.2 or later"));
        }
        let uses_tls = address.endpoint.scheme == Address::TLS || info["tls_required"] == true;
        if uses_tls {
            stream = stream.encrypt().await?;
        }
        let mut settings = json!({
            "name": "skep", "verbose": false, "tls_required": uses_tls,
            "headers": true, "no_responders": true,
        });
        for (name, value) in &address.login {
            settings[*name] = value.as_str().into();
        }
        let limit = info["max_payload"].as_u64().and_then(|bytes| usize::try_from(bytes).ok());
        let mut connection = Self { stream, payload_bytes_max: limit.unwrap_or(BODY_BYTES_MAX) };
        connection
            .send(Zeroizing::new(format!("CONNECT {settings}\r\nPING\r\n")).as_bytes())
            .await?;
        loop {
            match connection.receive().await? {
                Incoming::Pong => return Ok(connection),
                Incoming::Ping => connection.pong().await?,
                Incoming::Refusal(text) => return Err(Error::Server(text)),
                _ => {}
            }
        }
    }

    /// The members of a `group` share the subject's messages.
    pub async fn subscribe(
        &mut self,
        id: usize,
        subject: &str,
        group: Option<&str>,
    ) -> Result<(), Error> {
        let group = group.map(|name| format!("{name} ")).unwrap_or_default();
        self.send(format!("SUB {subject} {group}{id}\r\n").as_bytes()).await
    }

    pub async fn unsubscribe(&mut self, id: usize) -> Result<(), Error> {
        self.send(format!("UNSUB {id}\r\n").as_bytes()).await
    }

    /// The server's pong confirms everything before it.
    pub async fn ping(&mut self) -> Result<(), Error> {
        self.send(b"PING\r\n").await
    }

    pub async fn pong(&mut self) -> Result<(), Error> {
        self.send(b"PONG\r\n").await
    }

    /// The error for a server that has exceeded [`SILENCE_MAX`].
    pub fn silent(&self) -> Error {
        let server = self.stream.endpoint();
        Error::Connection(format!("{server} did not respond within {SILENCE_MAX:?}"))
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let sent = timeout(SILENCE_MAX, self.stream.send(bytes)).await;
        sent.unwrap_or_else(|_| Err(self.silent()))
    }

    /// Cancelling loses nothing.
    pub async fn receive(&mut self) -> Result<Incoming, Error> {
        let line = peek_line(&mut self.stream).await?;
        let (verb, rest) = line.split_once([' ', '\t']).unwrap_or((&line, ""));
        let incoming = match verb {
            "MSG" | "HMSG" => {
                let head = Head::parse(rest, verb == "HMSG");
                let head = head.ok_or_else(|| self.stream.violation("a malformed message"))?;
                return self.read_message(line.len() + END.len(), head).await;
            }
            "PING" => Incoming::Ping,
            "PONG" => Incoming::Pong,
            "-ERR" => refusal(self.stream.endpoint(), rest.trim_matches('\''))?,
            "INFO" | "+OK" => Incoming::Other,
            _ => return Err(self.stream.violation(excerpt(verb).escape_debug())),
        };
        self.stream.skip(line.len() + END.len());
        Ok(incoming)
    }

    async fn read_message(&mut self, start: usize, head: Head) -> Result<Incoming, Error> {
        let length = head.total_bytes.saturating_add(start + END.len());
        if head.header_bytes > LINE_BYTES_MAX
            || head.total_bytes - head.header_bytes > BODY_BYTES_MAX
        {
            self.stream.skip(length);
            return Ok(Incoming::Oversized { subject: head.message.subject });
        }
        match self.stream.read(length).await {
            Ok(frame) => Ok(head.complete(&frame.bytes[start..length - END.len()])),
            Err(Error::TooLarge(_)) => Ok(Incoming::Oversized { subject: head.message.subject }),
            Err(error) => Err(error),
        }
    }
}

impl Head {
    /// Parses `SUBJECT ID [REPLY] [HEADER_BYTES] TOTAL_BYTES`.
    fn parse(text: &str, has_headers: bool) -> Option<Self> {
        let mut words = text.split_ascii_whitespace();
        let (subject, id) = (words.next()?.to_owned(), words.next()?.parse().ok()?);
        let total_bytes = words.next_back()?.parse().ok()?;
        let header_bytes = if has_headers { words.next_back()?.parse().ok()? } else { 0 };
        let message =
            Message { subject, reply_to: words.next().map(str::to_owned), ..Message::default() };
        let head = Self { id, message, header_bytes, total_bytes };
        (words.next().is_none() && header_bytes <= total_bytes).then_some(head)
    }

    fn complete(self, payload: &[u8]) -> Incoming {
        let Self { id, mut message, header_bytes, .. } = self;
        let (headers, body) = payload.split_at(header_bytes);
        let headers = String::from_utf8_lossy(headers);
        if headers.strip_prefix(HEADERS).is_some_and(|status| status.starts_with(" 503")) {
            return Incoming::NoResponders { subject: message.subject };
        }
        let header = |name: &str| {
            let mut all = headers.lines().filter_map(|line| line.split_once(':'));
            all.find(|(key, _)| key.eq_ignore_ascii_case(name))
                .map_or("", |(_, value)| value.trim())
        };
        message.set_trace(header("traceparent"), header("tracestate"));
        message.body = body.to_vec();
        Incoming::Message { id, message }
    }
}

/// An error such as a full server is no refusal of the user, so a later attempt may succeed.
fn refusal(server: impl std::fmt::Display, text: &str) -> Result<Incoming, Error> {
    let (message, lower) = (format!("{server} refused: {text:.300}"), text.to_ascii_lowercase());
    let words = ["permissions violation", "authorization", "authentication"];
    match words.iter().any(|word| lower.contains(word)) && !lower.ends_with(" timeout") {
        true => Ok(Incoming::Refusal(message)),
        false => Err(Error::Connection(message)),
    }
}

/// A checked message with a ping after it. `None` if its body exceeds `payload_bytes_max`. A trace
/// that does not fit is left out.
pub(crate) fn encode(message: &Message, payload_bytes_max: usize) -> Option<Vec<u8>> {
    let Message { subject, reply_to, body, trace_parent, trace_state } = message;
    let room = payload_bytes_max.checked_sub(body.len())?;
    let reply = reply_to.as_ref().map(|it| format!("{it} ")).unwrap_or_default();
    let fields = [("traceparent", trace_parent), ("tracestate", trace_state)];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let fields =
        Vec::from_iter(fields.map(|(name, value)| format!("{name}: {value}\r\n"))).concat();
    let headers = format!("{HEADERS}\r\n{fields}\r\n");
    let head = match headers.len() {
        size if size > room || fields.is_empty() => {
            format!("PUB {subject} {reply}{}\r\n", body.len())
        }
        size => format!("HPUB {subject} {reply}{size} {}\r\n{headers}", size + body.len()),
    };
    Some([head.as_bytes(), body, b"\r\nPING\r\n"].concat())
}

/// The next line without its end, which stays unread. It has the length of its bytes.
async fn peek_line(stream: &mut Stream) -> Result<String, Error> {
    let mut searched = 0_usize;
    while searched <= LINE_BYTES_MAX {
        let (bytes, from) = (stream.peek(searched + 1).await?, searched.saturating_sub(1));
        if let Some(at) = bytes[from..].windows(END.len()).position(|it| it == END) {
            let mut line = String::new();
            for chunk in bytes[..from + at].utf8_chunks() {
                line.push_str(chunk.valid());
                line.extend(chunk.invalid().iter().map(|_| '?'));
            }
            return Ok(line);
        }
        searched = bytes.len();
    }
    Err(stream.violation("a line is too long"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nats_message_keeps_its_trace_if_that_fits() {
        let mut message = Message { subject: "a".into(), body: b"hi".into(), ..Message::default() };
        (message.reply_to, message.trace_parent) = (Some("b".into()), "p".into());
        let encoded = |limit| encode(&message, limit).map(|it| String::from_utf8(it).unwrap());
        let payload = "NATS/1.0\r\ntraceparent: p\r\n\r\nhi";
        assert_eq!(encoded(30), Some(format!("HPUB a b 28 30\r\n{payload}\r\nPING\r\n")));
        assert_eq!(encoded(29).as_deref(), Some("PUB a b 2\r\nhi\r\nPING\r\n"));
        assert_eq!(encoded(1), None);
        let received = Head::parse("a 7 b 28 30", true).unwrap().complete(payload.as_bytes());
        assert_eq!(received, Incoming::Message { id: 7, message });
    }

    #[test]
    fn only_a_nats_error_about_the_user_is_a_refusal() {
        for (text, is_refusal) in [
            ("Permissions Violation for Publish to \"timeout\"", true),
            ("Authorization Violation", true),
            ("User Authentication Expired", true),
            ("Authentication Timeout", false),
            ("maximum connections exceeded", false),
            ("Stale Connection", false),
        ] {
            assert_eq!(refusal("nats:4222", text).is_ok(), is_refusal, "{text}");
        }
    }

    #[test]
    fn a_malformed_nats_message_is_refused() {
        for head in ["", "a 1", "a 1 5", "a x 1 2", "a 1 3 2", "a 1 b c 1 2", "a 1 1 -2"] {
            assert!(Head::parse(head, true).is_none(), "{head}");
        }
    }
}
