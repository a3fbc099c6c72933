//! Handles a request on the HTTP or HTTPS port.
//!
//! | request | response |
//! |---|---|
//! | a pending ACME challenge | its key authorisation |
//! | for the web UI's host | from the managers; 308 to HTTPS if it is plain HTTP |
//! | matches no route | 404; under the tenant domain, with the page for expired demos |
//! | for a host of `redirect_from` | 308 to the route's host |
//! | plain HTTP, and the route has a password or an ACME or secret certificate | 308 to HTTPS, or 403 without that port |
//! | plain HTTP, and an offline node does not know the certificate's source | 503 |
//! | a server could take its path for that of another, protected route | 400 |
//! | the route has options | see [`super::options`] |
//! | fetches exactly the prefix that is stripped | 308 to the prefix with a slash |
//! | above the route's rate or body limit | 429 or 413 |
//! | any other | from the service, as through a published port |
//! | waits for a task when its service gains a protection or loses its routes | as for a new request |

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use hyper::header::{HOST, HeaderValue, LOCATION, RETRY_AFTER};
use hyper::{Method, Request, Response, StatusCode, Uri};
use parking_lot::RwLock;
use skep_api::{Bytes, CollectMap, RoutePorts, RouteSpec, RouteTls, normalize_url_path};
use skep_runtime::{HttpBody, HttpError};

use super::rate_limit::RateLimiter;
use super::table::{Entry, Table};
use super::web_ui::WebUi;
use super::{AccessLog, RouteTraffic, pages};
use crate::certificates::Certificates;
use crate::ingress::forwarded::Source;
use crate::ingress::head::without_port;
use crate::ingress::http::{Delivery, NO_TASK, Outcome, ResponseBody, own_response};
use crate::ingress::websocket::Handshake;

const PREFIX_HEADER: &str = "x-forwarded-prefix";
/// How often one request is routed again. Each time begins a new wait for a task.
const REROUTES_MAX: usize = 3;

/// The rate limit that counted a request before it was routed again.
#[derive(Clone)]
struct CountedBy(Arc<RateLimiter>);

/// The routes of the swarm, as the listeners share them.
#[derive(Default)]
pub(crate) struct Router {
    pub(super) table: RwLock<Table>,
    pub(in crate::ingress) certificates: Certificates,
    pub(in crate::ingress) web_ui: WebUi,
    /// Empty for none.
    pub(super) tenant_domain: RwLock<String>,
    pub(super) ports: RoutePorts,
    pub(super) access_log: Option<AccessLog>,
}

impl Router {
    /// The traffic of the routes that had any, by route and service name.
    pub(crate) fn traffic(&self) -> BTreeMap<(String, String), RouteTraffic> {
        let table = self.table.read();
        let all = table.entries().map(|entry| (entry, entry.meter.read()));
        let key = |entry: &Entry| (entry.spec.to_string(), entry.backend.route().port.name.clone());
        let used = all.filter(|(_, traffic)| traffic.took.total() > 0);
        used.map(|(entry, traffic)| (key(entry), traffic)).collect_map()
    }

