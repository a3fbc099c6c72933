//! `POST /api/upload?tag=TAG`: loads the body as an image.
//!
//! The body is streamed, so the node applies its size limit and the caller's quotas as it arrives.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Query, State};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::Error;
use skep_wire::pb;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::api::Api;
use crate::failure::{Failure, refused};

/// 75 MB arrive in this time at 1 Mbit/s.
const UPLOAD_MAX: Duration = Duration::from_secs(600);

#[derive(Deserialize)]
pub(crate) struct Target {
    tag: String,
}

pub(crate) async fn upload(
    State(api): State<Api>,
    Query(Target { tag }): Query<Target>,
    body: Body,
) -> Result<Json<Value>, Failure> {
    let (sender, mut receiver) = mpsc::channel(1);
    let first = stream::iter([pb::LoadImageRequest { tag, ..Default::default() }]);
    let messages = first.chain(stream::poll_fn(move |context| receiver.poll_recv(context)));
    let (mut node, mut chunks) = (api.node(), body.into_data_stream());
    let forward = async move {
        // After a refusal the rest is discarded, because browsers read no response while they send.
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| Error::invalid("the upload was interrupted"))?;
            let _ = sender
                .send(pb::LoadImageRequest { data: chunk.into(), ..Default::default() })
                .await;
        }
        Ok::<_, Error>(())
    };
    let load = async { Ok(node.load_image(messages).await) };
    let both = timeout(UPLOAD_MAX, futures_util::future::try_join(forward, load)).await;
    let ((), loaded) =
        both.map_err(|_| Error::invalid("the upload took more than 10 minutes"))??;
    let image = loaded.map_err(refused)?.into_inner().image.unwrap_or_default();
    Ok(Json(json!({ "kind": image.kind, "digest": image.digest })))
}
