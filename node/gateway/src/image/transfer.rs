//! Pulling, pushing, loading, saving and tagging images.

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, Query, Request};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::stream::{self, Stream};
use http_body_util::BodyExt;
use serde::Serialize;
use skep_wire::pb;
use tonic::Streaming;

use super::repository;
use crate::api::Api;
use crate::body::registry_auth;
use crate::failure::Failure;
use crate::filters::{Filters, Params, boolean, flag, refuse};
use crate::json::Json;
use crate::stream::{body, line};
use crate::unsupported;

/// How much of an archive goes into one message.
const CHUNK_BYTES: usize = 256 << 10;

/// `POST /images/create`: a pull, with its progress.
pub(crate) async fn pull(
    Extension(api): Extension<Api>,
    params: Params,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let value = |key: &str| params.get(key).map_or("", String::as_str);
    let name = value("fromImage");
    if name.is_empty() {
        return Err(Failure::new(
            StatusCode::NOT_IMPLEMENTED,
            "importing a file system is not supported: load a component with `skep image load`",
        ));
    }
    let image = match value("tag") {
        "" => name.to_owned(),
        digest if digest.contains(':') => format!("{name}@{digest}"),
        tag => format!("{name}:{tag}"),
    };
    let request =
        pb::PullImageRequest { image: image.clone(), registry_auth: registry_auth(&headers)? };
    let mut progress = api.node().pull_image(request).await?.into_inner();
    // An immediate failure is an error status, not an error in the stream.
    let first = progress.message().await?;
    Ok(body("application/json", progress_lines(progress, first, Transfer::Pull { image })))
}

/// `POST /images/{name}/push` and `POST /images/{name}/tag`
pub(crate) async fn post(
    Extension(api): Extension<Api>,
    Path(path): Path<String>,
    params: Params,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    if let Some(name) = path.strip_suffix("/push") {
        return push(&api, name, &params, &headers).await;
    }
    if let Some(name) = path.strip_suffix("/tag") {
        return Ok(tag(&api, name, &params).await?.into_response());
    }
    Err(unsupported::refuse("POST", &format!("/images/{path}")))
}

async fn push(
    api: &Api,
    name: &str,
    params: &Params,
    headers: &HeaderMap,
) -> Result<Response, Failure> {
    let image = match params.get("tag").map_or("", String::as_str) {
        "" => name.to_owned(),
        tag => format!("{name}:{tag}"),
    };
    let registry_auth = registry_auth(headers)?;
    let request = pb::PushImageRequest { image: image.clone(), registry_auth };
    let mut progress = api.node().push_image(request).await?.into_inner();
    let first = progress.message().await?;
    Ok(body("application/json", progress_lines(progress, first, Transfer::Push { image })))
}

async fn tag(api: &Api, source: &str, params: &Params) -> Result<StatusCode, Failure> {
    let value = |key: &str| params.get(key).map_or("", String::as_str);
    let target = match (value("repo"), value("tag")) {
        ("", _) => return Err(Failure::invalid("invalid reference format: `repo` is empty")),
        (repo, "") => repo.to_owned(),
        (repo, tag) => format!("{repo}:{tag}"),
    };
    let request = pb::TagImageRequest { source: source.to_owned(), target };
    api.node().tag_image(request).await?;
    Ok(StatusCode::CREATED)
}

/// `DELETE /images/{name}`
pub(crate) async fn remove(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let request = pb::ImageByName { name, force: flag(&params, "force") };
    let removed = api.node().remove_image(request).await?.into_inner();
    Ok(Json(gone(removed.untagged, removed.deleted)))
}

/// `POST /images/prune`
pub(crate) async fn prune(
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let mut filters = Filters::read(&params, &["dangling", "label", "label!", "until"])?;
    ["label!", "until"].into_iter().try_for_each(|key| refuse(&mut filters, key))?;
    let all = boolean(&mut filters, "dangling")? == Some(false);
    // No image has a label.
    if !filters.take("label").is_empty() {
        return Ok(Json(Pruned { images_deleted: None, space_reclaimed: 0 }));
    }
    let pruned = api.node().prune_images(pb::PruneImagesRequest { all }).await?.into_inner();
    let images_deleted = Some(gone(pruned.untagged, pruned.deleted));
    let images_deleted = images_deleted.filter(|all| !all.is_empty());
    Ok(Json(Pruned { images_deleted, space_reclaimed: pruned.freed_bytes }))
}

