use expect_test::expect_file;

use super::*;

const NODE: &str = r#"package.json>{"scripts": {"start": "node api.js", "jobs": "node jobs.js --fast",
    "premigrate": "node seed.js", "migrate": "node migrate.js", "loop": "npm run loop",
    "serve": "node api.js", "postserve": "node seed.js"}}|index.js>|api.js>|jobs.js>|
    migrate.js>|seed.js>|admin.js>import 'x'; import Koa from 'koa'|bin/www>#!/usr/bin/env node"#;
const PYTHON: &str = "requirements.txt>Flask-Migrate\nflask\ncelery|app.py>app = 1|manage.py>|jobs.py>|\
    shop/wsgi.py>application = 1|api/main.py>def create_app():|bot.py>app = Client()|\
    .flaskenv>FLASK_APP='bot.py'|pyproject.toml>tool.fastapi.entrypoint = 'api.main:create_app()'";

#[test]
fn each_line_of_a_node_project_runs_or_is_named() {
    let lines = [
        "web: node api.js\nworker: node jobs.js\nrelease: node migrate.js",
        "  Web : exec env LEVEL='a b' node --max-old-space-size=99 -r dotenv/config ./api --port $PORT",
        "web: npm start\nclock: yarn jobs -- 5\nrelease: npm run migrate",
        "web: sh -c 'node migrate.js && ./bin/www'",
        "web: node index.js\nweb: node /app/api.js",
        "web: node api.js ¦ pino-pretty",
        "web: node missing.js",
        "web: next start\nnode api.js",
        "web: npm run loop",
        "release: npx prisma migrate deploy && node seed.js\nworker: node jobs.js $QUEUE\nadmin: node admin.js",
        "worker: node seed.js; TOKEN=$SECRET node jobs.js\nother: python jobs.py",
        "worker: npm start",
        "release: node ./node_modules/orm/cli.js run -d seed.js\nworker: node missing.js jobs.js\nclock: node -e 1 jobs",
        "web: npm run serve --silent\nrelease: npm run migrate --workspace=api",
        "web node api.js\nreset: node seed.js\nmail_workers: node jobs.js",
    ];
    expect_file!["node.txt"].assert_eq(&table(NODE, "Procfile", &lines));
}

#[test]
fn each_line_of_a_python_project_runs_or_is_named() {
    let lines = [
        "web: gunicorn shop.wsgi --log-file -\nworker: python -u jobs.py\nrelease: ./manage.py migrate --no-input",
        "web: gunicorn -w 4 -b 0.0.0.0:$PORT --name app -e MODE=live 'api.main:create_app()'",
        "web: gunicorn -k eventlet -w 1 --timeout 90 app:app",
        "web: uv run python3 -m uvicorn --factory --app-dir=api main:create_app --port ${PORT:-80}",
        "web: python manage.py migrate && python manage.py collectstatic && cd shop && gunicorn wsgi",
        "web: python manage.py runserver 0.0.0.0:$PORT",
        "web: FLASK_APP=api.main flask run --host=0.0.0.0",
        "web: python app.py",
        "web: python jobs.py",
        "web: celery worker & gunicorn app:app",
        "web: gunicorn 'api.main:create_app(\"live\")'",
        "web: ./start.sh",
        "web: newrelic-admin run-program hypercorn asgi:bot:app",
        "web: gunicorn --pythonpath api,shop wsgi",
        "web: flask run",
        "web: ./manage.py runserver :80 --settings=live\nworker: python -m rq.cli worker\nclock: flask run",
        "web: fastapi run",
        "release: flask db upgrade && python manage.py collectstatic && alembic check\nworker: celery -A shop worker",
        "release: bash release.sh\nclock: python -m api.main",
    ];
    expect_file!["python.txt"].assert_eq(&table(PYTHON, "Procfile", &lines));
}

#[test]
fn a_build_and_a_migration_replace_the_commands_before_the_server() {
    let django =
        "manage.py>import django|shop/wsgi.py>application = 1|shop/settings.py>STATIC_ROOT = 1";
    let steps = "./manage.py migrate && ./manage.py collectstatic";
    for (procfile, expected) in [
        (format!("web: {steps} && gunicorn shop.wsgi"), "migrate"),
        (format!("web: {steps} && gunicorn shop.wsgi\nrelease: {steps}"), "release"),
        ("web: ls /data/a && ./manage.py migrate; gunicorn shop.wsgi".to_owned(), ""),
        ("release: ./manage.py collectstatic".to_owned(), ""),
    ] {
        let project = project(&format!("{django}|Procfile>{procfile}"));
        let mut all = adapted(project.path(), "", &mut Report::default()).unwrap().0.services;
        all.remove("web");
        assert!(all.values().all(|it| it.command == ["python", "manage.py", "migrate"]));
        assert_eq!(Vec::from_iter(all.into_keys()).join(" "), expected, "{procfile}");
        let needs_migrations = plan_in(project.path(), "").1.guesses.needs_migrations;
        assert_eq!(needs_migrations, expected.is_empty(), "{procfile}");
    }
}

