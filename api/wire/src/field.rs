//! Reading one field: what a peer or a disk sent becomes a value, or an error that names the field.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use skep_api::{Digest, Id};

use crate::WireError;

/// A required message.
pub(crate) fn message<P, D>(field: &'static str, value: Option<P>) -> Result<D, WireError>
where
    D: TryFrom<P, Error = WireError>,
{
    value.ok_or(WireError::Missing { field })?.try_into()
}

/// An optional message.
pub(crate) fn optional<P, D>(value: Option<P>) -> Result<Option<D>, WireError>
where
    D: TryFrom<P, Error = WireError>,
{
    value.map(D::try_from).transpose()
}

/// Repeated messages; the first bad one is the error.
pub(crate) fn list<P, D>(values: Vec<P>) -> Result<Vec<D>, WireError>
where
    D: TryFrom<P, Error = WireError>,
{
    // `collect` would keep the decoder's buffer, with room for at least four messages, for as
    // long as the object lives.
    let mut list = Vec::with_capacity(values.len());
    for value in values {
        list.push(D::try_from(value)?);
    }
    Ok(list)
}

/// The messages of a slice.
pub(crate) fn all<'a, D, P: From<&'a D>>(values: &'a [D]) -> Vec<P> {
    values.iter().map(P::from).collect()
}

/// A value that is sent as JSON.
pub(crate) fn json<T: DeserializeOwned>(field: &'static str, json: &[u8]) -> Result<T, WireError> {
    serde_json::from_slice(json).map_err(|error| WireError::malformed(field, error.to_string()))
}

/// The bytes for [`json`].
pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all map keys are strings")
}

/// An enum's number.
pub(crate) fn known<P, D>(field: &'static str, number: i32) -> Result<D, WireError>
where
    P: TryFrom<i32>,
    D: From<P>,
{
    let unknown = WireError::Unknown { field, number: i64::from(number) };
    P::try_from(number).map(D::from).map_err(|_| unknown)
}

/// An id.
pub(crate) fn id<T>(field: &'static str, text: &str) -> Result<Id<T>, WireError> {
    text.parse().map_err(|error| WireError::malformed(field, format!("{error}")))
}

/// An id, or nothing while only the name is known.
pub(crate) fn id_or_unknown<T>(field: &'static str, text: &str) -> Result<Id<T>, WireError> {
    if text.is_empty() { Ok(Id::from_u128(0)) } else { id(field, text) }
}

/// An id for [`id_or_unknown`].
pub(crate) fn id_if_known<T>(id: Id<T>) -> String {
    if id.as_u128() == 0 { String::new() } else { id.to_string() }
}

/// An address.
pub(crate) fn addr(field: &'static str, text: &str) -> Result<IpAddr, WireError> {
    let shown = || skep_api::excerpt(text);
    text.parse()
        .map_err(|_| WireError::malformed(field, format!("`{}` is not an IP address", shown())))
}

/// An address with its port.
pub(crate) fn socket(field: &'static str, text: &str) -> Result<SocketAddr, WireError> {
    let shown = || skep_api::excerpt(text);
    text.parse().map_err(|_| {
        WireError::malformed(field, format!("`{}` is not an IP address with a port", shown()))
    })
}

/// A digest, in bytes.
pub(crate) fn digest(field: &'static str, raw: Vec<u8>) -> Result<Digest, WireError> {
    let length = raw.len();
    let wrong = |_| format!("a digest has 32 bytes, not {length}");
    let digest = raw.try_into().map(Digest).map_err(wrong);
    digest.map_err(|why| WireError::malformed(field, why))
}

/// A number that is narrower here than on the wire.
pub(crate) fn narrow<T: TryFrom<u32>>(field: &'static str, number: u32) -> Result<T, WireError> {
    T::try_from(number).map_err(|_| WireError::malformed(field, format!("{number} is too large")))
}

/// Port numbers.
pub(crate) fn ports(field: &'static str, numbers: Vec<u32>) -> Result<Vec<u16>, WireError> {
    numbers.into_iter().map(|number| narrow(field, number)).collect()
}

/// A duration in nanoseconds; the wire's longest, 584 years, stands for all longer ones.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Converts an enum both ways. A value that one side lacks does not compile.
macro_rules! same_words {
    ($domain:ty, $wire:ty, { $($here:ident = $there:ident),+ $(,)? }) => {
        impl From<$domain> for $wire {
            fn from(value: $domain) -> Self {
                match value { $(<$domain>::$here => Self::$there),+ }
            }
        }
        impl From<$wire> for $domain {
            fn from(value: $wire) -> Self {
                match value { $(<$wire>::$there => Self::$here),+ }
            }
        }
    };
}
pub(crate) use same_words;
