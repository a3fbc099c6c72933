//! Users' writes. Each gathers its inputs, and then has `admission` plan and commit it.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Error, Id, IdGen, ImageInfo, Note, Result, Service, ServiceSpec, SpecVersion, Time,
};
use skep_manager_core::hosting::Expiry;
use skep_manager_core::{
    Action, Admitted, Change, Content, Key, Object, Plan, Prune, ServiceWrite, StackRequest, Verb,
    View, WriteKind, admit_create_service, admit_put_image, admit_remove_stack,
    admit_update_service, admit_with_secret_variables, backup, bind_external, check_overlap,
    closed_ports, device_warnings, excluded_imports_warning, node_label_warning, revision,
    spec_versions, subscription_warnings, take_accepted, tenant_warnings, updated_template_users,
    volume_warnings,
};
use skep_wire::pb;
use tokio::sync::OwnedMutexGuard;

use super::admission::Commit;
use super::exposure::admit_write;
use super::image::{Found, Lookup};
use super::image_defaults::Write;
use super::{Inner, names, pruned};
use crate::images::hold_by_most;
use crate::raft::ProposeError;
use crate::warnings;

type AdmitStack<'a> =
    dyn Fn(&View, StackRequest, &mut IdGen) -> Result<(Vec<Change>, Vec<Action>)> + Sync + 'a;

impl Inner {
    /// Commits a write that needs no images, and returns the outcome of its last admission.
    pub(super) async fn write<T: Send>(
        &self,
        admit: impl Fn(&View, &mut IdGen) -> Result<(Vec<Change>, T)> + Sync,
    ) -> Result<T> {
        let mut outcome = None;
        let mut draft = |view: &View, ids: &mut IdGen| -> Result<Plan> {
            let (changes, latest) = admit(view, ids)?;
            outcome = Some(latest);
            Ok(changes.into())
        };
        let mut found = Found::default();
        Box::pin(self.submit(&mut found, WriteKind::Plain, Commit::Always, &mut draft)).await?;
        Ok(outcome.expect("the changes come from `admit`"))
    }

    /// Commits `changes`, or returns the refusal if the store has changed since their admission.
    pub(super) async fn propose_admitted(
        &self,
        changes: Vec<Change>,
        lock: Option<OwnedMutexGuard<()>>,
    ) -> Result<Option<Error>> {
        if changes.is_empty() {
            return Ok(None);
        }
        // In a task of its own, so that a client that disconnects does not release the lock early.
        let group = self.group.clone();
        let proposal = tokio::spawn(async move {
            let _lock = lock;
            group.propose(changes).await
        });
        match proposal.await.map_err(|error| Error::internal(error.to_string()))? {
            Ok(_) => Ok(None),
            Err(error @ ProposeError::Refused(_)) => Ok(Some(error.into())),
            Err(error) => Err(error.into()),
        }
    }

    /// Runs every check of such a write, and returns what it would propose.
    pub(super) fn admitted<T>(
        &self,
        admit: &impl Fn(&View, &mut IdGen) -> Result<(Vec<Change>, T)>,
    ) -> Result<Vec<Change>> {
        let mut draft = |view: &View, ids: &mut IdGen| admit(view, ids).map(|it| Plan::from(it.0));
        Ok(self.plan(&Found::default(), WriteKind::Plain, &mut draft)?.changes)
    }

    /// Refuses a stack outside the caller's scope, in the same words whether or not it exists.
    pub(super) fn expect_own_stack(&self, stack: &str) -> Result<()> {
        match &self.stack {
            Some(own) if !self.group.reader().view().is_in_scope(own, stack) => Err(Error::new(
                skep_api::ErrorKind::PermissionDenied,
                format!("Permission denied: `{stack}` is not part of the stack {own}"),
            )
            .hint(format!("use the stack name `{own}`"))),
            _ => Ok(()),
        }
    }

