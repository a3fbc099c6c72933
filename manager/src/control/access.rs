//! Who else may use the swarm, as admins arrange it.

use std::time::Duration;

use skep_api::{Access, AccessSpec, Error, Result};
use skep_manager_core::admit_create_access;
use skep_wire::pb;

use super::{Inner, names};

impl Inner {
    /// Lets somebody use the swarm.
    pub(super) async fn create_access(
        &self,
        request: pb::CreateAccessRequest,
    ) -> Result<pb::Access> {
        let lifetime = request.lifetime_ns.map(Duration::from_nanos);
        let mut spec = AccessSpec::try_from(request)?;
        if spec.name.is_empty() {
            spec.name = names::random();
        }
        let now = self.group.reader().clock.now();
        spec.expires_at = lifetime.map(|lifetime| now.after(lifetime));
        let proof = spec.proof;
        self.create(|view, ids| admit_create_access(view, spec.clone(), now, ids)).await?;
        let view = self.group.reader().view();
        view.access_of(proof).map(shown).ok_or_else(|| Error::not_found("access not found"))
    }
}

/// An access as it is shown: without what it is known by.
pub(super) fn shown(access: &Access) -> pb::Access {
    pb::Access { proof: Vec::new(), ..access.into() }
}
