//! Swarm dashboards: every call that Docker's visualizer and Swarmpit with its agent make, and
//! every field that they require. The lists were taken from their sources.

use std::collections::BTreeMap;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use skep_tests::{Daemon, http, wait_for};

/// Request paths, with pointers to the response fields read. `SERVICE`, `TASK` and `CONTAINER` are
/// replaced with real IDs.
type Reads = &'static [(&'static str, &'static [&'static str])];

/// <https://github.com/dockersamples/docker-swarm-visualizer>
#[rustfmt::skip]
const VISUALIZER: Reads = &[
    ("/nodes", &[
        "/0/ID", "/0/Status/State", "/0/Spec/Role", "/0/Spec/Availability", "/0/Spec/Labels",
        "/0/Description/Hostname", "/0/Description/Resources/MemoryBytes",
        "/0/Description/Platform/Architecture", "/0/Description/Platform/OS",
    ]),
    ("/services", &["/0/ID", "/0/Spec/Name"]),
    ("/tasks", &[
        "/0/ID", "/0/ServiceID", "/0/NodeID", "/0/UpdatedAt", "/0/DesiredState", "/0/Status/State",
        "/0/Status/ContainerStatus/ContainerID", "/0/Spec/ContainerSpec/Image", "/0/Spec/ContainerSpec/Args",
    ]),
    ("/networks", &["/0/Id", "/0/Name"]),
    ("/info", &["/Swarm/NodeID"]),
    ("/containers/json", &["/0/Id", "/0/State"]),
    ("/containers/CONTAINER/json", &["/Id", "/State/Status"]),
];

/// <https://github.com/swarmpit/swarmpit>, <https://github.com/swarmpit/agent>
#[rustfmt::skip]
const SWARMPIT: Reads = &[
    ("/v1.44/version", &["/ApiVersion", "/Version"]),
    ("/v1.44/info", &["/LoggingDriver", "/Swarm/NodeID"]),
    ("/v1.44/swarm", &["/ID"]),
    ("/v1.44/nodes", &[
        "/0/ID", "/0/Version/Index", "/0/Description/Hostname", "/0/Spec/Role", "/0/Spec/Availability",
        "/0/Spec/Labels", "/0/Status/State", "/0/Status/Addr", "/0/Description/Engine/EngineVersion",
        "/0/Description/Platform/Architecture", "/0/Description/Platform/OS",
        "/0/Description/Resources/NanoCPUs", "/0/Description/Resources/MemoryBytes",
        "/0/Description/Engine/Plugins/0/Type", "/0/Description/Engine/Plugins/0/Name",
        "/0/ManagerStatus/Leader",
    ]),
    ("/v1.44/services", &["/0/Spec/Name"]),
    ("/v1.44/services/SERVICE", &[
        "/ID", "/Version/Index", "/CreatedAt", "/UpdatedAt", "/Spec/Name", "/Spec/Mode/Replicated/Replicas",
        "/Spec/Labels/com.docker.stack.namespace", "/Endpoint/Ports/0/TargetPort",
        "/Endpoint/Ports/0/Protocol", "/Endpoint/Ports/0/PublishMode", "/Endpoint/Ports/0/PublishedPort",
        "/Spec/TaskTemplate/ForceUpdate", "/Spec/TaskTemplate/Networks/0/Target",
        "/Spec/TaskTemplate/Placement/Constraints/0", "/Spec/TaskTemplate/LogDriver/Name",
        "/Spec/TaskTemplate/Resources/Limits/MemoryBytes", "/Spec/TaskTemplate/Resources/Limits/NanoCPUs",
        "/Spec/TaskTemplate/RestartPolicy/Condition", "/Spec/TaskTemplate/RestartPolicy/Delay",
        "/Spec/TaskTemplate/RestartPolicy/MaxAttempts", "/Spec/TaskTemplate/ContainerSpec/Image",
        "/Spec/TaskTemplate/ContainerSpec/Args/0", "/Spec/TaskTemplate/ContainerSpec/Env/0",
        "/Spec/TaskTemplate/ContainerSpec/Mounts/0/Source", "/Spec/TaskTemplate/ContainerSpec/Mounts/0/Target",
        "/Spec/TaskTemplate/ContainerSpec/Mounts/0/Type",
        "/Spec/TaskTemplate/ContainerSpec/Secrets/0/SecretID",
        "/Spec/TaskTemplate/ContainerSpec/Secrets/0/SecretName",
        "/Spec/TaskTemplate/ContainerSpec/Secrets/0/File/Name",
        "/Spec/TaskTemplate/ContainerSpec/Configs/0/ConfigID",
        "/Spec/TaskTemplate/ContainerSpec/Configs/0/ConfigName",
        "/Spec/TaskTemplate/ContainerSpec/Configs/0/File/Mode",
        "/Spec/UpdateConfig/Parallelism", "/Spec/UpdateConfig/Order",
        "/Spec/UpdateConfig/FailureAction", "/Spec/RollbackConfig/Parallelism",
    ]),
    (r#"/v1.44/services?filters={"label":["com.docker.stack.namespace=shop"]}"#, &["/0/ID"]),
    (r#"/v1.44/tasks?filters={"service":["SERVICE"],"desired-state":["running"]}"#, &[
        "/0/ID", "/0/Version/Index", "/0/CreatedAt", "/0/UpdatedAt", "/0/Spec/ContainerSpec/Image", "/0/Slot",
        "/0/NodeID", "/0/ServiceID", "/0/Status/State", "/0/DesiredState",
    ]),
    ("/v1.44/tasks/TASK", &["/ID", "/Status/State"]),
    ("/v1.44/networks", &[
        "/0/Id", "/0/Name", "/0/Created", "/0/Scope", "/0/Driver", "/0/Internal", "/0/Attachable",
        "/0/Ingress", "/0/EnableIPv6", "/0/IPAM/Config/0/Subnet",
    ]),
    ("/v1.44/volumes", &[
        "/Volumes/0/Name", "/Volumes/0/Driver", "/Volumes/0/Mountpoint", "/Volumes/0/Scope",
    ]),
    ("/v1.44/secrets", &["/0/ID", "/0/Version/Index", "/0/Spec/Name", "/0/CreatedAt", "/0/UpdatedAt"]),
    ("/v1.44/configs", &[
        "/0/ID", "/0/Version/Index", "/0/Spec/Name", "/0/Spec/Data", "/0/CreatedAt", "/0/UpdatedAt",
    ]),
    ("/v1.44/images/echo:1/json", &["/Id"]),
    ("/v1.44/system/df", &["/Volumes/0/Name", "/Volumes/0/UsageData/Size"]),
    ("/v1.44/containers/CONTAINER/stats?stream=0", &[
        "/name", "/id", "/precpu_stats/cpu_usage/total_usage", "/precpu_stats/system_cpu_usage",
        "/cpu_stats/cpu_usage/total_usage", "/cpu_stats/system_cpu_usage", "/cpu_stats/online_cpus",
        "/memory_stats/usage", "/memory_stats/limit",
    ]),
];

