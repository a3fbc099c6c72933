//! A simulated web UI viewer.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};

/// Reads the web UI's stream until it is dropped.
pub(crate) struct Viewer(TcpStream);

impl Viewer {
    /// Signs in with a code URL.
    pub(crate) fn look(page: &str) -> Self {
        let (address, code) = page.split_once("/#").unwrap();
        let host = address.trim_start_matches("http://");
        let body = format!("{{\"code\":\"{code}\"}}");
        let length = body.len();
        let enter = format!(
            "POST /api/session HTTP/1.1\r\nhost: {host}\r\norigin: {address}\r\n\
             content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        let cookie =
            BufReader::new(ask(host, &enter)).lines().map(Result::unwrap).find_map(|line| {
                let cookie = line.strip_prefix("set-cookie: ")?;
                Some(cookie.split(';').next()?.to_owned())
            });
        let cookie = cookie.unwrap();
        let live = format!("GET /api/live HTTP/1.1\r\nhost: {host}\r\ncookie: {cookie}\r\n\r\n");
        let stream = ask(host, &live);
        let mut reader = stream.try_clone().unwrap();
        std::thread::spawn(move || {
            let mut buffer = [0; 64 << 10];
            while reader.read(&mut buffer).is_ok_and(|length| length > 0) {}
        });
        Self(stream)
    }
}

impl Drop for Viewer {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

fn ask(host: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(host).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}
