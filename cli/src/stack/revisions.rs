//! `stack history`, and the commit and message that a deploy gives its revision.

use std::process::{Command, Stdio};

use skep_api::{Provenance, Time};
use skep_wire::pb;

use super::{check_name, nothing_found};
use crate::ago::ago;
use crate::args::ListArgs;
use crate::client::Client;
use crate::error::CliResult;
use crate::out::{self, Column, List, row};

const COLUMNS: &[Column] = &[
    ("Revision", "REVISION"),
    ("ID", "ID"),
    ("Since", "SINCE"),
    ("Author", "AUTHOR"),
    ("Commit", "COMMIT"),
    ("Changed", "CHANGED"),
    ("Message", "MESSAGE"),
];

/// The revisions of a stack.
pub(super) async fn list(client: &Client, stack: &str) -> CliResult<pb::ListRevisionsResponse> {
    check_name(stack)?;
    Ok(client.stacks().list_revisions(pb::ByName { name: stack.to_owned() }).await?.into_inner())
}

/// Lists the revisions, newest first.
pub(super) async fn history(client: &Client, args: &ListArgs, stack: &str) -> CliResult<()> {
    let listed = list(client, stack).await?;
    if listed.revisions.is_empty() {
        return Err(nothing_found(client, stack));
    }
    let numbered = || listed.revisions.iter().zip(1_u32..);
    let rows = numbered().map(|(it, number)| {
        let commit = if args.format.is_some() { it.commit.clone() } else { short(&it.commit) };
        let outcome =
            it.has_failed.then_some("failed").or(it.is_rolled_back.then_some("rolled back"));
        let message = match outcome.filter(|_| args.format.is_none()) {
            Some(outcome) => format!("({outcome}) {}", it.message).trim_end().to_owned(),
            None => it.message.clone(),
        };
        row([
            ("Revision", number.to_string().into()),
            ("ID", it.id.clone().into()),
            ("Since", ago(Time::from_nanos(it.at_ns)).into()),
            ("Author", it.author.clone().into()),
            ("Commit", commit.into()),
            ("Changed", it.changed.join(", ").into()),
            ("Message", message.into()),
            ("Outcome", outcome.unwrap_or_default().to_owned().into()),
            ("Refusal", it.refusal.clone().into()),
        ])
    });
    let further = &[("Outcome", "OUTCOME"), ("Refusal", "REFUSAL")];
    List { columns: COLUMNS, further, quiet_key: "Revision", rows: rows.collect() }
        .print(args.format.as_deref(), args.quiet)?;
    for (it, number) in numbered().filter(|(it, _)| !it.refusal.is_empty()) {
        out::note(&format!("revision {number} cannot be restored: {}", it.refusal));
    }
    Ok(())
}

/// Lists the settings that each revision changed.
pub(super) async fn differences(client: &Client, stack: &str) -> CliResult<()> {
    let listed = list(client, stack).await?;
    if listed.revisions.is_empty() {
        return Err(nothing_found(client, stack));
    }
    for (it, number) in listed.revisions.iter().zip(1_u32..) {
        out::line(format!("Revision {number} ({}) {}", it.id, it.message).trim_end())?;
        for pb::RevisionDifference { service, setting, before, after, .. } in &it.differences {
            for (sign, value) in [('-', before), ('+', after)] {
                let Some(value) = value else { continue };
                out::line(&format!("  {sign} {service} {setting}: {value}").replace('\n', "\\n"))?;
            }
        }
        if it.differences_omitted > 0 {
            out::line(&format!("  and {} more", it.differences_omitted))?;
        }
    }
    Ok(())
}

/// The commit of the project in `directory`, with `message` or else that commit's subject.
pub(super) fn provenance(directory: &str, message: Option<&str>) -> CliResult<Provenance> {
    let git = |args: &[&str]| {
        let mut git = Command::new("git");
        git.args(["--no-optional-locks", "-c", "core.fsmonitor=false", "-C", directory]);
        // A hook's variables describe its own repository, from another directory.
        git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
        let done = git.args(args).stdin(Stdio::null()).output().ok()?;
        done.status.success().then(|| String::from_utf8_lossy(&done.stdout).into_owned())
    };
    // A directory that its repository ignores has no commit.
    let head = git(&["ls-tree", "HEAD", "."]).filter(|files| !files.is_empty()).and_then(|_| {
        git(&["log", "-1", "--no-show-signature", "--encoding=UTF-8", "--format=%H %s"])
    });
    let (commit, subject) = head.as_deref().and_then(|it| it.split_once(' ')).unwrap_or_default();
    // The user's configuration may hide changes.
    let status =
        ["status", "--porcelain", "--untracked-files=normal", "--ignore-submodules=none", "."];
    let is_clean = commit.is_empty() || git(&status).is_some_and(|changes| changes.is_empty());
    let commit = format!("{commit}{}", if is_clean { "" } else { "-dirty" });
    let subject = subject.trim().replace(char::is_control, " ");
    let subject = || subject.chars().take(Provenance::CHARS_MAX).collect();
    Ok(Provenance::new(commit, message.map_or_else(subject, str::to_owned))?)
}

fn short(commit: &str) -> String {
    format!("{commit:.8}{}", if commit.ends_with("-dirty") { "-dirty" } else { "" })
}
