//! How a manager reaches the others: with the certificate of its node.

use std::sync::{Arc, OnceLock};

use skep_daemon::plugin::Identity;
use skep_manager::Dial;
use tonic::transport::{Channel, Endpoint};

/// Creates channels to other managers. They cannot connect until the node has a certificate; a
/// swarm's first manager has no peers before it issues its own.
#[derive(Clone, Default)]
pub(crate) struct Dialer(Arc<OnceLock<Arc<Identity>>>);

impl Dialer {
    /// A dialer with `identity`'s certificate.
    pub(crate) fn to(identity: &Arc<Identity>) -> Self {
        let dialer = Self::default();
        dialer.set_identity(identity);
        dialer
    }

    /// Sets the identity to present, once.
    pub(crate) fn set_identity(&self, identity: &Arc<Identity>) {
        let _ = self.0.set(identity.clone());
    }

    /// The identity that it presents, once set.
    #[cfg(feature = "compiler")]
    pub(crate) fn identity(&self) -> Option<&Arc<Identity>> {
        self.0.get()
    }
}

impl Dial for Dialer {
    fn channel(&self, addr: &str) -> Channel {
        match self.0.get() {
            Some(identity) => identity.channel(addr),
            None => Endpoint::from_static("http://nowhere.invalid").connect_lazy(),
        }
    }
}
