//! The `Revisions` service.

use skep_api::{
    Error, ErrorKind, IdGen, Note, Provenance, Reference, Result, RevisionOrigin, ServiceSpec,
    excerpt,
};
use skep_manager_core::revision::{self, Choice, Difference, History, Pruned, StackRevision};
use skep_manager_core::{Action, Change, Plan, Prune, View, WriteKind, pinned_digest};
use skep_wire::pb;
use tonic::Request;

use super::admission::Commit;
use super::image::Found;
use super::write::action;
use super::{Control, Inner, pruned};
use crate::images::fetch_unnamed;
use crate::response::{RpcResult, answer};
use crate::warnings;

/// The differences that are listed for one revision, and the characters of each value. A hundred
/// revisions then fit into a response.
const DIFFERENCES_MAX: usize = 100;
const VALUE_CHARS_MAX: usize = 300;

impl Control {
    pub(crate) async fn list_revisions(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::ListRevisionsResponse> {
        let control = self.current_for_caller(request.extensions(), "ListRevisions").await?;
        answer(Ok(Box::pin(control.0.list_revisions(&request.get_ref().name)).await))
    }

    pub(crate) async fn restore_revision(
        &self,
        request: Request<pb::RestoreRevisionRequest>,
    ) -> RpcResult<pb::RestoreRevisionResponse> {
        if request.get_ref().reset {
            let control = self.current_for_caller(request.extensions(), "ResetStack").await?;
            return answer(Box::pin(control.0.reset_stack(request.get_ref())).await);
        }
        let control = self.current_for_caller(request.extensions(), "RollbackStack").await?;
        let this = control.0.offering_shell(request.get_ref().offers_shell);
        answer(Box::pin(this.restore_revision(request.get_ref())).await)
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
    /// Deploys a stack for a client.
    pub(super) async fn deploy_from(
        &self,
        request: pb::DeployStackRequest,
    ) -> Result<pb::DeployStackResponse> {
        if request.expires.is_some() {
            crate::timekeeper::catch_up(&self.group).await;
        }
        let provenance = Provenance::new(request.commit.clone(), request.message.clone())?;
        let this = Self { provenance, ..self.offering_shell(request.offers_shell) };
        let tried = if request.dry_run { request.services.clone() } else { Vec::new() };
        let done = this.deploy(request, &skep_manager_core::admit_stack).await?;
        for spec in tried {
            this.check_binds(&ServiceSpec::try_from(spec)?).await?;
        }
        Ok(done)
    }

    async fn list_revisions(&self, stack: &str) -> pb::ListRevisionsResponse {
        let whole = self.group.reader().view();
        let view = self.stack.as_deref().map_or_else(|| whole.clone(), |own| whole.of_stack(own));
        let history = History::of(&view, stack, &pruned_in(&view));
        let (entries, setbacks) = (Vec::from_iter(history.entries()), history.setbacks());
        let mut response = pb::ListRevisionsResponse::default();
        for (index, entry) in entries.iter().enumerate() {
            let mut row = row(&history, entry, entries.get(index + 1).copied());
            row.at_ns = view.date_of_past(entry.at).as_nanos();
            let number = index as u32 + 1;
            row.has_failed = setbacks.failed.contains(&number);
            row.is_rolled_back = setbacks.rolled_back.contains(&number);
            if let Err(error) = self.try_rollback(&whole, stack, &history, &entry.id).await {
                row.refusal = error.message;
            }
            response.revisions.push(row);
        }
        response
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
        let mut draft = |view: &View, ids: &mut IdGen| -> Result<Plan> {
            let mut plan = self.draft_rollback(view, stack, id, prune, ids)?;
            if is_repeated && plan.actions.is_empty() {
                let history = History::of(view, stack, &pruned_in(view));
                (plan.changes, plan.actions) = history.admit_completion(ids)?;
            }
            Ok(plan)
        };
        // The images to fetch and the note in the history follow from a plan.
        let (mut found, kind) = (Found::default(), WriteKind::Rollback);
        let mut plan = self.submit(&mut found, kind, Commit::Never, &mut draft).await?;
        let images = self.fetch_restored_images(std::mem::take(&mut plan.changes)).await?;
        if Commit::of(request.dry_run, request.losses_first).defers(&plan) {
            return Ok(pb::RestoreRevisionResponse {
                losses: Note::texts(plan.losses),
                ..Default::default()
            });
        } else if !request.dry_run {
            if !plan.actions.is_empty() {
                self.amend_history(stack, |it| it.announce_rollback(id, &request.revision)).await?;
            }
            let provenance = history.rollback_provenance(revision, &request.revision);
            let writer = Self { provenance, ..self.clone() };
            plan = writer.submit(&mut found, kind, Commit::Always, &mut draft).await?;
            if is_repeated {
                // A client that never confirms could otherwise never go further back.
                self.confirm_rollback(stack).await?;
            }
        }
        Ok(pb::RestoreRevisionResponse {
            id: id.clone(),
            actions: plan.actions.iter().map(action).collect(),
            warnings: [notes, Note::texts([plan.warnings, plan.losses, images].concat())].concat(),
            ..Default::default()
        })
    }

    async fn reset_stack(
        &self,
        request: &pb::RestoreRevisionRequest,
    ) -> Result<pb::RestoreRevisionResponse> {
        let stack = &request.stack;
        self.expect_own_stack(stack)?;
        let mut draft = |view: &View, ids: &mut IdGen| -> Result<Plan> {
            let history = History::of(view, stack, &pruned_in(view));
            Ok(self.plan_of(stack, history.admit_reset(ids)?))
        };
        let provenance =
            Provenance::of_manager("Reset to the starter", Some(RevisionOrigin::Reset));
        let writer = Self { provenance, ..self.clone() };
        let (mut found, kind) = (Found::default(), WriteKind::Rollback);
        let mut plan = writer.submit(&mut found, kind, Commit::Never, &mut draft).await?;
        let images = self.fetch_restored_images(std::mem::take(&mut plan.changes)).await?;
        if !request.dry_run {
            plan = writer.submit(&mut found, kind, Commit::Always, &mut draft).await?;
        }
        if let Some(tenant) = self.view().tenant_of_stack(stack).filter(|it| it.suspended) {
            let name = &tenant.name;
            plan.warnings.push(warnings::suspended_tenant(name));
        }
        Ok(pb::RestoreRevisionResponse {
            actions: plan.actions.iter().map(action).collect(),
            effects: revision::reset_effects(&plan.actions),
            warnings: Note::texts([plan.warnings, images].concat()),
            losses: Note::texts(plan.losses),
            ..Default::default()
        })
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
        request: &pb::PinNodeRequest,
        wanted: &str,
    ) -> Result<pb::PinNodeResponse> {
        let view = self.view();
        let stack = match &request.stack {
            Some(stack) => stack.as_str(),
            None => revision::stack_on(&view, view.find_node(&request.node)?)?,
        };
        let id = History::of(&view, stack, &pruned_in(&view)).find(wanted)?.id.clone();
        let draft = |view: &View, ids: &mut IdGen| -> Result<_> {
            let history = History::of(view, stack, &pruned_in(view));
            let (revision, node) = (history.find(&id)?, view.find_node(&request.node)?);
            let mut rollback = history.draft_pin(revision, node, ids)?;
            self.with_admission(view, &Found::default(), |it| it.complete(view, &mut rollback))?;
            let pins = history.admit_pin(revision, node, &rollback)?;
            Ok((rollback, pins))
        };
        let rollback = self.admitted(&draft)?;
        let images = self.fetch_restored_images(rollback).await?;
        self.write(|view, ids| {
            let (_, pins) = draft(view, ids)?;
            let response = pb::PinNodeResponse {
                services: pins.services,
                warnings: Note::texts([pins.warnings, images.clone()].concat()),
            };
            Ok((pins.changes, response))
        })
        .await
    }

    /// Refuses `changes` unless their images can be had. Returns the warnings.
    async fn fetch_restored_images(&self, changes: Vec<Change>) -> Result<Vec<Note>> {
        self.expect_loaded_images(&changes).await?;
        let found = self.check_restored_images(changes).await?;
        if let Some((image, error)) = &found.lost {
            return Err(missing_image(image, &format!("cannot be downloaded: {}", error.message)));
        }
        Ok(found.warnings)
    }

    /// Runs those checks of a rollback that need no registry. `history` is the caller's in `whole`.
    async fn try_rollback(
        &self,
        whole: &View,
        stack: &str,
        history: &History<'_>,
        id: &str,
    ) -> Result<()> {
        let mut draft = |view: &View, ids: &mut IdGen| -> Result<Plan> {
            match self.stack {
                None => self.draft_return(stack, history, id, Prune::Keep, ids),
                // A stack's credential is admitted against two views, each with its own history.
                Some(_) => self.draft_rollback(view, stack, id, Prune::Keep, ids),
            }
        };
        let plan = self.with_admission(whole, &Found::default(), |it| {
            it.validate(whole, WriteKind::Rollback, &mut self.ids.lock(), &mut draft)
        })?;
        self.expect_loaded_images(&plan.changes).await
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

    fn draft_rollback(
        &self,
        view: &View,
        stack: &str,
        id: &str,
        prune: Prune,
        ids: &mut IdGen,
    ) -> Result<Plan> {
        let history = History::of(view, stack, &pruned_in(view));
        self.draft_return(stack, &history, id, prune, ids)
    }

    fn draft_return(
        &self,
        stack: &str,
        history: &History<'_>,
        id: &str,
        prune: Prune,
        ids: &mut IdGen,
    ) -> Result<Plan> {
        Ok(self.plan_of(stack, history.admit_rollback(history.find(id)?, prune, ids)?))
    }

    fn plan_of(
        &self,
        stack: &str,
        (mut changes, actions, warnings): (Vec<Change>, Vec<Action>, Vec<Note>),
    ) -> Plan {
        pruned::record(&self.view(), stack, &mut changes);
        Plan { actions, warnings, ..Plan::from(changes) }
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
