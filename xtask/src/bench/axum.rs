//! The part `axum` of `cargo xtask bench apps`: a server with one PostgreSQL query for each request,
//! against its native build on one thread, and the memory of an idle replica.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use skep_tests::servers::{Kind, Server};
use skep_tests::{free_port, http, wait_for};

use super::apps::{CONNECTIONS, ratio, row};
use super::memory;
use super::peer::{Peer, in_turns, start_with};
use super::stores::requests_per_second;
use crate::command::{self, cargo, repository};

const BUILD_LIMIT: Duration = Duration::from_secs(1800);
const IDLE_TASKS: usize = 20;

pub(super) fn run(binary: &Path, rounds: usize) -> Result<()> {
    let (source, out) = (repository().join("tests/apps/tokio"), repository().join("target/apps"));
    let (project, target) = (out.join("axum-query"), out.join("axum-query-target"));
    fs::create_dir_all(&project)?;
    command::run(Command::new("cp").arg("-Rp").arg(source.join("src")).arg(&project))?;
    let manifest = fs::read_to_string(source.join("Cargo.toml"))?;
    let manifest = manifest.replace("default = []", "default = ['postgres']");
    fs::write(project.join("Cargo.toml"), manifest)?;

    let database = Server::start(Kind::Postgres)?;
    let mut daemon = start_with(binary, vec![format!("--allow-host-port={}", database.port())])?;
    let mut build = daemon.client();
    build.args(["build", "-t", "query:1"]).arg(&project).env("CARGO_TARGET_DIR", &target);
    build.envs(
        std::env::vars()
            .filter(|it| ["PATH", "HOME", "CARGO_HOME", "RUSTUP_HOME"].contains(&&*it.0)),
    );
    daemon.run_within(&mut build, BUILD_LIMIT)?.ok()?;
    let (ports, url) = ([free_port()?, free_port()?], database.url("host.docker.internal"));
    let create =
        format!("service create --name web -p {}:3000 -e DATABASE_URL={url} query:1", ports[0]);
    daemon.run_within(daemon.client().args(create.split(' ')), BUILD_LIMIT)?.ok()?;

    command::run(
        cargo().current_dir(project).args(["build", "--release", "--target-dir"]).arg(&target),
    )?;
    let mut native = Command::new(target.join("release/tokio-server"));
    native.env("TOKIO_WORKER_THREADS", "1").env("DATABASE_URL", database.url("127.0.0.1"));
    native.env("ADDRESS", format!("127.0.0.1:{}", ports[1]));
    let _native = Peer { server: native.spawn()?, port: ports[1] };
    for port in ports {
        wait_for("a response", || http::get(port, "/postgres"), |response| response.body == "42")?;
    }
    let rates = in_turns(2, rounds, |at| requests_per_second(ports[at], "/postgres", CONNECTIONS))?;
    ratio(
        "axum with a PostgreSQL query, against native on one thread",
        &rates[0],
        &rates[1],
        "0.6",
    );

    let before = memory(&daemon)?.pss_kb;
    daemon.skep(&["service", "scale", &format!("web={}", IDLE_TASKS + 1)])?.ok()?;
    (0..=IDLE_TASKS).try_for_each(|_| http::get(ports[0], "/").map(drop))?;
    let each = (memory(&daemon)?.pss_kb - before) / 1000.0 / IDLE_TASKS as f64;
    row("PSS of an idle axum replica, MB", &format!("{each:.1}"), "at most 5", "20 replicas");
    daemon.kill()
}
