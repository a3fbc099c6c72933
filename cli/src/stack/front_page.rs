//! Requests the front page, with its own stylesheets and scripts, if a build guessed the entry point,
//! left out a step or followed a Dockerfile, or if an app has no compose file.
//!
//! A deploy counts as the first if it creates or changes a service that has no running task, so the
//! check also follows an attempt that failed. The result is only a warning, because an API may have
//! no front page. Requests go to the daemon's own machine, wherever the app redirects them.

use std::collections::BTreeMap;
use std::net::{IpAddr, TcpStream, UdpSocket};
use std::time::Duration;

use skep_api::{Node, Protocol, PublishMode, Service, Task, TaskState};
use skep_build::Guesses;
use skep_build::stack::earlier;
use skep_images::{HttpOptions, http_error_cause};
use skep_wire::pb;

use super::files::Found;
use super::warnings;
use super::{list_services, of_stack, unapplied};
use crate::client::{Address, Client};
use crate::error::{CliError, CliResult};
use crate::{out, queries};

/// An app's first request may load most of its code.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(20);
/// A firewall may drop the connection silently.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// A node learns of a new task shortly after the managers do.
const RETRIES_MAX: usize = 4;
const PAUSE: Duration = Duration::from_millis(500);
/// Enough for a language, a login and a set-up page.
const REDIRECTS_MAX: usize = 5;
/// A page names its files in this much of its start.
const PAGE_BYTES_MAX: usize = 512 << 10;
/// One missing file usually stands for all.
const ASSETS_MAX: usize = 12;

#[derive(Default)]
pub(super) struct FrontPages {
    stack: String,
    /// By the service's full name.
    guesses: BTreeMap<String, Guesses>,
    /// Those of these services that run already, of which only the migrations are checked.
    updated: Vec<String>,
}

struct Page {
    /// The host and port to connect to.
    address: String,
    /// The `Host` header.
    host: String,
    path: String,
}

#[derive(Debug, Default)]
struct Outcome {
    /// Where the redirects end.
    path: String,
    status: u16,
    /// What is wrong with each of its files.
    faults: Vec<String>,
}

impl FrontPages {
    pub(super) async fn before_deploy(
        client: &Client,
        found: &Found,
        stack: &str,
    ) -> CliResult<Self> {
        let guesses = found.loaded.project.services.iter().filter_map(|(name, service)| {
            let guesses = found.guesses.get(&service.image)?;
            let is_adapted = service.deploy.labels.contains_key(earlier::LABEL);
            let needs_migrations = guesses.needs_migrations && found.is_generated;
            let guesses = Guesses { needs_migrations, ..guesses.clone() };
            let is_assumed = guesses.is_app && found.is_generated;
            (service.command.is_empty() && (is_adapted || is_assumed || !guesses.are_none()))
                .then(|| (format!("{stack}_{name}"), guesses))
        });
        let mut pages =
            Self { stack: stack.to_owned(), guesses: guesses.collect(), updated: Vec::new() };
        pages.updated =
            pages.running(client).await?.iter().map(|it| it.0.spec.name.clone()).collect();
        pages.guesses.retain(|name, it| it.needs_migrations || !pages.updated.contains(name));
        Ok(pages)
    }

    pub(super) fn changed_by(mut self, actions: &[pb::Action]) -> Self {
        let changes = |it: &pb::Action| {
            it.kind() == pb::ActionKind::Service
                && (it.verb() == pb::ActionVerb::Create || !it.changes.is_empty())
        };
        self.guesses.retain(|name, _| actions.iter().any(|it| it.name == *name && changes(it)));
        self
    }

    #[cfg(feature = "node")]
    pub(super) async fn check_when_running(mut self, client: &Client, ingress: IpAddr) {
        while !self.guesses.is_empty() {
            tokio::time::sleep(PAUSE).await;
            self = self.check(client, Some(ingress)).await;
        }
    }

