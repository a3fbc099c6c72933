//! Users' calls about another node. The leader audits each, and relays it to that node as a job.
//!
//! The role was checked by the call's path. The leader decodes only the first message, to name its
//! object, and stores nothing that it relays. The job ends with the user's call.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::{Path, Request, State};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, future, stream};
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use skep_api::{Error, ErrorKind, Result, excerpt};
use skep_manager_core::admit_node_call;
use skep_wire::node_call::{NodeCall, PREFIX, own_path};
use skep_wire::pb::store_job_reply::Reply;
use skep_wire::{Job, from_status, pb, to_status};
use tokio::sync::mpsc;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Code, Status};

use super::StoreService;
use crate::store_jobs::{RESULT_BYTES_MAX, RunningJob};

/// gRPC's prefix of a message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// A first message has names and labels, and at most one chunk of an archive.
const FIRST_BYTES_MAX: usize = 1 << 20;
/// A client sends its first message at once.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(60);

/// A call that its node has accepted.
struct Relayed {
    call: NodeCall,
    /// The node's name.
    node: String,
    job: RunningJob,
    /// The part of the request that has been read.
    start: Vec<u8>,
    rest: BodyDataStream,
}

impl StoreService {
    pub(crate) fn node_call_route(&self) -> axum::Router {
        let route = axum::routing::post(serve).with_state(self.clone());
        axum::Router::new().route(&format!("{PREFIX}{{node}}/{{*call}}"), route)
    }
}

