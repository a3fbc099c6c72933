//! Requests to the router, with fake tasks that answer `NAME METHOD PATH BODY`.

use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Bytes;
use skep_api::{AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Protocol};

use super::*;
use crate::fabric::Refusal;
use crate::ingress::forwarded::Source;
use crate::ingress::tests::{World, route, world};
use crate::mesh::{Call, Origin};
use crate::testing::FakeRun;

pub(super) struct Site {
    pub(super) world: World,
    pub(super) wanted: WantedSet,
}

pub(super) fn tasks(service: u128, tasks: &[u128]) -> AssignmentItem {
    let port = PortRoute { service: Id::from_u128(service), ..route(0, tasks) };
    AssignmentItem::Backend(Arc::new(port.into()))
}

pub(super) fn routes(service: u128, label: &str) -> AssignmentItem {
    let routes = RouteSpec::parse_list(label).unwrap();
    AssignmentItem::Routes(Arc::new(ServiceRoutes::new(Id::from_u128(service), routes)))
}

/// The body of a 200, or else the status.
async fn put(router: &Router, url: &str, body: &'static str) -> String {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let body = Full::<Bytes>::from(body).map_err(|never| match never {}).boxed_unsync();
    let request = Request::put(path).header("host", host).body(body).unwrap();
    let source = Source { addr: ([192, 0, 2, 1], 1).into(), is_https: false, is_proxied: false };
    let response = router.respond(request, source).await;
    if response.status() != 200 {
        return response.status().as_u16().to_string();
    }
    let body = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8_lossy(&body).trim_end().replace(" PUT", "")
}

