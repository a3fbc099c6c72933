//! A daemon as a process, and its client.

use std::fs::{self, File, OpenOptions};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::process::{self, Finished, free_port};
use crate::{RUN, guest, http, shared_code, wait_for};

/// No client command takes longer, unless something is broken.
const CLIENT_LIMIT: Duration = Duration::from_secs(240);

/// How many lines of the daemon's log a failing test shows.
const LOG_LINES_SHOWN: usize = 60;

/// How a daemon is started.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    /// The binary; the one that tests are built beside by default, or `SKEP_BIN`.
    pub binary: Option<PathBuf>,
    /// The data directory; by default inside the daemon's temporary one.
    pub data: Option<PathBuf>,
    /// A program that starts the daemon, and its arguments; it must become the daemon (`exec`).
    pub launcher: Vec<String>,
    /// Further arguments of `skep daemon`.
    pub args: Vec<String>,
    /// The address that published ports listen on; loopback by default.
    pub ingress: Option<IpAddr>,
    /// Variables for the daemon.
    pub env: Vec<(String, String)>,
    /// Variables for the client, as `SKEP_HOST` and a home of its own are.
    pub client_env: Vec<(String, String)>,
}

/// A daemon's client, whether the daemon is running or not.
#[derive(Debug, Clone)]
pub struct Remote {
    binary: PathBuf,
    socket: PathBuf,
    dir: PathBuf,
    env: Vec<(String, String)>,
}

impl Remote {
    /// The daemon's socket.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Runs a command with this standard input and time limit.
    pub fn run(&self, args: &[&str], stdin: &[u8], limit: Duration) -> Result<Finished> {
        process::run(self.command().args(args), stdin, limit)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .env("SKEP_HOST", format!("unix://{}", self.socket.display()))
            .env("HOME", self.dir.join("home"))
            .env("NO_COLOR", "1")
            .env_remove("DOCKER_CONFIG")
            .current_dir(&self.dir)
            .envs(self.env.iter().cloned());
        command
    }
}

/// A daemon, killed on drop.
pub struct Daemon {
    setup: Setup,
    binary: PathBuf,
    dir: TempDir,
    child: Option<Child>,
}

impl Daemon {
    /// A daemon with an empty data directory, ready for commands; not in a swarm.
    pub fn start() -> Result<Self> {
        Self::start_with(Setup::default())
    }

    /// A daemon that is the manager of a new swarm.
    pub fn start_swarm() -> Result<Self> {
        let daemon = Self::start()?;
        daemon.init_swarm()?;
        Ok(daemon)
    }

    /// Makes it the manager of a new swarm. Many tests' swarms share this machine, so each uses a
    /// different swarm port.
    pub fn init_swarm(&self) -> Result<String> {
        let listen = format!("127.0.0.1:{}", free_port()?);
        let own = ["--advertise-addr", "127.0.0.1", "--listen-addr", &listen];
        self.skep(&[&["swarm", "init"][..], &own].concat())?.ok()
    }

    /// A daemon with a custom setup.
    pub fn start_with(setup: Setup) -> Result<Self> {
        let binary = match &setup.binary {
            Some(binary) => binary.clone(),
            None => binary()?,
        };
        let dir = tempfile::Builder::new().prefix("skep-").tempdir()?;
        fs::create_dir(dir.path().join("home"))?;
        let mut daemon = Self { setup, binary, dir, child: None };
        daemon.spawn()?;
        Ok(daemon)
    }

    /// The directory with its data, socket and log, and the client's home.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The released name of [`Self::dir`].
    pub fn folder(&self) -> &Path {
        self.dir()
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.setup.data.clone().unwrap_or_else(|| self.dir().join("data"))
    }

    /// The socket.
    pub fn socket(&self) -> PathBuf {
        self.dir().join("skep.sock")
    }

