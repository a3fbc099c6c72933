//! `tests/golden/level-7.copies` has the files of a member, which must stay readable.

use std::fs;
use std::path::Path;

use skep_replication::StateMachine;
use skep_wal::{End, StoreFile};

use super::STORE;
use super::copies::{Log, Node};
use crate::replicated::copy::Holder;
use crate::replicated::patch::patch_path;
use crate::replicated::set_aside;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/level-7.copies");

fn compare(written: &Path, golden: &Path) {
    if written.is_dir() {
        for name in fs::read_dir(written).unwrap().map(|entry| entry.unwrap().file_name()) {
            compare(&written.join(&name), &golden.join(&name));
        }
        return;
    }
    if std::env::var_os("UPDATE_EXPECT").is_some() && !golden.exists() {
        fs::create_dir_all(golden.parent().unwrap()).unwrap();
        fs::copy(written, golden).unwrap();
    }
    assert!(fs::read(written).ok() == fs::read(golden).ok(), "{}", golden.display());
}

#[tokio::test]
async fn a_copy_with_checksums_a_journal_and_a_patch_keeps_its_format() {
    let (node, mut log) = (Node::new(), Log::default());
    node.apply(log.with_store(STORE).write(1, (2, 0), (1, 1), End::Commit), 0).await;
    node.machine.with_copy(STORE, |copy, copies| copy.tear(4, &copies.index)).await.unwrap();
    node.hold(Some(Holder::Leading(1)));
    node.apply(log.write(1, (3, 0), (2, 2), End::Commit), 0).await;
    node.machine.sync().await.unwrap();
    // As after a crash at the end of a snapshot.
    let database = node.directory(STORE).join("sqlite.db");
    fs::rename(&database, patch_path(&node.directory(STORE), StoreFile::Sql)).unwrap();
    fs::write(database, [0; 512]).unwrap();
    set_aside::keep_store(&node.machine.0, STORE, 0).unwrap();
    compare(&set_aside::list(node.machine.0.index.directory())[0], Path::new(GOLDEN));

    let (copy, scratch) = (format!("{GOLDEN}/stores/{STORE}/0"), tempfile::tempdir().unwrap());
    let whole = crate::complete_store(copy.into(), scratch.path().to_owned()).await.unwrap();
    assert_eq!(fs::read(whole.join("sqlite.db")).unwrap(), [[1_u8; 512], [2; 512]].concat());
}