    pub(in crate::ingress) async fn respond(
        &self,
        mut request: Request<HttpBody>,
        source: Source,
    ) -> Response<ResponseBody> {
        let began = Instant::now();
        let host = request.headers().get(HOST).and_then(|host| without_port(host.to_str().ok()?));
        let host = canonical(host.unwrap_or_default());
        // The service must see the path that was matched.
        if let Cow::Owned(path) = normalize_url_path(request.uri().path()) {
            let Some(uri) = with_path(request.uri(), &path) else { return too_long() };
            *request.uri_mut() = uri;
        }
        let path = request.uri().path();
        if self.web_ui.is_at(&host) && self.certificates.challenge(&host, path).is_none() {
            return Box::pin(self.serve_web_ui(&host, request, source)).await;
        }
        let (mut entry, mut is_ambiguous) = self.find(&host, &request, source);
        let line = self.access_log.as_ref().map(|log| {
            let route = entry.as_ref().map(|entry| entry.spec.to_string());
            let target = entry.as_ref().map(|entry| entry.backend.route().port.clone());
            log.begin(&request, source, route, target.as_deref())
        });
        let mut reroutes = 0;
        let response = loop {
            if !source.is_https && entry.as_ref().is_some_and(|it| it.spec.tls != RouteTls::Off) {
                self.certificates.redirects_known(&host).await;
            }
            let found = match (self.certificates.challenge(&host, request.uri().path()), &entry) {
                (Some(authorization), _) => break own_response(StatusCode::OK, authorization),
                (_, None) => break self.not_found(&host),
                (_, Some(found)) => found,
            };
            let outcome = if found.spec.redirect_to.is_some() {
                break self.redirect_host(found, &request, source);
            } else if let Some(response) = self.refuse_plaintext(found, &host, &request, source) {
                break response;
            } else if is_ambiguous {
                let text = "this path could be mistaken for that of a protected route\n";
                break own_response(StatusCode::BAD_REQUEST, text);
            } else if let Some(options) = &found.options {
                Box::pin(options.respond(found, request, source)).await
            } else if let Some(response) = intercept(found, &request, source) {
                break response;
            } else {
                let delivery = Delivery { port: found.spec.port, ..Delivery::default() };
                forward(found, request, source, delivery).await
            };
            request = match outcome {
                Ok(response) => break response,
                Err(unsent) if reroutes < REROUTES_MAX => *unsent,
                Err(_) => break own_response(StatusCode::SERVICE_UNAVAILABLE, NO_TASK),
            };
            if let Some(limiter) = &found.limiter {
                request.extensions_mut().insert(CountedBy(limiter.clone()));
            }
            reroutes += 1;
            (entry, is_ambiguous) = self.find(&host, &request, source);
        };
        if let Some(entry) = entry {
            entry.meter.count(response.status(), began.elapsed());
        }
        if let Some(line) = line {
            line.finish(response.status());
        }
        response
    }

    /// The route of a request, and whether its path could be mistaken for a protected one.
    fn find(
        &self,
        host: &str,
        request: &Request<HttpBody>,
        source: Source,
    ) -> (Option<Arc<Entry>>, bool) {
        let (table, path) = (self.table.read(), request.uri().path());
        let entry =
            table.find(host, path).and_then(|group| group.choose(request.headers(), source));
        (entry.cloned(), entry.is_some_and(|it| table.protected.is_ambiguous(host, path, &it.spec)))
    }

    async fn serve_web_ui(
        &self,
        host: &str,
        request: Request<HttpBody>,
        source: Source,
    ) -> Response<ResponseBody> {
        let log = self.access_log.as_ref();
        let line = log.map(|log| log.begin(&request, source, Some(host.to_owned()), None));
        let response = if source.is_https || (self.ports.https == 0 && !source.is_proxied) {
            self.web_ui.respond(request, source).await
        } else {
            self.redirect(host, request.uri(), source)
        };
        if let Some(line) = line {
            line.finish(response.status());
        }
        response
    }

    fn not_found(&self, host: &str) -> Response<ResponseBody> {
        let domain = self.tenant_domain.read();
        if !domain.is_empty()
            && host.strip_suffix(domain.as_str()).is_some_and(|it| it.ends_with('.'))
        {
            return pages::unused_host();
        }
        own_response(StatusCode::NOT_FOUND, "no route matches this host and path\n")
    }

