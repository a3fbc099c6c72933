//! What a protocol and an address say about encryption. The runtime verifies the certificates.

use rustls::pki_types::CertificateDer;

/// The names that addresses use for a machine's certificate authorities.
const SYSTEM_ROOTS: &[&str] = &[
    "system",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
    "/etc/ssl/certs/ca-certificates.crt",
];
pub const CA_HINT: &str = "set the server's `ca` in the service option `connections`";

/// What differs between the protocols.
#[derive(Clone, Copy, Default)]
pub struct Options<'a> {
    /// The protocol to offer with ALPN.
    pub protocol: Option<&'static str>,
    /// The certificate authorities to trust besides the machine's.
    pub roots: &'a [CertificateDer<'static>],
    pub trust: Trust,
}

/// What an address says about its server's certificate.
#[derive(Clone, Copy, Default)]
pub struct Trust {
    /// It names a file with a private authority, for which [`Options::roots`] must stand in.
    pub needs_roots: bool,
    /// A certificate from [`Options::roots`] can have any name, and no other is accepted.
    pub allows_any_name: bool,
}

impl Trust {
    /// Records that the address names this file of authorities. The file is never opened.
    pub fn name_file(&mut self, path: &str) {
        self.needs_roots = !SYSTEM_ROOTS.contains(&path);
    }

    /// The refusal of an option that would accept any certificate.
    pub fn always_verified(option: &str) -> String {
        format!("`{option}` cannot turn off the check of certificates; remove it, and {CA_HINT}")
    }
}
