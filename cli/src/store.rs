//! `skep store`: the swarm's key-value and SQLite stores.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use futures_util::stream;
use serde_json::{Value, json};
use skep_api::Bytes;
use skep_wire::pb;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

use crate::args::{self, Inspect, ListArgs};
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::out::{self, Column, List, row};
use crate::{filter, inspect, pretty};

const COLUMNS: &[Column] =
    &[("Name", "NAME"), ("Node", "HOME NODE"), ("Status", "STATUS"), ("Services", "SERVICES")];
const FURTHER: &[Column] = &[("ID", "ID"), ("Stack", "STACK"), ("SizeLimit", "SIZE LIMIT")];
/// The size of a piece of an upload: far below gRPC's 4 MiB.
const CHUNK_BYTES: usize = 256 << 10;

pub(crate) async fn run(client: &Client, verb: args::Store) -> CliResult<()> {
    match verb {
        args::Store::Ls(args) => ls(client, &args).await,
        args::Store::Inspect(args) => show(client, &args).await,
        args::Store::Export { name, output } => {
            match output.filter(|path| path != Path::new("-")) {
                Some(path) => export_to_file(client, name, &path).await,
                None if io::stdout().is_terminal() => {
                    Err(CliError::new("an export is binary data")
                        .hint("add `--output FILE`, or redirect standard output"))
                }
                None => export(client, name, io::stdout()).await,
            }
        }
        args::Store::Import { force, node, name, file } => {
            let node = node.unwrap_or_default();
            import(client, pb::ImportStoreRequest { name, node, force, chunk: None }, &file).await
        }
        args::Store::Rm { force, names } => {
            let mut errors = Errors::default();
            for name in names {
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
    let mut stores =
        client.stores().list_stores(pb::ListStoresRequest {}).await?.into_inner().stores;
    // As in Docker, filters with the same key are alternatives.
    for (wanted, _) in &filters {
        stores.retain(|it| {
            filters.iter().any(|(key, value)| key == wanted && matches(it, key, value))
        });
    }
    let rows = stores.into_iter().map(|store| {
        row([
            ("Status", status(&store).into()),
            ("Name", store.name.into()),
            ("Node", store.node_name.into()),
            ("Services", store.services.join(",").into()),
            ("ID", store.id.into()),
            ("Stack", store.stack.into()),
            ("SizeLimit", Bytes(store.size_limit_bytes).to_string().into()),
        ])
    });
    let list = List { columns: COLUMNS, further: FURTHER, quiet_key: "Name", rows: rows.collect() };
    list.print(args.format.as_deref(), args.quiet)
}

async fn show(client: &Client, args: &Inspect) -> CliResult<()> {
    let (mut found, mut errors) = (Vec::new(), Errors::default());
    for name in args.names.iter().cloned() {
        match client.stores().inspect_store(pb::StoreByName { name }).await {
            Ok(store) => found.push(describe(&print_warnings(store))),
            Err(status) => errors.push(status.into()),
        }
    }
    inspect::print(&found, args, pretty::json)?;
    errors.into_result()
}

fn describe(store: &pb::StoreInfo) -> Value {
    json!({
        "Name": store.name,
        "ID": store.id,
        "Stack": store.stack,
        "Node": store.node_name,
        "NodeID": store.node,
        "Status": status(store),
        "Services": store.services,
        "SizeLimitBytes": store.size_limit_bytes,
        "Usage": store.usage.map(|usage| json!({
            "Keys": usage.keys,
            "KeyValueBytes": usage.key_value_bytes,
            "SQLiteBytes": usage.sqlite_bytes,
        })),
    })
}

/// Never replaces a file, which may be the only good backup.
async fn export_to_file(client: &Client, name: String, path: &Path) -> CliResult<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    let file = file.map_err(|error| unusable(path, &error))?;
    let sync = || file.sync_all().and_then(|()| skep_durable::sync_parent(path));
    let written = export(client, name, &file).await.and_then(|()| Ok(sync()?));
    if written.is_err() {
        // The first error is the one to report.
        let _ = fs::remove_file(path);
    }
    written
}

async fn export(client: &Client, name: String, mut to: impl Write) -> CliResult<()> {
    let mut chunks = client.stores().export_store(pb::StoreByName { name }).await?.into_inner();
    while let Some(chunk) = chunks.message().await? {
        to.write_all(&chunk.data)?;
        if chunk.end {
            return Ok(to.flush()?);
        }
    }
    Err(CliError::new("the export is incomplete"))
}

async fn import(client: &Client, header: pb::ImportStoreRequest, path: &Path) -> CliResult<()> {
    let mut file = open(path).await?;
    let (sender, mut messages) = mpsc::channel(1);
    let read = async move {
        loop {
            let mut data = Vec::with_capacity(CHUNK_BYTES);
            let end = file.read_buf(&mut data).await.map_err(|error| unusable(path, &error))? == 0;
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
    out::line(&print_warnings(store).name)
}

async fn open(path: &Path) -> CliResult<Box<dyn AsyncRead + Unpin>> {
    if path == Path::new("-") {
        return match io::stdin().is_terminal() {
            true => {
                Err(CliError::new("no file to import").hint("run `skep store import NAME FILE`"))
            }
            false => Ok(Box::new(tokio::io::stdin())),
        };
    }
    let log = format!("{}-wal", path.display());
    if fs::metadata(&log).is_ok_and(|log| log.len() > 0) {
        return Err(CliError::new(format!("{log} may hold writes that are not in the file yet"))
            .hint("import a copy made with `sqlite3 FILE '.backup COPY'`"));
    }
    Ok(Box::new(tokio::fs::File::open(path).await.map_err(|error| unusable(path, &error))?))
}

fn status(store: &pb::StoreInfo) -> &'static str {
    if store.available { "Available" } else { "Unavailable" }
}

fn print_warnings(response: tonic::Response<pb::StoreInfo>) -> pb::StoreInfo {
    let store = response.into_inner();
    store.warnings.iter().for_each(|warning| out::note(&format!("warning: {warning}")));
    store
}

fn unusable(path: &Path, error: &io::Error) -> CliError {
    CliError::new(format!("{}: {}", path.display(), crate::flags::os_text(error)))
}
