//! How a machine becomes a node: it asks for the root, compares it with its token, and asks for a
//! certificate of whoever can prove to be a manager under that root.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, ClientConfig};
use skep_api::{Availability, Error, ErrorKind, NodeRole, Result, Time};
use skep_manager::{JoinToken, role_name, root_digest};
use skep_wire::pb::ca_client::CaClient;
use skep_wire::{from_status, pb};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::clock::JudgedClock;
use super::dial::{CONNECT_TIMEOUT, connect};
use super::key::NodeKey;
use super::renewal::ISSUE_TIMEOUT;
use super::tls::{Trusted, stranger_config, unverified_config};
use crate::connection::{self, Connection};

/// The port that managers are reached at unless another is named; Swarm's.
const SWARM_PORT: u16 = 2377;
/// How long the manager may take to say its root. With the connection before it, all of it takes no
/// longer than ten seconds.
const ROOT_TIMEOUT: Duration = Duration::from_secs(4);
const _: () = assert!(CONNECT_TIMEOUT.as_secs() + ROOT_TIMEOUT.as_secs() < 10);
/// The largest answer that is read from somebody who may be anybody.
const ROOT_BYTES_MAX: usize = 64 << 10;

/// What a machine has once it is a node.
#[derive(Debug)]
pub(crate) struct Joined {
    /// Its key.
    pub(crate) key: NodeKey,
    /// What it was issued.
    pub(crate) issued: pb::IssueResponse,
}

/// An address to join at, with its port: `192.0.2.1`, `192.0.2.1:2377`, `manager.example`, `[::1]`.
pub(crate) fn remote_address(text: &str) -> Result<String> {
    let bad = || {
        Error::invalid(format!("`{text}` is not the address of a manager"))
            .hint("specify HOST or HOST:PORT, as `skep swarm join-token` prints it")
    };
    let text = text.trim();
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<std::net::IpAddr>() {
        return Ok(std::net::SocketAddr::new(ip, SWARM_PORT).to_string());
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0).ok_or_else(bad)?),
        None => (text, SWARM_PORT),
    };
    let good = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    let ip6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    match ip6 {
        Some(ip) if ip.parse::<std::net::Ipv6Addr>().is_ok() => {}
        None if !host.is_empty() && host.chars().all(good) => {}
        _ => return Err(bad()),
    }
    Ok(format!("{host}:{port}"))
}

/// Asks the manager at `addr` for the root, which nobody can fake: the token says what it is.
pub(crate) async fn download_root(addr: &str, token: &JoinToken) -> Result<Vec<u8>> {
    let clock = Arc::new(JudgedClock::new(Time::ZERO));
    let channel = open(addr, unverified_config(&clock)?).await?;
    let mut client = CaClient::new(channel).max_decoding_message_size(ROOT_BYTES_MAX);
    let answer = tokio::time::timeout(ROOT_TIMEOUT, client.get_root(pb::GetRootRequest {})).await;
    let answer =
        answer.map_err(|_| not_a_manager(addr, &"it accepts connections but does not respond"))?;
    let root = answer.map_err(|status| refused_root(addr, &status))?.into_inner().root;
    if root_digest(&root) != token.root {
        let message =
            format!("remote CA does not match fingerprint. Expected: {}", token.root.hex());
        return Err(Error::invalid(message).hint(format!(
            "{addr} is a manager of another swarm, or the swarm's root was rotated: get the token \
             from `skep swarm join-token` on the manager that you join"
        )));
    }
    Ok(root)
}

