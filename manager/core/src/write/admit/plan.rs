//! The steps that every write of a user passes, from its draft to the changes to propose.
//!
//! | step | does |
//! |---|---|
//! | draft | an `admit_*` function turns the request into changes |
//! | [`Admission::complete`] | records what the services' images are |
//! | [`Admission::check`] | records owners and roll-outs, and applies the rules that span objects |
//! | report | lists the notes and the losses, and refuses the dangers that the caller has not accepted |
//! | record | adds the audit entry and the stacks' revisions |

use std::collections::BTreeMap;

use skep_api::capability::{INTERPRETERS, INVOKE};
use skep_api::{
    App, Author, Danger, Id, IdGen, ImageInfo, Note, Provenance, Result, Role, Secret, Service,
    Time, TriggerSummary, Warnings, Workload, WorkloadKind,
};

use super::audit::note_scoped_deed;
use super::command::admit_library;
use super::dangers::{judge, record_variables, unset_variables};
use super::docker_api::admit_docker_api;
use super::imports::admit_imports;
use super::network_update::unapplied_network_changes;
use super::port_limits::admit_ports;
use super::rollout::note_rollouts;
use super::route_secret::admit_route_secrets;
use super::update_guard::window_notices;
use super::upstreams::admit_upstreams;
use super::{
    Action, StackRequest, admit_owner, admit_put_image, admit_workload, subscription_warnings,
};
use crate::query::capabilities::note_interfaces;
use crate::query::in_shell::admit_shell_use;
use crate::state::{Change, Object, View};
use crate::write::decide::placement_warnings;
use crate::write::hosting::Expiry;
use crate::write::losses::{Occasion, losses};
use crate::write::revision::{self, Pruned};
use crate::write::rollback_workload::note_rollback_workloads;
use crate::write::routes::admit_routes;
use crate::write::scoped_images::note_scoped_images;
use crate::write::stores::{admit_store_scopes, store_server_dangers};
use crate::write::tenancy::{admit_tenant_limits, conceal_names};
use crate::write::triggers::note_triggers;
use crate::write::volumes::admit_volumes;
use crate::write::{backup, follow, replication};

/// An admitted write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The changes to propose, in order.
    pub changes: Vec<Change>,
    /// The actions to report, in order.
    pub actions: Vec<Action>,
    /// The warnings other than losses.
    pub warnings: Vec<Note>,
    /// What the write gives up, and the tasks that it removes, moves or holds back.
    pub losses: Vec<Note>,
}

impl From<Vec<Change>> for Plan {
    fn from(changes: Vec<Change>) -> Self {
        Self { changes, ..Self::default() }
    }
}

/// The kind of a write, which selects the steps for services.
#[derive(Debug, Clone, Copy)]
pub enum WriteKind<'a> {
    /// It gives no service a new image, and reports no losses.
    Plain,
    /// It creates a service.
    Create,
    /// It rolls services back, which no danger prevents.
    Rollback,
    /// It updates one service.
    Update(Id<Service>),
    /// The same from a stack file, as Docker's client deploys.
    FileUpdate(Id<Service>),
    /// It deploys a stack.
    Deploy {
        /// The stack, with its images pinned.
        stack: &'a StackRequest,
        /// What becomes of its expiry.
        expiry: Expiry<'a>,
        /// The variables in its file, each with whether the client had a value.
        variables: &'a BTreeMap<String, bool>,
    },
}

/// What the leader knows about an image.
#[derive(Debug, Clone, Default)]
pub struct ImageFacts {
    /// Its workload, if this request has resolved the image.
    pub resolved: Option<Workload>,
    /// Its workload, if the leader holds the image.
    pub held: Option<Workload>,
    /// The imports that can restrict its placement.
    pub usable_imports: Vec<String>,
    /// The imports that the host does not provide.
    pub missing_imports: Vec<String>,
    /// The capabilities that it needs besides its imports.
    pub needs: Vec<String>,
    /// Its event triggers.
    pub triggers: Option<TriggerSummary>,
}

/// The inputs of an admission besides the state and the request.
pub struct Admission<'a> {
    /// The stack that the caller is limited to; `None` for swarm-wide access.
    pub stack: Option<&'a str>,
    /// The caller's role.
    pub role: Role,
    /// Whether the caller is a node, which creates a store because a task asks for it.
    pub is_node: bool,
    /// The caller's identity, for the audit log and the revisions.
    pub by: Author,
    /// For the revisions that the write creates.
    pub provenance: Provenance,
    /// The keys of the dangers that the caller accepts; `None` if the write returns to earlier specs.
    pub accepted: Option<&'a str>,
    /// The dangers that were found while the request's images were inspected.
    pub dangers: &'a [Danger],
    /// Swarm time.
    pub now: Time,
    /// How many ports the leader could publish. Nodes with a lower limit enforce their own.
    pub ports_max: usize,
    /// The facts of an image, by its name in a spec.
    pub image: &'a dyn Fn(&str) -> ImageFacts,
    /// The images of the request that are in no registry, which the swarm must list.
    pub loaded: &'a BTreeMap<String, ImageInfo>,
    /// The apps that [`subscription_warnings`] compares.
    pub subscribers: &'a BTreeMap<String, App>,
    /// The services that were pruned from a stack.
    pub pruned: &'a dyn Fn(&str) -> Pruned,
    /// Verifies that a secret is a certificate for a host.
    pub check_certificate: &'a dyn Fn(&str, &Secret) -> Result<()>,
}