    /// Creates an object and returns its ID.
    pub(super) async fn create<T: Send>(
        &self,
        admit: impl Fn(&View, &mut IdGen) -> Result<Admitted<T>> + Sync,
    ) -> Result<pb::Created> {
        let id = self.write(|view, ids| {
            let Admitted { id, changes } = admit(view, ids)?;
            Ok((changes, id))
        });
        Ok(pb::Created { id: id.await?.to_string() })
    }

    /// Removes the object that `name` resolves to, and returns which one it was.
    pub(super) async fn remove<T>(
        &self,
        name: &str,
        find: impl Fn(&View, &str) -> Result<(Id<T>, String)> + Sync,
        admit: impl Fn(&View, Id<T>) -> Result<Vec<Change>> + Sync,
    ) -> Result<pb::Removed> {
        self.write(|view, _| {
            let (id, name) = find(view, name)?;
            let removed = pb::Removed { id: id.to_string(), name };
            Ok((admit(view, id)?, removed))
        })
        .await
    }

    /// Pins the image of a service's new spec to a digest, and collects warnings for the user.
    async fn pin(
        &self,
        lookup: Lookup,
        spec: &mut ServiceSpec,
        before: Option<&Service>,
        found: &mut Found,
    ) -> Result<()> {
        found.warnings.extend(spec_warnings(&self.group.reader().view(), spec));
        if skep_api::ExternalServer::is_bound(spec) {
            return Box::pin(self.find_dangers(spec, before, found)).await;
        }
        found.warnings.extend(self.check_binds(spec).await.err().map(warnings::missing_bind));
        let had = before.map(|service| service.spec.as_ref());
        let sends_back = !found.is_deploy
            && had.is_some_and(|had| had.task.component.image == spec.task.component.image);
        let write = if sends_back { Write::Edit } else { Write::Deploy };
        Box::pin(self.pin_allowed(lookup, spec, before, found)).await?;
        found.warnings.extend(Box::pin(self.renew_image_defaults(spec, write, before)).await);
        found.place_blobs(&self.group.reader().view(), &*self.images, spec, had)?;
        let image = &spec.task.component.image;
        if had.is_none_or(|had| had.task.component.image != *image) {
            let is_remote_tag = skep_api::Reference::parse(image)
                .is_some_and(|it| it.host.is_some() && it.digest.is_none());
            if (lookup == Lookup::Never || is_remote_tag) && self.images.known(image).is_none() {
                found.warn(warnings::unresolved_defaults(image));
            }
        }
        Box::pin(self.find_secret_variables(spec, had, found)).await?;
        let image = &spec.task.component.image;
        if let Some(app) = Box::pin(self.store.app(image)).await {
            found.apps.insert(image.clone(), app);
        }
        Box::pin(self.find_dangers(spec, before, found)).await?;
        let imports = found.usable_imports(&*self.images, image);
        found.warnings.extend(excluded_imports_warning(
            &self.group.reader().view(),
            spec,
            &imports,
        ));
        if self.stack.is_none() {
            let mut warnings = tenant_warnings(&self.view(), spec);
            warnings.retain(|warning| !found.warnings.contains(warning));
            found.warnings.extend(warnings);
        }
        if let Some(before) = before {
            found.compare(before, spec);
        }
        Ok(())
    }

