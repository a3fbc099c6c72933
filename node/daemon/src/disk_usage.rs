//! A node's disk usage, pruning, and image archives.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use skep_api::{Caller, Digest, Error, Result};
use skep_images::{ImageStore, Prune};
use skep_wire::{pb, to_status};
use skep_worker::Volumes;
use tokio_util::io::StreamReader;
use tonic::Status;

use crate::swarm::Swarm;

/// The reasons for which a prune has kept volumes travel in a header.
const SPARED_SHOWN_MAX: usize = 10;

/// Removes images that no service runs or would roll back to, and that are not shared with tenants.
pub(crate) async fn prune_images(
    swarm: &Swarm,
    by: Caller,
    request: pb::PruneImagesRequest,
) -> Result<pb::PruneImagesResponse> {
    swarm.check_services_known().await?;
    swarm.check_images_known("NAME").await?;
    let which = if request.all { Prune::All } else { Prune::Unnamed };
    let kept = swarm.images_to_keep().await;
    let pruned = swarm.images().prune(which, move |digest| kept.contains(&digest)).await?;
    // Only `--all` may remove names, and a listed image can lack its name on this manager.
    if request.all
        && let Err(error) = unlist_images(swarm, by, &pruned.deleted).await
    {
        // The space is free even without a leader.
        tracing::warn!(%error, "cannot remove pruned images from the swarm's list");
    }
    Ok(pb::PruneImagesResponse {
        untagged: pruned.untagged,
        deleted: pruned.deleted.iter().map(ToString::to_string).collect(),
        freed_bytes: pruned.freed.0,
    })
}

/// On a manager, removes the names of `deleted` from the swarm's list, as `skep image rm` does.
async fn unlist_images(swarm: &Swarm, by: Caller, deleted: &[Digest]) -> Result<()> {
    let listed = swarm.manager().await.map(|manager| manager.listed_images()).unwrap_or_default();
    for (name, digest) in listed {
        if deleted.contains(&digest) {
            swarm.unlist_image(&name, by).await?;
        }
    }
    Ok(())
}

/// Removes volumes that have no dependent. Also returns why it has kept volumes that no task uses.
/// `removed` has their names even after an error.
pub(crate) async fn prune_volumes(
    swarm: &Swarm,
    request: pb::PruneVolumesRequest,
    removed: &mut Vec<String>,
) -> Result<pb::PruneVolumesResponse> {
    let volumes = swarm.volume_store().await?;
    let (mut pruned, mut spared) = (pb::PruneVolumesResponse::default(), Vec::new());
    for mut volume in volumes.list() {
        if volume.anonymous_of.is_some() {
            volume.labels.entry(Volumes::ANONYMOUS_LABEL.to_owned()).or_default();
        }
        let labelled = skep_api::has_labels(&volume.labels, &request.labels);
        let wanted = request.all || volume.labels.contains_key(Volumes::ANONYMOUS_LABEL);
        if !wanted || !labelled || !volume.used_by.is_empty() {
            continue;
        }
        let bytes = size_of(volume.mountpoint.clone()).await;
        match swarm.prune_volume(&volume.name).await {
            Ok(()) => {
                removed.push(volume.name);
                pruned.freed_bytes += bytes;
            }
            // Each further volume would wait for the managers in vain.
            Err(error) if error.kind == skep_api::ErrorKind::Unavailable => return Err(error),
            // A task has started using it, or a service needs it.
            Err(error) => {
                tracing::debug!(volume = volume.name, %error, "cannot prune a volume");
                spared.push(format!("Kept: {}", error.message));
            }
        }
    }
    let rest = spared.split_off(spared.len().min(SPARED_SHOWN_MAX)).len();
    spared.extend((rest > 0).then(|| format!("Kept {rest} more; see `skep volume inspect`")));
    Ok(pb::PruneVolumesResponse { warnings: spared, removed: removed.clone(), ..pruned })
}

