//! Which volumes the services of a restore mount, also under templated names.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{MountKind, ServiceSpec};
use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;

/// A request must stay below the managers' limit on fields.
const MATCHED_NAMES_MAX: usize = 1000;

/// The names of the volumes that a service mounts, which may be templates.
pub(super) fn mounted(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.task.component.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Volume { source, .. } => source.as_deref(),
        _ => None,
    })
}

/// Those of `names` that one of `specs` mounts, each with its source in that mount.
pub(super) async fn sources(
    client: &Client,
    specs: &[&ServiceSpec],
    names: impl Iterator<Item = String>,
) -> CliResult<BTreeMap<String, String>> {
    let written = BTreeSet::from_iter(specs.iter().flat_map(|it| mounted(it)));
    let (plain, others): (BTreeSet<_>, _) = names.partition(|it| written.contains(it.as_str()));
    let mut found = BTreeMap::from_iter(plain.into_iter().map(|it| (it.clone(), it)));
    let templated = specs.iter().filter(|it| mounted(it).any(|source| source.contains("{{")));
    let mut request = pb::MatchVolumesRequest::default();
    request.services.extend(templated.map(|it| pb::ServiceSpec::from(*it)));
    let others = Vec::from_iter(others.into_iter().filter(|_| !request.services.is_empty()));
    for some in others.chunks(MATCHED_NAMES_MAX) {
        request.volumes = some.to_vec();
        found.extend(client.backups().match_volumes(request.clone()).await?.into_inner().sources);
    }
    Ok(found)
}
