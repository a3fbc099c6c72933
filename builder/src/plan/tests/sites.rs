//! The settings of which it is unknown whether they withhold a site's files.

use super::*;
use crate::formats::dockerfile::parse;
use crate::plan::dockerfile::check_fallback;
use crate::plan::dockerfile::files::{Context, of_context};
use crate::plan::dockerfile::start::Invocation;

const HTML: &str = "/usr/share/nginx/html";
const USUAL: &str = "/etc/nginx/conf.d/default.conf";

/// The risky items, as the text of their error.
fn risks(report: &Report) -> String {
    report.unknowns.require_accepted("web", "").err().map(|it| it.message).unwrap_or_default()
}

/// Those of a site whose image has the settings `own` at `place`.
fn of_site(place: &str, own: &str, lines: &str, service: Invocation) -> String {
    let text = format!("FROM nginx\nCOPY www {HTML}\nCOPY own {place}\n{lines}");
    let files = format!("www/index.html>|www/.closed>|flag>|own>server {{ root {HTML}; {own} }}");
    risks(&dockerfiles::try_follow(&files, &text, "", ("", ""), service).unwrap().2)
}

#[test]
fn a_marker_a_switch_or_an_unread_redirect_needs_to_be_accepted() {
    let switch = "set $off 0; if ($off = 1) { return 503; }";
    let edit = format!("CMD sed -i 's/ 0;/ 1;/' {USUAL} && nginx");
    for (own, lines, expected) in [
        ("if (-f $document_root/.closed) { return 503; }", "", "may have .closed"),
        ("if (-f /etc/flag) { return 503; }", "COPY flag /etc/", "may have flag"),
        ("try_files /down.html $uri =404;", "CMD cp /a down.html; nginx", "may have down.html"),
        ("if (-f /etc/flag) { return 503; }", "", ""),
        ("try_files $uri /index.html;", "CMD touch index.html; nginx", ""),
        (switch, &edit, "may switch on `return` under a condition on `$off`"),
        (switch, "", ""),
        ("\n#off return 503;\n", &edit, "own:2: a command edits the settings"),
        ("\n#off return 503;\n", "", ""),
        ("location ~ (?<!a)$ { return 302 /in; }", "", "own:1: Skep cannot read the pattern"),
        ("location ~ (?<!a)$ { expires 1d; }", "", ""),
    ] {
        let found = of_site(USUAL, own, lines, Invocation::default());
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{own}: {found}"
        );
    }
}

#[test]
fn settings_that_nginx_may_not_read_do_not_count_as_serving() {
    let redirect = "server { return 301 https://$host$request_uri; }";
    for (place, target, is_risky) in [
        (USUAL, "/etc/nginx/conf.d/plain.conf", false),
        (USUAL, USUAL, true),
        (USUAL, "/etc/nginx/nginx.conf", true),
        ("/etc/nginx/unused/a.conf", USUAL, true),
    ] {
        let settings = vec![("mounted".to_owned(), Some(redirect.to_owned()))];
        let service =
            Invocation { settings, mounts: vec![target.to_owned()], ..Invocation::default() };
        assert_eq!(
            of_site(place, "", "", service).contains("may not read them"),
            is_risky,
            "{place} {target}"
        );
    }
}

#[test]
fn a_mounted_fallback_makes_a_single_page_app() {
    let settings = vec![("a.conf".to_owned(), Some("try_files $uri /index.html;".to_owned()))];
    let (text, service) =
        (format!("FROM nginx\nCOPY . {HTML}"), Invocation { settings, ..Invocation::default() });
    let (layout, ..) =
        dockerfiles::try_follow("index.html>", &text, "", ("", ""), service).unwrap();
    assert_eq!(layout.target.1, "spa:.");
}

#[test]
fn a_site_without_its_dockerfile_needs_settings_that_serve_every_file() {
    let package =
        r#"package.json>{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "7"}}"#;
    let built = "FROM node\nWORKDIR /w\nCOPY . .\nRUN npm run build\n";
    let nginx = format!("{built}FROM nginx\nCOPY --from=0 /w/dist {HTML}\nCOPY own {USUAL}");
    let caddy =
        format!("{built}FROM caddy\nCOPY --from=0 /w/dist /srv\nCOPY Caddyfile /etc/caddy/");
    for (text, settings, expected) in [
        (&nginx, "own>try_files $uri /index.html;", ""),
        (
            &nginx,
            "own>location /staff/ { try_files $uri.html =404; }",
            "own:1: without the Dockerfile",
        ),
        (&caddy, "Caddyfile>try_files {path} /index.html", ""),
        (
            &caddy,
            "Caddyfile>\ntry_files {path}.html =404",
            "Caddyfile:2: a site does not apply Caddy's",
        ),
        (&caddy, "Caddyfile>rewrite * /index.html", "Caddy's `rewrite`"),
    ] {
        let (project, mut report) =
            (project(&format!("{package}|index.html>|{settings}")), Report::default());
        let facts = read(project.path(), "");
        let files = of_context(&facts, Request::default(), &mut report).unwrap();
        let content = |path: &Path| fs::read_to_string(project.path().join(path)).ok();
        let context = Context {
            name: "Dockerfile",
            files,
            arguments: [].into(),
            read: &content,
            exists: &|_| false,
        };
        check_fallback(&context, &facts, "", parse("", text), None, &mut report).unwrap();
        let found = risks(&report);
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{settings}: {found}"
        );
    }
}
