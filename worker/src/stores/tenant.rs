//! A tenant's stores, whose databases only a confined process opens.
//!
//! Each exchange with the process begins with a [`Purpose`]. A store call then uses the mesh's format.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use rustix::fs::{Mode, OFlags};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skep_api::{Bytes, HostedStore, Id, StoreRecord, StoreTable};
use skep_runtime::{DiskReserve, Pipe, SqlDisk, StoreResult, TenantRuntime};
use skep_wal::StoreFile;
use skep_wire::pb;
use tokio::io::AsyncReadExt;

use super::capture::LocalPause;
use super::checkpoints::{Copied, Setting};
use super::confine::CancelOnDrop;
use super::connections::CLOSED;
use super::database::blocking;
use super::remote::{Options, exchange, from_wire, read, to_wire, write};
use super::sql::Session;
use super::store::{Durability, Entry, Store, StoreContext};
use super::{Home, Request, Response, archive, failed};

/// In a confined process, the home of its only store.
static HOME: OnceLock<Arc<Home>> = OnceLock::new();

/// Begins the name of an export, which the process can write only beside the databases.
const EXPORT_PREFIX: &str = "export-";

#[derive(Serialize, Deserialize)]
enum Purpose {
    Call(Settings, CallLimits),
    /// Applies the settings, and waits for a running checkpoint.
    HoldCheckpoints(Settings),
    /// Holds back a database's writers until the pipe closes. A further message runs a checkpoint.
    Pause(StoreFile),
    Job(Job),
}

/// What the process must know about its store.
#[derive(Serialize, Deserialize)]
struct Settings {
    reserve_bytes: u64,
    durability: Durability,
    checkpoints: Setting,
}

/// The limits that the daemon computes for each call.
#[derive(Serialize, Deserialize)]
pub(super) struct CallLimits {
    pub(super) size_bytes: u64,
    /// What the tenant's disk quota leaves.
    pub(super) quota_bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Job {
    Measure,
    Export(String),
    Import,
}

/// A store's directory, and the tenant whose process serves it.
pub(super) struct TenantStore<'a> {
    pub(super) tenant: &'a TenantRuntime,
    pub(super) directory: &'a Path,
}

/// The daemon's end of a [`LocalPause`] in a tenant's process.
pub(super) struct TenantPause(Box<Pipe>);

/// Has the tenant's process serve a request.
pub(super) async fn call(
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
    let options = Options::with_state(session.state);
    let (response, state) = exchange(&mut pipe, Some(request), options).await.map_err(ended)?;
    session.state = state.unwrap_or(session.state);
    session.pipe = Some(pipe);
    session.in_transaction = response.in_transaction;
    from_wire(response)
}

/// Tells a running process that checkpoints are held, and waits until it runs none.
pub(super) async fn hold_checkpoints(tenant: &TenantRuntime, store: &StoreContext) {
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
    /// As [`LocalPause::begin`].
    pub(super) async fn begin(
        tenant: &TenantRuntime,
        directory: &Path,
        file: StoreFile,
    ) -> Option<(Self, u32)> {
        let mut pipe = tenant.connect_if_running(directory)?;
        announce(&mut pipe, &Purpose::Pause(file)).await.ok()?;
        let frames = receive(&mut pipe).await.ok()?;
        Some((Self(Box::new(pipe)), frames))
    }

    pub(super) async fn checkpoint(&mut self) -> StoreResult<Copied> {
        send(&mut self.0, &()).await.map_err(ended)?;
        receive(&mut self.0).await.map_err(ended)
    }
}

impl TenantStore<'_> {
    /// Runs a job, and returns the store's size afterwards.
    pub(super) async fn run(&self, job: Job) -> StoreResult<pb::StoreUsage> {
        let mut pipe = self.connect()?;
        announce(&mut pipe, &Purpose::Job(job)).await?;
        from_wire(read(&mut pipe).await.map_err(ended)?)?;
        read(&mut pipe).await.map_err(ended)
    }

    /// A snapshot of the store, in a file without a name.
    pub(super) async fn export(&self, job: u64) -> StoreResult<File> {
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

async fn send(pipe: &mut Pipe, message: &(impl Serialize + Sync)) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    write(pipe, json).await
}

async fn receive<T: DeserializeOwned>(pipe: &mut Pipe) -> io::Result<T> {
    let json: Vec<u8> = read(pipe).await?;
    Ok(serde_json::from_slice(&json)?)
}

