//! Explains refused connections in the logs of the tasks at both ends.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use skep_runtime::{Output, OutputStream};
use tokio::time::Instant;

/// A subject is logged once in this period.
const WINDOW: Duration = Duration::from_secs(60);
/// How many subjects are logged in one window: enough to debug a service, too few for a port scan
/// to displace its output.
const SUBJECTS_MAX: usize = 10;
/// How many addresses a message lists.
const LISTED_MAX: usize = 8;
/// For this long after its start, a task that listens nowhere is taken to be starting.
const STARTUP_MAX: Duration = Duration::from_secs(3);

/// Writes rate-limited lines about the network into one task's log.
#[derive(Default)]
pub(super) struct Diagnostics {
    /// The log, and when the task started.
    log: OnceLock<(Weak<dyn Output>, Instant)>,
    logged: Mutex<Vec<(String, Instant)>>,
    /// Each child that the node has started holds a clone.
    pub(super) children: Arc<()>,
}

impl Diagnostics {
    pub(super) fn attach(&self, log: &Arc<dyn Output>) {
        self.log.get_or_init(|| (Arc::downgrade(log), Instant::now()));
    }

    /// A client came to `port`, and the task has only these `listeners`.
    pub(super) fn refused_client(&self, port: u16, listeners: &[SocketAddr]) {
        let is_starting = self.log.get().is_none_or(|(_, since)| since.elapsed() < STARTUP_MAX);
        if !(listeners.is_empty() && is_starting) {
            self.write(format!("refused a connection to port {port}"), || describe(listeners));
        }
    }

    /// The task connected to one of its own addresses, where it does not listen.
    pub(super) fn refused_itself(&self, to: SocketAddr) {
        if Arc::strong_count(&self.children) > 1 {
            return;
        }
        self.write(format!("cannot connect to {to}"), || {
            "that address is this task itself; call another service by its name, and the node's \
             machine as host.docker.internal"
                .to_owned()
        });
    }

    /// No task of `service` took a connection.
    pub(super) fn refused_by(&self, service: &str, port: u16, has_tasks: bool) {
        self.write(format!("cannot connect to {service} on port {port}"), || match has_tasks {
            true => "no task accepted the connection; that service's log says why".to_owned(),
            false => "the service has no running task".to_owned(),
        });
    }

    /// A name that looks like a service's did not resolve.
    pub(super) fn unknown_service(&self, name: &str) {
        self.write(format!("cannot resolve {}", skep_api::excerpt(name).escape_debug()), || {
            "no service of that name shares a network with this task".to_owned()
        });
    }

    pub(super) fn write(&self, subject: String, reason: impl FnOnce() -> String) {
        let Some(log) = self.log.get().and_then(|(log, _)| log.upgrade()) else { return };
        let mut logged = self.logged.lock();
        logged.retain(|(_, at)| at.elapsed() < WINDOW);
        if logged.len() >= SUBJECTS_MAX || logged.iter().any(|(earlier, _)| *earlier == subject) {
            return;
        }
        let line = format!("skep: {subject}: {}", reason());
        logged.push((subject, Instant::now()));
        drop(logged);
        log.line(OutputStream::Stderr, line.as_bytes());
    }
}

/// Why clients of the published `targets` get no connection. It is empty if one of them is served,
/// or if the task does not listen yet.
pub(super) fn mismatch(targets: &[u16], listeners: &[SocketAddr]) -> String {
    let serves = |at: &SocketAddr| !at.ip().is_loopback() && targets.contains(&at.port());
    match targets.first() {
        Some(target) if !listeners.is_empty() && !listeners.iter().any(serves) => {
            wrong_target(*target, listeners)
        }
        _ => String::new(),
    }
}

pub(super) fn wrong_target(target: u16, listeners: &[SocketAddr]) -> String {
    format!("the published port leads to port {target}, but {}", describe(listeners))
}

/// Where a task listens, as a clause.
pub(super) fn describe(listeners: &[SocketAddr]) -> String {
    if listeners.is_empty() {
        return "the task does not listen on any port".to_owned();
    }
    let name = |at: &SocketAddr| match at.ip().is_unspecified() {
        true => format!("port {}", at.port()),
        false => at.to_string(),
    };
    let mut names: Vec<_> = listeners.iter().take(LISTED_MAX).map(name).collect();
    if listeners.len() > LISTED_MAX {
        names.push(format!("{} more", listeners.len() - LISTED_MAX));
    }
    let advice = match listeners.iter().any(|at| at.ip().is_loopback()) {
        true => "; others cannot reach a loopback address, so listen on 0.0.0.0",
        false => "",
    };
    format!("the task listens only on {}{advice}", names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Lines(Mutex<Vec<String>>);

    impl Output for Lines {
        fn line(&self, _: OutputStream, text: &[u8]) {
            self.0.lock().push(String::from_utf8_lossy(text).into_owned());
        }
    }

    fn addresses(all: &[&str]) -> Vec<SocketAddr> {
        all.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_published_port_that_leads_nowhere_names_the_listeners() {
        assert_eq!(mismatch(&[80], &[]), "");
        assert_eq!(mismatch(&[], &addresses(&["0.0.0.0:3000"])), "");
        assert_eq!(mismatch(&[80, 3000], &addresses(&["0.0.0.0:3000"])), "");
        assert_eq!(
            mismatch(&[80], &addresses(&["0.0.0.0:3000", "0.0.0.0:9090"])),
            "the published port leads to port 80, but the task listens only on port 3000, port 9090"
        );
        let text = mismatch(&[80], &addresses(&["127.0.0.1:80"]));
        assert!(text.contains("127.0.0.1:80") && text.ends_with("listen on 0.0.0.0"), "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_are_logged_once_a_minute_and_not_during_the_start() {
        let lines = Arc::new(Lines::default());
        let log: Arc<dyn Output> = lines.clone();
        let diagnostics = Diagnostics::default();
        diagnostics.attach(&log);
        diagnostics.refused_client(80, &[]);
        assert_eq!(lines.0.lock().len(), 0);
        tokio::time::advance(STARTUP_MAX).await;
        for port in [80, 80].into_iter().chain(1..100) {
            diagnostics.refused_client(port, &[]);
        }
        assert_eq!(lines.0.lock().len(), SUBJECTS_MAX);
        tokio::time::advance(WINDOW).await;
        diagnostics.refused_client(80, &addresses(&["0.0.0.0:3000"]));
        assert_eq!(
            lines.0.lock()[SUBJECTS_MAX],
            "skep: refused a connection to port 80: the task listens only on port 3000"
        );
    }
}
