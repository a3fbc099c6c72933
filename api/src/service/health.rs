//! Health checks, parsed from Docker's syntax.
//!
//! A single `curl` or `wget` of the task itself becomes a probe of the node, since most checks have
//! that form. A command's `CMD` runs its own component again. Any other command runs in the shell.

use std::time::Duration;

use crate::{Error, Healthcheck, Result, Workload, WorkloadKind};

mod fetch;
mod flags;
mod request;

pub use request::HealthRequest;

/// A task's health check, with all defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthGrant {
    /// The probe to run.
    pub probe: Probe,
    /// The interval between checks.
    pub interval: Duration,
    /// The timeout of one check.
    pub timeout: Duration,
    /// Consecutive failures that make it unhealthy.
    pub retries: u32,
    /// Failures in this period do not count until the first success.
    pub start_period: Duration,
    /// Between two checks in the start period, until the first success.
    pub start_interval: Duration,
}

/// How a task is probed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// `GET /` for an HTTP handler; otherwise a connection to the port that its service publishes
    /// or that it listens on.
    Default,
    /// Its component's `run` with these arguments after the program name; healthy with exit code 0.
    Command(Vec<String>),
    /// A `GET`; healthy with a status below 400.
    Http {
        /// The path, with its query.
        path: String,
        /// The port; if unset, as for [`Probe::Default`].
        port: Option<u16>,
    },
    /// A connection.
    Tcp {
        /// The port.
        port: u16,
    },
}

impl Healthcheck {
    /// Docker's default of [`Self::interval`] and [`Self::timeout`].
    pub const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);
    /// Docker's default of [`Self::retries`].
    pub const RETRIES_DEFAULT: u32 = 3;
    /// Docker's default of [`Self::start_interval`].
    pub const START_INTERVAL_DEFAULT: Duration = Duration::from_secs(5);
    /// What to use instead of a check that cannot run.
    pub const REMEDY: &str = "set `healthcheck.test` to [\"HTTP\", \"/path\"], [\"TCP\", \"8080\"] or a \
                              line with `curl`, `wget`, `nc -z` or `pg_isready`; a check for a \
                              process can be [\"NONE\"], because Skep sees every exit";

    /// The method, headers and body that the flags of a `curl` or `wget` test ask for. Every other
    /// test has the default request.
    pub fn request(&self) -> HealthRequest {
        let fetch = match self.test.as_slice() {
            [kind, line] if kind == "CMD-SHELL" => fetch::of_line(line).ok(),
            [kind, words @ ..] if kind == "CMD" => fetch::of_words(words).ok(),
            _ => None,
        };
        fetch.map(|(_, request)| request).unwrap_or_default()
    }

    /// The shell's arguments, if the test is a command that no [`Probe`] stands for.
    pub fn shell_command(&self, workload: Option<&Workload>) -> Option<Vec<String>> {
        match self.test.as_slice() {
            [kind, line] if kind == "CMD-SHELL" && !line.is_empty() => {
                fetch::of_line(line).err().map(|_| ["sh", "-c", line].map(str::to_owned).to_vec())
            }
            [kind, words @ ..] if kind == "CMD" => {
                let (workload, name) = (workload?, words.first()?.rsplit('/').next()?);
                let needs_shell = match workload.kind {
                    WorkloadKind::Http => fetch::of_words(words).is_err(),
                    WorkloadKind::Command => {
                        workload.is_interpreted()
                            && (NOT_INTERPRETED.contains(&name) || name.ends_with(".sh"))
                    }
                };
                needs_shell.then(|| words.to_vec())
            }
            _ => None,
        }
    }

    /// Refuses a [command](Self::shell_command) that begins with a program which the task cannot have.
    /// Any other missing program shows when the check runs.
    pub fn check_program(&self, workload: Option<&Workload>) -> Result<()> {
        let Some(command) = self.shell_command(workload) else { return Ok(()) };
        let line = match command.as_slice() {
            [shell, flag, line] if shell.ends_with("sh") && flag == "-c" => line,
            words => &words[0],
        };
        let first = line.split([' ', '\t', '\n', ';', '|', '&', '>']).find(|it| !it.is_empty());
        let path = first.unwrap_or_default();
        // A path outside these directories is one of the project's scripts.
        let name = ["/usr/local/bin/", "/usr/bin/", "/usr/sbin/", "/bin/", "/sbin/"]
            .iter()
            .find_map(|directory| path.strip_prefix(directory))
            .unwrap_or(path);
        let is_compiled = workload.is_some_and(|it| !it.is_interpreted());
        if MISSING.contains(&name) || (is_compiled && INTERPRETERS.contains(&name)) {
            let message = format!("it cannot run, because a task has no `{name}`");
            return Err(refused(&message, Self::REMEDY));
        }
        Ok(())
    }

    /// Like [`Self::resolve`], with [`Probe::Default`] in place of a [command](Self::shell_command).
    pub fn resolve_for(&self, workload: Option<&Workload>) -> Result<Option<HealthGrant>> {
        match self.shell_command(workload) {
            Some(_) => Self { test: Vec::new(), ..self.clone() }.resolve(),
            None => self.resolve(),
        }
    }

    /// The probe and its timing; `None` for `NONE`. Fails for a test that needs the shell.
    pub fn resolve(&self) -> Result<Option<HealthGrant>> {
        let Some(probe) = Probe::parse(&self.test)? else { return Ok(None) };
        let stated = |value: Duration, or: Duration| if value.is_zero() { or } else { value };
        Ok(Some(HealthGrant {
            probe,
            interval: stated(self.interval, Self::INTERVAL_DEFAULT),
            timeout: stated(self.timeout, Self::INTERVAL_DEFAULT),
            retries: if self.retries == 0 { Self::RETRIES_DEFAULT } else { self.retries },
            start_period: self.start_period,
            start_interval: stated(self.start_interval, Self::START_INTERVAL_DEFAULT),
        }))
    }
}

