//! The fields of tenants' and invitations' records that need a later feature level than their kind.

use skep_api::{Config, Record, SwarmSettings, Tenant, TenantDefaults};

use super::records::{Invitation, Loan};

/// Whether an encoded record of a released kind has a setting that released managers do not know.
pub(crate) fn needs_hosting_level(record: &Config) -> bool {
    let json = record.spec.data.as_slice();
    match record.spec.name.split_once('/') {
        Some((Tenant::KIND, _)) => serde_json::from_slice::<Tenant>(json)
            .is_ok_and(|tenant| !tenant.template.is_empty() || tenant.delete_after_ms.is_some()),
        Some((TenantDefaults::KIND, _)) => serde_json::from_slice::<TenantDefaults>(json)
            .is_ok_and(|defaults| defaults.0.contains_key(DELETE_AFTER)),
        _ => false,
    }
}

/// Whether an encoded record has a field that a manager below `LINKS_LEVEL` would drop.
pub(crate) fn needs_links_level(record: &Config) -> bool {
    record.spec.name.split_once('/').is_some_and(|(kind, _)| kind == Invitation::KIND)
        && serde_json::from_slice::<Invitation>(&record.spec.data).is_ok_and(|it| it.link.is_some())
}

/// Whether an encoded record has a field that a manager below `WAIVER_LEVEL` would drop.
pub(crate) fn needs_waiver_level(record: &Config) -> bool {
    let json = record.spec.data.as_slice();
    match record.spec.name.split_once('/') {
        Some((Tenant::KIND, _)) => {
            serde_json::from_slice::<Tenant>(json).is_ok_and(|it| it.policy.waives_confinement)
        }
        Some((Loan::KIND, _)) => {
            serde_json::from_slice::<Loan>(json).is_ok_and(|it| !it.suspended.is_empty())
        }
        _ => false,
    }
}

/// The setting for the time from a tenant's expiry to its deletion.
pub(crate) const DELETE_AFTER: &str = "delete-after";

/// Whether an encoded record has a field that a manager below `NAMES_LEVEL` would drop.
pub(crate) fn needs_names_level(record: &Config) -> bool {
    let json = record.spec.data.as_slice();
    match record.spec.name.split_once('/') {
        Some((SwarmSettings::KIND, _)) => serde_json::from_slice::<SwarmSettings>(json)
            .is_ok_and(|settings| !settings.reserved_names.is_empty()),
        Some((Tenant::KIND, _)) => serde_json::from_slice::<Tenant>(json).is_ok_and(|tenant| {
            !tenant.fresh_stacks.is_empty() || !tenant.policy.devices.is_empty()
        }),
        Some((skep_api::TenantDefaults::KIND, _)) => {
            serde_json::from_slice::<skep_api::TenantDefaults>(json)
                .is_ok_and(|defaults| defaults.0.contains_key("devices"))
        }
        _ => false,
    }
}
