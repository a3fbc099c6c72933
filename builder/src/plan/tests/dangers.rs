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
        ("RUN pip install --pre flask", true),
        ("RUN pytest && python -m compileall .", false),
        ("RUN sed -i s/a/b/ /etc/apt/sources.list", false),
        ("RUN ln -snf /usr/share/zoneinfo/UTC /etc/localtime && echo UTC > /etc/timezone", false),
        ("RUN find . -name '*.pyc' -delete", false),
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
fn washs_secrets_become_secrets_or_stop_the_build() {
    let settings = ".wash/config.yaml>build: {command: make, component_path: a.wasm}\n\
        workload: {environment: {secretFrom: [s]}}\nsecrets: {s: {inline: {A: one}, file: s.env}}|s.env>B=two";
    let reading = project(&format!("wit/a.wit>import wasi:config/store;|{settings}"));
    let (stack, _) = adapted(reading.path(), "", &mut Report::default()).unwrap();
    let spec = convert(&stack);
    let component = &spec.services[0].task.component;
    assert!(component.env.is_empty(), "{component:?}");
    assert!(component.secrets.iter().map(|it| &it.target.name).eq(["A", "B"]));
    assert!(spec.secrets.iter().map(|it| it.data.expose()).eq([b"one", b"two"]));
    assert_eq!(key(&plan_in(reading.path(), "").1), None);
    assert!(key(&plan_in(project(settings).path(), "").1).is_some());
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
