//! Takes all it can of the resource that the request's path names, prints `took PATH`, and never
//! responds. It needs a volume at `/data`. Other paths respond:
//!
//! - `/` uses a little of every resource, and `/ping` none;
//! - `/early/N` writes N KiB of its body before it sets the response.

use std::fs::{self, File};
use std::hint::black_box;
use std::io::Write;
use std::net::TcpListener;
use std::thread::sleep;
use std::time::Duration;

use wasip2::clocks::monotonic_clock;
use wasip2::http::types::{
    Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

static BLOCK: [u8; 1 << 16] = [b'x'; 1 << 16];

struct Greedy;

impl wasip2::exports::http::incoming_handler::Guest for Greedy {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let path = request.path_with_query().unwrap_or_default();
        if let Some(kib) = path.strip_prefix("/early/") {
            return respond(out, kib.parse().expect("a number"));
        }
        match path.as_str() {
            "/" => use_everything().expect("the node has enough of everything"),
            "/ping" => {}
            _ => {
                take(&path);
                println!("took {path}");
                keep_taking(&path);
            }
        }
        respond(out, 0);
    }
}

wasip2::http::proxy::export!(Greedy);

fn use_everything() -> std::io::Result<()> {
    black_box(vec![1_u8; 1 << 20]);
    sleep(Duration::from_millis(1));
    fs::write("/tmp/file", "text")?;
    fs::write("/data/file", "text")?;
    fs::read_dir("/data")?;
    TcpListener::bind("127.0.0.1:0").map(drop)
}

fn take(path: &str) {
    match path {
        "/memory" => hoard(|| {
            let mut block = Vec::new();
            block.try_reserve_exact(BLOCK.len()).ok()?;
            block.extend_from_slice(&BLOCK);
            Some(block)
        }),
        "/headers" => hoard(|| Fields::from_list(&[("a".to_owned(), BLOCK.to_vec())]).ok()),
        "/timers" => hoard(|| Some(monotonic_clock::subscribe_duration(1 << 40))),
        "/files" => hoard(|| File::create("/data/file").ok()),
        "/listings" => hoard(|| {
            let mut listing = fs::read_dir("/data").ok()?;
            listing.next().transpose().ok().map(|_| listing)
        }),
        "/sockets" => hoard(|| TcpListener::bind("127.0.0.1:0").ok()),
        "/tmpfs" => fill("/scratch/file"),
        "/disk" => fill("/data/file"),
        _ => {}
    }
}

fn keep_taking(path: &str) -> ! {
    loop {
        match path {
            "/cpu" => black_box(()),
            "/log" => println!("took {path} {}", "x".repeat(1000)),
            "/threads" => drop(File::create("/data/file").and_then(|file| file.sync_all())),
            "/memory" | "/tmpfs" => {
                take(path);
                sleep(Duration::from_millis(1));
            }
            _ => sleep(Duration::from_secs(3600)),
        }
    }
}

fn hoard<T>(next: impl FnMut() -> Option<T>) {
    std::iter::from_fn(next).map(black_box).for_each(std::mem::forget);
}

fn fill(path: &str) {
    if let Ok(mut file) = File::options().append(true).create(true).open(path) {
        hoard(|| file.write_all(&BLOCK).ok());
    }
}

fn respond(out: ResponseOutparam, kib: usize) {
    let response = OutgoingResponse::new(Fields::new());
    let body = response.body().expect("the body is taken once");
    let stream = body.write().expect("its stream is taken once");
    for _ in 0..kib {
        stream.blocking_write_and_flush(&BLOCK[..1024]).expect("the body is open");
    }
    drop(stream);
    OutgoingBody::finish(body, None).expect("no length was promised");
    ResponseOutparam::set(out, Ok(response));
}
