//! The daemon client: gRPC over its socket, and Docker's JSON over HTTP/1.1 on the same one.

use std::path::PathBuf;
use std::sync::Arc;

use http::HeaderValue;
use http::header::{AUTHORIZATION, HeaderName};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use skep_api::Danger;
use skep_wire::node_call::NodeTarget;
use skep_wire::pb::local_node_client::LocalNodeClient;
use skep_wire::pb::node_control_client::NodeControlClient;
use skep_wire::{ANSWER_BYTES_MAX, UserChannel};
use tokio::net::{TcpStream, UnixStream};
use tonic::transport::{Channel, Endpoint};

use crate::args::{Connect, OnNode};
use crate::connection::{self, Connection};
use crate::error::{CliError, CliResult};
use crate::{ssh, tls};

/// The daemon's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    Unix(PathBuf),
    Tcp(String),
    Ssh(ssh::Destination),
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(address) => write!(f, "tcp://{address}"),
            Self::Ssh(destination) => write!(f, "{destination}"),
        }
    }
}

impl Address {
    /// Parses `unix:///path`, `tcp://host:port` or `ssh://user@host`.
    pub fn parse(text: &str) -> CliResult<Self> {
        if let Some(path) = text.strip_prefix("unix://") {
            if path.starts_with('/') {
                return Ok(Self::Unix(path.into()));
            }
        } else if let Some(destination) = text.strip_prefix("ssh://") {
            return ssh::Destination::parse(destination).map(Self::Ssh);
        } else if let Some(address) = text.strip_prefix("tcp://") {
            let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
            if port.is_some() {
                return Ok(Self::Tcp(address.trim_end_matches('/').to_owned()));
            }
        }
        Err(CliError::new(format!("`{text}` is not a valid daemon address"))
            .hint("use unix:///path/to/skep.sock, tcp://host:port or ssh://user@host"))
    }

    /// The address in `connect`, or the user's default socket.
    pub fn of(connect: &Connect) -> CliResult<Self> {
        match connect.hosts.as_slice() {
            [] => Ok(Self::Unix(connection::default_socket())),
            [host] => Self::parse(host),
            _ => Err(CliError::new("specify only one -H")),
        }
    }
}

/// A client of one daemon. Connects when first used.
#[derive(Clone)]
pub struct Client {
    /// Whether hints must leave out the commands that `skep-edge` lacks.
    is_worker_only: bool,
    address: Address,
    tls: Option<Arc<rustls::ClientConfig>>,
    token: Token,
    channel: Channel,
    /// The name of another node that its calls about one node are for.
    remote_node: Option<String>,
    target: Arc<NodeTarget>,
}

/// The `authorization` value sent with every request when a token is used.
#[derive(Clone)]
pub struct Token(Option<HeaderValue>);

impl Token {
    fn new(token: Option<&str>) -> CliResult<Self> {
        /// Far above a real token, and well below the 16 KiB that HTTP/2 headers may have.
        const TOKEN_BYTES_MAX: usize = 4096;
        if let Some(bytes) = token.map(str::len).filter(|bytes| *bytes > TOKEN_BYTES_MAX) {
            let message = format!("the token has {bytes} bytes; the limit is {TOKEN_BYTES_MAX}");
            return Err(CliError::new(message).hint("copy it as `skep access create` printed it"));
        }
        let header = |token| {
            let mut value = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
            value.set_sensitive(true);
            Some(value)
        };
        let value = token.map(|token| {
            header(token).ok_or_else(|| {
                CliError::new("the access token contains invalid characters")
                    .hint("copy the token exactly as `skep access create` printed it")
            })
        });
        value.transpose().map(Self)
    }
}

impl Client {
    /// A client for the address that flags and environment name.
    pub fn new(connect: &Connect) -> CliResult<Self> {
        let address = Address::of(connect)?;
        let tls = tls::client_config(connect)?;
        let way = (address.clone(), tls.clone());
        let channel = connection::channel(Endpoint::from_static("http://localhost"), move || {
            let (address, tls) = way.clone();
            async move { open(&address, tls).await }
        });
        let token = Token::new(connect.access_token.as_deref())?;
        let (remote_node, target) = (None, Arc::default());
        Ok(Self { is_worker_only: false, address, tls, token, channel, remote_node, target })
    }

