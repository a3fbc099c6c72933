//! The manager's cipher for the node's key.

use std::sync::Arc;

use skep_api::{Result, SecretBytes};
use skep_daemon::plugin::{KeyCipher, NodeSeal};
use zeroize::Zeroizing;

#[derive(Debug, PartialEq)]
struct Cipher(skep_manager::NodeSeal);

impl KeyCipher for Cipher {
    fn seal(&self, key: &[u8]) -> Result<Vec<u8>> {
        self.0.seal(key)
    }

    fn open(&self, ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.0.open(ciphertext)
    }

    fn is(&self, other: &dyn std::any::Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

pub(crate) fn node_seal(seal: skep_manager::NodeSeal) -> NodeSeal {
    Arc::new(Cipher(seal))
}

pub(crate) fn parse_unlock_key(text: &str) -> Result<(SecretBytes, Option<NodeSeal>)> {
    let key = skep_manager::parse_unlock_key(text)?;
    let seal = skep_manager::NodeSeal::by_unlock_key(&key).map(node_seal);
    Ok((key, seal))
}
