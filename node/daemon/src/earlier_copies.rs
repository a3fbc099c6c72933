//! Which of the node's volumes are earlier copies. Only the managers know.

use std::time::Duration;

use skep_api::{Caller, Error, ErrorKind, Result};
use skep_wire::pb;
use skep_wire::pb::broker_client::BrokerClient;

use crate::swarm::{State, Swarm};

/// How long a worker waits for the leader.
const WAIT_MAX: Duration = Duration::from_secs(2);

impl Swarm {
    /// Those among the volumes that `by` may see. A tenant is not told the other nodes.
    pub(crate) async fn earlier_copies_of(&self, by: Caller) -> Result<pb::EarlierCopies> {
        let (own, is_tenant) = (self.volumes_of(by).await?, self.tenant_call(by).await?.is_some());
        let mut list = self.earlier_copies().await.unwrap_or_default();
        list.copies.retain(|copy| own.iter().any(|it| it.name == copy.volume));
        for copy in list.copies.iter_mut().filter(|it| is_tenant && !it.status.is_empty()) {
            (copy.status, copy.current) = ("old copy".to_owned(), String::new());
        }
        Ok(list)
    }

    /// Refuses an earlier copy. Returns a warning if no manager can tell.
    pub(crate) async fn check_current_copy(&self, name: &str, fix: &str) -> Result<Option<String>> {
        let Some(list) = self.earlier_copies().await else {
            return Ok(Some(format!(
                "no manager confirms that this is the current copy of {name}"
            )));
        };
        let mut copies = list.copies.iter().filter(|it| it.current != it.node);
        let Some(copy) = copies.find(|it| it.volume == name && !it.status.is_empty()) else {
            return Ok(None);
        };
        let message =
            format!("volume {name} on this node is not the current copy ({})", copy.status);
        Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint(format!("use the node with the volume, or {fix}")))
    }

    async fn earlier_copies(&self) -> Option<pb::EarlierCopies> {
        let (channel, node, is_managed) = match &*self.state().await {
            State::Member(it) => (it.channel.clone(), it.peer().node, it.worker().is_managed()),
            _ => return None,
        };
        if let Some(manager) = self.manager().await {
            return Some(manager.earlier_copies(node));
        }
        let mut leader = is_managed.then(|| BrokerClient::new(channel))?;
        let call = leader.list_own_copies(pb::ListEarlierCopiesRequest::default());
        Some(tokio::time::timeout(WAIT_MAX, Box::pin(call)).await.ok()?.ok()?.into_inner())
    }
}
