//! Random settings, each given to Skep and to nginx. Skep must stop, or publish the files that nginx serves.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::sites::HTML;
use super::*;
use crate::plan::dockerfile::files::{Source, below};
use crate::plan::dockerfile::start::Invocation;

const CASES: u64 = 300;
const START_MAX: Duration = Duration::from_secs(60);
/// Each file's text is its name. The last is outside the usual root.
const FILES: [&str; 7] = [
    "www/index.html",
    "www/a.html",
    "www/s.txt",
    "www/docs/index.html",
    "www/docs/c.txt",
    "www/assets/d.JS",
    "other/api/e.txt",
];
/// A text in `«»` stands for one of its alternatives.
const RULES: &[(&str, &[&str])] = &[
    (
        "server",
        &[
            "root HTML; «part» «part»",
            "«part» location / { root HTML; «line» } «part»",
            "root «directory»; «part»",
        ],
    ),
    ("part", &["«line»", "«location»", "«location»", "«location»"]),
    (
        "location",
        &[
            "location «paths» { «line» }",
            "location «paths» { «rule» }",
            "location «paths» { «line» «part» }",
        ],
    ),
    ("line", &["«plain»", "«plain»", "«plain»", "«plain» «plain»", "«rule»"]),
    (
        "paths",
        &[
            "/",
            "/docs/",
            "/doc",
            "/api/",
            "/none",
            "= /s.txt",
            "=/a.html",
            "= /",
            "= /none",
            "^~ /assets/",
            "'/docs/c.txt'",
            r"~ \.txt$",
            r"~ \.js$",
            r"~* \.js$",
            r"~*\.(?:css|js)$",
            r"~ /\.",
            r"~ \.php$",
            "~ ^/(api|docs)/",
            "~ ^/(?!docs/)",
            r#"~ "^/[a-z]{1}\.""#,
            r"~ ^/s\\.txt",
            "~ (?i)/A",
            "@named",
        ],
    ),
    (
        "plain",
        &[
            "",
            "expires 1y;",
            "add_header A 'b; } #';",
            "add_header A b#c;",
            "# deny all;\n",
            "try_files $uri $uri/ /index.html;",
            "try_files $uri $uri.html =404;",
            "index index.html;",
            "error_page 404 /index.html;",
            "root HTML/;",
            "gzip_static on;",
            "set $a b;",
            "include mime.types;",
        ],
    ),
    (
        "rule",
        &[
            "deny all;",
            "'deny' all;",
            "add_header A b#; deny all;\n",
            "add_header A \\'; deny all; #'\n",
            "return 404;",
            "return 302 /in;",
            "return 200 ok;",
            "internal;",
            "include more;",
            "root «directory»;",
            "alias «directory»/;",
            "try_files $uri.html =404;",
            "try_files /a.html $uri =404;",
            "try_files $uri/ $uri;",
            "rewrite ^ /a.html break;",
            "rewrite ^/(.*) /docs/$1 break;",
            "auth_basic a; auth_basic_user_file more;",
            "if ($arg_k != a) { return 403; }",
            "limit_except POST { deny all; }",
            "proxy_pass http://unix:/nonexistent;",
            "empty_gif;",
            "stub_status;",
        ],
    ),
    ("directory", &["HTML", "HTML/docs", "OTHER", "OTHER/api", "/nonexistent"]),
];

fn fill(text: &str, state: &mut u64) -> String {
    let mut parts = text.split('«');
    let mut filled = parts.next().unwrap().to_owned();
    for (name, rest) in parts.filter_map(|it| it.split_once('»')) {
        let texts = RULES.iter().find(|it| it.0 == name).unwrap().1;
        *state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        filled += &fill(texts[(*state >> 33) as usize % texts.len()], state);
        filled += rest;
    }
    filled
}

/// The texts of the site's files. `None` if the build stops.
fn published(server: &str) -> Option<BTreeSet<String>> {
    let own = format!("server {{ listen 80; {server} }}").replace("HTML", HTML);
    let files = String::from_iter(FILES.map(|it| format!("{it}>|")))
        + "more>deny all;|own>"
        + &own.replace("OTHER", "/other").replace('|', "¦");
    let more = if server.contains("more") { "COPY more /etc/nginx/" } else { "" };
    let text = format!(
        "FROM nginx\nCOPY www {HTML}\nCOPY other /other\nCOPY own /etc/nginx/conf.d/default.conf\n{more}"
    );
    let (layout, _, report) =
        dockerfiles::try_follow(&files, &text, "", ("", ""), Invocation::default()).ok()?;
    let sources = below(&layout.files, &layout.root).filter_map(|it| Source::path(it.1));
    (!report.unknowns.has_risk()).then(|| sources.map(|it| it.display().to_string()).collect())
}

struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// The texts of the files that nginx responds with, at any end of a file's path. `None` if it rejects the settings.
fn served(directory: &Path, server: &str) -> Option<BTreeSet<String>> {
    let (top, socket) = (directory.display(), directory.join("socket"));
    let server =
        server.replace("HTML", &format!("{top}/www")).replace("OTHER", &format!("{top}/other"));
    let kinds = ["client_body", "fastcgi", "proxy", "scgi", "uwsgi"];
    let paths = String::from_iter(kinds.map(|it| format!("{it}_temp_path {top}/temporary; ")));
    let settings = format!(
        "daemon off; master_process off; pid {top}/pid; events {{}}
        http {{ access_log off; {paths} server {{ listen unix:{top}/socket; {server} }} }}"
    );
    fs::write(directory.join("nginx.conf"), settings).unwrap();
    skep_durable::remove_if_exists(&socket).unwrap();
    let mut command = Command::new("/usr/sbin/nginx");
    command.args(["-e", "stderr", "-c"]).arg(directory.join("nginx.conf")).arg("-p").arg(directory);
    let (mut nginx, start) =
        (Nginx(command.stderr(Stdio::null()).spawn().unwrap()), Instant::now());
    while UnixStream::connect(&socket).is_err() {
        nginx.0.try_wait().unwrap().is_none().then_some(())?;
        assert!(start.elapsed() < START_MAX, "nginx does not listen");
        std::thread::sleep(Duration::from_millis(1));
    }
    let ends = FILES.iter().flat_map(|file| file.match_indices('/').map(|it| &file[it.0..]));
    let bodies = ends.flat_map(|it| [it.to_owned(), format!("/none{it}")]).map(|path| {
        let (mut stream, mut response) = (UnixStream::connect(&socket).unwrap(), Vec::new());
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_end(&mut response).unwrap();
        String::from_utf8_lossy(&response).rsplit("\r\n\r\n").next().unwrap().to_owned()
    });
    Some(bodies.filter(|it| FILES.contains(&it.as_str())).collect())
}

#[test]
fn a_site_stops_or_has_the_files_of_debians_nginx() {
    let files = String::from_iter(FILES.map(|it| format!("{it}>{it}|")));
    let directory = project(&format!("{files}more>deny all;|mime.types>"));
    let first = std::env::var("PROPTEST_RNG_SEED").ok().and_then(|it| it.parse::<u64>().ok());
    let (mut state, mut compared, mut with_rules) = (first.unwrap_or(1), 0, 0);
    for _ in 0..CASES {
        let server = fill("«server»", &mut state);
        let Some(published) = published(&server) else { continue };
        let Some(served) = served(directory.path(), &server) else { continue };
        assert_eq!(published, served, "{server}");
        compared += 1;
        with_rules += u64::from(server.contains(" all;") || server.contains("return"));
    }
    assert!(compared > CASES / 10 && with_rules > 0, "{compared} and {with_rules} cases");
}
