//! Changes of an invitation while its class runs. None resets a count or changes a visitor's service.
//!
//! | request | result |
//! |---|---|
//! | close | the link admits no visitor, whatever its uses and expiry become |
//! | renew | the new link admits visitors to the same class, and the old one is unknown |
//! | uses, expires | apply to the current link |
//! | extend | each visitor's time grows, from now if it has expired; so does a fixed end for later visitors |
//! | extend, for a visitor that an administrator suspended | its time grows, and it stays suspended |

use std::time::Duration;

use skep_api::{Digest, Error, IdGen, Note, Result, Tenant, Time, excerpt, parse_long_duration};

use super::count_visitors;
use super::invitation::link_expiry;
use super::loan::visitors_of;
use crate::state::{Change, Invitation, Loan, View, Visitor, warnings};
use crate::write::tenancy::lifecycle::expiry;
use crate::write::tenancy::{TenantRequest, admit_put_tenants};

/// The tenant setting for the end of a visitor's time.
const EXPIRES: &str = "expires";

/// What happens to an invitation's link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LinkChange {
    #[default]
    Keep,
    Close,
    /// With the digest of the new token.
    Renew(Digest),
}

/// A request to change an invitation. An empty field changes nothing.
#[derive(Debug, Clone, Default)]
pub struct InvitationUpdate {
    pub link: LinkChange,
    /// Including the spent ones.
    pub uses: Option<u32>,
    /// When the link expires.
    pub expires: String,
    /// The duration to add to each visitor's time.
    pub extend: String,
    pub upstreams: Vec<String>,
    pub remove_upstreams: Vec<String>,
}

/// What an update does.
#[derive(Debug, Clone, Default)]
pub struct UpdateReport {
    /// A sentence for each change; none if it changes nothing.
    pub effects: Vec<String>,
    pub warnings: Vec<Note>,
}

impl InvitationUpdate {
    /// The invitation `name` as it would be afterwards.
    pub fn applied_to(&self, view: &View, name: &str, now: Time) -> Result<Invitation> {
        let (mut next, date) = (Invitation::named(view, name)?.clone(), view.date(now));
        match self.link {
            LinkChange::Keep => {}
            LinkChange::Close => next.link_mut().is_closed = true,
            // A repeated request.
            LinkChange::Renew(proof) if proof == next.proof && !next.is_closed() => {}
            LinkChange::Renew(proof) => {
                if view.all::<Invitation>().any(|(_, it)| it.has_had(proof)) {
                    return Err(Error::invalid("a new link needs a new token"));
                }
                next.link_mut().is_closed = false;
                next.proof = proof;
            }
        }
        if let Some(uses) = self.uses {
            let least = next.used.max(1);
            if uses < least {
                return Err(Error::invalid(format!("uses must be at least {least}, got {uses}"))
                    .hint("it includes the visitors who have arrived, also deleted ones"));
            }
            next.uses = uses;
        }
        if !self.expires.is_empty() {
            next.expires_at_ns = link_expiry(&self.expires, date)?;
            next.link_mut().expiry_set_at_ns = Some(now.as_nanos());
        }
        if let Some(by) = self.extension()?
            && let Some(end) = next.tenant_settings(view).get(EXPIRES)
            && parse_long_duration(end).is_err()
            && let Some(end) = expiry(end, date)?
        {
            next.settings.insert(EXPIRES.to_owned(), extended(end, date, by));
        }
        Ok(next)
    }

    /// The visitors' new times. They are computed once, so that a repeated admission adds nothing.
    pub fn extensions(&self, view: &View, name: &str, now: Time) -> Result<Vec<TenantRequest>> {
        let Some(by) = self.extension()? else { return Ok(Vec::new()) };
        let date = view.date(now);
        let request = |tenant: &Tenant| {
            Some(TenantRequest {
                name: tenant.name.clone(),
                settings: [(EXPIRES.to_owned(), extended(tenant.expires_at()?, date, by))].into(),
                ..TenantRequest::default()
            })
        };
        Ok(visitors_of(view, name).filter_map(request).collect())
    }

