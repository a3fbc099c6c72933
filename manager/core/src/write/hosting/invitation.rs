//! Invitations: links with which visitors create their own tenants.
//!
//! An invited tenant's settings come from these sources. A later one overrides an earlier one.
//!
//! | source | sets |
//! |---|---|
//! | [`LIFETIME`] | when it expires and is deleted |
//! | the swarm's tenant defaults | anything |
//! | [`RESTRICTIONS`] | no egress and no access to the host, even if trusted tenants have them by default |
//! | the template, as it is when the visitor accepts | anything |
//! | the invitation | anything |

use std::collections::BTreeMap;

use skep_api::{
    Availability, Digest, Error, ErrorKind, IdGen, Node, Note, Result, Tenant, TenantDefaults,
    Time, excerpt, map_of,
};

use super::loan::{ending, visitors_of};
use super::{DELETE_AFTER, count_visitors};
use crate::query::tenancy::allowed::allows_node;
use crate::state::{
    Change, Invitation, Key, Loan, Starter, TenantTemplate, View, name_some, refused, warnings,
};
use crate::write::tenancy::lifecycle::{
    TEMPLATE, TENANTS_MAX, check_name_is_free, check_shared_settings, check_spelling, expiry,
    name_unavailable,
};
use crate::write::tenancy::{TenantRequest, admit_put_tenants};

/// A token is compared with each of them, and listing them tries each one's starter.
const INVITATIONS_MAX: usize = 100;
/// Leaves half of a DNS label for the names of the tenant's services and apps.
pub const VISITOR_NAME_BYTES_MAX: usize = 30;
/// What [`check_visitor_name`] accepts. Without `_`, no visitor can take part of another's prefix.
pub const VISITOR_NAME_RULE: &str = "A name has 3 to 30 lower-case letters and digits, begins \
    with a letter, and may have single hyphens between words.";
/// The names that would look like the host's own, as a site or in the audit log.
const OFFICIAL_NAMES: &str = "admin administrator api app auth autoconfig autodiscover console \
    docs expiry ftp help invite login mail mta-sts ns1 ns2 root security shared skep smtp starter \
    status support wpad www";
const LIFETIME: [(&str, &str); 2] = [("expires", "8h"), (DELETE_AFTER, "1d")];
const RESTRICTIONS: [(&str, &str); 5] = [
    ("bind-mounts", ""),
    ("domains", ""),
    ("egress", ""),
    ("host-ports", "false"),
    ("require", "landlock,seccomp"),
];

impl Invitation {
    /// An unused invitation without limits or settings.
    pub fn new(proof: Digest, uses: u32) -> Self {
        Self {
            proof,
            uses,
            used: 0,
            expires_at_ns: None,
            template: String::new(),
            settings: BTreeMap::new(),
            rate: None,
            address_rate: None,
            api_host: String::new(),
            api_ca: String::new(),
            link: None,
        }
    }

    /// Admits it under `name`, until a time or for a duration.
    pub fn admit(&self, view: &View, name: &str, expires: &str, now: Time) -> Result<Change> {
        check_spelling(name)?;
        let date = view.date(now);
        check_shared_settings(&self.settings, date)?;
        if self.uses == 0 {
            return Err(Error::invalid("uses must be at least 1, got 0"));
        }
        let expires_at_ns = link_expiry(expires, date)?;
        let mut others = view.all::<Self>();
        if let Some((other, _)) = others.find(|(key, it)| *key == name || it.has_had(self.proof)) {
            let message = format!("invitation {other} already exists");
            return Err(Error::new(ErrorKind::AlreadyExists, message).hint(format!(
                "choose another name, or get a new link: skep invite renew {other}"
            )));
        }
        if view.all::<Self>().count() >= INVITATIONS_MAX {
            return Err(refused(format!("a swarm has at most {INVITATIONS_MAX} invitations"))
                .hint("remove some with `skep invite rm`"));
        }
        let stored = Self { expires_at_ns, ..self.clone() };
        Ok(view.put_record(name, "", &stored))
    }

    /// The invitation whose token has this digest, and its name. The error is for a visitor.
    pub fn find(view: &View, proof: Digest) -> Result<(&str, &Self)> {
        view.all::<Self>().find(|(_, invitation)| invitation.proof == proof).ok_or_else(|| {
            Error::not_found("this invitation does not exist or was withdrawn")
                .hint("check that the link is complete, or ask its sender for a new one")
        })
    }

