//! The gRPC transport of the CLI, the gateway and the web UI.
//!
//! tonic compiles each call once for every type of transport, and these three make the same calls.
//! The type cannot be a plain [`Channel`], which has no way to add the CLI's token.

use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// A channel for a user's calls.
pub type UserChannel = InterceptedService<Channel, UserHeaders>;

/// The headers that every request of a [`UserChannel`] carries.
#[derive(Clone)]
pub struct UserHeaders(HeaderMap);

/// Wraps `channel`, so that every request carries `headers`.
pub fn user_channel(channel: Channel, headers: HeaderMap) -> UserChannel {
    InterceptedService::new(channel, UserHeaders(headers))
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

impl Interceptor for UserHeaders {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let mut headers = metadata.into_headers();
        headers.extend(self.0.clone());
        Ok(Request::from_parts(MetadataMap::from_headers(headers), extensions, message))
    }
}
