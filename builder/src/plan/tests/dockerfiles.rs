use super::*;
use crate::formats::dockerfile::parse;
use crate::plan::dockerfile::choice::is_final;
use crate::plan::dockerfile::files::{Context, Source, of_context};
use crate::plan::dockerfile::start::{self, Invocation, Launch};
use crate::plan::dockerfile::{Layout, check_fallback};

pub(super) const PYTHON: &str = "app.py>app = 1|a.py>|b.py>|manage.py>|requirements.txt>flask";
/// With this argument, the build is that of `skep build -t`.
pub(super) const NO_SERVICE: (&str, &str) = ("NO_SERVICE", "");

/// The service `web` has `MODE=live`, and the build has `GIVEN=1`.
pub(super) fn follow(files: &str, text: &str, target: &str) -> (Layout, Launch, Report) {
    try_follow(files, text, target, ("GIVEN", "1"), Invocation::default()).unwrap()
}

pub(super) fn try_follow(
    files: &str,
    text: &str,
    target: &str,
    argument: (&str, &str),
    service: Invocation,
) -> crate::Result<(Layout, Launch, Report)> {
    plan(files, text, target, argument, service).map(|it| (it.0, it.1.launch, it.2))
}

pub(super) fn plan(
    files: &str,
    text: &str,
    target: &str,
    argument: (&str, &str),
    service: Invocation,
) -> crate::Result<(Layout, start::Start, Report)> {
    let (project, mut report) = (project(files), Report::default());
    let facts = read(project.path(), "");
    let content = |path: &Path| fs::read_to_string(project.path().join(path)).ok();
    let files = of_context(&facts, Request::default(), &mut report).unwrap();
    let arguments = [(argument.0.to_owned(), argument.1.to_owned())].into();
    let exists = |path: &Path| project.path().join(path).exists();
    let context = Context { name: "Dockerfile", files, arguments, read: &content, exists: &exists };
    let mut layout =
        Layout::of(&context, (&parse("", text)?, target), Some(&service), &mut report)?;
    let mode = ("MODE".to_owned(), "live".to_owned());
    let name = if argument == NO_SERVICE { "" } else { "web" }.to_owned();
    let variables = service.variables.clone().into_iter().chain([mode]).collect();
    let service = Invocation { name, variables, ..service };
    layout.refuse_protection(&context, Some(&service), &mut report)?;
    let start = start::decide(&context, &layout, &facts, &service, &mut report)?;
    Ok((layout, start, report))
}

#[test]
fn files_are_where_copy_puts_them() {
    for (lines, expected) in [
        ("COPY . .", "/w/a.py /w/src/b.py"),
        ("COPY src .", "/w/b.py"),
        ("COPY *.py src lib/", "/w/lib/a.py /w/lib/b.py"),
        ("COPY a.py c.py\nCOPY a.py ../../../etc/", "/etc/a.py /w/c.py"),
        ("COPY . .\nRUN mv a.py src && rm src/b.*", "/w/src/a.py"),
        ("COPY . .\nFROM python\nCOPY --from=0 /w/src /x", "/x/b.py"),
        ("COPY --parents */b.py x/", "/w/x/src/b.py"),
        ("COPY --parents **.py x/", "/w/x/a.py /w/x/src/b.py"),
        ("COPY --parents . x/", "/w/x/a.py /w/x/src/b.py"),
        ("COPY --parents [^a]*/b.py x/", "/w/x/src/b.py"),
        ("COPY [^a]*/b.py .", "/w/b.py"),
        ("COPY --exclude=src/ . .", "/w/a.py"),
        ("ADD --exclude=./a.py . .", "/w/src/b.py"),
        ("COPY --exclude=\"*.py\" . .", "/w/src/b.py"),
        ("COPY --exclude=src/ --exclude=!src/b.py . .", "/w/a.py /w/src/b.py"),
        ("COPY --exclude=*b.py . .", "/w/a.py /w/src/b.py"),
        ("COPY --exclude=**/b.py . .", "/w/a.py"),
        ("COPY --exclude=?.py a.py src ./", "/w/a.py"),
        ("COPY <<c.py <<d.py x/\nc.py\nd.py\nCOPY <<E y.py\nE", "/w/x/c.py /w/x/d.py /w/y.py"),
        (
            "COPY . .\nRUN cp -r src d/ && mv src d/ && mv a.py /var/www/",
            "/var/www/a.py /w/d/b.py /w/d/src/b.py",
        ),
        ("COPY a.py .\nRUN cp a.py ~/b.py; touch {c,d}.py", "/w/a.py"),
        ("COPY . .\nRUN <<E\n#!/bin/bash\n[[ a == a ]] && rm a.py\nE", "/w/src/b.py"),
        ("COPY . .\nSHELL [\"/bin/bash\", \"-c\"]\nRUN [[ a == a ]] && rm a.py", "/w/src/b.py"),
        ("COPY . .\nRUN cp -n a.py src/b.py && cp -n a.py c.py && rm -f *.py src", "/w/src/b.py"),
        (
            "COPY . .\nRUN mkdir d && cp -r src a.py d && rm -r src",
            "/w/a.py /w/d/a.py /w/d/src/b.py",
        ),
        ("COPY . .\nRUN grep a a.py && rm a.py; true", "/w/a.py /w/src/b.py"),
        ("COPY */* x/\nCOPY src/* ./\nRUN rm -r x/* && cp b.py x", "/w/b.py /w/x/b.py"),
        ("COPY a.py /home/node\nCOPY a.py .", "/home/node/a.py /w/a.py"),
        ("RUN true", "/w/a.py /w/src/b.py"),
    ] {
        let text = format!("FROM python\nWORKDIR /w\n{lines}");
        let (layout, ..) = follow("a.py>|src/b.py>|c.txt>|.dockerignore>*.txt", &text, "");
        let files = layout.files.iter().filter(|it| *it.1 != Source::Directory);
        let paths = Vec::from_iter(files.map(|it| it.0.to_str().unwrap()));
        assert_eq!(paths.join(" "), expected, "{lines}");
    }
}

