//! A session with one repository of a registry: its scheme and its credentials.
//!
//! The first request is for `/v2/`, without credentials. The response shows whether the registry
//! uses plain HTTP or TLS, and how to authenticate. Credentials go only to the registry's origin and
//! to the token service that it names. Any later request may be challenged too: tokens expire, and
//! some registries protect only certain repositories.

use std::time::Duration;

use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderName, HeaderValue};
use reqwest::{Method, Request, Response, StatusCode, Url};
use serde_json::Value;
use skep_api::Bytes;
use tokio::sync::OnceCell;

use super::challenge::authorization;
use super::client::{REPLY_MAX, Settings};
use super::retry::{Attempts, retry_after};
use super::transport::Clients;
use crate::name::{ImageName, excerpt};
use crate::{Auth, ImageError, blobs, http_error_cause};

/// How long a body may stall before the connection counts as broken.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How many of a response's errors are shown, and how much of each one's detail.
const ERRORS_MAX: usize = 3;
const DETAIL_BYTES_MAX: usize = 400;

/// The access that a session needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Pull,
    Push,
}

/// A session with one repository.
pub(crate) struct Session<'a> {
    pub(super) settings: &'a Settings,
    pub(super) clients: Clients,
    /// `http://localhost:5000/v2/`.
    pub(super) root: Url,
    /// As names of images have it, `localhost:5000`.
    pub(crate) registry: String,
    pub(crate) repository: String,
    pub(super) access: Access,
    /// The user's credentials; `FromConfig` means that there are none.
    pub(super) auth: Auth,
    /// Why the credential helper gave none. Public images can still be pulled.
    helper_failure: Option<String>,
    /// The answer to the last challenge.
    granted: Mutex<Auth>,
    pub(super) oci: OnceCell<Option<oci_distribution::Client>>,
}

impl<'a> Session<'a> {
    /// Opens a session with the repository of `name`, which must have a host.
    pub(crate) async fn open(
        settings: &'a Settings,
        name: &ImageName,
        auth: &Auth,
        access: Access,
    ) -> Result<Self, ImageError> {
        let registry = name.host.clone().ok_or_else(|| ImageError::NoRegistry(name.to_string()))?;
        Ok(Self::begin(settings, registry, &name.repository, auth, access).await?.0)
    }

    /// Checks that a registry accepts the credentials.
    pub(crate) async fn check_login(
        settings: &'a Settings,
        registry: String,
        auth: &Auth,
    ) -> Result<(), ImageError> {
        let (session, status) =
            Box::pin(Self::begin(settings, registry, "", auth, Access::Pull)).await?;
        if status != StatusCode::UNAUTHORIZED {
            return Ok(());
        }
        let answer = session.ask(Request::new(Method::GET, session.root.clone())).await?;
        match answer.status().is_success() {
            true => Ok(()),
            false => Err(session.refusal("accept the login", answer).await),
        }
    }

    /// Also returns the status of `/v2/` without credentials.
    async fn begin(
        settings: &'a Settings,
        registry: String,
        repository: &str,
        auth: &Auth,
        access: Access,
    ) -> Result<(Self, StatusCode), ImageError> {
        let host = if registry == "docker.io" { "registry-1.docker.io" } else { &registry };
        let root = |scheme: &str| {
            Url::parse(&format!("{scheme}://{host}/v2/")).map_err(|error| ImageError::Unreachable {
                registry: registry.clone(),
                reason: error.to_string(),
                is_proxied: false,
            })
        };
        let (plain, root) = (root("http")?, root("https")?);
        let (auth, helper_failure) = identify(settings, &registry, auth).await?;
        let mut session = Self {
            settings,
            clients: Clients::default(),
            root,
            registry,
            repository: repository.to_owned(),
            access,
            auth,
            helper_failure,
            granted: Mutex::default(),
            oci: OnceCell::new(),
        };
        session.check_hold()?;
        let response = session.find_root(plain).await?;
        match response.status() {
            StatusCode::TOO_MANY_REQUESTS => {
                Err(session.refusal("serve the request", response).await)
            }
            status if status.is_server_error() => {
                let reason = format!("it responded with {status}");
                Err(ImageError::Unreachable {
                    registry: session.registry,
                    reason,
                    is_proxied: false,
                })
            }
            status => session.authorize(&response).await.map(|_| (session, status)),
        }
    }

