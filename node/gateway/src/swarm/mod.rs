//! The swarm itself in Docker's JSON: for `docker swarm` and `docker info`.

mod cluster;
mod info;
mod input;
mod preserved;

use axum::Extension;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde::Serialize;
use skep_api::{ErrorKind, NodeRole};
use skep_wire::pb;
use tonic::Status;

pub(crate) use self::info::{SwarmInfo, info};

use self::cluster::Cluster;
use self::preserved::{FORCE_ROTATE, Preserved};
use crate::api::Api;
use crate::body::{Input, Replacement, version};
use crate::failure::Failure;
use crate::filters::{Params, flag};
use crate::json::Json;
use crate::tls::Root;

/// The label of a swarm that behaves exactly like Docker's.
const COMPAT_LABEL: &str = "skep.compat";
/// The label of a swarm that blocks egress unless a service lists its destinations.
const EGRESS_LABEL: &str = "skep.default_egress";

/// `GET /swarm`
pub(crate) async fn inspect(Extension(api): Extension<Api>) -> Result<impl IntoResponse, Failure> {
    let cluster = cluster(&api).await?.with_default_pool();
    let tokens = api.control().get_join_tokens(pb::GetJoinTokensRequest {}).await?.into_inner();
    let join_tokens = JoinTokens { worker: tokens.worker, manager: tokens.manager };
    Ok(Json(Swarm { cluster, join_tokens }))
}

async fn cluster(api: &Api) -> Result<Cluster, Failure> {
    let stored = api.cluster().await?;
    let preserved = Preserved::of(&stored);
    Ok(Cluster::new(&stored.try_into()?, Root::ask(api).await.as_ref()).with_preserved(&preserved))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Swarm {
    #[serde(flatten)]
    cluster: Cluster,
    join_tokens: JoinTokens,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct JoinTokens {
    worker: String,
    manager: String,
}

/// `POST /swarm/init`: returns the node's id.
pub(crate) async fn init(
    Extension(api): Extension<Api>,
    Input(given): Input<input::Init>,
) -> Result<impl IntoResponse, Failure> {
    let settings = Preserved::default().changes(&given.spec.preserved());
    let done = api.node().init_swarm(given.read()?).await?.into_inner();
    if !settings.is_empty() {
        let pb::Cluster { meta, spec, .. } = api.cluster().await?;
        let version = meta.unwrap_or_default().version;
        let spec = spec.map(|spec| pb::ClusterSpec { settings, ..spec });
        api.control().update_cluster(pb::UpdateClusterRequest { version, spec }).await?;
    }
    Ok(Json(done.node_id))
}

/// `POST /swarm/join`: through the first reachable manager.
pub(crate) async fn join(
    Extension(api): Extension<Api>,
    Input(given): Input<input::Join>,
) -> Result<(), Failure> {
    let mut last = Ok(());
    for request in given.read()? {
        match api.node().join_swarm(request).await {
            Ok(_) => return Ok(()),
            Err(status) if status.code() == tonic::Code::Unavailable => last = Err(status.into()),
            Err(status) => return Err(status.into()),
        }
    }
    last
}

/// `POST /swarm/leave`
pub(crate) async fn leave(
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<axum::response::Response, Failure> {
    let force = flag(&params, "force");
    let left = api.node().leave_swarm(pb::LeaveSwarmRequest { force }).await?;
    Ok(crate::node::warned(&left.get_ref().warnings))
}

/// `POST /swarm/update`: settings go first, so that a stale version rotates nothing.
pub(crate) async fn update(
    Extension(api): Extension<Api>,
    params: Params,
    Replacement(mut given): Replacement<input::Spec>,
) -> Result<(), Failure> {
    let version = version(&params, "swarm")?;
    let rotates = Rotates::read(&params)?;
    let stored = api.cluster().await?;
    let preserved = Preserved::of(&stored);
    let settings = preserved.changes(&given.preserved());
    if given.ca_config.force_rotate == preserved.get(FORCE_ROTATE) {
        given.ca_config.force_rotate = 0;
    }
    let root = given.ca_config.rotation();
    let names_egress = given.labels.contains_key(EGRESS_LABEL);
    let mut spec = given.read()?;
    // A client that sends only the settings it knows must not lift the restriction.
    if !names_egress {
        spec.default_egress = skep_api::Cluster::try_from(stored)?.spec.default_egress;
    }
    let mut spec = pb::ClusterSpec { settings, ..(&spec).into() };
    // They are fixed at creation; empty keeps them.
    spec.default_addr_pool.clear();
    spec.subnet_size = 0;
    let mut control = api.control();
    control.update_cluster(pb::UpdateClusterRequest { version, spec: Some(spec) }).await?;
    for (role, rotates) in
        [(NodeRole::Worker, rotates.worker), (NodeRole::Manager, rotates.manager)]
    {
        if rotates {
            let role = pb::NodeRole::from(role).into();
            control.rotate_join_token(pb::RotateJoinTokenRequest { role }).await?;
        }
    }
    if rotates.unlock_key {
        control.rotate_unlock_key(pb::RotateUnlockKeyRequest {}).await?;
    }
    if let Some(root) = root {
        control.rotate_root_ca(root).await?;
    }
    Ok(())
}

/// The rotations that an update requests.
struct Rotates {
    worker: bool,
    manager: bool,
    unlock_key: bool,
}

impl Rotates {
    fn read(params: &Params) -> Result<Self, Failure> {
        let read = |key: &str| match params.get(key).map_or("", String::as_str) {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            other => {
                let shown = skep_api::excerpt(other);
                Err(Failure::invalid(format!("invalid value for {key}: {shown}")))
            }
        };
        Ok(Self {
            worker: read("rotateWorkerToken")?,
            manager: read("rotateManagerToken")?,
            unlock_key: read("rotateManagerUnlockKey")?,
        })
    }
}

/// `GET /swarm/unlockkey`
pub(crate) async fn unlock_key(
    Extension(api): Extension<Api>,
) -> Result<impl IntoResponse, Failure> {
    let answer = api.control().get_unlock_key(pb::GetUnlockKeyRequest {}).await?.into_inner();
    Ok(Json(UnlockKey { unlock_key: answer.key }))
}

/// Empty if the swarm is not locked.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct UnlockKey {
    unlock_key: String,
}

/// `POST /swarm/unlock`
pub(crate) async fn unlock(
    Extension(api): Extension<Api>,
    Input(given): Input<input::Unlock>,
) -> Result<(), Failure> {
    let request = pb::UnlockSwarmRequest { key: given.unlock_key };
    api.node().unlock_swarm(request).await.map_err(|status| not_unlocked(&status))?;
    Ok(())
}

/// Docker has statuses of its own here: 401 for a wrong key, 409 where nothing is locked.
fn not_unlocked(status: &Status) -> Failure {
    let error = skep_wire::from_status(status);
    let own = match error.kind {
        ErrorKind::InvalidArgument | ErrorKind::PermissionDenied => StatusCode::UNAUTHORIZED,
        ErrorKind::FailedPrecondition | ErrorKind::AlreadyExists => StatusCode::CONFLICT,
        _ => return error.into(),
    };
    Failure::from(error).with_status(own)
}
