//! What the leader can have a node do, and the protocols that express it.
//!
//! | protocol | arrives |
//! |---|---|
//! | `StoreJob` | as an offer in the node's log subscription |
//! | `NodeJob` | in the first chunk after an offer of no known kind |
//! | `GroupJob` | inside a `NodeJob` |
//! | `VolumeJob`, `VolumeCheckJob` | in place of a `NodeJob` |

use prost::Message;
use skep_api::{Id, Node, StoreHome, StoreRecord, TenantGrant};
use skep_storage::StoreResult;
use skep_wire::pb;
use skep_wire::pb::access_store::Access;
use skep_wire::pb::group_job::Job as GroupJob;
use skep_wire::pb::node_job::Job as NodeJob;
use skep_wire::pb::store_job::Kind;

use crate::call::failed;

const UNKNOWN: &str = "the node needs an upgrade";

type StoreId = Id<StoreRecord>;

#[derive(Debug, PartialEq)]
pub(super) enum Job {
    Create(StoreId, Option<TenantGrant>),
    Measure(StoreId, Option<TenantGrant>),
    Export(StoreId, Option<TenantGrant>),
    Import(StoreId, Option<TenantGrant>),
    Delete(StoreId),
    List(StoreHome),
    /// Sends a store's pages. With a successor, it also fences the store.
    Send {
        store: StoreRecord,
        successor: Option<StoreRecord>,
    },
    Receive {
        store: StoreRecord,
        tenant: String,
        bytes_max: u64,
    },
    /// Moves a store that a job has just built on this node into the group.
    Load {
        id: StoreId,
        tenant: String,
    },
    FindCopy,
    Access(StoreRecord, Access),
    RestoreVolume(pb::RestoreVolumeJob),
    MoveVolume(pb::VolumeJob),
    CheckVolumes(pb::VolumeCheckJob),
}

impl Job {
    /// `None` if the job follows in the first chunk.
    pub(super) fn from_offer(offer: &pb::StoreJob) -> StoreResult<Option<Self>> {
        let job: fn(_, _) -> Self = match offer.kind() {
            Kind::Unknown => return Ok(None),
            Kind::Create => Self::Create,
            Kind::Measure => Self::Measure,
            Kind::Export => Self::Export,
            Kind::Import => Self::Import,
            Kind::Delete => |id, _| Self::Delete(id),
        };
        let tenant = match &offer.tenant[..] {
            [] => None,
            json => Some(serde_json::from_slice(json).map_err(failed)?),
        };
        Ok(Some(job(offer.store.parse().map_err(failed)?, tenant)))
    }

    /// The job in the first chunk that `node` has received.
    pub(super) fn from_chunk(node: Id<Node>, chunk: &[u8]) -> StoreResult<Self> {
        let (here, group) = (StoreHome::Node(node), StoreHome::Group);
        let unknown = || failed(UNKNOWN);
        let Some(job) = pb::NodeJob::decode(chunk).map_err(failed)?.job else {
            let check = pb::VolumeCheckJob::decode(chunk).map_err(failed)?;
            if check != pb::VolumeCheckJob::default() {
                return Ok(Self::CheckVolumes(check));
            }
            let job = pb::VolumeJob::decode(chunk).map_err(failed)?;
            return if job.volume.is_empty() { Err(unknown()) } else { Ok(Self::MoveVolume(job)) };
        };
        Ok(match job {
            NodeJob::ListStores(_) => Self::List(here),
            NodeJob::SendStore(job) => Self::send(here, job)?,
            NodeJob::ReceiveStore(job) => Self::receive(here, job)?,
            NodeJob::AccessStore(job) => {
                let home = if job.replicated { group } else { here };
                Self::Access(record(&job.id, home)?, job.access.ok_or_else(unknown)?)
            }
            NodeJob::RestoreVolume(job) => Self::RestoreVolume(job),
            NodeJob::Group(job) => match job.job.ok_or_else(unknown)? {
                GroupJob::List(_) => Self::List(group),
                GroupJob::Send(job) => Self::send(group, job)?,
                GroupJob::Receive(job) => Self::receive(group, job)?,
                GroupJob::Load(job) => {
                    Self::Load { id: job.id.parse().map_err(failed)?, tenant: job.tenant }
                }
                GroupJob::FindCopy(_) => Self::FindCopy,
            },
        })
    }

    fn send(home: StoreHome, job: pb::SendStore) -> StoreResult<Self> {
        let successor = job
            .successor
            .map(|to| record(&to.id, StoreHome::decode(to.node.parse().map_err(failed)?)));
        Ok(Self::Send { store: record(&job.id, home)?, successor: successor.transpose()? })
    }

    fn receive(home: StoreHome, job: pb::ReceiveStore) -> StoreResult<Self> {
        let pb::ReceiveStore { id, tenant, bytes_max } = job;
        Ok(Self::Receive { store: record(&id, home)?, tenant, bytes_max })
    }
}

fn record(id: &str, home: StoreHome) -> StoreResult<StoreRecord> {
    Ok(StoreRecord::new(id.parse().map_err(failed)?, home))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::home::directory::encode_successor;

    #[test]
    fn each_protocol_gives_the_job_and_its_home() {
        let (id, node) = (StoreId::from_u128(1), Id::from_u128(2));
        for (kind, job) in [
            (0, None),
            (1, Some(Job::Create(id, None))),
            (2, Some(Job::Measure(id, None))),
            (3, Some(Job::Export(id, None))),
            (4, Some(Job::Import(id, None))),
            (5, Some(Job::Delete(id))),
            (99, None),
        ] {
            let offer = pb::StoreJob { kind, store: id.to_string(), ..Default::default() };
            assert_eq!(Job::from_offer(&offer), Ok(job));
        }
        let [local, replicated] =
            [StoreHome::Node(node), StoreHome::Group].map(|home| StoreRecord::new(id, home));
        let to = |to| pb::SendStore { id: id.to_string(), successor: Some(encode_successor(to)) };
        let moves = |store, to| Ok(Job::Send { store, successor: Some(to) });
        let group = |job| Some(NodeJob::Group(pb::GroupJob { job }));
        for (job, expected) in [
            (Some(NodeJob::SendStore(to(replicated))), moves(local, replicated)),
            (group(Some(GroupJob::Send(to(local)))), moves(replicated, local)),
            (group(None), Err(failed(UNKNOWN))),
            (None, Err(failed(UNKNOWN))),
        ] {
            assert_eq!(Job::from_chunk(node, &pb::NodeJob { job }.encode_to_vec()), expected);
        }
    }
}
