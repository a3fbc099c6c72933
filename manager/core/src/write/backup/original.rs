//! Whether the swarm that this one was restored from still runs.
//!
//! A running swarm adds a state to its set at each interval. The leader compares ordinals and
//! measures the silence itself, so neither swarm's clock matters. A new leader starts again.
//!
//! | the earlier sets | the original is |
//! |---|---|
//! | have a new state | running; a `retire-original` from before that state is void |
//! | have had none for [`BackupSettings::silence`], and an administrator has retired it | gone |
//! | otherwise | in doubt |

use std::time::Duration;

use crate::state::BackupSettings;

/// What a leader concludes about the original.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Original {
    /// It has uploaded a state since the last look.
    Running,
    /// The same, although it was already retired at the last look.
    WronglyRetired,
    /// It may be running.
    InDoubt,
    /// Removed tenants' backups may be deleted from its sets.
    Gone,
}

/// What a leader remembers of the earlier sets.
#[derive(Debug, Default)]
pub struct OriginalWatch {
    ordinals: Vec<u64>,
    silent_since: Option<Duration>,
    was_retired: bool,
}

impl OriginalWatch {
    /// `ordinals` are those of each earlier set's newest state, listed after `settings` were read.
    /// `now` is monotonic.
    pub fn observe(
        &mut self,
        settings: &BackupSettings,
        ordinals: &[u64],
        now: Duration,
    ) -> Original {
        self.ordinals.resize(ordinals.len(), 0);
        let mut has_grown = false;
        for (highest, listed) in self.ordinals.iter_mut().zip(ordinals) {
            has_grown |= *listed > *highest && self.silent_since.is_some();
            // A listing that lacks objects must not make the next one look new.
            *highest = (*highest).max(*listed);
        }
        let since = self.silent_since.filter(|_| !has_grown).unwrap_or(now);
        self.silent_since = Some(since);
        let is_retired = settings.original_retired;
        let was_retired = std::mem::replace(&mut self.was_retired, is_retired);
        match (has_grown, is_retired) {
            (true, true) if was_retired => Original::WronglyRetired,
            (true, _) => Original::Running,
            (false, true) if now.saturating_sub(since) >= settings.silence() => Original::Gone,
            (false, _) => Original::InDoubt,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Original::{Gone, InDoubt, Running, WronglyRetired};
    use super::*;

    #[test]
    fn an_original_is_gone_only_if_it_is_retired_and_silent() {
        let mut watch = OriginalWatch::default();
        for (second, ordinals, original_retired, expected) in [
            (0, [7, 3], true, InDoubt),
            (10, [8, 3], true, WronglyRetired),
            (40, [8, 3], false, InDoubt),
            (41, [8, 4], false, Running),
            // This state may have been its last.
            (42, [9, 4], true, Running),
            (50, [0, 0], true, InDoubt),
            (71, [9, 4], true, InDoubt),
            (72, [9, 4], true, Gone),
            (99, [10, 4], true, WronglyRetired),
        ] {
            // The original keeps its interval if the copy gets a shorter one.
            let settings = BackupSettings {
                original_retired,
                interval_secs: 1,
                original_interval_secs: Some(10),
                ..BackupSettings::default()
            };
            let seen = watch.observe(&settings, &ordinals, Duration::from_secs(second));
            assert_eq!(seen, expected, "at {second}");
        }
    }
}
