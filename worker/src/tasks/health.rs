//! Runs a task's health checks on the core's schedule, and waits for the listeners of a server.
//!
//! | the task | under the [`StartConditions`] of an update | otherwise |
//! |---|---|---|
//! | has a check that cannot run | fails that check | passes it, with a notice |
//! | has a route that reaches none of its listeners | is unhealthy after [`OTHER_LISTENER_WAIT_MAX`] | runs after that time |
//! | ... and has no listener | stays starting | runs after [`FIRST_LISTENER_WAIT_MAX`] |
//! | listens on none of its published TCP ports | as for a route | runs at once |

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http_body_util::{BodyExt, Collected, Full, LengthLimitError, Limited};
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HeaderMap};
use hyper::{Request, StatusCode};
use skep_api::{HealthGrant, HealthRequest, Probe, StartConditions, WorkloadKind};
use skep_http::{Upgrades, handshake};
use skep_runtime::HttpBody;
use skep_runtime_base::Pipe;
use skep_worker_core::{Health, HealthState};
use tokio_util::task::AbortOnDropHandle;

use crate::clock;
use crate::fabric::Member;
use crate::tasks::children::ShellCheck;
use crate::tasks::engine::{Running, Stream};
use crate::telemetry::otlp::UNRECORDED;

/// The most response bytes read. Only the status matters, but draining the body lets the task
/// finish its response normally.
const BODY_MAX: usize = 64 << 10;
/// The most check output kept, as in Docker.
const OUTPUT_MAX: usize = 4096;
/// The most characters shown of a failed response's first line, in a `service ps` column.
const LINE_CHARS_MAX: usize = 200;
/// How long a server may take to listen at all. It may migrate a database first.
const FIRST_LISTENER_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long it may then take to open a further listener.
const OTHER_LISTENER_WAIT_MAX: Duration = Duration::from_secs(15);

/// A `CMD` with `curl` or `wget` is a request also for a command. As its arguments, those words
/// would start a second server.
pub(crate) fn probe_for(probe: Probe, kind: WorkloadKind) -> skep_api::Result<Probe> {
    probe.clone().for_kind(WorkloadKind::Http).or_else(|_| probe.for_kind(kind))
}

/// The task being checked.
pub(crate) struct Patient {
    pub(crate) kind: WorkloadKind,
    pub(crate) member: Arc<Member>,
    pub(crate) request: Box<HealthRequest>,
    pub(crate) running: Arc<dyn Running>,
    /// It replaces the probe.
    pub(crate) in_shell: Option<ShellCheck>,
    /// They apply until it is healthy.
    pub(crate) conditions: StartConditions,
}

/// What the checks of a run have found.
pub(crate) struct Finding {
    pub(crate) state: HealthState,
    /// The output of the last failed check.
    pub(crate) said: String,
    /// Why a check has passed without running; empty if none has.
    pub(crate) notice: String,
}

/// Checks until the task is unhealthy. Reports each change of its state or notice.
pub(crate) async fn watch(
    grant: Option<HealthGrant>,
    mut patient: Patient,
    report: impl AsyncFn(Finding),
) {
    let Some(grant) = grant else { return report(patient.first_verdict().await).await };
    let mut health = Health::new(clock::steady());
    let mut said = String::new();
    while let Some(at) = health.ask_at(&grant) {
        tokio::time::sleep(clock::until(at)).await;
        let (asked, noticed) = (clock::steady(), patient.notice());
        let answer = tokio::time::timeout(grant.timeout, patient.ask(&grant.probe)).await;
        let answer = answer.unwrap_or_else(|_| {
            Err(format!("no response within {}", skep_api::format_duration(grant.timeout)))
        });
        let before = health.state;
        health.answered(&grant, answer.is_ok(), asked, clock::steady());
        if let Err(error) = answer {
            tracing::debug!(error, "a health check failed");
            said = shorten(error);
        }
        let notice = patient.notice();
        if (before, health.state) == (HealthState::Starting, HealthState::Healthy) {
            let found = patient.first_verdict().await;
            (health.state, patient.conditions) = (found.state, StartConditions::default());
            report(found).await;
        } else if health.state != before || notice != noticed {
            report(Finding { state: health.state, said: said.clone(), notice }).await;
        }
    }
}

impl Patient {
    /// Why the clients that the task must serve get no connection, if they do not.
    pub(crate) fn unreachable(&self) -> Option<String> {
        let ports = || self.member.unreachable_ports().filter(|_| self.conditions.listeners);
        self.member.unreachable_route().or_else(ports)
    }

