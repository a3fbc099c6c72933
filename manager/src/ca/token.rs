//! The text formats of join tokens and unlock keys, which are Swarm's.

use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use skep_api::{Authority, Digest, Error, NodeRole, Result, SecretBytes, membership};
use skep_manager_core::root_digest;
use subtle::ConstantTimeEq;

/// The random bytes in a join token's secret.
pub(crate) const SECRET_LEN: usize = membership::JoinToken::SECRET_LEN;
/// The random bytes in an unlock key.
pub(crate) const UNLOCK_KEY_LEN: usize = 32;

const UNLOCK_PREFIX: &str = skep_api::SecretFormat::UNLOCK_KEY.prefix;

/// A join token: the digest of the swarm's root, and the secret of a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The digest of the root certificate in DER.
    pub root: Digest,
    /// The secret. Only managers can tell which role it belongs to.
    pub(crate) secret: SecretBytes,
}

impl JoinToken {
    /// The token for a role. During a root rotation, it names the root that nodes still trust.
    pub(crate) fn of(authority: &Authority, role: NodeRole) -> Self {
        let secret = authority.join_secret(role).clone();
        Self { root: root_digest(&authority.root.cert), secret }
    }

    /// The token's text: `SWMTKN-1-` and two base-36 numbers.
    pub fn reveal(&self) -> String {
        membership::JoinToken::new(self.root, self.secret.clone()).reveal()
    }

    /// The token's role, or `None` if it is invalid. The secrets are compared in constant time.
    pub(crate) fn role(&self, authority: &Authority) -> Option<NodeRole> {
        let is = |role| self.secret.expose().ct_eq(authority.join_secret(role).expose());
        let (manager, worker) = (is(NodeRole::Manager), is(NodeRole::Worker));
        match (bool::from(manager), bool::from(worker)) {
            (true, _) => Some(NodeRole::Manager),
            (_, true) => Some(NodeRole::Worker),
            _ => None,
        }
    }
}

/// Parses a token. The error omits the input, which may be a real token with a character missing.
impl FromStr for JoinToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let membership::JoinToken { root, secret, .. } = text.parse()?;
        Ok(Self { root, secret })
    }
}

/// An unlock key's text: `SWMKEY-1-` and unpadded base64.
pub(crate) fn reveal_unlock_key(key: &SecretBytes) -> String {
    let mut text = String::from(UNLOCK_PREFIX);
    STANDARD_NO_PAD.encode_string(key.expose(), &mut text);
    text
}

/// Parses an unlock key.
pub fn parse_unlock_key(text: &str) -> Result<SecretBytes> {
    let read = || {
        let key = STANDARD_NO_PAD.decode(text.trim().strip_prefix(UNLOCK_PREFIX)?).ok()?;
        (key.len() == UNLOCK_KEY_LEN).then(|| SecretBytes::new(key))
    };
    read().ok_or_else(super::wrong_unlock_key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlock_key_is_read_as_it_was_written() {
        let key = SecretBytes::new((0..32).collect());
        let text = reveal_unlock_key(&key);
        assert_eq!(text, "SWMKEY-1-AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8");
        assert_eq!(parse_unlock_key(&format!("{text}\n")), Ok(key));
        for bad in ["", "SWMKEY-1-", "SWMKEY-1-AAAA", "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8"]
        {
            let error = parse_unlock_key(bad).expect_err("refused");
            assert_eq!(error.message, "swarm could not be unlocked: invalid key provided");
        }
    }
}
