//! Counts and logs the requests for each path.

use wasmcloud_component::http::{self, IncomingRequest, OutgoingBody, Response};
use wasmcloud_component::wasi::{config, keyvalue};

struct Counter;

http::export!(Counter);

impl http::Server for Counter {
    fn handle(request: IncomingRequest) -> http::Result<Response<impl OutgoingBody>> {
        let path = request.uri().path();
        let bucket = keyvalue::store::open("").expect("the default store");
        let count = keyvalue::atomics::increment(&bucket, path, 1).expect("a counter");
        let greeting = config::store::get("GREETING").expect("text").unwrap_or_default();
        wasmcloud_component::warn!("visit {count}");
        Ok(Response::new(format!("{greeting} {path} {count}")))
    }
}