    pub(super) async fn create_service(
        &self,
        request: pb::CreateServiceRequest,
    ) -> Result<pb::CreateServiceResponse> {
        let lookup = Lookup::parse(&request.resolve_image)?;
        let mut spec = service_spec(request.spec)?;
        if spec.name.is_empty() {
            let prefix = self.stack.as_ref().map(|stack| format!("{stack}_")).unwrap_or_default();
            spec.name = prefix + &names::random();
        }
        let mut found = Found::default();
        found.accepted = take_accepted([&mut spec]);
        found.warnings.extend(bind_external(&self.view(), &mut spec));
        // Refused before its image is looked up: that may take a while.
        admit_create_service(&self.view(), spec.clone(), &mut self.ids.lock())?;
        self.pin(lookup, &mut spec, None, &mut found).await?;
        let stack = spec.labels.get(skep_api::STACK_LABEL).or(self.stack.as_ref());
        let stack = stack.map_or("", String::as_str);
        let (secrets, mut id) = (std::mem::take(&mut found.secrets), Id::from_u128(0));
        let mut draft = |view: &View, ids: &mut IdGen| -> Result<Plan> {
            let created = std::cell::Cell::new(id);
            let create = |view: &View, spec, ids: &mut IdGen| {
                admit_create_service(view, spec, ids)
                    .inspect(|it| created.set(it.id))
                    .map(|it| it.changes)
            };
            let service = (stack, spec.clone());
            let changes = admit_with_secret_variables(view, service, &secrets, ids, &create)?;
            id = created.get();
            Ok(changes.into())
        };
        let plan = self.submit(&mut found, WriteKind::Create, Commit::Always, &mut draft).await?;
        found.warnings.extend(plan.warnings.into_iter().chain(plan.losses));
        found.warnings.extend(self.written_warnings(id));
        Ok(pb::CreateServiceResponse { id: id.to_string(), warnings: Note::texts(found.warnings) })
    }

    pub(super) async fn update_service(
        &self,
        request: pb::UpdateServiceRequest,
    ) -> Result<pb::UpdateServiceResponse> {
        let lookup = Lookup::parse(&request.resolve_image)?;
        let view = self.view();
        let before = view.find_service(&request.id)?;
        let id: Id<Service> = before.id;
        let mut found = Found::default();
        let write = match (request.rollback, request.rollback_to) {
            (true, None) => ServiceWrite::Rollback,
            (true, Some(version)) => ServiceWrite::RollbackTo(SpecVersion(version)),
            (false, Some(_)) => {
                return Err(Error::invalid("rollback_to requires rollback to be set"));
            }
            (false, None) => {
                let mut spec = service_spec(request.spec)?;
                found.accepted = take_accepted([&mut spec]);
                found.warnings.extend(bind_external(&view, &mut spec));
                let first = ServiceWrite::Spec(Box::new(spec.clone()));
                admit_update_service(&view, id, request.version, first)?;
                if let Some(stack) = before.spec.labels.get(skep_api::STACK_LABEL) {
                    let (whole, own) = (self.group.reader().view(), self.stack.as_deref());
                    found.warn_or_stop(revision::keep_own_build(&whole, own, stack, &mut spec));
                }
                self.pin(lookup, &mut spec, Some(before), &mut found).await?;
                let autoscales = before.spec.autoscale().and(spec.autoscale()).is_some();
                if autoscales && spec.mode != before.spec.mode {
                    found.warnings.push(warnings::autoscaled_replicas());
                }
                ServiceWrite::Spec(Box::new(spec))
            }
        };
        let secrets = std::mem::take(&mut found.secrets);
        let mut draft = |view: &View, ids: &mut IdGen| {
            admit_write(view, (before, request.version), write.clone(), &secrets, ids)
                .map(Plan::from)
        };
        let mut writer = self.clone();
        if request.rollback {
            "RollbackService".clone_into(&mut writer.by.call);
            let restored = draft(&view, &mut self.ids.lock())?;
            found = self.check_restored_images(restored.changes).await?;
            found.is_return = true;
        }
        let commit = Commit::of(false, request.losses_first);
        let kind =
            if request.is_from_file { WriteKind::FileUpdate(id) } else { WriteKind::Update(id) };
        let plan = writer.submit(&mut found, kind, commit, &mut draft).await?;
        if commit.defers(&plan) {
            return Ok(pb::UpdateServiceResponse {
                losses: Note::texts(plan.losses),
                ..Default::default()
            });
        }
        let warnings =
            [found.warnings, plan.warnings, plan.losses, self.written_warnings(id)].concat();
        Ok(pb::UpdateServiceResponse { warnings: Note::texts(warnings), ..Default::default() })
    }

