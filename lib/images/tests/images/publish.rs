//! The client's own push, through `oci-client`.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use serde_json::{Value, json};
use skep_api::SecretBytes;
use skep_images::{Auth, ImagesConfig, Silent, SourceImage};

use crate::fake::{
    Fake, MANIFEST, Request, basic, certificate, digest, ok, redirect, status, with_header,
};
use crate::published::{CONTAINER, TAR};
use crate::wasm::{TestStore, command, plain, shown};

/// An empty repository that keeps one manifest.
fn repository() -> impl Fn(&Request) -> Vec<u8> {
    let manifest = Mutex::new(Vec::new());
    move |request| match (request.method.as_str(), request.path.contains("/manifests/")) {
        ("POST", _) => with_header("202 Accepted", "location: /upload", ""),
        ("PUT", is_manifest) => {
            if is_manifest {
                manifest.lock().clone_from(&request.body);
            }
            with_header("201 Created", "location: /stored", "")
        }
        (_, true) => ok(MANIFEST, &manifest.lock()),
        (_, false) => status("404 Not Found", ""),
    }
}

/// Like GitLab's registry, with only the types that the OCI image specification requires.
fn strict() -> impl Fn(&Request) -> Vec<u8> {
    let answer = repository();
    move |request| {
        let manifest: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        let layers = manifest["layers"].as_array().into_iter().flatten();
        let mut types =
            layers.chain([&manifest["config"]]).filter_map(|it| it["mediaType"].as_str());
        match types.find(|kind| ![CONTAINER, TAR].contains(kind)) {
            Some(kind) => refusal(&json!(format!("unknown media type: {kind}"))),
            None => answer(request),
        }
    }
}

fn refusal(detail: &Value) -> Vec<u8> {
    let error = json!({"code": "OWN_CODE", "message": "manifest invalid", "detail": detail});
    status("400 Bad Request", &json!({"errors": [error]}).to_string())
}

fn protected(answer: impl Fn(&Request) -> Vec<u8>) -> impl Fn(&Request) -> Vec<u8> {
    move |request| match request.authorization == Some(basic("ann", "secret")) {
        true => answer(request),
        false => with_header("401 No", "www-authenticate: Basic realm=\"r\"", ""),
    }
}

/// Redirects each request within its origin first, after which reqwest would restore credentials.
fn storage() -> impl Fn(&Request) -> Vec<u8> {
    let answer = repository();
    move |request| match request.path.starts_with("/edge") {
        true => answer(request),
        false => redirect(&format!("/edge{}", request.path)),
    }
}

async fn publish(registry: &Fake, user: &str, config: ImagesConfig) -> Result<(), String> {
    let (test, name) = (TestStore::new(config), format!("{}/web:1", registry.host));
    let image = test.store.load(&name, command("").as_slice()).await.expect("load");
    let password = SecretBytes::new(b"secret".to_vec());
    let auth = Auth::Password { user: user.to_owned(), password };
    let digest = Box::pin(test.store.publish(&name, &auth, &Silent)).await.map_err(shown)?;
    assert_eq!(digest, image.digest);
    Ok(())
}

fn is_from_oci_client(request: &Request) -> bool {
    request.head.contains("user-agent: oci-client/")
}

#[tokio::test]
async fn oci_client_makes_every_request_after_the_first() {
    let (server, ca) = (certificate(), tempfile::NamedTempFile::new().expect("a file"));
    std::fs::write(&ca, server.cert.pem()).expect("written");
    let encrypted = Fake::start_tls(&server, &server, protected(repository()));
    publish(&encrypted, "ann", plain()).await.expect_err("an unknown authority");
    for registry in [encrypted, Fake::start(protected(repository())).await] {
        let config = ImagesConfig { ca_files: vec![ca.path().to_owned()], ..plain() };
        publish(&registry, "ann", config).await.expect("pushed");
        let seen = registry.seen();
        assert!(seen[1..].iter().all(is_from_oci_client), "{seen:?}");
        assert!(seen.iter().any(|request| request.body == command("")));
    }
}

#[tokio::test]
async fn redirects_and_upload_locations_get_no_credentials() {
    let server = certificate();
    let encrypted = Fake::start_tls(&server, &server, storage());
    for (scheme, other) in [("https", encrypted), ("http", Fake::start(storage()).await)] {
        for redirects in [true, false] {
            let (origin, own) = (format!("{scheme}://{}", other.host), repository());
            let answer = protected(move |request| match request.method.as_str() {
                _ if redirects => redirect(&format!("{origin}{}", request.path)),
                "POST" => with_header("202 Accepted", &format!("location: {origin}/upload"), ""),
                _ => own(request),
            });
            let registry = Fake::start_tls(&server, &server, answer);
            let insecure_registries = vec![registry.host.clone(), other.host.clone()];
            let config = ImagesConfig { insecure_registries, ..plain() };
            publish(&registry, "ann", config).await.expect("pushed");
            assert!(registry.seen().iter().any(is_from_oci_client));
        }
        let seen = other.seen();
        assert!(seen.iter().any(|request| request.body == command("")));
        assert!(seen.iter().all(|request| request.authorization.is_none()), "{seen:?}");
    }
}

