//! The records whose JSON has ports or a workload.
//!
//! Their keys stay. The key of a revision's spec may then differ from the digest of its content,
//! and a deploy finds the spec by its content, so each revision keeps its ID.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use serde_json::{Value, json};
use skep_wire::pb;

use super::{split_platform, split_port_name};

/// Leaves a user's config alone, and a damaged record for its decoder to refuse.
pub(super) fn record(config: &mut pb::ConfigSpec) {
    let convert: fn(&mut Value) = match config.name.split_once('/').map(|(kind, _)| kind) {
        Some("revision-spec") => |it| ports(it, "/spec/endpoint/ports"),
        Some("pin") => |it| {
            ports(it, "/spec/spec/endpoint/ports");
            workload(it, "/workload");
        },
        Some("rollout") => |it| workload(it, "/workload"),
        Some("rollback-workload") => |it| workload(it, ""),
        Some("retained-connectivity") => {
            |it| elements(it, "/entries").for_each(|entry| ports(entry, "/ports"))
        }
        Some("pruned-service") => pruned_service,
        _ => return,
    };
    let Ok(stored) = serde_json::from_slice::<Value>(&config.data) else { return };
    let mut converted = stored.clone();
    convert(&mut converted);
    if converted != stored {
        config.data = converted.to_string().into_bytes();
    }
}

/// Its service is a protobuf message in Base64.
fn pruned_service(json: &mut Value) {
    let bytes = json["service"].as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
    if let Some(mut service) = bytes.and_then(|it| pb::Service::decode(it.as_slice()).ok()) {
        super::service(&mut service);
        json["service"] = BASE64_STANDARD.encode(service.encode_to_vec()).into();
    }
}

fn elements<'a>(json: &'a mut Value, path: &str) -> std::slice::IterMut<'a, Value> {
    json.pointer_mut(path).and_then(Value::as_array_mut).map(|it| it.iter_mut()).unwrap_or_default()
}

fn ports(json: &mut Value, path: &str) {
    for port in elements(json, path).filter(|port| port.get("host_ip").is_none()) {
        if let Some((name, addr)) = port["name"].as_str().and_then(split_port_name) {
            (port["name"], port["host_ip"]) = (json!(name), json!(addr));
        }
    }
}

fn workload(json: &mut Value, path: &str) {
    if let Some(it) = json.pointer_mut(path)
        && let Some((wasi, names, content)) = it["platform"].as_str().and_then(split_platform)
    {
        (it["platform"], it["capabilities"]) = (json!(wasi), json!(names));
        it["content"] = json!(content);
    }
}
