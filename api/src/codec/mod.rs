//! The compatibility codec: converts typed values to and from the forms that released nodes read.
//!
//! Released structs and messages cannot gain fields, and released workers reject unknown assignment
//! items. Newer data therefore travels inside older carriers, and only this module knows how.
//!
//! | Data | Carrier | File |
//! |---|---|---|
//! | A node's capabilities | An engine label; for released nodes, their level and platforms | `capabilities` |
//! | The capabilities that an image needs | Suffixes of its platform | `capabilities` |
//! | A node's conditions | An engine label | `conditions` |
//! | When a node was last seen, and when its certificate expires | Engine labels | `node_dates` |
//! | A node's engine and compiler | Engine labels | `engine` |
//! | A node's serial ports | An engine label | `devices` |
//! | A node's route ports and their error | Engine labels | `fields` |
//! | The node labels that a task reads | A generic resource with the amount zero | `frozen_labels` |
//! | A port's host address | The suffix `@ADDRESS` of its name | `fields` |
//! | The store group as a store's home | A reserved node ID | `store_home` |
//! | A restart delay without back-off | One more nanosecond | `fields` |
//! | A provisioner's rights | The stack of a viewer's credential | `provisioner` |
//! | The cause of an error or a status | Its text | `texts` |
//!
//! These forms are also stored, in the replicated state and in each worker's assignment cache, so
//! none of them may change. The public API consists of methods on the types concerned.
//!
//! **The list is closed.** New data is a [`Record`](crate::Record), and a new cause of an error is an
//! [`ErrorCode`](crate::ErrorCode) without a text.

mod capabilities;
mod conditions;
mod devices;
mod engine;
mod fields;
mod frozen_labels;
mod node_dates;
mod provisioner;
mod store_home;
mod texts;

pub use self::frozen_labels::FrozenLabels;
pub use self::provisioner::Provisioner;
pub use self::texts::{Detail, Notice, TaskCause};