impl Admission<'_> {
    /// The inputs for an administrator, with unknown images and no limits of a machine.
    pub fn unrestricted() -> Self {
        Self {
            stack: None,
            role: Role::Admin,
            is_node: false,
            by: Author::default(),
            provenance: Provenance::default(),
            accepted: Some(""),
            dangers: &[],
            now: Time::ZERO,
            ports_max: usize::MAX,
            image: &|_| ImageFacts::default(),
            loaded: const { &BTreeMap::new() },
            subscribers: const { &BTreeMap::new() },
            pruned: &|_| Pruned::new(),
            check_certificate: &|_, _| Ok(()),
        }
    }

    /// Admits a write against the whole swarm's `view`.
    pub fn plan(
        &self,
        view: &View,
        kind: WriteKind<'_>,
        ids: &mut IdGen,
        draft: &mut dyn FnMut(&View, &mut IdGen) -> Result<Plan>,
    ) -> Result<Plan> {
        let mut plan = self.validate(view, kind, ids, draft)?;
        if !plan.changes.is_empty() {
            plan.losses = self.losses(view, kind, &plan.changes)?;
            self.record(view, ids, &mut plan.changes);
        }
        Ok(plan)
    }

    /// The steps of [`Self::plan`] that can refuse. The result has no losses and no records, so it
    /// must not be committed.
    ///
    /// A request with a stack-scoped credential is drafted twice: against the stack's view, so that other
    /// stacks' objects are not found by any name, and against the whole store, where ports and names may
    /// conflict.
    pub fn validate(
        &self,
        view: &View,
        kind: WriteKind<'_>,
        ids: &mut IdGen,
        draft: &mut dyn FnMut(&View, &mut IdGen) -> Result<Plan>,
    ) -> Result<Plan> {
        let mut drafted = |view: &View, ids: &mut IdGen| -> Result<Plan> {
            let mut plan = draft(view, ids)?;
            self.extend_draft(view, kind, ids, &mut plan.changes)?;
            Ok(plan)
        };
        let visible = self.visible(view);
        let mut plan = match self.stack {
            None => drafted(view, ids)?,
            Some(stack) => {
                // These refusals come first, because they do not depend on what others own.
                admit_owner(view, Some(stack), &mut drafted(&visible, ids)?.changes)?;
                drafted(view, ids).map_err(|error| conceal_names(view, stack, error))?
            }
        };
        if let WriteKind::Deploy { stack, .. } = kind {
            plan.warnings.extend(unapplied_network_changes(
                &visible,
                &stack.stack,
                &stack.networks,
            ));
            plan.warnings.extend(stack.replaced_content_warnings(&visible));
        }
        if !plan.changes.is_empty() {
            self.check(view, &mut plan.changes)?;
        }
        Ok(plan)
    }

    fn visible(&self, view: &View) -> View {
        self.stack.map_or_else(|| view.clone(), |stack| view.of_stack(stack))
    }

    fn extend_draft(
        &self,
        view: &View,
        kind: WriteKind<'_>,
        ids: &mut IdGen,
        changes: &mut Vec<Change>,
    ) -> Result<()> {
        if matches!(kind, WriteKind::Plain) {
            return Ok(());
        }
        self.complete(view, changes)?;
        for (name, info) in self.loaded {
            changes.extend(admit_put_image(view, name, info.clone(), ids)?);
        }
        match kind {
            WriteKind::Update(id) | WriteKind::FileUpdate(id) => {
                changes.extend(view.resubmission(id, changes))
            }
            WriteKind::Deploy { stack, expiry, variables } => {
                changes.extend(expiry.admit(view, &stack.stack, self.now)?);
                changes.extend(record_variables(view, &stack.stack, variables, changes));
            }
            _ => {}
        }
        Ok(())
    }

    /// Records the workload, the interfaces and the triggers of each service in `changes`.
    pub fn complete(&self, view: &View, changes: &mut Vec<Change>) -> Result<()> {
        for change in changes.iter_mut() {
            if let Change::Create(Object::Service(service))
            | Change::Update(Object::Service(service)) = change
            {
                self.note_workload(view, service)?;
            }
        }
        note_interfaces(view, changes, |image| {
            let facts = (self.image)(image);
            [facts.usable_imports, facts.needs].concat()
        });
        let mut services = changes.iter().filter_map(Change::written_service);
        services.try_for_each(|service| admit_shell_use(view, service))?;
        note_rollback_workloads(view, changes);
        note_triggers(view, changes, |image| (self.image)(image).triggers)
    }

    /// A service with an unchanged image keeps its workload, and an image that could not be inspected
    /// has none. Refuses a service whose spec does not fit its workload.
    fn note_workload(&self, view: &View, service: &mut Service) -> Result<()> {
        let component = &service.spec.task.component;
        let ImageFacts { resolved, held, needs, .. } = (self.image)(&component.image);
        let stored = view.service(service.id);
        let same = stored.filter(|stored| stored.spec.task.component.image == component.image);
        service.workload = resolved.or_else(|| same?.workload.clone()).or(held);
        if let Some(workload) = &mut service.workload
            && (workload.is_interpreted() || needs.iter().any(|name| name == INTERPRETERS))
        {
            // An interpreter is both, and the service's command decides.
            let serves = component.command.is_empty() && component.args.is_empty();
            workload.kind = if serves { WorkloadKind::Http } else { WorkloadKind::Command };
        }
        if needs.iter().any(|name| name == INVOKE) {
            admit_library(&service.spec)?;
        }
        admit_workload(service)
    }

    /// Records the owners of `changes`, and checks them for the caller.
    pub fn check(&self, view: &View, changes: &mut Vec<Change>) -> Result<()> {
        admit_owner(view, self.stack, changes)?;
        admit_docker_api(view, self.role, changes)?;
        admit_volumes(view, self.stack, changes)?;
        note_scoped_images(view, self.stack, changes);
        follow::admit(view, self.stack, &self.by.call, changes)?;
        note_rollouts(view, changes);
        admit_tenant_limits(view, changes)?;
        admit_store_scopes(view, changes)?;
        replication::admit_replication(view, changes)?;
        admit_ports(view, self.stack, changes, self.ports_max)?;
        admit_routes(view, &self.visible(view), changes)?;
        admit_upstreams(view, changes)?;
        backup::admit(view, changes)?;
        admit_route_secrets(view, self.stack, changes, self.check_certificate)?;
        self.check_imports(view, changes)
    }

    /// Applies the swarm's import settings to the services that get a new or newly inspected image.
    fn check_imports(&self, view: &View, changes: &[Change]) -> Result<()> {
        for service in changes.iter().filter_map(Change::written_service) {
            let image = &service.spec.task.component.image;
            let is_same = |stored: &Service| {
                let [old, new] = [stored, service].map(|one| {
                    one.workload.as_ref().map(|it| (it.kind, it.wasi.clone(), it.needs.clone()))
                });
                stored.spec.task.component.image == *image && old == new
            };
            if !view.service(service.id).is_some_and(is_same) {
                let missing = (self.image)(image).missing_imports;
                admit_imports(&view.settings(), self.stack, service, &missing)?;
            }
        }
        Ok(())
    }

    /// Refuses the write's dangers. Those that do not stop it are among the losses.
    fn losses(&self, view: &View, kind: WriteKind<'_>, changes: &[Change]) -> Result<Vec<Note>> {
        let occasion = match kind {
            WriteKind::Plain => return Ok(Vec::new()),
            WriteKind::Create | WriteKind::Rollback | WriteKind::Update(_) => Occasion::Update,
            WriteKind::FileUpdate(_) => Occasion::FileUpdate,
            WriteKind::Deploy { stack, .. } => Occasion::Deploy(stack),
        };
        let Warnings { notes: mut lost, mut dangers } = losses(view, changes, occasion, self.stack);
        if let WriteKind::Deploy { stack, variables, .. } = kind {
            dangers.extend(unset_variables(view, &stack.stack, variables, changes));
        }
        dangers.extend(store_server_dangers(view, changes));
        dangers.extend_from_slice(self.dangers);
        lost.extend(judge(
            dangers,
            self.accepted.filter(|_| !matches!(kind, WriteKind::Rollback)),
        )?);
        lost.extend(placement_warnings(view, changes));
        lost.extend(window_notices(view, changes));
        lost.extend(subscription_warnings(view, changes, self.subscribers));
        Ok(lost)
    }

    fn record(&self, view: &View, ids: &mut IdGen, changes: &mut Vec<Change>) {
        let on_behalf_of = match &changes[0] {
            Change::Create(store) if self.is_node => Some(store.meta().stack.clone()),
            _ => self.stack.map(str::to_owned),
        };
        note_scoped_deed(view, on_behalf_of.as_deref(), self.by.clone(), ids, changes);
        let origin = (self.by.name.as_str(), &self.provenance, self.now);
        changes.extend(revision::record(view, changes, origin, self.pruned));
        replication::guard_group(view, changes);
    }
}
