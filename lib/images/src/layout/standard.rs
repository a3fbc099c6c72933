//! The standard form of an image: only the media types that every OCI registry must accept.
//!
//! Each other type moves to an annotation, and the layers' content stays as it is. Skep 0.4.0 and
//! earlier see a container without a program, and refuse it. An image therefore gets this form only
//! if a registry refuses its own types, or if such a node must not run it.

use oci_distribution::manifest::{self as oci, OciDescriptor};
use serde_json::{Map, Value, json};

use super::SITE_CONFIG_TYPE;
use crate::artifact::{PLATFORM, to_json};
use crate::blobs::digest_of;

/// The annotation with a descriptor's own media type.
const OWN_TYPE: &str = "io.skep.media-type";
/// The member of a config that lists the layers.
pub(crate) const ROOTFS: &str = "rootfs";
/// A released node names this missing file when it refuses a site.
const NO_PROGRAM: &str = "/needs-skep-0.5.0-or-later";

const STANDARD_TYPES: [&str; 6] = [
    oci::IMAGE_CONFIG_MEDIA_TYPE,
    oci::IMAGE_LAYER_MEDIA_TYPE,
    oci::IMAGE_LAYER_GZIP_MEDIA_TYPE,
    oci::IMAGE_DOCKER_CONFIG_MEDIA_TYPE,
    oci::IMAGE_DOCKER_LAYER_TAR_MEDIA_TYPE,
    oci::IMAGE_DOCKER_LAYER_GZIP_MEDIA_TYPE,
];

/// The manifest and the config in the standard form. `None` if they have it, or are not JSON objects.
pub(crate) fn convert(manifest: &[u8], config: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut manifest: Map<String, Value> = serde_json::from_slice(manifest).ok()?;
    let mut config: Map<String, Value> = serde_json::from_slice(config).ok()?;
    let mut is_changed = manifest.remove("artifactType").is_some();
    let mut digests = Vec::new();
    for layer in manifest.get_mut("layers")?.as_array_mut()? {
        let standard = match layer["mediaType"].as_str()?.ends_with("gzip") {
            true => oci::IMAGE_LAYER_GZIP_MEDIA_TYPE,
            false => oci::IMAGE_LAYER_MEDIA_TYPE,
        };
        is_changed |= replace_type(layer.as_object_mut()?, standard)?;
        digests.push(layer["digest"].clone());
    }
    // Some registries check that a config has the members that the specification requires.
    config.entry("architecture").or_insert("wasm".into());
    config.entry("os").or_insert(PLATFORM.into());
    config.entry(ROOTFS).or_insert(json!({"type": "layers", "diff_ids": digests}));
    let descriptor = manifest.get_mut("config")?.as_object_mut()?;
    if descriptor.get("mediaType")? == SITE_CONFIG_TYPE {
        config.insert("config".to_owned(), json!({"Entrypoint": [NO_PROGRAM]}));
    }
    is_changed |= replace_type(descriptor, oci::IMAGE_CONFIG_MEDIA_TYPE)?;
    let config = sorted(config);
    descriptor.remove("data");
    descriptor.insert("digest".to_owned(), digest_of(&config).to_string().into());
    descriptor.insert("size".to_owned(), config.len().into());
    is_changed.then(|| (sorted(manifest), config))
}

/// Gives a descriptor its own type back. Returns whether it had another.
pub(super) fn restore(descriptor: &mut OciDescriptor) -> bool {
    let own = descriptor.annotations.as_mut().and_then(|annotations| annotations.remove(OWN_TYPE));
    own.map(|own| descriptor.media_type = own).is_some()
}

/// Returns whether the type had to change.
fn replace_type(descriptor: &mut Map<String, Value>, standard: &str) -> Option<bool> {
    if STANDARD_TYPES.contains(&descriptor.get("mediaType")?.as_str()?) {
        return Some(false);
    }
    let own = descriptor.insert("mediaType".to_owned(), standard.into())?;
    let annotations = descriptor.entry("annotations").or_insert(json!({}));
    annotations.as_object_mut()?.insert(OWN_TYPE.to_owned(), own);
    Some(true)
}

/// The digest must not depend on whether this build of `serde_json` keeps the order of members.
fn sorted(object: Map<String, Value>) -> Vec<u8> {
    let mut value = Value::Object(object);
    value.sort_all_objects();
    to_json(&value)
}

#[cfg(test)]
mod tests {
    use skep_api::Digest;

    use super::super::*;
    use super::*;
    use crate::artifact::write_manifest;

    fn layout(manifest: &[u8]) -> Layout {
        match read_manifest(manifest).unwrap() {
            Manifest::Image(layout) => layout,
            Manifest::Index(_) => panic!("an index"),
        }
    }

    #[test]
    fn every_layout_keeps_its_meaning_and_has_no_program_for_a_released_node() {
        let spin = [oci::WASM_LAYER_MEDIA_TYPE, TAR_TYPES[4], SPIN_APP_TYPE];
        for (config_type, types) in [
            (CONFIG_TYPE, &[LAYER_TYPE][..]),
            (CONFIG_TYPE, &[LAYER_TYPE, DIRECTORY_TYPE, oci::IMAGE_LAYER_MEDIA_TYPE]),
            (SITE_CONFIG_TYPE, &[DIRECTORY_TYPE]),
            (oci::IMAGE_CONFIG_MEDIA_TYPE, &spin),
        ] {
            let blob = |number| Blob { digest: Digest([number; 32]), size: 1 };
            let layers = Vec::from_iter((0..).zip(types).map(|(n, kind)| (*kind, blob(n), "a")));
            let own = write_manifest(config_type, b"{}", &layers);
            let (manifest, config) = convert(&own, b"{}").unwrap();
            let (before, after) = (layout(&own), layout(&manifest));
            assert_eq!((&after.layers, after.program), (&before.layers, before.program));
            assert_eq!(after.config.digest, digest_of(&config));
            assert_eq!(convert(&manifest, &config), None);

            // A released node ignores the annotation.
            let ignored = String::from_utf8(manifest).unwrap().replace(OWN_TYPE, "other");
            let seen = layout(ignored.as_bytes());
            assert!(seen.layers.iter().all(|(_, kind)| *kind == LayerKind::Archive));
            assert_eq!(seen.program, Program::Entrypoint);
            let program = seen.read_config(&config).ok().map(|(_, it)| it.program().to_owned());
            assert_eq!(program.as_deref(), (config_type == SITE_CONFIG_TYPE).then_some(NO_PROGRAM));
        }
    }
}
