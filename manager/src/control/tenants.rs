//! The `Tenants` service.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use skep_api::{
    CollectMap, Danger, Error, ErrorKind, IdGen, Note, Quota, Result, Tenant, Time, format_duration,
};
use skep_manager_core::hosting::check_provisioner_request;
use skep_manager_core::{
    TenantRequest, View, admit_put_tenants, admit_remove_tenant, admit_tenant_defaults,
    conceal_names, find_tenant, quota_use, tenant_not_found,
};
use skep_wire::{from_status, pb};
use tonic::Request;

use super::{Control, Inner, hosting};
use crate::logs::Logs;
use crate::response::{RpcResult, answer};
use crate::warnings;

/// How long nodes have to report their usage. They measure for two seconds.
const USAGE_WAIT_MAX: Duration = Duration::from_secs(15);

/// Serves administrators and tenants. Cheap to copy.
#[derive(Clone)]
pub(crate) struct TenantService {
    pub(crate) control: Control,
    pub(crate) logs: Logs,
}

impl TenantService {
    /// Adds what the nodes measure to `list`.
    async fn measure(
        &self,
        caller: &http::Extensions,
        list: &mut pb::ListTenantsResponse,
    ) -> Result<()> {
        let usage = pb::UsageOf::UsageNow.into();
        let mut request = Request::new(pb::LogsRequest { usage, ..Default::default() });
        request.extensions_mut().extend(caller.clone());
        let reading = pb::logs_server::Logs::read(&self.logs, request).await;
        let mut messages = reading.map_err(|status| from_status(&status))?.into_inner();
        let mut nodes = Vec::new();
        let collect = async {
            while let Some(Ok(message)) = messages.next().await {
                list.warnings.extend(message.warnings);
                nodes.extend(message.usage);
            }
        };
        if tokio::time::timeout(USAGE_WAIT_MAX, collect).await.is_err() {
            list.warnings.push(warnings::unreported_usage().into());
        }
        let view = self.control.0.group.reader().view();
        for tenant in &mut list.tenants {
            let image_bytes = match view.tenant(&tenant.name) {
                Some(stored) => self.control.0.store.charged_bytes(stored.storage()).await?,
                None => 0,
            };
            add_usage(tenant, &nodes, image_bytes);
        }
        Ok(())
    }
}

impl Inner {
    /// The service that reads and writes tenants for the caller. A provisioner's credential covers no
    /// stack, so it gets the whole state, and [`Self::manages`] limits it instead.
    fn for_tenants(&self) -> Self {
        let stack = self.stack.clone().filter(|_| self.provisioner.is_none());
        Self { stack, ..self.clone() }
    }

    fn manages(&self, tenant: &Tenant) -> bool {
        self.provisioner.as_ref().is_none_or(|it| it.allows_template(&tenant.template))
    }

