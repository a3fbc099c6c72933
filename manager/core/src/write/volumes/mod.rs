//! Writes what managers know about named volumes. [`crate::query::volumes`] reads it.
//!
//! A volume is local to its node: volumes of the same name on two nodes have different data.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`crate::query::mounts`] | The volumes that a slot mounts |
//! | [`abandon`] | Ending the wait for a copy |
//! | [`adopt`] | The existing volume that a new slot gets |
//! | [`claims`] | The stack that each belongs to |
//! | [`edit`] | Changing their records |
//! | [`home`] | Which copy each slot uses |
//! | [`inventory`] | The volumes that each node reports |
//! | [`copies`] | The nodes that may have the data of a slot without a usable home |
//! | [`moves`] | Moving them to another node |
//! | [`reboots`] | Waiting for a node that restarts |
//! | [`restored`] | Copies that may be newer than the home in a restored state |
//! | [`warning`] | What users are told when a task cannot get its data |
//!
//! The scheduler applies these in [`crate::write::decide::affinity`].

pub(crate) mod abandon;
pub(crate) mod adopt;
pub(crate) mod claims;
pub(crate) mod copies;
pub(crate) mod edit;
pub(crate) mod home;
pub(crate) mod inventory;
pub mod moves;
pub(crate) mod reboots;
pub(crate) mod restored;
pub(crate) mod warning;

pub use self::abandon::admit_abandon;
pub(crate) use self::claims::admit_volumes;
pub use self::claims::foreign_volumes;
pub use self::inventory::admit_volume_report;
pub use self::reboots::note_orderly_stop;
pub use self::warning::volume_warnings;
