//! The store as a tenant uses it, and on a disk that is nearly full.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use futures_util::TryStreamExt;
use skep_api::{Bytes, Tenant};
use skep_images::{Auth, ImageStore, ImagesConfig, Silent, Tidy};

use crate::fake::{Artifact, Fake, announcing, basic, digest, status, with_header};
use crate::wasm::{TestStore, command, plain, shown};

const ANONYMOUS: &Auth = &Auth::FromConfig;

fn tenant(store: &ImageStore, name: &str, registries: &[&str]) -> ImageStore {
    let mut tenant = Tenant::new(name.to_owned(), name);
    tenant.set("registries", &registries.join(",")).expect("valid");
    tenant.set("disk", "2MiB").expect("valid");
    store.for_tenant(&tenant.storage())
}

fn archive(bytes: usize) -> Vec<u8> {
    let gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let (mut tar, mut header) = (tar::Builder::new(gzip), tar::Header::new_gnu());
    header.set_size(bytes as u64);
    tar.append_data(&mut header, "zeros", vec![0; bytes].as_slice()).expect("in memory");
    tar.into_inner().and_then(flate2::write::GzEncoder::finish).expect("in memory")
}

async fn load_files(store: &ImageStore, bytes: usize) -> String {
    let (files, program) = (archive(bytes), command("files"));
    let content = [files.as_slice(), &program].concat();
    let loaded = store.load_with_files("a/files", files.len() as u64, content.as_slice()).await;
    loaded.err().map(shown).unwrap_or_default()
}

#[tokio::test]
async fn a_host_outside_the_policy_is_not_contacted_directly_or_through_an_allowed_one() {
    let artifact = Artifact::of(&command("a"));
    let other = Fake::start(move |request| artifact.answer(request)).await;
    let host = other.host.clone();
    let allowed = Fake::start(move |request| match request.path.as_str() {
        "/v2/" => status("200 OK", "{}"),
        path if path.starts_with("/v2/moved") => {
            with_header("307 Moved", &format!("location: http://{host}{path}"), "")
        }
        _ => {
            with_header("401 No", &format!("www-authenticate: Bearer realm=\"http://{host}\""), "")
        }
    })
    .await;
    let insecure_registries = vec![allowed.host.clone()];
    let node = TestStore::new(ImagesConfig { insecure_registries, ..plain() });
    let (store, moved) = (tenant(&node.store, "a", &[]), format!("{}/moved", allowed.host));
    for image in [&format!("{}/web", other.host), &moved, &format!("{}/token", allowed.host)] {
        let error = shown(store.prove_access(image, ANONYMOUS).await.expect_err(image));
        assert!(error.contains("the tenant's") && error.contains(&other.host), "{error}");
    }
    store.check_login(&other.host, ANONYMOUS).await.expect_err("not allowed");
    assert_eq!(other.seen().len(), 0);
    let store = tenant(&node.store, "a", &[&allowed.host, &other.host]);
    store.prove_access(&moved, ANONYMOUS).await.expect("both hosts are allowed");
}

