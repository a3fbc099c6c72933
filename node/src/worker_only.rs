//! What the worker-only build has instead of the manager, Docker's API and the web UI: refusals.

use std::sync::Arc;

use axum::Router;
use http::{StatusCode, header};
use skep_api::{Caller, Error, ErrorKind, Id, Node, Result, SecretBytes};
use skep_wire::pb;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::config::NodeConfig;
use crate::data_directory::MANAGER;
use crate::identity::Identity;
use crate::routes::Routes;
use crate::swarm::addressing::Place;
use crate::swarm::{Init, State, Swarm};

/// Refuses the settings and the data that need the full build, before anything is changed.
pub(crate) fn check(config: &NodeConfig) -> Result<()> {
    if config.ui_addr.is_some() {
        return Err(Error::invalid("--ui-addr is set, but the worker-only build has no web UI")
            .hint("remove the setting; managers serve the web UI"));
    }
    if config.data_root.join(MANAGER).exists() { Err(managers_data()) } else { Ok(()) }
}

pub(crate) fn no_manager() -> Error {
    Error::new(ErrorKind::FailedPrecondition, "the worker-only build of Skep cannot be a manager")
        .hint("run this command on a manager, or install the `skep` package")
}

pub(crate) fn managers_data() -> Error {
    let message = "the data directory is a manager's, and the worker-only build cannot be one";
    Error::new(ErrorKind::FailedPrecondition, message)
        .hint("nothing was changed; install the `skep` package again, and demote this node first")
}

pub(crate) fn docker_api(_: Channel) -> Router {
    Router::new().fallback(|| async {
        let body = r#"{"message":"the worker-only build of Skep does not serve Docker's API"}"#;
        (StatusCode::NOT_IMPLEMENTED, [(header::CONTENT_TYPE, "application/json")], body)
    })
}

/// A worker's key is never encrypted.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum NodeSeal {}

impl NodeSeal {
    pub(crate) fn seal(&self, _: &[u8]) -> Result<Vec<u8>> {
        match *self {}
    }

    pub(crate) fn open(&self, _: &[u8]) -> Option<Vec<u8>> {
        match *self {}
    }
}

pub(crate) struct Ui;

impl Ui {
    pub(crate) fn new(_: &NodeConfig, _: &Routes, _: &CancellationToken) -> Result<Self> {
        Ok(Self)
    }

    pub(crate) async fn open_stated(&self) -> Result<()> {
        Ok(())
    }
}

impl Swarm {
    pub(crate) async fn resume(
        self: &Arc<Self>,
        place: Place,
        _: Option<&SecretBytes>,
    ) -> Result<State> {
        let identity = Identity::load(&self.machine().folder.certificates(), &[])?;
        self.member(place, self.require_identity(identity)?, None).await.map(State::Member)
    }

    pub(crate) async fn init(&self, _: Init) -> Result<Id<Node>> {
        Err(no_manager())
    }

    pub(crate) async fn force_new_cluster(&self, _: &str, _: &str) -> Result<Id<Node>> {
        Err(no_manager())
    }

    pub(crate) async fn unlock(&self, _: &str) -> Result<()> {
        Err(no_manager())
    }

    pub(crate) async fn open_page(&self, _: Caller) -> Result<pb::OpenPageResponse> {
        Err(no_manager())
    }
}
