//! Responds with an environment variable and the request's path.

use wstd::http::{Body, Error, Request, Response};

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let text = format!("{} {}", std::env::var("GREETING")?, request.uri().path());
    Ok(Response::new(text.into()))
}