    /// Redirects from a host of `redirect_from`, and to HTTPS in the same step if the target would.
    fn redirect_host(
        &self,
        entry: &Entry,
        request: &Request<HttpBody>,
        source: Source,
    ) -> Response<ResponseBody> {
        let host = entry.spec.redirect_to.as_deref().unwrap_or_default();
        let needs_https = self.needs_https(&entry.spec, host, source) == Some(true);
        let response = if needs_https && self.ports.https != 0 {
            self.redirect(host, request.uri(), source)
        } else {
            let authority = request.headers().get(HOST).and_then(|value| value.to_str().ok());
            let port = authority.and_then(|it| it.rsplit_once(':')?.1.parse::<u16>().ok());
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            moved(format!("{}://{host}{port}{}", source.scheme(), target(request.uri())))
        };
        match &entry.options {
            Some(options) => options.decorate(response, source),
            None => response,
        }
    }

    /// The response to a plain HTTP request that the route must not serve.
    fn refuse_plaintext(
        &self,
        entry: &Entry,
        host: &str,
        request: &Request<HttpBody>,
        source: Source,
    ) -> Option<Response<ResponseBody>> {
        Some(match self.needs_https(&entry.spec, &entry.spec.host, source) {
            Some(false) => return None,
            Some(true) if self.ports.https != 0 || source.is_proxied => {
                self.redirect(host, request.uri(), source)
            }
            Some(true) => own_response(
                StatusCode::FORBIDDEN,
                "this route needs HTTPS, and this node has no HTTPS port; use a trusted proxy \
                 that ends TLS, or give the route `tls: off`\n",
            ),
            None => own_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "this node must reach a manager to learn whether the route needs HTTPS\n",
            ),
        })
    }

    /// Whether a request must be repeated over HTTPS; `None` if only the managers can tell.
    fn needs_https(&self, route: &RouteSpec, host: &str, source: Source) -> Option<bool> {
        match route.tls {
            _ if source.is_https => return Some(false),
            RouteTls::Off => return Some(false),
            RouteTls::Acme | RouteTls::Secret(_) => return Some(true),
            RouteTls::Auto | RouteTls::Local => {}
        }
        match self.certificates.redirects(host) {
            Some(true) => Some(true),
            Some(false) if route.basic_auth.is_none() => Some(false),
            _ if self.table.read().has_tls_off(route) => Some(false),
            _ => route.basic_auth.is_some().then_some(true),
        }
    }

    fn redirect(&self, host: &str, uri: &Uri, source: Source) -> Response<ResponseBody> {
        let target = target(uri);
        moved(match self.ports.https {
            port if port == 443 || source.is_proxied => format!("https://{host}{target}"),
            port => format!("https://{host}:{port}{target}"),
        })
    }
}

impl fmt::Debug for Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router").field("ports", &self.ports).finish_non_exhaustive()
    }
}

/// The node's own response, if the route's weight, rate limit or prefix calls for one.
pub(super) fn intercept(
    entry: &Entry,
    request: &Request<HttpBody>,
    source: Source,
) -> Option<Response<ResponseBody>> {
    let Entry { spec, limiter, .. } = entry;
    if spec.weight == Some(0) {
        return Some(own_response(
            StatusCode::SERVICE_UNAVAILABLE,
            "the route's weights are all 0\n",
        ));
    }
    if let Some(limiter) = limiter
        && request.extensions().get::<CountedBy>().is_none_or(|by| !Arc::ptr_eq(&by.0, limiter))
        && let Err(wait) = limiter.admit(source.addr.ip(), tokio::time::Instant::now())
    {
        let mut response =
            own_response(StatusCode::TOO_MANY_REQUESTS, "the route's rate limit is exceeded\n");
        response.headers_mut().insert(RETRY_AFTER, (wait.as_secs_f64().ceil() as u64).into());
        return Some(response);
    }
    // A browser would resolve the page's relative links outside the prefix. Other requests have no
    // links, and their clients may not follow a redirect.
    let lacks_slash = spec.strip_prefix
        && !spec.path.is_empty()
        && request.uri().path() == spec.path
        && matches!(*request.method(), Method::GET | Method::HEAD)
        && request.extensions().get::<Handshake>().is_none();
    lacks_slash.then(|| match request.uri().query() {
        Some(query) => moved(format!("{}/?{query}", spec.path)),
        None => moved(format!("{}/", spec.path)),
    })
}

