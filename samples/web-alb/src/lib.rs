//! A page that names the task that served it: with several replicas behind one port, each reload may
//! come from another one.

use pages::{Answer, Page, Request, escape, task};
use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{IncomingRequest, ResponseOutparam};

struct Web;

impl Guest for Web {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        pages::serve(request, out, answer);
    }
}

wasip2::http::proxy::export!(Web);

fn answer(request: &Request) -> Answer {
    match request.path.as_str() {
        "/" => Answer::html(200, page(&task())),
        // For API clients: only the name.
        "/task" => Answer::text(200, &task()),
        _ => Answer::text(404, "not found; the page is at /"),
    }
}

fn page(task: &str) -> String {
    let body =
        format!("<section><h2>{}</h2><p>Reload to reach another task.</p></section>", escape(task));
    let node = std::env::var("NODE").unwrap_or_else(|_| "a node without a name".to_owned());
    Page { title: "Hello from", body, foot: &[("Runs on", &node)], ..Page::default() }.html()
}