    /// Checks the services that run, and returns the others. `ingress` is a local node's, if known.
    pub(super) async fn check(mut self, client: &Client, ingress: Option<IpAddr>) -> Self {
        let running = self.running(client).await.unwrap_or_else(|error| {
            out::warn(warnings::pages_unchecked(error.message));
            self.guesses.clear();
            Vec::new()
        });
        for (service, task) in running {
            let name = &service.spec.name;
            let Some(guesses) = self.guesses.remove(name) else { continue };
            if guesses.needs_migrations {
                Box::pin(unapplied::check(client, name, ingress.is_some())).await;
            }
            if self.updated.contains(name) {
                continue;
            }
            let response = match Box::pin(locate(client, &service, &task, ingress)).await {
                Ok(Some(page)) => Box::pin(page.follow()).await,
                Ok(None) => continue,
                Err(error) => Err(error.message),
            };
            let note = match response {
                Ok(outcome) => warning(name, &outcome, &guesses),
                Err(reason) => Some(warnings::page_unchecked(name, reason)),
            };
            note.into_iter().for_each(out::warn);
        }
        self
    }

    /// The stack's services that have a running task, each with one of them.
    async fn running(&self, client: &Client) -> CliResult<Vec<(Service, Task)>> {
        if self.guesses.is_empty() {
            return Ok(Vec::new());
        }
        let labels = vec![of_stack(&self.stack)];
        let request = pb::ListTasksRequest { labels, without_specs: true, ..Default::default() };
        let mut tasks = BTreeMap::new();
        for task in queries::tasks(client, request).await? {
            if task.status.state == TaskState::Running && task.is_wanted() {
                tasks.insert(task.service, task);
            }
        }
        let services = list_services(client, &self.stack).await?.into_iter();
        Ok(services.filter_map(|it| tasks.remove(&it.id).map(|task| (it, task))).collect())
    }
}

/// The page at the service's first published port, or else at its first route.
async fn locate(
    client: &Client,
    service: &Service,
    task: &Task,
    ingress: Option<IpAddr>,
) -> CliResult<Option<Page>> {
    if !service.workload.as_ref().is_some_and(|it| it.kind.takes_requests()) {
        return Ok(None);
    }
    // Another program would answer.
    if !task.status.closed_ports.is_empty() {
        return Err(CliError::new(task.status.err.clone()));
    }
    let unreachable = || CliError::new("it is not published at the daemon's address");
    let info =
        client.node_control().info(pb::InfoRequest {}).await.map(tonic::Response::into_inner);
    let pb::InfoResponse { node_id: own, node_addr, .. } = info.unwrap_or_default();
    let is_local = matches!(client.address(), Address::Unix(_));
    let address = |bound: Option<IpAddr>, port: u16| {
        let bound = bound.or(ingress).or_else(|| is_local.then(|| listener(&node_addr, port))?);
        Some(format!("{}:{port}", machine(client.address(), bound)?))
    };
    let mut ports = task.ports.iter().chain(&service.endpoint.ports);
    if let Some(port) = ports.find(|it| it.protocol == Protocol::Tcp && it.published != 0) {
        let is_there = port.mode != PublishMode::Host || task.node.map(|id| id.to_string()) == own;
        let address = is_there.then(|| address(port.host_ip, port.published)).flatten();
        let address = address.ok_or_else(unreachable)?;
        // Django refuses other names by default.
        let host = if is_local { format!("localhost:{}", port.published) } else { address.clone() };
        return Ok(Some(Page { address, host, path: "/".to_owned() }));
    }
    let Some(route) = first_route(client, service).await? else { return Ok(None) };
    if let Some(error) = route.errors.first() {
        return Err(CliError::new(error.clone()));
    }
    let port = http_port(client, own).await.ok_or_else(|| {
        CliError::new("the node's HTTP port is off, or this credential cannot read it")
    })?;
    let path = format!("{}/", route.path.trim_end_matches('/'));
    let address = address(None, port).ok_or_else(unreachable)?;
    Ok(Some(Page { address, host: route.host.replace('*', "www"), path }))
}

