//! A load completes when a majority of managers hold the image.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use skep_api::{Digest, Error, ErrorKind, Result};
use skep_images::ImageStore;
use skep_wire::pb::peers_client::PeersClient;
use skep_wire::{from_status, pb};

use super::download;
use crate::raft::Group;

/// Has the managers fetch an image from `from`, and returns once a majority hold it. The others
/// continue in the background.
pub(crate) async fn hold_by_most(
    group: &Arc<Group>,
    store: &ImageStore,
    image: Digest,
    name: &str,
    from: &str,
) -> Result<()> {
    let view = group.reader().view();
    let addrs: Vec<String> =
        view.nodes().filter_map(|node| Some(node.seat.as_ref()?.addr.clone())).collect();
    let most = addrs.len() / 2 + 1;
    // The source counts.
    let mut held = addrs.iter().filter(|target| *target == from).count();
    let others = addrs.iter().filter(|target| *target != from).cloned();
    let mut answers: FuturesUnordered<_> = others
        .map(|target| {
            let (group, store) = (group.clone(), store.clone());
            let (name, from) = (name.to_owned(), from.to_owned());
            // Spawned, so that slower managers still finish.
            tokio::spawn(async move { hold(&group, &store, &target, image, &name, &from).await })
        })
        .collect();
    let mut last = None;
    while held < most {
        match answers.next().await {
            Some(Ok(Ok(()))) => held += 1,
            Some(Ok(Err(error))) => last = Some(error),
            Some(Err(_)) => {}
            None => {
                let text = format!(
                    "{held} of {} managers hold the image, but a majority is required",
                    addrs.len()
                );
                let why = last.map(|error| format!(": {error}")).unwrap_or_default();
                return Err(Error::new(ErrorKind::Unavailable, format!("{text}{why}")).hint(
                    "check with `skep node ls` that the managers are reachable, then load it again",
                ));
            }
        }
    }
    Ok(())
}

async fn hold(
    group: &Group,
    store: &ImageStore,
    target: &str,
    image: Digest,
    name: &str,
    from: &str,
) -> Result<()> {
    if target == group.member.addr() {
        return download(group.member.links.to(from), store, image, Some(name)).await;
    }
    let request =
        pb::HoldRequest { image: image.0.to_vec(), name: name.to_owned(), from: from.to_owned() };
    let mut peer = PeersClient::new(group.member.links.to(target));
    // The peer gives up on a transfer that stalls, and keep-alives detect a peer that is gone.
    peer.hold_image(request).await.map(drop).map_err(|status| from_status(&status))
}
