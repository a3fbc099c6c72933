//! The guides to bringing an existing project, and to finding out why its app is slow.

use std::io::Write;
use std::net::TcpStream;

use anyhow::{Result, ensure};
use skep_tests::{Access, Registry, wait_for};

use super::LocalNode;
use super::languages::{start_in, wait_for_response};
use super::reader::{Reader, block};
use crate::source_apps::add_interpreter;

/// Serves `/report` for ever, mostly in `price_of`.
const SHOP: &str = "def price_of(item):
    for _ in range(300): pass
    return 1

class Cart:
    def total(self):
        while True:
            price_of(0)
            for _ in range(100): pass

print('worker loaded', flush=True)

def application(request, start_response):
    if request['PATH_INFO'] == '/report':
        Cart().total()
    start_response('200 OK', [])
    return [b'Shop']
";

/// The guide's output names lines 3, 9 and 12.
const DOCKERFILE: &str = "FROM python:3.12 AS runtime
ARG MODE
RUN apt-get install -y make
WORKDIR /srv
COPY . .
ENV MODE=$MODE
EXPOSE 8000

RUN make test
CMD gunicorn shop.wsgi

USER app
";

/// A compose file whose service `web` is built from the current directory.
const COMPOSE: &str = "{name: shop, services: {web: {build: ., ports: ['8080:8000']}}}";

fn with_python() -> Result<Reader> {
    let reader = Reader::start()?;
    add_interpreter(&reader.daemon, "Python")?;
    Ok(reader)
}

/// Requests the report of [`SHOP`], which never arrives.
fn request_report(reader: &Reader) -> Result<TcpStream> {
    let mut client = TcpStream::connect(reader.filled("127.0.0.1:8080"))?;
    client.write_all(b"GET /report HTTP/1.1\r\nhost: shop\r\n\r\n")?;
    Ok(client)
}

#[test]
fn a_compose_project_has_its_obstacles_listed_and_overridden() -> Result<()> {
    let LocalNode(reader) = &mut start_in("shop")?;
    reader.daemon.load("hello-http", "blog:1")?;
    reader.write("app.py", SHOP)?;
    reader.write("compose.yaml", "services: {web: {image: 'blog:1', user: app}}")?;
    let shop = "services: {web: {build: ., volumes: [\".:/app\"]}, db: {image: \"postgres:16\"}}";
    reader.assume("skep up", &format!("echo '{shop}' > compose.yaml"));
    // The output names this command, which gets no address.
    reader.replace("skep up --watch", "skep up --watch");
    reader.expect_failure("obstacles");
    reader.follow("start/coming-from-compose.md", "", &[])
}

#[test]
fn a_swarms_stack_is_deployed_and_a_waiting_task_has_its_reason() -> Result<()> {
    let mut reader = Reader::start()?;
    reader.follow("start/sample-app.md", "## Create it", &[])?;
    let big = "skep service create -d --name big --reserve-memory 900t shop-web";
    reader.assume(" big", big);
    let guide = "start/coming-from-swarm.md";
    let order = block(guide, "stop-first")?.replace('\n', "\n    ");
    reader.sh(&format!("echo '    {order}' >> compose.yaml"))?;
    reader.follow(guide, "", &[])
}

#[test]
fn a_cargo_project_runs_without_a_compose_file() -> Result<()> {
    let LocalNode(reader) = &mut start_in("projects")?;
    let guide = "start/component-projects.md";
    // Rust projects share a build directory, so each has its own name.
    reader.sh("skep new --lang rust lone; cd lone; rm compose.yaml")?;
    reader.follow(guide, "", &[])?;
    reader.save(guide, "!override", "compose.skep.yaml")?;
    reader.sh(&reader.filled("skep up -d"))?;
    wait_for_response(reader, "localhost:7777", "Hello from Rust")
}

