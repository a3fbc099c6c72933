//! The closed sets of settings with which a site is published without a question.

use super::*;
use crate::formats::dockerfile::parse;
use crate::plan::dockerfile::check_fallback;
use crate::plan::dockerfile::files::{Context, of_context};
use crate::plan::dockerfile::start::Invocation;
use crate::plan::files::Content;
use crate::plan::site::{Location, select};

pub(super) const HTML: &str = "/usr/share/nginx/html";
const USUAL: &str = "/etc/nginx/conf.d/default.conf";
const PAGES: &str = "www/index.html>|www/staff/a.txt>|www/.hidden>";
const VITE: &str =
    r#"package.json>{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "7"}}"#;
const BUILT: &str = "FROM node\nWORKDIR /w\nCOPY . .\nRUN npm run build\n";

/// The error that the risky items give.
fn risks(report: &Report) -> String {
    report.unknowns.require_accepted("web", "").err().map(|it| it.message).unwrap_or_default()
}

/// An empty text is expected of a site that builds.
#[track_caller]
fn expect(found: &str, expected: &str, case: &str) {
    let is_right = found.contains(expected) && found.is_empty() == expected.is_empty();
    assert!(is_right && !found.contains("hush"), "{case}: {found}");
}

fn full(text: &str) -> String {
    text.replace("HTML", HTML).replace("USUAL", USUAL)
}

/// The report of a Dockerfile with these further `lines`, in a project that has the settings `own`.
fn of_image(own: &str, lines: &str, service: Invocation) -> Report {
    let text = full(&format!("FROM nginx:1-alpine\nCOPY www HTML\n{lines}"));
    let files = full(&format!("{PAGES}|own>{own}"));
    dockerfiles::try_follow(&files, &text, "", ("", ""), service).unwrap().2
}

fn of_server(own: &str) -> Report {
    of_image(&format!("server {{ root HTML; {own} }}"), "COPY own USUAL", Invocation::default())
}

#[test]
fn a_directive_of_nginx_is_in_the_set_or_stops_the_build() {
    for (own, expected) in [
        ("listen 80; gzip on; location / { try_files $uri $uri/ /index.html; }", ""),
        (r"location ~* \.(js¦css)$ { expires 1y; add_header A '}; #'; }", ""),
        ("location ~ (?<!a)$ { expires 1d; } # deny all;\n", ""),
        ("location /api/ { proxy_pass http://a; proxy_set_header A b; }", ""),
        (r"location ~ /\.(?!well-known).* { deny all; } location ~ /\. { deny all; }", ""),
        ("location = /50x.html { root /other; } location @a { return 503; }", ""),
        ("auth_basic hush;", "own:1: `auth_basic` is not reproduced"),
        ("add_header A b#;\nnew_module hush;", "own:2: `new_module` is not reproduced"),
        ("location /none { if ($arg_k != hush) { return 403; } }", "`if` in `location /none`"),
        ("listen 127.0.0.1:80;", "`listen`"),
        ("listen 443 ssl;", "`listen`"),
        ("location /staff/ { deny all; }", "one of them is staff/a.txt"),
        (r"location ~* \.TXT$ { return 302 /in?hush; }", "`return` in"),
        ("location ~ (?<!a)b$ { return 404; }", "`return` in"),
        ("location = / { internal; }", "one of them is index.html"),
        ("try_files $uri.html =404;", "`try_files` keeps"),
        ("location /staff/ { root /other; }", "the `root` of `location /staff/`"),
        ("location /b/ { alias HTML/staff/; }", "`alias`"),
        ("} server { return 301 https://$host$request_uri;", "`return`"),
        ("include missing;", "`include`"),
        ("include conf.d/*; include conf.d/*;", "too deeply nested"),
        ("location / {", "invalid"),
    ] {
        expect(&risks(&of_server(own)), expected, own);
    }
}

#[test]
fn a_key_does_not_accept_a_changed_setting() {
    let key = |own: &str| {
        of_server(own).unknowns.require_accepted("web", "").unwrap_err().acceptance.unwrap()
    };
    let first = key("if ($scheme = http) { return 403; }");
    assert_eq!(first, key("gzip on;\nif ($scheme = http) { return 403; }"));
    assert_ne!(first, key("if ($arg_k != a) { return 403; }"));
}

