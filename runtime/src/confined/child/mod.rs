//! The confined process. Its standard input is the socket to the daemon, and it exits when that closes.

mod client;
mod console;
mod load;
mod network;
mod spawn;
mod task;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use rustix::process::Signal;
use skep_api::{Bytes, Digest};
use skep_runtime_base::{Charge, Pipe};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use self::network::Incoming;
use super::protocol::{Command, Directory, RunId, Setup, ToChild, VERB};
use super::relay;
use crate::host::engine::capacity::{MEMORY_SLOTS, use_small_pool};
use crate::host::outbound::tls::use_roots_from;
use crate::limits::memory::set_tenant_quota;
use crate::os::channel::{Channel, Side, Stream};
use crate::os::kernel::{self, Confinement, DirectoryAccess};
use crate::trigger::component::Prepared;
use crate::{Runtime, RuntimeConfig};

static CHILD: OnceLock<Child> = OnceLock::new();
/// Whether this program can be started as a confined process. One without tenants need not.
pub(super) static IS_OFFERED: AtomicBool = AtomicBool::new(false);

struct Child {
    channel: Arc<Channel>,
    /// The main thread, which runs the channel and must never wait for the daemon.
    main: Handle,
    directories: BTreeMap<Directory, File>,
    has_code_files: bool,
    components: Mutex<BTreeMap<Digest, Weak<Prepared>>>,
    listeners: Mutex<BTreeMap<u64, mpsc::UnboundedSender<Incoming>>>,
    last_id: AtomicU64,
}

/// Routes the streams that the daemon opens.
struct Dispatcher {
    child: &'static Child,
    runtime: Runtime,
    tasks: BTreeMap<RunId, mpsc::UnboundedSender<(Command, Stream)>>,
    /// The node's memory that this process may not use. Growing it evicts tasks.
    withheld: Option<Charge>,
    service: fn(&Path, Pipe),
}

/// Runs a tenant's confined process if this process was started as one, and returns its exit code.
/// A program that uses [`Tenants`](crate::Tenants) must call this first in `main`. `service` gets
/// the connections of [`TenantRuntime::connect`](crate::TenantRuntime::connect) and must not block.
pub fn run_confined_if_asked(service: fn(&Path, Pipe)) -> Option<ExitCode> {
    IS_OFFERED.store(true, Ordering::Relaxed);
    if std::env::args_os().nth(1)? != VERB {
        return None;
    }
    // The daemon stops an idle process by closing its socket.
    let is_stop = |error: &io::Error| {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        matches!(error.kind(), UnexpectedEof | BrokenPipe | ConnectionReset)
    };
    if let Some(error) = run(service).err().filter(|error| !is_stop(error)) {
        // The daemon may be gone.
        let _ = writeln!(io::stderr(), "{error}");
    }
    Some(ExitCode::FAILURE)
}

fn run(service: fn(&Path, Pipe)) -> io::Result<()> {
    kernel::close_inherited_descriptors()?;
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let setup = read_setup(&mut socket)?;
    socket.set_nonblocking(true)?;
    // These need files or system calls that are about to be denied.
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LazyLock::force(&MEMORY_SLOTS);
    rustix::param::page_size();
    // With a static glibc, the first call opens `/dev/urandom` and keeps it open.
    getrandom::fill(&mut [0]).map_err(|error| io::Error::other(error.to_string()))?;
    let config = RuntimeConfig {
        threads: setup.threads,
        default_task_memory: Bytes(setup.default_task_memory),
        guest_memory: Bytes(setup.guest_memory),
        ..RuntimeConfig::new(PathBuf::new())
    };
    let directories = confine(&setup)?;
    let child = CHILD.get_or_init(|| Child {
        channel: Channel::new(Side::Child),
        main: tokio.handle().clone(),
        directories,
        has_code_files: setup.code.is_some(),
        components: Mutex::default(),
        listeners: Mutex::default(),
        last_id: AtomicU64::default(),
    });
    use_small_pool();
    use_roots_from(client::root_certificates);
    let runtime = Runtime::new(config);
    let all = Bytes(u64::MAX);
    let withheld = runtime.engines().memory(all, all, || ()).charge_node(0).ok();
    let mut dispatcher = Dispatcher { child, runtime, tasks: BTreeMap::new(), withheld, service };
    tokio.block_on(tokio.spawn(async move {
        let socket = tokio::net::UnixStream::from_std(socket)?;
        child.channel.run(socket, |call, stream| dispatcher.accept(call, stream)).await
    }))?
}