#[tokio::test]
async fn an_identity_token_renews_an_expired_token_and_stays_at_the_token_service() {
    let issued = AtomicUsize::new(0);
    let issue = move |_: &Request| {
        status("200 OK", &format!(r#"{{"token": "t{}"}}"#, issued.fetch_add(1, Ordering::SeqCst)))
    };
    let (tokens, answer) = (Fake::start(issue).await, repository());
    let challenge = format!("www-authenticate: Bearer realm=\"http://{}/\"", tokens.host);
    let registry = Fake::start(move |request| match request.authorization.as_deref() {
        Some("Bearer t0") if request.method != "PUT" => answer(request),
        Some("Bearer t1") => answer(request),
        _ => with_header("401 No", &challenge, ""),
    })
    .await;
    publish(&registry, "<token>", plain()).await.expect("pushed");
    assert!(tokens.seen().iter().all(|request| request.body.ends_with(b"refresh_token=secret")));
    let seen = registry.seen();
    assert!(seen.iter().flat_map(|it| &it.authorization).all(|it| it.starts_with("Bearer t")));
    assert!(seen.last().is_some_and(is_from_oci_client));
}

#[tokio::test]
async fn a_push_succeeds_only_if_the_tag_then_names_the_image() {
    for (response, expected) in
        [(ok(MANIFEST, b"{}"), "the tag `1` names"), (status("404 Not Found", ""), "NotFound")]
    {
        let answer = repository();
        let registry = Fake::start(move |request| {
            let is_read = request.path.contains("/manifests/") && request.method != "PUT";
            if is_read { response.clone() } else { answer(request) }
        })
        .await;
        let error = publish(&registry, "ann", plain()).await.expect_err("not stored");
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn an_image_that_a_strict_registry_refuses_arrives_with_standard_types() {
    let root = tempfile::tempdir().expect("a directory");
    let (wasm, files) = (root.path().join("wasm"), root.path().join("files"));
    std::fs::write(&wasm, command("a")).expect("written");
    std::fs::create_dir(&files).expect("created");
    std::fs::write(files.join("index.html"), "home").expect("written");
    let archive = |image: SourceImage| {
        let mut archive = Vec::new();
        image.write(&mut archive).expect("written");
        archive
    };
    let site = archive(SourceImage::site(&files, Some("index.html")));
    for content in [site, archive(SourceImage::interpreted(&wasm, &files, &files)), command("a")] {
        let (test, registry) = (TestStore::new(plain()), Fake::start(strict()).await);
        let name = format!("{}/web:1", registry.host);
        test.store.load(&name, content.as_slice()).await.expect("loaded");
        let pushed = Box::pin(test.store.push(&name, &Auth::FromConfig, &Silent)).await;
        let published = Box::pin(test.store.publish(&name, &Auth::FromConfig, &Silent)).await;
        let pushed = pushed.expect("pushed").to_string();
        assert_eq!(published.expect("published").to_string(), pushed);

        let (uploads, tag) = (registry.seen(), pushed.clone());
        let copy = Fake::start(move |request| {
            let wanted = request.path.rsplit('/').next().filter(|it| *it != "1").unwrap_or(&tag);
            let found = uploads.iter().find(|upload| digest(&upload.body) == wanted);
            ok(MANIFEST, found.map_or(b"{}", |upload| &upload.body))
        })
        .await;
        let (other, copied) = (TestStore::new(plain()), format!("{}/web:1", copy.host));
        let image = Box::pin(other.store.pull(&copied, &Auth::FromConfig, &Silent)).await;
        assert_eq!(image.expect("pulled").digest.to_string(), pushed);
        let needs = test.store.requirements(&name).expect("known").needs;
        assert_eq!(other.store.requirements(&copied).expect("known").needs, needs);
        let own = test.store.runnable(&name).await.expect("unpacked");
        let pulled = other.store.runnable(&copied).await.expect("unpacked");
        assert_eq!((&pulled.app, &pulled.defaults), (&own.app, &own.defaults));
        assert_eq!(pulled.parts.first().map(|it| it.digest), own.parts.first().map(|it| it.digest));
        assert_eq!(pulled.mount().map(|(at, _)| at), own.mount().map(|(at, _)| at));
    }
}

#[tokio::test]
async fn a_refusal_shows_the_registrys_detail_escaped_and_bounded() {
    for (detail, expected) in [
        (json!("tag `1` is immutable"), "manifest invalid: tag `1` is immutable"),
        (json!({"limit": 5}), r#"manifest invalid: {"limit":5}"#),
        (json!("a\n\u{1b}[2J\u{202e}"), r"a\n\u{1b}[2J\u{202e}"),
        (json!("x".repeat(50_000)), "xx..."),
    ] {
        let answer = repository();
        let registry = Fake::start(move |request| match request.path.contains("/manifests/") {
            true => refusal(&detail),
            false => answer(request),
        })
        .await;
        let error = publish(&registry, "ann", plain()).await.expect_err("refused");
        assert!(error.contains(expected) && error.len() < 1000, "{error}");
    }
}
