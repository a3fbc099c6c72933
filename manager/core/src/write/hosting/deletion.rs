//! Deletes expired tenants and stacks.
//!
//! | situation | change |
//! |---|---|
//! | a tenant with `delete-after` has been expired for that long | it is removed with its data |
//! | a stack's expiry has come | it is removed, as by `stack rm` |
//! | the stack was removed by other means, and may have been created again | its expiry is removed |
//!
//! Both wait for [`View::deletion_time`], so a wrong clock deletes nothing early. They are admitted like
//! a user's write rather than decided, because a removal must not cross a write of what it removes.

use std::fmt;
use std::time::Duration;

use skep_api::{Error, Result, STACK_LABEL, Tenant, Time};

use crate::state::{Change, StackExpiry, View};
use crate::write::admit::admit_remove_stack;
use crate::write::tenancy::admit_remove_tenant;
use crate::write::tenancy::lifecycle::expiry;

/// Something that is deleted automatically.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deletion {
    /// The tenant with this name.
    Tenant(String),
    /// The stack with this name.
    Stack(String),
}

impl Deletion {
    /// All that are scheduled, with the swarm time at which each is due.
    pub fn all(view: &View) -> impl Iterator<Item = (Time, Self)> {
        let tenants = view.tenants().filter(|tenant| tenant.delete_after_ms.is_some());
        let tenants = tenants.map(|tenant| Self::Tenant(tenant.name.clone()));
        let stacks = view.all::<StackExpiry>().map(|(stack, _)| Self::Stack(stack.to_owned()));
        tenants.chain(stacks).filter_map(move |deletion| Some((deletion.due_at(view)?, deletion)))
    }

    /// The stack to which its changes are limited. Any credential of a stack can set its expiry.
    pub fn scope(&self) -> Option<&str> {
        match self {
            Self::Tenant(_) => None,
            Self::Stack(stack) => Some(stack),
        }
    }

    /// The changes that carry it out; none unless it is due.
    pub fn admit(&self, view: &View, now: Time) -> Result<Vec<Change>> {
        if self.due_at(view).is_none_or(|at| at > now) {
            return Ok(Vec::new());
        }
        let stack = match self {
            Self::Tenant(name) => {
                return view
                    .tenant(name)
                    .map_or(Ok(Vec::new()), |of| admit_remove_tenant(view, of));
            }
            Self::Stack(stack) => stack,
        };
        // The write fails the entry if a concurrent deploy has renewed the expiry.
        let stored = view.get::<StackExpiry>(stack);
        let mut changes = Vec::from_iter(stored.map(|same| view.put_record(stack, stack, same)));
        if view.stack_expiry(stack).is_some() {
            changes.extend(admit_remove_stack(view, stack)?.0);
        }
        changes.extend(view.remove_record::<StackExpiry>(stack));
        Ok(changes)
    }

    fn due_at(&self, view: &View) -> Option<Time> {
        let (since, until) = match self {
            Self::Tenant(name) => {
                let tenant = view.tenant(name)?;
                (tenant.expiry_set_at_ns?, view.deletion_date(tenant)?)
            }
            Self::Stack(stack) => {
                let stored = view.get::<StackExpiry>(stack)?;
                (stored.set_at_ns, Time::from_nanos(stored.expires_at_ns))
            }
        };
        Some(view.deletion_time(Time::from_nanos(since), until))
    }
}

impl fmt::Display for Deletion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenant(name) => write!(f, "tenant {name}"),
            Self::Stack(name) => write!(f, "stack {name}"),
        }
    }
}

impl View {
    /// The earliest date on which a tenant is deleted. If it got `delete-after` when it had already
    /// expired, the delay counts from then.
    pub fn deletion_date(&self, tenant: &Tenant) -> Option<Time> {
        let set_on = self.date_of_past(Time::from_nanos(tenant.expiry_set_at_ns?));
        Some(tenant.expires_at()?.max(set_on).after(Duration::from_millis(tenant.delete_after_ms?)))
    }

    /// The date on which a stack expires. Docker's client removes a stack object by object and leaves
    /// the record, which must not apply to a later stack of that name.
    pub fn stack_expiry(&self, stack: &str) -> Option<Time> {
        let stored = self.get::<StackExpiry>(stack)?;
        let written = self.record_meta::<StackExpiry>(stack)?.updated_at;
        let networks = self
            .networks()
            .filter(|network| network.spec.labels.get(STACK_LABEL).is_some_and(|of| of == stack));
        let mut created = (self.stack_services(stack).map(|service| service.meta.created_at))
            .chain(networks.map(|network| network.meta.created_at));
        created.any(|at| at <= written).then(|| Time::from_nanos(stored.expires_at_ns))
    }
}

/// What a deploy says about its stack's expiry. A value is a duration, a time or `never`.
#[derive(Debug, Clone, Copy)]
pub enum Expiry<'a> {
    /// It stays as it is.
    Unchanged,
    /// The file's value. Without one, the stack loses an expiry that a file gave it.
    OfFile(Option<&'a str>),
    /// A value that outlasts later deploys without one.
    Lasting(&'a str),
}

impl Expiry<'_> {
    /// The change must follow those of the deploy.
    pub fn admit(self, view: &View, stack: &str, now: Time) -> Result<Option<Change>> {
        let lasts = view.get::<StackExpiry>(stack).is_some_and(|it| it.lasts);
        match self {
            Self::Unchanged => Ok(None),
            Self::OfFile(None) if lasts => Ok(None),
            Self::OfFile(value) => put_expiry(view, stack, (value.unwrap_or("never"), false), now),
            Self::Lasting(value) => put_expiry(view, stack, (value, true), now),
        }
    }
}

fn put_expiry(
    view: &View,
    stack: &str,
    (expires, lasts): (&str, bool),
    now: Time,
) -> Result<Option<Change>> {
    let date = view.date(now);
    let Some(at) = expiry(expires, date)? else {
        return Ok(view.remove_record::<StackExpiry>(stack));
    };
    if at <= date {
        return Err(Error::invalid(format!("expires: `{expires}` is not in the future"))
            .hint("use `skep stack rm` to remove a stack now"));
    }
    let stored = StackExpiry { expires_at_ns: at.as_nanos(), set_at_ns: now.as_nanos(), lasts };
    Ok(Some(view.put_record(stack, stack, &stored)))
}
