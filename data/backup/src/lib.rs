//! The format and the targets of continuous backups.
//!
//! | module | job |
//! |---|---|
//! | `key` | encryption to the administrator's public key |
//! | `layout` | the names of objects |
//! | `catalog` | the snapshots of a set, in order |
//! | `manifest` | what a set should contain; pure |
//! | `lineage` | the branches and proofs of a set; pure |
//! | `budget` | which backups exceed a tenant's budget; pure |
//! | `state` | the content of a state object |
//! | `retention` | which objects have expired; pure |
//! | `intent` | whether a restore may replace a volume; pure |
//! | `volume` | full and incremental snapshots of volumes |
//! | `targets` | a bucket or a directory |
//!
//! It knows nothing of the swarm's state, or of what is inside the objects of a store.

mod budget;
mod catalog;
mod key;
pub mod layout;
pub mod lineage;
mod manifest;
pub mod retention;
mod state;
mod targets;
pub mod volume;

pub use budget::Thinning;
pub use catalog::Catalog;
pub use key::{Encryptor, PublicKey, SecretKey};
pub use manifest::{Checksum, LogSummary, Manifest, ManifestEntry};
pub use state::{StateHeader, StateImage};
pub use targets::{Credentials, Location, ObjectStream, ObjectWriter, Target};
pub use targets::{Objects, SendRequest};
