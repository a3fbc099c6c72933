//! Responds with its image's file `/app/release`, the secret `key` and the variable `TASK`.
//!
//! If `/app/flaw` says `Unhealthy`, every request traps. With `Traps`, all except `/health` do.

use wasip2::http::types::{
    Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

struct Versioned;

impl wasip2::exports::http::incoming_handler::Guest for Versioned {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let read = |path: &str| std::fs::read_to_string(path).expect(path);
        let is_health_check = request.path_with_query().as_deref() == Some("/health");
        let flaw = read("/app/flaw");
        assert!(flaw != "Unhealthy" && (flaw != "Traps" || is_health_check), "trapped on purpose");

        let task = std::env::var("TASK").expect("TASK is set");
        let text = format!("{} {} {task}", read("/app/release"), read("/run/secrets/key"));
        let response = OutgoingResponse::new(Fields::new());
        let body = response.body().expect("the body is taken once");
        ResponseOutparam::set(out, Ok(response));
        // The client may be gone.
        let _ = body.write().expect("taken once").blocking_write_and_flush(text.as_bytes());
        let _ = OutgoingBody::finish(body, None);
    }
}

wasip2::http::proxy::export!(Versioned);
