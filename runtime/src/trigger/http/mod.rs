//! The HTTP trigger: calls a component for each request.
//!
//! WAGI commands and Spin's unversioned handlers get whole bodies, which are charged to the task.

mod body;
mod buffered;
mod call;
mod delivery;
mod frames;
mod grpc;
mod handler;
mod headers;
mod holders;
mod inbound;
mod instance;
mod instances;
#[cfg(feature = "wasi-0-3")]
mod load;
mod memory_waits;
mod outcomes;
#[cfg(feature = "wasi-0-3")]
mod p3;
mod permit;
mod preview;
#[cfg(feature = "wasi-0-3")]
mod process;
mod queued;
mod request_log;
mod reuse;
mod rewinding;
mod router;
mod routes;
mod serve;
#[cfg(feature = "wasi-0-3")]
mod shared;
mod site;
mod upload;
mod wagi;
mod warm;

use std::sync::Arc;

use skep_api::{App, Error, Probe, TriggerKind};

pub use self::frames::send_websocket_frames;
pub use self::grpc::end_with_grpc_status;
pub(crate) use self::handler::{Handler, plain};
pub use self::handler::{REQUESTS_MAX, REQUESTS_QUEUED_MAX, ServeError};
pub use self::headers::{Forwarded, is_websocket_handshake, set_websocket_headers};
use self::instance::Export;
pub use self::permit::Visit;
use self::routes::Routes;
pub use self::serve::http_server;
pub use self::upload::UploadWatch;
use super::component::Loaded;
use super::{Linked, Part, Running, Trigger};
use crate::PrepareError;
use crate::host::engine::Engines;
use crate::host::task::Task;

pub(super) struct HttpTrigger;

impl Trigger for HttpTrigger {
    fn kind(&self) -> TriggerKind {
        TriggerKind::Http
    }

    fn link(&self, loaded: &mut Loaded<'_>) -> Result<Linked, PrepareError> {
        Ok(Box::new(Export::link(loaded)?))
    }

    fn start(&self, engines: &Arc<Engines>, part: Part) -> Arc<dyn Running> {
        Arc::new(Handler::new(engines.clone(), Routes::single(&part), part.task))
    }

    fn start_app(
        &self,
        engines: &Arc<Engines>,
        task: &Arc<Task>,
        app: &App,
        parts: &[Part],
        invoked: &[usize],
    ) -> Result<Arc<dyn Running>, Error> {
        let routes = Routes::of_app(task, app, parts, invoked)?;
        Ok(Arc::new(Handler::new(engines.clone(), routes, task.clone())))
    }

    fn default_probe(&self) -> Probe {
        Probe::Http { path: "/".to_owned(), port: None }
    }
}
