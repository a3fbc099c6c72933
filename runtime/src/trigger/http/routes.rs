//! Selects the component that handles a request, and sets the `spin-*` headers for it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use skep_api::{App, Error, RouteCaptures};

use super::handler::{Handler, HttpResponse, Lane, plain};
use super::instance::Export;
use super::reuse::Reuse;
use super::rewinding::Rewinding;
use super::router::{Destination, Match, Route, Router};
use super::site::Site;
use super::wagi::Wagi;
use crate::host::engine::POOL_METADATA_MAX;
use crate::host::http::{AppHandler, whole_body};
use crate::host::scope::Internal;
use crate::host::task::Task;
use crate::limits::instance::GUEST_STACK_MAX;
use crate::trigger::Part;
use crate::trigger::pooled::{Pooled, Resident};
use crate::{Answerer, HttpBody};

/// The paths that Spin reserves. No route matches them.
const RESERVED_PREFIX: &str = "/.well-known/spin/";
/// The prefix of the headers that carry a route's parameters.
pub(super) const PARAMETER_PREFIX: &str = "spin-path-match-";

/// A component and its view of the task.
pub(super) struct Target {
    pub(super) linked: Export,
    /// The same in the resident pool, which is tried first unless instances are reused.
    pub(super) resident: Option<Resident<Export>>,
    /// Whether an instance serves further requests.
    pub(super) reuse: Reuse,
    /// Used unless instances are reused.
    pub(super) rewinding: Option<Box<Rewinding>>,
    /// Stays empty unless its instances are shared.
    #[cfg(feature = "wasi-0-3")]
    pub(super) queue: super::shared::CallQueue,
    pub(super) task: Arc<Task>,
    pub(super) instance_overhead: u64,
}

impl Target {
    fn new(Part { component, task }: &Part) -> Self {
        let pooled: &Pooled<Export> = component.linked();
        let memory_limit = task.memory.limit();
        let linked = pooled.for_limit(memory_limit).clone();
        let reuses = task.instance_reuse.unwrap_or_else(|| linked.is_concurrent());
        let resident = pooled.resident(memory_limit);
        let instance_overhead = pooled.instance_overhead;
        Self {
            linked,
            resident,
            reuse: Reuse::new(reuses),
            rewinding: pooled.for_rewinding().cloned().map(Rewinding::new).map(Box::new),
            #[cfg(feature = "wasi-0-3")]
            queue: Default::default(),
            task: task.clone(),
            instance_overhead,
        }
    }

    /// Whether an instance serves several requests at once.
    pub(super) fn is_shared(&self) -> bool {
        self.reuse.is_on() && self.linked.is_concurrent()
    }

    /// A command runs once, so its instances are never reused.
    fn wagi(Part { component, task }: &Part, argv: &str) -> Self {
        if task.instance_reuse == Some(true) {
            Reuse::explain(&*task.output, "a WAGI command runs only once");
        }
        let wagi = Wagi { component: component.clone(), argv: argv.to_owned() };
        Self {
            linked: Export::Wagi(Arc::new(wagi)),
            resident: None,
            reuse: Reuse::new(false),
            rewinding: None,
            #[cfg(feature = "wasi-0-3")]
            queue: Default::default(),
            task: task.clone(),
            instance_overhead: GUEST_STACK_MAX + POOL_METADATA_MAX,
        }
    }
}

/// The components of an HTTP task.
pub(super) struct Routes {
    targets: Vec<Target>,
    /// Only an app has routes.
    router: Option<Router>,
    /// An app's name and version, as JSON.
    info: Bytes,
    site: Option<Site>,
}

/// What responds to a request.
pub(super) enum Routed<'a> {
    /// The target with this index.
    Component(usize),
    Site(&'a Site),
    Response(Box<HttpResponse>),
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
        Self { targets: vec![Target::new(part)], router: None, info: Bytes::new(), site: None }
    }

    pub(super) fn of_app(
        task: &Task,
        app: &App,
        parts: &[Part],
        invoked: &[usize],
    ) -> Result<Self, Error> {
        let target = |&index: &usize| match &app.components[index].wagi_argv {
            Some(argv) => Target::wagi(&parts[index], argv),
            None => Target::new(&parts[index]),
        };
        let mut info = serde_json::json!({"name": app.name});
        if let Some(version) = &app.version {
            info["version"] = version.as_str().into();
        }
        Ok(Self {
            targets: invoked.iter().map(target).collect(),
            router: Some(Router::new(app, invoked)?),
            info: info.to_string().into(),
            site: app.site.as_ref().map(|site| Site::open(task, site)).transpose()?,
        })
    }

    pub(super) fn targets(&self) -> &[Target] {
        &self.targets
    }

    pub(super) fn route(&self, request: &mut Parts, peer: SocketAddr) -> Routed<'_> {
        if let Some(site) = &self.site {
            return Routed::Site(site);
        }
        let Some(router) = &self.router else { return Routed::Component(0) };
        let uri = request.uri.clone();
        if let Some(&Chained { target: Some(target) }) = request.extensions.get() {
            let route = &Route::new("", "/...");
            let mut captures = RouteCaptures::default();
            captures.rest.push_str(uri.path());
            set_headers(request, &Match { route, captures }, peer);
            return Routed::Component(target);
        }
        if let Some(name) = uri.path().strip_prefix(RESERVED_PREFIX) {
            return Routed::Response(Box::new(self.reserved(name)));
        }
        Routed::Response(Box::new(match router.find(uri.path()) {
            Some((found, Destination::Component(target))) => {
                set_headers(request, &found, peer);
                return Routed::Component(*target);
            }
            Some((_, Destination::Static(response))) => response.clone().map(whole_body),
            None => no_route(),
        }))
    }

    fn reserved(&self, name: &str) -> HttpResponse {
        match name {
            "health" => plain(StatusCode::OK, "OK"),
            "info" => {
                let mut response = Response::new(whole_body(self.info.clone()));
                let json = HeaderValue::from_static("application/json");
                response.headers_mut().insert(CONTENT_TYPE, json);
                response
            }
            _ => no_route(),
        }
    }
}

fn no_route() -> HttpResponse {
    plain(StatusCode::NOT_FOUND, "no route matches this path\n")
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

#[skep_async_impl::async_impl]
impl Answerer for InternalCall {
    async fn answer(self: Box<Self>, mut request: Request<HttpBody>) -> HttpResponse {
        let Self(handler, chained) = *self;
        if chained.target.is_none() {
            // A relative URL has no host.
            request.headers_mut().insert(HOST, HeaderValue::from_static("self.alt"));
        }
        request.extensions_mut().insert(chained);
        let response = handler
            .handle_in(Lane::Internal, Box::new(request), (Ipv4Addr::LOCALHOST, 0).into())
            .await;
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
    set("spin-path-info", &found.captures.rest);
    set("spin-matched-route", full);
    set("spin-base-path", "/");
    set("spin-raw-component-route", pattern);
    set("spin-component-route", pattern.strip_suffix("/...").unwrap_or(pattern));
    set("spin-client-addr", &SocketAddr::new(peer.ip().to_canonical(), peer.port()).to_string());
    for (name, value) in &found.captures.parameters {
        set(&format!("{PARAMETER_PREFIX}{}", name.replace('_', "-")), value);
    }
}
