//! Tenants' quotas, which the leader reports.

use skep_api::Quota;
use skep_daemon::plugin::{Page, table};
use skep_manager_core::{View, quota_use};

pub(super) fn collect(page: &mut Page, view: &View) {
    let mut family = page.family(&table::QUOTA_USED);
    for (tenant, used) in quota_use(view, |_| true) {
        used.into_iter().for_each(|(quota, used)| family.add(&[&tenant.name, quota.name()], used));
    }
    let mut family = page.family(&table::QUOTA_LIMIT);
    for tenant in view.tenants() {
        for quota in Quota::ALL {
            if let Some(limit) = tenant.quotas.limit(*quota) {
                family.add(&[&tenant.name, quota.name()], limit);
            }
        }
    }
}
