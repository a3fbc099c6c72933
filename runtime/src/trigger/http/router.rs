//! Matches request paths against an app's routes.
//!
//! Segments are compared from the left: a literal beats a `:parameter`, which beats the trailing
//! `...`. Of equal routes the last wins. Trailing slashes do not matter.

use bytes::Bytes;
use http::Response;
use skep_api::{App, AppRoute, Error, RouteHandler};

/// An app's routes, the most specific first.
pub(super) struct Router(Vec<(Route, Destination)>);

/// A position among the components that handle HTTP, or a fixed response.
pub(super) enum Destination {
    Component(usize),
    Static(Response<Bytes>),
}

/// A route pattern.
pub(super) struct Route {
    /// As written in the manifest.
    pub(super) pattern: String,
    /// With the app's base path, and without a trailing slash.
    pub(super) full: String,
}

/// How a path matched a route.
pub(super) struct Match<'a> {
    pub(super) route: &'a Route,
    /// The part of the path that `/...` matched.
    pub(super) rest: &'a str,
    pub(super) parameters: Vec<(&'a str, &'a str)>,
}

/// The kinds of segment, in order of precedence.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Segment {
    Literal,
    Parameter,
    Rest,
}

impl Router {
    /// `invoked` lists the indexes of the components that handle HTTP.
    pub(super) fn new(app: &App, invoked: &[usize]) -> Result<Self, Error> {
        let mut routes = Vec::new();
        for route in app.routes.iter().rev() {
            routes.push((Route::new(&app.base_path, &route.pattern), destination(route, invoked)?));
        }
        let kinds = |route: &Route| route.segments().map(|(kind, _)| kind).collect::<Vec<_>>();
        routes.sort_by_cached_key(|(route, _)| kinds(route));
        Ok(Self(routes))
    }

    pub(super) fn find<'a>(&'a self, path: &'a str) -> Option<(Match<'a>, &'a Destination)> {
        self.0.iter().find_map(|(route, destination)| Some((route.matches(path)?, destination)))
    }
}

impl Route {
    pub(super) fn new(base: &str, pattern: &str) -> Self {
        let full = format!("{base}/{}", pattern.trim_start_matches('/'));
        Self { pattern: pattern.to_owned(), full: full.trim_end_matches('/').to_owned() }
    }

    fn segments(&self) -> impl Iterator<Item = (Segment, &str)> {
        let prefix = self.full.strip_suffix("/...").or_else(|| self.full.strip_suffix("/*"));
        let segments = prefix.unwrap_or(&self.full).split('/').filter(|text| !text.is_empty());
        let segments = segments.map(|text| match text.strip_prefix(':') {
            Some(name) => (Segment::Parameter, name),
            None => (Segment::Literal, text),
        });
        segments.chain(prefix.map(|_| (Segment::Rest, "")))
    }

    fn matches<'a>(&'a self, path: &'a str) -> Option<Match<'a>> {
        let (mut rest, mut parameters) = (path, Vec::new());
        for (kind, text) in self.segments() {
            let tail = rest.trim_start_matches('/');
            let (segment, tail) = tail.split_at(tail.find('/').unwrap_or(tail.len()));
            match kind {
                Segment::Rest => return Some(Match { route: self, rest, parameters }),
                Segment::Literal if segment == text => {}
                Segment::Parameter if !segment.is_empty() => parameters.push((text, segment)),
                _ => return None,
            }
            rest = tail;
        }
        rest.bytes().all(|byte| byte == b'/').then_some(Match { route: self, rest: "", parameters })
    }
}

fn destination(route: &AppRoute, invoked: &[usize]) -> Result<Destination, Error> {
    let invalid = |reason: String| Error::invalid(format!("route `{}`: {reason}", route.pattern));
    match &route.handler {
        RouteHandler::Component(index) => match invoked.iter().position(|it| it == index) {
            Some(position) => Ok(Destination::Component(position)),
            None => Err(invalid(format!("component {index} does not exist"))),
        },
        RouteHandler::Static { status, headers, body } => {
            let response = Response::builder().status(*status);
            let response =
                headers.iter().fold(response, |to, (name, value)| to.header(name, value));
            let response = response.body(Bytes::from(body.clone()));
            response.map(Destination::Static).map_err(|error| invalid(error.to_string()))
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{AppComponent, Digest};

    use super::*;

    fn router(base: &str, patterns: &[&str]) -> Router {
        let mut app = App::default();
        app.base_path = base.into();
        app.components.push(AppComponent::new("web", Digest([0; 32])));
        for &pattern in patterns {
            app.routes
                .push(AppRoute { pattern: pattern.into(), handler: RouteHandler::Component(0) });
        }
        Router::new(&app, &[0]).expect("valid")
    }

    #[test]
    fn the_most_specific_route_wins_in_any_order() {
        let mut patterns = ["/...", "/", "/a/...", "/a/:id", "/a/me", "/a/:id/f/...", "b/"];
        for _ in 0..patterns.len() {
            patterns.rotate_left(1);
            let router = router("", &patterns);
            for (path, pattern, rest, id) in [
                ("/", "/", "", None),
                ("/ab", "/...", "/ab", None),
                ("/a", "/a/...", "", None),
                ("/a/", "/a/...", "/", None),
                ("/a/me/", "/a/me", "", None),
                ("/a/7%2F", "/a/:id", "", Some("7%2F")),
                ("/a/7/x", "/a/...", "/7/x", None),
                ("/a/me/f/x/y/", "/a/:id/f/...", "/x/y/", Some("me")),
                ("/b", "b/", "", None),
            ] {
                let (found, _) = router.find(path).expect(path);
                assert_eq!((&*found.route.pattern, found.rest), (pattern, rest), "{path}");
                assert_eq!(found.parameters, Vec::from_iter(id.map(|id| ("id", id))), "{path}");
            }
        }
    }

    #[test]
    fn the_base_path_prefixes_every_route() {
        let router = router("/v1", &["/a/..."]);
        assert!(router.find("/a/b").is_none());
        assert_eq!(router.find("/v1/a/b").expect("routed").0.route.full, "/v1/a/...");
    }
}
