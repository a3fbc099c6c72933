use super::*;

const PAGE: &str = "index.html>";
const VITE: &str = r#"package.json>{"scripts": {"build": "tsc && vite build"}}"#;
const FLASK: &str = "from flask import Flask\nfrom db import Run\napp = Flask('a')\n";
const EXPRESS: &str = r#"package.json>{"dependencies": {"express": "5"}}"#;
const SERVER: &str = "app.js>const express = require('express')";

#[test]
fn a_projects_files_and_target_select_its_kind() {
    let script = r#"package.json>{"scripts": {"build": "node build.mjs"}}"#;
    let (make, main) =
        (r#"package.json>{"scripts": {"build": "make"}}"#, r#"package.json>{"main": "app.js"}"#);
    let (flask, tools) = (&format!("app.py>{FLASK}"), "requirements.txt>componentize-py");
    let (site, bundled) =
        ("static site in ./ (index.html)", "static site from the build script (package.json:1)");
    let (python, from_script) =
        ("Python app `app:app` (app.py:3)", "component from the build script (package.json:1)");
    let with_bom = VITE.replace('>', ">\u{feff}");
    for (files, target, expected) in [
        (vec![], "", "error"),
        (vec![PAGE, EXPRESS, "app.js>"], "", "error"),
        (vec![PAGE, EXPRESS, SERVER], "", "JavaScript, app.js (app.js)"),
        (vec![PAGE, SERVER], "", "JavaScript, app.js (app.js)"),
        (vec![PAGE, main, SERVER], "", "JavaScript, app.js (package.json:1)"),
        (vec![PAGE, main, "app.js>alert(1)"], "", site),
        (vec![PAGE, "shop.py>app = 1"], "", "Python app `shop:app` (shop.py:1)"),
        (vec![PAGE, "resize.py>"], "", site),
        (vec!["app.py>from jobs import Run"], "", "component from componentize-py (app.py)"),
        (
            vec!["app.py>from handlers import *", tools],
            "",
            "component from componentize-py (app.py)",
        ),
        (vec![flask, tools, "app.wasm>"], "", python),
        (vec![make, "job.js>", "Makefile>job.wasm:"], "job", from_script),
        (vec![PAGE, "app.js>"], "", site),
        (vec!["public/index.html>"], "", "static site in public/ (public/index.html)"),
        (
            vec!["dist/index.html>", ".dockerignore>dist"],
            "",
            "static site in dist/ (dist/index.html)",
        ),
        (vec![PAGE, VITE], "", bundled),
        (vec![PAGE, VITE, "wrangler.toml>assets.directory = '../other'"], "", bundled),
        (
            vec!["public/index.html>", "wrangler.toml>assets.directory = '.'"],
            "",
            "static site in public/ (public/index.html)",
        ),
        (vec![PAGE, &with_bom], "", bundled),
        (vec![PAGE, VITE, flask], "", python),
        (vec![flask], "spa:www", "single-page app in www/ (the target)"),
        (vec![flask], "js:", "error"),
        (vec![PAGE, "go.mod>", "package.json>{"], "", "Go module (go.mod)"),
        (vec![PAGE, "package.json>{"], "", "error"),
        (vec!["Cargo.toml>", ".dockerignore>["], "", "Rust component (Cargo.toml)"),
        (
            vec!["app.py>\nfrom spin_sdk import http"],
            "",
            "component from componentize-py (app.py:2)",
        ),
        (
            vec!["job.py>class Run:\n  def run(self): pass"],
            "job",
            "component from componentize-py (job.py:1)",
        ),
        (vec![script, "app.js>", "build.mjs>env.SKEP_OUTPUT"], "", from_script),
        (vec![script, "app.js>export default { fetch() {} }"], "", "JavaScript, app.js (app.js)"),
    ] {
        assert_eq!(kind(&files.join("|"), target), expected, "{files:?}");
    }
}

#[test]
fn the_files_and_the_target_select_a_python_app() {
    for (files, target, expected) in [
        ("app.py>\u{feff}from shop import app", "", "`app:app`"),
        ("hello.py>async def app(scope):", "", "`hello:app`"),
        ("app/__init__.py>|app/main.py>app: Api = Api()", "", "`app.main:app`"),
        ("src/shop/__init__.py>def create_app():", "", "`shop:create_app()`"),
        ("wsgi.py>from shop import app as application", "", "`wsgi:application`"),
        ("manage.py>|app.py>app = 1|s/wsgi.py>application = 1", "", "`s.wsgi:application`"),
        ("b/manage.py>|b/s/wsgi.py>application = 1", "", "`s.wsgi:application` in b/"),
        ("b/manage.py>|b/s/asgi.py>", "s.asgi:application", "`s.asgi:application` in b/"),
        ("b/manage.py>|b/s/asgi.py>app = 1", "b/s/asgi.py", "`s.asgi:app` in b/"),
        ("b/manage.py>|b/s/wsgi.py>application = 1|app.py>app = 1", "", "`app:app`"),
        ("job.py>apple = 1\n  app = 1", "python:", "scripts"),
        (
            "pyproject.toml>|src/a/b/c/application.py>def create_app():",
            "",
            "`a.b.c.application:create_app()`",
        ),
        ("job.py>|a/b/app.py>app = 1|a/c/app.py>app = 1", "", "error"),
        ("job.py>|package.json>{}", "", "error"),
        ("job.py>|package.json>{}|server.js>", "server.js", "JavaScript"),
        ("job.py>|app.py>app = 1", "job.py", "scripts"),
        ("a/b.py>", "a/b.py:make()", "`a.b:make()`"),
        ("app.py>", "typo:app", "error"),
        ("app.py>", "app:make(1", "error"),
    ] {
        let found = kind(files, target);
        assert!(found.contains(expected), "{files}: {found}");
    }
}

#[test]
fn the_first_source_that_names_a_script_decides() {
    let start = |script: &str| {
        format!(r#"package.json>{{"main":"app.js","scripts":{{"start":"{script}"}}}}"#)
    };
    for (settings, files, expected) in [
        (start("node ./bin/www"), "app.js>|bin/www>", "bin/www"),
        (start("A=1 node -r ./a.js b"), "a.js>|b.js>", "b.js"),
        (start("tsc && node dist/a.js"), "dist/a.js>|src/a.ts>", "src/a.ts"),
        (start("node api/"), "api/index.js>", "api/index.js"),
        (start("nodemon -w a b"), "a/index.js>|b.js>", "b.js"),
        (start("node ."), "app.js>|index.js>", "app.js"),
        (start("node b.js ¦ pino-pretty"), "app.js>|b.js>", "b.js"),
        (start("npm start"), "app.js>", "app.js"),
        (String::new(), "src/app.ts>|src/server.ts>", "src/server.ts"),
        (String::new(), "index.html>|app.js>import Koa from 'koa'", "app.js"),
        (start("serve"), "index.html>|app.js>", "site"),
        (start("node ."), "index.html>|app.js>", "app.js"),
        (start("serve"), "public/index.html>|app.js>", "error"),
        (r#"package.json>{"main": "a.config.js"}"#.into(), "a.config.js>", "error"),
    ] {
        let found = kind(&format!("{settings}|{files}"), "");
        assert!(found.contains(expected), "{settings} {files}: {found}");
    }
    let chosen = ["job", "missing.js", "../app.js"].map(|target| kind("app.js>|job.ts>", target));
    assert_eq!(chosen, ["TypeScript, job.ts (the target)", "error", "error"]);
}

#[test]
fn only_scripts_that_need_no_shell_are_kept() {
    let package = r#"package.json>{"scripts": {"seed": "tsx app.js --all", "build:css": "node app.js",
        "both": "node app.js && node app.js", "other": "A=1 node app.js"}}|app.js>"#;
    let scripts = javascript::scripts(&read(project(package).path(), ""));
    assert_eq!(serde_json::json!(scripts).to_string(), r#"{"seed":["app.js","--all"]}"#);
}

#[test]
fn an_entry_point_marks_a_project_without_a_manifest() {
    for (files, expected) in [
        ("hello.py", Some("hello.py")),
        ("src/index.ts", Some("src")),
        ("www/index.html", Some("www")),
        ("worker.js", Some("worker.js")),
        ("Procfile bot.js", Some("Procfile")),
        ("site/manage.py site/shop/wsgi.py env/pyvenv.cfg", Some("site")),
        ("site/manage.py site/shop/wsgi.py other/a", None),
        ("shop/app.py requirements/production.txt", Some("shop")),
        ("src/shop/__init__.py setup.py", Some("src")),
        ("test.py other/app.py", None),
    ] {
        let project = project(&(files.replace(' ', ">app = 1|") + ">app = 1"));
        assert_eq!(crate::project_marker(project.path()).as_deref(), expected, "{files}");
    }
}

#[test]
fn the_hint_names_what_is_missing() {
    let facts = read(project("package.json>{}").path(), "");
    assert!(marker::hint(&facts, "").starts_with("there is package.json, but no entry point"));
    assert!(marker::hint(&facts, "production").starts_with("the target `production`"));
    let facts = read(project("main.go>package main|Procfile>web: api").path(), "");
    assert!(marker::hint(&facts, "").contains("`go mod init NAME`"));
}

#[test]
fn an_app_that_uses_its_instance_directory_gets_a_volume_and_keeps_its_settings() {
    let project = project("app.py>app = flask.Flask()|.gitignore>instance/");
    let services_after = |files: &str| {
        add(project.path(), files);
        compose(project.path())["services"].take()
    };
    assert!(services_after("")["web"]["volumes"].is_null());
    let volumes = serde_json::json!(["instance:/app/instance"]);
    let services = services_after("db.py>flask.current_app.instance_path|instance/app.sqlite>rows");
    assert!(services["web"]["volumes"] == volumes && services["web"]["secrets"].is_null());
    let services =
        services_after("instance/config.py>SECRET_KEY = 'a'|Procfile>release: python db.py");
    for name in ["web", "release"] {
        assert_eq!(services[name]["volumes"], volumes);
        assert_eq!(services[name]["x-skep"]["volume_affinity"], "required");
        assert_eq!(services[name]["secrets"][0]["target"], "/app/instance/config.py");
    }
}

#[test]
fn the_projects_below_a_directory_get_a_compose_file() {
    let root = project(
        "wadm.yaml>|a/Api/Cargo.toml>|a/Api/inner/go.mod>|b/c/api/go.mod>|b/c/d/deep/go.mod>|\
         b/2 $x/spin.toml>|b/built/math.wasm>|b/target/Cargo.toml>|.hidden/go.mod>|\
         node_modules/e/go.mod>|notes/README.md>",
    );
    let found = crate::projects_below(root.path());
    assert_eq!(found, ["./a/Api", "./b/2 $x", "./b/built/math.wasm", "./b/c/api"]);
    let text = crate::stack::projects::compose_file(&found);
    assert!(text.starts_with("services:\n  api:\n    build: \"./a/Api\"\n"), "{text}");
    let sources = vec![skep_compose::SourceFile { name: "suggested", text: &text }];
    let options =
        skep_compose::Options { compat: skep_compose::Compat::Spec, ..Default::default() };
    let services = skep_compose::load(&sources, &options, &NoFiles).unwrap().project.services;
    assert_eq!(services.len(), 4);
    for (name, end) in
        [("api", "Api"), ("app2--x", "2 $x"), ("math", "math.wasm"), ("api-2", "c/api")]
    {
        assert!(services[name].build.context.ends_with(end), "{text}");
    }
}
