//! `skep invite`. The link's token is generated here, and managers store only its digest.

use std::io::IsTerminal;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use skep_api::{Digest, excerpt};
use skep_wire::pb;

use crate::args::{
    Invite, InviteCreate, InviteRenew, InviteRm, InviteUpdate, ListArgs, TenantSettings,
};
use crate::client::{Address, Client};
use crate::error::{CliError, CliResult};
use crate::out::{self, Column, List, row};
use crate::{access, stack, system, tenant, warnings};

const TOKEN_BYTES: usize = 24;
const COLUMNS: &[Column] = &[
    ("Name", "NAME"),
    ("State", "STATE"),
    ("Uses", "USES"),
    ("Template", "TEMPLATE"),
    ("Starter", "STARTER"),
    ("ExpiresAt", "EXPIRES"),
];
const FURTHER: &[Column] = &[
    ("Rate", "RATE"),
    ("AddressRate", "ADDRESS RATE"),
    ("Settings", "SETTINGS"),
    ("Problem", "PROBLEM"),
    ("CreatedAt", "CREATED"),
];

pub(crate) async fn run(client: &Client, verb: Invite) -> CliResult<()> {
    match verb {
        Invite::Create(args) => Box::pin(create(client, *args)).await,
        Invite::Ls(args) => ls(client, &args).await,
        Invite::Update(args) => update(client, args).await,
        Invite::Renew(args) => renew(client, args).await,
        Invite::Close(names) => {
            let close = async |name| {
                let request = pb::UpdateInvitationRequest { name, ..Default::default() };
                client.hosting().close_invitation(request).await
            };
            out::for_each_name(&names.names, close).await
        }
        Invite::Usage { name } => usage(client, name).await,
        Invite::Rm(args) => {
            announce_removal(client, &args).await?;
            let remove = async |name| client.hosting().remove_invitation(pb::ByName { name }).await;
            out::for_each_name(&args.names, remove).await
        }
    }
}

async fn update(client: &Client, args: InviteUpdate) -> CliResult<()> {
    let InviteUpdate { uses, expires, extend, upstreams, upstream_rm, name } = args;
    let changes_link = uses.is_some() || expires.is_some() || extend.is_some();
    if !changes_link && upstreams.is_empty() && upstream_rm.is_empty() {
        return Err(CliError::new("nothing to change")
            .hint("pass --uses, --expires, --extend, --upstream or --upstream-rm"));
    }
    let mut request = pb::UpdateInvitationRequest::default();
    (request.name, request.uses) = (name.clone(), uses);
    (request.expires, request.extend) = (given("--expires", expires)?, given("--extend", extend)?);
    (request.upstreams, request.remove_upstreams) = (upstreams, upstream_rm);
    let updated = client.hosting().update_invitation(request).await?.into_inner();
    out::warnings(&updated.warnings);
    match updated.effects.is_empty() {
        true => out::note("nothing has changed"),
        false => out::note(&updated.effects.join("\n")),
    }
    out::line(&name)
}

async fn renew(client: &Client, args: InviteRenew) -> CliResult<()> {
    let token = URL_SAFE_NO_PAD.encode(access::random_bytes::<TOKEN_BYTES>()?);
    let mut request = pb::RenewInvitationRequest {
        proof: Digest::of(token.as_bytes()).0.to_vec(),
        ..Default::default()
    };
    let update = request.update.insert(pb::UpdateInvitationRequest::default());
    (update.name, update.uses) = (args.name, args.uses);
    update.expires = given("--expires", args.expires)?;
    let renewed = client.hosting().renew_invitation(request).await;
    let renewed = renewed?.into_inner();
    out::warnings(&renewed.warnings);
    let link = link(client, &renewed.web_ui_url, &token).await;
    let invitation = renewed.invitation.unwrap_or_default();
    let pb::Invitation { name, used, uses, .. } = &invitation;
    out::note(&format!(
        "Renewed invitation {name}. The old link no longer works, and this one is shown only once.\n  \
         Link: used {used} of {uses}, expires {}",
        expiry(&invitation)
    ));
    out::line(&link)
}

