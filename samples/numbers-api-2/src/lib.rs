//! `numbers-api:2.0`: random numbers from 1 to `NUMBERS_MAX`, without limit.
//!
//! It is stateless, so it cannot get stuck. With an invalid setting it returns no numbers, and its
//! health check fails.

use pages::{Answer, Request, task};
use serde_json::json;
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};

/// The default for `NUMBERS_MAX`.
const MAX_DEFAULT: u64 = 6;

struct Numbers;

impl Guest for Numbers {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        pages::serve(request, out, answer);
    }
}

wasip2::http::proxy::export!(Numbers);

fn answer(request: &Request) -> Answer {
    if !matches!(request.path.as_str(), "/number" | "/health") {
        return Answer::text(404, "not found; use /number");
    }
    match max(std::env::var("NUMBERS_MAX").ok()) {
        Ok(max) => {
            let number = wasip2::random::random::get_random_u64() % max + 1;
            Answer::json(200, &json!({ "number": number, "task": task() }))
        }
        Err(why) => Answer::text(500, &why),
    }
}

fn max(setting: Option<String>) -> Result<u64, String> {
    let Some(text) = setting else { return Ok(MAX_DEFAULT) };
    let max = text.parse().ok().filter(|max| *max > 0);
    max.ok_or_else(|| format!("NUMBERS_MAX must be a positive integer, got `{text}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_a_number_or_a_mistake() {
        let max = |text: &str| max(Some(text.to_owned()));
        assert_eq!((super::max(None), max("100")), (Ok(6), Ok(100)));
        for bad in ["", "0", "-1", "1O0"] {
            assert!(max(bad).is_err_and(|why| why.ends_with(&format!("`{bad}`"))), "{bad}");
        }
    }
}
