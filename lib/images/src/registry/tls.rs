//! TLS for registries: private authorities, self-signed certificates and client certificates.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use skep_api::Bytes;
use skep_tls::{Anchors, Verifier};

use crate::ImageError;

/// The largest PEM file. All of a system's authorities take 250 KiB.
const PEM_FILE_MAX: Bytes = Bytes::mib(4);

/// The certificates for one host.
pub(super) struct Trust {
    /// Authorities and server certificates that the operator supplied.
    pub(super) supplied: Vec<CertificateDer<'static>>,
    /// The host whose certificate is not checked (`--insecure-registry`).
    pub(super) unchecked: Option<ServerName<'static>>,
    /// The file of the client certificate.
    pub(super) identity: Option<PathBuf>,
}

impl Trust {
    /// Adds the host's `certs.d` directories: `*.crt` files are trusted, and a `*.cert` file
    /// with its `*.key` identifies this node. Blocks.
    pub(super) fn with_directories(mut self, directories: &[PathBuf]) -> Result<Self, ImageError> {
        for file in files_in(directories)? {
            match file.extension().and_then(|extension| extension.to_str()) {
                Some("crt") => self.supplied.extend(read_certificates(&file)?),
                Some("cert") => self.identity = self.identity.or(Some(file)),
                _ => {}
            }
        }
        Ok(self)
    }

    /// Also trusts the `system`'s authorities. Blocks.
    pub(super) fn configure(
        self,
        system: Vec<CertificateDer<'static>>,
    ) -> Result<ClientConfig, ImageError> {
        let anchors = Anchors::of_readable(system.into_iter().chain(self.supplied.clone()));
        let builder = Verifier { anchors, pins: self.supplied, unchecked: self.unchecked }.client();
        let Some(file) = self.identity else { return Ok(builder.with_no_client_auth()) };
        let key_file = file.with_extension("key");
        let key = PrivateKeyDer::from_pem_slice(&read_pem(&key_file)?)
            .map_err(|_| unusable(&key_file, "contains no private key"))?;
        builder
            .with_client_auth_cert(read_certificates(&file)?, key)
            .map_err(|error| unusable(&file, &format!("cannot be used with its key: {error}")))
    }
}

pub(super) fn read_certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, ImageError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read_pem(file)?).collect();
    match parsed {
        Ok(found) if found.is_empty() => Err(unusable(file, "contains no certificate")),
        Ok(found) => Ok(found),
        Err(error) => Err(unusable(file, &format!("is not PEM: {error}"))),
    }
}

fn read_pem(file: &Path) -> Result<Vec<u8>, ImageError> {
    if file.metadata().map_err(ImageError::io("read", file))?.len() > PEM_FILE_MAX.0 {
        return Err(unusable(file, &format!("is larger than {PEM_FILE_MAX}")));
    }
    let bytes = std::fs::read(file).map_err(ImageError::io("read", file))?;
    let text = skep_api::decode_text(&bytes).map_err(|_| unusable(file, "is not PEM"))?;
    Ok(text.into_bytes())
}

fn files_in(directories: &[PathBuf]) -> Result<Vec<PathBuf>, ImageError> {
    let mut files = Vec::new();
    for directory in directories {
        match std::fs::read_dir(directory) {
            Ok(entries) => files.extend(entries.flatten().map(|entry| entry.path())),
            // Docker's directory is often readable by root alone.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
                ) => {}
            Err(error) => return Err(ImageError::io("list", directory)(error)),
        }
    }
    files.sort();
    Ok(files)
}

fn unusable(file: &Path, reason: &str) -> ImageError {
    ImageError::Setting(format!("certificate file `{}` {reason}", file.display()))
}
