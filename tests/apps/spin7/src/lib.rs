//! Records the request's path in both stores, and responds with a variable and their sizes.
//! A query is a URL to fetch instead.

use spin_sdk::http::body::IncomingBodyExt;
use spin_sdk::http::{IntoResponse, Request};
use spin_sdk::key_value::Store;
use spin_sdk::sqlite::{Connection, Value};

#[spin_sdk::http_service]
async fn visit(request: Request) -> anyhow::Result<impl IntoResponse> {
    if let Some(url) = request.uri().query() {
        let body = spin_sdk::http::get(url).await?.into_body().bytes().await?;
        return Ok(String::from_utf8(body.to_vec())?);
    }
    let path = request.uri().path();
    let store = Store::open_default().await?;
    store.set(path, b"seen").await?;
    let keys = store.get_keys().await.collect().await?.len();
    let database = Connection::open_default().await?;
    database.execute("CREATE TABLE IF NOT EXISTS visits (path)", []).await?;
    database.execute("INSERT INTO visits VALUES (?)", [Value::Text(path.into())]).await?;
    let rows = database.execute("SELECT path FROM visits", []).await?.collect().await?.len();
    let greeting = spin_sdk::variables::get("greeting").await?;
    let file = std::fs::read_to_string("static/name")?;
    Ok(format!("{greeting} {file}: {keys} keys, {rows} rows"))
}
