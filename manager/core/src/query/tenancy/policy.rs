//! What a tenant's service may ask for.
//!
//! | the spec has | admitted if |
//! |---|---|
//! | a published port | it is in the tenant's ranges, and in host mode the policy allows that |
//! | a route | its host is not reserved, and no other tenant has a domain that matches its host better than one of this tenant's |
//! | a wildcard route | it also matches no reserved host and no domain of another tenant |
//! | a route's response headers | none sets or clears cookies |
//! | an egress label | the ceiling covers each destination |
//! | an extra host | it cannot redirect a name of the ceiling to an address outside it |
//! | a bind mount | it is in one of the tenant's directories |
//! | a serial port | the policy lists its path |
//! | a log driver | it writes files of a bounded size, or nothing |
//!
//! The policy can become narrower after admission. A task may then run only while its ports, routes,
//! serial ports and bind mounts are allowed ([`check_task`]). Its grant follows the rest ([`super::grant`]).

use std::path::{Component, Path};

use skep_api::{
    Destination, Error, ErrorDetail, ErrorKind, LogGrant, MountKind, Note, PortConfig, PublishMode,
    Result, RouteSpec, Service, ServiceOptions, ServiceSpec, Task, TaskState, Tenant, excerpt,
    format_duration,
};

use super::grant::{LOG_FILES_MAX, STOP_GRACE_MAX, fit_log, log_bytes};
use crate::query::tenancy::hosts::{covers, is_reserved_host, matches_wildcard};
use crate::state::{View, warnings};

/// Response headers with which one host can change the cookies of its parent domain.
const SITE_WIDE_HEADERS: [&str; 2] = ["clear-site-data", "set-cookie"];

/// Checks one service of `tenant`.
pub(crate) fn check(view: &View, tenant: &Tenant, spec: &ServiceSpec) -> Result<()> {
    let check = Check { view, tenant, spec };
    check.ports(&spec.endpoint.ports)?;
    check.routes()?;
    check.egress()?;
    check.mounts()?;
    check.devices()?;
    check.logs()?;
    match spec.task.component.stop_grace_period {
        Some(grace) if grace > STOP_GRACE_MAX => Err(check
            .denied(&format!("a stop grace period of {}", format_duration(grace)))
            .hint(format!("use at most {}", format_duration(STOP_GRACE_MAX)))),
        _ => Ok(()),
    }
}

/// Checks the ports, routes and bind mounts that a task of `tenant` has or is about to get.
pub(crate) fn check_task(view: &View, tenant: &Tenant, task: &Task) -> Result<()> {
    let Some((service, spec)) = view.service(task.service).zip(view.spec_of(task)) else {
        return Ok(());
    };
    let own = crate::query::rollout::own_ports(view, service, task);
    let ports = match task.status.state {
        TaskState::New => own.as_ref().unwrap_or(&service.endpoint.ports),
        _ => &task.ports,
    };
    Check { view, tenant, spec }.resources(ports, view.declared_routes(service.id))
}

/// The warning for a service that its tenant's policy no longer allows.
pub(crate) fn warning(view: &View, tenant: &Tenant, service: &Service) -> Option<Note> {
    let spec = &*service.spec;
    match (Check { view, tenant, spec })
        .resources(&spec.endpoint.ports, view.declared_routes(service.id))
    {
        Err(error) => Some(warnings::stopped_by_policy(error)),
        Ok(()) => {
            let stopped = view.tasks_of(service.id).filter(|it| it.is_active()).find_map(|task| {
                check_task(view, tenant, task).err()?;
                // Its stated ports decide, because a port that Skep picked is only replaced.
                let spec = view.spec_of(task)?;
                Check { view, tenant, spec }.resources(&spec.endpoint.ports, &[]).err()
            });
            if let Some(error) = stopped {
                return Some(warnings::earlier_version_stopped(error));
            }
            let error = check(view, tenant, spec).err()?;
            Some(warnings::against_policy(error))
        }
    }
}

/// Whether the policy of the service's tenant, if it has one, lets it publish the port `number`.
pub(crate) fn allows_port(view: &View, service: &Service, number: u16) -> bool {
    view.tenant_of_stack(&service.meta.stack).is_none_or(|of| of.policy.allows_port(number))
}

/// Whether `host` is in one of the domains of `tenant`.
pub(crate) fn allows_host(view: &View, tenant: &Tenant, host: &str) -> bool {
    longest_match(tenant, &view.swarm_settings().tenant_domain, host).is_some()
}

/// The length of the longest domain of `tenant` that covers `host`. An app host is its own domain.
fn longest_match(tenant: &Tenant, tenant_domain: &str, host: &str) -> Option<usize> {
    if tenant.has_app_host(tenant_domain, host) {
        return Some(host.len());
    }
    let domains = tenant.domains(tenant_domain);
    domains.iter().filter(|domain| covers(domain, host)).map(String::len).max()
}

struct Check<'a> {
    view: &'a View,
    tenant: &'a Tenant,
    spec: &'a ServiceSpec,
}

