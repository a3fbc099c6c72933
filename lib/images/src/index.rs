//! The store's index: images by digest, and the names that point to them.
//!
//! It is one small JSON file, which each change replaces atomically.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skep_api::{Bytes, Digest, ImageInfo, Need, TriggerSummary, Workload, WorkloadKind};

use crate::ImageError;
use crate::component::platform_of;

pub(crate) const FILE: &str = "images.json";
const VERSION: u32 = 1;

/// The limit on images, and on names. Each change rewrites the file; at a few KiB per image, this
/// keeps that to milliseconds.
pub(crate) const ENTRIES_MAX: usize = 4096;

/// The index as it is in memory and on disk.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Index {
    version: u32,
    pub(crate) images: BTreeMap<Key, Image>,
    pub(crate) names: BTreeMap<String, Target>,
}

/// An image's metadata, read when it was added.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Image {
    pub(crate) config: Key,
    pub(crate) component: Key,
    pub(crate) size: u64,
    #[serde(with = "kind_text")]
    pub(crate) kind: WorkloadKind,
    pub(crate) imports: Vec<String>,
    pub(crate) exports: Vec<String>,
    pub(crate) created_secs: u64,
    /// All layers; empty in the basic layout, whose only layer is the component.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) layers: Vec<Key>,
    /// The components of an app after the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) more_components: Vec<Key>,
    /// The size of its unpacked files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unpacked_size: Option<u64>,
    /// An interpreted app's layer of dependencies, and the bytes that it shares with every image of
    /// that layer and the same interpreter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) base: Option<(Key, u64)>,
    /// The digest of the index that it was last pulled through.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) listed_by: Option<Key>,
    /// The capabilities that its app's manifest needs of a node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) needs: Vec<String>,
    /// The event triggers of its app.
    #[serde(default, skip_serializing_if = "TriggerSummary::is_empty")]
    pub(crate) triggers: TriggerSummary,
}

impl Image {
    /// Its components. An app can have none, and then has its config in place of the first.
    pub(crate) fn components(&self) -> impl Iterator<Item = Digest> {
        let first = Some(&self.component).filter(|first| **first != self.config);
        first.into_iter().chain(&self.more_components).map(|key| key.0)
    }

    /// All its blobs, given the digest of its manifest.
    pub(crate) fn blobs(&self, manifest: Digest) -> impl Iterator<Item = Digest> {
        let layers = self.layers.iter().filter(|layer| **layer != self.component);
        [manifest, self.config.0, self.component.0].into_iter().chain(layers.map(|key| key.0))
    }
}

/// Where a name points.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Target {
    pub(crate) image: Key,
    pub(crate) origin: Origin,
}

/// The source of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Origin {
    /// A user of this node. The name stays until a user changes it.
    Loaded,
    /// A registry, whose tag may have moved since the pull.
    Pulled,
}

/// A digest as a key of JSON.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(pub(crate) Digest);

impl Index {
    /// Reads the index in `root`. A missing index is empty. A damaged one is an error, and is left
    /// untouched.
    pub(crate) fn read(root: &Path) -> Result<Self, ImageError> {
        let path = root.join(FILE);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Self::default());
            }
            Err(error) => return Err(ImageError::io("read", path)(error)),
        };
        let damaged =
            |reason: String| ImageError::Damaged { path: path.clone(), reason, is_blob: false };
        let index: Self = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
        if index.version != VERSION {
            return Err(damaged(format!("its version is {}, not {VERSION}", index.version)));
        }
        if let Some((name, _)) =
            index.names.iter().find(|(_, target)| !index.images.contains_key(&target.image))
        {
            return Err(damaged(format!("`{name}` points to an image that is not in it")));
        }
        Ok(index)
    }

    /// Writes the index in `root` durably.
    pub(crate) fn write(&self, root: &Path) -> Result<(), ImageError> {
        let path = root.join(FILE);
        let text = serde_json::to_vec_pretty(self).map_err(std::io::Error::from);
        let written =
            text.and_then(|text| skep_durable::replace(&path, &text, skep_durable::SHARED));
        written.map_err(ImageError::io("write", &path))
    }

    /// Adds an image, under a name if there is one.
    pub(crate) fn add(
        &mut self,
        digest: Digest,
        image: Image,
        name: Option<(String, Origin)>,
    ) -> Result<(), ImageError> {
        let listed_by = image.listed_by;
        let known = self.images.entry(Key(digest)).or_insert(image);
        known.listed_by = listed_by.or(known.listed_by);
        if let Some((name, origin)) = name {
            self.names.insert(name, Target { image: Key(digest), origin });
        }
        if self.images.len() > ENTRIES_MAX || self.names.len() > ENTRIES_MAX {
            return Err(ImageError::StoreFull(ENTRIES_MAX));
        }
        Ok(())
    }

    /// Removes an image and returns its names.
    pub(crate) fn forget(&mut self, digest: Digest) -> Vec<String> {
        let names = self.names_of(digest);
        self.names.retain(|_, target| target.image != Key(digest));
        self.images.remove(&Key(digest));
        names
    }

    /// The names of an image.
    pub(crate) fn names_of(&self, digest: Digest) -> Vec<String> {
        let points = |(name, target): (&String, &Target)| {
            (target.image == Key(digest)).then(|| name.clone())
        };
        self.names.iter().filter_map(points).collect()
    }

    /// What users see of an image.
    pub(crate) fn info(&self, digest: Digest) -> Option<ImageInfo> {
        let image = self.images.get(&Key(digest))?;
        Some(ImageInfo {
            tags: self.names_of(digest),
            digest,
            component: image.component.0,
            size: Bytes(image.size),
            kind: image.kind,
            imports: image.imports.clone(),
            exports: image.exports.clone(),
            created_secs: image.created_secs,
        })
    }

    /// The workload that an image's component provides.
    pub(crate) fn workload(&self, digest: Digest) -> Option<Workload> {
        let image = self.images.get(&Key(digest))?;
        let needs = Need::of(&image.imports);
        Some(Workload { needs, ..Workload::new(image.kind, platform_of(&image.exports)) })
    }

    /// Whether an image needs that blob.
    pub(crate) fn needs(&self, blob: Digest) -> bool {
        self.images.iter().any(|(key, image)| image.blobs(key.0).any(|needed| needed == blob))
    }

    /// The blobs of all images.
    pub(crate) fn blobs(&self) -> BTreeSet<Digest> {
        self.images.iter().flat_map(|(key, image)| image.blobs(key.0)).collect()
    }

    /// The image with that digest, or the one that the index with that digest stands for.
    pub(crate) fn by_digest(&self, digest: Digest) -> Option<Digest> {
        let key = Key(digest);
        let listed = || self.images.iter().find(|(_, image)| image.listed_by == Some(key));
        self.images.get_key_value(&key).or_else(listed).map(|(key, _)| key.0)
    }
}