#[test]
fn variables_follow_dockers_scopes() {
    for (lines, expected) in [
        ("ENV X=$(date)", "$(date)"),
        ("ENV A=1.2.3\nENV X=${A%.*}/${A%%.*}/${A#*.}/${A##*.}", "1.2/1/2.3/3"),
        ("ARG TARGETOS\nENV X=$TARGETOS", "linux"),
        ("ENV X two words", "two words"),
        ("ENV A=old\nENV A=new X=\"$A \"'$A'\\$A", "old $A$A"),
        ("ENV X=${OUTER:-unset}$GIVEN", "unset"),
        ("ARG OUTER GIVEN=2\nENV X=$OUTER$GIVEN${GIVEN:+!}", "python1!"),
        ("ARG A=1 B=$A TARGETSTAGE\nENV X=$B$TARGETSTAGE", "1one"),
        ("ENV GIVEN=3\nARG GIVEN\nENV X=$GIVEN", "1"),
        ("ARG GIVEN\nENV GIVEN=3\nENV X=$GIVEN", "3"),
        ("ENV A=a.b.c\nENV X=${A/./-}/${A//./}", "a-b.c/abc"),
    ] {
        let text = format!("ARG OUTER=python\nFROM $OUTER AS one\n{lines}\nFROM one\nENV X=later");
        assert_eq!(follow(PYTHON, &text, "one").1.variables["X"], expected, "{lines}");
    }
}

#[test]
fn uwsgis_file_gives_the_app_and_its_fixed_variables() {
    let ini = "[uwsgi]\nmodule = app\ncallable = app\nif-env = X\nenv = B=2\nendif =\nenv = A=1";
    let text = "FROM python\nWORKDIR /w\nCOPY . .\nCMD uwsgi --http :80 site.ini";
    let (_, launch, report) = follow(&format!("{PYTHON}|site.ini>{ini}"), text, "");
    let variables = ["A", "B"].map(|name| launch.variables.get(name).map(String::as_str));
    assert_eq!((variables, launch.command.len()), ([Some("1"), None], 0));
    assert!(report.guesses.skipped.is_empty());
}

