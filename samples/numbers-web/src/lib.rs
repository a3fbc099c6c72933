//! A page that shows random numbers. It requests them over the stack's network from the service
//! that `NUMBERS_API` names.

use pages::{Answer, Page, Request, escape, problem, task};
use serde_json::Value;
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};

const TITLE: &str = "A number";

struct Web;

impl Guest for Web {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        pages::serve(request, out, answer);
    }
}

wasip2::http::proxy::export!(Web);

fn answer(request: &Request) -> Answer {
    match request.path.as_str() {
        "/" => match number() {
            Ok(number) => Answer::html(200, page(&number)),
            Err(why) => Answer::html(502, problem(TITLE, &why, &task())),
        },
        // The same for API clients.
        "/number" => match number() {
            Ok(number) => Answer::json(200, &number),
            Err(why) => Answer::text(502, &why),
        },
        _ => Answer::text(404, "not found; the number is at /"),
    }
}

/// The API's response: `{"number": 4, "task": "..."}`.
fn number() -> Result<Value, String> {
    let api = std::env::var("NUMBERS_API").unwrap_or_else(|_| "numbers-api".to_owned());
    match pages::get(&api, "/number")? {
        (200, text) => serde_json::from_str(&text).map_err(|error| format!("{api}: {error}")),
        (status, why) => Err(format!("{api} responded with {status}: {}", why.trim())),
    }
}

fn page(number: &Value) -> String {
    let body = format!(
        "<p class=\"number\">{}</p><form class=\"add\"><button>Another one</button></form>",
        escape(&number["number"].to_string())
    );
    let by = number["task"].as_str().unwrap_or_default();
    let foot = &[("Drawn by", by), ("Shown by", &task())];
    let style = ".number{margin:auto;font-size:9rem;font-weight:700;color:var(--bee)}\
                 .add button{flex:1}";
    Page { title: TITLE, body, style, foot, ..Page::default() }.html()
}
