use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use skep_api::ClusterSpec;

use super::*;

#[tokio::test]
async fn nodes_of_a_swarm_authenticate_each_other_and_their_roles() {
    let swarm = Swarm::new().await;
    let manager = swarm.first();
    let worker = swarm.joined("worker", NodeRole::Worker).await;
    let seen = shake(&worker, &manager, "swarm-manager").await.expect("connected");
    assert_eq!(seen, Caller::Node(worker.current().peer));
    let seen = shake(&manager, &worker, &worker.current().peer.node.to_string()).await;
    assert_eq!(seen, Ok(Caller::Node(manager.current().peer)));
    // A worker can't pass for a manager, nor for another node.
    for name in ["swarm-manager", "swarm-ca", &manager.current().peer.node.to_string()] {
        let (client, _) = shake(&manager, &worker, name).await.expect_err("refused");
        assert!(
            client.contains("invalid peer certificate: certificate not valid for name"),
            "{client}"
        );
    }
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn a_client_without_a_certificate_is_anonymous_and_a_foreign_one_is_rejected() {
    let (swarm, other) = (Swarm::new().await, Swarm::new().await);
    let manager = swarm.first();
    let roots: Vec<_> = swarm.roots().into_iter().map(CertificateDer::from).collect();
    let trusted = tls::Trusted::new(&roots, None).expect("trusted");
    let clock = Arc::new(ValidationClock::new(Time::ZERO));
    let stranger = tls::anonymous_config(&trusted, &clock).expect("a config");
    assert_eq!(shake_with(stranger, &manager, "swarm-manager").await, Ok(Caller::Stranger));

    let foreign = other.joined("foreign", NodeRole::Manager).await;
    let (client, _) = shake(&foreign, &manager, "swarm-manager").await.expect_err("refused");
    assert!(client.contains("invalid peer certificate"), "{client}");
    // It trusts this swarm's root, but presents another swarm's certificate.
    let chain = foreign.current().chain.iter().cloned().map(CertificateDer::from).collect();
    let key = foreign.current().key.clone();
    let intruder = tls::client_config(&trusted, chain, &key, &clock).expect("a config");
    let (_, server) = shake_with(intruder, &manager, "swarm-manager").await.expect_err("refused");
    assert!(server.contains("invalid peer certificate"), "{server}");
    swarm.manager.shutdown().await;
    other.manager.shutdown().await;
}

#[tokio::test]
async fn a_certificate_without_its_key_is_worth_nothing() {
    let swarm = Swarm::new().await;
    let worker = swarm.joined("worker", NodeRole::Worker).await;
    let thief = NodeKey::generate().expect("a key");
    let stolen = pb::IssueResponse {
        chain: worker.current().chain.clone(),
        roots: swarm.roots(),
        ..Default::default()
    };
    let error = Identity::found(&swarm.directory("thief"), thief, stolen).err().expect("refused");
    assert!(error.message.contains("can't be used"), "{error}");
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn older_tls_versions_and_other_protocols_are_rejected() {
    let swarm = Swarm::new().await;
    let manager = swarm.first();
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0; 512], b"\x16\x03\x01\x02\x00garbage", b""]
    {
        let (mut near, far) = tokio::io::duplex(64 * 1024);
        near.write_all(garbage).await.expect("written");
        near.shutdown().await.expect("closed");
        assert!(manager.accept(far).await.is_err());
    }
    let roots: Vec<_> = swarm.roots().into_iter().map(CertificateDer::from).collect();
    let mut store = rustls::RootCertStore::empty();
    store.add(roots[0].clone()).expect("a root");
    let old = ClientConfig::builder_with_provider(Arc::new(skep_tls::provider()))
        .with_protocol_versions(&[&rustls::version::TLS12])
        .expect("known")
        .with_root_certificates(store)
        .with_no_client_auth();
    let (client, _) =
        shake_with(Arc::new(old), &manager, "swarm-manager").await.expect_err("refused");
    assert!(client.contains("ProtocolVersion"), "{client}");
    swarm.manager.shutdown().await;
}

/// A clock that a test sets.
fn set_clock(seen: Time) -> (Arc<AtomicU64>, Arc<ValidationClock>) {
    let wall = Arc::new(AtomicU64::new(0));
    let shown = wall.clone();
    let show = move || Time::from_secs(shown.load(Ordering::Relaxed));
    (wall, Arc::new(ValidationClock::with(seen, show)))
}

