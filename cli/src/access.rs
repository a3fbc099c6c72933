//! `skep access`: credentials for users without access to a manager's socket.
//!
//! Tokens and certificates are generated here; managers get only their digests.

mod certificate;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use skep_api::{Digest, OrderBy, Role, Time, parse_long_duration};
use skep_wire::pb;

use self::certificate::Certificate;
use crate::ago::ago;
use crate::args::{self, AccessCreate, ListArgs};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out::{self, Column, List, row};

/// The token prefix, by which users and secret scanners recognize one.
const TOKEN_PREFIX: &str = skep_api::SecretFormat::ACCESS_TOKEN.prefix;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("Name", "NAME"),
    ("Role", "ROLE"),
    ("Stack", "STACK"),
    ("ExpiresAt", "EXPIRES"),
    ("CreatedAt", "CREATED"),
];

pub(crate) async fn run(client: &Client, verb: args::Access) -> CliResult<()> {
    match verb {
        args::Access::Create(create) => make(client, create).await,
        args::Access::Ls(args) => ls(client, &args).await,
        args::Access::Rm(names) => rm(client, &names.names).await,
    }
}

async fn make(client: &Client, args: AccessCreate) -> CliResult<()> {
    if let Some(dir) = args.cert.clone() {
        let certificate = Certificate::write(&dir, args.name.as_deref())?;
        let made = create(client, args, &certificate.der).await;
        if made.is_err() {
            certificate.remove();
        }
        let (name, role) = made?;
        out::note(&format!(
            "Created a certificate for {name} with the role {role}. For Docker's client, add \
             the daemon's CA certificate to this directory as ca.pem and set \
             DOCKER_CERT_PATH to the directory."
        ));
        return out::line(&dir.display().to_string());
    }
    let token = token()?;
    let (name, role) = create(client, args, token.as_bytes()).await?;
    out::note(&format!(
        "Created a token for {name} with the role {role}. It is shown only once; clients \
             read it from SKEP_TOKEN."
    ));
    out::line(&token)
}

/// Registers a token or certificate, and returns the credential's name and role.
async fn create(
    client: &Client,
    args: AccessCreate,
    shown: &[u8],
) -> CliResult<(String, &'static str)> {
    let AccessCreate { role, stack, templates, .. } = args;
    if role != Role::Provisioner && !templates.is_empty() {
        return Err(CliError::new("--template applies only to `--role provisioner`"));
    }
    if role == Role::Provisioner && stack.is_some() {
        return Err(CliError::new("a provisioner cannot be limited to a stack")
            .hint("limit it with `--template`"));
    }
    let request = pb::CreateAccessRequest {
        name: args.name.unwrap_or_default(),
        role: pb::Role::from(role).into(),
        proof: Digest::of(shown).0.to_vec(),
        stack,
        templates,
        lifetime_ns: args.expires.as_deref().map(lifetime).transpose()?,
    };
    Ok((client.control().create_access(request).await?.into_inner().name, role.name()))
}

pub(crate) fn token() -> CliResult<String> {
    Ok(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(random_bytes::<32>()?)))
}

pub(crate) fn random_bytes<const N: usize>() -> CliResult<[u8; N]> {
    let mut random = [0; N];
    getrandom::fill(&mut random)
        .map_err(|error| CliError::new(format!("cannot generate random bytes: {error}")))?;
    Ok(random)
}

/// Parses `30d` or a Go duration into nanoseconds.
pub(crate) fn lifetime(text: &str) -> CliResult<u64> {
    let lifetime = parse_long_duration(text).map_err(|error| {
        CliError::flag("--expires", text, &error).hint("use days or hours, such as 30d or 12h")
    })?;
    Ok(skep_wire::nanos(lifetime))
}

async fn ls(client: &Client, args: &ListArgs) -> CliResult<()> {
    if let Some(filter) = args.filters.first() {
        return Err(CliError::new(format!("invalid filter '{filter}'"))
            .hint("`access ls` does not support filters; pipe the list through grep"));
    }
    let answer = client.control().list_accesses(pb::ListAccessesRequest {}).await?.into_inner();
    let mut accesses = answer.accesses;
    accesses.order_by(|a, b| a.name.cmp(&b.name));
    let shown = accesses.into_iter().map(|access| {
        let role = pb::Role::try_from(access.role).map_or("", |role| Role::from(role).name());
        let stack = match access.templates.as_slice() {
            [] => access.stack.unwrap_or_default(),
            templates => format!("templates {}", templates.join(",")),
        };
        let end = access.expires_at.map(|at| Time::from_nanos(at).to_string());
        let made = Time::from_nanos(access.meta.unwrap_or_default().created_at);
        row([
            ("ID", access.id.into()),
            ("Name", access.name.into()),
            ("Role", role.into()),
            ("Stack", stack.into()),
            ("ExpiresAt", end.unwrap_or_else(|| "never".to_owned()).into()),
            ("CreatedAt", ago(made).into()),
        ])
    });
    let list = List { columns: COLUMNS, further: &[], quiet_key: "ID", rows: shown.collect() };
    list.print(args.format.as_deref(), args.quiet)
}

async fn rm(client: &Client, names: &[String]) -> CliResult<()> {
    out::for_each_name(names, async |name| {
        client.control().remove_access(pb::ByName { name }).await
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetimes_are_days_or_what_go_reads() {
        let day = 24 * 3600 * 1_000_000_000;
        assert_eq!(lifetime("30d").ok(), Some(30 * day));
        assert_eq!(lifetime("12h").ok(), Some(day / 2));
        for bad in ["30", "d", "soon", "-1h"] {
            assert!(lifetime(bad).is_err(), "{bad}");
        }
    }
}
