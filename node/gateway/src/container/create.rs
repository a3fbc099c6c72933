//! `POST /containers/create`: a stopped [standalone task](skep_api::standalone).
//!
//! The body is rewritten as a service spec, so a field is applied or refused as it is for a service.
//! Every field that is left over and has a value gets a warning.

use std::collections::BTreeMap;
use std::path::Path;

use axum::Extension;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::{
    Id, PortConfig, Protocol, STACK_LABEL, Service, ServiceOptions, StandardStreams, excerpt,
    standalone,
};
use skep_wire::pb;

use super::container_id;
use crate::api::Api;
use crate::body::{Input, decode, typed};
use crate::failure::Failure;
use crate::filters::Params;
use crate::json::Json;
use crate::service::{Read, read_new};
use crate::warnings;

/// The fields that are unsafe to ignore, with the fix.
const REFUSED: [(&str, &str); 6] = [
    ("/NetworkDisabled", "use an internal network"),
    ("/HostConfig/Privileged", "a component can access only what its spec grants"),
    ("/HostConfig/VolumesFrom", "mount a named volume in both"),
    ("/HostConfig/Tmpfs", "use `--mount type=tmpfs,target=/PATH`"),
    ("/HostConfig/Links", "attach both to one network"),
    ("/HostConfig/PublishAllPorts", "publish each port with `-p`"),
];

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Host {
    binds: Vec<String>,
    port_bindings: BTreeMap<String, Vec<Binding>>,
    restart_policy: Restart,
    auto_remove: bool,
    network_mode: String,
    extra_hosts: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Binding {
    host_ip: String,
    host_port: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Restart {
    name: String,
    maximum_retry_count: u64,
}

pub(crate) async fn create(
    Extension(api): Extension<Api>,
    params: Params,
    headers: HeaderMap,
    Input(body): Input<Value>,
) -> Result<impl IntoResponse, Failure> {
    let Read { mut spec, mut warnings } = read(body, &headers)?;
    spec.name = params.get("name").map_or("", |name| name.trim_start_matches('/')).to_owned();
    let node = api.info().await?.node_id.unwrap_or_default();
    standalone::place(&mut spec, &node);
    for network in &spec.task.networks {
        let found = api.control().get_network(pb::ByName { name: network.target.clone() }).await;
        // After a 404, Docker's clients would pull the image, and show only that failure.
        if let Some(missing) = found.err().map(Failure::from).filter(Failure::is_not_found) {
            return Err(missing.with_status(StatusCode::BAD_REQUEST));
        }
    }
    let request = pb::CreateServiceRequest { spec: Some((&spec).into()), ..Default::default() };
    let created = api.control().create_service(request).await;
    let created = created.map_err(|status| Failure::from(status).with_data_hint())?.into_inner();
    warnings.extend(created.warnings);
    let id = created.id.parse::<Id<Service>>().map(|id| container_id(Id::from_u128(id.as_u128())));
    let body = json!({ "Id": id.unwrap_or(created.id), "Warnings": warnings });
    Ok((StatusCode::CREATED, Json(body)))
}

fn read(mut body: Value, headers: &HeaderMap) -> Result<Read, Failure> {
    if let Some((path, fix)) = REFUSED.iter().find(|it| body.pointer(it.0).is_some_and(is_set)) {
        let field = path[1..].replace('/', ".");
        return Err(Failure::invalid(format!("{field} is not supported: {fix}")));
    }
    let is_attached = ["AttachStdout", "AttachStderr"].iter().any(|field| is_set(&body[field]));
    let [has_input, is_once, has_terminal] =
        ["OpenStdin", "StdinOnce", "Tty"].map(|it| is_set(&body[it]));
    // As in Docker, the input of a terminal outlasts its clients.
    let is_input_once = has_input && is_once && !has_terminal;
    let host: Host = body.get("HostConfig").cloned().map(typed).transpose()?.unwrap_or_default();
    let created = take_created_binds(&mut body);
    let service = as_service(&mut body, &host)?;
    let Read { mut spec, mut warnings } =
        read_new(decode(service.to_string().as_bytes())?, headers)?;
    standalone::set_restart(&mut spec, &host.restart_policy.name)?;
    spec.task.restart.max_attempts = host.restart_policy.maximum_retry_count;
    for (target, bindings) in &host.port_bindings {
        for binding in bindings {
            spec.endpoint.ports.push(port(target, binding)?);
        }
    }
    // A client may have copied it from another container.
    spec.task.component.labels.remove(standalone::CREATED_BINDS);
    spec.task.component.labels.remove(StandardStreams::LABEL);
    let mut options = spec.task.component.labels.clone();
    for mount in std::mem::take(&mut spec.task.component.mounts) {
        match created.iter().any(|it| Path::new(it) == Path::new(&mount.target)) {
            true => standalone::add_mount(&mut spec, mount),
            false => spec.task.component.mounts.push(mount),
        }
    }
    let anonymous = body["Volumes"].as_object().into_iter().flat_map(|all| all.keys());
    for (index, text) in host.binds.iter().chain(anonymous).enumerate() {
        let mount = standalone::mount(text)?;
        // SDKs repeat the targets of `Binds` in `Volumes`.
        let is_new = spec.task.component.mounts.iter().all(|it| it.target != mount.target);
        if index < host.binds.len() || is_new {
            standalone::add_mount(&mut spec, mount);
        }
    }
    options.retain(|key, _| key.starts_with(ServiceOptions::PREFIX) || key == STACK_LABEL);
    options.remove(standalone::LABEL);
    spec.labels.extend(options);
    let mark = if host.auto_remove { standalone::REMOVE } else { standalone::KEEP };
    spec.task.component.labels.insert(standalone::LABEL.to_owned(), mark.to_owned());
    StandardStreams { has_input, is_input_once, has_terminal, awaits_user: false }.mark(&mut spec);
    if host.auto_remove && !is_attached {
        warnings.push(standalone::REMOVE_WARNING.to_owned());
    }
    warnings.extend(unused(&body).map(|field| warnings::unknown_field(excerpt(field)).into()));
    Ok(Read { spec, warnings })
}

/// Clears each mount's `CreateMountpoint`, which has no effect on a service, and returns their targets.
fn take_created_binds(body: &mut Value) -> Vec<String> {
    let mounts = body.pointer_mut("/HostConfig/Mounts").and_then(Value::as_array_mut);
    let targets = mounts.into_iter().flatten().filter_map(|mount| {
        let flag = mount.pointer_mut("/BindOptions/CreateMountpoint")?;
        flag.as_bool().filter(|is_set| *is_set)?;
        *flag = Value::Bool(false);
        mount["Target"].as_str().map(str::to_owned)
    });
    targets.collect()
}

/// Takes the fields that a service has too out of `body`.
fn as_service(body: &mut Value, host: &Host) -> Result<Value, Failure> {
    let mut take = |path: &str| body.pointer_mut(path).map(Value::take).unwrap_or_default();
    let mut container = json!({ "DNSConfig": { "Nameservers": take("/HostConfig/Dns") } });
    for (field, path) in [
        ("Image", "/Image"),
        ("Command", "/Entrypoint"),
        ("Args", "/Cmd"),
        ("Env", "/Env"),
        ("Dir", "/WorkingDir"),
        ("Hostname", "/Hostname"),
        ("Labels", "/Labels"),
        ("User", "/User"),
        ("Healthcheck", "/Healthcheck"),
        ("Mounts", "/HostConfig/Mounts"),
        ("ReadOnly", "/HostConfig/ReadonlyRootfs"),
        ("CapabilityAdd", "/HostConfig/CapAdd"),
    ] {
        container[field] = take(path);
    }
    for field in ["Command", "Args"] {
        if container[field].is_string() {
            container[field] = json!([container[field]]);
        }
    }
    let seconds = take("/StopTimeout").as_i64();
    container["StopGracePeriod"] = json!(seconds.map(|it| it.saturating_mul(1_000_000_000)));
    let hosts = host.extra_hosts.iter().map(|entry| match entry.split_once([':', '=']) {
        Some((name, address)) => format!("{address} {name}"),
        None => entry.clone(),
    });
    container["Hosts"] = hosts.collect();
    let mut endpoints =
        take("/NetworkingConfig/EndpointsConfig").as_object().cloned().unwrap_or_default();
    let mode = host.network_mode.as_str();
    if ["none", "host"].contains(&mode) || mode.starts_with("container:") {
        return Err(Failure::invalid(format!(
            "network mode {:?} is not supported: use an overlay network, and publish ports with `-p`",
            excerpt(mode)
        )));
    }
    endpoints.entry(mode).or_insert(Value::Null);
    endpoints.retain(|name, _| !["", "default", "bridge"].contains(&name.as_str()));
    if endpoints.values().any(|it| is_set(&it["IPAMConfig"]) || is_set(&it["Links"])) {
        return Err(Failure::invalid("fixed addresses and links are not supported: use an alias"));
    }
    let networks =
        endpoints.iter().map(|(name, it)| json!({ "Target": name, "Aliases": it["Aliases"] }));
    let (memory, cpus) = (take("/HostConfig/Memory"), take("/HostConfig/NanoCpus"));
    let log = take("/HostConfig/LogConfig");
    let log = is_set(&log).then(|| json!({ "Name": log["Type"], "Options": log["Config"] }));
    Ok(json!({
        "Mode": { "Replicated": { "Replicas": 0 } },
        "TaskTemplate": {
            "ContainerSpec": container,
            "Resources": { "Limits": { "MemoryBytes": memory, "NanoCPUs": cpus } },
            "Networks": Vec::from_iter(networks),
            "LogDriver": log,
        },
    }))
}

fn port(target: &str, binding: &Binding) -> Result<PortConfig, Failure> {
    let Binding { host_ip, host_port } = binding;
    let invalid = || {
        Failure::invalid(format!(
            "invalid port {:?}: write [IP:]PUBLISHED:TARGET[/udp], such as 8080:80",
            excerpt(&format!("{host_ip}:{host_port}:{target}"))
        ))
    };
    let (number, protocol) = match target.split_once('/').unwrap_or((target, "tcp")) {
        (number, "tcp") => (number, Protocol::Tcp),
        (number, "udp") => (number, Protocol::Udp),
        _ => return Err(invalid()),
    };
    let parse = |text: &str| text.parse::<u16>().map_err(|_| invalid());
    let published = if host_port.is_empty() { 0 } else { parse(host_port)? };
    let mut port =
        PortConfig { protocol, target: parse(number)?, published, ..PortConfig::default() };
    if !host_ip.is_empty() {
        port.set_host_ip(host_ip.parse::<std::net::IpAddr>().map_err(|_| invalid())?);
    }
    Ok(port)
}

fn unused(body: &Value) -> impl Iterator<Item = &String> {
    const KNOWN: [&str; 15] = [
        "AttachStdin",
        "OpenStdin",
        "StdinOnce",
        "Tty",
        "AttachStdout",
        "AttachStderr",
        "HostConfig",
        "Binds",
        "PortBindings",
        "RestartPolicy",
        "AutoRemove",
        "NetworkMode",
        "ExtraHosts",
        "ConsoleSize",
        "ContainerIDFile",
    ];
    let fields = [body, &body["HostConfig"]].into_iter().filter_map(Value::as_object).flatten();
    fields.filter(|(name, value)| is_set(value) && !KNOWN.contains(&name.as_str())).map(|it| it.0)
}

/// Go sends zero values, and -1 for no limit.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => !matches!(number.as_i64(), Some(0 | -1)),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        // The keys of `Tmpfs` are paths, and its values may be empty.
        Value::Object(map) => {
            map.iter().any(|(key, it)| is_set(it) || (key.starts_with('/') && it.is_string()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_is_applied_refused_or_named() {
        let with =
            |host: Value| read(json!({ "Image": "web:1", "HostConfig": host }), &HeaderMap::new());
        let host = json!({
            "Binds": ["data:/data"],
            "PortBindings": { "80/tcp": [{ "HostPort": "8080" }] },
            "ShmSize": 64,
            "MemorySwappiness": -1,
        });
        let Read { spec, warnings } = with(host).unwrap();
        assert!(standalone::is_marked(&spec));
        assert_eq!((spec.endpoint.ports[0].published, spec.task.component.mounts.len()), (8080, 1));
        assert_eq!(warnings, ["ShmSize has no effect"]);
        let options = json!({ "CreateMountpoint": true });
        let mounts = json!([
            { "Type": "bind", "Source": "/srv/c", "Target": "/c" },
            { "Type": "bind", "Source": "/srv/d", "Target": "/d", "BindOptions": options },
        ]);
        let host = json!({ "Binds": ["/srv/a:/a/", "/srv/b:/b:ro"], "Mounts": mounts });
        let Read { spec, warnings } = with(host).unwrap();
        assert_eq!(warnings, [""; 0]);
        let creates = |target| standalone::creates_bind(&spec.task.component.labels, target);
        assert_eq!(["/a", "/b", "/c", "/d"].map(creates), [true, true, false, true]);
        assert!(!spec.labels.contains_key(standalone::CREATED_BINDS));
        for (host, words) in [
            (json!({ "Privileged": true }), "HostConfig.Privileged is not supported"),
            (json!({ "NetworkMode": "none" }), "network mode"),
            (json!({ "PortBindings": { "80/sctp": [{}] } }), "invalid port"),
        ] {
            assert!(with(host).unwrap_err().message().contains(words), "{words}");
        }
    }
}
