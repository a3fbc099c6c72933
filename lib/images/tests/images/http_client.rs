//! The rules of every HTTP client. Those that depend on variables are in `environment`.

use skep_images::{HttpOptions, Redirects, Roots, http_error_cause};

use crate::fake::{Fake, Request, basic, certificate, redirect, status};

/// Redirects `/?LOCATION` to that location, and `/loop` to itself.
fn respond(request: &Request) -> Vec<u8> {
    match request.path.split_once('?') {
        Some((_, location)) => redirect(location),
        None if request.path == "/loop" => redirect("/loop"),
        None => status("200 OK", ""),
    }
}

/// The response's status, or the cause of the error.
pub(crate) async fn outcome(options: &HttpOptions, url: &str) -> String {
    match options.client(&url.parse().expect(url)) {
        Ok(client) => {
            let response = client.get(url).send().await;
            response.map_or_else(http_error_cause, |response| response.status().to_string())
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn a_client_follows_only_its_redirects_and_trusts_only_its_roots() {
    let (trusted, unknown) = (certificate(), certificate());
    let [first, other, untrusted] =
        [&trusted, &trusted, &unknown].map(|server| Fake::start_tls(server, server, respond));
    let plain = Fake::start(respond).await;
    let mut options =
        HttpOptions { tls: Roots::Pem(&trusted.cert.pem()).tls(), ..Default::default() };
    for (redirects, location, expected) in [
        (Redirects::default(), "/end".to_owned(), "307 Temporary Redirect"),
        (Redirects::WithinOrigin, "/end".to_owned(), "200 OK"),
        (Redirects::WithinOrigin, "/loop".to_owned(), "too many redirects"),
        (Redirects::WithinOrigin, format!("https://{}/", other.host), "another origin"),
        (Redirects::Anywhere, format!("https://{}/", other.host), "200 OK"),
        (Redirects::Anywhere, "/loop".to_owned(), "too many redirects"),
        (Redirects::Anywhere, format!("https://{}/", untrusted.host), "invalid peer certificate"),
        (Redirects::Anywhere, format!("http://{}/", plain.host), "scheme is not allowed"),
    ] {
        options.redirects = redirects;
        let found = outcome(&options, &format!("https://{}/?{location}", first.host)).await;
        assert!(
            found.contains(expected) && !found.contains('?'),
            "{redirects:?} {location}: {found}"
        );
    }
    let seen = other.seen();
    assert!(seen.len() == 1 && plain.seen().is_empty(), "{seen:?}");
    let head = &seen[0].head;
    assert!(head.contains("user-agent: skep/") && !head.contains("referer"), "{head}");
    assert!(Roots::Pem("no certificate").tls().is_none());
}

#[tokio::test]
async fn a_download_sends_its_password_only_to_its_origin_on_every_hop() {
    let (first, other) = (Fake::start(respond).await, Fake::start(respond).await);
    let (own, foreign) = (&first.host, &other.host);
    let options = HttpOptions::default();
    let url = format!("http://ann:p%40ss@{own}/?http://{own}/?http://{foreign}/?/end");
    let response = options.get(&url.parse().expect("a URL")).await.expect("followed");
    assert_eq!(response.url().as_str(), format!("http://{foreign}/end"));
    for (server, expected) in [(&first, Some(basic("ann", "p@ss"))), (&other, None)] {
        let seen = server.seen();
        assert_eq!(seen.len(), 2);
        for request in seen {
            assert_eq!(request.authorization, expected);
            assert!(!request.head.contains("referer"), "{request:?}");
        }
    }
    let endless = options.get(&format!("http://{own}/loop").parse().expect("a URL")).await;
    assert_eq!(endless.expect_err("endless"), "it redirects more than 10 times");
}
