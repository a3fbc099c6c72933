//! `skep backup status` and `skep backup now`.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{BackupVerdict, Grade, Time, format_duration};
use skep_wire::pb;
use tokio::time::Instant;

use crate::backup_save::{FAILING_MAX, is_transient};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out::{self, Column, List, row};

const COLUMNS: &[Column] = &[
    ("Kind", "KIND"),
    ("Name", "NAME"),
    ("Node", "NODE"),
    ("Age", "AGE"),
    ("Proven", "LAST PROVEN"),
    ("Status", "STATUS"),
];
const FURTHER: &[Column] = &[("AgeSeconds", "AGE SECONDS"), ("AsOf", "AS OF"), ("Error", "ERROR")];
/// The time between two looks at the status.
const POLL: Duration = Duration::from_millis(250);
/// How long it waits for a leader.
pub(super) const FAILOVER_MAX: Duration = Duration::from_secs(60);
/// The time for a last look at the status when the timeout is over.
const CALL_TIME_MIN: Duration = Duration::from_secs(5);
/// The items that an error names.
const NAMED_MAX: usize = 20;

pub(super) async fn show(client: &Client, format: Option<&str>) -> CliResult<()> {
    let request = pb::GetBackupStatusRequest { check_managers: true };
    let status = client.backups().get_backup_status(request).await?.into_inner();
    print_warnings(&status);
    if !status.enabled {
        return Err(CliError::new("continuous backup is not enabled")
            .hint("enable it with `skep backup enable`"));
    }
    if format.is_none() {
        out::line(&settings(&status))?;
        out::line("")?;
    }
    let lineage = super::lineage::items(client).await?;
    let in_table = status.items.iter().filter(|item| format.is_some() || !item.is_set_apart());
    let rows = in_table.map(|item| {
        let own = item.lineage_in(&lineage);
        let proven = own.map_or("-".to_owned(), |it| {
            it.proven_ns.map_or("never".to_owned(), |ns| crate::ago::ago(Time::from_nanos(ns)))
        });
        let age = item.as_of_ns.map(|_| format_duration(Duration::from_secs(item.age_secs)));
        let as_of = item.as_of_ns.map(|ns| Time::from_nanos(ns).to_string());
        let reason =
            if item.error.is_empty() { String::new() } else { format!(": {}", item.error) };
        let shown = format!(
            "{}{}",
            item.status(&lineage).0,
            if format.is_none() { reason.as_str() } else { "" }
        );
        row([
            ("Kind", item.kind.as_str().into()),
            ("Name", item.name.as_str().into()),
            ("Node", item.node_name.as_str().into()),
            ("Age", age.unwrap_or_else(|| "-".to_owned()).into()),
            ("Proven", proven.into()),
            ("Status", shown.into()),
            ("AgeSeconds", item.age_secs.into()),
            ("AsOf", as_of.unwrap_or_default().into()),
            ("Error", item.error.as_str().into()),
        ])
    });
    let list = List { columns: COLUMNS, further: FURTHER, quiet_key: "Name", rows: rows.collect() };
    list.print(format, false)?;
    match format {
        None => gaps(&status).iter().try_for_each(|text| out::line(&format!("\n{text}")))?,
        Some(_) => omitted(&status.omitted).iter().for_each(|text| out::note(text)),
    }
    check(&status, &lineage)
}

/// Fails unless the leader's verdict is good.
fn check(status: &pb::BackupStatus, lineage: &[pb::LineageItem]) -> CliResult<()> {
    let bad =
        status.items.iter().map(|it| (it, it.status(lineage))).filter(|it| it.1.1 == Grade::Bad);
    let lines = bad.map(|(it, (word, _))| format!("{} {} has the status {word}", it.kind, it.name));
    let lines = Vec::from_iter(lines.take(NAMED_MAX));
    let hint = "follow the warnings above; `skep backup verify` shows why a backup is unusable";
    match BackupVerdict::from(status.verdict) {
        _ if !status.error.is_empty() => Err(CliError::new(&status.error)),
        _ if !lines.is_empty() => Err(CliError::new(lines.join("\n")).hint(hint)),
        BackupVerdict::Unknown => Err(crate::progress::no_verdict("the backups")),
        verdict if verdict.grade() == Grade::Good => check_faults(lineage),
        _ => Err(CliError::new("the backups have a fault").hint("follow the warnings above")),
    }
}

/// The sections of a report about the volumes that are left out, and about the nodes that are offline.
fn gaps(status: &pb::BackupStatus) -> Vec<String> {
    let offline = status.items.iter().filter(|item| item.is_offline).map(|item| {
        let age = format_duration(Duration::from_secs(item.age_secs));
        let backup =
            item.as_of_ns.map_or("no backup".to_owned(), |_| format!("a backup of {age} ago"));
        format!("{}: {} {} has {backup}", item.node_name, item.kind, item.name)
    });
    let offline = section("Offline nodes:", &Vec::from_iter(BTreeSet::from_iter(offline)));
    omitted(&status.omitted).into_iter().chain(offline).collect()
}

/// The section that names the data which is not backed up, if there is any.
pub(super) fn omitted(data: &[String]) -> Option<String> {
    section("Not backed up:", data)
}

fn section(title: &str, lines: &[String]) -> Option<String> {
    lines.first().map(|_| format!("{title}\n  {}", lines.join("\n  ")))
}

fn check_faults(lineage: &[pb::LineageItem]) -> CliResult<()> {
    let Some(item) = lineage.iter().find(|it| !it.fault.is_empty()) else { return Ok(()) };
    Err(CliError::new(format!("{} {} has the status {}", item.kind, item.name, item.fault))
        .hint("follow the warnings above; `skep backup verify` shows why a backup is unusable"))
}

