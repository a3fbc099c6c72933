//! Loads the code that the daemon has verified.

use std::sync::{Arc, Weak};

use skep_api::Error;

use super::client::{Client, read_exact};
use crate::confined::protocol::PartSpec;
use crate::os::channel::Stream;
use crate::trigger::component::{Received, load_received};
use crate::{Component, Runtime};

pub(super) async fn content(control: &Stream, len: usize) -> Result<Vec<u8>, Error> {
    read_exact(control, len).await.ok_or_else(|| Error::internal("the start was cancelled"))
}

/// The component, if a task of this process uses it.
pub(super) fn cached(client: Client, part: &PartSpec) -> Option<Component> {
    let prepared = client.child.components.lock().get(&part.digest).and_then(Weak::upgrade);
    prepared.filter(|prepared| prepared.tier == part.tier).map(Component)
}

/// Reads the code from `control`, unless the process can map its file.
pub(super) async fn load(
    client: Client,
    runtime: &Runtime,
    part: &PartSpec,
    control: &Stream,
) -> Result<Component, Error> {
    let code = match client.child.has_code_files {
        true => Received::File(part.code_name.as_ref()),
        false => Received::Bytes(content(control, part.code_len).await?),
    };
    if let Some(component) = cached(client, part) {
        return Ok(component);
    }
    let component = load_received(runtime.engines(), &code, part.digest, part.tier)?;
    let mut loaded = client.child.components.lock();
    loaded.retain(|_, prepared| prepared.strong_count() > 0);
    loaded.insert(part.digest, Arc::downgrade(&component.0));
    Ok(component)
}
