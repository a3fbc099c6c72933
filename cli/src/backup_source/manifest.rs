//! Compares a set with its manifest, which says what the target should hold.

use futures_util::TryStreamExt;
use skep_api::{Error, ErrorKind, Result, Time};
use skep_backup::layout::{self, Snapshot};
use skep_backup::{Catalog, Manifest};

use super::{Source, with_age};
use crate::error::CliResult;
use crate::{out, warnings};

/// A manifest lists names: 200 bytes for each of a million objects.
const MANIFEST_BYTES_MAX: usize = 200 << 20;

impl Source {
    pub(super) async fn add_sets(&mut self, sets: Vec<String>) -> CliResult<()> {
        for set in sets {
            // It is read first, so that it names no upload that is newer than the listings.
            let manifest = match self.read_manifest(&set).await {
                // A newer one may just have replaced it.
                Err(_) => self.read_manifest(&set).await,
                read => read,
            };
            match manifest {
                Ok(manifest) => self.manifests.extend(manifest.map(|it| (set.clone(), it))),
                Err(error) => out::warn(warnings::unreadable_manifest(&set, error)),
            }
            let catalog = Catalog::parse(&set, &self.origin.list(layout::snapshots(&set)).await?);
            if let lost @ [.., last] = self.lost(&set, &catalog).as_slice() {
                let (count, name) = (lost.len(), last.name(&set));
                out::warn(warnings::lost_snapshots(count, name));
                for newest in catalog.all().filter_map(|series| series.last()) {
                    let is_newer = |it: &&Snapshot| {
                        it.subject == newest.subject && it.ordinal > newest.ordinal
                    };
                    if let Some(gone) = lost.iter().find(is_newer) {
                        let (name, time) = (gone.name(&set), with_age(newest.time));
                        out::warn(warnings::lost_newest(name, time));
                    }
                }
            }
            self.add_branches(&set).await?;
            self.sets.push((set, catalog));
        }
        Ok(())
    }

    /// The snapshots that the manifest names and the target lacks.
    pub(crate) fn lost(&self, set: &str, catalog: &Catalog) -> Vec<Snapshot> {
        let names = self.manifests.get(set).into_iter().flat_map(|it| it.names());
        let expected = names.filter_map(|name| Snapshot::parse(set, name));
        expected.filter(|it| !catalog.series(&it.subject).contains(it)).collect()
    }

    /// When a volume was last seen to equal this snapshot.
    pub(crate) fn confirmed(&self, set: &str, snapshot: &Snapshot) -> Time {
        self.manifests.get(set).map_or(snapshot.time, |it| it.confirmed(snapshot))
    }

    /// The logs of a generation, and why they end early.
    pub(super) async fn log_chain(
        &self,
        set: &str,
        snapshot: &Snapshot,
    ) -> CliResult<(Vec<String>, Option<Error>)> {
        let listed = self.origin.list(layout::logs(set, &snapshot.generation())).await;
        let (logs, gap) = layout::log_chain(listed.inspect_err(|_| self.interruption.record())?);
        let expected = self.manifests.get(set).map_or(0, |it| it.position(snapshot));
        let found = logs.len() as u64;
        let lost_end = (found < expected).then(|| {
            let message = format!("the target has only {found} of the backup's {expected} logs");
            Error::new(ErrorKind::FailedPrecondition, message)
        });
        Ok((logs, gap.or(lost_end)))
    }

    /// The sets of Skep 0.3.0 have none.
    async fn read_manifest(&self, set: &str) -> Result<Option<Manifest>> {
        let names = self.origin.list(Manifest::prefix(set)).await?;
        let Some(name) = names.into_iter().max() else { return Ok(None) };
        let (mut pieces, mut bytes) = (self.origin.clone().read(name).await?, Vec::new());
        while let Some(piece) = pieces.try_next().await? {
            bytes.extend_from_slice(&piece);
            if bytes.len() > MANIFEST_BYTES_MAX {
                return Err(Error::invalid(format!(
                    "its manifest exceeds {MANIFEST_BYTES_MAX} bytes"
                )));
            }
        }
        Manifest::decode(&bytes).map(Some)
    }
}
