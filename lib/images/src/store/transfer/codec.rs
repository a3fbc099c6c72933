//! Compression, with or without a base.

use std::io::{self, Read, Write};

/// Up to this size, a delta gets zstd's optimal parser, which manages a few MB a second.
const THOROUGH_BYTES_MAX: u64 = 4 << 20;

/// Compresses `size` bytes of `content`. With a `base`, the result is a delta. Blocks.
pub(super) fn encode(
    mut content: impl Read,
    size: u64,
    base: &[u8],
    output: impl Write,
) -> io::Result<()> {
    let level = match size {
        ..=THOROUGH_BYTES_MAX if !base.is_empty() => 19,
        _ if size <= super::DELTA_BYTES_MAX => 7,
        _ => 1,
    };
    let mut encoder = zstd::Encoder::with_ref_prefix(output, level, base)?;
    // The size also bounds the decoder's buffer.
    encoder.set_pledged_src_size(Some(size))?;
    if !base.is_empty() {
        // The end of the content must be able to refer to the start of the base.
        encoder.window_log((size + base.len() as u64).next_power_of_two().ilog2().max(10))?;
        encoder.long_distance_matching(size > THOROUGH_BYTES_MAX)?;
    }
    io::copy(&mut content, &mut encoder)?;
    encoder.finish().map(drop)
}

/// Reads what [`encode`] wrote with the same `base`.
pub(super) fn decoder(
    payload: std::fs::File,
    base: &[u8],
) -> io::Result<Box<dyn Read + Send + '_>> {
    Ok(Box::new(zstd::Decoder::with_ref_prefix(io::BufReader::new(payload), base)?))
}
