//! Requests to other services.

use std::time::Duration;

use wasip2::http::outgoing_handler;
use wasip2::http::types::{ErrorCode, Fields, OutgoingRequest, RequestOptions, Scheme};

use crate::http::read_body;

/// The request timeout.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// The size limit of a response.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// `GET http://SERVICE/PATH`: the response's status and body.
pub fn get(service: &str, path: &str) -> Result<(u16, String), String> {
    let failed = |why: String| format!("{service} did not respond: {why}");
    let code = |error: ErrorCode| failed(error.to_string());
    let request = OutgoingRequest::new(Fields::new());
    let set = request
        .set_scheme(Some(&Scheme::Http))
        .and_then(|()| request.set_authority(Some(service)))
        .and_then(|()| request.set_path_with_query(Some(path)));
    set.map_err(|()| format!("`http://{service}{path}` is not a valid URL"))?;
    let options = RequestOptions::new();
    let nanos = u64::try_from(RESPONSE_MAX.as_nanos()).ok();
    // A host that does not support these timeouts applies its own.
    let _ = options.set_connect_timeout(nanos);
    let _ = options.set_first_byte_timeout(nanos);
    let answer = outgoing_handler::handle(request, Some(options)).map_err(code)?;
    answer.subscribe().block();
    let answer = answer.get().expect("it is there").expect("it is taken once").map_err(code)?;
    let body = answer.consume().expect("the body is taken once");
    let body = read_body(&body, ANSWER_BYTES_MAX).map_err(|error| failed(error.to_string()))?;
    Ok((answer.status(), String::from_utf8_lossy(&body).into_owned()))
}
