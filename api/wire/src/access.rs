//! The swarm's stored credentials.

use skep_api::{Access, AccessSpec, Author, Deed, Role, Time};

use crate::field::{self, same_words};
use crate::{WireError, pb};

same_words!(Role, pb::Role, {
    Provisioner = Provisioner,
    Viewer = Viewer,
    Config = Config,
    Operator = Operator,
    Admin = Admin,
});

impl From<&Access> for pb::Access {
    fn from(access: &Access) -> Self {
        let AccessSpec { name, role, stack, templates, proof, expires_at } = &access.spec;
        Self {
            id: access.id.to_string(),
            meta: Some((&access.meta).into()),
            name: name.clone(),
            role: pb::Role::from(*role).into(),
            proof: proof.0.to_vec(),
            expires_at: expires_at.map(Time::as_nanos),
            stack: stack.clone(),
            templates: templates.clone(),
        }
    }
}

impl TryFrom<pb::Access> for Access {
    type Error = WireError;

    fn try_from(access: pb::Access) -> Result<Self, WireError> {
        Ok(Self {
            id: field::id("Access.id", &access.id)?,
            meta: field::message("Access.meta", access.meta)?,
            spec: AccessSpec {
                name: access.name,
                role: field::known::<pb::Role, _>("Access.role", access.role)?,
                stack: access.stack,
                templates: access.templates,
                proof: field::digest("Access.proof", access.proof)?,
                expires_at: access.expires_at.map(Time::from_nanos),
            },
        })
    }
}

impl TryFrom<pb::CreateAccessRequest> for AccessSpec {
    type Error = WireError;

    /// The caller has the clock and sets the expiry.
    fn try_from(request: pb::CreateAccessRequest) -> Result<Self, WireError> {
        Ok(Self {
            name: request.name,
            role: field::known::<pb::Role, _>("CreateAccessRequest.role", request.role)?,
            stack: request.stack,
            templates: request.templates,
            proof: field::digest("CreateAccessRequest.proof", request.proof)?,
            expires_at: None,
        })
    }
}

impl From<&Deed> for pb::Deed {
    fn from(deed: &Deed) -> Self {
        let Author { name, from, call } = deed.by.clone();
        let changes = deed.changes.clone();
        Self { id: deed.id.to_string(), meta: Some((&deed.meta).into()), name, from, call, changes }
    }
}

impl TryFrom<pb::Deed> for Deed {
    type Error = WireError;

    fn try_from(deed: pb::Deed) -> Result<Self, WireError> {
        Ok(Self {
            id: field::id("Deed.id", &deed.id)?,
            meta: field::message("Deed.meta", deed.meta)?,
            by: Author { name: deed.name, from: deed.from, call: deed.call },
            changes: deed.changes,
        })
    }
}
