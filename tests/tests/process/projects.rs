//! Projects that were written for other tools: Procfiles and lock files.

use anyhow::{Result, ensure};
use skep_tests::{Daemon, free_port, http, wait_for};

use crate::pages::write_files;
use crate::source_apps::{add_interpreter, shell};

const NODE: [(&str, &str); 6] = [
    ("Procfile", "release: node migrate.js && node seed.js\r\nweb: WORD=rows npm start\r\nworker: node jobs.js 3\r\n"),
    ("package.json", r#"{"type": "module", "main": "jobs.js", "scripts": {"start": "node api.js"}}"#),
    ("migrate.js", "import { database } from 'skep'; database().execute('CREATE TABLE IF NOT EXISTS t (n)')"),
    ("seed.js", "import { database } from 'skep'; database().execute('INSERT INTO t VALUES (10)')"),
    (
        "jobs.js",
        "import { database } from 'skep';
         database().execute('INSERT INTO t VALUES (?)', Number(process.argv[2])); setInterval(() => {}, 1000)",
    ),
    (
        "api.js",
        "import { database } from 'skep';
         const sum = () => database().execute('SELECT sum(n) AS n FROM t')[0].n;
         export default { fetch: () => new Response(`${process.env.WORD} ${sum()}`) }",
    ),
];
const PYTHON: [(&str, &str); 5] = [
    (
        "Procfile",
        "release: python migrate.py\nweb: WORD=rows gunicorn -b :$PORT \"api:create('n')\"\nworker: python -m jobs 3\n",
    ),
    ("app.py", "app = 'an old prototype'"),
    (
        "migrate.py",
        "from skep.db import connect\nwith connect('default') as db:\n \
         db.execute('CREATE TABLE IF NOT EXISTS t (n)')\n db.execute('INSERT INTO t VALUES (10)')",
    ),
    (
        "jobs.py",
        "import sys, time\nfrom skep.db import connect\nwith connect('default') as db:\n \
         db.execute('INSERT INTO t VALUES (?)', [int(sys.argv[1])])\nwhile True: time.sleep(1)",
    ),
    (
        "api.py",
        "import os\nfrom skep.db import connect\ndef serve(environ, start):\n start('200 OK', [])\n \
         n = connect('default').execute('SELECT sum(n) FROM t').fetchone()[0]\n \
         return [f'{os.environ[\"WORD\"]} {n}'.encode()]\ndef create(column): return {'n': serve}[column]",
    ),
];

fn write(daemon: &Daemon, directory: &str, files: &[(&str, &str)]) -> Result<()> {
    let files =
        Vec::from_iter(files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())));
    write_files(&daemon.dir().join(directory), &files)
}

/// Deploys the project, and then a version whose `migration` fails.
fn check_procfile(daemon: &Daemon, files: &[(&str, &str)], migration: &str) -> Result<()> {
    write(daemon, "shop", files)?;
    let plan = shell(daemon, "cd shop; SKEP_HOST=unix:///missing skep build --plan 2>&1")?;
    let causes = ["Procfile:1", "Procfile:2", "Procfile:3"];
    ensure!(causes.iter().all(|it| plan.contains(it)) && !plan.contains("Warning"), "{plan}");
    let output = shell(daemon, "cd shop; skep stack deploy --build shop")?;
    ensure!(output.matches("Loaded image").count() == 1, "{output}");
    let port = free_port()?;
    shell(daemon, &format!("skep service update --publish-add {port}:80 shop_web"))?;
    let sum = || Ok(http::get(port, "/")?.body);
    // The migration adds 10 each time that it runs, and the worker 3.
    wait_for("all three processes", sum, |body| body.starts_with("rows ") && body.ends_with('3'))?;

    write(daemon, "shop", &[(migration, "missing_function()")])?;
    let output = shell(daemon, "cd shop; ! skep stack deploy --build shop 2>&1")?;
    ensure!(output.contains("shop_release failed"), "{output}");
    wait_for("the old version", sum, |body| body.ends_with('3'))?;
    shell(daemon, "skep stack rm shop").map(drop)
}