/// `POST /images/load`: an archive of images, as `GET /images/get` and `docker save` write it.
pub(crate) async fn load(
    Extension(api): Extension<Api>,
    request: Request,
) -> Result<Response, Failure> {
    let chunks = stream::unfold(request.into_body(), |mut body: Body| async move {
        loop {
            // A disconnect leaves a truncated archive, which is rejected.
            let frame = body.frame().await?.ok()?;
            if let Ok(data) = frame.into_data() {
                return Some((data, body));
            }
        }
    });
    let chunks = chunks.flat_map(|data| {
        let pieces: Vec<_> = data.chunks(CHUNK_BYTES).map(<[u8]>::to_vec).collect();
        stream::iter(pieces.into_iter().map(|data| pb::Chunk { data }))
    });
    let loaded = api.node().load_images(chunks).await?.into_inner();
    let lines = loaded.images.into_iter().flat_map(|image| {
        let names = if image.tags.is_empty() { vec![image.digest] } else { image.tags };
        names.into_iter().map(|name| line(&Text { stream: format!("Loaded image: {name}\n") }))
    });
    Ok(body("application/json", stream::iter(lines.collect::<Vec<_>>())))
}

/// `GET /images/get?names=`
pub(crate) async fn save(
    Extension(api): Extension<Api>,
    Query(query): Query<Vec<(String, String)>>,
) -> Result<Response, Failure> {
    let names = query.into_iter().filter(|(key, _)| key == "names").map(|(_, name)| name);
    archive(&api, names.collect()).await
}

/// Images as a tar archive.
pub(crate) async fn archive(api: &Api, names: Vec<String>) -> Result<Response, Failure> {
    if names.is_empty() {
        return Err(Failure::invalid("no image specified: set `names`"));
    }
    let mut chunks = api.node().save_images(pb::SaveImagesRequest { names }).await?.into_inner();
    let first = chunks.message().await?;
    let rest = stream::unfold(chunks, |mut chunks| async move {
        // A reader detects a truncated archive by its missing end marker.
        let chunk = chunks.message().await.ok()??;
        Some((chunk.data, chunks))
    });
    let pieces = stream::iter(first.map(|chunk| chunk.data)).chain(rest);
    Ok(body("application/x-tar", pieces))
}

