//! Requests to routes with options.

use http_body_util::BodyExt;
use hyper::Request;
use skep_api::{
    AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, CertificateSource, NodeSettings,
    RouteCertificate, SecretBytes, Time,
};

use super::tests::{Site, routes, tasks};
use super::*;
use crate::ingress::forwarded::Source;
use crate::ingress::request::empty;
use crate::testing::FakeRun;

/// `ann:secret` and `ann:changed`.
const SECRET: &str = "authorization: Basic YW5uOnNlY3JldA==";
const CHANGED: &str = "authorization: basic YW5uOmNoYW5nZWQ";

/// Sends `METHOD URL` and header lines from 192.0.2.1. Returns the status, the headers and the body.
async fn send(site: &Site, request: &str) -> String {
    let mut lines = request.lines();
    let (method, url) = lines.next().unwrap().split_once(' ').unwrap();
    let (scheme, url) = url.split_once("://").unwrap_or(("http", url));
    let (host, target) = url.split_at(url.find('/').unwrap());
    let mut request = Request::builder().method(method).uri(target).header("host", host);
    for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
        request = request.header(name, value);
    }
    let addr = "[::ffff:192.0.2.1]:1".parse().unwrap();
    let source = Source { addr, is_https: scheme == "https", is_proxied: false };
    let router = site.world.publisher.router();
    let (head, body) = router.respond(request.body(empty()).unwrap(), source).await.into_parts();
    let mut text = format!("{}\n", head.status.as_u16());
    for (name, value) in &head.headers {
        text += &format!("{name}: {}\n", value.to_str().unwrap());
    }
    text + &String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes())
}

/// Each response must have the parts between `|`, and lack those that start with `!`.
async fn check(site: &Site, cases: &[(&str, &str)]) {
    for (request, expected) in cases {
        let response = send(site, request).await;
        for part in expected.split('|') {
            let is_right = response.contains(part.trim_start_matches('!')) != part.starts_with('!');
            assert!(is_right, "{request}: {part} in {response}");
        }
    }
}

#[tokio::test]
async fn redirects_keep_the_scheme_port_path_and_query_and_never_leave_the_route() {
    let label = r#"[{"host": "a.test", "redirect_from": ["www.a.test", "*.b.test"],
        "headers": {"Strict-Transport-Security": "max-age=9"}},
        {"host": "a.test/app", "strip_prefix": true}, {"host": "c.test", "strip_prefix": true}]"#;
    let cases = [
        ("POST WWW.a.test./x?y=1", "308\n|location: http://a.test/x?y=1\n|!max-age"),
        (
            "GET https://x.b.test:8443//evil.test",
            "location: https://a.test:8443//evil.test\n|max-age=9",
        ),
        ("GET a.test/%61pp?q", "308\n|location: /app/?q\n"),
        ("GET a.test/app/", "web GET /"),
        ("POST a.test/app", "web POST /"),
        ("GET c.test/", "web GET /"),
    ];
    check(&Site::new(&[("web", label)]), &cases).await;
}

#[tokio::test]
async fn no_spelling_of_a_path_gets_around_its_protection() {
    let label = r#"["a.test", "a.test/admin/open", "*.test", "x.b.test",
        {"host": "a.test/admin", "allow_from": "10.0.0.0/8"},
        {"host": "a.test/@me", "allow_from": "192.0.2.0/24"},
        {"host": "c.test/admin", "allow_from": "::1"}, {"host": "*.b.test", "allow_from": "::1"}]"#;
    let mut site = Site::new(&[("web", label)]);
    for (status, urls) in [
        ("403\n", "a.test/admin a.test/x/../%61dmin/ c.test/admin y.b.test/"),
        ("400\n", "a.test//admin a.test/ADMIN/x a.test/admin%2Fx a.test/%5Cadmin a.test/admin;x"),
        ("400\n", "a.test/;a%2Fb/admin a.test/.;%2Fadmin a.test/%40me c.test//admin"),
        ("400\n", "a.test/admin/open/..%2Fx a.test/admin/open/..;/x"),
        ("200\n", "a.test/administer a.test//x%2Fadmin a.test/admin/open//x a.test/@me c.test/x"),
        ("200\n", "x.b.test/..%2F d.test//admin"),
    ] {
        for url in urls.split(' ') {
            check(&site, &[(&format!("GET {url}"), status)]).await;
        }
    }
    site.assign(vec![routes(1, "a.test")], Vec::new());
    check(&site, &[("GET a.test//admin", "200\n")]).await;
}

