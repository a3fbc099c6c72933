//! Responds with the request's path, or to `/large` with 32 KB, and states no length.
//!
//! It reads neither headers nor a body, so its request rate shows a host's fixed cost.

use wasip2::http::types::{
    Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

/// The most that one blocking write accepts.
const WRITE_MAX: usize = 4096;

struct Plain;

impl wasip2::exports::http::incoming_handler::Guest for Plain {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let name = std::env::var("HOSTNAME").unwrap_or_default();
        let text = match request.path_with_query().unwrap_or_default().as_str() {
            "/large" => "x".repeat(32_000),
            path => format!("{name} {path}\n"),
        };
        let response = OutgoingResponse::new(Fields::new());
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        let stream = body.write().expect("its stream is taken once");
        let mut chunks = text.as_bytes().chunks(WRITE_MAX);
        // Both fail only if the client has left.
        let _ = chunks.try_for_each(|chunk| stream.blocking_write_and_flush(chunk));
        drop(stream);
        let _ = OutgoingBody::finish(body, None);
    }
}

wasip2::http::proxy::export!(Plain);
