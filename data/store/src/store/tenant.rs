//! A tenant's stores, whose databases only a confined process opens.
//!
//! Each exchange with the process begins with a [`Purpose`]. A store call then uses the mesh's format.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skep_runtime_base::Pipe;
use skep_storage::StoreResult;
use skep_wal::StoreFile;
use skep_wire::pb;

use super::Entry;
use super::remote::{exchange, from_wire, read, write};
use super::sql::Session;
use crate::call::{Request, Response, failed};
use crate::host::TenantRuntime;
use crate::sqlite::checkpoints::{Copied, Setting};
use crate::sqlite::connections::CLOSED;
use crate::sqlite::{Durability, StoreContext};

/// Begins the name of an export, which the process can write only beside the databases.
pub(crate) const EXPORT_PREFIX: &str = "export-";

#[derive(Serialize, Deserialize)]
pub(crate) enum Purpose {
    Call(Settings, CallLimits),
    /// Applies the settings, and waits for a running checkpoint.
    HoldCheckpoints(Settings),
    /// Holds back a database's writers until the pipe closes. A further message runs a checkpoint.
    Pause(StoreFile),
    Job(Job),
}

/// What the process must know about its store.
#[derive(Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) reserve_bytes: u64,
    pub(crate) durability: Durability,
    pub(crate) checkpoints: Setting,
}

/// The limits that the daemon computes for each call.
#[derive(Serialize, Deserialize)]
pub(crate) struct CallLimits {
    pub(crate) size_bytes: u64,
    /// What the tenant's disk quota leaves.
    pub(crate) quota_bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Job {
    Measure,
    Export(String),
    Import,
}

/// A store's directory, and the tenant whose process serves it.
pub(crate) struct TenantStore<'a> {
    pub(crate) tenant: &'a TenantRuntime,
    pub(crate) directory: &'a Path,
}

/// The daemon's end of a `LocalPause` in a tenant's process.
pub(crate) struct TenantPause(Box<Pipe>);

/// Has the tenant's process serve a request.
pub(crate) async fn call(
    tenant: &TenantRuntime,
    entry: &Entry,
    session: &mut Session,
    limits: CallLimits,
    request: Request,
) -> StoreResult<Response> {
    let store = &entry.store.context;
    let mut pipe = match session.pipe.take() {
        Some(pipe) => pipe,
        None => {
            // Closing the store waits for this token, and then stops the process.
            let _user = store.users.token();
            if entry.databases.connections.is_closed() {
                return Err(failed(CLOSED));
            }
            tenant.connect(&store.directory).map_err(failed)?
        }
    };
    // The settings are read after connecting, so that `hold_checkpoints` cannot miss the process.
    announce(&mut pipe, &Purpose::Call(Settings::of(store), limits)).await?;
    let response = exchange(&mut pipe, request, &mut session.state).await.map_err(ended)?;
    session.pipe = Some(pipe);
    session.in_transaction = response.in_transaction;
    from_wire(response)
}

/// Tells a running process that checkpoints are held, and waits until it runs none.
pub(crate) async fn hold_checkpoints(tenant: &TenantRuntime, store: &StoreContext) {
    let Some(mut pipe) = tenant.connect_if_running(&store.directory) else { return };
    // A process that has exited runs no checkpoint either.
    if announce(&mut pipe, &Purpose::HoldCheckpoints(Settings::of(store))).await.is_ok() {
        let _ = receive::<()>(&mut pipe).await;
    }
}

impl Settings {
    fn of(store: &StoreContext) -> Self {
        let disk = rustix::fs::statvfs(&store.directory);
        Self {
            reserve_bytes: store.reserve.of(disk.map_or(0, |disk| disk.f_blocks * disk.f_frsize)),
            durability: store.durability,
            checkpoints: store.checkpoints.setting(),
        }
    }
}

impl TenantPause {
    /// As `LocalPause::begin`.
    pub(crate) async fn begin(
        tenant: &TenantRuntime,
        directory: &Path,
        file: StoreFile,
    ) -> Option<(Self, u32)> {
        let mut pipe = tenant.connect_if_running(directory)?;
        announce(&mut pipe, &Purpose::Pause(file)).await.ok()?;
        let frames = receive(&mut pipe).await.ok()?;
        Some((Self(Box::new(pipe)), frames))
    }

    pub(crate) async fn checkpoint(&mut self) -> StoreResult<Copied> {
        send(&mut self.0, &()).await.map_err(ended)?;
        receive(&mut self.0).await.map_err(ended)
    }
}

impl TenantStore<'_> {
    /// Runs a job, and returns the store's size afterwards.
    pub(crate) async fn run(&self, job: Job) -> StoreResult<pb::StoreUsage> {
        let mut pipe = self.connect()?;
        announce(&mut pipe, &Purpose::Job(job)).await?;
        from_wire(read(&mut pipe).await.map_err(ended)?)?;
        read(&mut pipe).await.map_err(ended)
    }

    /// A snapshot of the store, in a file without a name.
    pub(crate) async fn export(&self, job: u64) -> StoreResult<File> {
        struct Remove(PathBuf);

        impl Drop for Remove {
            fn drop(&mut self) {
                // The store's next process removes what is left.
                let _ = std::fs::remove_file(&self.0);
            }
        }

        let name = format!("{EXPORT_PREFIX}{job}");
        let file = Remove(self.directory.join(&name));
        self.run(Job::Export(name)).await?;
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        rustix::fs::open(&file.0, flags, Mode::empty()).map(File::from).map_err(failed)
    }

    fn connect(&self) -> StoreResult<Pipe> {
        self.tenant.connect(self.directory).map_err(failed)
    }
}

async fn announce(pipe: &mut Pipe, purpose: &Purpose) -> StoreResult<()> {
    send(pipe, purpose).await.map_err(ended)
}

pub(crate) async fn send(pipe: &mut Pipe, message: &(impl Serialize + Sync)) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    write(pipe, json).await
}

pub(crate) async fn receive<T: DeserializeOwned>(pipe: &mut Pipe) -> io::Result<T> {
    let json: Vec<u8> = read(pipe).await?;
    Ok(serde_json::from_slice(&json)?)
}

fn ended(_: io::Error) -> skep_storage::StoreError {
    failed("the store's process exited; the call may have taken effect")
}
