//! Selects the component that handles a request.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use http::request::Parts;

use super::handler::Answer;
use super::{Handler, Linked};
use crate::task::Task;

/// A component and its view of the task.
pub(crate) struct Target {
    pub(crate) linked: Linked,
    pub(crate) task: Arc<Task>,
}

/// The components of an HTTP task.
pub(crate) struct Routes {
    targets: Vec<Target>,
    handler: OnceLock<Weak<Handler>>,
}

impl Routes {
    pub(crate) fn new(linked: Linked, task: &Arc<Task>) -> Self {
        Self { targets: vec![Target { linked, task: task.clone() }], handler: OnceLock::new() }
    }

    pub(crate) fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// Lets the components send requests to each other through `handler`.
    pub(crate) fn attach(&self, handler: &Arc<Handler>) {
        self.handler.get_or_init(|| Arc::downgrade(handler));
    }

    /// The index of the request's target, or the response if no component handles it.
    pub(crate) fn route(&self, _: &mut Parts, _: SocketAddr) -> Result<usize, Box<Answer>> {
        Ok(0)
    }
}
