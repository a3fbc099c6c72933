//! Serves `/STORE/CALL/ARGUMENT...` with the result of that call, or with status 500 and its error.
//! `/` opens no store. `/STORE/sql/A/B` runs the statements on one connection, with `+` for a space.
//! The statement `pause` increments the key `paused`, and waits until the key `resume` exists.
//! `/connections` opens SQL connections until one fails, prints the error, and never responds.

use std::error::Error;
use std::time::Duration;

use fermyon::spin::sqlite::Connection;
use wasi::keyvalue::{atomics, batch, store};
use wasip2::http::types::{
    Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

wit_bindgen::generate!({
    generate_all,
    inline: "
        package skep:store-client;
        world client {
            import wasi:keyvalue/atomics@0.2.0-draft2;
            import wasi:keyvalue/batch@0.2.0-draft2;
            import fermyon:spin/sqlite@2.0.0;
        }
        package wasi:keyvalue@0.2.0-draft2 {
            interface store {
                resource bucket {
                    list-keys: func(start: option<string>) -> result<key-response, error>;
                    exists: func(name: string) -> result<bool, error>;
                    get: func(name: string) -> result<option<list<u8>>, error>;
                    set: func(name: string, bytes: list<u8>) -> result<_, error>;
                    delete: func(name: string) -> result<_, error>;
                }
                open: func(label: string) -> result<bucket, error>;
                record key-response { keys: list<string>, cursor: option<string> }
                variant error { no-such-store, access-denied, other(string) }
            }
            interface batch {
                use store.{bucket, error};
                set-many: func(of: borrow<bucket>, entries: list<tuple<string, list<u8>>>)
                    -> result<_, error>;
            }
            interface atomics {
                use store.{bucket, error};
                increment: func(of: borrow<bucket>, name: string, by: s64) -> result<s64, error>;
                swap: func(seen: cas, bytes: list<u8>) -> result<_, cas-error>;
                resource cas {
                    new: static func(of: borrow<bucket>, name: string) -> result<cas, error>;
                }
                variant cas-error { store-error(error), cas-failed(cas) }
            }
        }
        package fermyon:spin@2.0.0 {
            interface sqlite {
                variant value { integer(s64), real(f64), text(string), blob(list<u8>), null }
                record row-result { values: list<value> }
                record query-result { columns: list<string>, rows: list<row-result> }
                variant error {
                    no-such-database, access-denied, invalid-connection, database-full, io(string)
                }
                resource connection {
                    open: static func(label: string) -> result<connection, error>;
                    execute: func(sql: string, bound: list<value>) -> result<query-result, error>;
                }
            }
        }",
});

struct Client;

impl wasip2::exports::http::incoming_handler::Guest for Client {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let result = match &Vec::from_iter(path.split('/').skip(1))[..] {
            ["connections"] => hoard_connections(),
            [label, "padded-sql", bytes] => {
                let padding = " ".repeat(bytes.parse().expect("a number"));
                sql(label, &[format!("SELECT{padding}1").as_str()])
            }
            [label, "idle-connections", count] => idle_connections(label, count),
            [label, "sql", statements @ ..] => sql(label, statements),
            [label, call @ ..] if !call.is_empty() => key_value(label, call),
            _ => Ok("hello".to_owned()),
        };
        let response = OutgoingResponse::new(Fields::new());
        let text = result.unwrap_or_else(|error| {
            response.set_status_code(500).expect("a valid status");
            error.to_string()
        });
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        // The client may be gone.
        let _ = body.write().expect("taken once").blocking_write_and_flush(text.as_bytes());
        let _ = OutgoingBody::finish(body, None);
    }
}

wasip2::http::proxy::export!(Client);

fn key_value(label: &str, call: &[&str]) -> Result<String, Box<dyn Error>> {
    let bucket = store::open(label)?;
    Ok(match call {
        ["get", key] => String::from_utf8(bucket.get(key)?.unwrap_or_else(|| "missing".into()))?,
        ["set", key, value] => bucket.set(key, value.as_bytes()).map(|()| String::new())?,
        ["delete", key] => bucket.delete(key).map(|()| String::new())?,
        ["exists", key] => bucket.exists(key)?.to_string(),
        ["keys"] => bucket.list_keys(None)?.keys.join(","),
        ["increment", key] => atomics::increment(&bucket, key, 1)?.to_string(),
        ["set-many", count, key_bytes, value_bytes] => {
            let entry = ("k".repeat(key_bytes.parse()?), vec![0_u8; value_bytes.parse()?]);
            batch::set_many(&bucket, &vec![entry; count.parse()?]).map(|()| String::new())?
        }
        // Two swaps from the same starting value.
        ["race", key, value] => {
            let both = [atomics::Cas::new(&bucket, key)?, atomics::Cas::new(&bucket, key)?];
            format!("{:?}", both.map(|seen| atomics::swap(seen, value.as_bytes()).is_ok()))
        }
        _ => return Err("unknown call".into()),
    })
}

fn hoard_connections() -> Result<String, Box<dyn Error>> {
    loop {
        let connection = Connection::open("default")?;
        // Outside a transaction, they would all share one connection to SQLite.
        if let Err(error) = connection.execute("BEGIN", &[]) {
            println!("{error}");
            std::thread::sleep(Duration::from_secs(3600));
        }
        std::mem::forget(connection);
    }
}

/// Uses this many connections, and keeps them all open.
fn idle_connections(label: &str, count: &str) -> Result<String, Box<dyn Error>> {
    let mut connections = Vec::new();
    for _ in 0..count.parse::<usize>()? {
        let connection = Connection::open(label)?;
        // A pragma never runs inline.
        connection.execute("PRAGMA user_version", &[])?;
        connections.push(connection);
    }
    Ok(connections.len().to_string())
}

/// One line per value or error.
fn sql(label: &str, statements: &[&str]) -> Result<String, Box<dyn Error>> {
    let (connection, mut lines) = (Connection::open(label)?, Vec::new());
    for statement in statements {
        if *statement == "pause" {
            key_value(label, &["increment", "paused"])?;
            while !store::open(label)?.exists("resume")? {
                std::thread::sleep(Duration::from_millis(50));
            }
            continue;
        }
        match connection.execute(&statement.replace('+', " "), &[]) {
            Ok(result) => {
                let values = result.rows.into_iter().flat_map(|row| row.values);
                lines.extend(values.map(|value| format!("{value:?}")));
            }
            Err(error) => lines.push(error.to_string()),
        }
    }
    Ok(lines.join("\n"))
}
