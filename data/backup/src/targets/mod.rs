//! Where backups are stored: an S3-compatible bucket or a directory.
//!
//! An object appears completely or not at all, and is replaced only on request. No error shows a
//! credential or a signed URL.

mod directory;
mod location;
mod s3;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::{self, BoxStream};
use skep_api::{Error, ErrorKind, Result};

use self::directory::Directory;
use self::location::Kind;
pub use self::location::{Credentials, Location};
use self::s3::Bucket;
pub use self::s3::{objects::Objects, request::SendRequest};
use crate::layout::{self, FORMAT, MARKER, check_name};

/// The names in one listing, which is held in memory: a month of logs at one per second.
const NAMES_MAX: usize = 3_000_000;
/// The deletions that run at once, so that retention does not crowd out uploads.
const DELETIONS_MAX: usize = 4;

/// The content of an object. It ends with an error if the object cannot be read completely.
pub type ObjectStream = BoxStream<'static, Result<Bytes>>;

/// An open target. Clones share its connections.
#[derive(Clone)]
pub struct Target(Backend);

#[derive(Clone)]
enum Backend {
    Directory(Arc<Directory>),
    Bucket(Arc<Bucket>),
}

/// An object that is being written. Dropping it stores nothing.
pub struct ObjectWriter {
    buffer: Vec<u8>,
    upload: Upload,
    replaces: bool,
}

enum Upload {
    Directory(directory::Upload),
    Bucket(s3::upload::Upload),
}

impl Target {
    /// Prepares to use a target, without contacting it. For HTTPS, it blocks while it reads the
    /// system's root certificates.
    pub fn open(location: &Location, credentials: Option<&Credentials>) -> Result<Self> {
        Ok(Self(match (&location.kind, credentials) {
            (Kind::Directory(root), _) => Backend::Directory(Directory::new(root.clone())),
            (Kind::Bucket(address), Some(credentials)) => {
                Backend::Bucket(Arc::new(Bucket::new(address, credentials)?))
            }
            (Kind::Bucket(_), None) => return Err(Error::invalid("a bucket needs credentials")),
        }))
    }

    /// Starts a set. A directory is created if necessary; a bucket must exist.
    pub async fn create_set(&self, set: &str) -> Result<()> {
        check_name(set)?;
        match &self.0 {
            Backend::Directory(directory) => directory.create_set(set).await,
            Backend::Bucket(_) => self.put(&format!("{set}/{MARKER}"), FORMAT).await,
        }
    }

    /// Fails with [`ErrorKind::NotFound`] if the target lacks this set. A damaged marker is
    /// accepted, because it must not prevent a restore.
    pub async fn check_set(&self, set: &str) -> Result<()> {
        self.is_marker_intact(set).await.map(drop)
    }

    /// Like [`Self::check_set`], and replaces a damaged marker if the target allows that.
    pub async fn repair_set(&self, set: &str) -> Result<()> {
        if !self.is_marker_intact(set).await? {
            let mut writer = self.replace(&layout::marker(set))?;
            writer.write(FORMAT).await?;
            // A damaged marker prevents no restore, and the next check tries again.
            let _ = Box::pin(writer.finish()).await;
        }
        Ok(())
    }

