//! `skep store sql`, `get`, `set` and `keys`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};
use skep_api::{Bytes, excerpt};
use skep_wire::pb;
use skep_wire::pb::sql_value::Value as Sql;

use super::unusable;
use crate::args::{StoreSet, StoreSql};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{escape, out, user_file};

/// The largest value or script that a home node accepts.
const INPUT_MAX: Bytes = Bytes::mib(8);

/// The result of one statement.
struct Rows {
    columns: Vec<String>,
    values: Vec<pb::SqlValue>,
}

pub(super) async fn sql(client: &Client, args: StoreSql) -> CliResult<()> {
    if args.sql.is_none() && args.file.is_none() && is_statement(&args.name) {
        return Err(CliError::new("the store's name is missing before the SQL").hint(
            "write `skep store sql STACK/default 'SELECT ...'`; `skep store ls` lists the stores",
        ));
    }
    let format = args.format.as_deref().filter(|format| *format != "table");
    // A mistake in the template must not show only after the script has run.
    format.map(out::check_template).transpose()?;
    let request =
        pb::RunSqlRequest { store: full_name(args.name)?, script: script(args.sql, args.file)? };
    let output = client.stores().run_sql(request).await?;
    let mut output = output.into_inner();
    let mut results = Vec::<Rows>::new();
    let mut summary = None;
    // Nothing is printed before the end, since a reader that goes away ends the command.
    while let Some(piece) = output.message().await? {
        if !piece.columns.is_empty() {
            results.push(Rows { columns: piece.columns, values: Vec::new() });
        }
        if let Some(rows) = results.last_mut() {
            rows.values.extend(piece.values);
        }
        summary = piece.summary;
    }
    for (index, rows) in results.iter().enumerate() {
        match format {
            None if index == 0 => out::raw(rows.table().as_bytes())?,
            None => out::raw(format!("\n{}", rows.table()).as_bytes())?,
            Some(_) => rows.objects().try_for_each(|row| out::print_formatted(&row, format))?,
        }
    }
    let pb::SqlSummary { statements, changed_rows } = summary.unwrap_or_default();
    if changed_rows > 0 || statements > results.len() as u64 {
        let (statements, rows) = (count(statements, "statement"), count(changed_rows, "row"));
        out::note(&format!("{statements} ran, and {rows} changed."));
    }
    Ok(())
}

pub(super) async fn get(client: &Client, store: String, key: String) -> CliResult<()> {
    let store = full_name(store)?;
    let missing = CliError::new(format!("store {store} has no key {:?}", excerpt(&key)))
        .hint(format!("`skep store keys {store}` lists its keys"));
    let found = client.stores().get_key(pb::GetKeyRequest { store, key }).await;
    let value = found?.into_inner().value.ok_or(missing)?;
    match (io::stdout().is_terminal(), str::from_utf8(&value)) {
        (false, _) => out::raw(&value),
        (true, Ok(text)) => out::line(text.strip_suffix('\n').unwrap_or(text)),
        (true, Err(_)) => Err(CliError::new(format!(
            "the value is {} of binary data",
            count(value.len() as u64, "byte")
        ))
        .hint("redirect it to a file, or pipe it into `xxd`")),
    }
}

pub(super) async fn set(client: &Client, args: StoreSet) -> CliResult<()> {
    let value = match (args.value, args.file) {
        _ if args.delete => None,
        (Some(value), _) => Some(value.into_encoded_bytes()),
        (None, file) => Some(read(file.as_deref().unwrap_or(Path::new("-")), "value")?),
    };
    let request = pb::SetKeyRequest { store: full_name(args.name)?, key: args.key, value };
    client.stores().set_key(request).await?;
    Ok(())
}

pub(super) async fn keys(
    client: &Client,
    store: String,
    prefix: String,
    format: Option<&str>,
) -> CliResult<()> {
    let store = full_name(store)?;
    let pages = client.stores().list_keys(pb::ListKeysRequest { store, prefix }).await;
    let mut pages = pages?.into_inner();
    let mut keys = BTreeSet::new();
    while let Some(page) = pages.message().await? {
        keys.extend(page.keys);
    }
    keys.iter().try_for_each(|key| match format {
        None => out::line(&escape::field(key)),
        Some(_) => out::print_formatted(&json!({ "Key": key }), format),
    })
}

