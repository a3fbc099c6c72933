//! An HTTP server on port 3000 that serves one connection at a time. It responds with the head of the
//! request. After an `Upgrade`, it echoes the connection's bytes. Over HTTP/2, it echoes one stream
//! as a gRPC server would. It panics at `/trap`. The variables `BIND` and `STATUS` replace its address
//! and its status.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

fn main() -> io::Result<()> {
    let address = std::env::var("BIND").unwrap_or_else(|_| "0.0.0.0:3000".to_owned());
    for stream in TcpListener::bind(address)?.incoming() {
        if let Err(error) = serve(&stream?) {
            eprintln!("{error}");
        }
    }
    Ok(())
}

fn serve(mut stream: &TcpStream) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    assert!(!head.starts_with("GET /trap "), "trapped on purpose");
    if head.starts_with("PRI * HTTP/2.0") {
        reader.read_exact(&mut [0; b"SM\r\n\r\n".len()])?;
        return serve_http2(reader, stream);
    }
    if head.contains("upgrade: websocket") {
        stream
            .write_all(b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")?;
        return io::copy(&mut reader, &mut stream).map(drop);
    }
    let status = std::env::var("STATUS").unwrap_or_else(|_| "200".to_owned());
    write!(stream, "HTTP/1.0 {status} OK\r\nconnection: x-hop\r\nx-hop: 1\r\n\r\n{head}")
}

/// Has no flow control, so it suits short messages only.
fn serve_http2(mut reader: impl Read, mut stream: &TcpStream) -> io::Result<()> {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const END_STREAM: u8 = 1;
    const ACK: u8 = 1;
    const END_HEADERS: u8 = 4;
    let mut send = |kind: u8, flags: u8, payload: &[u8]| {
        let length = (payload.len() as u32).to_be_bytes();
        let id = u32::from(kind != SETTINGS).to_be_bytes();
        stream.write_all(&[&length[1..], &[kind, flags], &id, payload].concat())
    };
    send(SETTINGS, 0, b"")?;
    let mut head = [0; 9];
    while reader.read_exact(&mut head).is_ok() {
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        reader.read_exact(&mut payload)?;
        let (kind, flags) = (head[3], head[4]);
        match kind {
            SETTINGS if flags & ACK == 0 => send(SETTINGS, ACK, b"")?,
            // In HPACK, `:status: 200` and a literal `content-type`.
            HEADERS => send(HEADERS, END_HEADERS, b"\x88\x0f\x10\x10application/grpc")?,
            DATA if !payload.is_empty() => send(DATA, 0, &payload)?,
            _ => {}
        }
        if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
            send(HEADERS, END_HEADERS | END_STREAM, b"\x00\x0bgrpc-status\x010")?;
        }
    }
    Ok(())
}
