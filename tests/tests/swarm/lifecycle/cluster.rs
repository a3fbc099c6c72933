//! A swarm with a real registry, and a transcript of everything that is done to it.

use std::time::Instant;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use skep_tests::swarm::Swarm;
use skep_tests::{Daemon, Finished, Registry, Setup, guest, wait_for};

/// The host of the registry, and of a daemon outside the swarm that pushes to it.
pub(super) const BUILDER: &str = "builder";
/// Long enough that a busy machine does not make a node count as down.
const HEARTBEAT: &str = "5s";

pub(super) struct Cluster {
    builder: Daemon,
    _registry: Registry,
    pub(super) swarm: Swarm,
    /// The registry's address and port.
    pub(super) registry: String,
    /// The node that is stopped or partitioned.
    pub(super) victim: Option<String>,
    started: Instant,
    transcript: Mutex<String>,
}

impl Cluster {
    pub(super) fn form(managers: usize, workers: usize) -> Result<Self> {
        let mut swarm = Swarm::new()?;
        let address = swarm.network().add(BUILDER)?;
        let server = swarm.network().inside(BUILDER, Registry::start_in_namespace)?;
        let registry = format!("{address}:{}", server.port());
        let args = vec![format!("--insecure-registry={registry}")];
        let setup = Setup { args, ..Setup::default() };
        let launcher = swarm.network().launcher(BUILDER);
        let builder = Daemon::start_with(Setup { launcher, ..setup.clone() })?;

        let address = swarm.add_with("m1", setup.clone())?.address().to_string();
        let options = ["--advertise-addr", &address, "--dispatcher-heartbeat", HEARTBEAT];
        swarm["m1"].skep(&[&["swarm", "init"], &options[..]].concat())?.ok()?;
        let managers = (2..=managers).map(|number| (format!("m{number}"), "manager"));
        for (name, role) in managers.chain((1..=workers).map(|it| (format!("w{it}"), "worker"))) {
            swarm.add_with(&name, setup.clone())?;
            wait_for("a node to join", || swarm.join(&name, role, "m1")?.ok(), |_| true)?;
        }
        swarm.wait_settled("m1")?;
        let (started, transcript) = (Instant::now(), Mutex::default());
        Ok(Self { builder, _registry: server, swarm, registry, victim: None, started, transcript })
    }

    /// The nodes without a fault, managers first.
    pub(super) fn healthy(&self) -> Vec<String> {
        self.swarm.names().into_iter().filter(|name| self.victim.as_ref() != Some(name)).collect()
    }

    pub(super) fn manager(&self) -> String {
        self.healthy().remove(0)
    }

    /// Runs a command that only reads. Spaces separate its arguments.
    pub(super) fn query(&self, host: &str, line: &str) -> Result<String> {
        self.daemon(host).skep(&Vec::from_iter(line.split(' ')))?.ok()
    }

    /// Runs a command, and adds it to the transcript.
    pub(super) fn run(&self, host: &str, line: &str, input: &str) -> Result<Finished> {
        let pipe = if input.is_empty() { String::new() } else { format!("printf %s '{input}' | ") };
        self.note(&format!("{host}$ {pipe}skep {line}"));
        let args = Vec::from_iter(line.split(' '));
        let done = self.daemon(host).skep_input(&args, input.as_bytes())?;
        if done.code != 0 {
            let reason = Vec::from_iter(done.stderr.split_whitespace()).join(" ");
            self.note(&format!("# exit {}: {reason:.400}", done.code));
        }
        Ok(done)
    }

    /// Repeats a command until it succeeds: on a busy machine, an election can interrupt any.
    pub(super) fn insist(&self, host: &str, line: &str, input: &str) -> Result<()> {
        let is_done = |it: &Finished| it.code == 0 || it.stderr.contains("already exists");
        wait_for(line, || self.run(host, line, input), is_done).map(drop)
    }

    /// Builds an image from a guest and `(path, content)` files. It is pushed if
    /// its name is in the registry, and otherwise loaded into the swarm.
    pub(super) fn publish(&self, image: &str, name: &str, files: &[(&str, &str)]) -> Result<()> {
        let is_remote = image.starts_with(&self.registry);
        let host = if is_remote { BUILDER.to_owned() } else { self.manager() };
        let mut load = format!("image load {name}.wasm -t {image}");
        let directory = self.daemon(&host).dir();
        std::fs::copy(guest(name)?, directory.join(format!("{name}.wasm")))?;
        for (path, content) in files {
            let (_, file) = path.rsplit_once('/').context("the path must be absolute")?;
            self.note(&format!("{host}$ printf %s '{content}' >{file}"));
            std::fs::write(directory.join(file), content)?;
            load += &format!(" --files {file}:{path}");
        }
        self.insist(&host, &load, "")?;
        if is_remote { self.insist(BUILDER, &format!("image push {image}"), "") } else { Ok(()) }
    }

    pub(super) fn note(&self, line: &str) {
        *self.transcript.lock() += &format!("{:6.1} s  {line}\n", self.seconds(Instant::now()));
    }

    /// A time as the transcript shows it.
    pub(super) fn seconds(&self, time: Instant) -> f64 {
        (time - self.started).as_secs_f64()
    }

    /// The commands so far, and the tasks that they led to.
    pub(super) fn transcript(&self) -> String {
        let manager = self.manager();
        let tasks = self.query(&manager, "service ls -q").and_then(|ids| {
            self.query(&manager, &format!("service ps {}", ids.trim().replace('\n', " ")))
        });
        let tasks = tasks.unwrap_or_else(|error| format!("{error:#}"));
        format!("after these commands:\n{}\n{tasks}", self.transcript.lock())
    }

    /// Stops the daemons without printing their logs.
    pub(super) fn stop(mut self) -> Result<()> {
        self.builder.kill()?;
        self.swarm.names().iter().try_for_each(|name| self.swarm[name].kill())
    }

    fn daemon(&self, host: &str) -> &Daemon {
        if host == BUILDER { &self.builder } else { &self.swarm[host] }
    }
}
