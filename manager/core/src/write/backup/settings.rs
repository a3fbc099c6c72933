//! The settings of continuous backups, and the rules that protect them.
//!
//! | a write that, while backups are enabled | is |
//! |---|---|
//! | removes the secret with the bucket's credentials, or gives it to a stack | refused |
//! | gives that secret to a service | refused: its nodes could delete every backup |
//! | rotates that secret | followed: backups use the new version |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{
    BackupPlan, CollectMap, Error, ErrorKind, Id, Note, Quota, Result, Secret, ServiceSpec, Time,
    excerpt, format_duration,
};

use super::rebuild::is_holding;
use crate::state::labels::mounted_volume;
use crate::state::{BackupSettings, Change, Key, Object, View, warnings};

/// Changes wait in memory for their upload, so a longer period would rarely be reached.
const UPLOAD_PERIOD_SECS_MAX: u64 = 3600;
const KEY: &str = "swarm";
/// The longest interval and retention: ten years.
const DURATION_MAX: Duration = Duration::from_secs(3650 * 24 * 3600);
/// The earlier sets that a swarm remembers. A restore may have to list each.
const EARLIER_SETS_MAX: usize = 16;

impl BackupSettings {
    /// The stored settings, even if they are disabled.
    pub fn stored(view: &View) -> Option<&Self> {
        view.get(KEY)
    }

    /// The settings, if backups are enabled.
    pub fn of(view: &View) -> Option<&Self> {
        Self::stored(view).filter(|settings| settings.enabled)
    }

    /// The settings, if backups are enabled and no rebuild keeps them from being written.
    pub fn active(view: &View) -> Option<&Self> {
        Self::of(view).filter(|_| !is_holding(view))
    }

    /// How far back a restore must be possible.
    pub fn retention(&self) -> Duration {
        Duration::from_secs(self.retention_secs)
    }

    /// The time between two backups of the state or of a volume.
    pub fn interval(&self) -> Duration {
        Duration::from_secs(self.interval_secs)
    }

    /// How long the earlier sets must get no state before their swarms count as gone: three
    /// intervals, so that one failed upload does not suffice.
    pub fn silence(&self) -> Duration {
        let interval = self.interval_secs.max(self.original_interval_secs.unwrap_or(0));
        Duration::from_secs(interval.saturating_mul(3))
    }

    /// The shortest time between two logs of a store.
    pub fn upload_period(&self) -> Duration {
        Duration::from_secs(self.upload_period_secs.unwrap_or(1))
    }

    /// A tenant's backup budget as a multiple of its disk quota; 0 for no limit.
    pub fn budget_factor(&self) -> u32 {
        self.tenant_budget.unwrap_or(4)
    }

    /// The budgets in bytes, by the IDs of the tenants that have one.
    pub fn budgets(&self, view: &View) -> BTreeMap<String, u64> {
        let factor = u64::from(self.budget_factor());
        let budgets = view.tenants().filter(|_| factor > 0).filter_map(|tenant| {
            Some((tenant.id.clone(), tenant.quotas.limit(Quota::Disk)?.saturating_mul(factor)))
        });
        budgets.collect_map()
    }

    /// Continues in a new set, and keeps the current one for restores.
    pub fn start_set(&mut self, view: &View, set: String) {
        self.earlier_sets.insert(0, std::mem::replace(&mut self.set, set));
        self.earlier_sets.truncate(EARLIER_SETS_MAX);
        self.restored_tenants.extend(view.tenants().map(|tenant| tenant.id.clone()));
    }

    /// The IDs of the removed tenants that may have backups in the earlier sets.
    pub fn removed_restored_tenants(&self, view: &View) -> BTreeSet<String> {
        let mut removed = self.restored_tenants.clone();
        for tenant in view.tenants() {
            removed.remove(&tenant.id);
        }
        removed
    }

    /// Whether a scheduled backup is due on the date `now`, if the last one began on `last`. A date
    /// in the future means that the clock was set back, and counts for nothing.
    pub fn is_due(&self, last: Option<Time>, now: Time) -> bool {
        let Some(last) = last.filter(|last| *last <= now) else { return true };
        now.since(last) >= self.interval() || (last < self.requested && self.requested <= now)
    }

    /// Requests a backup of everything. The request is identified by its date, which is moved past
    /// that of the previous one if the clock was set back.
    pub fn request(&mut self, date: Time) {
        self.requested = self.next_request(date);
    }

    /// Like [`Self::request`], for only the state and the stores' waiting writes.
    pub fn flush(&mut self, date: Time) {
        self.flushed = Some(self.next_request(date));
    }

    /// Identifies the last request or flush. Nodes do not tell them apart.
    pub fn last_flush(&self) -> Time {
        self.requested.max(self.flushed.unwrap_or_default())
    }

    fn next_request(&self, date: Time) -> Time {
        date.max(self.last_flush().after(Duration::from_nanos(1)))
    }

