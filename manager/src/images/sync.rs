//! What this manager lacks of the images that the store lists, it fetches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_api::{Digest, Id, Image};
use skep_images::ImageStore;
use skep_manager_core::View;
use tokio_util::sync::CancellationToken;

use super::{download, tenant_store};
use crate::raft::Group;

/// How long to wait before what could not be fetched is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// How long a user waits for an image that this manager lacks while a service is written, or a backup.
const NAMED_LIMIT: Duration = Duration::from_secs(20);

/// Names by image.
type Names = BTreeMap<Id<Image>, (String, Digest)>;

/// Holds what the store lists, until `stop`.
pub(crate) async fn follow(group: Arc<Group>, store: ImageStore, stop: CancellationToken) {
    let mut moved = group.reader().watch();
    let (mut known, mut lacking) = (Names::new(), false);
    loop {
        let view = moved.borrow_and_update().view.clone();
        let listed = names(&view);
        let mut complete = true;
        if listed != known {
            for (name, _) in known.iter().filter(|(id, _)| !listed.contains_key(id)).map(|(_, n)| n)
            {
                forget(&store, &view, name).await;
            }
            for (name, image) in
                listed.values().filter(|listed| !known.values().any(|k| k == *listed))
            {
                complete &= fetch(&group, &store, &view, name, *image).await;
                complete &= claim(&store, &view, name).await.is_ok();
            }
        }
        if complete {
            known = listed;
        } else if !lacking {
            // Told once: nobody may have them any more until they are loaded again.
            tracing::warn!("cannot fetch missing images from other managers; retrying");
        }
        lacking = !complete;
        tokio::select! {
            () = stop.cancelled() => return,
            _ = moved.changed() => {}
            () = tokio::time::sleep(RETRY_AFTER), if !complete => {}
        }
    }
}

fn names(view: &View) -> Names {
    view.images().map(|image| (image.id, (image.name.clone(), image.info.digest))).collect()
}

async fn forget(store: &ImageStore, view: &View, name: &str) {
    if let Err(error) = store.remove_name(name, view.images_needed(None)).await {
        tracing::debug!(name, %error, "cannot delete the name of a removed image");
    }
}

/// Charges a tenant's image to it on this manager too.
async fn claim(store: &ImageStore, view: &View, name: &str) -> skep_api::Result<()> {
    if let Some(image) = view.image_named(name)
        && let Some(tenant) = view.tenant_of_stack(&image.meta.stack)
    {
        tenant_store(view, store, tenant).await?.claim(image.info.digest).await?;
    }
    Ok(())
}

/// Fetches the image that a service names if the store lists it and this manager lacks it: most of the
/// others hold it, and its name has to be pinned here.
pub(crate) async fn fetch_listed(group: &Group, store: &ImageStore, name: &str) {
    let view = group.reader().view();
    let listed = view.image_named(name).or_else(|| view.image_named(&format!("{name}:latest")));
    if let Some(listed) = listed {
        let fetched = fetch(group, store, &view, &listed.name, listed.info.digest);
        // Late, it is as if it were not there: the service's tasks ask for it by its name.
        let _ = tokio::time::timeout(NAMED_LIMIT, fetched).await;
    }
}

/// The names of the images that the store lists: of each that is here, or can be had, all together, and of
/// those that no manager gives.
pub(crate) async fn listed(
    group: &Group,
    store: &ImageStore,
    view: &View,
) -> (Vec<Vec<String>>, Vec<String>) {
    let (mut here, mut missing) = (BTreeMap::<Digest, Vec<String>>::new(), Vec::new());
    for Image { name, info, .. } in view.images() {
        let fetched = fetch(group, store, view, name, info.digest);
        if tokio::time::timeout(NAMED_LIMIT, fetched).await.unwrap_or(false) {
            here.entry(info.digest).or_default().push(name.clone());
        } else {
            missing.push(name.clone());
        }
    }
    (here.into_values().collect(), missing)
}

/// Fetches an image from any manager; says whether it is here.
async fn fetch(group: &Group, store: &ImageStore, view: &View, name: &str, image: Digest) -> bool {
    if store.inspect(name).is_ok_and(|info| info.digest == image) && store.is_intact(name).await {
        return true;
    }
    let others = view.nodes().filter_map(|node| node.seat.as_ref());
    for seat in others.filter(|seat| seat.addr != group.member.addr()) {
        match download(group.member.links.to(&seat.addr), store, image, Some(name)).await {
            Ok(()) => return true,
            Err(error) => tracing::debug!(name, from = seat.addr, %error, "cannot fetch an image"),
        }
    }
    tracing::debug!(name, %image, "no manager provided this image");
    false
}
