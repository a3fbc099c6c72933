//! `ssh://` connections. The system's `ssh` runs `skep system dial-stdio` on the remote host, which
//! relays standard input and output to the daemon's socket there.

use std::fmt;
use std::io;
use std::os::fd::OwnedFd;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;

use crate::connection::Connection;
use crate::error::{CliError, CliResult};

/// The relay prints this once it has reached the daemon.
pub(crate) const READY: &[u8] = b"skep relay ready\n";
/// The relay prints this, and then the reason, if it cannot reach the daemon.
pub(crate) const FAILED: &str = "skep relay failed: ";
/// Output of the remote shell's startup files that is skipped before [`READY`].
const PREAMBLE_BYTES_MAX: u64 = 64 << 10;

/// `ssh://[USER@]HOST[:PORT][/SOCKET]`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    url: String,
    arguments: Vec<String>,
}

impl Destination {
    /// Parses the part after `ssh://`.
    pub(crate) fn parse(text: &str) -> CliResult<Self> {
        let invalid = |reason: &str| {
            CliError::new(format!("invalid ssh address: {reason}"))
                .hint("use ssh://[USER@]HOST[:PORT][/path/to/skep.sock]")
        };
        let (authority, socket) = text.split_once('/').unwrap_or((text, ""));
        let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        if user.contains(':') {
            return Err(invalid("it must not contain a password; use a key or an ssh agent"));
        }
        let mut arguments = vec!["-T", "-o", "ConnectTimeout=30"];
        if !user.is_empty() {
            if !is_name(user, "@") {
                return Err(invalid(&format!("{user:?} is not a user name")));
            }
            arguments.extend(["-l", user]);
        }
        let mut host = address;
        if let Some((name, port)) = address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            if port.parse::<std::num::NonZeroU16>().is_err() {
                return Err(invalid(&format!("{port:?} is not a port between 1 and 65535")));
            }
            host = name;
            arguments.extend(["-p", port]);
        }
        let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(ipv6) if is_name(ipv6, ":%") => ipv6,
            None if is_name(host, "") => host,
            _ => return Err(invalid(&format!("{host:?} is not a host name"))),
        };
        let mut command = "skep system dial-stdio --announce".to_owned();
        if !socket.is_empty() {
            // The remote shell parses the command.
            command += &format!(" -H 'unix:///{}'", socket.replace('\'', r"'\''"));
        }
        arguments.extend(["--", host, &command]);
        Ok(Self {
            url: format!("ssh://{text}"),
            arguments: arguments.into_iter().map(str::to_owned).collect(),
        })
    }

    /// Starts `ssh`, which prints its own prompts and errors, and exits when the connection closes.
    pub(crate) async fn connect(&self) -> io::Result<Connection> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        let spawned = Command::new("ssh")
            .args(&self.arguments)
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .spawn();
        let mut ssh = spawned.map_err(|error| {
            io::Error::other(format!("cannot run `ssh` (install an OpenSSH client): {error}"))
        })?;
        ours.set_nonblocking(true)?;
        let mut stream = BufReader::new(UnixStream::from_std(ours)?).take(PREAMBLE_BYTES_MAX);
        let mut preamble = Vec::new();
        while stream.read_until(b'\n', &mut preamble).await? > 0 {
            if preamble.ends_with(READY) {
                return Ok(Box::new(stream.into_inner()));
            }
        }
        drop(stream);
        let code = ssh.wait().await?.code();
        if let Some((_, reason)) = String::from_utf8_lossy(&preamble).split_once(FAILED) {
            let reason = reason.lines().next().unwrap_or_default();
            return Err(io::Error::other(format!(
                "the connection failed on the remote host: {reason}"
            )));
        }
        Err(io::Error::other(match code {
            Some(255) | None => "the ssh connection failed",
            Some(127) => "`skep` is not in the remote user's PATH",
            Some(_) => "`skep system dial-stdio` failed on the remote host",
        }))
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

/// `ssh` substitutes user and host names into shell commands such as `ProxyCommand`.
fn is_name(text: &str, extra: &str) -> bool {
    let allowed = |c: char| c.is_alphanumeric() || "._-".contains(c) || extra.contains(c);
    !text.is_empty() && !text.starts_with('-') && text.chars().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_becomes_ssh_arguments() {
        for (text, before, after) in [
            ("prod/", "-- prod", ""),
            ("ann@corp@prod:2222", "-l ann@corp -p 2222 -- prod", ""),
            ("[::1]", "-- ::1", ""),
            ("[::1]:22/ann's $HOME", "-p 22 -- ::1", r" -H 'unix:///ann'\''s $HOME'"),
        ] {
            let arguments = Destination::parse(text).unwrap().arguments[3..].join(" ");
            assert_eq!(arguments, format!("{before} skep system dial-stdio --announce{after}"));
        }
    }

    #[test]
    fn invalid_addresses_are_rejected_without_echoing_passwords() {
        for text in ["", "ann@", "-v", "-v@prod", "a b", "prod:0", "::1", "ann:hunter2@prod"] {
            assert!(!Destination::parse(text).expect_err(text).message.contains("hunter2"));
        }
    }
}
