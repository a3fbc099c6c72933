//! Lets `cargo-semver-checks` compare the items that have moved to another crate.
//!
//! The tool reads one crate's JSON, and reports an item that is re-exported from another as missing.
//! So the other crate's items are copied into that JSON, and the re-export points at the copy. A
//! re-export that this cannot follow is still reported.

use serde_json::Value;

/// The IDs that each crate gets: more than any has items.
const IDS_MAX: u64 = 10_000_000;

/// Makes the items that `api` re-exports from `others` its own.
pub(super) fn inline(api: &mut Value, others: &[Value]) {
    for (other, number) in others.iter().zip(1..) {
        let offset = number * IDS_MAX;
        let reexports = Vec::from_iter(entries(&api["index"]).filter_map(|(id, item)| {
            let target = api["paths"].get(item.pointer("/inner/use/id")?.to_string())?;
            let target = Some(target).filter(|target| target["crate_id"] != 0)?;
            let (definition, _) = entries(&other["paths"]).find(|(_, it)| {
                it["crate_id"] == 0 && it["path"] == target["path"] && it["kind"] == target["kind"]
            })?;
            Some((id, definition + offset))
        }));
        if reexports.is_empty() {
            continue;
        }
        for table in ["index", "paths", "external_crates"] {
            for (id, entry) in entries(&other[table]) {
                let mut entry = entry.clone();
                shift_ids(&mut entry, offset);
                api[table][(id + offset).to_string()] = entry;
            }
        }
        for (id, definition) in reexports {
            api["index"][id.to_string()]["inner"]["use"]["id"] = definition.into();
        }
    }
}

fn entries(table: &Value) -> impl Iterator<Item = (u64, &Value)> {
    table.as_object().into_iter().flatten().filter_map(|(id, it)| Some((id.parse().ok()?, it)))
}

/// Every number is an ID, except in spans and attributes. Crate 0 is the local one, and stays so.
fn shift_ids(value: &mut Value, offset: u64) {
    match value {
        Value::Number(id) => *value = id.as_u64().map(|id| id + offset).into(),
        Value::Array(items) => items.iter_mut().for_each(|item| shift_ids(item, offset)),
        Value::Object(fields) => {
            for (key, field) in fields {
                match key.as_str() {
                    "span" | "attrs" => {}
                    "crate_id" if *field == 0 => {}
                    "is_crate" => *field = false.into(),
                    _ => shift_ids(field, offset),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reexport_leads_to_its_definition_and_an_unknown_one_stays_foreign() {
        let path =
            |id: u64, name: &str| json!({"crate_id": id, "path": ["new", name], "kind": "enum"});
        let reexport = |id: u64| json!({"inner": {"use": {"id": id}}});
        let item = |id: u64| json!({"id": id, "crate_id": 0, "span": [3], "variants": [id + 1]});
        let mut api = json!({
            "index": {"1": reexport(7), "2": reexport(8)},
            "paths": {"7": path(4, "Moved"), "8": path(4, "Unknown")},
        });
        inline(&mut api, &[json!({"index": {"1": item(1)}, "paths": {"1": path(0, "Moved")}})]);
        assert_eq!(api["index"]["1"], reexport(IDS_MAX + 1));
        assert_eq!(api["index"]["2"], reexport(8));
        assert_eq!(api["index"][(IDS_MAX + 1).to_string()], item(IDS_MAX + 1));
    }
}
