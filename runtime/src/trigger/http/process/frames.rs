//! Follows the frames that a server sends on a WebSocket (RFC 6455, section 5.2), so that the host
//! can put a close frame between two of them.

const OPCODE_CLOSE: u8 = 8;

/// A position in a stream of frames.
#[derive(Default)]
pub(super) struct Frames {
    /// The part of the current frame's header that has passed, until it is complete.
    header: Vec<u8>,
    payload_left: u64,
    has_closed: bool,
}

impl Frames {
    pub(super) fn is_between_frames(&self) -> bool {
        self.header.is_empty() && self.payload_left == 0
    }

    /// Whether a close frame has begun.
    pub(super) fn has_closed(&self) -> bool {
        self.has_closed
    }

    pub(super) fn pass(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            data = &data[self.pass_one(data)..];
        }
    }

    /// Passes bytes up to the end of the current or next frame, and returns how many.
    pub(super) fn pass_one(&mut self, data: &[u8]) -> usize {
        let mut passed = 0;
        while self.payload_left == 0 && passed < data.len() {
            self.header.push(data[passed]);
            passed += 1;
            if let Some(length) = payload_length(&self.header) {
                self.has_closed |= self.header[0] & 0x0f == OPCODE_CLOSE;
                self.header.clear();
                self.payload_left = length;
                break;
            }
        }
        let payload = self.payload_left.min((data.len() - passed) as u64);
        self.payload_left -= payload;
        passed + payload as usize
    }
}

/// `None` unless the header is complete.
fn payload_length(header: &[u8]) -> Option<u64> {
    let (&second, rest) = header.get(1..)?.split_first()?;
    let length_bytes = match second & 0x7f {
        126 => 2,
        127 => 8,
        _ => 0,
    };
    let mask_bytes = if second & 0x80 == 0 { 0 } else { 4 };
    (rest.len() == length_bytes + mask_bytes).then(|| match length_bytes {
        0 => (second & 0x7f).into(),
        _ => rest[..length_bytes].iter().fold(0, |length, &byte| length << 8 | u64::from(byte)),
    })
}

/// A close frame with a status code.
pub(super) fn close(code: u16) -> [u8; 4] {
    let [high, low] = code.to_be_bytes();
    [0x80 | OPCODE_CLOSE, 2, high, low]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ends_of_frames_are_found_however_the_bytes_are_split() {
        let frame = |header: &[u8], length| [header, &vec![0x88; length]].concat();
        let frames = [
            frame(&[0x81, 0], 0),
            frame(&[0x01, 125], 125),
            frame(&[0x80, 126, 1, 0], 256),
            frame(&[0x82, 127, 0, 0, 0, 0, 0, 1, 0, 1], 65_537),
            frame(&[0x82, 0x83, 1, 2, 3, 4], 3),
            close(1000).to_vec(),
        ];
        let sizes = Vec::from_iter(frames.iter().map(Vec::len));
        for piece in [1, 2, 3, 7, 1000, 1 << 20] {
            let (mut position, mut found, mut size) = (Frames::default(), Vec::new(), 0);
            for mut data in frames.concat().chunks(piece) {
                while !data.is_empty() {
                    assert!(!position.has_closed() || found.len() == 5);
                    let passed = position.pass_one(data);
                    (data, size) = (&data[passed..], size + passed);
                    if position.is_between_frames() {
                        found.push(std::mem::take(&mut size));
                    }
                }
            }
            assert_eq!((found, position.has_closed()), (sizes.clone(), true), "{piece}");
        }
    }
}
