//! A small HTTP/1.1 client: one request a connection, over TCP or a unix socket.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// The read timeout.
const SILENCE_MAX: Duration = crate::LIMIT;

/// The time limit for a response that is expected to finish.
const END_MAX: Duration = crate::LIMIT;

/// A response.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The status.
    pub status: u16,
    /// The headers, names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: String,
}

impl Answer {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// The body as JSON.
    pub fn json(&self) -> Result<serde_json::Value> {
        serde_json::from_str(&self.body).with_context(|| format!("not JSON: {self:?}"))
    }
}

/// `GET` from a port of this machine.
pub fn get(port: u16, path: &str) -> Result<Answer> {
    send(port, "GET", path, &[], b"")
}

/// A request with a body to a port of this machine.
pub fn send(
    port: u16,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Answer> {
    let stream =
        TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], port)), SILENCE_MAX)?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    let host = format!("127.0.0.1:{port}");
    exchange(stream, method, path, &[&[("host", host.as_str())], headers].concat(), body)
}

/// Starts a streaming `GET` to a local port. Returns the status and the stream after the headers.
pub fn follow(port: u16, path: &str, headers: &[(&str, &str)]) -> Result<(u16, Following)> {
    let mut stream = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port)))?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    let host = format!("127.0.0.1:{port}");
    let headers = [&[("host", host.as_str())], headers].concat();
    stream.write_all(request("GET", path, &headers, b"").as_bytes())?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        head.extend(byte);
    }
    Ok((parse_head(&head)?.status, Following(stream)))
}

/// A streaming response.
pub struct Following(TcpStream);

impl Following {
    /// Reads server-sent events up to the end of the first one that contains `text`.
    pub fn events_until(mut self, text: &str) -> Result<String> {
        let (start, mut events, mut buffer) = (Instant::now(), String::new(), [0; 4096]);
        while !events.split_once(text).is_some_and(|(_, rest)| rest.contains("\n\n")) {
            let length = self.0.read(&mut buffer)?;
            ensure!(length > 0 && start.elapsed() < END_MAX, "no event has `{text}`: {events}");
            events += &String::from_utf8_lossy(&buffer[..length]);
        }
        Ok(events)
    }

    /// Waits until the server closes the stream.
    pub fn wait_for_end(mut self) -> Result<()> {
        let (start, mut buffer) = (Instant::now(), [0; 4096]);
        while self.0.read(&mut buffer)? > 0 {
            ensure!(start.elapsed() < END_MAX, "it goes on and on");
        }
        Ok(())
    }
}

/// `GET` from a unix socket.
pub fn get_unix(socket: &Path, path: &str) -> Result<Answer> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    exchange(stream, "GET", path, &[("host", "skep")], b"")
}

/// `POST` of a JSON value to a unix socket.
pub fn post_unix(socket: &Path, path: &str, value: &serde_json::Value) -> Result<Answer> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    let headers = [("host", "skep"), ("content-type", "application/json")];
    exchange(stream, "POST", path, &headers, value.to_string().as_bytes())
}

/// `GET` from that host and port, over an established connection.
pub fn get_over(stream: TcpStream, host: &str, path: &str) -> Result<Answer> {
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    exchange(stream, "GET", path, &[("host", host)], b"")
}

/// `GET` over a reusable keep-alive connection.
pub fn get_kept(stream: &mut TcpStream, host: &str, path: &str) -> Result<Answer> {
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes())?;
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let length = stream.read(&mut buffer)?;
        bytes.extend_from_slice(&buffer[..length]);
        match parse(&bytes) {
            Ok(answer) => return Ok(answer),
            // More is to come.
            Err(_) if length > 0 => {}
            Err(error) => {
                let text = String::from_utf8_lossy(&bytes);
                return Err(error.context(format!("the connection ended after `{text}`")));
            }
        }
    }
}

/// One request over an open connection. The caller sets the `host` header and any timeout.
pub fn exchange(
    mut stream: impl Read + Write,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<Answer> {
    let sent = stream.write_all(&[request(method, path, headers, body).as_bytes(), body].concat());
    let mut bytes = Vec::new();
    let received = stream.read_to_end(&mut bytes);
    // A server that rejects a request may close the connection without reading the rest.
    if !bytes.starts_with(b"HTTP/1.1 4") {
        sent.and(received)?;
    }
    parse(&bytes).with_context(|| format!("not HTTP: {}", String::from_utf8_lossy(&bytes)))
}

/// The request head.
fn request(method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> String {
    let mut request = format!("{method} {path} HTTP/1.1\r\nconnection: close\r\n");
    headers.iter().for_each(|(name, value)| request += &format!("{name}: {value}\r\n"));
    request + &format!("content-length: {}\r\n\r\n", body.len())
}

fn parse(bytes: &[u8]) -> Result<Answer> {
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n").context("no end of headers")?;
    let mut answer = parse_head(&bytes[..end])?;
    let body = &bytes[end + 4..];
    let body = match (answer.header("transfer-encoding"), answer.header("content-length")) {
        (Some("chunked"), _) => unchunk(body)?,
        (_, Some(length)) if length.parse() != Ok(body.len()) => {
            bail!("the body has {} bytes, not {length}", body.len())
        }
        _ => body.to_owned(),
    };
    answer.body = String::from_utf8_lossy(&body).into_owned();
    Ok(answer)
}

/// A response without its body.
fn parse_head(bytes: &[u8]) -> Result<Answer> {
    let mut lines = std::str::from_utf8(bytes)?.split("\r\n");
    let status = lines.next().and_then(|line| line.split(' ').nth(1)).context("no status")?;
    let headers = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    Ok(Answer { status: status.parse()?, headers, body: String::new() })
}

fn unchunk(mut bytes: &[u8]) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let end = bytes.windows(2).position(|two| two == b"\r\n").context("no size of a chunk")?;
        let size = std::str::from_utf8(&bytes[..end])?;
        let size = usize::from_str_radix(size.split(';').next().unwrap_or_default(), 16)?;
        let chunk = bytes.get(end + 2..end + 2 + size).context("a chunk is cut off")?;
        if size == 0 {
            return Ok(body);
        }
        body.extend_from_slice(chunk);
        bytes = bytes.get(end + 4 + size..).context("a chunk has no end")?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_read_in_either_form() -> Result<()> {
        let plain = parse(b"HTTP/1.1 201 Created\r\nX-A:  b \r\ncontent-length: 2\r\n\r\nhi")?;
        assert_eq!(
            (plain.status, plain.header("x-a"), plain.body.as_str()),
            (201, Some("b"), "hi")
        );
        let chunks = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n3;x=y\r\n, y\r\n0\r\n\r\n";
        assert_eq!(parse(chunks)?.body, "hi, y");
        assert!(parse(b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nhi").is_err());
        assert!(parse(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhi").is_err());
        Ok(())
    }
}
