//! Fetches the images that the store lists and this manager lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skep_api::{CollectMap, Digest, Id, Image, Reference};
use skep_images::ImageStore;
use skep_manager_core::{View, backup, pinned_digest};
use tokio_util::sync::CancellationToken;

use super::{download, tenant_store};
use crate::raft::Group;

/// The delay before a failed fetch is retried.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// How long a service write or a backup waits for an image that this manager lacks.
const NAMED_LIMIT: Duration = Duration::from_secs(20);

/// Names by image.
type Names = BTreeMap<Id<Image>, (String, Digest)>;

/// Syncs the listed images until `stop`.
pub(crate) async fn follow(group: Arc<Group>, store: ImageStore, stop: CancellationToken) {
    let mut moved = group.reader().watch();
    let (mut known, mut lacking) = (Names::new(), false);
    loop {
        let view = moved.borrow_and_update().view.clone();
        let listed = names(&view);
        note_pushed(&store, &view);
        let mut complete = true;
        if listed != known {
            forget(&store, &view, removed(&known, &listed)).await;
            for (name, image) in added(&known, &listed) {
                complete &= fetch(&group, &store, &view, name, *image).await;
                complete &= claim(&store, &view, name).await.is_ok();
            }
            fetch_saves(&group, &store, &view).await;
        }
        if complete {
            known = listed;
        } else if !lacking {
            // Logged once: they may be missing everywhere until they are loaded again.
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

fn note_pushed(store: &ImageStore, view: &View) {
    store.set_pushed(view.pushed_images().map(|image| image.name.clone()).collect());
}

fn names(view: &View) -> Names {
    view.images().map(|image| (image.id, (image.name.clone(), image.info.digest))).collect_map()
}

fn removed<'a>(known: &'a Names, listed: &Names) -> Vec<&'a str> {
    let removed = known.iter().filter(|(id, _)| !listed.contains_key(id));
    removed.map(|(_, (name, _))| name.as_str()).collect()
}

/// The names that are new, or have another digest.
fn added<'a>(known: &Names, listed: &'a Names) -> Vec<&'a (String, Digest)> {
    let known = BTreeSet::from_iter(known.values());
    listed.values().filter(|it| !known.contains(*it)).collect()
}

/// Fetches the earlier saves of the editor, which have no name. Each later save tries again.
async fn fetch_saves(group: &Group, store: &ImageStore, view: &View) {
    let lacking = Vec::from_iter(view.saved_images().filter(|(image, _)| !store.holds(image)));
    for (image, stack) in lacking {
        if fetch_unnamed(group, store, image).await
            && let Some(tenant) = view.tenant_of_stack(stack)
            && let Err(error) = store.for_tenant(&tenant.storage()).claim(image).await
        {
            tracing::debug!(%image, %error, "cannot charge a save to its tenant");
        }
    }
}

async fn forget(store: &ImageStore, view: &View, mut names: Vec<&str>) {
    // The manager that a removal or a prune ran on has deleted them already.
    names.retain(|name| store.inspect(name).is_ok());
    if names.is_empty() {
        return;
    }
    let needed = view.images_needed(None);
    for name in names {
        if let Err(error) = store.remove_name(name, needed.clone()).await {
            tracing::debug!(name, %error, "cannot delete the name of a removed image");
        }
    }
}

/// Charges an image to its owner on this manager too.
async fn claim(store: &ImageStore, view: &View, name: &str) -> skep_api::Result<()> {
    if let Some(image) = view.image_named(name)
        && !image.meta.stack.is_empty()
    {
        let owner = view.image_owner(&image.meta.stack);
        tenant_store(view, store, &owner).await?.claim(image.info.digest).await?;
    }
    Ok(())
}

/// Fetches a service's image if the store lists it and this manager lacks it: most other managers
/// have it, and its name must be pinned here.
pub(crate) async fn fetch_listed(group: &Group, store: &ImageStore, name: &str) {
    let (view, name) = (group.reader().view(), name.split_once('@').map_or(name, |it| it.0));
    // `follow` may not have seen a push or a load that has just been acknowledged.
    note_pushed(store, &view);
    let listed = view.image_named(name).or_else(|| view.image_named(&format!("{name}:latest")));
    if let Some(listed) = listed {
        let fetched = fetch(group, store, &view, &listed.name, listed.info.digest);
        // On timeout the image counts as absent: the service's tasks request it by name.
        let _ = tokio::time::timeout(NAMED_LIMIT, fetched).await;
    }
}

