//! `skep info` and `skep version`.

use serde_json::{Value, json};
use skep_api::{Bytes, format_duration};

use crate::args::FormatOnly;
use crate::client::Client;
use crate::error::CliResult;
use crate::out::{self, text};

/// The node's identity, state and addresses; the Swarm block is Docker's line for line.
pub async fn info(client: &Client, args: &FormatOnly) -> CliResult<()> {
    let info = match client.json_if_served("/info").await? {
        Some(info) => info,
        None => of_worker_only(client).await?,
    };
    if args.format.is_some() {
        return out::print_formatted(&info, args.format.as_deref());
    }
    let mut lines = vec![
        "Client:".to_owned(),
        format!(" Version:    {}", env!("CARGO_PKG_VERSION")),
        String::new(),
        "Server:".to_owned(),
        format!(" Tasks: {}", text(&info, "/ContainersRunning")),
        format!(" Images: {}", text(&info, "/Images")),
        format!(" Server Version: {}", text(&info, "/ServerVersion")),
    ];
    if info["SkepWorkerOnly"] == true {
        lines.push(" Build: worker-only (cannot be a manager)".to_owned());
    }
    swarm(&mut lines, &info["Swarm"]);
    if info["Swarm"]["Cluster"].is_object() && text(&info, "/Swarm/Error").is_empty() {
        lines.extend(listed_settings(client).await.unwrap_or_default());
    }
    for (name, key) in [
        ("Kernel Version", "/KernelVersion"),
        ("OSType", "/OSType"),
        ("Architecture", "/Architecture"),
        ("CPUs", "/NCPU"),
    ] {
        lines.push(format!(" {name}: {}", text(&info, key)));
    }
    lines.push(format!(" Total Memory: {}", Bytes(info["MemTotal"].as_u64().unwrap_or_default())));
    let mechanisms = info["SkepConfinement"].as_array().into_iter().flatten();
    let mechanisms = mechanisms.map(|name| text(name, "")).reduce(|all, name| all + ", " + &name);
    lines.push(format!(" Tenant Confinement: {}", mechanisms.as_deref().unwrap_or("none")));
    lines.push(format!(" Name: {}", text(&info, "/Name")));
    lines.push(format!(" Skep Root Dir: {}", text(&info, "/DockerRootDir")));
    lines.push(" Listening:".to_owned());
    for place in info["SkepListening"].as_array().into_iter().flatten() {
        lines.push(format!("  {}", text(place, "")));
    }
    out::line(&lines.join("\n"))?;
    for warning in info["Warnings"].as_array().into_iter().flatten() {
        out::note(&text(warning, ""));
    }
    Ok(())
}

/// The fields of Docker's `/info` for a worker-only node, which does not serve Docker's API.
async fn of_worker_only(client: &Client) -> CliResult<Value> {
    let info = client.node_control().info(skep_wire::pb::InfoRequest {}).await?.into_inner();
    let managers = Vec::from_iter(info.managers.iter().map(|addr| json!({ "Addr": addr })));
    let swarm = json!({
        "LocalNodeState": info.state,
        "NodeID": info.node_id.as_deref().unwrap_or_default(),
        "NodeAddr": info.node_addr,
        "ControlAvailable": info.manager,
        "Error": info.error,
        "RemoteManagers": managers,
    });
    Ok(json!({
        "SkepWorkerOnly": true,
        "Name": info.node_name,
        "ServerVersion": info.version,
        "ContainersRunning": info.tasks_running,
        "Images": info.images,
        "KernelVersion": info.kernel,
        "OSType": info.os,
        "Architecture": info.arch,
        "NCPU": info.cpus,
        "MemTotal": info.memory_bytes,
        "DockerRootDir": info.data_root,
        "SkepConfinement": info.confinement,
        "SkepListening": info.listening,
        "Warnings": info.warnings,
        "Swarm": swarm,
    }))
}

/// The Swarm block, in which Docker's client shows only what the node knows.
fn swarm(lines: &mut Vec<String>, swarm: &Value) {
    let state = text(swarm, "/LocalNodeState");
    lines.push(format!(" Swarm: {state}"));
    let is_member = !matches!(state.as_str(), "inactive" | "locked");
    if is_member {
        lines.push(format!("  NodeID: {}", text(swarm, "/NodeID")));
    }
    let error = text(swarm, "/Error");
    if !error.is_empty() {
        lines.push(format!("  Error: {error}"));
    }
    if !is_member {
        return;
    }
    let manager = swarm["ControlAvailable"].as_bool().unwrap_or(false);
    lines.push(format!("  Is Manager: {manager}"));
    if manager && error.is_empty() && state != "error" && swarm["Cluster"].is_object() {
        lines.push(format!("  ClusterID: {}", text(swarm, "/Cluster/ID")));
        lines.push(format!("  Managers: {}", count(swarm, "Managers")));
        lines.push(format!("  Nodes: {}", count(swarm, "Nodes")));
        cluster(lines, &swarm["Cluster"]);
    }
    lines.push(format!("  Node Address: {}", text(swarm, "/NodeAddr")));
    let managers = swarm["RemoteManagers"].as_array().into_iter().flatten();
    let mut managers: Vec<_> = managers.map(|manager| text(manager, "/Addr")).collect();
    managers.sort();
    if !managers.is_empty() {
        lines.push("  Manager Addresses:".to_owned());
    }
    lines.extend(managers.iter().map(|manager| format!("   {manager}")));
}

