//! Serves the files of a static site, without a component.
//!
//! | the path names | response |
//! |---|---|
//! | something protected, and the request lacks its password | 401, or 403 if it has no user |
//! | [`ENV_PATH`] | the public variables |
//! | the source of a rule in `_redirects`, which is forced or finds no file | that rule's |
//! | a file, a directory with `index.html`, or a file without its `.html` | that file |
//! | such a directory, without the final slash | 301 |
//! | nothing, but may be a page of a single-page app | the fallback |
//! | nothing, or something hidden | 404, with `404.html` if there is one |
//!
//! The rules see a request's path, and then each file that is about to be sent, under all its names.

mod files;
mod logins;
pub(super) mod mapped;
mod request;
mod rules;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body_util::BodyExt;
use skep_api::site_rules::{
    Action, Found, PATH_BYTES_MAX, Request, SiteRules, is_rule_file, spellings,
};
use skep_api::{Error, StaticSite};
use skep_runtime_base::MemoryBudget;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime_wasi_http::WasiBody;

use self::files::{Asset, Files};
use self::logins::{Login, Logins};
use self::request::{Selection, accepts_gzip, file_path, is_page, requested_range, select};
use self::rules::Headers;
use super::handler::{HttpResponse, plain};
use crate::host::http::whole_body;
use crate::host::task::Task;

const ENV_PATH: &str = "/.well-known/skep/env.json";
/// The headers of a file without rules.
const HEADERS_MAX: usize = 9;
const NOT_FOUND_PATH: &str = "/404.html";
/// The environment may hold passwords, so only a variable that is named as public is served.
const PUBLIC_PREFIX: &str = "PUBLIC_";

pub(super) struct Site {
    /// A JSON object.
    public_env: bytes::Bytes,
    files: Arc<Files>,
    fallback: Option<String>,
    rules: SiteRules,
    /// The files that the rules were read from, without links.
    rule_files: Vec<String>,
    logins: Logins,
}

/// What a path names. A file comes with its name in the site.
enum Content {
    File(String, Arc<Asset>),
    /// A directory without its final slash, and its index.
    Directory(String, Arc<Asset>),
    Nothing,
}

/// One request, and what the rules have made of it so far.
struct Visit<'a> {
    parts: &'a Parts,
    request: Request<'a>,
    headers: Headers<'a>,
    /// Whether the response depends on a password.
    is_private: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Negotiated,
    /// A rule says that the file is compressed already.
    AsStored,
}

impl Site {
    /// It reads the image's directory itself, so no secret, config or volume can be served.
    pub(super) fn open(task: &Task, settings: &StaticSite) -> Result<Self, Error> {
        let root = task.tree.host_directory(StaticSite::DIRECTORY);
        root.and_then(|root| Self::new(root, task.memory.clone(), &task.env, settings))
            .map_err(|error| Error::internal(format!("cannot open the site's files: {error}")))
    }

    fn new(
        root: cap_std::fs::Dir,
        memory: Arc<MemoryBudget>,
        env: &[(String, String)],
        settings: &StaticSite,
    ) -> io::Result<Self> {
        let (rules, rule_files) = rules::read(&root)?;
        Ok(Self {
            public_env: public_env(env),
            files: Files::new(root, memory),
            fallback: settings.fallback.clone(),
            rules,
            rule_files,
            logins: Logins::new()?,
        })
    }

