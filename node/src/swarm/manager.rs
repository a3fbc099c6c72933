//! What only a manager does with its membership: creating, recovering and unlocking a swarm.

use std::sync::Arc;

use skep_api::{Error, ErrorKind, Id, Node, NodeRole, Result, SecretBytes};
use skep_manager::{Genesis, Manager, ManagerConfig};
use skep_worker::Parting;

use super::addressing::Place;
use super::{Init, Machine, State, Swarm};
use crate::dialer::Dialer;
use crate::identity::{Identity, NodeKey};
use crate::images::resolver::Resolver;
use crate::port::Bound;
use crate::routes::{Part, no_swarm};

impl Machine {
    /// The config of this node's manager.
    pub(crate) fn manager_config(
        &self,
        node: Id<Node>,
        dialer: &Dialer,
        unlock_key: Option<&SecretBytes>,
    ) -> ManagerConfig {
        let images = Arc::new(Resolver {
            images: self.images.clone(),
            #[cfg(feature = "compiler")]
            runtime: self.runtime.clone(),
            #[cfg(feature = "compiler")]
            dialer: dialer.clone(),
        });
        let (dir, store) = (self.folder.manager(), self.images.clone());
        let dial = Arc::new(dialer.clone());
        let (unlock_key, level) = (unlock_key.cloned(), self.config.feature_level);
        ManagerConfig { dir, node, store, images, dial, unlock_key, level }
    }
}

impl Swarm {
    /// Starts a swarm of this one node.
    pub(crate) async fn init(self: &Arc<Self>, init: Init) -> Result<Id<Node>> {
        let mut state = self.state.write().await;
        state.refuse_member()?;
        let (bound, place) =
            Place::new(&init.advertise_addr, &init.listen_addr, &self.machine.options).await?;
        // Clear any interrupted init: that swarm was never reported.
        self.machine.folder.forget()?;
        let genesis = Genesis {
            cluster: init.spec,
            description: self.description.clone(),
            advertise_addr: place.advertise_addr.clone(),
            availability: init.availability,
            ..Genesis::default()
        };
        let dialer = Dialer::default();
        let config = self.machine.manager_config(place.node_id, &dialer, None);
        let manager = Manager::bootstrap(config, genesis).await?;
        let identity = self.certify(&manager)?;
        dialer.show(&identity);
        let node_id = place.node_id;
        *state = self.lead(place, identity, (manager, bound)).await?;
        Ok(node_id)
    }

    /// Issues this node's identity from its own new manager.
    pub(crate) fn certify(&self, manager: &Manager) -> Result<Arc<Identity>> {
        let key = NodeKey::generate()?;
        let issued = manager.issue_own(&key.request()?)?;
        let identity = Identity::found(&self.machine.folder.certificates(), key, issued)?;
        identity.seal(manager.current_seal())?;
        Ok(Arc::new(identity))
    }

    /// Joins the swarm whose only manager is its own.
    pub(crate) async fn lead(
        self: &Arc<Self>,
        place: Place,
        identity: Arc<Identity>,
        manager: (Manager, Bound),
    ) -> Result<State> {
        self.machine.folder.remember(&place)?;
        self.remotes()?.set(vec![place.advertise_addr.clone()]);
        self.member(place, identity, Some(manager)).await.map(State::Member)
    }

    /// Becomes the swarm's only manager, with its local state. Empty addresses keep their values.
    pub(crate) async fn force_new_cluster(
        self: &Arc<Self>,
        advertise: &str,
        listen: &str,
    ) -> Result<Id<Node>> {
        let mut state = self.state.write().await;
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
            .and_then(|bound| self.machine.folder.remember(&place).map(|()| bound))
        {
            Ok(bound) => bound,
            Err(error) => {
                *state = self.go_on(old, unlock_key.as_ref()).await?;
                return Err(error);
            }
        };
        let dialer = Dialer::to(&identity);
        let config = self.machine.manager_config(place.node_id, &dialer, unlock_key.as_ref());
        let manager = Manager::open_alone_at(config, &place.advertise_addr).await?;
        self.remotes()?.set(vec![place.advertise_addr.clone()]);
        let node_id = place.node_id;
        *state = State::Member(self.member(place, identity, Some((manager, bound))).await?);
        Ok(node_id)
    }