    /// Requests `/v2/`, plain first where that is allowed: TLS servers reject plain requests at
    /// once, while plain servers may wait for the rest of a TLS greeting.
    async fn find_root(&mut self, plain: Url) -> Result<Response, ImageError> {
        let mut plain_error = None;
        if self.settings.plain_allowed(&self.registry) {
            match self.send_with_backoff(Request::new(Method::GET, plain.clone())).await {
                Ok(response) if response.status() == StatusCode::BAD_REQUEST => {}
                // It redirects to TLS.
                Ok(response) if *response.url() == self.root => return Ok(response),
                Ok(response) => {
                    self.root = plain;
                    return Ok(response);
                }
                Err(error) => plain_error = Some(error),
            }
        }
        match self.send_with_backoff(Request::new(Method::GET, self.root.clone())).await {
            Err(error) if !error.is_about_certificate() => Err(plain_error.unwrap_or(error)),
            result => result,
        }
    }

    /// An address below the repository, `manifests/latest`.
    pub(crate) fn url(&self, path: &str) -> Result<Url, ImageError> {
        self.root
            .join(&format!("{}/{path}", self.repository))
            .map_err(|error| self.failed("be addressed", error.to_string()))
    }

    /// A request for an address below the repository.
    pub(super) fn request(&self, method: Method, path: &str) -> Result<Request, ImageError> {
        Ok(Request::new(method, self.url(path)?))
    }

    pub(super) fn set_header(
        &self,
        request: &mut Request,
        name: HeaderName,
        value: &str,
    ) -> Result<(), ImageError> {
        let value = HeaderValue::from_str(value).map_err(|_| {
            self.failed("be addressed", format!("`{}` is not a valid `{name}`", excerpt(value)))
        })?;
        request.headers_mut().insert(name, value);
        Ok(())
    }

    /// Sets the current credentials on a request, if it goes to the registry itself.
    pub(super) fn add_credentials(&self, request: &mut Request) {
        if request.url().origin() == self.root.origin()
            && let Some(value) = authorization(&self.granted())
        {
            request.headers_mut().insert(AUTHORIZATION, value);
        }
    }

    pub(super) fn granted(&self) -> Auth {
        self.granted.lock().clone()
    }

    /// Sends a request whose body is in memory, and repeats it after a challenge or a pause.
    pub(super) async fn ask(&self, mut request: Request) -> Result<Response, ImageError> {
        self.check_hold()?;
        let mut attempts = Attempts::default();
        loop {
            self.add_credentials(&mut request);
            let response = self.send(&request).await?;
            if !self.prepare_retry(&response, &mut attempts).await? {
                return Ok(response);
            }
        }
    }

    /// Like [`Self::ask`], but adds no credentials and answers no challenge.
    pub(super) async fn send_with_backoff(&self, request: Request) -> Result<Response, ImageError> {
        let mut attempts = Attempts::default();
        loop {
            let response = self.send(&request).await?;
            if !self.back_off(&response, &mut attempts).await {
                return Ok(response);
            }
        }
    }

    /// Renews the credentials or waits, if the response calls for it. Returns whether to try again.
    pub(super) async fn prepare_retry(
        &self,
        response: &Response,
        attempts: &mut Attempts,
    ) -> Result<bool, ImageError> {
        if !attempts.authorized && self.authorize(response).await? {
            attempts.authorized = true;
            return Ok(true);
        }
        Ok(self.back_off(response, attempts).await)
    }

    /// Answers a challenge, unless it comes from a host that the registry redirected to.
    async fn authorize(&self, response: &Response) -> Result<bool, ImageError> {
        if response.status() != StatusCode::UNAUTHORIZED
            || response.url().origin() != self.root.origin()
        {
            return Ok(false);
        }
        let Some(granted) = Box::pin(self.answer(response.headers())).await? else {
            return Ok(false);
        };
        *self.granted.lock() = granted;
        Ok(true)
    }

    async fn back_off(&self, response: &Response, attempts: &mut Attempts) -> bool {
        if !matches!(response.status().as_u16(), 429 | 502..=504) {
            return false;
        }
        let requested = retry_after(response);
        let pause = attempts.next_pause(requested);
        match (pause, requested) {
            (Some(pause), _) => tokio::time::sleep(pause).await,
            (None, Some(delay)) => self.settings.holds.set(self.hold_key(), delay),
            (None, None) => {}
        }
        pause.is_some()
    }

    /// Rate limits are per account, so signing in lifts the hold of an anonymous user.
    fn hold_key(&self) -> String {
        let account = authorization(&self.auth).map(|value| blobs::digest_of(value.as_bytes()));
        format!("{}/{} {account:?}", self.registry, self.repository)
    }

    /// Fails while the registry's `Retry-After` lasts.
    fn check_hold(&self) -> Result<(), ImageError> {
        let Some(left) = self.settings.holds.remaining(&self.hold_key()) else { return Ok(()) };
        let reason = format!(
            "it asked not to be contacted for another {} s (`Retry-After`)",
            left.as_secs()
        );
        Err(self.failed("serve the request", reason))
    }