/// Zero is left out of the JSON.
fn count(swarm: &Value, key: &str) -> u64 {
    swarm[key].as_u64().unwrap_or_default()
}

/// A line for each of these that is set. `None` if the caller may not read the swarm's settings.
async fn listed_settings(client: &Client) -> Option<Vec<String>> {
    let response = client.control().get_cluster(skep_wire::pb::GetClusterRequest {}).await.ok()?;
    let settings = response.into_inner().cluster?.spec?.settings;
    let shown = [
        ("Trusted Proxies", "trusted-proxy", "none"),
        ("Reserved Names", "reserved-names", ""),
        ("Tenant Domain", "tenant-domain", ""),
        ("ACME Directory", "acme-directory", ""),
        ("ACME DNS", "acme-dns", ""),
    ];
    let lines = shown.into_iter().filter_map(|(title, name, empty)| {
        settings.get(name).filter(|text| *text != empty).map(|text| format!(" {title}: {text}"))
    });
    Some(lines.collect())
}

fn cluster(lines: &mut Vec<String>, cluster: &Value) {
    let spec = &cluster["Spec"];
    if let Some(pools) = cluster["DefaultAddrPool"].as_array() {
        let pools: String = pools.iter().map(|pool| format!("{}  ", text(pool, ""))).collect();
        lines.push(format!("  Default Address Pool: {pools}"));
        lines.push(format!("  SubnetSize: {}", text(cluster, "/SubnetSize")));
    }
    lines.push(format!("  Data Path Port: {}", text(cluster, "/DataPathPort")));
    lines.push("  Orchestration:".to_owned());
    let limit = text(spec, "/Orchestration/TaskHistoryRetentionLimit");
    lines.push(format!("   Task History Retention Limit: {limit}"));
    lines.push("  Raft:".to_owned());
    for (name, key) in [
        ("Snapshot Interval", "SnapshotInterval"),
        ("Number of Old Snapshots to Retain", "KeepOldSnapshots"),
        ("Heartbeat Tick", "HeartbeatTick"),
        ("Election Tick", "ElectionTick"),
    ] {
        lines.push(format!("   {name}: {}", text(spec, &format!("/Raft/{key}"))));
    }
    lines.push("  Dispatcher:".to_owned());
    let period = spec["Dispatcher"]["HeartbeatPeriod"].as_u64().unwrap_or_default();
    lines.push(format!("   Heartbeat Period: {}", words(period)));
    lines.push("  CA Configuration:".to_owned());
    let expiry = spec["CAConfig"]["NodeCertExpiry"].as_u64().unwrap_or_default();
    lines.push(format!("   Expiry Duration: {}", words(expiry)));
    let rotated = spec["CAConfig"]["ForceRotate"].as_u64().unwrap_or_default();
    lines.push(format!("   Force Rotate: {rotated}"));
    let autolock = spec["EncryptionConfig"]["AutoLockManagers"].as_bool().unwrap_or(false);
    lines.push(format!("  Autolock Managers: {autolock}"));
    let rotating = cluster["RootRotationInProgress"].as_bool().unwrap_or(false);
    lines.push(format!("  Root Rotation In Progress: {rotating}"));
}

/// `5 seconds`, `3 months`, as Docker prints durations here.
fn words(ns: u64) -> String {
    let duration = std::time::Duration::from_nanos(ns);
    if duration.as_secs() == 0 {
        return format_duration(duration);
    }
    skep_api::human_duration(duration)
}

/// The versions of client and daemon; the client's own if there is no daemon.
pub async fn version(client: &Client, args: &FormatOnly) -> CliResult<()> {
    let own = json!({
        "Version": env!("CARGO_PKG_VERSION"),
        "Os": std::env::consts::OS,
        "Arch": std::env::consts::ARCH,
    });
    let server = server_version(client).await;
    let both = json!({ "Client": own, "Server": server.as_ref().ok() });
    if args.format.is_some() {
        out::print_formatted(&both, args.format.as_deref())?;
    } else {
        out::line(&format!(
            "Client:\n Version:           {}\n OS/Arch:           {}/{}",
            text(&own, "/Version"),
            text(&own, "/Os"),
            text(&own, "/Arch")
        ))?;
        if let Ok(server) = &server {
            let mut lines =
                vec![format!("\nServer:\n Version:           {}", text(server, "/Version"))];
            if server["ApiVersion"].is_string() {
                let api = text(server, "/ApiVersion");
                let oldest = text(server, "/MinAPIVersion");
                lines.push(format!(" API version:       {api} (minimum version {oldest})"));
            }
            lines.push(format!(
                " OS/Arch:           {}/{}",
                text(server, "/Os"),
                text(server, "/Arch")
            ));
            out::line(&lines.join("\n"))?;
        }
    }
    server.map(drop)
}

