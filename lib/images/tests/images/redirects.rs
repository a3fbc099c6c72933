//! Credentials and trust on each hop of a redirect.

use std::fs;
use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use skep_api::{SecretBytes, Tenant};
use skep_images::{Auth, ImagesConfig, RegistryOptions, Silent};

use crate::fake::{Artifact, Fake, Request, basic, certificate, ok, redirect, status, with_header};
use crate::wasm::{TestStore, command, plain, shown};

fn password() -> Auth {
    Auth::Password { user: "ann".to_owned(), password: SecretBytes::new(b"secret".to_vec()) }
}

/// Another origin, which redirects each request within itself before it serves it.
async fn storage() -> Fake {
    let artifact = Artifact::of(&command(""));
    Fake::start(move |request| {
        let Some(path) = request.path.strip_prefix("/edge") else {
            return redirect(&format!("/edge{}", request.path));
        };
        match request.method.as_str() {
            "HEAD" => status("404 Not Found", ""),
            "POST" => with_header("202 Accepted", "location: /upload", ""),
            "PUT" => status("201 Created", ""),
            _ if path.starts_with("/token") => ok("a/b", br#"{"token": "t"}"#),
            _ if path.contains("/referrers/") => {
                with_header("200 OK", "link: </next>; rel=next", "{}")
            }
            _ => artifact.answer(request),
        }
    })
    .await
}

/// Redirects everything below `/v2/` to `target`, for clients that send `expected`.
async fn registry(target: &Fake, challenge: String, expected: String) -> Fake {
    let target = target.host.clone();
    Fake::start(move |request| match request.path.as_str() {
        _ if request.authorization.as_ref() != Some(&expected) => {
            with_header("401 No", &format!("www-authenticate: {challenge}"), "")
        }
        "/v2/" => ok("a/b", b"{}"),
        path => redirect(&format!("http://{target}{path}")),
    })
    .await
}

fn has_credentials(request: &Request) -> bool {
    request.authorization.is_some() || request.has_client_certificate
}

#[tokio::test]
async fn no_request_takes_a_password_or_a_token_to_another_origin() {
    let storage = storage().await;
    let target = storage.host.clone();
    let tokens = Fake::start(move |request| redirect(&format!("http://{target}{}", request.path)));
    let tokens = tokens.await;
    for (challenge, expected) in [
        ("Basic realm=\"r\"".to_owned(), basic("ann", "secret")),
        (format!("Bearer realm=\"http://{}/token\"", tokens.host), "Bearer t".to_owned()),
    ] {
        let registry = registry(&storage, challenge, expected).await;
        let name = format!("{}/web:1", registry.host);
        let test = TestStore::new(plain());
        let auth = password();
        test.store.check_login(&registry.host, &auth).await.expect("login");
        test.store.resolve(&name, &auth).await.expect("resolve");
        let image = test.store.pull(&name, &auth, &Silent).await.expect("pull");
        test.store.push(&name, &auth, &Silent).await.expect("push");
        test.store.is_signed(&name, image.digest, &auth, &[]).await.expect_err("no second page");
    }
    let seen = storage.seen();
    for (method, path) in [
        ("GET", "/edge/token"),
        ("HEAD", "/edge/v2/web/manifests/"),
        ("GET", "/edge/v2/web/manifests/"),
        ("GET", "/edge/v2/web/blobs/"),
        ("HEAD", "/edge/v2/web/blobs/"),
        ("POST", "/edge/v2/web/blobs/uploads/"),
        ("PUT", "/edge/upload"),
        ("PUT", "/edge/v2/web/manifests/"),
        ("GET", "/edge/v2/web/referrers/"),
        ("GET", "/edge/next"),
    ] {
        let mut requests = seen.iter();
        assert!(
            requests.any(|it| it.method == method && it.path.starts_with(path)),
            "{method} {path}"
        );
    }
    assert!(!seen.iter().any(has_credentials), "{seen:?}");
    assert!(seen.iter().any(|it| it.path.starts_with("/edge/upload") && it.body == command("")));
    assert!(tokens.seen().iter().all(has_credentials));
}

#[tokio::test]
async fn credentials_are_sent_again_when_a_redirect_returns_to_the_registry() {
    let address = Arc::new(OnceLock::<String>::new());
    let home = address.clone();
    let other = Fake::start(move |request| {
        redirect(&format!("http://{}{}", home.get().expect("set"), request.path))
    })
    .await;
    let other_host = other.host.clone();
    let artifact = Artifact::of(&command(""));
    let registry = Fake::start(move |request| match request.path.as_str() {
        _ if request.authorization.is_none() => {
            with_header("401 No", "www-authenticate: Basic", "")
        }
        path if path.starts_with("/v2/web") => redirect(&format!("http://{other_host}/back{path}")),
        _ => artifact.answer(request),
    })
    .await;
    address.set(registry.host.clone()).expect("unset");
    let name = format!("{}/web:1", registry.host);
    TestStore::new(plain()).store.pull(&name, &password(), &Silent).await.expect("pull");
    assert!(!other.seen().iter().any(has_credentials));
}

#[tokio::test]
async fn an_identity_token_is_not_redirected_to_another_origin() {
    let storage = storage().await;
    let location = format!("http://{}/token", storage.host);
    let tokens = Fake::start(move |_| redirect(&location)).await;
    let challenge = format!("Bearer realm=\"http://{}/\"", tokens.host);
    let registry = registry(&storage, challenge, "Bearer t".to_owned()).await;
    let header = base64::prelude::BASE64_URL_SAFE.encode(r#"{"identitytoken": "secret"}"#);
    let auth = Auth::from_header(&header).expect("valid");
    let test = TestStore::new(plain());
    let error = shown(test.store.check_login(&registry.host, &auth).await.expect_err("refused"));
    assert!(error.contains("must not receive the identity token"), "{error}");
    assert!(storage.seen().is_empty());
}

#[tokio::test]
async fn a_redirect_loop_ends() {
    let registry = Fake::start(|request| redirect(&request.path)).await;
    let test = TestStore::new(plain());
    let login = test.store.check_login(&registry.host, &Auth::FromConfig).await;
    assert!(shown(login.expect_err("a loop")).contains("redirects more than 5 times"));
    assert_eq!(registry.seen().len(), 6);
}

#[tokio::test]
async fn certificates_and_insecure_registry_apply_only_to_the_host_and_port_that_they_name() {
    let server = certificate();
    let client = certificate();
    let artifact = Artifact::of(&command(""));
    let storage = Fake::start_tls(&server, &client, move |request| artifact.answer(request));
    let target = storage.host.clone();
    let registry = Fake::start_tls(&server, &client, move |request| match request.path.as_str() {
        "/v2/" => ok("a/b", b"{}"),
        path => redirect(&format!("https://{target}{path}")),
    });
    let certs = tempfile::tempdir().expect("a directory");
    let install = |fake: &Fake, file: &str, pem: String| {
        let directory = certs.path().join(&fake.host);
        fs::create_dir_all(&directory).expect("created");
        fs::write(directory.join(file), pem).expect("written");
    };
    let options =
        RegistryOptions { certificate_dirs: vec![certs.path().to_owned()], ..Default::default() };
    let name = format!("{}/web:1", registry.host);
    let pull = async |insecure: &[&Fake]| {
        let insecure_registries = insecure.iter().map(|fake| fake.host.clone()).collect();
        let test = TestStore::with(ImagesConfig { insecure_registries, ..plain() }, &options);
        test.store.pull(&name, &Auth::FromConfig, &Silent).await.map(drop).map_err(shown)
    };
    install(&registry, "ca.crt", server.cert.pem());
    install(&registry, "client.cert", client.cert.pem());
    install(&registry, "client.key", client.signing_key.serialize_pem());
    for insecure in [&[][..], &[&registry]] {
        let error = pull(insecure).await.expect_err("the storage is not trusted");
        assert!(error.contains(&format!("certs.d/{}/ca.crt", storage.host)), "{error}");
    }
    pull(&[&storage]).await.expect("not verified");
    install(&storage, "ca.crt", server.cert.pem());
    pull(&[]).await.expect("trusted");
    assert!(registry.seen().iter().all(|request| request.has_client_certificate));
    assert!(!storage.seen().iter().any(has_credentials));

    // A tenant trusts the same authorities, but does not present the daemon's certificate.
    let mut tenant = Tenant::new("ann".to_owned(), "ann");
    tenant.set("registries", &format!("{},{}", registry.host, storage.host)).expect("valid");
    let (node, earlier) = (TestStore::with(plain(), &options), registry.seen().len());
    let store = node.store.for_tenant(&tenant.storage());
    store.prove_access(&name, &Auth::FromConfig).await.expect("served to anyone");
    assert!(!registry.seen()[earlier..].iter().any(|request| request.has_client_certificate));
}
