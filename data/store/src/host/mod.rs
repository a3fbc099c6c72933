//! What stores need from the worker that hosts them.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use skep_api::{
    Error, Id, Node, NodeConditions, Result, StorageGrant, StoreRecord, TenantGrant, TenantStorage,
};
use skep_storage::{DiskReserve, Space, StoreProcesses};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::Channel;

/// Returns a tenant's processes, whose quotas follow the grant from then on.
pub type Tenants = Arc<dyn Fn(&TenantGrant) -> TenantRuntime + Send + Sync>;
pub(crate) type TenantRuntime = Arc<dyn StoreProcesses>;

/// A reliable byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// The node on which stores run.
pub struct Host {
    /// Its ID.
    pub node: Id<Node>,
    /// The worker's directory.
    pub root: PathBuf,
    /// The disk space that stores leave free.
    pub disk_reserve: DiskReserve,
    /// The agent's channel to the managers.
    pub managers: Channel,
    /// `None` if it cannot reach other nodes.
    pub mesh: Option<Arc<dyn Mesh>>,
    /// Its volumes.
    pub volumes: Arc<dyn Volumes>,
    /// `None` if it cannot run tenants.
    pub tenants: Option<Tenants>,
    /// Its conditions, which explain the errors that they cause.
    pub conditions: NodeConditions,
}

/// Opens streams without waiting for a response. `None` means that the node is unreachable.
#[async_trait]
pub trait Mesh: Send + Sync {
    /// Opens a stream to a store on its home node.
    async fn open_store(&self, node: Id<Node>, id: Id<StoreRecord>) -> Option<Box<dyn Stream>>;
    /// Opens a stream to a member of the group of replicated stores, and writes `hello`.
    async fn open_replicas(&self, node: Id<Node>, hello: &[u8]) -> Option<Box<dyn Stream>>;
}

/// The health of the network path under a stream.
#[async_trait]
pub trait PathWatch: Send + Sync {
    /// Returns once the path is lost, which is seconds before the stream fails.
    async fn until_lost(&self);
}

/// The node's volumes, which share tenants' disk quotas and backups with stores. Calls may block.
pub trait Volumes: Send + Sync {
    /// The quota that a tenant's volumes share with its stores in these directories.
    fn quota(&self, tenant: &TenantStorage, stores: Vec<PathBuf>) -> Result<Arc<Space>>;
    /// Like [`Self::quota`], for the directories of the tenant's copies of replicated stores.
    fn quota_with_copies(&self, tenant: &TenantStorage, copies: Vec<PathBuf>)
    -> Result<Arc<Space>>;
    /// The names of those that are not anonymous.
    fn named(&self) -> Vec<String>;
    /// A volume's data directory.
    fn data_space(&self, name: &str) -> Result<Arc<Space>>;
    /// Fills a volume from an archive, completely or not at all. Fails if a task uses it. Needs the
    /// context of a tokio runtime.
    fn restore(&self, name: &str, grant: &StorageGrant, archive: &mut dyn Read) -> Result<()>;

    /// Like [`Self::restore`]. It calls `save` last before it replaces the files, and fails with it.
    fn restore_after(
        &self,
        name: &str,
        grant: &StorageGrant,
        archive: &mut dyn Read,
        save: &mut dyn FnMut() -> Result<()>,
    ) -> Result<()> {
        save().and_then(|()| self.restore(name, grant, archive))
    }

    /// Writes a volume that no task uses, with its owner and labels, for [`Self::receive`].
    fn send(&self, name: &str, _stream: &mut dyn Write) -> Result<()> {
        Err(Error::invalid(format!("this node cannot send volume {name}")))
    }

    /// Verifies and installs a volume. Other files of that name stay as another volume. Needs the
    /// context of a tokio runtime.
    fn receive(&self, job: &skep_wire::pb::VolumeJob, _stream: &mut dyn Read) -> Result<()> {
        Err(Error::invalid(format!("this node cannot receive volume {}", job.volume)))
    }

    /// Fails unless the disk confirms all that the leader asks before a move.
    fn check(&self, _job: &skep_wire::pb::VolumeCheckJob) -> Result<()> {
        Err(Error::invalid("this node cannot check its volumes"))
    }

    /// The bytes and the inodes that a copy of a volume takes. Blocks.
    fn size(&self, _name: &str) -> [u64; 2] {
        [0; 2]
    }

    /// The directory that has a volume's `_data`, and room for the notes of its backups. Without
    /// one, each backup is full and has no lineage.
    fn directory(&self, _name: &str) -> Option<PathBuf> {
        None
    }

    /// A volume's labels.
    fn labels(&self, _name: &str) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Gives a volume those of its backup's labels that it lacks. They never change its owner.
    fn restore_labels(&self, _name: &str, _labels: BTreeMap<String, String>) -> Result<()> {
        Ok(())
    }
}
