//! Selects the component that handles a request, and sets the `spin-*` headers for it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use http::header::{HOST, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use tokio::sync::Semaphore;

use super::handler::{Answer, Lane, plain};
use super::{Handler, Linked};
use crate::host::scope::Internal;
use crate::host::task::Task;
use crate::sandbox::app::ResolvedApp;
use crate::trigger::component::Component;
use crate::trigger::http::router::{Destination, Match, Route};
use crate::{Answerer, HttpBody};

/// The path at which every Spin app reports that it is up.
const HEALTH_PATH: &str = "/.well-known/spin/health";
/// The prefix of the headers that carry a route's parameters.
const PARAMETER_PREFIX: &str = "spin-path-match-";

/// A component and its view of the task.
pub(crate) struct Target {
    pub(crate) linked: Linked,
    /// The same in the resident pool, which is tried first, and that pool's free slots.
    pub(crate) resident: Option<(Linked, Arc<Semaphore>)>,
    /// Whether an instance serves further requests.
    pub(crate) reuses: bool,
    pub(crate) task: Arc<Task>,
    pub(crate) instance_overhead: u64,
}

impl Target {
    fn new(component: &Component, task: &Arc<Task>) -> Self {
        let Some(linked) = component.handler(task.memory.limit().0) else {
            unreachable!("an HTTP task has no command components")
        };
        let reuses = task.instance_reuse.unwrap_or_else(|| linked.expects_reuse());
        // An idle instance would hold one of the few slots.
        let resident = component.resident_handler(task.memory.limit().0).filter(|_| !reuses);
        let instance_overhead = component.0.instance_overhead;
        Self { linked: linked.clone(), resident, reuses, task: task.clone(), instance_overhead }
    }
}

/// The components of an HTTP task.
pub(crate) struct Routes {
    targets: Vec<Target>,
    app: Option<Arc<ResolvedApp>>,
}

/// Marks a request from one of the app's own components. A client cannot set extensions, so it
/// cannot reach a component that has no route.
#[derive(Clone, Copy)]
struct Chained {
    /// The addressed component; `None` if the routes decide.
    target: Option<usize>,
}

impl Routes {
    /// The components of the task's app, or else `component` alone.
    pub(crate) fn new(component: &Component, task: &Arc<Task>) -> Self {
        let Some(app) = &task.extension.app else {
            return Self { targets: vec![Target::new(component, task)], app: None };
        };
        let targets = app
            .parts
            .iter()
            .zip(&task.components)
            .map(|((part, _), task)| Target::new(&part.component, task));
        Self { targets: targets.collect(), app: Some(app.clone()) }
    }

    pub(crate) fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// Lets the components send requests to each other through `handler`.
    pub(crate) fn attach(&self, handler: &Arc<Handler>) {
        if let Some(app) = &self.app {
            app.handler.get_or_init(|| Arc::downgrade(handler));
        }
    }

    /// The index of the request's target, or the response if no component handles it.
    pub(crate) fn route(
        &self,
        request: &mut Parts,
        peer: SocketAddr,
    ) -> Result<usize, Box<Answer>> {
        let Some(app) = &self.app else { return Ok(0) };
        let uri = request.uri.clone();
        if let Some(&Chained { target: Some(target) }) = request.extensions.get() {
            let route = &Route::new("", "/...");
            set_headers(request, &Match { route, rest: uri.path(), parameters: Vec::new() }, peer);
            return Ok(target);
        }
        Err(Box::new(match app.router.find(uri.path()) {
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

/// The recipient of a request to a destination inside the task's app, if it exists.
pub(crate) fn internal(task: &Task, to: &Internal<'_>) -> Option<Box<dyn Answerer>> {
    let app = task.extension.app.as_ref()?;
    let target = match to {
        Internal::App => None,
        Internal::Component(id) => {
            Some(app.parts.iter().position(|(_, scope)| scope.id.eq_ignore_ascii_case(id))?)
        }
    };
    Some(Box::new(InternalCall(app.handler.get()?.upgrade()?, Chained { target })))
}

struct InternalCall(Arc<Handler>, Chained);

#[async_trait]
impl Answerer for InternalCall {
    async fn answer(self: Box<Self>, mut request: Request<HttpBody>) -> Answer {
        let Self(handler, chained) = *self;
        if chained.target.is_none() {
            // A relative URL has no host.
            request.headers_mut().insert(HOST, HeaderValue::from_static("self.alt"));
        }
        request.extensions_mut().insert(chained);
        let response =
            handler.answer_in(Lane::Internal, request, (Ipv4Addr::LOCALHOST, 0).into()).await;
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