    /// A client whose calls about one node go to that of `--node`.
    pub fn on(&self, flag: &OnNode) -> CliResult<Self> {
        let remote_node = flag.node.clone().filter(|name| name != "self");
        let target = Arc::new(NodeTarget::new(remote_node.as_deref())?);
        Ok(Self { target, remote_node, ..self.clone() })
    }

    /// The node of [`Self::on`], unless that is the connected one.
    pub fn remote_node(&self) -> Option<&str> {
        self.remote_node.as_deref()
    }

    pub fn node(&self) -> LocalNodeClient<UserChannel> {
        self.target.node(self.user_channel())
    }

    pub fn node_control(&self) -> NodeControlClient<UserChannel> {
        self.target.node_control(self.user_channel())
    }

    pub fn in_worker_only_build(self) -> Self {
        Self { is_worker_only: true, ..self }
    }

    skep_wire::user_clients!(pub, {
        control: control_client::ControlClient;
        stacks: stacks_client::StacksClient;
        hosting: hosting_client::HostingClient;
        stores: stores_client::StoresClient;
        backups: backups_client::BackupsClient;
        operations: operations_client::OperationsClient;
        logs: logs_client::LogsClient;
        tasks: tasks_client::TasksClient;
        rebuild: rebuild_client::RebuildClient;
    });

    /// Whether it presents a token or uses TLS. Otherwise its user is an administrator.
    pub fn has_credential(&self) -> bool {
        self.token.0.is_some() || self.tls.is_some()
    }

    pub fn address(&self) -> &Address {
        &self.address
    }

    fn user_channel(&self) -> UserChannel {
        let accepted = std::env::var(skep_api::variables::SKEP_ACCEPT).ok();
        let accepted = accepted.and_then(|keys| keys.parse().ok());
        let accepted = accepted.map(|keys| (HeaderName::from_static(Danger::HEADER), keys));
        let token = self.token.0.clone().map(|value| (AUTHORIZATION, value));
        skep_wire::user_channel(self.channel.clone(), token.into_iter().chain(accepted).collect())
    }

    /// Reports clearly if no daemon is running. Every command calls this first, because transport
    /// errors don't suggest a fix.
    pub async fn check(&self) -> CliResult<()> {
        if !matches!(self.address, Address::Ssh(_)) {
            return self.connect().await.map(drop);
        }
        // Each ssh connection is a login, so test the one that the command goes on to use.
        match self.node_control().info(skep_wire::pb::InfoRequest {}).await {
            // Only transport errors have a source.
            Err(status) if std::error::Error::source(&status).is_some() => {
                Err(self.no_daemon(&std::io::Error::other(status.message())))
            }
            _ => Ok(()),
        }
    }

    /// Opens a new connection to the daemon.
    pub async fn connect(&self) -> CliResult<Connection> {
        self.try_connect().await.map_err(|error| self.no_daemon(&error))
    }

    /// Like [`Self::connect`], without advice for the user of this machine.
    pub async fn try_connect(&self) -> std::io::Result<Connection> {
        open(&self.address, self.tls.clone()).await
    }

    fn no_daemon(&self, error: &std::io::Error) -> CliError {
        let message = format!("Cannot connect to the Skep daemon at {}: {error}", self.address);
        CliError::new(message).hint(match error.kind() {
            _ if matches!(self.address, Address::Ssh(_)) => {
                "check that `skep daemon` runs on the remote host, and that `ssh USER@HOST skep \
                 info` works"
                    .to_owned()
            }
            std::io::ErrorKind::PermissionDenied => {
                "run as the user who runs the daemon, or start it with `--group`".to_owned()
            }
            std::io::ErrorKind::InvalidData => {
                "pass the client certificate with --tlscert and --tlskey, and the CA with \
             --tlscacert"
                    .to_owned()
            }
            _ if self.is_worker_only => {
                "start the daemon with `skep daemon`, or select another with -H or SKEP_HOST"
                    .to_owned()
            }
            _ => "start the daemon with `skep daemon`, or select another with -H, SKEP_HOST or \
             `skep context use`"
                .to_owned(),
        })
    }

