//! `skep tenant template`.

use skep_wire::pb;

use super::{Settings, resolve};
use crate::args::TenantTemplate;
use crate::client::Client;
use crate::error::CliResult;
use crate::out::{self, List, row};

pub(super) async fn run(client: &Client, verb: TenantTemplate) -> CliResult<()> {
    let (name, settings, update, unset) = match verb {
        TenantTemplate::Create { name, settings } => (name, settings, false, Vec::new()),
        TenantTemplate::Update { name, unset, settings } => (name, settings, true, unset),
        TenantTemplate::Ls(args) => return ls(client, args.format.as_deref()).await,
        TenantTemplate::Rm(names) => {
            let remove =
                async |name| client.hosting().remove_tenant_template(pb::ByName { name }).await;
            return out::for_each_name(&names.names, remove).await;
        }
    };
    let settings = resolve(settings, "".as_ref())?;
    let request = pb::PutTenantTemplateRequest { name, settings, update, unset };
    out::line(&client.hosting().put_tenant_template(request).await?.into_inner().name)
}

async fn ls(client: &Client, format: Option<&str>) -> CliResult<()> {
    let request = pb::ListTenantTemplatesRequest {};
    let listed = client.hosting().list_tenant_templates(request).await?.into_inner();
    let rows = listed.templates.into_iter().map(|it| {
        row([("Name", it.name.into()), ("Settings", settings_text(&it.settings).into())])
    });
    let columns = &[("Name", "NAME"), ("Settings", "SETTINGS")];
    List { columns, further: &[], quiet_key: "Name", rows: rows.collect() }.print(format, false)
}

/// Settings on one line.
pub(crate) fn settings_text(settings: &Settings) -> String {
    let pairs = settings.iter().map(|(name, value)| format!("{name}={}", value.replace('\n', "")));
    Vec::from_iter(pairs).join(" ")
}
