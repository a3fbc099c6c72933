//! Records the request's path in both stores, and responds with a variable and their sizes.

use spin_sdk::http::{Request, Response};
use spin_sdk::key_value::Store;
use spin_sdk::sqlite::{Connection, Value};

#[spin_sdk::http_component]
fn visit(request: Request) -> anyhow::Result<Response> {
    let store = Store::open_default()?;
    store.set(request.path(), b"seen")?;
    let keys = store.get_keys()?.len();
    let database = Connection::open_default()?;
    database.execute("CREATE TABLE IF NOT EXISTS visits (path)", &[])?;
    database.execute("INSERT INTO visits VALUES (?)", &[Value::Text(request.path().into())])?;
    let rows = database.execute("SELECT path FROM visits", &[])?.rows.len();
    let greeting = spin_sdk::variables::get("greeting")?;
    let file = std::fs::read_to_string("static/name")?;
    Ok(Response::new(200, format!("{greeting} {file}: {keys} keys, {rows} rows")))
}
