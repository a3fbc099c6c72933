//! An S3-compatible bucket as a target.
//!
//! Requests are signed URLs. Redirects are not followed, because they would carry the signature
//! and the data to another server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use reqwest::header::{CONTENT_LENGTH, ETAG, IF_NONE_MATCH};
use reqwest::{Client, Method, Response, StatusCode, Url};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{S3Action, UrlStyle};
use skep_api::{Error, ErrorKind, Result, excerpt};
use skep_images::{HttpOptions, http_error_cause};

use super::location::{BucketAddress, Credentials};
use super::{
    NAMES_MAX, ObjectStream, collect, exists, missing_object, too_many_names, unavailable,
};

/// The size of the first parts of a large object. S3 requires at least 5 MiB.
const PART_BYTES: usize = 8 << 20;
/// Cloudflare R2 requires parts of one size. This one allows the same total.
const EQUAL_PART_BYTES: usize = 3 * PART_BYTES;
/// S3's limit. Parts grow after each 2,000, so that an object can have 234 GiB.
const PARTS_MAX: usize = 10_000;
/// A response other than an object: a page of 1,000 names is below 2 MB.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The pages of one listing, so that a server that repeats a token is not asked forever.
const PAGES_MAX: usize = 30_000;
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// The time to wait for a response, or for its next piece.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The slowest upload that is given time to finish, in bytes per second.
const UPLOAD_RATE_MIN: u64 = 32 << 10;
/// How long a signed URL is valid. It is used at once, but clocks differ.
const SIGNATURE_LIFE: Duration = Duration::from_secs(3600);
/// The attempts of a request that is safe to repeat. S3 expects clients to retry a 500 or a 503.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The XML namespace of responses, and its older name, which Google Cloud Storage uses.
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
const OLD_NAMESPACE: &str = "http://doc.s3.amazonaws.com/2006-03-01";

pub(super) struct Bucket {
    client: Client,
    bucket: rusty_s3::Bucket,
    credentials: rusty_s3::Credentials,
    prefix: String,
}

/// What a listing returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    All,
    Children,
}

/// An object that is written with one request, or in parts if it is large.
pub(super) struct Upload {
    bucket: Arc<Bucket>,
    name: String,
    /// The ID of the unfinished multipart upload.
    id: Option<String>,
    etags: Vec<String>,
}

/// Whether a request may replace an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    None,
    Absent,
}

impl Bucket {
    pub(super) fn new(address: &BucketAddress, credentials: &Credentials) -> Result<Self> {
        let mut options = HttpOptions::default();
        options.connect_timeout = Some(CONNECT_TIME_MAX);
        // Amazon's certificate does not cover a bucket name with a dot.
        let in_host = address.is_amazon && !address.bucket.contains('.');
        let style = if in_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let (name, region) = (address.bucket.clone(), address.region.clone());
        let bucket = rusty_s3::Bucket::new(address.endpoint.clone(), style, name, region);
        Ok(Self {
            client: options.client(&address.endpoint)?,
            bucket: bucket.map_err(|error| Error::invalid(format!("invalid bucket: {error:?}")))?,
            credentials: credentials.0.clone(),
            prefix: address.prefix.clone(),
        })
    }

