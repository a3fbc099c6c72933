//! `skep store`: the swarm's key-value and SQLite stores.

mod data;
mod export;
mod import_file;
mod replication;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use futures_util::stream;
use serde_json::{Value, json};
use skep_api::Bytes;
use skep_wire::pb;
use skep_wire::pb::store_details::State;
use tokio::sync::mpsc;

use self::export::copy_directory;
pub(crate) use self::export::{pack, pack_unchecked, temporary_directory};
use self::import_file::ImportFile;
use self::replication::Group;
use crate::args::{self, Inspect, ListArgs};
use crate::backup_save::last_writes;
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::out::{self, Column, List, row};
use crate::{filter, inspect, pretty, warnings};

const COLUMNS: &[Column] = &[
    ("Name", "NAME"),
    ("Node", "HOME NODE"),
    ("Status", "STATUS"),
    ("Copies", "COPIES"),
    ("Size", "SIZE"),
    ("Services", "SERVICES"),
];
const FURTHER: &[Column] = &[("ID", "ID"), ("Stack", "STACK"), ("SizeLimit", "SIZE LIMIT")];

/// `restore` runs `skep store restore`, which belongs to the backups and uses this module.
pub(crate) async fn run(
    client: &Client,
    verb: args::Store,
    restore: impl AsyncFnOnce(&Client, args::RestoreStore) -> CliResult<()>,
) -> CliResult<()> {
    match verb {
        args::Store::Ls(args) => ls(client, &args).await,
        args::Store::Inspect(args) => show(client, &args).await,
        args::Store::Sql(args) => data::sql(client, args).await,
        args::Store::Get { name, key } => data::get(client, name, key).await,
        args::Store::Set(args) => data::set(client, args).await,
        args::Store::Keys { prefix, format, name } => {
            data::keys(client, name, prefix.unwrap_or_default(), format.as_deref()).await
        }
        args::Store::Export { name, output, no_check } => {
            let check = if no_check { export::Check::Warn } else { export::Check::Fail };
            export::run(client, name, output.filter(|path| path != Path::new("-")), check).await
        }
        args::Store::Import { force, node, name, file } => {
            if force {
                Box::pin(last_writes(client, &name)).await;
            }
            let node = node.unwrap_or_default();
            let header = pb::ImportStoreRequest { name, node, force, chunk: None };
            let store = match file.is_dir() && file != Path::new("-") {
                true => import_directory(client, header, copy_directory(&file).await?.path()).await,
                false => import(client, header, &file).await,
            };
            out::line(&store?.name)
        }
        args::Store::Restore(args) => Box::pin(restore(client, *args)).await,
        args::Store::Create { node, name } => {
            let name = data::full_name(name)?;
            let request = pb::PlaceStoreRequest { name, node: node.unwrap_or_default() };
            print_name(client.stores().create_empty_store(request).await)
        }
        args::Store::Move { name, node } => {
            Box::pin(last_writes(client, &name)).await;
            print_name(client.stores().move_store(pb::PlaceStoreRequest { name, node }).await)
        }
        args::Store::Adopt { from, force, name } => {
            let request = pb::AdoptStoreRequest { name, copy: from.unwrap_or_default(), force };
            print_name(client.stores().adopt_store(request).await)
        }
        args::Store::Recover { from, force } => replication::recover(client, from, force).await,
        args::Store::Rm { force, names } => {
            let mut errors = Errors::default();
            for name in names {
                crate::losses::warn_of_dependents(client, pb::ResourceKind::Store, &name).await;
                match client.stores().remove_store(pb::RemoveStoreRequest { name, force }).await {
                    Ok(store) => out::line(&print_warnings(store).name)?,
                    Err(status) => errors.push(status.into()),
                }
            }
            errors.into_result()
        }
    }
}

async fn ls(client: &Client, args: &ListArgs) -> CliResult<()> {
    let filters = filter::pairs(&args.filters, &["name", "node", "stack"])?;
    let matches = |store: &pb::StoreInfo, key: &str, value: &str| match key {
        "name" => store.name.contains(value),
        "node" => store.node_name == value || store.node == value,
        _ => store.stack == value,
    };
    let details = list(client).await?.into_iter();
    let mut stores =
        Vec::from_iter(details.filter_map(|it| Some((it.state(), it.disk_bytes, it.info?))));
    // As in Docker, filters with the same key are alternatives.
    stores.retain(|(.., it)| filter::admits(&filters, |key, value| matches(it, key, value)));
    let mut warnings = Vec::from_iter(stores.iter().flat_map(|(.., store)| store.warnings.clone()));
    // All replicated stores have their group's warnings.
    let mut seen = BTreeSet::new();
    warnings.retain(|warning| seen.insert(warning.clone()));
    let group = Group::get(client).await?;
    // `store rm $(store ls -q)` must name each store once, and a copy is removed by its ID.
    stores.retain(|(state, ..)| !args.quiet || *state != State::Unclaimed);
    let rows = stores.into_iter().map(|(state, bytes, store)| {
        row([
            ("Status", state_name(state).into()),
            ("Copies", group.count(&store).into()),
            ("Size", bytes.map(|bytes| Bytes(bytes).to_string()).unwrap_or_default().into()),
            ("Name", store.name.into()),
            ("Node", store.node_name.into()),
            ("Services", store.services.join(",").into()),
            ("ID", store.id.into()),
            ("Stack", store.stack.into()),
            ("SizeLimit", Bytes(store.size_limit_bytes).to_string().into()),
        ])
    });
    let list = List { columns: COLUMNS, further: FURTHER, quiet_key: "Name", rows: rows.collect() };
    list.print(args.format.as_deref(), args.quiet)?;
    warnings.iter().for_each(|warning| out::warn(warnings::condition(warning)));
    Ok(())
}

