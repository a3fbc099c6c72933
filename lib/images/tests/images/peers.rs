//! Image transfers between the stores of a swarm.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use parking_lot::Mutex;
use skep_api::Digest;
use skep_images::{BlobSource, Pieces};

use crate::wasm::{TestStore, command, plain, shown};

/// A store as a source, which may serve wrong content.
struct Peer {
    blobs: BTreeMap<Digest, Vec<u8>>,
    asked: Mutex<usize>,
}

#[async_trait]
impl BlobSource for Peer {
    async fn read(&self, digest: Digest) -> std::io::Result<Pieces> {
        *self.asked.lock() += 1;
        let blob = self.blobs.get(&digest).cloned();
        let blob = blob.ok_or_else(|| std::io::Error::other("it has no such blob"))?;
        let pieces: Vec<_> =
            blob.chunks(7).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        Ok(futures_util::stream::iter(pieces).boxed())
    }
}

/// An image that one store has, and the store as others see it.
async fn peer() -> (Digest, [Digest; 3], Peer) {
    let one = TestStore::new(plain());
    let info = one.store.load("web:1.0", command("a").as_slice()).await.expect("loaded");
    let digests = one.store.blobs_of(&info.digest).expect("here");
    let read = |digest: &Digest| {
        let path = one.store.blob(digest).expect("a blob of an image");
        (*digest, std::fs::read(path).expect("read"))
    };
    let blobs = digests.iter().map(read).collect();
    (info.digest, digests, Peer { blobs, asked: Mutex::new(0) })
}

#[tokio::test]
async fn an_image_is_taken_over_under_its_name_and_only_once() {
    let (image, _, peer) = peer().await;
    let two = TestStore::new(plain());
    assert!(!two.store.holds(&image));
    let info = two.store.adopt(image, Some("web:1.0"), &peer).await.expect("adopted");
    assert_eq!((info.digest, info.tags.as_slice()), (image, &["web:1.0".to_owned()][..]));
    assert!(two.store.component(&format!("web:1.0@{image}")).is_some());
    assert_eq!(two.store.loaded("web:1.0").map(|(name, _)| name).as_deref(), Some("web:1.0"));
    let asked = *peer.asked.lock();
    two.store.adopt(image, None, &peer).await.expect("it is here");
    let again = *peer.asked.lock() - asked;
    assert!(again <= 2, "the component is not fetched again: {again}");
}

#[tokio::test]
async fn data_from_a_peer_is_verified_and_discarded_if_invalid() {
    let (image, [_, _, component], honest) = peer().await;
    let two = TestStore::new(plain());
    for (what, lie) in [
        ("another", command("b")),
        ("short", honest.blobs[&component][..10].to_vec()),
        ("long", [honest.blobs[&component].clone(), vec![0; 9]].concat()),
    ] {
        let mut peer = Peer { blobs: honest.blobs.clone(), asked: Mutex::new(0) };
        peer.blobs.insert(component, lie);
        let error = two.store.adopt(image, Some("web:1.0"), &peer).await.expect_err(what);
        assert!(!skep_api::Error::from(error).message.is_empty());
        assert!(!two.store.holds(&image) && two.store.list().is_empty(), "{what}");
    }
    let silent = Peer { blobs: BTreeMap::new(), asked: Mutex::new(0) };
    let error = two.store.adopt(image, Some("web:1.0"), &silent).await.expect_err("nothing");
    let text = "Unavailable: cannot fetch `web:1.0` from the managers: it has no such blob; ";
    assert_eq!(shown(error), text);
    two.store.adopt(image, Some("web:1.0"), &honest).await.expect("an honest one");
}
