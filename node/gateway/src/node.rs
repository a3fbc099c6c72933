//! Nodes in Docker's JSON.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Extension;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use skep_api::{Availability, CollectMap, NodeRole, Skew};
use skep_wire::pb;

use crate::api::Api;
use crate::body::{Replacement, version};
use crate::failure::Failure;
use crate::filters::{Filters, Params, checked, flag, passes};
use crate::generic::{self, GenericResource};
use crate::json::{Json, Map, Meta, is_zero};
use crate::tls::{Root, TlsInfo};

/// `GET /nodes`
pub(crate) async fn list(
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    const KNOWN: [&str; 6] = ["id", "name", "label", "node.label", "role", "membership"];
    let mut filters = Filters::read(&params, &KNOWN)?;
    let roles = checked("role", filters.take("role"), &["worker", "manager"])?;
    let members = checked("membership", filters.take("membership"), &["accepted", "pending"])?;
    let node_labels = filters.take("node.label");
    let request = pb::ListRequest { roles, node_labels, ..filters.take_common() };
    let all = all(&api, request).await?;
    // Every member counts as accepted.
    let nodes = all.nodes.iter().filter(|_| passes(&members, |value| value == "accepted"));
    let root = root(&api, &all.nodes).await;
    Ok(Json(nodes.map(|node| Node::new(node, &all, root.as_ref())).collect::<Vec<_>>()))
}

/// `GET /nodes/{id}`
pub(crate) async fn inspect(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
) -> Result<impl IntoResponse, Failure> {
    let node = api.control().get_node(pb::ByName { name }).await?.into_inner();
    let node = skep_api::Node::try_from(node)?;
    let all = match node.seat {
        Some(_) => {
            let id_prefixes = vec![node.id.to_string()];
            all(&api, pb::ListRequest { id_prefixes, ..Default::default() }).await?
        }
        None => All::default(),
    };
    let root = root(&api, std::slice::from_ref(&node)).await;
    Ok(Json(Node::new(&node, &all, root.as_ref())))
}

/// `POST /nodes/{id}/update`: replaces its spec.
pub(crate) async fn update(
    Extension(api): Extension<Api>,
    Path(id): Path<String>,
    params: Params,
    Replacement(given): Replacement<Given>,
) -> Result<Response, Failure> {
    let (version, spec) = (version(&params, "node")?, given.read()?);
    let request = pb::UpdateNodeRequest { id, version, spec: Some(spec) };
    Ok(warned(&api.control().update_node(request).await?.get_ref().warnings))
}

/// `DELETE /nodes/{id}`
pub(crate) async fn remove(
    Extension(api): Extension<Api>,
    Path(id): Path<String>,
    params: Params,
) -> Result<Response, Failure> {
    let force = flag(&params, "force");
    let removed = api.control().remove_node(pb::RemoveNodeRequest { id, force }).await?;
    Ok(warned(&removed.get_ref().warnings))
}

/// Docker's empty response, or a body with `Warnings` if there are any. Its client ignores the body.
pub(crate) fn warned(warnings: &[String]) -> Response {
    match warnings {
        [] => ().into_response(),
        warnings => axum::Json(serde_json::json!({ "Warnings": warnings })).into_response(),
    }
}

/// A node spec as received.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Given {
    name: String,
    labels: Map,
    role: String,
    availability: String,
}

impl Given {
    fn read(self) -> Result<pb::NodeSpec, Failure> {
        if !self.name.is_empty() {
            return Err(Failure::invalid(format!(
                "a node's name must match its host name or its daemon's `--node-name`, got `{}`",
                self.name
            )));
        }
        let role = match self.role.to_lowercase().as_str() {
            "worker" => pb::NodeRole::Worker,
            "manager" => pb::NodeRole::Manager,
            _ => return Err(Failure::invalid(format!("invalid Role: {:?}", self.role))),
        };
        let availability = availability(&self.availability)?.into();
        let labels = self.labels.into_iter().collect_map();
        Ok(pb::NodeSpec { labels, role: role.into(), availability })
    }
}

/// Parses a node's availability.
pub(crate) fn availability(word: &str) -> Result<pb::Availability, Failure> {
    match word.to_lowercase().as_str() {
        "active" => Ok(pb::Availability::Active),
        "pause" => Ok(pb::Availability::Pause),
        "drain" => Ok(pb::Availability::Drain),
        _ => Err(Failure::invalid(format!("invalid Availability: {word:?}"))),
    }
}

/// Nodes, and what the leader knows of the managers among them.
#[derive(Default)]
pub(crate) struct All {
    pub(crate) nodes: Vec<skep_api::Node>,
    leader: String,
    reachable: Vec<String>,
}