/// Says what the visitors lose. It asks only in a terminal, so that scripts do not wait.
async fn announce_removal(client: &Client, args: &InviteRm) -> CliResult<()> {
    let mut lines = Vec::new();
    let all = list(client).await?;
    // The removal itself reports an unknown name.
    let named = all.iter().filter(|it| args.names.contains(&it.name) && !it.losses.is_empty());
    for pb::Invitation { name, losses, .. } in named {
        lines.push(warnings::removed_invitation(name).into());
        lines.extend(losses.iter().map(|loss| format!("  - {loss}")));
        lines.push(format!("To stop only the link, run `skep invite close {name}` instead."));
    }
    if lines.is_empty() {
        return Ok(());
    }
    if args.force || !std::io::stdin().is_terminal() || !std::io::stdout().is_terminal() {
        out::note(&lines.join("\n"));
    } else if !system::confirmed(&lines.join("\n"))? {
        return Err(CliError::new("nothing was removed").hint("answer `y`, or add `--force`"));
    }
    Ok(())
}

/// Managers read an empty text as no change, which would hide an unset variable in a script.
fn given(flag: &str, value: Option<String>) -> CliResult<String> {
    match value {
        Some(text) if text.is_empty() => {
            Err(CliError::new(format!("{flag} is empty")).hint(format!("for example `{flag} 1h`")))
        }
        value => Ok(value.unwrap_or_default()),
    }
}

async fn link(client: &Client, web_ui_url: &str, token: &str) -> String {
    match web_ui_url {
        "" => format!("{}/invite#{token}", own_web_ui(client).await),
        url => format!("{url}/invite#{token}"),
    }
}

async fn create(client: &Client, args: InviteCreate) -> CliResult<()> {
    let random = access::random_bytes::<{ 4 + TOKEN_BYTES }>()?;
    let token = URL_SAFE_NO_PAD.encode(&random[4..]);
    let suffix: String = random[..4].iter().map(|byte| format!("{byte:02x}")).collect();
    let name = args.name.clone().unwrap_or_else(|| format!("invite-{suffix}"));
    // Before the build, which would replace the images of that invitation's starter.
    if list(client).await?.iter().any(|other| other.name == name) {
        return Err(CliError::new(format!("invitation {name} already exists"))
            .hint(format!("choose another name, or get a new link: skep invite renew {name}")));
    }
    let info = client.node_control().info(pb::InfoRequest {}).await?.into_inner();
    let api_host = match (args.api_host, client.address(), tenant::tls_address(&info)) {
        (Some(host), ..) => host,
        (None, own @ Address::Tcp(_), Some(_)) => own.to_string(),
        (None, _, tls) => tls.map(|address| format!("tcp://{address}")).unwrap_or_default(),
    };
    let api_ca = args.api_ca.as_deref().map(tenant::read).transpose()?.unwrap_or_default();
    if api_ca.contains("PRIVATE KEY") {
        return Err(CliError::new("--api-ca contains a private key, and visitors get this file")
            .hint("pass a file with only the certificate"));
    }
    let api_warning = api_warning(&api_host, &api_ca);
    let mut request = pb::CreateInvitationRequest {
        name,
        proof: Digest::of(token.as_bytes()).0.to_vec(),
        uses: args.uses,
        expires: args.expires,
        template: args.template.unwrap_or_default(),
        settings: tenant::resolve(settings(&args.settings)?, "".as_ref())?,
        starter: None,
        rate: args.rate,
        address_rate: args.address_rate,
        api_host,
        api_ca,
        upstreams: args.upstreams,
        offers_shell: false,
    };
    if let Some(path) = &args.starter {
        request.starter = Some(stack::starter::build(client, path, &request.name).await?);
    }
    let built = stack::starter::built_images(&request);
    let create = async |offers_shell: bool| {
        let offers_shell = offers_shell && !args.no_shell_build;
        let request = pb::CreateInvitationRequest { offers_shell, ..request.clone() };
        client.hosting().create_invitation(request).await
    };
    let created = crate::shell::supplied(client, create).await;
    // After a lost response, the invitation may exist.
    if created.as_ref().is_err_and(|status| status.code() != tonic::Code::Unavailable) {
        for name in built {
            // The refusal is what the user needs to see.
            let _ = client.node().remove_image(pb::ImageByName { name, force: false }).await;
        }
    }
    let created = created?.into_inner();
    let invitation = created.invitation.unwrap_or_default();
    let warnings = created.warnings.into_iter().chain(api_warning);
    out::warnings(&Vec::from_iter(warnings.chain(confinement_warning(&invitation, &info))));
    let link = link(client, &created.web_ui_url, &token).await;
    out::note(&summary(&invitation));
    out::line(&link)
}

