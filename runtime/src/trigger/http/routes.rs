//! Selects the component that handles a request, and sets the `spin-*` headers for it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use http::header::{HOST, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use skep_api::{App, Error};
use tokio::sync::Semaphore;

use super::handler::{Handler, HttpResponse, Lane, plain};
use super::instance::Export;
use super::router::{Destination, Match, Route, Router};
use crate::host::http::AppHandler;
use crate::host::scope::Internal;
use crate::host::task::Task;
use crate::trigger::Part;
use crate::trigger::pooled::Pooled;
use crate::{Answerer, HttpBody};

/// The path at which every Spin app reports that it is up.
const HEALTH_PATH: &str = "/.well-known/spin/health";
/// The prefix of the headers that carry a route's parameters.
const PARAMETER_PREFIX: &str = "spin-path-match-";

/// A component and its view of the task.
pub(super) struct Target {
    pub(super) linked: Export,
    /// The same in the resident pool, which is tried first, and that pool's free slots.
    pub(super) resident: Option<(Export, Arc<Semaphore>)>,
    /// Whether an instance serves further requests.
    pub(super) reuses: bool,
    pub(super) task: Arc<Task>,
    pub(super) instance_overhead: u64,
}

impl Target {
    fn new(Part { component, task }: &Part) -> Self {
        let pooled: &Pooled<Export> = component.linked();
        let memory_limit = task.memory.limit();
        let linked = pooled.for_limit(memory_limit).clone();
        let reuses = task.instance_reuse.unwrap_or_else(|| linked.expects_reuse());
        // An idle instance would hold one of the few slots.
        let resident = pooled.resident(memory_limit).filter(|_| !reuses);
        let instance_overhead = pooled.instance_overhead;
        Self { linked, resident, reuses, task: task.clone(), instance_overhead }
    }
}

/// The components of an HTTP task.
pub(super) struct Routes {
    targets: Vec<Target>,
    /// Only an app has routes.
    router: Option<Router>,
}

/// Marks a request from one of the app's own components. A client cannot set extensions, so it
/// cannot reach a component that has no route.
#[derive(Clone, Copy)]
struct Chained {
    /// The addressed component; `None` if the routes decide.
    target: Option<usize>,
}

impl Routes {
    pub(super) fn single(part: &Part) -> Self {
        Self { targets: vec![Target::new(part)], router: None }
    }

    pub(super) fn of_app(app: &App, parts: &[Part], invoked: &[usize]) -> Result<Self, Error> {
        let targets = invoked.iter().map(|&index| Target::new(&parts[index])).collect();
        Ok(Self { targets, router: Some(Router::new(app, invoked)?) })
    }

    pub(super) fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// The index of the request's target, or the response if no component handles it.
    pub(super) fn route(
        &self,
        request: &mut Parts,
        peer: SocketAddr,
    ) -> Result<usize, Box<HttpResponse>> {
        let Some(router) = &self.router else { return Ok(0) };
        let uri = request.uri.clone();
        if let Some(&Chained { target: Some(target) }) = request.extensions.get() {
            let route = &Route::new("", "/...");
            set_headers(request, &Match { route, rest: uri.path(), parameters: Vec::new() }, peer);
            return Ok(target);
        }
        Err(Box::new(match router.find(uri.path()) {
            _ if uri.path() == HEALTH_PATH => plain(StatusCode::OK, "OK"),
            Some((found, Destination::Component(target))) => {
                set_headers(request, &found, peer);
                return Ok(*target);
            }
            Some((_, Destination::Static(response))) => response
                .clone()
                .map(|body| Full::new(body).map_err(|never| match never {}).boxed_unsync()),
            None => plain(StatusCode::NOT_FOUND, "no route matches this path\n"),
        }))
    }
}

impl AppHandler for Handler {
    fn recipient(self: Arc<Self>, to: &Internal<'_>) -> Option<Box<dyn Answerer>> {
        let target = match to {
            Internal::App => None,
            Internal::Component(id) => Some(self.routes.targets.iter().position(|target| {
                target.task.scope.as_ref().is_some_and(|scope| scope.id.eq_ignore_ascii_case(id))
            })?),
        };
        Some(Box::new(InternalCall(self, Chained { target })))
    }
}

struct InternalCall(Arc<Handler>, Chained);

#[async_trait]
impl Answerer for InternalCall {
    async fn answer(self: Box<Self>, mut request: Request<HttpBody>) -> HttpResponse {
        let Self(handler, chained) = *self;
        if chained.target.is_none() {
            // A relative URL has no host.
            request.headers_mut().insert(HOST, HeaderValue::from_static("self.alt"));
        }
        request.extensions_mut().insert(chained);
        let response =
            handler.handle_in(Lane::Internal, request, (Ipv4Addr::LOCALHOST, 0).into()).await;
        response.unwrap_or_else(|_| plain(StatusCode::SERVICE_UNAVAILABLE, "too many requests\n"))
    }
}

/// Sets the headers that describe the route, replacing any that the client sent.
fn set_headers(request: &mut Parts, found: &Match<'_>, peer: SocketAddr) {
    let Parts { uri, headers, .. } = request;
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let url = format!(
        "{}://{}{}",
        text("x-forwarded-proto").unwrap_or("http"),
        uri.authority().map(|host| host.as_str()).or(text("host")).unwrap_or_default(),
        uri.path_and_query().map_or("/", |path| path.as_str()),
    );
    let forged = headers.keys().filter(|name| name.as_str().starts_with(PARAMETER_PREFIX));
    for name in forged.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    let mut set = |name: &str, value: &str| {
        if let Ok(name) = HeaderName::try_from(name) {
            headers.insert(name, value.parse().unwrap_or(HeaderValue::from_static("")));
        }
    };
    let Route { pattern, full } = found.route;
    set("spin-full-url", &url);
    set("spin-path-info", found.rest);
    set("spin-matched-route", full);
    set("spin-base-path", "/");
    set("spin-raw-component-route", pattern);
    set("spin-component-route", pattern.strip_suffix("/...").unwrap_or(pattern));
    set("spin-client-addr", &SocketAddr::new(peer.ip().to_canonical(), peer.port()).to_string());
    for (name, value) in &found.parameters {
        set(&format!("{PARAMETER_PREFIX}{}", name.replace('_', "-")), value);
    }
}
