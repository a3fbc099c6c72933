//! The Docker Engine API over Skep's own services, so that Docker's client, its SDKs and dashboards
//! can work with a swarm.
//!
//! Only this crate knows Docker's JSON: field order, omitted empty fields, and time and duration
//! formats. Paths are served unversioned and under `/v1.24` to `/v1.49` (semantics part 13). It
//! reads everything from its node over gRPC, like any other client, so it never receives or returns
//! a stored secret's content. It remembers only recent `exec` commands and removals, and must not depend on the store, Raft or a worker.
//!
//! Docker endpoints that have no meaning for components return 501 with an explanation; unknown
//! paths return 404, as in Docker. Spec fields are accepted, ignored with a warning, or rejected;
//! see `service::input`.

mod api;
mod auth;
mod body;
mod container;
mod events;
mod failure;
mod field_case;
mod filters;
mod generic;
mod image;
mod json;
mod logs;
mod needs;
mod network;
mod node;
mod object;
mod ping;
mod service;
mod source;
mod stream;
mod swarm;
mod system;
mod task;
mod tls;
mod unsupported;
mod usage;
mod version;
mod volume;
mod warnings;

use std::sync::LazyLock;

use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use axum::{Extension, Router};
use tonic::transport::Channel;

use crate::api::Api;
use crate::container::{archive, exec};
use crate::object::Kind;

/// Docker's API over the services behind `channel`.
pub fn router(channel: Channel) -> Router {
    // Each connection has its own channel, but shares the routes, which take 160 kB.
    static ROUTES: LazyLock<Router> = LazyLock::new(routes);
    version::negotiated(Router::clone(&ROUTES)).layer(Extension(Api::new(channel)))
}

/// Their handlers take the request's [`Api`] from its extensions.
fn routes() -> Router {
    Router::new()
        .route("/_ping", get(ping::ping))
        .route("/version", get(system::version))
        .route("/info", get(system::info))
        .route("/events", get(events::watch))
        .route("/auth", post(auth::check))
        .route("/system/df", get(usage::disk))
        .route("/build/prune", post(usage::prune_builds))
        .route("/plugins", get(system::plugins))
        .route("/plugins/{*path}", get(system::plugin))
        .route("/swarm", get(swarm::inspect))
        .route("/nodes", get(node::list))
        .route("/swarm/init", post(swarm::init))
        .route("/swarm/join", post(swarm::join))
        .route("/swarm/leave", post(swarm::leave))
        .route("/swarm/update", post(swarm::update))
        .route("/swarm/unlockkey", get(swarm::unlock_key))
        .route("/swarm/unlock", post(swarm::unlock))
        .route("/nodes/{id}", get(node::inspect).delete(node::remove))
        .route("/nodes/{id}/update", post(node::update))
        .merge(services())
        .merge(files("/secrets", Kind::Secret))
        .merge(files("/configs", Kind::Config))
        .merge(networks_and_volumes())
        .merge(images())
        .merge(containers())
        .fallback(unsupported::answer)
        .method_not_allowed_fallback(unsupported::answer)
        // Each body has its own limit: a component is larger than any spec.
        .layer(DefaultBodyLimit::disable())
        .with_state(())
}

fn services() -> Router {
    Router::new()
        .route("/services", get(service::list))
        .route("/services/create", post(service::create))
        .route("/services/{id}", get(service::inspect).delete(service::remove))
        .route("/services/{id}/update", post(service::update))
        .route("/services/{id}/logs", get(logs::of_service))
        .route("/tasks", get(task::list))
        .route("/tasks/{id}", get(task::inspect))
        .route("/tasks/{id}/logs", get(logs::of_task))
}

/// Routes for secrets or configs, which differ only in their content.
fn files(path: &str, kind: Kind) -> Router {
    let list = move |api, params| object::list(kind, api, params);
    let inspect = move |api, id| object::inspect(kind, api, id);
    let remove = move |api, id| object::remove(kind, api, id);
    let create = move |api, input| object::create(kind, api, input);
    let update = move |api, id, params, input| object::update(kind, api, id, params, input);
    Router::new()
        .route(path, get(list))
        .route(&format!("{path}/create"), post(create))
        .route(&format!("{path}/{{id}}"), get(inspect).delete(remove))
        .route(&format!("{path}/{{id}}/update"), post(update))
}

fn networks_and_volumes() -> Router {
    Router::new()
        .route("/networks", get(network::list))
        .route("/networks/create", post(network::create))
        .route("/networks/prune", post(network::prune))
        .route("/networks/{id}", get(network::inspect).delete(network::remove))
        .route("/volumes", get(volume::list))
        .route("/volumes/create", post(volume::create))
        .route("/volumes/prune", post(volume::prune))
        .route("/volumes/{name}", get(volume::inspect).delete(volume::remove))
}

fn images() -> Router {
    Router::new()
        .route("/images/json", get(image::list))
        .route("/images/create", post(image::pull))
        .route("/images/load", post(image::load))
        .route("/images/prune", post(image::prune))
        .route("/images/get", get(image::save))
        .route("/images/{*path}", get(image::get).post(image::post).delete(image::remove))
        .route("/distribution/{*path}", get(image::distribution))
}

fn containers() -> Router {
    Router::new()
        .route("/containers/json", get(container::list))
        .route("/containers/create", post(container::create))
        .route("/containers/{id}/start", post(container::start))
        .route("/containers/prune", post(container::prune))
        .route("/containers/{id}", axum::routing::delete(container::remove))
        .route("/containers/{id}/json", get(container::inspect))
        .route("/containers/{id}/logs", get(logs::of_container))
        .route("/containers/{id}/stats", get(container::stats))
        .route("/containers/{id}/archive", get(archive::get).head(archive::head).put(archive::put))
        .route("/containers/{id}/kill", post(container::kill))
        .route("/containers/{id}/stop", post(container::stop))
        .route("/containers/{id}/restart", post(container::restart))
        .route("/containers/{id}/wait", post(container::wait))
        .route("/containers/{id}/attach", post(container::attach))
        .route("/containers/{id}/resize", post(container::resize))
        .route("/containers/{id}/exec", post(exec::create))
        .route("/exec/{id}/start", post(exec::start))
        .route("/exec/{id}/resize", post(exec::resize))
        .route("/exec/{id}/json", get(exec::inspect))
}
