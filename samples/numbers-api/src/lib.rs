//! `numbers-api:1.0`: random numbers from 1 to `NUMBERS_MAX`.
//!
//! It never repeats a number, so it eventually gets stuck: it still runs, but responds to every
//! request with an error.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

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
    let max = std::env::var("NUMBERS_MAX").ok().and_then(|max| max.parse().ok());
    let (given, max) = (Path::new("/tmp"), max.unwrap_or(MAX_DEFAULT));
    let number = match request.path.as_str() {
        "/number" => draw(given, max),
        // The health check: whether a number is left.
        "/health" => Ok(left(given, max).first().copied()),
        _ => return Answer::text(404, "not found; use /number"),
    };
    match number {
        Ok(Some(number)) => Answer::json(200, &json!({ "number": number, "task": task() })),
        Ok(None) => Answer::text(503, &format!("{} has no number left", task())),
        Err(error) => Answer::text(500, &format!("{} can't store a number: {error}", task())),
    }
}

/// The unused numbers. Each number that was issued has its own file.
fn left(given: &Path, max: u64) -> Vec<u64> {
    (1..=max).filter(|number| !given.join(number.to_string()).exists()).collect()
}

fn draw(given: &Path, max: u64) -> io::Result<Option<u64>> {
    loop {
        let left = left(given, max);
        if left.is_empty() {
            return Ok(None);
        }
        let number = left[wasip2::random::random::get_random_u64() as usize % left.len()];
        // Requests draw concurrently: the one that creates the file gets the number.
        match File::create_new(given.join(number.to_string())) {
            Ok(_) => return Ok(Some(number)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
}
