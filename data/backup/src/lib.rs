//! The format and the targets of continuous backups.
//!
//! | module | job |
//! |---|---|
//! | `key` | encryption to the administrator's public key |
//! | `layout` | the names of objects |
//! | `catalog` | the snapshots of a set, in order |
//! | `state` | the content of a state object |
//! | `retention` | which objects have expired; pure |
//! | `target` | a bucket or a directory |
//!
//! It knows nothing of the swarm's state, or of what is inside the objects of a store.

mod catalog;
mod key;
pub mod layout;
pub mod retention;
mod state;
mod target;

pub use catalog::Catalog;
pub use key::{Encryptor, PublicKey, SecretKey};
pub use state::{StateHeader, StateImage};
pub use target::{Credentials, Location, ObjectStream, ObjectWriter, Target};
