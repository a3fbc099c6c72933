//! The web UI at the swarm's host name.
//!
//! Sessions live in one process, so nodes pass every request for that host to the managers, which
//! forward it to the leader like any other call. The node supplies the pages.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::Request;
use axum::response::IntoResponse;
use skep_api::{Caller, Error, ErrorKind, Result, Role, WebUiSettings};
use skep_wire::{pb, to_status};
use tower::ServiceExt;

use crate::Manager;
use crate::access::{name_of, rights_of, tenant_of};
use crate::raft::Group;
use crate::response::{RpcResult, answer};

/// The web UI of a manager's node.
pub trait WebUi: Send + Sync {
    /// Its routes, for requests to the swarm's host name.
    fn pages(&self) -> Router;
    /// Creates a code that signs `caller` in once.
    fn sign_in_code(&self, caller: Caller, role: Role, stack: Option<String>) -> Result<String>;
}

/// Holds the node's web UI, once the node has supplied it.
pub(crate) type WebUiSlot = Arc<OnceLock<Arc<dyn WebUi>>>;

#[derive(Clone)]
pub(crate) struct WebUiService {
    pub(crate) group: Arc<Group>,
    pub(crate) slot: WebUiSlot,
}

impl Manager {
    /// Serves `web_ui` at the swarm's host name whenever this manager is the leader.
    pub fn serve_web_ui(&self, web_ui: Arc<dyn WebUi>) {
        // A node has only one.
        let _ = self.web_ui.set(web_ui);
    }
}

impl WebUiService {
    /// The requests that nodes pass on.
    pub(crate) fn pages(self) -> Router {
        let serve = move |request: Request| async move {
            match self.web_ui() {
                Ok(web_ui) => web_ui.pages().oneshot(request).await.into_response(),
                Err(error) => to_status(&error).into_http(),
            }
        };
        Router::new().nest_service(WebUiSettings::PATH, axum::routing::any(serve))
    }

    fn web_ui(&self) -> Result<&Arc<dyn WebUi>> {
        self.slot.get().ok_or_else(|| Error::new(ErrorKind::Unavailable, "the leader is starting"))
    }

    fn sign_in_code(&self, caller: Caller) -> Result<pb::OpenPageResponse> {
        let reader = self.group.reader();
        let view = reader.view();
        let Some(url) = view.web_ui_url() else { return Ok(pb::OpenPageResponse::default()) };
        let (role, stack) = rights_of(&view, reader.expiry_time(), caller)?;
        let code = self.web_ui()?.sign_in_code(caller, role, stack.map(str::to_owned))?;
        Ok(pb::OpenPageResponse { url, code })
    }
}

impl WebUiService {
    pub(crate) async fn create_sign_in_code(
        &self,
        request: tonic::Request<pb::OpenPageRequest>,
    ) -> RpcResult<pb::OpenPageResponse> {
        answer(self.sign_in_code(caller(request.extensions())))
    }

    pub(crate) async fn get_caller(
        &self,
        request: tonic::Request<pb::GetCallerRequest>,
    ) -> RpcResult<pb::GetCallerResponse> {
        let view = self.group.reader().view();
        let caller = caller(request.extensions());
        answer(Ok(pb::GetCallerResponse {
            name: name_of(&view, Some(&caller)),
            tenant: tenant_of(&view, caller).map(|tenant| tenant.name.clone()).unwrap_or_default(),
            tenant_domain: view.swarm_settings().tenant_domain.clone(),
        }))
    }
}

fn caller(extensions: &http::Extensions) -> Caller {
    extensions.get().copied().unwrap_or(Caller::Stranger)
}
