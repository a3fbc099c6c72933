//! Creating, changing and removing tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use skep_api::{
    AccessSpec, Digest, Error, ErrorKind, IdGen, Note, Result, Role, SigningKey, Tenant,
    TenantDefaults, Time, Warnings, excerpt, parse_long_duration,
};

use super::names::{Existing, claim_domains, claim_stack, foreign_objects};
use super::quota_use;
use crate::query::constraint::Constraint;
use crate::query::tenancy::allowed::is_named;
use crate::query::tenancy::policy;
use crate::state::{Change, Draft, Key, TenantTemplate, View, networks, refused, warnings};
use crate::write::admit::access::admit_create_access;
use crate::write::hosting::DELETE_AFTER;

/// Each tenant has a credential, and a swarm keeps as many of those.
pub(crate) const TENANTS_MAX: usize = 1000;
/// Leaves room for `NAME_SERVICE` in the 63 characters of a service name.
const NAME_BYTES_MAX: usize = 40;
/// Where default ports come from: below the dynamic ports and the kernel's ephemeral ones.
const DEFAULT_PORTS: Range<u16> = 20_000..30_000;
/// How many of them a tenant gets.
const PORTS_EACH: u16 = 5;
/// The setting that lists the stacks to hand over. It applies to one request and is not stored.
const ADOPT: &str = "adopt";
/// The setting that names a new tenant's template; empty for none.
pub(crate) const TEMPLATE: &str = "template";
/// A tenant to create or change.
#[derive(Debug, Clone, Default)]
pub struct TenantRequest {
    /// Its name.
    pub name: String,
    /// The settings to change: `template`, `expires`, `delete-after`, `adopt`, and those of
    /// [`Tenant::set`].
    pub settings: BTreeMap<String, String>,
    /// The digest of its first token, if it is new.
    pub proof: Option<Digest>,
    /// Whether to suspend or resume it.
    pub suspended: Option<bool>,
}

/// The tenant with this name or ID.
pub fn find_tenant<'a>(view: &'a View, name: &str) -> Result<&'a Tenant> {
    let found = view.tenant(name).or_else(|| view.tenants().find(|tenant| tenant.id == name));
    found.ok_or_else(|| tenant_not_found(name))
}

/// The error for a tenant that does not exist, or that the caller may not see.
pub fn tenant_not_found(name: &str) -> Error {
    Error::not_found(format!("tenant {} not found", excerpt(name)))
        .hint("`skep tenant ls` lists the tenants")
}

/// Admits all requests or none. Returns the changes, the state after them, and warnings.
pub fn admit_put_tenants(
    view: &View,
    requests: &[TenantRequest],
    now: Time,
    ids: &mut IdGen,
) -> Result<(Vec<Change>, View, Warnings)> {
    let (mut draft, mut names) = (Draft::new(view, now), BTreeSet::new());
    let mut found = Warnings::default();
    for request in requests {
        let result = match names.insert(&request.name) {
            true => put(&mut draft, request, ids, &mut found),
            false => Err(Error::invalid("the name is specified twice")),
        };
        result.map_err(|error| Error {
            message: format!("tenant {}: {}", excerpt(&request.name), error.message),
            ..error
        })?;
    }
    let after = draft.view();
    found.notes.splice(..0, excesses(&after, |tenant| names.contains(&tenant.name)));
    Ok((draft.finish(), after, found))
}

/// Admits new settings for future tenants. An empty value restores the built-in default.
pub fn admit_tenant_defaults(
    view: &View,
    settings: &BTreeMap<String, String>,
    now: Time,
) -> Result<(Vec<Change>, TenantDefaults)> {
    let mut defaults = view.get::<TenantDefaults>(TenantDefaults::KEY).cloned().unwrap_or_default();
    if settings.is_empty() {
        return Ok((Vec::new(), defaults));
    }
    defaults.0.extend(settings.clone());
    defaults.0.retain(|_, value| !value.is_empty());
    check_shared_settings(&defaults.0, view.date(now))?;
    Ok((vec![view.put_record(TenantDefaults::KEY, "", &defaults)], defaults))
}

/// Checks settings that many new tenants will get.
pub(crate) fn check_shared_settings(settings: &BTreeMap<String, String>, date: Time) -> Result<()> {
    if let Some(name) = ["stacks", ADOPT].into_iter().find(|name| settings.contains_key(*name)) {
        let message = format!("{name} cannot have a default, because each stack has one owner");
        return Err(Error::invalid(message));
    }
    if settings.contains_key(TEMPLATE) {
        return Err(Error::invalid("template cannot be part of other settings")
            .hint("pass `--template` to `skep tenant create` or `skep invite create`"));
    }
    configure(Tenant::default(), settings, date).map(drop)
}