#[test]
fn uwsgis_static_files_are_served_and_its_other_settings_are_named() {
    let ini =
        "[uwsgi]\nif-env = MODE\nstatic-map = /%(_)=s\nendif =\nattach-daemon = x\nenv = A=%d";
    let text = "FROM python\nWORKDIR /w\nCOPY . .\n\
                CMD mkdir -p s /t && uwsgi -w app:app --check-static /t site.ini";
    let (_, launch, report) = follow(&format!("{PYTHON}|site.ini>{ini}"), text, "");
    let served = r#"[["static-map","/live=s"],["check-static","/t"]]"#;
    assert_eq!(launch.variables["SKEP_UWSGI_STATIC"], served);
    assert_eq!(launch.variables["SKEP_CREATE_DIRECTORIES"], "/w/s:/t");
    assert!(report.guesses.skipped[0].ends_with("uWSGI's `attach-daemon`, `env = ...`"));
}

#[test]
fn no_guessed_app_stands_in_for_a_commands_console_script() {
    let files = project("app.py>app = 1|pyproject.toml>[project.scripts]\nshop = 'app:main'");
    let (facts, mut report) = (read(files.path(), ""), Report::default());
    let all = of_context(&facts, Request::default(), &mut report).unwrap();
    let context = Context {
        name: "Dockerfile",
        files: all,
        arguments: [].into(),
        read: &|_| None,
        exists: &|_| true,
    };
    let text = "FROM python\nWORKDIR /w\nCOPY . .\nEXPOSE 80\nCMD shop --passwords x";
    let layout = Layout::of(&context, (&parse("", text).unwrap(), ""), None, &mut report).unwrap();
    let start = start::decide(&context, &layout, &facts, &Invocation::default(), &mut report);
    assert!(matches!(start.unwrap().app, Some((App::Python(entry), _)) if entry.needs_launcher));
}

#[test]
fn groups_and_extras_are_installed_or_named() {
    let files = "app.py>app = 1|r.txt>r|pyproject.toml>[project]\nname = 'own'\ndependencies = ['a']\n\
                 optional-dependencies = {x = ['b'], all = ['Own[x]']}\n\
                 [dependency-groups]\ng = ['c', {include-group = 'h'}]\nh = ['d']";
    for (command, expected) in [
        ("pip install --group g && pip install .", Some("a\nc\nd")),
        ("pip install '.[all]' e", Some("a\nb\ne")),
        ("pip install --progress-bar off -qr r.txt --requirement=r.txt", Some("r\nr")),
        ("uv pip sync r.txt", Some("r")),
        ("uv pip install -r pyproject.toml --extra x", Some("a\nb")),
        ("pip install '.[missing]'", None),
    ] {
        let text = format!("FROM python\nWORKDIR /w\nCOPY . .\nRUN {command}");
        let (layout, _, report) = follow(files, &text, "");
        let found = layout.files.get(Path::new("/w/Dockerfile.requirements.txt"));
        assert!(found == expected.map(|it| Source::Text(it.to_owned())).as_ref(), "{command}");
        assert_eq!(report.guesses.skipped.is_empty(), expected.is_some(), "{command}");
    }
}

#[test]
fn nodemon_without_a_script_runs_the_main_file() {
    let files = r#"package.json>{"main":"worker.js"}|worker.js>"#;
    let (_, launch, _) = follow(files, "FROM node\nWORKDIR /w\nCOPY . .\nCMD nodemon -L", "");
    assert_eq!(launch.command, ["node", "worker.js"]);
}

#[test]
fn a_build_in_nginx_is_a_site() {
    let text = "FROM node AS b\nWORKDIR /w\nCOPY . .\nRUN npm ci && npm run build:web\n\
                FROM nginx\nCOPY site.conf /etc/nginx/conf.d\nCOPY --from=b /w/out /www";
    let files = "package.json>{}|site.conf>root /www;\ntry_files $uri /index.html;";
    let (layout, ..) = follow(files, text, "");
    assert_eq!((layout.root.to_str(), layout.target.1.as_str()), (Some("/www"), "spa:."));
    let output = &layout.outputs[0];
    assert_eq!((output.script.name.as_str(), output.from.to_str()), ("build:web", Some("out")));
}

