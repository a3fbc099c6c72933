//! Every supported layout, from a registry and through an archive.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use futures_util::TryStreamExt;
use serde_json::{Value, json};
use skep_api::RouteHandler;
use skep_images::{Auth, Force, RunnableImage, RunnablePart, Silent, pack_files};

use crate::fake::digest;
use crate::published::{CONTAINER, Repository, TAR, gzip, tar};
use crate::wasm::{TestStore, command, component, plain, shown};

const HANDLER: &str = "wasi:http/incoming-handler@0.2.0";

/// Resolves the image as a deploy does, and carries it to a second store in an archive.
async fn fetched(repository: &Repository) -> (TestStore, Arc<RunnableImage>) {
    let (first, second) = (TestStore::new(plain()), TestStore::new(plain()));
    let name = repository.serve().await;
    let resolved = first.store.resolve(&name, &Auth::FromConfig).await.expect("resolved");
    assert!(resolved.workload.is_some());
    assert!(first.store.requirements(&resolved.pinned).expect("known").may_have_files);
    let saved: Vec<_> =
        first.store.save(vec![name]).expect("here").try_collect().await.expect("saved");
    second.store.load_archive(saved.concat().as_slice()).await.expect("loaded");
    let image = second.store.runnable(&resolved.pinned).await.expect("runnable");
    (second, image)
}

fn file(part: &RunnablePart, path: &str) -> Option<String> {
    fs::read_to_string(part.files.as_ref()?.join(path)).ok()
}

#[tokio::test]
async fn layers_of_a_scratch_image_are_applied_in_order() {
    let (mut repository, wasm) = (Repository::default(), command(""));
    let lower = tar(&[("bin/a", &wasm), ("gone", b"1"), ("dir/old", b"1"), ("page", b"1")]);
    let upper = tar(&[
        ("app -> /bin/a", b""),
        (".wh.gone", b""),
        ("dir/new", b"2"),
        ("dir/.wh..wh..opq", b""),
        ("dir/link -> /page", b""),
        ("page", b"2"),
    ]);
    repository.scratch(&[gzip(&lower), upper]);
    let (_store, image) = fetched(&repository).await;
    let part = &image.parts[0];
    assert_eq!(fs::read(&part.path).unwrap(), wasm);
    for (path, content) in
        [("gone", None), ("dir/old", None), ("dir/new", Some("2")), ("dir/link", Some("2"))]
    {
        assert_eq!(file(part, path).as_deref(), content, "{path}");
    }
}

#[tokio::test]
async fn an_index_stands_for_its_webassembly_manifest() {
    let mut repository = Repository::default();
    let mut wasm = repository.scratch(&[tar(&[("app", &command(""))])]);
    wasm["platform"] = json!({"os": "wasi", "architecture": "wasm"});
    let other = |os: &str| json!({"digest": digest(b""), "platform": {"os": os}});
    let index = repository.index(&[other("linux"), wasm.clone(), other("unknown")]);
    let pinned = format!("{}@{}", repository.serve().await, index["digest"].as_str().unwrap());
    let test = TestStore::new(plain());
    test.store.pull(&pinned, &Auth::FromConfig, &Silent).await.unwrap();
    assert_eq!(test.store.runnable(&pinned).await.unwrap().digest.to_string(), wasm["digest"]);
}

#[tokio::test]
async fn a_webassembly_layer_is_found_by_its_type_or_title() {
    let oras = "application/vnd.oci.empty.v1+json";
    for (config, layer) in [
        (CONTAINER, "application/vnd.bytecodealliance.wasm.component.layer.v0+wasm"),
        (
            "application/vnd.wasmcloud.actor.archive.config",
            "application/vnd.module.wasm.content.layer.v1+wasm",
        ),
        (oras, "application/wasm"),
        (oras, TAR),
    ] {
        let mut repository = Repository::default();
        let mut layers = [repository.blob(layer, command("")), repository.blob(TAR, "text")];
        for (layer, title) in layers.iter_mut().zip(["a.wasm", "docs/note"]) {
            layer["annotations"] = json!({"org.opencontainers.image.title": title});
        }
        repository.image(config, &json!({}), if config == oras { &layers } else { &layers[..1] });
        let (_store, image) = fetched(&repository).await;
        assert_eq!(fs::read(&image.parts[0].path).unwrap(), command(""), "{layer}");
        assert_eq!(
            file(&image.parts[0], "docs/note").as_deref(),
            (config == oras).then_some("text")
        );
    }
}

fn spin_app(edit: impl FnOnce(&mut Value)) -> Repository {
    let mut repository = Repository::default();
    let wasm = "application/vnd.wasm.content.layer.v1+wasm";
    let layers = [
        repository.blob(wasm, component("a", &[], HANDLER)),
        repository.blob(wasm, component("b", &[], HANDLER)),
        repository.blob("application/vnd.wasm.content.layer.v1+data", "layer"),
        repository.blob(
            "application/vnd.wasm.content.bundle.v1.tar+gzip",
            gzip(&tar(&[("x", b"bundle")])),
        ),
    ];
    let http = |config: Value| json!({"trigger_type": "http", "trigger_config": config});
    let mut app = json!({
        "spin_lock_version": 1,
        "metadata": {"triggers": {"http": {"base": "/v1/"}}},
        "variables": {"key": {"secret": true}},
        "triggers": [
            http(json!({"component": "a", "route": {"private": true}})),
            http(json!({"component": "b", "route": "/...", "executor": null})),
        ],
        "components": [
            {"id": "b", "source": layers[1], "config": {"k": "{{ key }}"},
             "metadata": {"allowed_outbound_hosts": ["https://a.example"]}},
            {"id": "a", "source": layers[0], "files": [
                {"path": "inline", "inline": "aW5saW5l"},
                {"path": "layer", "digest": digest(b"layer")},
                {"path": "bundle", "digest": digest(b"bundle")},
            ]},
        ],
    });
    edit(&mut app);
    repository.spin(&app, &layers);
    repository
}