    /// The state of a task that has passed its first check, or has none.
    async fn first_verdict(&self) -> Finding {
        let (mut changes, mut state) = (self.member.changes(), HealthState::Healthy);
        while self.unreachable().is_some() {
            let limit = match self.member.listeners() {
                Some(_) => OTHER_LISTENER_WAIT_MAX,
                // The update's start deadline applies, which interrupts no migration.
                None if self.conditions.listeners => Duration::MAX,
                None => FIRST_LISTENER_WAIT_MAX,
            };
            if tokio::time::timeout(limit, changes.changed()).await.is_err() {
                state = if self.conditions.listeners { HealthState::Unhealthy } else { state };
                break;
            }
        }
        Finding { state, said: self.unreachable().unwrap_or_default(), notice: self.notice() }
    }

    fn notice(&self) -> String {
        self.in_shell.as_ref().and_then(|check| check.notice.get().cloned()).unwrap_or_default()
    }

    async fn ask(&self, probe: &Probe) -> Result<(), String> {
        if let Some(check) = &self.in_shell {
            return check.run(&*self.running, &self.member, self.conditions.usable_check).await;
        }
        let of_trigger = (*probe == Probe::Default).then(|| self.running.default_probe());
        match of_trigger.as_ref().unwrap_or(probe) {
            Probe::Command(args) => self.running.check(args.clone()).await,
            Probe::Http { path, port } => self.get(path, self.port(*port)?).await,
            Probe::Tcp { port } => self.connect(*port).map(drop),
            Probe::Default => self.connect(self.port(None)?).map(drop),
        }
    }

    fn port(&self, stated: Option<u16>) -> Result<u16, String> {
        let found = stated.or_else(|| self.member.main_port(self.kind));
        found.ok_or_else(|| "it is not listening on any port".to_owned())
    }

    fn connect(&self, port: u16) -> Result<Pipe, String> {
        self.member.connect_locally(port, self.running.enter_for_health_check())
    }

    async fn get(&self, path: &str, port: u16) -> Result<(), String> {
        let method = self.request.method.as_deref().unwrap_or("GET");
        let failed = |error: hyper::Error| format!("{method} {path}: {error}");
        let pipe: Box<dyn Stream> = Box::new(self.connect(port)?);
        let started = handshake(&http1::Builder::new(), pipe, Upgrades::Refused);
        let (mut sender, connection) = started.await.map_err(failed)?;
        let _driving = AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(connection)));
        let request = http_request(&self.request, path, port)
            .map_err(|error| format!("{method} {path}: {error}"))?;
        let request: Request<HttpBody> =
            request.map(|body| body.map_err(|never| match never {}).boxed_unsync());
        let answer = sender.send_request(request).await.map_err(failed)?;
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await;
        // A redirect passes and is not followed, so the check's credentials stay with the task.
        if head.status < StatusCode::BAD_REQUEST {
            return match body {
                Err(error) if !error.is::<LengthLimitError>() => {
                    Err(format!("{method} {path}: the response broke off: {error}"))
                }
                _ => Ok(()),
            };
        }
        let body = body.map(Collected::to_bytes).unwrap_or_default();
        let status = head.status.as_u16();
        Err(match reason(&head.headers, &body) {
            Some(reason) => format!("{method} {path}: status {status}: {reason}"),
            None => format!("{method} {path}: status {status}"),
        })
    }
}

fn http_request(
    check: &HealthRequest,
    path: &str,
    port: u16,
) -> hyper::http::Result<Request<Full<Bytes>>> {
    let basic = |(user, password): &(String, String)| {
        format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
    };
    let defaults = [
        ("host", Some(format!("localhost:{port}"))),
        ("user-agent", Some("skep-health".to_owned())),
        // Traces of checks would bury those of real requests.
        ("traceparent", Some(UNRECORDED.to_owned())),
        ("authorization", check.credentials.as_ref().map(basic)),
        ("content-type", check.content_type.clone()),
    ];
    let mut request = Request::builder().method(check.method.as_deref().unwrap_or("GET")).uri(path);
    for (name, value) in defaults {
        if let Some(value) = value.filter(|_| check.headers.iter().all(|(own, _)| own != name)) {
            request = request.header(name, value);
        }
    }
    // hyper frames the body itself.
    let is_framing = |name: &str| ["content-length", "transfer-encoding"].contains(&name);
    for (name, value) in check.headers.iter().filter(|(name, _)| !is_framing(name)) {
        request = request.header(name, value);
    }
    request.body(Full::from(check.body.clone()))
}

/// The first line of a plain-text response, where a task explains its failure.
fn reason(headers: &HeaderMap, body: &[u8]) -> Option<String> {
    let kind = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    let line = std::str::from_utf8(body).ok()?.lines().next()?;
    let printable = line.chars().filter(|letter| !letter.is_control());
    let line: String = printable.take(LINE_CHARS_MAX).collect();
    (kind.starts_with("text/plain") && !line.is_empty()).then_some(line)
}

fn shorten(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(OUTPUT_MAX));
    text
}

#[cfg(test)]
mod tests;