    /// The socket, as `-H` and `SKEP_HOST` take it.
    pub fn host(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The daemon's log, across all its starts.
    pub fn log(&self) -> String {
        fs::read(self.log_file())
            .map_or_else(|_| String::new(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The process id.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("the daemon is not running")?.id())
    }

    /// Runs a client command.
    pub fn skep(&self, args: &[&str]) -> Result<Finished> {
        self.skep_input(args, b"")
    }

    /// Runs a command that dangers stop, and then again with their keys.
    pub fn skep_accepting(&self, args: &[&str]) -> Result<Finished> {
        let client = |keys| {
            self.run(self.client().current_dir(self.dir()).env("SKEP_ACCEPT", keys).args(args))
        };
        client(client(String::new())?.danger_keys()?)
    }

    /// Runs a client command with that as its standard input.
    pub fn skep_input(&self, args: &[&str], stdin: &[u8]) -> Result<Finished> {
        process::run(self.client().args(args), stdin, CLIENT_LIMIT)
    }

    /// Runs a client command that was put together from [`Self::client`].
    pub fn run(&self, client: &mut Command) -> Result<Finished> {
        process::run(client, b"", CLIENT_LIMIT)
    }

    /// The same with a time limit.
    pub fn run_within(&self, client: &mut Command, limit: Duration) -> Result<Finished> {
        process::run(client, b"", limit)
    }

    /// The tasks of a service as Docker's API shows them; none if there is no such service.
    pub fn tasks(&self, service: &str) -> Result<Vec<Value>> {
        let filters = format!("%7B%22service%22%3A%5B%22{service}%22%5D%7D");
        let answer = http::get_unix(&self.socket(), &format!("/tasks?filters={filters}"))?;
        match answer.status {
            404 => Ok(Vec::new()),
            200 => answer.json()?.as_array().cloned().context("the tasks are a list"),
            _ => bail!("{answer:?}"),
        }
    }

    /// Waits until a service has `count` running tasks.
    pub fn wait_running(&self, service: &str, count: usize) -> Result<Vec<Value>> {
        let running = |tasks: &Vec<Value>| {
            let wanted = |task: &&Value| task["DesiredState"] == "running";
            let runs = |task: &&Value| task["Status"]["State"] == "running";
            tasks.iter().filter(wanted).filter(runs).count() == count
        };
        let what = format!("{count} running tasks of {service}");
        wait_for(&what, || self.tasks(service), running)
    }

    /// A client command, to be given its arguments.
    pub fn client(&self) -> Command {
        self.remote().command()
    }

    /// A standalone client, for threads that outlive a handle on the daemon.
    pub fn remote(&self) -> Remote {
        Remote {
            binary: self.binary.clone(),
            socket: self.socket(),
            dir: self.dir().to_owned(),
            env: self.setup.client_env.clone(),
        }
    }

    /// Puts a built guest into the node's store. Under `cargo xtask test`, an ordinary single node
    /// also gets its compiled code.
    pub fn load(&self, name: &str, tag: &str) -> Result<()> {
        if self.setup.launcher.is_empty() {
            self.share_code(name)?;
        }
        self.load_uncompiled(name, tag)
    }

    /// The digests of an image and of its component.
    pub fn digests(&self, image: &str) -> Result<[String; 2]> {
        let found =
            crate::http::get_unix(&self.socket(), &format!("/images/{image}/json"))?.json()?;
        let text = |pointer| found.pointer(pointer)?.as_str().map(str::to_owned);
        let digests = text("/Id").zip(text("/RootFS/Layers/0"));
        Ok(digests.with_context(|| found.to_string())?.into())
    }

    /// Under `cargo xtask test`, saves an ordinary node from compiling a guest.
    pub(crate) fn share_code(&self, name: &str) -> Result<()> {
        // Outside a test run, the tests' binary may not be built.
        let is_test_run = std::env::var_os(RUN).is_some();
        if is_test_run && self.setup.data.is_none() && self.binary == binary()? {
            shared_code::copy(name, &self.data())?;
        }
        Ok(())
    }

    /// Like [`Self::load`], but the node always has to compile the guest.
    pub fn load_uncompiled(&self, name: &str, tag: &str) -> Result<()> {
        let path = guest(name)?;
        let path = path.to_string_lossy();
        // On a busy machine an election may be in progress; the call then had no effect.
        let load = || self.skep(&["image", "load", &path, "-t", tag]);
        let led = |done: &Finished| !done.stderr.contains("The swarm does not have a leader.");
        wait_for("a leader that takes an image", load, led)?.ok()?;
        Ok(())
    }

    /// Pauses the daemon until [`Self::thaw`].
    pub fn freeze(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Resumes a frozen daemon.
    pub fn thaw(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Whether the daemon was started and not ended through this handle.
    pub const fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Deletes the data directory, as a disk failure would.
    pub fn lose_data(&self) -> Result<()> {
        ensure!(self.child.is_none(), "the daemon is still running");
        Ok(fs::remove_dir_all(self.data())?)
    }

    /// Gives the daemon other variables from its next start on.
    pub fn set_env(&mut self, env: Vec<(String, String)>) {
        self.setup.env = env;
    }

    /// Replaces the binary: the client's at once, the daemon's at its next start.
    pub fn set_binary(&mut self, binary: PathBuf) {
        self.binary = binary;
    }

    /// Gives the daemon other arguments from its next start on.
    pub fn set_args(&mut self, args: Vec<String>) {
        self.setup.args = args;
    }

    /// Replaces [`Setup::launcher`] for the next start.
    pub fn set_launcher(&mut self, launcher: Vec<String>) {
        self.setup.launcher = launcher;
    }

    /// Kills the daemon, as a power cut would.
    pub fn kill(&mut self) -> Result<()> {
        let mut child = self.child.take().context("the daemon is not running")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Tells the daemon to stop, waits for it and returns its exit code.
    pub fn stop(&mut self) -> Result<i32> {
        self.signal(Signal::TERM)?;
        let mut child = self.child.take().context("the daemon is not running")?;
        process::wait(&mut child, crate::LIMIT).context("the daemon, told to stop")
    }

    /// Restarts the daemon on the same data directory.
    pub fn restart(&mut self) -> Result<()> {
        if self.child.is_some() {
            bail!("the daemon is still running");
        }
        self.spawn()
    }

    /// Starts a daemon that must fail, and returns its result.
    pub fn start_refused(&self) -> Result<Finished> {
        process::run(&mut self.daemon(), b"", CLIENT_LIMIT)
    }

    /// Detaches the daemon, leaving it running and keeping its directory.
    pub fn leave(mut self) -> Result<u32> {
        let pid = self.pid()?;
        self.child = None;
        self.dir.disable_cleanup(true);
        Ok(pid)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let child = self.child.as_ref().context("the daemon is not running")?;
        Ok(kill_process(Pid::from_child(child), signal)?)
    }

    fn log_file(&self) -> PathBuf {
        self.dir().join("daemon.log")
    }

    fn daemon(&self) -> Command {
        let mut command = match self.setup.launcher.split_first() {
            None => Command::new(&self.binary),
            Some((program, args)) => {
                let mut command = Command::new(program);
                command.args(args).arg(&self.binary);
                command
            }
        };
        let ingress = self.setup.ingress.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)).to_string();
        // Tests run on machines whose disks are nearly full, too.
        let has_reserve = self.setup.args.iter().any(|arg| arg.starts_with("--disk-reserve"));
        let reserve: &[&str] = if has_reserve { &[] } else { &["--disk-reserve", "1m"] };
        command
            .args(["daemon", "-H", &self.host(), "--ingress-addr", &ingress, "--data-root"])
            .arg(self.data())
            .args(reserve)
            .args(&self.setup.args)
            .envs(self.setup.env.iter().cloned())
            .env("HOME", self.dir().join("home"))
            .env_remove("DOCKER_CONFIG")
            .current_dir(self.dir());
        command
    }

    fn spawn(&mut self) -> Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.log_file())?;
        let (copy, log_file): (File, _) = (log.try_clone()?, self.log_file());
        // The socket opens first. The daemon logs it once all its other listeners are open too.
        let earlier = usize::try_from(log.metadata()?.len())?;
        let is_listening = || -> Result<bool> {
            let log = fs::read(&log_file)?;
            Ok(String::from_utf8_lossy(&log[earlier..]).contains("listening on unix://"))
        };
        let mut daemon = self.daemon();
        let child = daemon.stdin(Stdio::null()).stdout(log).stderr(copy).spawn();
        let child = child.with_context(|| format!("{} can't be started", self.binary.display()))?;
        let child = self.child.insert(child);
        let socket = self.dir.path().join("skep.sock");
        let ready = wait_for(
            "the daemon's answer on its socket",
            || match child.try_wait()? {
                Some(status) => Ok(Err(status)),
                None if !is_listening()? => bail!("it is not listening yet"),
                None => Ok(Ok(http::get_unix(&socket, "/_ping")?.status)),
            },
            // The worker-only binary responds that it does not serve Docker's API.
            |seen| matches!(seen, Err(_) | Ok(200 | 501)),
        );
        match ready {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => bail!("the daemon ended ({status}):\n{}", self.log_end()),
            Err(error) => Err(error.context(self.log_end())),
        }
    }

    fn log_end(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
    }
}

impl Drop for Daemon {
    #[expect(clippy::print_stderr, reason = "shown by the test runner, for tests that fail alone")]
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            eprintln!("the end of the log of {}:\n{}", self.host(), self.log_end());
            if let Ok(Some(status)) = child.try_wait() {
                eprintln!("it had ended by itself: {status}");
            }
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The binary that cargo builds beside the tests.
pub fn binary() -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("SKEP_BIN") {
        return Ok(binary.into());
    }
    beside_tests("skep")?.context("the `skep` binary is not built: run `cargo build -p skep-cli`")
}

/// The `skep-edge` beside [`binary`], or else that of the tests' own build.
pub fn edge_binary() -> Result<PathBuf> {
    let beside = Some(binary()?.with_file_name("skep-edge")).filter(|it| it.is_file());
    let found = beside.or(beside_tests("skep-edge")?);
    found.context("the `skep-edge` binary is not built: run `cargo build -p skep-edge`")
}

/// A binary of this build. A test is `target/debug/build/PACKAGE/HASH/out/TEST`.
pub(crate) fn beside_tests(name: &str) -> Result<Option<PathBuf>> {
    let this = std::env::current_exe()?;
    Ok(this.ancestors().skip(1).take(5).map(|dir| dir.join(name)).find(|binary| binary.is_file()))
}