    /// Deploys a stack. The whole request is admitted first, then written, in one entry if it fits.
    pub(super) async fn deploy(
        &self,
        mut request: pb::DeployStackRequest,
        admit_stack: &AdmitStack<'_>,
    ) -> Result<pb::DeployStackResponse> {
        let lookup = Lookup::parse(&request.resolve_image)?;
        self.expect_own_stack(&request.stack)?;
        let commit = Commit::of(request.dry_run, request.losses_first);
        let (base, with_values) = (request.base.take(), request.with_values);
        let (expires, variables) = (request.expires.take(), std::mem::take(&mut request.variables));
        let expiry = match (expires.as_deref(), request.expiry_lasts) {
            _ if request.is_restore => Expiry::Unchanged,
            (Some(value), true) => Expiry::Lasting(value),
            (value, _) => Expiry::OfFile(value),
        };
        let mut found = Found::default();
        found.is_return = request.is_restore;
        let mut stack = stack_request(request)?;
        Box::pin(self.pin_stack(lookup, &mut stack, admit_stack, &mut found)).await?;
        let mut versions = BTreeMap::new();
        let mut draft = |view: &View, ids: &mut IdGen| -> Result<Plan> {
            let (mut changes, actions) = admit_stack(view, stack.clone(), ids)?;
            if let Some(base) = &base {
                check_overlap(view, &stack.stack, &base.services, &changes)?;
            }
            // A dry run leaves no version, and any write of the leader changes the next one.
            if commit != Commit::Never {
                versions = spec_versions(view, &stack.stack, &changes);
            }
            pruned::record(&self.view(), &stack.stack, &mut changes);
            Ok(Plan { actions, ..Plan::from(changes) })
        };
        let kind = WriteKind::Deploy { stack: &stack, expiry, variables: &variables };
        let mut plan = self.submit(&mut found, kind, commit, &mut draft).await?;
        if commit.defers(&plan) {
            return Ok(pb::DeployStackResponse {
                losses: Note::texts(plan.losses),
                ..Default::default()
            });
        }
        let view = self.view();
        let (of_services, of_expiry) = if commit == Commit::Never {
            mark_new_runs(&view, &plan.changes, &mut plan.actions);
            let expiry = expires.as_ref().map(warnings::planned_expiry);
            (self.predict_shell(&plan.changes, &stack.services), expiry)
        } else {
            let deployed = stack.services.iter().filter_map(|spec| view.service_named(&spec.name));
            let written = deployed.flat_map(|service| self.written_warnings(service.id));
            (written.collect(), expiry_notice(&view, &stack.stack))
        };
        let warnings = found.warnings.into_iter().chain(plan.warnings).chain(of_services);
        let reported = |it: &Action| {
            deployed_action(it, &versions, with_values.then_some((&view, &*plan.changes)))
        };
        Ok(pb::DeployStackResponse {
            actions: plan.actions.iter().map(reported).collect(),
            warnings: Note::texts(warnings.chain(of_expiry).chain(plan.losses)),
            ..Default::default()
        })
    }

    /// Pins the images of a stack's services, and collects the warnings about them.
    async fn pin_stack(
        &self,
        lookup: Lookup,
        stack: &mut StackRequest,
        admit_stack: &AdmitStack<'_>,
        found: &mut Found,
    ) -> Result<()> {
        let view = self.view();
        found.accepted = take_accepted(&mut stack.services);
        found.warnings.extend(stack.services.iter_mut().flat_map(|it| bind_external(&view, it)));
        // Admission does so too, but the warnings about routes must see the passwords.
        stack.keep_logins(&view);
        // Refused before its images are looked up: that may take a while.
        let (unpinned, _) = admit_stack(&view, stack.clone(), &mut self.ids.lock())?;
        (found.is_deploy, found.configs) = (true, stack.configs.clone());
        let (whole, scope) = (self.group.reader().view(), self.stack.as_deref());
        for spec in &mut stack.services {
            found.warn_or_stop(revision::keep_own_build(&whole, scope, &stack.stack, spec));
            self.pin(lookup, spec, view.service_named(&spec.name), found).await?;
        }
        stack.secrets.append(&mut found.secrets);
        if lookup != Lookup::Never {
            Box::pin(self.check_successors(&view, &unpinned, &stack.services)).await?;
        }
        Ok(())
    }

