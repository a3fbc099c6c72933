//! Serves the web UI at the configured address, or else on loopback from its first use.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use skep_api::{Caller, Error, ErrorKind, Result, Role};
use skep_daemon::NodeConfig;
use skep_daemon::plugin::{Guard, Routes, Tls, UI_PORT, host_of, memory_channel, serve_tcp};
use skep_manager::{Manager, WebUi};
use skep_page::{Door, Guest, Place, Transport};
use skep_wire::pb;
use skep_worker::sockets::Listener;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

/// The web UI's socket and access control.
pub(crate) struct Ui {
    /// The configured `host:port`.
    configured: Option<String>,
    acceptor: Option<Tls>,
    door: Arc<Door>,
    pub(crate) hosted: Arc<dyn WebUi>,
    /// The pages on its own socket.
    pub(crate) pages: axum::Router,
    routes: Routes,
    stop: CancellationToken,
    bound: OnceCell<SocketAddr>,
}

impl Ui {
    /// Sets up the web UI without listening yet. `stop` ends it.
    pub(crate) fn new(
        config: &NodeConfig,
        routes: &Routes,
        stop: &CancellationToken,
    ) -> Result<Self> {
        let configured = config.ui_addr.clone();
        let files = config.tls.as_ref().filter(|_| configured.is_some());
        let acceptor = files.map(Tls::for_browsers).transpose()?;
        let transport = if acceptor.is_some() { Transport::Tls } else { Transport::Clear };
        let services = routes.clone();
        let door = Arc::new(Door::with_remote(move |caller, remote| {
            memory_channel(services.grpc_for(caller, remote))
        }));
        let place = Place { name: configured.as_deref().and_then(name), transport };
        let hosted = Hosted { door: door.clone(), pages: skep_page::hosted_router(door.clone()) };
        let pages = skep_page::router(door.clone(), place);
        let (routes, stop, bound) = (routes.clone(), stop.clone(), OnceCell::new());
        Ok(Self {
            configured,
            acceptor,
            door,
            hosted: Arc::new(hosted),
            pages,
            routes,
            stop,
            bound,
        })
    }

    /// Opens the socket if an address is configured.
    pub(crate) async fn open_configured(&self) -> Result<()> {
        if self.configured.is_none() {
            return Ok(());
        }
        let bound = self.open().await?;
        if self.acceptor.is_none() && !bound.ip().is_loopback() {
            tracing::warn!(
                "the web UI on {bound} is not encrypted, so its sessions can be intercepted; set \
                 --tlscacert, --tlscert and --tlskey"
            );
        }
        Ok(())
    }

    /// Grants access with the rights of `caller`.
    pub(crate) async fn sign_in(
        &self,
        manager: &Manager,
        caller: Caller,
        advertise_addr: &str,
    ) -> Result<pb::OpenPageResponse> {
        let (role, stack) = manager.rights_of(caller)?;
        let url = self.url(self.open().await?, &host_of(advertise_addr));
        let code = self.door.scoped_code(Guest { caller, role }, stack)?;
        Ok(pb::OpenPageResponse { url, code })
    }

    async fn open(&self) -> Result<SocketAddr> {
        let open = || async {
            let listener = self.bind().await?;
            let bound = listener.local_addr()?;
            tracing::info!("the web UI is served on {bound}");
            let (routes, stop) = (self.routes.clone(), self.stop.clone());
            tokio::spawn(serve_tcp(listener, self.acceptor.clone(), Guard::Page, routes, stop));
            io::Result::Ok(bound)
        };
        self.bound.get_or_try_init(open).await.copied().map_err(|error| {
            let place = self.configured.as_deref().unwrap_or("loopback");
            Error::new(
                ErrorKind::Unavailable,
                format!("cannot serve the web UI on {place}: {error}"),
            )
            .hint("set --ui-addr to an address of this machine and a free port")
        })
    }

    async fn bind(&self) -> io::Result<Listener> {
        if let Some(configured) = &self.configured {
            return Listener::bind_host(configured).await;
        }
        let bind = |port| Listener::bind((Ipv4Addr::LOCALHOST, port).into());
        bind(UI_PORT).or_else(|_| bind(0))
    }

    /// The URL for browsers. A wildcard listener uses `node`, the advertised address.
    fn url(&self, bound: SocketAddr, node: &str) -> String {
        let scheme = if self.acceptor.is_some() { "https" } else { "http" };
        let host = match self.configured.as_deref().and_then(name) {
            Some(name) => name,
            None if bound.ip().is_unspecified() => node.to_owned(),
            None => bound.ip().to_string(),
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        format!("{scheme}://{host}:{}", bound.port())
    }
}

/// The web UI at the swarm's host name.
struct Hosted {
    door: Arc<Door>,
    pages: axum::Router,
}

impl WebUi for Hosted {
    fn pages(&self) -> axum::Router {
        self.pages.clone()
    }

    fn sign_in_code(&self, caller: Caller, role: Role, stack: Option<String>) -> Result<String> {
        self.door.scoped_code(Guest { caller, role }, stack)
    }
}

/// The host in `host:port`, if it is a name.
fn name(configured: &str) -> Option<String> {
    let (host, _) = configured.rsplit_once(':')?;
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    (!is_address).then(|| host.to_owned())
}