impl Site {
    /// Each service has one task. Both are numbered from 1.
    pub(super) fn new(services: &[(&'static str, &str)]) -> Self {
        let mut site = Self { world: world(), wanted: WantedSet::default() };
        for (id, (name, label)) in (1..).zip(services) {
            site.world.join(id).member().serve_http(FakeRun::says(name));
            assert!(site.assign(vec![routes(id, label), tasks(id, &[id])], Vec::new()));
        }
        site
    }

    pub(super) fn assign(&mut self, set: Vec<AssignmentItem>, remove: Vec<AssignmentKey>) -> bool {
        self.wanted.apply(Assignments { kind: AssignmentsKind::Incremental, set, remove });
        self.world.publisher.update_routes(&self.wanted)
    }

    async fn put(&self, url: &str, body: &'static str) -> String {
        put(&self.world.publisher.router(), url, body).await
    }

    async fn share_of(&self, name: &str) -> usize {
        let mut count = 0;
        for _ in 0..100 {
            count += usize::from(self.put("a.test/", "").await.starts_with(name));
        }
        count
    }
}

#[tokio::test]
async fn the_exact_host_and_then_the_longest_path_wins() {
    let mut site = Site::new(&[
        ("root", "a.test"),
        ("api", "a.test/api,b.test/api"),
        ("v2", r#"{"host": "a.test/api/v2", "strip_prefix": true}"#),
        ("any", "*.test,*.test/api/long"),
    ]);
    for (url, expected) in [
        ("A.Test.:8080/", "root /"),
        ("a.test/api?x", "api /api"),
        ("a.test/api/long", "api /api/long"),
        ("a.test/apiary", "root /apiary"),
        ("a.test/API", "root /API"),
        ("a.test/api%2Fv2", "root /api%2Fv2"),
        ("a.test/api/v2", "v2 /"),
        ("a.test/%61pi/v2/x/", "v2 /x/"),
        ("a.test/api/%2e%2e/admin", "root /admin"),
        ("b.test/", "any /"),
        ("x.c.test/", "404"),
        ("test/", "404"),
        (".test/", "404"),
    ] {
        assert_eq!(site.put(url, "").await, expected, "{url}");
    }
    site.assign(vec![routes(2, "a.test")], vec![routes(1, "").key(), tasks(1, &[]).key()]);
    assert_eq!(site.put("a.test/", "").await, "api /");
    assert_eq!(site.put("b.test/api", "").await, "any /api");
}

#[tokio::test]
async fn weights_share_requests_among_services_with_tasks() {
    let [main, canary, off] = [9, 1, 0].map(|n| format!(r#"{{"host": "a.test", "weight": {n}}}"#));
    let mut site = Site::new(&[("off", &off), ("main", &main), ("canary", &canary)]);
    assert!((9..=11).contains(&site.share_of("canary").await));
    assert_eq!(site.share_of("off").await, 0);
    assert!(!site.assign(vec![tasks(3, &[])], Vec::new()), "a task change rebuilds no route");
    assert_eq!(site.share_of("main").await, 100);
    let mut asleep = RouteBackend::from(PortRoute { service: Id::from_u128(3), ..route(0, &[]) });
    asleep.scales_to_zero = true;
    site.assign(vec![AssignmentItem::Backend(Arc::new(asleep))], Vec::new());
    assert!((89..=91).contains(&site.share_of("main").await), "requests must wake the canary");
    site.assign(vec![routes(2, &off), routes(3, &off)], Vec::new());
    assert_eq!(site.share_of("503").await, 100);
}

#[tokio::test]
async fn limits_and_counters_survive_a_change_of_other_routes() {
    let limited = r#"{"host": "a.test", "max_body": 4, "rate_limit": "2/24h"}"#;
    let mut site = Site::new(&[("web", limited)]);
    assert_eq!(site.put("a.test/", "1234").await, "web / 1234");
    assert_eq!(site.put("a.test/", "12345").await, "413");
    site.assign(vec![routes(1, &format!(r#"["b.test", {limited}]"#))], Vec::new());
    assert_eq!(site.put("a.test/", "").await, "429");
    let traffic = site.world.publisher.router().traffic();
    assert_eq!(traffic[&("a.test".to_owned(), "web".to_owned())].responses, [0, 1, 0, 2, 0]);
}

#[tokio::test]
async fn other_nodes_reach_only_the_ports_that_routes_name() {
    let site = Site::new(&[("web", "a.test")]);
    let origin =
        Origin::Client { addr: ([192, 0, 2, 1], 1).into(), protocol: Protocol::Tcp, published: 0 };
    for (port, expected) in [(0, None), (5432, Some(Refusal::NotAllowed))] {
        let call = Call { task: Id::from_u128(1), port, origin };
        assert_eq!(site.world.fabric.take_call(Id::from_u128(2), &call).await.err(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_is_judged_by_a_protection_that_arrives_with_its_task() {
    let open = r#"{"host": "a.test/app", "strip_prefix": true, "tls": "off", "rate_limit": "1/h"}"#;
    let only = |client: &str| open.replace('}', &format!(r#", "allow_from": "{client}"}}"#));
    for (label, expected) in [
        (format!(r#"[{open}, {{"host": "b.test"}}]"#), "web /x sent"),
        (only("192.0.2.1"), "web /x sent"),
        // Its own route is unchanged, and has already counted it.
        (format!("[{open}, {}]", only("::1").replace("/app", "/admin")), "web /x sent"),
        (only("::1"), "403"),
        (format!("[{open}, {}]", only("::1").replace("/app", "/app/x")), "403"),
    ] {
        let mut site = Site::new(&[("web", open)]);
        let patient = PortRoute { wait: std::time::Duration::from_secs(60), ..route(0, &[]) };
        site.assign(vec![AssignmentItem::Backend(Arc::new(patient.into()))], Vec::new());
        let router = site.world.publisher.router();
        let (response, _) = tokio::join!(biased; put(&router, "a.test/app/x", "sent"), async {
            site.assign(vec![routes(1, &label), tasks(1, &[1])], Vec::new())
        });
        assert_eq!(response, expected, "{label}");
    }
}