/// A local node's own address, if the port is open there. A node does not report its
/// `--ingress-addr`, which is often that address.
fn listener(node_addr: &str, port: u16) -> Option<IpAddr> {
    let ip: IpAddr = node_addr.parse().ok()?;
    // Behind NAT, it is another machine's.
    UdpSocket::bind((ip, 0)).ok()?;
    TcpStream::connect_timeout(&(ip, port).into(), CONNECT_TIME_MAX).ok().map(|_| ip)
}

async fn first_route(client: &Client, service: &Service) -> CliResult<Option<pb::RouteStatus>> {
    let id = service.id.to_string();
    let mut batches = client.stacks().list_routes(pb::ListRoutesRequest {}).await?.into_inner();
    while let Some(batch) = batches.message().await? {
        if let Some(route) = batch.routes.into_iter().find(|route| route.service_id == id) {
            return Ok(Some(route));
        }
    }
    Ok(None)
}

async fn http_port(client: &Client, id: Option<String>) -> Option<u16> {
    let rows = client.control().list_nodes(pb::ListRequest::default()).await.ok()?.into_inner();
    let mut nodes = rows.nodes.into_iter().filter_map(|row| Node::try_from(row).ok());
    let node = nodes.find(|node| Some(node.id.to_string()) == id)?;
    Some(node.description.route_ports.http).filter(|port| *port != 0)
}

/// The host under which this client reaches a port of the daemon's machine that is `bound` there.
fn machine(daemon: &Address, bound: Option<IpAddr>) -> Option<String> {
    let bound = bound.filter(|ip| !ip.is_unspecified());
    let bound = bound.map(|ip| if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() });
    if matches!(daemon, Address::Unix(_)) {
        return bound.or_else(|| Some("127.0.0.1".to_owned()));
    }
    let url = daemon.to_string();
    let address = url.split('/').nth(2)?.rsplit('@').next()?;
    let split = address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    let host = split.map_or(address, |(host, _)| host);
    bound.is_none_or(|bound| bound == host).then(|| host.to_owned())
}