impl Default for Index {
    fn default() -> Self {
        Self { version: VERSION, images: BTreeMap::new(), names: BTreeMap::new() }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map(Self).map_err(D::Error::custom)
    }
}

/// The kind as its name.
mod kind_text {
    use super::{Deserialize, Deserializer, Serializer, WorkloadKind};
    use serde::de::Error as _;

    pub(super) fn serialize<S: Serializer>(
        kind: &WorkloadKind,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(kind)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<WorkloadKind, D::Error> {
        let text = String::deserialize(deserializer)?;
        [WorkloadKind::Command, WorkloadKind::Http]
            .into_iter()
            .find(|kind| kind.to_string() == text)
            .ok_or_else(|| D::Error::custom(format!("unknown workload kind `{text}`")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image() -> Image {
        Image {
            config: Key(Digest([1; 32])),
            component: Key(Digest([2; 32])),
            size: 5,
            kind: WorkloadKind::Http,
            imports: vec!["wasi:http/types@0.2.0".to_owned()],
            exports: vec![],
            created_secs: 7,
            layers: vec![],
            more_components: vec![],
            needs: vec![],
            triggers: TriggerSummary::default(),
            unpacked_size: None,
            base: None,
            listed_by: None,
        }
    }

    #[test]
    fn an_index_survives_being_written_and_read() {
        let root = tempfile::tempdir().expect("a directory");
        assert_eq!(Index::read(root.path()).expect("none yet"), Index::default());
        let mut index = Index::default();
        let name = ("web:1".to_owned(), Origin::Loaded);
        index.add(Digest([3; 32]), image(), Some(name)).expect("room");
        index.write(root.path()).expect("write");
        assert_eq!(Index::read(root.path()).expect("read"), index);
        assert_eq!(index.info(Digest([3; 32])).expect("there").tags, ["web:1"]);
        for (blob, needed) in [(1, true), (2, true), (3, true), (4, false)] {
            assert_eq!(index.needs(Digest([blob; 32])), needed, "{blob}");
        }
    }

    #[test]
    fn the_index_of_level_7_stays_readable() {
        let root = tempfile::tempdir().expect("a directory");
        let stored = include_str!("../../../tests/golden/level-7.images.json");
        std::fs::write(root.path().join(FILE), stored).expect("write");
        let index = Index::read(root.path()).expect("read");
        let expected = Image { base: Some((Key(Digest([4; 32])), 3)), ..image() };
        assert_eq!(index.images[&index.names["web:1"].image], expected);
    }

    #[test]
    fn a_damaged_index_is_an_error_and_is_left_as_it_is() {
        let root = tempfile::tempdir().expect("a directory");
        let dangling = format!(
            r#"{{"version":1,"images":{{}},"names":{{"a":{{"image":"{}","origin":"pulled"}}}}}}"#,
            Digest([9; 32])
        );
        for (text, reason) in [
            ("", "EOF"),
            ("{\"version\":2,\"images\":{},\"names\":{}}", "version is 2"),
            ("{\"version\":1,\"images\":{\"sha256:1\":{}},\"names\":{}}", "not a digest"),
            (dangling.as_str(), "points to an image"),
        ] {
            std::fs::write(root.path().join(FILE), text).expect("write");
            let error = Index::read(root.path()).expect_err(text).to_string();
            assert!(error.contains("damaged") && error.contains(reason), "{error}");
            assert_eq!(std::fs::read_to_string(root.path().join(FILE)).expect("read"), text);
        }
    }
}
