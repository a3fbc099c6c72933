//! What clients change.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::fake::Fake;
use crate::{active, text};

/// The response to a request with a body, and the calls to the node.
async fn send(fake: Fake, method: &str, path: &str, body: &Value) -> (StatusCode, String, String) {
    let written = fake.written.clone();
    let request = Request::builder().method(method).uri(path);
    let request = match body {
        Value::Null => request.body(Body::empty()),
        body => {
            let request = request.header("content-type", "application/json");
            request.header("x-registry-auth", "e30=").body(Body::from(body.to_string()))
        }
    };
    let router = skep_gateway::router(fake.serve());
    let response = router.oneshot(request.expect("a request")).await.expect("an answer");
    let status = response.status();
    (status, text(response).await, written.all().join("\n"))
}

fn spec() -> Value {
    json!({
        "Name": "web",
        "TaskTemplate": { "ContainerSpec": { "Image": "web:1.0", "Init": false } },
        "Mode": { "Replicated": { "Replicas": 2 } }
    })
}

#[tokio::test]
async fn client_writes_reach_the_swarm() {
    let data = json!({ "Name": "a", "Labels": { "x": "y" }, "Data": "aGVsbG8=" });
    for (method, path, body, status, asked) in [
        ("POST", "/services/create", spec(), 201, "create_service"),
        ("POST", "/v1.49/services/web/update?version=7", spec(), 200, "update_service"),
        ("DELETE", "/services/web", Value::Null, 200, "remove_service"),
        ("POST", "/secrets/create", data.clone(), 201, "create_secret"),
        ("POST", "/secrets/a/update?version=3", data.clone(), 200, "update_secret"),
        ("DELETE", "/secrets/a", Value::Null, 204, "remove_secret"),
        ("POST", "/configs/create", data.clone(), 201, "create_config"),
        ("POST", "/configs/a/update?version=3", data, 200, "update_config"),
        ("DELETE", "/configs/a", Value::Null, 204, "remove_config"),
        ("POST", "/networks/create", json!({ "Name": "net" }), 201, "create_network"),
        ("DELETE", "/networks/net", Value::Null, 204, "remove_network"),
        ("POST", "/volumes/create", json!({ "Name": "data" }), 201, "create_volume"),
        ("DELETE", "/volumes/data?force=1", Value::Null, 204, "remove_volume"),
        ("POST", "/volumes/prune", Value::Null, 200, "prune_volumes"),
        ("POST", "/images/10.0.0.1:5000/a/web:1/tag?repo=w&tag=2", Value::Null, 201, "tag_image"),
        ("DELETE", "/images/10.0.0.1:5000/a/web:1", Value::Null, 200, "remove_image"),
        ("POST", "/images/prune", Value::Null, 200, "prune_images"),
        ("GET", "/system/df", Value::Null, 200, "disk_usage"),
        ("POST", "/containers/gone.1.0000000000000000000000004/kill", Value::Null, 404, ""),
    ] {
        let (found, body, written) = send(active(), method, path, &body).await;
        assert_eq!(found.as_u16(), status, "{method} {path}: {body}");
        assert!(written.starts_with(asked), "{method} {path}: {written}");
        assert!(!written.contains("hello"), "{written}");
    }
}

