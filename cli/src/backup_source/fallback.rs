//! Names the newest usable backup when the chosen one is damaged.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;

use skep_api::Time;

use super::{Source, with_age};
use crate::error::{CliError, CliResult};
use crate::transfer::blocking;

/// The damaged older backups that are tried. Each may be a whole download, and a wrong key opens none.
pub(crate) const OLDER_TRIED_MAX: usize = 10;

impl Source {
    /// Passes on the outcome of using the state or volume in the object `name`. If that object is
    /// damaged, the error names the last intact one before it.
    pub(crate) async fn or_older<T>(&self, name: &str, outcome: CliResult<T>) -> CliResult<T> {
        let Err(error) = outcome else { return outcome };
        let Some(failed) = self.snapshots().find(|(set, it)| it.name(set) == name) else {
            return Err(error);
        };
        // It starts with the object itself, because the failure may have had another cause.
        let series = self.snapshots().skip_while(|it| *it != failed);
        let series = series.filter(|(_, it)| it.subject == failed.1.subject);
        let series = series.filter(|it| *it == failed || self.undo_for(*it, None).is_none());
        // Whether each object that was read is intact. Snapshots share their bases.
        let mut verdicts = BTreeMap::<String, bool>::new();
        'series: for (set, snapshot) in Vec::from_iter(series) {
            let damaged = verdicts.values().filter(|is_intact| !**is_intact).count();
            if self.interruption.has_occurred() || damaged > OLDER_TRIED_MAX {
                break;
            }
            let Some(chain) = self.chain((set, snapshot)) else { continue };
            for name in Vec::from_iter(chain.iter().rev().map(|it| it.name(set))) {
                if !verdicts.contains_key(&name) {
                    let object = self.object(name.clone());
                    let read = blocking(move || io::copy(&mut object.open()?, &mut io::sink()));
                    verdicts.insert(name.clone(), read.await.is_ok());
                }
                if !verdicts[&name] {
                    continue 'series;
                }
            }
            let is_same = (set, snapshot) == failed;
            return Err(if is_same { error } else { with_usable(&error, snapshot.time) });
        }
        Err(error)
    }
}

/// The time is in the message too, because reports of several items print no hints.
pub(crate) fn with_usable(error: &dyn Display, time: Time) -> CliError {
    CliError::new(format!("{error}; the newest usable backup is from {}", with_age(time)))
        .hint(format!("restore it with `--to {time}`"))
}
