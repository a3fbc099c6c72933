//! Behaves as the request's path says:
//!
//! - `/headers`: the headers that identify the client; `/echo`: the body, streamed;
//! - `/served`: how many requests this instance has had; `/last`: the same, and it accepts no more;
//! - `/get/AUTHORITY/PATH`: another server's response; `/later/AUTHORITY/PATH`: the same, once the
//!   request's body has ended; `/trace`: the `traceparent`;
//! - `/forward`: passes the request to `web`; `/file/PATH`: a file's content;
//! - `/hold`: how many such requests this instance has open. The response ends with the request's body;
//! - `/unmodified`: status 304 with the request's headers; `/audited`: an error, and later a log line;
//! - `/sent`, `/quiet`: logs whether its response was transmitted. The second never ends its body;
//! - `/wait` (never responds), `/block` (blocks the instance for an hour);
//! - `/receive`, `/upload/ENDING/AUTHORITY` and `/respond/ENDING`: as in `rt-http`, without `drop` and `leak`.
//!   The trailers are provided first, so only the stream shows that a body is unfinished;
//! - `/error` (returns an error), `/trap`, `/cut` (traps during its response), `/late` (responds,
//!   then writes `/tmp/late`), `/spin` (never returns), `/streams` (makes streams without end).

use std::sync::atomic::{AtomicU32, Ordering};

use wasip3::clocks::monotonic_clock::wait_for;
use wasip3::http::client;
use wasip3::http::types::{ErrorCode, Fields, Method, Request, Response, Scheme};
use wasip3::wit_bindgen::rt::async_support::{
    StreamReader, StreamWriter, backpressure_inc, spawn_local,
};
use wasip3::{wit_future, wit_stream};

/// The requests that this instance has had.
static SERVED: AtomicU32 = AtomicU32::new(0);

/// The requests for `/hold` that are open.
static HELD: AtomicU32 = AtomicU32::new(0);

struct Acts;

wasip3::http::service::export!(Acts);

impl wasip3::exports::http::handler::Guest for Acts {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let served = SERVED.fetch_add(1, Ordering::Relaxed) + 1;
        let path = request.get_path_with_query().unwrap_or_default();
        Ok(match path.as_str() {
            "/served" => answer(served.to_string().into_bytes()),
            "/last" => last(served),
            "/headers" => answer(headers(&request).into_bytes()),
            "/forward" => return forward(request).await,
            "/echo" => echo(request),
            "/sent" | "/quiet" => report_transmission(path == "/quiet"),
            "/hold" => hold(request),
            "/trace" => answer(request.get_headers().get("traceparent").concat()),
            "/wait" => {
                println!("waiting");
                wait_for(3_600_000_000_000).await;
                answer(Vec::new())
            }
            "/block" => {
                println!("blocking");
                std::thread::sleep(std::time::Duration::from_secs(3600));
                answer(Vec::new())
            }
            "/error" => return Err(ErrorCode::InternalError(Some("on purpose".to_owned()))),
            "/audited" => return Err(audited()),
            "/unmodified" => unmodified(&request),
            "/trap" => panic!("trapped on purpose"),
            "/cut" => begin(async |mut body| {
                body.write_all(b"only half of".to_vec()).await;
                panic!("trapped in the middle");
            }),
            "/late" => begin(async |mut body| {
                body.write_all(b"early".to_vec()).await;
                drop(body);
                std::fs::write("/tmp/late", "done").expect("/tmp can be written to");
            }),
            "/spin" => {
                println!("spinning");
                loop {
                    std::hint::black_box(1);
                }
            }
            "/streams" => {
                let mut held = Vec::new();
                loop {
                    held.push(wit_stream::new::<u8>());
                }
            }
            path if path.starts_with("/file/") => file(&path["/file".len()..]),
            _ if path.starts_with("/receive") => receive(path.clone(), request),
            path if path.starts_with("/later/") => {
                let rest = path["/later/".len()..].to_owned();
                let input = body(request);
                begin(async move |mut body| {
                    input.collect().await;
                    body.write_all(get(&rest).await).await;
                })
            }
            path if path.starts_with("/upload/") => {
                upload(&path["/upload/".len()..]).await;
                answer(Vec::new())
            }
            path if path.starts_with("/respond/") => respond(path["/respond/".len()..].to_owned()),
            path => match path.strip_prefix("/get/") {
                Some(rest) => answer(get(rest).await),
                None => answer(b"no such act".to_vec()),
            },
        })
    }
}

/// A response whose body is written after it is returned.
fn begin(write: impl AsyncFnOnce(StreamWriter<u8>) + 'static) -> Response {
    let (writer, body) = wit_stream::new();
    let (_, trailers) = wit_future::new(|| Ok(None));
    let (response, _sent) = Response::new(Fields::new(), Some(body), trailers);
    spawn_local(async move { write(writer).await });
    response
}

fn report_transmission(is_endless: bool) -> Response {
    let (mut writer, body) = wit_stream::new();
    let (_, trailers) = wit_future::new(|| Ok(None));
    let (response, sent) = Response::new(Fields::new(), Some(body), trailers);
    spawn_local(async move {
        writer.write_all(b"data".to_vec()).await;
        let _open = is_endless.then_some(writer);
        println!("transmitted: {}", sent.await.is_ok());
    });
    response
}