fn with_interpreter(language: &str) -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, language).map(|()| daemon)
}

#[test]
fn a_procfile_alone_runs_a_server_a_worker_and_a_release_in_python() -> Result<()> {
    check_procfile(&with_interpreter("Python")?, &PYTHON, "migrate.py")
}

#[test]
fn a_procfile_alone_runs_a_server_a_worker_and_a_release_in_javascript() -> Result<()> {
    check_procfile(&with_interpreter("JavaScript")?, &NODE, "migrate.js")
}

#[test]
fn a_start_script_gets_its_env_file_its_database_and_both_programs_in_javascript() -> Result<()> {
    let open = "const db = new (require('node:sqlite').DatabaseSync)('shop.db');";
    let start = "node migrate.js && concurrently 'node jobs.js' 'node --env-file=.env server.js'";
    let server = format!(
        "{open} require('http').createServer((_, response) => response.end(
            `${{process.env.KEY}} ${{db.prepare('SELECT count(*) AS n FROM t').get().n}}`)).listen(3000)"
    );
    let daemon = with_interpreter("JavaScript")?;
    let files = [
        ("package.json", &*format!(r#"{{"scripts": {{"start": "{start}"}}}}"#)),
        (".env", "KEY=mine"),
        ("migrate.js", &format!("{open} db.exec('CREATE TABLE IF NOT EXISTS t (n)')")),
        (
            "jobs.js",
            &format!("{open} db.exec('INSERT INTO t VALUES (1)'); setInterval(() => {{}}, 1000)"),
        ),
        ("server.js", &server),
    ];
    write(&daemon, "shop", &files)?;
    let port = free_port()?;
    let own = format!("services: {{web: {{ports: !override ['{port}:80']}}}}");
    write(&daemon, "shop", &[("compose.skep.yaml", &own)])?;
    let deploy = "skep stack deploy --build -c package.json -c compose.skep.yaml shop 2>&1";
    for (edit, expected) in [(":", "mine 1"), ("echo KEY=new > .env; echo >> jobs.js", "new 2")] {
        shell(&daemon, &format!("cd shop; {edit}; {deploy}"))?;
        wait_for("both programs", || Ok(http::get(port, "/")?.body), |body| body == expected)?;
    }
    let added = "cd shop; echo 'services: {web: {build: .}}' > own.yaml; ! skep stack deploy --build -c own.yaml shop 2>&1";
    let refusal = shell(&daemon, added)?;
    ensure!(refusal.contains("shop_web would lose the file /app/.env"), "{refusal}");
    ensure!(refusal.contains("in the volume shop_sqlite"), "{refusal}");
    let script = format!("cd shop; sed -i 's/node migrate.js/psql/' package.json; ! {deploy}");
    let refusal = shell(&daemon, &script)?;
    ensure!(
        refusal.contains("would leave out a step") && refusal.contains("SKEP_ACCEPT="),
        "{refusal}"
    );
    Ok(())
}

#[test]
fn only_the_first_deploy_reports_a_guessed_app_without_a_front_page() -> Result<()> {
    let daemon = with_interpreter("JavaScript")?;
    let compose = format!("services: {{web: {{build: ., ports: ['{}:80']}}}}", free_port()?);
    let app = "export default { fetch: () => new Response('', { status: 404 }) }";
    write(&daemon, "shop", &[("compose.yaml", &compose), ("server.js", app), ("app.js", app)])?;
    let deploy = || shell(&daemon, "cd shop; skep stack deploy --build shop 2>&1");
    let (first, second) = (deploy()?, deploy()?);
    let parts = ["`GET /` returns 404", "Guessed: JavaScript, server.js", "`app.js`"];
    ensure!(parts.iter().all(|part| first.contains(part)), "{first}");
    ensure!(!second.contains("Warning"), "{second}");
    Ok(())
}

#[test]
fn a_plan_names_the_addons_that_the_app_reaches_in_its_lock_file() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let package = r#"{"dependencies": {"outer": "1"}}"#;
    let lock = r#"{"packages": {"node_modules/outer": {"dependencies": {"inner": "1"}},
        "node_modules/inner": {"dependencies": {"nan": "2"}},
        "node_modules/unused": {"dependencies": {"nan": "2"}}}}"#;
    write(
        &daemon,
        "shop",
        &[("server.js", ""), ("package.json", package), ("package-lock.json", lock)],
    )?;
    let plan = shell(&daemon, "cd shop; skep build --plan")?;
    ensure!(plan.contains("inner has a native addon") && !plan.contains("unused"), "{plan}");
    Ok(())
}