#[tokio::test]
async fn no_spelling_of_a_path_gets_around_its_rate_limit_or_maintenance() {
    for setting in [r#""maintenance": true"#, r#""rate_limit": "1/h""#] {
        let label = format!(r#"["a.test", {{"host": "a.test/pay", {setting}}}]"#);
        let mut site = Site::new(&[("web", &label)]);
        let requests =
            ["//pay", "/PAY", "/pay;x", "/x/..%2Fpay"].map(|it| format!("POST a.test{it}"));
        check(&site, &requests.each_ref().map(|it| (it.as_str(), "400\n"))).await;
        site.assign(vec![routes(1, r#"{"host": "a.test", "rate_limit": "9/s"}"#)], Vec::new());
        check(&site, &requests.each_ref().map(|it| (it.as_str(), "200\n"))).await;
    }
}

#[tokio::test]
async fn a_password_or_a_public_certificate_is_never_used_in_plaintext() {
    let label = r#"[{"host": "a.test", "basic_auth": "users"}, {"host": "b.test", "tls": "acme"},
        {"host": "c.test", "tls": {"secret": "missing"}}, {"host": "d.test", "tls": "off"},
        {"host": "d.test/admin", "basic_auth": "users"}, "e.test"]"#;
    let site = Site::new(&[("web", label)]);
    let cases = [
        ("GET a.test/x", "308\n|location: https://a.test/x|!www-authenticate"),
        ("GET https://a.test/x", "does not have the route's passwords"),
        ("GET b.test/", "308\n"),
        ("GET c.test/", "308\n"),
        ("GET d.test/admin", "does not have the route's passwords"),
        ("GET e.test/", "200\n"),
    ];
    check(&site, &cases).await;

    let ports = RoutePorts { http: 80, https: 0 };
    let behind_proxy = Router { ports, ..Router::default() };
    let entries = Vec::from_iter(site.world.publisher.router().table.read().entries().cloned());
    entries.into_iter().for_each(|entry| behind_proxy.table.write().insert(entry));
    behind_proxy.certificates.update(&WantedSet::default());
    for (is_proxied, is_https, status) in
        [(false, false, 403), (true, false, 308), (true, true, 200)]
    {
        let request = Request::get("/").header("host", "b.test").body(empty()).unwrap();
        let source = Source { addr: ([192, 0, 2, 1], 1).into(), is_https, is_proxied };
        assert_eq!(behind_proxy.respond(request, source).await.status(), status);
    }
}

#[tokio::test(start_paused = true)]
async fn an_offline_node_remembers_which_hosts_need_https() {
    let node = Id::from_u128(crate::ingress::tests::NODE);
    let certificate = |host: &str, source| {
        let mut certificate = RouteCertificate::default();
        (certificate.host, certificate.source) = (host.to_owned(), source);
        certificate.pem.0 = "a key".to_owned();
        certificate
    };
    let mut set = AssignmentItem::certificates([
        certificate("a.test", CertificateSource::Acme(String::new())),
        certificate("b.test", CertificateSource::Local),
    ]);
    set.extend([routes(1, "a.test,b.test,unknown.test"), tasks(1, &[1])]);
    let (mut online, now) = (WantedSet::default(), Time::default());
    online.apply(Assignments { kind: AssignmentsKind::Complete, set, remove: Vec::new() });
    let mut cached = online.keep(now, now, |_| None);
    cached.items.extend(crate::certificates::offline::items(&online, &[].into()));

    let mut site = Site::new(&[]);
    site.world.join(1).member().serve_http(FakeRun::says("web"));
    site.wanted.recall(cached, node);
    site.wanted.return_secrets(now);
    site.world.publisher.update_routes(&site.wanted);
    let cases =
        [("GET a.test/", "308\n"), ("GET b.test/", "200\n"), ("GET unknown.test/", "503\n")];
    check(&site, &cases).await;
    assert!(site.world.publisher.router().certificates.key("a.test").is_none());
}

#[tokio::test]
async fn passwords_follow_their_secret_and_no_request_passes_without_it() {
    let label =
        r#"{"host": "a.test", "basic_auth": {"secret": "users", "realm": "Staff"}, "tls": "off"}"#;
    let version = |id: u128, hash: &str| {
        let mut item = ServiceRoutes::new(Id::from_u128(1), RouteSpec::parse_list(label).unwrap());
        item.password_files.insert("users".to_owned(), Id::from_u128(id));
        let file = SecretBytes::new(format!("ann:{{SHA}}{hash}").into_bytes());
        vec![
            AssignmentItem::Routes(Arc::new(item)),
            AssignmentItem::Secret(Id::from_u128(id), file),
        ]
    };
    let [secret, changed] = [SECRET, CHANGED].map(|header| format!("GET a.test/\n{header}"));
    let mut site = Site::new(&[("web", label)]);
    check(&site, &[(&secret, "503\n")]).await;
    site.assign(version(7, "5en6G6MezRroT3XKqkdPOmY/BfQ="), Vec::new());
    let twice = format!("{secret}\n{CHANGED}");
    let cases = [
        (
            "GET a.test/",
            "401\n|www-authenticate: Basic realm=\"Staff\", charset=\"UTF-8\"|no-store",
        ),
        (secret.as_str(), "200\n"),
        (secret.as_str(), "200\n|cache-control: private"),
        (changed.as_str(), "401\n"),
        (twice.as_str(), "401\n"),
        // `bob:secret`, and no Base64.
        ("GET a.test/\nauthorization: Basic Ym9iOnNlY3JldA==", "401\n"),
        ("GET a.test/\nauthorization: Basic ann:secret", "401\n"),
    ];
    check(&site, &cases).await;
    site.assign(version(8, "N8bFe+30MF70EknBeUdgtcuPrRc="), Vec::new());
    check(&site, &[(&secret, "401\n"), (&changed, "200\n")]).await;
    site.assign(Vec::new(), vec![AssignmentKey::Secret(Id::from_u128(8))]);
    check(&site, &[(&changed, "503\n")]).await;
}

#[tokio::test]
async fn headers_and_maintenance_apply_to_their_route_only() {
    let headers = r#""headers": {"X-A": "b", "Cache-Control": "max-age=9", "Content-Type": ""}"#;
    let label = format!(
        r#"[{{"host": "a.test", {headers}}}, {{"host": "a.test/down", {headers},
            "maintenance": {{"message": "<b>", "retry_after": "1m", "allow_from": "::1"}}}},
            {{"host": "a.test/mine", "maintenance": {{"allow_from": "192.0.2.1"}}}}]"#
    );
    let mut site = Site::new(&[("web", &label)]);
    let cases = [
        ("GET a.test/", "200\n|x-a: b|max-age=9|!content-type"),
        ("GET a.test/down", "503\n|x-a: b|no-store|text/html|retry-after: 60|&lt;b&gt;|!max-age"),
        ("GET a.test/mine", "200\n|!x-a"),
    ];
    check(&site, &cases).await;
    site.assign(vec![tasks(1, &[])], Vec::new());
    check(&site, &[("GET a.test/", "503\n|x-a: b|!max-age")]).await;
}

