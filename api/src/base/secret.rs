//! Confidential bytes.

use std::fmt;
use std::sync::Arc;

use zeroize::Zeroizing;

/// Secret content. Shared, never printed, and zeroed when the last reference is dropped.
#[derive(Clone)]
pub struct SecretBytes(Arc<dyn AsRef<[u8]> + Send + Sync>);

impl SecretBytes {
    /// Wraps the bytes.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(Arc::new(Zeroizing::new(bytes)))
    }

    /// Bytes in memory of another kind, which must overwrite them when it is dropped.
    pub fn held_in(memory: impl AsRef<[u8]> + Send + Sync + 'static) -> Self {
        Self(Arc::new(memory))
    }

    /// The bytes. The caller is responsible for any copy.
    pub fn expose(&self) -> &[u8] {
        (*self.0).as_ref()
    }

    /// The length in bytes.
    pub fn len(&self) -> usize {
        self.expose().len()
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.expose().is_empty()
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretBytes({} bytes)", self.len())
    }
}

impl PartialEq for SecretBytes {
    fn eq(&self, other: &Self) -> bool {
        self.expose() == other.expose()
    }
}

impl Eq for SecretBytes {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_not_printed() {
        let secret = SecretBytes::new(b"hunter2".to_vec());
        assert_eq!(format!("{secret:?}"), "SecretBytes(7 bytes)");
        assert_eq!(secret.clone().expose(), b"hunter2");
    }
}
