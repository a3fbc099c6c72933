//! The gRPC transport of the CLI, the gateway and the web UI.
//!
//! tonic compiles each call once for every type of transport, and these three make the same calls.
//! The type cannot be a plain [`Channel`], which has no way to add the CLI's token.

use tonic::codegen::http::header::{AUTHORIZATION, HeaderValue};
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// A channel for a user's calls.
pub type UserChannel = InterceptedService<Channel, Authorization>;

/// The `authorization` header of a [`UserChannel`].
#[derive(Clone)]
pub struct Authorization(Option<HeaderValue>);

/// Wraps `channel`, so that every request carries `authorization` if there is one.
pub fn user_channel(channel: Channel, authorization: Option<HeaderValue>) -> UserChannel {
    InterceptedService::new(channel, Authorization(authorization))
}

/// Defines methods that each return a client of one service, over the type's `user_channel()`.
///
/// The methods' visibility comes first. A line is `method: module::Client;`.
#[macro_export]
macro_rules! user_clients {
    ($vis:vis, {
        $($method:ident: $module:ident::$client:ident;)+
    }) => {$(
        $vis fn $method(&self) -> $crate::pb::$module::$client<$crate::UserChannel> {
            $crate::pb::$module::$client::new(self.user_channel())
                .max_decoding_message_size($crate::ANSWER_BYTES_MAX)
        }
    )+};
}

impl Interceptor for Authorization {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let Some(value) = self.0.clone() else { return Ok(request) };
        let (metadata, extensions, message) = request.into_parts();
        let mut headers = metadata.into_headers();
        headers.insert(AUTHORIZATION, value);
        Ok(Request::from_parts(MetadataMap::from_headers(headers), extensions, message))
    }
}
