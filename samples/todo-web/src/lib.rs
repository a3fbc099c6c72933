//! The web page of the to-do stack, and its JSON API: a `wasi:http` component.
//!
//! Every request is handled by an instance of its own, so nothing is kept in memory: the items
//! are in the task's `/tmp` or in the database, as the settings say.

mod directory;
mod page;
mod route;
mod settings;
mod storage;

use wasip2::http::types::{IncomingRequest, ResponseOutparam};

struct TodoWeb;

impl wasip2::exports::http::incoming_handler::Guest for TodoWeb {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        pages::serve(request, out, route::answer);
    }
}

wasip2::http::proxy::export!(TodoWeb);
