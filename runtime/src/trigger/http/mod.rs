//! The HTTP trigger: calls a component for each request.

mod body;
mod delivery;
mod handler;
mod headers;
mod holders;
mod instance;
mod instances;
#[cfg(feature = "wasi-0-3")]
mod p3;
mod permit;
pub(crate) mod router;
pub(crate) mod routes;
mod serve;
mod upload;
mod warm;

pub(crate) use handler::{Handler, plain};
pub use handler::{REQUESTS_MAX, REQUESTS_QUEUED_MAX, RequestCounts, ServeError};
pub use headers::Forwarded;
pub(crate) use instance::Linked;
pub use permit::Visit;
pub use serve::http_server;
pub use upload::UploadWatch;
