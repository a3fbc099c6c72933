//! The part `sources` of `bench apps`: apps that are built from source, against their usual servers.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Barrier;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use skep_tests::{Daemon, free_port, http, wait_for, wait_for_within};

use super::apps::{CONNECTIONS, ratio, row};
use super::memory;
use super::peer::{in_turns, middle, milliseconds, start};
use super::stores::{rate, wrk};
use crate::command::{self, repository};

/// Includes compiling an interpreter.
const START_LIMIT: Duration = Duration::from_secs(600);
const FURTHER_APPS: u32 = 5;
/// As many as gunicorn has in `peers.sh`.
const PEER_WORKERS: u32 = 2;
const RUN_SECONDS: u32 = 4;
const EDITS_PER_ROUND: usize = 3;
/// Lets a node finish the work of a deploy before the next measurement.
const REST: Duration = Duration::from_secs(2);

struct App {
    /// Its directory in `tests/apps/frameworks`.
    name: &'static str,
    /// The source file that has the response.
    file: &'static str,
    /// The path that is requested.
    path: &'static str,
    /// Servers of `peers.sh`.
    peers: &'static [&'static str],
    rate_goal: &'static str,
    /// None for a site, of which only the rate is measured.
    memory_goal: Option<&'static str>,
}

const APPS: [App; 3] = [
    App {
        name: "flask",
        file: "app.py",
        path: "/",
        peers: &["gunicorn-sync", "gunicorn-gthread"],
        rate_goal: "0.7",
        memory_goal: Some("at most 20"),
    },
    App {
        name: "hono",
        file: "index.ts",
        path: "/",
        peers: &["workerd", "workerd-per-core"],
        rate_goal: "0.3",
        memory_goal: Some("at most 10"),
    },
    App {
        name: "site",
        file: "index.html",
        path: "/index.html",
        peers: &["nginx"],
        rate_goal: "0.7",
        memory_goal: None,
    },
];

/// A server that is stopped with SIGTERM, so that its workers stop too.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = Command::new("sh").args(["-c", &format!("kill {}", self.0.id())]).status();
        let _ = self.0.wait();
    }
}

pub(super) fn install_peers() -> Result<()> {
    command::run(peers().arg("install"))
}

pub(super) fn run(binary: &Path, rounds: usize) -> Result<()> {
    for app in &APPS {
        let mut trial = Trial { app, binary, rounds, daemon: start(binary)? };
        trial.run().context(app.name)?;
    }
    Ok(())
}

/// One app, on a node of its own.
struct Trial<'a> {
    app: &'a App,
    binary: &'a Path,
    rounds: usize,
    daemon: Daemon,
}

