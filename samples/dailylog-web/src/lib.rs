//! The daily log's web page. It calls only the back end, and shows which services are reachable, to
//! demonstrate network isolation.

use std::net::TcpStream;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lines::Client;
use pages::{Answer, Origin, Page, Request, ago, escape, problem, task};
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};

const TITLE: &str = "Daily log";

/// The back end, unless `BACK_END` says otherwise.
const BACK_END: &str = "api:5000";

/// The timeout of a request to the back end.
const RESPONSE_MAX: Duration = Duration::from_secs(10);

struct Web;

impl Guest for Web {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        pages::serve(request, out, answer);
    }
}

wasip2::http::proxy::export!(Web);

/// An entry's text and its time, in seconds since 1970.
struct Entry {
    written: u64,
    text: String,
}

fn answer(request: &Request) -> Answer {
    match (request.method.as_str(), request.path.as_str()) {
        ("GET", "/") => match entries() {
            Ok(entries) => Answer::html(200, page(&entries)),
            Err(why) => Answer::html(503, problem(TITLE, &why, &task())),
        },
        ("POST", "/") if request.origin == Origin::Foreign => {
            Answer::text(403, "cross-site requests may not add entries")
        }
        ("POST", "/") => match request.field("text").and_then(|text| write(&text)) {
            Ok(()) => Answer::see("/"),
            Err(why) => Answer::html(503, problem(TITLE, &why, &task())),
        },
        // For API clients.
        ("GET", "/entries") => match entries() {
            Ok(entries) => Answer::json(200, &entries.iter().map(|entry| &*entry.text).collect()),
            Err(why) => Answer::text(503, &why),
        },
        ("GET", "/reach") => Answer::json(200, &reach().into_iter().collect()),
        _ => Answer::text(404, "not found; the log is at /"),
    }
}

fn entries() -> Result<Vec<Entry>, String> {
    ask("entries", |count, client| {
        let entry = |line: String| {
            let (written, text) = line.split_once(' ')?;
            Some(Entry { written: written.parse().ok()?, text: text.to_owned() })
        };
        let count: usize = count.parse().ok()?;
        (0..count).map(|_| client.line().ok().and_then(entry)).collect()
    })
}

fn write(text: &str) -> Result<(), String> {
    // A line feed would be the end of the command.
    ask(&format!("write {}", text.replace(['\r', '\n'], " ")), |_, _| Some(()))
}

/// Sends a command to the back end and reads the text after `ok`.
fn ask<T>(command: &str, read: impl FnOnce(&str, &mut Client) -> Option<T>) -> Result<T, String> {
    let at = std::env::var("BACK_END").unwrap_or_else(|_| BACK_END.to_owned());
    let away = |error| format!("the back end at {at} did not respond: {error}");
    let mut client = Client::connect(&at, RESPONSE_MAX).map_err(away)?;
    let answer = client.ask(command).map_err(away)?;
    match answer.split_once(' ').unwrap_or((&answer, "")) {
        ("ok", rest) => read(rest, &mut client).ok_or_else(|| format!("{at} sent a bad response")),
        (_, why) => Err(format!("the back end reported: {why}")),
    }
}

/// The services that `REACH` names, and whether a connection can be made from here.
fn reach() -> Vec<(String, bool)> {
    let named = std::env::var("REACH").unwrap_or_default();
    let names = named.split_whitespace();
    names.map(|at| (at.to_owned(), TcpStream::connect(at).is_ok())).collect()
}

fn page(entries: &[Entry]) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs());
    let item = |entry: &Entry| {
        let written = ago(now.saturating_sub(entry.written));
        format!("<li><p>{}<small>{written}</small></p></li>", escape(&entry.text))
    };
    let items: String = entries.iter().map(item).collect();
    let body = format!(
        "<form class=\"add\" method=\"post\"><input name=\"text\" aria-label=\"New entry\" \
         placeholder=\"What happened?\" maxlength=\"200\" autocomplete=\"off\" required>\
         <button>Write</button></form><ul>{items}</ul>"
    );
    let (task, reach) = (task(), reach());
    let reached = reach.iter().map(|(at, is_reached)| {
        (if *is_reached { "Can reach" } else { "Can't reach" }, at.as_str())
    });
    let foot: Vec<_> = [("Answered by", task.as_str())].into_iter().chain(reached).collect();
    let style = "li{padding:0 1rem}";
    Page { title: TITLE, body, style, foot: &foot, ..Page::default() }.html()
}
