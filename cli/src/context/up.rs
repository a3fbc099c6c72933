//! Selects a node that `skep up` started.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use crate::args::Connect;
use crate::client::Address;
use crate::error::{CliError, CliResult};
use crate::out;

/// A running node of `skep up`.
#[derive(Debug)]
struct Running {
    stack: String,
    directory: PathBuf,
    host: String,
}

/// The address of the context `up`.
pub(super) fn host() -> CliResult<String> {
    choose(running(), &current_directory()).map(|node| node.host)
}

/// Replaces the local socket in `connect` if no daemon accepts this user there and `skep up` runs.
pub(super) fn unless_daemon_runs(
    connect: Connect,
    is_outside_project: fn() -> bool,
) -> CliResult<Connect> {
    let nodes = running();
    let Address::Unix(socket) = Address::of(&connect)? else { return Ok(connect) };
    if nodes.is_empty() {
        return Ok(connect);
    }
    let Err(error) = UnixStream::connect(socket) else { return Ok(connect) };
    let here = current_directory();
    // Elsewhere, the command may be meant for a daemon that is down or needs root, or for another
    // project.
    let is_meant = nodes.iter().any(|node| here.starts_with(&node.directory))
        || (error.kind() == ErrorKind::NotFound && is_outside_project());
    if !is_meant {
        return Ok(connect);
    }
    let node = choose(nodes, &here)?;
    out::note(&format!("Using the node of `skep up` for {}", node.stack));
    Ok(Connect::to(node.host))
}

/// A hint on how to reach `stack`, if `skep up` runs it on a node other than the one at `asked`.
pub(crate) fn hint_for_stack(asked: &Address, stack: &str) -> Option<String> {
    let asked = asked.to_string();
    let node = running().into_iter().find(|node| node.stack == stack && node.host != asked)?;
    let flag = match host().is_ok_and(|chosen| chosen == node.host) {
        true => "--context up".to_owned(),
        false => format!("-H {}", node.host),
    };
    Some(format!("`skep up` runs this stack on its own node; select that with `skep {flag}`"))
}

/// The node of the innermost project that contains `here`, or else the only node.
fn choose(mut nodes: Vec<Running>, here: &Path) -> CliResult<Running> {
    let is_project = |directory: &&Path| nodes.iter().any(|node| node.directory == *directory);
    if let Some(project) = here.ancestors().find(is_project) {
        nodes.retain(|node| node.directory == project);
    }
    if nodes.len() > 1 {
        let lines = nodes.iter().map(|Running { stack, directory, host }| {
            format!("\n  -H {host}  ({stack} in {})", directory.display())
        });
        return Err(CliError::new("`skep up` runs for several stacks").hint(format!(
            "change to the project's directory, or select its node:{}",
            String::from_iter(lines)
        )));
    }
    nodes.pop().ok_or_else(|| {
        CliError::new("`skep up` is not running")
            .hint("start it in the project's directory, for example with `skep up -d`")
    })
}

fn current_directory() -> PathBuf {
    std::env::current_dir().unwrap_or_default()
}

#[cfg(feature = "node")]
fn running() -> Vec<Running> {
    let records = crate::project::running().into_iter();
    let node = |record: crate::project::Record| Running {
        host: record.host(),
        stack: record.stack,
        directory: record.directory,
    };
    records.map(node).collect()
}

#[cfg(not(feature = "node"))]
fn running() -> Vec<Running> {
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_project_or_the_only_node_is_chosen() {
        let chosen = |directories: &[&str], here: &str| {
            let node = |directory: &&str| Running {
                stack: "app".to_owned(),
                directory: directory.into(),
                host: (*directory).to_owned(),
            };
            let chosen = choose(directories.iter().map(node).collect(), here.as_ref());
            chosen.map_or_else(|error| error.message, |node| node.host)
        };
        assert_eq!(chosen(&["/a", "/a/b", "/c"], "/a/b/src"), "/a/b");
        assert_eq!(chosen(&["/a", "/a/b", "/c"], "/a/bb"), "/a");
        assert_eq!(chosen(&["/a"], "/elsewhere"), "/a");
        assert_eq!(chosen(&["/a", "/c"], "/elsewhere"), "`skep up` runs for several stacks");
        assert_eq!(chosen(&["/a", "/a"], "/a"), "`skep up` runs for several stacks");
        assert_eq!(chosen(&[], "/a"), "`skep up` is not running");
    }
}