    pub(super) async fn list(&self, prefix: &str, depth: Depth) -> Result<Vec<String>> {
        let full = self.key(prefix);
        let mut names = Vec::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let url = self.list_url(&full, depth, token.take());
            let page = text(self.call(Method::GET, url, Bytes::new()).await?).await?;
            let page = in_namespace(&page, "ListBucketResult");
            let page = ListObjectsV2::parse_response(&page).map_err(|_| unreadable("a listing"))?;
            match depth {
                Depth::All => names.extend(page.contents.iter().filter_map(|object| {
                    let name = object.key.strip_prefix(&self.prefix)?;
                    (name.starts_with(prefix) && !name.ends_with('/')).then(|| name.to_owned())
                })),
                Depth::Children => names.extend(page.common_prefixes.iter().filter_map(|child| {
                    Some(child.prefix.strip_prefix(&full)?.trim_end_matches('/').to_owned())
                })),
            }
            if names.len() > NAMES_MAX {
                break;
            }
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(names);
            }
        }
        Err(too_many_names(prefix))
    }

    fn list_url(&self, prefix: &str, depth: Depth, token: Option<String>) -> Url {
        let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
        if !prefix.is_empty() {
            action.with_prefix(prefix.to_owned());
        }
        if depth == Depth::Children {
            action.with_delimiter("/");
        }
        if let Some(token) = token {
            action.with_continuation_token(token);
        }
        action.sign(SIGNATURE_LIFE)
    }

    pub(super) async fn read(&self, name: &str) -> Result<ObjectStream> {
        let key = self.key(name);
        let url = self.bucket.get_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFE);
        match self.call(Method::GET, url, Bytes::new()).await {
            Err(error) if error.kind == ErrorKind::NotFound => Err(missing_object(name)),
            response => response.map(body),
        }
    }

    pub(super) fn upload(self: &Arc<Self>, name: &str) -> Upload {
        Upload { bucket: self.clone(), name: name.to_owned(), id: None, etags: Vec::new() }
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let key = self.key(name);
        let url = self.bucket.delete_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFE);
        match self.call(Method::DELETE, url, Bytes::new()).await {
            Err(error) if error.kind != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    async fn put(&self, name: &str, content: Bytes) -> Result<()> {
        let key = self.key(name);
        let conditional = {
            let mut action = self.bucket.put_object(Some(&self.credentials), &key);
            action.headers_mut().insert("if-none-match", "*");
            action.sign(SIGNATURE_LIFE)
        };
        let mut response =
            self.send(Method::PUT, conditional, content.clone(), Condition::Absent).await?;
        // Some servers lack conditional writes. Names are unique even without them.
        if response.status() == StatusCode::NOT_IMPLEMENTED {
            let url = self.bucket.put_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFE);
            response = self.send(Method::PUT, url, content.clone(), Condition::None).await?;
        }
        match response.status() {
            // An earlier attempt may have stored the object although it seemed to fail.
            StatusCode::PRECONDITION_FAILED if self.holds(name, &content).await? => Ok(()),
            StatusCode::PRECONDITION_FAILED => Err(exists(name)),
            _ => self.accept(response).await.map(drop),
        }
    }

    async fn holds(&self, name: &str, mut content: &[u8]) -> Result<bool> {
        let mut stored = self.read(name).await?;
        while let Some(piece) = stored.try_next().await? {
            let Some(rest) = content.strip_prefix(&*piece) else { return Ok(false) };
            content = rest;
        }
        Ok(content.is_empty())
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Sends a request that is safe to repeat, and returns its successful response.
    async fn call(&self, method: Method, url: Url, content: Bytes) -> Result<Response> {
        self.accept(self.send(method, url, content, Condition::None).await?).await
    }

    /// Repeats a request while it fails for a transient reason, and returns the last response.
    async fn send(
        &self,
        method: Method,
        url: Url,
        content: Bytes,
        condition: Condition,
    ) -> Result<Response> {
        let mut attempt = 1;
        loop {
            let sent =
                self.send_once(method.clone(), url.clone(), content.clone(), condition).await;
            let is_final = sent.as_ref().is_ok_and(|response| !is_transient(response.status()));
            if is_final || attempt == ATTEMPTS_MAX {
                return sent;
            }
            tokio::time::sleep(RETRY_DELAY * attempt).await;
            attempt += 1;
        }
    }

    async fn send_once(
        &self,
        method: Method,
        url: Url,
        content: Bytes,
        condition: Condition,
    ) -> Result<Response> {
        let limit = SILENCE_MAX + Duration::from_secs(content.len() as u64 / UPLOAD_RATE_MIN);
        let has_body = method == Method::PUT || method == Method::POST;
        let mut request = self.client.request(method, url);
        if has_body {
            request = request.header(CONTENT_LENGTH, content.len()).body(content);
        }
        if condition == Condition::Absent {
            request = request.header(IF_NONE_MATCH, "*");
        }
        let sent = tokio::time::timeout(limit, Box::pin(request.send())).await;
        sent.map_err(|_| silent())?.map_err(transport)
    }

    /// Turns a refusal into an error. Only its code is shown: the rest may quote the request.
    async fn accept(&self, response: Response) -> Result<Response> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let document = text(response).await.unwrap_or_default();
        let code = error_code(&document);
        let error = unavailable(format!("the server responded with {status} {code}").trim_end());
        Err(match (status, code.as_str()) {
            (_, "NoSuchBucket") => error.hint(format!("create the bucket {}", self.bucket.name())),
            (StatusCode::NOT_FOUND, "NoSuchKey") => Error { kind: ErrorKind::NotFound, ..error },
            (_, "RequestTimeTooSkewed") => error.hint("correct this machine's clock"),
            (StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED, _) => error.hint(
                "check the credentials, --region and the clock; the key must be allowed to list, \
                 read, write and delete objects",
            ),
            _ if status.is_redirection() => error
                .hint("redirects are not followed; set the bucket's own --region or --endpoint"),
            _ => error,
        })
    }
}

impl Upload {
    /// The size of the next part.
    pub(super) fn part_bytes(&self) -> usize {
        part_bytes(self.bucket.bucket.base_url().host_str().unwrap_or_default(), self.etags.len())
    }