fn read_setup(socket: &mut UnixStream) -> io::Result<Setup> {
    let misused = |_| io::Error::other(format!("`{VERB}` is for the daemon's own use"));
    let mut len = [0; size_of::<usize>()];
    socket.read_exact(&mut len).map_err(misused)?;
    let mut setup = vec![0; usize::from_ne_bytes(len)];
    socket.read_exact(&mut setup)?;
    postcard::from_bytes(&setup).map_err(|error| io::Error::other(error.to_string()))
}

/// Opens the granted directories, and gives up access to everything else.
fn confine(setup: &Setup) -> io::Result<BTreeMap<Directory, File>> {
    let open = |path| rustix::fs::open(path, OFlags::DIRECTORY, Mode::empty()).map(File::from);
    let mut directories = BTreeMap::new();
    for directory in &setup.directories {
        let file = match open(&directory.path) {
            // A single file, whose rule then covers nothing else.
            Err(rustix::io::Errno::NOTDIR) => {
                rustix::fs::open(&directory.path, OFlags::PATH, Mode::empty())?.into()
            }
            opened => opened?,
        };
        if file.metadata().map(|found| (found.dev(), found.ino()))? != directory.identity {
            return Err(io::Error::other("a mounted directory was replaced"));
        }
        directories.insert(directory.clone(), file);
    }
    let code = setup.code.as_ref().map(open).transpose()?;
    code.iter().try_for_each(rustix::process::fchdir)?;
    // If the machine runs out of memory, the kernel should spare the daemon.
    let _ = std::fs::write("/proc/self/oom_score_adj", "900");
    rustix::thread::set_name(c"skep-tenant")?;
    // Without it, SQLite would silently seed `random()` from the clock.
    let random = (setup.threads == 0).then(|| File::open("/dev/urandom")).transpose()?;
    let readable = code.iter().chain(&random).map(|file| (file.as_fd(), DirectoryAccess::Read));
    let rules = directories.iter().map(|(directory, file)| (file.as_fd(), directory.access));
    Confinement::available().apply(&rules.chain(readable).collect::<Vec<_>>())?;
    Ok(directories)
}

impl Dispatcher {
    /// A stream whose task or listener is gone is dropped, which closes it.
    fn accept(&mut self, call: ToChild, stream: Stream) {
        let child = self.child;
        match call {
            ToChild::Start(run, spec) => {
                let (sender, commands) = mpsc::unbounded_channel();
                self.tasks.retain(|_, task| !task.is_closed());
                self.tasks.insert(run, sender);
                let client = client::Client { child, run };
                let running = task::run(client, self.runtime.clone(), spec, stream, commands);
                tokio::spawn(skep_api::boxed(running));
            }
            ToChild::Task(run, command) => {
                if let Some(task) = self.tasks.get(&run) {
                    let _ = task.send((command, stream));
                }
            }
            ToChild::Accept { listener, local, peer } => {
                if let Some(listener) = child.listeners.lock().get(&listener) {
                    let _ = listener.send(Incoming { stream, local, peer });
                }
            }
            ToChild::Service => {
                if let Some(directory) = child.directories.keys().next() {
                    (self.service)(directory.path.as_ref(), relay::pipe(stream, ()));
                }
            }
            ToChild::Memory { quota, available } => {
                set_tenant_quota(Bytes(quota));
                let (used, limit) = self.runtime.engines().guest_memory();
                if let Some(withheld) = &mut self.withheld
                    && withheld.resize(limit.0.saturating_sub(available)).is_err()
                {
                    // The tasks are within their reservations, so they only stop growing.
                    let _ = withheld.grow(limit.0.saturating_sub(used.0));
                }
            }
        }
    }
}