/// Applies the route's prefix and body limit, and passes the request to its service.
pub(super) async fn forward(
    entry: &Entry,
    mut request: Request<HttpBody>,
    source: Source,
    delivery: Delivery,
) -> Outcome {
    let Entry { spec, backend, .. } = entry;
    if !source.is_proxied {
        request.headers_mut().remove(PREFIX_HEADER);
    }
    let unstripped = (spec.strip_prefix && !spec.path.is_empty())
        .then(|| (request.uri().clone(), request.headers_mut().remove(PREFIX_HEADER)));
    if unstripped.is_some() && strip_prefix(&mut request, &spec.path).is_none() {
        return Ok(too_long());
    }
    let mut overflow = None;
    match (spec.max_body_bytes, request.body().size_hint().exact()) {
        (Some(limit), Some(length)) if length > limit => return Ok(too_large(limit)),
        (Some(limit), None) => {
            let exceeded = Arc::<AtomicBool>::default();
            request = request.map(|body| limited(body, limit, exceeded.clone()));
            overflow = Some((limit, exceeded));
        }
        _ => {}
    }
    let mut outcome = backend.answer(Box::new(request), source.addr, delivery).await;
    if let (Err(unsent), Some((uri, prefix))) = (&mut outcome, unstripped) {
        *unsent.uri_mut() = uri;
        match prefix {
            Some(prefix) => unsent.headers_mut().insert(PREFIX_HEADER, prefix),
            None => unsent.headers_mut().remove(PREFIX_HEADER),
        };
    }
    match overflow {
        Some((limit, exceeded)) if exceeded.load(Ordering::Acquire) => Ok(too_large(limit)),
        _ => outcome,
    }
}

fn strip_prefix(request: &mut Request<HttpBody>, prefix: &str) -> Option<()> {
    let rest = request.uri().path().strip_prefix(prefix)?;
    *request.uri_mut() = with_path(request.uri(), if rest.is_empty() { "/" } else { rest })?;
    request.headers_mut().insert(PREFIX_HEADER, prefix.parse().ok()?);
    Some(())
}

/// `None` if the result is too long.
fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let target = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// Makes `body` fail and sets `exceeded` once it is longer than `limit`.
fn limited(body: HttpBody, limit: u64, exceeded: Arc<AtomicBool>) -> HttpBody {
    let body = Limited::new(body, usize::try_from(limit).unwrap_or(usize::MAX));
    let body = body.map_err(move |error| match error.downcast::<HttpError>() {
        // A request that was routed again also has the limit of its earlier route.
        Ok(error) if !matches!(*error, HttpError::HttpRequestBodySize(_)) => *error,
        _ => {
            exceeded.store(true, Ordering::Release);
            HttpError::HttpRequestBodySize(Some(limit))
        }
    });
    body.boxed_unsync()
}

/// The path and query to redirect to.
fn target(uri: &Uri) -> &str {
    let target = uri.path_and_query().map(|target| target.as_str());
    target.filter(|target| target.starts_with('/')).unwrap_or("/")
}

/// Status 308, with which clients keep their method and body.
fn moved(location: String) -> Response<ResponseBody> {
    let mut response = own_response(StatusCode::PERMANENT_REDIRECT, "");
    response.headers_mut().extend(HeaderValue::try_from(location).map(|url| (LOCATION, url)));
    response
}

fn canonical(host: &str) -> String {
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

fn too_large(limit: u64) -> Response<ResponseBody> {
    let text = format!("the request body exceeds the route's limit of {}\n", Bytes(limit));
    own_response(StatusCode::PAYLOAD_TOO_LARGE, text)
}

fn too_long() -> Response<ResponseBody> {
    own_response(StatusCode::URI_TOO_LONG, "the request target is too long\n")
}