#[test]
fn a_program_that_starts_a_server_is_launched() {
    let script = "pyproject.toml>project.scripts.shop = 'shop.cli:main'|shop/cli.py>";
    for (files, target, expected) in [
        ("main.py>def main(): uvicorn.run(make())", "", "python main.py"),
        (
            "app.py>import flask\napp = 1\napp.run()|Procfile>web: python app.py",
            "",
            "python app.py",
        ),
        ("app.py>import flask\napp = 1\napp.run()", "", "python app.py"),
        ("main.py>app = 1\nuvicorn.run(\n  app)", "", "python main.py"),
        ("app.py>import flask\napp = 1\nif a:\n  app.run()", "", ""),
        ("app.py>import flask\napp = 1\nif __name__ == '__main__': app.run()", "", ""),
        ("app.py>import flask\napp = 1\n'''\napp.run()\n'''", "", ""),
        ("main.py>def main(): app.run()", "python:", ""),
        ("a/__main__.py>uvicorn.run(1)|Procfile>web: python -m a", "", "python -m a"),
        (&format!("{script}uvicorn.run(1)"), "", "shop"),
        (script, "shop serve", "shop serve"),
        ("requirements.txt>radicale|Procfile>web: radicale -H :$PORT", "", "radicale -H :80"),
    ] {
        let (Ok(Plan::Python(app, _)), _) = plan_in(project(files).path(), target) else {
            panic!("{files}");
        };
        assert_eq!(app.entry.launcher.join(" "), expected, "{files}");
    }
}

#[test]
fn a_program_that_completes_its_app_is_launched_or_named() {
    let factory = "shop/__init__.py>def create_app(): pass";
    let main = "shop/main.py>from wsgiref.simple_server import make_server
from . import create_app, pages

def main():
    \"\"\"Serves:
the pages.\"\"\"
    app = create_app()
    pages['/'] = b'#'
    make_server(
        '', 80, app).serve_forever()\n";
    let (library, plain) =
        (format!("{factory}|{main}"), format!("{factory}|{}", main.replace("pages['/']", "port")));
    let script = "pyproject.toml>project.scripts.shop = 'shop.main:main'";
    let flask = |work: &str| {
        let start = "app.py>import flask\napp = flask.Flask('a')\n";
        format!(
            "{start}def more():\n  app.route('/')(print)\nif __name__ == '__main__':\n  {work}\n  app.run()"
        )
    };
    let run = |work: &str| {
        format!("shop/__init__.py>app = 1|run.py>from shop import app\n{work}\napp.run()")
    };
    // The launcher, or else the place of the warning.
    for (files, target, expected) in [
        (format!("{library}|{script}"), "", "shop"),
        (format!("{library}|start.py>from shop.main import main\nmain()"), "", "python start.py"),
        (format!("{library}if __name__ == '__main__': main()"), "", "python -m shop.main"),
        (format!("{library}main()|Procfile>web: python -m shop.main"), "", "python -m shop.main"),
        (library.clone(), "", "shop/main.py:8"),
        (format!("{library}import click|{script}"), "", "shop/main.py:8"),
        (format!("{library}|{script}"), "shop:create_app()", ""),
        (format!("{library}|Procfile>web: gunicorn 'shop:create_app()'"), "", ""),
        (format!("{library}|wsgi.py>application = 1"), "", ""),
        (format!("{plain}|{script}"), "", ""),
        (flask("app.register_blueprint(pages)"), "", "python app.py"),
        (flask("more()"), "app.py", "python app.py"),
        (flask("db.drop_all()"), "", "app.py:6"),
        (flask("app = Toolbar(app)"), "", "python app.py"),
        (flask("port = int(os.environ['PORT']) # app.route("), "", ""),
        (run("from shop import routes"), "", "python run.py"),
        (run("register_all(app)"), "", "python run.py"),
        (run("app.config['A'] = 1"), "", "python run.py"),
        (run("print('a')"), "", ""),
        (run("with app.app_context():\n  db.create_all()"), "", "python run.py"),
        (run("db.drop_all()\ndb.create_all()"), "", "run.py:2"),
        (run("app.mount(a)").replace("run.py", "demo.py"), "", "demo.py:2"),
        (
            run("app.mount(a)")
                .replace("from shop import app", "app = 2")
                .replace("run.py", "z.py"),
            "",
            "",
        ),
    ] {
        let (Ok(Plan::Python(app, _)), report) = plan_in(project(&files).path(), target) else {
            panic!("{files}");
        };
        let warnings = report.messages().iter().filter(|it| it.contains("this line does not run"));
        let places = warnings.filter_map(|it| it.split(": ").nth(1)).map(str::to_owned);
        let found = Vec::from_iter(app.entry.launcher.iter().cloned().chain(places));
        assert_eq!(found.join(" "), expected, "{files}");
        assert_eq!(app.entry.needs_launcher, !app.entry.launcher.is_empty(), "{files}");
    }
}

