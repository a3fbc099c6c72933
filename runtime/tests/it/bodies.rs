//! A body whose sender ends early must reach its receiver as an error.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http_body_util::{BodyExt, Empty};
use skep_api::{Bytes, Limits};
use skep_runtime::{HttpError, Listener, Sandbox};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::bench::{Bench, CLIENT, HERE, LIMIT, Lines, Stage, TestNetwork};
use crate::http::get;

/// Each guest, with the ways in which it can leave a body unfinished.
const GUESTS: &[(&str, &[&str])] = &[
    ("rt-http", &["trap", "oom", "exit", "hang", "drop"]),
    #[cfg(feature = "wasi-0-3")]
    ("rt-http-3", &["trap", "oom", "exit", "hang"]),
];
/// The port at which requests are handed over in memory, and the one that takes connections.
const PORTS: [u16; 2] = [80, 81];

async fn start(
    bench: &Bench,
    guest: &str,
    network: &Arc<TestNetwork>,
) -> (Arc<Sandbox>, Arc<Lines>) {
    let limits = Limits { memory: Bytes::mib(32), ..Limits::default() };
    let stage = Stage { network: network.clone(), ..Stage::with_limits(limits) };
    let log = stage.output.clone();
    (bench.start(guest, stage.plan(guest, &[])).await.into(), log)
}

fn listen(network: &TestNetwork, port: u16) -> Listener {
    let (handle, listener) = skep_runtime::listener(SocketAddr::new(HERE, port), 16);
    network.listeners.lock().insert(port, handle);
    listener
}

/// Has a new task handle `path`, and kills it if it hangs. Returns whether its response was complete.
async fn run(bench: &Bench, guest: &str, network: &Arc<TestNetwork>, path: &str) -> bool {
    let (sandbox, log) = start(bench, guest, network).await;
    let body = Empty::new().map_err(|never| -> HttpError { match never {} }).boxed_unsync();
    let request = Request::get(path).header("host", "web").body(body).unwrap();
    let response = async {
        let response = sandbox.enter().unwrap().answer(request, CLIENT).await.unwrap();
        response.into_body().collect().await.is_ok()
    };
    let kill = async {
        if path.contains("hang") {
            log.wait_for("hanging").await;
            sandbox.stop(Duration::ZERO).await;
        }
    };
    tokio::time::timeout(LIMIT, async { tokio::join!(response, kill).0 }).await.expect(path)
}

#[tokio::test]
async fn an_unfinished_upload_is_an_error_in_memory_and_over_a_connection() {
    let bench = Bench::new();
    // Keeps the code loaded between tasks.
    let mut components = Vec::new();
    for (guest, _) in GUESTS {
        components.push(bench.component(guest).await);
    }
    for ((sender, endings), (receiver, _)) in GUESTS.iter().zip(GUESTS.iter().rev()) {
        for port in PORTS {
            let network = Arc::<TestNetwork>::default();
            let (receiver, log) = start(&bench, receiver, &network).await;
            network.handlers.lock().insert(PORTS[0], receiver.clone());
            let mut listener = listen(&network, PORTS[1]);
            tokio::spawn(async move {
                while let Some(connection) = poll_fn(|cx| listener.poll_accept(cx)).await {
                    let visit = receiver.enter().unwrap();
                    tokio::spawn(visit.serve(connection.pipe, connection.peer));
                }
            });
            let leak = (*sender == "rt-http").then_some(&"leak");
            for ending in endings.iter().chain(leak).chain(&["finish"]) {
                run(&bench, sender, &network, &format!("/upload/{ending}/{HERE}:{port}")).await;
                log.wait_for(&format!("/receive/{ending}: ")).await;
                let outcome = if *ending == "finish" { "complete" } else { "broken" };
                let text = log.text();
                assert!(text.contains(&format!("{ending}: {outcome}")), "{sender}, {port}: {text}");
            }
        }
    }
}

#[tokio::test]
async fn an_unfinished_response_is_an_error() {
    let bench = Bench::new();
    for (guest, endings) in GUESTS {
        let _loaded = bench.component(guest).await;
        for ending in endings.iter().chain(&["finish"]) {
            let is_complete =
                run(&bench, guest, &Arc::default(), &format!("/respond/{ending}")).await;
            assert_eq!(is_complete, *ending == "finish", "{guest}, {ending}");
        }
    }
}

#[tokio::test]
async fn a_redirect_is_returned_to_the_guest_and_not_followed() {
    let bench = Bench::new();
    for (guest, _) in GUESTS {
        let network = Arc::<TestNetwork>::default();
        let (client, _) = start(&bench, guest, &network).await;
        let (other_origin, _) = start(&bench, guest, &network).await;
        network.handlers.lock().insert(80, other_origin.clone());
        let mut listener = listen(&network, 81);
        let redirect = async {
            let mut pipe = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap().pipe;
            pipe.read_u8().await.unwrap();
            let head = format!("HTTP/1.1 307 Moved\r\nlocation: http://{HERE}/served\r\n");
            pipe.write_all(format!("{head}content-length: 0\r\n\r\n").as_bytes()).await.unwrap();
            pipe
        };
        let path = format!("/get/{HERE}:81/");
        let ((_, body), _pipe) = tokio::join!(get(&client, &path), redirect);
        assert_eq!(body, "307: ", "{guest}");
        assert_eq!(other_origin.requests().served, 0, "{guest}");
    }
}
