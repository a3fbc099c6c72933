use futures_util::StreamExt;

use super::*;

#[tokio::test]
async fn a_stored_identity_is_private_and_loads_again() {
    let swarm = Swarm::new().await;
    let dir = swarm.directory("first");
    assert!(load(&dir, &[]).expect("read").is_none());
    let first = swarm.first();
    for name in ["node.pem", "roots.pem"] {
        let mode = std::fs::metadata(dir.join(name)).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    let mode = std::fs::metadata(&dir).expect("there").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    let again = load(&dir, &[]).expect("read").expect("there");
    let (before, after) = (first.current(), again.current());
    assert_eq!((before.peer, before.issuer), (after.peer, after.issuer));
    assert_eq!((&before.chain, &before.roots), (&after.chain, &after.roots));
    assert!(before.key == after.key);
    again.check_expiry().expect("it is new");
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn damaged_foreign_and_newer_files_are_named_and_not_touched() {
    let swarm = Swarm::new().await;
    let dir = swarm.directory("first");
    swarm.first();
    let good = std::fs::read_to_string(dir.join("node.pem")).expect("read");
    let cut = &good[..good.len() / 2];
    let other = good.replace("skep node 1\n", "skep node 2\n");
    let key = good.find("-----BEGIN PRIVATE KEY").expect("a key");
    for bad in ["", "photo", cut, &other, &good[..key], &good.replace("CERTIFICATE", "PUZZLE")] {
        std::fs::write(dir.join("node.pem"), bad).expect("written");
        let error = load(&dir, &[]).err().expect("refused");
        assert!(error.hint.is_some(), "{error}");
        assert_eq!(std::fs::read_to_string(dir.join("node.pem")).expect("read"), bad);
    }
    std::fs::write(dir.join("node.pem"), &good).expect("written");
    for bad in ["", "skep roots 1\n"] {
        std::fs::write(dir.join("roots.pem"), bad).expect("written");
        let again = load(&dir, &[]).expect("the spare is read").expect("there");
        assert_eq!(again.current().roots, swarm.roots());
    }
    for name in ["roots.pem", "roots.pem.spare"] {
        std::fs::remove_file(dir.join(name)).expect("removed");
    }
    assert!(load(&dir, &[]).is_err(), "without roots");
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn the_confirmed_time_is_stored() {
    let swarm = Swarm::new().await;
    let (manager, worker) = (swarm.first(), swarm.joined("worker", NodeRole::Worker).await);
    let connected = shake(&worker, &manager, "swarm-manager").await.expect("connected");
    assert!(matches!(connected, Caller::Node(_)));
    let seen = swarm.directory("first").join("seen");
    let stored = async {
        while !seen.exists() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LIMIT, stored).await.expect("stored");
    let files = files::Files::new(&swarm.directory("first"));
    assert!(files.seen() > Time::from_secs(1_700_000_000));
    std::fs::write(&seen, "nonsense").expect("written");
    assert_eq!(files.seen(), Time::ZERO, "what can't be read is nothing");
    swarm.manager.shutdown().await;
}

fn desired(swarm: &Swarm, role: NodeRole, renew: bool) -> Option<DesiredCertificate> {
    Some(DesiredCertificate { role, roots: swarm.roots(), renew })
}

/// Waits until the identity is as it should be.
async fn until(identity: &Identity, what: &str, is: impl Fn(&Credentials) -> bool) {
    let mut watch = identity.watch();
    let wait = watch.wait_for(|credentials| is(credentials));
    tokio::time::timeout(LIMIT, wait).await.unwrap_or_else(|_| panic!("{what}")).expect("there");
}

#[tokio::test]
async fn a_node_renews_when_the_root_is_rotated_and_then_trusts_the_next_one_only() {
    let swarm = Swarm::new().await;
    let node = swarm.joined("node", NodeRole::Worker).await;
    let peer = node.current().peer;
    let ca = swarm.ca(Caller::Node(peer));
    let updates = watch::Sender::new(None);
    let stop = CancellationToken::new();
    let manager = move || Some(ca.clone());
    let keeping = keep_renewed(node.clone(), updates.subscribe(), manager, stop.clone());
    let keeping = tokio::spawn(keeping);

    swarm.rotate().await;
    let next = skep_manager::root_digest(&swarm.roots()[1]);
    updates.send_replace(desired(&swarm, NodeRole::Worker, false));
    until(&node, "knows both roots", |now| now.roots.len() == 2).await;
    assert_ne!(node.current().issuer, Some(next), "its turn has not come");
    updates.send_replace(desired(&swarm, NodeRole::Worker, true));
    until(&node, "renewed", |now| now.issuer == Some(next)).await;

    let mut over = desired(&swarm, NodeRole::Worker, false).expect("told");
    over.roots.remove(0);
    updates.send_replace(Some(over));
    until(&node, "over", |now| now.roots.len() == 1 && now.issuer == Some(next)).await;
    stop.cancel();
    tokio::time::timeout(LIMIT, keeping).await.expect("it ends").expect("well");
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn each_reason_to_renew_applies_once() {
    let swarm = Swarm::new().await;
    let node = swarm.joined("node", NodeRole::Worker).await;
    let (now, half) = (node.now(), renewal::renewal_at(node.current().validity, 0));
    let why = |desired: Option<DesiredCertificate>, now| {
        renewal::renewal_reason(&node.current(), desired.as_ref(), now, 0)
    };
    assert_eq!(why(None, now), None, "no manager was heard");
    assert_eq!(why(None, half), Some("it expires soon"));
    assert_eq!(why(desired(&swarm, NodeRole::Worker, false), now), None);
    let promoted = desired(&swarm, NodeRole::Manager, false);
    assert_eq!(why(promoted, now), Some("the node's role changed"));
    assert_eq!(
        why(desired(&swarm, NodeRole::Worker, true), now),
        None,
        "it comes from there already"
    );
    swarm.rotate().await;
    node.trust(&swarm.roots()).expect("both");
    assert_eq!(why(desired(&swarm, NodeRole::Worker, false), now), None, "its turn has not come");
    let turn = desired(&swarm, NodeRole::Worker, true);
    assert_eq!(why(turn.clone(), now), Some("the root is rotated"));
    node.renew(swarm.ca(Caller::Node(node.current().peer))).await.expect("renewed");
    assert_eq!(why(turn, now), None, "managers have not heard yet that it is done");
    swarm.manager.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn renewals_back_off_if_they_never_yield_the_desired_certificate() {
    let swarm = Swarm::new().await;
    let node = swarm.joined("node", NodeRole::Worker).await;
    let ca = swarm.ca(Caller::Node(node.current().peer));
    let (_sender, desired) = watch::channel(desired(&swarm, NodeRole::Manager, false));
    let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let start = tokio::time::Instant::now();
    let manager = move || {
        sender.send(start.elapsed().as_secs()).expect("the test listens");
        Some(ca.clone())
    };
    let stop = CancellationToken::new();
    let keeping = tokio::spawn(keep_renewed(node.clone(), desired, manager, stop.clone()));
    for second in [0, 5, 15, 30, 50] {
        assert_eq!(requests.recv().await, Some(second));
    }
    stop.cancel();
    keeping.await.expect("it ends");
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn behaviour_153_a_managers_key_is_encrypted_while_the_swarm_is_autolocked() {
    let cluster = skep_api::ClusterSpec { autolock: true, ..Default::default() };
    let swarm = Swarm::with(Genesis { cluster, ..Genesis::default() }).await;
    let (dir, first) = (swarm.directory("first"), swarm.first());
    let seals = swarm.manager.node_seal();
    tokio::pin!(seals);
    let seal = seals.next().await.expect("told");
    assert!(seal.is_some(), "a swarm that is made autolocked is so at once");
    first.seal(seal.map(node_seal)).expect("sealed");
    let sealed = || {
        let text = std::fs::read_to_string(dir.join("node.pem")).expect("read");
        // One line of the key as the file encodes it.
        let key = pem::encode(&pem::Pem::new("PRIVATE KEY", first.current().key.pkcs8()));
        let line = key.lines().nth(1).expect("a line").to_owned();
        text.contains("SKEP SEALED KEY") && !text.contains(&line) && !text.contains("PRIVATE KEY")
    };
    assert!(sealed());
    first.renew(swarm.ca(Caller::Node(first.current().peer))).await.expect("renewed");
    assert!(sealed(), "a new key is sealed from the first moment on");

    let locked = load(&dir, &[]).err().expect("refused");
    assert_eq!(locked, skep_manager::locked());
    let unlock_key = swarm.manager.unlock_key().expect("autolocked");
    let directory = swarm.directory("manager");
    assert_eq!(skep_manager::node_seals(&directory, None).err(), Some(skep_manager::locked()));
    let opened = skep_manager::node_seals(&directory, Some(&unlock_key)).expect("unlocked");
    let again = load(&dir, &opened).expect("read").expect("there");
    assert!(again.current().key == first.current().key);
    // Another manager's keys cannot decrypt it.
    let other = Swarm::with(Genesis::default()).await;
    let foreign = skep_manager::node_seals(&other.directory("manager"), None).expect("read");
    assert!(load(&dir, &foreign).is_err());
    first.seal(None).expect("plaintext");
    assert!(!sealed() && load(&dir, &[]).is_ok());
    swarm.manager.shutdown().await;
    other.manager.shutdown().await;
}

#[tokio::test]
async fn a_promoted_nodes_key_is_not_saved_before_its_cipher_is_known() {
    let swarm = Swarm::new().await;
    let node = swarm.joined("node", NodeRole::Worker).await;
    let peer = node.current().peer;
    // Only a connected node is promoted.
    let dispatcher = tonic::service::Routes::new(swarm.manager.dispatcher_server());
    let dispatcher = memory::channel(as_from(Caller::Node(peer), dispatcher));
    let request = pb::SessionRequest {
        node_id: peer.node.to_string(),
        description: Some(pb::NodeDescription::default()),
        addr: String::new(),
        mesh_port: 0,
        start_id: 0,
    };
    let mut client = skep_wire::pb::dispatcher_client::DispatcherClient::new(dispatcher);
    let _session = client.session(request).await.expect("a session");
    let stored = swarm.manager.view().node(peer.node).expect("known").clone();
    let spec = skep_api::NodeSpec { role: NodeRole::Manager, ..stored.spec };
    let request = pb::UpdateNodeRequest {
        id: peer.node.to_string(),
        version: stored.meta.version,
        spec: Some((&spec).into()),
    };
    swarm.control().update_node(request).await.expect("promoted");

    let certified = async {
        while node.current().peer.role == NodeRole::Worker {
            node.renew(swarm.ca(Caller::Node(peer))).await.expect("renewed");
        }
    };
    tokio::time::timeout(LIMIT, certified).await.expect("in time");
    let again = || load(&swarm.directory("node"), &[]).expect("read").expect("there");
    assert_eq!(again().current().peer.role, NodeRole::Worker, "a start finds the worker");
    node.trust(&swarm.roots()).expect("nothing new");
    node.seal(None).expect("stored");
    assert!(again().current().key == node.current().key);
    assert_eq!(again().current().peer.role, NodeRole::Manager);
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn a_node_that_joins_as_a_manager_has_its_key_encrypted_before_it_has_anything_else() {
    let cluster = skep_api::ClusterSpec { autolock: true, ..Default::default() };
    let swarm = Swarm::with(Genesis { cluster, ..Genesis::default() }).await;
    let (key, issued) = swarm.issued(NodeRole::Manager).await;
    let dir = swarm.directory("second");
    let node = Identity::found(&dir, key, issued).expect("an identity");
    assert!(load(&dir, &[]).expect("read").is_none(), "it is on no disk yet");
    let control = tonic::service::Routes::new(swarm.manager.control_server());
    let control = memory::channel(as_from(Caller::Node(node.current().peer), control));
    let unlock_key = node.seal_to_join(control, parse_unlock_key).await.expect("told");
    assert_eq!(unlock_key, swarm.manager.unlock_key());
    assert_eq!(load(&dir, &[]).err(), Some(skep_manager::locked()));
    let seals = skep_manager::node_seals(&swarm.directory("none"), unlock_key.as_ref());
    let again = load(&dir, &seals.expect("no manager yet")).expect("opens");
    assert!(again.expect("there").current().key == node.current().key);
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn behaviour_152_an_expired_certificate_is_reported_with_its_fix() {
    let swarm = Swarm::new().await;
    let (dir, first) = (swarm.directory("first"), swarm.first());
    first.check_expiry().expect("it is new");
    let files = files::Files::new(&dir);
    let late = Arc::new(ValidationClock::new(first.current().validity.until));
    let stored = files.load(&[], skep_manager::locked).expect("read").expect("there");
    let again = Identity::start(files, late, stored).expect("it is who it was");
    let error = again.check_expiry().expect_err("refused");
    assert_eq!(
        error.message,
        "Swarm certificates have expired. To replace them, leave the swarm and join again."
    );
    // Its own manager issues a new certificate without requiring the old one.
    let key = NodeKey::generate().expect("a key");
    let issued = swarm.manager.issue_own(&key.request().expect("a request")).expect("issued");
    again.replace(key, issued).expect("replaced");
    swarm.manager.shutdown().await;
}
