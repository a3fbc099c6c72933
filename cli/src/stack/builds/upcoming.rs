//! Sends the daemon an app's interpreter, so that it compiles that while the app still builds.
//!
//! A failure is not reported: the image brings the interpreter again.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt;
use skep_api::Digest;
use skep_build::{BuildFiles, KnownInterpreter, digest_of};
use skep_wire::pb;

use super::load::loaded_image;
use crate::client::Client;
use crate::error::CliResult;
use crate::image;

/// A build with cached dependencies corrects its guess within this time.
const GUESS_DELAY: Duration = Duration::from_millis(200);
/// After an edit, the daemon usually has the code, and the build ends before this.
const REBUILD_DELAY: Duration = Duration::from_secs(2);

/// Sends the interpreters that the builds of `tags` announce, for as long as it is polled.
pub(super) async fn send_all(client: &Client, files: &BuildFiles, tags: &[&str]) -> Infallible {
    let (mut announced, mut digests) = (files.interpreters.subscribe(), BTreeMap::new());
    let mut sent = Vec::new();
    while announced.changed().await.is_ok() {
        let mut delay = REBUILD_DELAY;
        for tag in tags {
            if loaded_image(client, tag).await.is_none() {
                delay = GUESS_DELAY;
            }
        }
        tokio::time::sleep(delay).await;
        let all = announced.borrow_and_update().clone();
        for known in all {
            if sent.contains(&known) {
                continue;
            }
            sent.push(known.clone());
            let KnownInterpreter { path, is_guess } = known;
            if !digests.contains_key(&path) {
                digests.insert(path.clone(), digest(&path).await);
            }
            if let Some(component) = digests[&path] {
                let component = component.to_string();
                let _ = send(client, &path, pb::UpcomingInterpreter { component, is_guess }).await;
            }
        }
    }
    std::future::pending().await
}

async fn digest(path: &Path) -> Option<Digest> {
    let bytes = tokio::fs::read(path).await.ok()?;
    tokio::task::spawn_blocking(move || digest_of(&bytes)).await.ok()
}

/// The daemon responds at once if it does not need it.
async fn send(client: &Client, path: &Path, upcoming: pb::UpcomingInterpreter) -> CliResult<()> {
    let chunks = image::chunks(Box::new(tokio::fs::File::open(path).await?));
    let messages = chunks.map(|data| pb::LoadImageRequest { data, ..Default::default() });
    let first = pb::LoadImageRequest { upcoming: Some(upcoming), ..Default::default() };
    client.node().load_image(futures_util::stream::iter([first]).chain(messages)).await?;
    Ok(())
}