/// The event types that Swarmpit's agent forwards, and the fields that Swarmpit reads.
#[rustfmt::skip]
const EVENTS: Reads = &[
    ("service", &["/Action", "/Actor/ID", "/Actor/Attributes/name"]),
    ("node", &["/Action", "/Actor/ID"]),
    ("container", &[
        "/Action", "/Actor/Attributes/com.docker.swarm.service.id",
        "/Actor/Attributes/com.docker.swarm.service.name", "/Actor/Attributes/com.docker.swarm.node.id",
    ]),
];

/// A service as Swarmpit's form writes it, with what it leaves empty.
fn form(secret: &Value, config: &Value, replicas: u64) -> Value {
    let file = json!({ "GID": "0", "Mode": 292, "Name": "given", "UID": "0" });
    let resources = json!({ "NanoCPUs": 500_000_000, "MemoryBytes": 67_108_864 });
    let update = json!({
        "Parallelism": 1, "Delay": 0, "Order": "stop-first", "FailureAction": "pause"
    });
    json!({
        "Name": "shop_echo",
        "Labels": { "com.docker.stack.namespace": "shop", "com.docker.stack.image": "echo:1" },
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "echo:1",
                "Labels": { "com.docker.stack.namespace": "shop" },
                "Mounts": [{
                    "ReadOnly": false, "Source": "files", "Target": "/files", "Type": "volume",
                    "VolumeOptions": { "Labels": null, "DriverConfig": { "Name": null, "Options": null } },
                }],
                "Secrets": [{ "SecretName": "password", "SecretID": secret, "File": file }],
                "Configs": [{ "ConfigName": "greeting", "ConfigID": config, "File": {
                    "GID": "0", "Mode": 292, "Name": "greeting", "UID": "0"
                } }],
                "Args": ["7777"],
                "Env": ["A=b"],
                "Hosts": [],
                "User": null,
                "Dir": null,
                "TTY": null,
                "Healthcheck": null,
            },
            "LogDriver": { "Name": "json-file", "Options": {} },
            "Resources": { "Limits": resources, "Reservations": { "NanoCPUs": 0, "MemoryBytes": 0 } },
            "RestartPolicy": {
                "Condition": "any", "Delay": 1_000_000_000, "Window": 0, "MaxAttempts": 0
            },
            "Placement": { "Constraints": ["node.role == manager"] },
            "ForceUpdate": 0,
            "Networks": [{ "Target": "net", "Aliases": null }],
        },
        "Mode": { "Replicated": { "Replicas": replicas } },
        "UpdateConfig": update,
        "RollbackConfig": update,
        "EndpointSpec": { "Ports": [{
            "Protocol": "tcp", "PublishMode": "ingress", "PublishedPort": 0, "TargetPort": 7777
        }] },
    })
}

