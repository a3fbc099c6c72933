//! An HTTP server on port 3000 that serves one connection at a time. It responds with the head of the
//! request. After an `Upgrade`, it echoes the connection's bytes.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

fn main() -> io::Result<()> {
    for stream in TcpListener::bind("0.0.0.0:3000")?.incoming() {
        if let Err(error) = serve(&stream?) {
            eprintln!("{error}");
        }
    }
    Ok(())
}

fn serve(mut stream: &TcpStream) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    if head.contains("upgrade: websocket") {
        stream
            .write_all(b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")?;
        return io::copy(&mut reader, &mut stream).map(drop);
    }
    write!(stream, "HTTP/1.0 200 OK\r\nconnection: x-hop\r\nx-hop: 1\r\n\r\n{head}")
}
