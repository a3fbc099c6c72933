//! A WebSocket client (RFC 6455) that shows every frame.

use std::io::{Read, Write};

use anyhow::{Result, bail, ensure};

/// The opcodes. A frame that does not end its message also has [`MORE`].
pub const CONTINUATION: u8 = 0;
/// See [`CONTINUATION`].
pub const TEXT: u8 = 1;
/// See [`CONTINUATION`].
pub const BINARY: u8 = 2;
/// See [`CONTINUATION`].
pub const CLOSE: u8 = 8;
/// See [`CONTINUATION`].
pub const PING: u8 = 9;
/// See [`CONTINUATION`].
pub const PONG: u8 = 10;
/// The inverse of the FIN bit.
pub const MORE: u8 = 0x80;

/// The key of the RFC's example, and the response to it.
const KEY: [&str; 2] = ["dGhlIHNhbXBsZSBub25jZQ==", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="];
const MASK: [u8; 4] = [0x12, 0x34, 0x56, 0x78];

/// An open connection.
#[derive(Debug)]
pub struct WebSocket<S>(S);

impl<S: Read + Write> WebSocket<S> {
    /// Sends the handshake. If it is refused, the error has the response's head.
    pub fn open(mut stream: S, host: &str, path: &str) -> Result<Self> {
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {}\r\n\r\n",
            KEY[0]
        );
        stream.write_all(request.as_bytes())?;
        let (mut socket, mut head) = (Self(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            head.push(socket.take(1)?[0].into());
        }
        ensure!(head.starts_with("HTTP/1.1 101") && head.contains(KEY[1]), "{head}");
        Ok(socket)
    }

    /// Sends one frame.
    pub fn send(&mut self, opcode: u8, payload: &[u8]) -> Result<()> {
        let mut frame = vec![opcode ^ MORE];
        match u16::try_from(payload.len()) {
            Ok(length @ ..126) => frame.push(0x80 | length as u8),
            Ok(length) => frame.extend([0x80 | 126].into_iter().chain(length.to_be_bytes())),
            Err(_) => frame.extend([0xff].into_iter().chain((payload.len() as u64).to_be_bytes())),
        }
        frame.extend(MASK);
        frame.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        Ok(self.0.write_all(&frame)?)
    }

    /// The next frame's opcode and payload.
    pub fn receive(&mut self) -> Result<(u8, Vec<u8>)> {
        let head = self.take(2)?;
        let length = match head[1] {
            126 => self.take(2)?,
            127 => self.take(8)?,
            128.. => bail!("the server masked a frame"),
            length => vec![length],
        };
        let length = length.into_iter().fold(0, |length, byte| length << 8 | usize::from(byte));
        Ok((head[0] ^ MORE, self.take(length)?))
    }

    /// The next frame, which must be text.
    pub fn text(&mut self) -> Result<String> {
        let (opcode, payload) = self.receive()?;
        ensure!(opcode == TEXT, "expected text, got the opcode {opcode} with {payload:?}");
        Ok(String::from_utf8(payload)?)
    }

    /// The code of the next frame, which must be a close frame. Sends it back.
    pub fn close_code(&mut self) -> Result<u16> {
        let (opcode, payload) = self.receive()?;
        let (CLOSE, Some(code)) = (opcode, payload.first_chunk()) else {
            bail!("expected a close frame, got the opcode {opcode} with {payload:?}");
        };
        // The server may already have closed the connection.
        let _ = self.send(CLOSE, code);
        Ok(u16::from_be_bytes(*code))
    }

    fn take(&mut self, count: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; count];
        self.0.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}