impl Probe {
    /// Parses a check's `test`; `None` for `NONE`.
    pub fn parse(test: &[String]) -> Result<Option<Self>> {
        let words: Vec<&str> = test.iter().map(String::as_str).collect();
        let probe = match words.as_slice() {
            [] | [""] | ["CMD-SHELL", ""] => Self::Default,
            ["NONE"] => return Ok(None),
            ["CMD"] => {
                return Err(refused("`CMD` needs arguments", "write it as `[\"CMD\", \"check\"]`"));
            }
            ["CMD", _, ..] => Self::Command(test[1..].to_vec()),
            ["CMD-SHELL", line] => fetch::of_line(line)?.0,
            ["HTTP", path] => Self::Http { path: path_of(path)?, port: None },
            ["HTTP", path, port] => Self::Http { path: path_of(path)?, port: Some(port_of(port)?) },
            ["TCP", port] => Self::Tcp { port: port_of(port)? },
            [kind @ ("CMD-SHELL" | "HTTP" | "TCP" | "NONE"), ..] => {
                let message = format!("`{kind}` does not take {} values", words.len() - 1);
                return Err(refused(&message, FORMS));
            }
            [kind, ..] => {
                let message =
                    format!("a test begins with CMD, CMD-SHELL, HTTP, TCP or NONE, got `{kind}`");
                return Err(refused(&message, FORMS));
            }
        };
        Ok(Some(probe))
    }

    /// Adapts the probe to a workload kind. An HTTP handler has no `run`, so its command must fetch
    /// a URL.
    pub fn for_kind(self, kind: WorkloadKind) -> Result<Self> {
        let Self::Command(words) = &self else { return Ok(self) };
        match kind {
            WorkloadKind::Http => Ok(fetch::of_words(words)?.0),
            WorkloadKind::Command => Ok(self),
        }
    }
}

/// The programs of a `CMD` that an interpreter cannot run itself.
const NOT_INTERPRETED: [&str; 9] =
    ["sh", "ash", "bash", "dash", "curl", "wget", "nc", "pg_isready", "test"];

/// The programs of Linux that checks often call, and that neither the shell nor a package supplies.
const MISSING: [&str; 20] = [
    "grpc_health_probe",
    "kubectl",
    "lsof",
    "mariadb",
    "mariadb-admin",
    "mongosh",
    "mysql",
    "mysqladmin",
    "netstat",
    "nginx",
    "nslookup",
    "openssl",
    "pgrep",
    "pidof",
    "ping",
    "pkill",
    "ps",
    "psql",
    "redis-cli",
    "ss",
];
/// The programs that only the task of an interpreter has.
const INTERPRETERS: [&str; 3] = ["node", "python", "python3"];

/// The forms of a test, for hints.
const FORMS: &str = "write it as [\"HTTP\", \"/path\"], [\"HTTP\", \"/path\", \"8080\"], \
                     [\"TCP\", \"8080\"], [\"CMD\", \"argument\"] or [\"NONE\"]";

fn refused(message: &str, hint: &str) -> Error {
    Error::invalid(format!("health check: {message}")).hint(hint).in_setting("healthcheck.test")
}

fn path_of(text: &str) -> Result<String> {
    let is_plain = |c: char| c.is_ascii_graphic() && c != '#';
    if text.starts_with('/') && text.chars().all(is_plain) {
        return Ok(text.to_owned());
    }
    Err(refused(&format!("a path must begin with `/` and be printable ASCII, got `{text}`"), FORMS))
}

fn port_of(text: &str) -> Result<u16> {
    match text.parse() {
        Ok(port @ 1..) => Ok(port),
        _ => {
            let message = format!("a port must be between 1 and 65535, got `{text}`");
            Err(refused(&message, FORMS))
        }
    }
}

#[cfg(test)]
mod tests;