    /// Gets a JSON document of Docker's API, without its version prefix: `/services/web`.
    pub async fn json(&self, path: &str) -> CliResult<Value> {
        let (status, value) = self.ask(http::Method::GET, path).await?;
        if status.is_success() { Ok(value) } else { Err(refusal(&value)) }
    }

    /// Like [`Self::json`], but `None` if the object does not exist.
    pub async fn find(&self, path: &str) -> CliResult<Option<Value>> {
        match self.ask(http::Method::GET, path).await? {
            (status, value) if status.is_success() => Ok(Some(value)),
            (http::StatusCode::NOT_FOUND, _) => Ok(None),
            (_, value) => Err(refusal(&value)),
        }
    }

    /// Like [`Self::json`], but `None` from a worker-only daemon, which lacks Docker's API.
    pub async fn json_if_served(&self, path: &str) -> CliResult<Option<Value>> {
        match self.ask(http::Method::GET, path).await? {
            (status, value) if status.is_success() => Ok(Some(value)),
            (http::StatusCode::NOT_IMPLEMENTED, _) => Ok(None),
            (_, value) => Err(refusal(&value)),
        }
    }

    /// Posts an empty body and returns the JSON.
    pub async fn post(&self, path: &str) -> CliResult<Value> {
        let (status, value) = self.ask(http::Method::POST, path).await?;
        if status.is_success() { Ok(value) } else { Err(refusal(&value)) }
    }

    async fn ask(&self, method: http::Method, path: &str) -> CliResult<(http::StatusCode, Value)> {
        let stream = self.connect().await?;
        let broken = |what: &dyn std::fmt::Display| {
            CliError::new(format!("cannot read the daemon's response to {path}: {what}"))
        };
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|e| broken(&e))?;
        tokio::spawn(connection);
        let mut request = http::Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::HOST, "localhost")
            .body(Empty::<bytes::Bytes>::new())
            .map_err(|e| broken(&e))?;
        request.headers_mut().extend(self.token.0.clone().map(|value| (AUTHORIZATION, value)));
        let response = sender.send_request(request).await.map_err(|e| broken(&e))?;
        let status = response.status();
        let body = http_body_util::Limited::new(response.into_body(), ANSWER_BYTES_MAX);
        let body = body.collect().await.map_err(|e| broken(&e))?.to_bytes();
        let value: Value = serde_json::from_slice(&body).map_err(|e| broken(&e))?;
        Ok((status, value))
    }
}

fn refusal(value: &Value) -> CliError {
    let message = value.get("message").and_then(Value::as_str).unwrap_or("no reason given");
    let mut error = CliError::new(format!("Error response from daemon: {message}"));
    error.hint = value.get("hint").and_then(Value::as_str).map(str::to_owned);
    error
}

async fn open(
    address: &Address,
    tls: Option<Arc<rustls::ClientConfig>>,
) -> std::io::Result<Connection> {
    match address {
        Address::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
        Address::Ssh(destination) => destination.connect().await,
        Address::Tcp(address) => {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            match tls {
                None => Ok(Box::new(stream)),
                Some(config) => Ok(Box::new(tls::connect(config, address, stream).await?)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read() {
        assert_eq!(
            Address::parse("unix:///a/b.sock").ok(),
            Some(Address::Unix("/a/b.sock".into()))
        );
        assert_eq!(Address::parse("tcp://[::1]:80").ok(), Some(Address::Tcp("[::1]:80".into())));
        for bad in ["", "/a", "unix://rel", "tcp://host", "http://x:1", "tcp://x:99999"] {
            assert!(Address::parse(bad).is_err(), "{bad}");
        }
    }
}