/// The images that a backup must hold.
pub(crate) struct Needed {
    /// Those that this manager has, each with the ID of the tenant that alone needs it.
    pub(crate) held: BTreeMap<Digest, Option<String>>,
    /// The names of those that no manager has, and that no registry is known to have.
    pub(crate) missing: Vec<String>,
}

/// Fetches the images that are loaded or that services need, as far as other managers have them.
/// A service keeps its image when the name is loaded again, so some have no name.
pub(crate) async fn needed(group: &Group, store: &ImageStore, view: &View) -> Needed {
    let mut held = backup::images(view);
    let lacking = Vec::from_iter(held.keys().copied().filter(|image| !store.holds(image)));
    let fetch_all = async {
        for image in lacking {
            fetch_unnamed(group, store, image).await;
        }
    };
    // Images not fetched in time are reported as missing.
    let _ = tokio::time::timeout(NAMED_LIMIT, fetch_all).await;
    held.retain(|image, _| store.holds(image));
    let listed = view.images().filter(|image| !held.contains_key(&image.info.digest));
    let mut missing = BTreeSet::from_iter(listed.map(|image| image.name.clone()));
    let saves = view.saved_images().filter(|(image, _)| !held.contains_key(image));
    missing.extend(saves.map(|(image, stack)| format!("{stack}@{image}")));
    for service in view.services() {
        let previous = service.previous.as_ref().map(|spec| spec.task.component.image.as_str());
        for image in view.live_images_of(service).into_iter().chain(previous) {
            if pinned_digest(image).is_some_and(|digest| !held.contains_key(&digest))
                && Reference::parse(image).is_some_and(|parsed| parsed.host.is_none())
            {
                missing.insert(image.to_owned());
            }
        }
    }
    Needed { held, missing: missing.into_iter().collect() }
}

/// The names under which to save each image of a backup, and the names of the missing images. An
/// image without a name is saved by its digest.
pub(crate) async fn listed(
    group: &Group,
    store: &ImageStore,
    view: &View,
) -> (Vec<Vec<String>>, Vec<String>) {
    let (mut here, mut missing) = (BTreeMap::<Digest, Vec<String>>::new(), BTreeSet::new());
    for Image { name, info, .. } in view.images() {
        let fetched = fetch(group, store, view, name, info.digest);
        if tokio::time::timeout(NAMED_LIMIT, fetched).await.unwrap_or(false) {
            here.entry(info.digest).or_default().push(name.clone());
        } else {
            missing.insert(name.clone());
        }
    }
    let needed = needed(group, store, view).await;
    missing.extend(needed.missing);
    for digest in needed.held.into_keys() {
        let name = digest.to_string();
        if here.contains_key(&digest) {
            continue;
        }
        if store.is_intact(&name).await {
            here.insert(digest, vec![name]);
        } else {
            missing.insert(name);
        }
    }
    (here.into_values().collect(), missing.into_iter().collect())
}

/// Fetches an image from another manager by its digest. Returns whether one had it.
pub(crate) async fn fetch_unnamed(group: &Group, store: &ImageStore, image: Digest) -> bool {
    let (view, reachable) = (group.reader().view(), group.reachable());
    let mut members = Vec::from_iter(view.nodes().filter_map(|node| node.seat.as_ref()));
    // Only the leader knows which managers respond.
    members.retain(|seat| reachable.is_empty() || reachable.contains(&seat.raft_id));
    members.retain(|seat| seat.addr != group.member.addr());
    for seat in members {
        let fetched = download(group.member.links.to(&seat.addr), store, image, None).await;
        if fetched.is_ok() {
            return true;
        }
    }
    false
}

/// Fetches an image from any manager. Returns whether it is local.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_another_digest_is_fetched_and_not_removed() {
        let names = |all: [(u128, &str, u8); 3]| -> Names {
            let entry = |(id, name, digest): (u128, &str, u8)| {
                (Id::from_u128(id), (name.to_owned(), Digest([digest; 32])))
            };
            all.into_iter().map(entry).collect_map()
        };
        let known = names([(1, "same:1", 1), (2, "changed:1", 2), (3, "gone:1", 3)]);
        let listed = names([(1, "same:1", 1), (2, "changed:1", 4), (4, "new:1", 5)]);
        assert_eq!(removed(&known, &listed), ["gone:1"]);
        let added = Vec::from_iter(added(&known, &listed).into_iter().map(|it| it.0.as_str()));
        assert_eq!(added, ["changed:1", "new:1"]);
    }
}
