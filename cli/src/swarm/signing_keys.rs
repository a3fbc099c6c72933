//! The public keys of `swarm update --signing-key`.

use crate::error::{CliError, CliResult};

/// The setting for the key files of `--signing-key`, if the flag was given.
pub(super) fn setting(files: &[String]) -> CliResult<Option<(String, String)>> {
    let mut keys = String::new();
    for file in files.iter().filter(|file| !file.is_empty()) {
        let invalid = |error: &dyn std::fmt::Display| CliError::flag("--signing-key", file, &error);
        let bytes = std::fs::File::open(file).and_then(crate::user_file::read_bounded);
        let bytes = bytes.map_err(|error| invalid(&error))?;
        let key = skep_api::decode_text(&bytes).and_then(|pem| skep_api::SigningKey::parse(&pem));
        keys += &key.map_err(|error| invalid(&error))?.to_pem();
    }
    Ok((!files.is_empty()).then(|| ("signing-keys".to_owned(), keys)))
}