/// Admits the removal of a tenant with everything that it owns.
///
/// Its credentials go first and its record last, so an interrupted removal can be repeated.
pub fn admit_remove_tenant(view: &View, tenant: &Tenant) -> Result<Vec<Change>> {
    let owned = view.owned_by(|stack| tenant.stacks.contains(stack));
    for service in view.services().filter(|o| !tenant.stacks.contains(&o.meta.stack)) {
        let mut used =
            crate::query::live::live_versions(view, service).into_iter().flat_map(|version| {
                let files =
                    crate::query::secrets::version::references(&version.spec.task.component);
                networks(version.spec).map(Key::Network).chain(files)
            });
        if let Some(key) = used.find(|key| owned.contains(key)) {
            let (kind, name, user) = (key.parts().0, view.name_of(key), &service.spec.name);
            return Err(refused(format!("{kind} {name} is in use by service {user}"))
                .hint("update or remove that service first; nothing was removed"));
        }
    }
    let mut changes: Vec<_> = owned.into_iter().map(Change::Remove).collect();
    // First, because a long removal takes several entries and this one reads the store records.
    changes.insert(0, crate::write::tenant_data::tombstone(view, tenant));
    changes.extend(view.remove_record::<Tenant>(&tenant.name));
    Ok(changes)
}

fn put(
    draft: &mut Draft,
    request: &TenantRequest,
    ids: &mut IdGen,
    warnings: &mut Warnings,
) -> Result<()> {
    let (view, now, name) = (draft.view(), draft.now(), &request.name);
    let date = view.date(now);
    let old = view.tenant(name);
    let mut tenant = match old {
        Some(old) => configure(old.clone(), &request.settings, date)?,
        None => create(&view, request, date, ids)?,
    };
    if request.settings.get(TEMPLATE).is_some_and(|template| *template != tenant.template) {
        return Err(refused("a template applies only when a tenant is created")
            .hint("change its settings one by one, or remove it and create it again"));
    }
    let lifetime = |of: &Tenant| (of.expires_at_ns, of.delete_after_ms);
    if tenant.delete_after_ms.is_none() {
        tenant.expiry_set_at_ns = None;
    } else if old.map(lifetime) != Some(lifetime(&tenant)) {
        tenant.expiry_set_at_ns = Some(now.as_nanos());
    }
    if request.suspended == Some(false) && tenant.is_expired(date) {
        return Err(refused("it has expired")
            .hint(format!("set a new time or `never`: skep tenant resume --expires 1d {name}")));
    }
    tenant.suspended = request.suspended.unwrap_or(tenant.suspended);
    draft.add(assign_names(&view, &mut tenant, request, warnings)?);
    if old == Some(&tenant) {
        return Ok(());
    }
    draft.add(vec![view.put_record(name, name, &tenant)]);
    if let Some(proof) = request.proof.filter(|_| old.is_none()) {
        let is_taken = view.accesses().any(|access| access.spec.name.eq_ignore_ascii_case(name));
        let spec = AccessSpec {
            name: if is_taken { format!("tenant.{name}") } else { name.clone() },
            role: Role::Operator,
            stack: Some(name.clone()),
            proof,
            expires_at: None,
            templates: Vec::new(),
        };
        draft.add(admit_create_access(&draft.view(), spec, now, ids)?.changes);
    }
    Ok(())
}

