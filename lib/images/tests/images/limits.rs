//! Each limit on manifests, layers and archives is exceeded and named.

use serde_json::json;

use crate::published::{CONTAINER, Repository, TAR, gzip, tar};
use crate::wasm::{TestStore, plain, shown};

/// The header of an entry that claims that size.
fn header(kind: tar::EntryType, size: u64) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_path("a").expect("a path");
    header.set_size(size);
    header.set_cksum();
    header.as_bytes().to_vec()
}

fn endless_name() -> Vec<u8> {
    [header(tar::EntryType::GNULongName, 1 << 32), vec![b'a'; 1 << 20]].concat()
}

#[tokio::test]
async fn unpacking_is_bounded() {
    let many = gzip(&header(tar::EntryType::Fifo, 0).repeat(1000)).repeat(101);
    for (layer, reason) in [
        (header(tar::EntryType::Regular, 3 << 30), "larger than 2GiB"),
        (many, "more than 100000 files"),
        (endless_name(), "header is larger than 64KiB"),
        (tar(&[(&["a"; 65].join("/"), b"")]), "more than 64 levels"),
        (tar(&[("up -> ..", b""), ("up/x", b"")]), "passes through a file or a link"),
        (tar(&[("app -> ../../images.json", b"")]), "entrypoint `/app` is not in the image"),
    ] {
        let mut repository = Repository::default();
        repository.scratch(&[layer]);
        repository.assert_refused(reason).await;
    }
}

#[tokio::test]
async fn manifests_are_bounded() {
    let mut repository = Repository::default();
    let mut manifest = repository.scratch(&vec![Vec::new(); 1001]);
    repository.assert_refused("more than 1000 layers").await;
    for _ in 0..5 {
        manifest = repository.index(&[manifest]);
    }
    repository.assert_refused("nested more than 4 deep").await;
    let mut layer = repository.blob(TAR, "");
    layer["size"] = json!(i64::MAX);
    repository.image(CONTAINER, &json!({"config": {"Cmd": ["a.wasm"]}}), &vec![layer; 3]);
    repository.assert_refused("larger than 1073741824 bytes").await;
}

#[tokio::test]
async fn archives_are_bounded() {
    let manifests = vec![Repository::default().blob("a/b", ""); 4097];
    let index = json!({"schemaVersion": 2, "manifests": manifests}).to_string();
    for (archive, reason) in [
        (endless_name(), "header is larger than 64KiB"),
        (header(tar::EntryType::Directory, 0).repeat(4097), "more than 4096 files"),
        (tar(&[("index.json", index.as_bytes())]), "more than 4096 images"),
        (tar(&[("index.json", &vec![b' '; (4 << 20) + 1])]), "larger than 4194304 bytes"),
    ] {
        let test = TestStore::new(plain());
        let error = shown(test.store.load_archive(archive.as_slice()).await.expect_err(reason));
        assert!(error.contains(reason), "{error}");
        assert_eq!(test.files("partial"), 0);
    }
}
