//! `GET /api/stores` and `POST /api/stores/query`: stores, their protection and their content.

use std::time::UNIX_EPOCH;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};

/// A larger table slows a phone down. `skep store sql` prints everything.
const CELLS_MAX: usize = 5000;
const RESULT_BYTES_MAX: usize = 1 << 20;
/// Of one value.
const CELL_BYTES_MAX: usize = 4 << 10;

pub(crate) async fn list(State(api): State<Api>) -> Result<Json<Vec<Value>>, Failure> {
    let (stores, group, backups, lineage) = tokio::join!(
        async { api.stores().list_store_details(pb::ListStoresRequest {}).await },
        async { api.stores().get_store_group(pb::GetStoreGroupRequest {}).await },
        async { api.backups().get_backup_status(pb::GetBackupStatusRequest::default()).await },
        async { api.backups().get_lineage(pb::GetLineageRequest::default()).await },
    );
    let stores = stores.map_err(refused)?.into_inner().stores;
    let group = group.map_err(refused)?.into_inner();
    // Only swarm-wide credentials may read it.
    let backups = backups.ok().map(tonic::Response::into_inner);
    let lineage = lineage.map(|it| it.into_inner().items).unwrap_or_default();
    let row = |details: pb::StoreDetails| {
        let state = details.state().as_str_name().to_lowercase();
        let store = details.info.unwrap_or_default();
        let copy = |it: &pb::StoreGroupMember| json!({ "node": it.node_name, "state": it.state });
        let copies = Vec::from_iter(group.members.iter().map(copy));
        let backup = backups.as_ref().map(|status| backup(status, &lineage, &store.name));
        json!({
            "id": store.id,
            "name": store.name,
            "state": state,
            "node": store.node_name,
            "size": details.disk_bytes,
            "limit": store.size_limit_bytes,
            "services": store.services,
            "copies": group.stores.contains(&store.id).then_some(copies),
            "backup": backup,
            "warnings": store.warnings,
        })
    };
    Ok(Json(stores.into_iter().map(row).collect()))
}

fn backup(status: &pb::BackupStatus, lineage: &[pb::LineageItem], store: &str) -> Value {
    let item = status.items.iter().find(|item| item.kind == "store" && item.name == store);
    let item = item.cloned().unwrap_or_default();
    let fault = item.lineage_in(lineage).filter(|it| !it.fault.is_empty());
    let fault = fault.map(|it| format!("Its backup's status is {}; see Backups.", it.fault));
    let mut errors = [&item.error, &status.error].into_iter().chain(&fault);
    // The item's own date is only that of the last request which it is known to cover.
    let at_secs = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().saturating_sub(item.age_secs);
    json!({
        "enabled": status.enabled,
        "at": item.as_of_ns.map(|_| at_secs * 1000),
        "current": item.current && fault.is_none(),
        "overdue": item.status(lineage).1 == skep_api::Grade::Bad,
        "error": errors.find(|it| !it.is_empty()).map_or("", String::as_str),
    })
}

#[derive(Deserialize)]
pub(crate) struct Query {
    store: String,
    kind: Kind,
    text: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Kind {
    /// `text` is a script.
    Sql,
    /// `text` is a prefix.
    Keys,
    /// `text` is a key.
    Get,
}

/// The beginning of a query's output.
#[derive(Default, Serialize)]
pub(crate) struct Output {
    tables: Vec<Table>,
    changed: u64,
    truncated: bool,
    #[serde(skip)]
    cells: usize,
    #[serde(skip)]
    bytes: usize,
}

#[derive(Serialize)]
struct Table {
    columns: Vec<String>,
    /// Row after row. Numbers are text, because JavaScript would round large integers.
    cells: Vec<Option<String>>,
}

pub(crate) async fn query(
    State(api): State<Api>,
    Json(Query { store, kind, text }): Json<Query>,
) -> Result<Json<Output>, Failure> {
    let mut data = api.stores();
    let mut output = Output::default();
    match kind {
        Kind::Sql => {
            let messages = data.run_sql(pb::RunSqlRequest { store, script: text }).await;
            let mut messages = messages.map_err(refused)?.into_inner();
            // To the end, so that the script's outcome is known.
            while let Some(message) = messages.message().await.map_err(refused)? {
                output.begin(message.columns);
                message.values.into_iter().for_each(|value| output.push(sql_text(value)));
                output.changed += message.summary.map_or(0, |summary| summary.changed_rows);
            }
        }
        Kind::Keys => {
            let messages = data.list_keys(pb::ListKeysRequest { store, prefix: text }).await;
            let mut messages = messages.map_err(refused)?.into_inner();
            output.begin(vec!["key".to_owned()]);
            while !output.truncated
                && let Some(message) = messages.message().await.map_err(refused)?
            {
                message.keys.into_iter().for_each(|key| output.push(Some(key)));
            }
        }
        Kind::Get => {
            let found = data.get_key(pb::GetKeyRequest { store, key: text }).await;
            output.begin(vec!["value".to_owned()]);
            if let Some(bytes) = found.map_err(refused)?.into_inner().value {
                let text = String::from_utf8(bytes).unwrap_or_else(|error| hex(error.as_bytes()));
                output.push(Some(text));
            }
        }
    }
    Ok(Json(output))
}

impl Output {
    /// Starts a table, if there are columns.
    fn begin(&mut self, columns: Vec<String>) {
        let bytes = columns.iter().map(String::len).sum();
        if !columns.is_empty() && self.has_room(columns.len(), bytes) {
            self.tables.push(Table { columns, cells: Vec::new() });
        }
    }

    fn push(&mut self, mut cell: Option<String>) {
        if let Some(text) = cell.as_mut().filter(|text| text.len() > CELL_BYTES_MAX) {
            *text = format!("{}…", &text[..text.floor_char_boundary(CELL_BYTES_MAX)]);
        }
        if self.has_room(1, cell.as_ref().map_or(0, String::len))
            && let Some(table) = self.tables.last_mut()
        {
            table.cells.push(cell);
        }
    }

    fn has_room(&mut self, cells: usize, bytes: usize) -> bool {
        self.cells += cells;
        self.bytes += bytes;
        self.truncated = self.cells > CELLS_MAX || self.bytes > RESULT_BYTES_MAX;
        !self.truncated
    }
}

fn sql_text(value: pb::SqlValue) -> Option<String> {
    use pb::sql_value::Value::{Blob, Integer, Real, Text};
    Some(match value.value? {
        Integer(number) => number.to_string(),
        Real(number) => format!("{number:?}"),
        Text(text) => text,
        Blob(bytes) => hex(&bytes),
    })
}

/// SQL's literal for `bytes`, or enough of it to fill a cell.
fn hex(bytes: &[u8]) -> String {
    let digits = Vec::from_iter(bytes.iter().take(CELL_BYTES_MAX).map(|it| format!("{it:02x}")));
    format!("x'{}'", digits.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_cut_between_characters_and_after_its_limits() {
        let mut output = Output::default();
        output.begin(vec!["a".to_owned()]);
        output.push(Some("€".repeat(CELL_BYTES_MAX)));
        assert_eq!(output.tables[0].cells, [Some("€".repeat(CELL_BYTES_MAX / 3) + "…")]);
        assert!(!output.truncated);
        (0..CELLS_MAX).for_each(|_| output.push(None));
        output.begin(vec!["b".to_owned()]);
        assert!(output.truncated);
        assert_eq!([output.tables.len(), output.tables[0].cells.len()], [1, CELLS_MAX - 1]);
    }
}
