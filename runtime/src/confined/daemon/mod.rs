//! The daemon's side of tenants' processes.

mod calls;
mod governor;
mod image;
mod process;
mod quota;
mod request;
mod sandbox;
mod snapshots;
mod spawn;
mod stderr;
mod tenant;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use parking_lot::Mutex;
use skep_api::{CollectMap, Error, ErrorKind, TenantGrant};
use skep_runtime_base::Pipe;
use skep_storage::StoreProcesses;
use tokio::sync::oneshot;

use self::governor::Order;
pub use self::image::{ConfinedImage, ConfinedPart};
pub use self::request::ConfinedRequestPermit;
pub use self::sandbox::ConfinedSandbox;
use self::tenant::Tenant;
pub use self::tenant::TenantLoad;
use super::protocol::ToChild;
use super::relay;
use crate::code::cache::CodeCache;
use crate::os::kernel::{Confinement, DirectoryAccess};
use crate::{Outcome, Runtime};

/// The tenants whose counters are kept while nothing of theirs runs.
const IDLE_TENANTS_MAX: usize = 4096;

/// The tenants of a node. Cheap to clone, and starts nothing before the first one needs it.
#[derive(Clone)]
pub struct Tenants(Arc<Node>);

struct Node {
    runtime: Runtime,
    /// Holds a directory for each tenant, with hard links to its entries of the code cache.
    code: PathBuf,
    tenants: Mutex<BTreeMap<String, Arc<Tenant>>>,
    governor: Mutex<Option<mpsc::Sender<Order>>>,
    last_id: AtomicU64,
    snapshots: snapshots::Failures,
}

/// Compiles and runs the components of one tenant, within its quotas.
#[derive(Clone)]
pub struct TenantRuntime {
    node: Arc<Node>,
    tenant: Arc<Tenant>,
}

impl Tenants {
    /// Tenants that share the compiler, code cache and memory limit of `runtime`. The program's
    /// `main` must begin with [`run_confined_if_asked`](crate::run_confined_if_asked).
    pub fn new(runtime: Runtime) -> Self {
        let code = runtime.config().cache_dir.join("tenants");
        // Left by an earlier run, if it exists.
        let _ = std::fs::remove_dir_all(&code);
        let (tenants, governor, last_id, snapshots) = Default::default();
        Self(Arc::new(Node { runtime, code, tenants, governor, last_id, snapshots }))
    }

    /// The runtime of a tenant. Its quotas follow `grant` from now on, and its processes end if
    /// `grant` requires a mechanism that this node lacks.
    pub fn get(&self, grant: &TenantGrant) -> TenantRuntime {
        let mut tenants = self.0.tenants.lock();
        if !tenants.contains_key(&grant.id) {
            let is_full = tenants.len() >= IDLE_TENANTS_MAX;
            let is_outdated = |old: &Tenant| is_full || old.grant().name == grant.name;
            tenants.retain(|_, old| Arc::strong_count(old) > 1 || !is_outdated(old));
        }
        let create = || Arc::new(Tenant::new(self.0.code.join(self.0.next_id().to_string())));
        let tenant = tenants.entry(grant.id.clone()).or_insert_with(create).clone();
        tenant.grant().clone_from(grant);
        drop(tenants);
        tenant.enforce_requirements(Confinement::available());
        TenantRuntime { node: self.0.clone(), tenant }
    }

    /// What each tenant has used on this node, by tenant ID.
    pub fn loads(&self) -> BTreeMap<String, TenantLoad> {
        self.0.tenants.lock().iter().map(|(id, tenant)| (id.clone(), tenant.load())).collect_map()
    }

    /// Deletes the counters of the tenants with these IDs, and the compiled code and functions that are
    /// private to them. Blocks.
    pub fn purge(&self, tenants: &[String]) {
        for id in tenants {
            let removed = self.0.tenants.lock().remove(id);
            // Without the lock, because this may delete its directory.
            drop(removed);
        }
        CodeCache::purge(&self.0.runtime.config().cache_dir, tenants);
    }

