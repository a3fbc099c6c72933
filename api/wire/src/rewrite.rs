//! Edits every text in an encoded request, whatever fields its messages have.

use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};
use prost::{DecodeError, Message};

use crate::pb;
use crate::request_limits::{MESSAGES, RequestSchema};

impl pb::DeployStackRequest {
    /// Decodes a request, after applying `edit` to each string and each content that is UTF-8.
    pub fn decode_edited(encoded: &[u8], edit: &dyn Fn(&str) -> String) -> Option<Self> {
        let schema = RequestSchema::of("/skep.v2.Control/DeployStack")?;
        // This also bounds the recursion.
        schema.check(encoded).ok()?;
        Self::decode(rewrite(schema.0, encoded, edit).ok()?.as_slice()).ok()
    }
}

fn rewrite(
    schema: usize,
    mut bytes: &[u8],
    edit: &dyn Fn(&str) -> String,
) -> Result<Vec<u8>, DecodeError> {
    let mut output = Vec::with_capacity(bytes.len());
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes)?;
        encode_key(number, wire_type, &mut output);
        let start = bytes;
        skip_field(wire_type, number, &mut bytes, DecodeContext::default())?;
        let mut value = &start[..start.len() - bytes.len()];
        if wire_type != WireType::LengthDelimited {
            output.extend(value);
            continue;
        }
        decode_varint(&mut value)?;
        let edited = match MESSAGES[schema].iter().find(|(field, _)| *field == number) {
            Some((_, nested)) => rewrite(*nested, value, edit)?,
            None => str::from_utf8(value).map_or_else(|_| value.to_vec(), |text| edit(text).into()),
        };
        encode_varint(edited.len() as u64, &mut output);
        output.extend(edited);
    }
    Ok(output)
}
