//! What stops a build or a deploy, and what is only named.

use serde_json::json;

use super::dockerfiles::{PYTHON, follow, try_follow};
use super::*;
use crate::plan::stack::given;

/// The key that the report needs.
fn key(report: &Report) -> Option<Box<str>> {
    report.unknowns.require_accepted("web", "").err()?.acceptance
}

#[test]
fn a_skipped_line_stops_the_build_unless_it_leaves_the_app_as_it_is() {
    let needed =
        |lines: &str| key(&follow(PYTHON, &format!("FROM python\nWORKDIR /w\n{lines}"), "").2);
    for (line, stops) in [
        ("RUN sed -i s/False/True/ app.py", true),
        ("RUN sed -i s/False/True/ app.py /etc/hosts", true),
        ("RUN echo LOGIN = True >> app.py", true),
        ("RUN { echo LOGIN = True; } >app.py", true),
        ("RUN python a.py", true),
        ("RUN make", true),
        ("RUN ln -sf a.py b.py", true),
        ("RUN sed -i s/a/b/ /usr/local/lib/python3.14/site-packages/flask/app.py", true),
        ("RUN find . -name '*.sql' -delete", true),
        ("RUN find . -name '*.sql' -not -path './node_modules/*' -delete", true),
        ("RUN find . -name node_modules -prune -o -type f -exec rm {} +", true),
        ("RUN find . -name '*.pyc' -o -name '*.sql' -delete", true),
        ("RUN find . ! '(' -name '*.pyc' ')' -delete", true),
        ("RUN find /tmp . -name '*.sql' -delete", true),
        ("RUN pytest && rm -r a.py /tmp/a; true", true),
        ("WORKDIR /var/app\nCOPY . .\nRUN find /var/app -name '*.sql' -delete", true),
        ("COPY . /usr/local/app\nRUN find /usr/local/app -name '*.sql' -delete", true),
        ("COPY . cache\nRUN find cache -name '*.sql' -delete", true),
        ("COPY --from=other /x/a.py .", true),
        ("ADD https://code.test/a.py?raw .", true),
        ("RUN pip install --pre flask", true),
        ("RUN pytest && python -m compileall .", false),
        ("RUN sed -i s/a/b/ /etc/apt/sources.list", false),
        ("RUN ln -snf /usr/share/zoneinfo/UTC /etc/localtime && echo UTC > /etc/timezone", false),
        ("RUN find . -name '*.pyc' -delete", false),
        ("RUN find . -not -path './venv/*' -name '*.pyc' -delete", false),
        ("RUN find . -path ./venv -prune -o -name __pycache__ -exec rm -r {} +", false),
        ("RUN find node_modules /var/cache /var/log /root/.npm -type f -delete", false),
        ("COPY requirements.txt /tmp/\nRUN pytest && rm -r /tmp/* ~/.cache; true", false),
        ("COPY --from=other /uv /wait ./", false),
        ("COPY a.py /usr/local/bin/\nCOPY --from=other /usr/local/bin /usr/local/bin", false),
    ] {
        assert_eq!(needed(&format!("COPY . .\n{line}")).is_some(), stops, "{line}");
    }
    let before = |line: &str| needed(&format!("COPY requirements.txt .\nRUN {line}\nCOPY . ."));
    assert_eq!(before("curl -sSL https://tools.test/install | python3 -"), None);
    assert!(before("echo LOGIN = True > local.py").is_some());
    let keys = ["s/a/b/", "s/a/c/"].map(|it| needed(&format!("COPY . .\nRUN sed -i {it} app.py")));
    assert_ne!(keys[0], keys[1]);
}

#[test]
fn a_private_file_that_would_replace_another_stops_the_build() {
    for (to, stops) in [("a.py", true), ("c.py", false)] {
        let text = format!("FROM python\nWORKDIR /w\nCOPY . .\nCOPY .netrc {to}");
        assert_eq!(key(&follow(&format!("{PYTHON}|.netrc>x"), &text, "").2).is_some(), stops);
    }
}

