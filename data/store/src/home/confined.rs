//! A tenant's confined process, which is the home of one store.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use skep_api::{Bytes, HostedStore, Id, StoreRecord, StoreTable};
use skep_runtime_base::Pipe;
use skep_sqlite_limits::SqlDisk;
use skep_storage::DiskReserve;
use skep_wal::StoreFile;
use tokio::io::AsyncReadExt;

use super::Home;
use crate::call::Response;
use crate::sqlite::confine::CancelOnDrop;
use crate::sqlite::database::blocking;
use crate::store::pause::LocalPause;
use crate::store::remote::{to_wire, write};
use crate::store::sql::Session;
use crate::store::tenant::{EXPORT_PREFIX, Job, Purpose, Settings, receive, send};
use crate::store::{Store, archive};

/// In a confined process, the home of its only store.
static HOME: OnceLock<Arc<Home>> = OnceLock::new();

/// In a confined process, serves one connection to the store in `directory`.
pub fn serve_confined(directory: &Path, mut pipe: Pipe) {
    static CLEANED: std::sync::Once = std::sync::Once::new();
    CLEANED.call_once(|| {
        remove_exports(directory);
        SqlDisk::remove_temporary_files(directory);
    });
    let directory = directory.to_owned();
    tokio::spawn(skep_api::boxed(async move {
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
    }));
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

/// Closes the pipe without a response if the database is not open.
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
