//! The `--acme-*` flags of `swarm update`.

use std::collections::BTreeMap;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::args::SwarmUpdate;
use crate::error::{CliError, CliResult};
use crate::{out, user_file};

/// The settings that the flags change.
pub(super) fn settings(args: &SwarmUpdate) -> CliResult<impl Iterator<Item = (String, String)>> {
    let flags = [
        ("acme-directory", args.acme_directory.clone()),
        ("acme-email", args.acme_email.clone()),
        ("acme-ca", args.acme_ca.as_deref().map(read_roots).transpose()?),
    ];
    Ok(flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))))
}

/// Tells the user if the flags have no effect yet.
pub(super) fn note_if_off(args: &SwarmUpdate, stored: &BTreeMap<String, String>) {
    let is_off = stored.get("acme-directory").is_none_or(String::is_empty);
    if is_off && (args.acme_email.is_some() || args.acme_ca.is_some()) {
        out::note("note: ACME is off until you set --acme-directory, for example to letsencrypt");
    }
}

fn read_roots(path: &str) -> CliResult<String> {
    if path.is_empty() {
        return Ok(String::new());
    }
    let bytes = std::fs::File::open(path).and_then(user_file::read_bounded);
    let bytes = bytes.map_err(|error| CliError::flag("--acme-ca", path, &error))?;
    let pem = user_file::decode(&path, &bytes)?;
    let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match rustls::RootCertStore::empty().add_parsable_certificates(roots.unwrap_or_default()) {
        (1.., 0) => Ok(pem),
        _ => Err(CliError::flag("--acme-ca", path, &"expected certificates in PEM format")),
    }
}