/// Creates a volume; an unnamed one gets 64 random digits and is anonymous, as in Docker.
pub(crate) async fn create_volume(
    swarm: &Swarm,
    request: pb::CreateVolumeRequest,
) -> Result<pb::Volume> {
    let pb::CreateVolumeRequest { mut name, mut labels } = request;
    skep_api::BackupPlan::check_label(&labels)?;
    if name.is_empty() {
        let mut random = [0; 32];
        getrandom::fill(&mut random)
            .map_err(|error| Error::internal(format!("cannot generate random numbers: {error}")))?;
        name = Digest(random).hex();
        labels.insert(Volumes::ANONYMOUS_LABEL.to_owned(), String::new());
    }
    let volumes = swarm.volume_store().await?;
    if volumes.inspect(&name).is_err() {
        Box::pin(swarm.check_volume_creation(&name)).await?;
    }
    let made = tokio::task::spawn_blocking(move || volumes.create(&name, labels)).await;
    let made = made.map_err(|error| Error::internal(format!("creating a volume: {error}")))??;
    Ok(made.into())
}

/// Disk usage by kind.
pub(crate) async fn disk_usage(swarm: &Swarm, cache: PathBuf) -> Result<pb::DiskUsageResponse> {
    let (store, used) = (swarm.images(), swarm.images_in_use().await);
    let used: Vec<Digest> =
        used.iter().filter_map(|name| Some(store.inspect(name).ok()?.digest)).collect();
    let images = store.list().into_iter().map(|image| {
        let services = used.iter().filter(|digest| **digest == image.digest).count() as u64;
        pb::ImageUsage { image: Some((&image).into()), services }
    });
    let images = images.collect();
    let mut volumes = Vec::new();
    for volume in swarm.volumes().await? {
        let bytes = size_of(volume.mountpoint.clone().into()).await;
        volumes.push(pb::VolumeUsage { volume: Some(volume), bytes });
    }
    Ok(pb::DiskUsageResponse {
        images,
        volumes,
        cache_bytes: size_of(cache).await,
        images_bytes: store.size().await?.0,
        needed: Vec::new(),
    })
}

/// The size of all files in a directory tree. Skips inaccessible entries and follows no links.
async fn size_of(dir: PathBuf) -> u64 {
    fn walk(dir: &Path) -> u64 {
        let Ok(entries) = std::fs::read_dir(dir) else { return 0 };
        let sizes = entries.flatten().map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => walk(&entry.path()),
            Ok(metadata) if metadata.is_file() => metadata.len(),
            _ => 0,
        });
        sizes.sum()
    }
    tokio::task::spawn_blocking(move || walk(&dir)).await.unwrap_or(0)
}

/// The chunks of an archive.
pub(crate) type Archive = BoxStream<'static, std::result::Result<pb::Chunk, Status>>;

/// Images as an archive, written while it is read.
pub(crate) fn save_images(store: &ImageStore, names: Vec<String>) -> Result<Archive> {
    if names.is_empty() {
        return Err(Error::invalid("no image specified").hint("use `skep image save IMAGE`"));
    }
    let pieces = store.save(names)?.map(|piece| match piece {
        Ok(data) => Ok(pb::Chunk { data: data.into() }),
        Err(error) => Err(to_status(&error.into())),
    });
    Ok(pieces.boxed())
}

/// Loads the images of a streamed archive.
pub(crate) async fn load_images(
    swarm: &Arc<Swarm>,
    by: Caller,
    chunks: impl Stream<Item = std::result::Result<pb::Chunk, Status>> + Send + Unpin,
) -> Result<pb::LoadImagesResponse> {
    let data = chunks.map(|chunk| match chunk {
        Ok(chunk) => Ok(bytes::Bytes::from(chunk.data)),
        Err(status) => Err(io::Error::other(status)),
    });
    let images = swarm.images().load_archive(StreamReader::new(data)).await?;
    for image in &images {
        for name in &image.tags {
            swarm.publish_image(name, image, by).await?;
        }
        #[cfg(feature = "compiler")]
        crate::images::precompile::start(swarm.machine(), image.digest);
    }
    Ok(pb::LoadImagesResponse { images: images.iter().map(Into::into).collect() })
}
