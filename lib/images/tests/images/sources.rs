//! Images of interpreted apps and static sites.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use skep_api::Tenant;
use skep_images::{RunnableImage, SourceImage};

use crate::wasm::{TestStore, command, plain};

async fn load(test: &TestStore, name: &str, image: &SourceImage) -> Arc<RunnableImage> {
    let mut archive = Vec::new();
    let digest = image.write(&mut archive).expect("written");
    assert_eq!(test.store.load(name, archive.as_slice()).await.expect("loaded").digest, digest);
    test.store.runnable(name).await.expect("unpacked")
}

#[tokio::test]
async fn an_edit_keeps_the_interpreter_and_the_unpacked_dependencies() {
    let test = TestStore::new(plain());
    let root = tempfile::tempdir().expect("a directory");
    let [wasm, deps, app] = ["wasm", "deps", "app"].map(|name| root.path().join(name));
    fs::write(&wasm, command("a")).expect("written");
    for directory in [&deps, &app] {
        fs::create_dir(directory).expect("created");
        fs::write(directory.join("file"), "one").expect("written");
    }
    let image = SourceImage::interpreted(&wasm, &deps, &app);
    let first = load(&test, "web:1", &image).await;
    fs::write(app.join("file"), "two").expect("written");
    let second = load(&test, "web:2", &image).await;
    assert_eq!((first.mount(), first.parts[0].digest), (second.mount(), second.parts[0].digest));
    assert!(second.mount().is_some_and(|(at, path)| at == "/deps" && path.join("file").is_file()));
    let sources = second.parts[0].files.as_ref().expect("files");
    assert_eq!(fs::read(sources.join("app/file")).expect("read"), b"two");
    assert_eq!(test.store.requirements("web:2").expect("known").needs, ["interpreters"]);
    fs::write(app.join("file"), "one").expect("written");
    assert_eq!(image.write(std::io::sink()).expect("written"), first.digest);
}

#[tokio::test]
async fn an_update_reuses_only_the_layers_of_the_callers_own_image() {
    let test = TestStore::new(plain());
    let [ann, bob] = ["ann", "bob"]
        .map(|name| test.store.for_tenant(&Tenant::new(name.to_owned(), name).storage()));
    let root = tempfile::tempdir().expect("a directory");
    let [wasm, deps, app, cache] =
        ["wasm", "deps", "app", "cache"].map(|name| root.path().join(name));
    fs::write(&wasm, command("a")).expect("written");
    for directory in [&deps, &app] {
        fs::create_dir(directory).expect("created");
    }
    fs::write(deps.join("file"), vec![0; 100_000]).expect("written");
    let (image, mut whole) = (SourceImage::interpreted(&wasm, &deps, &app), Vec::new());
    let update = || {
        let mut archive = Vec::new();
        let digest = image.write_update(&cache, &mut archive).expect("written");
        assert_eq!(digest, image.write(std::io::sink()).expect("written"));
        assert!(archive.len() < 20_000);
        archive
    };
    assert!(ann.load("ann/web", update().as_slice()).await.is_err());
    image.write(&mut whole).expect("written");
    ann.load("ann/web", whole.as_slice()).await.expect("loaded");
    fs::write(app.join("file"), "edited").expect("written");
    for name in ["bob/web", "ann/web"] {
        assert!(bob.load(name, update().as_slice()).await.is_err(), "{name}");
    }
    ann.load("ann/web", update().as_slice()).await.expect("updated");
    test.store.runnable("ann/web").await.expect("complete");
    fs::write(deps.join("file"), "upgraded").expect("written");
    assert!(ann.load("ann/web", update().as_slice()).await.is_err());
}

