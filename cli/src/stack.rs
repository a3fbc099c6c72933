//! `skep stack`.

pub(crate) mod builds;
mod deploy;
mod files;
mod front_page;
mod given;
mod name;
mod obstacles;
mod push;
mod remove;
mod revisions;
mod rollback;
mod running;
pub(crate) mod starter;
mod unapplied;
#[cfg(feature = "node")]
pub(crate) mod up;
mod warnings;

use std::collections::BTreeMap;

use skep_api::{OrderBy, STACK_LABEL};
use skep_compose::{Dialect, Interpolation, Warning};
use skep_wire::pb;

use crate::args::{self, ComposeFiles, FormatOnly, ListArgs, LogFlags, TaskListArgs};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::objects::print_actions;
use crate::out::{self, Column, List, row};
use crate::{context, filter, habits, logs, queries, service, tasks};

pub(crate) async fn run(client: &Client, verb: args::Stack) -> CliResult<()> {
    if !matches!(verb, args::Stack::Config { .. } | args::Stack::Ls(_)) {
        files::detect_tenant(client).await;
    }
    match verb {
        args::Stack::Deploy(args) => deploy::run(client, &args).await,
        args::Stack::Config { stack: Some(stack), .. } => running::config(client, &stack).await,
        args::Stack::Config { files, skip_interpolation, stack: None } => {
            let off = if skip_interpolation { Interpolation::Off } else { Interpolation::On };
            config(&files, off)
        }
        args::Stack::History { diff: true, stack, .. } => {
            revisions::differences(client, &name::to_read(&stack)?).await
        }
        args::Stack::History { list, stack, .. } => {
            revisions::history(client, &list, &name::to_read(&stack)?).await
        }
        args::Stack::Logs { flags, nodes, services, stack } => {
            show_logs(client, &name::to_read(&stack)?, &services, &nodes, &flags).await
        }
        args::Stack::Ls(format) => ls(client, &format).await,
        args::Stack::Ps { list, stack } => ps(client, &list, &name::to_read(&stack)?).await,
        args::Stack::Rm { detach, files, mut stacks } => {
            if stacks.is_empty() {
                stacks.push(name::to_change(&files)?);
            }
            remove::run(client, &stacks, detach).await
        }
        args::Stack::Rollback(args) => {
            let named = args.stack.name.clone();
            let stack = named.map_or_else(|| name::to_change(&args.stack.files), Ok)?;
            rollback::run(client, &stack, &args).await
        }
        args::Stack::Services { list, stack } => {
            services(client, &list, &name::to_read(&stack)?).await
        }
    }
}

/// The stack that `skep up` would deploy from this directory; `None` without a compose file.
pub(crate) fn name_from_files() -> CliResult<Option<String>> {
    let compose = ComposeFiles::default();
    let dir = std::env::current_dir().unwrap_or_default().to_string_lossy().into_owned();
    let first = match files::paths_if_any(&compose) {
        Ok(paths) => paths.into_iter().next(),
        // A project's commands must not reach another node because its `.env` cannot be read.
        Err(error) if skep_compose::discover::has_standard_file(&dir, &files::Files) => {
            return Err(error);
        }
        Err(_) => files::marker(&dir),
    };
    // Any directory may hold a component.
    if first.is_none_or(|path| path.ends_with(".wasm")) {
        return Ok(None);
    }
    name::load(&compose)?.project_name(None).map(Some)
}

/// `stack config` prints Docker's shorter text about forbidden keys.
fn config(files: &ComposeFiles, interpolation: Interpolation) -> CliResult<()> {
    let mut found = files::load(files, interpolation)?;
    if found.is_generated && interpolation == Interpolation::On {
        builds::adapt(&mut found, "");
        for service in found.loaded.project.services.values_mut() {
            // Each build derives it again.
            service.environment.remove(skep_api::variables::SKEP_ENTRY_SCRIPT);
        }
    }
    let loaded = found.loaded;
    for warning in &loaded.warnings {
        if matches!(warning, Warning::Notice(_)) {
            out::note(&warning.to_string());
        }
    }
    let text = match loaded.dialect {
        Dialect::Swarm => skep_compose::print(&loaded.project),
        Dialect::Spec => skep_compose::print_spec(&loaded.project),
    };
    out::raw(text.as_bytes())
}

fn check_name(stack: &str) -> CliResult<()> {
    let bare = stack.trim_matches(|c: char| c.is_whitespace() || c == '"' || c == '\'');
    if bare.is_empty() {
        return Err(CliError::new(format!("invalid stack name: {stack:?}")));
    }
    Ok(())
}

fn nothing_found(client: &Client, stack: &str) -> CliError {
    let hint = context::hint_for_stack(client.address(), stack);
    CliError::new(format!("nothing found in stack: {stack}"))
        .hint(hint.as_deref().unwrap_or("`skep stack ls` lists the stacks"))
}

/// For the commands that succeed without a stack, as Docker's do.
fn note_nothing_found(client: &Client, stack: &str) {
    out::note(&format!("Nothing found in stack: {stack}"));
    if let Some(hint) = context::hint_for_stack(client.address(), stack) {
        out::note(&format!("hint: {hint}"));
    }
}

