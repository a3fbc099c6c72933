//! The store alone, without a registry.

use futures_util::TryStreamExt;
use skep_api::{ErrorKind, Workload, WorkloadKind};
use skep_images::{Auth, Force, ImageStore, Prune, Silent};

use crate::wasm::{TestStore, command, component, plain, shown};

#[tokio::test]
async fn a_loaded_component_is_listed_inspected_resolved_and_found_for_running() {
    let test = TestStore::new(plain());
    let wasm = command("a");
    let info = test.store.load("web:1.0", wasm.as_slice()).await.expect("load");
    assert_eq!(info.tags, ["web:1.0"]);
    assert_eq!(info.kind, WorkloadKind::Command);
    assert_eq!(info.imports, ["wasi:cli/environment@0.2.3"]);
    assert_eq!(info.exports, ["wasi:cli/run@0.2.3"]);
    assert_eq!(info.size.0, wasm.len() as u64);
    assert_eq!(test.store.list(), std::slice::from_ref(&info));
    let hex = info.digest.hex();
    for name in
        ["web:1.0", &hex, &hex[..12], &format!("sha256:{hex}"), &format!("web@sha256:{hex}")]
    {
        assert_eq!(test.store.inspect(name).expect(name), info, "{name}");
    }
    let resolved = test.store.resolve("web:1.0", &Auth::FromConfig).await.expect("resolve");
    assert_eq!(resolved.pinned, format!("web:1.0@{}", info.digest));
    let workload = Workload::new(WorkloadKind::Command, "wasip2");
    assert_eq!(resolved.workload.as_ref(), Some(&workload));
    assert_eq!(test.store.workload(&resolved.pinned), Some(workload));
    assert_eq!(test.store.workload("nosuch:1"), None);
    let local = test.store.component(&resolved.pinned).expect("here");
    assert_eq!((local.digest, local.info), (info.component, info.clone()));
    assert_eq!(std::fs::read(local.path).expect("read"), wasm);
    let pulled = test.store.pull(&resolved.pinned, &Auth::FromConfig, &Silent).await;
    assert_eq!(pulled.expect("it is here"), info);
}

#[tokio::test]
async fn the_same_component_has_the_same_digest_in_every_store_and_after_a_restart() {
    let (one, two) = (TestStore::new(plain()), TestStore::new(plain()));
    let first = one.store.load("a:1", command("x").as_slice()).await.expect("load");
    let second = two.store.load("b:2", command("x").as_slice()).await.expect("load");
    assert_eq!(first.digest, second.digest);
    let listed = one.store.list();
    let root = one.root;
    drop(one.store);
    let again = ImageStore::open(root.path(), plain()).expect("open");
    assert_eq!(again.list(), listed);
}

#[tokio::test]
async fn a_name_without_a_tag_means_latest_and_an_unknown_one_is_not_found() {
    let test = TestStore::new(plain());
    test.store.load("web", command("a").as_slice()).await.expect("load");
    assert_eq!(test.store.inspect("web:latest").expect("there").tags, ["web:latest"]);
    let error = test.store.inspect("redis:6.0").expect_err("unknown");
    assert!(shown(error).starts_with("NotFound: No such image: redis:6.0; load it with"));
    let error = test.store.resolve("redis:6.0", &Auth::FromConfig).await.expect_err("unknown");
    assert!(shown(error).starts_with("NotFound: No such image: redis:6.0; "));
    let error = test.store.push("web", &Auth::FromConfig, &Silent).await.expect_err("no host");
    assert!(shown(error).contains("`web:latest` names no registry to push to"));
    assert_eq!(test.store.component("redis:6.0"), None);
}

#[tokio::test]
async fn an_image_goes_with_its_last_name_and_its_blobs_with_it() {
    let test = TestStore::new(plain());
    let wasm = command("a");
    let info = test.store.load("web:1", wasm.as_slice()).await.expect("load");
    test.store.load("web:2", wasm.as_slice()).await.expect("load");
    assert_eq!(test.files("blobs/sha256"), 3);

    let error = test.store.remove(&info.digest.hex(), Force::No).await.expect_err("two names");
    assert!(shown(error).contains("must be forced"));
    let removed = test.store.remove("web:1", Force::No).await.expect("untag");
    assert_eq!((removed.untagged, removed.deleted), (vec!["web:1".to_owned()], None));
    assert_eq!(test.files("blobs/sha256"), 3);
    let removed = test.store.remove("web:2", Force::No).await.expect("delete");
    assert_eq!(removed.deleted, Some(info.digest));
    assert_eq!(test.files("blobs/sha256"), 0);
    let error = test.store.remove("web:2", Force::No).await.expect_err("gone");
    assert_eq!(skep_api::Error::from(error).kind, ErrorKind::NotFound);

    test.store.load("web:1", wasm.as_slice()).await.expect("load");
    test.store.load("web:2", wasm.as_slice()).await.expect("load");
    let removed = test.store.remove(&info.digest.hex(), Force::Yes).await.expect("force");
    assert_eq!(removed.untagged, ["web:1", "web:2"]);
    assert_eq!(test.files("blobs/sha256"), 0);
}