pub(crate) async fn list(client: &Client) -> CliResult<Vec<pb::StoreDetails>> {
    Ok(client.stores().list_store_details(pb::ListStoresRequest {}).await?.into_inner().stores)
}

async fn show(client: &Client, args: &Inspect) -> CliResult<()> {
    let (mut found, mut errors) = (Vec::new(), Errors::default());
    let group = Group::get(client).await?;
    for name in args.names.iter().cloned() {
        let dependents = skep_wire::dependents(client.node(), pb::ResourceKind::Store, &name).await;
        match client.stores().inspect_store(pb::StoreByName { name }).await {
            Ok(store) => found.push(describe(&print_warnings(store), &group, &dependents)),
            Err(status) => errors.push(status.into()),
        }
    }
    inspect::print(&found, args, pretty::json)?;
    errors.into_result()
}

fn describe(store: &pb::StoreInfo, group: &Group, dependents: &[pb::Dependent]) -> Value {
    let dependents = dependents.iter().map(|it| {
        json!({ "Kind": it.kind, "Name": it.name, "Reason": it.reason, "BlocksRemoval": it.blocks_removal })
    });
    json!({
        "Name": store.name,
        "ID": store.id,
        "Stack": store.stack,
        "Node": store.node_name,
        "NodeID": store.node,
        "Status": state_name(if store.available { State::Available } else { State::Unavailable }),
        "Replicated": group.holds(store),
        "Copies": group.copies(store),
        "Services": store.services,
        "SkepNeededBy": Value::from_iter(dependents),
        "SizeLimitBytes": store.size_limit_bytes,
        "Usage": store.usage.map(|usage| json!({
            "Keys": usage.keys,
            "KeyValueBytes": usage.key_value_bytes,
            "SQLiteBytes": usage.sqlite_bytes,
        })),
    })
}

/// Imports a private copy of a store's files, which is used up.
pub(crate) async fn import_directory(
    client: &Client,
    header: pb::ImportStoreRequest,
    directory: &Path,
) -> CliResult<pb::StoreInfo> {
    import(client, header, &pack(directory).await?).await
}

pub(crate) async fn import(
    client: &Client,
    header: pb::ImportStoreRequest,
    path: &Path,
) -> CliResult<pb::StoreInfo> {
    let mut file = ImportFile::open(path).await?;
    let (sender, mut messages) = mpsc::channel(1);
    let read = async move {
        loop {
            let data = file.next().await?;
            let end = data.is_empty();
            let chunk = Some(pb::StoreChunk { data, end });
            let sent = sender.send(pb::ImportStoreRequest { chunk, ..header.clone() }).await;
            if end || sent.is_err() {
                return CliResult::Ok(());
            }
        }
    };
    let messages = stream::poll_fn(move |context| messages.poll_recv(context));
    let upload = async { Ok(client.stores().import_store(messages).await?) };
    let ((), store) = tokio::try_join!(read, upload)?;
    Ok(print_warnings(store))
}

fn state_name(state: State) -> &'static str {
    match state {
        State::Available => "Available",
        State::Unavailable => "Unavailable",
        State::Missing => "Missing",
        State::Moving => "Moving",
        State::Unclaimed => "Unclaimed",
    }
}

fn print_name(response: Result<tonic::Response<pb::StoreInfo>, tonic::Status>) -> CliResult<()> {
    out::line(&print_warnings(response?).name)
}

fn print_warnings(response: tonic::Response<pb::StoreInfo>) -> pb::StoreInfo {
    let store = response.into_inner();
    store.warnings.iter().for_each(|warning| out::warn(warnings::condition(warning)));
    store
}

fn unusable(path: &Path, error: &io::Error) -> CliError {
    CliError::new(format!("{}: {}", path.display(), crate::flags::os_text(error)))
}