    /// Admits these settings.
    pub fn admit_put(&self, view: &View) -> Result<Change> {
        if !(1..=UPLOAD_PERIOD_SECS_MAX).contains(&self.upload_period().as_secs()) {
            let value = format_duration(self.upload_period());
            return Err(Error::invalid(format!("--upload-period {value} must be from 1s to 1h")));
        }
        for (flag, value) in [("retention", self.retention()), ("interval", self.interval())] {
            if value.is_zero() || value > DURATION_MAX {
                let (value, max) = (format_duration(value), format_duration(DURATION_MAX));
                return Err(Error::invalid(format!("--{flag} {value} must be from 1s to {max}")));
            }
        }
        if let Some(id) = self.secret.filter(|_| self.enabled) {
            let secret = view.find_secret(&id.to_string())?;
            // A failed update rolls back without an admission.
            let user = view.services().find(|service| {
                let live = crate::query::live::live_versions(view, service).into_iter();
                live.map(|version| version.spec).chain(&service.previous).any(|spec| uses(spec, id))
            });
            let rival = match (user, secret.meta.stack.as_str()) {
                (Some(service), _) => Some(format!("is used by service {}", service.spec.name)),
                (None, "") => None,
                (None, stack) => Some(format!("belongs to stack {stack}")),
            };
            if let Some(rival) = rival {
                return Err(Error::invalid(format!("secret {} {rival}", secret.spec.name)).hint(
                    "only managers may hold the bucket's credentials: create a secret of their \
                     own with `skep secret create`",
                ));
            }
        }
        Ok(view.put_record(KEY, "", self))
    }
}

/// Gives a swarm that was restored from a backup a set of its own. The original may still be
/// running, and neither must expire or overtake the other's backups.
pub fn fork(view: &View, set: String) -> Option<Change> {
    let mut settings = BackupSettings::stored(view)?.clone();
    settings.start_set(view, set);
    // The statement was about the original's predecessors, whose sets the original still reads.
    settings.original_retired = false;
    settings.original_interval_secs = Some(settings.interval_secs);
    settings.enabled_at = view.time();
    Some(view.put_record(KEY, "", &settings))
}

/// Refuses changes that endanger the credentials, or that choose a volume which is not mounted.
pub(crate) fn admit(view: &View, changes: &[Change]) -> Result<()> {
    super::restore::check_writes(view, changes)?;
    let secret = BackupSettings::of(view).and_then(|settings| view.secret(settings.secret?));
    for change in changes {
        let spec = change.written_service().map(|service| &*service.spec);
        spec.map_or(Ok(()), check_volumes)?;
        let Some(secret) = secret else { continue };
        let fault = match change {
            Change::Remove(Key::Secret(id)) if *id == secret.id => "removed",
            Change::Update(Object::Secret(next))
                if next.id == secret.id && !next.meta.stack.is_empty() =>
            {
                "given to a stack"
            }
            _ if spec.is_some_and(|spec| uses(spec, secret.id)) => "given to a service",
            _ => continue,
        };
        let name = &secret.spec.name;
        let message =
            format!("secret {name} holds the credentials of the backups and cannot be {fault}");
        return Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("first run `skep backup disable`, or enable backups with another secret"));
    }
    Ok(())
}

/// The warning for a service that chooses volumes while backups are disabled.
pub fn warnings(view: &View, spec: &ServiceSpec) -> Option<Note> {
    let is_ignored =
        BackupSettings::of(view).is_none() && !spec.options().backup_volumes.is_empty();
    is_ignored.then(|| warnings::backups_disabled(&spec.name))
}

/// What nodes are told.
pub(crate) fn plan(view: &View) -> Option<BackupPlan> {
    let settings = BackupSettings::active(view)?;
    let mut plan = BackupPlan::default();
    plan.set.clone_from(&settings.set);
    plan.recipient.clone_from(&settings.recipient);
    plan.requested = settings.last_flush();
    plan.upload_period_secs = settings.upload_period_secs;
    Some(plan)
}

/// Points the settings at `next` if they use another version of the same secret.
pub(crate) fn follow_rotation(
    view: &View,
    is_version: impl Fn(Key) -> bool,
    next: Key,
) -> Option<Change> {
    let (settings, Key::Secret(next)) = (BackupSettings::stored(view)?, next) else { return None };
    settings.secret.filter(|id| *id != next && is_version(Key::Secret(*id)))?;
    Some(view.put_record(KEY, "", &BackupSettings { secret: Some(next), ..settings.clone() }))
}

fn uses(spec: &ServiceSpec, secret: Id<Secret>) -> bool {
    spec.task.component.secrets.iter().any(|reference| reference.id == secret)
}

fn check_volumes(spec: &ServiceSpec) -> Result<()> {
    let label = BackupPlan::VOLUMES_LABEL;
    let Some(unknown) =
        spec.options().backup_volumes.iter().find(|name| mounted_volume(spec, name).is_none())
    else {
        return Ok(());
    };
    let (service, unknown) = (&spec.name, excerpt(unknown));
    Err(Error::invalid_option(label, format!("service {service} mounts no volume `{unknown}`"))
        .hint("list the names of volumes that the service mounts; bind mounts cannot be backed up"))
}
