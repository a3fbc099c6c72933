//! The swarm and its nodes, changed as Docker's clients do it (semantics part 13.2).

use serde_json::{Value, json};
use skep_api::{Digest, Node};
use skep_wire::pb;

use super::{active, get, inactive, manager, send};
use crate::fake::Fake;

/// A root that Docker Swarm issued, and its digest.
const ROOT: &str = "-----BEGIN CERTIFICATE-----
MIIBajCCARCgAwIBAgIUWS76uNDogoY4BkrxcqR464VoAzEwCgYIKoZIzj0EAwIw
EzERMA8GA1UEAxMIc3dhcm0tY2EwHhcNMjYxMTIxMDE1NjAwWhcNNDYxMTE2MDE1
NjAwWjATMREwDwYDVQQDEwhzd2FybS1jYTBZMBMGByqGSM49AgEGCCqGSM49AwEH
A0IABIfhVcwWLwdF13t1pr2Trs7TOQzL5mMPPlCDeIhvjyc2soJhNfQJCVpFktw7
sk8aczZ0gK5fU/rfL0Z7ihKr3GCjQjBAMA4GA1UdDwEB/wQEAwIBBjAPBgNVHRMB
Af8EBTADAQH/MB0GA1UdDgQWBBTWaDtX0s3OMJ8VnunMAQokGC09TDAKBggqhkjO
PQQDAgNIADBFAiBS/B0cnC5efAu0stbeY98qT0Z4gN66T/ba2sADuUyeUQIhAJy5
ra3GF1MgHijZOzlMkiADIGv24B+E3xLeVSiQMAgN
-----END CERTIFICATE-----
";

fn message(body: &str) -> String {
    let body: Value = serde_json::from_str(body).expect("JSON");
    body["message"].as_str().expect("a message").to_owned()
}

#[tokio::test]
async fn a_swarm_is_created_joined_left_and_unlocked() {
    let fake = inactive();
    let init = json!({ "AdvertiseAddr": "10.99.0.1", "Availability": "drain", "Spec": null });
    let (status, body) = send(&fake, "POST", "/v1.49/swarm/init", &init).await;
    assert_eq!((status, body.as_str()), (200, "\"0000000000000000000000002\"\n"));
    let join = json!({ "RemoteAddrs": ["10.99.0.9:2377", "10.99.0.1:2377"], "JoinToken": "t" });
    let (status, body) = send(&fake, "POST", "/swarm/join", &join).await;
    assert_eq!((status, body.as_str()), (200, ""));
    let (status, body) = send(&fake, "POST", "/swarm/leave?force=1", &json!({})).await;
    assert_eq!((status, body.as_str()), (200, ""));
    let mut locked = fake.clone();
    locked.info.state = "locked".to_owned();
    locked.key = "SWMKEY-1-x".to_owned();
    let key = json!({ "UnlockKey": "SWMKEY-1-x" });
    let (status, body) = send(&locked, "POST", "/swarm/unlock", &key).await;
    assert_eq!((status, body.as_str()), (200, ""));
    let asked = [
        "init at 10.99.0.1: Drain",
        "join 10.99.0.9:2377 with t",
        "join 10.99.0.1:2377 with t",
        "leave",
        "unlock",
    ];
    assert_eq!(fake.asked.words(), asked);
}

#[tokio::test]
async fn an_update_changes_settings_then_rotates_what_it_names() {
    let fake = active();
    let (status, swarm) = get(fake.clone(), "/swarm").await;
    assert_eq!(status, 200);
    let mut spec = swarm["Spec"].clone();
    spec["Orchestration"]["TaskHistoryRetentionLimit"] = json!(3);
    let path = "/swarm/update?version=1&rotateWorkerToken=true&rotateManagerToken=false";
    let (status, body) = send(&fake, "POST", path, &spec).await;
    assert_eq!((status, body.as_str()), (200, ""));
    spec["CAConfig"]["ForceRotate"] = json!(1);
    let path = "/swarm/update?version=1&rotateManagerToken=1&rotateManagerUnlockKey=true";
    assert_eq!(send(&fake, "POST", path, &spec).await.0, 200);
    let asked = [
        "settings of 1: limit 3, pool ''",
        "rotate the token of a Worker",
        "settings of 1: limit 3, pool ''",
        "rotate the token of a Manager",
        "rotate the unlock key",
        "rotate the root to a new one",
    ];
    assert_eq!(fake.asked.words(), asked);
}

#[tokio::test]
async fn nodes_are_changed_and_removed() {
    let fake = active();
    let spec = json!({ "Labels": {}, "Role": "manager", "Availability": "pause" });
    let path = format!("/nodes/{}/update?version=17", manager().id);
    assert_eq!(send(&fake, "POST", &path, &spec).await, (200, String::new()));
    assert_eq!(send(&fake, "DELETE", "/nodes/node1?force=1", &json!({})).await.0, 200);
    assert_eq!(fake.asked.words(), ["node of 17: Pause", "remove node node1"]);
}

#[tokio::test]
async fn the_unlock_key_is_empty_without_autolock() {
    let mut fake = active();
    let (status, key) = get(fake.clone(), "/swarm/unlockkey").await;
    assert_eq!((status.as_u16(), key), (200, json!({ "UnlockKey": "" })));
    fake.key = "SWMKEY-1-x".to_owned();
    let (_, key) = get(fake, "/swarm/unlockkey").await;
    assert_eq!(key, json!({ "UnlockKey": "SWMKEY-1-x" }));
}

/// The node, the request and the response.
type Refusal<'a> = (&'a Fake, &'a str, &'a str, &'a Value, u16, &'a str);

