//! Files and the requests that they affect.

use super::*;

const NONE: [usize; 0] = [];

fn request(url: &str) -> Request<'_> {
    let (host, rest) = pattern::split_url(url).unwrap();
    let (path, query) = rest.split_once('?').map_or((rest, None), |(a, b)| (a, Some(b)));
    let mut request = Request::new(host.unwrap_or("site.test:80"), path, query);
    request.is_https = url.starts_with("https:");
    request
}

/// `open`, `closed`, or the users.
fn access(rules: &SiteRules, url: &str) -> String {
    match rules.users(&[request(url).path]) {
        None => "open".to_owned(),
        Some(users) if users.is_empty() => "closed".to_owned(),
        Some(users) => Vec::from_iter(users.iter().map(|user| user.name.as_str())).join(" "),
    }
}

fn problems(name: &str, bytes: &[u8]) -> Vec<usize> {
    explain(name, bytes).iter().filter(|it| it.problem.is_some()).map(|it| it.number).collect()
}

#[test]
fn the_first_matching_redirect_applies() {
    let text = "# moved\n/old /new\n/old /never\n/blog/* /news/:splat 302 # renamed\n\
        /p/:year/:slug.html /posts?y=:year&s=:slug#top 308\n/docs /docs/ 301!\n/out/* /:splat/x\n\
        /caf%C3%A9 /thé\nhttp://site.test/safe https://site.test/safe 301!\n\
        https://:user.old.test/* https://new.test/:user/:splat 301!\n/gone/* /410.html 410\n\
        /* /index.html?a 200";
    assert_eq!(problems(REDIRECTS, text.as_bytes()), NONE);
    let rules = SiteRules::parse(b"", text.as_bytes());
    let shown = |url, found| match rules.action(&request(url), found) {
        Some(Action::Redirect(status, to) | Action::Serve(status, to)) => format!("{status} {to}"),
        None => String::new(),
    };
    for (url, without_file, with_file) in [
        ("/old?a=1", "301 /new?a=1", ""),
        ("//%6fld/", "301 /new", ""),
        ("/blog", "302 /news/", ""),
        ("/blog/a%20b/%0d%0a%3f/", "302 /news/a%20b/%0D%0A%3F/", ""),
        ("/p/2026/a.b&c.html?x", "308 /posts?y=2026&s=a.b%26c#top", ""),
        ("/p/2026/a/b.html", "200 /index.html", ""),
        ("/docs", "301 /docs/", "301 /docs/"),
        ("/docs/", "200 /index.html", ""),
        ("/out/", "301 /x", ""),
        ("/out//%5Cother.test", "301 /%5Cother.test/x", ""),
        ("/café", "301 /th%C3%A9", ""),
        ("/safe", "301 https://site.test/safe", "301 https://site.test/safe"),
        ("https://site.test/safe", "200 /index.html", ""),
        ("http://Ann.old.test/a", "301 https://new.test/ann/a", "301 https://new.test/ann/a"),
        ("/gone/a", "410 /410.html", ""),
    ] {
        assert_eq!(shown(url, Found::Nothing), without_file, "{url}");
        assert_eq!(shown(url, Found::Content), with_file, "{url}");
    }
}

#[test]
fn headers_of_all_matching_blocks_are_combined_in_order() {
    let text = "/*\n  X-A: 1\nX-B : data:x *\n/*.jpg # images\n\t! x-b\n  X-A: 2\n\
                /films/:title\n  X-C: \":title\" :other\nhttps://other.test/*\n  X-D: 1\n";
    assert_eq!(problems(HEADERS, text.as_bytes()), NONE);
    let rules = SiteRules::parse(text.as_bytes(), b"");
    for (url, expected) in [
        ("/", "x-a=1 x-b=data:x *"),
        ("/a/b.jpg", "x-a=1,2 x-b="),
        ("/films/a%0Ab/", "x-a=1 x-b=data:x * x-c=\"a%0Ab\" :other"),
        ("http://other.test:8080/", "x-a=1 x-b=data:x * x-d=1"),
    ] {
        let request = request(url);
        let headers = rules.headers(&request, std::slice::from_ref(&request.path));
        let headers = headers.iter().map(|(name, values)| format!("{name}={}", values.join(",")));
        assert_eq!(Vec::from_iter(headers).join(" "), expected, "{url}");
    }
}

