//! The web UI: a live view of the swarm in a browser.
//!
//! `web/` holds plain modules, styles and one document, which are embedded unchanged. The swarm's
//! state arrives as one stream of rows (`live`). Actions go through the same services as any client's,
//! so the UI can do nothing that a command cannot, and only managers decide what is allowed.
//!
//! `auth` keeps the sessions, and `guard` refuses requests from other sites by their `Host` and
//! `Origin`. This crate keeps no state of the swarm and must not depend on the store.
//!
//! In the browser, `web/swarm.js` holds the rows and `web/dom.js` patches the document. A session's
//! end cancels its requests and streams, and `web/session.js` then replaces the document.

mod access;
mod actions;
mod api;
mod assets;
mod auth;
mod backups;
mod body;
mod caller;
mod colors;
mod deploy;
mod exec;
mod failure;
mod guard;
mod invitations;
mod invite;
mod lent;
mod live;
mod logs;
mod omitted;
mod password;
mod problems;
mod project;
mod removal;
mod resources;
mod revisions;
mod rollout;
mod rotate;
mod routes;
mod rows;
mod service;
mod session;
mod settings;
mod snapshot;
mod sources;
mod stores;
mod targets;
mod tenants;
mod upload;
mod usage;
mod versions;
mod visitors;
mod volumes;
mod warnings;

use std::sync::Arc;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::{any, get, post};

use auth::handlers;
pub use auth::{Door, Guest};
pub use guard::{Place, Transport};

/// The web UI's routes, with the sessions of `door`.
pub fn router(door: Arc<Door>, place: Place) -> Router {
    unguarded(door, place.transport)
        .layer(from_fn_with_state(Arc::new(place), guard::check_origin))
        .layer(from_fn(guard::harden))
}

/// The same for the swarm's host name, whose requests a node has received over HTTPS.
pub fn hosted_router(door: Arc<Door>) -> Router {
    unguarded(door, Transport::Tls).layer(from_fn(guard::hosted)).layer(from_fn(guard::harden))
}

fn unguarded(door: Arc<Door>, transport: Transport) -> Router {
    let limit = from_fn_with_state(body::BODY_BYTES_MAX, body::limit);
    let session = get(handlers::identity).post(handlers::sign_in).delete(handlers::sign_out);
    Router::new()
        .route("/api/invite/preview", post(invite::preview))
        .route("/api/invite/accept", post(invite::accept))
        .route("/api/invite/status", post(visitors::own_status))
        .route_layer(from_fn_with_state(invite::BODY_BYTES_MAX, body::limit))
        .route("/api/invite/download", post(visitors::own_download).layer(limit.clone()))
        .route("/api/{*what}", any(handlers::serve))
        .route("/api/session", session.layer(limit))
        .with_state((door, transport))
        .merge(assets::router())
}
