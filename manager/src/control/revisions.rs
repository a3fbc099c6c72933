//! The `Revisions` service.

use skep_api::{
    Error, ErrorKind, IdGen, Provenance, Records, Reference, Result, ServiceSpec, excerpt,
};
use skep_manager_core::revision::{self, Choice, Difference, History, Pruned, StackRevision};
use skep_manager_core::{Action, Change, Occasion, Prune, View, pinned_digest};
use skep_wire::pb;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response};

use super::image::Found;
use super::losses::effects;
use super::write::action;
use super::{Control, Inner, pruned};
use crate::images::fetch_unnamed;
use crate::response::{RpcResult, answer};

/// The differences that are listed for one revision, and the characters of each value. A hundred
/// revisions then fit into a response.
const DIFFERENCES_MAX: usize = 100;
const VALUE_CHARS_MAX: usize = 300;

/// The actions of a rollback, and its warnings.
type Outcome = (Vec<Action>, Vec<String>);

impl Control {
    pub(crate) async fn list_revisions(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::ListRevisionsResponse> {
        let control = self.current_for_caller(request.extensions(), "ListRevisions").await?;
        let (listed, records) = Box::pin(control.0.list_revisions(&request.get_ref().name)).await;
        let mut response = Response::new(listed);
        answer(skep_wire::attach_records(response.metadata_mut(), &records))?;
        Ok(response)
    }

    pub(crate) async fn restore_revision(
        &self,
        request: Request<pb::RestoreRevisionRequest>,
    ) -> RpcResult<pb::RestoreRevisionResponse> {
        let control = self.current_for_caller(request.extensions(), "RollbackStack").await?;
        let this = control.0.announcing(request.metadata())?;
        this.respond(Box::pin(this.restore_revision(request.get_ref())).await.map(Response::new))
    }

    pub(crate) async fn confirm_rollback(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::ConfirmRollbackResponse> {
        let control = self.current_for_caller(request.extensions(), "ConfirmRollback").await?;
        let confirmed = control.0.confirm_rollback(&request.get_ref().name).await;
        answer(confirmed.map(|()| pb::ConfirmRollbackResponse::default()))
    }

    pub(crate) async fn record_build(
        &self,
        request: Request<pb::RecordBuildRequest>,
    ) -> RpcResult<pb::RecordBuildResponse> {
        let control = self.current_for_caller(request.extensions(), "RecordBuild").await?;
        answer(control.0.record_build(request.get_ref()).await)
    }
}

impl Inner {
    /// Deploys a stack, with the provenance in the call's `metadata`.
    pub(super) async fn deploy_from(
        &self,
        metadata: &MetadataMap,
        request: pb::DeployStackRequest,
        expires: Option<&str>,
    ) -> RpcResult<pb::DeployStackResponse> {
        let sent = skep_wire::records_of(metadata).and_then(|it| it.get::<Provenance>());
        let sent = sent
            .map(Option::unwrap_or_default)
            .and_then(|it| Provenance::new(it.commit, it.message));
        let this = Self { provenance: answer(sent)?.into_inner(), ..self.announcing(metadata)? };
        let tried = if request.dry_run { request.services.clone() } else { Vec::new() };
        let done = Box::pin(async {
            let done = this.deploy(request, expires, &skep_manager_core::admit_stack).await?;
            for spec in tried {
                this.check_binds(&ServiceSpec::try_from(spec)?).await?;
            }
            Ok::<_, Error>(done)
        });
        let done = done.await;
        this.respond(done.map(Response::new))
    }

    /// The records of the revisions that `changes` create.
    pub(super) fn new_revisions(&self, view: &View, changes: &[Change]) -> Vec<Change> {
        let origin = (self.by.name.as_str(), &self.provenance, self.group.reader().clock.now());
        revision::record(view, changes, origin, &pruned_in(view))
    }

    async fn list_revisions(&self, stack: &str) -> (pb::ListRevisionsResponse, Records) {
        let view = self.view();
        let history = History::of(&view, stack, &pruned_in(&view));
        let entries = Vec::from_iter(history.entries());
        let mut response = pb::ListRevisionsResponse::default();
        for (index, entry) in entries.iter().enumerate() {
            let mut row = row(&history, entry, entries.get(index + 1).copied());
            row.at_ns = view.date_of_past(entry.at).as_nanos();
            if let Err(error) = self.try_rollback(stack, &entry.id).await {
                row.refusal = error.message;
            }
            response.revisions.push(row);
        }
        let mut records = Records::default();
        records.put(&history.setbacks());
        (response, records)
    }

    async fn restore_revision(
        &self,
        request: &pb::RestoreRevisionRequest,
    ) -> Result<pb::RestoreRevisionResponse> {
        let (view, stack) = (self.view(), &request.stack);
        self.expect_own_stack(stack)?;
        let history = History::of(&view, stack, &pruned_in(&view));
        let Choice { revision, is_repeated, notes, .. } = history.choose(&request.revision)?;
        let id = &revision.id;
        let prune = if request.prune { Prune::Remove } else { Prune::Keep };
        let admit = |view: &View, ids: &mut IdGen| -> Result<(Vec<Change>, Outcome)> {
            let (mut changes, mut outcome) = self.admit_rollback(view, stack, id, prune, ids)?;
            if is_repeated && outcome.0.is_empty() {
                let history = History::of(view, stack, &pruned_in(view));
                (changes, outcome.0) = history.admit_completion(ids)?;
            }
            Ok((changes, outcome))
        };
        let (changes, mut outcome) = self.admitted(&admit)?;
        let queues = self.check_subscriptions(&view, &changes).await;
        self.group.check_proposal(changes.clone())?;
        let first = (!request.dry_run).then(|| self.announce(&changes, Occasion::Update, &queues));
        let images = self.fetch_restored_images(changes).await?;
        let mut response = pb::RestoreRevisionResponse::default();
        if let Some(warnings) = first.flatten() {
            response.warnings = warnings;
            return Ok(response);
        } else if !request.dry_run {
            if !outcome.0.is_empty() {
                self.amend_history(stack, |it| it.announce_rollback(id, &request.revision)).await?;
            }
            let provenance = history.rollback_provenance(revision, &request.revision);
            outcome = Self { provenance, ..self.clone() }.write(admit).await?;
            if is_repeated {
                // A client that never confirms could otherwise never go further back.
                self.confirm_rollback(stack).await?;
            }
        }
        response.id.clone_from(id);
        response.actions = outcome.0.iter().map(action).collect();
        response.warnings =
            notes.into_iter().chain(outcome.1).chain(queues).chain(images).collect();
        Ok(response)
    }

    async fn confirm_rollback(&self, stack: &str) -> Result<()> {
        self.expect_own_stack(stack)?;
        self.amend_history(stack, |it| it.confirm_rollback()).await
    }

    /// Stores a note in a history. It is not a user's write, and so not in the audit log.
    async fn amend_history(
        &self,
        stack: &str,
        amend: impl Fn(History<'_>) -> Vec<Change>,
    ) -> Result<()> {
        let _lock = self.write_lock.lock().await;
        let view = self.view();
        let changes = amend(History::of(&view, stack, &pruned_in(&view)));
        if !changes.is_empty() {
            self.group.propose(changes).await?;
        }
        Ok(())
    }

    /// Pins a node to a revision, after the checks of a rollback of the same services.
    pub(super) async fn pin_to_revision(
        &self,
        request: &pb::PinNodeToRequest,
    ) -> Result<pb::PinNodeResponse> {
        let view = self.view();
        let stack = match &request.stack {
            Some(stack) => stack.as_str(),
            None => revision::stack_on(&view, view.find_node(&request.node)?)?,
        };
        let id = History::of(&view, stack, &pruned_in(&view)).find(&request.revision)?.id.clone();
        let draft = |view: &View, ids: &mut IdGen| -> Result<_> {
            let history = History::of(view, stack, &pruned_in(view));
            let (revision, node) = (history.find(&id)?, view.find_node(&request.node)?);
            let mut rollback = history.draft_pin(revision, node, ids)?;
            Found::default().complete(view, &*self.images, ids, &mut rollback)?;
            let pins = history.admit_pin(revision, node, &rollback)?;
            Ok((rollback, pins))
        };
        let (rollback, _) = self.admitted(&draft)?;
        let images = self.fetch_restored_images(rollback).await?;
        self.write(|view, ids| {
            let (_, pins) = draft(view, ids)?;
            let response = pb::PinNodeResponse {
                services: pins.services,
                warnings: [pins.warnings, images.clone()].concat(),
            };
            Ok((pins.changes, response))
        })
        .await
    }

    /// Refuses `changes` unless their images can be had. Returns the warnings.
    async fn fetch_restored_images(&self, changes: Vec<Change>) -> Result<Vec<String>> {
        self.expect_loaded_images(&changes).await?;
        let found = self.check_restored_images(changes).await?;
        if let Some((image, error)) = &found.lost {
            return Err(missing_image(image, &format!("cannot be downloaded: {}", error.message)));
        }
        Ok(found.warnings)
    }

    /// Runs those checks of a rollback that need no registry.
    async fn try_rollback(&self, stack: &str, id: &str) -> Result<()> {
        let admit =
            |view: &View, ids: &mut IdGen| self.admit_rollback(view, stack, id, Prune::Keep, ids);
        let (changes, _) = self.admitted(&admit)?;
        self.expect_loaded_images(&changes).await
    }

    async fn expect_loaded_images(&self, changes: &[Change]) -> Result<()> {
        for change in changes {
            if let Some(it) = change.written_service()
                && self.lacks_image(&it.spec).await
            {
                return Err(missing_image(&it.spec.task.component.image, "is not in the swarm"));
            }
        }
        Ok(())
    }

    /// Whether the image of `spec` has no registry, and no manager has it.
    pub(super) async fn lacks_image(&self, spec: &ServiceSpec) -> bool {
        let image = &spec.task.component.image;
        if Reference::parse(&self.store.qualified(image)).is_some_and(|it| it.host.is_some()) {
            return false;
        }
        match pinned_digest(image) {
            Some(digest) if self.store.holds(&digest) => false,
            Some(digest) => !Box::pin(fetch_unnamed(&self.group, &self.store, digest)).await,
            None => self.view().pinned_if_loaded(image).is_none(),
        }
    }

    fn admit_rollback(
        &self,
        view: &View,
        stack: &str,
        id: &str,
        prune: Prune,
        ids: &mut IdGen,
    ) -> Result<(Vec<Change>, Outcome)> {
        let history = History::of(view, stack, &pruned_in(view));
        let (mut changes, actions, mut notes) =
            history.admit_rollback(history.find(id)?, prune, ids)?;
        Found::default().complete(view, &*self.images, ids, &mut changes)?;
        pruned::record(&self.view(), stack, &mut changes);
        notes.extend(effects(view, &changes, Occasion::Update));
        if changes.is_empty() && self.stack.is_none() {
            let origin = (self.by.name.as_str(), &self.provenance, self.group.reader().clock.now());
            changes = history.record_reset(id, origin);
        }
        Ok((changes, (actions, notes)))
    }

    async fn record_build(
        &self,
        pb::RecordBuildRequest { stack, name, digest, .. }: &pb::RecordBuildRequest,
    ) -> Result<pb::RecordBuildResponse> {
        if !stack.is_empty() {
            self.expect_own_stack(stack)?;
        }
        let invalid = |_| Error::invalid(format!("`{}` is not a digest", excerpt(digest)));
        let (image, scope) = ((&**name, digest.parse().map_err(invalid)?), self.stack.as_deref());
        let response = pb::RecordBuildResponse {
            pinned: self
                .write(|view, _| Ok(revision::admit_build(view, scope, stack, image)))
                .await?,
        };
        Ok(response)
    }
}

/// A damaged record costs the revisions that it is part of, and must not block a write.
pub(super) fn pruned_in(view: &View) -> impl Fn(&str) -> Pruned {
    move |stack| {
        let listed = pruned::list(view, stack);
        listed
            .inspect_err(|error| tracing::warn!(%error, stack, "incomplete history"))
            .unwrap_or_default()
    }
}

fn missing_image(image: &str, why: &str) -> Error {
    Error::new(ErrorKind::FailedPrecondition, format!("image {image} {why}"))
        .hint("nothing was rolled back; choose another revision, or build and deploy its commit")
}

fn row(
    history: &History<'_>,
    entry: &StackRevision,
    before: Option<&StackRevision>,
) -> pb::StackRevision {
    let mut row = pb::StackRevision::default();
    let StackRevision { id, author, provenance, is_automatic_rollback, .. } = entry.clone();
    (row.id, row.author, row.commit) = (id, author, provenance.commit);
    row.message = match is_automatic_rollback {
        true => "Automatic rollback".to_owned(),
        false => provenance.message,
    };
    row.changed = entry.changed_since(before).into_iter().cloned().collect();
    let differences = history.differences(before, entry);
    row.differences_omitted = differences.len().saturating_sub(DIFFERENCES_MAX) as u64;
    row.differences = differences.into_iter().take(DIFFERENCES_MAX).map(difference).collect();
    row
}

fn difference(found: Difference) -> pb::RevisionDifference {
    let cut = |text: String| match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    };
    let mut shown = pb::RevisionDifference::default();
    (shown.service, shown.setting) = (found.service, cut(found.setting));
    (shown.before, shown.after) = (found.before.map(cut), found.after.map(cut));
    shown
}