#[test]
fn each_line_that_is_not_followed_is_named() {
    let headers = "X-A: 1\n/unused\n/*\n  Content-Length: 1\n  X-B DENY\n  X-C: 1\n\
                   ! Basic-Auth\n/a?b\n  X-D: 1\nhttps://a.test:8443/*\nwhat";
    assert_eq!(problems(HEADERS, headers.as_bytes()), [1, 2, 4, 5, 7, 8, 9, 10, 11]);
    let redirects = "/a\nold /new\n/a new\n/a //b.test\n/a /b 30l\n/a /b 500\n/a /b 301 extra\n\
        /a id=:id /b\n/ /nz 302 Country=nz\n/api/* https://a.test/:splat 200\n/a?b /c\n\
        /* /no.html 403! Country=nz";
    assert_eq!(problems(REDIRECTS, redirects.as_bytes()), Vec::from_iter(1..=12));
    assert!(SiteRules::parse(b"", redirects.as_bytes()).is_empty());
    assert_eq!(problems("docs/_redirects", b"# a\n/a /b"), [2]);
}

#[test]
fn a_protection_covers_every_spelling_and_the_longest_one_decides() {
    let text = "/Staff/*\n  basic-auth: ann:a bob:b:c # two\n/staff/pay/*\n  Basic-Auth: eve:e\n\
                https://other.test/plan\n  Basic-Auth: ann:a";
    assert_eq!(problems(HEADERS, text.as_bytes()), NONE);
    let rules = SiteRules::parse(text.as_bytes(), b"");
    for url in ["/staff", "//staff//a", "/%73taff%2Fa", "/a/%2e%2e/staff/", "/./STAFF/%ff"] {
        assert_eq!(access(&rules, url), "ann bob", "{url}");
    }
    assert_eq!([access(&rules, "/staff/pay"), access(&rules, "/staffing")], ["eve", "open"]);
    for file in ["plan.html", "plan/index.html", "plan.html.gz", "plan/index.html.br"] {
        assert!(rules.users(&spellings(file)).is_some(), "{file}");
    }
    assert!(rules.users(&spellings("planindex.html")).is_none());
}

#[test]
fn a_protection_that_is_not_understood_leaves_nothing_open_or_in_plaintext() {
    for (text, staff, home) in [
        (&b"/staff/*\n  Basic-Auth: sesame"[..], "closed", "open"),
        (b"/staff/*\n  Basic-Auth: ann:open sesame", "closed", "open"),
        (b"/staff/*\n  Basic-Auth ann:sesame", "closed", "open"),
        (b"/staff/*\n  Basic Auth: ann:sesame", "closed", "open"),
        (b"/staff/*\n  Basic-Auht: ann:sesame", "closed", "open"),
        (b"/staff/*\n  Basic-Auth: ann:sesame\xe9", "closed", "open"),
        (b"/staff/* Basic-Auth: ann:sesame", "closed", "open"),
        (b"/staff/*\n  X-Frame-Options DENY\n  Basic-Auth: ann:sesame", "ann", "open"),
        (b"/staff/(.*)\n  Basic-Auth: ann:sesame", "ann", "open"),
        (b"/staff.*$\n  Basic-Auth: ann:sesame", "ann", "open"),
        (b"/a/* /staff/*\n  Basic-Auth: ann:sesame", "ann", "ann"),
        (b"/a\n  X-A: 1\nstaff/*\n  Basic-Auth: ann:sesame", "ann", "ann"),
        (b"/a\n  X-A: 1\na.test:80/staff/*\n  Basic-Auth: ann:sesame", "ann", "ann"),
        (b"# Basic-Auth: old:sesame\nBasic-Auth: ann:sesame", "ann", "ann"),
        (b"[[headers]]\n  for = \"/staff/*\"\n  Basic-Auth = \"ann:sesame\"", "closed", "closed"),
        (b"/\0a\0\n\0B\0a\0s\0i\0c\0-\0A\0u\0t\0h\0:\0 \0a\0:\0b\0", "closed", "closed"),
    ] {
        let (shown, sealed) = (String::from_utf8_lossy(text), seal(text, |_| "x".to_owned()));
        for bytes in [text, sealed.as_bytes()] {
            let rules = SiteRules::parse(bytes, b"");
            assert_eq!([access(&rules, "/staff/a"), access(&rules, "/")], [staff, home], "{shown}");
            assert_ne!(problems(HEADERS, bytes), NONE, "{shown}");
        }
        assert!(!format!("{sealed} {:?}", explain(HEADERS, text)).contains("sesame"), "{sealed}");
    }
    for text in ["/staff/* 200! Role=admin", "/staff/* 404!", "staff/* /404.html 404!"] {
        assert_eq!(access(&SiteRules::parse(b"", text.as_bytes()), "/staff/a"), "closed", "{text}");
    }
}

