//! Behaves as the request's path says:
//!
//! - `/count`: the number of such requests, kept in `/tmp/count`; `/count/data`: the same in `/data/count`;
//! - `/headers`: the headers that identify the client; `/echo`: the body, streamed;
//! - `/served`: how many requests this instance has had; `/greedy`: the same, after it took all the memory
//!   that it got; `/keep`: the same, and it never releases its response body;
//! - `/get/AUTHORITY/PATH`: another server's response; `/gets/…`: the same over https;
//! - `/grpc`: the gRPC status `NOT_FOUND` in the headers, and an empty body;
//! - `/read/PATH`: the content of a file, or 404;
//! - `/receive`: begins its response, reads the request's body, and prints how that ended;
//! - `/upload/ENDING/AUTHORITY`: begins an upload to `/receive/ENDING`; `/respond/ENDING`: begins a response.
//!   Then it ends the body with `finish`, `drop`, `leak`, `exit`, `oom`, `hang` or `trap`;
//! - any other path that ends in `?describe`: the environment, `/file` and the `spin-*` headers;
//! - `/trap`, `/oom`, `/silent` (returns without a response), `/cut` (traps in the middle of its
//!   response), `/spin` (never returns), `/late` (responds, then writes `/tmp/late`).

use std::fs::OpenOptions;
use std::io::Write;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    Fields, IncomingBody, IncomingRequest, Method, OutgoingBody, OutgoingRequest, OutgoingResponse,
    ResponseOutparam, Scheme,
};
use wasip2::io::streams::{InputStream, OutputStream, StreamError};

/// The requests that this instance has had.
static SERVED: AtomicU32 = AtomicU32::new(0);

struct Acts;

impl wasip2::exports::http::incoming_handler::Guest for Acts {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        let served = (SERVED.fetch_add(1, Ordering::Relaxed) + 1).to_string();
        match path.as_str() {
            "/count" => answer(out, 200, count("/tmp/count").as_bytes()),
            "/count/data" => answer(out, 200, count("/data/count").as_bytes()),
            "/served" => answer(out, 200, served.as_bytes()),
            "/greedy" => {
                let mut held: Vec<Vec<u8>> = Vec::new();
                let mut more = Vec::new();
                while more.try_reserve_exact(8 << 20).is_ok() {
                    held.push(std::mem::take(&mut more));
                    // An unused allocation could be optimised away.
                    std::hint::black_box(&held);
                }
                answer(out, 200, served.as_bytes());
            }
            "/keep" => {
                let (body, stream) = begin(out, 200);
                write(&stream, served.as_bytes());
                drop(stream);
                std::mem::forget(body);
            }
            "/headers" => answer(out, 200, headers(&request).as_bytes()),
            "/echo" => echo(&request, out),
            "/trap" => panic!("trapped on purpose"),
            "/oom" => {
                let mut held = Vec::new();
                loop {
                    held.push(vec![1_u8; 8 << 20]);
                }
            }
            "/silent" => drop(out),
            "/grpc" => grpc_error(out),
            "/cut" => {
                let (_body, stream) = begin(out, 200);
                write(&stream, b"only half of");
                panic!("trapped in the middle");
            }
            "/spin" => loop {
                std::hint::black_box(1);
            },
            "/late" => {
                answer(out, 200, b"early");
                std::fs::write("/tmp/late", "done").expect("/tmp can be written to");
            }
            path if path.starts_with("/read/") => match std::fs::read(&path["/read".len()..]) {
                Ok(bytes) => answer(out, 200, &bytes),
                Err(_) => answer(out, 404, b""),
            },
            path if path.starts_with("/record/") => record(&path["/record/".len()..], out),
            path if path.starts_with("/receive") => receive(path, &request, out),
            path if path.starts_with("/upload/") => upload(&path["/upload/".len()..], out),
            path if path.starts_with("/respond/") => {
                let (body, stream) = begin(out, 200);
                write(&stream, b"half");
                // Lets the server send the head, after which only the body can report a failure.
                std::thread::sleep(Duration::from_millis(100));
                end_with(&path["/respond/".len()..], body, stream);
            }
            path => match (path.strip_prefix("/get/"), path.strip_prefix("/gets/")) {
                (Some(rest), _) => answer(out, 200, &get(Scheme::Http, rest)),
                (_, Some(rest)) => answer(out, 200, &get(Scheme::Https, rest)),
                _ if path.ends_with("?describe") => answer(out, 200, describe(&request).as_bytes()),
                _ => answer(out, 404, b"no such act"),
            },
        }
    }
}

wasip2::http::proxy::export!(Acts);

fn grpc_error(out: ResponseOutparam) {
    let headers = Fields::new();
    headers.append("content-type", b"application/grpc").expect("a valid header");
    headers.append("grpc-status", b"5").expect("a valid header");
    let response = OutgoingResponse::new(headers);
    let body = response.body().expect("the body is taken once");
    ResponseOutparam::set(out, Ok(response));
    OutgoingBody::finish(body, None).expect("it has no length");
}

fn count(path: &str) -> String {
    let mut file = OpenOptions::new().append(true).create(true).open(path).expect("it opens");
    file.write_all(b"x").expect("it can be written to");
    file.metadata().expect("it has a length").len().to_string()
}

/// Appends a line to a file on the volume, and syncs it.
fn record(line: &str, out: ResponseOutparam) {
    let file = OpenOptions::new().append(true).create(true).open("/data/writes");
    let mut file = file.expect("it opens");
    file.write_all(format!("{line}\n").as_bytes()).expect("it can be written to");
    file.sync_all().expect("it can be synced");
    answer(out, 200, b"");
}