    pub(super) async fn append(&mut self, part: Vec<u8>) -> Result<()> {
        if self.etags.len() == PARTS_MAX {
            return Err(unavailable(format!("{} exceeds {PARTS_MAX} parts", self.name)));
        }
        let this = self.bucket.clone();
        let (key, login) = (this.key(&self.name), Some(&this.credentials));
        if self.id.is_none() {
            let url = this.bucket.create_multipart_upload(login, &key).sign(SIGNATURE_LIFE);
            let document = text(this.call(Method::POST, url, Bytes::new()).await?).await?;
            let document = in_namespace(&document, "InitiateMultipartUploadResult");
            let created = CreateMultipartUpload::parse_response(&document);
            self.id = Some(created.map_err(|_| unreadable("an upload ID"))?.upload_id().to_owned());
        }
        let (id, number) = (self.id.as_deref().unwrap_or_default(), self.etags.len() as u16 + 1);
        let url = this.bucket.upload_part(login, &key, number, id).sign(SIGNATURE_LIFE);
        let response = this.call(Method::PUT, url, part.into()).await?;
        let etag = response.headers().get(ETAG).and_then(|etag| etag.to_str().ok());
        self.etags.push(etag.ok_or_else(|| unreadable("an ETag"))?.to_owned());
        Ok(())
    }

    pub(super) async fn finish(mut self, part: Vec<u8>) -> Result<()> {
        let this = self.bucket.clone();
        if self.id.is_none() {
            return this.put(&self.name, part.into()).await;
        }
        self.append(part).await?;
        let (url, list) = self.completion();
        let mut attempt = 1;
        loop {
            // S3 can report a failure in the body of a successful response.
            let response = this.call(Method::POST, url.clone(), list.clone().into()).await?;
            let document = text(response).await?;
            if document.contains("CompleteMultipartUploadResult") {
                self.id = None;
                return Ok(());
            }
            if attempt == ATTEMPTS_MAX {
                return Err(unavailable(format!("an upload failed: {}", error_code(&document))));
            }
            tokio::time::sleep(RETRY_DELAY * attempt).await;
            attempt += 1;
        }
    }

    /// The URL and the body of the request that joins the parts.
    fn completion(&self) -> (Url, String) {
        let Bucket { bucket, credentials, .. } = &*self.bucket;
        let (key, id) = (self.bucket.key(&self.name), self.id.as_deref().unwrap_or_default());
        let etags = self.etags.iter().map(String::as_str);
        let action = bucket.complete_multipart_upload(Some(credentials), &key, id, etags);
        (action.sign(SIGNATURE_LIFE), action.body())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(id), Ok(tokio)) = (self.id.take(), tokio::runtime::Handle::try_current()) else {
            return;
        };
        let (this, key) = (self.bucket.clone(), self.bucket.key(&self.name));
        let login = Some(&this.credentials);
        let url = this.bucket.abort_multipart_upload(login, &key, &id).sign(SIGNATURE_LIFE);
        // If this fails, the parts stay until the bucket's lifecycle rule deletes them.
        tokio.spawn(async move { this.call(Method::DELETE, url, Bytes::new()).await.map(drop) });
    }
}

pub(super) fn part_bytes(host: &str, earlier_parts: usize) -> usize {
    match host.ends_with(".r2.cloudflarestorage.com") {
        true => EQUAL_PART_BYTES,
        false => PART_BYTES * (1 + earlier_parts / 2000),
    }
}

fn is_transient(status: StatusCode) -> bool {
    matches!(status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS)
        || (status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED)
}

/// Puts a document with this root element into the only namespace that the parser accepts.
fn in_namespace(document: &str, root: &str) -> String {
    let declared = format!("<{root} xmlns=\"{NAMESPACE}\">");
    document.replacen(&format!("<{root}>"), &declared, 1).replacen(OLD_NAMESPACE, NAMESPACE, 1)
}

fn body(response: Response) -> ObjectStream {
    let next = |mut response: Response| async move {
        let piece = tokio::time::timeout(SILENCE_MAX, response.chunk()).await;
        let piece = piece.map_err(|_| silent())?.map_err(transport)?;
        Ok::<_, Error>(piece.map(|piece| (piece, response)))
    };
    futures_util::stream::try_unfold(response, next).into_stream().boxed()
}

async fn text(response: Response) -> Result<String> {
    let bytes = collect(body(response), RESPONSE_BYTES_MAX).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The code in an error document, such as `AccessDenied`.
fn error_code(document: &str) -> String {
    let rest = document.split_once("<Code>").map_or("", |(_, rest)| rest);
    excerpt(rest.split(|letter: char| !letter.is_ascii_alphanumeric()).next().unwrap_or_default())
}

/// The innermost cause of an error, without its URL, which is signed.
fn transport(error: reqwest::Error) -> Error {
    unavailable(http_error_cause(error))
}

fn silent() -> Error {
    unavailable("the server does not respond")
}

fn unreadable(what: &str) -> Error {
    unavailable(format!("the server did not respond with {what}"))
        .hint("check that --endpoint is the address of an S3 API")
}
