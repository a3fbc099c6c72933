//! Spin apps: routes, and the scope of each component.

use std::sync::Arc;

use http::{Request, StatusCode};
use http_body_util::Full;
use skep_api::{App, AppComponent, AppRoute, RouteHandler};
use skep_runtime::{AppPart, ImageFiles, Sandbox};

use crate::bench::{Bench, FORBIDDEN, HERE, Stage};
use crate::http::{get, send, stage, text};

/// Starts `front` at `/get/...`, `users` at `/users/:user_id/...`, and `private` without a route.
async fn start(bench: &Bench, stage: Stage, allowed_hosts: &[&str]) -> Arc<Sandbox> {
    let code = bench.component("rt-http").await;
    let (mut app, mut parts) = (App::default(), Vec::new());
    for id in ["front", "users", "private"] {
        let mut component = AppComponent::new(id, code.digest());
        component.environment = [("ID".into(), id.into()), ("MODE".into(), "app".into())].into();
        component.allowed_hosts = allowed_hosts.iter().map(|&host| host.into()).collect();
        app.components.push(component);
        let directory = Arc::new(tempfile::tempdir().unwrap());
        std::fs::write(directory.path().join("file"), id).unwrap();
        let files = ImageFiles::open(directory.path(), directory.clone()).unwrap();
        parts.push(AppPart::new(code.clone(), Some(files)));
    }
    for (pattern, handler) in [
        ("/get/...", RouteHandler::Component(0)),
        ("/users/:user_id/...", RouteHandler::Component(1)),
        ("/old", RouteHandler::Static { status: 410, headers: vec![], body: "gone".into() }),
    ] {
        app.routes.push(AppRoute { pattern: pattern.into(), handler });
    }
    let plan = stage.plan("app", &[]);
    bench.runtime.start_app(&app, parts, plan).unwrap().into()
}

#[tokio::test]
async fn a_route_selects_the_component_with_its_files_environment_and_headers() {
    let (bench, mut stage) = (Bench::new(), stage());
    stage.grant.env = vec![("MODE".into(), "service".into())];
    let app = start(&bench, stage, &[]).await;
    let request = Request::get("/users/7/a?describe")
        .header("host", "private.spin.internal")
        .header("spin-client-addr", "forged")
        .header("spin-path-match-role", "forged");
    let response = send(&app, request.body(Full::default()).unwrap()).await.unwrap();
    let expected = [
        "ID=users",
        "MODE=service",
        "file=users",
        "spin-base-path=/",
        "spin-client-addr=10.0.0.9:50000",
        "spin-component-route=/users/:user_id",
        "spin-full-url=http://private.spin.internal/users/7/a?describe",
        "spin-matched-route=/users/:user_id/...",
        "spin-path-info=/a",
        "spin-path-match-user-id=7",
        "spin-raw-component-route=/users/:user_id/...",
    ];
    assert_eq!(text(response).await.unwrap(), expected.join("\n"));
    assert_eq!(get(&app, "/old").await, (StatusCode::GONE, "gone".into()));
    assert_eq!(get(&app, "/served").await.0, StatusCode::NOT_FOUND);
    assert_eq!(get(&app, "/.well-known/spin/health").await.0, StatusCode::OK);
}

#[tokio::test]
async fn allowed_hosts_narrow_the_tasks_network_and_never_widen_it() {
    let (bench, own) = (Bench::new(), stage());
    let server = bench.start("rt-http", stage().plan("server", &[])).await;
    own.network.handlers.lock().insert(80, server.into());
    for (name, ip) in [("listed", HERE), ("unlisted", HERE), ("blocked", FORBIDDEN)] {
        own.network.name(name, ip);
    }
    let log = own.output.clone();
    let app = start(&bench, own, &["http://listed", "http://blocked:81"]).await;
    for (host, result) in [
        ("listed", "200: 1"),
        ("unlisted", "HttpRequestDenied"),
        ("listed:81", "HttpRequestDenied"),
        ("self.alt", "HttpRequestDenied"),
        ("private.spin.internal", "HttpRequestDenied"),
        ("blocked:81", "DestinationIpProhibited"),
    ] {
        let (_, body) = get(&app, &format!("/get/{host}/served")).await;
        assert!(body.contains(result), "{host}: {body}");
    }
    log.wait_for("denied http://unlisted:80: not in the allowed_outbound_hosts").await;
}

#[tokio::test]
async fn components_call_each_other_even_at_the_request_limit() {
    let (bench, mut stage) = (Bench::new(), stage());
    stage.grant.limits.requests = 1;
    let app = start(&bench, stage, &["http://self", "http://*.spin.internal"]).await;
    for (to, result) in [
        ("private.spin.internal/?describe", "200: ID=private"),
        ("self.alt/users/1?describe", "200: ID=users"),
        (":80/old", "410: gone"),
        ("unknown.spin.internal/", "DestinationNotFound"),
    ] {
        let (_, body) = get(&app, &format!("/get/{to}")).await;
        assert!(body.contains(result), "{to}: {body}");
    }
}

#[cfg(feature = "wasi-0-3")]
#[tokio::test]
async fn a_command_reaches_only_the_variables_stores_and_hosts_that_it_lists() {
    let (bench, mut stage) = (Bench::new(), stage());
    let code = bench.component("interfaces").await;
    let mut component = AppComponent::new("job", code.digest());
    component.variables = [("url".into(), "db://{{ host }}".into())].into();
    component.allowed_hosts = vec!["tcp://{{ host }}:5432".into()];
    component.key_value_stores = vec!["cache".into()];
    component.databases = vec!["orders".into()];
    let mut app = App::default();
    app.components.push(component);
    app.variables.insert("host".into(), Default::default());
    let start = |stage: Stage| {
        let plan = stage.plan("job", &["scope", "db:5432", "db:80"]);
        let parts = vec![AppPart::new(code.clone(), None)];
        bench.runtime.start_app(&app, parts, plan)
    };
    assert!(start(Stage::default()).err().unwrap().message.contains("SPIN_VARIABLE_HOST"));

    stage.grant.env = vec![("SPIN_VARIABLE_HOST".into(), "db".into())];
    stage.network.name("db", HERE);
    let log = stage.output.clone();
    assert_eq!(start(stage).unwrap().wait().await, skep_runtime::Outcome::Exited(0));
    // This task has no stores and no server, so the allowed calls fail one step later.
    let expected = [
        r#"[("url", "db://db")]"#,
        "cache: Some(Failure::NoSuchStore) Some(Failure::AccessDenied)",
        "orders: Some(Failure::AccessDenied) Some(Failure::NoSuchDatabase)",
        "db:5432: Some(ConnectionRefused)",
        "db:80: Some(PermissionDenied)",
        "scope passed",
    ];
    assert_eq!(log.of(skep_runtime::OutputStream::Stdout), expected);
}
