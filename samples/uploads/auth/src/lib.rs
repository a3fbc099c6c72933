//! HTTP middleware: every client may read, and a write needs the secret `token`.

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{Fields, IncomingRequest, Method, OutgoingResponse, ResponseOutparam};

mod next {
    wit_bindgen::generate!({
        with: {
            "wasi:http/types@0.2.4": wasip2::http::types,
            "wasi:http/incoming-handler@0.2.4": generate,
        },
    });

    pub(crate) use wasi::http::incoming_handler::handle;
}

struct Auth;

wasip2::http::proxy::export!(Auth);

impl Guest for Auth {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        if matches!(request.method(), Method::Get | Method::Head) || has_token(&request) {
            return next::handle(request, out);
        }
        let challenge = [("www-authenticate".to_owned(), b"Bearer".to_vec())];
        let response =
            OutgoingResponse::new(Fields::from_list(&challenge).expect("a valid header"));
        response.set_status_code(401).expect("a valid status");
        ResponseOutparam::set(out, Ok(response));
    }
}

fn has_token(request: &IncomingRequest) -> bool {
    let Ok(token) = std::fs::read_to_string("/run/secrets/token") else { return false };
    let expected = format!("Bearer {}", token.trim()).into_bytes();
    request.headers().get("authorization").iter().any(|given| {
        // The time must not show where they differ.
        let difference = given.iter().zip(&expected).fold(0, |all, (a, b)| all | (a ^ b));
        given.len() == expected.len() && difference == 0
    })
}