#[tokio::test]
async fn filters_of_volumes_and_prunes_follow_docker_or_are_refused() {
    for (request, filters, status, expected) in [
        ("GET /volumes", r#"{"name":["^da.a$"]}"#, 200, r#""Name":"data""#),
        ("GET /volumes", r#"{"name":["^ata"]}"#, 200, r#""Volumes":[]"#),
        ("GET /volumes", r#"{"dangling":["0","1"]}"#, 400, "invalid filter 'dangling=0,1'"),
        ("POST /volumes/prune", "{}", 200, "all: false"),
        ("POST /volumes/prune", "{}", 200, r#""VolumesDeleted":[]"#),
        ("POST /v1.41/volumes/prune", "{}", 200, "all: true"),
        ("POST /volumes/prune", r#"{"all":["True"]}"#, 200, "all: true"),
        ("POST /volumes/prune", r#"{"all":["yes"]}"#, 400, "invalid filter 'all=yes'"),
        ("POST /volumes/prune", r#"{"label!":["keep"]}"#, 400, "`label!` is not supported"),
        ("POST /images/prune", r#"{"dangling":["0","1"]}"#, 400, "invalid filter"),
        ("POST /images/prune", r#"{"label":["a"]}"#, 200, r#""ImagesDeleted":null"#),
    ] {
        let (method, path) = request.split_once(' ').expect("a request");
        let encoded = Vec::from_iter(filters.bytes().map(|byte| format!("%{byte:02X}"))).concat();
        let path = format!("{path}?filters={encoded}");
        let (found, body, written) = send(active(), method, &path, &Value::Null).await;
        assert_eq!(found.as_u16(), status, "{request} {filters}: {body}");
        assert!((body + &written).contains(expected), "{request} {filters}");
        assert!(written.is_empty() || request.ends_with("/volumes/prune"), "{written}");
    }
}

#[tokio::test]
async fn nothing_that_a_rollback_needs_is_dangling() {
    let revision = skep_wire::pb::Dependent::new("revision", "1a2b", "for a rollback", false);
    for (dependents, is_listed) in [(Vec::new(), true), (vec![revision], false)] {
        for list in ["images/json", "volumes", "networks"] {
            let mut fake = Fake { dependents: dependents.clone(), ..active() };
            fake.images[0].tags.clear();
            let path = format!("/{list}?filters=%7B%22dangling%22:%5B%22true%22%5D%7D");
            let (status, body, _) = send(fake, "GET", &path, &Value::Null).await;
            assert_eq!((status, body.contains("Created")), (StatusCode::OK, is_listed), "{body}");
        }
    }
}

#[tokio::test]
async fn a_services_container_is_killed_by_its_id() {
    let half = format!("{:032x}", 4);
    let path = format!("/containers/{half}{half}/kill");
    let (status, _, written) = send(active(), "POST", &path, &Value::Null).await;
    assert_eq!(status, StatusCode::NO_CONTENT);
    assert!(written.contains("name: \"0000000000000000000000004\", grace_ns: 0"), "{written}");
    let path = format!("/containers/{half}{half}/kill?signal=USR1");
    let (status, body, written) = send(active(), "POST", &path, &Value::Null).await;
    assert_eq!((status, written.as_str()), (StatusCode::NOT_IMPLEMENTED, ""));
    assert!(body.contains("signal USR1 is not supported"), "{body}");
    let path = format!("/containers/{half}{half}");
    let (status, body, _) = send(active(), "DELETE", &path, &Value::Null).await;
    assert_eq!(status, StatusCode::CONFLICT);
    assert!(body.contains("stop the container before removing or force remove"), "{body}");
}

#[tokio::test]
async fn unsafe_fields_are_refused_and_ignored_ones_are_reported() {
    let with = |field: &str, value: Value| {
        let mut spec = spec();
        spec["TaskTemplate"]["ContainerSpec"][field] = value;
        spec
    };
    for (field, value) in [
        ("User", json!("root")),
        ("Groups", json!(["wheel"])),
        ("Privileges", json!({ "CredentialSpec": { "File": "x" } })),
        ("Hosts", json!(["db"])),
        ("DNSConfig", json!({ "Nameservers": ["1.1.1.1"] })),
        ("Isolation", json!("hyperv")),
        ("CapabilityAdd", json!(["CAP_SYS_ADMIN"])),
    ] {
        let (status, body, written) =
            send(active(), "POST", "/services/create", &with(field, value)).await;
        assert_eq!((status, written.as_str()), (StatusCode::BAD_REQUEST, ""), "{field}: {body}");
        assert!(body.contains(field), "{body}");
    }
    for (field, value, warned) in [
        ("TTY", json!(true), true),
        ("OpenStdin", json!(true), true),
        ("StopSignal", json!("SIGINT"), true),
        ("Sysctls", json!({ "net.core.somaxconn": "1024" }), true),
        ("Ulimits", json!([{ "Name": "nofile", "Soft": 1, "Hard": 2 }]), true),
        ("OomScoreAdj", json!(500), true),
        ("Init", json!(true), false),
        ("CapabilityDrop", json!(["ALL"]), false),
        ("CapabilityAdd", json!(["CAP_NET_BIND_SERVICE"]), false),
        ("Privileges", json!({ "NoNewPrivileges": true }), false),
        ("Isolation", json!("default"), false),
        ("DNSConfig", json!({}), false),
    ] {
        let (status, body, _) =
            send(active(), "POST", "/services/create", &with(field, value)).await;
        assert_eq!(status, StatusCode::CREATED, "{field}: {body}");
        let reported = body.contains(&format!("{field} has no effect: "));
        assert_eq!(reported, warned, "{field}: {body}");
    }
}

#[tokio::test]
async fn bodies_are_json_of_bounded_size() {
    let post = |kind: &'static str, body: Vec<u8>| async move {
        let request = Request::post("/services/create").header("content-type", kind);
        let request = request.body(Body::from(body)).expect("a request");
        let router = skep_gateway::router(active().serve());
        let response = router.oneshot(request).await.expect("an answer");
        let status = response.status().as_u16();
        (status, text(response).await)
    };
    for (kind, body, status, message) in [
        ("text/plain", b"{}".to_vec(), 400, "unsupported Content-Type header (text/plain)"),
        ("application/json", b" ".to_vec(), 400, "EOF while parsing"),
        ("application/json; charset=utf-8", b"{".to_vec(), 400, "invalid JSON"),
        ("application/json", b"[0,".repeat(150_000), 400, "more than 200000 values"),
        ("application/json", vec![b' '; 3 << 20], 413, "limit of 2097152 bytes"),
        ("application/json", br#"{"Mode":{"Replicated":{"Replicas":-1}}}"#.to_vec(), 400, "Mode"),
    ] {
        let (found, text) = post(kind, body).await;
        assert_eq!(found, status, "{text}");
        assert!(text.contains(message), "{text}");
    }
}

#[tokio::test]
async fn a_body_may_be_missing_unless_it_replaces_a_spec() {
    for (path, status, message) in [
        ("/exec/none/start", 404, "No such exec instance"),
        ("/swarm/update?version=1", 400, "got EOF while reading request body"),
        ("/nodes/one/update?version=1", 400, "got EOF while reading request body"),
        ("/secrets/one/update?version=1", 400, "got EOF while reading request body"),
    ] {
        let request = Request::post(path).body(Body::empty()).expect("a request");
        let router = skep_gateway::router(active().serve());
        let response = router.oneshot(request).await.expect("an answer");
        let (found, text) = (response.status().as_u16(), text(response).await);
        assert!(found == status && text.contains(message), "{path}: {found} {text}");
    }
}

#[tokio::test]
async fn an_update_names_the_version_it_read() {
    for (query, message) in [
        ("", "invalid service version ''"),
        ("?version=x", "invalid service version 'x'"),
        ("?version=1&rollback=next", "unrecognized rollback option next"),
        ("?version=1&registryAuthFrom=me", "unsupported registryAuthFrom value"),
    ] {
        let path = format!("/services/web/update{query}");
        let (status, body, written) = send(active(), "POST", &path, &spec()).await;
        assert_eq!((status, written.as_str()), (StatusCode::BAD_REQUEST, ""), "{body}");
        assert!(body.contains(message), "{body}");
    }
    let path = "/services/web/update?version=1&rollback=previous&registryAuthFrom=previous-spec";
    let (status, _, written) = send(active(), "POST", path, &spec()).await;
    assert_eq!(status, StatusCode::OK);
    assert!(written.contains("rollback: true") && written.contains("spec: None"), "{written}");
}
