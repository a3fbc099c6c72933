//! Damaged blobs are noticed and replaced.

use std::fs;

use skep_images::{Auth, Silent};

use crate::published::{Repository, tar};
use crate::wasm::{TestStore, command, plain};

#[tokio::test]
async fn a_pull_repairs_any_damaged_or_missing_blob() {
    let mut repository = Repository::default();
    repository.scratch(&[tar(&[("app", &command(""))])]);
    let (test, auth) = (TestStore::new(plain()), Auth::FromConfig);
    let image = test.store.resolve(&repository.serve().await, &auth).await.unwrap();
    let blobs = test.store.all_blobs_of(&image.digest);
    assert_eq!(blobs.len(), 4, "manifest, config, component and layer");
    for (blob, remove) in blobs.iter().flat_map(|blob| [(blob, false), (blob, true)]) {
        let path = test.store.blob(blob).unwrap();
        let content = fs::read(&path).unwrap();
        if remove { fs::remove_file(&path) } else { fs::write(&path, vec![0; content.len()]) }
            .unwrap();
        assert!(!test.store.is_intact(&image.pinned).await);
        test.store.pull(&image.pinned, &auth, &Silent).await.unwrap();
        assert_eq!(fs::read(&path).unwrap(), content);
    }
}

#[tokio::test]
async fn damaged_files_are_never_unpacked_and_a_load_repairs_them() {
    let (test, files) = (TestStore::new(plain()), tar(&[("page", b"good")]));
    let upload = [files.clone(), command("")].concat();
    let load = || test.store.load_with_files("web:1", files.len() as u64, upload.as_slice());
    let layer = test.store.all_blobs_of(&load().await.unwrap().digest)[3];
    fs::write(test.store.blob(&layer).unwrap(), tar(&[("page", b"evil")])).unwrap();
    assert!(test.store.runnable("web:1").await.unwrap_err().to_string().contains("is damaged"));
    load().await.unwrap();
    let image = test.store.runnable("web:1").await.unwrap();
    assert_eq!(fs::read(image.parts[0].files.as_ref().unwrap().join("page")).unwrap(), b"good");
}