#[test]
fn the_removed_modules_that_a_project_imports_are_found() {
    for (files, expected) in [
        ("a/b.py>import cgi, os\nfrom distutils.util import strtobool", "cgi distutils"),
        ("b.py>import cgitb\nfrom .cgi import x\ntry:\n    import imghdr", ""),
        ("setup.py>import distutils|tests/b.py>import pkg_resources", ""),
        ("b.py>import pipes|pipes.py>", ""),
    ] {
        let project = project(&format!("app.py>app = 1|{files}"));
        let (Ok(Plan::Python(app, _)), _) = plan_in(project.path(), "") else { panic!("{files}") };
        assert_eq!(app.removed_imports.join(" "), expected, "{files}");
    }
}

#[test]
fn a_database_beside_the_code_gets_a_volume_and_the_local_one_stays_out() {
    for (line, expected) in [
        ("'ENGINE': 'django.db.backends.sqlite3'", "sqlite"),
        ("create_engine('sqlite+aiosqlite:///./app.db')", "sqlite"),
        ("sqlite3.connect(':memory:')", ""),
        ("URL = 'sqlite:////' + path", "sqlite"),
        ("URL = 'sqlite://///app/a.db'", "sqlite"),
        ("import flask_sqlalchemy\nURL = f'sqlite:////{path}'", "instance sqlite"),
        ("URL = 'sqlite:////tmp/app.db'", ""),
        ("import flask_sqlalchemy\nURL = 'sqlite:///app.db'", "instance"),
        ("import flask_sqlalchemy\nURL = 'sqlite:///' + path", "instance sqlite"),
    ] {
        let files = format!("app.py>app = 1\n{line}|Procfile>worker: python -m jobs");
        let compose = compose(project(&files).path());
        let mounts = compose["services"]["worker"]["volumes"].as_array().into_iter().flatten();
        let names = Vec::from_iter(mounts.filter_map(|it| it.as_str()?.split(':').next()));
        assert_eq!(names.join(" "), expected, "{line}");
    }
    let django = "manage.py>|wsgi.py>application = 'backends.sqlite3'|db.sqlite3>";
    for (rules, is_shipped) in [("", false), ("!db.sqlite3", true)] {
        let project = project(&format!("{django}|.dockerignore>{rules}"));
        let (Ok(Plan::Python(_, files)), _) = plan_in(project.path(), "") else { panic!() };
        assert_eq!(files.contains_key(Path::new("db.sqlite3")), is_shipped);
    }
}

#[test]
fn a_manage_py_in_a_flask_package_is_not_djangos() {
    let files = "shop/__init__.py>|shop/manage.py>import flask|shop/wsgi.py>application = 1";
    assert_eq!(kind(files, ""), "Python app `shop.wsgi:application` (shop/wsgi.py:1)");
}

#[test]
fn a_project_without_a_server_gets_no_web_service() {
    for (files, expected) in [
        ("Procfile>worker: node bot.js|bot.js>", "worker"),
        ("Procfile>worker: node index.js|index.js>", "worker"),
        ("Procfile>worker: node index.js|index.js>require('express')", "web"),
        ("Procfile>worker: node bot.js|bot.js>|index.js>", "web worker"),
        ("Procfile>bot: python bot.py|bot.py>app = Client()", "bot"),
        ("Procfile>bot: python bot.py|bot.py>|package.json>{}", "bot"),
        ("Procfile>sync: node a.js|a.js>", "sync"),
        ("Procfile>seed: node a.js|a.js>|index.js>", "web"),
        ("Procfile>worker: ./jobs|index.html>", "web"),
    ] {
        let compose = compose(project(files).path());
        let names = Vec::from_iter(compose["services"].as_object().unwrap().keys().cloned());
        assert_eq!(names.join(" "), expected, "{files}");
    }
}

#[test]
fn the_text_of_a_line_is_not_interpolated() {
    let files = format!("{NODE}|Procfile>web: A='$1' node api.js\nworker: node jobs.js '$2'");
    let services = adapted(project(&files).path(), "", &mut Report::default()).unwrap().0.services;
    assert_eq!(services["web"].environment["A"].as_deref(), Some("$1"));
    assert_eq!(services["worker"].command, ["node", "jobs.js", "$2"]);
}

#[test]
fn what_a_compose_file_leaves_out_is_named() {
    let project = project(&format!(
        "{NODE}|Procfile>web: A=1 node api.js\nworker: node jobs.js\nrelease: node seed.js"
    ));
    let command = vec!["node".to_owned(), "seed.js".to_owned()];
    let services = [Service { name: "migrate".to_owned(), command, variables: BTreeSet::new() }];
    let (request, mut report) =
        (Request { services: &services, ..Request::default() }, Report::default());
    let Ok((Plan::JavaScript(app, _), _)) = decide(&read(project.path(), ""), request, &mut report)
    else {
        panic!("{report:?}");
    };
    assert_eq!(app.scripts["Procfile:0"], ["jobs.js"]);
    let starts =
        Vec::from_iter(report.messages().iter().filter_map(|it| it.split([',', ';']).next()));
    assert_eq!(starts, ["Warning: Procfile:2: `worker` does not run"]);
}
