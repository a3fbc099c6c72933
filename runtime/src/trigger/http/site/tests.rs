//! Requests for a site on disk.

use std::fs;

use tokio_util::task::TaskTracker;

use super::*;

fn large() -> String {
    "0123456789".repeat(20_000)
}

fn site() -> (tempfile::TempDir, Site) {
    let outer = tempfile::tempdir().unwrap();
    let root = outer.path().join("site");
    fs::create_dir_all(root.join("docs")).unwrap();
    for name in ["index.html", "404.html", "a b.html", "docs/index.html", ".env", "../key.txt"] {
        fs::write(root.join(name), name).unwrap();
    }
    fs::write(root.join("large.css"), large()).unwrap();
    std::os::unix::fs::symlink("../key.txt", root.join("link.txt")).unwrap();
    (outer, open(&root))
}

fn open(root: &std::path::Path) -> Site {
    let root = cap_std::fs::Dir::open_ambient_dir(root, cap_std::ambient_authority()).unwrap();
    let env = [("PUBLIC_A", "\"é"), ("KEY", "x"), ("NOT_PUBLIC_A", "x")];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let settings = StaticSite { fallback: Some("index.html".to_owned()) };
    Site::new(root, MemoryBudget::standalone(skep_api::Bytes::mib(8)), &env, &settings).unwrap()
}

/// A site with these further files, as Skep 0.4.0 packed them. `-> TARGET` makes a link.
fn site_with(files: &[(&str, &str)]) -> (tempfile::TempDir, Site) {
    let (outer, _) = site();
    let root = outer.path().join("site");
    for (name, text) in files {
        fs::create_dir_all(root.join(name).with_file_name("")).unwrap();
        match text.strip_prefix("-> ") {
            Some(target) => std::os::unix::fs::symlink(target, root.join(name)).unwrap(),
            None => fs::write(root.join(name), text).unwrap(),
        }
    }
    (outer, open(&root))
}

/// The status, and the location or the body.
async fn shown(site: &Site, text: &str) -> String {
    let response = send(site, text).await;
    let location = response.headers().get("location").map(HeaderValue::as_bytes);
    let rest = String::from_utf8_lossy(location.unwrap_or(response.body()));
    format!("{} {}", response.status().as_u16(), rest.trim_end())
}

/// `text` is a method and a path, followed by headers, each after a `|`.
async fn send(site: &Site, text: &str) -> Response<bytes::Bytes> {
    let mut lines = text.split('|').map(|line| line.split_once(' ').unwrap());
    let (method, path) = lines.next().unwrap();
    let request = http::Request::builder().method(method).uri(path);
    let request = lines.fold(request, |request, (name, value)| request.header(name, value));
    let (request, ()) = request.body(()).unwrap().into_parts();
    let (head, body) = site.respond(&request, TaskTracker::new().token()).await.into_parts();
    Response::from_parts(head, body.collect().await.unwrap().to_bytes())
}