impl Check<'_> {
    /// Other tenants' domains play no part here, so that a new tenant stops no service.
    fn resources(&self, ports: &[PortConfig], routes: &[RouteSpec]) -> Result<()> {
        self.ports(ports)?;
        self.mounts()?;
        self.devices()?;
        if routes.is_empty() {
            return Ok(());
        }
        let shared = &self.view.swarm_settings().tenant_domain;
        match routes.iter().find(|route| longest_match(self.tenant, shared, &route.host).is_none())
        {
            Some(route) => Err(self.denied_route(&self.tenant.domains(shared), &route.host)),
            None => Ok(()),
        }
    }

    fn ports(&self, ports: &[PortConfig]) -> Result<()> {
        let policy = &self.tenant.policy;
        for port in ports {
            let number = port.published;
            if port.mode == PublishMode::Host && !policy.host_ports {
                return Err(self.denied_by("host-ports", &format!("port {number} in host mode")));
            }
            if number == 0 && policy.ports.is_empty() {
                return Err(self.denied_by("ports", "a published port"));
            }
            if number != 0 && !policy.allows_port(number) {
                return Err(self.denied_by("ports", &format!("port {number}")));
            }
        }
        Ok(())
    }

    fn routes(&self) -> Result<()> {
        let settings = self.view.swarm_settings();
        let shared = &settings.tenant_domain;
        for RouteSpec { host, headers, .. } in &self.spec.options().routes {
            let is_set = |name: &&str| headers.get(*name).is_some_and(|value| !value.is_empty());
            if let Some(name) = SITE_WIDE_HEADERS.into_iter().find(is_set) {
                return Err(self
                    .denied(&format!("the response header {name} on {host}"))
                    .hint("it can affect other hosts of the domain; remove it from `headers`"));
            }
            let best = |of: &Tenant| longest_match(of, shared, host);
            let own = best(self.tenant);
            let takes_from = |other: &Tenant| {
                let matches = |domain: &String| matches_wildcard(host, domain);
                best(other) > own
                    || (other.id != self.tenant.id && other.domains(shared).iter().any(matches))
            };
            if own.is_some() && is_reserved_host(settings, host) {
                return Err(self
                    .denied(&format!("a route for {host}"))
                    .hint("an administrator has reserved this host; use another one"));
            }
            if own.is_none() || self.view.tenants().any(takes_from) {
                return Err(self.denied_route(&self.tenant.domains(shared), host));
            }
        }
        Ok(())
    }

    fn egress(&self) -> Result<()> {
        let ceiling = self.tenant.policy.egress_ceiling();
        let text = self.spec.labels.get(ServiceOptions::EGRESS).map_or("", String::as_str);
        let server = skep_api::ExternalServer::of(self.spec).unwrap_or_default().destinations();
        for to in [Destination::parse_list(text)?, server].concat() {
            if !ceiling.iter().any(|max| max.intersect(&to).as_ref() == Some(&to)) {
                return Err(self.denied_by("egress", &format!("egress to {to}")));
            }
        }
        for (name, _) in &self.spec.options().extra_hosts {
            // Only `*` matches the empty name, and it allows every address anyway.
            if ceiling.iter().any(|max| max.names(name) && !max.names("")) {
                return Err(self
                    .denied(&format!("the extra host {name}"))
                    .hint("names in the egress policy must be resolved by DNS; remove the entry"));
            }
        }
        Ok(())
    }

    fn mounts(&self) -> Result<()> {
        for mount in &self.spec.task.component.mounts {
            let MountKind::Bind { source } = &mount.kind else { continue };
            let path = Path::new(source);
            let is_literal = !source.contains("{{")
                && path.components().all(|part| part != Component::ParentDir);
            let mut allowed = self.tenant.policy.bind_mounts.iter();
            if !is_literal || !allowed.any(|directory| path.starts_with(directory)) {
                let what = format!("a bind mount of `{}`", excerpt(source));
                return Err(self.denied_by("bind-mounts", &what));
            }
        }
        Ok(())
    }

    fn devices(&self) -> Result<()> {
        let devices = &self.spec.options().devices;
        match devices.iter().find(|device| !self.tenant.policy.devices.contains(&device.source)) {
            Some(device) => {
                Err(self.denied_by("devices", &format!("the device {}", device.source)))
            }
            None => Ok(()),
        }
    }

    fn logs(&self) -> Result<()> {
        let Some(driver) = &self.spec.task.log_driver else { return Ok(()) };
        match (driver.resolve()?, log_bytes(self.tenant)) {
            (LogGrant::Journald { .. } | LogGrant::Otlp, _) => Err(self
                .denied(&format!("the log driver `{}`", driver.name))
                .hint("use `json-file`, `local` or `none`")),
            (LogGrant::Files(files), _) if files.count > Some(LOG_FILES_MAX) => Err(self
                .denied(&format!("more than {LOG_FILES_MAX} log files per task"))
                .hint("lower the log option `max-file`")),
            (LogGrant::Files(files), Some(limit)) if files.size > fit_log(files, limit).size => {
                Err(self
                    .denied(&format!("more than {limit} of logs per task"))
                    .hint("lower or remove the log options `max-size` and `max-file`"))
            }
            _ => Ok(()),
        }
    }

    fn denied_route(&self, domains: &[String], host: &str) -> Error {
        self.denied_with("domains", &domains.join(","), &format!("a route for {host}"))
    }

    fn denied_by(&self, setting: &str, what: &str) -> Error {
        let value = self.tenant.policy_values().remove(setting).unwrap_or_default();
        self.denied_with(setting, &value, what)
    }

    fn denied_with(&self, setting: &str, value: &str, what: &str) -> Error {
        let value = if value.is_empty() { "none" } else { value };
        self.denied(&format!("{what} ({setting}: {value})"))
            .hint(format!("an administrator can allow it with `skep tenant update --{setting}`"))
            .with_detail(ErrorDetail::ChangePolicy(setting.to_owned()))
    }

    fn denied(&self, what: &str) -> Error {
        let (service, tenant) = (&self.spec.name, &self.tenant.name);
        let message =
            format!("service {service}: the policy of tenant {tenant} does not allow {what}");
        Error::new(ErrorKind::PermissionDenied, message)
    }
}
