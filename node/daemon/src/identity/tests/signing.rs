use super::*;

#[tokio::test]
async fn only_signatures_of_managers_are_accepted() {
    let (swarm, other) = (Swarm::new().await, Swarm::new().await);
    let (manager, stranger) = (swarm.first(), other.first());
    let worker = swarm.joined("worker", NodeRole::Worker).await;
    let judge = worker.current();
    let proof = manager.current().sign(b"made").expect("signed");
    judge.check_manager(b"made", &proof).expect("believed");

    let refused = |bytes: &[u8], proof: &pb::CodeProof| {
        judge.check_manager(bytes, proof).expect_err("refused").message
    };
    assert_eq!(refused(b"mode", &proof), "the signature does not match");
    for (who, why) in [(&worker, "not valid for name"), (&stranger, "it is not a manager's")] {
        let theirs = who.current().sign(b"made").expect("signed");
        let message = refused(b"made", &theirs);
        assert!(message.contains(why), "{message}");
        // The forger has a manager's certificate, but not its key.
        let stolen = pb::CodeProof { chain: proof.chain.clone(), ..theirs };
        assert_eq!(refused(b"made", &stolen), "the signature does not match");
    }
    assert_eq!(refused(b"made", &pb::CodeProof::default()), "it is not signed");
    swarm.manager.shutdown().await;
    other.manager.shutdown().await;
}
