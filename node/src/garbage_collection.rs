//! Clears away what nothing uses any more: images, compiled code, and the node's own memory.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use skep_api::{Digest, Result};
use skep_images::{Pruned, Tidy};

use crate::swarm::{State, Swarm};

/// An image that nothing used for so long is not needed soon, as a rule.
const UNUSED_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// How long after the start the node does only what it always does.
const STARTED_AFTER: Duration = Duration::from_secs(20);
/// How long after that it is looked for unused images the first time: the node has its tasks by then.
const FIRST_AFTER: Duration = Duration::from_secs(40);
/// How often from then on; for so long there may be more than there should be.
const EVERY: Duration = Duration::from_secs(1800);
/// How often freed memory is returned. Tasks that come and go fragment the heap.
const TRIM_EVERY: Duration = Duration::from_secs(60);

/// Clears up from time to time, for as long as it is polled.
pub(crate) async fn keep(swarm: &Swarm) -> Infallible {
    tokio::time::sleep(STARTED_AFTER).await;
    skep_runtime::give_back_memory();
    tokio::time::sleep(FIRST_AFTER).await;
    loop {
        match once(swarm).await {
            Ok(pruned) if pruned.deleted.is_empty() => {}
            Ok(pruned) => tracing::info!(
                images = pruned.deleted.len(),
                freed = %pruned.freed,
                "images that nothing used were removed"
            ),
            Err(error) => tracing::warn!(%error, "unused images could not be removed"),
        }
        for _ in 0..EVERY.as_secs() / TRIM_EVERY.as_secs() {
            skep_runtime::give_back_memory();
            tokio::time::sleep(TRIM_EVERY).await;
        }
    }
}

async fn once(swarm: &Swarm) -> Result<Pruned> {
    // What a node runs that has no part in its swarm at the moment is not known.
    match &*swarm.state().await {
        State::Member(member) if member.trouble().is_none() && !member.is_pending() => {}
        _ => return Ok(Pruned::default()),
    }
    let store = swarm.images().clone();
    let used = swarm.images_in_use().await;
    let used: BTreeSet<Digest> =
        used.iter().filter_map(|name| Some(store.inspect(name).ok()?.digest)).collect();
    let machine = swarm.machine();
    let rule = Tidy { unused_max: UNUSED_MAX, bytes_max: machine.config.image_cache_max };
    let (runtime, sizes) = (machine.runtime.clone(), machine.runtime.clone());
    let sizes = tokio::task::spawn_blocking(move || sizes.code_sizes()).await.unwrap_or_default();
    let is_used = move |image| used.contains(&image);
    let code_bytes = move |component| sizes.get(&component).copied().unwrap_or_default();
    let pruned = store.tidy(rule, is_used, code_bytes).await?;
    let components: BTreeSet<Digest> =
        store.list().iter().flat_map(|image| store.components(&image.digest)).collect();
    let retain = move || runtime.retain_code(|component| components.contains(component));
    if let Err(panic) = tokio::task::spawn_blocking(retain).await {
        tracing::error!(%panic, "compiled code that nothing needs is still there");
    }
    Ok(pruned)
}
