//! Resolving a tag: what it costs, and what happens when the registry cannot say.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::json;
use skep_api::Tenant;
use skep_images::{Auth, ImageStore, Silent};

use crate::fake::{Artifact, Fake, MANIFEST, digest, status, with_header};
use crate::wasm::{TestStore, command, plain};

const ANONYMOUS: &Auth = &Auth::FromConfig;

/// A registry with one image, under the tags `image` and `index`.
struct Registry {
    fake: Fake,
    state: Arc<Mutex<State>>,
}

struct State {
    artifact: Artifact,
    /// The methods whose requests for a manifest get a status instead.
    refusals: &'static [(&'static str, &'static str)],
}

impl Registry {
    async fn start() -> Self {
        let state = State { artifact: Artifact::of(&command("old")), refusals: &[] };
        let state = Arc::new(Mutex::new(state));
        let shared = state.clone();
        let fake = Fake::start(move |request| {
            let state = shared.lock();
            let Some((_, reference)) = request.path.split_once("/manifests/") else {
                return state.artifact.answer(request);
            };
            if let Some((_, code)) = state.refusals.iter().find(|(it, _)| *it == request.method) {
                return status(code, "");
            }
            let mut body = String::from_utf8_lossy(&state.artifact.manifest).into_owned();
            if reference == "index" {
                let platform = json!({"architecture": "wasm", "os": "wasip2"});
                let entry = json!({
                    "mediaType": MANIFEST, "digest": digest(body.as_bytes()), "size": body.len(),
                    "platform": platform,
                });
                body = json!({"schemaVersion": 2, "manifests": [entry]}).to_string();
            }
            let header = format!("docker-content-digest: {}", digest(body.as_bytes()));
            with_header("200 OK", &header, if request.method == "HEAD" { "" } else { &body })
        })
        .await;
        Self { fake, state }
    }

    fn name(&self, tag: &str) -> String {
        format!("{}/web:{tag}", self.fake.host)
    }

    /// The requests that Docker Hub would count.
    fn pulls(&self) -> usize {
        let seen = self.fake.seen();
        seen.iter().filter(|it| it.method == "GET" && it.path.contains("/manifests/")).count()
    }

    fn tenant(&self, store: &ImageStore, name: &str) -> ImageStore {
        let mut tenant = Tenant::new(name.to_owned(), name);
        tenant.set("registries", &self.fake.host).expect("valid");
        store.for_tenant(&tenant.storage())
    }
}

#[tokio::test]
async fn a_manifest_is_downloaded_once_until_its_tag_moves() {
    for (tag, manifests) in [("image", 1), ("index", 2)] {
        let registry = Registry::start().await;
        let name = registry.name(tag);
        let node = TestStore::new(plain());
        let old = node.store.resolve(&name, ANONYMOUS).await.expect("resolved");
        let restarted = ImageStore::open(node.root.path(), plain()).expect("opened");
        assert_eq!(restarted.resolve(&name, ANONYMOUS).await.expect("not yet pulled"), old);
        restarted.pull(&old.pinned, ANONYMOUS, &Silent).await.expect("pulled by digest");
        restarted.pull(&name, ANONYMOUS, &Silent).await.expect("pulled by tag");
        assert_eq!(restarted.resolve(&name, ANONYMOUS).await.expect("pulled").pinned, old.pinned);
        assert_eq!(registry.pulls(), manifests, "{tag}");

        registry.state.lock().artifact = Artifact::of(&command("new"));
        let new = restarted.resolve_tag(&name, ANONYMOUS, Some(&old.pinned)).await.expect("moved");
        assert!(new.image.digest != old.digest && new.stale.is_none(), "{new:?}");
        assert_eq!(registry.pulls(), 2 * manifests, "{tag}");
    }
}

#[tokio::test]
async fn a_loaded_name_stays_local_until_it_is_pushed() {
    for is_manager in [true, false] {
        let registry = Registry::start().await;
        let (name, node) = (registry.name("image"), TestStore::new(plain()));
        let loaded = node.store.load(&name, command("mine").as_slice()).await.expect("loaded");
        let resolve = async || node.store.resolve_tag(&name, ANONYMOUS, None).await;
        assert_eq!(resolve().await.expect("local").image.digest, loaded.digest);
        match is_manager {
            true => node.store.set_pushed([name.clone()].into()),
            false => node.store.mark_pushed(name.clone()).await.expect("marked"),
        }
        let theirs = digest(&registry.state.lock().artifact.manifest);
        assert_eq!(resolve().await.expect("remote").image.digest.to_string(), theirs);
        assert_eq!(node.store.loaded(&name).is_some(), is_manager);
        registry.state.lock().refusals = &[("HEAD", "403 No"), ("GET", "403 No")];
        assert!(!resolve().await.is_ok_and(|it| it.stale.is_none()));
    }
}