fn answer(bytes: Vec<u8>) -> Response {
    begin(async move |mut body| {
        body.write_all(bytes).await;
    })
}

fn file(path: &str) -> Response {
    answer(std::fs::read(path).expect("the file exists"))
}

fn audited() -> ErrorCode {
    spawn_local(async {
        wait_for(100_000_000).await;
        println!("audited after the error");
    });
    ErrorCode::HttpRequestDenied
}

fn unmodified(request: &Request) -> Response {
    let (_, trailers) = wit_future::new(|| Ok(None));
    let (response, _sent) = Response::new(request.get_headers(), None, trailers);
    response.set_status_code(304).expect("a status");
    response
}

fn hold(request: Request) -> Response {
    let held = HELD.fetch_add(1, Ordering::Relaxed) + 1;
    let input = body(request);
    begin(async move |mut body| {
        body.write_all(held.to_string().into_bytes()).await;
        input.collect().await;
        HELD.fetch_sub(1, Ordering::Relaxed);
    })
}

fn echo(request: Request) -> Response {
    let mut input = body(request);
    begin(async move |mut body| {
        let mut piece = Vec::with_capacity(4096);
        loop {
            let (_, read) = input.read(piece).await;
            if read.is_empty() {
                return;
            }
            piece = body.write_all(read).await;
            piece.clear();
        }
    })
}

fn receive(path: String, request: Request) -> Response {
    let (_, done) = wit_future::new(|| Ok(()));
    let (input, end) = Request::consume_body(request, done);
    begin(async move |_body| {
        input.collect().await;
        println!("{path}: {}", if end.await.is_ok() { "complete" } else { "broken" });
    })
}

fn last(served: u32) -> Response {
    backpressure_inc();
    answer(served.to_string().into_bytes())
}

/// Sends the request itself on to `http://web/headers`.
async fn forward(request: Request) -> Result<Response, ErrorCode> {
    request.set_authority(Some("web")).expect("an authority");
    request.set_path_with_query(Some("/headers")).expect("a path");
    client::send(request).await
}

async fn upload(rest: &str) {
    let (ending, authority) = rest.split_once('/').expect("an ending and an authority");
    let (mut writer, body) = wit_stream::new();
    let (_, trailers) = wit_future::new(|| Ok(None));
    let (request, _sent) = Request::new(Fields::new(), Some(body), trailers, None);
    request.set_method(&Method::Post).expect("a method");
    request.set_authority(Some(authority)).expect("an authority");
    request.set_path_with_query(Some(&format!("/receive/{ending}"))).expect("a path");
    let response = client::send(request).await.expect("a response");
    writer.write_all(b"half".to_vec()).await;
    end_with(ending, writer).await;
    let (_, done) = wit_future::new(|| Ok(()));
    Response::consume_body(response, done).0.collect().await;
}

fn respond(ending: String) -> Response {
    let (mut writer, body) = wit_stream::new();
    let (_, trailers) = wit_future::new(|| Ok(Some(Fields::new())));
    spawn_local(async move {
        writer.write_all(b"half".to_vec()).await;
        // Lets the server send the head, after which only the body can report a failure.
        wait_for(100_000_000).await;
        end_with(&ending, writer).await;
    });
    Response::new(Fields::new(), Some(body), trailers).0
}

async fn end_with(ending: &str, writer: StreamWriter<u8>) {
    match ending {
        "finish" => drop(writer),
        "exit" => std::process::exit(0),
        "oom" => loop {
            std::mem::forget(std::hint::black_box(vec![1_u8; 8 << 20]));
        },
        "hang" => {
            println!("hanging");
            wait_for(3_600_000_000_000).await;
        }
        _ => panic!("trapped in the middle"),
    }
}

fn body(request: Request) -> StreamReader<u8> {
    let (_, done) = wit_future::new(|| Ok(()));
    Request::consume_body(request, done).0
}

fn headers(request: &Request) -> String {
    let headers = request.get_headers();
    let mut text = String::new();
    for name in ["forwarded", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"] {
        let values = headers.get(name);
        let values: Vec<_> = values.iter().map(|value| String::from_utf8_lossy(value)).collect();
        text += &format!("{name}: {}\n", values.join(", "));
    }
    text
}

async fn get(rest: &str) -> Vec<u8> {
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (_, trailers) = wit_future::new(|| Ok(None));
    let (request, _sent) = Request::new(Fields::new(), None, trailers, None);
    request.set_method(&Method::Get).expect("a method");
    request.set_scheme(Some(&Scheme::Http)).expect("a scheme");
    request.set_authority(Some(authority)).expect("an authority");
    request.set_path_with_query(Some(&format!("/{path}"))).expect("a path");
    match client::send(request).await {
        Ok(answer) => {
            let status = answer.get_status_code();
            let (_, done) = wit_future::new(|| Ok(()));
            let bytes = Response::consume_body(answer, done).0.collect().await;
            [format!("{status}: ").into_bytes(), bytes].concat()
        }
        Err(error) => format!("error: {error:?}").into_bytes(),
    }
}