    /// Refuses to prune a service that runs for a new one that has no image.
    async fn check_successors(
        &self,
        view: &View,
        changes: &[Change],
        pinned: &[ServiceSpec],
    ) -> Result<()> {
        let runs = |id| view.tasks_of(id).any(|it| it.status.state == skep_api::TaskState::Running);
        let pruned = changes.iter().find_map(|change| match change {
            Change::Remove(Key::Service(id)) if runs(*id) => view.service(*id),
            _ => None,
        });
        for change in changes {
            if let (Some(old), Change::Create(Object::Service(new))) = (pruned, change)
                && let Some(new) = pinned.iter().find(|it| it.name == new.spec.name)
                && self.lacks_image(new).await
            {
                return Err(Error::invalid(format!(
                    "service {} would be removed, but the swarm has no image {} for service {}",
                    old.spec.name, new.task.component.image, new.name
                ))
                .hint("build or load the image, or deploy without --prune"));
            }
        }
        Ok(())
    }

    /// Replaces the content of a secret or a config.
    pub(super) async fn rotate(
        &self,
        admit: impl Fn(&View, &mut IdGen) -> Result<(Vec<Change>, Vec<Action>)> + Sync,
    ) -> Result<pb::RotateResponse> {
        let written = self.write(|view, ids| {
            let (changes, actions) = admit(view, ids)?;
            Ok((changes.clone(), (view.clone(), changes, actions)))
        });
        let (before, changes, actions) = written.await?;
        let view = self.view();
        let apps = self.open_subscribers(&before, &changes).await;
        let mut warnings = BTreeSet::from_iter(subscription_warnings(&before, &changes, &apps));
        for spec in updated_template_users(&view, &actions) {
            // The rotation is committed, so it must not be reported as failed.
            warnings.extend(
                Box::pin(self.check_exposure(spec, &[])).await.unwrap_or_default().into_notes(),
            );
        }
        let warning = match actions.first() {
            None => Some(warnings::same_content()),
            Some(first) if first.verb == Verb::Create => file_has_it(&view, first),
            Some(_) => None,
        };
        let actions = actions.iter().map(action).collect();
        Ok(pb::RotateResponse {
            actions,
            warnings: Note::texts(warning.into_iter().chain(warnings)),
        })
    }

    /// Records an image that one manager loaded, once a majority of managers hold it.
    pub(super) async fn put_image(&self, request: pb::PutImageRequest) -> Result<()> {
        let info = request.image.ok_or_else(|| Error::invalid("the request has no image"))?;
        let info = ImageInfo::try_from(info)?;
        let (name, from) = (&request.name, &request.from);
        if let Some(stack) = &self.stack {
            let owner = self.group.reader().view().image_owner(stack);
            return self.put_tenant_image(&owner, name, from).await;
        }
        hold_by_most(&self.group, &self.store, info.digest, name, from).await?;
        self.write(|view, ids| {
            let mut changes = admit_put_image(view, name, info.clone(), ids)?;
            changes.extend(view.note_push(name, request.is_pushed.then_some(info.digest)));
            Ok((changes, ()))
        })
        .await
    }

    pub(super) async fn remove_stack(&self, stack: &str) -> Result<pb::RemoveStackResponse> {
        self.expect_own_stack(stack)?;
        let actions = self.write(|view, _| {
            let (mut changes, actions) = admit_remove_stack(view, stack)?;
            changes.extend(pruned::forget(&self.view(), stack));
            changes.extend(backup::restore::forget(view, stack));
            changes.extend(Expiry::Lasting("never").admit(view, stack, view.time())?);
            Ok((changes, actions))
        });
        let actions = actions.await?;
        Ok(pb::RemoveStackResponse { actions: actions.iter().map(action).collect() })
    }
}

/// The warnings about a spec that do not depend on its image.
fn spec_warnings(view: &View, spec: &ServiceSpec) -> Vec<Note> {
    let mut warnings = closed_ports(view, spec);
    warnings.extend(node_label_warning(view, spec));
    warnings.extend(volume_warnings(view, spec));
    warnings.extend(backup::warnings(view, spec));
    warnings.extend(device_warnings(view, spec));
    warnings
}