    /// Ends all processes and waits for them.
    pub async fn shutdown(&self) {
        let (governor, (done, ended)) = (self.0.governor.lock().take(), oneshot::channel());
        if governor.is_some_and(|governor| governor.send(Order::Shutdown(done)).is_ok()) {
            let _ = ended.await;
        }
    }
}

impl fmt::Debug for Tenants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tenants", self.0.tenants.lock().len())
    }
}

impl Node {
    fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed)
    }
}

#[skep_async_impl::async_impl]
impl StoreProcesses for TenantRuntime {
    fn connect(&self, directory: &Path) -> Result<Pipe, Error> {
        let directory = process::open_directory(directory, DirectoryAccess::WriteFiles);
        let process = self.process(&[directory.map_err(cannot_start)?])?;
        Ok(relay::pipe(process.channel.open(&ToChild::Service), process))
    }

    fn connect_if_running(&self, directory: &Path) -> Option<Pipe> {
        let directory = process::open_directory(directory, DirectoryAccess::WriteFiles).ok()?;
        let process = self.running_service(directory)?;
        Some(relay::pipe(process.channel.open(&ToChild::Service), process))
    }

    async fn stop(&self, directory: &Path) {
        let Ok(directory) = process::open_directory(directory, DirectoryAccess::WriteFiles) else {
            return;
        };
        let directories = [directory.clone()];
        if let Some(process) = self.running_service(directory) {
            process.end(Outcome::Stopped);
        }
        let unreaped = self.tenant.unreaped.lock().clone();
        for (granted, reaped) in unreaped {
            if granted == directories {
                reaped.cancelled().await;
            }
        }
    }
}

impl TenantRuntime {
    /// Refuses if this node lacks a mechanism that the tenant's policy requires.
    pub fn check_requirements(&self) -> Result<(), Error> {
        check_requirements(&self.tenant.grant(), Confinement::available())
    }
}

impl Tenant {
    fn enforce_requirements(&self, available: Confinement) {
        let Err(error) = check_requirements(&self.grant(), available) else { return };
        self.processes.lock().values().for_each(|process| process.kill(&error.message));
    }
}

fn check_requirements(grant: &TenantGrant, available: Confinement) -> Result<(), Error> {
    let missing = match available {
        Confinement { landlock: None, .. } if grant.require_landlock => "Landlock",
        Confinement { seccomp: false, .. } if grant.require_seccomp => "seccomp",
        _ => return Ok(()),
    };
    let message = format!("tenant {} requires {missing}, which this node lacks", grant.name);
    Err(Error::new(ErrorKind::FailedPrecondition, message)
        .hint("limit the tenant to nodes whose `skep info` lists it, or waive it with `skep tenant update --require`"))
}

fn cannot_start(error: io::Error) -> Error {
    Error::internal(format!("cannot start the tenant's process: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_requirement_ends_the_processes_that_do_not_meet_it() {
        let directory = tempfile::tempdir().unwrap();
        let tenant = Tenant::new(directory.path().join("code"));
        let process = Arc::new(process::Process::new());
        tenant.processes.lock().insert((Vec::new(), 1), process.clone());
        let available = Confinement { landlock: None, seccomp: true };
        tenant.grant().require_seccomp = true;
        tenant.enforce_requirements(available);
        assert!(process.outcome.get().is_none());
        tenant.grant().require_landlock = true;
        tenant.enforce_requirements(available);
        assert!(process.outcome.get().unwrap().to_string().contains("requires Landlock"));
    }

    #[test]
    fn only_a_required_mechanism_is_missed() {
        for (required, landlock, seccomp, missing) in [
            ((false, false), None, false, None),
            ((true, true), Some(1), true, None),
            ((true, false), None, true, Some("Landlock")),
            ((false, true), Some(6), false, Some("seccomp")),
        ] {
            let mut grant = TenantGrant { name: "ada".to_owned(), ..Default::default() };
            (grant.require_landlock, grant.require_seccomp) = required;
            let error = check_requirements(&grant, Confinement { landlock, seccomp }).err();
            let message = |name| format!("tenant ada requires {name}, which this node lacks");
            assert_eq!(error.map(|error| error.message), missing.map(message));
        }
    }
}