    fn find_tenant<'a>(&self, view: &'a View, name: &str) -> Result<&'a Tenant> {
        let found = find_tenant(view, name)?;
        if self.manages(found) { Ok(found) } else { Err(tenant_not_found(name)) }
    }

    fn list_tenants(&self, names: &[String]) -> Result<pb::ListTenantsResponse> {
        let view = self.for_tenants().view();
        let named = names.iter().map(|name| Ok(&self.find_tenant(&view, name)?.name));
        let named = named.collect::<Result<Vec<_>>>()?;
        let now = self.group.reader().clock.now();
        let is_named = |of: &Tenant| named.is_empty() || named.contains(&&of.name);
        let tenants = describe(&view, now, |of| self.manages(of) && is_named(of));
        let warnings = match self.stack {
            None => hosting::blocked_deletions(&view, now, |deletion| deletion.scope().is_none()),
            Some(_) => Vec::new(),
        };
        Ok(pb::ListTenantsResponse { tenants, warnings })
    }

    pub(super) async fn remove_tenant(&self, name: &str) -> Result<pb::Removed> {
        let admit = |view: &View, _: &mut IdGen| {
            let tenant = self.find_tenant(view, name)?;
            let changes = admit_remove_tenant(view, tenant).map_err(|error| match self.stack {
                None => error,
                Some(_) => conceal_names(view, &tenant.name, error),
            })?;
            Ok((changes, pb::Removed { id: tenant.id.clone(), name: tenant.name.clone() }))
        };
        self.for_tenants().write(admit).await
    }

    pub(super) async fn put_tenants(
        &self,
        put: pb::PutTenantsRequest,
    ) -> Result<pb::PutTenantsResponse> {
        crate::timekeeper::catch_up(&self.group).await;
        let now = self.group.reader().clock.now();
        let admit = |view: &View, ids: &mut IdGen| {
            let requests = put.tenants.iter().map(|change| request(view, &put, change));
            let requests = requests.collect::<Result<Vec<_>>>()?;
            if let Some(rights) = &self.provisioner {
                requests.iter().try_for_each(|it| check_provisioner_request(view, rights, it))?;
            }
            let (changes, after, found) = admit_put_tenants(view, &requests, now, ids)?;
            let accepted = Danger::require_accepted(found.dangers, &self.accepted)?;
            let mut warnings = Note::texts([found.notes, accepted].concat());
            // They name other owners' routes.
            warnings.retain(|_| self.stack.is_none());
            let tenants = describe(&after, now, |of| requests.iter().any(|r| r.name == of.name));
            let names = requests.into_iter().map(|request| request.name);
            let changed = names.filter(|name| view.tenant(name) != after.tenant(name));
            let (created, updated) = changed.partition(|name| view.tenant(name).is_none());
            let response = pb::PutTenantsResponse { tenants, created, updated, warnings };
            Ok((if put.dry_run { Vec::new() } else { changes }, response))
        };
        self.for_tenants().write(admit).await
    }
}

fn request(
    view: &View,
    put: &pb::PutTenantsRequest,
    change: &pb::TenantChange,
) -> Result<TenantRequest> {
    let mut request = TenantRequest {
        name: match find_tenant(view, &change.name) {
            Ok(tenant) if put.update => tenant.name.clone(),
            Ok(Tenant { name, .. }) => {
                return Err(Error::new(
                    ErrorKind::AlreadyExists,
                    format!("tenant {name} already exists"),
                )
                .hint(format!(
                    "for a new token: skep access create --role operator --stack {name}"
                )));
            }
            Err(_) if put.create => change.name.clone(),
            Err(error) => return Err(error),
        },
        ..Default::default()
    };
    if !change.proof.is_empty() {
        request.proof = Some(hosting::proof(&change.proof)?);
    }
    request.settings.clone_from(&change.settings);
    request.suspended = change.suspended;
    Ok(request)
}

pub(super) fn describe(
    view: &View,
    now: Time,
    select: impl Fn(&Tenant) -> bool,
) -> Vec<pb::Tenant> {
    let tenant_domain = view.settings().tenant_domain;
    let described = quota_use(view, select).into_iter().map(|(tenant, used)| {
        let quotas = Quota::ALL.iter().map(|quota| pb::QuotaUse {
            name: quota.name().to_owned(),
            used: used.get(quota).copied(),
            limit: tenant.quotas.limit(*quota),
        });
        let meta = view.record_meta::<Tenant>(&tenant.name);
        pb::Tenant {
            id: tenant.id.clone(),
            name: tenant.name.clone(),
            stacks: tenant.stacks.iter().cloned().collect(),
            state: state_of(tenant, view.date(now)).to_owned(),
            created_at_ns: meta.map_or(0, |meta| view.date_of_past(meta.created_at).as_nanos()),
            expires_at_ns: tenant.expires_at_ns,
            quotas: quotas.collect(),
            policy: policy(tenant),
            domains: tenant.domains(&tenant_domain),
            usage: None,
        }
    });
    described.collect()
}

pub(super) fn state_of(tenant: &Tenant, date: Time) -> &'static str {
    match (tenant.is_expired(date), tenant.suspended) {
        (true, _) => "expired",
        (_, true) => "suspended",
        _ => "active",
    }
}

