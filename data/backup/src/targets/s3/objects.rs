//! A bucket with objects of any name, over connections that the caller makes. Tasks keep blobs there.

use std::sync::Arc;

use futures_util::stream::{BoxStream, try_unfold};
use futures_util::{StreamExt, TryStreamExt};
use reqwest::{Method, StatusCode};
use skep_api::{Error, Result, Time};

use super::request::{Request, SendRequest, Transport, header, unreadable};
use super::{Bucket, Depth, PAGES_MAX, upload};
use crate::targets::location::{Credentials, Kind, Location};
use crate::targets::{ObjectStream, ObjectWriter, Upload, random_name, too_many_names};

/// An open bucket. The caller checks names: a part `..` would leave the prefix.
#[derive(Clone)]
pub struct Objects(pub(in crate::targets) Arc<Bucket>, pub(in crate::targets) &'static str);

/// Deletes an object when dropped.
struct Temporary(Objects, String);

impl Objects {
    /// `scratch` is the directory for the objects that exist only during an upload.
    pub fn open(
        location: &Location,
        credentials: &Credentials,
        scratch: &'static str,
        send: SendRequest,
    ) -> Result<Self> {
        let Kind::Bucket(address) = &location.kind else {
            return Err(Error::invalid("a bucket's address must begin with `s3://`"));
        };
        Ok(Self(Arc::new(Bucket::over(Transport::Caller(send), address, credentials)?), scratch))
    }

    /// Rewords an error of the client, which speaks of backups and their flags.
    pub fn explain(error: Error) -> String {
        let parts = Vec::from_iter([error.message].into_iter().chain(error.hint));
        let words =
            [("backup target", "bucket"), ("--region", "`region`"), ("--endpoint", "`endpoint`")];
        words.into_iter().fold(parts.join("; "), |text, (from, to)| text.replace(from, to))
    }

    /// An object's size and its `Last-Modified`, if it exists.
    pub async fn head(&self, name: &str) -> Result<Option<(u64, String)>> {
        let (this, key) = (&self.0, self.0.key(name));
        let action = this.address().await?.head_object(Some(&this.credentials), &key);
        let response = match Request::new(Method::HEAD, action).send(&this.client).await? {
            Err(refusal) if refusal.status == StatusCode::NOT_FOUND => return Ok(None),
            reply => this.accept(reply)?,
        };
        let size = header(&response, "content-length").and_then(|it| it.parse().ok());
        let date = header(&response, "last-modified").unwrap_or_default().to_owned();
        Ok(Some((size.ok_or_else(|| unreadable("an object's size"))?, date)))
    }

    /// The names under `prefix`, without it, in pages.
    pub fn list(&self, prefix: &str) -> BoxStream<'static, Result<Vec<String>>> {
        let (this, prefix) = (self.0.clone(), self.0.key(prefix));
        let next = move |(count, token): (usize, Option<String>)| {
            let (this, prefix) = (this.clone(), prefix.clone());
            async move {
                match count {
                    1.. if token.is_none() => return Ok(None),
                    PAGES_MAX => return Err(too_many_names(&prefix)),
                    _ => {}
                }
                let page = this.page(this.address().await?, &prefix, Depth::All, token).await?;
                let names = page.contents.iter().filter_map(|it| it.key.strip_prefix(&prefix));
                let names = Vec::from_iter(names.map(str::to_owned));
                Ok(Some((names, (count + 1, page.next_continuation_token))))
            }
        };
        try_unfold((0, None), next).boxed()
    }

    /// The bytes that an object has from `first` to `last`, and their number.
    pub async fn read(&self, name: &str, first: u64, last: u64) -> Result<(u64, ObjectStream)> {
        self.0.read_range(name, first, last).await
    }

    /// Starts an object that replaces any of this name.
    pub fn replace(&self, name: &str) -> ObjectWriter {
        let mut upload = upload::Upload::new(self.0.clone(), name);
        upload.marked_in = Some(self.1);
        ObjectWriter { buffer: Vec::new(), upload: Upload::Bucket(upload), replaces: true }
    }

    /// Starts an object that gets its name from [`Self::finish_as`].
    pub fn unnamed(&self) -> Result<ObjectWriter> {
        Ok(self.replace(&format!("{}/{}", self.1, random_name()?)))
    }

    /// S3 cannot rename, so an object whose parts were sent under another name is copied.
    pub async fn finish_as(&self, mut writer: ObjectWriter, name: &str) -> Result<()> {
        if let Upload::Bucket(upload) = &mut writer.upload
            && let Err(kept) = upload.rename(name)
        {
            let temporary = Temporary(self.clone(), kept);
            Box::pin(writer.finish()).await?;
            let mut pieces = self.0.read(&temporary.1).await?;
            writer = self.replace(name);
            while let Some(piece) = pieces.try_next().await? {
                writer.write(&piece).await?;
            }
        }
        Box::pin(writer.finish()).await
    }

    /// Deletes Skep's unfinished uploads and [unnamed](Self::unnamed) objects from before `cutoff`.
    pub async fn delete_abandoned(&self, cutoff: Time) -> Result<()> {
        Box::pin(self.0.delete_before(self.1, cutoff)).await
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, name: &str) -> Result<()> {
        self.0.delete(name).await
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let (objects, name) = (self.0.clone(), std::mem::take(&mut self.1));
        if let Ok(tokio) = tokio::runtime::Handle::try_current() {
            tokio.spawn(async move { objects.delete(&name).await });
        }
    }
}
