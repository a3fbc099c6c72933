//! The content that rotations have replaced in a stack's secret. It may have leaked, so a compose file
//! that still has it must not bring it back. Only another rotation does.
//!
//! The earlier versions cannot tell: they can be removed, and a deploy creates versions too.

use sha2::{Digest, Sha256};
use skep_api::{Error, ErrorKind, Result, Secret, SecretSpec};

use super::current_version::deployed;
use super::version::{self, Version};
use crate::state::{Change, Key, ReplacedContent, View};

/// The digests of one secret. A file usually has one of the first or the last, so others are dropped.
const DIGESTS_MAX: usize = 256;

/// Records that `data` replaces the content of all `versions` of a secret.
pub(crate) fn note(
    view: &View,
    (stack, base): (&str, &str),
    versions: &[Version],
    data: &[u8],
) -> Option<Change> {
    let key = key(stack, base);
    let before = view.get::<ReplacedContent>(&key).cloned().unwrap_or_default();
    let mut digests = before.digests.clone();
    for secret in versions.iter().rev().filter_map(|it| view.secret_named(&it.name)) {
        let old = digest(&key, secret.spec.data.expose());
        if !digests.contains(&old) {
            digests.push(old);
        }
    }
    let new = digest(&key, data);
    digests.retain(|old| *old != new);
    while digests.len() > DIGESTS_MAX {
        digests.remove(DIGESTS_MAX / 2);
    }
    let record = ReplacedContent { digests };
    (!stack.is_empty() && record != before).then(|| view.put_record(&key, stack, &record))
}

/// Whether a rotation has replaced `data` in a secret.
pub(crate) fn has(view: &View, (stack, base): (&str, &str), data: &[u8]) -> bool {
    let key = key(stack, base);
    view.get::<ReplacedContent>(&key).is_some_and(|it| it.digests.contains(&digest(&key, data)))
}

/// The version that a stack keeps, if its file has replaced content for the secret `spec`.
pub(crate) fn kept(view: &View, stack: &str, spec: &SecretSpec) -> Option<Version> {
    let data = spec.data.expose();
    if !has(view, (stack, &spec.name), data) {
        return None;
    }
    let versions = version::secrets(view, stack, &spec.name, |held| held == data);
    deployed(view, stack, &versions).or(versions.first()).cloned()
}

/// Refuses a secret whose only remaining versions have replaced content.
pub(crate) fn expect_current_version(view: &View, (stack, base): (&str, &str)) -> Result<()> {
    let versions = version::secrets(view, stack, base, |data| has(view, (stack, base), data));
    if versions.is_empty() || versions.iter().any(|version| !version.same) {
        return Ok(());
    }
    let message = format!("secret {base} has only values that a rotation has replaced");
    Err(Error::new(ErrorKind::FailedPrecondition, message)
        .hint(format!("its current version was removed; run `skep secret rotate {base} FILE`")))
}

/// Removes the record along with the last version of its secret.
pub(crate) fn forget(view: &View, removed: &Secret) -> Option<Change> {
    let (stack, base) = version::line(&removed.meta, &removed.spec.name, &removed.spec.labels);
    let removal = view.remove_record::<ReplacedContent>(&key(stack, base))?;
    let versions = version::secrets(view, stack, base, |_| false);
    versions.iter().all(|it| it.key == Key::Secret(removed.id)).then_some(removal)
}

fn key(stack: &str, base: &str) -> String {
    format!("{stack}/{base}")
}

fn digest(key: &str, data: &[u8]) -> u64 {
    let hash = Sha256::new().chain_update(key).chain_update([0]).chain_update(data).finalize();
    u64::from_be_bytes(std::array::from_fn(|index| hash[index]))
}
