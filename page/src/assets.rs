//! The files of the page. They hold nothing of the swarm, so that anybody who may connect may have them.

use axum::Router;
use axum::http::header;
use axum::routing::get;

/// A file: its path, its type, its content.
type Asset = (&'static str, &'static str, &'static str);

const SCRIPT: &str = "text/javascript; charset=utf-8";

const ASSETS: &[Asset] = &[
    ("/", "text/html; charset=utf-8", include_str!("../web/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("../web/style.css")),
    ("/skep.svg", "image/svg+xml", include_str!("../web/skep.svg")),
    ("/main.js", SCRIPT, include_str!("../web/main.js")),
    ("/dom.js", SCRIPT, include_str!("../web/dom.js")),
    ("/swarm.js", SCRIPT, include_str!("../web/swarm.js")),
    ("/words.js", SCRIPT, include_str!("../web/words.js")),
    ("/home.js", SCRIPT, include_str!("../web/home.js")),
    ("/ask.js", SCRIPT, include_str!("../web/ask.js")),
    ("/acts.js", SCRIPT, include_str!("../web/acts.js")),
    ("/deploy.js", SCRIPT, include_str!("../web/deploy.js")),
    ("/detail.js", SCRIPT, include_str!("../web/detail.js")),
    ("/things.js", SCRIPT, include_str!("../web/things.js")),
    ("/graph.js", SCRIPT, include_str!("../web/graph.js")),
    ("/usage.js", SCRIPT, include_str!("../web/usage.js")),
    ("/session.js", SCRIPT, include_str!("../web/session.js")),
    ("/poll.js", SCRIPT, include_str!("../web/poll.js")),
    ("/routes.js", SCRIPT, include_str!("../web/routes.js")),
    ("/tenants.js", SCRIPT, include_str!("../web/tenants.js")),
    ("/upload.js", SCRIPT, include_str!("../web/upload.js")),
    ("/logs.js", SCRIPT, include_str!("../web/logs.js")),
];

pub(crate) fn router() -> Router {
    ASSETS.iter().fold(Router::new(), |router, (path, kind, content)| {
        router.route(path, get(([(header::CONTENT_TYPE, *kind)], *content)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a slow phone loads: as it stands, so that compressed it is far less.
    const PAGE_BYTES_MAX: usize = 150 << 10;

    #[test]
    fn the_page_is_small_and_names_no_other_host() {
        let all: usize = ASSETS.iter().map(|(_, _, content)| content.len()).sum();
        assert!(all <= PAGE_BYTES_MAX, "{all} bytes");
        for (path, _, content) in ASSETS {
            // The names of namespaces are no addresses, and services are where the page is.
            let content = content.replace("http://www.w3.org/", "");
            let content = content.replace("http://${location.hostname}", "");
            assert!(!content.contains("://"), "{path} leads elsewhere");
        }
    }
}
