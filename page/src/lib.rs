//! The page: the swarm at a glance, live, in a browser.
//!
//! `web/` is the page itself: plain modules, styles and one document, which are in the binary as they
//! stand. What it shows comes over one stream of rows (`live`), painted once for all of an access who look and
//! not at all while nobody does; what it does goes through the services that any client uses, so that nothing
//! can be done here that could not be done by a command, and managers alone decide who may.
//!
//! Who comes in has a code that `skep ui` made, and the rights of who had it made (`door`, `room`). Other pages are kept out by the `Host` and the
//! `Origin` of requests (`guard`). It keeps no state of the swarm and must not know the store.

mod actions;
mod api;
mod assets;
mod auth;
mod body;
mod colors;
mod deploy;
mod failure;
mod guard;
mod live;
mod logs;
mod resources;
mod rotate;
mod routes;
mod rows;
mod session;
mod snapshot;
mod tenants;
mod upload;
mod usage;

use std::sync::Arc;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::{any, get};

pub use auth::{Door, Guest};
pub use guard::{Place, Transport};

/// The page for who has a key to that door.
pub fn router(door: Arc<Door>, place: Place) -> Router {
    let limit = from_fn_with_state(body::BODY_BYTES_MAX, body::limit);
    Router::new()
        .route("/api/{*what}", any(auth::pass))
        .with_state(door.clone())
        .route("/api/session", get(auth::who).post(auth::enter).delete(auth::leave).layer(limit))
        .with_state((door, place.transport))
        .merge(assets::router())
        .layer(from_fn_with_state(Arc::new(place), guard::keep_out))
        .layer(from_fn(guard::harden))
}
