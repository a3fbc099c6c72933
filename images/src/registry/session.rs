//! A session with one repository of a registry: how to speak to it, and who we are to it.
//!
//! The first request asks `/v2/` without credentials. Its answer says whether the registry speaks
//! plain HTTP or TLS and how it wants to know us; credentials are sent only to who asked for them,
//! never in clear to a host that must be encrypted. Any later request may be challenged too: tokens
//! expire, and some registries protect only certain repositories.

use std::time::Duration;

use oci_distribution::errors::OciEnvelope;
use parking_lot::Mutex;
use reqwest::header::AUTHORIZATION;
use reqwest::{Client, Request, RequestBuilder, Response, StatusCode, Url};
use skep_api::Bytes;
use tokio::sync::OnceCell;

use super::challenge::authorization;
use super::client::{REPLY_MAX, Settings, innermost};
use super::retry::{Attempts, retry_after};
use crate::name::{ImageName, excerpt};
use crate::{Auth, ImageError, blobs};

/// How long the head of an answer may take: a registry may look into slow storage first.
const ANSWER_MAX: Duration = Duration::from_secs(60);
/// How long a body may stall before the connection counts as broken.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Pull,
    Push,
}

/// A session with one repository.
pub(crate) struct Session<'a> {
    pub(super) settings: &'a Settings,
    pub(crate) client: Client,
    /// `http://localhost:5000/v2/`.
    pub(super) root: Url,
    /// As names of images have it, `localhost:5000`.
    pub(crate) registry: String,
    pub(crate) repository: String,
    pub(super) access: Access,
    /// The user's credentials; `FromConfig` means that there are none.
    pub(super) auth: Auth,
    /// Why the credential helper gave none. Public images can be pulled all the same.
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

    /// Asks a registry whether it knows somebody.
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
        let answer = session.ask(session.client.get(session.root.clone())).await?;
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
            })
        };
        let (plain, root) = (root("http")?, root("https")?);
        let (auth, helper_failure) = identify(settings, &registry, auth).await?;
        let mut session = Self {
            settings,
            client: settings.client(&registry).await?,
            root,
            registry,
            repository: repository.to_owned(),
            access,
            auth,
            helper_failure,
            granted: Mutex::default(),
            oci: OnceCell::new(),
        };
        if let Some(left) = settings.holds.remaining(&session.hold_key()) {
            let reason = format!(
                "it asked not to be contacted for another {} s (`Retry-After`)",
                left.as_secs()
            );
            return Err(session.failed("serve the request", reason));
        }
        let response = session.find_root(plain).await?;
        match response.status() {
            StatusCode::TOO_MANY_REQUESTS => {
                Err(session.refusal("serve the request", response).await)
            }
            status if status.is_server_error() => {
                let reason = format!("it responded with {status}");
                Err(ImageError::Unreachable { registry: session.registry, reason })
            }
            status => session.authorize(&response).await.map(|_| (session, status)),
        }
    }

    /// Requests `/v2/`, plain first where that is allowed: TLS servers reject plain requests at
    /// once, while plain servers may wait for the rest of a TLS greeting.
    async fn find_root(&mut self, plain: Url) -> Result<Response, ImageError> {
        let mut plain_error = None;
        if self.settings.plain_allowed(&self.registry) {
            match self.send_with_backoff(self.client.get(plain.clone())).await {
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
        match self.send_with_backoff(self.client.get(self.root.clone())).await {
            Err(error) if !error.to_string().contains("certificate") => {
                Err(plain_error.unwrap_or(error))
            }
            result => result,
        }
    }

    /// An address below the repository, `manifests/latest`.
    pub(crate) fn url(&self, path: &str) -> Result<Url, ImageError> {
        self.root
            .join(&format!("{}/{path}", self.repository))
            .map_err(|error| self.failed("be addressed", error.to_string()))
    }

    /// An address that the registry gave us to go on with, against the one it was given at.
    pub(crate) fn resolve(&self, at: &Url, location: &str) -> Result<Url, ImageError> {
        let url =
            at.join(location).ok().filter(|url| self.settings.may_follow(&self.registry, url));
        url.ok_or_else(|| {
            self.failed("accept the blob", format!("it redirects to `{}`", excerpt(location)))
        })
    }

    /// Builds a request, with credentials if it goes to the registry itself.
    pub(super) fn authorized(&self, request: RequestBuilder) -> Result<Request, ImageError> {
        let mut request = request.build().map_err(|error| self.unreachable(&error))?;
        if request.url().origin() == self.root.origin()
            && let Some(value) = authorization(&self.granted())
        {
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        Ok(request)
    }

    pub(super) fn granted(&self) -> Auth {
        self.granted.lock().clone()
    }

    /// Sends a request whose body is in memory, and repeats it after a challenge or a pause.
    pub(super) async fn ask(&self, request: RequestBuilder) -> Result<Response, ImageError> {
        let mut attempts = Attempts::default();
        loop {
            let response = self.send(self.authorized(self.duplicate(&request)?)?).await?;
            if !self.prepare_retry(&response, &mut attempts).await? {
                return Ok(response);
            }
        }
    }

    /// Like [`Self::ask`], but adds no credentials and answers no challenge.
    pub(super) async fn send_with_backoff(
        &self,
        request: RequestBuilder,
    ) -> Result<Response, ImageError> {
        let mut attempts = Attempts::default();
        loop {
            let built =
                self.duplicate(&request)?.build().map_err(|error| self.unreachable(&error))?;
            let response = self.send(built).await?;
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

    fn duplicate(&self, request: &RequestBuilder) -> Result<RequestBuilder, ImageError> {
        request
            .try_clone()
            .ok_or_else(|| self.failed("be addressed", "the request is invalid".to_owned()))
    }

    async fn send(&self, request: Request) -> Result<Response, ImageError> {
        if let Some(policy) = &self.settings.policy {
            let allowed = policy.check_url(&self.registry, request.url());
            allowed.map_err(|reason| self.failed("serve the request", reason))?;
        }
        let response = tokio::time::timeout(ANSWER_MAX, self.client.execute(request)).await;
        response.map_err(|_| self.timed_out(ANSWER_MAX))?.map_err(|error| self.unreachable(&error))
    }

    pub(super) fn timed_out(&self, limit: Duration) -> ImageError {
        let reason = format!("no response within {} s", limit.as_secs());
        ImageError::Unreachable { registry: self.registry.clone(), reason }
    }

    /// The error for an answer that is not what was asked for.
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

    pub(crate) fn unreachable(&self, error: &reqwest::Error) -> ImageError {
        unreachable(&self.registry, error)
    }

    fn unauthorised(&self, said: Option<String>) -> ImageError {
        let login = format!("`skep login {}`, or send credentials with the request", self.registry);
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

/// Why an answer could not be read whole.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("its response is larger than {} bytes", .0.0)]
    TooLarge(Bytes),
    #[error("its response ended early: {0}")]
    Broken(String),
}

/// Reads an answer of at most `max` bytes.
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
        Ok(chunk) => chunk.map_err(|error| ReadError::Broken(innermost(&error))),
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

/// What a registry said in an answer that is an error.
async fn said_in(response: Response) -> Option<String> {
    let body = read_bounded(response, REPLY_MAX).await.ok()?;
    let envelope: OciEnvelope = serde_json::from_slice(&body).ok()?;
    let said: Vec<String> = envelope.errors.iter().map(|error| excerpt(&error.message)).collect();
    let said = said.into_iter().filter(|text| !text.is_empty()).take(3).collect::<Vec<_>>();
    (!said.is_empty()).then(|| said.join("; "))
}

fn unreachable(registry: &str, error: &reqwest::Error) -> ImageError {
    let reason =
        if error.is_timeout() { "the request timed out".to_owned() } else { innermost(error) };
    ImageError::Unreachable { registry: registry.to_owned(), reason }
}
