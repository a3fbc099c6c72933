//! Responds with a route parameter as JSON.

use axum::extract::Path;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};

#[wstd_axum::http_server]
fn main() -> Router {
    Router::new().route("/{name}", get(greet))
}

async fn greet(Path(name): Path<String>) -> Json<Value> {
    Json(json!({ "name": name }))
}
