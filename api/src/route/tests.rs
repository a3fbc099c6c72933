use super::*;

#[test]
fn short_forms_are_normalised() {
    let routes = RouteSpec::parse_list("Shop.Example.COM., a.test/%61pi/ ,*.a.test/").unwrap();
    let routes: Vec<_> = routes.iter().map(ToString::to_string).collect();
    assert_eq!(routes, ["shop.example.com", "a.test/api", "*.a.test"]);
    assert_eq!(RouteSpec::parse_list(""), Ok(Vec::new()));
}

#[test]
fn the_long_form_sets_every_field_and_survives_the_trip_to_a_node() {
    let text = r#"["b.test", {"host": "a.test", "path": "/api", "port": "81", "strip_prefix": true,
        "weight": 0, "max_body": "1k", "rate_limit": "5/m", "tls": {"secret": "pem"}}]"#;
    let routes = RouteSpec::parse_list(text).unwrap();
    let sent = serde_json::to_string(&routes).unwrap();
    let expected = concat!(
        r#"[{"host":"b.test"},{"host":"a.test","path":"/api","port":81,"strip_prefix":true,"#,
        r#""weight":0,"max_body_bytes":1024,"#,
        r#""rate_limit":{"requests":5,"period":{"secs":60,"nanos":0}},"tls":{"secret":"pem"}}]"#
    );
    assert_eq!(sent, expected);
    assert_eq!(serde_json::from_str::<Vec<RouteSpec>>(&sent).unwrap(), routes);
}

#[test]
fn an_invalid_route_is_refused_with_its_rule() {
    for (text, rule) in [
        ("https://a.test", "without a scheme"),
        ("a.test:8080", "or a port"),
        ("*", "a DNS name"),
        ("a.*.test", "a DNS name"),
        ("a..test", "a DNS name"),
        ("/api", "a DNS name"),
        ("192.0.2.1", "not an IP address"),
        ("bücher.test", "ASCII"),
        ("a.test/api/*", "a prefix"),
        ("a.test/a?b", "a prefix"),
        ("a.test//a", "a prefix"),
        ("a.test/a/%2e%2E", "a prefix"),
        ("a.test/%zz", "a prefix"),
        ("a.test,A.test/", "only once"),
        ("[a.test]", "JSON"),
        ("[1]", "or a mapping"),
        (r#"{"path": "/a"}"#, "with a `host`"),
        (r#"{"host": "a/b", "path": "/a"}"#, "left out"),
        (r#"{"host": "a", "path": "a"}"#, "a prefix"),
        (r#"{"host": "a", "port": 0}"#, "between 1"),
        (r#"{"host": "a", "weight": 0.5}"#, "whole number"),
        (r#"{"host": "a", "max_body": 0}"#, "above zero"),
        (r#"{"host": "a", "rate_limit": "1/0s"}"#, "above zero"),
        (r#"{"host": "a", "tls": "secret"}"#, "{secret: NAME}"),
        (r#"{"host": "a", "strip": true}"#, "strip_prefix"),
    ] {
        let error = RouteSpec::parse_list(text).expect_err(text);
        assert!(error.message.contains(rule), "{text}: {error:?}");
    }
}

#[test]
fn paths_have_one_normal_form() {
    for (path, normal) in [
        ("/a//b/", "/a//b/"),
        ("/.well-known/x", "/.well-known/x"),
        ("/a/../../b/./c", "/b/c"),
        ("/a/b/%2e%2E", "/a/"),
        ("/%61%2f%c3%a4", "/a%2F%C3%A4"),
        ("/%%32%65/%ä", "/%252e/%25ä"),
    ] {
        assert_eq!(normalize_url_path(path), normal);
        assert_eq!(normalize_url_path(normal), normal);
    }
}