    /// `open` is dropped with the body.
    pub(super) async fn respond(&self, request: &Parts, open: TaskTrackerToken) -> HttpResponse {
        let response = self.resolve(request).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read a file of a static site");
            plain(StatusCode::INTERNAL_SERVER_ERROR, "cannot read the file\n")
        });
        if request.method == Method::HEAD {
            return response.map(|_| WasiBody::default());
        }
        let tied = move |error: wasmtime_wasi_http::Error| {
            let _open = &open;
            error
        };
        response.map(|body| body.map_err(tied).boxed_unsync())
    }

    async fn resolve(&self, parts: &Parts) -> io::Result<HttpResponse> {
        let request = rules::request_of(parts);
        if request.path.len() > PATH_BYTES_MAX && !self.rules.is_empty() {
            return Ok(plain(StatusCode::URI_TOO_LONG, "the path is too long\n"));
        }
        let named = self.find(parts.uri.path()).await?;
        let mut paths = vec![request.path.clone()];
        if let Content::File(name, _) = &named {
            paths.extend(self.spellings(name));
        }
        let mut visit = Visit { parts, request, headers: Headers::new(), is_private: false };
        if let Some(refusal) = self.refusal(&mut visit, &paths).await {
            return Ok(refusal);
        }
        visit.headers = self.rules.headers(&visit.request, &paths);
        let mut response = self.follow_rules(&mut visit, named).await?;
        rules::add_headers(&mut response, &visit.headers);
        if visit.is_private {
            rules::mark_private(response.headers_mut());
        }
        Ok(response)
    }

    async fn follow_rules(
        &self,
        visit: &mut Visit<'_>,
        named: Content,
    ) -> io::Result<HttpResponse> {
        let parts = visit.parts;
        let found = if matches!(named, Content::Nothing) { Found::Nothing } else { Found::Content };
        let is_env = parts.uri.path() == ENV_PATH;
        let action = self.rules.action(&visit.request, found).filter(|_| !is_env);
        if let Some(Action::Redirect(status, location)) = &action {
            return rules::redirect(parts, *status, location);
        }
        if parts.method != Method::GET && parts.method != Method::HEAD {
            let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "use GET or HEAD\n");
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
            return Ok(response);
        }
        if is_env {
            let head = Response::builder()
                .header(header::CONTENT_TYPE, "application/json")
                .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
                .header(header::CACHE_CONTROL, "no-cache")
                .header(header::CONTENT_LENGTH, self.public_env.len());
            return head.body(whole_body(self.public_env.clone())).map_err(io::Error::other);
        }
        let content = match (action, named) {
            (Some(Action::Serve(200, path)), _) => self.find(&path).await?,
            (Some(Action::Serve(status, path)), _) => {
                return self.error_page(visit, status, &path).await;
            }
            (_, Content::Directory(..)) => return redirect(parts),
            (_, Content::Nothing) => return self.unknown(visit).await,
            (_, file) => file,
        };
        self.serve(visit, content).await
    }

    /// The response for a path that names nothing.
    async fn unknown(&self, visit: &mut Visit<'_>) -> io::Result<HttpResponse> {
        let Some(fallback) = &self.fallback else { return self.not_found(visit).await };
        let path = file_path(visit.parts.uri.path());
        let is_page = is_page(visit.parts) && path.is_some_and(|path| !is_rule_file(&path));
        let asset = if is_page { self.asset(fallback).await? } else { None };
        let content = asset.map_or(Content::Nothing, |it| Content::File(fallback.clone(), it));
        let mut response = self.serve(visit, content).await?;
        response.headers_mut().append(header::VARY, HeaderValue::from_static("accept"));
        Ok(response)
    }

    /// Sends a file if the rules for its own paths allow that, however the request reached it.
    async fn serve(&self, visit: &mut Visit<'_>, content: Content) -> io::Result<HttpResponse> {
        let (Content::File(name, asset) | Content::Directory(name, asset)) = content else {
            return self.not_found(visit).await;
        };
        for name in asset.names(&name) {
            if let Some(refusal) = self.refusal(visit, &self.spellings(name)).await {
                return Ok(refusal);
            }
            if let Some(Action::Serve(status, path)) = self.rules.withheld(&visit.request, name) {
                return self.error_page(visit, status, &path).await;
            }
        }
        let is_encoded = visit.headers.get("content-encoding").is_some_and(|it| !it.is_empty());
        let encoding = if is_encoded { Encoding::AsStored } else { Encoding::Negotiated };
        self.send(visit.parts, asset, StatusCode::OK, encoding)
    }

    async fn not_found(&self, visit: &mut Visit<'_>) -> io::Result<HttpResponse> {
        self.error_page(visit, StatusCode::NOT_FOUND.as_u16(), NOT_FOUND_PATH).await
    }

    /// The page at `path` with that status, or a line of text if the visitor may not have the page.
    async fn error_page(
        &self,
        visit: &mut Visit<'_>,
        status: u16,
        path: &str,
    ) -> io::Result<HttpResponse> {
        let code = StatusCode::from_u16(status).map_err(io::Error::other)?;
        let text = if code == StatusCode::NOT_FOUND { "not found\n" } else { "not available\n" };
        let mut response = plain(code, text);
        if let Content::File(name, asset) | Content::Directory(name, asset) =
            self.find(path).await?
        {
            let mut is_allowed = true;
            for name in asset.names(&name) {
                // A rule such as `/* /closed.html 410!` covers its own page.
                let withheld = self.rules.withheld(&visit.request, name);
                is_allowed &= withheld
                    .is_none_or(|it| matches!(it, Action::Serve(_, to) if to == path))
                    && self.refusal(visit, &self.spellings(name)).await.is_none();
            }
            if is_allowed {
                response = self.send(visit.parts, asset, code, Encoding::Negotiated)?;
            }
        }
        // A cache may otherwise keep a 404 beyond the deploy that adds the file.
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        Ok(response)
    }

    /// The response to a visitor who may not read the content that `paths` name.
    async fn refusal(&self, visit: &mut Visit<'_>, paths: &[String]) -> Option<HttpResponse> {
        let users = self.rules.users(paths)?;
        visit.is_private = true;
        let mut response = match self.logins.check(&visit.parts.headers, &users).await {
            Login::Accepted => return None,
            _ if users.is_empty() => plain(StatusCode::FORBIDDEN, "this path is closed\n"),
            Login::Busy => plain(StatusCode::TOO_MANY_REQUESTS, "too many logins; try again\n"),
            Login::Refused => {
                let mut response = plain(StatusCode::UNAUTHORIZED, "this path needs a password\n");
                let challenge = HeaderValue::from_static(r#"Basic realm="site", charset="UTF-8""#);
                response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
                response
            }
        };
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Some(response)
    }

    /// The paths under which a rule may name a file.
    fn spellings(&self, name: &str) -> Vec<String> {
        if self.rules.is_empty() { Vec::new() } else { spellings(name) }
    }

    /// What a URL's path names.
    async fn find(&self, path: &str) -> io::Result<Content> {
        let Some(path) = file_path(path) else { return Ok(Content::Nothing) };
        for name in ["", ".html"].into_iter().map(|suffix| [&path, suffix].concat()) {
            if let Some(asset) = self.asset(&name).await? {
                return Ok(Content::File(name, asset));
            }
        }
        let index = format!("{path}/index.html");
        Ok(self.asset(&index).await?.map_or(Content::Nothing, |it| Content::Directory(index, it)))
    }

    /// The file `name`, unless it holds rules.
    async fn asset(&self, name: &str) -> io::Result<Option<Arc<Asset>>> {
        let holds_rules =
            |it: &str| is_rule_file(it) || self.rule_files.iter().any(|own| own == it);
        Ok(self
            .files
            .get(name)
            .await?
            .filter(|asset| !asset.names(name).into_iter().any(holds_rules)))
    }

    fn send(
        &self,
        request: &Parts,
        asset: Arc<Asset>,
        status: StatusCode,
        encoding: Encoding,
    ) -> io::Result<HttpResponse> {
        let compresses = encoding == Encoding::Negotiated
            && requested_range(request, asset.size).is_none()
            && accepts_gzip(&request.headers);
        let gzip = asset.gzip.clone().filter(|_| compresses);
        let size = gzip.as_ref().map_or(asset.size, |gzip| gzip.len() as u64);
        let mut head = Response::builder();
        head.headers_mut().into_iter().for_each(|headers| headers.reserve(HEADERS_MAX));
        let mut head = head
            .status(status)
            .header(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"))
            .header(header::VARY, HeaderValue::from_static("accept-encoding"));
        let mut selection = Selection::Whole;
        // Conditions and ranges do not apply to an error page.
        if status.is_success() {
            let tag = ["\"", &asset.hash, if gzip.is_some() { "-gzip\"" } else { "\"" }].concat();
            selection = select(request, &tag, size);
            head = head.header(header::ETAG, tag).header(header::ACCEPT_RANGES, "bytes");
        }
        let range = match selection {
            Selection::Whole => 0..size,
            Selection::Part(range) => {
                let stated = format!("bytes {}-{}/{size}", range.start, range.end - 1);
                head =
                    head.status(StatusCode::PARTIAL_CONTENT).header(header::CONTENT_RANGE, stated);
                range
            }
            Selection::Nothing(status) => {
                if status == StatusCode::RANGE_NOT_SATISFIABLE {
                    head = head.header(header::CONTENT_RANGE, format!("bytes */{size}"));
                }
                return head.status(status).body(WasiBody::default()).map_err(io::Error::other);
            }
        };
        let head = head
            .header(header::CONTENT_TYPE, asset.media_type.as_str())
            .header(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"))
            .header(header::CONTENT_LENGTH, range.end - range.start);
        let response = match gzip {
            Some(gzip) => head.header(header::CONTENT_ENCODING, "gzip").body(whole_body(gzip)),
            None => head.body(self.files.body(asset, range)),
        };
        response.map_err(io::Error::other)
    }
}

/// The location is relative, so it survives a route that strips a prefix, and cannot name another host.
fn redirect(request: &Parts) -> io::Result<HttpResponse> {
    let name = request.uri.path().rsplit('/').next().unwrap_or_default();
    let query = request.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Response::builder()
        .status(StatusCode::MOVED_PERMANENTLY)
        .header(header::LOCATION, format!("./{name}/{query}"))
        .body(WasiBody::default())
        .map_err(io::Error::other)
}

fn public_env(env: &[(String, String)]) -> bytes::Bytes {
    let public = env.iter().filter(|(name, _)| name.starts_with(PUBLIC_PREFIX));
    public.cloned().collect::<serde_json::Value>().to_string().into()
}
