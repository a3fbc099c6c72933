//! The `Projects` service.
//!
//! A visitor's services also have a row for each save that no service uses, such as the last one of a
//! removed service. Its ID is `STACK/SERVICE`, which `GetProject` accepts.

use skep_api::{
    Error, Provenance, Result, RevisionOrigin, STACK_LABEL, Service, ServiceSpec, Tenant, Time,
    excerpt,
};
use skep_manager_core::hosting::{ApiFormat, Balance, Loan, Visitor, last_error};
use skep_manager_core::revision::{self, History, Version};
use skep_manager_core::{View, editing, pinned_digest};
use skep_wire::pb;
use tonic::Request;

use super::revisions::pruned_in;
use super::sources::{Code, code_of};
use super::tenants::state_of;
use super::{Control, Inner};
use crate::response::{RpcResult, answer};

/// Precedes the message of the version that a revision restores.
const RESTORED: &str = "Restored: ";

impl Control {
    pub(crate) async fn list_visitors(
        &self,
        request: Request<pb::ListVisitorsRequest>,
    ) -> RpcResult<pb::ListVisitorsResponse> {
        let control = self.current_for_caller(request.extensions(), "ListVisitors").await?;
        answer(Ok(control.0.list_visitors(&request.get_ref().invitation)))
    }

    pub(crate) async fn get_project(
        &self,
        request: Request<pb::ProjectVersionName>,
    ) -> RpcResult<pb::Project> {
        let control = self.current_for_caller(request.extensions(), "GetProject").await?;
        answer(Box::pin(control.0.get_project(request.get_ref())).await)
    }

