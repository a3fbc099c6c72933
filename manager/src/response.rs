//! gRPC responses: messages, or an error with its hint.

use futures_util::stream::BoxStream;
use skep_wire::to_status;
use tonic::{Response, Status};

/// One response.
pub(crate) type RpcResult<T> = Result<Response<T>, Status>;
/// A response stream.
pub(crate) type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// Converts a result to a response.
pub(crate) fn answer<T>(outcome: skep_api::Result<T>) -> RpcResult<T> {
    outcome.map(Response::new).map_err(|error| to_status(&error))
}