    /// Admits the update with its [`extensions`](Self::extensions).
    pub fn admit(
        &self,
        view: &View,
        name: &str,
        extensions: &[TenantRequest],
        now: Time,
        ids: &mut IdGen,
    ) -> Result<(Vec<Change>, UpdateReport)> {
        let (before, next) = (Invitation::named(view, name)?, self.applied_to(view, name, now)?);
        let current = Vec::from_iter(extensions.iter().filter_map(|request| {
            let resumes = view.has_only_expired(view.tenant(&request.name)?, view.date(now));
            Some(TenantRequest { suspended: resumes.then_some(false), ..request.clone() })
        }));
        let (mut changes, ..) = admit_put_tenants(view, &current, now, ids)?;
        // After the tenants, which can take several entries: a fixed end must move only once.
        changes.extend((next != *before).then(|| view.put_record(name, "", &next)));
        let (mut effects, mut warnings) = (differences(before, &next), Vec::new());
        if !current.is_empty() {
            let visitors = count_visitors(current.len());
            effects.push(format!("the time of {visitors} is extended by {}", self.extend));
        }
        if !self.upstreams.is_empty() || !self.remove_upstreams.is_empty() {
            let loan = (name, next.uses);
            let (lent, report) = Loan::admit(view, loan, &self.upstreams, &self.remove_upstreams)?;
            changes.extend(lent);
            effects.extend(report.effects);
            warnings = report.warnings;
        } else if let (Some(uses), Some(loan)) = (self.uses, view.get::<Loan>(name)) {
            warnings.extend(loan.short_totals(uses));
        }
        warnings.extend(self.uses.and_then(|_| next.room_warning(view)));
        if !self.extend.is_empty() || !self.upstreams.is_empty() {
            warnings.extend(earlier_visitors(view, name));
        }
        let opens = matches!(self.link, LinkChange::Renew(_))
            || self.uses.is_some()
            || !self.expires.is_empty();
        if let Some(state) = next.closed(view, name, now).filter(|_| opens) {
            let fix = if next.is_closed() {
                "renew it"
            } else if next.used >= next.uses {
                "raise its uses"
            } else {
                "give it a later expiry"
            };
            warnings.push(warnings::closed_link(state, fix));
        }
        Ok((changes, UpdateReport { effects, warnings }))
    }

    fn extension(&self) -> Result<Option<Duration>> {
        match parse_long_duration(&self.extend) {
            _ if self.extend.is_empty() => Ok(None),
            Ok(by) if by >= Duration::from_secs(1) => Ok(Some(by)),
            _ => {
                let text = excerpt(&self.extend);
                Err(Error::invalid(format!("extend: `{text}` is not a duration of at least 1s"))
                    .hint("for example `15m`, `1h` or `1d`"))
            }
        }
    }
}

/// A sentence for each change of the invitation itself.
fn differences(before: &Invitation, next: &Invitation) -> Vec<String> {
    let mut all = Vec::new();
    let stay = "the visitors who have arrived keep everything";
    if next.proof != before.proof {
        let old = if before.is_closed() { "" } else { ", and the old one stops working" };
        all.push(format!("the invitation has a new link{old}; {stay}"));
    } else if next.is_closed() && !before.is_closed() {
        all.push(format!("the link never admits a visitor again; {stay}"));
    }
    if next.uses != before.uses {
        all.push(format!("the number of seats is {} instead of {}", next.uses, before.uses));
    }
    if next.expires_at_ns != before.expires_at_ns {
        all.push(next.expires_at_ns.map_or("the link no longer expires".to_owned(), |at| {
            format!("the link expires at {:.0}", timestamp(Time::from_nanos(at)))
        }));
    }
    let end = next.settings.get(EXPIRES).filter(|end| Some(*end) != before.settings.get(EXPIRES));
    all.extend(end.map(|end| format!("the time of later visitors ends at {end}")));
    all
}

/// Warns of the visitors whose removed invitation had this name too.
fn earlier_visitors(view: &View, name: &str) -> Option<Note> {
    let is_earlier = |it: &Visitor| it.invitation == name && it.is_invitation_removed(view);
    let count = view.all::<Visitor>().filter(|(_, it)| is_earlier(it)).count();
    (count > 0).then(|| warnings::earlier_visitors(count_visitors(count), name))
}

fn timestamp(date: Time) -> jiff::Timestamp {
    jiff::Timestamp::from_nanosecond(date.as_nanos().into()).expect("u64 ends in the year 2554")
}

/// The setting for a time that ends `by` later, or that long after `date` if it is over.
fn extended(end: Time, date: Time, by: Duration) -> String {
    timestamp(end.max(date).after(by)).to_string()
}
