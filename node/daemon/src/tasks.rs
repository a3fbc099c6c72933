//! Requests for the usage and files of this node's tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use skep_api::{Caller, Error, ErrorKind, Id, Result, Task};
use skep_wire::{pb, to_status};
use skep_worker::TaskFile;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use crate::swarm::{State, Swarm};

/// The chunks queued for a slow client before reading pauses.
const PIECES_WAITING_MAX: usize = 4;
/// The copies of one tenant at a time. Each may hold a thread.
const TENANT_COPIES_MAX: usize = 4;

/// For each tenant that is copying, a value that its copies share.
pub(crate) type TenantCopies = Mutex<BTreeMap<String, TenantCopy>>;
/// Counts as a copy of its tenant until it is dropped.
pub(crate) type TenantCopy = Arc<()>;

/// A task's usage.
pub(crate) async fn usage(swarm: &Swarm, task: &str) -> Result<pb::TaskUsageResponse> {
    let id = task_id(task)?;
    let state = swarm.state().await;
    let State::Member(member) = &*state else { return Err(swarm.no_swarm()) };
    let usage = member.worker().usage(id)?;
    Ok(pb::TaskUsageResponse {
        cpu_ns: skep_wire::nanos(usage.cpu),
        memory_bytes: usage.memory.0,
        memory_limit_bytes: usage.memory_limit.0,
    })
}

/// Checks that `caller` may reach a task's files. The result is `None` unless it is a tenant.
pub(crate) async fn admit_copy(
    swarm: &Swarm,
    caller: Caller,
    task: &str,
) -> Result<Option<TenantCopy>> {
    let Some(scope) = swarm.tenant_call(caller).await? else { return Ok(None) };
    let tenant = scope.admit_copy(task)?;
    let mut all = swarm.tenant_copies.lock();
    all.retain(|_, shared| Arc::strong_count(shared) > 1);
    let shared = all.entry(tenant).or_default();
    if Arc::strong_count(shared) > TENANT_COPIES_MAX {
        let message = format!("the tenant already runs {TENANT_COPIES_MAX} copies on this node");
        return Err(Error::new(ErrorKind::Unavailable, message).hint("retry when one has finished"));
    }
    Ok(Some(shared.clone()))
}

/// Checks that `caller` may copy into a task. Only managers have callers with limited roles.
pub(crate) async fn check_write(swarm: &Swarm, caller: Caller, task: &str) -> Result<()> {
    let Some(manager) = swarm.manager().await else { return Ok(()) };
    manager.check_file_write(caller, task_id(task)?)
}

/// Writes a streamed file and returns its length. An incomplete one replaces nothing.
pub(crate) async fn put_file(
    swarm: &Swarm,
    caller: Caller,
    request: Request<Streaming<pb::PutFileRequest>>,
) -> std::result::Result<u64, Status> {
    let refused = |error: Error| to_status(&error);
    let mut stream = request.into_inner();
    let first = stream.message().await?.unwrap_or_default();
    let _copy = admit_copy(swarm, caller, &first.task).await.map_err(refused)?;
    check_write(swarm, caller, &first.task).await.map_err(refused)?;
    let mut file =
        open(swarm, &first.task, &first.path, OpenMode::Create).await.map_err(refused)?;
    let (mut data, mut bytes) = (first.data, 0);
    loop {
        bytes += data.len() as u64;
        file.write(data.into()).await.map_err(refused)?;
        match stream.message().await? {
            Some(next) if next.data.is_empty() => break,
            Some(next) => data = next.data,
            None => return Err(refused(Error::invalid("the upload ended early"))),
        }
    }
    file.finish().await.map(|()| bytes).map_err(refused)
}

/// The pieces of a file.
pub(crate) type Chunks = ReceiverStream<std::result::Result<pb::Chunk, Status>>;

/// Reads a file for as long as the client listens.
pub(crate) async fn get_file(
    swarm: &Swarm,
    caller: Caller,
    request: pb::GetFileRequest,
) -> Result<Chunks> {
    let copy = admit_copy(swarm, caller, &request.task).await?;
    let mut file = open(swarm, &request.task, &request.path, OpenMode::Open).await?;
    let (sender, receiver) = mpsc::channel(PIECES_WAITING_MAX);
    tokio::spawn(skep_api::boxed(async move {
        let _copy = copy;
        loop {
            let piece = match file.read().await {
                Ok(piece) if piece.is_empty() => return,
                Ok(data) => Ok(pb::Chunk { data }),
                Err(error) => Err(to_status(&error)),
            };
            let failed = piece.is_err();
            if sender.send(piece).await.is_err() || failed {
                return;
            }
        }
    }));
    Ok(ReceiverStream::new(receiver))
}

pub(crate) fn task_id(text: &str) -> Result<Id<Task>> {
    text.parse().map_err(|_| {
        let shown = skep_api::excerpt(text);
        Error::invalid(format!("`{shown}` is not a task ID"))
    })
}

#[derive(Clone, Copy)]
enum OpenMode {
    Open,
    Create,
}

/// Opens a file under the membership lock. The file stays usable afterwards, even beyond its task.
async fn open(swarm: &Swarm, task: &str, path: &str, how: OpenMode) -> Result<TaskFile> {
    let id = task_id(task)?;
    let state = swarm.state().await;
    let State::Member(member) = &*state else { return Err(swarm.no_swarm()) };
    match how {
        OpenMode::Open => member.worker().open_file(id, path).await,
        OpenMode::Create => member.worker().files(id)?.replace_file(path).await,
    }
}
