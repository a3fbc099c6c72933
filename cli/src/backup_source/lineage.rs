//! Keeps a restore from choosing a branch of the backups by itself.

use skep_api::Time;
use skep_backup::layout::Snapshot;
use skep_backup::lineage::{self, Choice, Fork, parts};
use skep_backup::{Catalog, Manifest};

use super::Source;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

impl Source {
    /// Adds the branches that began after the set's manifest was stored.
    pub(super) async fn add_branches(&mut self, set: &str) -> CliResult<()> {
        let marks = self.origin.list(lineage::prefix(set)).await?;
        let manifest = self.manifests.entry(set.to_owned()).or_insert_with(|| Manifest::new(set));
        manifest.lineage.marks.extend(marks);
        Ok(())
    }

    /// For a check, which reads the newest backups and replaces nothing.
    pub(crate) fn ignore_branches(&mut self) {
        self.manifests.values_mut().for_each(|manifest| manifest.lineage.marks.clear());
    }

    /// Like [`Self::check_branch`]. Unless `node` is an ID, it also refuses to choose between two nodes
    /// of one host name that the leader has not related, as under release 0.4.0.
    pub(super) fn check_choice(
        &self,
        found: (&str, &Snapshot),
        node: Option<&str>,
        at: Option<Time>,
    ) -> CliResult<()> {
        self.check_branch(found, at)?;
        let (set, snapshot) = found;
        let ((kind, name, Some(id)), Some(manifest)) =
            (parts(&snapshot.subject), self.manifests.get(set))
        else {
            return Ok(());
        };
        let mut forks = manifest.lineage.marks.iter().filter_map(|it| Fork::parse(set, it));
        let is_related =
            forks.any(|(it, _)| it.node.is_some() && it.successor() == snapshot.subject);
        let host = |it: &Snapshot| match manifest.entry(it).filter(|_| it.store.is_some()) {
            Some(entry) => entry.lineage.host.clone(),
            None => it.host.clone(),
        };
        let own = host(snapshot);
        if is_related || at.is_some() || own.is_empty() || node == Some(&id.to_string()) {
            return Ok(());
        }
        let namesake = self.snapshots().filter(|it| it.0 == set).find_map(|(_, it)| {
            let (its_kind, its_name, other) = parts(&it.subject);
            other.filter(|other| {
                *other != id && (its_kind, its_name) == (kind, name) && host(it) == own
            })
        });
        let Some(other) = namesake else { return Ok(()) };
        Err(CliError::new(format!("{kind} {name} has backups from several nodes named {own}"))
            .hint(format!("name {name}@{id} for the latest node's, or {name}@{other}")))
    }

    /// In a rebuild, the fork's node is lost, and the data must go where the leader awaits it.
    fn restore_command(&self, fork: &Fork, catalog: &Catalog) -> String {
        let (command, subject) = (fork.restore_command(catalog), fork.successor());
        let (_, name, Some(lost)) = parts(&subject) else { return command };
        let lost = lost.to_string();
        let item = self.pending.iter().find(|it| {
            it.lost_node == lost && (it.name == name || it.name == format!("{name}@{lost}"))
        });
        match item {
            None => command,
            Some(item) if fork.node.is_some() => command.replace(&lost, &item.node),
            Some(item) if item.is_volume => format!("{command} --node {}", item.node),
            Some(item) => format!("{command} --as {}", item.new_name),
        }
    }

    /// Refuses a backup on an open branch, unless the user has chosen it by its time.
    pub(crate) fn check_branch(
        &self,
        (set, snapshot): (&str, &Snapshot),
        at: Option<Time>,
    ) -> CliResult<()> {
        let catalog = self.sets.iter().find(|it| it.0 == set).map(|it| &it.1);
        let Some((catalog, manifest)) = catalog.zip(self.manifests.get(set)) else { return Ok(()) };
        let mut all = lineage::branches(set, &manifest.lineage.marks);
        all.retain(|it| it.0.successor() == snapshot.subject);
        let branches = Vec::from_iter(all.iter().map(|it| it.2));
        let choice = lineage::choose(snapshot.ordinal, &branches, at.is_some());
        let named =
            all.iter().find(|it| [Choice::Warn(it.2), Choice::Refuse(it.2)].contains(&choice));
        let Some((fork, cause, _)) = named else { return Ok(()) };
        let (kind, name, _) = parts(&snapshot.subject);
        // The command is in the message, because reports of several items print no hints.
        let message = format!(
            "{kind} {name} {}, so its backups have branched; `{}` with your --key-file restores \
             the earlier data",
            cause.describe(),
            self.restore_command(fork, catalog)
        );
        if matches!(choice, Choice::Refuse(_)) {
            return Err(CliError::new(message).hint("to restore the later data, add `--to now`"));
        }
        out::warn(warnings::later_data(message));
        Ok(())
    }
}