#[tokio::test]
async fn neither_the_cache_nor_the_daemons_login_gives_a_tenant_a_private_image() {
    let artifact = Artifact::of(&command("a"));
    let fake = Fake::start(move |request| {
        // The public repository has a copy of the manifest, but not the layer.
        let is_public = request.path.starts_with("/v2/public")
            && !request.path.ends_with(&digest(&artifact.component));
        match is_public || request.authorization == Some(basic("u", "p")) {
            true => artifact.answer(request),
            false => with_header("401 No", "www-authenticate: Basic realm=\"r\"", ""),
        }
    })
    .await;
    let config = tempfile::NamedTempFile::new().expect("a file");
    let logins = format!(r#"{{"auths": {{"{}": {{"auth": "dTpw"}}}}}}"#, fake.host);
    fs::write(&config, logins).expect("written");
    let node =
        TestStore::new(ImagesConfig { docker_config: Some(config.path().into()), ..plain() });
    let private = format!("{}/private:1", fake.host);
    let cached = node.store.pull(&private, ANONYMOUS, &Silent).await.expect("the daemon's login");
    let store = tenant(&node.store, "a", &[&fake.host]);
    for image in [format!("{private}@{}", cached.digest), private, format!("{}/public", fake.host)]
    {
        let error = shown(store.prove_access(&image, ANONYMOUS).await.expect_err(&image));
        assert!(error.starts_with("PermissionDenied") && error.contains("skep login"), "{error}");
    }
}

#[tokio::test]
async fn images_are_charged_to_their_tenants_and_deleted_with_the_last_one() {
    let node = TestStore::new(plain());
    let [a, b] = ["a", "b"].map(|name| tenant(&node.store, name, &[]));
    let unpacked = load_files(&a, 3 << 20).await;
    assert!(unpacked.contains("quota `disk`"), "{unpacked}");
    let endless = shown(a.load("a/web", tokio::io::repeat(0)).await.expect_err("too large"));
    assert!(endless.contains("quota `disk`"), "{endless}");
    let load = async |store: &ImageStore, text| store.load("web", command(text).as_slice()).await;
    let (own, shared) =
        (load(&a, "own").await.expect("fits"), load(&a, "both").await.expect("fits"));
    let full = shown(load(&a, "third").await.expect_err("over the quota"));
    assert!(full.contains("2MiB in use, 3MiB needed, limit 2MiB"), "{full}");
    load(&b, "both").await.expect("another quota");
    load(&b, "newer").await.expect("fits");

    node.store.abandon("a");
    node.store.remove_abandoned([own.digest].into()).await.expect("removed");
    assert!(node.store.holds(&own.digest) && node.store.has_abandoned());
    let pruned = node.store.remove_abandoned(BTreeSet::new()).await.expect("removed");
    assert_eq!(pruned.deleted, [own.digest]);
    assert!(node.store.holds(&shared.digest) && !node.store.has_abandoned());
}

#[tokio::test]
async fn a_nearly_full_disk_refuses_unpacking_and_collects_all_but_the_rollback_image() {
    let (node, mut images) = (TestStore::new(plain()), Vec::new());
    let store = &node.store;
    for version in ["1", "2", "3"] {
        let image = store.load("web", command(version).as_slice()).await.expect("loaded").digest;
        let manifest = File::open(store.blob(&image).expect("here")).expect("opens");
        manifest.set_modified(SystemTime::now() - Duration::from_secs(3600)).expect("set");
        images.push(image);
    }
    let (current, rule) =
        (images[2], Tidy { unused_max: Duration::MAX, bytes_max: Bytes(u64::MAX) });
    store.keep_for_rollback(current, images[1]);
    for (reserve, deleted) in [(0, &[][..]), (u64::MAX, &images[..1])] {
        store.set_disk_reserve(Bytes(reserve));
        let pruned = store.tidy(rule, move |image| image == current, |_| Bytes(0)).await;
        assert_eq!(pruned.expect("collected").deleted, deleted);
    }
    let refused = load_files(store, 10).await;
    assert!(refused.starts_with("Unavailable") && refused.contains("--disk-reserve"), "{refused}");
}

#[tokio::test]
async fn an_image_is_collected_for_its_age_only_on_a_steady_clock() {
    let node = TestStore::new(plain());
    let store = &node.store;
    let day = Duration::from_secs(86_400);
    let old = store.load("web", command("1").as_slice()).await.expect("loaded").digest;
    store.load("web", command("2").as_slice()).await.expect("loaded");
    let manifest = File::open(store.blob(&old).expect("here")).expect("opens");
    let rule = Tidy { unused_max: 7 * day, bytes_max: Bytes(u64::MAX) };
    let tidy = async || store.tidy(rule, |_| false, |_| Bytes(0)).await.expect("collected").deleted;

    manifest.set_modified(SystemTime::now() + 200 * day).expect("set");
    assert!(tidy().await.is_empty());
    let modified = manifest.metadata().and_then(|metadata| metadata.modified()).expect("known");
    assert!(modified <= SystemTime::now(), "an image from the future starts to age");

    manifest.set_modified(SystemTime::now() - 200 * day).expect("set");
    store.set_clock_steady_for(6 * day);
    assert!(tidy().await.is_empty());
    store.set_clock_steady_for(7 * day);
    assert_eq!(tidy().await, [old]);
}

#[tokio::test]
async fn a_pull_resumes_after_a_restart() {
    let (artifact, is_cut) = (Artifact::of(&command("a")), Arc::new(AtomicBool::new(true)));
    let cut = is_cut.clone();
    let fake = Fake::start(move |request| {
        let layer = &artifact.component;
        match request.path.ends_with(&digest(layer)) && cut.load(Ordering::Relaxed) {
            true => announcing("application/wasm", layer.len(), &layer[..20]),
            false => artifact.answer(request),
        }
    })
    .await;
    let (node, image) = (TestStore::new(plain()), format!("{}/web", fake.host));
    node.store.pull(&image, ANONYMOUS, &Silent).await.expect_err("cut");
    is_cut.store(false, Ordering::Relaxed);
    let restarted = ImageStore::open(node.root.path(), plain()).expect("opens");
    restarted.pull(&image, ANONYMOUS, &Silent).await.expect("resumed");
    assert_eq!(fake.seen().pop().and_then(|last| last.range).as_deref(), Some("bytes=20-"));
    assert_eq!(node.files("incoming"), 0);
}

#[tokio::test]
async fn a_named_archive_must_contain_every_layer() {
    let node = TestStore::new(plain());
    let program = command("private");
    let image = node.store.load("private:1", program.as_slice()).await.expect("a component");
    let saved = node.store.save(vec!["private:1".to_owned()]).expect("known");
    let whole = saved.try_collect::<Vec<_>>().await.expect("saved").concat();
    let mut hollow = whole.clone();
    let at = hollow.windows(program.len()).position(|bytes| bytes == program).expect("the layer");
    hollow[at..at + program.len()].fill(0);

    let store = tenant(&node.store, "a", &[]);
    let error = shown(store.load("a/copy:1", hollow.as_slice()).await.expect_err("no layer"));
    assert!(error.contains("has the digest"), "{error}");
    assert!(!node.store.is_claimed("a", &image.digest));
    let loaded = store.load("a/copy:1", whole.as_slice()).await.expect("a complete archive");
    assert_eq!(loaded.digest, image.digest);
    assert!(node.store.is_claimed("a", &image.digest));
}