/// Asks for a certificate, which makes the machine a node of the token's role.
pub(crate) async fn request_certificate(
    addr: &str,
    root: Vec<u8>,
    token: &JoinToken,
    availability: Availability,
) -> Result<Joined> {
    let clock = Arc::new(JudgedClock::new(Time::ZERO));
    let trusted = Trusted::new(&[CertificateDer::from(root)], None)?;
    let channel = open(addr, stranger_config(&trusted, &clock)?).await?;
    let key = NodeKey::generate()?;
    let request = pb::IssueRequest {
        csr: key.request()?,
        token: token.reveal(),
        availability: pb::Availability::from(availability).into(),
    };
    let answer = tokio::time::timeout(ISSUE_TIMEOUT, CaClient::new(channel).issue(request)).await;
    let answer = answer.map_err(|_| {
        let seconds = ISSUE_TIMEOUT.as_secs();
        let message = format!("the manager at {addr} issued no certificate within {seconds} s");
        Error::new(ErrorKind::Unavailable, message)
            .hint("check that the swarm has a leader: `skep node ls` on a manager")
    })?;
    let issued = answer.map_err(|status| from_status(&status))?.into_inner();
    Ok(Joined { key, issued })
}

/// One connection, made now, so that what goes wrong with it can be told.
pub(super) async fn open(addr: &str, config: Arc<ClientConfig>) -> Result<Channel> {
    let name = role_name(NodeRole::Manager);
    let stream = connect(addr, name, config).await.map_err(|error| unreachable(addr, &error))?;
    let mut stream = Some(Box::new(stream) as Connection);
    let connector = connection::connector(move || {
        let stream = stream.take();
        async move { stream.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
    });
    let channel = Endpoint::from_static("http://swarm").connect_with_connector(connector).await;
    channel.map_err(|error| not_a_manager(addr, &error))
}

/// Why an address can't be joined at: what is wrong, where, and what to open.
fn unreachable(addr: &str, error: &io::Error) -> Error {
    let (host, port) = addr.rsplit_once(':').unwrap_or((addr, "2377"));
    let open = format!("open {port}/tcp on {host} and in any firewall in between");
    let (why, hint) = match error.kind() {
        _ if error.get_ref().is_some_and(|e| e.is::<rustls::Error>()) => {
            return distrusted(addr, error);
        }
        io::ErrorKind::ConnectionRefused => (
            "nothing is listening on that port".to_owned(),
            format!(
                "check that the manager is running at the address that `skep swarm join-token` \
                 prints; {open}"
            ),
        ),
        io::ErrorKind::TimedOut => {
            (error.to_string(), format!("check the address and any firewall; {open}"))
        }
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::InvalidData => {
            return not_a_manager(addr, error);
        }
        _ => (error.to_string(), format!("check the address and the network; {open}")),
    };
    let message = format!("can't reach a manager at {addr}: {why}");
    Error::new(ErrorKind::Unavailable, message).hint(hint)
}

/// The handshake failed.
fn distrusted(addr: &str, error: &io::Error) -> Error {
    let cause = error.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
    match cause {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => Error::new(
            ErrorKind::FailedPrecondition,
            format!(
                "the certificate of the manager at {addr} has expired, by this machine's clock"
            ),
        )
        .hint("compare `date` on both machines and correct the wrong clock"),
        Some(rustls::Error::InvalidCertificate(why)) => Error::new(
            ErrorKind::PermissionDenied,
            format!(
                "the server at {addr} cannot prove that it is a manager of that swarm: {why:?}"
            ),
        )
        .hint("a proxy is intercepting the connection, or the token is for another swarm"),
        _ => not_a_manager(addr, error),
    }
}

fn refused_root(addr: &str, status: &Status) -> Error {
    match status.code() {
        // What a manager says by itself.
        Code::FailedPrecondition | Code::PermissionDenied => from_status(status),
        Code::Unavailable if !status.message().contains("transport error") => from_status(status),
        _ => not_a_manager(addr, &status.message()),
    }
}

fn not_a_manager(addr: &str, why: &dyn std::fmt::Display) -> Error {
    let port = addr.rsplit_once(':').map_or("2377", |(_, port)| port);
    Error::new(ErrorKind::Unavailable, format!("the server at {addr} is not a manager: {why}"))
        .hint(format!(
            "use a manager's swarm address, as `skep swarm join-token` prints it; managers listen \
             on 2377/tcp by default, and this address has port {port}"
        ))
}
