//! `/api/configs`, `/secrets`, `/images` and `/stacks`: lists that are read on demand.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::STACK_LABEL;
use skep_wire::pb;

use crate::actions::Done;
use crate::api::Api;
use crate::failure::{Failure, refused};
use crate::rows::nanos_to_millis;

/// The config bytes shown: more than a user reads in a browser.
const CONFIG_BYTES_SHOWN: usize = 32 << 10;

type ListResult = Result<Json<Vec<Value>>, Failure>;

/// With their content: configs are not secret.
pub(crate) async fn configs(State(api): State<Api>) -> ListResult {
    let answer = api.control().list_configs(pb::ListRequest::default()).await.map_err(refused)?;
    let show = |config: pb::Config| {
        let pb::Config { meta, spec, .. } = config;
        let pb::ConfigSpec { name, labels, data } = spec.unwrap_or_default();
        let shown = &data[..data.len().min(CONFIG_BYTES_SHOWN)];
        json!({
            "name": name,
            "stack": labels.get(STACK_LABEL),
            "first": labels.get(skep_api::VERSION_OF_LABEL).unwrap_or(&name),
            "created": created(meta),
            "size": data.len(),
            "text": String::from_utf8_lossy(shown),
            "whole": is_whole(&data),
        })
    };
    Ok(Json(answer.into_inner().configs.into_iter().map(show).collect()))
}

/// Whether a browser's text field preserves the data apart from edits: it supports only text with
/// one kind of line ending.
fn is_whole(data: &[u8]) -> bool {
    data.len() <= CONFIG_BYTES_SHOWN && !data.contains(&b'\r') && std::str::from_utf8(data).is_ok()
}

/// Names only: managers never return the content.
pub(crate) async fn secrets(State(api): State<Api>) -> ListResult {
    let answer = api.control().list_secrets(pb::ListRequest::default()).await.map_err(refused)?;
    let show = |secret: pb::Secret| {
        let pb::Secret { meta, spec, .. } = secret;
        let pb::SecretSpec { name, labels, .. } = spec.unwrap_or_default();
        json!({ "name": name, "stack": labels.get(STACK_LABEL), "created": created(meta) })
    };
    Ok(Json(answer.into_inner().secrets.into_iter().map(show).collect()))
}

#[derive(Deserialize)]
pub(crate) struct Named {
    name: String,
}

/// `POST /api/secrets?name=NAME`. The content is the unparsed body, so no error can quote it.
pub(crate) async fn create_secret(
    State(api): State<Api>,
    Query(Named { name }): Query<Named>,
    content: Bytes,
) -> Result<Json<Done>, Failure> {
    let spec = pb::SecretSpec { name, data: content.into(), ..Default::default() };
    api.control().create_secret(spec).await.map_err(refused)?;
    Ok(Json(Done { warnings: Vec::new() }))
}

/// The dates at which stacks are removed.
pub(crate) async fn stack_expiries(State(api): State<Api>) -> ListResult {
    let listed = api.stacks().list_stack_expiries(pb::ListStackExpiriesRequest {}).await;
    let expiries = listed.map_err(refused)?.into_inner().expires_at_ns;
    let row = |(name, at): (String, u64)| json!({ "name": name, "expires": nanos_to_millis(at) });
    Ok(Json(expiries.into_iter().map(row).collect()))
}

/// This manager's images, with their imports.
pub(crate) async fn images(State(api): State<Api>) -> ListResult {
    let request = pb::ListImagesRequest::default();
    let answer = api.node().list_images(request).await.map_err(refused)?;
    // The list is worth showing without a leader.
    let shared = api.hosting().list_shared_images(pb::ListSharedImagesRequest {}).await;
    let shared = shared.map(|shared| shared.into_inner().names).unwrap_or_default();
    let images = answer.into_inner().images;
    Ok(Json(images.iter().flat_map(|image| image_rows(image, &shared)).collect()))
}

/// Shared names get a row of their own, so that a tenant can remove its copy of a shared image.
fn image_rows(image: &pb::Image, shared: &[String]) -> Vec<Value> {
    let pb::Image { tags, digest, size, kind, imports, created_secs, .. } = image;
    let row = |is_shared: bool| {
        let names = tags.iter().filter(|tag| shared.contains(tag) == is_shared);
        let names = Vec::from_iter(names.map(String::as_str));
        let is_unnamed = tags.is_empty() && !is_shared;
        (is_unnamed || !names.is_empty()).then(|| {
            json!({
                "name": if is_unnamed { digest.clone() } else { names.join(", ") },
                "shared": is_shared,
                "tags": names,
                "digest": digest,
                "size": size,
                "kind": kind,
                "imports": imports,
                "created": created_secs * 1000,
            })
        })
    };
    [false, true].into_iter().filter_map(row).collect()
}

/// Milliseconds since 1970.
pub(crate) fn created(meta: Option<pb::Meta>) -> u64 {
    meta.unwrap_or_default().created_at / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_names_are_listed_apart_from_the_others() {
        let rows = |tags: &[&str]| {
            let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
            let image = pb::Image { tags, digest: "sha256:1".into(), ..Default::default() };
            let rows = image_rows(&image, &["all:1".to_owned()]);
            Value::from_iter(rows.iter().map(|row| json!([row["name"], row["shared"]])))
        };
        assert_eq!(rows(&["a:1", "all:1", "b:1"]), json!([["a:1, b:1", false], ["all:1", true]]));
        assert_eq!(rows(&["all:1"]), json!([["all:1", true]]));
        assert_eq!(rows(&[]), json!([["sha256:1", false]]));
    }

    #[test]
    fn content_that_a_field_would_alter_is_not_editable() {
        assert!(is_whole("a: ä\n".as_bytes()) && is_whole(b""));
        let long = vec![b'a'; CONFIG_BYTES_SHOWN + 1];
        for data in [&b"a\r\nb"[..], b"\xff\x00", &long] {
            assert!(!is_whole(data), "{} bytes", data.len());
        }
    }
}
