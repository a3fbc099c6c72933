use super::*;
use crate::plan::dockerfile::choice::precedence;
use crate::plan::dockerfile::start::Invocation;

#[test]
fn a_compose_service_follows_its_dockerfile_and_a_stated_command_beats_a_guess() {
    let generated = Invocation { is_generated: true, ..Invocation::default() };
    let earlier = Invocation { had_dockerfile: true, ..generated.clone() };
    let builds = [None, Some(&Invocation::default()), Some(&generated), Some(&earlier)];
    for (files, expected) in [
        ("app.py>app = 1", [true, true, true, true]),
        ("app.py>app = 1|Procfile>web: gunicorn app:app", [false, true, false, true]),
        (r#"a.js>|package.json>{"scripts": {"start": "node a.js"}}"#, [true, true, false, true]),
        ("index.html>", [true, true, false, true]),
        ("app.py>app = 1|wit/a.wit>", [false, false, false, true]),
    ] {
        let facts = read(project(files).path(), "");
        assert_eq!(
            builds.map(|service| precedence(&facts, service).is_none()),
            expected,
            "{files}"
        );
    }
}

#[test]
fn runserver_keeps_its_static_files() {
    let files = "manage.py>|shop/wsgi.py>application = 1|shop/settings.py>|requirements.txt>django";
    for (line, expected) in [
        ("python manage.py runserver 0.0.0.0:8000", Some("debug")),
        ("python manage.py runserver --insecure", Some("always")),
        ("python manage.py runserver --nostatic", None),
        ("gunicorn shop.wsgi", None),
    ] {
        let (plan, report) = plan_in(project(&format!("{files}|Procfile>web: {line}")).path(), "");
        assert!(
            matches!(plan, Ok(Plan::Python(app, _)) if app.entry.server.static_files == expected),
            "{line}"
        );
        assert!(report.messages().is_empty(), "{line}");
    }
    let plan = plan_in(project(files).path(), "").0;
    assert!(
        matches!(plan, Ok(Plan::Python(app, _)) if app.entry.server.static_files == Some("debug"))
    );
}

#[test]
fn only_a_dedicated_server_skips_flasks_env_files() {
    let files = "app.py>app = 1|requirements.txt>flask";
    for (procfile, expected) in [
        ("", false),
        ("|Procfile>web: flask run", false),
        ("|Procfile>web: gunicorn app:app", true),
    ] {
        let (plan, _) = plan_in(project(&format!("{files}{procfile}")).path(), "");
        let is_right = matches!(plan, Ok(Plan::Python(app, _)) if app.skips_env_files == expected);
        assert!(is_right, "{procfile}");
    }
}

#[test]
fn sql_migrations_run_in_a_task_or_get_their_command() {
    for (packages, line, runs) in [
        ("@prisma/client @prisma/adapter-pg", "prisma migrate deploy", true),
        ("@prisma/client @prisma/adapter-pg", "prisma db push", false),
        ("@prisma/client", "prisma migrate deploy", false),
        ("drizzle-orm pg", "drizzle-kit migrate", true),
        ("drizzle-orm pg", "drizzle-kit push", false),
    ] {
        let packages = serde_json::Value::from_iter(packages.split(' ').map(|name| (name, "1")));
        let files = format!(
            r#"package.json>{{"dependencies": {packages}}}|server.js>|Procfile>release: npx {line}"#
        );
        let report = plan_in(project(&files).path(), "").1;
        let list = report.unknowns.take_text(true).map(String::from).unwrap_or_default();
        assert_eq!(report.choices().iter().any(|it| it[0] == "migration"), runs, "{line}");
        assert_eq!(
            list.contains("skep port-forward") && list.contains(&format!("`npx {line}`")),
            !runs,
            "{list}"
        );
    }
}
