//! The cipher with which an autolocked manager encrypts the node's key on disk.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use skep_api::Result;
use zeroize::Zeroizing;

/// Encrypts and decrypts the node's key.
pub trait KeyCipher: Any + Debug + Send + Sync {
    /// Encrypts a key.
    fn seal(&self, key: &[u8]) -> Result<Vec<u8>>;
    /// Decrypts a key. Returns `None` if another cipher encrypted it or it was modified.
    fn open(&self, ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>>;
    /// Whether `other` is the same cipher.
    fn is(&self, other: &dyn Any) -> bool;
}

/// A shared [`KeyCipher`].
pub type NodeSeal = Arc<dyn KeyCipher>;

impl PartialEq for dyn KeyCipher {
    fn eq(&self, other: &Self) -> bool {
        self.is(other)
    }
}
