//! `/containers/{id}/archive`, for `docker cp`: tar streams to and from a running task's mounts.

use std::pin::pin;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::{Either, select};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use serde::Serialize;
use skep_api::{TaskState, Time};
use skep_wire::pb;
use tokio::sync::mpsc;

use super::find;
use crate::api::Api;
use crate::failure::Failure;
use crate::filters::Params;
use crate::json::moment;
use crate::stream::line;

/// The type bits of Go's `fs.FileMode`.
const MODE_DIRECTORY: u32 = 1 << 31;
const MODE_SYMLINK: u32 = 1 << 27;
const CHUNK_BYTES: usize = 256 << 10;
/// How long a refused upload is still read. Go's client would otherwise report a broken pipe
/// instead of the response.
const LINGER_MAX: Duration = Duration::from_secs(5);

/// `HEAD /containers/{id}/archive`
pub(crate) async fn head(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    Ok(Target::find(&api, &name, path(&params)?).await?.header())
}

/// `GET /containers/{id}/archive`
pub(crate) async fn get(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let target = Target::find(&api, &name, path(&params)?).await?;
    let stat = target.header();
    let request = pb::ExportArchiveRequest {
        location: Some(target.location),
        name: Some(target.name),
        takes_any_copy: false,
    };
    let mut chunks = api.node().export(request).await?.into_inner();
    let first = chunks.message().await?;
    // A later error aborts the response: Go accepts an archive that ends between two entries.
    let data = stream::iter(first.map(Ok)).chain(chunks).map_ok(move |chunk| {
        for warning in chunk.warnings {
            tracing::info!(container = name, "docker cp {warning}");
        }
        chunk.data
    });
    let data = data.inspect_err(|status| tracing::warn!(%status, "docker cp failed"));
    Ok((stat, [(header::CONTENT_TYPE, "application/x-tar")], Body::from_stream(data)))
}

/// `PUT /containers/{id}/archive`
pub(crate) async fn put(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
    mut body: Body,
) -> Result<(), Failure> {
    let result = extract(&api, &name, &params, &mut body).await;
    if result.is_err() {
        let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
        tokio::spawn(tokio::time::timeout(LINGER_MAX, discard));
    }
    result
}

async fn extract(api: &Api, name: &str, params: &Params, body: &mut Body) -> Result<(), Failure> {
    // The slash requires a directory, and follows a link to one.
    let directory = format!("{}/", path(params)?.trim_end_matches('/'));
    let location = Some(Target::find(api, name, &directory).await?.location);
    let first = pb::ArchiveImportChunk { location, ..Default::default() };
    let (sender, mut receiver) = mpsc::channel(1);
    let chunks = stream::iter([first]).chain(stream::poll_fn(move |cx| receiver.poll_recv(cx)));
    let mut archives = api.node();
    let (import, upload) = (pin!(archives.import(chunks)), pin!(forward(body, sender)));
    match select(import, upload).await {
        Either::Left((result, _)) => result?,
        Either::Right((_, import)) => import.await?,
    };
    Ok(())
}

/// Sends `body`. An interrupted one gets no last chunk, so the node discards it.
async fn forward(body: &mut Body, sender: mpsc::Sender<pb::ArchiveImportChunk>) -> Option<()> {
    let chunk = |data, last| pb::ArchiveImportChunk { location: None, data, last };
    while let Some(frame) = body.frame().await {
        let data = frame.ok()?.into_data().unwrap_or_default();
        for piece in data.chunks(CHUNK_BYTES) {
            sender.send(chunk(piece.to_vec(), false)).await.ok()?;
        }
    }
    sender.send(chunk(Vec::new(), true)).await.ok()
}

fn path(params: &Params) -> Result<&str, Failure> {
    let path = params.get("path").map(String::as_str).filter(|path| !path.is_empty());
    path.ok_or_else(|| Failure::invalid("bad parameter: path cannot be empty"))
}

/// An existing path in a task.
struct Target {
    location: pb::ArchiveLocation,
    /// The name by which the client looks for it in an archive.
    name: String,
    stat: pb::PathStat,
}

impl Target {
    async fn find(api: &Api, container: &str, path: &str) -> Result<Self, Failure> {
        let (task, _) = find(api, container).await?;
        let conflict = |why: &str| {
            Err(Failure::new(StatusCode::CONFLICT, format!("container {container} {why}")))
        };
        if !matches!(task.status.state, TaskState::Starting | TaskState::Running) {
            return conflict("is not running: use `skep volume export` or `skep volume import`");
        }
        if task.node.map(|node| node.to_string()) != api.info().await?.node_id {
            return conflict("runs on another node: connect to the one that `service ps` names");
        }
        let at = |path: &str| pb::ArchiveLocation {
            task: task.id.to_string(),
            path: path.to_owned(),
            ..Default::default()
        };
        let stat = match api.node().stat_path(at(path)).await.map_err(Failure::from) {
            Err(failure) if failure.is_not_found() => {
                let message = format!("Could not find the file {path} in container {container}");
                return Err(Failure::new(StatusCode::NOT_FOUND, message));
            }
            other => other?.into_inner(),
        };
        let last = |path: &str| path.rsplit('/').find(|name| !name.is_empty()).map(str::to_owned);
        let name = last(path).filter(|name| name != "..").or_else(|| last(&stat.path));
        Ok(Self { location: at(&stat.path), name: name.unwrap_or_else(|| "/".to_owned()), stat })
    }

    fn header(&self) -> [(&'static str, String); 1] {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Stat<'a> {
            name: &'a str,
            size: u64,
            mode: u32,
            mtime: String,
            link_target: &'a str,
        }
        let Self { name, stat, .. } = self;
        let kind = match stat.link_target {
            Some(_) => MODE_SYMLINK,
            None if stat.is_directory => MODE_DIRECTORY,
            None => 0,
        };
        let json = line(&Stat {
            name,
            size: stat.size,
            mode: kind | stat.mode,
            mtime: moment(Time::from_nanos(stat.modified_ns)),
            link_target: stat.link_target(),
        });
        [("x-docker-container-path-stat", STANDARD.encode(json))]
    }
}