/// A bare label, such as `default`, means a store of the stack in the current directory.
pub(super) fn full_name(name: String) -> CliResult<String> {
    let stack = if name.contains('/') { None } else { crate::stack::name_from_files()? };
    Ok(stack.map(|stack| format!("{stack}/{name}")).unwrap_or(name))
}

/// Whether the argument in the place of a store's name is SQL. A stack's name may contain spaces,
/// but the label after it cannot.
fn is_statement(name: &str) -> bool {
    let label = name.rsplit_once('/').map_or(name, |(_, label)| label);
    label.contains(|c: char| c.is_whitespace() || "(;".contains(c))
}

fn script(sql: Option<String>, file: Option<PathBuf>) -> CliResult<String> {
    let path = match (sql, file) {
        (_, Some(path)) => path,
        (Some(sql), _) if sql == "-" => sql.into(),
        (Some(sql), _) if !sql.contains(char::is_whitespace) && Path::new(&sql).is_file() => {
            return Err(CliError::new(format!("{sql} is a file, not a statement"))
                .hint(format!("write `--file {sql}`")));
        }
        (Some(sql), _) => return Ok(sql),
        (None, None) if io::stdin().is_terminal() => {
            return Err(CliError::new("no SQL to run")
                .hint("add a statement, add `--file FILE`, or pipe a script into the command"));
        }
        (None, None) => "-".into(),
    };
    user_file::decode(&path.display(), &read(&path, "script")?)
}

fn read(path: &Path, what: &str) -> CliResult<Vec<u8>> {
    let source: Box<dyn Read> = match path == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path).map_err(|error| unusable(path, &error))?),
    };
    let mut data = Vec::new();
    source.take(INPUT_MAX.0 + 1).read_to_end(&mut data).map_err(|error| unusable(path, &error))?;
    if data.len() as u64 > INPUT_MAX.0 {
        return Err(CliError::new(format!("the {what} exceeds the limit of {INPUT_MAX}"))
            .hint("split it, or load a whole SQLite database with `skep store import`"));
    }
    Ok(data)
}

impl Rows {
    fn table(&self) -> String {
        let header = self.columns.iter().map(|name| escape::field(name)).collect();
        let rows = self.values.chunks(self.columns.len());
        out::table(header, rows.map(|row| row.iter().map(cell).collect()).collect())
    }

    /// A repeated column name gets a number, so that no value is dropped.
    fn objects(&self) -> impl Iterator<Item = Value> {
        let mut names = Vec::<String>::new();
        for column in &self.columns {
            let numbered = (1..=self.columns.len()).map(|number| format!("{column}:{number}"));
            let mut candidates = std::iter::once(column.clone()).chain(numbered);
            let name = candidates.find(|name| !names.contains(name)).unwrap_or_default();
            names.push(name);
        }
        self.values.chunks(names.len()).map(move |row| {
            Value::Object(Map::from_iter(names.iter().cloned().zip(row.iter().map(field))))
        })
    }
}

fn cell(value: &pb::SqlValue) -> String {
    match &value.value {
        None => "NULL".to_owned(),
        Some(Sql::Integer(number)) => number.to_string(),
        Some(Sql::Real(number)) => format!("{number:?}"),
        Some(Sql::Text(text)) => text.clone(),
        Some(Sql::Blob(bytes)) => format!("x'{}'", hex(bytes)),
    }
}

fn field(value: &pb::SqlValue) -> Value {
    match &value.value {
        None => Value::Null,
        Some(Sql::Integer(number)) => json!(number),
        Some(Sql::Real(number)) if number.is_finite() => json!(number),
        Some(Sql::Real(_) | Sql::Text(_)) => cell(value).into(),
        Some(Sql::Blob(bytes)) => json!({ "hex": hex(bytes) }),
    }
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