/// Checks the stacks and domains that `tenant` gains or loses, and records which stacks are fresh.
fn assign_names(
    view: &View,
    tenant: &mut Tenant,
    request: &TenantRequest,
    warnings: &mut Warnings,
) -> Result<Vec<Change>> {
    let adopted = request.settings.get(ADOPT).into_iter().flat_map(|list| list.split(','));
    let adopted: BTreeSet<_> = adopted.map(str::trim).filter(|stack| !stack.is_empty()).collect();
    if let Some(stack) = adopted.iter().find(|stack| !tenant.stacks.contains(**stack)) {
        return Err(Error::invalid(format!(
            "adopt: `{}` is not one of its stacks",
            excerpt(stack)
        ))
        .hint("list the stack in `--stacks` too"));
    }
    let existing =
        |stack: &str| if adopted.contains(stack) { Existing::Adopt } else { Existing::Refuse };
    let old = view.tenant(&tenant.name);
    let had = old.map(|old| old.stacks.clone()).unwrap_or_default();
    let mut changes = Vec::new();
    for stack in had.difference(&tenant.stacks) {
        // No command removes the saves of a removed stack, and its next owner must not get them.
        let history = crate::write::revision::forget(view, stack);
        check_empty(&crate::query::live::retention::applied(view, &history), stack)?;
        if !view.saves_of(stack).is_empty() {
            warnings.dangers.push(warnings::deleted_saves(stack).at(&tenant.id));
        }
        changes.extend(history);
    }
    let mut fresh = tenant.fresh_stacks.clone();
    for stack in tenant.stacks.difference(&had) {
        changes.extend(claim_stack(view, tenant, stack, existing(stack), &mut warnings.notes)?);
        fresh.insert(stack.clone());
    }
    fresh.retain(|stack| tenant.stacks.contains(stack) && existing(stack) == Existing::Refuse);
    let settings = view.swarm_settings();
    let domains = old.map(|old| old.domains(&settings.tenant_domain)).unwrap_or_default();
    warnings.notes.extend(claim_domains(view, settings, tenant, &domains, existing(&tenant.name))?);
    tenant.fresh_stacks = fresh;
    Ok(changes)
}

fn create(view: &View, request: &TenantRequest, date: Time, ids: &mut IdGen) -> Result<Tenant> {
    check_name(view, &request.name)?;
    if view.tenants().count() >= TENANTS_MAX {
        return Err(refused(format!("a swarm has at most {TENANTS_MAX} tenants"))
            .hint("remove some with `skep tenant rm`"));
    }
    let mut tenant = Tenant::new(ids.next::<Tenant>().to_string(), &request.name);
    let TenantDefaults(mut settings) = view.get(TenantDefaults::KEY).cloned().unwrap_or_default();
    if let Some(template) = request.settings.get(TEMPLATE).filter(|name| !name.is_empty()) {
        settings.extend(TenantTemplate::find(view, template)?.settings.clone());
        tenant.template.clone_from(template);
    }
    settings.extend(request.settings.clone());
    let mut tenant = configure(tenant, &settings, date)?;
    if !settings.contains_key("ports") {
        let services = view.services().filter(|o| tenant.stacks.contains(&o.meta.stack));
        let published = services.flat_map(|o| &o.endpoint.ports).map(|port| port.published);
        let published: BTreeSet<_> = published.map(|port| (port, port)).collect();
        tenant.policy.ports = [free_ports(view)?].into_iter().chain(published).collect();
    }
    Ok(tenant)
}

/// Checks that a new tenant could have `name`, without saying what stands in its way.
pub(crate) fn check_name_is_free(view: &View, name: &str) -> Result<()> {
    check_spelling(name)?;
    let tenant = Tenant::new(String::new(), name);
    let is_free = find_tenant(view, name).is_err()
        && check_name(view, name).is_ok()
        && claim_stack(view, &tenant, name, Existing::Refuse, &mut Vec::new()).is_ok()
        && claim_domains(view, view.swarm_settings(), &tenant, &[], Existing::Refuse).is_ok();
    if is_free { Ok(()) } else { Err(name_unavailable(name)) }
}

pub(crate) fn name_unavailable(name: &str) -> Error {
    Error::new(ErrorKind::AlreadyExists, format!("the name {name} is reserved or taken"))
        .hint("choose another name")
}

/// Checks the name of a tenant, template or invitation. Each becomes part of image references.
pub(crate) fn check_spelling(name: &str) -> Result<()> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(is_plain);
    if name.len() > NAME_BYTES_MAX || !name.split(['-', '_']).all(is_word) {
        return Err(Error::invalid(format!(
            "a name has 1 to {NAME_BYTES_MAX} lower-case letters and digits, with single `-` or \
             `_` between them"
        )));
    }
    Ok(())
}

/// The name also becomes part of a host name.
fn check_name(view: &View, name: &str) -> Result<()> {
    check_spelling(name)?;
    if ["library", "localhost"].contains(&name) {
        return Err(Error::invalid("the name is reserved in image references"));
    }
    let host = name.replace('_', "-");
    match view.tenants().find(|other| other.name.replace('_', "-") == host) {
        Some(other) => Err(refused(format!("tenant {} has the same host name", other.name))),
        None => Ok(()),
    }
}

