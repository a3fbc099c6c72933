//! The parsers that a node uses to join and to start, with mutated input.

use super::*;
use crate::identity::certificate::{read_peer, validity_of};
use crate::identity::files::Files;

#[test]
fn fuzz_addresses_and_resources() {
    let addresses = ["192.0.2.1:2377", "[2001:db8::1]:2377", "192.0.2.1"];
    skep_fuzz::text(&addresses, |text| crate::addr::listen(text).is_ok());
    skep_fuzz::text(&addresses, |text| crate::identity::remote_address(text).is_ok());
    skep_fuzz::text(&["gpu=2", "gpu=a gpu=b"], |text| {
        crate::generic_resources(&text.split(' ').map(str::to_owned).collect::<Vec<_>>()).is_ok()
    });
}

#[tokio::test]
async fn fuzz_certificates_and_their_files() {
    let swarm = Swarm::new().await;
    let worker = swarm.joined("worker", NodeRole::Worker).await.current();
    skep_fuzz::bytes(&worker.chain[..1], |der| validity_of(der).is_ok() && read_peer(der).is_ok());
    let request = worker.key.request().expect("a request");
    skep_fuzz::bytes(&[request], |request| swarm.manager.issue_own(request).is_ok());

    let dir = swarm.directory("worker");
    let path = dir.join("node.pem");
    skep_fuzz::bytes(&[std::fs::read(&path).expect("read")], |bytes| {
        std::fs::remove_file(&path).and_then(|()| std::fs::write(&path, bytes)).expect("written");
        Files::new(&dir).load(&[], skep_manager::locked).is_ok()
    });
    swarm.manager.shutdown().await;
}