fn policy(tenant: &Tenant) -> BTreeMap<String, String> {
    let mut values = tenant.policy_values();
    let delay = tenant.delete_after_ms.map(Duration::from_millis);
    values.extend(delay.map(|delay| ("delete-after", format_duration(delay))));
    values.extend((!tenant.template.is_empty()).then(|| ("template", tenant.template.clone())));
    values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect_map()
}

/// Sums the usage over `nodes`. A quota that applies per node shows the node that uses most. The disk
/// quota limits images separately, so it shows the larger of its two totals.
fn add_usage(tenant: &mut pb::Tenant, nodes: &[pb::NodeUsage], image_bytes: u64) {
    type Field = fn(&pb::TenantUsage) -> u64;
    let parts: Vec<_> = nodes.iter().filter_map(|node| node.tenants.get(&tenant.id)).collect();
    let sum = |field: Field| parts.iter().copied().map(field).fold(0, u64::saturating_add);
    tenant.usage = Some(pb::TenantUsage {
        nano_cpus: sum(|of| of.nano_cpus),
        memory_bytes: sum(|of| of.memory_bytes),
        disk_bytes: sum(|of| of.disk_bytes).saturating_add(image_bytes),
        cpu_ns: sum(|of| of.cpu_ns),
        requests: sum(|of| of.requests),
        received_bytes: sum(|of| of.received_bytes),
        sent_bytes: sum(|of| of.sent_bytes),
        log_bytes: sum(|of| of.log_bytes),
        compile_ns: sum(|of| of.compile_ns),
    });
    for quota in &mut tenant.quotas {
        let most = |field: Field| parts.iter().copied().map(field).max().unwrap_or(0);
        quota.used = Some(match Quota::named(&quota.name) {
            Some(Quota::Cpus) => most(|of| of.nano_cpus),
            Some(Quota::Memory) => most(|of| of.memory_bytes),
            Some(Quota::Disk) => most(|of| of.disk_bytes).max(image_bytes),
            _ => continue,
        });
    }
}

impl TenantService {
    pub(crate) async fn list_tenants(
        &self,
        request: Request<pb::ListTenantsRequest>,
    ) -> RpcResult<pb::ListTenantsResponse> {
        let control = self.control.current_for_caller(request.extensions(), "ListTenants").await?;
        answer(control.0.list_tenants(&request.get_ref().names))
    }

    pub(crate) async fn get_tenant_usage(
        &self,
        request: Request<pb::ListTenantsRequest>,
    ) -> RpcResult<pb::ListTenantsResponse> {
        let caller = request.extensions().clone();
        let mut list = self.list_tenants(request).await?.into_inner();
        if list.tenants.is_empty() {
            return answer(Ok(list));
        }
        answer(self.measure(&caller, &mut list).await.map(|()| list))
    }

    pub(crate) async fn put_tenants(
        &self,
        request: Request<pb::PutTenantsRequest>,
    ) -> RpcResult<pb::PutTenantsResponse> {
        let control = self.control.current_for_caller(request.extensions(), "PutTenants").await?;
        answer(control.0.put_tenants(request.into_inner()).await)
    }

    pub(crate) async fn remove_tenant(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::Removed> {
        let control = self.control.current_for_caller(request.extensions(), "RemoveTenant").await?;
        answer(control.0.remove_tenant(&request.get_ref().name).await)
    }

    pub(crate) async fn update_tenant_defaults(
        &self,
        request: Request<pb::TenantSettings>,
    ) -> RpcResult<pb::TenantSettings> {
        let control =
            self.control.current_for_caller(request.extensions(), "UpdateTenantDefaults").await?;
        let (now, settings) = (control.0.group.reader().clock.now(), request.into_inner().values);
        let written = control.0.write(|view, _| admit_tenant_defaults(view, &settings, now)).await;
        let built_in = |quota: &Quota| {
            (quota.name().to_owned(), quota.format(Tenant::default().quotas.limit(*quota)))
        };
        answer(written.map(|defaults| {
            let mut values = Quota::ALL.iter().map(built_in).collect_map();
            values.extend(defaults.0);
            pb::TenantSettings { values }
        }))
    }
}
