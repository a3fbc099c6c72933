//! `skep tenant`. Tokens are generated here, and managers receive only their digests.

mod connect;
mod file;
mod show;
mod template;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use skep_api::Digest;
use skep_wire::pb;

pub(crate) use self::connect::tls_address;
pub(crate) use self::show::time;
pub(crate) use self::template::settings_text;
use crate::args::{Tenant, TenantApply, TenantSettings};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out::{self, List, row};
use crate::{access, system, user_file};

type Settings = BTreeMap<String, String>;

pub(super) async fn run(client: &Client, verb: Tenant) -> CliResult<()> {
    let here = Path::new("");
    match verb {
        Tenant::Create { name, quiet, template, settings } => {
            let mut settings = resolve(settings, here)?;
            settings.extend(template.map(|template| ("template".to_owned(), template)));
            let (tenant, token) = create(client, name, settings).await?;
            if quiet { out::line(&token) } else { connect::print(client, &tenant, &token).await }
        }
        Tenant::Apply(args) => apply(client, args).await,
        Tenant::Ls(args) => show::ls(client, &args).await,
        Tenant::Inspect(args) => show::inspect(client, &args).await,
        Tenant::Usage { format, names } => show::usage(client, names, format.as_deref()).await,
        Tenant::Update { names, settings } => {
            update(client, names.names, resolve(settings, here)?, None).await
        }
        Tenant::Defaults { settings } => {
            let request = pb::TenantSettings { values: resolve(settings, here)? };
            let values =
                client.hosting().update_tenant_defaults(request).await?.into_inner().values;
            values.iter().try_for_each(|(name, value)| out::line(&format!("{name}: {value}")))
        }
        Tenant::Template(verb) => template::run(client, verb).await,
        Tenant::Suspend(names) => update(client, names.names, Settings::new(), Some(true)).await,
        Tenant::Resume { expires, names } => {
            let settings = Settings::from_iter(expires.map(|at| ("expires".to_owned(), at)));
            update(client, names.names, settings, Some(false)).await
        }
        Tenant::Rm { force, names } => {
            if !force {
                confirm_removal(client, names.names.clone()).await?;
            }
            let remove = async |name| client.hosting().remove_tenant(pb::ByName { name }).await;
            out::for_each_name(&names.names, remove).await
        }
    }
}

async fn create(
    client: &Client,
    name: String,
    settings: Settings,
) -> CliResult<(pb::Tenant, String)> {
    let (change, token) = with_token(name, settings)?;
    let request =
        pb::PutTenantsRequest { tenants: vec![change], create: true, ..Default::default() };
    Ok((put(client, request).await?.tenants.pop().unwrap_or_default(), token))
}

async fn update(
    client: &Client,
    names: Vec<String>,
    settings: Settings,
    suspended: Option<bool>,
) -> CliResult<()> {
    let change = pb::TenantChange { settings, suspended, ..Default::default() };
    let tenants = names.into_iter().map(|name| pb::TenantChange { name, ..change.clone() });
    let request =
        pb::PutTenantsRequest { tenants: tenants.collect(), update: true, ..Default::default() };
    for pb::Tenant { name, state, .. } in put(client, request).await?.tenants {
        out::line(&name)?;
        if suspended.is_none() && state != "active" {
            out::note(&format!("{name} stays {state} until `skep tenant resume {name}`"));
        }
    }
    Ok(())
}