    async fn is_marker_intact(&self, set: &str) -> Result<bool> {
        let marker = self.get(&format!("{set}/{MARKER}"), 4096).await;
        let marker = marker.map_err(|error| match error.kind {
            ErrorKind::NotFound => missing_set(set),
            _ => error,
        })?;
        let text = String::from_utf8_lossy(&marker);
        let version = text.lines().next().and_then(|line| line.strip_prefix("skep backup set "));
        if version.and_then(|it| it.parse::<u32>().ok()).is_some_and(|it| it > 1) {
            let message = format!("backup set {set} has a format that this version cannot read");
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("use the version of Skep that wrote it"));
        }
        Ok(marker == FORMAT)
    }

    /// Checks that objects of a set can be written, listed and read.
    pub async fn probe(&self, set: &str) -> Result<()> {
        self.check_set(set).await?;
        let prefix = format!("{set}/probes/");
        let name = format!("{prefix}{}", random_name()?);
        self.put(&name, name.as_bytes()).await?;
        let is_listed = self.list(&prefix).await?.contains(&name);
        let is_intact = self.get(&name, 4096).await? == name.as_bytes();
        // A target may forbid deletions. Retention then warns.
        let _ = self.delete(&name).await;
        if !(is_listed && is_intact) {
            return Err(unavailable("it does not return an object that was just written"));
        }
        Ok(())
    }

    /// The IDs of the sets.
    pub async fn sets(&self) -> Result<Vec<String>> {
        let mut names = self.children("").await?;
        names.retain(|name| layout::is_set(name));
        Ok(names)
    }

    /// The names of all objects under `prefix`, which ends with a slash.
    pub async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        check_name(prefix)?;
        match &self.0 {
            Backend::Directory(directory) => directory.list(prefix).await,
            Backend::Bucket(bucket) => bucket.list(prefix, s3::Depth::All).await.map(names),
        }
    }

    /// The same, with the size of each in bytes.
    pub async fn list_sizes(&self, prefix: &str) -> Result<Vec<(String, u64)>> {
        check_name(prefix)?;
        match &self.0 {
            Backend::Directory(directory) => directory.list_sizes(prefix).await,
            Backend::Bucket(bucket) => {
                let listed = bucket.list(prefix, s3::Depth::All).await?.into_iter();
                let sized = Option::from_iter(listed.map(|(name, size)| Some((name, size?))));
                sized.ok_or_else(|| unavailable("its listings lack the sizes of objects"))
            }
        }
    }

    /// The names of the directories right under `prefix`, without it.
    pub async fn children(&self, prefix: &str) -> Result<Vec<String>> {
        check_name(prefix)?;
        match &self.0 {
            Backend::Directory(directory) => directory.children(prefix).await,
            Backend::Bucket(bucket) => bucket.list(prefix, s3::Depth::Children).await.map(names),
        }
    }

    /// Reads an object.
    pub async fn read(&self, name: &str) -> Result<ObjectStream> {
        check_name(name)?;
        match &self.0 {
            Backend::Directory(directory) => directory.read(name).await,
            Backend::Bucket(bucket) => bucket.read(name).await,
        }
    }

    /// Starts to write an object.
    pub fn create(&self, name: &str) -> Result<ObjectWriter> {
        check_name(name)?;
        let upload = match &self.0 {
            Backend::Directory(directory) => Upload::Directory(directory.upload(name)?),
            Backend::Bucket(bucket) => {
                Upload::Bucket(s3::upload::Upload::new(bucket.clone(), name))
            }
        };
        Ok(ObjectWriter { buffer: Vec::new(), upload, replaces: false })
    }

    /// Starts to write an object that atomically replaces any of this name.
    pub fn replace(&self, name: &str) -> Result<ObjectWriter> {
        Ok(ObjectWriter { replaces: true, ..self.create(name)? })
    }

    /// Writes a small object.
    pub async fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        let mut writer = self.create(name)?;
        writer.write(content).await?;
        writer.finish().await
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, name: &str) -> Result<()> {
        check_name(name)?;
        match &self.0 {
            Backend::Directory(directory) => directory.delete(name).await,
            Backend::Bucket(bucket) => bucket.delete(name).await,
        }
    }

    /// Deletes objects, a few at a time.
    pub async fn delete_all(&self, names: Vec<String>) -> Result<()> {
        let delete = |name: String| {
            let target = self.clone();
            async move { target.delete(&name).await }
        };
        stream::iter(names.into_iter().map(Ok)).try_for_each_concurrent(DELETIONS_MAX, delete).await
    }

    /// Deletes the files of uploads that a crash interrupted. A bucket needs a lifecycle rule.
    pub async fn delete_incomplete(&self, set: &str) -> Result<()> {
        check_name(set)?;
        match &self.0 {
            Backend::Directory(directory) => directory.delete_incomplete(set).await,
            Backend::Bucket(_) => Ok(()),
        }
    }

    async fn get(&self, name: &str, bytes_max: usize) -> Result<Vec<u8>> {
        collect(self.read(name).await?, bytes_max).await
    }
}

impl ObjectWriter {
    /// The bytes that wait for their part to fill.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Adds to the object.
    pub async fn write(&mut self, mut data: &[u8]) -> Result<()> {
        loop {
            let part_bytes = match &self.upload {
                Upload::Directory(_) => directory::PART_BYTES,
                Upload::Bucket(upload) => upload.part_bytes(),
            };
            let (fits, rest) = data.split_at(data.len().min(part_bytes - self.buffer.len()));
            self.buffer.extend_from_slice(fits);
            // A full buffer waits for more, so that the last part is never empty.
            if rest.is_empty() {
                return Ok(());
            }
            let part = std::mem::take(&mut self.buffer);
            match &mut self.upload {
                Upload::Directory(upload) => upload.append(part).await?,
                Upload::Bucket(upload) => upload.append(part).await?,
            }
            data = rest;
        }
    }

    /// Makes the object visible. Once this succeeds, it survives a power loss.
    pub async fn finish(self) -> Result<()> {
        match self.upload {
            Upload::Directory(upload) => upload.finish(self.buffer, self.replaces).await,
            Upload::Bucket(upload) => upload.finish(self.buffer, self.replaces).await,
        }
    }
}

async fn collect(mut stream: ObjectStream, bytes_max: usize) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    while let Some(piece) = stream.try_next().await? {
        if content.len() + piece.len() > bytes_max {
            return Err(unavailable(format!("a response exceeds {bytes_max} bytes")));
        }
        content.extend_from_slice(&piece);
    }
    Ok(content)
}

fn names(listed: Vec<(String, Option<u64>)>) -> Vec<String> {
    listed.into_iter().map(|(name, _)| name).collect()
}

fn random_name() -> Result<String> {
    let number = getrandom::u64();
    let number = number.map_err(|error| Error::internal(format!("no random numbers: {error}")))?;
    Ok(format!("{number:016x}"))
}

fn unavailable(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Unavailable, format!("the backup target failed: {why}"))
}

fn too_many_names(prefix: &str) -> Error {
    unavailable(format!("it has more than {NAMES_MAX} objects under {prefix:?}"))
}

fn missing_object(name: &str) -> Error {
    Error::not_found(format!("the backup target has no object {name}"))
}

fn exists(name: &str) -> Error {
    Error::new(ErrorKind::AlreadyExists, format!("the backup target already has {name}"))
}

fn missing_set(set: &str) -> Error {
    Error::not_found(format!("the backup target does not contain this swarm's backup set {set}"))
        .hint(
            "mount the same directory on every manager; if the backups were deleted, run \
             `skep backup enable` again",
        )
}