#[test]
fn a_build_names_the_cargo_targets_and_the_missing_import() -> Result<()> {
    let (mut reader, guide) = (Reader::start()?, "start/component-projects.md");
    reader.write("compose.yaml", COMPOSE)?;
    reader
        .write("Cargo.toml", "package = {name = 'echoes', version = '0.1.0', edition = '2024'}")?;
    reader.write("src/bin/echo-client.rs", "fn main() {}")?;
    reader.write("src/bin/echo-server.rs", "fn main() {}")?;
    reader.expect_failure("cannot build");
    reader.compare(guide, "several Cargo targets", "skep build")?;

    let component = r#"(component
        (import "wasi:messaging/producer@0.2.0-draft" (instance (export "send" (func))))
        (core module $m (func (export "run")))
        (core instance $i (instantiate $m))
        (func (export "run") (canon lift (core func $i "run"))))"#;
    reader.write_component("app.wasm", component)?;
    reader.write("compose.yaml", &COMPOSE.replace('.', "app.wasm"))?;
    reader.compare(guide, "wasi:messaging", "skep build")
}

#[test]
fn a_dockerfile_is_followed_in_python_and_the_image_is_pushed_to_a_registry() -> Result<()> {
    let (mut reader, guide) = (with_python()?, "apps/dockerfiles.md");
    reader.write("shop/wsgi.py", SHOP)?;
    reader.write("Dockerfile.prod", DOCKERFILE)?;
    reader.follow(guide, "# Dockerfiles", &[])?;

    reader.write("manage.py", "")?;
    reader.save(guide, "until nc", "start.sh")?;
    let rest = "CMD [\"./start.sh\"]\n";
    reader.write("Dockerfile", &format!("{DOCKERFILE}{rest}"))?;
    reader.write("compose.yaml", &reader.filled(COMPOSE))?;
    let deployed = reader.sh("skep stack deploy --build")?;
    ensure!(deployed.contains("Creating service shop_web-migrate"), "{deployed}");

    let registry = Registry::start(Access::Open)?;
    let image = format!("image: '{}', build", registry.image("shop:1"));
    reader.write("compose.yaml", &reader.filled(&COMPOSE.replace("build", &image)))?;
    reader.assume("skep build -t site", "echo 'web: gunicorn shop.wsgi' > Procfile");
    reader.follow(guide, "## When the Dockerfile is not used", &[])
}

#[test]
fn a_dockerfiles_site_is_built_in_javascript() -> Result<()> {
    let reader = Reader::start()?;
    reader.save("apps/dockerfiles.md", "FROM nginx", "Dockerfile")?;
    reader.write(
        "package.json",
        r#"{"scripts": {"build": "mkdir dist; echo Site > dist/index.html"}}"#,
    )?;
    reader.write("package-lock.json", r#"{"lockfileVersion": 3, "packages": {"": {}}}"#)?;
    reader.write("compose.yaml", &reader.filled(COMPOSE))?;
    reader.sh("skep stack deploy --build")?;
    wait_for_response(&reader, "localhost:8080", "Site")
}

#[test]
fn one_of_four_wsgi_workers_stalls_and_the_others_serve() -> Result<()> {
    let (mut reader, guide) = (with_python()?, "apps/servers.md");
    reader.write("app.py", SHOP)?;
    // The limit leaves the cores to other tests.
    let settings = "ports: ['8080:80']\n    cpus: 0.3";
    reader.replace("build: .", &reader.filled(&format!("build: .\n    {settings}")));
    reader.save(guide, "workers: 4", "compose.yaml")?;
    reader.sh("skep stack deploy --build shop")?;
    let log = "skep service logs shop_web";
    wait_for("four workers", || reader.sh(log), |log| log.matches("worker loaded").count() == 4)?;
    let _client = request_report(&reader)?;
    reader.compare(guide, "has not yielded", log)?;
    wait_for_response(&reader, "localhost:8080", "Shop")
}

#[test]
fn a_python_app_is_profiled_and_a_trap_has_its_lines() -> Result<()> {
    let (mut reader, guide) = (with_python()?, "services/profiling.md");
    reader.write("app.py", SHOP)?;
    reader.write("compose.yaml", &reader.filled(COMPOSE))?;
    reader.sh("skep stack deploy --build")?;
    reader.expect_failure("ran too little");
    reader.follow(guide, "## Profiles", &[])?;
    let _client = request_report(&reader)?;
    reader.follow(guide, "# Traps and profiles", &[])?;

    reader.daemon.load("planted", "report:1")?;
    reader.sh("skep service create -d --name shop_report --restart-condition none report:1 a")?;
    reader.follow(guide, "## Traps\n", &[])
}