#[test]
fn a_site_with_access_rules_is_refused() {
    let files =
        "www/staff/a.html>|rules>location /staff { return 403; }|idle>location /b { return 404; }";
    for (lines, mounted, is_refused) in [
        ("COPY rules /etc/nginx/templates/a.template", Some(""), true),
        ("COPY rules /opt/a\nCMD nginx -c /opt/a", Some(""), true),
        ("RUN echo 'deny all;' >/etc/nginx/conf.d/a.conf", Some(""), true),
        ("RUN <<E cat >/etc/nginx/conf.d/a.conf\ndeny all;\nE\n", Some(""), true),
        ("RUN cat >/etc/nginx/conf.d/a.conf <<E\ndeny all;\nE\n", Some(""), true),
        ("ENV RULE='deny all;'", Some("${RULE}"), true),
        ("", Some("auth_basic a;"), true),
        ("", Some("location /staff/ { return 302 /login?to=$uri; }"), true),
        ("", Some("location /staff/ { try_files /none =404; }"), true),
        ("", Some("rewrite ^/staff/ /404.html last;"), true),
        ("", Some("if ($office = 0) { return 302 /denied.html; }"), true),
        ("", Some("if ($scheme = http) { return 301 https://a$request_uri; }"), false),
        ("", Some("location /staff/ { return 301 https://intranet$request_uri; }"), true),
        ("", Some("location /staff/ { return 301 https://$host$request_uri; }"), true),
        ("", Some("location /staff/ { return 204; }"), true),
        ("", Some("location /staff/ { if ($request_method = OPTIONS) { return 204; } }"), false),
        ("", Some("location /health { return 200 ok; }"), false),
        ("", Some("location /a/ { alias /b/; } location /a/staff/ { return 404; }"), true),
        ("", Some("if ($request_uri ~ ^/staff) { return 302 /; }"), true),
        ("", Some("if ($uri = /old) { return 301 /; }"), false),
        ("", Some("location /staff/ { proxy_pass http://login:4180; }"), true),
        ("", Some("location /api/ { proxy_pass http://a; } location @b { uwsgi_pass b; }"), false),
        ("", Some("root /a; location /staff/ { root /var/empty; }"), true),
        ("", Some("location / { root /a; } location /staff/ { alias /var/empty/; }"), true),
        ("", Some("root /a; location /staff/ { alias /usr/share/nginx/html/staff/; }"), false),
        ("", Some("location /staff/ { root /usr/share/nginx/html; }"), false),
        ("", Some("file_server { hide staff }"), true),
        ("", Some("file_server { hide .git other }"), false),
        ("", Some("location /staff/ { try_files $uri =404; }"), false),
        ("", Some("location = /staff { return 301 /staff/; }"), false),
        ("", Some("rewrite ^/old /staff;"), false),
        ("", Some(r"location ~ \.php$ { return 404; }"), false),
        ("", None, true),
        ("COPY idle /etc/nginx/\nCOPY rules /opt/a", Some("gzip on;"), false),
    ] {
        let text = format!("FROM nginx\nCOPY www /usr/share/nginx/html\n{lines}");
        let settings = vec![("a.conf".to_owned(), mounted.map(str::to_owned))];
        let service = Invocation { settings, ..Invocation::default() };
        assert_eq!(try_follow(files, &text, "", ("", ""), service).is_err(), is_refused, "{lines}");
    }
}

#[test]
fn a_site_is_refused_for_a_file_that_nginx_withholds() {
    let text = "FROM nginx\nCOPY www /usr/share/nginx/html";
    let (pages, deny) = ("try_files $uri.html =404;", "location /a { deny all; }");
    for (file, above, rule, expected) in [
        ("a.html", "", pages, ""),
        ("_headers", "", pages, ""),
        ("a.txt", "", pages, "`try_files $uri.html =404`, so /usr/share/nginx/html/a.txt would"),
        ("a.html", "", "try_files /a.html $uri =404;", "/index.html would"),
        ("b.txt", "", deny, ""),
        ("a.txt", "", deny, "`deny`, so /a.txt would"),
        ("b.html", "", "location = /b { deny all; }", "`deny`, so /b.html would"),
        ("b/a.txt", "root /usr/share/nginx/html/b;", deny, "`deny`, so its files would"),
        ("b/a.txt", "location /b/ { alias /usr/share/nginx/html/b/; }", deny, ""),
    ] {
        let settings = vec![("a.conf".to_owned(), Some(format!("{above} {rule}")))];
        let service = Invocation { settings, ..Invocation::default() };
        let files = format!("www/index.html>|www/{file}>");
        let error = try_follow(&files, text, "", ("", ""), service).err();
        assert!(error.iter().all(|it| is_final(it, "")), "{file} {rule}");
        let message = error.map(|it| it.message).unwrap_or_default();
        assert_eq!(message.is_empty(), expected.is_empty(), "{file} {rule}: {message}");
        assert!(message.contains(expected), "{file} {rule}: {message}");
    }
}

