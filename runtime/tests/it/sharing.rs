//! Instances of WASI 0.3 that serve several requests at once.

use std::sync::Arc;

use http::{Request, StatusCode};
use http_body_util::BodyExt;
use skep_api::{App, AppComponent, AppRoute, Bytes, Limits, RouteHandler};
use skep_runtime::{AppPart, Component, HttpBody, Outcome, Sandbox, Visit};
use tokio::time::timeout;
use wasmtime_wasi_http::p2::body::{HostOutgoingBody, StreamContext};

use crate::bench::{Bench, CLIENT, HERE, LIMIT, Lines, Stage};
use crate::http::get;

/// Has room for one instance of the guest, and so makes requests meet in it.
const ONE_INSTANCE: Bytes = Bytes::mib(12);

struct Rig {
    bench: Bench,
    /// An instance takes a little more than 6.25 MiB.
    code: Component,
}

impl Rig {
    fn start(&self, stage: Stage) -> (Arc<Sandbox>, Arc<Lines>) {
        let log = stage.output.clone();
        (self.bench.start_code(&self.code, stage.plan("web", &[])).into(), log)
    }
}

fn stage(memory: Bytes) -> Stage {
    Stage::with_limits(Limits { memory, ..Limits::default() })
}

/// A request whose body has not ended, and whose response has begun.
struct Open {
    upload: HostOutgoingBody,
    response: HttpBody,
}

impl Open {
    async fn send(sandbox: &Sandbox, path: &str, trace: &str) -> Self {
        let (upload, body) = HostOutgoingBody::new(StreamContext::Request, None, 1, 10);
        let request = Request::post(path).header("host", "web").header("traceparent", trace);
        let response = sandbox.enter().unwrap().answer(request.body(body).unwrap(), CLIENT);
        let response = timeout(LIMIT, response).await.expect(path).unwrap();
        Self { upload, response: response.into_body() }
    }

    /// Also returns how many such requests its instance has.
    async fn hold(sandbox: &Sandbox) -> (Self, u32) {
        let mut open = Self::send(sandbox, "/hold", "").await;
        let count = open.response.frame().await.unwrap().unwrap().into_data().unwrap();
        (open, str::from_utf8(&count).unwrap().parse().unwrap())
    }

    /// The rest of the response, unless it is broken.
    async fn finish(self) -> Option<String> {
        self.upload.finish(None).unwrap();
        let rest = timeout(LIMIT, self.response.collect()).await.unwrap().ok()?;
        Some(String::from_utf8(rest.to_bytes().into()).unwrap())
    }
}

async fn status(visit: Visit, path: &str) -> StatusCode {
    let request = Request::get(path).header("host", "web").body(HttpBody::default()).unwrap();
    timeout(LIMIT, visit.answer(request, CLIENT)).await.expect(path).unwrap().status()
}

/// One test, because compiling the guest takes longer than all of these.
#[tokio::test]
async fn requests_share_instances_within_bounds() {
    let bench = Bench::new();
    let rig = Rig { code: bench.with_memory("rt-http-3", 100).await, bench };
    many_requests_wait_in_few_instances_and_a_stop_waits_for_them(&rig).await;
    a_busy_instance_delays_no_new_request(&rig).await;
    a_trap_fails_its_instance_and_other_failures_only_their_request(&rig).await;
    without_reuse_requests_are_isolated_and_queue_for_memory(&rig).await;
    an_instance_that_accepts_no_more_calls_is_replaced(&rig).await;
    each_request_keeps_its_trace(&rig).await;
    a_repeated_length_can_be_returned_in_a_response_without_content(&rig).await;
    the_components_of_an_app_take_turns_with_its_memory(&rig).await;
}

async fn many_requests_wait_in_few_instances_and_a_stop_waits_for_them(rig: &Rig) {
    // Too little for 20 instances.
    let (sandbox, _) = rig.start(stage(Bytes::mib(120)));
    let mut held = Vec::new();
    for _ in 0..200 {
        let (open, in_instance) = Open::hold(&sandbox).await;
        assert!(in_instance <= 128);
        held.push(open);
    }
    assert_eq!(
        status(sandbox.enter().unwrap().for_health_check(), "/served").await,
        StatusCode::OK
    );
    let finish = async {
        assert!(sandbox.enter().is_err());
        for open in held {
            assert!(open.finish().await.is_some());
        }
    };
    assert_eq!(tokio::join!(biased; sandbox.stop(LIMIT), finish).0, Outcome::Stopped);
    assert_eq!((sandbox.requests().failed, sandbox.memory()), (0, Bytes(0)));
}

async fn a_repeated_length_can_be_returned_in_a_response_without_content(rig: &Rig) {
    let (sandbox, _) = rig.start(Stage::default());
    let request = Request::get("/unmodified").header("host", "web");
    let request = request.header("content-length", 2).header("content-length", 2);
    let request = request.body(HttpBody::default()).unwrap();
    let response = sandbox.enter().unwrap().answer(request, CLIENT).await.unwrap();
    assert_eq!(response.status(), StatusCode::NOT_MODIFIED);
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "");
}