#[tokio::test]
async fn a_site_has_its_fallback_and_no_component() {
    let test = TestStore::new(plain());
    let root = tempfile::tempdir().expect("a directory");
    let image = SourceImage::site(root.path(), Some("/index.html"));
    assert!(image.write(std::io::sink()).is_err());
    fs::write(root.path().join("index.html"), "home").expect("written");
    let image = load(&test, "site:1", &image).await;
    let site = image.app.as_ref().and_then(|app| app.site.as_ref()).expect("a site");
    assert_eq!(serde_json::to_string(site).expect("JSON"), r#"{"fallback":"index.html"}"#);
    assert!(image.parts.is_empty());
    assert_eq!(test.store.requirements("site:1").expect("known").needs, ["static-sites"]);
}

#[tokio::test]
async fn saves_are_charged_for_their_dependencies_once() {
    let test = TestStore::new(plain());
    let root = tempfile::tempdir().expect("a directory");
    let [wasm, deps, app] = ["wasm", "deps", "app"].map(|name| root.path().join(name));
    fs::write(&wasm, command("a")).expect("written");
    for directory in [&deps, &app] {
        fs::create_dir(directory).expect("created");
    }
    fs::write(deps.join("file"), vec![0; 2 << 20]).expect("written");
    let starter = load(&test, "starter:1", &SourceImage::interpreted(&wasm, &deps, &app)).await;
    let mut storage = Tenant::new("ann".to_owned(), "ann").storage();
    storage.disk_bytes = 7 << 20;
    let ann = test.store.for_tenant(&storage);
    let save = async |text: &str| {
        let mut sources = ann.sources(starter.digest).await?;
        sources.files = sources.files.edited(&[], [("a/b.py".into(), text.into())].into())?;
        ann.load_sources(sources).await.map(|info| info.digest)
    };
    let first = save("1").await.expect("fits");
    for text in ["2", "3"] {
        save(text).await.expect("fits");
    }
    assert!(save("4").await.is_err());
    ann.release([first].into(), [].into()).await.expect("released");
    assert!(!ann.holds(&first));
    let last = save("4").await.expect("fits").to_string();
    let last = ann.runnable(&last).await.expect("complete");
    assert_eq!((last.mount(), last.parts[0].digest), (starter.mount(), starter.parts[0].digest));
    let files = last.parts[0].files.as_ref().expect("files");
    assert_eq!(fs::read(files.join("app/a/b.py")).expect("read"), b"4");
}

#[tokio::test]
async fn a_sites_rules_are_stored_hidden_and_without_passwords() {
    let test = TestStore::new(plain());
    let root = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(root.path().join(name), text).expect("written");
    let needs = |name: &str| test.store.requirements(name).expect("known").needs;
    let stored = |image: &RunnableImage| {
        let files = fs::read_dir(image.mount().expect("files").1).expect("listed").flatten();
        let read = |it: fs::DirEntry| {
            (
                it.file_name().into_string().expect("UTF-8"),
                fs::read_to_string(it.path()).expect("read"),
            )
        };
        BTreeMap::from_iter(files.map(read))
    };
    let image = SourceImage::site(root.path(), None);
    write("index.html", "home");
    write("_redirects", "/old /\n/absent/* /index.html 404!");
    let open = load(&test, "site:1", &image).await;
    assert_eq!(needs("site:1"), ["static-sites"]);

    write("_headers", "/*\r\n  Basic-Auth: ann:sesame");
    write("_headers.gz", "sesame");
    let built = load(&test, "site:2", &image).await;
    assert_eq!(image.write(std::io::sink()).expect("written"), built.digest);
    let mut sources = test.store.sources(open.digest).await.expect("editable");
    assert!(sources.files.iter().map(|(name, _)| name).eq(["_redirects", "index.html"]));
    let edit = [("_headers".into(), "/*\n  Basic-Auth: ann:sesame\n  Date: 1".into())];
    sources.files = sources.files.edited(&[], edit.into()).expect("valid");
    assert!(matches!(&sources.warnings()[..], [only] if only.starts_with("_headers:3: ")));
    let saved = test.store.load_sources(sources).await.expect("saved").digest;
    let sources = test.store.sources(saved).await.expect("editable");
    assert_eq!(test.store.load_sources(sources).await.expect("saved").digest, saved);
    for name in [built.digest.to_string(), saved.to_string()] {
        assert_eq!(needs(&name), ["static-sites"]);
        let files = stored(&test.store.runnable(&name).await.expect("unpacked"));
        assert!(files.keys().eq([".skep_headers", ".skep_redirects", "index.html"]), "{files:?}");
        let headers = &files[".skep_headers"];
        assert!(
            headers.contains("ann:$pbkdf2-sha256$") && !headers.contains("sesame"),
            "{headers}"
        );
    }
}
