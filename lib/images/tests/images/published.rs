//! Builds images as other tools publish them, and serves them.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::{Value, json};
use skep_images::{Auth, Silent};

use crate::fake::{Fake, MANIFEST, digest, ok, status};
use crate::wasm::{TestStore, plain, shown};

pub(crate) const CONTAINER: &str = "application/vnd.oci.image.config.v1+json";
pub(crate) const TAR: &str = "application/vnd.oci.image.layer.v1.tar";

/// The blobs of a repository. The tag `1` is the last one added.
#[derive(Default, Clone)]
pub(crate) struct Repository(BTreeMap<String, Vec<u8>>);

impl Repository {
    /// Adds a blob and returns its descriptor.
    pub(crate) fn blob(&mut self, media_type: &str, bytes: impl AsRef<[u8]>) -> Value {
        let bytes = bytes.as_ref();
        self.0.extend([digest(bytes), "1".to_owned()].map(|key| (key, bytes.to_vec())));
        json!({"mediaType": media_type, "digest": digest(bytes), "size": bytes.len()})
    }

    pub(crate) fn image(&mut self, config_type: &str, config: &Value, layers: &[Value]) -> Value {
        let config = self.blob(config_type, config.to_string());
        self.blob(
            MANIFEST,
            json!({"schemaVersion": 2, "config": config, "layers": layers}).to_string(),
        )
    }

    pub(crate) fn index(&mut self, manifests: &[Value]) -> Value {
        let index = json!({"schemaVersion": 2, "manifests": manifests});
        self.blob("application/vnd.oci.image.index.v1+json", index.to_string())
    }

    /// Adds a `FROM scratch` image.
    pub(crate) fn scratch(&mut self, layers: &[Vec<u8>]) -> Value {
        let layers: Vec<_> = layers.iter().map(|layer| self.blob(TAR, layer)).collect();
        self.image(CONTAINER, &json!({"os": "wasi", "config": {"Entrypoint": ["/app"]}}), &layers)
    }

    /// Adds a Spin app.
    pub(crate) fn spin(&mut self, app: &Value, layers: &[Value]) {
        let app = self.blob("application/vnd.fermyon.spin.application.v1+config", app.to_string());
        self.image(CONTAINER, &json!({"os": "Wasip1"}), &[layers, &[app]].concat());
    }

    /// Starts a server and returns the image's name there.
    pub(crate) async fn serve(&self) -> String {
        let blobs = self.0.clone();
        let fake = Fake::start(move |request| {
            let blob = request.path.rsplit('/').next().and_then(|key| blobs.get(key));
            blob.map_or_else(|| status("404 Not Found", ""), |blob| ok("a/b", blob))
        });
        format!("{}/app:1", fake.await.host)
    }

    /// Checks that a pull is refused for that reason and leaves nothing behind.
    pub(crate) async fn assert_refused(&self, reason: &str) {
        let test = TestStore::new(plain());
        let pulled = test.store.pull(&self.serve().await, &Auth::FromConfig, &Silent).await;
        let error = shown(pulled.expect_err(reason));
        assert!(error.starts_with("InvalidArgument") && error.contains(reason), "{error}");
        let unpacked =
            std::fs::read_dir(test.root.path().join("unpacked")).map_or(0, Iterator::count);
        assert_eq!((test.files("blobs/sha256"), unpacked), (0, 0), "{reason}");
    }
}

/// A tar archive. `name -> target` is a symbolic link.
pub(crate) fn tar(entries: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        if let Some((path, target)) = path.split_once(" -> ") {
            header.set_entry_type(tar::EntryType::Symlink);
            archive.append_link(&mut header, path, target).expect("a link");
        } else {
            archive.append_data(&mut header, path, *content).expect("a file");
        }
    }
    archive.into_inner().expect("an archive")
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("compressed")
}
