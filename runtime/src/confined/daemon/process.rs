//! The connection to one confined process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Deref;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_api::Error;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;

use super::calls::{self, Run};
use super::governor::{self, Order};
use super::{TenantRuntime, cannot_start};
use crate::Outcome;
use crate::confined::protocol::{Directory, RunId, Setup, ToChild};
use crate::os::channel::{Channel, Side, encode};
use crate::os::kernel::{Confinement, DirectoryAccess};

/// How long a process outlives its last task or connection.
const LINGER: Duration = Duration::from_secs(5);

pub(super) struct Process {
    /// Set once it has started.
    pub(super) id: Arc<OnceLock<u32>>,
    pub(super) channel: Arc<Channel>,
    pub(super) runs: Mutex<BTreeMap<RunId, Weak<Run>>>,
    /// The number of leases, and when one was last released.
    leases: Mutex<(usize, Instant)>,
    /// The outcome of its tasks, once it is to be killed.
    pub(super) outcome: OnceLock<Outcome>,
    ended: CancellationToken,
}

/// Keeps a process running.
pub(super) struct Lease(Arc<Process>);

impl TenantRuntime {
    /// The process with exactly these directories, which is started if necessary.
    pub(super) fn process(&self, directories: &[Directory]) -> Result<Lease, Error> {
        self.check_requirements()?;
        // A database must stay in one process when the quota changes.
        let is_service = directories.iter().any(|it| it.access == DirectoryAccess::WriteFiles);
        let cpus = self.tenant.cpu_quota(self.node.runtime.config().threads);
        let key = (directories.to_vec(), if is_service { 0 } else { cpus.ceil() as usize });
        let mut processes = self.tenant.processes.lock();
        let process = match processes.get(&key).filter(|process| process.outcome.get().is_none()) {
            Some(process) => process.clone(),
            None => self.launch(directories, key.1).map_err(cannot_start)?,
        };
        processes.insert(key, process.clone());
        process.leases.lock().0 += 1;
        Ok(Lease(process))
    }

    /// The process that serves `directory`, if it runs.
    pub(super) fn running_service(&self, directory: Directory) -> Option<Lease> {
        let processes = self.tenant.processes.lock();
        let process = processes.get(&(vec![directory], 0))?;
        process.outcome.get().is_none().then(|| {
            process.leases.lock().0 += 1;
            Lease(process.clone())
        })
    }

    fn launch(&self, directories: &[Directory], threads: usize) -> io::Result<Arc<Process>> {
        let config = self.node.runtime.config();
        let maps_code = threads > 0 && Confinement::available().protects_read_only_files();
        if maps_code {
            // A tenant that has only run static sites has no code yet.
            std::fs::create_dir_all(&self.tenant.code)?;
        }
        let setup = Setup {
            directories: directories.to_vec(),
            code: maps_code.then(|| self.tenant.code.clone().into()),
            threads,
            default_task_memory: config.default_task_memory.0,
            guest_memory: config.guest_memory.0,
        };
        let (near, far) = std::os::unix::net::UnixStream::pair()?;
        near.set_nonblocking(true)?;
        let socket = UnixStream::from_std(near)?;
        let process = Arc::new(Process::new());
        let quota = self.tenant.memory_quota();
        process.channel.open(&ToChild::Memory { quota, available: quota });
        let reaped = self.tenant.track_process(directories);
        let order = Order::Launch(self.tenant.clone(), process.clone(), far.into(), reaped);
        let sent = match &mut *self.node.governor.lock() {
            Some(governor) => governor.send(order),
            none => none.insert(governor::start(self.node.runtime.clone())?).send(order),
        };
        sent.map_err(|_| io::Error::other("the node is stopping"))?;
        tokio::spawn(skep_api::boxed(process.clone().run(socket, setup)));
        Ok(process)
    }
}

impl Process {
    pub(super) fn new() -> Self {
        Self {
            id: Arc::default(),
            channel: Channel::new(Side::Daemon),
            runs: Mutex::default(),
            leases: Mutex::new((0, Instant::now())),
            outcome: OnceLock::new(),
            ended: CancellationToken::new(),
        }
    }

    async fn run(self: Arc<Self>, mut socket: UnixStream, setup: Setup) {
        let serve = async {
            let setup = encode(&setup);
            socket.write_all(&[&setup.len().to_ne_bytes(), &setup[..]].concat()).await?;
            self.channel.run(socket, |call, stream| calls::accept(&self, call, stream)).await
        };
        match self.ended.run_until_cancelled(serve).await {
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidData => self.kill(error),
            _ => self.end(Outcome::Failed("the tenant's process ended unexpectedly".to_owned())),
        }
        self.channel.close();
    }

    /// Disconnects it, and has the governor kill it. The first outcome counts.
    pub(super) fn end(&self, outcome: Outcome) {
        self.outcome.get_or_init(|| outcome);
        self.ended.cancel();
    }

    pub(super) fn kill(&self, reason: impl std::fmt::Display) {
        self.end(Outcome::Failed(format!("the tenant's process was killed: {reason}")));
    }

    /// Whether it has no task or store at present.
    pub(super) fn is_idle(&self) -> bool {
        self.leases.lock().0 == 0
    }

    pub(super) fn is_unused(&self) -> bool {
        matches!(*self.leases.lock(), (0, since) if since.elapsed() > LINGER)
    }

    /// The memory that is guaranteed to its tasks.
    pub(super) fn reserved_bytes(&self) -> u64 {
        let runs = self.runs.lock();
        let reserved = runs.values().filter_map(Weak::upgrade).map(|run| run.host.reserved_bytes);
        reserved.fold(0, u64::saturating_add)
    }
}

impl Deref for Lease {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.0
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut leases = self.0.leases.lock();
        *leases = (leases.0 - 1, Instant::now());
    }
}

pub(super) fn open_directory(path: &Path, access: DirectoryAccess) -> io::Result<Directory> {
    describe(&File::open(path)?, access)
}

/// Tells a process how to find an open directory.
pub(super) fn describe(open: &impl AsRawFd, access: DirectoryAccess) -> io::Result<Directory> {
    let link = format!("/proc/self/fd/{}", open.as_raw_fd());
    let (path, found) = (std::fs::read_link(&link)?.into(), std::fs::metadata(&link)?);
    Ok(Directory { path, identity: (found.dev(), found.ino()), access })
}
