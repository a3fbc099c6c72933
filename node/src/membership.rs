//! What only a manager does with its membership: creating, recovering and unlocking a swarm.

use std::sync::Arc;

use skep_api::{
    Availability, ClusterSpec, Error, ErrorKind, Id, Node, NodeRole, Result, SecretBytes,
};
use skep_daemon::plugin::{
    Bound, Identity, NodeAddresses, NodeKey, OwnManager, State, Swarm, no_swarm,
};
use skep_manager::{Genesis, Manager};
use skep_worker::Parting;

use crate::cipher::node_seal;
use crate::dialer::Dialer;
use crate::port::Port;
use crate::running::{self, manager_config};
use crate::ui::Ui;

/// `swarm init` parameters.
pub(crate) struct Init {
    pub(crate) advertise_addr: String,
    pub(crate) listen_addr: String,
    pub(crate) availability: Availability,
    pub(crate) spec: ClusterSpec,
}

/// A node that can be a manager.
#[derive(Clone)]
pub(crate) struct FullNode {
    pub(crate) swarm: Arc<Swarm>,
    pub(crate) ui: Arc<Ui>,
}

impl FullNode {
    /// Starts a swarm of this one node.
    pub(crate) async fn init(&self, init: Init) -> Result<Id<Node>> {
        let mut state = self.swarm.change_state().await;
        state.refuse_member()?;
        let (bound, place) = NodeAddresses::new(
            &init.advertise_addr,
            &init.listen_addr,
            &self.swarm.machine().config.join,
        )
        .await?;
        // Clear any interrupted init: that swarm was never reported.
        self.swarm.machine().data_dir.forget()?;
        let genesis = Genesis {
            cluster: init.spec,
            description: self.swarm.description().clone(),
            advertise_addr: place.advertise_addr.clone(),
            availability: init.availability,
            ..Genesis::default()
        };
        let dialer = Dialer::default();
        let config = manager_config(self.swarm.machine(), place.node_id, &dialer, None);
        let manager = Manager::bootstrap(config, genesis).await?;
        let identity = self.certify(&manager)?;
        dialer.set_identity(&identity);
        let node_id = place.node_id;
        *state = self.lead(place, identity, (manager, bound)).await?;
        Ok(node_id)
    }

    /// Issues this node's identity from its own new manager.
    pub(crate) fn certify(&self, manager: &Manager) -> Result<Arc<Identity>> {
        let key = NodeKey::generate()?;
        let issued = manager.issue_own(&key.request()?)?;
        let identity = Identity::found(&self.swarm.machine().data_dir.certificates(), key, issued)?;
        identity.seal(manager.current_seal().map(node_seal))?;
        Ok(Arc::new(identity))
    }

    /// Joins the swarm whose only manager is its own.
    pub(crate) async fn lead(
        &self,
        place: NodeAddresses,
        identity: Arc<Identity>,
        manager: (Manager, Bound),
    ) -> Result<State> {
        self.swarm.machine().data_dir.remember(&place)?;
        self.swarm.remotes().set(vec![place.advertise_addr.clone()]);
        self.swarm.member(place, identity, Some(self.own(manager))).await.map(State::Member)
    }

    /// Becomes the swarm's only manager, with its local state. Empty addresses keep their values.
    pub(crate) async fn force_new_cluster(
        &self,
        advertise: &str,
        listen: &str,
    ) -> Result<Id<Node>> {
        let mut state = self.swarm.change_state().await;
        let State::Member(member) = &*state else {
            return Err(no_swarm().hint("this node has no swarm state to recover"));
        };
        let old = member.place();
        let mut place = old.amended(advertise, listen).await?;
        let Some(manager) = member.manager().await else {
            return Err(Error::new(ErrorKind::Unavailable, "this node is not a manager")
                .hint("run the command on a node that `skep info` shows as a manager"));
        };
        let unlock_key = manager.unlock_key();
        drop(manager);
        member.stop(Parting::Silent).await;
        *state = State::Outside;
        let identity = self.known(unlock_key.as_ref())?;
        let bound = match place
            .bind()
            .and_then(|bound| self.swarm.machine().data_dir.remember(&place).map(|()| bound))
        {
            Ok(bound) => bound,
            Err(error) => {
                *state = self.swarm.resume(old, unlock_key.as_ref()).await?;
                return Err(error);
            }
        };
        let dialer = Dialer::to(&identity);
        let config =
            manager_config(self.swarm.machine(), place.node_id, &dialer, unlock_key.as_ref());
        let manager = Manager::open_alone_at(config, &place.advertise_addr).await?;
        self.swarm.remotes().set(vec![place.advertise_addr.clone()]);
        let node_id = place.node_id;
        let manager = Some(self.own((manager, bound)));
        *state = State::Member(self.swarm.member(place, identity, manager).await?);
        Ok(node_id)
    }

    /// Decrypts a manager's keys and resumes.
    pub(crate) async fn unlock(&self, key: &str) -> Result<()> {
        let mut state = self.swarm.change_state().await;
        let State::Locked(place) = &*state else {
            return Err(Error::new(ErrorKind::AlreadyExists, "swarm is not locked"));
        };
        let key = skep_manager::parse_unlock_key(key)?;
        match self.swarm.resume(place.clone(), Some(&key)).await? {
            State::Locked(_) => Err(skep_manager::wrong_unlock_key()),
            opened => {
                *state = opened;
                Ok(())
            }
        }
    }

    /// Starts the member, with its manager if it has one.
    pub(crate) async fn resume(
        &self,
        place: NodeAddresses,
        unlock_key: Option<&SecretBytes>,
    ) -> Result<State> {
        let identity = match self.known(unlock_key) {
            Err(error) if is_locked(&error) => return Ok(self.swarm.locked(place)),
            known => known?,
        };
        let directory = self.swarm.machine().data_dir.manager();
        let mut manager = None;
        if identity.current().peer.role == NodeRole::Manager && skep_manager::has_data(&directory) {
            let bound = Bound::new(place.listen_addr)?;
            let dialer = Dialer::to(&identity);
            let config = manager_config(self.swarm.machine(), place.node_id, &dialer, unlock_key);
            match Manager::open_at(config, &place.advertise_addr).await {
                Err(error) if is_locked(&error) => return Ok(self.swarm.locked(place)),
                opened => manager = Some(self.own((opened?, bound))),
            }
        }
        let member = self.swarm.member(place, identity, manager).await?;
        if skep_manager::has_interrupted_join(&directory) {
            member.resume_join_with(unlock_key).await;
        }
        Ok(State::Member(member))
    }

    fn own(&self, (manager, bound): (Manager, Bound)) -> OwnManager {
        let ui = self.ui.clone();
        Box::new(move |machine, identity, remotes| {
            let port = Port::open(bound, identity.clone(), manager.router());
            running::attach(manager, port, ui, machine, identity, remotes)
        })
    }

    /// Loads the node's identity.
    fn known(&self, unlock_key: Option<&SecretBytes>) -> Result<Arc<Identity>> {
        let dir = &self.swarm.machine().data_dir;
        // A worker's key is never encrypted, though its old manager's may be.
        let seals = match skep_manager::node_seals(&dir.manager(), unlock_key) {
            Err(error) if is_locked(&error) => Vec::new(),
            seals => seals?.into_iter().map(node_seal).collect(),
        };
        let identity = Identity::load(&dir.certificates(), &seals, skep_manager::locked)?;
        self.swarm.require_identity(identity)
    }
}

/// Whether an error means locked keys.
fn is_locked(error: &Error) -> bool {
    error.code == Some(skep_api::ErrorCode::Locked)
}