async fn serve(
    State(service): State<StoreService>,
    Path((node, _)): Path<(String, String)>,
    request: Request,
) -> Response {
    let relayed = match Box::pin(open(&service, &node, request)).await {
        Ok(relayed) => relayed,
        Err(error) => return to_status(&error).into_http(),
    };
    let (frames, mut queued) = mpsc::channel(1);
    tokio::spawn(skep_api::boxed(async move {
        let outcome = tokio::select! {
            outcome = relayed.run(&frames) => outcome,
            () = service.control.0.stop.cancelled() => Err(unknown("the leader is stopping")),
            () = frames.closed() => return,
        };
        let mut trailers = HeaderMap::new();
        let status = outcome.map_or_else(|error| to_status(&error), |()| Status::ok(""));
        if status.add_header(&mut trailers).is_ok() {
            // The user may have left.
            let _ = frames.send(Frame::trailers(trailers)).await;
        }
    }));
    let frames = stream::poll_fn(move |context| queued.poll_recv(context));
    let mut response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

async fn open(service: &StoreService, node: &str, request: Request) -> Result<Relayed> {
    let (head, body) = request.into_parts();
    let call = NodeCall::of(own_path(head.uri.path()).unwrap_or_default())?;
    let mut rest = body.into_data_stream();
    let first = tokio::time::timeout(FIRST_WAIT_MAX, read_first(&mut rest)).await;
    let (start, end) = first.map_err(|_| Error::invalid("the request has stalled"))??;
    let action = describe(call, &start[PREFIX_BYTES..end])?;

    let method = call.path().rsplit('/').next().unwrap_or_default();
    let control = service.control.current_for_caller(&head.extensions, method).await;
    let control = control.map_err(|status| from_status(&status))?;
    let view = control.0.group.reader().view();
    let (id, node) =
        admit_node_call(&view, node).map(|it| (it.id, it.description.hostname.clone()))?;
    if let Some(action) = action {
        let auditor = StoreService { control, jobs: service.jobs.clone() };
        auditor.audit(format!("{action} on node {node}")).await?;
    }
    let job = service.jobs.begin(id, Job::NodeCall(call)).await.map_err(|_| {
        Error::new(ErrorKind::Unavailable, format!("node {node} did not respond"))
            .hint("nothing was changed; check the node with `skep node ls`")
    })?;
    Ok(Relayed { call, node, job, start, rest })
}

/// Reads until the first message is complete. Returns all that was read, and the message's end.
async fn read_first(body: &mut BodyDataStream) -> Result<(Vec<u8>, usize)> {
    let mut bytes = Vec::new();
    while let Some(Ok(chunk)) = body.next().await {
        bytes.extend_from_slice(&chunk);
        let Some([compressed, length @ ..]) = bytes.first_chunk::<PREFIX_BYTES>() else { continue };
        let length = u32::from_be_bytes(*length) as usize;
        if *compressed != 0 || length > FIRST_BYTES_MAX {
            let rule = format!("it must be uncompressed, and have at most {FIRST_BYTES_MAX}");
            return Err(Error::invalid(format!("the request has {length} bytes; {rule}")));
        }
        if bytes.len() >= PREFIX_BYTES + length {
            return Ok((bytes, PREFIX_BYTES + length));
        }
    }
    Err(Error::invalid("the request is incomplete"))
}

/// The start of a call's audit entry, or `None` if it only accompanies another call. Refuses an object
/// other than a volume, because its rules depend on the caller.
fn describe(call: NodeCall, request: &[u8]) -> Result<Option<String>> {
    fn decode<M: Message + Default>(request: &[u8]) -> Result<M> {
        M::decode(request).map_err(|error| Error::invalid(format!("invalid request: {error}")))
    }
    let not_a_volume = || Error::invalid("the request names no volume");
    let volume = |name: &str| format!("volume {:?}", excerpt(name));
    let located = |at: Option<pb::ArchiveLocation>| {
        at.filter(|at| !at.volume.is_empty()).map(|at| volume(&at.volume)).ok_or_else(not_a_volume)
    };
    Ok(Some(match call {
        NodeCall::Info | NodeCall::ListLocalCopies | NodeCall::ListLocalStores => return Ok(None),
        NodeCall::ListDependents => {
            let kind = decode::<pb::ListDependentsRequest>(request)?.kind();
            return (kind == pb::ResourceKind::Volume).then_some(None).ok_or_else(not_a_volume);
        }
        NodeCall::Restart => "restart the daemon".to_owned(),
        NodeCall::ListVolumes => "list the volumes".to_owned(),
        NodeCall::DiskUsage => "read the disk usage".to_owned(),
        NodeCall::GetMetrics => "read the metrics".to_owned(),
        NodeCall::GetVolume => {
            format!("inspect {}", volume(&decode::<pb::VolumeByName>(request)?.name))
        }
        NodeCall::CreateVolume => match decode::<pb::CreateVolumeRequest>(request)?.name.as_str() {
            "" => "create an anonymous volume".to_owned(),
            name => format!("create {}", volume(name)),
        },
        NodeCall::RemoveVolume => {
            let pb::VolumeByName { name, force, .. } = decode(request)?;
            format!("{} {}", if force { "forcibly remove" } else { "remove" }, volume(&name))
        }
        NodeCall::PruneVolumes => match decode::<pb::PruneVolumesRequest>(request)?.all {
            true => "prune named and anonymous volumes".to_owned(),
            false => "prune anonymous volumes".to_owned(),
        },
        NodeCall::PruneImages => match decode::<pb::PruneImagesRequest>(request)?.all {
            true => "prune tagged and untagged images".to_owned(),
            false => "prune untagged images".to_owned(),
        },
        NodeCall::Export => {
            format!("export {}", located(decode::<pb::ExportArchiveRequest>(request)?.location)?)
        }
        NodeCall::Import => {
            format!("import into {}", located(decode::<pb::ArchiveImportChunk>(request)?.location)?)
        }
    }))
}

impl Relayed {
    /// Passes both bodies on, and returns the node's status.
    async fn run(self, frames: &mpsc::Sender<Frame<Bytes>>) -> Result<()> {
        let Self { call, node, job: RunningJob { upload, mut replies }, start, mut rest } = self;
        let request = async {
            // If the node has gone, its replies end.
            let _ = upload.send(pb::StoreChunk { data: start, end: false }).await;
            while let Some(data) = rest.next().await {
                let data = data.map_err(|_| unknown("the request was interrupted"))?.to_vec();
                let _ = upload.send(pb::StoreChunk { data, end: false }).await;
            }
            let _ = upload.send(pb::StoreChunk { data: Vec::new(), end: true }).await;
            future::pending::<Result<()>>().await
        };
        let response = async {
            let mut bytes = 0_usize;
            loop {
                let data = match replies.message().await.ok().flatten().and_then(|it| it.reply) {
                    Some(Reply::Data(data)) => data,
                    Some(Reply::Status(status)) => return outcome(&node, status),
                    Some(Reply::Error(message)) => {
                        let code = Code::FailedPrecondition.into();
                        return outcome(&node, pb::CallStatus { code, message, hint: None });
                    }
                    _ => return Err(unknown(&format!("the connection to node {node} was lost"))),
                };
                // The gateway and the web UI hold a whole response in this process.
                bytes = bytes.saturating_add(data.len());
                if bytes > RESULT_BYTES_MAX && call != NodeCall::Export {
                    let message = format!("the response of node {node} is too large");
                    return Err(Error::internal(message).hint("connect to the node itself"));
                }
                if !data.is_empty() {
                    // If the user has left, the caller drops this future.
                    let _ = frames.send(Frame::data(data.into())).await;
                }
            }
        };
        tokio::select! {
            interrupted = request => interrupted,
            ended = response => ended,
        }
    }
}

/// A node words its errors for its own socket. On a manager's, a command from its hint would act on
/// the manager's volume of the same name.
fn outcome(node: &str, pb::CallStatus { code, message, hint }: pb::CallStatus) -> Result<()> {
    let status = Status::new(Code::from(code), format!("node {node}: {message}"));
    if status.code() == Code::Ok {
        return Ok(());
    }
    let hint = hint.map(|hint| format!("{hint} (a command about this node needs `--node {node}`)"));
    Err(Error { hint, ..from_status(&status) })
}

fn unknown(cause: &str) -> Error {
    Error::new(ErrorKind::Unavailable, format!("{cause}: the outcome of the request is unknown"))
        .hint("check whether it took effect before you retry")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_volumes_are_reached_through_a_manager() {
        let location = Some(pb::ArchiveLocation { task: "web.1".into(), ..Default::default() });
        let export = pb::ExportArchiveRequest { location: location.clone(), ..Default::default() };
        let import = pb::ArchiveImportChunk { location, ..Default::default() };
        let kind = pb::ResourceKind::Access.into();
        let dependents = pb::ListDependentsRequest { name: "ci".into(), kind };
        for (call, request) in [
            (NodeCall::Export, export.encode_to_vec()),
            (NodeCall::Import, import.encode_to_vec()),
            (NodeCall::ListDependents, dependents.encode_to_vec()),
        ] {
            let refusal = describe(call, &request).unwrap_err();
            assert_eq!(refusal.message, "the request names no volume", "{call:?}");
        }
    }
}
