//! `skep config` and `skep secret`, which share an implementation.

use std::io::Read;

use skep_api::{TEMPLATE_DRIVER_LABEL, Time};
use skep_wire::pb;

use crate::ago::ago;
use crate::args::{ListArgs, Objects, Waiting};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out::{self, Column, List, row};
use crate::progress::{self, After};
use crate::{filter, flags, inspect, pretty};

/// More is refused by the managers in any case (a config holds less than 1,024,000 bytes); reading
/// stops soon after, whatever is piped in.
const READ_BYTES_MAX: u64 = 2 << 20;

/// The object kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Config,
    Secret,
}

pub(crate) async fn run(client: &Client, kind: Kind, verb: Objects) -> CliResult<()> {
    match verb {
        Objects::Create { mut labels, template_driver, name, file } => {
            labels
                .extend(template_driver.map(|driver| format!("{TEMPLATE_DRIVER_LABEL}={driver}")));
            create(client, kind, name, &labels, &file).await
        }
        Objects::Ls(args) => ls(client, kind, &args).await,
        Objects::Inspect(args) => {
            let (prefix, pretty): (_, fn(&serde_json::Value) -> String) = match kind {
                Kind::Config => ("/configs/", pretty::config),
                Kind::Secret => ("/secrets/", pretty::secret),
            };
            inspect::run(client, &args, prefix, "", pretty).await
        }
        Objects::Rm(names) => rm(client, kind, &names.names).await,
        Objects::Rotate { waiting, name, file } => rotate(client, kind, name, &file, waiting).await,
    }
}

async fn create(
    client: &Client,
    kind: Kind,
    name: String,
    labels: &[String],
    file: &str,
) -> CliResult<()> {
    let labels = flags::labels(labels);
    let data = content(kind, file)?;
    let created = match kind {
        Kind::Config => {
            client.control().create_config(pb::ConfigSpec { name, labels, data }).await?
        }
        Kind::Secret => {
            client.control().create_secret(pb::SecretSpec { name, labels, data }).await?
        }
    };
    out::line(&created.into_inner().id)
}

/// Replaces the content, and waits for the services that use it.
async fn rotate(
    client: &Client,
    kind: Kind,
    name: String,
    file: &str,
    waiting: Waiting,
) -> CliResult<()> {
    let request = pb::RotateRequest { name, data: content(kind, file)? };
    let rotated = match kind {
        Kind::Config => client.control().rotate_config(request).await,
        Kind::Secret => client.control().rotate_secret(request).await,
    };
    let rotated = rotated.map_err(|status| match status.code() {
        tonic::Code::NotFound => CliError::from(status)
            .hint("if a stack created it, its name starts with the stack's: STACK_NAME"),
        _ => status.into(),
    })?;
    let pb::RotateResponse { actions, warnings } = rotated.into_inner();
    for warning in warnings {
        out::note(&warning);
    }
    print_actions(&actions)?;
    progress::wait_for_actions(client, &actions, After::Change, waiting).await
}

fn content(kind: Kind, file: &str) -> CliResult<Vec<u8>> {
    read(file).map_err(|error| match kind {
        Kind::Config => CliError {
            message: format!("Error reading content from \"{file}\": {}", error.message),
            ..error
        },
        Kind::Secret => error,
    })
}

fn read(file: &str) -> CliResult<Vec<u8>> {
    let mut data = Vec::new();
    let failed = |error: &std::io::Error| match file {
        "-" => CliError::new(format!("error reading from STDIN: {}", flags::os_text(error))),
        _ => CliError::new(format!(
            "error reading from {file}: open {file}: {}",
            flags::os_text(error)
        ))
        .hint("the last argument is a file that holds the content, or `-` for standard input"),
    };
    match file {
        "-" => std::io::stdin().take(READ_BYTES_MAX).read_to_end(&mut data),
        _ => std::fs::File::open(file)
            .and_then(|opened| opened.take(READ_BYTES_MAX).read_to_end(&mut data)),
    }
    .map_err(|error| failed(&error))?;
    if data.is_empty() {
        let name = if file == "-" { "STDIN" } else { file };
        return Err(CliError::new(format!("error reading from {name}: data is empty")));
    }
    Ok(data)
}