#[test]
fn a_step_that_cannot_run_stops_the_build_of_a_job_or_a_server() {
    let (job, server) = ("python a.py", "gunicorn app:app");
    for (step, main, stops) in [
        ("pg_dump shop >/tmp/shop.sql", job, true),
        ("pg_dump shop", job, true),
        ("pg_dump shop", server, true),
        ("nginx", server, true),
        ("nginx &", server, true),
        ("until psql -c a; do sleep 1; done", job, false),
        ("pip install a", server, false),
        ("python b.py &", server, false),
    ] {
        let files = format!("{PYTHON}|go.sh>set -e\n{step}\n{main}");
        let text = "FROM python\nWORKDIR /w\nCOPY . .\nCMD [\"./go.sh\"]";
        let planned = try_follow(&files, text, "", ("", ""), Invocation::default());
        assert_eq!(planned.map_or(true, |it| key(&it.2).is_some()), stops, "{step}; {main}");
    }
}

#[test]
fn a_protection_without_effect_or_a_local_database_stops_the_build() {
    let app = "requirements.txt>flask|app.py>app = 1";
    for (file, stops) in [
        ("_headers>/*\n Basic-Auth: a:b", true),
        ("_headers>/*\n X-Frame-Options: DENY", false),
        ("shop.db>rows", true),
        ("shop.db>rows|.dockerignore>!shop.db", false),
    ] {
        let (_, report) = plan_in(project(&format!("{app}|{file}")).path(), "");
        assert_eq!(key(&report).is_some(), stops, "{file}");
    }
}