#[test]
fn prisma_and_drizzle_migrate_a_volume_once_in_javascript() -> Result<()> {
    let package = r#"{"type": "module", "dependencies": {"@prisma/client": "7.0.0", "drizzle-orm": "0.45.4",
        "@prisma/adapter-better-sqlite3": "7.0.0", "better-sqlite3": "12.4.1"}}"#;
    let settings = |import: &str, rest: &str| {
        format!(
            "import {{ defineConfig }} from '{import}';
        const url: string = 'file:/data/a.db'; export default defineConfig({{ {rest} }});"
        )
    };
    let rows = "import Database from 'better-sqlite3'; const db = new Database('/data/a.db');
        console.log(db.prepare('SELECT n FROM t UNION ALL SELECT checksum FROM _prisma_migrations').pluck().all().join())";
    let daemon = with_interpreter("JavaScript")?;
    let files = [
        ("package.json", package),
        ("Procfile", "release: npx prisma migrate deploy && npx drizzle-kit migrate"),
        ("index.js", rows),
        ("prisma.config.ts", &settings("prisma/config", "datasource: { url }")),
        ("prisma/schema.prisma", "datasource db {\n  provider = \"sqlite\"\n}"),
        ("prisma/migrations/1_a/migration.sql", "CREATE TABLE t (n); INSERT INTO t VALUES (1);"),
        ("bad/schema.prisma", "datasource db {\n  provider = \"sqlite\"\n}"),
        ("bad/migrations/2_b/migration.sql", "INSERT INTO missing VALUES ('a');"),
        (
            "drizzle.config.ts",
            &settings("drizzle-kit", "dialect: 'sqlite', dbCredentials: { url }"),
        ),
        ("drizzle/meta/_journal.json", r#"{"entries": [{"tag": "0_a", "when": 1}]}"#),
        ("drizzle/0_a.sql", "INSERT INTO t VALUES (2);"),
    ];
    write(&daemon, "shop", &files)?;
    let script = "skep build -t app shop >&2; run() { skep run --rm --mount source=data,target=/data app \"$@\"; }
        for _ in 1 2; do run npx prisma migrate deploy >&2; run npx drizzle-kit migrate >&2; done
        run node index.js; printf 1,2,; sha256sum shop/prisma/migrations/*/*.sql | cut -c1-64";
    let output = shell(&daemon, script)?;
    let lines = Vec::from_iter(output.lines());
    assert_eq!(lines, [lines[lines.len() - 1]; 2]);

    let fail = "! skep run --rm --mount source=data,target=/data app \
        npx prisma migrate deploy --schema bad/schema.prisma 2>&1";
    let (_, again) = (shell(&daemon, fail)?, shell(&daemon, fail)?);
    ensure!(again.contains("2_b did not finish (no such table: missing"), "{again}");
    Ok(())
}

#[test]
fn runservers_static_files_are_served_in_python() -> Result<()> {
    let (daemon, port) = (with_interpreter("Python")?, free_port()?);
    let settings = "SECRET_KEY, DEBUG, ROOT_URLCONF = 'test', True, 'shop.wsgi'\n\
        INSTALLED_APPS, STATIC_URL, STATICFILES_DIRS = ['django.contrib.staticfiles'], '/static/', ['assets']";
    let app = "import os\nos.environ['DJANGO_SETTINGS_MODULE'] = 'settings'\nurlpatterns = []\n\
        from django.core.wsgi import get_wsgi_application\napplication = get_wsgi_application()";
    let compose = format!(
        "services: {{web: {{build: ., command: python manage.py runserver, ports: ['{port}:8000']}}}}"
    );
    write(&daemon, "shop", &[DJANGO[3], DJANGO[6], ("requirements.txt", "django==6.0.11")])?;
    write(
        &daemon,
        "shop",
        &[("settings.py", settings), ("shop/wsgi.py", app), ("compose.yaml", &compose)],
    )?;
    shell(&daemon, "cd shop; skep stack deploy --build shop")?;
    assert_eq!(http::get(port, "/static/site.css")?.body, "teal");
    Ok(())
}

#[test]
fn flasks_env_files_are_loaded_before_the_import_in_python() -> Result<()> {
    let (daemon, port) = (with_interpreter("Python")?, free_port()?);
    let app = "import os, flask\napp = flask.Flask(__name__)\n\
        text = f'{[os.environ.get(name) for name in \"ABC\"]} {app.debug}'\n\
        app.get('/')(lambda: text)";
    let files = [
        ("app.py", app),
        ("requirements.txt", "flask\npython-dotenv"),
        (".flaskenv", "A=public\nB=public\nFLASK_DEBUG=1"),
    ];
    write(&daemon, "shop", &files)?;
    let script = format!(
        "skep build -t app:1 shop; printf 'B=private\\nC=private' | skep secret create env -
         skep service create --name app -p {port}:80 -e C=own --secret source=env,target=/app/.env app:1"
    );
    shell(&daemon, &script)?;
    assert_eq!(http::get(port, "/")?.body, "['public', 'private', 'own'] False");
    Ok(())
}

const DJANGO: [(&str, &str); 8] = [
    ("Procfile", "web: python manage.py migrate && python manage.py collectstatic && shop"),
    // That MarkupSafe has no wheel for the node's Python.
    (
        "requirements.txt",
        "django==6.0.11\nwhitenoise==6.12.0\nmarkupsafe==3.0.2\nsix; python_version >= '3.14'",
    ),
    ("pyproject.toml", "[project]\nname = 'shop'\nversion = '1.2'\nscripts.shop = 'shop:main'"),
    (
        "manage.py",
        "import os\nos.environ['DJANGO_SETTINGS_MODULE'] = 'settings'\n\
         from django.core.management import execute_from_command_line as run\nrun()",
    ),
    (
        "settings.py",
        "SECRET_KEY = 'test'\nALLOWED_HOSTS = ['*']\nROOT_URLCONF = 'shop'\n\
         INSTALLED_APPS = ['django.contrib.staticfiles', 'django.contrib.sessions']\n\
         MIDDLEWARE = ['whitenoise.middleware.WhiteNoiseMiddleware']\n\
         STATIC_URL, STATIC_ROOT, STATICFILES_DIRS = '/static/', 'collected', ['assets']\n\
         DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': 'db.sqlite3'}}",
    ),
    (
        "shop.py",
        "import os, six, importlib.metadata, wsgiref.simple_server\n\
         from django import http, urls\nfrom django.core.wsgi import get_wsgi_application\n\
         def page(request):\n \
         from django.contrib.sessions.backends.db import SessionStore as Store\n \
         Store().create()\n \
         facts = importlib.metadata.version('shop'), os.path.exists('db.sqlite3')\n \
         return http.HttpResponse(f'{facts} {Store().model.objects.count()}')\n\
         urlpatterns = [urls.path('add', page)]\n\
         def main():\n os.environ['DJANGO_SETTINGS_MODULE'] = 'settings'\n \
         wsgiref.simple_server.make_server('', 8000, get_wsgi_application()).serve_forever()",
    ),
    ("assets/site.css", "teal"),
    ("db.sqlite3", "the developer's own"),
];

#[test]
fn a_deploy_names_djangos_unapplied_migrations_in_python() -> Result<()> {
    let daemon = with_interpreter("Python")?;
    let app = "import os\nos.environ['DJANGO_SETTINGS_MODULE'] = 'settings'\n\
        from django.core.wsgi import get_wsgi_application\napplication = get_wsgi_application()";
    let settings = DJANGO[4].1.replace("'whitenoise.middleware.WhiteNoiseMiddleware'", "");
    let own = format!("services: {{web: {{ports: !override ['{}:80']}}}}", free_port()?);
    let files = [
        ("requirements.txt", "django==6.0.11"),
        ("settings.py", &settings.replace("STATIC_ROOT", "UNUSED")),
        ("compose.skep.yaml", &own),
        ("shop.py", "urlpatterns = []"),
        ("wsgi.py", app),
        DJANGO[3],
    ];
    write(&daemon, "shop", &files)?;
    let deploy =
        "cd shop; skep stack deploy --build -c requirements.txt -c compose.skep.yaml shop 2>&1";
    let output = shell(&daemon, deploy)?;
    ensure!(output.contains("shop_web lacks migrations: 1 of sessions"), "{output}");
    let command = output.lines().find_map(|line| line.strip_prefix("  To apply them: "));
    let output =
        shell(&daemon, &format!("{}; echo >> shop/shop.py; {deploy}", command.unwrap_or("false")))?;
    ensure!(!output.contains("migrations of") && !output.contains("lacks migrations"), "{output}");
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_django_project_gets_its_static_files_its_metadata_and_a_database() -> Result<()> {
    let daemon = with_interpreter("Python")?;
    write(&daemon, "shop", &DJANGO)?;
    let port = free_port()?;
    let deploy = |edit: &str| {
        let script = format!(
            "cd shop; {edit}; skep stack config | sed 's/8080/{port}/' > ../stack.yaml
             mv ../stack.yaml compose.yaml; skep stack deploy --build shop 2>&1"
        );
        shell(&daemon, &script)
    };
    for (edit, collects, style, rows) in [
        (":", true, "teal", 1),
        ("echo >> shop.py", false, "teal", 2),
        ("printf red > assets/site.css", true, "red", 3),
    ] {
        let output = deploy(edit)?;
        ensure!(output.contains("Collecting the static") == collects, "{edit}: {output}");
        ensure!(!output.to_lowercase().contains("warning"), "{edit}: {output}");
        let sheet = || Ok(http::get(port, "/static/site.css")?.body);
        wait_for("the style sheet", sheet, |body| body == style)?;
        assert_eq!(http::get(port, "/add")?.body, format!("('1.2', True) {rows}"));
    }
    let script = "skep run --rm --mount source=media,target=/app/collected/media shop-web python -c \
        'print(open(\"collected/media/a\", \"w\").write(open(\"collected/site.css\").read()))'";
    assert_eq!(shell(&daemon, script)?, "3\n");
    let script = "cd shop; printf '\\nimport os; os.environ[\"TOKEN\"]' >> settings.py
        build() { echo \"services: {web: {build: {context: ., args: [$1]}}}\" > compose.yaml
            skep build 2>&1 | grep -c \"KeyError: 'TOKEN' (settings.py\" || :; }
        build; build TOKEN=1; build DISABLE_COLLECTSTATIC=1";
    assert_eq!(shell(&daemon, script)?, "1\n0\n0\n");
    let script =
        "cd shop; printf '\\njellyfish' >> requirements.txt; echo 'import jellyfish' > own.py
        sed -i 's/DISABLE_COLLECTSTATIC/TOKEN/' compose.yaml
        printf '\\nINSTALLED_APPS += [\"own\"]' >> settings.py; ! skep build 2>&1";
    let refusal = shell(&daemon, script)?;
    ensure!(refusal.contains("cannot start: ModuleNotFoundError: jellyfish"), "{refusal}");
    Ok(())
}

/// `lock` writes a lock file for `ms` 2.1.2, although package.json allows 2.1.3.
fn check_lock(daemon: &Daemon, manager: &str, lock: &str) -> Result<()> {
    let package = r#"{"name": "a", "dependencies": {"ms": "2.1.2"},
        "scripts": {"build": "mkdir -p dist && node app.js > dist/index.html"}}"#;
    let app = "console.log(require('ms/package.json').version)";
    write(daemon, manager, &[("package.json", package), ("app.js", app)])?;
    let site = "skep build -t site --target static:dist >&2; cat dist/index.html";
    let script = format!(
        "cd {manager}; YARN_NPM_REGISTRY_SERVER=$(npm config get registry); export YARN_NPM_REGISTRY_SERVER
         {{ {lock}; }} >&2; rm -rf node_modules; sed -i 's/\"2.1.2\"/\"^2.1.0\"/' package.json
         skep build -t app --target app.js >&2; skep run --rm app node app.js; test ! -e node_modules
         {site}"
    );
    assert_eq!(shell(daemon, &script)?, "2.1.2\n2.1.2\n", "{manager}");
    Ok(())
}

#[test]
fn locked_packages_are_installed_by_their_own_manager_in_javascript() -> Result<()> {
    let daemon = with_interpreter("JavaScript")?;
    let pnpm =
        "npx -y pnpm@10 install; sed -i 's/specifier: 2.1.2/specifier: ^2.1.0/' pnpm-lock.yaml";
    check_lock(&daemon, "pnpm", pnpm)?;
    check_lock(&daemon, "npm", "npm install")?;
    let script = "cd npm; site() { skep build -t site --target static:dist \"$@\" >&2; cat dist/index.html; }
        npm install --package-lock-only ms@2.1.3 >&2; site
        sed -i 's/\"name\":/\"edited\": true, &/' node_modules/ms/package.json
        echo \"console.log(require('ms/package.json').edited)\" > app.js; site; site --no-cache";
    assert_eq!(shell(&daemon, script)?, "2.1.3\ntrue\nundefined\n");
    Ok(())
}

/// Prisma's client is loaded in this way.
#[test]
fn a_generated_package_that_is_spread_reaches_the_image_in_javascript() -> Result<()> {
    let package = r#"{"dependencies": {"ms": "2.1.3"}, "scripts": {"postinstall":
        "mkdir -p node_modules/.made && echo exports.n=7 > node_modules/.made/client.js"}}"#;
    let app = "console.log({ ...require('.made/client') }.n)";
    let daemon = with_interpreter("JavaScript")?;
    write(&daemon, "shop", &[("package.json", package), ("app.js", app)])?;
    let script = "skep build -t app shop >&2; skep run --rm app node app.js";
    assert_eq!(shell(&daemon, script)?, "7\n");
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn yarn_and_bun_install_their_locked_packages() -> Result<()> {
    let daemon = with_interpreter("JavaScript")?;
    check_lock(
        &daemon,
        "yarn",
        "npx -y yarn@1 install; sed -i 's/^ms@2.1.2/ms@^2.1.0/' yarn.lock",
    )?;
    let berry = "echo 'nodeLinker: node-modules' > .yarnrc.yml; touch yarn.lock
        YARN_ENABLE_IMMUTABLE_INSTALLS=0 npx -y -p @yarnpkg/cli-dist@4 yarn install
        sed -i '/resolution/!s/npm:2.1.2/npm:^2.1.0/' yarn.lock";
    check_lock(&daemon, "berry", berry)?;
    check_lock(
        &daemon,
        "bun",
        "npx -y bun@1 install; sed -i 's/: \"2.1.2\"/: \"^2.1.0\"/' bun.lock",
    )
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn poetry_pdm_and_pipenv_decide_the_python_packages() -> Result<()> {
    let daemon = with_interpreter("Python")?;
    shell(&daemon, "python3 -m venv env; env/bin/pip install --quiet uv")?;
    let project = "[project]\nname = 'a'\nversion = '1'\nrequires-python = '>=3.9,<3.14'\ndependencies = ['six>=1.15']\n";
    // Each tool keeps the older version that it has locked once the range allows a newer one.
    for (tool, manifest, text, relock) in [
        ("poetry", "pyproject.toml", project, "poetry lock"),
        ("pdm", "pyproject.toml", project, "pdm lock --update-reuse"),
        ("pipenv", "Pipfile", "[packages]\nsix = '>=1.15'\n", "pipenv --version"),
    ] {
        let package = if tool == "pdm" { "pdm[locked]" } else { tool };
        let job = "import six; print(six.__version__)";
        write(&daemon, tool, &[(manifest, &text.replace(">=1.15", "==1.15")), ("job.py", job)])?;
        let script = format!(
            "cd {tool}; export POETRY_VIRTUALENVS_CREATE=false WORKON_HOME=$PWD/../envs UV_SYSTEM_CERTS=1
             uvx() {{ ../env/bin/uvx --from '{package}' \"$@\"; }}
             uvx {tool} lock >&2; sed -i 's/==1.15/>=1.15/' {manifest}; uvx {relock} >&2
             skep build -t app >&2; skep run --rm app python job.py"
        );
        assert_eq!(shell(&daemon, &script)?, "1.15.0\n", "{tool}");
        // A file that differs from the locked one is not replaced by another version.
        let script = format!(
            "cd {tool}; sed -i '/six-1\\|^ *\"sha256:/s/sha256:..../sha256:0000/' *.lock
             ! skep build -t app 2>&1"
        );
        let refusal = shell(&daemon, &script)?;
        ensure!(refusal.contains("Hash mismatch"), "{tool}: {refusal}");
    }
    // PDM has no hash for a directory.
    let with_directory =
        project.replace("'six>=1.15'", "'six==1.15', 'b @ file:///${PROJECT_ROOT}/b'");
    let files = [
        ("pyproject.toml", with_directory.as_str()),
        ("job.py", "import b, six; print(six.__version__)"),
        ("b/pyproject.toml", "[project]\nname = 'b'\nversion = '1'\n"),
        ("b/b.py", ""),
    ];
    write(&daemon, "local", &files)?;
    let script = "cd local; export UV_SYSTEM_CERTS=1; pdm() { ../env/bin/uvx --from 'pdm[locked]' pdm \"$@\"; }
        pdm lock >&2; sed -i 's/==1.15/>=1.15/' pyproject.toml; pdm lock --update-reuse >&2
        skep build -t app --target job.py 2>&1; skep run --rm app python job.py";
    let output = shell(&daemon, script)?;
    ensure!(output.contains("are not checked") && output.ends_with("1.15.0\n"), "{output}");
    Ok(())
}

const SETUP_PY: &str = "from setuptools import setup\n\
    setup(name='a', version='1', entry_points='[My.Plugins]\\nOne = a:b')";
const SETUP_CFG: &str =
    "[metadata]\nName = a\nversion = 1\n[options.entry_points]\nMy.Plugins =\n One = a:b";

#[test]
fn a_python_projects_entry_points_keep_their_names() -> Result<()> {
    let daemon = with_interpreter("Python")?;
    let job = "from importlib.metadata import entry_points\n\
               print(*entry_points(group='My.Plugins').names)";
    for (directory, file) in [("py", ("setup.py", SETUP_PY)), ("cfg", ("setup.cfg", SETUP_CFG))] {
        write(&daemon, directory, &[file, ("job.py", job)])?;
        let script = format!(
            "cd {directory}; skep build -t app --target job.py >&2; skep run --rm app python job.py"
        );
        assert_eq!(shell(&daemon, &script)?, "One\n", "{directory}");
    }
    Ok(())
}

#[test]
fn python_locks_keep_their_packages_hashes_and_origins() -> Result<()> {
    let daemon = with_interpreter("Python")?;
    let script = "python3 -B \"$APPS/python-locks/check.py\"";
    assert_eq!(shell(&daemon, script)?, "ok\n");
    Ok(())
}