/// Fails unless all fields exist.
fn check(what: &str, answer: &Value, fields: &[&str]) -> Result<()> {
    for field in fields {
        let found = answer.pointer(field);
        ensure!(found.is_some_and(|value| !value.is_null()), "{what} has no {field}: {answer:#}");
    }
    Ok(())
}

/// A URL-encoded query.
fn encoded(path: &str) -> String {
    path.chars().fold(String::new(), |path, letter| match letter {
        '{' | '}' | '"' | '[' | ']' | ',' => path + &format!("%{:02X}", u32::from(letter)),
        _ => path + &letter.to_string(),
    })
}

#[test]
fn dashboards_made_for_swarm_get_what_they_read_and_change_services() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    let socket = daemon.socket();
    let get = |path: &str| http::get_unix(&socket, &encoded(path));
    let post = |path: &str, body: Value| -> Result<Value> {
        let answer = http::post_unix(&socket, &format!("/v1.44{path}"), &body)?;
        ensure!(answer.status < 300, "{path}: {answer:?}");
        Ok(serde_json::from_str(&answer.body).unwrap_or_default())
    };
    let network = json!({ "Name": "net", "Driver": "overlay", "Internal": false, "IPAM": null });
    post("/networks/create", network)?;
    let named = |name: &str| json!({ "Name": name, "Data": "aGVsbG8=" });
    let secret = post("/secrets/create", named("password"))?["ID"].clone();
    let config = post("/configs/create", named("greeting"))?["ID"].clone();
    post("/volumes/create", json!({ "Name": "other", "Driver": "local", "DriverOpts": {} }))?;

    let made = post("/services/create", form(&secret, &config, 1))?;
    let service = made["ID"].as_str().context("the new service's id")?;
    daemon.wait_running("shop_echo", 1)?;
    let running = format!(r#"/tasks?filters={{"service":["{service}"]}}"#);
    let task = get(&running)?.json()?[0].clone();
    let container = &task["Status"]["ContainerStatus"]["ContainerID"];
    let ids = BTreeMap::from([
        ("SERVICE", service),
        ("TASK", task["ID"].as_str().context("a task's id")?),
        ("CONTAINER", container.as_str().context("a container's id")?),
    ]);
    for (path, fields) in VISUALIZER.iter().chain(SWARMPIT) {
        let path = ids.iter().fold((*path).to_owned(), |path, (word, id)| path.replace(word, id));
        let answer = get(&path)?;
        ensure!(answer.status == 200, "{path}: {answer:?}");
        check(&path, &answer.json()?, fields)?;
    }
    let until = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs() + 1;
    let events = get(&format!("/events?since=1&until={until}"))?.body;
    let events: Vec<Value> = events.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    for (kind, fields) in EVENTS {
        let event = events.iter().find(|event| event["Type"] == *kind);
        check(kind, event.with_context(|| format!("no event of a {kind}: {events:?}"))?, fields)?;
    }
    let streams = "details=true&stdout=true&stderr=true&timestamps=true&since=0";
    let logs = || Ok(get(&format!("/services/{service}/logs?{streams}"))?.body);
    let of_task = format!("com.docker.swarm.task.id={} echo listens", ids["TASK"]);
    wait_for("what the task wrote", logs, |logs| logs.contains(&of_task))?;

    // The form is sent back as a whole, with the version that was read.
    let version = get(&format!("/services/{service}"))?.json()?["Version"]["Index"].clone();
    post(&format!("/services/{service}/update?version={version}"), form(&secret, &config, 2))?;
    daemon.wait_running("shop_echo", 2)?;
    Ok(())
}
