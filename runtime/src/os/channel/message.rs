//! Encodings for byte strings and lists in messages.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The items of a list that the daemon decodes: more than SQLite accepts as parameters.
pub(crate) const ITEMS_MAX: usize = 1 << 15;

/// Bytes that are encoded as a block.
pub(crate) struct Blob(pub(crate) Vec<u8>);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| Self(bytes.to_vec()))
    }
}

/// Decodes at most [`ITEMS_MAX`] items: an empty one takes a byte to send and dozens to hold.
pub(crate) fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    struct List<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for List<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "at most {ITEMS_MAX} items")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
            let items = std::iter::from_fn(|| items.next_element().transpose());
            match items.take(ITEMS_MAX + 1).collect::<Result<Vec<T>, _>>()? {
                list if list.len() > ITEMS_MAX => Err(A::Error::invalid_length(list.len(), &self)),
                list => Ok(list),
            }
        }
    }

    deserializer.deserialize_seq(List(PhantomData))
}
