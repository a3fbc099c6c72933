//! Autolock: a manager's directory without the unlock key.

use futures_util::StreamExt;
use skep_api::{ClusterSpec, Error};

use super::*;
use crate::keys::{KEY_FILE, node_seals};
use crate::{locked, parse_unlock_key};

impl World {
    async fn autolock(&self, autolock: bool) {
        let cluster = self.manager.view().cluster().expect("a swarm").clone();
        let spec = ClusterSpec { autolock, ..cluster.spec };
        let request =
            pb::UpdateClusterRequest { version: cluster.meta.version, spec: Some((&spec).into()) };
        self.control().update_cluster(request).await.expect("updated");
    }

    async fn unlock_key(&self) -> SecretBytes {
        let key = self.control().get_unlock_key(pb::GetUnlockKeyRequest {}).await.expect("told");
        parse_unlock_key(&key.into_inner().key).expect("a key")
    }

    /// Waits until the node is told whether to encrypt its key.
    async fn sealed(&self, sealed: bool) {
        let seal = self.manager.node_seal();
        tokio::pin!(seal);
        let wait = async { while seal.next().await.expect("there").is_some() != sealed {} };
        tokio::time::timeout(LIMIT, wait).await.expect("told in time");
    }

    /// Waits until the key file matches the store.
    async fn applied(&self) {
        let wait =
            crate::lock::wait_until_encrypted(self.manager.applied(), self.manager.group.reader());
        wait.await.expect("followed");
    }

    async fn open(&self, unlock_key: Option<&SecretBytes>) -> std::result::Result<Manager, Error> {
        let unlock_key = unlock_key.cloned();
        Manager::open(ManagerConfig { unlock_key, ..config(self.dir.path()) }).await
    }

    async fn refused(&self, unlock_key: Option<&SecretBytes>) -> Error {
        self.open(unlock_key).await.err().expect("refused")
    }
}

async fn put(world: &World, name: &str) {
    let spec = pb::ConfigSpec { name: name.to_owned(), data: vec![1], ..Default::default() };
    world.control().create_config(spec).await.expect("created");
}

#[tokio::test]
async fn behaviour_153_a_locked_manager_waits_for_its_key_and_has_all_it_had() {
    let cluster = ClusterSpec { snapshot_interval: 20, ..ClusterSpec::default() };
    let world = World::with(Genesis { cluster, ..Genesis::default() }).await;
    for n in 0..30 {
        put(&world, &format!("before{n}")).await;
    }
    world.sealed(false).await;
    world.autolock(true).await;
    world.sealed(true).await;
    put(&world, "after").await;
    let key = world.unlock_key().await;
    world.manager.shutdown().await;

    assert_eq!(world.refused(None).await, locked());
    let wrong = world.refused(Some(&SecretBytes::new(vec![1; 32]))).await;
    assert_eq!(wrong.message, "swarm could not be unlocked: invalid key provided");
    assert!(locked().message.starts_with("Swarm is encrypted and needs to be unlocked before"));
    let manager = world.open(Some(&key)).await.expect("opens");
    assert_eq!(manager.view().configs().count(), 31);
    manager.shutdown().await;
}

#[tokio::test]
async fn a_rotated_unlock_key_takes_the_old_ones_place_and_a_dropped_one_unlocks() {
    let world = World::new().await;
    world.autolock(true).await;
    world.applied().await;
    let first = world.unlock_key().await;
    world.control().rotate_unlock_key(pb::RotateUnlockKeyRequest {}).await.expect("rotated");
    world.applied().await;
    let second = world.unlock_key().await;
    assert_ne!(first, second);
    world.manager.shutdown().await;
    assert!(world.refused(Some(&first)).await.message.contains("invalid key provided"));
    let manager = world.open(Some(&second)).await.expect("opens");
    let world = World { channel: serve(&manager, node()), manager, ..world };
    world.sealed(true).await;
    world.autolock(false).await;
    world.sealed(false).await;
    world.manager.shutdown().await;
    world.open(None).await.expect("it is not locked").shutdown().await;
}

#[tokio::test]
async fn a_manager_that_starts_does_not_fall_back_to_what_it_goes_through_again() {
    let world = World::new().await;
    world.autolock(true).await;
    world.applied().await;
    let key = world.unlock_key().await;
    let file = world.dir.path().join(KEY_FILE);
    world.manager.shutdown().await;
    let before = std::fs::read(&file).expect("read");
    // Its log is applied from its beginning, where there was no key yet.
    let manager = world.open(Some(&key)).await.expect("opens");
    let wait = crate::lock::wait_until_encrypted(manager.applied(), manager.group.reader());
    wait.await.expect("followed");
    assert_eq!(std::fs::read(&file).expect("read"), before);
    manager.shutdown().await;
}

#[tokio::test]
async fn a_locked_directory_shows_no_key_and_no_token() {
    let cluster = ClusterSpec { autolock: true, ..ClusterSpec::default() };
    let world = World::with(Genesis { cluster, ..Genesis::default() }).await;
    let spec = pb::SecretSpec {
        name: "s".to_owned(),
        data: b"hunter2hunter2".to_vec(),
        ..Default::default()
    };
    world.control().create_secret(spec).await.expect("created");
    let authority = world.manager.view().authority().expect("one").clone();
    let key = world.unlock_key().await;
    let tokens = world.control().get_join_tokens(pb::GetJoinTokensRequest {}).await;
    let tokens = tokens.expect("shown").into_inner();
    world.manager.shutdown().await;
    let secrets: [(&str, &[u8]); 8] = [
        ("root key", authority.root.key.expose()),
        ("worker secret", authority.worker_secret.expose()),
        ("manager secret", authority.manager_secret.expose()),
        ("unlock key", key.expose()),
        ("worker token", &tokens.worker.as_bytes()[60..]),
        ("manager token", &tokens.manager.as_bytes()[60..]),
        ("secret", b"hunter2hunter2"),
        ("root", &authority.root.cert),
    ];
    let mut files = 0;
    for entry in std::fs::read_dir(world.dir.path()).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            continue;
        }
        files += 1;
        let bytes = std::fs::read(&path).expect("read");
        for (what, secret) in secrets {
            // A fragment is enough for an attacker who knows what to look for.
            let part = &secret[..16.min(secret.len())];
            let shown = bytes.windows(part.len()).any(|window| window == part);
            assert!(!shown, "{} shows the {what}", path.display());
        }
    }
    assert!(files >= 2, "the database and the keys");
    assert!(node_seals(world.dir.path(), None).is_err());
    assert!(node_seals(world.dir.path(), Some(&key)).is_ok_and(|seals| !seals.is_empty()));
}

#[tokio::test]
async fn an_init_interrupted_after_its_key_was_encrypted_can_be_repeated() {
    let cluster = ClusterSpec { autolock: true, ..ClusterSpec::default() };
    let genesis = Genesis { cluster, ..Genesis::default() };
    let world = World::with(genesis.clone()).await;
    world.manager.shutdown().await;
    let again = Manager::bootstrap(config(world.dir.path()), genesis.clone()).await;
    let error = again.err().expect("the swarm is there");
    assert!(error.message.contains("has manager data"), "{error}");
    std::fs::remove_file(world.dir.path().join(crate::storage::DB_FILE)).expect("removed");
    let again = Manager::bootstrap(config(world.dir.path()), genesis).await.expect("founded");
    again.shutdown().await;
}