#[test]
fn all_that_may_configure_the_server_is_understood_or_stops_the_build() {
    let (plain, template) =
        ("server { root HTML; }", "COPY own /etc/nginx/templates/a.conf.template");
    let with = |line: &str| format!("{line}\n{template}");
    for (own, lines, expected) in [
        ("", "RUN rm USUAL && apk add curl && chmod -R 755 HTML && nginx -t", ""),
        ("", r#"CMD ["nginx", "-g", "daemon off;"]"#, ""),
        (
            "events {} http { include mime.types; server { root HTML; } }",
            "COPY own /etc/nginx/nginx.conf",
            "",
        ),
        ("events {}", "COPY own /etc/nginx/nginx.conf", "no server"),
        ("server { listen ${PORT}; root $TOP; }", &with("ENV TOP=HTML"), ""),
        ("server { root HTML; ${RULE} }", &with("ENV RULE='deny all;'"), "`deny`"),
        ("server { root ${TOP}; }", template, "the `root` of `server`"),
        (plain, &with("ENV NGINX_ENVSUBST_OUTPUT_DIR=/a"), "OUTPUT_DIR"),
        (plain, &with(r#"ENTRYPOINT ["nginx"]"#), "the effect of /etc/nginx/templates"),
        (plain, "COPY own /etc/nginx/sites-enabled/a", "the effect of"),
        ("", "COPY own /docker-entrypoint.d/a.sh", "start script"),
        ("", "CMD nginx -c /opt/hush", "command does not run"),
        ("", "RUN sed -i s/a/hush/ USUAL", "`sed` is not followed"),
        ("", "RUN chmod 600 HTML/staff/a.txt", "`chmod`"),
        ("", "COPY --chmod=600 own HTML/b.txt", "`--chmod`"),
        ("", "COPY --from=other/image /a /etc/nginx/conf.d/", "does not have the files"),
        ("", "RUN echo 'server { root HTML; \\\n try_files $uri /index.html; }' >USUAL", ""),
        ("", r"RUN printf 'server {\n root HTML;\n deny all; }' >USUAL", ".conf:3: `deny`"),
        ("", "RUN cat >USUAL <<'E'\nserver { root HTML; try_files $uri /a; }\nE", ""),
        ("", "RUN cat >USUAL <<E\nserver { root HTML; try_files $uri /a; }\nE", "not followed"),
        ("", "RUN echo 'gzip on;' >>USUAL", "not followed"),
        ("", "FROM a/nginx-login\nCOPY www HTML", "the image a/nginx-login"),
        ("", "FROM httpd\nCOPY www htdocs", ""),
        ("", "FROM httpd\nCOPY www htdocs\nCOPY own conf/httpd.conf", "the effect of"),
    ] {
        expect(&risks(&of_image(own, lines, Invocation::default())), expected, lines);
    }
}

#[test]
fn mounted_settings_replace_the_copied_ones() {
    let (open, closed) = ("server { root HTML; }", "server { root HTML; deny all; }");
    for (copied, mounted, target, expected) in [
        (closed, Some(open), USUAL, ""),
        (closed, Some(open), "/etc/nginx/conf.d/a.conf", "own:1: `deny`"),
        (open, Some(closed), USUAL, "mounted:1: `deny`"),
        (open, None, "/etc/nginx/conf.d", "cannot read"),
    ] {
        let settings = vec![("mounted".to_owned(), mounted.map(full), target.into())];
        let service = Invocation { settings, mounts: vec![target.into()], ..Invocation::default() };
        expect(&risks(&of_image(copied, "COPY own USUAL", service)), expected, target);
    }
}

/// The files of the site in `root`, and the error of its risky items.
fn published(facts: &Facts, root: &str, rules: Option<&hosts::PathRules>) -> (String, String) {
    let (mut report, content) = (Report::default(), Content::Sources);
    let location = Location { name: root, facts, root: &facts.resolve(root).unwrap(), content };
    let request = Request { path_rules: rules, target: "static", ..Request::default() };
    let all = select(facts, location, request, &mut report).unwrap();
    let files = all.iter().filter(|it| facts.has_file(it.1)).filter_map(|it| it.0.to_str());
    (Vec::from_iter(files).join(" "), risks(&report))
}

#[test]
fn a_rule_for_a_path_is_checked_against_the_built_files() {
    let text = full(&format!("{BUILT}FROM nginx\nCOPY --from=0 /w/out HTML\nCOPY own USUAL"));
    let own = full("package.json>{}|own>server { root HTML; location /api/ { return 404; } }");
    let (layout, _, report) = dockerfiles::follow(&own, &text, "");
    assert_eq!(risks(&report), "");
    for (file, expected) in [("api.js", ""), ("api/a", "one of them is api/a")] {
        let facts = read(project(&format!("{file}>")).path(), "");
        expect(&published(&facts, ".", Some(&layout.path_rules)).1, expected, file);
    }
}

/// The rules that remain for a site that is built without the Dockerfile `text`, and its risks.
fn without_dockerfile(files: &str, text: &str) -> (Facts, Option<hosts::PathRules>, String) {
    let (project, mut report) = (project(&full(files)), Report::default());
    let facts = read(project.path(), "");
    let files = of_context(&facts, Request::default(), &mut report).unwrap();
    let content = |path: &Path| fs::read_to_string(project.path().join(path)).ok();
    let arguments = [].into();
    let context =
        Context { name: "Dockerfile", files, arguments, read: &content, exists: &|_| false };
    let rules = check_fallback(&context, &facts, "", parse("", &full(text)), None, &mut report);
    (facts, rules.unwrap(), risks(&report))
}

#[test]
fn a_built_site_without_its_dockerfile_has_the_same_sets() {
    let nginx = "FROM nginx\nCOPY own USUAL\nCOPY --from=0 /w/dist HTML";
    let caddy = "FROM caddy\nCOPY own /etc/caddy/Caddyfile\nCOPY --from=0 /w/dist /srv";
    let app = "server { location / { root HTML; try_files $uri /index.html; } }";
    for (lines, own, expected) in [
        (nginx, app, ""),
        ("FROM nginx\nCOPY dist HTML", "", ""),
        (r#"CMD ["npm", "run", "dev", "--", "--host"]"#, "", ""),
        ("CMD http-server --password hush", "", "command"),
        (nginx, "server { root HTML; auth_request /a; }", "`auth_request`"),
        (nginx, "server { root HTML/pub; }", "not the directory"),
        ("FROM nginx\nCOPY --from=0 /w/dist/pub HTML", "", "not the directory"),
        ("RUN rm dist/*.map\nFROM nginx\nCOPY --from=0 /w/dist HTML", "", "not removed"),
        ("FROM nginx\nCOPY --from=0 --exclude=*.map /w/dist HTML", "", "`--exclude`"),
        (caddy, ":80 {\nroot * /srv\ntry_files {path} /index.html\nfile_server\n}", ""),
        (caddy, ":80\nroot * /srv/pub\nfile_server", "not the directory"),
        (caddy, ":80\nroot * /srv\nfile_server {\nhide a\n}", "own:3: `file_server`"),
        ("FROM other/server\nCOPY --from=0 /w/dist /srv", "", "the image other/server"),
    ] {
        let files = format!("{VITE}|index.html>|own>{own}");
        expect(&without_dockerfile(&files, &format!("{BUILT}{lines}")).2, expected, lines);
    }
}

#[test]
fn a_site_without_its_dockerfile_publishes_only_the_pages_of_the_image() {
    let files = "index.html>|README.md>|own>server { root HTML; }";
    let (facts, rules, risks) =
        without_dockerfile(files, "FROM nginx\nCOPY index.html HTML\nCOPY own USUAL");
    assert_eq!(
        (published(&facts, ".", rules.as_ref()).0, risks),
        ("index.html".into(), String::new())
    );
    let text = "FROM nginx\nCOPY index.html HTML\nCOPY wages.txt /opt";
    expect(&without_dockerfile("index.html>|wages.txt>", text).2, "not the directory", text);
}

#[test]
fn a_rule_file_in_any_directory_is_in_its_set_or_stops_the_build() {
    let app = "RewriteEngine On\nRewriteCond %{REQUEST_FILENAME} !-f\nRewriteCond %{REQUEST_FILENAME} !-d";
    for (file, expected) in [
        (&*format!(".htaccess>{app}\nRewriteRule . /index.html [L]"), ""),
        (
            &format!(".htaccess>{app}\nRewriteRule . /a [L]\nRewriteRule ^staff - [F]"),
            ".htaccess:5",
        ),
        (".htaccess>RewriteCond %{REQUEST_FILENAME} !-f [OR]", "`RewriteCond`"),
        ("staff/.htaccess>AuthType Basic\nRequire valid-user", "staff/.htaccess:1: `AuthType`"),
        (".htaccess><Files a.txt>\nRequire all denied\n</Files>", ":2: `Require`"),
        ("a/b/c/d/e/f/g/.htaccess>Require all denied", "does not read"),
        ("Caddyfile>:80\nroot * /srv\nfile_server", ""),
        ("Caddyfile>:80\nroot * /srv/staff\nfile_server", "only one directory"),
        ("deploy/Caddyfile>:80\nbasic_auth {\nann hush\n}", "`basic_auth`"),
        ("deploy/nginx.conf>server { root /www; location /api { proxy_pass http://a; } }", ""),
        ("deploy/nginx.conf>server { root /www; location /staff { deny all; } }", "`deny`"),
        ("Caddyfile.prod>:80\nbasic_auth {\nann hush\n}", "`basic_auth`"),
        ("nginx/web.conf>server { root /www; location /staff { deny all; } }", "`deny`"),
        ("default.conf.template>server { root /www; location /staff { deny all; } }", "`deny`"),
        (r#"vercel.json>{"rewrites": [{"source": "/(.*)", "destination": "/"}]}"#, ""),
        (r#"vercel.json>{"routes": [{"src": "/staff", "status": 404}]}"#, "`routes.src`"),
        ("vercel.json>{", "invalid"),
        (".vercelignore>node_modules\nstaff", "`staff`"),
        ("middleware.js>", "does not read or run"),
        ("netlify.toml>[[redirects]]\nfrom = '/*'\nto = '/index.html'\nstatus = 200", ""),
        ("netlify.toml>[[redirects]]\nfrom = '/*'\nto = '/'\nforce = true", "`redirects.force`"),
        ("a/netlify.toml>[[headers]]\nfor = '/*'\nvalues.Basic-Auth = 'a:hush'", "Basic-Auth"),
        ("netlify.toml>build.publish = 'staff'", "only one directory"),
        (r#"staticwebapp.config.json>{"navigationFallback": {"rewrite": "/"}}"#, ""),
        (r#"staticwebapp.config.json>{"routes": [{"allowedRoles": ["a"]}]}"#, "`routes."),
        (r#"firebase.json>{"hosting": {"public": ".", "ignore": ["**/.*"]}}"#, ""),
        (r#"firebase.json>{"hosting": {"ignore": ["staff/**"]}}"#, "`hosting.ignore`"),
        (r#"firebase.json>{"hosting": [{"public": "staff"}]}"#, "only one directory"),
        ("netlify.toml>build.base = 'staff/'", "only one directory"),
        ("netlify.toml>build.publish = 'dist'", "not built yet"),
        ("vercel.ts>", "does not read or run"),
        (".htaccess>AddType application/wasm .wasm", ""),
        (".htaccess>AddType application/x-httpd-php .html", "`AddType`"),
        ("staff/web.config>", "does not read"),
        ("functions/staff/_middleware.js>export const onRequest = guard", "does not run"),
        ("staff/_headers>/*\n  Basic-Auth: a:hush", "not at the site's root"),
        ("staff/_redirects>/* /in 302!", "not at the site's root"),
    ] {
        let facts = read(project(&format!("index.html>|staff/a.txt>|{file}")).path(), "");
        let (files, risks) = published(&facts, ".", None);
        expect(&risks, expected, file);
        let served = files.split(' ').filter(|it| !skep_api::site_rules::is_rule_file(it));
        assert_eq!(Vec::from_iter(served), ["index.html", "staff/a.txt"], "{file}");
    }
}

#[test]
fn files_that_a_platform_withholds_without_a_setting_stop_the_build() {
    for (files, expected) in [
        ("vercel.json>{}|api/login.js>", "`api/` does not run"),
        ("vercel.json>{}|api/list.json>", ""),
        ("api/client.js>", ""),
        ("vercel.json>{}|public/index.html>", "only one directory"),
        (r#"routes.json>{"routes": [{"allowedRoles": ["a"]}]}"#, "`allowedRoles`"),
        (r#"routes.json>["/"]"#, ""),
        ("wrangler.toml>|staff/a.txt>|_redirects>/staff/* / 302", "instead of its redirect"),
    ] {
        let facts = read(project(&format!("index.html>|{files}")).path(), "");
        expect(&published(&facts, ".", None).1, expected, files);
    }
}
