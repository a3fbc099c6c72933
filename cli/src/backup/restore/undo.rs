//! Saves the data that a restore replaces, and prints the command that brings it back.

use std::path::Path;
use std::time::Duration;

use skep_api::Time;
use skep_wire::pb;

use super::current_key;
use crate::backup_save::{Saved, wait};
use crate::backup_source::Source;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

/// How long a restore waits for the present data.
const UNDO_TIME_MAX: Duration = Duration::from_secs(600);

/// How a restore saves what it replaces.
pub(super) struct Undo {
    /// False with `--no-save`.
    pub(super) is_wanted: bool,
    /// The argument of `--key-file` for the swarm's own backups, if the file was found.
    key_file: Option<String>,
}

impl Undo {
    /// `key_file` opens `source`, which may be of a former key or of another swarm.
    pub(super) async fn new(
        client: &Client,
        source: &Source,
        key_file: &Path,
        no_save: bool,
    ) -> CliResult<Self> {
        let found = Box::pin(current_key::find(client, source, key_file)).await?;
        Ok(Self { is_wanted: !no_save, key_file: found.map(|it| quoted(&it.to_string_lossy())) })
    }

    /// Uploads the waiting writes of `stores`, and the `state`. Warns about what it cannot save.
    pub(super) async fn save(
        &self,
        client: &Client,
        stores: Vec<String>,
        state: bool,
    ) -> CliResult<Option<Saved>> {
        if !self.is_wanted {
            return Ok(None);
        }
        let mut request = pb::SaveDataRequest::default();
        (request.stores, request.state) = (stores, state);
        let saved = Box::pin(wait(client, request, UNDO_TIME_MAX)).await.map_err(|error| {
            CliError::new(format!("cannot save the present data: {}", error.message)).hint(
                "no data was replaced; see `skep backup status`, or add `--no-save` to give it up",
            )
        })?;
        if saved.is_none() {
            warn_unsaved();
        }
        Ok(saved)
    }

    /// Prints the command that restores a store, a volume or a stack's specs as they were at `time`.
    pub(super) fn print(&self, kind: &str, name: &str, time: Time) {
        self.print_with(kind, name, if kind == "stack" { " --keep-data" } else { "" }, time);
    }

    /// The same with other `flags`.
    pub(super) fn print_with(&self, kind: &str, name: &str, flags: &str, time: Time) {
        let (key_file, remark) = match &self.key_file {
            Some(file) => (file.as_str(), ""),
            None => ("/dev/stdin", ", which reads this swarm's current key from standard input"),
        };
        out::note(&format!(
            "To undo the restore of this {kind}, run `skep restore {kind} {}{flags} --to {time} \
             --key-file {key_file} --force`{remark}",
            quoted(name)
        ));
    }
}

pub(super) fn warn_unsaved() {
    out::warn(warnings::no_undo());
}

/// A word as a shell needs it.
pub(super) fn quoted(word: &str) -> String {
    match word.chars().all(|it| it.is_alphanumeric() || "/._-@:".contains(it)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn a_word_is_quoted_only_if_a_shell_would_change_it() {
        let words = ["../keys/a.key", "my key", "it's"].map(quoted);
        assert_eq!(words, ["../keys/a.key", "'my key'", r"'it'\''s'"]);
    }
}
