//! Http requests to tasks of another node.

use futures_util::stream;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::{Request, Response, StatusCode};
use skep_runtime::{HttpError, Outcome};
use skep_worker_core::Usage;
use tokio::sync::Notify;

use super::*;
use crate::ingress::request::NoResponse;
use crate::tasks::engine::{RequestPermit, Running};

const PORT: u16 = 8080;

/// api, which is published at 80, and serves HTTP.
fn serve(world: &World, run: Arc<dyn Running>) -> TaskNetwork {
    let port = PortConfig { published: 80, target: PORT, ..PortConfig::default() };
    let api = Assignment { ports: vec![port], ..assignment(21, &[FRONT]) };
    let api = world.join(TWO, &api);
    api.member().serve_http(run);
    api
}

async fn ask(
    world: &World,
    port: u16,
    (method, body): (&str, &'static [u8]),
) -> Result<Response<HttpBody>, NoResponse> {
    let body = Full::from(body).map_err(|never| match never {}).boxed_unsync();
    send(world, port, method, body).await
}

async fn send(
    world: &World,
    port: u16,
    method: &str,
    body: HttpBody,
) -> Result<Response<HttpBody>, NoResponse> {
    let addr = SocketAddr::from(([203, 0, 113, 7], 999));
    let origin = Origin::Client { addr, protocol: Protocol::Tcp, published: 80 };
    let call = Call { task: Id::from_u128(21), port, origin };
    let request = Request::builder().method(method).uri("/a?b").header("host", "api").body(body);
    let links = &world.sides[&ONE].links;
    in_time("an answer", links.ask(Id::from_u128(TWO), call, request.expect("one"))).await
}

async fn text(answer: Response<HttpBody>) -> (StatusCode, String) {
    let status = answer.status();
    let body = in_time("a body", answer.into_body().collect()).await.expect("whole").to_bytes();
    (status, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn a_request_is_answered_whole_or_comes_back() {
    let world = World::new();
    let run = FakeRun::says("api");
    serve(&world, run.clone());
    let long = &*Box::leak(vec![b'x'; 3 << 20].into_boxed_slice());
    for (method, body) in [("GET", &b""[..]), ("POST", b""), ("POST", b"body"), ("PUT", long)] {
        let Ok(answer) = ask(&world, PORT, (method, body)).await else { panic!("{method}") };
        let expected = format!("api {method} /a {}", String::from_utf8_lossy(body));
        assert!(text(answer).await == (StatusCode::OK, expected), "{method}");
        let refused = ask(&world, PORT + 1, (method, body)).await;
        let Err(NoResponse::Refused(back)) = refused else { panic!("{method} to where nobody is") };
        let back = back.into_body().collect().await.expect("whole").to_bytes();
        assert!(back == body, "{method} is untouched");
    }
    run.busy.store(true, std::sync::atomic::Ordering::SeqCst);
    let busy = ask(&world, PORT, ("GET", b"")).await;
    assert!(matches!(busy, Err(NoResponse::Busy(_))), "it can go elsewhere");
    let Ok(answer) = ask(&world, PORT, ("POST", b"body")).await else { panic!("it was taken") };
    assert_eq!(answer.status(), StatusCode::SERVICE_UNAVAILABLE);
    let load = world.sides[&ONE].links.peers()[&Id::from_u128(TWO)];
    assert_eq!((load.calls.total(), load.failures), (5, 5));
}

/// A task that never responds, and signals cancellation.
struct Hangs(Arc<Notify>);

struct Waited(Arc<Notify>);

impl Drop for Waited {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

#[async_trait]
impl Running for Hangs {
    async fn wait(&self) -> Outcome {
        std::future::pending().await
    }

    async fn stop(&self, _: std::time::Duration) -> Outcome {
        Outcome::Stopped
    }

    async fn check(&self, _: Vec<String>) -> Result<(), String> {
        Ok(())
    }

    fn enter(&self) -> Option<Box<dyn RequestPermit>> {
        Some(Box::new(Self(self.0.clone())))
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }
}

#[async_trait]
impl RequestPermit for Hangs {
    async fn serve(self: Box<Self>, _: Box<dyn Stream>, _: SocketAddr) {}

    async fn answer(
        self: Box<Self>,
        _: Box<Request<HttpBody>>,
        _: SocketAddr,
    ) -> Result<Response<HttpBody>, Box<Request<HttpBody>>> {
        let _waited = Waited(self.0.clone());
        self.0.notify_one();
        std::future::pending().await
    }
}

#[tokio::test]
async fn a_task_is_notified_when_its_caller_gives_up_and_a_caller_when_its_task_is_lost() {
    let world = World::new();
    let news = Arc::<Notify>::default();
    serve(&world, Arc::new(Hangs(news.clone())));
    for asked in [("GET", &b""[..]), ("POST", b"body")] {
        tokio::select! {
            _ = ask(&world, PORT, asked) => panic!("it never answers"),
            () = news.notified() => {}
        }
        in_time("the end of the wait", news.notified()).await;
    }
    let gone = async {
        news.notified().await;
        let removed = PeerNode { node: Id::from_u128(ONE), place: PeerPlace::Removed };
        world.introduce(TWO, &[removed]);
    };
    let (lost, ()) = tokio::join!(ask(&world, PORT, ("GET", b"")), gone);
    assert!(matches!(lost, Err(NoResponse::Lost(Some(_)))), "it may be asked again");
}

/// A task that responds with the request's body.
struct Echo;

#[async_trait]
impl Running for Echo {
    async fn wait(&self) -> Outcome {
        std::future::pending().await
    }

    async fn stop(&self, _: std::time::Duration) -> Outcome {
        Outcome::Stopped
    }

    async fn check(&self, _: Vec<String>) -> Result<(), String> {
        Ok(())
    }

    fn enter(&self) -> Option<Box<dyn RequestPermit>> {
        Some(Box::new(Self))
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }
}

#[async_trait]
impl RequestPermit for Echo {
    async fn serve(self: Box<Self>, _: Box<dyn Stream>, _: SocketAddr) {}

    async fn answer(
        self: Box<Self>,
        request: Box<Request<HttpBody>>,
        _: SocketAddr,
    ) -> Result<Response<HttpBody>, Box<Request<HttpBody>>> {
        Ok(Response::new(request.into_body()))
    }
}

#[tokio::test]
async fn a_broken_body_stays_broken_in_both_directions() {
    let world = World::new();
    serve(&world, Arc::new(Echo));
    // The larger body is fast enough to move to TCP.
    for length in [4, 8 << 20] {
        let data = Frame::data(bytes::Bytes::from(vec![b'x'; length]));
        let frames = stream::iter([Ok(data), Err(HttpError::ConnectionTerminated)]);
        let sent = send(&world, PORT, "POST", StreamBody::new(frames).boxed_unsync()).await;
        let Ok(response) = sent else { panic!("no response to {length} bytes") };
        assert!(in_time("the echo", response.into_body().collect()).await.is_err(), "{length}");
    }
}
