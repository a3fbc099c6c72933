//! Health probes over in-memory connections to a scripted task.

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use hyper::Response;
use skep_api::{Assignment, Grant, Id, PortConfig, TaskState, TaskStatus, Time};
use skep_runtime::{HttpBody, Outcome};
use skep_worker_core::Usage;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::fabric::Fabric;
use crate::mesh::Alone;
use crate::tasks::engine::{RequestPermit, Stream};

/// Responds to any request with this text.
struct Page(&'static str, WorkloadKind);

#[async_trait]
impl Running for Page {
    async fn wait(&self) -> Outcome {
        std::future::pending().await
    }

    async fn stop(&self, _: Duration) -> Outcome {
        Outcome::Stopped
    }

    async fn check(&self, _: Vec<String>) -> Result<(), String> {
        Ok(())
    }

    fn default_probe(&self) -> Probe {
        if self.1.takes_requests() { http("/", None) } else { Probe::Default }
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }

    fn enter(&self) -> Option<Box<dyn RequestPermit>> {
        Some(Box::new(Self(self.0, self.1)))
    }
}

#[async_trait]
impl RequestPermit for Page {
    async fn serve(self: Box<Self>, mut io: Box<dyn Stream>, _: SocketAddr) {
        let mut request = [0; 1024];
        if io.read(&mut request).await.is_ok() && io.write_all(self.0.as_bytes()).await.is_ok() {
            let _ = io.read_to_end(&mut Vec::new()).await;
        }
    }

    async fn answer(
        self: Box<Self>,
        request: Box<Request<HttpBody>>,
        _: SocketAddr,
    ) -> Result<Response<HttpBody>, Box<Request<HttpBody>>> {
        Err(request)
    }
}

fn patient(kind: WorkloadKind, says: &'static str, published: &[u16]) -> Patient {
    let port = |target: &u16| PortConfig { target: *target, ..PortConfig::default() };
    let task = Assignment {
        task: Id::from_u128(1),
        service: Id::from_u128(2),
        name: "web.1".to_owned(),
        desired: TaskState::Running,
        status: TaskStatus::default(),
        grant: Grant::default(),
        ports: published.iter().map(port).collect(),
        registry_auth: None,
        restart: None,
        kill: None,
        created_at: Time::ZERO,
    };
    let member = Fabric::new(Id::from_u128(9), Arc::new(Alone)).join(&task).member().clone();
    let running: Arc<dyn Running> = Arc::new(Page(says, kind));
    if kind.takes_requests() {
        member.serve_http(running.clone());
    }
    Patient {
        kind,
        member,
        running,
        request: Box::default(),
        in_shell: None,
        conditions: Default::default(),
    }
}

fn http(path: &str, port: Option<u16>) -> Probe {
    Probe::Http { path: path.to_owned(), port }
}

const FINE: &str = "HTTP/1.1 204 No Content\r\n\r\n";
const MOVED: &str = "HTTP/1.1 302 Found\r\nlocation: /x\r\ncontent-length: 0\r\n\r\n";
const SICK: &str = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 2\r\n\r\nno";
const WHY: &str = "HTTP/1.1 500 Internal Server Error\r\ncontent-type: text/plain\r\n\
                   content-length: 21\r\n\r\nno \x1b[1mport\r\nset PORT";

#[tokio::test]
async fn a_handler_is_asked_for_a_page() {
    for (says, probe, published, expected) in [
        (FINE, Probe::Default, &[][..], Ok(())),
        (FINE, Probe::Default, &[8080], Ok(())),
        (FINE, http("/up", None), &[8080, 80], Ok(())),
        (FINE, Probe::Tcp { port: 8080 }, &[8080], Ok(())),
        (MOVED, http("/up", Some(80)), &[], Ok(())),
        (SICK, http("/up?x", None), &[], Err("GET /up?x: status 503")),
        (WHY, http("/up", None), &[], Err("GET /up: status 500: no [1mport")),
        (FINE, http("/up", Some(81)), &[], Ok(())),
        (FINE, Probe::Tcp { port: 81 }, &[], Ok(())),
    ] {
        let answer = patient(WorkloadKind::Http, says, published).ask(&probe).await;
        assert_eq!(answer, expected.map_err(str::to_owned), "{probe:?}");
    }
    let garbage = patient(WorkloadKind::Http, "hello\r\n\r\n", &[]).ask(&Probe::Default).await;
    assert!(garbage.expect_err("no http").starts_with("GET /: "));
}

#[tokio::test]
async fn a_response_that_breaks_off_fails_the_check_and_a_long_one_passes() {
    let check = async |says| patient(WorkloadKind::Http, says, &[]).ask(&Probe::Default).await;
    let broken = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\nbroken\r\n";
    let error = check(broken).await.expect_err("unhealthy");
    assert!(error.starts_with("GET /: the response broke off"), "{error}");
    let body = "x".repeat(2 * BODY_MAX);
    let long = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    assert_eq!(check(&*long.leak()).await, Ok(()));
}

#[tokio::test]
async fn a_server_is_asked_for_a_connection_where_it_listens() {
    let silent = patient(WorkloadKind::Command, "", &[]);
    let listens_nowhere = Err("it is not listening on any port".to_owned());
    assert_eq!(silent.ask(&Probe::Default).await, listens_nowhere);
    let _other = silent.member.listen(([127, 0, 0, 1], 5432).into()).expect("listens");
    assert_eq!(silent.ask(&Probe::Default).await, Ok(()));
    // A published port takes precedence.
    let silent = patient(WorkloadKind::Command, "", &[80]);
    let _other = silent.member.listen(([0, 0, 0, 0], 5432).into()).expect("listens");
    let answer = silent.ask(&Probe::Default).await;
    let expected = "nothing is listening on port 80: the task listens only on port 5432";
    assert_eq!(answer, Err(expected.to_owned()));
}

#[test]
fn the_flags_of_a_check_are_sent() {
    let line = "curl -H 'Host: shop.example' -u me:pw --json '{}' localhost/up";
    let test = vec!["CMD-SHELL".to_owned(), line.to_owned()];
    let check = skep_api::Healthcheck { test, ..Default::default() }.request();
    let request = http_request(&check, "/up", 80).expect("a valid request");
    assert_eq!(request.method(), "POST");
    assert_eq!(request.headers().get_all("host").iter().collect::<Vec<_>>(), ["shop.example"]);
    assert_eq!(request.headers()["authorization"], "Basic bWU6cHc=");
    assert_eq!(request.headers()["content-type"], "application/json");
}

#[test]
fn a_command_gets_the_request_of_curl_and_any_other_words_as_arguments() {
    let command = |line: &str| Probe::Command(line.split(' ').map(str::to_owned).collect());
    let probe = |line: &str| probe_for(command(line), WorkloadKind::Command).unwrap();
    let request = Probe::Http { path: "/up".to_owned(), port: Some(3000) };
    assert_eq!(probe("curl -f http://localhost:3000/up"), request);
    assert_eq!(probe("check --deep"), command("check --deep"));
}

#[tokio::test(start_paused = true)]
async fn a_server_starts_once_its_clients_reach_a_listener() {
    use HealthState::{Healthy, Unhealthy};
    // Whether the version is new, the route and the published port. It listens after 100 s.
    for (is_new_version, route, published, expected) in [
        (true, Some(0), None, (Healthy, 100)),
        (true, None, Some(3000), (Healthy, 100)),
        (true, Some(80), None, (Unhealthy, 115)),
        (true, None, Some(80), (Unhealthy, 115)),
        (true, None, None, (Healthy, 0)),
        (false, Some(0), None, (Healthy, 60)),
        (false, None, Some(80), (Healthy, 0)),
    ] {
        let server = patient(WorkloadKind::Command, "", published.as_slice());
        let conditions = StartConditions { listeners: is_new_version, usable_check: false };
        let (server, began) = (Patient { conditions, ..server }, tokio::time::Instant::now());
        server.member.set_route_ports(&route.into_iter().collect());
        let verdict = async { (server.first_verdict().await.state, began.elapsed().as_secs()) };
        let listening = async {
            tokio::time::sleep(Duration::from_secs(100)).await;
            server.member.listen(([0, 0, 0, 0], 3000).into()).expect("listens")
        };
        assert_eq!(tokio::join!(verdict, listening).0, expected, "{route:?} {published:?}");
    }
}