#[tokio::test]
async fn validation_uses_the_confirmed_time_when_the_clock_is_behind() {
    let hour = Duration::from_secs(3600);
    let cluster = ClusterSpec { node_cert_expiry: hour, ..ClusterSpec::default() };
    let swarm = Swarm::with(Genesis { cluster, ..Genesis::default() }).await;
    let (manager, worker) = (swarm.first(), swarm.joined("worker", NodeRole::Worker).await);
    let until = worker.current().validity.until;
    let roots: Vec<_> = swarm.roots().into_iter().map(CertificateDer::from).collect();
    let config = |clock: &Arc<ValidationClock>| {
        let trusted = tls::Trusted::new(&roots, None).expect("trusted");
        let chain = worker.current().chain.iter().cloned().map(CertificateDer::from).collect();
        tls::client_config(&trusted, chain, &worker.current().key, clock).expect("a config")
    };
    let (wall, clock) = set_clock(Time::ZERO);
    let name = "swarm-manager";
    assert!(
        shake_with(config(&clock), &manager, name).await.is_ok(),
        "a device that wakes in 1970"
    );
    wall.store(until.after(hour).since(Time::ZERO).as_secs(), Ordering::Relaxed);
    let (late, _) = shake_with(config(&clock), &manager, name).await.expect_err("refused");
    assert!(late.contains("certificate expired"), "{late}");
    // The clock goes back to 1970, but what was seen stays.
    let (_, clock) = set_clock(until.after(hour));
    let (late, _) = shake_with(config(&clock), &manager, name).await.expect_err("refused");
    assert!(late.contains("certificate expired"), "{late}");
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn behaviour_155_while_the_root_is_rotated_old_and_new_certificates_meet() {
    let swarm = Swarm::new().await;
    let old = swarm.first();
    let old_root = swarm.roots();
    swarm.rotate().await;
    let name = "swarm-manager";
    // This node joined during the rotation with a token for the old root, and trusts both roots.
    let new = swarm.joined("new", NodeRole::Manager).await;
    assert_eq!(new.current().issuer, Some(skep_manager::root_digest(&swarm.roots()[1])));
    assert_eq!(old.current().issuer, Some(skep_manager::root_digest(&old_root[0])));
    assert!(shake(&old, &new, name).await.is_ok() && shake(&new, &old, name).await.is_ok());

    // Midway through a rotation, one node has renewed and the other does not know of it.
    let caller = Caller::Node(old.current().peer);
    old.renew(swarm.ca(caller)).await.expect("renewed");
    assert_eq!(old.current().roots, swarm.roots());
    let late = swarm.joined("late", NodeRole::Worker).await;
    let late_files = files::Files::new(&swarm.directory("late"));
    let stored = late_files.load(&[], skep_manager::locked).expect("read").expect("there");
    let late_old = credentials(stored.key, stored.chain, old_root.clone(), &late.clock);
    let late_old = late_old.expect("what it has leads to the old root by the one signed across");
    assert_eq!(late_old.issuer, None, "but comes from one that it does not know");
    assert!(shake_with(late_old.client, &old, name).await.is_ok());

    // After the rotation, only the new root is trusted, so an old certificate is rejected.
    let next = swarm.roots()[1..].to_vec();
    old.trust(&next).expect("its certificate comes from there");
    new.trust(&next).expect("its certificate comes from there");
    assert!(shake(&old, &new, name).await.is_ok() && shake(&new, &old, name).await.is_ok());
    assert!(shake(&late, &old, name).await.is_ok(), "one that was issued meanwhile");
    swarm.manager.shutdown().await;
}

#[tokio::test]
async fn roots_that_the_nodes_own_certificate_does_not_lead_to_are_not_taken() {
    let (swarm, other) = (Swarm::new().await, Swarm::new().await);
    let node = swarm.first();
    let error = node.trust(&other.roots()).expect_err("refused");
    assert!(error.message.contains("does not chain to a trusted root"), "{error}");
    node.trust(&[]).expect("nothing was said");
    assert_eq!(node.current().roots, swarm.roots());
    swarm.manager.shutdown().await;
    other.manager.shutdown().await;
}

#[tokio::test]
async fn a_root_that_two_swarms_share_does_not_make_them_one() {
    let swarm = Swarm::new().await;
    let manager = swarm.first();
    let roots: Vec<_> = swarm.roots().into_iter().map(CertificateDer::from).collect();
    let elsewhere = tls::Trusted::new(&roots, Some(Id::from_u128(4711))).expect("trusted");
    let clock = Arc::new(ValidationClock::new(Time::ZERO));
    let config = tls::anonymous_config(&elsewhere, &clock).expect("a config");
    let (client, _) = shake_with(config, &manager, "swarm-manager").await.expect_err("refused");
    assert!(client.contains("ApplicationVerificationFailure"), "{client}");
    swarm.manager.shutdown().await;
}
