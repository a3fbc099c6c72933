//! The part `go` of `cargo xtask bench apps`: a Go server with one PostgreSQL query for each request,
//! against its native build on one thread.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use skep_tests::servers::{Kind, Server};
use skep_tests::{free_port, http, wait_for};

use super::apps::{CONNECTIONS, ratio};
use super::peer::{Peer, in_turns, start_with};
use super::stores::requests_per_second;
use crate::command::{self, repository};

const DRIVER: &str = "/usr/share/gocode/src/github.com/lib/pq";
/// The first build compiles Go's library.
const BUILD_LIMIT: Duration = Duration::from_secs(600);

pub(super) fn require_tools() -> Result<()> {
    ensure!(command::found("go"), "`go` is not on PATH: install it from https://go.dev/dl");
    ensure!(Path::new(DRIVER).exists(), "no {DRIVER}: install golang-github-lib-pq-dev");
    crate::install::test_programs()
}

pub(super) fn run(binary: &Path, rounds: usize) -> Result<()> {
    let (project, database) =
        (repository().join("tests/apps/go-sql"), Server::start(Kind::Postgres)?);
    let url = |host| format!("{}?sslmode=disable", database.url(host));
    let mut daemon = start_with(binary, vec![format!("--allow-host-port={}", database.port())])?;
    let mut build = daemon.client();
    build.args(["build", "-t", "query:1"]).arg(&project).env("PATH", std::env::var("PATH")?);
    daemon.run_within(&mut build, BUILD_LIMIT)?.ok()?;
    let ports = [free_port()?, free_port()?];
    let variables = format!("-e ADDRESS=:80 -e DATABASE_URL={}", url("host.docker.internal"));
    let create = format!("service create -d -p {}:80 {variables} query:1", ports[0]);
    daemon.run(daemon.client().args(create.split(' ')))?.ok()?;

    let program = daemon.dir().join("native");
    command::run(Command::new("go").current_dir(project).args(["build", "-o"]).arg(&program))?;
    let mut native = Command::new(program);
    native.env("GOMAXPROCS", "1").env("DATABASE_URL", url("127.0.0.1"));
    native.env("ADDRESS", format!("127.0.0.1:{}", ports[1]));
    let _native = Peer { server: native.spawn()?, port: ports[1] };
    for port in ports {
        wait_for("a response", || http::get(port, "/a"), |response| response.body == "/a")?;
    }
    let rates = in_turns(2, rounds, |index| requests_per_second(ports[index], "/a", CONNECTIONS))?;
    ratio("Go with a PostgreSQL query, against native on one thread", &rates[0], &rates[1], "0.3");
    daemon.kill()
}
