//! The node's volumes in Docker's JSON.

use std::time::Duration;

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde::{Deserialize, Serialize};
use skep_api::Time;
use skep_wire::pb;

use crate::api::Api;
use crate::body::Input;
use crate::failure::Failure;
use crate::filters::{Filters, Params, boolean, flag, passes, patterns, refuse};
use crate::json::{Json, Map, moment, or_null};
use crate::version::{NAMED_VOLUMES_SPARED, RequestedVersion};

const LOCAL: &str = "local";
/// The parameter that names another node, whose volumes a manager reads.
const NODE: &str = "SkepNode";
/// Docker's label for anonymous volumes.
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// `GET /volumes`
pub(crate) async fn list(
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let api = api.on_node(params.get(NODE))?;
    let mut filters = Filters::read(&params, &["name", "label", "driver", "dangling"])?;
    let (drivers, dangling) = (filters.take("driver"), boolean(&mut filters, "dangling")?);
    let (names, labels) = (patterns(&filters.take("name"))?, filters.take("label"));
    let answer = api.node().list_volumes(pb::ListVolumesRequest::default()).await?.into_inner();
    let (mut volumes, earlier) = (Vec::new(), earlier_copies(&api).await);
    for volume in answer.volumes {
        let is_listed = passes(&drivers, |driver| driver == LOCAL)
            && (names.is_empty() || names.is_match(&volume.name))
            && skep_api::has_labels(&labels_of(&volume), &labels);
        let is_dangling = is_listed
            && dangling.is_some()
            && volume.used_by.is_empty()
            && (volume.anonymous
                || crate::needs::has_none(&api, pb::ResourceKind::Volume, &volume.name).await);
        if is_listed && dangling.is_none_or(|wanted| wanted == is_dangling) {
            volumes.push(Volume::from(volume).among(&earlier));
        }
    }
    Ok(Json(List { volumes, warnings: None }))
}

/// `GET /volumes/{name}`
pub(crate) async fn inspect(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let api = api.on_node(params.get(NODE))?;
    let request = pb::VolumeByName { name: name.clone(), ..Default::default() };
    let volume = Volume::from(api.node().get_volume(request).await?.into_inner());
    let volume = volume.among(&earlier_copies(&api).await);
    Ok(crate::needs::inspected(&api, (pb::ResourceKind::Volume, &name), volume).await)
}

/// Docker's object has no place for a failure to tell.
async fn earlier_copies(api: &Api) -> Vec<pb::EarlierCopy> {
    let listed = api.node().list_local_copies(pb::ListEarlierCopiesRequest::default()).await;
    listed.map(|it| it.into_inner().copies).unwrap_or_default()
}

/// `POST /volumes/create`. Services create their named volumes automatically.
pub(crate) async fn create(
    Extension(api): Extension<Api>,
    Input(given): Input<Given>,
) -> Result<impl IntoResponse, Failure> {
    let unsupported = |field: &str, instead: &str| {
        Err(Failure::invalid(format!("{field} of a volume is not supported: {instead}")))
    };
    if !["", LOCAL].contains(&given.driver.as_str()) || !given.driver_opts.is_empty() {
        return unsupported(
            "Driver",
            "volumes are directories on the node; omit it and its options",
        );
    }
    if given.cluster_volume_spec.is_some() {
        return unsupported("ClusterVolumeSpec", "volumes belong to the node that created them");
    }
    let request = pb::CreateVolumeRequest { name: given.name, labels: given.labels };
    let created = api.node().create_volume(request).await?.into_inner();
    Ok((StatusCode::CREATED, Json(Volume::from(created))))
}

/// `DELETE /volumes/{name}`
pub(crate) async fn remove(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<StatusCode, Failure> {
    let force = flag(&params, "force");
    match api.node().remove_volume(pb::VolumeByName { name, force, with_task: false }).await {
        Ok(_) => Ok(StatusCode::NO_CONTENT),
        Err(status) if status.code() == tonic::Code::FailedPrecondition => {
            Err(Failure::from(status).with_status(StatusCode::CONFLICT))
        }
        Err(status) => Err(status.into()),
    }
}

/// `POST /volumes/prune`
pub(crate) async fn prune(
    Extension(api): Extension<Api>,
    Extension(version): Extension<RequestedVersion>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let mut filters = Filters::read(&params, &["all", "label", "label!"])?;
    refuse(&mut filters, "label!")?;
    let all = boolean(&mut filters, "all")?.unwrap_or(!version.is_at_least(NAMED_VOLUMES_SPARED));
    let request = pb::PruneVolumesRequest { all, labels: filters.take("label") };
    let pruned = api.node().prune_volumes(request).await?.into_inner();
    Ok(Json(Pruned { volumes_deleted: pruned.removed, space_reclaimed: pruned.freed_bytes }))
}

/// A volume request as received.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Given {
    name: String,
    driver: String,
    driver_opts: Map,
    labels: Map,
    cluster_volume_spec: Option<serde_json::Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Pruned {
    volumes_deleted: Vec<String>,
    space_reclaimed: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct List {
    volumes: Vec<Volume>,
    warnings: Option<Vec<String>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Volume {
    created_at: String,
    driver: &'static str,
    labels: Option<Map>,
    mountpoint: String,
    name: String,
    options: Option<Map>,
    scope: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Map>,
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_data: Option<UsageData>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct UsageData {
    size: u64,
    ref_count: usize,
}

impl Volume {
    /// With its status, if it is one of these earlier copies.
    fn among(self, earlier: &[pb::EarlierCopy]) -> Self {
        let copy = earlier.iter().find(|it| it.volume == self.name && !it.status.is_empty());
        Self { status: copy.map(|it| Map::from([("Copy".to_owned(), it.status.clone())])), ..self }
    }

    /// With its disk usage.
    pub(crate) fn used(volume: pb::Volume, bytes: u64) -> Self {
        let usage_data = Some(UsageData { size: bytes, ref_count: volume.used_by.len() });
        Self { usage_data, ..volume.into() }
    }
}

fn labels_of(volume: &pb::Volume) -> Map {
    let mut labels = volume.labels.clone();
    if volume.anonymous {
        labels.entry(ANONYMOUS_LABEL.to_owned()).or_default();
    }
    labels
}

impl From<pb::Volume> for Volume {
    fn from(volume: pb::Volume) -> Self {
        let labels = labels_of(&volume);
        let created = Time::ZERO.after(Duration::from_secs(volume.created_secs));
        Self {
            created_at: moment(created),
            driver: LOCAL,
            labels: or_null(&labels),
            mountpoint: volume.mountpoint,
            name: volume.name,
            options: None,
            scope: LOCAL,
            status: None,
            usage_data: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_looks_like_dockers() {
        let mut volume = pb::Volume {
            name: "fulldata".to_owned(),
            mountpoint: "/var/lib/skep/volumes/fulldata".to_owned(),
            created_secs: 1_700_000_000,
            ..Default::default()
        };
        assert_eq!(
            serde_json::to_string(&Volume::from(volume.clone())).expect("JSON"),
            r#"{"CreatedAt":"2023-11-14T22:13:20Z","Driver":"local","Labels":null,"Mountpoint":"/var/lib/skep/volumes/fulldata","Name":"fulldata","Options":null,"Scope":"local"}"#
        );
        volume.anonymous = true;
        let shown = serde_json::to_value(Volume::from(volume)).expect("JSON");
        assert_eq!(shown["Labels"], serde_json::json!({ "com.docker.volume.anonymous": "" }));
    }
}
