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
fn the_json_of_routes_with_options_is_stable() {
    let text = r#"[{"host": "b", "compress": true}, {"host": "a/x", "port": 81, "sticky": true,
        "redirect_from": ["WWW.a"], "protocol": "h2c", "basic_auth": "users", "allow_from": "::1",
        "headers": {"Server": null, "Strict-Transport-Security": "max-age=1"},
        "maintenance": {"message": "m", "retry_after": "1m", "allow_from": ["10.1.1.1/8"]}}]"#;
    let mut item =
        ServiceRoutes::new(crate::Id::from_u128(0), RouteSpec::parse_list(text).unwrap());
    item.password_files.insert("users".to_owned(), crate::Id::from_u128(0));
    item.tenant = Some("t".to_owned());
    let json = serde_json::to_string(&item).unwrap();
    let expected = concat!(
        r#"{"service":"ID","routes":[{"host":"b","compress":true},"#,
        r#"{"host":"a","path":"/x","port":81,"sticky":true,"h2c":true,"#,
        r#""basic_auth":{"secret":"users","realm":"Restricted"},"allow_from":"::1/128","#,
        r#""headers":{"server":"","strict-transport-security":"max-age=1"},"#,
        r#""maintenance":{"message":"m","retry_after":{"secs":60,"nanos":0},"#,
        r#""allow_from":"10.0.0.0/8"}},{"host":"www.a","path":"/x","redirect_to":"a","#,
        r#""headers":{"strict-transport-security":"max-age=1"}}],"#,
        r#""password_files":{"users":"ID"},"tenant":"t"}"#
    );
    assert_eq!(json, expected.replace("ID", &item.service.to_string()));
    assert_eq!(serde_json::from_str::<ServiceRoutes>(&json).unwrap(), item);
}

#[test]
fn mapped_addresses_and_networks_count_as_ipv4() {
    let text = "::ffff:10.0.0.0/104, 192.0.2.1, 2001:db8::/32".to_owned();
    let networks = ClientNetworks::try_from(text).unwrap();
    for (addr, is_allowed) in [
        ("10.9.9.9", true),
        ("::ffff:192.0.2.1", true),
        ("2001:db8::1", true),
        ("::192.0.2.1", false),
        ("11.0.0.1", false),
    ] {
        assert_eq!(networks.contains(addr.parse().unwrap()), is_allowed, "{addr}");
    }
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
        (r#"{"host": "a", "redirect_from": ["A."]}"#, "only once"),
        (r#"["b", {"host": "a", "redirect_from": ["b"]}]"#, "only once"),
        (r#"{"host": "a", "redirect_from": ["https://b"]}"#, "without a scheme"),
        (r#"{"host": "a", "redirect_from": [1]}"#, "a DNS name"),
        (r#"{"host": "*.a", "redirect_from": ["b"]}"#, "wildcard"),
        (r#"{"host": "a", "redirect_to": "b"}"#, "redirect_from"),
        (r#"{"host": "a", "sticky": "yes"}"#, "`true` or `false`"),
        (r#"{"host": "a", "protocol": "grpc"}"#, "`h2c`"),
        (r#"{"host": "a", "basic_auth": ""}"#, "name of a secret"),
        (r#"{"host": "a", "basic_auth": "ann:hash"}"#, "name of a secret"),
        (r#"{"host": "a", "basic_auth": {"ann": "hash"}}"#, "name of a secret"),
        (r#"{"host": "a", "basic_auth": {"secret": "s", "realm": "\""}}"#, "ASCII"),
        (r#"{"host": "a", "allow_from": []}"#, "IP addresses"),
        (r#"{"host": "a", "allow_from": ["10.0.0.0/33"]}"#, "IP addresses"),
        (r#"{"host": "a", "headers": ["A: b"]}"#, "a mapping"),
        (r#"{"host": "a", "headers": {"-Server": ""}}"#, "a name such as"),
        (r#"{"host": "a", "headers": {"A": "b\r\nC: d"}}"#, "one line"),
        (r#"{"host": "a", "headers": {"A": "b", "a": "c"}}"#, "only once"),
        (r#"{"host": "a", "headers": {"Content-Length": 1}}"#, "left out"),
        (r#"{"host": "a", "headers": {"A": 1.10}}"#, "not a decimal number"),
        (r#"{"host": "a", "redirect_from": true}"#, "a list of host names"),
        (r#"{"host": "a", "maintenance": {"message": {"Back": "soon"}}}"#, "must be text"),
        (r#"{"host": "a", "maintenance": "soon"}"#, "a mapping"),
        (r#"{"host": "a", "maintenance": {"retry_after": "0s"}}"#, "at least 1s"),
    ] {
        let error = RouteSpec::parse_list(text).expect_err(text);
        assert!(
            error.message.contains(rule) && !error.message.contains("hash"),
            "{text}: {error:?}"
        );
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
