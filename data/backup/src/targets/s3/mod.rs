//! An S3-compatible bucket as a target: its address, listings and deletions.

mod abandoned;
mod download;
pub(super) mod objects;
pub(super) mod request;
pub(super) mod upload;

use std::time::Duration;

use reqwest::{Method, Response, Url};
use rusty_s3::UrlStyle;
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use skep_api::{Error, ErrorKind, Result};
use skep_images::HttpOptions;
use tokio::sync::OnceCell;

use self::request::{Reply, Request, Transport, unreadable};
use super::location::{BucketAddress, Credentials};
use super::{NAMES_MAX, too_many_names};

/// The pages of one listing, so that a server that repeats a token is not asked forever.
const PAGES_MAX: usize = 30_000;
const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) struct Bucket {
    pub(super) client: Transport,
    usual: rusty_s3::Bucket,
    /// Set if the endpoint's host begins with the bucket's name, which may be a coincidence.
    in_host: Option<rusty_s3::Bucket>,
    is_in_host: OnceCell<bool>,
    credentials: rusty_s3::Credentials,
    prefix: String,
}

/// What a listing returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    All,
    Children,
}

impl Bucket {
    pub(super) fn new(address: &BucketAddress, credentials: &Credentials) -> Result<Self> {
        let options = HttpOptions { connect_timeout: Some(CONNECT_TIME_MAX), ..Default::default() };
        Self::over(Transport::Own(options.client(&address.endpoint)?), address, credentials)
    }

    fn over(client: Transport, address: &BucketAddress, credentials: &Credentials) -> Result<Self> {
        let in_host = address.is_amazon && address.is_host_label();
        let style = if in_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let at = |endpoint: Url, style| {
            rusty_s3::Bucket::new(endpoint, style, address.bucket.clone(), address.region.clone())
                .map_err(|error| Error::invalid(format!("invalid bucket: {error:?}")))
        };
        Ok(Self {
            client,
            usual: at(address.endpoint.clone(), style)?,
            in_host: address.without_bucket().and_then(|it| at(it, UrlStyle::VirtualHost).ok()),
            is_in_host: OnceCell::new(),
            credentials: credentials.0.clone(),
            prefix: address.prefix.clone(),
        })
    }

    /// Where requests go. Of two possible styles, it is the first in which a listing succeeds.
    async fn address(&self) -> Result<&rusty_s3::Bucket> {
        let Some(in_host) = &self.in_host else { return Ok(&self.usual) };
        let list = |address| Box::pin(self.page(address, &self.prefix, Depth::Children, None));
        let detect = || async {
            let Err(error) = list(&self.usual).await else { return Ok(false) };
            let second = list(in_host).await;
            second
                .map(|_| true)
                .map_err(|it| if error.kind == ErrorKind::NotFound { it } else { error })
        };
        Ok(if *self.is_in_host.get_or_try_init(detect).await? { in_host } else { &self.usual })
    }

    /// Names, each with its size if the server reports one.
    pub(super) async fn list(
        &self,
        prefix: &str,
        depth: Depth,
    ) -> Result<Vec<(String, Option<u64>)>> {
        let full = self.key(prefix);
        let mut names = Vec::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let page = self.page(self.address().await?, &full, depth, token.take()).await?;
            match depth {
                Depth::All => names.extend(page.contents.iter().filter_map(|object| {
                    let name = object.key.strip_prefix(&self.prefix)?;
                    (name.starts_with(prefix) && !name.ends_with('/'))
                        .then(|| (name.to_owned(), object.size))
                })),
                Depth::Children => names.extend(page.common_prefixes.iter().filter_map(|child| {
                    Some((child.prefix.strip_prefix(&full)?.trim_end_matches('/').to_owned(), None))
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

    async fn page(
        &self,
        address: &rusty_s3::Bucket,
        prefix: &str,
        depth: Depth,
        token: Option<String>,
    ) -> Result<ListObjectsV2Response> {
        let mut action = address.list_objects_v2(Some(&self.credentials));
        if !prefix.is_empty() {
            action.with_prefix(prefix.to_owned());
        }
        if depth == Depth::Children {
            action.with_delimiter("/");
        }
        if let Some(token) = token {
            action.with_continuation_token(token);
        }
        let page =
            Request::new(Method::GET, action).document(&self.client, "ListBucketResult").await?;
        ListObjectsV2::parse_response(&self.accept(page)?).map_err(|_| unreadable("a listing"))
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let key = self.key(name);
        let action = self.address().await?.delete_object(Some(&self.credentials), &key);
        match self.call(Request::new(Method::DELETE, action)).await {
            Err(error) if error.kind != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    async fn call(&self, request: Request) -> Result<Response> {
        self.accept(request.send(&self.client).await?)
    }

    fn accept<T>(&self, response: Reply<T>) -> Result<T> {
        response.map_err(|refusal| refusal.into_error(self.usual.name()))
    }
}