impl Page {
    async fn follow(self) -> Result<Outcome, String> {
        let Self { address, host, mut path } = self;
        let options = HttpOptions {
            ignores_http_proxy: true,
            connect_timeout: Some(CONNECT_TIME_MAX),
            timeout: Some(RESPONSE_TIME_MAX),
            ..Default::default()
        };
        let (mut retries, mut redirects) = (0..RETRIES_MAX, 0..REDIRECTS_MAX);
        loop {
            let Ok(url) = format!("http://{address}{path}").parse() else {
                return Err(format!("{address} is not a valid address"));
            };
            let client = options.client(&url).map_err(|error| error.to_string())?;
            let request = client.get(url).header("host", &host).header("accept", "text/html,*/*");
            let response = request.send().await;
            let is_early = match &response {
                Ok(response) => response.status().as_u16() == 503,
                Err(error) => error.is_connect() && !error.is_timeout(),
            };
            if is_early && retries.next().is_some() {
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let mut response =
                response.map_err(|it| format!("{address}: {}", http_error_cause(it)))?;
            let location = response.headers().get("location").and_then(|it| it.to_str().ok());
            let next = location.and_then(|location| response.url().join(location).ok());
            let Some(next) = next.filter(|_| response.status().is_redirection()) else {
                let (url, status) = (response.url().clone(), response.status().as_u16());
                let (mut body, mut faults) = (Vec::new(), Vec::new());
                let is_html = |kind: &[u8]| kind.starts_with(b"text/html");
                let kind = response.headers().get("content-type");
                let has_files = status == 200 && kind.is_some_and(|it| is_html(it.as_bytes()));
                while has_files
                    && body.len() < PAGE_BYTES_MAX
                    && let Ok(Some(chunk)) = response.chunk().await
                {
                    body.extend_from_slice(&chunk);
                }
                for (path, query) in own_files(&String::from_utf8_lossy(&body), url.as_str(), &host)
                {
                    let request = client.get(format!("http://{address}{path}{query}"));
                    let Ok(file) = request.header("host", &host).send().await else { break };
                    let (code, kind) = (file.status().as_u16(), file.headers().get("content-type"));
                    if code == 404 || code >= 500 {
                        faults.push(format!("`GET {path}` returns {code}"));
                    } else if code == 200 && kind.is_some_and(|it| is_html(it.as_bytes())) {
                        faults.push(format!("`GET {path}` returns a page"));
                    }
                }
                return Ok(Outcome { path: url.path().to_owned(), status, faults });
            };
            let origin = next.origin().ascii_serialization();
            if next.origin() != response.url().origin() && origin != format!("http://{host}") {
                return Err(format!("it redirects to {origin}"));
            }
            redirects.next().ok_or("it keeps redirecting")?;
            path = next.path().to_owned();
            path.extend(next.query().map(|query| format!("?{query}")));
        }
    }
}

/// The path and query of each stylesheet and script that the page at `url` loads from its own `host`.
fn own_files(html: &str, url: &str, host: &str) -> Vec<(String, String)> {
    let (Ok(page), mut all) = (url::Url::parse(url), Vec::new()) else { return Vec::new() };
    let mut base = page.clone();
    let code = html.split("<!--").map(|part| part.rsplit("-->").next().unwrap_or(part));
    for tag in code.flat_map(|it| it.split('<')).filter_map(|it| Some(it.split_once('>')?.0)) {
        let value = |name: &str| {
            let word = tag.split_whitespace().find_map(|it| it.strip_prefix(name))?;
            word.split(['"', '\'']).find(|it| !it.is_empty()).map(|it| it.replace("&amp;", "&"))
        };
        let target = |name: &str| base.join(&value(name)?).ok();
        let file = match tag.split_whitespace().next() {
            Some("script") => target("src="),
            Some("link") if value("rel=").is_some_and(|it| it == "stylesheet") => target("href="),
            Some("base") => {
                base = target("href=").unwrap_or_else(|| page.clone());
                None
            }
            _ => None,
        };
        let is_own = |it: &url::Url| {
            it.origin() == page.origin()
                || it.origin().ascii_serialization() == format!("http://{host}")
        };
        let query = |it: &url::Url| it.query().map(|query| format!("?{query}")).unwrap_or_default();
        all.extend(file.filter(is_own).map(|it| (it.path().to_owned(), query(&it))));
    }
    all.truncate(ASSETS_MAX);
    all
}

/// `None` unless the page lacks its files, fails, or is missing although the entry point is a guess.
fn warning(service: &str, outcome: &Outcome, guesses: &Guesses) -> Option<skep_api::Note> {
    let Outcome { path, status, faults } = outcome;
    if !faults.is_empty() {
        let mut lines = Vec::from_iter(faults.iter().map(|fault| format!("  {fault}")));
        lines.extend(guesses.skipped.iter().map(|step| format!("  Left out: {step}")));
        lines.push(
            "  If a web server had those files, serve them with `x-skep.static_files`".to_owned(),
        );
        return Some(warnings::page_lacks_files(service, path, lines.join("\n")));
    } else if *status < 500 && (*status != 404 || guesses.are_none()) {
        return None;
    }
    let mut lines = Vec::new();
    if let Some(entry) = &guesses.entry {
        lines.push(format!("  Guessed: {entry}"));
        lines.push(match guesses.alternatives.join("`, `").as_str() {
            "" => "  Skep found no other entry point; `build.target` can name one".to_owned(),
            others => {
                format!("  Alternatives for `build.target` or `skep up --target`: `{others}`")
            }
        });
    }
    lines.extend(guesses.skipped.iter().map(|step| format!("  Left out: {step}")));
    lines.push(match status {
        404 => "  If the app has no such page, ignore this".to_owned(),
        _ => "  The service's log may have the cause".to_owned(),
    });
    Some(warnings::page_fails(service, path, status, lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};

    use super::*;

    #[test]
    fn a_request_goes_only_to_the_daemons_machine() {
        for (daemon, bound, expected) in [
            ("unix:///run/skep.sock", "0.0.0.0", Some("127.0.0.1")),
            ("unix:///run/skep.sock", "::1", Some("[::1]")),
            ("tcp://[2001:db8::1]:2376", "", Some("[2001:db8::1]")),
            ("ssh://ann@shop.example:22", "", Some("shop.example")),
            ("ssh://shop.example", "127.0.0.1", None),
        ] {
            let found = machine(&Address::parse(daemon).unwrap(), bound.parse().ok());
            assert_eq!(found.as_deref(), expected, "{daemon}");
        }
    }

    #[test]
    fn only_a_missing_page_or_a_server_error_is_reported() {
        let mut statuses = vec![200, 304, 401, 403, 404, 405, 500, 503];
        let guessed = Guesses { entry: Some("app.py".to_owned()), ..Guesses::default() };
        for (guesses, expected) in
            [(guessed, &[404, 500, 503][..]), (Guesses::default(), &[500, 503])]
        {
            statuses.retain(|&status| {
                warning("web", &Outcome { status, ..Outcome::default() }, &guesses).is_some()
            });
            assert_eq!(statuses, expected);
        }
    }

    #[test]
    fn a_pages_own_files_are_its_stylesheets_and_scripts_on_the_same_host() {
        let html = r#"<link rel="icon" href="/a.ico"><link href='b.css?v=1&amp;x' rel=stylesheet>
            <!-- <script src="/old.js"></script> --><script src="https://cdn.test/c.js"></script>
            <base href="/app/"><script defer src=d.js></script><script src="http://shop.test/e.js">"#;
        let files = own_files(html, "http://127.0.0.1:8/en/", "shop.test");
        let files = Vec::from_iter(files.into_iter().map(|(path, query)| path + &query));
        assert_eq!(files, ["/en/b.css?v=1&x", "/app/d.js", "/e.js"]);
    }

    #[tokio::test]
    async fn redirects_are_followed_only_within_the_app() {
        for (responses, expected) in [
            (vec!["503 No", "200 OK"], r#""/", status: 200"#),
            (vec!["302 Go\r\nlocation: in?key=1", "500 No"], r#""/in", status: 500"#),
            (vec!["302 Go\r\nlocation: http://shop.test/en", "404 No"], r#""/en", status: 404"#),
            (vec!["200 OK\r\ncontent-type: text/html", "404 No"], "`GET /a.js` returns 404"),
            (vec!["200 OK\r\ncontent-type: text/html"; 2], "`GET /a.js` returns a page"),
            (vec!["308 Go\r\nlocation: https://shop.test/"], "redirects to https://shop.test"),
            (vec!["302 Go\r\nlocation: /"; REDIRECTS_MAX + 1], "keeps redirecting"),
        ] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap().to_string();
            std::thread::spawn(move || {
                for response in responses {
                    let (mut stream, _) = listener.accept().unwrap();
                    assert!(BufReader::new(&stream).lines().any(|it| it.unwrap().is_empty()));
                    let rest = "connection: close\r\ncontent-length: 17\r\n\r\n<script src=a.js>";
                    stream.write_all(format!("HTTP/1.1 {response}\r\n{rest}").as_bytes()).unwrap();
                }
            });
            let page = Page { address, host: "shop.test".to_owned(), path: "/".to_owned() };
            let found = format!("{:?}", page.follow().await);
            assert!(found.contains(expected), "{found}");
        }
    }
}