fn configure(
    mut tenant: Tenant,
    settings: &BTreeMap<String, String>,
    date: Time,
) -> Result<Tenant> {
    for (name, value) in settings.iter().filter(|(name, _)| *name != ADOPT && *name != TEMPLATE) {
        if name == DELETE_AFTER {
            tenant.delete_after_ms = deletion_delay_ms(value)?;
            continue;
        }
        if name != "expires" {
            tenant.set(name, value)?;
            continue;
        }
        let at = expiry(value, date)?;
        if at != tenant.expires_at() && at.is_some_and(|at| at <= date) {
            return Err(Error::invalid(format!("expires: `{value}` is not in the future"))
                .hint("use `skep tenant suspend` to suspend a tenant now"));
        }
        tenant.expires_at_ns = at.map(Time::as_nanos);
    }
    for text in &tenant.policy.constraints {
        Constraint::parse(text)
            .map_err(|error| Error::invalid(format!("constraints: `{text}`: {error}")))?;
    }
    tenant.policy.signing_keys.iter().try_for_each(|pem| SigningKey::parse(pem).map(drop))?;
    Ok(tenant)
}

fn deletion_delay_ms(text: &str) -> Result<Option<u64>> {
    match parse_long_duration(text).ok() {
        Some(delay) => Ok(Some(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))),
        None if text == "never" => Ok(None),
        None => {
            Err(Error::invalid(format!("{DELETE_AFTER}: `{}` is not a duration", excerpt(text)))
                .hint("for example `0s`, `1h`, `7d` or `never`"))
        }
    }
}

/// Parses `never`, a duration, an RFC 3339 time, or a date, which means its start in UTC.
pub(crate) fn expiry(text: &str, date: Time) -> Result<Option<Time>> {
    if text == "never" {
        return Ok(None);
    }
    let relative = parse_long_duration(text).ok().map(|time| date.after(time));
    let absolute = |text: &str| {
        let nanos = text.parse::<jiff::Timestamp>().ok()?.as_nanosecond();
        u64::try_from(nanos).ok().map(Time::from_nanos)
    };
    let at = relative.or_else(|| absolute(text)).or_else(|| absolute(&format!("{text}T00:00:00Z")));
    at.map(Some).ok_or_else(|| {
        Error::invalid(format!("expires: `{}` is not a duration or a time", excerpt(text)))
            .hint("for example `8h`, `30d`, `2040-06-30`, `2040-06-30T18:00:00+02:00` or `never`")
    })
}

/// The first block of ports that no tenant may publish and no service does.
fn free_ports(view: &View) -> Result<(u16, u16)> {
    let granted = view.tenants().flat_map(|tenant| tenant.policy.ports.iter().copied());
    let taken: BTreeSet<_> = granted.chain(view.published().map(|of| (of.1, of.1))).collect();
    let mut first = DEFAULT_PORTS.start;
    for (from, to) in taken {
        if from < first.saturating_add(PORTS_EACH) && to >= first {
            first = to.saturating_add(1);
        }
    }
    let last = first.saturating_add(PORTS_EACH - 1);
    DEFAULT_PORTS.contains(&last).then_some((first, last)).ok_or_else(|| {
        let Range { start, end } = DEFAULT_PORTS;
        refused(format!("no ports are free from {start} to {}", end - 1))
            .hint("choose its ports, such as `--ports 18000-18999`")
    })
}

/// A stack that leaves its tenant must be empty, or its services and tokens would lose their limits.
fn check_empty(view: &View, stack: &str) -> Result<()> {
    let Some(key) = view.owned_by(|of| of == stack).into_iter().next() else { return Ok(()) };
    Err(refused(format!("stack {stack} still has {}", view.name_of(key)))
        .hint("remove its services, stores, images and credentials first, or keep it in `stacks`"))
}

/// Where the selected tenants already exceed their settings.
fn excesses(view: &View, select: impl Fn(&Tenant) -> bool) -> Vec<Note> {
    let mut warnings = Vec::new();
    for (tenant, used) in quota_use(view, select) {
        let name = &tenant.name;
        for (quota, used) in used {
            if let Some(limit) = tenant.quotas.limit(quota).filter(|limit| used > *limit) {
                let [used, limit] = [used, limit].map(|amount| quota.format(Some(amount)));
                let quota = quota.name();
                warnings.push(warnings::over_quota(name, quota, used, limit));
            }
        }
        let services = view.services().filter(|o| tenant.stacks.contains(&o.meta.stack));
        for service in services {
            warnings.extend(policy::warning(view, tenant, service));
            warnings.extend(foreign_objects(view, tenant, service));
        }
        let is_unknown = |name: &&String| !view.nodes().any(|node| is_named(node, name));
        let unknown = tenant.policy.nodes.iter().filter(is_unknown);
        warnings.extend(unknown.map(|node| warnings::unknown_node(name, node)));
    }
    warnings
}
