//! Gathers the inputs of the core's admission, and commits its plan.

use std::collections::BTreeMap;

use rustix::process::{Resource, getrlimit};
use skep_api::{Caller, DescriptorShares, Error, IdGen, Result, Secret};
use skep_manager_core::{Admission, Plan, View, WriteKind, revision, subscriber_updates};

use super::Inner;
use super::image::Found;
use super::revisions::pruned_in;

/// The most admissions of one request when the store changes before its proposal is applied. Each
/// conflict means that another writer succeeded, so more than a few in a row do not occur in practice.
const ADMISSIONS_MAX: usize = 20;

/// Not a type parameter, because each kind of write would get its own copy of this module.
type Draft<'a> = dyn FnMut(&View, &mut IdGen) -> Result<Plan> + Send + 'a;

/// Whether an admitted write is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Commit {
    Always,
    /// A dry run.
    Never,
    /// The client shows the losses first, and then repeats its request.
    UnlessLosses,
}

impl Commit {
    pub(super) fn of(is_dry_run: bool, losses_first: bool) -> Self {
        match (is_dry_run, losses_first) {
            (true, _) => Self::Never,
            (false, true) => Self::UnlessLosses,
            (false, false) => Self::Always,
        }
    }

    /// Whether the response has only the losses of `plan`.
    pub(super) fn defers(self, plan: &Plan) -> bool {
        self == Self::UnlessLosses && !plan.losses.is_empty()
    }
}

impl Inner {
    /// Admits and proposes, and retries if the store changed meanwhile. A committed write is visible to
    /// later reads, and its plan is returned without the changes.
    ///
    /// Writes are serialised from admission to commit while tenants exist, so that two cannot spend one
    /// quota, and if they add a revision. Images are transferred without that lock, so a plan that needs
    /// any is made again afterwards.
    pub(super) async fn submit(
        &self,
        found: &mut Found,
        kind: WriteKind<'_>,
        commit: Commit,
        draft: &mut Draft<'_>,
    ) -> Result<Plan> {
        let commit = if self.is_dry_run() { Commit::Never } else { commit };
        let (mut refused, mut must_lock) = (None, false);
        let mut may_transfer = found.has_unlisted(&self.group.reader().view());
        for _ in 0..ADMISSIONS_MAX {
            let has_tenants = self.group.reader().view().tenants().next().is_some();
            let lock = match (commit, has_tenants || must_lock) {
                (Commit::Never, _) => None,
                (_, true) => Some(self.write_lock.clone().lock_owned().await),
                (_, false) => self.write_lock.clone().try_lock_owned().ok(),
            };
            let mut plan = self.plan(found, kind, draft)?;
            let view = self.group.reader().view();
            if !matches!(kind, WriteKind::Plain)
                && found.subscribers.is_none()
                && !subscriber_updates(&view, &plan.changes).is_empty()
            {
                drop(lock);
                let apps = Box::pin(self.open_subscribers(&view, &plan.changes)).await;
                found.subscribers = Some(apps);
                continue;
            }
            drop(view);
            if commit == Commit::Never || commit.defers(&plan) {
                self.group.check_proposal(plan.changes.clone())?;
                return Ok(plan);
            }
            if std::mem::take(&mut may_transfer) {
                drop(lock);
                Box::pin(found.hold(&self.group, &self.store)).await?;
                continue;
            }
            self.require_shell(&plan.changes).await?;
            must_lock = has_tenants || plan.changes.iter().any(revision::is_recording);
            if must_lock && lock.is_none() {
                continue;
            }
            let lock = lock.filter(|_| must_lock);
            refused = self.propose_admitted(std::mem::take(&mut plan.changes), lock).await?;
            if refused.is_none() {
                return Ok(plan);
            }
        }
        Err(refused.unwrap_or_else(|| Error::internal("nothing was admitted")))
    }

    /// Runs every check of a write, and writes nothing.
    pub(super) fn plan(
        &self,
        found: &Found,
        kind: WriteKind<'_>,
        draft: &mut dyn FnMut(&View, &mut IdGen) -> Result<Plan>,
    ) -> Result<Plan> {
        let view = self.group.reader().view();
        // The credential may have been revoked, or its tenant suspended, since the request began.
        crate::access::stack_of(&view, self.group.reader().expiry_time(), self.caller.as_ref())?;
        self.with_admission(&view, found, |it| it.plan(&view, kind, &mut self.ids.lock(), draft))
            .inspect(|plan| self.note_effects(&view, plan))
    }

    /// Calls `admit` with what this manager knows about the caller, the images and its own machine.
    pub(super) fn with_admission<T>(
        &self,
        view: &View,
        found: &Found,
        admit: impl FnOnce(Admission<'_>) -> Result<T>,
    ) -> Result<T> {
        let date = self.group.reader().date();
        let accepted = format!("{},{}", self.accepted, found.accepted);
        admit(Admission {
            accepted: (!found.is_return).then_some(accepted.as_str()),
            dangers: &found.dangers,
            stack: self.stack.as_deref(),
            role: self.role(view)?,
            is_node: matches!(self.caller, Some(Caller::Node(_))),
            by: self.by.clone(),
            provenance: self.provenance.clone(),
            now: self.group.reader().clock.now(),
            ports_max: DescriptorShares::of(getrlimit(Resource::Nofile).current).published_ports,
            image: &|image: &str| found.facts(&*self.images, image),
            loaded: &found.loaded,
            subscribers: found.subscribers.as_ref().unwrap_or(&BTreeMap::new()),
            pruned: &pruned_in(view),
            check_certificate: &|host: &str, secret: &Secret| {
                crate::certificates::check(host, secret, date)
            },
        })
    }
}