/// The form in which the plans take an error.
fn as_error(error: CliError) -> skep_api::Error {
    skep_api::Error { hint: error.hint, ..skep_api::Error::invalid(error.message) }
}

fn of_stack(stack: &str) -> String {
    format!("{STACK_LABEL}={stack}")
}

/// The services of a stack, by name; an error if there are none.
async fn services_of(client: &Client, stack: &str) -> CliResult<Vec<skep_api::Service>> {
    let services = list_services(client, stack).await?;
    if services.is_empty() { Err(nothing_found(client, stack)) } else { Ok(services) }
}

/// The services of a stack, by name.
pub(crate) async fn list_services(
    client: &Client,
    stack: &str,
) -> CliResult<Vec<skep_api::Service>> {
    check_name(stack)?;
    let mut services = queries::services(client, vec![of_stack(stack)]).await?;
    services.order_by(|a, b| a.spec.name.cmp(&b.spec.name));
    Ok(services)
}

async fn ls(client: &Client, format: &FormatOnly) -> CliResult<()> {
    let request = pb::ListRequest { labels: vec![STACK_LABEL.to_owned()], ..Default::default() };
    let all = client.control().list_services(request).await?.into_inner().services;
    let mut stacks: BTreeMap<String, u64> = BTreeMap::new();
    for spec in all.into_iter().filter_map(|row| row.service?.spec) {
        if let Some(stack) = spec.labels.get(STACK_LABEL) {
            *stacks.entry(stack.clone()).or_default() += 1;
        }
    }
    let mut stacks: Vec<_> = stacks.into_iter().collect();
    stacks.sort_by_cached_key(|(name, _)| tasks::natural(name));
    let request = pb::ListStackExpiriesRequest {};
    let expiries = client.stacks().list_stack_expiries(request).await?.into_inner();
    out::warnings(&expiries.warnings);
    let dates = expiries.expires_at_ns;
    // The list is the same as Docker's unless a stack expires.
    let rows = stacks.into_iter().map(|(name, services)| {
        let expires = dates.get(&name).map_or("never".to_owned(), |at| crate::tenant::time(*at));
        let mut row = row([("Name", name.into()), ("Services", services.to_string().into())]);
        row.extend((!dates.is_empty()).then(|| ("ExpiresAt".to_owned(), expires.into())));
        row
    });
    const COLUMNS: &[Column] =
        &[("Name", "NAME"), ("Services", "SERVICES"), ("ExpiresAt", "EXPIRES")];
    let columns = if dates.is_empty() { &COLUMNS[..2] } else { COLUMNS };
    let list = List { columns, further: &[], quiet_key: "Name", rows: rows.collect() };
    list.print(format.format.as_deref(), false)
}

async fn services(client: &Client, args: &ListArgs, stack: &str) -> CliResult<()> {
    check_name(stack)?;
    let mut request = filter::objects(&args.filters, &["id", "name", "label", "mode"])?;
    request.labels.push(of_stack(stack));
    let found = client.control().list_services(request).await?.into_inner().services;
    if found.is_empty() {
        note_nothing_found(client, stack);
        return Ok(());
    }
    service::print_list(found, args)
}

/// Shows the logs of the `selected` services, or of all.
async fn show_logs(
    client: &Client,
    stack: &str,
    selected: &[String],
    nodes: &[String],
    flags: &LogFlags,
) -> CliResult<()> {
    let mut services = list_services(client, stack).await?;
    if services.is_empty() {
        let error = nothing_found(client, stack);
        return Err(match habits::full_name(client, stack).await {
            Some(full) => error.hint(format!("for one service, run `skep service logs {full}`")),
            None => error,
        });
    }
    let is_named = |service: &skep_api::Service, name: &str| {
        service.spec.name == name || short_name(stack, &service.spec.name) == name
    };
    if let Some(name) = selected.iter().find(|name| !services.iter().any(|s| is_named(s, name))) {
        let names: Vec<_> = services.iter().map(|s| short_name(stack, &s.spec.name)).collect();
        return Err(CliError::new(format!("stack {stack} has no service {name}"))
            .hint(format!("its services are {}", names.join(", "))));
    }
    if !selected.is_empty() {
        services.retain(|service| selected.iter().any(|name| is_named(service, name)));
    }
    let ids = services.iter().map(|service| service.id.to_string()).collect();
    logs::of_services(client, ids, nodes, flags).await
}

/// A service's name in its compose file.
fn short_name<'a>(stack: &str, service: &'a str) -> &'a str {
    service.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(service)
}

async fn ps(client: &Client, args: &TaskListArgs, stack: &str) -> CliResult<()> {
    check_name(stack)?;
    let mut request = filter::tasks(&args.list.filters)?;
    request.labels.push(of_stack(stack));
    let rows = client.control().list_tasks(request).await?.into_inner().tasks;
    if rows.is_empty() {
        return Err(nothing_found(client, stack));
    }
    tasks::print(client, rows, args).await
}
