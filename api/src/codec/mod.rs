//! The compatibility codec: converts typed values to and from the forms that released nodes read.
//!
//! Released structs and messages cannot gain fields, and released workers reject unknown assignment
//! items. Newer data therefore travels inside older carriers, and only this module knows how.
//!
//! | Data | Carrier | File |
//! |---|---|---|
//! | Grant and node extensions, routes, store tables, tombstones | JSON in a config item with a reserved ID | `items` |
//! | The options of routes | A second list in the routes' JSON; the first has closed routes in their place | `routes` |
//! | Route certificates | JSON in a secret item with a reserved ID | `items` |
//! | The cause of an error or a status | Its text | `texts` |
//!
//! These forms are also stored, in the replicated state and in each worker's assignment cache, so
//! none of them may change. The public API consists of methods on the types concerned.
//!
//! **The list is closed.** New data is a [`Record`](crate::Record), and a new cause of an error is an
//! [`ErrorCode`](crate::ErrorCode) without a text.

mod decoder;
mod items;
mod routes;
mod texts;

pub use self::decoder::ItemDecoder;
pub(crate) use self::texts::DiskSymptom;
pub use self::texts::{Detail, Subject};
