//! The node's disk usage, and pruning.

use axum::Extension;
use axum::response::IntoResponse;
use serde::Serialize;
use skep_api::ImageInfo;
use skep_wire::pb;

use crate::api::Api;
use crate::failure::Failure;
use crate::image::Summary;
use crate::json::Json;
use crate::volume::Volume;

/// `GET /system/df`
pub(crate) async fn disk(Extension(api): Extension<Api>) -> Result<impl IntoResponse, Failure> {
    let usage = api.node().disk_usage(pb::DiskUsageRequest::default()).await?.into_inner();
    let mut images = Vec::new();
    for pb::ImageUsage { image, services } in usage.images {
        let image = image.ok_or(skep_wire::WireError::Missing { field: "ImageUsage.image" })?;
        images.push(Summary::used(ImageInfo::try_from(image)?, services));
    }
    let mut volumes = Vec::new();
    for pb::VolumeUsage { volume, bytes } in usage.volumes {
        let volume = volume.ok_or(skep_wire::WireError::Missing { field: "VolumeUsage.volume" })?;
        volumes.push(Volume::used(volume, bytes));
    }
    Ok(Json(Usage {
        layers_size: usage.images_bytes,
        images,
        containers: [],
        volumes,
        build_cache: [Cache::compiled(usage.cache_bytes)],
        builder_size: 0,
    }))
}

/// `POST /build/prune`: nothing is built here.
pub(crate) async fn prune_builds() -> impl IntoResponse {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Pruned {
        caches_deleted: Option<Vec<String>>,
        space_reclaimed: u64,
    }
    Json(Pruned { caches_deleted: None, space_reclaimed: 0 })
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage {
    layers_size: u64,
    images: Vec<Summary>,
    /// Tasks write into volumes and memory only.
    containers: [(); 0],
    volumes: Vec<Volume>,
    build_cache: [Cache; 1],
    builder_size: u64,
}

/// Compiled code, shown as Docker's build cache, since both may be deleted.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Cache {
    #[serde(rename = "ID")]
    id: &'static str,
    #[serde(rename = "Type")]
    kind: &'static str,
    description: &'static str,
    in_use: bool,
    shared: bool,
    size: u64,
    created_at: &'static str,
    usage_count: u64,
}

impl Cache {
    const fn compiled(size: u64) -> Self {
        Self {
            id: "compiled",
            kind: "regular",
            description: "compiled components",
            in_use: false,
            shared: false,
            size,
            created_at: "0001-01-01T00:00:00Z",
            usage_count: 0,
        }
    }
}
