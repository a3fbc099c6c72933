//! `Perform`: runs the handler of another call, and describes the plan that it submits.
//!
//! A dry run takes the same path, and [`Inner::submit`] commits nothing. A handler may only be listed
//! here if it changes nothing in any other way. An earlier release refuses this call, whereas it would
//! ignore a new field `dry_run` in the other calls, and write.

use std::sync::Arc;

use parking_lot::Mutex;
use skep_api::{Caller, Error};
use skep_manager_core::{Effects, Plan, View, name_some};
use skep_wire::pb::control_server::Control as _;
use skep_wire::pb::perform_request::Call;
use skep_wire::{pb, to_status};
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::{Control, Inner};
use crate::access::authorize;
use crate::response::{RpcResult, answer};

/// One `Perform` in progress.
pub(super) struct Performance {
    is_dry_run: bool,
    /// Those of the last plan, which is the one that is committed.
    effects: Mutex<Effects>,
}

impl Inner {
    pub(super) fn is_dry_run(&self) -> bool {
        self.performance.as_ref().is_some_and(|it| it.is_dry_run)
    }

    pub(super) fn note_effects(&self, view: &View, plan: &Plan) {
        if let Some(performance) = &self.performance {
            *performance.effects.lock() = Effects::of(view, plan, self.stack.as_deref());
        }
    }

    /// Omits a loss of the last plan that the handler makes up for.
    pub(super) fn omit_loss(&self, loss: Option<&String>) {
        if let Some(performance) = &self.performance {
            performance.effects.lock().losses.retain(|it| Some(it) != loss);
        }
    }
}

impl Control {
    pub(super) async fn perform_call(
        &self,
        request: Request<pb::PerformRequest>,
    ) -> RpcResult<pb::Effects> {
        let (_, caller, pb::PerformRequest { call, dry_run }) = request.into_parts();
        let call = call.ok_or_else(|| to_status(&Error::invalid("the request has no call")))?;
        let (service, method) = method_of(&call);
        let (reader, path) = (self.0.group.reader(), format!("/skep.v2.{service}/{method}"));
        let by = self.0.caller.unwrap_or(Caller::Stranger);
        authorize(&reader.view(), reader.expiry_time(), by, &path).map_err(|it| to_status(&it))?;
        let performance = Arc::new(Performance { is_dry_run: dry_run, effects: Mutex::default() });
        let mut inner = Inner { performance: Some(performance.clone()), ..Inner::clone(&self.0) };
        method.clone_into(&mut inner.by.call);
        let mut done = Self(Arc::new(inner)).dispatch(call, caller).await?;
        let Effects { changes, losses } = std::mem::take(&mut *performance.effects.lock());
        done.changes.extend(changes);
        done.warnings.retain(|it| !losses.contains(it));
        answer(Ok(pb::Effects { losses, ..done }))
    }

