//! What a volume and a bucket both do. Names have the same rules in both, so blobs can move between them.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use serde::{Deserialize, Serialize};
use skep_api::excerpt;

/// S3's limit for a key.
const NAME_BYTES_MAX: usize = 1024;
/// The longest name of a file.
const PART_BYTES_MAX: usize = 255;
/// Far fewer levels than a volume's measurement and its backup descend.
const PARTS_MAX: usize = 64;

/// The interface's errors are texts.
pub type BlobResult<T> = Result<T, String>;
/// It must not be polled after its end or an error.
pub type BlobStream<T> = BoxStream<'static, BlobResult<T>>;

/// The containers of one task.
#[async_trait]
pub trait Blobs: Send + Sync {
    /// Describes a container or an object, if it exists.
    async fn info(&self, key: BlobKey) -> BlobResult<Option<BlobInfo>>;

    /// The names in a container, in pages.
    async fn list(&self, container: BlobKey) -> BlobResult<BlobStream<Vec<String>>>;

    /// The bytes that one version of an object has from `first` to `last`, and their number.
    async fn read(
        &self,
        key: BlobKey,
        first: u64,
        last: u64,
    ) -> BlobResult<(u64, BlobStream<Bytes>)>;

    /// Starts an object. A guest may name it only after writing it.
    async fn create(&self, key: Option<BlobKey>) -> BlobResult<Box<dyn BlobWriter>>;

    async fn change(&self, change: BlobChange) -> BlobResult<()>;
}

/// An object that is being written. Dropping it stores nothing.
#[async_trait]
pub trait BlobWriter: Send {
    async fn write(&mut self, piece: Bytes) -> BlobResult<()>;

    /// Replaces the object in one step. Once this succeeds, it survives a power loss.
    async fn finish(self: Box<Self>, key: BlobKey) -> BlobResult<()>;
}

/// A change without content. Deleting what does not exist succeeds.
#[derive(Serialize, Deserialize)]
pub enum BlobChange {
    CreateContainer(BlobKey),
    DeleteContainer(BlobKey),
    Clear(BlobKey),
    Delete(BlobKey),
    Move(BlobKey, BlobKey),
}

#[derive(Default, Serialize, Deserialize)]
pub struct BlobInfo {
    pub size: u64,
    /// Since 1970; zero if it is not known.
    pub created_secs: u64,
}

/// `CONTAINER` or `CONTAINER/OBJECT`, as a path that stays beneath its root. Decoding checks it too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct BlobKey(String);

impl BlobKey {
    pub(crate) fn new(container: &str) -> BlobResult<Self> {
        if is_part(container) && !container.contains('/') && !container.starts_with('.') {
            return Ok(Self(container.to_owned()));
        }
        Err(format!(
            "{:?} is not a container's name: use 1 to {PART_BYTES_MAX} bytes without `/`, control \
             characters or a leading `.`",
            excerpt(container)
        ))
    }

    /// An object in this container.
    pub(crate) fn join(&self, name: &str) -> BlobResult<Self> {
        let fits = name.len() <= NAME_BYTES_MAX && name.split('/').count() <= PARTS_MAX;
        if fits && name.split('/').all(is_part) {
            return Ok(Self(format!("{}/{name}", self.0)));
        }
        Err(format!(
            "{:?} is not an object's name: use at most {NAME_BYTES_MAX} bytes without control \
             characters, in up to {PARTS_MAX} parts between slashes, each of 1 to {PART_BYTES_MAX} \
             bytes and not `.` or `..`",
            excerpt(name)
        ))
    }

    pub fn path(&self) -> &str {
        &self.0
    }

    pub fn is_container(&self) -> bool {
        !self.0.contains('/')
    }

    /// The error for a key that does not exist.
    pub fn missing(&self) -> String {
        match self.0.split_once('/') {
            Some((container, name)) => format!("container {container:?} has no object {name:?}"),
            None => format!("container {:?} does not exist", self.0),
        }
    }
}

impl TryFrom<String> for BlobKey {
    type Error = String;

    fn try_from(path: String) -> BlobResult<Self> {
        match path.split_once('/') {
            Some((container, name)) => Self::new(container)?.join(name),
            None => Self::new(&path),
        }
    }
}

/// Copies an object by reading and writing it.
pub async fn copy_blob(blobs: &dyn Blobs, from: BlobKey, to: BlobKey) -> BlobResult<()> {
    let (_, mut pieces) = blobs.read(from, 0, u64::MAX).await?;
    let mut writer = blobs.create(Some(to.clone())).await?;
    while let Some(piece) = pieces.try_next().await? {
        writer.write(piece).await?;
    }
    writer.finish(to).await
}

/// Some S3 servers also take a backslash for a separator.
fn is_part(part: &str) -> bool {
    (1..=PART_BYTES_MAX).contains(&part.len())
        && !part.contains(char::is_control)
        && part.split('\\').all(|it| it != "." && it != "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_that_stays_in_its_container_is_decoded() {
        let decode =
            |path: &str| postcard::from_bytes::<BlobKey>(&crate::os::channel::encode(&path));
        for path in ["c", "c/a/b.txt", "c/.hidden", "c/item:1 +%2e?#é", "c/a..b"] {
            assert_eq!(decode(path).unwrap().path(), path);
        }
        let (long, deep) = (format!("c/{}", "a".repeat(256)), format!("c{}", "/a".repeat(65)));
        let escapes = ["..", "../a", "/a", "c/..", "c/a/../../d", "c/..\\d", ".skep-uploads/a"];
        for path in escapes.into_iter().chain(["", "c/", "c//a", "c/./a", "c/a\0", &long, &deep]) {
            assert!(decode(path).is_err(), "{path}");
        }
    }
}
