//! Credentials and audit entries.

use super::*;

prop_compose! {
    pub(crate) fn access()(
        id in id(), meta in meta(), name in text(),
        role in select(Role::ALL.to_vec()),
        stack in option::of(text()),
        templates in texts(),
        proof in any::<[u8; 32]>(),
        expires_at in option::of(time()),
    ) -> Access {
        let proof = Digest(proof);
        Access { id, meta, spec: AccessSpec { name, role, stack, templates, proof, expires_at } }
    }
}

prop_compose! {
    pub(crate) fn deed()(
        id in id(), meta in meta(),
        (name, from, call) in (text(), text(), text()),
        changes in texts(),
    ) -> Deed {
        Deed { id, meta, by: Author { name, from, call }, changes }
    }
}