    /// Returns the warnings, and the changes that only the handler knows.
    async fn dispatch(&self, call: Call, caller: http::Extensions) -> Result<pb::Effects, Status> {
        // Calls a handler with the caller's identity. All of them in one future would be too large.
        macro_rules! call {
            ($handler:ident($message:expr)) => {{
                let request = Request::from_parts(MetadataMap::new(), caller, $message);
                Box::pin(self.$handler(request)).await?.into_inner()
            }};
        }
        let mut done = pb::Effects::default();
        let warnings = &mut done.warnings;
        match call {
            Call::RemoveService(name) => drop(call!(remove_service(pb::ByName { name }))),
            Call::RemoveStack(stack) => drop(call!(remove_stack(pb::RemoveStackRequest { stack }))),
            Call::RemoveSecret(name) => drop(call!(remove_secret(pb::ByName { name }))),
            Call::RemoveConfig(name) => drop(call!(remove_config(pb::ByName { name }))),
            Call::RemoveAccess(name) => drop(call!(remove_access(pb::ByName { name }))),
            Call::RemoveNetwork(name) => {
                call!(remove_network(pb::RemoveNetworkRequest { name, is_prune: false }));
            }
            // The warnings about a node are among the losses.
            Call::RemoveNode(id) => {
                call!(remove_node(pb::RemoveNodeRequest { id, force: false }));
            }
            Call::UpdateNode(it) => drop(call!(update_node(it))),
            Call::UpdateService(it) => *warnings = call!(update_service(it)).warnings,
            // It would confirm a guess of the content, and leave no trace.
            Call::RotateSecret(_) if self.0.is_dry_run() => {
                return Err(to_status(&Error::invalid("a secret's rotation has no dry run")));
            }
            Call::RotateSecret(it) => *warnings = of_rotation(call!(rotate_secret(it))),
            Call::RotateConfig(it) => *warnings = of_rotation(call!(rotate_config(it))),
            Call::PromoteRollout(it) => drop(call!(promote_rollout(it))),
            Call::AbortRollout(service) => {
                let request = pb::AbortRolloutRequest { service, ..Default::default() };
                *warnings = call!(abort_rollout(request)).warnings;
            }
            Call::RestoreRevision(pb::RevisionName { stack, revision }) => {
                // It also writes notes into the history, unless it knows of the dry run.
                let dry_run = self.0.is_dry_run();
                let it =
                    pb::RestoreRevisionRequest { stack, revision, dry_run, ..Default::default() };
                *warnings = call!(restore_revision(it)).warnings;
            }
            Call::RestoreVersion(it) => *warnings = call!(restore_version(it)).warnings,
            Call::PinNode(it) => *warnings = call!(pin_node(it)).warnings,
            Call::UnpinNode(it) => *warnings = call!(unpin_node(it)).warnings,
            Call::UpdateNow(it) => {
                let released = call!(update_now(it));
                *warnings = released.warnings;
                done.changes.extend(name_some(released.services.into_iter()).map(|names| {
                    format!("the node updates {names} regardless of update windows and locks")
                }));
            }
            Call::RemoveTenant(name) => drop(answer(Box::pin(self.0.remove_tenant(&name)).await)?),
            Call::UpdateTenant(it) => {
                let it =
                    pb::PutTenantsRequest { tenants: vec![it], update: true, ..Default::default() };
                *warnings = answer(Box::pin(self.0.put_tenants(it)).await)?.into_inner().warnings;
            }
        }
        Ok(done)
    }
}

/// Without an action, the only warning is that nothing has changed.
fn of_rotation(rotated: pb::RotateResponse) -> Vec<String> {
    if rotated.actions.is_empty() { Vec::new() } else { rotated.warnings }
}

/// The service and the method whose role the call needs, and which the audit log names.
fn method_of(call: &Call) -> (&'static str, &'static str) {
    match call {
        Call::RemoveService(_) => ("Control", "RemoveService"),
        Call::RemoveStack(_) => ("Control", "RemoveStack"),
        Call::RemoveSecret(_) => ("Control", "RemoveSecret"),
        Call::RemoveConfig(_) => ("Control", "RemoveConfig"),
        Call::RemoveNetwork(_) => ("Control", "RemoveNetwork"),
        Call::RemoveNode(_) => ("Control", "RemoveNode"),
        Call::RemoveAccess(_) => ("Control", "RemoveAccess"),
        Call::UpdateService(_) => ("Control", "UpdateService"),
        Call::UpdateNode(_) => ("Control", "UpdateNode"),
        Call::RotateSecret(_) => ("Control", "RotateSecret"),
        Call::RotateConfig(_) => ("Control", "RotateConfig"),
        Call::PromoteRollout(_) => ("Stacks", "PromoteRollout"),
        Call::AbortRollout(_) => ("Stacks", "AbortRollout"),
        Call::RestoreRevision(_) => ("Stacks", "RestoreRevision"),
        Call::PinNode(_) => ("Operations", "PinNode"),
        Call::UnpinNode(_) => ("Operations", "UnpinNode"),
        Call::UpdateNow(_) => ("Operations", "UpdateNow"),
        Call::RestoreVersion(_) => ("Hosting", "RestoreVersion"),
        Call::RemoveTenant(_) => ("Hosting", "RemoveTenant"),
        Call::UpdateTenant(_) => ("Hosting", "PutTenants"),
    }
}