fn ended(_: io::Error) -> skep_runtime::StoreError {
    failed("the store's process exited; the call may have taken effect")
}

/// In a confined process, serves one connection to the store in `directory`.
pub(crate) fn serve(directory: &Path, mut pipe: Pipe) {
    static CLEANED: std::sync::Once = std::sync::Once::new();
    CLEANED.call_once(|| {
        remove_exports(directory);
        SqlDisk::remove_temporary_files(directory);
    });
    let directory = directory.to_owned();
    tokio::spawn(async move {
        let mut session = Session::with_inline_reads();
        loop {
            let purpose = receive::<Purpose>(&mut pipe).await?;
            match purpose {
                Purpose::Call(settings, limits) => {
                    let (home, id, store) = host(&directory, &settings)?;
                    store.context.size_bytes.store(limits.size_bytes, Ordering::Relaxed);
                    store.context.quota_bytes.store(limits.quota_bytes, Ordering::Relaxed);
                    home.respond_once(id, &mut session, &mut pipe).await?;
                }
                Purpose::HoldCheckpoints(settings) => {
                    let (_, _, store) = host(&directory, &settings)?;
                    let waited = blocking(move || {
                        store.context.checkpoints.wait();
                        Ok(())
                    });
                    waited.await.map_err(io::Error::other)?;
                    return send(&mut pipe, &()).await;
                }
                Purpose::Pause(file) => return serve_pause(&directory, file, pipe).await,
                Purpose::Job(job) => return serve_job(directory, job, pipe).await,
            }
        }
    });
}

/// This process's only store, with the daemon's settings.
fn host(
    directory: &Path,
    settings: &Settings,
) -> io::Result<(&'static Home, Id<StoreRecord>, Arc<Store>)> {
    let (root, id) = locate(directory)?;
    let home = HOME.get_or_init(|| {
        let reserve = DiskReserve::Bytes(Bytes(settings.reserve_bytes));
        let home = Home::with_durability(root.to_owned(), reserve, None, settings.durability);
        // The daemon has authorised the caller, and is the only client.
        let clients = [Id::from_u128(0)].into();
        let mut table = StoreTable::default();
        table.hosted.insert(id, HostedStore { size_bytes: 0, clients, tenant: None });
        home.set_table(table);
        home
    });
    let store = home.store(id);
    store.context.checkpoints.apply(settings.checkpoints);
    Ok((home, id, store))
}

/// The directory of all stores, and the ID of the one in `directory`.
fn locate(directory: &Path) -> io::Result<(&Path, Id<StoreRecord>)> {
    let id = directory.file_name().and_then(|name| name.to_str()?.parse().ok());
    Ok(directory.parent().zip(id).ok_or(io::ErrorKind::InvalidInput)?)
}

/// Closes the pipe without an answer if the database is not open.
async fn serve_pause(directory: &Path, file: StoreFile, mut pipe: Pipe) -> io::Result<()> {
    let (_, id) = locate(directory)?;
    let Some(Ok(entry)) = HOME.get().and_then(|home| home.store(id).try_enter()) else {
        return Ok(());
    };
    let pause = tokio::select! {
        pause = LocalPause::begin(&entry, file) => pause,
        _ = pipe.read_u8() => None,
    };
    let Some((pause, frames)) = pause else { return Ok(()) };
    send(&mut pipe, &frames).await?;
    loop {
        receive::<()>(&mut pipe).await?;
        let copied = pause.checkpoint().await.unwrap_or_default();
        send(&mut pipe, &copied).await?;
    }
}

async fn serve_job(directory: PathBuf, job: Job, mut pipe: Pipe) -> io::Result<()> {
    let cancelled = Arc::default();
    let _cancel = CancelOnDrop(Some(Arc::clone(&cancelled)));
    let work = blocking(move || {
        match job {
            Job::Measure => {}
            Job::Export(name) => archive::export(&directory, &directory.join(name))?,
            Job::Import => archive::import(&directory, &cancelled)?,
        }
        archive::measure(&directory)
    });
    let usage = tokio::select! {
        usage = work => usage,
        _ = pipe.read_u8() => return Ok(()),
    };
    write(&mut pipe, to_wire(usage.clone().map(|_| Response::default()))).await?;
    write(&mut pipe, usage.unwrap_or_default()).await
}

fn remove_exports(directory: &Path) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(EXPORT_PREFIX) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}
