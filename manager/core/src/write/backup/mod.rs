//! Continuous backups: their settings, what they cover, and the rebuild of a swarm from them.

mod coverage;
mod credentials;
mod global_jobs;
mod last;
mod original;
mod pacing;
mod rebuild;
pub mod restore;
mod settings;
#[cfg(test)]
mod tests;
mod unreported;
mod volumes;

pub use self::coverage::{images, state_inputs};
pub use self::credentials::{credentials, revoke_again};
pub use self::last::{VolumeUse, volume_use, volumes_in_use};
pub use self::original::{Original, OriginalWatch};
pub use self::pacing::StatePacing;
pub(crate) use self::rebuild::{Hold, awaits_restore};
pub use self::rebuild::{
    Pending, Progress, Request, advance, lose_nodes, lose_unlisted_store, progress,
    restored_volume, start_rebuild, volume_destination,
};
pub(crate) use self::settings::admit;
pub(crate) use self::settings::{follow_rotation, plan};
pub use self::settings::{fork, warnings};
pub use self::unreported::{Unreported, unreported};
pub use self::volumes::{ChosenVolume, chosen_volumes, omitted_data};
pub use crate::state::{BackupSettings, Rebuild};
