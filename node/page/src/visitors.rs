//! `/api/visitors`: the visitors of an invitation, and all their projects as one archive.
//!
//! An expired visitor has no session. `/api/invite/status` and `/api/invite/download` give it the same
//! for its own tenant, in exchange for its token.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::response::Response;
use futures_util::stream;
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::{ConfigSpec, Error, ErrorKind, Result, STACK_LABEL, ServiceSpec, excerpt};
use skep_wire::{from_status, pb};

use crate::actions::{Outcome, Review};
use crate::api::Api;
use crate::auth::Door;
use crate::failure::{Failure, refusal, refused};
use crate::guard::Transport;
use crate::lent::lent_to;
use crate::project::{self, Archive, Author, Changes, Project};
use crate::rows::nanos_to_millis;

/// Names the services of an archive that have no directory in it, each with the reason.
const MISSING: &str = "MISSING.txt";
/// Added to the directory of a last save that did not start. No service's name has a dot.
const FAILED_SUFFIX: &str = ".failed-save";
/// Added to the directory of a last save whose service now has other code.
const UNUSED_SUFFIX: &str = ".last-save";
/// Added to the directory of a draft whose project is missing.
const UNSAVED_SUFFIX: &str = ".unsaved";

type Auth = State<(Arc<Door>, Transport)>;

#[derive(Deserialize)]
pub(crate) struct Wanted {
    #[serde(default)]
    invitation: String,
}

#[derive(Deserialize)]
pub(crate) struct Own {
    token: String,
    /// By the service's ID.
    #[serde(default)]
    drafts: BTreeMap<String, Changes>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Reset {
    name: String,
    /// The starter may fail on the tables that the visitor's code has left.
    #[serde(default)]
    clears_stores: bool,
}

/// An archive that is being sent, one project at a time.
struct Collection {
    api: Api,
    archive: Archive,
    /// Directories, each with its version and its draft.
    waiting: VecDeque<(String, pb::ProjectVersionName, Author, Changes)>,
    missing: String,
}

pub(crate) async fn list(
    State(api): State<Api>,
    Query(Wanted { invitation }): Query<Wanted>,
) -> std::result::Result<Json<Value>, Failure> {
    let listed = visitors(&api, invitation).await?;
    let visitors = Vec::from_iter(listed.visitors.iter().map(shown));
    Ok(Json(json!({ "visitors": visitors, "now": nanos_to_millis(listed.now_ns) })))
}

/// Restarts a visitor's stack as its starter.
pub(crate) async fn reset(
    State(api): State<Api>,
    Query(review): Query<Review>,
    Json(Reset { name, clears_stores }): Json<Reset>,
) -> std::result::Result<Json<Outcome>, Failure> {
    match clears_stores {
        true => review.run(api, &|api| Box::pin(clear_and_reset(api, name.clone()))).await,
        false => review.run(api, &|api| Box::pin(send_reset(api, name.clone()))).await,
    }
}

/// The stores go first, because the starter creates its tables when it starts.
async fn clear_and_reset(api: Api, stack: String) -> Result<Outcome> {
    // No store is removed for a reset that would be refused.
    let mut trial = api.clone();
    trial.is_dry_run = true;
    send_reset(trial, stack.clone()).await?;
    let listed = api.stores().list_stores(pb::ListStoresRequest {}).await;
    let stores = listed.map_err(|status| refusal(&status))?.into_inner().stores;
    let prefix = format!("{stack}/");
    let mut changes = Vec::new();
    for name in stores.into_iter().map(|it| it.name).filter(|it| it.starts_with(&prefix)) {
        changes.push(format!("store {name} is removed, with its keys and tables"));
        if !api.is_dry_run {
            let removed =
                api.stores().remove_store(pb::RemoveStoreRequest { name, force: true }).await;
            removed.map_err(|status| refusal(&status))?;
        }
    }
    changes.push(format!("{stack} restarts with the starter's code and settings; its saves stay"));
    Ok(Outcome { changes, ..send_reset(api, stack).await? })
}

async fn send_reset(api: Api, stack: String) -> Result<Outcome> {
    let dry_run = api.is_dry_run;
    let request = pb::RestoreRevisionRequest { stack, reset: true, dry_run, ..Default::default() };
    let done = api.stacks().restore_revision(request).await;
    let pb::RestoreRevisionResponse { effects, losses, warnings, .. } =
        done.map_err(|status| refusal(&status))?.into_inner();
    Ok(Outcome { changes: effects, losses, warnings, digest: None })
}

pub(crate) async fn download(
    State(api): State<Api>,
    Query(Wanted { invitation }): Query<Wanted>,
) -> std::result::Result<Response, Failure> {
    collect(api, invitation, BTreeMap::new()).await
}

pub(crate) async fn own_status(
    State((door, _)): Auth,
    Json(own): Json<Own>,
) -> std::result::Result<Json<Value>, Failure> {
    list(State(connect(&door, &own.token)?), Query(Wanted { invitation: String::new() })).await
}

pub(crate) async fn own_download(
    State((door, _)): Auth,
    Json(own): Json<Own>,
) -> std::result::Result<Response, Failure> {
    collect(connect(&door, &own.token)?, String::new(), own.drafts).await
}

/// The author of the service with that ID.
pub(crate) async fn author_of(api: &Api, service: &str) -> std::result::Result<Author, Failure> {
    let listed = api.hosting().list_visitors(pb::ListVisitorsRequest::default()).await;
    let listed = listed.map_err(refused)?.into_inner().visitors;
    let owner = listed.iter().find(|visitor| visitor.services.iter().any(|it| it.id == service));
    Ok(owner.map_or(Author::User, author))
}

fn author(tenant: &pb::Visitor) -> Author {
    if tenant.invitation.is_empty() { Author::User } else { Author::Visitor }
}

/// Whether the row is a save that no service uses, such as the last one of a removed service.
fn is_unused_save(row: &pb::VisitorService) -> bool {
    row.id.contains('/')
}

fn connect(door: &Door, token: &str) -> Result<Api> {
    let refusal = || Error::new(ErrorKind::PermissionDenied, "this is not an access token");
    door.with_token(token).ok_or_else(refusal)
}

async fn visitors(
    api: &Api,
    invitation: String,
) -> std::result::Result<pb::ListVisitorsResponse, Failure> {
    let request = pb::ListVisitorsRequest { invitation };
    Ok(api.hosting().list_visitors(request).await.map_err(refused)?.into_inner())
}

async fn collect(
    api: Api,
    invitation: String,
    mut drafts: BTreeMap<String, Changes>,
) -> std::result::Result<Response, Failure> {
    let listed = visitors(&api, invitation).await?.visitors;
    if listed.is_empty() {
        return Err(Error::not_found("no visitor has a project to download").into());
    }
    let (mut waiting, mut missing) = (VecDeque::new(), String::new());
    for visitor in listed {
        if visitor.services.is_empty() {
            missing += &format!("{}: the tenant has no services\n", visitor.name);
        }
        for row in &visitor.services {
            let pb::VisitorService { id, name, failed_image, .. } = row;
            let mut version = pb::ProjectVersionName::default();
            version.service.clone_from(id);
            let has_service = |it: &pb::VisitorService| it.name == *name && !is_unused_save(it);
            let is_second = is_unused_save(row) && visitor.services.iter().any(has_service);
            let directory = if is_second { format!("{name}{UNUSED_SUFFIX}") } else { name.clone() };
            let draft = drafts.remove(id).unwrap_or_default();
            waiting.push_back((directory, version.clone(), author(&visitor), draft));
            if !failed_image.is_empty() {
                version.image.clone_from(failed_image);
                let directory = format!("{name}{FAILED_SUFFIX}");
                waiting.push_back((directory, version, author(&visitor), Changes::new()));
            }
        }
    }
    let mut collection = Collection { api, archive: Archive::new(), waiting, missing };
    for (removed, draft) in drafts {
        if !removed.chars().all(|it| it.is_ascii_alphanumeric()) {
            return Err(
                Error::invalid(format!("{:?} is not a service's ID", excerpt(&removed))).into()
            );
        }
        collection.add_draft(&removed, draft)?;
    }
    let parts = stream::try_unfold(Some(collection), |collection| async move {
        match collection {
            Some(collection) => Box::pin(collection.next_part()).await.map(Some),
            None => Ok(None),
        }
    });
    Ok(project::attachment(Body::from_stream(parts)))
}

impl Collection {
    /// The next bytes, and the rest if there is any. An error cuts the response short.
    async fn next_part(mut self) -> Result<(Vec<u8>, Option<Self>)> {
        let Some((directory, version, author, draft)) = self.waiting.pop_front() else {
            if !self.missing.is_empty() {
                self.archive.add_file(MISSING, self.missing.as_bytes())?;
            }
            return Ok((self.archive.finish()?, None));
        };
        let project = match self.read(version, author).await {
            Ok(project) => project,
            Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
            Err(error) => {
                self.missing += &format!("{directory}: {}\n", error.message);
                self.add_draft(&directory, draft)?;
                return Ok((self.archive.take(), Some(self)));
            }
        };
        let add = move || {
            self.archive.add_project(&directory, project, draft)?;
            Ok((self.archive.take(), Some(self)))
        };
        project::blocking(add).await
    }

