//! `GET /api/backups`: what `skep backup status` and `skep backup ls` print, with the command that
//! restores each item. The page adds the `--to` that its user chooses.

use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};
use skep_api::Time;
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};
use crate::rows::nanos_to_millis;

pub(crate) async fn status(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    let request = pb::GetBackupStatusRequest { check_managers: true };
    let status = api.backups().get_backup_status(request).await.map_err(refused)?.into_inner();
    let mut lineage = pb::LineageStatus::default();
    if status.enabled {
        let listed = api.backups().get_lineage(pb::GetLineageRequest { with_history: true }).await;
        lineage = listed.map_err(refused)?.into_inner();
    }
    Ok(Json(json!({
        "enabled": status.enabled,
        "target": status.target,
        "interval": status.interval_secs,
        "retention": status.retention_secs,
        "error": status.error,
        "warnings": status.warnings,
        "omitted": Vec::from_iter(status.omitted.iter().map(|it| format!("not backed up: {it}"))),
        "items": rows(&status, &lineage),
    })))
}

/// The items that are backed up, and then those that only have backups.
fn rows(status: &pb::BackupStatus, lineage: &pb::LineageStatus) -> Vec<Value> {
    let is_of = |history: &pb::BackupHistory, item: &pb::BackupItem| {
        (&history.kind, &history.name) == (&item.kind, &item.name)
            && (item.kind != "volume" || history.node_name == item.node_name)
    };
    let live = status.items.iter().map(|item| {
        let history = lineage.histories.iter().find(|it| !it.is_removed && is_of(it, item));
        let own = item.lineage_in(&lineage.items);
        let fault = own.map(|it| it.fault.as_str()).filter(|it| !it.is_empty());
        let (word, grade) = item.status(&lineage.items);
        // After a fault, a restore may not give the newest backup. The status has a warning with the fix.
        let restorable = item.as_of_ns.filter(|_| fault.is_none());
        json!({
            "kind": item.kind,
            "name": item.name,
            "node": item.node_name,
            "status": word,
            "is": grade.name(),
            "faulty": fault.is_some(),
            "error": item.error,
            "restorable": restorable.map(nanos_to_millis),
            "proven": own.and_then(|it| it.proven_ns).map(nanos_to_millis),
            "restore": history.filter(|_| fault.is_none()).map(|it| restore(it, &status.target)),
        })
    });
    let removed = lineage.histories.iter().filter(|it| it.is_removed).map(|history| {
        json!({
            "kind": history.kind,
            "name": history.name,
            "node": history.node_name,
            "status": "No longer backed up",
            "removed": true,
            "error": "",
            "restorable": nanos_to_millis(history.newest_ns),
            "restore": restore(history, &status.target),
        })
    });
    live.chain(removed).collect()
}

/// The command, and each snapshot's time in milliseconds and as `--to` selects exactly that one.
fn restore(history: &pb::BackupHistory, target: &str) -> Value {
    let (kind, name) = match history.kind.as_str() {
        "state" => ("swarm", target.to_owned()),
        "volume" => ("volume", format!("{}@{}", history.name, history.node_name)),
        kind => (kind, history.name.clone()),
    };
    // The page lets its user choose among those of a volume, and needs only the first of the others.
    let count = if kind == "volume" { usize::MAX } else { 1 };
    let snapshots =
        history.snapshots_ns.iter().take(count).map(
            |at| json!({ "at": nanos_to_millis(*at), "to": Time::from_nanos(*at).to_string() }),
        );
    json!({
        "command": format!("skep restore {kind} {} --key-file backup.key", shell_word(&name)),
        "snapshots": Vec::from_iter(snapshots),
    })
}

/// Users paste the command into a shell.
fn shell_word(text: &str) -> String {
    match text.chars().all(|it| it.is_ascii_alphanumeric() || "_-./:@".contains(it)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status, time and command of each row, for an item `a` on `n1` with one snapshot.
    fn shown(kind: &str, as_of_ns: Option<u64>, fault: &str, is_removed: bool) -> Value {
        let (kind, name, node_name) = (kind.to_owned(), "a".to_owned(), "n1".to_owned());
        let verdict = match as_of_ns {
            None => skep_api::BackupVerdict::Missing,
            Some(_) if kind == "store" => skep_api::BackupVerdict::Behind,
            Some(_) => skep_api::BackupVerdict::OnSchedule,
        } as u32;
        let item =
            pb::BackupItem { kind, name, node_name, as_of_ns, verdict, ..Default::default() };
        let pb::BackupItem { kind, name, node_name, .. } = item.clone();
        let (mut status, mut lineage) = (pb::BackupStatus::default(), pb::LineageStatus::default());
        "/it's $HOME".clone_into(&mut status.target);
        status.items.extend((!is_removed).then_some(item));
        let own = pb::LineageItem { kind, name, fault: fault.to_owned(), ..Default::default() };
        lineage.histories.extend(as_of_ns.map(|newest_ns| pb::BackupHistory {
            kind: own.kind.clone(),
            name: own.name.clone(),
            node_name,
            is_removed,
            snapshots_ns: vec![1],
            newest_ns,
        }));
        lineage.items.push(own);
        let [row] = &rows(&status, &lineage)[..] else { panic!("not one row") };
        json!([row["status"], row["restorable"], row["restore"]["command"]])
    }

    #[test]
    fn only_a_sound_backup_has_a_time_and_a_command() {
        let command = |what: &str| json!(format!("skep restore {what} --key-file backup.key"));
        let (time, gone) = (Some(7_000_000), "No longer backed up");
        for (row, expected) in [
            (shown("volume", time, "", false), json!(["OK", 7, command("volume a@n1")])),
            (shown("volume", time, "", true), json!([gone, 7, command("volume a@n1")])),
            (shown("store", time, "", false), json!(["Behind", 7, command("store a")])),
            (shown("state", time, "", false), json!(["OK", 7, command(r"swarm '/it'\''s $HOME'")])),
            (shown("store", None, "", false), json!(["Missing", null, null])),
            (shown("store", time, "Branched", false), json!(["Branched", null, null])),
        ] {
            assert_eq!(row, expected);
        }
    }
}
