use skep_compose::Service;

use super::traefik::{of_labels, unreplaced};
use super::*;

#[test]
fn each_location_of_nginx_is_a_rule_or_is_named() {
    let rule = Rule::new;
    for (location, rules, lost) in [
        ("/ { uwsgi_pass app:9000; }", vec![rule("", "app:9000", false)], ""),
        (
            "/a { proxy_pass http://up; }",
            vec![rule("/a", "x:1", false), rule("/a", "y", false)],
            "",
        ),
        ("/a/ { proxy_pass http://b/; }", vec![rule("/a", "b", true)], ""),
        (
            "/a { rewrite /a/(.*) /$1; break; proxy_pass http://b; }",
            vec![rule("/a", "b", true)],
            "",
        ),
        ("/a { rewrite /a/(.*) /$1; proxy_pass http://b; }", vec![], "proxy_pass"),
        ("/a { rewrite /a/(.*) /$1?c=d break; proxy_pass http://b; }", vec![], "proxy_pass"),
        ("= / { proxy_pass http://b; }", vec![], "proxy_pass"),
        (
            "= /a { proxy_pass http://b; } location /a/ { proxy_pass http://c; }",
            vec![rule("/a", "c", false)],
            "proxy_pass",
        ),
        (
            "/a/b { proxy_pass http://b; } location ~ ^/a { proxy_pass http://c; }",
            vec![rule("/a", "c", false)],
            "proxy_pass",
        ),
        (
            "/a { rewrite ^/b/(.*) /$1 break; proxy_pass http://b; }",
            vec![rule("/a", "b", false)],
            "",
        ),
        (
            "/ { rewrite ^/a/(.*)$ /$1 break; proxy_pass http://b; }",
            vec![rule("", "b", false), rule("/a", "b", true)],
            "",
        ),
        (
            "~ ^/(a|b)/ { proxy_pass http://b; }",
            vec![rule("/a", "b", false), rule("/b", "b", false)],
            "",
        ),
        ("/a { rewrite ^/a/(.*) /v1/$1 break; proxy_pass http://b; }", vec![], "proxy_pass"),
        ("/a { rewrite ^/a/(.*) /$1 last; proxy_pass http://b; }", vec![], "proxy_pass"),
        ("/a { proxy_pass http://b/c; }", vec![], "proxy_pass"),
        ("~ x$ { proxy_pass http://b; }", vec![], "proxy_pass"),
        ("/a { return 302 /b; } rewrite ^/c /d;", vec![], "return rewrite"),
    ] {
        let text =
            format!("upstream up {{ server x:1; server y; server z backup; }} location {location}");
        let found = routes::of_nginx(&text);
        let named = Vec::from_iter(found.lost.iter().map(|it| it.1.as_str())).join(" ");
        assert_eq!((found.rules, named.as_str()), (rules, lost), "{location}");
    }
}

#[test]
fn routes_stand_for_one_server() {
    let text = "server { return 301 https://$host$request_uri; }
        server { server_name staff; location / { proxy_pass http://a; } }
        server { listen 80 default_server; location / { proxy_pass http://b; } }
        server { listen 81; location /c { proxy_pass http://c; } location /d/ { alias /d/; } }
        server { listen 443; location / { proxy_pass http://b; } }";
    let found = routes::of_nginx(text);
    assert_eq!((found.rules, found.files), (vec![Rule::new("", "b", false)], vec![]));
    assert_eq!(Vec::from_iter(found.lost.iter().map(|it| it.0)), [2, 4, 4]);
}

#[test]
fn headers_and_limits_are_named_without_their_values() {
    let text = "proxy_set_header Host $host; proxy_set_header X-Key secret; # limit_rate 1;
        location / { limit_req zone=a; }\nheader X-Frame-Options DENY";
    let expected = [(1, "proxy_set_header X-Key"), (2, "limit_req"), (3, "header X-Frame-Options")];
    assert_eq!(routes::headers_and_limits(text), expected.map(|it| (it.0, it.1.to_owned())));
}

#[test]
fn a_directory_is_mapped_only_if_nginx_serves_all_of_it() {
    for (locations, expected) in [
        ("location /a/ { alias /b/; # proxy_pass http://b;\n}", Some("/a/=/b/")),
        (
            "root /b; location /a { expires 1y; } location / { proxy_pass http://b; }",
            Some("/a=/b/a"),
        ),
        (
            "root /b; location / { try_files $uri @c; } location @c { proxy_pass http://b; }",
            Some("/=/b/"),
        ),
        ("location /a/ { alias /b/; } location /a/own/ { proxy_pass http://b; }", None),
        (r"location /a/ { alias /b/; } location ~ \.pdf$ { proxy_pass http://b; }", None),
        ("location /a/ { alias /b/; try_files $uri.html =404; }", None),
        ("location ~ ^/a/(.*) { alias /b/$1; }", None),
    ] {
        let found = routes::of_nginx(&format!("server {{\n{locations} }}"));
        let mapped = found.files.first().map(|it| format!("{}={}", it.1, it.2));
        assert_eq!(mapped.as_deref(), expected, "{locations}");
        assert_eq!(found.lost.contains(&(2, "location".into())), expected.is_none(), "{locations}");
    }
}

#[test]
fn only_a_single_upstream_of_caddy_gives_a_rule() {
    let rules = |text: &str| routes::of_caddy(text).rules;
    assert_eq!(rules(":80 {\n reverse_proxy app:81\n}"), [Rule::new("", "app:81", false)]);
    assert_eq!(rules("reverse_proxy /a/* a:1\nreverse_proxy b:1"), []);
}

#[test]
fn development_servers_and_labels_give_rules() {
    let vite = "proxy: {'/a': {target: 'http://x:1', rewrite: f}, '^/b': 'http://y'}";
    assert_eq!(
        of_development_server(vite),
        [Rule::new("/a", "x:1", true), Rule::new("/b", "y", false)]
    );
    for (rule, is_enabled, rules, lost) in [
        ("PathPrefix(`/a`)", true, vec![Rule::new("/a", "x", false)], 0),
        ("PathPrefix(`/a`)", false, vec![], 0),
        ("PathPrefix(`/a`) && Header(`b`, `c`)", true, vec![], 1),
        ("Host(`a`) && !PathPrefix(`/b`)", true, vec![], 1),
    ] {
        let labels =
            [("traefik.http.routers.a.rule", rule), ("traefik.enable", &is_enabled.to_string())]
                .map(|it| (it.0.to_owned(), it.1.to_owned()));
        let service = Service { labels: labels.into(), ..Service::default() };
        assert_eq!(
            (of_labels("x", &service), unreplaced(&service).count()),
            (rules, lost),
            "{rule}"
        );
    }
}