impl Trial<'_> {
    fn run(&mut self) -> Result<()> {
        let Some(goal) = self.app.memory_goal else {
            fs::create_dir(self.project())?;
            fs::write(self.project().join(self.app.file), "hello".repeat(2000))?;
            self.requests()?;
            return self.daemon.kill();
        };
        command::run(Command::new("cp").arg("-R").arg(self.original()).arg(self.project()))?;
        // First, because the instances that a load starts would retire during this measurement.
        self.idle_memory(goal)?;
        self.save("hello")?;
        self.requests()?;
        self.daemon.kill()?;
        self.edits()
    }

    fn idle_memory(&self, goal: &str) -> Result<()> {
        let mut sizes = Vec::new();
        for index in 0..=FURTHER_APPS {
            let text = format!("app {index}");
            self.save(&text)?;
            wait_for_text(self.deploy(1)?, &text)?;
            thread::sleep(REST);
            sizes.push(memory(&self.daemon)?.pss_kb / 1000.0);
        }
        let mut steps = Vec::from_iter(sizes.windows(2).map(|pair| pair[1] - pair[0]));
        let detail = format!("{steps:.1?}, after {:.1} MB with one app", sizes[0]);
        steps.sort_by(f64::total_cmp);
        let what = format!("{}: PSS of each further idle app, MB", self.app.name);
        row(&what, &format!("{:.1}", middle(&steps)), goal, &detail);
        Ok(())
    }

    fn requests(&self) -> Result<()> {
        let App { name, path, .. } = *self.app;
        let (mut ports, mut servers) = (vec![self.deploy(PEER_WORKERS)?], Vec::new());
        let what = format!("{name}: failed requests of {CONNECTIONS} at once to a new task");
        row(&what, &burst_failures(ports[0], path).to_string(), "0", "");
        let expected = http::get(ports[0], path)?.body;
        for peer in self.app.peers {
            let port = free_port()?;
            let server = peers().arg(peer).arg(port.to_string()).arg(self.project()).spawn()?;
            servers.push(Server(server));
            wait_for(peer, || http::get(port, path), |it| it.status == 200 && it.body == expected)?;
            ports.push(port);
        }
        let load = |port: u16| wrk(port, path, CONNECTIONS, RUN_SECONDS);
        // Warm-up: a JIT compiles, and Skep starts further instances.
        ports.iter().try_for_each(|port| load(*port).map(drop))?;
        let rates = in_turns(ports.len(), self.rounds, |index| rate(&load(ports[index])?))?;
        drop(servers);
        for (peer, other) in self.app.peers.iter().zip(&rates[1..]) {
            ratio(&format!("{name}, against {peer}"), &rates[0], other, self.app.rate_goal);
        }
        Ok(())
    }

    fn edits(&self) -> Result<()> {
        let (port, log) = (self.write_compose_file(1)?, self.daemon.dir().join("up.log"));
        let output = fs::File::create(&log)?;
        let mut up = self.skep();
        up.args(["up", "--watch", "--http-port=0", "--https-port=0"]);
        up.env("XDG_STATE_HOME", self.daemon.dir());
        let mut up = Server(up.stdout(output.try_clone()?).stderr(output).spawn()?);
        let printed = || fs::read_to_string(&log).unwrap_or_default();
        thread::sleep(REST);
        ensure!(up.0.try_wait()?.is_none(), "`skep up` ended: {}", printed());
        wait_for_text(port, "hello").with_context(printed)?;
        let mut times = Vec::new();
        for index in 0..EDITS_PER_ROUND * self.rounds {
            thread::sleep(REST);
            let text = format!("edit {index}");
            let edit = || self.save(&text).and_then(|()| wait_for_text(port, &text));
            times.push(milliseconds(edit).with_context(printed)?);
        }
        times.sort_by(f64::total_cmp);
        let what = format!("{}: from saving a file to the new response, ms", self.app.name);
        row(&what, &format!("{:.0}", middle(&times)), "at most 1000", &format!("{times:.0?}"));
        Ok(())
    }

    /// Makes the project respond with `text`.
    fn save(&self, text: &str) -> Result<()> {
        let source = fs::read_to_string(self.original().join(self.app.file))?;
        Ok(fs::write(self.project().join(self.app.file), source.replace("hello", text))?)
    }

    /// Deploys the project as a new stack. Returns its port once it runs, and sends no request.
    fn deploy(&self, workers: u32) -> Result<u16> {
        let port = self.write_compose_file(workers)?;
        let mut skep = self.skep();
        skep.arg("-H").arg(self.daemon.host());
        skep.args(["stack", "deploy", "--build", "--detach=false", &format!("app{port}")]);
        self.daemon.run_within(&mut skep, START_LIMIT)?.ok()?;
        Ok(port)
    }

    /// Returns the new port that it publishes.
    fn write_compose_file(&self, workers: u32) -> Result<u16> {
        let port = free_port()?;
        let service = format!("ports: ['{port}:80'], environment: [WEB_CONCURRENCY={workers}]");
        let compose = format!("services: {{web: {{build: ., {service}}}}}");
        fs::write(self.project().join("compose.yaml"), compose)?;
        Ok(port)
    }

    /// A client with the user's own cache, and settings for pip and npm.
    fn skep(&self) -> Command {
        let mut skep = Command::new(self.binary);
        skep.current_dir(self.project());
        skep
    }

    fn original(&self) -> PathBuf {
        repository().join("tests/apps/frameworks").join(self.app.name)
    }

    fn project(&self) -> PathBuf {
        self.daemon.dir().join("project")
    }
}

fn wait_for_text(port: u16, text: &str) -> Result<()> {
    wait_for_within(START_LIMIT, text, || http::get(port, "/"), |it| it.body == text).map(drop)
}

fn burst_failures(port: u16, path: &str) -> usize {
    let start = Barrier::new(CONNECTIONS);
    let request = || {
        start.wait();
        http::get(port, path).is_ok_and(|response| response.status == 200)
    };
    thread::scope(|scope| {
        let clients = [(); CONNECTIONS].map(|()| scope.spawn(request));
        clients.into_iter().map(|client| usize::from(!client.join().unwrap_or(false))).sum()
    })
}

fn peers() -> Command {
    let mut script = Command::new("sh");
    script.arg(repository().join("tests/apps/frameworks/peers.sh"));
    script.env("PEERS", repository().join("target/apps/peers"));
    script
}
