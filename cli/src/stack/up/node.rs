//! The node of `skep up`: a process of its own, so that it can stay in the background.

use std::fs::{self, File, Permissions};
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf, absolute};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpid, kill_process, setsid};
use skep_api::RoutePorts;
use skep_wire::pb;

use crate::args::{Connect, NodeFlags};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::project::{Lock, Project, Record};
use crate::stack::{list_services, remove};
use crate::{daemon, out};

/// How long the node may take to respond. A second is usual.
const START_MAX: Duration = Duration::from_secs(60);
/// How long a process may take to stop before it is killed: well above the default grace period.
const STOP_MAX: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a running node is checked.
const ALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// The kernel's limit for the path of a Unix socket.
const SOCKET_PATH_BYTES_MAX: usize = 107;
/// A daemon's 5% would count a workstation's disk as full with tens of gigabytes free.
const DISK_RESERVE: &str = "256m";
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const SOCKET: &str = "skep.sock";
const SOCKET_DIRECTORY_PREFIX: &str = "skep-up-";
const LOG: &str = "node.log";

/// A project's running node. Its user holds the session lock.
pub(super) struct Node {
    project: Project,
    pub(super) record: Record,
    /// The process, if this one started it. A node in the foreground stops when this is dropped.
    child: Option<Child>,
}

impl Node {
    /// The node that is already running.
    pub(super) fn find(project: &Project) -> Option<Self> {
        project.holder(Lock::Node)?;
        let record = project.record().unwrap_or_default();
        Some(Self { project: project.clone(), record, child: None })
    }

    /// Keeps a node in the background that has the `wanted` settings. Otherwise starts a new one.
    pub(super) async fn ensure(project: &Project, mut wanted: Record) -> CliResult<Self> {
        // A mistake in a flag must not stop the node that runs.
        wanted.socket = project.state().join(SOCKET);
        daemon::check_settings(wanted.host(), settings(project, &wanted)?)?;
        if let Some(mut node) = Self::find(project) {
            let Record { detached, flags, version, .. } = &node.record;
            if *detached && *flags == wanted.flags && *version == wanted.version {
                return Ok(node);
            }
            if *detached {
                out::note("Restarting the node, because its flags or its version changed");
            }
            node.stop().await;
        }
        let previous = project.record().unwrap_or_default();
        remove_socket_directory(&previous.socket);
        wanted.listen_addr = previous.listen_addr.map(free_address).transpose()?;
        wanted.socket = socket_path(project)?;
        project.save(&wanted)?;
        let child = spawn(project, &wanted)
            .map_err(|error| CliError::new(format!("cannot start the node: {error}")))?;
        Ok(Self { project: project.clone(), record: wanted, child: Some(child) })
    }

    /// Whether this process started it.
    pub(super) const fn is_new(&self) -> bool {
        self.child.is_some()
    }