    pub(crate) async fn list_lent_upstreams(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::ListLentUpstreamsResponse> {
        let control = self.current_for_caller(request.extensions(), "ListLentUpstreams").await?;
        let (own, stack) = (control.view(), &request.get_ref().name);
        let missing = || Error::not_found(format!("no tenant has the stack {}", excerpt(stack)));
        answer(own.tenant_of_stack(stack).ok_or_else(missing).map(|tenant| {
            // A stack's view has no invitations.
            let balances = Loan::balances(&self.0.group.reader().view(), &tenant.name);
            let mut response = pb::ListLentUpstreamsResponse::default();
            response.upstreams.extend(balances.into_iter().map(balance_row));
            response
        }))
    }

    pub(crate) async fn list_written_files(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::WrittenFiles> {
        let control = self.current_for_caller(request.extensions(), "ListWrittenFiles").await?;
        let view = control.view();
        answer(view.find_service(&request.get_ref().name).map(|service| {
            let mut response = pb::WrittenFiles::default();
            response.tasks.extend(self.0.written_files.of(&view, service.id));
            response
        }))
    }

    pub(crate) async fn report_written_files(
        &self,
        request: Request<pb::WrittenFiles>,
    ) -> RpcResult<pb::ReportWrittenFilesResponse> {
        let node = crate::logs::node(&request);
        answer(node.map(|node| {
            let view = self.0.group.reader().view();
            self.0.written_files.report(&view, node, request.into_inner().tasks);
            pb::ReportWrittenFilesResponse::default()
        }))
    }

    pub(crate) async fn list_versions(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::ListVersionsResponse> {
        let control = self.current_for_caller(request.extensions(), "ListVersions").await?;
        answer(control.0.list_versions(&request.get_ref().name))
    }

    pub(crate) async fn restore_version(
        &self,
        request: Request<pb::ProjectVersionName>,
    ) -> RpcResult<pb::SaveSourcesResponse> {
        let control = self.current_for_caller(request.extensions(), "RestoreVersion").await?;
        answer(Box::pin(control.0.restore_version(request.get_ref())).await)
    }

    pub(crate) async fn save_project(
        &self,
        request: Request<pb::SaveProjectRequest>,
    ) -> RpcResult<pb::SaveSourcesResponse> {
        let control = self.current_for_caller(request.extensions(), "SaveSources").await?;
        answer(control.save(request.into_inner()).await)
    }

    pub(crate) async fn share_project(
        &self,
        request: Request<pb::ShareProjectRequest>,
    ) -> RpcResult<pb::ShareProjectResponse> {
        let control = self.current_for_caller(request.extensions(), "ShareProject").await?;
        let pb::ShareProjectRequest { service, is_shared, .. } = request.get_ref();
        let written = control.0.write(|view, _| {
            let changes = Visitor::admit_sharing(view, view.find_service(service)?, *is_shared)?;
            Ok((changes, pb::ShareProjectResponse::default()))
        });
        answer(written.await)
    }

    pub(crate) async fn get_shared_project(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::SharedProject> {
        let control = self.current_for_caller(request.extensions(), "GetSharedProject").await?;
        let view = self.0.group.reader().view();
        let tenant = control.0.stack.as_ref().and_then(|stack| view.tenant_of_stack(stack));
        answer(Visitor::find_shared(&view, tenant, &request.get_ref().name).map(|(_, owner)| {
            let mut shared = pb::SharedProject::default();
            shared.owner.clone_from(&owner.name);
            shared
        }))
    }
}

impl Inner {
    fn list_visitors(&self, invitation: &str) -> pb::ListVisitorsResponse {
        let view = self.view();
        let date = view.date(self.group.reader().clock.now());
        let is_wanted = |tenant: &&Tenant| match view.get::<Visitor>(&tenant.name) {
            Some(visitor) => invitation.is_empty() || visitor.invitation == invitation,
            None => invitation.is_empty() && self.stack.is_some(),
        };
        pb::ListVisitorsResponse {
            now_ns: date.as_nanos(),
            visitors: view
                .tenants()
                .filter(is_wanted)
                .map(|it| {
                    let mut row = visitor_row(&view, it, date);
                    // A tenant's view has no invitations.
                    row.is_invitation_removed &= self.stack.is_none();
                    row
                })
                .collect(),
        }
    }

    async fn get_project(&self, name: &pb::ProjectVersionName) -> Result<pb::Project> {
        let view = self.view();
        let (mut spec, sources) = match name.service.split_once('/') {
            Some((stack, service)) => {
                let (owner, spec) = unused_save(&view, (stack, service), &name.image)?;
                let code = (spec.task.component.image.clone(), None);
                (spec, self.read_sources(Some(owner), &code).await?)
            }
            None => {
                let service = view.find_service(&name.service)?;
                let (code, _) = self.find_version(service, &name.image)?;
                ((*service.spec).clone(), self.get_sources(service, &code).await?)
            }
        };
        spec.task.component.registry_auth = None;
        let configs = spec.task.component.configs.iter().filter_map(|it| view.config(it.id));
        let project = pb::Project {
            configs: configs.map(|config| (&config.spec).into()).collect(),
            spec: Some((&spec).into()),
            sources: Some(sources),
        };
        Ok(project)
    }

    fn list_versions(&self, name: &str) -> Result<pb::ListVersionsResponse> {
        let service = self.view().find_service(name)?.clone();
        let (view, mut response) =
            (self.group.reader().view(), pb::ListVersionsResponse::default());
        let Some(history) = history_of(&view, &service) else {
            let why = "Saves are kept only for a stack's services.";
            why.clone_into(&mut response.retention);
            return Ok(response);
        };
        for version in kept_versions(&view, &history, &service) {
            let mut row = pb::ProjectVersion::default();
            (row.image, row.has_failed) = (version.image.to_owned(), version.has_failed);
            row.at_ns = view.date_of_past(version.entry.at).as_nanos();
            row.author.clone_from(&version.entry.author);
            row.message.clone_from(&version.entry.provenance.message);
            response.versions.push(row);
        }
        if let Some(image) = pinned_digest(&service.spec.task.component.image) {
            let save = self.charge_for(&service, image);
            response.retention = revision::retention_rule(&view, &service.meta.stack, &save);
        }
        Ok(response)
    }

    async fn restore_version(
        &self,
        name: &pb::ProjectVersionName,
    ) -> Result<pb::SaveSourcesResponse> {
        let stack = self.view().find_service(&name.service)?.meta.stack.clone();
        let _turn = self.store.edit_turn(&stack).await;
        let service = self.view().find_service(&name.service)?.clone();
        let (code, earlier) = self.find_version(&service, &name.image)?;
        // The service must not change to an image that no manager has.
        let (store, _) = self.open_sources(&service, &code).await?;
        let saves = editing::saves(&self.group.reader().view(), &service);
        let message = format!("{RESTORED}{}", earlier.message.trim_start_matches(RESTORED));
        let origin = match earlier.origin {
            Some(RevisionOrigin::Save(save)) => Some(self.charge_for(&service, save.image)),
            _ => None,
        };
        let provenance = Provenance::of_manager(&message, origin.map(RevisionOrigin::Save));
        let restored = self.update_to(&service, code, provenance).await;
        if !self.is_dry_run() {
            self.release_saves(&store, &stack, &saves).await;
        }
        restored
    }

    /// The version of `service` with that image, and where it comes from.
    fn find_version(&self, service: &Service, image: &str) -> Result<(Code, Provenance)> {
        if image.is_empty() || image == service.spec.task.component.image {
            return Ok((code_of(service), Provenance::default()));
        }
        let view = self.group.reader().view();
        let found = history_of(&view, service).and_then(|history| {
            let versions = kept_versions(&view, &history, service);
            let version = versions
                .iter()
                .filter(|it| it.image == image)
                .max_by_key(|it| it.save.is_some())?;
            let code = (image.to_owned(), history.login_for(version, service));
            let origin = version.save.cloned().map(RevisionOrigin::Save);
            Some((code, Provenance::of_manager(&version.entry.provenance.message, origin)))
        });
        found.ok_or_else(|| {
            let (name, image) = (&service.spec.name, excerpt(image));
            Error::not_found(format!("service {name} has no version `{image}`"))
                .hint("choose one from its history")
        })
    }
}

pub(super) fn history_of<'a>(view: &'a View, service: &'a Service) -> Option<History<'a>> {
    Some(History::of(view, service.spec.labels.get(STACK_LABEL)?, &pruned_in(view)))
}

/// The owner and the spec of a service's unused save, or of its failed save with that `image`. `view`
/// has only the caller's tenants.
fn unused_save<'a>(
    view: &'a View,
    (stack, service): (&str, &str),
    image: &str,
) -> Result<(&'a Tenant, ServiceSpec)> {
    let find = || {
        let owner = view.tenant_of_stack(stack)?;
        let history = History::of(view, stack, &pruned_in(view));
        let version = match image {
            "" => history.unused_saves().remove(service),
            _ => history.failed_save(service).filter(|it| it.image == image),
        };
        Some((owner, history.spec(version?.entry, service)?.clone()))
    };
    find().ok_or_else(|| {
        Error::not_found(format!("service {} has no such save", excerpt(service)))
            .hint("list the visitor's services again")
    })
}

/// The rows of a stack's unused saves.
fn unused_rows(view: &View, stack: &str) -> Vec<pb::VisitorService> {
    let history = History::of(view, stack, &pruned_in(view));
    let rows = history.unused_saves().into_iter().map(|(name, version)| {
        let mut row = pb::VisitorService::default();
        (row.id, row.name) = (format!("{stack}/{name}"), name.to_owned());
        row.saved_at_ns = Some(view.date_of_past(version.entry.at).as_nanos());
        // The row of an existing service has its failed save.
        let failed = history.failed_save(name).filter(|_| view.service_named(name).is_none());
        let failed = failed.filter(|it| it.image != version.image);
        row.failed_image = failed.map(|it| it.image.to_owned()).unwrap_or_default();
        row
    });
    rows.collect()
}

/// The versions whose images the swarm keeps for the service's owner.
fn kept_versions<'a>(view: &View, history: &'a History<'_>, service: &Service) -> Vec<Version<'a>> {
    let needed = view.images_needed(view.tenant_of_service(service.id));
    let mut versions = history.versions(&service.spec.name);
    versions.retain(|it| pinned_digest(it.image).is_some_and(|digest| needed.contains(&digest)));
    versions
}

fn balance_row(balance: Balance) -> pb::UpstreamBalance {
    let (mut row, (format, method, path)) = (pb::UpstreamBalance::default(), balance.example);
    row.set_format(match format {
        ApiFormat::Anthropic => pb::ApiFormat::Anthropic,
        ApiFormat::OpenAi => pb::ApiFormat::Openai,
        _ => pb::ApiFormat::Other,
    });
    (row.name, row.allow, row.method, row.path) = (balance.name, balance.allow, method, path);
    (row.budget, row.left) = (balance.budget, balance.left);
    row.is_limited_by_total = balance.is_limited_by_total;
    row
}

fn visitor_row(view: &View, tenant: &Tenant, date: Time) -> pb::Visitor {
    let visitor = view.get::<Visitor>(&tenant.name);
    let mut row = pb::Visitor::default();
    let is_barred = tenant.suspended && !view.has_only_expired(tenant, date);
    let state = if is_barred { "suspended" } else { state_of(tenant, date) };
    (row.name, row.state) = (tenant.name.clone(), state.to_owned());
    row.invitation = visitor.map(|it| it.invitation.clone()).unwrap_or_default();
    row.is_invitation_removed = visitor.is_some_and(|it| it.is_invitation_removed(view));
    row.expires_at_ns = tenant.expires_at_ns;
    row.deleted_at_ns = view.deletion_date(tenant).map(Time::as_nanos);
    let own = History::of(view, &tenant.name, &pruned_in(view));
    row.starter_revision = own.starter().map(|starter| starter.id.clone()).unwrap_or_default();
    for service in view.services().filter(|it| tenant.stacks.contains(&it.meta.stack)) {
        let history = history_of(view, service);
        let versions =
            history.as_ref().map(|it| it.versions(&service.spec.name)).unwrap_or_default();
        let failed = history.as_ref().and_then(|it| it.failed_save(&service.spec.name));
        let saved = versions.iter().find(|version| version.save.is_some());
        let mut shown = pb::VisitorService::default();
        (shown.id, shown.name) = (service.id.to_string(), service.spec.name.clone());
        shown.is_editable = service.workload.as_ref().is_some_and(|it| !it.content.is_compiled());
        shown.is_shared = visitor.is_some_and(|it| it.shares(service));
        shown.saved_at_ns = saved.map(|version| view.date_of_past(version.entry.at).as_nanos());
        shown.failed_image = failed.map(|version| version.image.to_owned()).unwrap_or_default();
        let error =
            last_error(view, service, None).or_else(|| last_error(view, service, failed.as_ref()));
        error.unwrap_or_default().clone_into(&mut shown.error);
        row.services.push(shown);
    }
    row.services.extend(tenant.stacks.iter().flat_map(|stack| unused_rows(view, stack)));
    row
}