    /// Keeps the changes to a project that cannot be read.
    fn add_draft(&mut self, directory: &str, draft: Changes) -> Result<()> {
        self.archive.add_draft(&format!("{directory}{UNSAVED_SUFFIX}"), draft)
    }

    async fn read(&self, version: pb::ProjectVersionName, author: Author) -> Result<Project> {
        let found = self.api.hosting().get_project(version).await;
        let found = found.map_err(|status| from_status(&status))?.into_inner();
        let configs = found.configs.into_iter().map(ConfigSpec::try_from);
        let spec = ServiceSpec::try_from(found.spec.unwrap_or_default())?;
        let lent = lent_to(&self.api, spec.labels.get(STACK_LABEL).unwrap_or(&spec.name)).await;
        Ok(Project {
            spec,
            lent: lent.map_err(|status| from_status(&status))?,
            configs: configs.collect::<std::result::Result<_, _>>()?,
            sources: found.sources.unwrap_or_default(),
            author,
        })
    }
}

fn shown(visitor: &pb::Visitor) -> Value {
    let (unused, services): (Vec<_>, Vec<_>) =
        visitor.services.iter().partition(|row| is_unused_save(row));
    let unused = Vec::from_iter(unused.into_iter().map(
        |save| json!({ "service": save.name, "saved": save.saved_at_ns.map(nanos_to_millis) }),
    ));
    let services = Vec::from_iter(services.into_iter().map(|service| {
        json!({
            "id": service.id,
            "name": service.name,
            "editable": service.is_editable,
            "shared": service.is_shared,
            "saved": service.saved_at_ns.map(nanos_to_millis),
            "failed": !service.failed_image.is_empty(),
            "error": service.error,
        })
    }));
    json!({
        "name": visitor.name,
        "invitation": visitor.invitation,
        "isInvitationRemoved": visitor.is_invitation_removed,
        "state": visitor.state,
        "expires": visitor.expires_at_ns.map(nanos_to_millis),
        "deleted": visitor.deleted_at_ns.map(nanos_to_millis),
        "starter": visitor.starter_revision,
        "services": services,
        "unusedSaves": unused,
    })
}