    /// Its client, once it manages a swarm. A new node first drops what an earlier run left running.
    pub(super) async fn connect(&mut self) -> CliResult<Client> {
        let client = Client::new(&Connect::to(self.record.host()))?;
        let started = Instant::now();
        while let Err(error) = client.check().await {
            if !self.is_running() {
                return Err(self.failure("the node did not start"));
            }
            if started.elapsed() > START_MAX {
                return Err(error);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if client.node_control().info(pb::InfoRequest {}).await?.get_ref().state == "inactive" {
            let init = pb::InitSwarmRequest {
                advertise_addr: LOOPBACK.to_string(),
                // Any port: no other node joins.
                listen_addr: format!("{LOOPBACK}:0"),
                ..Default::default()
            };
            client.node().init_swarm(init).await?;
            let info = client.node_control().info(pb::InfoRequest {}).await?.into_inner();
            self.record.listen_addr = info.managers.into_iter().next();
            self.project.save(&self.record)?;
        } else if self.is_new() {
            remove_services(&client, &self.record.stack).await?;
        }
        Ok(client)
    }

    /// Completes if the node ends.
    pub(super) async fn ended(&mut self) -> CliError {
        // Its lock is free for a moment during `skep daemon restart`.
        let mut misses = 0;
        while misses < 4 {
            tokio::time::sleep(ALIVE_INTERVAL).await;
            misses = if self.is_running() { 0 } else { misses + 1 };
        }
        self.failure("the node stopped")
    }

    /// Removes the stack's services, so that the next start does not run their old code, and stops
    /// the node.
    pub(super) async fn stop(&mut self) {
        if let Ok(client) = Client::new(&Connect::to(self.record.host())) {
            // If this fails, the next start removes them.
            let removal = Box::pin(async {
                if remove_services(&client, &self.record.stack).await.is_ok() {
                    crate::backup_save::last_backup(&client, &self.record.stack).await;
                }
            });
            let _ = tokio::time::timeout(STOP_MAX, removal).await;
        }
        terminate(|| self.pid()).await;
        remove_socket_directory(&self.record.socket);
    }

    /// Ends the node without waiting for its tasks.
    pub(super) fn kill(&mut self) {
        if let Some(pid) = self.pid() {
            // It may have just ended.
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    fn is_running(&mut self) -> bool {
        self.pid().is_some()
    }

    fn pid(&mut self) -> Option<Pid> {
        match &mut self.child {
            Some(child) => matches!(child.try_wait(), Ok(None)).then(|| Pid::from_child(child)),
            None => self.project.holder(Lock::Node),
        }
    }

    /// A node in the foreground has printed the cause itself.
    fn failure(&self, what: &str) -> CliError {
        let log = fs::read_to_string(self.project.state().join(LOG)).ok();
        match log.filter(|log| self.record.detached && !log.trim().is_empty()) {
            Some(log) => CliError::new(format!("{what}: {}", log.trim())),
            None => CliError::new(what),
        }
    }
}

/// `skep up --serve`: runs the node that the project's record describes.
pub(super) fn serve(project: &Project) -> CliResult<()> {
    // Leaves the terminal's signals to `skep up`. This fails after a restart, when it is already done.
    let _ = setsid();
    // Other commands take a free lock to mean that the node's files are closed, so only the end of
    // the process releases it.
    std::mem::forget(project.lock(Lock::Node)?);
    let record = project.record().ok_or_else(|| {
        CliError::new(format!("{} was not prepared by `skep up`", project.state().display()))
    })?;
    if !record.detached {
        // The pipe closes when `skep up` ends, even if that was killed.
        std::thread::Builder::new().name("parent".to_owned()).spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            let _ = kill_process(getpid(), Signal::TERM);
        })?;
    }
    daemon::run_with_settings(skep_node::EDITION, record.host(), settings(project, &record)?)
}

fn settings(project: &Project, record: &Record) -> CliResult<serde_json::Value> {
    let mut settings = serde_json::to_value(&record.flags).map_err(io::Error::from)?;
    // The node compares this with the directories that tasks may mount, before it exists.
    let data = project.state().canonicalize()?.join("data");
    settings["data-root"] = data.to_string_lossy().into();
    settings["node-name"] = "up".into();
    settings["listen-addr"] = record.listen_addr.clone().into();
    Ok(settings)
}

/// Sends SIGTERM to the process that `running` names, and waits until it names none.
pub(super) async fn terminate(mut running: impl FnMut() -> Option<Pid>) {
    let Some(pid) = running() else { return };
    // The process may end at any moment, so errors mean nothing. It may also be suspended.
    let _ = kill_process(pid, Signal::TERM);
    let _ = kill_process(pid, Signal::CONT);
    let started = Instant::now();
    while running() == Some(pid) {
        if started.elapsed() > STOP_MAX {
            let _ = kill_process(pid, Signal::KILL);
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The flags with their defaults and with absolute paths, for a project in `directory`.
pub(super) fn resolve_flags(
    flags: &NodeFlags,
    directory: &Path,
    project: &Project,
) -> CliResult<NodeFlags> {
    let mut flags = flags.clone();
    let log = flags.access_log.as_mut().filter(|path| path.as_os_str() != "-");
    for path in flags.allow_bind.iter_mut().chain(&mut flags.registry_ca).chain(log) {
        *path = absolute(&*path).map_err(|error| CliError::io("open", path, &error))?;
    }
    // Tasks must not reach the node's data, which a project in the home directory contains.
    if !project.state().canonicalize()?.starts_with(directory) {
        flags.allow_bind.push(directory.to_owned());
    }
    flags.disk_reserve.get_or_insert_with(|| DISK_RESERVE.to_owned());
    let ingress = *flags.ingress_addr.get_or_insert(LOOPBACK);
    let unprivileged = |port: u16, otherwise: u16| match TcpListener::bind((ingress, port)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => otherwise,
        _ => port,
    };
    let standard = RoutePorts::default();
    flags.http_port.get_or_insert_with(|| unprivileged(standard.http, 8880));
    flags.https_port.get_or_insert_with(|| unprivileged(standard.https, 8443));
    Ok(flags)
}

fn spawn(project: &Project, record: &Record) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["up", "--serve"]).arg(project.state()).current_dir("/");
    if record.detached {
        let log = File::create(project.state().join(LOG))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // A script's lock or pipe would stay open for as long as the node runs.
        skep_node::withhold_descriptors(&mut command, &named_descriptors(&record.flags))?;
    } else {
        command.stdin(Stdio::piped());
    }
    command.spawn()
}

/// The descriptors that the node opens by their paths, as with `--access-log >(COMMAND)`.
fn named_descriptors(flags: &NodeFlags) -> Vec<i32> {
    let number = |path: &PathBuf| {
        let name = path.strip_prefix("/dev/fd").or_else(|_| path.strip_prefix("/proc/self/fd"));
        name.ok()?.to_str()?.parse::<i32>().ok()
    };
    flags.registry_ca.iter().chain(&flags.access_log).filter_map(number).collect()
}

/// Removes a stack's services and waits for their tasks. Its secrets and networks stay.
async fn remove_services(client: &Client, stack: &str) -> CliResult<()> {
    for service in list_services(client, stack).await? {
        client.control().remove_service(pb::ByName { name: service.id.to_string() }).await?;
    }
    remove::tasks_ended(client, stack).await
}

/// The swarm's earlier address, or a new one if another process has taken that port.
fn free_address(earlier: String) -> io::Result<String> {
    if TcpListener::bind(&earlier).is_ok() {
        return Ok(earlier);
    }
    Ok(TcpListener::bind((LOOPBACK, 0))?.local_addr()?.to_string())
}

fn socket_path(project: &Project) -> CliResult<PathBuf> {
    let path = project.state().join(SOCKET);
    if path.as_os_str().len() <= SOCKET_PATH_BYTES_MAX {
        return Ok(path);
    }
    let mut directory = tempfile::Builder::new();
    directory.prefix(SOCKET_DIRECTORY_PREFIX).permissions(Permissions::from_mode(0o700));
    let created = directory.tempdir_in("/tmp");
    Ok(created.map_err(|error| CliError::io("write", "/tmp".as_ref(), &error))?.keep().join(SOCKET))
}

/// Removes a socket that is left over, and the directory that [`socket_path`] created for it.
fn remove_socket_directory(socket: &Path) {
    let is_temporary = |directory: &&Path| {
        directory.to_string_lossy().starts_with(&format!("/tmp/{SOCKET_DIRECTORY_PREFIX}"))
    };
    if let Some(directory) = socket.parent().filter(is_temporary) {
        // Either may be gone.
        let _ = fs::remove_file(socket);
        let _ = fs::remove_dir(directory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_reserve_is_a_fixed_size_unless_the_user_sets_one() {
        let state = tempfile::tempdir().unwrap();
        let project = Project::at(state.path().to_owned());
        for (given, used) in [(None, "256m"), (Some("10%"), "10%")] {
            let flags = NodeFlags { disk_reserve: given.map(str::to_owned), ..Default::default() };
            let resolved = resolve_flags(&flags, Path::new("/project"), &project).unwrap();
            assert_eq!(resolved.disk_reserve.as_deref(), Some(used));
        }
    }
}