#[tokio::test]
async fn a_new_leader_confirms_a_deployed_image_without_having_seen_it() {
    let registry = Registry::start().await;
    let name = registry.name("image");
    let pinned = format!("{name}@{}", digest(&registry.state.lock().artifact.manifest));
    let node = TestStore::new(plain());
    let found = node.store.resolve_tag(&name, ANONYMOUS, Some(&pinned)).await.expect("resolved");
    assert_eq!(found.image.pinned, pinned);
    let tenant = registry.tenant(&node.store, "a");
    assert_eq!(tenant.renew_access(&name, ANONYMOUS, Some(&pinned)).await.expect("served"), pinned);
    assert_eq!(registry.pulls(), 0);

    registry.state.lock().refusals = &[("HEAD", "403 No"), ("GET", "403 No")];
    tenant.renew_access(&name, ANONYMOUS, Some(&pinned)).await.expect_err("no longer served");
}

#[tokio::test]
async fn a_tenant_reuses_only_the_manifests_of_its_own_images() {
    for tag in ["image", "index"] {
        let registry = Registry::start().await;
        let name = registry.name(tag);
        let node = TestStore::new(plain());
        node.store.pull(&name, ANONYMOUS, &Silent).await.expect("the daemon's copy");
        let owner = registry.tenant(&node.store, "a");
        let pinned = owner.prove_access(&name, ANONYMOUS).await.expect("served");
        registry.state.lock().refusals = &[("GET", "404 No")];
        assert_eq!(owner.prove_access(&name, ANONYMOUS).await.expect("its own"), pinned);
        let other = registry.tenant(&node.store, "b");
        other.prove_access(&name, ANONYMOUS).await.expect_err("the digest alone proves nothing");
    }
}

#[tokio::test]
async fn a_stack_reuses_only_the_content_of_its_own_images() {
    let registry = Registry::start().await;
    let (name, node) = (registry.name("image"), TestStore::new(plain()));
    let image = node.store.pull(&name, ANONYMOUS, &Silent).await.expect("pulled").digest;
    let (owner, other) = (node.store.for_stack([image].into()), node.store.for_stack([].into()));
    other.prove_access(&name, ANONYMOUS).await.expect("served");
    registry.state.lock().artifact.component.fill(0);
    other.prove_access(&name, ANONYMOUS).await.expect_err("the manifest alone proves nothing");
    owner.prove_access(&name, ANONYMOUS).await.expect("its own layer");
}

#[tokio::test]
async fn a_registry_that_refuses_head_is_asked_with_get() {
    let registry = Registry::start().await;
    registry.state.lock().refusals = &[("HEAD", "405 No")];
    let node = TestStore::new(plain());
    node.store.resolve(&registry.name("image"), ANONYMOUS).await.expect("resolved");
    assert_eq!(registry.pulls(), 1);
}

#[tokio::test]
async fn the_last_pulled_image_comes_with_the_registrys_error() {
    let registry = Registry::start().await;
    let name = registry.name("image");
    let node = TestStore::new(plain());
    let old = node.store.pull(&name, ANONYMOUS, &Silent).await.expect("pulled");
    registry.state.lock().artifact = Artifact::of(&command("new"));
    let outages = [&[("GET", "429 Later")], &[("HEAD", "429 Later")]];
    for refusals in outages {
        registry.state.lock().refusals = refusals;
        let found = node.store.resolve_tag(&name, ANONYMOUS, None).await.expect("the last pull");
        assert_eq!(found.image.digest, old.digest);
        assert!(found.stale.is_some_and(|error| error.to_string().contains("429")));
    }
}

/// The leader backs off only after an error, and would take `None` as a reason to pull.
#[tokio::test]
async fn a_rate_limited_poll_of_a_tag_fails() {
    let registry = Registry::start().await;
    registry.state.lock().refusals = &[("HEAD", "429 Later")];
    let node = TestStore::new(plain());
    let error = node.store.tag_digest(&registry.name("image"), ANONYMOUS).await.expect_err("429");
    assert!(error.to_string().contains("429"), "{error}");
}
