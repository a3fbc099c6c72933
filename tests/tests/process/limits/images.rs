//! The limits of manifests, layers and components, exceeded by images that are loaded from a file.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::inputs::{Input, input};
use super::{Node, Refusal};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
const SPIN_APP: &str = "application/vnd.fermyon.spin.application.v1+config";

/// Types of tar entries.
const FILE: u8 = b'0';
const PIPE: u8 = b'6';
const LONG_NAME: u8 = b'L';

pub(super) const INPUTS: &[Input] = &[
    input("archive images", "more than 4096 images", 4097, None, |node, n| {
        let mut archive = Archive::default();
        let manifest = archive.image(&[], 0);
        archive.load(node, &vec![manifest; n])
    }),
    input("archive header bytes", "larger than 64KiB", 1 << 20, None, |node, n| {
        Archive(named(&"a".repeat(n))).load(node, &[])
    }),
    input("manifest bytes", "4194304", 5 << 20, None, |node, n| {
        let mut archive = Archive::default();
        let manifest = archive.blob(MANIFEST, " ".repeat(n));
        archive.load(node, &[manifest])
    }),
    input("image config bytes", "1048576", 2 << 20, None, |node, n| {
        let mut archive = Archive::default();
        let manifest = archive.image(&[], n);
        archive.load(node, &[manifest])
    }),
    input("nested indexes", "more than 4 deep", 5, None, |node, n| {
        let mut archive = Archive::default();
        let manifest = archive.image(&[], 0);
        let outer = (0..n).fold(manifest, |inner, _| archive.blob(INDEX, index(&[inner])));
        archive.load(node, &[outer])
    }),
    input("layers", "more than 1000 layers", 1001, None, |node, n| claimed_layers(node, n, 0)),
    input("layers of 100 MiB", "1073741824", 11, None, |node, n| {
        claimed_layers(node, n, 100 << 20)
    }),
    input("unpacked MiB", "larger than 2GiB", 3000, None, |node, n| {
        layer(node, LAYER, header("a", FILE, (n as u64) << 20))
    }),
    input("unpacked files", "more than 100000 files", 101_000, None, |node, n| {
        let thousand = gzip(node, &header("a", PIPE, 0).repeat(1000))?;
        layer(node, LAYER, thousand.repeat(n / 1000))
    }),
    input("layer path levels", "more than 64 levels", 65, None, |node, n| {
        layer(node, LAYER, named(&vec!["a"; n].join("/")))
    }),
    input("layer header bytes", "larger than 64KiB", 1 << 20, None, |node, n| {
        layer(node, LAYER, named(&"a".repeat(n)))
    }),
    input("Spin components", "more than 100 components", 101, None, |node, n| spin_app(node, n, 1)),
    input("Spin triggers", "more than 1000 triggers", 1001, None, |node, n| spin_app(node, 1, n)),
    input("component imports", "more than 1000 imports", 1001, None, |node, n| {
        component(node, (0..n).map(|i| format!("a{i}")))
    }),
    input("import name bytes", "longer than 512 bytes", 513, None, |node, n| {
        component(node, ["a".repeat(n)])
    }),
];

/// An OCI layout in a tar archive, without its index.
#[derive(Default)]
struct Archive(Vec<u8>);

impl Archive {
    /// Adds a blob, and returns its descriptor.
    fn blob(&mut self, media_type: &str, content: impl AsRef<[u8]>) -> Value {
        let bytes = content.as_ref();
        let hex: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        self.0.extend(entry(&format!("blobs/sha256/{hex}"), FILE, bytes));
        json!({ "mediaType": media_type, "digest": format!("sha256:{hex}"), "size": bytes.len() })
    }

    /// Adds a manifest whose config has `padding` more bytes, and returns its descriptor.
    fn image(&mut self, layers: &[Value], padding: usize) -> Value {
        let config = json!({ "config": { "Cmd": ["a.wasm"] } });
        let config = self.blob(CONFIG, format!("{config}{}", " ".repeat(padding)));
        let manifest = json!({ "schemaVersion": 2, "config": config, "layers": layers });
        self.blob(MANIFEST, manifest.to_string())
    }

    fn load(self, node: &Node, manifests: &[Value]) -> Result<Refusal> {
        let index = entry("index.json", FILE, index(manifests).as_bytes());
        node.write("image.tar", [self.0, index, vec![0; 1024]].concat())?;
        node.skep(&["image", "load", "image.tar"])
    }
}

fn index(manifests: &[Value]) -> String {
    json!({ "schemaVersion": 2, "manifests": manifests }).to_string()
}

/// Loads an image of one layer.
fn layer(node: &Node, media_type: &str, content: impl AsRef<[u8]>) -> Result<Refusal> {
    let mut archive = Archive::default();
    let layer = archive.blob(media_type, content);
    let manifest = archive.image(&[layer], 0);
    archive.load(node, &[manifest])
}

/// Loads an image whose manifest lists `count` layers of `bytes` each.
fn claimed_layers(node: &Node, count: usize, bytes: u64) -> Result<Refusal> {
    let mut archive = Archive::default();
    let mut layer = archive.blob(LAYER, "");
    layer["size"] = json!(bytes);
    let manifest = archive.image(&vec![layer; count], 0);
    archive.load(node, &[manifest])
}

fn spin_app(node: &Node, components: usize, triggers: usize) -> Result<Refusal> {
    let components = vec![json!({ "id": "a", "source": {} }); components];
    let triggers = vec![json!({ "trigger_type": "http", "trigger_config": {} }); triggers];
    let app = json!({ "spin_lock_version": 1, "components": components, "triggers": triggers });
    layer(node, SPIN_APP, app.to_string())
}

fn component(node: &Node, imports: impl IntoIterator<Item = String>) -> Result<Refusal> {
    let imports: Vec<_> =
        imports.into_iter().map(|name| format!(r#"(import "{name}" (func))"#)).collect();
    node.write("imports.wasm", wat::parse_str(format!("(component {})", imports.concat()))?)?;
    node.skep(&["image", "load", "imports.wasm", "-t", "imports:1"])
}

fn gzip(node: &Node, bytes: &[u8]) -> Result<Vec<u8>> {
    node.write("layer", bytes)?;
    let dir = node.daemon.dir();
    let status = Command::new("gzip").args(["-f", "layer"]).current_dir(dir).status()?;
    ensure!(status.success(), "gzip failed");
    Ok(fs::read(dir.join("layer.gz"))?)
}

/// The tar entries of an empty file with a path of any length.
fn named(path: &str) -> Vec<u8> {
    [entry("name", LONG_NAME, path.as_bytes()), header("a", FILE, 0)].concat()
}

fn entry(name: &str, kind: u8, content: &[u8]) -> Vec<u8> {
    let mut entry = header(name, kind, content.len() as u64);
    entry.extend_from_slice(content);
    entry.resize(entry.len().next_multiple_of(512), 0);
    entry
}

/// A GNU tar header, which may claim any size.
fn header(name: &str, kind: u8, size: u64) -> Vec<u8> {
    let mut header = vec![0_u8; 512];
    header[..name.len()].copy_from_slice(name.as_bytes());
    header[124..135].copy_from_slice(format!("{size:011o}").as_bytes());
    header[148..156].fill(b' ');
    header[156] = kind;
    header[257..264].copy_from_slice(b"ustar  ");
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    header
}