fn headers(request: &IncomingRequest) -> String {
    let headers = request.headers();
    let mut text = String::new();
    for name in ["forwarded", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"] {
        let values = headers.get(name);
        let values: Vec<_> = values.iter().map(|value| String::from_utf8_lossy(value)).collect();
        text += &format!("{name}: {}\n", values.join(", "));
    }
    text
}

fn describe(request: &IncomingRequest) -> String {
    let headers = request.headers().entries().into_iter();
    let headers = headers.filter(|(name, _)| name.starts_with("spin-"));
    let mut lines: Vec<_> = headers
        .map(|(name, value)| (name, String::from_utf8_lossy(&value).into_owned()))
        .chain(std::env::vars())
        .chain(std::fs::read_to_string("/file").map(|text| ("file".to_owned(), text)))
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    lines.sort();
    lines.join("\n")
}

fn echo(request: &IncomingRequest, out: ResponseOutparam) {
    let body = request.consume().expect("the body is taken once");
    let input = body.stream().expect("its stream is taken once");
    let (body, stream) = begin(out, 200);
    while let Ok(bytes) = input.blocking_read(4096) {
        write(&stream, &bytes);
    }
    end(body, stream);
}

fn receive(path: &str, request: &IncomingRequest, out: ResponseOutparam) {
    let incoming = request.consume().expect("the body is taken once");
    let input = incoming.stream().expect("its stream is taken once");
    let (body, stream) = begin(out, 200);
    let outcome = loop {
        match input.blocking_read(4096) {
            Ok(_) => {}
            Err(StreamError::Closed) => break "complete",
            Err(StreamError::LastOperationFailed(_)) => break "broken",
        }
    };
    println!("{path}: {outcome}");
    end(body, stream);
}

fn upload(rest: &str, out: ResponseOutparam) {
    let (ending, authority) = rest.split_once('/').expect("an ending and an authority");
    let request = OutgoingRequest::new(Fields::new());
    request.set_method(&Method::Post).expect("a method");
    request.set_authority(Some(authority)).expect("an authority");
    request.set_path_with_query(Some(&format!("/receive/{ending}"))).expect("a path");
    let body = request.body().expect("the body is taken once");
    let future = outgoing_handler::handle(request, None).expect("a valid request");
    let stream = body.write().expect("its stream is taken once");
    write(&stream, b"half");
    future.subscribe().block();
    let response = future.get().expect("it is ready").expect("it is taken once");
    let response = response.expect("a response");
    end_with(ending, body, stream);
    if ending == "finish" {
        read(&response.consume().expect("the body is taken once"));
    }
    drop((response, future));
    answer(out, 200, b"");
}

fn end_with(ending: &str, body: OutgoingBody, stream: OutputStream) {
    match ending {
        "finish" => end(body, stream),
        "drop" => drop((stream, body)),
        "leak" => std::mem::forget((stream, body)),
        "exit" => std::process::exit(0),
        "oom" => loop {
            std::mem::forget(std::hint::black_box(vec![1_u8; 8 << 20]));
        },
        "hang" => {
            println!("hanging");
            std::thread::sleep(Duration::from_secs(3600));
        }
        _ => panic!("trapped in the middle"),
    }
}

fn get(scheme: Scheme, rest: &str) -> Vec<u8> {
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let request = OutgoingRequest::new(Fields::new());
    request.set_method(&Method::Get).expect("a method");
    request.set_scheme(Some(&scheme)).expect("a scheme");
    request.set_authority(Some(authority)).expect("an authority");
    request.set_path_with_query(Some(&format!("/{path}"))).expect("a path");
    let future = match outgoing_handler::handle(request, None) {
        Ok(future) => future,
        Err(error) => return format!("refused: {error:?}").into_bytes(),
    };
    future.subscribe().block();
    let answer = future.get().expect("it is ready").expect("it is taken once");
    match answer {
        Ok(answer) => {
            let body = answer.consume().expect("the body is taken once");
            [format!("{}: ", answer.status()).into_bytes(), read(&body)].concat()
        }
        Err(error) => format!("error: {error:?}").into_bytes(),
    }
}

fn read(body: &IncomingBody) -> Vec<u8> {
    let stream: InputStream = body.stream().expect("its stream is taken once");
    let mut bytes = Vec::new();
    while let Ok(more) = stream.blocking_read(64 * 1024) {
        bytes.extend(more);
    }
    bytes
}

fn answer(out: ResponseOutparam, status: u16, bytes: &[u8]) {
    let (body, stream) = begin(out, status);
    write(&stream, bytes);
    end(body, stream);
}

fn begin(out: ResponseOutparam, status: u16) -> (OutgoingBody, OutputStream) {
    let response = OutgoingResponse::new(Fields::new());
    response.set_status_code(status).expect("a status");
    let body = response.body().expect("the body is taken once");
    ResponseOutparam::set(out, Ok(response));
    let stream = body.write().expect("its stream is taken once");
    (body, stream)
}

fn write(stream: &OutputStream, bytes: &[u8]) {
    for chunk in bytes.chunks(4096) {
        // A disconnected client is ignored.
        if stream.blocking_write_and_flush(chunk).is_err() {
            return;
        }
    }
}

fn end(body: OutgoingBody, stream: OutputStream) {
    drop(stream);
    let _ = OutgoingBody::finish(body, None);
}