/// Fails if there are `volumes` whose backups have flaws.
pub(super) fn check_flaws(volumes: &[&str]) -> CliResult<()> {
    if volumes.is_empty() {
        return Ok(());
    }
    let names = volumes[..volumes.len().min(NAMED_MAX)].join(", ");
    Err(CliError::new(format!("the backups of these volumes are incomplete: {names}"))
        .hint("their other files can be restored, and each one's last complete backup is kept"))
}

/// Asks for a backup of everything, and waits up to `timeout` for it.
pub(super) async fn request(client: &Client, timeout: Option<Duration>) -> CliResult<()> {
    let send = async || client.backups().request_backup(pb::RequestBackupRequest {}).await;
    let status = match send().await {
        // The leader may have failed during the call. The second call waits for its successor.
        Err(error) if is_transient(&error) => send().await?.into_inner(),
        response => response?.into_inner(),
    };
    let Some(timeout) = timeout else { return out::line("A backup was requested.") };
    let (requested, began) = (status.requested_ns, Instant::now());
    let mut last_hope = began;
    loop {
        let limit = timeout.saturating_sub(began.elapsed()).clamp(CALL_TIME_MIN, FAILING_MAX);
        let response = tokio::time::timeout(limit, Box::pin(follow(client))).await;
        let silent = |_| Err(tonic::Status::unavailable("the leader does not respond"));
        let status = match response.unwrap_or_else(silent) {
            Ok(response) => response.into_inner(),
            // The next leader takes over the request.
            Err(error)
                if is_transient(&error)
                    && began.elapsed() < timeout
                    && last_hope.elapsed() < FAILOVER_MAX =>
            {
                tokio::time::sleep(POLL).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let old = Vec::from_iter(status.items.iter().filter(|item| item.is_awaited(requested)));
        if !status.enabled {
            return Err(CliError::new("continuous backup was disabled"));
        }
        if old.is_empty() {
            print_warnings(&status);
            let items = super::lineage::items(client).await?;
            let flawed = items.iter().filter(|it| it.flaws > 0).map(|it| it.name.as_str());
            check_flaws(&Vec::from_iter(flawed))?;
            let gaps = gaps(&status);
            gaps.iter().try_for_each(|text| out::line(text))?;
            let rest = if gaps.is_empty() { "Everything" } else { "Everything else" };
            return out::line(&format!("{rest} is backed up."));
        }
        if status.error.is_empty() && old.iter().any(|item| item.error.is_empty()) {
            last_hope = Instant::now();
        }
        if began.elapsed() >= timeout || last_hope.elapsed() >= FAILING_MAX {
            gaps(&status).iter().for_each(|text| out::note(text));
            return Err(incomplete(&status.error, &old));
        }
        tokio::time::sleep(POLL + POLL * (status.items.len() as u32 / 200)).await;
    }
}

/// The progress of the last request.
async fn follow(client: &Client) -> tonic::Result<tonic::Response<pb::BackupStatus>> {
    client.backups().follow_backup(pb::FollowBackupRequest {}).await
}

fn incomplete(error: &str, old: &[&pb::BackupItem]) -> CliError {
    let mut lines = vec!["the backup is not complete".to_owned()];
    lines.extend((!error.is_empty()).then(|| error.to_owned()));
    lines.extend(old.iter().take(NAMED_MAX).map(|item| {
        let why = if item.error.is_empty() { "not uploaded yet" } else { item.error.as_str() };
        format!("{} {}: {why}", item.kind, item.name)
    }));
    let hint = if !error.is_empty() {
        "follow the advice above; if there is none, check that the leader can reach and write the \
         target"
    } else if old.iter().all(|item| !item.error.is_empty()) {
        "fix the causes above; uploads resume by themselves"
    } else {
        "uploads continue; see `skep backup status`, or wait longer with `--timeout`"
    };
    CliError::new(lines.join("\n")).hint(hint)
}

pub(super) fn settings(status: &pb::BackupStatus) -> String {
    let time = |secs| format_duration(Duration::from_secs(secs));
    let mut lines = vec![
        format!("Target:     {}", status.target),
        format!("Set:        {}", status.set),
        format!("Interval:   {}", time(status.interval_secs)),
        format!("Retention:  {}", time(status.retention_secs)),
    ];
    if !status.earlier_sets.is_empty() {
        let sets = status.earlier_sets.join(", ");
        lines.push(format!(
            "Earlier:    {sets} (from before a restore or a new key; never expired)"
        ));
    }
    let budget = match status.tenant_budget {
        0 => "unlimited".to_owned(),
        factor => format!("{factor} times a tenant's disk quota"),
    };
    lines.push(format!("Period:     {}\nBudget:     {budget}", time(status.upload_period_secs)));
    lines.join("\n")
}

pub(super) fn print_warnings(status: &pb::BackupStatus) {
    status.warnings.iter().for_each(|warning| out::warn(crate::warnings::condition(warning)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_follows_the_verdicts() {
        use BackupVerdict::{Behind, Failing, Offline, OnSchedule, Unknown};
        for (item, whole, is_ok) in [
            (Behind, OnSchedule, true),
            (Offline, OnSchedule, true),
            (Failing, Failing, false),
            (OnSchedule, Failing, false),
            (Unknown, Unknown, false),
        ] {
            let items = vec![pb::BackupItem { verdict: item as u32, ..Default::default() }];
            let status = pb::BackupStatus { items, verdict: whole as u32, ..Default::default() };
            assert_eq!(check(&status, &[]).is_ok(), is_ok, "{item:?} {whole:?}");
        }
    }
}