async fn apply(client: &Client, args: TenantApply) -> CliResult<()> {
    let TenantApply { path, file, adopt, dry_run, format } = args;
    let path = path.or(file).unwrap_or_default();
    // A bad template must fail before tokens exist that it would not show.
    if let Some(format) = format.as_deref() {
        applied(vec![applied_row(&pb::Tenant::default(), "", "")]).check_format(format)?;
    }
    let (mut tenants, mut tokens) = (Vec::new(), BTreeMap::new());
    let mut listed = file::parse(&path, &read(&path)?)?;
    file::adopt(&mut listed, &adopt)?;
    for (name, settings) in listed {
        let settings = resolve(settings, path.parent().unwrap_or(&path))?;
        let (change, token) = with_token(name.clone(), settings)?;
        tenants.push(change);
        tokens.insert(name, token);
    }
    let request = pb::PutTenantsRequest { tenants, create: true, update: true, dry_run };
    let done = put(client, request).await?;
    tokens.retain(|name, _| !dry_run && done.created.contains(name));
    let rows = done.tenants.iter().map(|tenant| {
        let result =
            match (done.created.contains(&tenant.name), done.updated.contains(&tenant.name)) {
                (true, _) => "created",
                (_, true) => "updated",
                _ => "unchanged",
            };
        applied_row(tenant, result, tokens.get(&tenant.name).map_or("", String::as_str))
    });
    applied(rows.collect()).print(format.as_deref(), false)?;
    if dry_run {
        out::note("This was a dry run; nothing was changed.");
    } else if !tokens.is_empty() {
        let environment = connect::environment(client).await;
        out::note(&format!(
            "Tokens are shown only once. Each tenant sets SKEP_TOKEN, and:\n{environment}"
        ));
    }
    Ok(())
}

type Row = serde_json::Map<String, serde_json::Value>;

fn applied(rows: Vec<Row>) -> List {
    let columns = &[("Name", "NAME"), ("Result", "RESULT"), ("Ports", "PORTS"), ("Token", "TOKEN")];
    List { columns, further: &[("Domains", "DOMAINS")], quiet_key: "Name", rows }
}

fn applied_row(tenant: &pb::Tenant, result: &str, token: &str) -> Row {
    row([
        ("Name", tenant.name.as_str().into()),
        ("Result", result.into()),
        ("Ports", show::ports(tenant).into()),
        ("Domains", tenant.domains.join(",").into()),
        ("Token", token.into()),
    ])
}

async fn confirm_removal(client: &Client, names: Vec<String>) -> CliResult<()> {
    let mut warning = "WARNING! This permanently deletes the services, secrets, configs, images, \
                       volumes, stores and credentials of:"
        .to_owned();
    for tenant in show::list(client, names).await? {
        warning += &format!("\n  - {} (stacks: {})", tenant.name, tenant.stacks.join(", "));
    }
    match system::confirmed(&warning)? {
        true => Ok(()),
        false => Err(CliError::new("nothing was removed").hint("answer `y`, or add `--force`")),
    }
}

async fn put(client: &Client, request: pb::PutTenantsRequest) -> CliResult<pb::PutTenantsResponse> {
    let response = client.hosting().put_tenants(request).await?.into_inner();
    out::warnings(&response.warnings);
    Ok(response)
}

fn with_token(name: String, settings: Settings) -> CliResult<(pb::TenantChange, String)> {
    let token = access::token()?;
    let proof = Digest::of(token.as_bytes()).0.to_vec();
    Ok((pb::TenantChange { name, settings, proof, suspended: None }, token))
}

/// Joins lists, and reads the key files that they name relative to `directory`.
pub(crate) fn resolve(mut settings: TenantSettings, directory: &Path) -> CliResult<Settings> {
    for key in settings.0.get_mut("signing-keys").into_iter().flatten() {
        if !key.is_empty() && !key.starts_with("-----BEGIN") {
            let path = directory.join(&key);
            *key = read(&path)?;
            // Checked here too, so that a private key is never sent and an empty file is an error.
            skep_api::SigningKey::parse(key).map_err(|error| skep_api::Error {
                message: format!("{}: {error}", path.display()),
                ..error
            })?;
        }
    }
    Ok(settings.0.into_iter().map(|(name, values)| (name, values.join(","))).collect())
}

pub(crate) fn read(path: &Path) -> CliResult<String> {
    let bytes = match path.as_os_str() == "-" {
        true => user_file::read_bounded(std::io::stdin()),
        false => File::open(path).and_then(user_file::read_bounded),
    };
    user_file::decode(&path.display(), &bytes.map_err(|error| CliError::io("open", path, &error))?)
}
