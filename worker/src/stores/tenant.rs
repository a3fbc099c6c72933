//! A tenant's stores, whose databases only a confined process opens.
//!
//! Each exchange with the process begins with a [`Purpose`]. A store call then uses the mesh's format.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use skep_api::{Bytes, HostedStore, Id, StoreRecord, StoreTable};
use skep_runtime::{DiskReserve, Pipe, StoreResult, TenantRuntime};
use skep_wire::pb;
use tokio::io::AsyncReadExt;

use super::confine::CancelOnDrop;
use super::database::blocking;
use super::remote::{exchange, from_wire, read, to_wire, write};
use super::sql::{INTERRUPTED, Session, is_rollback};
use super::{Home, Request, Response, archive, failed};

/// Begins the name of an export, which the process can write only beside the databases.
const EXPORT_PREFIX: &str = "export-";

#[derive(Serialize, Deserialize)]
enum Purpose {
    Call { size_bytes: u64, reserve_bytes: u64 },
    Job(Job),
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

/// The daemon's end of a guest connection. Cancelling a call closes it.
#[derive(Default)]
pub(super) struct TenantSession {
    pipe: Option<Pipe>,
    pub(super) in_transaction: bool,
}

impl TenantStore<'_> {
    pub(super) async fn call(
        &self,
        session: &mut TenantSession,
        (size_bytes, reserve): (u64, DiskReserve),
        request: Request,
    ) -> StoreResult<Response> {
        let mut pipe = match session.pipe.take() {
            Some(pipe) => pipe,
            None if session.in_transaction => {
                if !matches!(&request, Request::Sql(sql) if is_rollback(&sql.text)) {
                    return Err(failed(INTERRUPTED));
                }
                session.in_transaction = false;
                return Ok(Response::default());
            }
            None => self.connect()?,
        };
        let disk = rustix::fs::statvfs(self.directory);
        let reserve_bytes = reserve.of(disk.map_or(0, |disk| disk.f_blocks * disk.f_frsize));
        announce(&mut pipe, &Purpose::Call { size_bytes, reserve_bytes }).await?;
        let response = exchange(&mut pipe, request).await.map_err(ended)?;
        *session = TenantSession { pipe: Some(pipe), in_transaction: response.in_transaction };
        from_wire(response)
    }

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
    write(pipe, serde_json::to_vec(purpose).map_err(failed)?).await.map_err(ended)
}

fn ended(_: io::Error) -> skep_runtime::StoreError {
    failed("the store's process exited; the call may have taken effect")
}

/// In a confined process, serves one connection to the store in `directory`.
pub(crate) fn serve(directory: &Path, mut pipe: Pipe) {
    static CLEANED: std::sync::Once = std::sync::Once::new();
    CLEANED.call_once(|| remove_exports(directory));
    let directory = directory.to_owned();
    tokio::spawn(async move {
        let mut session = Session::default();
        loop {
            let purpose: Vec<u8> = read(&mut pipe).await?;
            match serde_json::from_slice(&purpose)? {
                Purpose::Call { size_bytes, reserve_bytes } => {
                    let (home, id) = host(&directory, size_bytes, Bytes(reserve_bytes))?;
                    home.respond_once(id, &mut session, &mut pipe).await?;
                }
                Purpose::Job(job) => return serve_job(directory, job, pipe).await,
            }
        }
    });
}

/// This process's only store, with its current size limit.
fn host(
    directory: &Path,
    size_bytes: u64,
    reserve: Bytes,
) -> io::Result<(&'static Home, Id<StoreRecord>)> {
    static HOME: OnceLock<Arc<Home>> = OnceLock::new();
    let id = directory.file_name().and_then(|name| name.to_str()?.parse().ok());
    let (root, id) = directory.parent().zip(id).ok_or(io::ErrorKind::InvalidInput)?;
    let home = HOME.get_or_init(|| Home::new(root.to_owned(), DiskReserve::Bytes(reserve), None));
    // The daemon has authorised the caller, and is the only client.
    let (mut table, clients) = (StoreTable::default(), [Id::from_u128(0)].into());
    table.hosted.insert(id, HostedStore { size_bytes, clients, tenant: None });
    home.set_table(table);
    Ok((home, id))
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
