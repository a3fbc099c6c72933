//! Splits packets into numbered frames, and joins them. Receiving can be cancelled at any time.

use bytes::Buf;
use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::ErrPacket;
use mysql_common::proto::MySerialize;
use skep_outbound::{Allowance, Error, Frame, RESULT_BYTES_MAX, Stream, tls};

/// A frame's length and number.
const HEADER_BYTES: usize = 4;
/// The protocol's limit on a frame's payload. A frame of this size is continued by the next.
pub(super) const FRAME_BYTES_MAX: usize = 0xFF_FFFF;
/// The length of an error's text. Servers cut theirs at 512 bytes.
const ERROR_BYTES_MAX: usize = 4 << 10;

/// The first bytes of packets.
pub(super) const OK: u8 = 0x00;
pub(super) const EOF: u8 = 0xFE;
pub(super) const ERROR: u8 = 0xFF;

pub(super) struct Packets {
    pub(super) stream: Stream,
    /// The number of the next frame.
    sequence: u8,
    continued: Continued,
}

/// A payload, which is charged to the task while this lives.
pub(super) enum Packet {
    Short(Frame),
    Long { bytes: Vec<u8>, allowance: Allowance },
}

/// The packet that the next frame continues.
enum Continued {
    None,
    Packet(Packet),
    Skipped,
}

impl Packets {
    pub(super) fn new(stream: Stream) -> Self {
        Self { stream, sequence: 0, continued: Continued::None }
    }

    pub(super) async fn encrypt(self, trust: tls::Trust) -> Result<Self, Error> {
        let Self { stream, sequence, continued } = self;
        let host = stream.endpoint().host.clone();
        let options = tls::Options { trust, ..Default::default() };
        Ok(Self { stream: stream.encrypt_with(&host, options).await?, sequence, continued })
    }

    /// Sends the first packet of a command.
    pub(super) async fn command(&mut self, payload: &[u8]) -> Result<(), Error> {
        self.sequence = 0;
        self.send(payload).await
    }

    /// Sends a command without parameters, and does not wait.
    pub(super) fn command_now(&mut self, command: u8) -> bool {
        self.stream.send_now(&[1, 0, 0, 0, command])
    }

    /// Sends the next packet of an exchange.
    pub(super) async fn send(&mut self, payload: &[u8]) -> Result<(), Error> {
        let mut frames = Vec::with_capacity(payload.len() + HEADER_BYTES);
        for start in (0..=payload.len()).step_by(FRAME_BYTES_MAX) {
            let part = &payload[start..payload.len().min(start + FRAME_BYTES_MAX)];
            frames.extend_from_slice(&part.len().to_le_bytes()[..3]);
            frames.push(self.sequence);
            frames.extend_from_slice(part);
            self.sequence = self.sequence.wrapping_add(1);
        }
        self.stream.send(&frames).await
    }

    /// Reads a packet. One that is [too large](Error::TooLarge) is skipped.
    pub(super) async fn receive(&mut self) -> Result<Packet, Error> {
        loop {
            let header = self.stream.peek(HEADER_BYTES).await?;
            let len = u32::from_le_bytes([header[0], header[1], header[2], 0]) as usize;
            self.sequence = header[3].wrapping_add(1);
            let is_last = len < FRAME_BYTES_MAX;
            let packet = match self.continued {
                Continued::Skipped => {
                    self.stream.skip(HEADER_BYTES + len);
                    Ok(None)
                }
                _ => {
                    let frame = self.stream.read(HEADER_BYTES + len).await;
                    frame.and_then(|frame| self.join(frame, len)).map(Some)
                }
            };
            self.continued = if is_last { Continued::None } else { Continued::Skipped };
            match packet? {
                Some(packet) if is_last => return Ok(packet),
                Some(packet) => self.continued = Continued::Packet(packet),
                None => {}
            }
        }
    }

    fn join(&mut self, mut frame: Frame, len: usize) -> Result<Packet, Error> {
        frame.bytes.advance(HEADER_BYTES);
        let (mut bytes, mut allowance) =
            match std::mem::replace(&mut self.continued, Continued::None) {
                Continued::Packet(Packet::Long { bytes, allowance }) => (bytes, allowance),
                _ if len < FRAME_BYTES_MAX => return Ok(Packet::Short(frame)),
                _ => (Vec::new(), self.stream.allowance(RESULT_BYTES_MAX)),
            };
        allowance.add(len)?;
        bytes.reserve_exact(len);
        bytes.extend_from_slice(&frame.bytes);
        Ok(Packet::Long { bytes, allowance })
    }

    /// Gives up the connection after a packet that is malformed or does not belong here.
    pub(super) fn unexpected(&mut self) -> Error {
        self.stream.violation("this is not the expected MySQL packet")
    }
}

impl Packet {
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Short(frame) => &frame.bytes,
            Self::Long { bytes, .. } => bytes,
        }
    }

    /// Fails if this is an error packet.
    pub(super) fn check(&self) -> Result<(), Error> {
        let bytes = self.bytes();
        if bytes.first() != Some(&ERROR) {
            return Ok(());
        }
        // An error from before the handshake has no SQL state.
        let format = match bytes.get(3) {
            Some(b'#') => CapabilityFlags::CLIENT_PROTOCOL_41,
            _ => CapabilityFlags::empty(),
        };
        let mut fields = ParseBuf(&bytes[..bytes.len().min(ERROR_BYTES_MAX)]);
        let text = match fields.parse::<ErrPacket<'_>>(format) {
            Ok(ErrPacket::Error(error)) => error.to_string(),
            _ => "the server sent a malformed error".to_owned(),
        };
        Err(Error::Server(text))
    }
}

pub(super) fn serialize(packet: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use skep_outbound::testing::scripted;

    use super::*;

    #[tokio::test]
    async fn a_packet_beyond_the_tasks_memory_is_skipped_with_all_its_frames() {
        let full = [&[255, 255, 255, 1][..], &vec![7; FRAME_BYTES_MAX]].concat();
        let script = [&full[..], &[2, 0, 0, 2, 7, 7], b"\x07\0\0\x03\xff\x10\x04busy"].concat();
        let mut packets = Packets::new(scripted(script));
        assert!(matches!(packets.receive().await, Err(Error::TooLarge(_))));
        let error = Error::Server("ERROR 1040: busy".to_owned());
        assert_eq!(packets.receive().await.unwrap().check(), Err(error));
    }
}
