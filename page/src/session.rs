//! The page behind its door, as one access may see and use it.

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use tokio::sync::Mutex;
use tonic::transport::Channel;

use crate::api::Api;
use crate::live::{self, Stage};
use crate::{actions, body, deploy, logs, resources, rotate, routes, tenants, upload};

/// Whoever paints the swarm has it: there is one, however many accesses look.
pub(crate) type Brush = Arc<Mutex<()>>;

/// See the module.
#[derive(Clone)]
pub(crate) struct Room {
    stage: Stage,
    router: Router,
}

impl Room {
    pub(crate) fn new(services: Channel, brush: Brush) -> Self {
        let api = Api::new(services);
        let stage = Stage::new(api.clone(), brush);
        let limit = |bytes_max: usize| axum::middleware::from_fn_with_state(bytes_max, body::limit);
        let router = Router::new()
            .route("/api/live", get(live::watch))
            .with_state(stage.clone())
            .route("/api/logs", get(logs::follow))
            .route("/api/configs", get(resources::configs))
            .route("/api/secrets", get(resources::secrets))
            .route("/api/images", get(resources::images))
            .route("/api/volumes", get(resources::volumes))
            .route("/api/routes", get(routes::list))
            .route("/api/tenants", get(tenants::list))
            .route("/api/tenants/usage", get(tenants::usage))
            .route("/api/act", post(actions::act))
            .route("/api/rotate/{kind}/{name}", post(rotate::rotate))
            .layer(limit(body::BODY_BYTES_MAX))
            .route("/api/deploy", post(deploy::deploy).layer(limit(body::DEPLOY_BYTES_MAX)))
            .route("/api/upload", post(upload::upload))
            .layer(DefaultBodyLimit::disable())
            .with_state(api);
        Self { stage, router }
    }

    /// Whether managers still let its people in, as far as they were asked.
    pub(crate) fn is_open(&self) -> bool {
        !self.stage.is_over()
    }

    pub(crate) fn router(&self) -> Router {
        self.router.clone()
    }
}
