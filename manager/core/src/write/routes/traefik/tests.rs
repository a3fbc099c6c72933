use expect_test::expect;
use proptest::prelude::*;

use super::*;

/// The warning for labels on separate lines. `R.` stands for routers, and `M.` for middlewares.
fn warned(labels: &str) -> String {
    let labels = labels.replace("R.", "http.routers.").replace("M.", "http.middlewares.");
    let labels = labels.lines().filter_map(|line| line.trim().split_once('='));
    let labels = labels.map(|(key, value)| (format!("traefik.{key}"), value.to_owned()));
    let labels = std::collections::BTreeMap::from_iter(labels).into();
    warning(&ServiceSpec { name: "web".to_owned(), labels, ..ServiceSpec::default() }).unwrap()
}

fn warning(spec: &ServiceSpec) -> Option<String> {
    let mut found = Warnings::default();
    check(spec, &mut found);
    found.into_notes().pop().map(String::from)
}

#[test]
fn open_routes_in_place_of_a_login_are_a_danger() {
    let closed =
        |path| format!(r#"{{"host": "a.test", "path": "{path}", "allow_from": ["10.0.0.0/8"]}}"#);
    for (middleware, routes, is_danger) in [
        ("login", "a.test".to_owned(), true),
        ("login", "other.test".to_owned(), true),
        ("sso@file", "a.test".to_owned(), true),
        ("login", format!(r#"["a.test", {}]"#, closed("/metrics")), true),
        ("login", format!(r#"["a.test", {}]"#, closed("/admin")), false),
        ("zip", "a.test".to_owned(), false),
    ] {
        let labels = [
            ("traefik.http.routers.a.rule", "Host(`a.test`) && PathPrefix(`/admin`)"),
            ("traefik.http.routers.a.middlewares", middleware),
            ("traefik.http.middlewares.login.basicauth.users", "x"),
            ("traefik.http.middlewares.zip.compress", "true"),
            (RouteSpec::LABEL, &routes),
        ];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let (labels, mut found) =
            (std::collections::BTreeMap::from(labels).into(), Warnings::default());
        check(&ServiceSpec { labels, ..ServiceSpec::default() }, &mut found);
        assert_eq!(
            (found.dangers.len(), found.notes.is_empty()),
            (usize::from(is_danger), is_danger)
        );
    }
}

/// The routes of the suggested label, with their options.
fn suggested(labels: &str) -> String {
    let text = warned(labels);
    let label = text.lines().find_map(|line| line.trim().strip_prefix("skep.routes: "));
    let routes = RouteSpec::parse_list(label.unwrap_or_default().trim_matches('\'')).unwrap();
    let shown = routes.iter().map(|route| {
        let options = route.options().chain(route.strip_prefix.then_some("strip"));
        options.fold(route.to_string(), |text, key| text + "+" + key)
    });
    Vec::from_iter(shown).join(" ")
}

#[test]
fn the_warning_has_both_forms_and_no_password_hash() {
    let labels = "R.app.rule=Host(`a.test`) && PathPrefix(`/api/`)
        R.app.middlewares=Staff@swarm, strip, slow
        M.Staff.basicAuth.users=ann:hash
        M.strip.stripprefix.prefixes=/api
        M.slow.ratelimit.average=5
        http.services.app.loadbalancer.server.port=8080";
    expect![[r#"
        service web: Traefik labels have no effect; to serve it at a host name, use x-skep.routes
          x-skep:
            routes:
              - {host: "a.test", path: "/api", basic_auth: "staff", port: 8080, strip_prefix: true}
          or, in deploy.labels for Docker's client:
            skep.routes: '[{"host":"a.test","path":"/api","basic_auth":"staff","port":8080,"strip_prefix":true}]'
          middlewares on Traefik's entry points are not included
          router `app`: middleware `slow` (`ratelimit`) is not converted
          router `app`: put its users into the secret `staff`, one per line"#]]
    .assert_eq(&warned(labels));
}

#[test]
fn labels_of_tasks_count_too() {
    let mut spec = ServiceSpec::default();
    assert_eq!(warning(&spec), None);
    spec.task.component.labels.insert("traefik.frontend.rule".into(), "Host:a.test".into());
    assert!(warning(&spec).unwrap().contains("a.test"));
}

#[test]
fn host_and_path_rules_of_each_version_become_routes() {
    for (labels, routes) in [
        ("frontend.rule=Host: a, b; PathPrefixStrip: /x", "a/x+strip b/x+strip"),
        ("one.frontend.rule=Host:a\ntwo.frontend.rule=Host:b", "a b"),
        ("frontend.rule=Host:a\nbackend.loadbalancer.stickiness=true", "a+sticky"),
        ("frontend.rule=Host:a;Method:GET", ""),
        ("R.r.rule=Host(`a`, \"B\")", "a b"),
        ("R.r.rule=Host(`a`) || Host(`b`) && PathPrefix(`/x`)", "a b/x"),
        ("R.r.rule=(Host(`a`) || Host(`b`)) && Path(`/x`)", "a/x b/x"),
        ("R.r.rule=Host(`a`) && !PathPrefix(`/x`)", ""),
        ("R.r.rule=Host(`a`) && ClientIP(`10.0.0.0/8`)", ""),
        ("R.r.rule=Host(`a`) && Path(`/{id:[0-9]+}`)", ""),
        ("R.r.rule=PathPrefix(`/x`)", ""),
        ("R.r.rule=Host(`a`)\nenable=false", ""),
        ("R.r.rule=Host(`a`)\nR.r.middlewares=redirect\nR.s.rule=Host(`a`)\nR.s.tls=true", "a"),
    ] {
        assert_eq!(suggested(labels), routes, "{labels}");
    }
}

#[test]
fn a_protected_path_is_never_suggested_open() {
    let base = "R.all.rule=Host(`a`)\nR.r.rule=Host(`a`) && PathPrefix(`/x`)\nR.r.middlewares=m";
    for (labels, routes) in [
        ("M.m.basicauth.usersfile=/users", "a a/x+basic_auth"),
        ("M.m.chain.middlewares=n\nM.n.ipwhitelist.sourcerange=10.0.0.0/8", "a a/x+allow_from"),
        ("M.m.basicauth.users=u\nR.r.rule=Host(`a`)", "a+basic_auth"),
        ("", "a a/x+maintenance"),
        ("M.m.forwardauth.address=http://sso", "a a/x+maintenance"),
        ("M.m.redirectregex.regex=.*", "a a/x+maintenance"),
        ("M.m.redirectscheme.scheme=http\nR.r.tls=true", "a a/x+maintenance"),
        ("R.r.middlewares=\nR.r.entrypoints=vpn", "a a/x+maintenance"),
        ("M.m.plugin.oidc.client=x", "a a/x+maintenance"),
        ("M.m.chain.middlewares=m", "a a/x+maintenance"),
        ("M.m.compress=true\nR.r.middlewares=m@file", "a a/x+maintenance"),
        ("R.r.middlewares=\nR.r.tls.options=mtls@file", "a a/x+maintenance"),
        ("M.m.ipallowlist.sourcerange=office", "a+maintenance"),
        ("M.m.basicauth.users=u\nR.r.rule=PathRegexp(`x`)", "a+maintenance"),
    ] {
        assert_eq!(suggested(&format!("{base}\n{labels}")), routes, "{labels}");
    }
    for (labels, routes) in [
        ("frontend.auth.basic=u", "a+basic_auth"),
        ("s.frontend.whiteList.sourceRange=10.0.0.0/8", "a+allow_from"),
        ("s.frontend.redirect.regex=.*", "a+maintenance"),
        ("s.frontend.auth.digest.users=u", "a+maintenance"),
    ] {
        assert_eq!(suggested(&format!("s.frontend.rule=Host:a\n{labels}")), routes, "{labels}");
    }
}

#[test]
fn an_open_route_takes_no_requests_from_a_protected_router() {
    let base = "R.all.rule=Host(`a`)\nR.all.middlewares=m\nM.m.basicauth.users=u";
    for (rule, route) in [
        ("Host(`a`) && PathPrefix(`/x`)", "a/x"),
        ("Host(`a`) && PathPrefix(`/x`)\nR.r.priority=0", "a/x"),
        ("Host(`a`) && PathPrefix(`/x`)\nR.all.priority=99", "a/x+maintenance"),
        ("Host(`a`) && Path(`/x`)", "a/x+maintenance"),
        ("Host(`b`) && Path(`/x`)", "b/x"),
    ] {
        let routes = suggested(&format!("{base}\nR.r.rule={rule}"));
        assert_eq!(routes, format!("a+basic_auth {route}"), "{rule}");
    }
}

#[test]
fn a_router_that_only_redirects_opens_no_route() {
    let base = "R.r.rule=Host(`a`)\nR.r.middlewares=m\nM.m.redirectscheme.scheme=https
        R.s.rule=Host(`a`)\nR.s.tls=true\nR.s.middlewares=n\nM.n.basicauth.users=u";
    for (labels, routes) in [
        ("", "a+basic_auth"),
        ("R.r.rule=Host(`a`) && PathPrefix(`/x`)", "a+basic_auth"),
        ("R.s.rule=Host(`a`) && PathPrefix(`/x`)", "a/x+basic_auth"),
        ("R.s.rule=Host(`a`) && ClientIP(`10.0.0.0/8`)\nR.s.middlewares=", ""),
        ("R.r.middlewares=o\nM.o.redirectregex.regex=^http:", "a+basic_auth"),
        ("R.r.rule=Host(`b`)\nR.r.middlewares=o\nM.o.headers.sslRedirect=true", "a+basic_auth"),
        ("R.r.rule=Host(`b`)\nR.r.entrypoints=web,vpn", "a+basic_auth"),
        ("R.r.rule=Host(`b`)\nR.r.entrypoints=web,websecure", "a+basic_auth b"),
        ("R.r.rule=Host(`b`)\nR.r.tls=true", "a+basic_auth b"),
        ("R.r.rule=Host(`b`)\nR.r.middlewares=m,n", "a+basic_auth b+basic_auth"),
    ] {
        assert_eq!(suggested(&format!("{base}\n{labels}")), routes, "{labels}");
    }
    let base = "frontend.rule=Host:a\nfrontend.redirect.entryPoint=https";
    assert_eq!(suggested(base), "a");
    assert_eq!(suggested(&format!("{base}\nfrontend.entryPoints=http")), "");
}

proptest! {
    #[test]
    fn any_rule_gives_valid_routes_and_plain_text(
        rule in r"(Host\(`[ab\x1b]`\)|Path\(`/[xü\x1b]`\)|&&|\|\||[()!`, ]){0,9}",
        name in r"[a\x1b]{1,3}",
    ) {
        let labels = format!("R.{name}.rule={rule}\nR.{name}.middlewares={name}");
        prop_assert!(!warned(&labels).contains('\x1b'));
        prop_assert!(suggested(&labels).split_whitespace().all(|it| it.ends_with(CLOSED)));
    }
}
