//! A node's report of its volumes.

use skep_api::{ReportedVolume, VolumeReport};

use crate::pb;

impl From<&VolumeReport> for pb::ReportVolumesRequest {
    fn from(report: &VolumeReport) -> Self {
        let VolumeReport { volumes, removed, former_ids, after, through } = report.clone();
        let volumes = volumes.into_iter().map(|volume| {
            let ReportedVolume { name, stack, tenant, created_secs, moves, opts_out } = volume;
            pb::ReportedVolume { name, stack, tenant, created_secs, moves, opts_out }
        });
        let former_ids = former_ids.iter().map(ToString::to_string).collect();
        Self { volumes: volumes.collect(), former_ids, removed, after, through }
    }
}

impl From<pb::ReportVolumesRequest> for VolumeReport {
    /// A former ID that is not valid names no node, and is left out.
    fn from(request: pb::ReportVolumesRequest) -> Self {
        let pb::ReportVolumesRequest { volumes, former_ids, removed, after, through } = request;
        let volumes = volumes.into_iter().map(|message| {
            let pb::ReportedVolume { name, stack, tenant, created_secs, moves, opts_out } = message;
            ReportedVolume { name, stack, tenant, created_secs, moves, opts_out }
        });
        let former_ids = former_ids.iter().filter_map(|id| id.parse().ok()).collect();
        Self { volumes: volumes.collect(), removed, former_ids, after, through }
    }
}