async fn refused(cases: &[Refusal<'_>]) {
    for (fake, method, path, body, status, text) in cases {
        let (answered, body) = send(fake, method, path, body).await;
        let found = (answered, message(&body));
        assert_eq!(found, (*status, (*text).to_owned()), "{method} {path}");
    }
}

#[tokio::test]
async fn refusals_of_the_swarm_have_dockers_statuses_and_change_nothing() {
    let active = active();
    let mut locked = inactive();
    locked.info.state = "locked".to_owned();
    locked.key = "SWMKEY-1-x".to_owned();
    locked.asked = active.asked.clone();
    let key = json!({ "UnlockKey": "SWMKEY-1-y" });
    let none = json!({});
    let cases: &[Refusal<'_>] = &[
        (&active, "POST", "/swarm/init", &none, 503, "This node is already part of a swarm."),
        (
            &active,
            "POST",
            "/swarm/init",
            &json!({ "Availability": "x" }),
            400,
            "invalid Availability: \"x\"",
        ),
        (&active, "POST", "/swarm/join", &none, 400, "at least 1 RemoteAddr is required to join"),
        (
            &active,
            "POST",
            "/swarm/leave",
            &none,
            503,
            "You are attempting to leave the swarm on a node that is participating as a manager.",
        ),
        (&active, "POST", "/swarm/unlock", &key, 409, "swarm is not locked"),
        (
            &locked,
            "POST",
            "/swarm/unlock",
            &key,
            401,
            "swarm could not be unlocked: invalid key provided",
        ),
        (&locked, "GET", "/swarm/unlockkey", &none, 503, "This node is not a swarm manager."),
        (
            &active,
            "POST",
            "/swarm/update",
            &none,
            400,
            "invalid swarm version '': strconv.ParseUint: parsing \"\": invalid syntax",
        ),
        (
            &active,
            "POST",
            "/swarm/update?version=9&rotateWorkerToken=true",
            &none,
            500,
            "update out of sequence",
        ),
        (
            &active,
            "POST",
            "/swarm/update?version=1&rotateManagerToken=x",
            &none,
            400,
            "invalid value for rotateManagerToken: x",
        ),
    ];
    refused(cases).await;
    assert_eq!(active.asked.words(), Vec::<String>::new());
    let join = json!({ "RemoteAddrs": ["10.99.0.1:2377", "10.99.0.2:2377"], "JoinToken": "bad" });
    let (status, body) = send(&active, "POST", "/swarm/join", &join).await;
    assert_eq!((status, message(&body).as_str()), (400, "invalid join token"));
    // A token that one manager refuses is refused by all.
    assert_eq!(active.asked.words(), ["join 10.99.0.1:2377 with bad"]);
}

#[tokio::test]
async fn refusals_of_nodes_have_dockers_statuses_and_change_nothing() {
    let active = active();
    let spec = json!({ "Role": "manager", "Availability": "active" });
    let demoted = json!({ "Role": "worker", "Availability": "active" });
    let none = json!({});
    let cases: &[Refusal<'_>] = &[
        (
            &active,
            "POST",
            "/nodes/node1/update",
            &spec,
            400,
            "invalid node version '': strconv.ParseUint: parsing \"\": invalid syntax",
        ),
        (&active, "POST", "/nodes/node1/update?version=17", &none, 400, "invalid Role: \"\""),
        (
            &active,
            "POST",
            "/nodes/node1/update?version=17",
            &demoted,
            400,
            "attempting to demote the last manager of the swarm",
        ),
        (&active, "POST", "/nodes/x/update?version=1", &spec, 404, "node x not found"),
        (&active, "DELETE", "/nodes/x", &none, 404, "node x not found"),
        (
            &active,
            "DELETE",
            "/nodes/node1",
            &none,
            400,
            "node node1 is not down and can't be removed",
        ),
    ];
    refused(cases).await;
    assert_eq!(active.asked.words(), Vec::<String>::new());
}

/// A node that reports its issuer.
fn certified(node: Node, issuer: Digest) -> pb::Node {
    let mut node = node;
    node.description.issuer = Some(issuer);
    (&node).into()
}

#[tokio::test]
async fn a_node_shows_the_swarms_root_or_another() {
    let digest = "sha256:ac444880bcd9f0003a5e08596eb48cb927c3124a582d16a898167ab00d9a9d91";
    let mut fake = active();
    fake.root = pb::RootCaState { cert: ROOT.to_owned(), rotating: true, ..Default::default() };
    let old = Node { id: skep_api::Id::from_u128(8), ..manager() };
    fake.nodes = vec![
        certified(manager(), digest.parse().expect("a digest")),
        certified(old, Digest([1; 32])),
    ];
    let (_, swarm) = get(fake.clone(), "/swarm").await;
    assert_eq!(swarm["RootRotationInProgress"], true);
    assert_eq!(swarm["TLSInfo"]["TrustRoot"], ROOT);
    let (_, nodes) = get(fake.clone(), "/nodes").await;
    assert_eq!(nodes[0]["Description"]["TLSInfo"], swarm["TLSInfo"]);
    assert_eq!(nodes[0]["ManagerStatus"]["Reachability"], "reachable");
    assert_ne!(nodes[1]["Description"]["TLSInfo"], swarm["TLSInfo"]);
    assert_eq!(
        nodes[1]["Description"]["TLSInfo"]["CertIssuerSubject"],
        "MBMxETAPBgNVBAMTCHN3YXJtLWNh"
    );
    assert_eq!(nodes[1]["ManagerStatus"]["Reachability"], "unreachable");
    let (_, info) = get(fake, "/info").await;
    let warnings = &info["Warnings"];
    assert_eq!(*warnings, info["Swarm"]["Warnings"]);
    assert!(warnings.to_string().contains("two-manager configuration"), "{warnings}");
}