#[tokio::test]
async fn a_reassigned_name_leaves_the_old_image_to_its_tasks() {
    let test = TestStore::new(plain());
    let old = test.store.load("web:1", command("old").as_slice()).await.expect("load");
    let new = test.store.load("web:1", command("new").as_slice()).await.expect("load");
    assert_ne!(old.digest, new.digest);
    assert_eq!(test.store.inspect("web:1").expect("there").digest, new.digest);
    let pinned = format!("web:1@{}", old.digest);
    assert_eq!(test.store.component(&pinned).expect("there").digest, old.component);
    let listed = test.store.list();
    assert_eq!(listed.iter().map(|info| info.tags.len()).collect::<Vec<_>>(), [1, 0]);
    test.store.remove(&old.digest.to_string(), Force::No).await.expect("remove");
    assert_eq!(test.store.list(), [new]);
}

#[tokio::test]
async fn unrunnable_images_are_refused_and_leave_nothing() {
    let test = TestStore::new(plain());
    let handler = "wasi:http/incoming-handler@0.2.0";
    let module = wat::parse_str("(module)").expect("a module");
    let foreign = r#"(module (import "env" "f" (func)) (func (export "_start")))"#;
    let foreign = wat::parse_str(foreign).expect("a module");
    for (name, bytes, reason) in [
        ("web:1", b"#!/bin/sh".to_vec(), "InvalidArgument: `web:1` is not WebAssembly"),
        ("web:1", vec![], "it is empty"),
        (
            "web:1",
            module,
            "`web:1` is neither a component nor a module with a `_start` function; build a binary",
        ),
        ("web:1", foreign, "`web:1` imports `env.f`, which this host does not provide"),
        (
            "web:1",
            component("", &["wasi:cli/stdin@0.2.0", "wasi:nn/graph@0.2.0"], handler),
            "`web:1` imports `wasi:nn/graph@0.2.0`, which this host does not provide",
        ),
        ("web:1", component("", &[], "wasi:cli/run@0.4.0"), "exports neither"),
        ("Web:1", command(""), "InvalidArgument: invalid reference format: `Web:1`"),
        (&format!("web@sha256:{}", "0".repeat(64)), command(""), "load an image under a tag"),
    ] {
        let error = shown(test.store.load(name, bytes.as_slice()).await.expect_err(reason));
        assert!(error.contains(reason), "{reason}: {error}");
        assert_eq!((test.files("blobs/sha256"), test.files("partial")), (0, 0), "{reason}");
    }
    assert_eq!(test.store.list(), []);
}

#[tokio::test]
async fn many_loads_at_once_and_removals_between_them_leave_every_name_whole() {
    let test = TestStore::new(plain());
    let mut work = tokio::task::JoinSet::new();
    for n in 0..40_usize {
        let store = test.store.clone();
        work.spawn(async move {
            // Four components under twenty names: they share blobs and take names from another.
            let name = format!("web:{}", n % 20);
            store.load(&name, command(&format!("{}", n % 4)).as_slice()).await.expect("load");
            if n % 3 == 0 {
                // Another may have removed it before.
                let _ = store.remove(&name, Force::No).await;
            }
        });
    }
    while let Some(done) = work.join_next().await {
        done.expect("no panic");
    }
    let listed = test.store.list();
    let root = test.root;
    drop(test.store);
    let again = ImageStore::open(root.path(), plain()).expect("open");
    assert_eq!(again.list(), listed, "every image has all its blobs");
    for info in listed {
        let local = again.component(&info.digest.to_string()).expect("there");
        assert_eq!(std::fs::metadata(local.path).expect("a file").len(), info.size.0);
    }
}

#[tokio::test]
async fn an_image_whose_blob_was_taken_away_is_forgotten_and_can_be_loaded_again() {
    let test = TestStore::new(plain());
    let info = test.store.load("web:1", command("a").as_slice()).await.expect("load");
    let path = test.store.component("web:1").expect("there").path;
    std::fs::remove_file(path).expect("remove");
    let root = test.root;
    drop(test.store);
    let again = ImageStore::open(root.path(), plain()).expect("open");
    assert_eq!(again.list(), []);
    let loaded = again.load("web:1", command("a").as_slice()).await.expect("load");
    assert_eq!(loaded.digest, info.digest);
}

#[test]
fn settings_that_cannot_work_are_refused_at_the_start() {
    let root = tempfile::tempdir().expect("a directory");
    let file = root.path().join("ca.pem");
    std::fs::write(&file, "no certificate").expect("write");
    let mut config = plain();
    config.ca_files = vec![file];
    let error = ImageStore::open(&root.path().join("a"), config).err().expect("no certificate");
    assert!(error.to_string().contains("contains no certificate"), "{error}");
    let mut config = plain();
    config.default_registry = Some("me".to_owned());
    let error = ImageStore::open(&root.path().join("b"), config).err().expect("no host");
    assert!(error.to_string().contains("must begin with a host"), "{error}");
}