#[tokio::test]
async fn no_header_of_a_route_makes_an_error_cacheable() {
    let label = r#"[{"host": "a.test", "max_body": 1, "headers": {"Cache-Control": "max-age=9"}},
        {"host": "b.test", "max_body": 1, "headers": {"Cache-Control": "no-store"}}]"#;
    let site = Site::new(&[("web", label)]);
    let source = Source { addr: ([192, 0, 2, 1], 1).into(), is_https: false, is_proxied: false };
    let router = site.world.publisher.router();
    for (host, has_header) in [("a.test", false), ("b.test", true)] {
        let body = crate::ingress::response::plain(hyper::StatusCode::OK, "long").into_body();
        let request = Request::post("/").header("host", host).body(body).unwrap();
        let response = router.respond(request, source).await;
        assert_eq!(response.status(), 413);
        assert_eq!(response.headers().contains_key("cache-control"), has_header, "{host}");
    }
}

#[tokio::test]
async fn a_protected_response_is_private_unless_its_route_says_public() {
    let label = r#"[{"host": "a.test", "allow_from": "192.0.2.1", "headers": {"Cache-Control": "max-age=9"}},
        {"host": "b.test", "allow_from": "192.0.2.1", "headers": {"Cache-Control": "public"}}]"#;
    let cases = [("GET a.test/", "200\n|max-age=9|private"), ("GET b.test/", "200\n|!private")];
    check(&Site::new(&[("web", label)]), &cases).await;
}

#[tokio::test]
async fn a_cookie_keeps_a_client_on_its_service_and_task_until_that_ends() {
    let label = r#"{"host": "a.test", "weight": 1, "sticky": true}"#;
    let mut site = Site::new(&[("one", label), ("other", label)]);
    site.world.join(3).member().serve_http(FakeRun::says("three"));
    site.assign(vec![tasks(1, &[1, 3])], Vec::new());
    let name = "__Host-skep_route_0000000000000001";
    let set =
        format!("set-cookie: {name}=0000000000000001; Path=/; HttpOnly; Secure; SameSite=None\n");
    check(&site, &[("GET https://a.test/", &format!("{set}|cache-control: private"))]).await;
    let request = format!("GET https://a.test/\ncookie: a=b; {name}=0000000000000003");
    check(&site, &[(request.as_str(), "three GET|!set-cookie|!private"); 4]).await;
    site.assign(vec![tasks(1, &[1])], Vec::new());
    check(&site, &[(request.as_str(), set.as_str()); 4]).await;
    site.assign(vec![tasks(1, &[])], Vec::new());
    check(&site, &[(&request, "other GET"), ("GET a.test/", "set-cookie: skep_route_|!Secure")])
        .await;
}

#[tokio::test]
async fn every_unused_address_under_the_tenant_domain_gets_the_same_page() {
    let mut site = Site::new(&[("web", "ann.demo.test/app")]);
    let settings = NodeSettings { tenant_domain: "demo.test".to_owned(), ..Default::default() };
    assert!(site.assign(vec![AssignmentItem::Node(Arc::new(settings))], Vec::new()));
    let page = send(&site, "GET ann.demo.test/").await;
    assert!(page.starts_with("404\n") && page.contains("may have expired"), "{page}");
    assert_eq!(send(&site, "GET x.bob.demo.test/app").await, page);
    check(&site, &[("GET nodemo.test/", "404\n|no route"), ("GET ann.demo.test/app", "200\n")])
        .await;
}
