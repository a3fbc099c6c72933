//! Matches request paths against an app's routes.
//!
//! Of the routes that match, the most specific [pattern](RoutePattern) wins, and then the first in the
//! manifest. A pattern that is repeated literally has its last handler.

use bytes::Bytes;
use http::Response;
use skep_api::{App, AppRoute, Error, RouteCaptures, RouteHandler, RoutePattern};

/// An app's routes.
pub(super) struct Router(Vec<(Route, RoutePattern, Destination)>);

/// A position among the components that handle HTTP, or a fixed response.
pub(super) enum Destination {
    Component(usize),
    Static(Response<Bytes>),
}

/// The text of a route's pattern.
pub(super) struct Route {
    /// As written in the manifest.
    pub(super) pattern: String,
    /// With the app's base path, and without a trailing slash.
    pub(super) full: String,
}

/// How a path matched a route.
pub(super) struct Match<'a> {
    pub(super) route: &'a Route,
    pub(super) captures: RouteCaptures<'a>,
}

impl Router {
    /// `invoked` lists the indexes of the components that handle HTTP.
    pub(super) fn new(app: &App, invoked: &[usize]) -> Result<Self, Error> {
        let mut routes: Vec<(Route, RoutePattern, Destination)> = Vec::new();
        for declared in &app.routes {
            let route = Route::new(&app.base_path, &declared.pattern);
            let pattern = RoutePattern::parse(&route.full)?;
            let destination = destination(declared, invoked)?;
            match routes.iter_mut().find(|(earlier, ..)| earlier.pattern == route.pattern) {
                Some((.., replaced)) => *replaced = destination,
                None => routes.push((route, pattern, destination)),
            }
        }
        Ok(Self(routes))
    }

    pub(super) fn find<'a>(&'a self, path: &'a str) -> Option<(Match<'a>, &'a Destination)> {
        let matching = self.0.iter().filter_map(|(route, pattern, destination)| {
            Some((pattern, (Match { route, captures: pattern.captures(path)? }, destination)))
        });
        let best = matching.reduce(|best, next| if next.0.beats(best.0) { next } else { best });
        best.map(|(_, found)| found)
    }
}

impl Route {
    pub(super) fn new(base: &str, pattern: &str) -> Self {
        let full = format!("{base}/{}", pattern.trim_start_matches('/'));
        Self { pattern: pattern.to_owned(), full: full.trim_end_matches('/').to_owned() }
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
        let mut app = App { base_path: base.into(), ..Default::default() };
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
                assert_eq!(
                    (&*found.route.pattern, &*found.captures.rest),
                    (pattern, rest),
                    "{path}"
                );
                let parameters = Vec::from_iter(id.map(|id| ("id", id)));
                assert_eq!(found.captures.parameters, parameters, "{path}");
            }
        }
    }

    #[test]
    fn the_first_of_equal_patterns_wins_and_a_repeated_one_has_its_last_handler() {
        let mut app = App::default();
        for (pattern, index) in [("/:a", 0), ("/:b", 1), ("/:a", 2)] {
            let handler = RouteHandler::Component(index);
            app.routes.push(AppRoute { pattern: pattern.into(), handler });
        }
        let router = Router::new(&app, &[0, 1, 2]).expect("valid");
        assert!(matches!(router.find("/x"), Some((_, Destination::Component(2)))));
    }

    #[test]
    fn the_base_path_prefixes_every_route() {
        let router = router("/v1", &["/a/..."]);
        assert!(router.find("/a/b").is_none());
        assert_eq!(router.find("/v1/a/b").expect("routed").0.route.full, "/v1/a/...");
    }
}