#[tokio::test]
async fn paths_conditions_and_ranges_select_the_content() {
    let (_directory, site) = site();
    let tag = send(&site, "GET /").await.headers()["etag"].to_str().unwrap().to_owned();
    for (request, expected) in [
        ("GET /a%20b?x", "200 a b.html"),
        ("GET /docs/", "200 docs/index.html"),
        ("GET /docs", "301 "),
        ("GET /users/7", "200 index.html"),
        ("GET /users/a.b|accept text/html", "200 index.html"),
        ("GET /gone.js|if-none-match *|range bytes=0-0", "404 404.html"),
        ("GET /.well-known/skep/env.json", r#"200 {"PUBLIC_A":"\"é"}"#),
        ("GET /.env", "404 404.html"),
        ("GET /%2e%2e%2fkey.txt", "404 404.html"),
        ("GET /link.txt", "404 404.html"),
        ("GET /%00", "404 404.html"),
        ("POST /", "405 use GET or HEAD\n"),
        ("HEAD /|range bytes=0-0", "200 "),
        ("GET /|if-none-match \"x\", W/TAG|range bytes=0-0", "304 "),
        ("GET /|if-match W/TAG", "412 "),
        ("GET /|if-match TAG|if-range TAG|range bytes=1-2", "206 nd"),
        ("GET /|if-range W/TAG|range bytes=1-2", "200 index.html"),
        ("GET /|range bytes=-4", "206 html"),
        ("GET /|range bytes=6-99999999999999999999999", "206 html"),
        ("GET /|range bytes=10-", "416 "),
        ("GET /|range bytes=-0", "416 "),
        ("GET /|range bytes=2-1", "200 index.html"),
        ("GET /|range bytes=0-1,3-4", "200 index.html"),
        ("GET /large.css|accept-encoding gzip|range bytes=65535-65537", "206 567"),
    ] {
        let response = send(&site, &request.replace("TAG", &tag)).await;
        let body = String::from_utf8_lossy(response.body());
        assert_eq!(format!("{} {body}", response.status().as_u16()), expected, "{request}");
    }
    assert_eq!(send(&site, "GET /docs?a").await.headers()["location"], "./docs/?a");
    assert_eq!(send(&site, "HEAD /").await.headers()["content-length"], "10");
    let missing = send(&site, "GET /gone.js").await;
    assert!(missing.headers().get_all("vary").iter().any(|name| name == "accept"));
}

#[tokio::test]
async fn a_compressed_file_has_the_same_content_and_another_tag() {
    let (_directory, site) = site();
    let whole = send(&site, "GET /large.css|accept-encoding gzip;q=0, *").await;
    assert_eq!(*whole.body(), large());
    assert_eq!(whole.headers()["content-type"], "text/css; charset=utf-8");
    let gzip = send(&site, "GET /large.css|accept-encoding br, gzip").await;
    assert_eq!(gzip.headers()["content-encoding"], "gzip");
    assert_ne!(gzip.headers()["etag"], whole.headers()["etag"]);
    for request in [
        "GET /large.css|accept-encoding x-gzip",
        "GET /large.css|accept-encoding gzip|range lines=0-1",
        "HEAD /large.css|accept-encoding gzip|range bytes=0-1",
    ] {
        assert_eq!(send(&site, request).await.headers(), gzip.headers(), "{request}");
    }
    let decoder = flate2::read::GzDecoder::new(&gzip.body()[..]);
    assert_eq!(io::read_to_string(decoder).unwrap(), large());
}

/// `ann:one`.
const ANN: &str = "|authorization Basic YW5uOm9uZQ==";

#[tokio::test]
async fn a_protected_file_needs_its_password_however_it_is_reached() {
    // Python's `hashlib` made this hash of `two`.
    let headers = "/staff/*\n  Basic-Auth: ann:one bob:$pbkdf2-sha256$c2FsdA$yfR6yD7zX/oNczNvxhVuNESuixHTV40dDFt2v1DpLtk\n\
        /plan\n  Basic-Auth: ann:one\n/closed\n  Basic-Auth: ann\n\
        /*\n  Cache-Control: public, max-age=9, s-maxage=9\n  CDN-Cache-Control: max-age=9";
    let (_directory, site) = site_with(&[
        ("_headers", headers),
        ("_redirects", "/all/* /:splat 200\n/lost /staff/ 404"),
        ("staff/index.html", "secret"),
        ("plan.html", "secret"),
        ("plan.html.gz", "secret"),
        ("docs/team", "-> ../staff"),
    ]);
    for path in [
        "/staff/",
        "/staff/index.html",
        "/staff/index",
        "//staff//",
        "/%73taff%2f",
        "/all/staff",
        "/docs/team/",
        "/plan",
        "/plan.html",
        "/plan.html.gz",
        "/all/plan.html",
    ] {
        assert_eq!(shown(&site, &format!("GET {path}{ANN}")).await, "200 secret", "{path}");
        let refused = send(&site, &format!("GET {path}|range bytes=0-|if-none-match *")).await;
        assert_eq!(refused.status(), 401, "{path}");
        assert!(refused.headers().contains_key("www-authenticate"));
    }
    for (request, expected) in [
        ("GET /staff", "401"),
        ("GET /staff/page-of-the-app", "401"),
        ("GET /docs/../staff/", "401"),
        ("GET /lost", "404 not found"),
        ("GET /closed|authorization Basic YW5uOm9uZQ==", "403"),
        ("GET /staff/|authorization Basic Ym9iOnR3bw==", "200 secret"),
        ("GET /plan|authorization Basic Ym9iOnR3bw==", "401"),
        ("GET /staff/|authorization Basic Ym9iOm9uZQ==", "401"),
        ("GET /staff/|authorization Basic ZXZlOm9uZQ==", "401"),
        ("GET /", "200 index.html"),
    ] {
        let found = shown(&site, request).await;
        assert!(found.starts_with(expected), "{request}: {found}");
    }
    let private = send(&site, &format!("GET /all/plan{ANN}")).await;
    assert_eq!(private.headers()["cache-control"], "private, max-age=9");
    assert!(!private.headers().contains_key("cdn-cache-control"));
}

#[tokio::test]
async fn a_protected_fallback_is_not_served_for_another_path() {
    let (_directory, site) = site_with(&[(".skep_headers", "/\n  Basic-Auth: ann:one")]);
    assert_eq!(send(&site, "GET /users/7").await.status(), 401);
    assert_eq!(shown(&site, &format!("GET /users/7{ANN}")).await, "200 index.html");
}

#[tokio::test]
async fn the_files_of_rules_are_never_served() {
    let (_directory, site) = site_with(&[
        ("rules.txt", "/*\n  X-A: secret"),
        ("_headers", "-> rules.txt"),
        ("_redirects", "/all/* /:splat 200\n/lost /_redirects 404 # secret"),
        ("_headers.gz", "secret"),
        ("docs/_headers", "secret"),
        ("alias.txt", "-> _redirects"),
    ]);
    for path in [
        "/_headers",
        "//%5Fheaders",
        "/_headers/",
        "/_headers.gz",
        "/docs/_headers",
        "/rules.txt",
        "/_redirects",
        "/alias.txt",
        "/all/_headers",
        "/lost",
    ] {
        assert!(!shown(&site, &format!("GET {path}")).await.contains("secret"), "{path}");
    }
    assert_eq!(send(&site, "GET /").await.headers()["x-a"], "secret");
}

#[tokio::test]
async fn redirects_yield_to_files_unless_they_are_forced() {
    let redirects = "/old /new\n/docs/* /never\n/large.css /a.css 307!\n/en/* /docs 404\n\
                     /draft /a%20b 410!\n/show/* /:splat 200";
    let (_directory, site) = site_with(&[("_redirects", redirects), ("draft.html", "secret")]);
    for (request, expected) in [
        ("GET /old?a", "301 /new?a"),
        ("GET /old|x-forwarded-prefix /shop", "301 /shop/new"),
        ("GET /old|x-forwarded-prefix //other.test", "301 /new"),
        ("GET /docs/", "200 docs/index.html"),
        ("GET /docs/gone", "301 /never"),
        ("POST /large.css", "307 /a.css"),
        ("GET /en/gone", "404 docs/index.html"),
        ("GET /draft.html", "410 a b.html"),
        ("GET /show/draft", "410 a b.html"),
        ("GET /show/a%20b", "200 a b.html"),
        ("GET /show/.env", "404 404.html"),
    ] {
        assert_eq!(shown(&site, request).await, expected, "{request}");
    }
    assert_eq!(send(&site, &format!("GET /{}", "a".repeat(PATH_BYTES_MAX))).await.status(), 414);
}

#[tokio::test]
async fn rules_replace_and_remove_headers_but_do_not_describe_an_error_as_the_file() {
    let headers = "/*\n  X-A: 1\n  Cache-Control: immutable\n  Vary: origin\n/docs/\n  X-A: 2\n\
                   ! X-Content-Type-Options\n/*.css\n  Content-Encoding: br";
    let (_directory, site) = site_with(&[("_headers", headers)]);
    for (request, name, expected) in [
        ("GET /docs/index.html", "x-a", &["1, 2"][..]),
        ("GET /docs/", "x-content-type-options", &[]),
        ("GET /", "cache-control", &["immutable"]),
        ("GET /", "vary", &["accept-encoding", "origin"]),
        ("GET /large.css|accept-encoding gzip", "content-encoding", &["br"]),
        ("GET /gone.css", "content-encoding", &[]),
        ("GET /gone.css", "cache-control", &["no-cache"]),
        ("GET /gone.css", "x-a", &["1"]),
    ] {
        let response = send(&site, request).await;
        assert_eq!(Vec::from_iter(response.headers().get_all(name)), expected, "{request} {name}");
    }
}
