//! `login`, `logout`, and the credentials sent with a request.
//!
//! They are stored in Docker's `~/.docker/config.json`, so one login serves both clients.

use std::io::{Read, Write};
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use skep_api::{Reference, SecretBytes};
use skep_images::{CredentialHelper, ImageError, StoredCredentials, default_docker_config};

use crate::error::{CliError, CliResult};
use crate::output_file::OutputFile;
use crate::{out, warnings};

/// Longer than any password.
const PASSWORD_BYTES_MAX: u64 = 64 << 10;

fn config_file() -> CliResult<PathBuf> {
    default_docker_config()
        .ok_or_else(|| CliError::new("HOME is not set").hint("set HOME or DOCKER_CONFIG"))
}

fn read() -> CliResult<Map<String, Value>> {
    let path = config_file()?;
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Map::new()),
        Err(error) => return Err(CliError::new(format!("{}: {error}", path.display()))),
    };
    let text = skep_api::decode_text(&text)
        .map_err(|error| CliError::new(format!("{}: {error}", path.display())))?;
    serde_json::from_str(if text.trim().is_empty() { "{}" } else { &text })
        .map_err(|error| CliError::new(format!("cannot read {}: {error}", path.display())))
}

fn write(config: &Map<String, Value>) -> CliResult<()> {
    let path = config_file()?;
    if let Some(dir) = path.parent() {
        skep_durable::create_directories(dir)?;
    }
    let mut file = OutputFile::create_resolved(&path)?;
    file.write_all(out::indented(&Value::Object(config.clone())).as_bytes())?;
    Ok(file.finish()?)
}

/// Stores a user name, and the password that comes on standard input, for a registry.
pub(crate) fn login(username: &str, registry: &str) -> CliResult<()> {
    let mut password = Vec::new();
    std::io::stdin().take(PASSWORD_BYTES_MAX + 1).read_to_end(&mut password)?;
    if password.len() as u64 > PASSWORD_BYTES_MAX {
        return Err(CliError::new(format!(
            "the password is longer than {PASSWORD_BYTES_MAX} bytes"
        ))
        .hint("pipe in only the password"));
    }
    let password = std::io::read_to_string(&password[..])?;
    let password = password.trim_end_matches(['\n', '\r']);
    if password.is_empty() {
        return Err(CliError::new("no password on standard input")
            .hint("pipe it in: `skep login -u NAME --password-stdin REGISTRY < file`"));
    }
    match helper(registry)?.map(|helper| helper.store(username, password)) {
        Some(Ok(())) => return out::line(&format!("Credentials for {registry} stored")),
        Some(Err(error)) => out::note(&error.to_string()),
        None => {}
    }
    let mut config = read()?;
    let auths = config.entry("auths").or_insert_with(|| json!({}));
    let auth = STANDARD.encode(format!("{username}:{password}"));
    auths[registry] = json!({ "auth": auth });
    write(&config)?;
    out::warn(warnings::plain_password(config_file()?.display()));
    out::line(&format!("Credentials for {registry} stored"))
}

/// Removes them.
pub(crate) fn logout(registry: &str) -> CliResult<()> {
    let erased = helper(registry)?.map_or(Ok(false), |helper| helper.erase());
    let mut config = read()?;
    let address = registry.split_once("://").map_or(registry, |(_, address)| address);
    let host = address.split_once('/').map_or(address, |(host, _)| host);
    let known = config.get_mut("auths").and_then(Value::as_object_mut);
    let in_file = known.is_some_and(|auths| {
        let before = auths.len();
        auths.retain(|key, _| key != registry && !StoredCredentials::is_key_of(key, host));
        auths.len() < before
    });
    if in_file {
        write(&config)?;
    }
    match erased {
        Ok(false) if !in_file => return out::line(&format!("Not logged in to {registry}")),
        Err(error) if !in_file => return Err(failed(error)),
        Err(error) => out::note(&error.to_string()),
        Ok(_) => {}
    }
    out::line(&format!("Removing login credentials for {registry}"))
}

fn helper(registry: &str) -> CliResult<Option<CredentialHelper>> {
    CredentialHelper::configured(&config_file()?, registry).map_err(failed)
}

fn failed(error: ImageError) -> CliError {
    CliError::new(skep_api::Error::from(error).message)
}

/// The credentials for an image's registry, in `X-Registry-Auth` format; `None` if the name has no
/// registry or there is no login for it.
pub(crate) fn for_image(image: &str) -> CliResult<Option<SecretBytes>> {
    let Some(host) = Reference::parse(image).and_then(|image| image.host) else { return Ok(None) };
    let stored = StoredCredentials::find(&config_file()?, host).map_err(|error| {
        failed(error)
            .hint(format!("sign in again with `skep login -u NAME --password-stdin {host}`"))
    })?;
    if let Some(failure) = &stored.helper_failure {
        out::warn(warnings::no_credentials(failure));
    }
    Ok(stored.auth.to_header(host))
}
