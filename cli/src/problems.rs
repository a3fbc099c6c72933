//! `skep problems` and `skep webhook`.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use skep_api::{Time, format_duration, parse_long_duration};
use skep_wire::pb;

use crate::ago::ago;
use crate::args::{FormatOnly, Problems, ProblemsVerb, Webhook, WebhookCreate};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out::{self, Column, List, row};
use crate::user_file;

const PROBLEM_COLUMNS: &[Column] = &[
    ("Kind", "KIND"),
    ("Object", "OBJECT"),
    ("Since", "SINCE"),
    ("Cause", "CAUSE"),
    ("Command", "COMMAND"),
    ("Acknowledged", "ACKNOWLEDGED"),
    ("ID", "ID"),
    ("Stack", "STACK"),
    ("StartedAt", "STARTED"),
];
/// How many of those the table has. `--all` adds the next one.
const PROBLEM_COLUMNS_SHOWN: usize = 5;
const WEBHOOK_COLUMNS: &[Column] = &[
    ("Name", "NAME"),
    ("Type", "TYPE"),
    ("Period", "DELAY/INTERVAL"),
    ("State", "STATE"),
    ("Error", "ERROR"),
];
const WEBHOOK_FURTHER: &[Column] = &[("Tenants", "TENANTS")];

pub(crate) async fn run(client: &Client, args: Problems) -> CliResult<()> {
    match &args.verb {
        None => list(client, &args).await,
        Some(ProblemsVerb::Ack { duration, names }) => {
            let duration_ns = duration.as_ref().map(|text| nanos("--for", text)).transpose()?;
            let acknowledge = async |name| {
                let mut request = pb::AcknowledgeProblemRequest::default();
                (request.name, request.duration_ns) = (name, duration_ns);
                client.operations().acknowledge_problem(request).await
            };
            out::for_each_name(names, acknowledge).await
        }
        Some(ProblemsVerb::Unack { names }) => {
            let end = async |name| {
                let request = pb::ByName { name };
                client.operations().unacknowledge_problem(request).await
            };
            out::for_each_name(names, end).await
        }
    }
}

async fn list(client: &Client, args: &Problems) -> CliResult<()> {
    let request = pb::ListProblemsRequest::default();
    let open = client.operations().list_problems(request).await?.into_inner();
    let known =
        client.operations().list_acknowledged_problems(request).await?.into_inner().problems;
    if !args.all && !known.is_empty() {
        out::note(&format!("{} acknowledged; see `skep problems --all`", known.len()));
    }
    let known = known.into_iter().filter(|_| args.all).map(|it| {
        let left =
            it.remaining_ns.map(|ns| Duration::from_secs(Duration::from_nanos(ns).as_secs()));
        let end = left.map(|left| format!("for {}", format_duration(left)));
        (it.problem.unwrap_or_default(), end.unwrap_or_else(|| "until it changes".to_owned()))
    });
    let open = open.problems.into_iter().map(|it| (it, String::new()));
    let rows = open.chain(known).map(|(it, acknowledged)| {
        let since = Time::from_nanos(it.since_ns);
        row([
            ("ID", it.id.into()),
            ("Kind", it.kind.into()),
            ("Object", it.object.into()),
            ("Stack", it.stack.into()),
            ("Since", ago(since).into()),
            ("StartedAt", since.to_string().into()),
            ("Cause", it.cause.into()),
            ("Command", it.command.into()),
            ("Acknowledged", acknowledged.into()),
        ])
    });
    let (columns, further) =
        PROBLEM_COLUMNS.split_at(PROBLEM_COLUMNS_SHOWN + usize::from(args.all));
    List { columns, further, quiet_key: "ID", rows: rows.collect() }
        .print(args.output.format.as_deref(), false)
}

pub(crate) async fn webhook(client: &Client, verb: Webhook) -> CliResult<()> {
    match verb {
        Webhook::Create(args) => create(client, args).await,
        Webhook::Ls(args) => list_webhooks(client, &args).await,
        Webhook::Test(args) => {
            let test = async |name| client.operations().test_webhook(pb::ByName { name }).await;
            out::for_each_name(&args.names, test).await
        }
        Webhook::Resume(args) => {
            let resume = async |name| client.operations().resume_webhook(pb::ByName { name }).await;
            out::for_each_name(&args.names, resume).await
        }
        Webhook::Rm(args) => {
            let remove = async |name| client.operations().remove_webhook(pb::ByName { name }).await;
            out::for_each_name(&args.names, remove).await
        }
    }
}

async fn create(client: &Client, args: WebhookCreate) -> CliResult<()> {
    let mut request = pb::CreateWebhookRequest {
        delay_ns: args.delay.map(|text| nanos("--delay", &text)).transpose()?,
        interval_ns: args.interval.map(|text| nanos("--interval", &text)).transpose()?,
        tenants: args.tenants,
        ..Default::default()
    };
    request.url.get_or_insert_default().text = read_address(&args.file)?;
    (request.name, request.kind) = (args.name.clone(), args.kind);
    let created = client.operations().create_webhook(request).await?;
    match created.into_inner().signing_key {
        Some(key) => {
            out::note("The receiver verifies messages with this key, which is not shown again:");
            out::line(&key.text)?;
        }
        None => out::line(&args.name)?,
    }
    out::note(&format!("To check the address, run: skep webhook test {}", args.name));
    Ok(())
}

async fn list_webhooks(client: &Client, args: &FormatOnly) -> CliResult<()> {
    let listed = client.operations().list_webhooks(pb::ListWebhooksRequest::default()).await;
    let rows = listed?.into_inner().webhooks.into_iter().map(|it| {
        let state = match (it.is_paused, it.error.is_empty()) {
            (true, _) => "paused",
            (false, true) => "active",
            (false, false) => "failing",
        };
        row([
            ("Name", it.name.into()),
            ("Type", it.kind.into()),
            ("Period", format_duration(Duration::from_nanos(it.period_ns)).into()),
            ("State", state.into()),
            ("Error", it.error.into()),
            ("Tenants", it.tenants.to_string().into()),
        ])
    });
    List {
        columns: WEBHOOK_COLUMNS,
        further: WEBHOOK_FURTHER,
        quiet_key: "Name",
        rows: rows.collect(),
    }
    .print(args.format.as_deref(), false)
}

fn read_address(file: &str) -> CliResult<String> {
    if file.contains("://") {
        return Err(CliError::new("the address is a secret, so it cannot be an argument")
            .hint("name a file that holds it, or `-` for standard input"));
    }
    let read = match file {
        "-" => user_file::read_bounded(std::io::stdin()),
        _ => File::open(file).and_then(user_file::read_bounded),
    };
    let bytes = read.map_err(|error| CliError::io("read", Path::new(file), &error))?;
    user_file::decode(&file, &bytes)
}

fn nanos(flag: &str, text: &str) -> CliResult<u64> {
    let duration = parse_long_duration(text).map_err(|error| CliError::flag(flag, text, &error))?;
    Ok(skep_wire::nanos(duration))
}
