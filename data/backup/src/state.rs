//! The plaintext of a state object: one line of JSON, and then a file like that of
//! `skep swarm backup`, without images. Their blobs are objects of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Read};

use serde::{Deserialize, Serialize};
use skep_api::{Digest, Error, ErrorKind, Id, Node, Result};

/// The header lists names and digests: 100 bytes for each of 300,000 objects.
const HEADER_BYTES_MAX: u64 = 32 << 20;

/// What a client needs to know about a state without decoding it.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StateHeader {
    /// The key of the file that follows.
    pub key: String,
    /// The sets that the swarm was restored from, newest first.
    pub earlier_sets: Vec<String>,
    /// The images that are loaded, or that services need.
    pub images: Vec<StateImage>,
    /// The IDs of the tenants.
    pub tenants: BTreeSet<String>,
    /// The names of the stores.
    pub stores: BTreeSet<String>,
    /// The chosen volumes, each with its node.
    pub volumes: BTreeSet<(String, Id<Node>)>,
    /// Digests of everything that gives access to the swarm, from feature level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<BTreeSet<Digest>>,
    /// For each moved volume, the nodes that it has left, each with the one that has its data.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub moves: BTreeMap<String, BTreeMap<Id<Node>, Id<Node>>>,
    /// Those of `volumes` that were earlier copies, which tasks had left behind.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub earlier: BTreeSet<(String, Id<Node>)>,
    /// Those of `volumes` that only a scale-down or a removed service had left.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leftovers: BTreeSet<(String, Id<Node>)>,
    /// Each volume and store that was not backed up, with its place and the reason, for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<String>,
}

/// An image whose blobs are in the set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateImage {
    /// The digest of its manifest.
    pub digest: Digest,
    /// Its names. An image that only a service refers to has none.
    pub names: Vec<String>,
    /// The size of each blob, the manifest included.
    pub blobs: BTreeMap<Digest, u64>,
}

impl StateImage {
    /// An image with these fields.
    pub fn new(digest: Digest, names: Vec<String>, blobs: BTreeMap<Digest, u64>) -> Self {
        Self { digest, names, blobs }
    }
}

impl StateHeader {
    /// The first line of the plaintext.
    pub fn encode(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("all map keys are strings");
        line.push(b'\n');
        line
    }

    /// Reads the first line of the plaintext.
    pub fn read(plaintext: &mut dyn BufRead) -> Result<Self> {
        let damaged = |why: String| Error::new(ErrorKind::FailedPrecondition, why);
        let mut line = Vec::new();
        let read = Read::take(plaintext, HEADER_BYTES_MAX).read_until(b'\n', &mut line);
        read.map_err(|error| damaged(error.to_string()))?;
        // The parser's error could quote the key.
        serde_json::from_slice(&line).map_err(|_| damaged("it is not a swarm's state".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_a_header_is_stable() {
        let (digest, node) = (Digest([1; 32]), Id::<Node>::from_u128(1));
        let line = format!(
            "{{\"key\":\"k\",\"earlier_sets\":[\"e\"],\"images\":[{{\"digest\":\"{digest}\",\
             \"names\":[\"web:1\"],\"blobs\":{{\"{digest}\":7}}}}],\"tenants\":[\"t\"],\
             \"stores\":[\"shop/default\"],\
             \"volumes\":[[\"shop_data\",\"{node}\"]]}}\n"
        );
        let plaintext = format!("{line}rest");
        let mut rest = plaintext.as_bytes();
        let header = StateHeader::read(&mut rest).unwrap();
        for newer in [
            include_str!("../../../tests/golden/level-7.state-header.json"),
            include_str!("../../../tests/golden/level-11.state-header.json"),
        ] {
            assert_eq!(
                StateHeader::read(&mut newer.as_bytes()).unwrap().encode(),
                newer.as_bytes()
            );
        }
        let moved = line.replace("]]}", &format!(r#"]],"moves":{{"a":{{"{node}":"{node}"}}}}}}"#));
        assert_eq!(StateHeader::read(&mut moved.as_bytes()).unwrap().encode(), moved.as_bytes());
        assert_eq!((header.encode(), rest), (line.into_bytes(), &b"rest"[..]));
        assert!(StateHeader::read(&mut &b"{}\n"[..]).is_err());
    }
}
