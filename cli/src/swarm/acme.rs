//! The `--acme-*` flags of `swarm update`.

use std::collections::BTreeMap;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::args::SwarmUpdate;
use crate::error::{CliError, CliResult};
use crate::{out, user_file, warnings};

/// The settings that the flags change.
pub(super) fn settings(args: &SwarmUpdate) -> CliResult<impl Iterator<Item = (String, String)>> {
    let flags = [
        ("acme-directory", args.acme_directory.clone()),
        ("acme-email", args.acme_email.clone()),
        ("acme-ca", args.acme_ca.as_deref().map(read_roots).transpose()?),
        ("acme-dns", args.acme_dns.clone()),
        ("acme-dns-key", read_key("--acme-dns-key", args.acme_dns_key.as_deref())?),
        ("acme-dns-resolver", args.acme_dns_resolver.as_ref().map(|servers| servers.join(","))),
        ("acme-eab-kid", args.acme_eab_kid.clone()),
        ("acme-eab-key", read_key("--acme-eab-key", args.acme_eab_key.as_deref())?),
    ];
    Ok(flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))))
}

/// Tells the user if the flags have no effect yet.
pub(super) fn note_if_off(args: &SwarmUpdate, stored: &BTreeMap<String, String>) {
    let is_off = |name: &str| stored.get(name).is_none_or(String::is_empty);
    let is_set = |flag: &Option<String>| flag.as_ref().is_some_and(|value| !value.is_empty());
    let needs_server =
        [&args.acme_email, &args.acme_ca, &args.acme_eab_kid].into_iter().any(is_set)
            || (args.acme_dns.is_some() && !is_off("acme-dns"));
    if is_off("acme-directory") && needs_server {
        out::warn(warnings::acme_off());
    }
    let has_resolver = args.acme_dns_resolver.is_some() && !is_off("acme-dns-resolver");
    if is_off("acme-dns") && (is_set(&args.acme_dns_key) || has_resolver) {
        out::warn(warnings::dns_off());
    }
}

/// The content of a key's file. Errors leave the path out, in case it is the key itself.
fn read_key(flag: &str, path: Option<&str>) -> CliResult<Option<String>> {
    let Some(file) = path.filter(|path| !path.is_empty()) else { return Ok(path.map(Into::into)) };
    let refused = |reason: &dyn std::fmt::Display| {
        CliError::new(format!("cannot read the file of {flag}: {reason}"))
            .hint("put the key in a file, and give its path")
    };
    let bytes = std::fs::File::open(file).and_then(user_file::read_bounded);
    match user_file::decode(&flag, &bytes.map_err(|error| refused(&error))?)? {
        text if text.trim().is_empty() => Err(refused(&"it is empty")),
        text => Ok(Some(text)),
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
