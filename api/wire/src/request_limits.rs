//! Counts the fields of a request before it is decoded.
//!
//! A limit on bytes does not bound memory: an empty service spec takes two bytes on the wire and
//! about a kilobyte once decoded.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use skep_api::{Error, Result};

// `MESSAGES` lists the message-typed fields of each message, and `METHODS` the request of each
// method that takes a single message. Both refer to messages by their index in `MESSAGES`.
include!(concat!(env!("OUT_DIR"), "/schema.rs"));

/// Top-level fields, such as the objects of a stack. Twice a node's largest batch of reports.
const ITEMS_MAX: usize = 20_000;
/// Fields at any depth. A service has about 50, and none decodes to much over 100 bytes.
const FIELDS_MAX: usize = 500_000;
/// Nesting of messages. The deepest request has fewer than ten levels.
const DEPTH_MAX: usize = 32;

/// The path of `Service/Method`, which begins with the service's package.
pub fn path_of(method: &str) -> Option<&'static str> {
    PATHS.iter().copied().find(|path| path.rsplit('.').next() == Some(method))
}

/// The structure of a method's request.
#[derive(Debug, Clone, Copy)]
pub struct RequestSchema(pub(crate) usize);

impl RequestSchema {
    /// The schema for a gRPC path, unless the method is unknown or takes a stream.
    pub fn of(path: &str) -> Option<Self> {
        METHODS.iter().find(|(known, _)| *known == path).map(|(_, index)| Self(*index))
    }

    /// Rejects an encoded request that is malformed or has too many fields.
    pub fn check(self, message: &[u8]) -> Result<()> {
        count(self.0, message, 0, &mut 0)
    }
}

fn count(schema: usize, mut bytes: &[u8], depth: usize, fields: &mut usize) -> Result<()> {
    if depth > DEPTH_MAX {
        return Err(exceeded(DEPTH_MAX, "levels of nesting"));
    }
    let mut items = 0;
    while !bytes.is_empty() {
        items += 1;
        *fields += 1;
        if depth == 0 && items > ITEMS_MAX {
            return Err(exceeded(ITEMS_MAX, "items"));
        }
        if *fields > FIELDS_MAX {
            return Err(exceeded(FIELDS_MAX, "fields"));
        }
        let (number, wire_type) = decode_key(&mut bytes).map_err(malformed)?;
        match MESSAGES[schema].iter().find(|(field, _)| *field == number) {
            Some((_, nested)) if wire_type == WireType::LengthDelimited => {
                let length = decode_varint(&mut bytes).map_err(malformed)?;
                let inner = bytes.split_off(..usize::try_from(length).map_err(malformed)?);
                let inner = inner.ok_or_else(|| malformed("it is truncated"))?;
                count(*nested, inner, depth + 1, fields)?;
            }
            // prost would read a map entry whatever its wire type, and so see other fields.
            Some(_) => return Err(malformed("a field has the wrong wire type")),
            None => skip_field(wire_type, number, &mut bytes, DecodeContext::default())
                .map_err(malformed)?,
        }
    }
    Ok(())
}

fn exceeded(limit: usize, unit: &str) -> Error {
    Error::invalid(format!("the request exceeds the limit of {limit} {unit}"))
        .hint("split it into smaller requests or stacks")
}

fn malformed(reason: impl std::fmt::Display) -> Error {
    Error::invalid(format!("the request is not valid protobuf: {reason}"))
}