#[test]
fn a_damaged_store_is_reported_and_not_touched() {
    let root = tempfile::tempdir().expect("a directory");
    std::fs::create_dir_all(root.path().join("partial")).expect("make");
    std::fs::write(root.path().join("partial/0"), "half").expect("write");
    std::fs::write(root.path().join("images.json"), "{").expect("write");
    let error = ImageStore::open(root.path(), plain()).err().expect("damaged");
    assert!(shown(error).contains("is damaged"));
    assert_eq!(std::fs::read(root.path().join("partial/0")).expect("kept"), b"half");
}

#[tokio::test]
async fn an_image_has_the_names_that_it_is_given() {
    let test = TestStore::new(plain());
    let store = &test.store;
    let image = store.load("web:1", command("a").as_slice()).await.expect("a component");
    store.tag("web:1", "other:2").await.expect("a name");
    let tags = store.inspect("other:2").expect("there").tags;
    assert_eq!(tags, ["other:2", "web:1"]);
    assert!(store.tag("nosuch", "x:1").await.is_err());
    let digest = image.digest.to_string();
    let error = store.tag("web:1", &format!("x@{digest}")).await.expect_err("a digest");
    assert!(error.to_string().contains("refusing to create a tag with a digest"), "{error}");
}

#[tokio::test]
async fn unused_images_are_pruned() {
    let test = TestStore::new(plain());
    let store = &test.store;
    let used = store.load("used:1", command("a").as_slice()).await.expect("a component").digest;
    let other = store.load("other:1", command("b").as_slice()).await.expect("a component");
    let size = store.size().await.expect("a size");
    let pruned = store.prune(Prune::Unnamed, |_| false).await.expect("pruned");
    assert_eq!(pruned.deleted, [], "all have names");
    let pruned = store.prune(Prune::All, move |digest| digest == used).await.expect("pruned");
    assert_eq!((pruned.untagged, pruned.deleted), (vec!["other:1".to_owned()], vec![other.digest]));
    assert!(pruned.freed >= other.size, "{:?}", pruned.freed);
    assert_eq!(store.size().await.expect("a size").0, size.0 - pruned.freed.0);
    assert_eq!(store.list().len(), 1);
}

#[tokio::test]
async fn an_archive_gives_back_what_was_saved() {
    let (from, to) = (TestStore::new(plain()), TestStore::new(plain()));
    let (from, to) = (&from.store, &to.store);
    let web = from.load("web:1", command("a").as_slice()).await.expect("a component");
    let tool =
        from.load("host.example/tool:2", command("b").as_slice()).await.expect("a component");
    let names = vec!["web:1".to_owned(), "host.example/tool:2".to_owned()];
    let pieces: Vec<_> = from.save(names).expect("known").try_collect().await.expect("saved");
    assert!(from.save(vec!["nosuch:1".to_owned()]).is_err());
    let archive = pieces.concat();
    to.load("another:1", command("a").as_slice()).await.expect("a second name");
    let loaded = to.load_archive(&*archive).await.expect("loaded");
    let digests: Vec<_> = loaded.iter().map(|image| (image.digest, image.tags.clone())).collect();
    assert_eq!(digests, [(web.digest, web.tags), (tool.digest, tool.tags)]);

    // A flipped bit anywhere in a component is found.
    let mut damaged = archive.clone();
    let at = damaged.windows(4).position(|four| four == b"\0asm").expect("a component") + 8;
    damaged[at] ^= 1;
    let third = TestStore::new(plain());
    let third = &third.store;
    let error = third.load_archive(&*damaged).await.expect_err("damaged");
    assert!(error.to_string().contains("has the digest"), "{error}");
    for bytes in [&archive[..archive.len() / 2], b"nonsense", b""] {
        assert!(third.load_archive(bytes).await.is_err());
    }
    assert_eq!((third.list(), third.size().await.expect("a size").0), (vec![], 0));
}

#[tokio::test]
async fn a_lost_index_is_rebuilt_from_the_intact_images() {
    let root = tempfile::tempdir().expect("a directory");
    let (index, options) =
        (root.path().join("images.json"), skep_images::RegistryOptions::default());
    let store = ImageStore::open(root.path(), plain()).expect("opened");
    let intact = store.load("a:1", command("a").as_slice()).await.expect("loaded");
    let broken = store.load("b:1", command("b").as_slice()).await.expect("loaded");
    std::fs::write(store.blob(&broken.component).expect("there"), "").expect("written");
    std::fs::write(&index, "{").expect("written");
    for fault in ["damaged", "missing"] {
        let rebuilt = ImageStore::open_or_rebuild(root.path(), plain(), &options).await;
        for store in [rebuilt, ImageStore::open(root.path(), plain())] {
            let images = store.expect(fault).list();
            assert_eq!(Vec::from_iter(images.iter().map(|it| it.digest)), [intact.digest]);
        }
        std::fs::remove_file(&index).expect("removed");
    }
    assert_eq!(std::fs::read(root.path().join("images.json.damaged")).expect("kept"), b"{");
}