    /// Decrypts a manager's keys and resumes.
    pub(crate) async fn unlock(self: &Arc<Self>, key: &str) -> Result<()> {
        let mut state = self.state.write().await;
        let State::Locked(place) = &*state else {
            return Err(Error::new(ErrorKind::AlreadyExists, "swarm is not locked"));
        };
        let key = skep_manager::parse_unlock_key(key)?;
        match self.go_on(place.clone(), Some(&key)).await? {
            State::Locked(_) => Err(skep_manager::wrong_unlock_key()),
            opened => {
                *state = opened;
                Ok(())
            }
        }
    }

    /// Starts the member, with its manager if it has one.
    pub(super) async fn resume(
        self: &Arc<Self>,
        place: Place,
        unlock_key: Option<&SecretBytes>,
    ) -> Result<State> {
        let identity = match self.known(unlock_key) {
            Err(error) if is_locked(&error) => return Ok(self.locked(place)),
            known => known?,
        };
        let mut manager = None;
        if identity.current().peer.role == NodeRole::Manager && self.machine.folder.has_manager() {
            let bound = Bound::new(place.listen_addr)?;
            let dialer = Dialer::to(&identity);
            let config = self.machine.manager_config(place.node_id, &dialer, unlock_key);
            match Manager::open_at(config, &place.advertise_addr).await {
                Err(error) if is_locked(&error) => return Ok(self.locked(place)),
                opened => manager = Some((opened?, bound)),
            }
        }
        let member = self.member(place, identity, manager).await?;
        if skep_manager::has_interrupted_join(&self.machine.folder.manager()) {
            member.resume_join_with(unlock_key).await;
        }
        Ok(State::Member(member))
    }

    fn locked(self: &Arc<Self>, place: Place) -> State {
        tracing::warn!("the swarm is locked: this manager waits for `skep swarm unlock`");
        self.show(Part::Locked);
        State::Locked(place)
    }

    /// Loads the node's identity.
    fn known(&self, unlock_key: Option<&SecretBytes>) -> Result<Arc<Identity>> {
        let folder = &self.machine.folder;
        // A worker's key is never encrypted, though its old manager's may be.
        let seals = match skep_manager::node_seals(&folder.manager(), unlock_key) {
            Err(error) if is_locked(&error) => Vec::new(),
            seals => seals?,
        };
        self.require_identity(Identity::load(&folder.certificates(), &seals)?)
    }
}

/// Swarm's error for a manager that leaves without `--force`.
pub(super) fn refuse_leaving(manager: &Manager) -> Error {
    let view = manager.view();
    let managers = view.nodes().filter(|node| node.seat.is_some()).count();
    let mut text = "You are attempting to leave the swarm on a node that is participating as a \
                        manager. "
        .to_owned();
    if managers <= 1 {
        text.push_str(
            "Removing the last manager erases all current state of the swarm. Use `--force` to \
                 ignore this message.",
        );
    } else {
        let (left, quorum) = (managers - 1, managers / 2 + 1);
        if left < quorum {
            text.push_str(&format!(
                "Removing this node leaves {left} managers out of {managers}. Without a Raft \
                     quorum your swarm will be inaccessible. "
            ));
        }
        text.push_str(
            "The only way to restore a swarm that has lost consensus is to reinitialize it with \
                 `--force-new-cluster`. Use `--force` to suppress this message.",
        );
    }
    let hint = match managers {
        0 | 1 => {
            "the swarm's services, configs and secrets would be lost; to keep them, \
                 promote another node first"
        }
        _ => "demote it first: `skep node demote` on another manager, then leave",
    };
    Error::new(ErrorKind::Unavailable, text).hint(hint)
}

/// Whether an error means locked keys.
fn is_locked(error: &Error) -> bool {
    error.code() == Some(skep_api::ErrorCode::Locked)
}
