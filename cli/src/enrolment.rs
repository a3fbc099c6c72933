//! `skep swarm token`, and `skep node pending`, `approve` and `reject`.

use skep_api::Time;
use skep_wire::pb;

use crate::ago::ago;
use crate::args::{ListArgs, SwarmToken, TokenCreate};
use crate::client::Client;
use crate::error::CliResult;
use crate::out::{self, Column, List, row};
use crate::{access, filter, flags, warnings};

const TOKEN_COLUMNS: &[Column] = &[
    ("Name", "NAME"),
    ("State", "STATE"),
    ("Uses", "USES"),
    ("Approval", "APPROVAL"),
    ("ExpiresAt", "EXPIRES"),
    ("Labels", "LABELS"),
];

const JOIN_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("Hostname", "HOSTNAME"),
    ("Token", "TOKEN"),
    ("State", "STATE"),
    ("RequestedAt", "REQUESTED"),
];

pub(crate) async fn token(client: &Client, verb: SwarmToken) -> CliResult<()> {
    match verb {
        SwarmToken::Create(args) => create(client, args).await,
        SwarmToken::Ls(args) => ls(client, &args).await,
        SwarmToken::Rm(names) => {
            out::for_each_name(&names.names, async |name| {
                client.operations().remove_named_token(pb::ByName { name }).await
            })
            .await
        }
    }
}

pub(crate) async fn pending(client: &Client, args: &ListArgs) -> CliResult<()> {
    let joins = client.operations().list_joins(pb::ListJoinsRequest {}).await?.into_inner().joins;
    let rows = joins.into_iter().map(|join| {
        row([
            ("ID", join.node_id.into()),
            ("Hostname", join.hostname.into()),
            ("Token", join.token.into()),
            ("State", join.state.into()),
            ("RequestedAt", ago(Time::from_nanos(join.requested_at_ns)).into()),
        ])
    });
    let list = List { columns: JOIN_COLUMNS, further: &[], quiet_key: "ID", rows: rows.collect() };
    print(list, args, &[("name", "Hostname"), ("state", "State"), ("token", "Token")])
}

pub(crate) async fn approve(client: &Client, names: &[String]) -> CliResult<()> {
    out::for_each_name(names, async |name| {
        client.operations().approve_join(pb::ByName { name }).await
    })
    .await
}

pub(crate) async fn reject(client: &Client, names: &[String]) -> CliResult<()> {
    out::for_each_name(names, async |name| {
        client.operations().reject_join(pb::ByName { name }).await
    })
    .await
}

async fn create(client: &Client, args: TokenCreate) -> CliResult<()> {
    let labels = flags::labels(&args.labels);
    let request = pb::CreateNamedTokenRequest {
        name: args.name.clone(),
        labels: labels.clone(),
        lifetime_ns: args.expires.as_deref().map(access::lifetime).transpose()?,
        uses_max: args.uses,
        needs_approval: args.approval,
    };
    let token = client.operations().create_named_token(request).await?.into_inner();
    for warning in labels.iter().filter_map(|(key, value)| flags::label_warning(key, value)) {
        out::note(&warning);
    }
    let root = client.control().get_root_ca(pb::GetRootCaRequest {}).await;
    if root.is_ok_and(|root| root.get_ref().rotating) {
        out::warn(warnings::token_of_old_root());
    }
    out::note(&format!(
        "Created the join token {}. It is shown only once; use it as `join-token` in skep.toml, or \
         with `skep swarm join --token`.",
        args.name
    ));
    out::line(&token.text)
}

async fn ls(client: &Client, args: &ListArgs) -> CliResult<()> {
    let listed = client.operations().list_named_tokens(pb::ListNamedTokensRequest {}).await?;
    let rows = listed.into_inner().tokens.into_iter().map(|token| {
        let limit = token.uses_max.map(|max| format!("/{max}")).unwrap_or_default();
        let end = token.expires_at_ns.map(|at| Time::from_secs(at / 1_000_000_000).to_string());
        let labels =
            Vec::from_iter(token.labels.iter().map(|(key, value)| format!("{key}={value}")));
        row([
            ("Name", token.name.into()),
            ("State", token.state.into()),
            ("Uses", format!("{}{limit}", token.uses).into()),
            ("Approval", if token.needs_approval { "required" } else { "no" }.into()),
            ("ExpiresAt", end.unwrap_or_else(|| "never".to_owned()).into()),
            ("Labels", labels.join(",").into()),
        ])
    });
    let list =
        List { columns: TOKEN_COLUMNS, further: &[], quiet_key: "Name", rows: rows.collect() };
    print(list, args, &[("name", "Name"), ("state", "State")])
}

/// Prints the rows that match the user's filters. `filters` has the field that each one compares.
fn print(mut list: List, args: &ListArgs, filters: &[(&str, &str)]) -> CliResult<()> {
    let known = Vec::from_iter(filters.iter().map(|(name, _)| *name));
    let given = filter::pairs(&args.filters, &known)?;
    for (name, field) in filters {
        let values = Vec::from_iter(given.iter().filter(|(key, _)| key == name));
        list.rows.retain(|row| {
            values.is_empty() || values.iter().any(|(_, value)| row[*field] == **value)
        });
    }
    list.print(args.format.as_deref(), args.quiet)
}