    /// The invitation with this name. The error is for an administrator.
    pub fn named<'a>(view: &'a View, name: &str) -> Result<&'a Self> {
        view.get::<Self>(name).ok_or_else(|| {
            Error::not_found(format!("invitation {} not found", excerpt(name)))
                .hint("`skep invite ls` lists the invitations")
        })
    }

    /// The changes that remove the invitation `name`. Its tenants stay.
    pub fn removal(view: &View, name: &str) -> Vec<Change> {
        let own = [view.remove_record::<Self>(name), view.remove_record::<Starter>(name)];
        own.into_iter().flatten().chain(Loan::removal(view, name)).collect()
    }

    /// What the visitors lose with that removal, as sentences; none if there are no visitors.
    pub fn losses(view: &View, name: &str) -> Vec<String> {
        let count = visitors_of(view, name).count();
        if count == 0 {
            return Vec::new();
        }
        let visitors = count_visitors(count);
        let apps = format!("the apps of {visitors} stay, but no key can be lent to them again");
        let lent = view.get::<Loan>(name).into_iter().flat_map(|it| &it.upstreams);
        lent.map(|it| ending(&it.name, &visitors)).chain([apps]).collect()
    }

    /// Whether `proof` is that of its first or its current link.
    pub(super) fn has_had(&self, proof: Digest) -> bool {
        self.proof == proof || self.identity() == proof
    }

    /// Why the invitation `name` accepts no more visitors: `closed`, `expired` or `used up`.
    pub fn closed(&self, view: &View, name: &str, now: Time) -> Option<&'static str> {
        let created = view.record_meta::<Self>(name).map_or(now, |meta| meta.created_at);
        let set_at = self.link.and_then(|it| it.expiry_set_at_ns).map_or(created, Time::from_nanos);
        let end = self.expires_at_ns.map(|until| view.expiry(set_at, Time::from_nanos(until)));
        match end {
            _ if self.is_closed() => Some("closed"),
            Some(end) if end <= now => Some("expired"),
            _ => (self.used >= self.uses).then_some("used up"),
        }
    }

    /// Refuses a visitor if the invitation is [closed](Self::closed).
    pub fn check_open(&self, view: &View, name: &str, now: Time) -> Result<()> {
        self.closed(view, name, now).map_or(Ok(()), |state| {
            Err(refused(format!("this invitation is {state}")).hint("ask its sender for a new one"))
        })
    }

    /// The change that counts one use. It fails to apply if another was counted since `view`.
    pub fn spend(&self, view: &View, name: &str) -> Change {
        view.put_record(name, "", &Self { used: self.used + 1, ..self.clone() })
    }

    /// The settings of a tenant that accepts it now.
    pub fn tenant_settings(&self, view: &View) -> BTreeMap<String, String> {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let mut all = map_of(LIFETIME.map(owned));
        let defaults = view.get::<TenantDefaults>(TenantDefaults::KEY);
        all.extend(defaults.map(|defaults| defaults.0.clone()).unwrap_or_default());
        all.extend(RESTRICTIONS.map(owned));
        let template = view.get::<TenantTemplate>(&self.template);
        all.extend(template.map(|template| template.settings.clone()).unwrap_or_default());
        all.extend(self.settings.clone());
        all
    }

    /// Admits a visitor's tenant and its credential. Returns the changes and the state after them.
    pub fn admit_tenant(
        &self,
        view: &View,
        name: &str,
        proof: Digest,
        now: Time,
        ids: &mut IdGen,
    ) -> Result<(Vec<Change>, View)> {
        let mut settings = self.tenant_settings(view);
        settings.insert(TEMPLATE.to_owned(), self.template.clone());
        let request =
            TenantRequest { name: name.to_owned(), settings, proof: Some(proof), suspended: None };
        let (mut changes, after, _) = admit_put_tenants(view, &[request], now, ids)?;
        // A backlog of expired credentials could push the tenant beyond one entry.
        changes.retain(|change| !matches!(change, Change::Remove(Key::Access(_))));
        Ok((changes, after))
    }

    /// What its creator should know. `tenant` is one that it would create.
    pub fn warnings(&self, view: &View, tenant: &Tenant) -> Vec<Note> {
        let mut warnings = Vec::new();
        let is_used = |node: &&Node| {
            node.spec.availability == Availability::Active && allows_node(tenant, node)
        };
        let managers = view.nodes().filter(is_used).filter(|node| node.seat.is_some());
        if let Some(names) = name_some(managers.map(|node| node.description.hostname.clone())) {
            warnings.push(warnings::visitors_on_managers(names));
        }
        if !view.nodes().any(|node| is_used(&node)) {
            warnings.push(warnings::no_node_for_visitors());
        }
        if view.swarm_settings().tenant_domain.is_empty() {
            warnings.push(warnings::no_tenant_domain());
        }
        let acme = &view.swarm_settings().acme;
        if !acme.directory.is_empty() && acme.dns.is_empty() {
            warnings.push(warnings::no_wildcard());
        }
        warnings.extend(self.room_warning(view));
        warnings
    }

    /// Warns if it has more uses left than the swarm can have further tenants.
    pub(super) fn room_warning(&self, view: &View) -> Option<Note> {
        let room = TENANTS_MAX.saturating_sub(view.tenants().count());
        (self.uses.saturating_sub(self.used) as usize > room).then(|| warnings::tenants_left(room))
    }
}

/// The date on which a link expires, in nanoseconds.
pub(super) fn link_expiry(text: &str, date: Time) -> Result<Option<u64>> {
    match expiry(text, date)? {
        Some(at) if at <= date => {
            Err(Error::invalid(format!("expires: `{text}` is not in the future")))
        }
        at => Ok(at.map(Time::as_nanos)),
    }
}

/// Checks the name that a visitor chose. The errors do not say who has a name.
pub fn check_visitor_name(view: &View, name: &str) -> Result<()> {
    let is_valid = (3..=VISITOR_NAME_BYTES_MAX).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.contains('_')
        && check_spelling(name).is_ok();
    if !is_valid {
        return Err(Error::invalid("this name is not valid").hint(VISITOR_NAME_RULE));
    }
    check_name_is_available(view, name)
}

/// Checks a name that was not chosen by an administrator.
pub(super) fn check_name_is_available(view: &View, name: &str) -> Result<()> {
    let host = name.replace('_', "-");
    if OFFICIAL_NAMES.split(' ').any(|official| official == host) {
        return Err(name_unavailable(name));
    }
    check_name_is_free(view, name)
}