    pub(super) fn timed_out(&self, limit: Duration) -> ImageError {
        let reason = format!("no response within {} s", limit.as_secs());
        ImageError::Unreachable { registry: self.registry.clone(), reason, is_proxied: false }
    }

    /// The error for an unexpected response.
    pub(crate) async fn refusal(&self, act: &str, response: Response) -> ImageError {
        let status = response.status();
        let wait =
            retry_after(&response).map(|wait| format!(" (retry after {} s)", wait.as_secs()));
        let said = said_in(response).await;
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => self.unauthorised(said),
            status => {
                let said = said.map(|text| format!(": {text}")).unwrap_or_default();
                self.failed(
                    act,
                    format!("it responded with {status}{said}{}", wait.unwrap_or_default()),
                )
            }
        }
    }

    pub(crate) fn failed(&self, act: &str, reason: String) -> ImageError {
        ImageError::Registry { registry: self.registry.clone(), act: act.to_owned(), reason }
    }

    fn unauthorised(&self, said: Option<String>) -> ImageError {
        let login = format!(
            "run `skep login {}` on your client; a deploy then needs `--with-registry-auth`",
            self.registry
        );
        let reason = match &self.auth {
            Auth::FromConfig => "it requires credentials, or does not exist".to_owned(),
            Auth::Password { user, .. } if self.auth.identity_token().is_none() => {
                format!("wrong password for `{}`, or insufficient permissions", excerpt(user))
            }
            _ => "it rejects the token".to_owned(),
        };
        let hint = self.helper_failure.clone().unwrap_or(login);
        let reason = said.map_or(reason.clone(), |said| format!("{reason} ({said})"));
        ImageError::Unauthorised {
            registry: self.registry.clone(),
            repository: match self.repository.as_str() {
                "" => "/v2/".to_owned(),
                repository => repository.to_owned(),
            },
            reason,
            hint,
        }
    }
}

/// Why a response could not be read completely.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("its response is larger than {} bytes", .0.0)]
    TooLarge(Bytes),
    #[error("its response ended early: {0}")]
    Broken(String),
}

/// Reads a response of at most `max` bytes.
pub(crate) async fn read_bounded(mut response: Response, max: Bytes) -> Result<Vec<u8>, ReadError> {
    if response.content_length().is_some_and(|length| length > max.0) {
        return Err(ReadError::TooLarge(max));
    }
    let mut body = Vec::new();
    while let Some(chunk) = next_chunk(&mut response).await? {
        if (body.len() + chunk.len()) as u64 > max.0 {
            return Err(ReadError::TooLarge(max));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

pub(super) async fn next_chunk(response: &mut Response) -> Result<Option<bytes::Bytes>, ReadError> {
    match tokio::time::timeout(IDLE_MAX, response.chunk()).await {
        Ok(chunk) => chunk.map_err(|error| ReadError::Broken(excerpt(&http_error_cause(error)))),
        Err(_) => Err(ReadError::Broken(format!("no data for {} s", IDLE_MAX.as_secs()))),
    }
}

/// The credentials to use, and the failure of the credential helper if there was one.
async fn identify(
    settings: &Settings,
    registry: &str,
    auth: &Auth,
) -> Result<(Auth, Option<String>), ImageError> {
    let (Auth::FromConfig, Some(file)) = (auth, settings.docker_config.clone()) else {
        return Ok((auth.clone(), None));
    };
    let registry = registry.to_owned();
    let stored = blobs::blocking(move || crate::StoredCredentials::find(&file, &registry)).await?;
    Ok((stored.auth, stored.helper_failure))
}

/// The messages and details in a registry's error response. Its codes may be any.
async fn said_in(response: Response) -> Option<String> {
    let body: Value =
        serde_json::from_slice(&read_bounded(response, REPLY_MAX).await.ok()?).ok()?;
    let said = body["errors"].as_array()?.iter().map(|error| {
        let message = excerpt(error["message"].as_str().unwrap_or_default());
        let mut parts = vec![message, detail(&error["detail"])];
        parts.dedup();
        parts.retain(|part| !part.is_empty());
        parts.join(": ")
    });
    let said = Vec::from_iter(said.filter(|text| !text.is_empty()).take(ERRORS_MAX));
    (!said.is_empty()).then(|| said.join("; "))
}

/// A detail, which may be any JSON, as one short line that cannot control a terminal.
fn detail(value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if matches!(text.as_str(), "null" | "{}" | "[]") {
        return String::new();
    }
    let mut shown = String::new();
    for character in text.trim().chars() {
        match character {
            _ if shown.len() >= DETAIL_BYTES_MAX => return shown + "...",
            '"' | '\'' | '\\' => shown.push(character),
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown
}