/// The nodes that a request selects.
pub(crate) async fn all(api: &Api, request: pb::ListRequest) -> Result<All, Failure> {
    let answer = api.control().list_nodes(request).await?.into_inner();
    let nodes = answer.nodes.into_iter().map(skep_api::Node::try_from);
    Ok(All {
        nodes: nodes.collect::<Result<_, _>>()?,
        leader: answer.leader,
        reachable: answer.reachable,
    })
}

/// The swarm's root, if any node reports its certificate's issuer.
async fn root(api: &Api, nodes: &[skep_api::Node]) -> Option<Root> {
    let has_issuer = nodes.iter().any(|node| node.description.issuer.is_some());
    if has_issuer { Root::ask(api).await } else { None }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    #[serde(rename = "ID")]
    id: String,
    #[serde(flatten)]
    meta: Meta,
    spec: Spec,
    description: Description,
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    manager_status: Option<ManagerStatus>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Spec {
    labels: Map,
    role: &'static str,
    availability: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Description {
    hostname: String,
    platform: Platform,
    resources: Resources,
    engine: Engine,
    #[serde(rename = "TLSInfo")]
    tls_info: TlsInfo,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Platform {
    architecture: String,
    #[serde(rename = "OS")]
    os: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Resources {
    #[serde(rename = "NanoCPUs", skip_serializing_if = "is_zero")]
    nano_cpus: u64,
    #[serde(skip_serializing_if = "is_zero")]
    memory_bytes: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    generic_resources: Vec<GenericResource>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Engine {
    engine_version: String,
    #[serde(skip_serializing_if = "Map::is_empty")]
    labels: Map,
    plugins: [Plugin; 3],
    /// Skep's addition: the names of what the node can do.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    skep_capabilities: BTreeSet<String>,
}

/// An available driver; dashboards offer these for networks and volumes.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Plugin {
    #[serde(rename = "Type")]
    kind: &'static str,
    name: &'static str,
}

/// The same on every node.
const PLUGINS: [Plugin; 3] = [
    Plugin { kind: "Log", name: "skep" },
    Plugin { kind: "Network", name: "overlay" },
    Plugin { kind: "Volume", name: "local" },
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    state: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    addr: String,
    /// Skep's addition: clock skew.
    #[serde(skip_serializing_if = "String::is_empty")]
    skep_clock: String,
    /// Not in Docker's API.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skep_conditions: Vec<&'static str>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ManagerStatus {
    #[serde(skip_serializing_if = "is_zero")]
    leader: bool,
    reachability: &'static str,
    addr: String,
}

impl Node {
    fn new(node: &skep_api::Node, all: &All, root: Option<&Root>) -> Self {
        let (spec, description, status) = (&node.spec, &node.description, &node.status);
        let id = node.id.to_string();
        let manager_status = node.seat.as_ref().map(|seat| ManagerStatus {
            leader: id == all.leader,
            reachability: reachability(&id, all),
            addr: seat.addr.clone(),
        });
        Self {
            id,
            meta: (&node.meta).into(),
            spec: Spec {
                labels: spec.labels.clone(),
                role: role(spec.role),
                availability: Availability::name(spec.availability).to_lowercase(),
            },
            description: Description {
                hostname: description.hostname.clone(),
                platform: Platform {
                    architecture: description.arch.clone(),
                    os: description.os.clone(),
                },
                resources: Resources {
                    nano_cpus: description.cpus.0,
                    memory_bytes: description.memory.0,
                    generic_resources: generic::held(&description.generic),
                },
                engine: Engine {
                    engine_version: description.engine_version.clone(),
                    labels: description.engine_labels(),
                    plugins: PLUGINS,
                    skep_capabilities: capabilities(description),
                },
                tls_info: root.map(|root| root.of_node(description.issuer)).unwrap_or_default(),
            },
            status: Status {
                state: status.state.name().to_lowercase(),
                message: status.message.clone(),
                addr: status.addr.clone(),
                skep_clock: clock(status.clock).unwrap_or_default(),
                skep_conditions: node.conditions().iter().map(|it| it.name()).collect(),
            },
            manager_status,
        }
    }
}

/// A clock's skew, if any: `2m3s behind`.
pub(crate) fn clock(skew: Skew) -> Option<String> {
    let way = if skew.is_ahead() { "ahead" } else { "behind" };
    let size = Duration::from_secs(skew.size().as_secs());
    (!size.is_zero()).then(|| format!("{} {way}", skep_api::format_duration(size)))
}

const fn role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Worker => "worker",
        NodeRole::Manager => "manager",
    }
}

/// Whether the leader can reach a manager.
fn reachability(id: &str, all: &All) -> &'static str {
    if id == all.leader || all.reachable.iter().any(|reachable| reachable == id) {
        "reachable"
    } else {
        "unreachable"
    }
}

/// What a node advertises, and the features that its release implies.
fn capabilities(node: &skep_api::NodeDescription) -> BTreeSet<String> {
    let is_current = node.level >= skep_api::membership::PROTOCOL_LEVEL;
    let implied = skep_api::capability::IMPLIED.iter().filter(|_| is_current);
    node.capabilities.iter().cloned().chain(implied.map(|name| (*name).to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;
    use skep_api::{
        Bytes, Generic, Id, NanoCpus, NodeDescription, NodeSpec, NodeState, NodeStatus, Time,
    };

    use super::*;

    #[test]
    fn a_manager_looks_like_dockers() {
        let node = skep_api::Node {
            id: Id::from_u128(7),
            meta: skep_api::Meta {
                version: 17,
                created_at: Time::from_secs(1_700_000_000),
                updated_at: Time::from_nanos(1_700_000_000_636_295_400),
                stack: String::new(),
            },
            spec: NodeSpec { role: NodeRole::Manager, ..Default::default() },
            description: NodeDescription {
                hostname: "node1".to_owned(),
                os: "linux".to_owned(),
                arch: "x86_64".to_owned(),
                cpus: NanoCpus(2_000_000_000),
                memory: Bytes(25_276_514_304),
                engine_version: "0.1.0".to_owned(),
                generic: BTreeMap::from([("gpu".to_owned(), Generic::Count(2))]),
                ..Default::default()
            },
            status: NodeStatus {
                state: NodeState::Ready,
                addr: "10.99.0.1".to_owned(),
                ..Default::default()
            },
            role: skep_api::NodeRole::Manager,
            seat: Some(skep_api::RaftSeat { raft_id: 1, addr: "10.99.0.1:2377".to_owned() }),
        };
        let all = All { leader: node.id.to_string(), ..All::default() };
        let shown = serde_json::to_string_pretty(&Node::new(&node, &all, None));
        let expected = json!({
            "ID": "0000000000000000000000007",
            "Version": { "Index": 17 },
            "CreatedAt": "2023-11-14T22:13:20Z",
            "UpdatedAt": "2023-11-14T22:13:20.6362954Z",
            "Spec": { "Labels": {}, "Role": "manager", "Availability": "active" },
            "Description": {
                "Hostname": "node1",
                "Platform": { "Architecture": "x86_64", "OS": "linux" },
                "Resources": {
                    "NanoCPUs": 2_000_000_000,
                    "MemoryBytes": 25_276_514_304_u64,
                    "GenericResources": [{ "DiscreteResourceSpec": { "Kind": "gpu", "Value": 2 } }]
                },
                "Engine": {
                    "EngineVersion": "0.1.0",
                    "Plugins": [
                        { "Type": "Log", "Name": "skep" },
                        { "Type": "Network", "Name": "overlay" },
                        { "Type": "Volume", "Name": "local" }
                    ]
                },
                "TLSInfo": {}
            },
            "Status": { "State": "ready", "Addr": "10.99.0.1" },
            "ManagerStatus": { "Leader": true, "Reachability": "reachable", "Addr": "10.99.0.1:2377" }
        });
        // As text, since the order of the fields is Docker's too.
        assert_eq!(shown.expect("JSON"), serde_json::to_string_pretty(&expected).expect("JSON"));
    }

    #[test]
    fn managers_are_reachable_if_the_leader_hears_from_them() {
        let all = All { leader: "a".to_owned(), reachable: vec!["b".to_owned()], ..All::default() };
        for (id, word) in [("a", "reachable"), ("b", "reachable"), ("c", "unreachable")] {
            assert_eq!(reachability(id, &all), word);
        }
    }

    #[test]
    fn a_spec_is_read_as_a_whole() {
        let read = |value| serde_json::from_value::<Given>(value).expect("JSON").read();
        let expected = pb::NodeSpec {
            labels: [("zone".to_owned(), "a".to_owned())].into(),
            role: pb::NodeRole::Manager.into(),
            availability: pb::Availability::Drain.into(),
        };
        let given = json!({
            "Labels": { "zone": "a" }, "Role": "Manager", "Availability": "drain"
        });
        assert_eq!(read(given), Ok(expected));
        for (given, message) in [
            (json!({ "Role": "boss", "Availability": "active" }), "invalid Role: \"boss\""),
            (json!({ "Availability": "active" }), "invalid Role: \"\""),
            (json!({ "Role": "worker", "Availability": "foo" }), "invalid Availability: \"foo\""),
            (json!({ "Role": "worker" }), "invalid Availability: \"\""),
            (
                json!({ "Name": "n9", "Role": "worker", "Availability": "active" }),
                "a node's name must match its host name or its daemon's `--node-name`, got `n9`",
            ),
        ] {
            assert_eq!(read(given), Err(Failure::invalid(message)));
        }
    }

    #[test]
    fn role_filters_take_two_words() {
        let values = |text: &str| vec![text.to_owned()];
        let words = ["worker", "manager"];
        assert_eq!(checked("role", values("Manager"), &words), Ok(values("manager")));
        let bad = Failure::invalid("Invalid role filter: 'boss'");
        assert_eq!(checked("role", values("boss"), &words), Err(bad));
    }
}