async fn usage(client: &Client, name: String) -> CliResult<()> {
    let loan = client.hosting().get_loan(pb::ByName { name }).await?.into_inner();
    let mut rows = Vec::new();
    for it in &loan.upstreams {
        let allowed = if it.allow.is_empty() { "no path".into() } else { it.allow.join(", ") };
        out::note(&format!(
            "http://{} is {} with secret {}, for {allowed}",
            it.name, it.url, it.secret
        ));
        rows.push(vec![it.name.clone(), "(all)".to_owned(), format!("{}/{}", it.used, it.total)]);
        for (visitor, used) in &it.visitors {
            rows.push(vec![it.name.clone(), visitor.clone(), format!("{used}/{}", it.each)]);
        }
    }
    let header = ["UPSTREAM", "VISITOR", "REQUESTS"].map(str::to_owned);
    out::line(out::table(header.into(), rows).trim_end())
}

fn settings(pairs: &[String]) -> CliResult<TenantSettings> {
    let mut settings = TenantSettings::default();
    for pair in pairs {
        let (name, value) = pair.split_once('=').ok_or_else(|| {
            CliError::flag("--set", &excerpt(pair), &"expected SETTING=VALUE")
                .hint("for example `--set expires=2h`")
        })?;
        settings.0.entry(name.to_owned()).or_default().extend(value.split(',').map(Into::into));
    }
    Ok(settings)
}

/// The address of this manager's web UI. It never fails, because the token must still be shown.
async fn own_web_ui(client: &Client) -> String {
    out::warn(warnings::link_without_host());
    let opened = client.node().open_page(pb::OpenPageRequest {}).await;
    opened.map_or_else(|_| "https://HOST".to_owned(), |opened| opened.into_inner().url)
}

fn api_warning(host: &str, ca: &str) -> Option<String> {
    let warning = match (host, ca) {
        ("", _) => "visitors cannot use the CLI, because the daemon has no TLS address",
        (_, "") => "visitors need the daemon's CA certificate for the CLI; pass it with --api-ca",
        _ => return None,
    };
    Some(warning.to_owned())
}

/// Managers do not know what other nodes' kernels provide.
fn confinement_warning(invitation: &pb::Invitation, info: &pb::InfoResponse) -> Option<String> {
    let has = |name: &str| info.confinement.iter().any(|it| it.to_lowercase().contains(name));
    let mut required = invitation.settings.get("require")?.split(',').map(str::trim);
    let missing = required.find(|name| !name.is_empty() && !has(name))?;
    Some(format!("node {} lacks {missing}, so it rejects the visitors' tasks", info.node_name))
}

fn summary(invitation: &pb::Invitation) -> String {
    let pb::Invitation { name, uses, settings, starter_images, .. } = invitation;
    let setting = |name: &str| settings.get(name).map_or("never", String::as_str);
    let mut lines = vec![
        format!("Created invitation {name}. Its link is shown only once."),
        format!("  Link:    uses {uses}, expires {}", expiry(invitation)),
        format!(
            "  Tenants: expires {}, delete-after {}",
            setting("expires"),
            setting("delete-after")
        ),
    ];
    if !starter_images.is_empty() {
        lines.push(format!("  Shared with all tenants: {}", starter_images.join(", ")));
    }
    lines.join("\n")
}

fn expiry(invitation: &pb::Invitation) -> String {
    invitation.expires_at_ns.map_or("never".to_owned(), tenant::time)
}

async fn list(client: &Client) -> CliResult<Vec<pb::Invitation>> {
    let listed = client.hosting().list_invitations(pb::ListInvitationsRequest {}).await?;
    Ok(listed.into_inner().invitations)
}

async fn ls(client: &Client, args: &ListArgs) -> CliResult<()> {
    if let Some(filter) = args.filters.first() {
        return Err(CliError::new(format!("invalid filter '{filter}'"))
            .hint("`invite ls` does not support filters; pipe the list through grep"));
    }
    let rows = list(client).await?.into_iter().map(|it| {
        if !it.problem.is_empty() {
            out::warn(warnings::invitation_problem(&it.name, &it.problem));
        }
        row([
            ("ExpiresAt", expiry(&it).into()),
            ("CreatedAt", tenant::time(it.created_at_ns).into()),
            ("Name", it.name.into()),
            ("State", it.state.into()),
            ("Uses", format!("{}/{}", it.used, it.uses).into()),
            ("Template", it.template.into()),
            ("Starter", it.starter_images.join(",").into()),
            ("Rate", it.rate.into()),
            ("AddressRate", it.address_rate.into()),
            ("Settings", tenant::settings_text(&it.settings).into()),
            ("Problem", it.problem.into()),
        ])
    });
    List { columns: COLUMNS, further: FURTHER, quiet_key: "Name", rows: rows.collect() }
        .print(args.format.as_deref(), args.quiet)
}