async fn a_busy_instance_delays_no_new_request(rig: &Rig) {
    let (sandbox, log) = rig.start(Stage::default());
    for (path, line) in [("/block", "blocking"), ("/spin", "spinning")] {
        tokio::spawn(status(sandbox.enter().unwrap(), path));
        log.wait_for(line).await;
        assert_eq!(get(&sandbox, "/served").await.0, StatusCode::OK, "{path}");
    }
    assert_eq!(sandbox.stop(std::time::Duration::ZERO).await, Outcome::Killed);
}

async fn a_trap_fails_its_instance_and_other_failures_only_their_request(rig: &Rig) {
    let (sandbox, log) = rig.start(stage(ONE_INSTANCE));
    let (survivor, _) = Open::hold(&sandbox).await;
    let (departing, in_instance) = Open::hold(&sandbox).await;
    assert_eq!(in_instance, 2);
    drop(departing);
    assert_eq!(get(&sandbox, "/error").await.0, StatusCode::INTERNAL_SERVER_ERROR);
    let check = tokio::spawn(status(sandbox.enter().unwrap().for_health_check(), "/wait"));
    log.wait_for("waiting").await;
    check.abort();
    assert_eq!(get(&sandbox, "/served").await.1, "5");
    assert!(survivor.finish().await.is_some());

    let (sandbox, log) = rig.start(stage(ONE_INSTANCE));
    let (bystander, _) = Open::hold(&sandbox).await;
    assert_eq!(get(&sandbox, "/trap").await.0, StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(bystander.finish().await, None);
    for request in ["GET /trap", "POST /hold"] {
        log.wait_for(&format!("; its instance was serving 2 requests ({request})")).await;
    }
    assert_eq!((get(&sandbox, "/served").await.1.as_str(), sandbox.requests().failed), ("1", 2));
}

async fn without_reuse_requests_are_isolated_and_queue_for_memory(rig: &Rig) {
    let mut stage = stage(Bytes::mib(16));
    stage.grant.instance_reuse = Some(false);
    let (sandbox, log) = rig.start(stage);
    let (bystander, _) = Open::hold(&sandbox).await;
    assert_eq!(get(&sandbox, "/trap").await.0, StatusCode::INTERNAL_SERVER_ERROR);
    let (_second, in_instance) = Open::hold(&sandbox).await;
    assert_eq!(in_instance, 1);
    let third = tokio::spawn(status(sandbox.enter().unwrap(), "/served"));
    log.wait_for("requests are waiting for memory: the task's limit of 16 MiB").await;
    assert!(bystander.finish().await.is_some());
    assert_eq!(third.await.unwrap(), StatusCode::OK);
    assert_eq!(get(&sandbox, "/audited").await.0, StatusCode::INTERNAL_SERVER_ERROR);
    log.wait_for("audited after the error").await;
}

async fn an_instance_that_accepts_no_more_calls_is_replaced(rig: &Rig) {
    let (sandbox, _) = rig.start(stage(ONE_INSTANCE));
    for path in ["/last", "/last", "/served"] {
        assert_eq!(get(&sandbox, path).await.1, "1", "{path}");
    }
}

async fn each_request_keeps_its_trace(rig: &Rig) {
    let stage = stage(ONE_INSTANCE);
    stage.network.handlers.lock().insert(80, rig.start(Stage::default()).0);
    let (sandbox, _) = rig.start(stage);
    let path = format!("/later/{HERE}/trace");
    let first = Open::send(&sandbox, &path, "first").await;
    let second = Open::send(&sandbox, &path, "second").await;
    assert_eq!(get(&sandbox, &format!("/get/{HERE}/trace")).await.1, "200: ");
    assert_eq!(first.finish().await.unwrap(), "200: first");
    assert_eq!(second.finish().await.unwrap(), "200: second");
}

async fn the_components_of_an_app_take_turns_with_its_memory(rig: &Rig) {
    let mut app = App::default();
    for (index, (id, pattern)) in [("front", "/..."), ("back", "/trace")].into_iter().enumerate() {
        let mut component = AppComponent::new(id, rig.code.digest());
        component.allowed_hosts = vec!["http://self".into()];
        app.components.push(component);
        app.routes
            .push(AppRoute { pattern: pattern.into(), handler: RouteHandler::Component(index) });
    }
    let stage = stage(ONE_INSTANCE);
    let log = stage.output.clone();
    let parts = Vec::from([(); 2].map(|()| AppPart::new(rig.code.clone(), None)));
    let app = rig.bench.runtime.start_app(&app, parts, stage.plan("app", &[]));
    let app = Arc::new(app.unwrap());
    let (front, _) = Open::hold(&app).await;
    assert_eq!(get(&app, "/get/self.alt/served").await.1, "200: 3", "it calls its own instance");
    let back = tokio::spawn(status(app.enter().unwrap(), "/trace"));
    log.wait_for("requests are waiting for memory").await;
    assert!(front.finish().await.is_some());
    assert_eq!(back.await.unwrap(), StatusCode::OK);
}
