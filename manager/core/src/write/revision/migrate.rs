//! Derives the revisions of a stack from what releases up to 0.4.0 stored: the earlier specs of its
//! services, and its pruned services. A revision is a moment at which one of them changed.

use std::collections::BTreeSet;

use skep_api::{Service, ServiceSpec, Time};

use crate::write::revision::{History, members};

/// The services that deploys pruned from a stack, and when.
pub type Pruned = Vec<(Service, Time)>;

/// Adds each recent moment for which all specs are known.
pub(crate) fn derive(history: &mut History<'_>, pruned: &Pruned) {
    let view = history.view;
    let present = members(view, history.stack).map(|service| (service, None));
    let all = Vec::from_iter(present.chain(pruned.iter().map(|(it, at)| (it, Some(*at)))));
    let limit = crate::write::revise::history_limit(view);
    let moments = BTreeSet::from_iter(all.iter().flat_map(|(service, end)| {
        service.history.iter().map(|it| it.until).chain([service.meta.created_at]).chain(*end)
    }));
    let skipped = moments.len().saturating_sub(view.swarm_settings().revisions_kept());
    let last = moments.last().copied();
    for moment in moments.into_iter().skip(skipped) {
        let existing = all.iter().filter(|(service, end)| {
            service.meta.created_at <= moment && end.is_none_or(|end| moment < end)
        });
        let specs = existing.map(|(it, _)| Some((*it, spec_at(it, moment, limit)?))).collect();
        if let Some(specs) = specs
            && let Some(entry) = history.push(view, specs, moment)
        {
            entry.is_automatic_rollback = Some(moment) == last
                && all.iter().any(|(it, _)| {
                    changed_at(it) == moment && crate::query::updates::has_rolled_back(it)
                });
        }
    }
}

/// When the service got its spec.
pub(crate) fn changed_at(service: &Service) -> Time {
    service.history.last().map_or(service.meta.created_at, |former| former.until)
}

/// `None` if a history of at most `limit` specs may have lost that one.
fn spec_at(service: &Service, moment: Time, limit: usize) -> Option<&ServiceSpec> {
    let index = service.history.partition_point(|former| former.until <= moment);
    let former = service.history.get(index);
    let is_first = former.map_or(service.spec_version, |it| it.version).0 == 0;
    let is_known = index > 0 || is_first || service.history.len() < limit;
    is_known.then(|| former.map_or(&*service.spec, |it| &*it.spec))
}
