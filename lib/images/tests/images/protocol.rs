//! Expiring tokens, rate limits, broken connections and mirrors.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use base64::Engine as _;
use skep_images::{Auth, RegistryOptions, Silent};

use crate::fake::{Artifact, Fake, Request, digest, endless, ok, status, with_header};
use crate::wasm::{TestStore, command, plain, shown};

/// A registry with one image, whose responses `habit` may replace.
async fn serve(
    habit: impl Fn(&Request) -> Option<Vec<u8>> + Send + Sync + 'static,
) -> (Fake, String) {
    let artifact = Artifact::of(&command(""));
    let fake = Fake::start(move |request| {
        habit(request).unwrap_or_else(|| match request.method.as_str() {
            "HEAD" => status("404 Not Found", ""),
            "POST" => with_header("202 Accepted", "location: /upload", ""),
            "PUT" => status("201 Created", ""),
            _ => artifact.answer(request),
        })
    })
    .await;
    let name = format!("{}/web:1", fake.host);
    (fake, name)
}

fn auth(json: &str) -> Auth {
    Auth::from_header(&base64::engine::general_purpose::URL_SAFE.encode(json)).expect("valid")
}

fn challenge(service: &Fake) -> Vec<u8> {
    let header = format!(r#"www-authenticate: Bearer realm="http://{}/""#, service.host);
    with_header("401 Unauthorized", &header, "")
}

#[tokio::test]
async fn an_identity_token_renews_tokens_that_last_one_request() {
    let valid = Arc::new(AtomicUsize::new(0));
    let issued = valid.clone();
    let service =
        Fake::start(move |request| match request.body.ends_with(b"refresh_token=a%26b") {
            true => {
                ok("a/b", format!(r#"{{"access_token": "{}"}}"#, issued.load(SeqCst)).as_bytes())
            }
            false => status("401 Unauthorized", ""),
        })
        .await;
    let (fake, name) = serve(move |request| {
        if request.authorization == Some(format!("Bearer {}", valid.load(SeqCst))) {
            valid.fetch_add(1, SeqCst);
            return None;
        }
        (request.path != "/v2/").then(|| challenge(&service))
    })
    .await;
    let (test, auth) = (TestStore::new(plain()), auth(r#"{"identitytoken": "a&b"}"#));
    test.store.pull(&name, &auth, &Silent).await.unwrap();
    test.store.push(&name, &auth, &Silent).await.unwrap();
    let uploads = fake.seen().iter().filter(|request| request.body == command("")).count();
    assert_eq!(uploads, 2, "one with the expired token and one with the new one");
}

#[tokio::test]
async fn a_challenge_after_a_redirect_gets_no_credentials() {
    let service = Fake::start(|_| ok("a/b", br#"{"token": "t"}"#)).await;
    let response = challenge(&service);
    let location =
        format!("location: http://{}/", Fake::start(move |_| response.clone()).await.host);
    let redirect = with_header("307 Temporary Redirect", &location, "");
    let (_, name) =
        serve(move |request| request.path.contains("blobs").then(|| redirect.clone())).await;
    let test = TestStore::new(plain());
    test.store.pull(&name, &auth(r#"{"password": "p"}"#), &Silent).await.unwrap_err();
    assert!(service.seen().is_empty());
}

#[tokio::test]
async fn every_request_is_repeated_after_a_short_retry_after() {
    for code in ["429 Too Many Requests", "503 Service Unavailable"] {
        let count = AtomicUsize::new(0);
        let busy = move || with_header(code, "retry-after: 0", "");
        let (fake, name) =
            serve(move |_| count.fetch_add(1, SeqCst).is_multiple_of(2).then(busy)).await;
        TestStore::new(plain()).store.pull(&name, &Auth::FromConfig, &Silent).await.unwrap();
        assert_eq!(fake.seen().len(), 8);
    }
}

#[tokio::test]
async fn a_long_retry_after_stops_further_requests() {
    let (fake, name) =
        serve(|_| Some(with_header("429 Too Many Requests", "retry-after: 3600", ""))).await;
    let test = TestStore::new(plain());
    for reason in ["retry after 3600 s", "not to be contacted"] {
        let error = shown(test.store.pull(&name, &Auth::FromConfig, &Silent).await.unwrap_err());
        assert!(error.contains(reason), "{error}");
    }
    assert_eq!(fake.seen().len(), 1);
}

#[tokio::test]
async fn a_download_resumes_with_or_without_ranges() {
    for has_ranges in [true, false] {
        let wasm = command("");
        let (fake, name) = serve(move |request| match &request.range {
            None if request.path.ends_with(&digest(&wasm)) => Some(endless("200 OK", &wasm[..9])),
            Some(_) if has_ranges => {
                let head = format!("206 Partial\r\ncontent-range: bytes 9-{}/*", wasm.len() - 1);
                Some(endless(&head, &wasm[9..]))
            }
            _ => None,
        })
        .await;
        TestStore::new(plain()).store.pull(&name, &Auth::FromConfig, &Silent).await.unwrap();
        assert_eq!(fake.seen().last().unwrap().range.as_deref(), Some("bytes=9-"));
    }
}

#[tokio::test]
async fn twenty_pulls_at_once_fetch_one_manifest() {
    let ((fake, name), test) = (serve(|_| None).await, TestStore::new(plain()));
    let auth = Auth::FromConfig;
    let pulls = (0..20).map(|_| test.store.pull(&name, &auth, &Silent));
    futures_util::future::try_join_all(pulls).await.unwrap();
    assert_eq!(fake.seen().iter().filter(|request| request.path.contains("manifests")).count(), 1);
}

#[tokio::test]
async fn mirrors_come_first_and_get_no_credentials() {
    let (origin, name) = serve(|_| None).await;
    let (good, _) = serve(|_| None).await;
    let basic = r#"www-authenticate: Basic realm="m""#;
    let (closed, _) = serve(move |_| Some(with_header("401 Unauthorized", basic, ""))).await;
    for (mirrors, uses_origin) in [(vec![&closed, &good], false), (vec![&closed], true)] {
        let options = RegistryOptions {
            mirrors: mirrors
                .iter()
                .map(|at| format!("{}=http://{}", origin.host, at.host))
                .collect(),
            ..Default::default()
        };
        let test = TestStore::with(plain(), &options);
        let image = test.store.pull(&name, &auth(r#"{"password": "p"}"#), &Silent).await.unwrap();
        assert_eq!(image.tags, [name.as_str()]);
        assert_eq!(!origin.seen().is_empty(), uses_origin);
    }
    assert!(closed.seen().iter().all(|request| request.authorization.is_none()));
}
