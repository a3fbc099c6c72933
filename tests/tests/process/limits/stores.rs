//! The limits of stores, which a guest exceeds.

use anyhow::Result;
use serde_json::{Value, json};
use skep_tests::{free_port, http, wait_for};

use super::inputs::{Input, input, service};
use super::{Node, Refusal};

pub(super) const SERVICE: &str = "store-client";

pub(super) const INPUTS: &[Input] = &[
    input("stores of a service", "at most 64 stores", 65, None, |node, n| {
        declare(node, &(0..n).map(|i| (format!("s{i}"), json!({}))).collect::<Value>())
    }),
    input("store size in GiB", "64GiB", 65, None, |node, n| {
        declare(node, &json!({ "cache": { "size": format!("{n}GiB") } }))
    }),
    input("store key bytes", "key exceeds the limit of 4KiB", 4097, Some(100), |node, n| {
        set_many(node, 1, n, 1)
    }),
    input("store value bytes", "limit of 8MiB", (8 << 20) + 1, Some(100_000), |node, n| {
        set_many(node, 1, 1, n)
    }),
    input("store batch keys", "at most 10000 keys", 10_001, Some(100), |node, n| {
        set_many(node, n, 1, 1)
    }),
    input("store request MiB", "request exceeds the limit of 17MiB", 18, Some(1), |node, n| {
        set_many(node, n, 1, 1 << 20)
    }),
    input("SQL text bytes", "limit of 1MiB", 1 << 20, Some(10_000), |node, n| {
        sql(node, &format!("padded-sql/{n}"))
    }),
    input("SQL value bytes", "row is 8MiB", 900_000_000, Some(100_000), |node, n| {
        sql(node, &format!("sql/SELECT+length(randomblob({n}))"))
    }),
    input("SQL pattern bytes", "limit is 256 bytes", 257, Some(20), |node, n| {
        sql(node, &format!("sql/SELECT+1+LIKE+'{}'", "a".repeat(n)))
    }),
    input("SQL result MB", "result exceeds the limit of 17MiB", 1000, None, |node, n| {
        let rows = format!("WITH+RECURSIVE+n(i)+AS+(SELECT+1+UNION+ALL+SELECT+1+FROM+n+LIMIT+{n})");
        sql(node, &format!("sql/{rows}+SELECT+i,zeroblob(1000000)+FROM+n"))
    }),
];

fn declare(node: &Node, stores: &Value) -> Result<Refusal> {
    service(node, json!({ "Labels": { "skep.stores": stores.to_string() } }))
}

fn set_many(node: &Node, count: usize, key_bytes: usize, value_bytes: usize) -> Result<Refusal> {
    let response = call(node, &format!("set-many/{count}/{key_bytes}/{value_bytes}"))?;
    Ok((response.status != 200).then_some(response.body))
}

/// Runs a statement whose result has an integer.
fn sql(node: &Node, path: &str) -> Result<Refusal> {
    Ok(Some(call(node, path)?.body).filter(|body| !body.contains("Integer(")))
}

fn call(node: &Node, path: &str) -> Result<http::Answer> {
    let port = node.store_port.get().map_or_else(|| start_service(node), Ok)?;
    node.store_port.set(Some(port));
    http::get(port, &format!("/default/{path}"))
}

fn start_service(node: &Node) -> Result<u16> {
    let port = free_port()?;
    node.daemon.load("store-client", "store:1")?;
    let command = format!("service create -d --name {SERVICE} -p {port}:80 store:1");
    node.daemon.skep(&command.split(' ').collect::<Vec<_>>())?.ok()?;
    wait_for("a response", || http::get(port, "/"), |response| response.status == 200)?;
    Ok(port)
}