/// `GET /distribution/{name}/json`: resolves a name in its registry, or on this node. Platforms are
/// left empty, so that clients request none: components run anywhere.
pub(crate) async fn distribution(
    Extension(api): Extension<Api>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Failure> {
    let Some(name) = path.strip_suffix("/json") else {
        return Err(unsupported::refuse("GET", &format!("/distribution/{path}")));
    };
    if must_stay_a_tag(name, &headers) {
        let message = format!("image {} names no registry", skep_api::excerpt(name));
        return Err(skep_api::Error::not_found(message).into());
    }
    let registry_auth = registry_auth(&headers)?;
    let request = pb::PullImageRequest { image: name.to_owned(), registry_auth };
    let found = api.node().resolve_image(request).await?.into_inner();
    let (media_type, digest, size) = (found.media_type, found.digest, found.size);
    Ok(Json(Distribution { descriptor: Descriptor { media_type, digest, size }, platforms: [] }))
}

/// Docker resolves no image that was only loaded. If Skep did so for Docker's Go library, OpenTofu's
/// provider would write the digest into its spec, and then report it as drift.
fn must_stay_a_tag(image: &str, headers: &HeaderMap) -> bool {
    crate::body::is_go_library(headers)
        && skep_api::Reference::parse(image).is_some_and(|it| it.host.is_none())
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Distribution {
    descriptor: Descriptor,
    platforms: [(); 0],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: String,
    digest: String,
    size: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Pruned {
    images_deleted: Option<Vec<Gone>>,
    space_reclaimed: u64,
}

/// A removed name or image.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
enum Gone {
    Untagged(String),
    Deleted(String),
}

fn gone(untagged: Vec<String>, deleted: Vec<String>) -> Vec<Gone> {
    let deleted = deleted.into_iter().map(Gone::Deleted);
    untagged.into_iter().map(Gone::Untagged).chain(deleted).collect()
}

#[derive(Serialize)]
struct Text {
    stream: String,
}

/// A transfer's direction.
#[derive(Debug, Clone)]
enum Transfer {
    Pull { image: String },
    Push { image: String },
}

/// A line of progress.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress_detail: Option<Detail>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_detail: Option<ErrorDetail>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Debug, Serialize)]
struct Detail {
    current: u64,
    total: u64,
}

#[derive(Debug, Serialize)]
struct ErrorDetail {
    message: String,
}

/// A transfer's progress lines and its result.
fn progress_lines(
    progress: Streaming<pb::ImageProgress>,
    first: Option<pb::ImageProgress>,
    transfer: Transfer,
) -> impl Stream<Item = Vec<u8>> + Send {
    let opening = line(&transfer.opening());
    let first = first.map(|first| transfer.lines(first));
    let rest = stream::unfold(Some(progress), move |progress| {
        let transfer = transfer.clone();
        async move {
            let mut progress = progress?;
            match progress.message().await {
                Ok(Some(step)) => Some((transfer.lines(step), Some(progress))),
                Ok(None) => None,
                Err(status) => Some((failed(status.message()), None)),
            }
        }
    });
    stream::iter([opening]).chain(stream::iter(first)).chain(rest)
}

fn failed(message: &str) -> Vec<u8> {
    let message = message.to_owned();
    let error_detail = Some(ErrorDetail { message: message.clone() });
    line(&Line { error_detail, error: Some(message), ..Line::default() })
}

impl Transfer {
    fn opening(&self) -> Line {
        let (status, id) = match self {
            Self::Pull { image } => {
                let repository = repository(image);
                let tag = image.strip_prefix(repository).unwrap_or_default();
                let tag = tag.trim_start_matches([':', '@']).to_owned();
                (format!("Pulling from {repository}"), Some(tag).filter(|tag| !tag.is_empty()))
            }
            Self::Push { image } => {
                (format!("The push refers to repository [{}]", repository(image)), None)
            }
        };
        Line { status: Some(status), id, ..Line::default() }
    }

    /// The lines of one step; the last one has the image.
    fn lines(&self, step: pb::ImageProgress) -> Vec<u8> {
        let text = |status: String| line(&Line { status: Some(status), ..Line::default() });
        if let Some(image) = step.image {
            return match self {
                Self::Pull { image: name } => [
                    text(format!("Digest: {}", image.digest)),
                    text(format!("Status: Image is up to date for {name}")),
                ]
                .concat(),
                Self::Push { image: name } => {
                    let tag = skep_api::Reference::split_tag(name).1.unwrap_or_default();
                    let (digest, size) = (image.digest, image.size);
                    text(format!("{tag}: digest: {digest} size: {size}"))
                }
            };
        }
        let (id, status) = match step.status.split_once(": ") {
            Some((id, rest)) => (Some(id.to_owned()), rest.to_owned()),
            None => (None, step.status),
        };
        let status = status.rsplit_once(" (").map_or(status.clone(), |(word, _)| word.to_owned());
        let progress_detail = Some(Detail { current: step.done, total: step.total });
        line(&Line { status: Some(status), progress_detail, id, ..Line::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: Vec<u8>) -> String {
        String::from_utf8(bytes).expect("text")
    }

    #[test]
    fn the_go_library_resolves_only_images_in_registries() {
        for (client, image, expected) in [
            ("Go-http-client/1.1", "web:1", true),
            ("moby-client/v0.4.0 linux/amd64", "web:1", true),
            ("Go-http-client/1.1", "registry.test/web:1", false),
            ("Docker-Client/28", "web:1", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("user-agent", client.parse().expect("a header"));
            assert_eq!(must_stay_a_tag(image, &headers), expected, "{client} {image}");
        }
    }

    #[test]
    fn a_pull_is_reported_as_docker_reports_it() {
        let pull = Transfer::Pull { image: "127.0.0.1:5000/web:1.0".to_owned() };
        assert_eq!(
            text(line(&pull.opening())),
            "{\"status\":\"Pulling from 127.0.0.1:5000/web\",\"id\":\"1.0\"}\n"
        );
        let step = pb::ImageProgress {
            status: "0123456789ab: Pulling (120 KiB)".to_owned(),
            done: 5,
            total: 10,
            image: None,
        };
        assert_eq!(
            text(pull.lines(step)),
            "{\"status\":\"Pulling\",\"progressDetail\":{\"current\":5,\"total\":10},\
             \"id\":\"0123456789ab\"}\n"
        );
        let image = pb::Image { digest: "sha256:00".to_owned(), ..Default::default() };
        let last = pb::ImageProgress { image: Some(image), ..Default::default() };
        assert_eq!(
            text(pull.lines(last.clone())),
            "{\"status\":\"Digest: sha256:00\"}\n\
             {\"status\":\"Status: Image is up to date for 127.0.0.1:5000/web:1.0\"}\n"
        );
        let push = Transfer::Push { image: "127.0.0.1:5000/web:1.0".to_owned() };
        assert_eq!(text(push.lines(last)), "{\"status\":\"1.0: digest: sha256:00 size: 0\"}\n");
        assert_eq!(
            text(failed("gone")),
            "{\"errorDetail\":{\"message\":\"gone\"},\"error\":\"gone\"}\n"
        );
    }
}