#[test]
fn a_file_needs_a_server_wherever_the_settings_are() {
    let full = |text: &str| text.replace("HTML", "/usr/share/nginx/html");
    for (lines, copied, mounted, expected) in [
        (
            "",
            "",
            "server { root HTML/pub; }",
            "a.conf:1: a site cannot apply `root HTML/pub`, so HTML/b.txt",
        ),
        ("", "server { root HTML; }", "server { root HTML/pub; }", "`root HTML/pub`"),
        (
            "",
            "server { root HTML; }",
            "server { location / { proxy_pass http://a:b@c; } }",
            "`proxy_pass`, so",
        ),
        ("", "server { root HTML; }", "server { return 301 https://$host$request_uri; }", ""),
        ("", "server { root HTML; }", "server { location /up { return 200; } }", ""),
        ("", "", "server { location / { return 302 /in?key=a; } }", "`return 302`, so"),
        ("", "", "server { location /a/ { alias HTML/; } location / { return 404; } }", ""),
        (
            "",
            "",
            "server { root HTML; location / { return 403; } } server { root HTML; }",
            "`return 403`",
        ),
        ("", "", "server { return 444; } server { root HTML; }", ""),
        ("", "", "server { location /pub/ { root HTML; } }", "no `root` leads to HTML/b.txt"),
        ("", "server { listen 80; }", "http { root HTML/pub; }", "`root HTML/pub`"),
        ("", "proxy_pass http://a;", "server { location / { include own; } }", "`proxy_pass`"),
        ("", "proxy_pass http://a;", "server { location /api/ { include own; } }", ""),
        (
            "",
            "try_files $uri.html =404;",
            "server { location / { include renamed; } }",
            "`try_files",
        ),
        ("", "", "server { location ^~ ${BASE} { alias HTML/; try_files $uri /a; } }", ""),
        ("", "", "server { root ${PAGES}; }", "`root $PAGES`"),
        ("ENV PAGES=HTML", "", "server { root ${PAGES}; }", ""),
        (r"RUN printf 'server {\n root HTML/pub;\n}' >/etc/nginx/a", "", "", "Dockerfile:4: "),
        ("RUN cat <<E >/etc/nginx/a\nserver {\n root HTML/pub;\n}\nE", "", "", "`root HTML/pub`"),
        ("RUN cat >/etc/nginx/a <<'E'\nserver { root HTML; try_files $uri /a; }\nE", "", "", ""),
        (r#"RUN echo "server { root HTML; try_files \$uri /a; }" >/etc/nginx/a"#, "", "", ""),
        (
            "RUN echo 'location / {' >/a\nRUN echo 'proxy_pass http://a; }' >>/a",
            "",
            "",
            "`proxy_pass`",
        ),
        (
            "RUN sed -i 's,a,b,;s#HTML#HTML/pub#' /etc/nginx/conf.d/default.conf",
            "",
            "",
            "`root HTML/pub`",
        ),
    ] {
        let text = full(&format!("FROM nginx\nCOPY www HTML\nCOPY own /etc/nginx/own\n{lines}"));
        let settings = vec![("a.conf".to_owned(), Some(full(mounted)))];
        let service = Invocation { settings, ..Invocation::default() };
        let files = format!("www/b.txt>|www/pub/index.html>|own>{}", full(copied));
        let error = try_follow(&files, &text, "", ("", ""), service).err();
        let message = error.map(|it| it.message).unwrap_or_default();
        assert_eq!(message.is_empty(), expected.is_empty(), "{lines}{mounted}: {message}");
        assert!(message.contains(&full(expected)), "{lines}{mounted}: {message}");
    }
}

/// The error or the warnings for a site whose settings are copied to this name in `conf.d`.
fn outcome(name: &str, settings: &str, lines: &str) -> std::result::Result<String, String> {
    let text = format!(
        "FROM nginx\nCOPY www /usr/share/nginx/html\nCOPY own /etc/nginx/conf.d/{name}\n{lines}"
    );
    let settings = settings.replace("HTML", "/usr/share/nginx/html");
    let files = format!("www/index.html>|www/a/b/c.js>|www/down.html>|own>{settings}");
    let result = try_follow(&files, &text, "", ("", ""), Invocation::default());
    result.map(|it| it.2.messages().concat()).map_err(|it| it.message)
}

#[test]
fn a_rule_stops_the_build_only_if_it_withholds_a_file() {
    let internal = "location = /index.html { internal; }";
    for (rules, expected) in [
        ("INTERNAL location / { try_files $uri $uri/ =404; }", ""),
        ("INTERNAL location / { try_files $uri =404; }", "`internal`"),
        ("INTERNAL index down.html;", "`internal`"),
        ("location /a/ { proxy_pass http://x; } location /a/b/ { }", ""),
        ("location /a/ { proxy_pass http://x; } location /a/c/ { }", "`proxy_pass`"),
        ("set $off 0; if ($off = 1) { return 503; }", ""),
        ("set $off 1; if ($off = 1) { return 503; }", "on `$off`"),
        ("set $off 0; if ($arg_k != hush) { set $off 1; } if ($off) { return 503; }", "on `$off`"),
        ("if ($to) { return 301 $to; } } map $uri $to { /x /a/;", ""),
        ("if ($to) { return 301 $to; } } map $uri $to { ~^/a/ /;", "so /a/b/c.js"),
        ("if ($to) { return 301 $to; } } map $uri $to { default /; /x /a/;", "so its files"),
        ("if ($http_x_tls = no) { return 301 https://$host$request_uri; }", ""),
        ("if ($http_x_key != hush) { return 301 https://$host$request_uri; }", "`$http_x_key`"),
        ("if ($http_user_agent !~ hush) { return 403; }", "on `$http_user_agent`"),
        ("if ($http_user_agent ~ ^(?!hush)) { return 403; }", "on `$http_user_agent`"),
        ("if ($args = '') { return 403; }", "on `$args`"),
        ("valid_referers a.test; if ($invalid_referer) { return 403; }", "`valid_referers`"),
        ("if (-f $document_root/down.html) { return 503; }", "`return 503`"),
        ("if (-f $document_root/down.html) { rewrite ^ /down.html break; }", "`rewrite"),
        ("if (-f $document_root/none.html) { return 503; }", ""),
        ("} server { location / { return 444; }", ""),
        (
            "} server { location / { return 404; } location /x { proxy_pass http://localhost:81; }",
            "404",
        ),
        ("location / { set $top /usr/share; root $top/nginx/html; }", ""),
        ("location / { set $a HTML; if ($arg_k != hush) { set $a /b; } root $a; }", "`root $a`"),
    ] {
        let settings = format!("server {{ root HTML; {} }}", rules.replace("INTERNAL", internal));
        let message = outcome("default.conf", &settings, "").err().unwrap_or_default();
        assert_eq!(message.is_empty(), expected.is_empty(), "{rules}: {message}");
        assert!(message.contains(expected) && !message.contains("hush"), "{rules}: {message}");
    }
}

#[test]
fn a_filter_that_ordinary_visitors_pass_is_named() {
    for (rules, variable) in [
        ("if ($http_user_agent ~* crawler) { return 403; }", "$http_user_agent"),
        ("if ($args ~ 'drop table') { return 403; }", "$args"),
        ("if ($host != a.test) { return 444; }", "$host"),
        ("valid_referers none a.test; if ($invalid_referer) { return 403; }", "$invalid_referer"),
    ] {
        let warnings = outcome("default.conf", &format!("server {{ root HTML; {rules} }}"), "");
        let expected = format!("does not apply `return` under a condition on `{variable}`");
        assert!(warnings.unwrap().contains(&expected), "{rules}");
    }
}

#[test]
fn the_images_own_server_stays_beside_one_on_another_port() {
    for (name, port, lines, is_built) in [
        ("api.conf", 81, "", true),
        ("api.conf", 80, "", false),
        ("default.conf", 81, "", false),
        ("api.conf", 81, "RUN rm /etc/nginx/conf.d/default.conf", false),
    ] {
        let settings = format!("server {{ listen {port}; location / {{ proxy_pass http://a; }} }}");
        assert_eq!(outcome(name, &settings, lines).is_ok(), is_built, "{name} {port} {lines}");
    }
}

#[test]
fn a_rule_for_a_path_is_checked_against_the_built_files() {
    let text = "FROM node\nWORKDIR /w\nCOPY . .\nRUN npm run build\n\
                FROM nginx\nCOPY --from=0 /w/out /usr/share/nginx/html\nCOPY rules /etc/nginx/";
    for rule in ["return 404;", "deny all;", "try_files $uri.html =404;"] {
        let (layout, ..) =
            follow(&format!("package.json>{{}}|rules>location /api/ {{ {rule} }}"), text, "");
        let passed = ["api.js", "api/a"].map(|it| layout.path_rules.check(Path::new(it)).is_ok());
        assert_eq!(passed, [true, false], "{rule}");
    }
}

#[test]
fn a_site_without_its_dockerfile_publishes_no_more_than_with_it() {
    let project = project("index.html>|wages.txt>");
    let facts = read(project.path(), "");
    let files = of_context(&facts, Request::default(), &mut Report::default()).unwrap();
    let context = Context {
        name: "Dockerfile",
        files,
        arguments: [].into(),
        read: &|_| None,
        exists: &|_| false,
    };
    for (text, target, is_refused) in [
        ("FROM nginx\nCPOY . .", "", true),
        ("FROM ngnix\nCOPY index.html .", "", true),
        ("FROM nginx\nCOPY --exlude=*.txt . .", "", true),
        ("FROM busybox\nCOPY . .", "", false),
        ("FROM busybox\nCOPY . .\nCOPY built .", "", false),
        ("FROM busybox\nCOPY built .", "", true),
        ("FROM nginx\nCOPY . /www\nRUN echo 'root /www;' >/etc/nginx/a", "", false),
        ("FROM nginx\nCOPY . /www\nRUN echo 'root /www/a;' >/etc/nginx/a", "", true),
        ("FROM nginx\nCPOY . .", "static:.", false),
    ] {
        let checked =
            check_fallback(&context, &facts, target, parse("", text), None, &mut Report::default());
        assert_eq!(checked.is_err(), is_refused, "{text}");
    }
}

#[test]
fn an_empty_entrypoint_or_command_discards_the_images() {
    let text = "FROM python\nWORKDIR /w\nCOPY . .\nENTRYPOINT [\"python\", \"a.py\"]\nCMD [\"x\"]";
    for (clears_entrypoint, own, expected) in
        [(true, "python b.py", "python b.py"), (false, "", "python a.py")]
    {
        let command = own.split_whitespace().map(str::to_owned).collect();
        let service = Invocation {
            clears_entrypoint,
            clears_command: own.is_empty(),
            command,
            ..Invocation::default()
        };
        let (_, launch, _) = try_follow(PYTHON, text, "", ("", ""), service).unwrap();
        assert_eq!(launch.command.join(" "), expected);
    }
}

#[test]
fn celery_stays_a_command_although_its_service_has_a_port() {
    let (files, line) = ("app.py>app = 1|requirements.txt>celery", "celery -A app flower");
    let text = format!("FROM python\nWORKDIR /w\nCOPY . .\nEXPOSE 5555\nCMD {line}");
    assert_eq!(follow(files, &text, "").1.command.join(" "), line);
}

#[test]
fn a_replaced_mount_completes_a_partial_copy() {
    let (files, text) = (
        "a.py>|page.html>|.env>A=1|.dockerignore>.env",
        "FROM python\nWORKDIR /w\nCOPY a.py .\nCMD python a.py",
    );
    let (layout, launch, _) =
        try_follow(files, text, "", ("SKEP_COPY", "./:/w"), Invocation::default()).unwrap();
    assert!(layout.files.contains_key(Path::new("/w/page.html")));
    assert_eq!(launch.env_file.unwrap().1, "/w/.env");
}

#[test]
fn a_build_script_gets_its_arguments() {
    for (line, expected) in [
        ("npm run build --silent -- --mode x", "--mode x"),
        ("yarn build --mode x", "--mode x"),
        ("ng build --prod", "--prod"),
        ("webpack --mode x", ""),
    ] {
        let text = format!("FROM node\nWORKDIR /w\nCOPY . .\nRUN {line}");
        let (layout, _, report) =
            follow(r#"package.json>{"scripts":{"build":"ng build"}}"#, &text, "");
        assert_eq!(layout.script.unwrap().arguments.join(" "), expected);
        assert_eq!(
            report.messages().concat().contains("do not reach"),
            expected.is_empty(),
            "{line}"
        );
    }
}
