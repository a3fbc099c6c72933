//! The part `sources` of `bench apps`: apps that are built from source, against their usual servers.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Barrier;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use skep_tests::{Daemon, free_port, http, servers, wait_for_within};

use self::Figure::{Edit, FirstBuild, Memory, MemoryAgainstPeer, Rate, Start};
use super::apps::{CONNECTIONS, ratio, row};
use super::peer::{in_turns, middle, milliseconds, start_with};
use super::stores::{rate, wrk};
use super::{memory_of, replicas};
use crate::command::{self, repository};

/// Includes compiling an interpreter.
const START_LIMIT: Duration = Duration::from_secs(600);
const FURTHER_APPS: u32 = 5;
const RUN_SECONDS: u32 = 4;
const EDITS_PER_ROUND: usize = 3;
/// Lets a node finish the work of a deploy before the next measurement.
const REST: Duration = Duration::from_secs(2);

struct App {
    /// Its directory in `tests/apps/frameworks`.
    name: &'static str,
    /// The source file that has the response.
    file: &'static str,
    /// Servers of `peers.sh`.
    peers: &'static [&'static str],
    /// How many Python workers it has under load, like its peers.
    workers: u32,
    /// What is measured, in this order, with each goal.
    figures: &'static [(Figure, &'static str)],
}

#[derive(Clone, Copy)]
enum Figure {
    /// First, because the instances that a load starts would retire during this measurement.
    Memory,
    MemoryAgainstPeer,
    Rate,
    Start,
    /// Last, because it needs no other node.
    Edit,
    FirstBuild,
}