async fn server_version(client: &Client) -> CliResult<Value> {
    if let Some(version) = client.json_if_served("/version").await? {
        return Ok(version);
    }
    let info = client.node_control().info(skep_wire::pb::InfoRequest {}).await?.into_inner();
    Ok(json!({ "Version": info.version, "Os": info.os, "Arch": info.arch }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: &Value) -> String {
        let mut lines = Vec::new();
        swarm(&mut lines, value);
        lines.join("\n")
    }

    fn manager() -> Value {
        json!({
            "NodeID": "sny4lxqiqrljaxp7dje577jaq",
            "NodeAddr": "10.99.0.1",
            "LocalNodeState": "active",
            "ControlAvailable": true,
            "Error": "",
            "RemoteManagers": [
                { "NodeID": "we6ueig27te6wlpppnr66jg02", "Addr": "10.99.0.2:2377" },
                { "NodeID": "sny4lxqiqrljaxp7dje577jaq", "Addr": "10.99.0.1:2377" }
            ],
            "Nodes": 3,
            "Managers": 2,
            "Cluster": {
                "ID": "ed0rl96r5400whrc70aiazocc",
                "Spec": {
                    "Orchestration": { "TaskHistoryRetentionLimit": 5 },
                    "Raft": {
                        "SnapshotInterval": 10_000,
                        "KeepOldSnapshots": 0,
                        "ElectionTick": 10,
                        "HeartbeatTick": 1
                    },
                    "Dispatcher": { "HeartbeatPeriod": 5_000_000_000_u64 },
                    "CAConfig": { "NodeCertExpiry": 7_776_000_000_000_000_u64 },
                    "EncryptionConfig": { "AutoLockManagers": true }
                },
                "RootRotationInProgress": false,
                "DefaultAddrPool": null,
                "SubnetSize": 24,
                "DataPathPort": 4789
            }
        })
    }

    #[test]
    fn a_managers_block_is_dockers_line_for_line() {
        let expected = " Swarm: active
  NodeID: sny4lxqiqrljaxp7dje577jaq
  Is Manager: true
  ClusterID: ed0rl96r5400whrc70aiazocc
  Managers: 2
  Nodes: 3
  Data Path Port: 4789
  Orchestration:
   Task History Retention Limit: 5
  Raft:
   Snapshot Interval: 10000
   Number of Old Snapshots to Retain: 0
   Heartbeat Tick: 1
   Election Tick: 10
  Dispatcher:
   Heartbeat Period: 5 seconds
  CA Configuration:
   Expiry Duration: 3 months
   Force Rotate: 0
  Autolock Managers: true
  Root Rotation In Progress: false
  Node Address: 10.99.0.1
  Manager Addresses:
   10.99.0.1:2377
   10.99.0.2:2377";
        assert_eq!(shown(&manager()), expected);
        let mut pooled = manager();
        pooled["Cluster"]["DefaultAddrPool"] = json!(["10.20.0.0/16"]);
        let pooled = shown(&pooled);
        assert!(pooled.contains("  Default Address Pool: 10.20.0.0/16  \n  SubnetSize: 24\n"));
    }

    #[test]
    fn a_node_that_cannot_join_shows_the_last_error() {
        let joining = json!({ "LocalNodeState": "inactive", "Error": "cannot join the swarm yet" });
        assert_eq!(shown(&joining), " Swarm: inactive\n  Error: cannot join the swarm yet");
    }

    #[test]
    fn unknown_fields_are_omitted() {
        let mut lost = manager();
        lost["Error"] = json!("The swarm does not have a leader.");
        let of_worker = json!({
            "NodeID": "w", "NodeAddr": "10.99.0.3", "LocalNodeState": "active",
            "ControlAvailable": false, "Error": "",
            "RemoteManagers": [{ "NodeID": "", "Addr": "10.99.0.1:2377" }]
        });
        let broken = json!({
            "NodeID": "", "NodeAddr": "", "LocalNodeState": "error",
            "Error": "Swarm certificates have expired.", "RemoteManagers": null
        });
        for (value, expected) in [
            (json!({ "LocalNodeState": "inactive" }), " Swarm: inactive"),
            (json!({ "LocalNodeState": "locked", "NodeID": "x" }), " Swarm: locked"),
            (
                of_worker,
                " Swarm: active\n  NodeID: w\n  Is Manager: false\n  Node Address: 10.99.0.3\n  \
                 Manager Addresses:\n   10.99.0.1:2377",
            ),
            (
                broken,
                " Swarm: error\n  NodeID: \n  Error: Swarm certificates have expired.\n  \
                 Is Manager: false\n  Node Address: ",
            ),
            (
                lost,
                " Swarm: active\n  NodeID: sny4lxqiqrljaxp7dje577jaq\n  \
                 Error: The swarm does not have a leader.\n  Is Manager: true\n  \
                 Node Address: 10.99.0.1\n  Manager Addresses:\n   10.99.0.1:2377\n   10.99.0.2:2377",
            ),
        ] {
            assert_eq!(shown(&value), expected);
        }
    }
}