const CONFIG_COLUMNS: &[Column] =
    &[("ID", "ID"), ("Name", "NAME"), ("CreatedAt", "CREATED"), ("UpdatedAt", "UPDATED")];
const SECRET_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("Name", "NAME"),
    ("Driver", "DRIVER"),
    ("CreatedAt", "CREATED"),
    ("UpdatedAt", "UPDATED"),
];

async fn ls(client: &Client, kind: Kind, args: &ListArgs) -> CliResult<()> {
    let request = filter::objects(&args.filters, &["id", "name", "label"])?;
    let (columns, mut objects) = match kind {
        Kind::Config => {
            let request = pb::ListRequest { without_data: true, ..request };
            let all = client.control().list_configs(request).await?.into_inner().configs;
            let shown = all.into_iter().map(|config| {
                let spec = config.spec.unwrap_or_default();
                (spec.name, config.id, config.meta.unwrap_or_default(), spec.labels)
            });
            (CONFIG_COLUMNS, shown.collect::<Vec<_>>())
        }
        Kind::Secret => {
            let all = client.control().list_secrets(request).await?.into_inner().secrets;
            let shown = all.into_iter().map(|secret| {
                let spec = secret.spec.unwrap_or_default();
                (spec.name, secret.id, secret.meta.unwrap_or_default(), spec.labels)
            });
            (SECRET_COLUMNS, shown.collect::<Vec<_>>())
        }
    };
    objects.sort_by_cached_key(|(name, ..)| crate::tasks::natural(name));
    let rows = objects
        .into_iter()
        .map(|(name, id, meta, labels)| {
            let labels: Vec<String> = labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
            row([
                ("ID", id.into()),
                ("Name", name.into()),
                ("Driver", "".into()),
                ("CreatedAt", ago(Time::from_nanos(meta.created_at)).into()),
                ("UpdatedAt", ago(Time::from_nanos(meta.updated_at)).into()),
                ("Labels", labels.join(",").into()),
            ])
        })
        .collect();
    let list = List { columns, further: &[("Labels", "LABELS")], quiet_key: "ID", rows };
    list.print(args.format.as_deref(), args.quiet)
}

async fn rm(client: &Client, kind: Kind, names: &[String]) -> CliResult<()> {
    out::for_each_name(names, async |name| match kind {
        Kind::Config => {
            crate::losses::warn_of_dependents(client, pb::ResourceKind::Config, &name).await;
            client.control().remove_config(pb::ByName { name }).await
        }
        Kind::Secret => {
            crate::losses::warn_of_dependents(client, pb::ResourceKind::Secret, &name).await;
            client.control().remove_secret(pb::ByName { name }).await
        }
    })
    .await
}

/// Prints the actions.
pub(crate) fn print_actions(actions: &[pb::Action]) -> CliResult<()> {
    for action @ pb::Action { name, id, .. } in actions {
        let (verb, kind) = (action.verb(), action.kind());
        if verb == pb::ActionVerb::Update {
            out::line(&format!("{verb} {kind} {name} (id: {id})"))?;
        } else {
            out::line(&format!("{verb} {kind} {name}"))?;
        }
    }
    Ok(())
}

/// What would change, object by object.
pub(crate) fn print_dry_run(actions: &[pb::Action]) -> CliResult<()> {
    let mut changes = 0;
    for action @ pb::Action { name, changes: parts, .. } in actions {
        let kind = action.kind();
        let line = match (action.verb(), parts.is_empty()) {
            (pb::ActionVerb::Create, _) => format!("+ {kind} {name}"),
            (pb::ActionVerb::Remove, _) => format!("- {kind} {name}"),
            (_, true) => format!("  {kind} {name}"),
            (_, false) => format!("~ {kind} {name}: {}", parts.join(", ")),
        };
        changes += usize::from(!line.starts_with(' '));
        out::line(&line)?;
    }
    out::note(&match changes {
        0 => "nothing would change".to_owned(),
        1 => "1 object would change; nothing was changed".to_owned(),
        count => format!("{count} objects would change; nothing was changed"),
    });
    Ok(())
}