const APPS: [App; 8] = [
    App {
        name: "flask",
        file: "app.py",
        peers: &["gunicorn-sync", "gunicorn-gthread"],
        workers: 2,
        figures: &[(Memory, "at most 20"), (Rate, "1"), (Edit, "at most 1000")],
    },
    App {
        name: "django-postgres",
        file: "app.py",
        peers: &["gunicorn-sync", "gunicorn-gthread"],
        workers: 2,
        figures: &[(Rate, "0.5"), (FirstBuild, "at most 1.5")],
    },
    App {
        name: "fastapi",
        file: "app.py",
        peers: &["uvicorn"],
        workers: 1,
        figures: &[(Rate, "0.6")],
    },
    App {
        name: "hono",
        file: "index.ts",
        peers: &["workerd", "workerd-per-core"],
        workers: 1,
        figures: &[(Memory, "at most 10"), (Rate, "0.75"), (Edit, "at most 500")],
    },
    App {
        name: "express",
        file: "index.ts",
        peers: &["node"],
        workers: 1,
        figures: &[(MemoryAgainstPeer, "at most 0.25"), (Rate, "0.2")],
    },
    App {
        name: "express-postgres",
        file: "index.js",
        peers: &["node"],
        workers: 1,
        figures: &[(Rate, "0.2")],
    },
    App {
        name: "sveltekit",
        file: "",
        peers: &["node"],
        workers: 1,
        figures: &[(Start, "at most 1")],
    },
    App {
        name: "site",
        file: "index.html",
        peers: &["nginx"],
        workers: 1,
        figures: &[(Rate, "0.9")],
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

/// Measures the apps in `SKEP_BENCH_APPS`, which has names with commas between them, or else all.
pub(super) fn run(binary: &Path, rounds: usize) -> Result<()> {
    let chosen = std::env::var("SKEP_BENCH_APPS").unwrap_or_default();
    let names = Vec::from_iter(chosen.split(',').filter(|name| !name.is_empty()));
    for name in names.iter().filter(|name| **name != replicas::APP) {
        ensure!(APPS.iter().any(|app| app.name == *name), "SKEP_BENCH_APPS: unknown app `{name}`");
    }
    for app in APPS.iter().filter(|app| names.is_empty() || names.contains(&app.name)) {
        Trial::start(app, binary, rounds).and_then(Trial::run).context(app.name)?;
    }
    if names.is_empty() || names.contains(&replicas::APP) {
        replicas::run(binary).context(replicas::APP)?;
    }
    Ok(())
}

/// One app, on a node of its own.
struct Trial<'a> {
    app: &'a App,
    binary: &'a Path,
    rounds: usize,
    daemon: Daemon,
    database: Option<servers::Server>,
}

impl<'a> Trial<'a> {
    fn start(app: &'a App, binary: &'a Path, rounds: usize) -> Result<Self> {
        let database = app.name.ends_with("postgres").then(notes).transpose()?;
        let args =
            Vec::from_iter(database.iter().map(|it| format!("--allow-host-port={}", it.port())));
        let trial = Self { app, binary, rounds, daemon: start_with(binary, args)?, database };
        if app.name == "site" {
            fs::create_dir(trial.project())?;
            fs::write(trial.project().join(app.file), "hello".repeat(2000))?;
        } else {
            command::run(Command::new("cp").arg("-R").arg(trial.original()).arg(trial.project()))?;
        }
        if app.peers == ["node"] {
            command::run(peers().arg("prepare").arg(trial.project()))?;
        }
        Ok(trial)
    }

    fn run(mut self) -> Result<()> {
        for (figure, goal) in self.app.figures {
            match figure {
                Memory => self.idle_memory(goal).map(drop),
                MemoryAgainstPeer => self.memory_against_peer(goal),
                Rate => self.requests(goal),
                Start => self.first_response(goal),
                Edit => self.daemon.kill().and_then(|()| self.edits(goal)),
                FirstBuild => self.first_build(goal),
            }?;
        }
        Ok(())
    }

    /// Returns the megabytes.
    fn idle_memory(&self, goal: &str) -> Result<f64> {
        let mut sizes = Vec::new();
        for index in 0..=FURTHER_APPS {
            let text = format!("app {index}");
            self.save(&text)?;
            wait_for_text(self.deploy(1)?, &text)?;
            thread::sleep(REST);
            sizes.push(memory_of(self.daemon.pid()?)?.pss_kb / 1000.0);
        }
        self.save("hello")?;
        let mut steps = Vec::from_iter(sizes.windows(2).map(|pair| pair[1] - pair[0]));
        let detail = format!("{steps:.1?}, after {:.1} MB with one app", sizes[0]);
        steps.sort_by(f64::total_cmp);
        let what = format!("{}: PSS of each further idle app, MB", self.app.name);
        row(&what, &format!("{:.1}", middle(&steps)), goal, &detail);
        Ok(middle(&steps))
    }

    /// Further processes of the peer share its binary, as further apps share the interpreter.
    fn memory_against_peer(&self, goal: &str) -> Result<()> {
        let (own, mut servers, mut sizes) = (self.idle_memory("")?, Vec::new(), Vec::new());
        for _ in 0..=FURTHER_APPS {
            servers.push(self.start_peer(self.app.peers[0])?.0);
            thread::sleep(REST);
            let all = servers.iter().map(|server| Ok(memory_of(server.0.id())?.pss_kb / 1000.0));
            sizes.push(all.sum::<Result<f64>>()?);
        }
        let mut steps = Vec::from_iter(sizes.windows(2).map(|pair| pair[1] - pair[0]));
        steps.sort_by(f64::total_cmp);
        self.compare("the same", [own, middle(&steps)], "MB", goal);
        Ok(())
    }

    fn requests(&self, goal: &str) -> Result<()> {
        let App { name, workers, .. } = *self.app;
        let (mut ports, mut servers) = (vec![self.deploy(workers)?], Vec::new());
        let what = format!("{name}: failed requests of {CONNECTIONS} at once to a new task");
        row(&what, &burst_failures(ports[0], self.path()).to_string(), "0", "");
        let response = http::get(ports[0], self.path())?;
        ensure!(response.status == 200, "{name} responds with {}", response.status);
        let expected = response.body;
        for peer in self.app.peers {
            let (server, port) = self.start_peer(peer)?;
            ensure!(http::get(port, self.path())?.body == expected, "{peer} has another response");
            servers.push(server);
            ports.push(port);
        }
        let load = |port: u16| wrk(port, self.path(), CONNECTIONS, RUN_SECONDS);
        // Warm-up: a JIT compiles, and Skep starts further instances.
        ports.iter().try_for_each(|port| load(*port).map(drop))?;
        let rates = in_turns(ports.len(), self.rounds, |index| rate(&load(ports[index])?))?;
        drop(servers);
        for (peer, other) in self.app.peers.iter().zip(&rates[1..]) {
            ratio(&format!("{name}, against {peer}"), &rates[0], other, goal);
        }
        Ok(())
    }

    /// The node has the image and its compiled interpreter. Its time includes the client and the scheduler.
    fn first_response(&self, goal: &str) -> Result<()> {
        let port = self.deploy(1)?;
        let service = format!("app{port}_web");
        let scale = |count: u32| {
            self.daemon.skep(&["service", "scale", "-d", &format!("{service}={count}")])
        };
        let times = in_turns(2, EDITS_PER_ROUND * self.rounds, |index| {
            scale(0)?.ok()?;
            self.daemon.wait_running(&service, 0)?;
            thread::sleep(REST);
            let mut peer = None;
            milliseconds(|| match index {
                0 => scale(1)?.ok().and_then(|_| wait_for_page(port, "/")),
                _ => self.start_peer(self.app.peers[0]).map(|started| peer = Some(started)),
            })
        })?;
        self.compare("start to first response", [middle(&times[0]), middle(&times[1])], "ms", goal);
        Ok(())
    }

    /// Both tools have the downloads in their caches, and install into an empty place.
    fn first_build(&self, goal: &str) -> Result<()> {
        let requirements = self.project().join("requirements.txt");
        let times = in_turns(2, self.rounds, |index| {
            let target = tempfile::tempdir()?;
            // Skep reuses the packages of a file that it has seen.
            let text = fs::read_to_string(&requirements)?;
            fs::write(&requirements, format!("{text}# {}\n", target.path().display()))?;
            let mut command = self.skep();
            command.arg("-H").arg(self.daemon.host()).args(["build", "-t", "first", "."]);
            if index == 1 {
                command = Command::new(repository().join("target/apps/peers/venv/bin/pip"));
                command
                    .args(["install", "--quiet", "--target"])
                    .arg(target.path())
                    .arg("-r")
                    .arg(&requirements);
            }
            milliseconds(|| command::output(&mut command).map(drop))
        })?;
        let what = format!("{}: first build, against pip install", self.app.name);
        let (own, other) = (middle(&times[0]), middle(&times[1]));
        row(&what, &format!("{:.2}", own / other), goal, &format!("{own:.0} and {other:.0} ms"));
        Ok(())
    }

    fn compare(&self, what: &str, [own, other]: [f64; 2], unit: &str, goal: &str) {
        let what = format!("{}: {what}, against {}", self.app.name, self.app.peers[0]);
        row(
            &what,
            &format!("{:.2}", own / other),
            goal,
            &format!("{own:.1} and {other:.1} {unit}"),
        );
    }

    /// Returns it with its port, once it has responded.
    fn start_peer(&self, name: &str) -> Result<(Server, u16)> {
        let (port, mut peer) = (free_port()?, peers());
        peer.arg(name).arg(port.to_string()).arg(self.project()).stdout(Stdio::null());
        peer.envs(self.database.iter().map(|it| ("DATABASE_URL", it.url("127.0.0.1"))));
        let server = Server(peer.spawn()?);
        wait_for_page(port, self.path()).context(name.to_owned())?;
        Ok((server, port))
    }

    fn path(&self) -> &'static str {
        if self.app.name == "site" { "/index.html" } else { "/" }
    }

    fn edits(&self, goal: &str) -> Result<()> {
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
        row(&what, &format!("{:.0}", middle(&times)), goal, &format!("{times:.0?}"));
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
        let url =
            self.database.as_ref().map(|it| it.url("host.docker.internal")).unwrap_or_default();
        let variables = format!("WEB_CONCURRENCY={workers}, 'DATABASE_URL={url}'");
        let service = format!("ports: ['{port}:80'], environment: [{variables}]");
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

/// Asks often, because it also times a start.
fn wait_for_page(port: u16, path: &str) -> Result<()> {
    let started = Instant::now();
    while !http::get(port, path).is_ok_and(|response| response.status == 200) {
        ensure!(started.elapsed() < skep_tests::LIMIT, "port {port} does not serve {path}");
        thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// A database with the rows of a list page.
fn notes() -> Result<servers::Server> {
    let server = servers::Server::start(servers::Kind::Postgres)?;
    server.query(
        "CREATE TABLE notes AS SELECT n AS id, 'note ' || n AS text FROM generate_series(1, 20) n;
         GRANT SELECT ON notes TO app",
    )?;
    Ok(server)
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
