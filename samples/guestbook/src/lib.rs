//! A guestbook on Spin's SDK and router. Nothing in it is specific to Skep.
#![allow(unsafe_code, reason = "the SDK generates the export of the handler")]

use std::fmt::Write;
use std::fs;

use anyhow::Result;
use spin_sdk::http::{Params, Request, Response, Router};
use spin_sdk::sqlite::{Connection, Value};
use spin_sdk::{http_component, variables};
use subtle::ConstantTimeEq;

/// The length of a message, as in the form.
const MESSAGE_CHARS_MAX: usize = 500;

#[http_component]
fn handle(request: Request) -> Response {
    let mut router = Router::new();
    router.get("/", index);
    router.get("/style.css", style);
    router.post("/entries", sign);
    router.delete("/entries/:id", remove);
    router.handle(request)
}

fn index(_: Request, _: Params) -> Result<Response> {
    let newest = "SELECT id, message FROM entries ORDER BY id DESC LIMIT 100";
    let mut entries = String::new();
    for row in database()?.execute(newest, &[])?.rows() {
        let id = row.get::<i64>("id").unwrap_or_default();
        let message = row.get::<&str>("message").unwrap_or_default();
        let message = message.replace('&', "&amp;").replace('<', "&lt;");
        writeln!(entries, "<li value=\"{id}\">{message}</li>")?;
    }
    let page = fs::read_to_string("/static/index.html")?.replace("<!-- entries -->", &entries);
    Ok(document("text/html; charset=utf-8", page))
}

fn style(_: Request, _: Params) -> Result<Response> {
    Ok(document("text/css", fs::read_to_string("/static/style.css")?))
}

fn sign(request: Request, _: Params) -> Result<Response> {
    let field = form_urlencoded::parse(request.body()).find(|(name, _)| name == "message");
    let message = field.map(|(_, message)| message.trim().to_owned()).unwrap_or_default();
    if !(1..=MESSAGE_CHARS_MAX).contains(&message.chars().count()) {
        return Ok(Response::new(
            400,
            format!("a message has 1 to {MESSAGE_CHARS_MAX} characters\n"),
        ));
    }
    database()?.execute("INSERT INTO entries (message) VALUES (?)", &[Value::Text(message)])?;
    Ok(Response::builder().status(303).header("location", "/").build())
}

fn remove(request: Request, params: Params) -> Result<Response> {
    let expected = format!("Bearer {}", variables::get("admin_token")?.trim());
    let given = request.header("authorization").map_or(&[][..], |value| value.as_bytes());
    if !bool::from(given.ct_eq(expected.as_bytes())) {
        return Ok(Response::new(403, "deleting an entry needs the admin token\n"));
    }
    let id = Value::Text(params.get("id").unwrap_or_default().to_owned());
    let deleted = database()?.execute("DELETE FROM entries WHERE id = ? RETURNING id", &[id])?;
    Ok(Response::new(if deleted.rows.is_empty() { 404 } else { 204 }, ()))
}

fn database() -> Result<Connection> {
    let connection = Connection::open_default()?;
    let schema =
        "CREATE TABLE IF NOT EXISTS entries (id INTEGER PRIMARY KEY, message TEXT NOT NULL)";
    connection.execute(schema, &[])?;
    Ok(connection)
}

fn document(content_type: &str, body: String) -> Response {
    Response::builder().status(200).header("content-type", content_type).body(body).build()
}