/// Marks the unchanged migrations that would run again. This is only for a dry run, because
/// `--rollback-on-failure` rolls back every service that a deploy lists with changes.
fn mark_new_runs(view: &View, changes: &[Change], actions: &mut [Action]) {
    let run = |it: &Service| (it.job.map(|job| job.iteration), it.spec.task.force_update);
    for change in changes {
        if let Change::Update(Object::Service(next)) = change
            && view.service(next.id).is_some_and(|stored| run(stored) != run(next))
            && let Some(action) = actions.iter_mut().find(|it| it.key == Key::Service(next.id))
            && action.changes.is_empty()
        {
            action.changes.push("runs again");
        }
    }
}

fn expiry_notice(view: &View, stack: &str) -> Option<Note> {
    let date = Time::from_secs(view.stack_expiry(stack)?.since(Time::ZERO).as_secs());
    Some(warnings::expiry(stack, date))
}

/// The warning that a stack's file may now be outdated.
fn file_has_it(view: &View, made: &Action) -> Option<Note> {
    let stack = view.stack_of(made.key).filter(|stack| !stack.is_empty())?;
    let (kind, _) = made.key.parts();
    let reason = match made.key {
        Key::Config(_) => ": the next deploy overrides this change",
        _ => "",
    };
    Some(warnings::outdated_file(stack, kind, reason))
}

pub(super) fn stack_request(request: pb::DeployStackRequest) -> Result<StackRequest> {
    Ok(StackRequest {
        stack: request.stack,
        networks: all(request.networks)?,
        secrets: all(request.secrets)?,
        configs: all(request.configs)?,
        services: all(request.services)?,
        external_networks: request.external_networks,
        prune: if request.prune { Prune::Remove } else { Prune::Keep },
        content: if request.fixed_content { Content::Fixed } else { Content::Rotates },
    })
}

fn service_spec(spec: Option<pb::ServiceSpec>) -> Result<ServiceSpec> {
    let spec = spec.ok_or_else(|| Error::invalid("the request has no service spec"))?;
    Ok(ServiceSpec::try_from(spec)?)
}

fn all<P, D: TryFrom<P, Error = skep_wire::WireError>>(messages: Vec<P>) -> Result<Vec<D>> {
    messages.into_iter().map(|message| D::try_from(message).map_err(Error::from)).collect()
}

/// A deploy's action, with its service's version. Its values need the state and the uncommitted changes.
fn deployed_action(
    done: &Action,
    versions: &BTreeMap<String, u64>,
    dry_run: Option<(&View, &[Change])>,
) -> pb::Action {
    let is_service = matches!(done.key, Key::Service(_)) && done.verb != Verb::Remove;
    let spec_version = versions.get(&done.name).copied().filter(|_| is_service);
    let values = dry_run.map(|(view, changes)| revision::changed_values(view, changes, done.key));
    let values = values.into_iter().flatten();
    let values = values.map(|(setting, [old, new])| pb::ChangedValue { setting, old, new });
    pb::Action { spec_version, values: values.collect(), ..action(done) }
}

pub(super) fn action(action: &Action) -> pb::Action {
    let verb = match action.verb {
        Verb::Create => pb::ActionVerb::Create,
        Verb::Update => pb::ActionVerb::Update,
        Verb::Remove => pb::ActionVerb::Remove,
    };
    let kind = match action.key {
        Key::Service(_) => pb::ActionKind::Service,
        Key::Network(_) => pb::ActionKind::Network,
        Key::Secret(_) => pb::ActionKind::Secret,
        Key::Config(_) => pb::ActionKind::Config,
        _ => pb::ActionKind::Other,
    };
    pb::Action {
        verb: verb.into(),
        kind: kind.into(),
        name: action.name.clone(),
        id: action.key.parts().1,
        changes: action.changes.iter().map(|part| (*part).to_owned()).collect(),
        ..Default::default()
    }
}