#[test]
fn a_worker_runs_or_stops_the_build() {
    let page = "public/index.html>";
    let built =
        |script: &str| format!(r#"{page}|package.json>{{"scripts": {{"build": "{script}"}}}}"#);
    let (assets, start) =
        ("assets.directory = 'public'", r#"package.json>{"scripts": {"start": "node index.js"}}"#);
    let outside = "d1_databases = [{binding = 'DB', migrations_dir = '../db'}]";
    // The kind, or nothing if the build stops.
    for (files, main, more, target, expected) in [
        (page.to_owned(), "dist/w.js", assets, "", ""),
        (page.to_owned(), "dist/w.js", assets, "static:public", "site"),
        ("index.js>".to_owned(), "dist/w.js", "", "", ""),
        (format!("index.js>|{start}"), "dist/w.js", "", "", "index.js"),
        (format!("index.js>|{}", built("node make.js")), "dist/w.js", assets, "", "dist/w.js"),
        (format!("w.js>|{}", built("vite build")), "w.js", assets, "", "w.js"),
        (format!("w.js>|{}", built("vite build")), "w.js", "", "", ""),
        ("Cargo.toml>".to_owned(), "build/worker/shim.mjs", "", "", "Rust"),
        ("w.js>".to_owned(), "w.js", outside, "", ""),
    ] {
        let files = format!("{files}|wrangler.toml>main = '{main}'\n{more}");
        let (_, report) = plan_in(project(&files).path(), target);
        assert_eq!(key(&report).is_some(), expected.is_empty(), "{files}");
        assert!(kind(&files, target).contains(expected), "{files}: {}", kind(&files, target));
    }
}

#[test]
fn a_server_without_its_checks_or_variables_stops_the_build() {
    let hook = "gunicorn.conf.py>def post_fork(server, worker):\n  server.log.info('a')";
    for (command, file, stops) in [
        ("gunicorn --cert-reqs=2 app:app", "", true),
        ("uvicorn app:app --ssl-cert-reqs 2", "", true),
        ("doppler run -- gunicorn app:app", "", true),
        ("gunicorn app:app", "gunicorn.conf.py>cert_reqs = 2", true),
        ("gunicorn app:app", &format!("{hook}\n  protect()"), true),
        ("gunicorn -c /etc/live.py app:app", "deploy/live.py>raw_env = ['LOGIN=1']", true),
        ("gunicorn -c python:live app:app", "live.py>raw_env.append('LOGIN=1')", true),
        ("gunicorn app:app", &format!("{hook}\nworkers = 2\nca_certs = None"), false),
        ("gunicorn app:app", "deploy/gunicorn.conf.py>cert_reqs = 2", false),
        ("uvicorn app:app --ssl-keyfile a.key", "gunicorn.conf.py>cert_reqs = 2", false),
        ("newrelic-admin run-program gunicorn app:app", "", false),
    ] {
        let files = project(&format!("{PYTHON}|{file}|Procfile>web: {command}"));
        assert_eq!(key(&plan_in(files.path(), "").1).is_some(), stops, "{command}, {file}");
    }
    assert_eq!(kind(PYTHON, "gunicorn --cert-reqs 2 app:app"), "error");
}

#[test]
fn uwsgis_nested_files_apply_and_its_check_of_clients_stops_the_build() {
    for (line, stops) in [
        ("https = :443,a.crt,a.key,HIGH,!ca.crt", true),
        ("route = ^/staff basicauth:a,b:c", true),
        ("ini = gone.ini", true),
        ("https = :443,a.crt,a.key,HIGH:!aNULL", false),
        ("ini = a.ini", false),
    ] {
        let files = format!(
            "{PYTHON}|a.ini>[uwsgi]\nini = b.ini|b.ini>[uwsgi]\nmodule = app\nenv = A=1\n{line}"
        );
        let (_, launch, report) =
            follow(&files, "FROM python\nWORKDIR /w\nCOPY . .\nCMD uwsgi --ini a.ini", "");
        assert_eq!((&*launch.variables["A"], key(&report).is_some()), ("1", stops), "{line}");
    }
}

#[test]
fn the_set_up_of_an_app_runs_or_stops_the_build() {
    for (work, launcher, stops) in [
        ("app.before_request(require_login)", "python app.py", false),
        ("auth = BasicAuth(app)", "python app.py", false),
        ("login_required(app)", "python app.py", false),
        ("password_protect(app, LiveConfig())", "python app.py", false),
        ("if live: BasicAuth(app)", "python app.py", false),
        ("BasicAuth(app, sys.argv[1])", "", true),
        ("BasicAuth(app)\n  db.drop_all()", "", true),
        ("DebugToolbarExtension(app)", "", false),
        ("app.logger.info('a')\n  port = int(sys.argv[1] or app.config['PORT'])", "", false),
    ] {
        let files = format!(
            "app.py>import flask\napp = 1\nif __name__ == '__main__':\n  {work}\n  app.run()"
        );
        let (Ok(Plan::Python(app, _)), report) = plan_in(project(&files).path(), "") else {
            panic!("{work}")
        };
        assert_eq!(
            (&*app.entry.launcher.join(" "), key(&report).is_some()),
            (launcher, stops),
            "{work}"
        );
    }
    let files = "shop.py>import flask\napp = 1|Procfile>web: python run.py|\
        run.py>from shop import app\nif __name__ == '__main__':\n  BasicAuth(app)\n  app.run()";
    assert_eq!(kind(files, ""), "Python app that `python run.py` serves (Procfile:1)");
}

#[test]
fn a_release_without_a_service_stops_the_build_if_the_procfile_starts_the_server() {
    let project =
        project(&format!("{PYTHON}|Procfile>web: gunicorn app:app\nrelease: python a.py"));
    for (names, command, stops) in
        [("web", "", true), ("web release", "", false), ("web", "uvicorn app:app", false)]
    {
        let service =
            |name: &str| Service { name: name.to_owned(), command: vec![], variables: [].into() };
        let (services, mut report) =
            (Vec::from_iter(names.split(' ').map(service)), Report::default());
        let command = command.split_whitespace().map(str::to_owned).collect();
        let web = Invocation {
            name: "web".to_owned(),
            command,
            is_reached: true,
            ..Invocation::default()
        };
        let start = start_of(project.path(), "", &web, &mut report).unwrap();
        let request = Request { services: &services, start: start.as_ref(), ..Request::default() };
        decide(&read(project.path(), ""), request, &mut report).unwrap();
        assert_eq!(key(&report).is_some(), stops, "{names}: {:?}", web.command);
    }
}

#[test]
fn washs_secrets_become_secrets_or_stop_the_build() {
    let settings = ".wash/config.yaml>build: {command: make, component_path: a.wasm}\n\
        workload: {environment: {secretFrom: [s]}}\nsecrets: {s: {inline: {A: one}, file: s.env}}|s.env>B=two";
    let reading = project(&format!("wit/a.wit>import wasi:config/store;|{settings}"));
    let (stack, _) = adapted(reading.path(), "", &mut Report::default()).unwrap();
    assert!(stack.secrets.values().all(|it| it.file.is_empty()));
    let spec = convert(&stack);
    let component = &spec.services[0].task.component;
    assert!(component.env.is_empty(), "{component:?}");
    assert!(component.secrets.iter().map(|it| &it.target.name).eq(["A", "B"]));
    assert!(spec.secrets.iter().map(|it| it.data.expose()).eq([b"one", b"two"]));
    assert_eq!(key(&plan_in(reading.path(), "").1), None);
    let unaware = project(&settings.replace(", file: s.env", ""));
    assert!(key(&plan_in(unaware.path(), "").1).is_some());
}

struct AnyFile;

impl skep_compose::ReadFile for AnyFile {
    fn read(&self, _: &str) -> std::io::Result<Vec<u8>> {
        Ok(b"A=1".to_vec())
    }
}

fn convert(project: &skep_compose::Project) -> skep_compose::StackSpec {
    let mut project = project.clone();
    project.services.values_mut().for_each(|it| it.image = "shop".to_owned());
    let conversion =
        skep_compose::Conversion { env: [].into(), compat: skep_compose::Compat::Spec };
    skep_compose::convert_files("shop", &project, &conversion, &AnyFile, &[]).unwrap()
}

#[test]
fn a_deploy_does_not_drop_what_skep_gave_a_service() {
    let app = project(
        r#"package.json>{"scripts": {"start": "node a.js"}}|.env>A=1|a.js>require('node:sqlite');require('express')"#,
    );
    let (generated, _) = adapted(app.path(), "", &mut Report::default()).unwrap();
    let given = given::of("shop", &convert(&generated).services[0]);
    let lost = |project| {
        Vec::from_iter(given::lost("shop", &given, &project).iter().map(ToString::to_string))
    };
    let own = |web: serde_json::Value| {
        let text = json!({"services": {"web": web}, "volumes": {"sqlite": {}, "old": {"name": "shop_sqlite"}}}).to_string();
        let options =
            skep_compose::Options { compat: skep_compose::Compat::Spec, ..Default::default() };
        let sources = [skep_compose::SourceFile { name: "own", text: &text }];
        lost(skep_compose::load(&sources, &options, &AnyFile).unwrap().project)
    };
    assert_eq!(lost(generated), [""; 0]);
    let both = [
        "shop would lose its data at /var/lib/sqlite, in the volume shop_sqlite that Skep gave it",
        "shop_web would lose the file /app/.env, which Skep gave it as a secret",
    ];
    assert_eq!(own(json!({"build": "."})), both);
    assert_eq!(own(json!({"build": ".", "volumes": ["sqlite:/var/lib/sqlite"]})), both);
    assert_eq!(own(json!({"build": ".", "volumes": ["old:/data"], "env_file": ".env"})), [""; 0]);
}