#[test]
fn a_forced_error_withholds_files_under_every_spelling() {
    let rules =
        SiteRules::parse(b"", b"/* /index.html 200\n/a/ok /a/ok 200!\n/a/* /no 404!\n/b /no 410!");
    for (file, status) in [("a/x.txt", Some(404)), ("b.html.gz", Some(410)), ("a/ok.html", None)] {
        let expected = status.map(|status| Action::Serve(status, "/no".to_owned()));
        assert_eq!(rules.withheld(&request("/"), file), expected, "{file}");
    }
    assert!(rules.protects(["b/index.html"].into_iter()) && !rules.protects(["c"].into_iter()));
}

#[test]
fn encodings_and_line_ends_make_no_difference() {
    let plain = "# é\n/é/*\n  Basic-Auth: ann:é\n";
    for end in ["\n", "\r\n", "\r", "\u{2028}"] {
        let text = format!("\u{feff}{}", plain.replace('\n', end));
        let wide = |order: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(order));
        for bytes in [text.clone().into_bytes(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(seal(&bytes, |user| user.password.clone()), plain);
            assert_eq!(access(&SiteRules::parse(&bytes, b""), "/%C3%A9/"), "ann");
        }
    }
    assert_eq!(problems(REDIRECTS, b"# caf\xe9\r/a /b\r/caf\xe9 /b"), [3]);
}

#[test]
fn lines_beyond_the_limits_are_named_and_fail_closed() {
    let wild = format!("/{}b", "*a".repeat(2000));
    let text = format!("{wild}\n  X-A: 1\n{wild}\n  X-A: 1\n/staff/*\n  Basic-Auth: ann:a");
    assert_eq!(problems(HEADERS, text.as_bytes()), [5, 6]);
    let rules = SiteRules::parse(text.as_bytes(), b"");
    assert_eq!(access(&rules, "/"), "ann");
    // A backtracking matcher would not finish this.
    assert!(rules.headers(&request("/"), &[format!("/{}", "a".repeat(100))]).is_empty());
    let many = format!("/*\n  Basic-Auth: {}", "a:b ".repeat(101));
    assert_eq!(access(&SiteRules::parse(many.as_bytes(), b""), "/"), "closed");
    let named = problems(REDIRECTS, "/a /b\n".repeat(20_000).as_bytes());
    assert!(named[0] > 10_000 && named.last() == Some(&20_000));
}

#[test]
fn copies_of_the_files_are_recognised() {
    for path in ["_headers", "a/_redirects", "_Headers", "_headers.gz", ".skep_headers"] {
        assert!(is_rule_file(path), "{path}");
    }
    assert!(!is_rule_file("_headers.scss") && !is_rule_file("_headers/a"));
}
