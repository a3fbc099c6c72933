//! Records: small typed values in the replicated state, beside Swarm's objects.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A value that managers store as JSON under its kind and a case-sensitive key.
///
/// The JSON is a stored format: a later release must still read it, so give new fields a default.
pub trait Record: Serialize + DeserializeOwned {
    /// The name of this kind of record, without a `/`.
    const KIND: &'static str;
}
