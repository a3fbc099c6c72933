//! `/api/sources`: the editor's files. Their content is only ever sent as JSON or in an archive.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Query, State};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::{Config, Digest, Error, excerpt};
use skep_wire::pb;

use crate::api::Api;
use crate::failure::{Failure, refused};
use crate::project::{self, Archive, Changes, Project};
use crate::rows::nanos_to_millis;
use crate::{actions, lent, visitors};

#[derive(Deserialize)]
pub(crate) struct Wanted {
    pub(crate) service: String,
    /// An earlier version; empty for the current one.
    #[serde(default)]
    pub(crate) image: String,
}

impl From<Wanted> for pb::ProjectVersionName {
    fn from(Wanted { service, image }: Wanted) -> Self {
        let mut name = Self::default();
        (name.service, name.image) = (service, image);
        name
    }
}

#[derive(Deserialize)]
pub(crate) struct WantedFile {
    service: String,
    path: String,
}

#[derive(Deserialize)]
pub(crate) struct Draft {
    service: String,
    /// The image that was edited.
    #[serde(default)]
    base: String,
    files: Changes,
    /// Files that are not text, in Base64.
    #[serde(default)]
    uploads: BTreeMap<String, String>,
    /// The ID of a shared service to copy.
    #[serde(default)]
    remix: String,
}

pub(crate) async fn get(
    State(api): State<Api>,
    Query(wanted): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let sources = if wanted.image.is_empty() {
        read(&api, wanted.service).await?
    } else {
        let project = api.hosting().get_project(pb::ProjectVersionName::from(wanted)).await;
        project.map_err(refused)?.into_inner().sources.unwrap_or_default()
    };
    let files = Vec::from_iter(sources.files.iter().map(|file| {
        let size = file.text.as_ref().map_or(file.data.len(), String::len);
        let digest = file.text.is_none().then(|| Digest::of(&file.data).to_string());
        json!({ "path": file.path, "text": file.text, "size": size, "digest": digest })
    }));
    Ok(Json(json!({
        "image": sources.image,
        "kind": sources.kind,
        "entry": sources.entry,
        "readOnly": sources.read_only,
        "failedImage": sources.failed_image,
        "resetAt": nanos_to_millis(sources.reset_at_ns),
        "isReset": sources.is_reset,
        "files": files,
    })))
}

/// One file in Base64, to show or rename one that is not text.
pub(crate) async fn file(
    State(api): State<Api>,
    Query(WantedFile { service, path }): Query<WantedFile>,
) -> Result<Json<Value>, Failure> {
    let found = read(&api, service).await?.files.into_iter().find(|file| file.path == path);
    let missing = || Error::not_found(format!("the project has no file {:?}", excerpt(&path)));
    let pb::SourceFile { text, data, .. } = found.ok_or_else(missing)?;
    Ok(Json(json!({ "data": STANDARD.encode(text.map_or(data, String::into_bytes)) })))
}

/// Some of the files that a save would delete, by task.
pub(crate) async fn written(
    State(api): State<Api>,
    Query(wanted): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let listed = api.hosting().list_written_files(pb::ByName { name: wanted.service }).await;
    let tasks = listed.map_err(refused)?.into_inner().tasks;
    Ok(Json(tasks.iter().map(|it| json!({ "task": it.task, "paths": it.paths })).collect()))
}

pub(crate) async fn save(
    State(api): State<Api>,
    Json(Draft { service, base, files, uploads, remix }): Json<Draft>,
) -> Result<Json<Value>, Failure> {
    let mut edit = pb::SaveProjectRequest::default();
    (edit.service, edit.base, edit.remix) = (service, base, remix);
    for (path, text) in files {
        match text {
            Some(text) => drop(edit.write.insert(path, text)),
            None => edit.remove.push(path),
        }
    }
    for (path, encoded) in uploads {
        let invalid = |_| Error::invalid(format!("the upload {:?} is not Base64", excerpt(&path)));
        let data = STANDARD.decode(encoded).map_err(invalid)?;
        edit.upload.insert(path, data);
    }
    let saved = api.hosting().save_project(edit).await;
    let saved = saved.map_err(refused)?.into_inner();
    Ok(Json(json!({ "image": saved.image, "warnings": saved.warnings })))
}

/// The project with the draft's changes, even those that a save would refuse.
pub(crate) async fn download(
    State(api): State<Api>,
    Json(draft): Json<Draft>,
) -> Result<Response, Failure> {
    let sources = read(&api, draft.service.clone()).await?;
    let service = actions::find(&api, draft.service).await?;
    let author = visitors::author_of(&api, &service.id.to_string()).await?;
    let spec = (*service.spec).clone();
    let lent = lent::lent_to(&api, &service.meta.stack).await.map_err(refused)?;
    let mut configs = Vec::new();
    for config in &spec.task.component.configs {
        let found = api.control().get_config(pb::ByName { name: config.id.to_string() }).await;
        configs.push(Config::try_from(found.map_err(refused)?.into_inner())?.spec);
    }
    let packed = project::blocking(move || {
        let (mut archive, name) = (Archive::new(), spec.name.clone());
        archive.add_project(
            &name,
            Project { spec, configs, sources, author, lent },
            draft.files,
        )?;
        archive.finish()
    });
    Ok(project::attachment(packed.await?))
}

async fn read(api: &Api, service: String) -> Result<pb::ServiceSources, Failure> {
    let response = api.hosting().get_sources(pb::GetSourcesRequest { service }).await;
    Ok(response.map_err(refused)?.into_inner())
}
