//! `GET /api/backups`: what `skep backup status` prints, with the command that restores each item.

use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};
use crate::rows::nanos_to_millis;

pub(crate) async fn status(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    let request = pb::GetBackupStatusRequest { check_managers: true };
    let status = api.backups().get_backup_status(request).await.map_err(refused)?.into_inner();
    let mut lineage = Vec::new();
    if status.enabled {
        let listed = api.backups().get_lineage(pb::GetLineageRequest::default()).await;
        lineage = listed.map_err(refused)?.into_inner().items;
    }
    let items = status.items.iter().map(|it| row(it, it.lineage_in(&lineage), &status.target));
    Ok(Json(json!({
        "enabled": status.enabled,
        "target": status.target,
        "interval": status.interval_secs,
        "retention": status.retention_secs,
        "error": status.error,
        "warnings": status.warnings,
        "omitted": Vec::from_iter(status.omitted.iter().map(|it| format!("not backed up: volume {it}"))),
        "items": Vec::from_iter(items),
    })))
}

fn row(item: &pb::BackupItem, lineage: Option<&pb::LineageItem>, target: &str) -> Value {
    let fault = lineage.map(|it| it.fault.as_str()).filter(|it| !it.is_empty());
    // After a fault, a restore may not give the newest backup. The status has a warning with the fix.
    let restorable = item.as_of_ns.filter(|_| fault.is_none());
    json!({
        "kind": item.kind,
        "name": item.name,
        "node": item.node_name,
        "status": fault.unwrap_or(item.status_word()),
        "faulty": fault.is_some(),
        "error": item.error,
        "restorable": restorable.map(nanos_to_millis),
        "proven": lineage.and_then(|it| it.proven_ns).map(nanos_to_millis),
        "command": restorable.and_then(|_| restore_command(item, target)),
    })
}

fn restore_command(item: &pb::BackupItem, target: &str) -> Option<String> {
    let (kind, name) = match item.kind.as_str() {
        "state" => ("swarm", target.to_owned()),
        "store" => ("store", item.name.clone()),
        "volume" => ("volume", format!("{}@{}", item.name, item.node_name)),
        _ => return None,
    };
    Some(format!("skep restore {kind} {} --key-file backup.key", shell_word(&name)))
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

    #[test]
    fn only_a_sound_backup_has_a_time_and_a_command() {
        let shown = |kind: &str, as_of_ns: Option<u64>, fault: &str| {
            let (kind, name, node_name) = (kind.to_owned(), "a".to_owned(), "n1".to_owned());
            let item = pb::BackupItem { kind, name, node_name, as_of_ns, ..Default::default() };
            let mut lineage = pb::LineageItem::default();
            fault.clone_into(&mut lineage.fault);
            let row = row(&item, Some(&lineage), "/it's $HOME");
            json!([row["status"], row["restorable"], row["command"]])
        };
        let command = |what: &str| format!("skep restore {what} --key-file backup.key");
        let time = Some(7_000_000);
        assert_eq!(shown("volume", time, ""), json!(["OK", 7, command("volume a@n1")]));
        assert_eq!(shown("store", time, ""), json!(["Behind", 7, command("store a")]));
        assert_eq!(shown("state", time, ""), json!(["OK", 7, command(r"swarm '/it'\''s $HOME'")]));
        assert_eq!(shown("store", None, ""), json!(["Missing", null, null]));
        assert_eq!(shown("store", time, "Branched"), json!(["Branched", null, null]));
    }
}
