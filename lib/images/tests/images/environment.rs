//! Settings that come from the process's environment: proxies and the system's authorities.

use std::process::Output;

use skep_images::{Auth, HttpOptions, ImagesConfig, Silent};
use tokio::process::Command;

use crate::fake::{Artifact, Fake, basic, certificate, redirect, status};
use crate::http_client::outcome;
use crate::wasm::{TestStore, command, plain};

/// The image that a child process pulls.
const IMAGE: &str = "SKEP_TEST_PULL_IMAGE";
/// A name that only the tests' proxy knows.
const REMOTE: &str = "registry.invalid:5000";

/// Runs the calling test again with only these variables. It then calls [`pulled_as_child`].
async fn pull_in_child(test: &str, image: &str, variables: &[(&str, &str)]) -> Result<(), String> {
    run_in_child(test, &[variables, &[(IMAGE, image)]].concat()).await
}

async fn run_in_child(test: &str, variables: &[(&str, &str)]) -> Result<(), String> {
    let mut child = Command::new(std::env::current_exe().expect("this binary"));
    child.args(["--exact", &format!("environment::{test}")]);
    child.env_clear().envs(variables.iter().copied());
    let Output { status, stdout, .. } = child.output().await.expect("started");
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    if status.success() && stdout.contains("1 passed") { Ok(()) } else { Err(stdout) }
}

/// Returns whether this is the child process, in which case it has pulled the image.
async fn pulled_as_child() -> bool {
    let Ok(image) = std::env::var(IMAGE) else { return false };
    let config = ImagesConfig { insecure_registries: vec![REMOTE.to_owned()], ..plain() };
    TestStore::new(config).store.pull(&image, &Auth::FromConfig, &Silent).await.expect("pull");
    true
}

/// A plain registry on loopback that redirects requests for blobs to `storage`.
async fn local_registry(storage: String) -> String {
    let artifact = Artifact::of(&command(""));
    let registry = Fake::start(move |request| match request.path.contains("/blobs/") {
        true => redirect(&format!("{storage}{}", request.path)),
        false => artifact.answer(request),
    });
    format!("{}/web:1", registry.await.host)
}

#[tokio::test]
async fn a_local_registry_redirects_to_storage_that_the_system_trusts() {
    const TEST: &str = "a_local_registry_redirects_to_storage_that_the_system_trusts";
    if pulled_as_child().await {
        return;
    }
    let server = certificate();
    let artifact = Artifact::of(&command(""));
    let storage = Fake::start_tls(&server, &certificate(), move |request| artifact.answer(request));
    let image = local_registry(format!("https://{}", storage.host)).await;
    let roots = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&roots, server.cert.pem()).expect("written");
    let variables = [("SSL_CERT_FILE", roots.path().to_str().expect("UTF-8"))];
    pull_in_child(TEST, &image, &variables).await.expect("trusted");
    let error = pull_in_child(TEST, &image, &[]).await.expect_err("not trusted");
    assert!(error.contains("invalid peer certificate"), "{error}");
}

#[tokio::test]
async fn the_proxy_is_chosen_for_each_hop() {
    const TEST: &str = "the_proxy_is_chosen_for_each_hop";
    if pulled_as_child().await {
        return;
    }
    let artifact = Artifact::of(&command(""));
    let proxy = Fake::start(move |request| match request.method.as_str() {
        "CONNECT" => status("403 Forbidden", ""),
        _ => artifact.answer(request),
    })
    .await;
    let address = format!("ann:secret@{}", proxy.host);
    let variables = [
        ("HTTP_PROXY", address.as_str()),
        ("https_proxy", address.as_str()),
        ("NO_PROXY", "registry.invalid:5001, .registry.invalid"),
    ];
    let image = local_registry(format!("http://{REMOTE}")).await;
    pull_in_child(TEST, &image, &variables).await.expect("through the proxy");
    let blobs = format!("http://{REMOTE}/v2/web/blobs/");
    let seen = proxy.seen();
    assert!(seen.len() == 2 && seen.iter().all(|it| it.path.starts_with(&blobs)), "{seen:?}");

    let image = local_registry("https://registry.invalid".to_owned()).await;
    let error = pull_in_child(TEST, &image, &variables).await.expect_err("the proxy refuses");
    assert!(error.contains(&format!("through the proxy `{}`", proxy.host)), "{error}");
    let seen = proxy.seen();
    assert_eq!(seen.last().map(|it| it.path.as_str()), Some("registry.invalid:443"));
    assert!(seen.iter().all(|it| it.proxy_authorization == Some(basic("ann", "secret"))));
}

#[tokio::test]
async fn a_client_needs_the_systems_roots_only_for_a_server_or_proxy_with_tls() {
    const TEST: &str = "a_client_needs_the_systems_roots_only_for_a_server_or_proxy_with_tls";
    const EXPECTED: &str = "SKEP_TEST_OUTCOME";
    if let Ok(expected) = std::env::var(EXPECTED) {
        let (url, mut options) = (format!("http://{REMOTE}/"), HttpOptions::default());
        let found = outcome(&options, &url).await;
        assert!(found.contains(&expected), "{found}");
        options.ignores_http_proxy = true;
        options.client(&url.parse().expect("a URL")).expect("it needs neither proxy nor roots");
        return;
    }
    let server = certificate();
    let encrypted = Fake::start_tls(&server, &server, |_| status("200 OK", ""));
    let plain = Fake::start(|_| status("200 OK", "")).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("UTF-8");
    for (proxy, roots, expected) in [
        (format!("https://{}", encrypted.host), server.cert.pem(), "200 OK"),
        (format!("https://{}", encrypted.host), String::new(), "`SSL_CERT_FILE`"),
        (format!("http://{}", plain.host), String::new(), "200 OK"),
        (format!("socks5://{}", plain.host), String::new(), "`HTTP_PROXY`"),
    ] {
        std::fs::write(path, roots).expect("written");
        let variables =
            [("HTTP_PROXY", proxy.as_str()), ("SSL_CERT_FILE", path), (EXPECTED, expected)];
        run_in_child(TEST, &variables).await.expect(&proxy);
    }
}
