//! The API routes that all sessions of one credential share.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use skep_api::Caller;
use skep_wire::pb;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::api::Api;
use crate::live::{self, Feed, RefreshLock};
use crate::{
    actions, body, caller, deploy, invitations, lent, logs, password, resources, revisions,
    rollout, rotate, routes, settings, sources, stores, tenants, upload, versions, visitors,
};

/// The delay before a credential is watched again, after a change of leader for example.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Serves one credential's requests. Clones share their state.
#[derive(Clone)]
pub(crate) struct Backend {
    router: Router,
    /// Cancelled when managers refuse the credential, or when the last clone is dropped.
    closed: CancellationToken,
    _close_on_drop: Arc<DropGuard>,
}

impl Backend {
    pub(crate) fn new(caller: Caller, services: Channel, refresh_lock: RefreshLock) -> Self {
        let api = Api::new(services);
        let closed = CancellationToken::new();
        if caller != Caller::Local {
            tokio::spawn(skep_api::boxed(close_when_refused(api.clone(), closed.clone())));
        }
        let feed = Feed::new(api.clone(), refresh_lock, closed.clone());
        let limit = |bytes_max: usize| axum::middleware::from_fn_with_state(bytes_max, body::limit);
        let large = || limit(body::DEPLOY_BYTES_MAX);
        let router = Router::new()
            .route("/api/live", get(live::watch))
            .with_state(feed)
            .route("/api/logs", get(logs::follow))
            .route("/api/configs", get(resources::configs))
            .route("/api/secrets", get(resources::secrets).post(resources::create_secret))
            .route("/api/images", get(resources::images))
            .route("/api/volumes/copies", get(crate::volumes::copies))
            .route("/api/backups", get(crate::backups::status))
            .route("/api/tokens", get(crate::access::list).post(crate::access::create))
            .route("/api/audit", get(crate::access::audit))
            .route("/api/needs", get(crate::removal::needs))
            .route("/api/problems", get(crate::problems::list))
            .route("/api/revisions", get(revisions::list))
            .route("/api/rollout", get(rollout::status).post(rollout::act))
            .route("/api/routes", get(routes::list))
            .route("/api/tenants", get(tenants::list).post(tenants::create))
            .route("/api/tenants/templates", get(tenants::templates))
            .route("/api/tenants/usage", get(tenants::usage))
            .route("/api/invitations", get(invitations::list).post(invitations::create))
            .route("/api/invitations/update", post(invitations::update))
            .route("/api/invitations/usage", get(invitations::usage))
            .route("/api/visitors", get(visitors::list))
            .route("/api/visitors/download", get(visitors::download))
            .route("/api/visitors/reset", post(visitors::reset))
            .route("/api/visitors/upstreams", get(lent::list))
            .route("/api/sources/written", get(sources::written))
            .route("/api/sources/file", get(sources::file))
            .route("/api/sources/versions", get(versions::list).post(versions::restore))
            .route("/api/sources/share", get(versions::shared).post(versions::share))
            .route("/api/me", get(caller::describe))
            .route("/api/password", get(password::status).post(password::change))
            .route("/api/service", get(crate::service::get))
            .route("/api/upgrade", get(crate::targets::upgrade))
            .route("/api/targets", get(crate::targets::list).post(crate::targets::change))
            .route("/api/settings", get(settings::get))
            .route("/api/stacks", get(resources::stack_expiries))
            .route("/api/stores", get(stores::list))
            .route("/api/stores/query", post(stores::query))
            .route("/api/act", post(actions::act))
            .route("/api/rotate/{kind}/{name}", post(rotate::rotate))
            .layer(limit(body::BODY_BYTES_MAX))
            .route("/api/deploy", post(deploy::deploy).layer(large()))
            .route("/api/sources", get(sources::get).post(sources::save).layer(large()))
            .route("/api/sources/download", post(sources::download).layer(large()))
            .route("/api/upload", post(upload::upload))
            .layer(DefaultBodyLimit::disable())
            .with_state(api.clone())
            .merge(crate::exec::router(api).layer(limit(body::BODY_BYTES_MAX)));
        Self { router, _close_on_drop: Arc::new(closed.clone().drop_guard()), closed }
    }

    /// A token for one session, which is cancelled at the latest when the credential is refused.
    pub(crate) fn session_token(&self) -> CancellationToken {
        self.closed.child_token()
    }

    pub(crate) fn router(&self) -> Router {
        self.router.clone()
    }
}

/// Cancels `closed` once the credential is revoked or expired, or its tenant is suspended or removed.
async fn close_when_refused(api: Api, closed: CancellationToken) {
    let refused = async {
        while !watch(&api).await.is_err_and(|status| status.code() == Code::PermissionDenied) {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    closed.run_until_cancelled(refused).await;
    closed.cancel();
}

/// Holds a stream that matches no event. Managers end a stream when its caller loses access.
async fn watch(api: &Api) -> Result<(), Status> {
    let filter = pb::EventFilter { key: "type".to_owned(), values: vec!["plugin".to_owned()] };
    let request = pb::EventsRequest { filters: vec![filter], ..Default::default() };
    let mut events = api.control().events(request).await?.into_inner();
    while events.message().await?.is_some() {}
    Ok(())
}
