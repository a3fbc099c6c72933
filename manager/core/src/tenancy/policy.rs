//! What a tenant's service may ask for.
//!
//! | the spec has | admitted if |
//! |---|---|
//! | a published port | it is in the tenant's ranges, and in host mode the policy allows that |
//! | a route | no other tenant has a domain that matches its host better than one of this tenant's |
//! | a wildcard route | it also matches no domain of another tenant |
//! | an egress label | the ceiling covers each destination |
//! | an extra host | it cannot redirect a name of the ceiling to an address outside it |
//! | a bind mount | it is in one of the tenant's directories |
//! | a log driver | it writes files of a bounded size, or nothing |

use std::path::{Component, Path};
use std::time::Duration;

use skep_api::{
    Destination, EXTRA_HOSTS_LABEL, Error, ErrorKind, LogGrant, MountKind, PublishMode, Result,
    RouteSpec, ServiceOptions, ServiceSpec, Tenant, excerpt, format_duration, parse_extra_hosts,
};

use super::grant::{LOG_FILES_MAX, fit_log, log_bytes};
use crate::store::View;

/// The longest stop grace period, so that a suspension or removal takes effect soon.
const STOP_GRACE_MAX: Duration = Duration::from_secs(60);

/// Checks one service of `tenant`.
pub(super) fn check(view: &View, tenant: &Tenant, spec: &ServiceSpec) -> Result<()> {
    let check = Check { view, tenant, spec };
    check.ports()?;
    check.routes()?;
    check.egress()?;
    check.mounts()?;
    check.logs()?;
    match spec.task.component.stop_grace_period {
        Some(grace) if grace > STOP_GRACE_MAX => Err(check
            .denied(&format!("a stop grace period of {}", format_duration(grace)))
            .hint(format!("use at most {}", format_duration(STOP_GRACE_MAX)))),
        _ => Ok(()),
    }
}

struct Check<'a> {
    view: &'a View,
    tenant: &'a Tenant,
    spec: &'a ServiceSpec,
}

impl Check<'_> {
    fn ports(&self) -> Result<()> {
        let policy = &self.tenant.policy;
        for port in &self.spec.endpoint.ports {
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
        let shared = self.view.settings().tenant_domain;
        for RouteSpec { host, .. } in RouteSpec::declared(&self.spec.labels) {
            let covers = |domain: &&String| {
                host.strip_suffix(*domain)
                    .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            };
            let best =
                |of: &Tenant| of.domains(&shared).iter().filter(covers).map(String::len).max();
            let own = best(self.tenant);
            let takes_from = |other: &Tenant| {
                let matches = |domain: &String| {
                    let parent = domain.split_once('.').map(|(_, parent)| parent);
                    host.strip_prefix("*.").is_some_and(|base| Some(base) == parent)
                };
                best(other) > own
                    || (other.id != self.tenant.id && other.domains(&shared).iter().any(matches))
            };
            if own.is_none() || self.view.tenants().any(takes_from) {
                let domains = self.tenant.domains(&shared).join(",");
                return Err(self.denied_with("domains", &domains, &format!("a route for {host}")));
            }
        }
        Ok(())
    }

    fn egress(&self) -> Result<()> {
        let ceiling = self.tenant.policy.egress_ceiling();
        let label = |key: &str| self.spec.labels.get(key).map_or("", String::as_str);
        for to in Destination::parse_list(label(ServiceOptions::EGRESS))? {
            if !ceiling.iter().any(|max| max.intersect(&to).as_ref() == Some(&to)) {
                return Err(self.denied_by("egress", &format!("egress to {to}")));
            }
        }
        for (name, _) in parse_extra_hosts(label(EXTRA_HOSTS_LABEL)).unwrap_or_default() {
            // Only `*` matches the empty name, and it allows every address anyway.
            if ceiling.iter().any(|max| max.names(&name) && !max.names("")) {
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

    fn denied_by(&self, setting: &str, what: &str) -> Error {
        let value = self.tenant.policy_values().remove(setting).unwrap_or_default();
        self.denied_with(setting, &value, what)
    }

    fn denied_with(&self, setting: &str, value: &str, what: &str) -> Error {
        let value = if value.is_empty() { "none" } else { value };
        self.denied(&format!("{what} ({setting}: {value})"))
            .hint(format!("an administrator can allow it with `skep tenant update --{setting}`"))
    }

    fn denied(&self, what: &str) -> Error {
        let (service, tenant) = (&self.spec.name, &self.tenant.name);
        let message =
            format!("service {service}: the policy of tenant {tenant} does not allow {what}");
        Error::new(ErrorKind::PermissionDenied, message)
    }
}