#[tokio::test]
async fn a_spin_app_has_routes_variables_and_files_for_each_component() {
    let (test, image) = fetched(&spin_app(|_| {})).await;
    let app = image.app.as_ref().unwrap();
    assert_eq!((app.base_path.as_str(), app.routes.len()), ("/v1", 1));
    assert_eq!(app.routes[0].handler, RouteHandler::Component(1));
    assert_eq!(app.components[1].allowed_hosts, ["https://a.example"]);
    assert_eq!(app.components[1].variables["k"], "{{ key }}");
    assert!(app.variables["key"].secret);
    for name in ["inline", "layer", "bundle"] {
        assert_eq!(file(&image.parts[0], name).as_deref(), Some(name));
    }
    assert_eq!(image.parts[1].files, None);
    assert_eq!(
        test.store.components(&image.digest),
        [image.parts[0].digest, image.parts[1].digest]
    );
}

#[tokio::test]
async fn a_spin_app_for_http_needs_no_capability_besides_its_imports() {
    let needs = async |repository: Repository| {
        let (test, image) = fetched(&repository).await;
        assert_eq!(test.store.components(&image.digest).len(), image.parts.len());
        test.store.requirements(&image.digest.to_string()).expect("it is here").needs
    };
    assert_eq!(needs(spin_app(|_| {})).await, [""; 0]);
    let newer = spin_app(|app| {
        app["components"][0]["host_requirements"] = json!({"middleware": "required"});
        app["triggers"][1]["trigger_config"]["route"] = json!("/:name.json");
    });
    assert_eq!(needs(newer).await, [""; 0]);
    let config = json!({"route": "/", "static_response": {}});
    let triggers = json!([{"trigger_type": "http", "trigger_config": config}]);
    assert_eq!(needs(spin_app(|app| app["triggers"] = triggers)).await, [""; 0]);
}

#[tokio::test]
async fn missing_parts_of_a_spin_app_are_named() {
    let trigger = json!({"trigger_type": "http", "trigger_config": {}});
    for (pointer, value, reason) in [
        ("/triggers/0/trigger_type", json!("sqs"), "the `sqs` trigger"),
        ("/triggers/1/trigger_config/executor", json!({"type": "cgi"}), "`cgi` executor"),
        ("/triggers/1/trigger_config/executor", json!({"type": "wagi"}), "wasi:cli/command"),
        ("/triggers/1/trigger_config/route", json!("/*/a"), "a wildcard must come last"),
        ("/triggers/1/trigger_config/route", json!({"private": false}), "`{ private = true }`"),
        ("/components/0/id", json!("c"), "unknown component `b`"),
        ("/components/0/source/digest", json!(digest(b"")), "component `b` is not in the image"),
        ("/components/1/files/1/digest", json!(digest(b"")), "file `layer` is not in the image"),
        ("/components/1/files/0/path", json!("../1/x"), "contains `..`"),
        ("/components", json!(vec![json!({"id": "a", "source": {}}); 101]), "100 components"),
        ("/triggers", json!(vec![trigger; 1001]), "1000 triggers"),
    ] {
        spin_app(|app| *app.pointer_mut(pointer).unwrap() = value).assert_refused(reason).await;
    }
}

fn packed(directory: &Path) -> Result<Vec<u8>, String> {
    let mut archive = Vec::new();
    pack_files(&[format!("{}:/srv", directory.display()).parse()?], &mut archive).map_err(shown)?;
    Ok(archive)
}

#[tokio::test]
async fn loaded_files_stay_until_their_last_user_is_gone() {
    let (source, test) = (tempfile::tempdir().unwrap(), TestStore::new(plain()));
    let page = source.path().join("a b/é.html");
    fs::create_dir(source.path().join("a b")).unwrap();
    fs::write(&page, "page").unwrap();
    std::os::unix::fs::symlink(&page, source.path().join("a b/link")).unwrap();
    let archive = packed(source.path()).unwrap();
    fs::File::open(&page).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(packed(source.path()).unwrap(), archive, "times do not change the digest");

    let upload = [archive.clone(), command("")].concat();
    test.store.load_with_files("web:1", archive.len() as u64, upload.as_slice()).await.unwrap();
    let image = test.store.runnable("web:1").await.unwrap();
    test.store.remove("web:1", Force::No).await.unwrap();
    assert_eq!(file(&image.parts[0], "srv/a b/link").as_deref(), Some("page"));
    drop(image);
    assert_eq!((test.files("unpacked"), test.files("blobs/sha256")), (0, 0));

    std::os::unix::fs::symlink(test.root.path(), source.path().join("out")).unwrap();
    assert!(packed(source.path()).unwrap_err().contains("points outside the directory"));
}
