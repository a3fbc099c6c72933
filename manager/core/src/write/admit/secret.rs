//! Secrets (semantics part 1.7): created, relabelled, removed; never changed.

use skep_api::{Error, ErrorKind, Id, IdGen, Meta, Result, Secret, SecretSpec};

use super::{Admitted, name, out_of_sequence, templating};
use crate::query::needs::{Removal, Resource};
use crate::query::secrets::replaced_content;
use crate::state::{Change, Key, Object, View, not_found};

/// Secrets are smaller than this, as Swarm's.
const SECRET_BYTES_END: usize = 512_000;

/// Admits a new secret.
pub fn admit_create_secret(
    view: &View,
    spec: SecretSpec,
    ids: &mut IdGen,
) -> Result<Admitted<Secret>> {
    name::check_file(&spec.name)?;
    name::check_labels(&spec.labels)?;
    templating::check_new(
        &spec.labels,
        &spec.name,
        templating::Content::Secret(spec.data.expose()),
    )?;
    if !(1..SECRET_BYTES_END).contains(&spec.data.len()) {
        return Err(Error::invalid("secret data must be larger than 0 and less than 512000 bytes")
            .hint(format!("`{}` has {} bytes", spec.name, spec.data.len())));
    }
    if view.secret_named(&spec.name).is_some() {
        let message = format!("secret {} already exists", spec.name);
        return Err(Error::new(ErrorKind::AlreadyExists, message));
    }
    let id = ids.next();
    let secret = Secret { id, meta: Meta::default(), spec };
    Ok(Admitted { id, changes: vec![Change::Create(Object::Secret(secret))] })
}

/// Admits new labels of a secret. Its content, if given, must be the one it has.
pub fn admit_update_secret(
    view: &View,
    id: Id<Secret>,
    version: u64,
    spec: SecretSpec,
) -> Result<Vec<Change>> {
    let secret = view.secret(id).ok_or_else(|| not_found("secret", &id.to_string()))?;
    if secret.meta.version != version {
        return Err(out_of_sequence());
    }
    name::check_labels(&spec.labels)?;
    templating::check_unchanged(&secret.spec.labels, &spec.labels)?;
    let same_data = spec.data.is_empty() || spec.data == secret.spec.data;
    if spec.name != secret.spec.name || !same_data {
        return Err(Error::invalid("only updates to Labels are allowed")
            .hint("create a secret with another name and update the services to use it"));
    }
    if spec.labels == secret.spec.labels {
        return Ok(Vec::new());
    }
    let mut next = secret.clone();
    next.spec.labels = spec.labels;
    Ok(vec![Change::Update(Object::Secret(next))])
}

/// Admits a secret's removal, unless it is in use.
pub fn admit_remove_secret(view: &View, id: Id<Secret>) -> Result<Vec<Change>> {
    let secret = view.secret(id).ok_or_else(|| not_found("secret", &id.to_string()))?;
    view.needs(Resource::Secret(secret)).check(Removal::Named)?;
    let mut changes = vec![Change::Remove(Key::Secret(id))];
    changes.extend(replaced_content::forget(view, secret));
    Ok(changes)
}
