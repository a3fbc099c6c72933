//! A small registry to pull from: it serves the images in archives, as `skep image save`
//! writes them, in the directory that its config names. Nothing can be pushed to it.
//!
//! It implements the part of the OCI distribution specification that pulls need:
//! `/v2/`, `/v2/NAME/manifests/REFERENCE` and `/v2/NAME/blobs/DIGEST`.

mod archive;

use std::fs;
use std::io;
use std::path::PathBuf;

use pages::{Answer, Request};
use serde::Deserialize;
use serde_json::json;
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};

use archive::{Archive, Image};

/// The config path of Docker's registry. Only the directory setting is read.
const CONFIG_FILE: &str = "/etc/docker/registry/config.yml";

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

#[derive(Deserialize)]
struct Config {
    storage: Storage,
}

#[derive(Deserialize)]
struct Storage {
    filesystem: Filesystem,
}

#[derive(Deserialize)]
struct Filesystem {
    rootdirectory: PathBuf,
}

struct Registry;

impl Guest for Registry {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        pages::serve(request, out, answer);
    }
}

wasip2::http::proxy::export!(Registry);

fn answer(request: &Request) -> Answer {
    if !matches!(request.method.as_str(), "GET" | "HEAD") {
        return refuse(405, "UNSUPPORTED", "this registry is for pulling only");
    }
    let Some(path) = request.path.strip_prefix("/v2/") else {
        return refuse(404, "NAME_UNKNOWN", "a registry's paths begin with /v2/");
    };
    let archives = match archives() {
        Ok(archives) => archives,
        Err(why) => return refuse(500, "UNKNOWN", &why),
    };
    if path.is_empty() {
        return Answer::json(200, &json!({}));
    }
    // A name may have slashes; the reference after it has none.
    let mut parts = path.rsplitn(3, '/');
    let (reference, kind, name) = (parts.next(), parts.next(), parts.next());
    match (name, kind, reference) {
        (Some(name), Some("manifests"), Some(reference)) => manifest(&archives, name, reference),
        (Some(_), Some("blobs"), Some(digest)) => blob(&archives, digest),
        _ => refuse(404, "NAME_UNKNOWN", "use /v2/NAME/manifests/TAG"),
    }
}

/// The archives in the directory of the config.
fn archives() -> Result<Vec<Archive>, String> {
    let text =
        fs::read_to_string(CONFIG_FILE).map_err(|error| format!("{CONFIG_FILE}: {error}"))?;
    let config: Config =
        serde_norway::from_str(&text).map_err(|error| format!("{CONFIG_FILE}: {error}"))?;
    let dir = config.storage.filesystem.rootdirectory;
    let list = || -> io::Result<Vec<_>> {
        fs::read_dir(&dir)?.map(|entry| Ok(Archive(entry?.path()))).collect()
    };
    list().map_err(|error| format!("{}: {error}", dir.display()))
}

fn manifest(archives: &[Archive], name: &str, reference: &str) -> Answer {
    let is_it =
        |image: &Image| image.name == name && (image.tag == reference || image.digest == reference);
    let found = archives.iter().find_map(|archive| {
        let image = archive.images().into_iter().find(is_it)?;
        Some((archive.blob(&image.digest)?, image.digest))
    });
    match found {
        Some((bytes, digest)) => serve(bytes, MANIFEST_TYPE, &digest),
        None => refuse(404, "MANIFEST_UNKNOWN", &format!("there is no {name}:{reference} here")),
    }
}

fn blob(archives: &[Archive], digest: &str) -> Answer {
    match archives.iter().find_map(|archive| archive.blob(digest)) {
        Some(bytes) => serve(bytes, "application/octet-stream", digest),
        None => refuse(404, "BLOB_UNKNOWN", "there is no such blob here"),
    }
}

fn serve(body: Vec<u8>, media_type: &str, digest: &str) -> Answer {
    let headers =
        vec![("content-type", media_type.to_owned()), ("docker-content-digest", digest.to_owned())];
    Answer { status: 200, headers, body }
}

fn refuse(status: u16, code: &str, message: &str) -> Answer {
    Answer::json(status, &json!({ "errors": [{ "code": code, "message": message }] }))
}
