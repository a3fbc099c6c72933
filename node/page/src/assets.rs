//! The web UI's files. They hold no data of the swarm, so they need no session.

use std::io::Write;
use std::sync::OnceLock;

use axum::Router;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::write::GzEncoder;

/// A file: its path, its type, its content.
type Asset = (&'static str, &'static str, &'static str);

const INDEX: &str = include_str!("../web/index.html");
const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

const ASSETS: &[Asset] = &[
    ("/", HTML, INDEX),
    ("/invite", HTML, INDEX),
    ("/style.css", "text/css; charset=utf-8", include_str!("../web/style.css")),
    ("/skep.svg", "image/svg+xml", include_str!("../web/skep.svg")),
    ("/editor/area.js", SCRIPT, include_str!("../web/editor/area.js")),
    ("/editor/diff.js", SCRIPT, include_str!("../web/editor/diff.js")),
    ("/editor/draft.js", SCRIPT, include_str!("../web/editor/draft.js")),
    ("/editor/faults.js", SCRIPT, include_str!("../web/editor/faults.js")),
    ("/editor/files.js", SCRIPT, include_str!("../web/editor/files.js")),
    ("/editor/highlight.js", SCRIPT, include_str!("../web/editor/highlight.js")),
    ("/editor/history.js", SCRIPT, include_str!("../web/editor/history.js")),
    ("/editor/lent.js", SCRIPT, include_str!("../web/editor/lent.js")),
    ("/editor/picture.js", SCRIPT, include_str!("../web/editor/picture.js")),
    ("/editor/places.js", SCRIPT, include_str!("../web/editor/places.js")),
    ("/editor/preview.js", SCRIPT, include_str!("../web/editor/preview.js")),
    ("/editor/project.js", SCRIPT, include_str!("../web/editor/project.js")),
    ("/editor/share.js", SCRIPT, include_str!("../web/editor/share.js")),
    ("/editor/undo.js", SCRIPT, include_str!("../web/editor/undo.js")),
    ("/editor/view.js", SCRIPT, include_str!("../web/editor/view.js")),
    ("/editor/style.css", "text/css; charset=utf-8", include_str!("../web/editor/style.css")),
    ("/console/command.js", SCRIPT, include_str!("../web/console/command.js")),
    ("/console/shell.js", SCRIPT, include_str!("../web/console/shell.js")),
    ("/console/transcript.js", SCRIPT, include_str!("../web/console/transcript.js")),
    ("/console/view.js", SCRIPT, include_str!("../web/console/view.js")),
    ("/console/style.css", "text/css; charset=utf-8", include_str!("../web/console/style.css")),
    ("/class/failures.js", SCRIPT, include_str!("../web/class/failures.js")),
    ("/class/form.js", SCRIPT, include_str!("../web/class/form.js")),
    ("/class/link.js", SCRIPT, include_str!("../web/class/link.js")),
    ("/class/settings.js", SCRIPT, include_str!("../web/class/settings.js")),
    ("/class/invitations.js", SCRIPT, include_str!("../web/class/invitations.js")),
    ("/class/upstreams.js", SCRIPT, include_str!("../web/class/upstreams.js")),
    ("/class/view.js", SCRIPT, include_str!("../web/class/view.js")),
    ("/class/style.css", "text/css; charset=utf-8", include_str!("../web/class/style.css")),
    ("/records/access.js", SCRIPT, include_str!("../web/records/access.js")),
    ("/records/data.js", SCRIPT, include_str!("../web/records/data.js")),
    ("/records/date.js", SCRIPT, include_str!("../web/records/date.js")),
    ("/records/pages.js", SCRIPT, include_str!("../web/records/pages.js")),
    ("/records/style.css", "text/css; charset=utf-8", include_str!("../web/records/style.css")),
    ("/pages/edit.js", SCRIPT, include_str!("../web/pages/edit.js")),
    ("/pages/graph.js", SCRIPT, include_str!("../web/pages/graph.js")),
    ("/pages/nodes.js", SCRIPT, include_str!("../web/pages/nodes.js")),
    ("/pages/password.js", SCRIPT, include_str!("../web/pages/password.js")),
    ("/pages/revisions.js", SCRIPT, include_str!("../web/pages/revisions.js")),
    ("/pages/rollout.js", SCRIPT, include_str!("../web/pages/rollout.js")),
    ("/pages/routes.js", SCRIPT, include_str!("../web/pages/routes.js")),
    ("/pages/service.js", SCRIPT, include_str!("../web/pages/service.js")),
    ("/pages/services.js", SCRIPT, include_str!("../web/pages/services.js")),
    ("/pages/stacks.js", SCRIPT, include_str!("../web/pages/stacks.js")),
    ("/pages/stores.js", SCRIPT, include_str!("../web/pages/stores.js")),
    ("/pages/tasks.js", SCRIPT, include_str!("../web/pages/tasks.js")),
    ("/pages/tenant-admin.js", SCRIPT, include_str!("../web/pages/tenant-admin.js")),
    ("/pages/tenants.js", SCRIPT, include_str!("../web/pages/tenants.js")),
    ("/pages/usage.js", SCRIPT, include_str!("../web/pages/usage.js")),
    ("/main.js", SCRIPT, include_str!("../web/main.js")),
    ("/drafts.js", SCRIPT, include_str!("../web/drafts.js")),
    ("/parts.js", SCRIPT, include_str!("../web/parts.js")),
    ("/table.js", SCRIPT, include_str!("../web/table.js")),
    ("/dom.js", SCRIPT, include_str!("../web/dom.js")),
    ("/swarm.js", SCRIPT, include_str!("../web/swarm.js")),
    ("/words.js", SCRIPT, include_str!("../web/words.js")),
    ("/home.js", SCRIPT, include_str!("../web/home.js")),
    ("/ask.js", SCRIPT, include_str!("../web/ask.js")),
    ("/acts.js", SCRIPT, include_str!("../web/acts.js")),
    ("/deploy.js", SCRIPT, include_str!("../web/deploy.js")),
    ("/things.js", SCRIPT, include_str!("../web/things.js")),
    ("/session.js", SCRIPT, include_str!("../web/session.js")),
    ("/signout.js", SCRIPT, include_str!("../web/signout.js")),
    ("/poll.js", SCRIPT, include_str!("../web/poll.js")),
    ("/problems.js", SCRIPT, include_str!("../web/problems.js")),
    ("/routes.js", SCRIPT, include_str!("../web/routes.js")),
    ("/tenants.js", SCRIPT, include_str!("../web/tenants.js")),
    ("/upload.js", SCRIPT, include_str!("../web/upload.js")),
    ("/logs.js", SCRIPT, include_str!("../web/logs.js")),
    ("/base64.js", SCRIPT, include_str!("../web/base64.js")),
    ("/confirm.js", SCRIPT, include_str!("../web/confirm.js")),
    ("/stream.js", SCRIPT, include_str!("../web/stream.js")),
    ("/navigation.js", SCRIPT, include_str!("../web/navigation.js")),
    ("/account.js", SCRIPT, include_str!("../web/account.js")),
    ("/lent.js", SCRIPT, include_str!("../web/lent.js")),
    ("/invite.js", SCRIPT, include_str!("../web/invite.js")),
    ("/visitor.js", SCRIPT, include_str!("../web/visitor.js")),
    ("/download.js", SCRIPT, include_str!("../web/download.js")),
    ("/expiry.js", SCRIPT, include_str!("../web/expiry.js")),
    ("/remix.js", SCRIPT, include_str!("../web/remix.js")),
    ("/removal.js", SCRIPT, include_str!("../web/removal.js")),
    ("/secrets.js", SCRIPT, include_str!("../web/secrets.js")),
];

pub(crate) fn router() -> Router {
    ASSETS.iter().enumerate().fold(Router::new(), |router, (index, (path, ..))| {
        router.route(path, get(move |headers: HeaderMap| async move { serve(index, &headers) }))
    })
}

fn serve(index: usize, headers: &HeaderMap) -> Response {
    static COMPRESSED: [OnceLock<Option<Vec<u8>>>; ASSETS.len()] =
        [const { OnceLock::new() }; ASSETS.len()];
    let (_, kind, content) = ASSETS[index];
    let kind = [(header::CONTENT_TYPE, kind), (header::VARY, "accept-encoding")];
    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    if accepted.is_some_and(|codings| codings.split(',').any(|coding| coding.trim() == "gzip"))
        && let Some(bytes) = COMPRESSED[index].get_or_init(|| gzip(content))
    {
        return (kind, [(header::CONTENT_ENCODING, "gzip")], bytes.as_slice()).into_response();
    }
    (kind, content).into_response()
}

fn gzip(content: &str) -> Option<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(content.as_bytes()).ok()?;
    encoder.finish().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a slow phone loads: a second's worth at 640 kbit/s.
    const PAGE_BYTES_MAX: usize = 80 << 10;

    #[test]
    fn the_web_ui_is_small_and_names_no_other_host() {
        // The files in a directory load together, when their view is first opened.
        for directory in ["", "/pages", "/editor", "/class", "/console", "/records"] {
            let files = ASSETS.iter().filter(|it| it.0.rsplit_once('/').unwrap().0 == directory);
            let bytes: usize = files.map(|(_, _, content)| gzip(content).unwrap().len()).sum();
            assert!((1..=PAGE_BYTES_MAX).contains(&bytes), "{directory}/ has {bytes} bytes");
        }
        for (path, _, content) in ASSETS {
            // XML namespaces are not addresses, and services share the web UI's host.
            let content = content.replace("http://www.w3.org/", "");
            let content = content.replace("http://${location.hostname}", "");
            // The names of lent APIs and a field's example are only shown.
            let shown = ["http://${lent.name}/", "http://${it.name}/", "http://${name}/"];
            let content = shown.iter().fold(content, |rest, text| rest.replace(text, ""));
            let content = content.replace("placeholder: \"https://", "");
            assert!(!content.contains("://"), "{path} leads elsewhere");
        }
    }
}
