//! Gives a project that was moved the data that it had in its earlier directory.
//!
//! Compose finds a project's data by its name. Skep does so only if the other directory is gone or
//! empty, so that two checkouts do not share data.

use super::node::Node;
use super::warnings;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::project::{Lock, Project, Record};

/// Does nothing if the `project` of this `stack` has state of its own.
pub(super) async fn take_over(project: &Project, stack: &str) -> CliResult<()> {
    if project.state().exists() {
        return Ok(());
    }
    let mut all = Project::all();
    all.retain(|(_, record)| record.stack == stack && is_gone(record));
    let (earlier, record) = match &all[..] {
        [] => return Ok(()),
        [only] => only,
        _ => {
            let names = Vec::from_iter(all.iter().map(|it| it.1.directory.display().to_string()));
            return Ok(out::stop_at([warnings::unclear_move(stack, names.join(", "))])?);
        }
    };
    let _session = earlier.lock(Lock::Session)?;
    if let Some(mut node) = Node::find(earlier) {
        node.stop().await;
    }
    // A node in another PID namespace has no visible holder.
    let _node = earlier.lock(Lock::Node)?;
    skep_durable::rename(earlier.state(), project.state())
        .map_err(|error| CliError::io("rename", earlier.state(), &error))?;
    out::note(&format!("Using the data that {stack} had in {}", record.directory.display()));
    Ok(())
}

fn is_gone(Record { directory, .. }: &Record) -> bool {
    directory.try_exists().is_ok_and(|exists| !exists)
        || directory.read_dir().is_ok_and(|mut it| it.next().is_none())
}
