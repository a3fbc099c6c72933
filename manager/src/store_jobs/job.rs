//! What the leader can ask of a node, and the released message that carries each request.
//!
//! | message | carries | travels |
//! |---|---|---|
//! | `StoreJob` | the five jobs that every release knows | in the offer |
//! | `NodeJob` | later jobs | in the first chunk, after an offer without a kind |
//! | `GroupJob` | later jobs for the store group | inside a `NodeJob` |
//! | `VolumeJob`, `VolumeCheckJob` | one end of a volume's move, and the questions before it | in place of a `NodeJob` |
//! | `TaskStreamStart` | a user's stream into a task | in the first chunk, after an offer of its own kind |

use prost::Message;
use skep_api::{Error, Id, Result, StoreHome, StoreRecord, TenantGrant};
use skep_wire::pb::group_job::Job as GroupJob;
use skep_wire::pb::node_job::Job as NodeJob;
use skep_wire::pb::store_job::Kind;
use skep_wire::{pb, task_stream};

/// A job for a node. With a grant, the tenant's confined process opens the store.
pub(crate) enum Job {
    Create(Id<StoreRecord>),
    Measure(Id<StoreRecord>, Option<TenantGrant>),
    Export(Id<StoreRecord>, Option<TenantGrant>),
    Import(Id<StoreRecord>, Option<TenantGrant>),
    Delete(Id<StoreRecord>),
    List(StoreHome),
    /// Sends a store's pages, and fences the store if it has a successor.
    Send {
        from: StoreRecord,
        successor: Option<StoreRecord>,
    },
    Receive {
        to: StoreRecord,
        bytes_max: u64,
        tenant: String,
    },
    /// Moves a store that the node has just built into the group.
    Load {
        id: Id<StoreRecord>,
        tenant: String,
    },
    FindGroupCopy,
    Access(StoreRecord, pb::access_store::Access),
    RestoreVolume(pb::RestoreVolumeJob),
    MoveVolume(pb::VolumeJob),
    CheckVolumes(pb::VolumeCheckJob),
    TaskStream(pb::TaskStreamStart),
}

impl Job {
    /// The offer with this `number`, and the first chunk if the job needs one.
    pub(super) fn encode(self, number: u64) -> Result<(pb::StoreJob, Option<Vec<u8>>)> {
        let offer = |kind: Kind, store: Id<StoreRecord>, grant: Option<TenantGrant>| -> Result<_> {
            let tenant = grant.map_or(Ok(Vec::new()), |grant| serde_json::to_vec(&grant));
            let tenant = tenant.map_err(|error| Error::internal(error.to_string()))?;
            Ok(pb::StoreJob { id: number, kind: kind.into(), store: store.to_string(), tenant })
        };
        // A released node parses the store's ID before it looks at the kind.
        let without_kind = offer(Kind::Unknown, Id::from_u128(0), None)?;
        let job = match self {
            Self::Create(id) => return Ok((offer(Kind::Create, id, None)?, None)),
            Self::Measure(id, grant) => return Ok((offer(Kind::Measure, id, grant)?, None)),
            Self::Export(id, grant) => return Ok((offer(Kind::Export, id, grant)?, None)),
            Self::Import(id, grant) => return Ok((offer(Kind::Import, id, grant)?, None)),
            Self::Delete(id) => return Ok((offer(Kind::Delete, id, None)?, None)),
            Self::List(home) => {
                at(home, pb::ListHeldStores {}, NodeJob::ListStores, GroupJob::List)
            }
            Self::Send { from, successor } => {
                let successor = successor.map(|to| pb::StoreSuccessor {
                    id: to.id.to_string(),
                    node: to.home.to_string(),
                });
                let job = pb::SendStore { id: from.id.to_string(), successor };
                at(from.home, job, NodeJob::SendStore, GroupJob::Send)
            }
            Self::Receive { to, bytes_max, tenant } => {
                let job = pb::ReceiveStore { id: to.id.to_string(), bytes_max, tenant };
                at(to.home, job, NodeJob::ReceiveStore, GroupJob::Receive)
            }
            Self::Load { id, tenant } => {
                for_group(GroupJob::Load(pb::LoadStore { id: id.to_string(), tenant }))
            }
            Self::FindGroupCopy => for_group(GroupJob::FindCopy(pb::FindGroupCopy {})),
            Self::Access(record, access) => NodeJob::AccessStore(pb::AccessStore {
                id: record.id.to_string(),
                replicated: record.is_replicated(),
                access: Some(access),
            }),
            Self::RestoreVolume(job) => NodeJob::RestoreVolume(job),
            Self::CheckVolumes(job) => return Ok((without_kind, Some(job.encode_to_vec()))),
            Self::MoveVolume(job) => return Ok((without_kind, Some(job.encode_to_vec()))),
            Self::TaskStream(start) => {
                let offer = pb::StoreJob { kind: task_stream::JOB_KIND, ..without_kind };
                return Ok((offer, Some(start.encode_to_vec())));
            }
        };
        Ok((without_kind, Some(pb::NodeJob { job: Some(job) }.encode_to_vec())))
    }
}

fn at<T>(home: StoreHome, job: T, node: fn(T) -> NodeJob, group: fn(T) -> GroupJob) -> NodeJob {
    match home {
        StoreHome::Node(_) => node(job),
        StoreHome::Group => for_group(group(job)),
    }
}

fn for_group(job: GroupJob) -> NodeJob {
    NodeJob::Group(pb::GroupJob { job: Some(job) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_job_travels_in_the_message_that_released_nodes_expect() {
        for (job, kind, store, chunk) in [
            (Job::Delete(Id::from_u128(3)), Kind::Delete, 3, None),
            (Job::List(StoreHome::Node(Id::from_u128(1))), Kind::Unknown, 0, Some(vec![0x0a, 0])),
            (Job::List(StoreHome::Group), Kind::Unknown, 0, Some(vec![0xa2, 1, 2, 0x0a, 0])),
        ] {
            let store = Id::<StoreRecord>::from_u128(store).to_string();
            let offer = pb::StoreJob { id: 7, kind: kind.into(), store, tenant: Vec::new() };
            assert_eq!(job.encode(7), Ok((offer, chunk)));
        }
    }
}
