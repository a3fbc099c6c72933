//! An HTTP handler. Skep calls `handle` for each request.

use std::io::Write;

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{
    Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

struct App;

wasip2::http::proxy::export!(App);

impl Guest for App {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        println!("request for {}", request.path_with_query().unwrap_or_default());
        let greeting = std::env::var("GREETING").unwrap_or_else(|_| "Hello from Rust".into());
        if let Err(error) = respond(out, &format!("{greeting}\n")) {
            eprintln!("cannot send the response: {error}");
        }
    }
}

/// Sends `text` with status 200.
fn respond(out: ResponseOutparam, text: &str) -> Result<(), Box<dyn std::error::Error>> {
    let content_type = ("content-type".into(), "text/plain; charset=utf-8".into());
    let response = OutgoingResponse::new(Fields::from_list(&[content_type])?);
    let body = response.body().map_err(|()| "the body is already in use")?;
    ResponseOutparam::set(out, Ok(response));

    let mut stream = body.write().map_err(|()| "the stream is already in use")?;
    stream.write_all(text.as_bytes())?;
    stream.blocking_flush()?;
    // WASI requires the stream to be dropped before the body is finished.
    drop(stream);
    Ok(OutgoingBody::finish(body, None)?)
}
