//! `skep backup ls`: what can be restored, and to when.

use std::collections::BTreeMap;

use skep_api::Time;
use skep_backup::layout::Subject;

use super::restore::open;
use crate::args::BackupList;
use crate::backup_source::{Source, not_found};
use crate::client::Client;
use crate::error::CliResult;
use crate::out::{self, Column, List, row};
use crate::{ago, node_api, warnings};

const COLUMNS: &[Column] =
    &[("Kind", "KIND"), ("Name", "NAME"), ("From", "FROM"), ("To", "TO"), ("Age", "NEWEST")];

/// The first and last time of each backup, newest first, by kind and name.
type Spans = BTreeMap<(&'static str, String), Vec<(Time, Time)>>;

pub(super) async fn run(client: &Client, args: &BackupList) -> CliResult<()> {
    let source = match &args.key_file {
        Some(key_file) => open(client, &args.origin, key_file).await?,
        None => Source::without_key(client).await?,
    };
    let mut rows = Vec::new();
    for ((kind, name), mut spans) in spans(&source, args).await? {
        if args.name.is_none() {
            spans = Vec::from_iter(spans.into_iter().reduce(|new, old| (old.0, new.1)));
        }
        rows.extend(spans.into_iter().map(|(from, to)| {
            row([
                ("Kind", kind.into()),
                ("Name", name.clone().into()),
                ("From", from.to_string().into()),
                ("To", to.to_string().into()),
                ("Age", ago::ago(to).into()),
            ])
        }));
    }
    if let Some(name) = args.name.as_ref().filter(|_| rows.is_empty()) {
        return Err(not_found(name, None));
    }
    let list = List { columns: COLUMNS, further: &[], quiet_key: "Name", rows };
    list.print(args.format.as_deref(), false)
}

async fn spans(source: &Source, args: &BackupList) -> CliResult<Spans> {
    let is_wanted = |name: &str| {
        args.name.as_deref().is_none_or(|it| it == name || name.split('@').next() == Some(it))
    };
    let mut spans = Spans::new();
    for (set, snapshot) in source.snapshots() {
        let mut span = (snapshot.time, source.confirmed(set, snapshot));
        let (kind, name) = match &snapshot.subject {
            Subject::State => ("swarm", "swarm".to_owned()),
            Subject::Store(name) => ("store", name.clone()),
            Subject::Volume(name, _) => ("volume", format!("{name}@{}", snapshot.host)),
        };
        if snapshot.subject == Subject::State && args.key_file.is_some() && node_api::HAS_SQLITE {
            match source.stacks(snapshot.name(set)).await {
                Ok((_, stacks)) => {
                    let stacks = stacks.into_iter().filter_map(|it| it.deploy);
                    for stack in stacks.filter(|it| is_wanted(&it.stack)) {
                        spans.entry(("stack", stack.stack)).or_default().push(span);
                    }
                }
                Err(error) => out::warn(warnings::condition(error)),
            }
        }
        if !is_wanted(&name) {
            continue;
        }
        let known = spans.entry((kind, name.clone())).or_default();
        // The summary needs only the logs of the newest generation.
        if snapshot.store.is_some() && (known.is_empty() || args.name.is_some()) {
            let (times, gap) = source.log_times(set, snapshot).await?;
            span.1 = times.last().copied().unwrap_or(span.1);
            if let Some(gap) = gap {
                out::warn(warnings::store_gap(name, &gap.message));
            }
        }
        known.push(span);
    }
    Ok(spans)
}
