//! Tenant templates, and the provisioners that may use nothing else.
//!
//! | a provisioner's request | result |
//! |---|---|
//! | creates a tenant from one of its templates | admitted |
//! | suspends a tenant from one of its templates | admitted |
//! | has any other setting, or resumes a tenant | refused |
//! | names any other tenant | not found |

use std::collections::BTreeMap;

use skep_api::{AccessSpec, Error, ErrorKind, Result, Role, Time, excerpt};

use super::invitation::check_name_is_available;
use crate::state::{Change, Invitation, TenantTemplate, View, refused};
use crate::write::tenancy::TenantRequest;
use crate::write::tenancy::lifecycle::{
    TEMPLATE, check_shared_settings, check_spelling, tenant_not_found,
};

/// All templates are listed in one response, and each may hold public keys.
const TEMPLATES_MAX: usize = 100;

impl TenantTemplate {
    /// The template with this name.
    pub fn find<'a>(view: &'a View, name: &str) -> Result<&'a Self> {
        view.get(name).ok_or_else(|| {
            Error::not_found(format!("template `{}` not found", excerpt(name)))
                .hint("`skep tenant template ls` lists the templates")
        })
    }

    /// Admits a template with these settings, in place of any with that name.
    pub fn admit(
        view: &View,
        name: &str,
        settings: BTreeMap<String, String>,
        now: Time,
    ) -> Result<Change> {
        check_spelling(name)?;
        check_shared_settings(&settings, view.date(now))?;
        if view.all::<Self>().filter(|(other, _)| *other != name).count() >= TEMPLATES_MAX {
            return Err(refused(format!("a swarm has at most {TEMPLATES_MAX} templates"))
                .hint("remove some with `skep tenant template rm`"));
        }
        Ok(view.put_record(name, "", &Self { settings }))
    }

    /// Admits the removal of a template. Its tenants keep their settings.
    pub fn admit_removal(view: &View, name: &str) -> Result<Vec<Change>> {
        Self::find(view, name)?;
        match view.all::<Invitation>().find(|(_, invitation)| invitation.template == name) {
            Some((user, _)) => {
                Err(refused(format!("template {name} is used by invitation {user}"))
                    .hint(format!("remove that first: skep invite rm {user}")))
            }
            None => Ok(Vec::from_iter(view.remove_record::<Self>(name))),
        }
    }
}

/// Checks that a new credential has templates only as a provisioner, and then no stack.
pub(crate) fn check_provisioner(view: &View, spec: &AccessSpec) -> Result<()> {
    match spec.role {
        Role::Provisioner if spec.stack.is_some() => {
            Err(Error::invalid("a provisioner cannot be limited to a stack"))
        }
        Role::Provisioner => {
            spec.templates.iter().try_for_each(|name| TenantTemplate::find(view, name).map(drop))
        }
        _ if spec.templates.is_empty() => Ok(()),
        role => Err(Error::invalid(format!("a provisioner cannot also have the role {role}"))),
    }
}

/// Checks that a provisioner may make `request`. The errors reveal no other owner's objects.
pub fn check_provisioner_request(
    view: &View,
    provisioner: &AccessSpec,
    request: &TenantRequest,
) -> Result<()> {
    let denied = |why: String| {
        Error::new(ErrorKind::PermissionDenied, format!("Permission denied: a provisioner {why}"))
    };
    let existing = view.tenant(&request.name);
    if existing.is_some_and(|tenant| !provisioner.allows_template(&tenant.template)) {
        return Err(tenant_not_found(&request.name));
    }
    if let Some(name) = request.settings.keys().find(|name| *name != TEMPLATE) {
        return Err(denied(format!("cannot set `{}`", excerpt(name)))
            .hint("an administrator can put it in a template"));
    }
    if request.suspended == Some(false) {
        return Err(denied("cannot resume a tenant".to_owned()).hint("ask an administrator"));
    }
    if existing.is_some() {
        return Ok(());
    }
    if !request.settings.get(TEMPLATE).is_some_and(|template| provisioner.allows_template(template))
    {
        return Err(denied("creates tenants only from its templates".to_owned())
            .hint("pass `--template NAME`; `skep tenant template ls` lists them"));
    }
    check_name_is_available(view, &request.name)
}
