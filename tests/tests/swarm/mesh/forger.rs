//! A compromised worker: it speaks the nodes' own protocol with a certificate of the swarm.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use prost::Message;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, Endpoint, EndpointConfig, TokioRuntime};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use skep_api::Id;
use skep_tests::http;
use skep_tests::swarm::{CLIENT, Swarm};
use skep_wire::pb;

const PORT: u16 = 7946;

/// The response when a task accepts a connection.
const TAKEN: u8 = 1;

/// A node waits at most two seconds for a caller's table before responding.
const LIMIT: Duration = Duration::from_secs(20);

/// A task as others know it.
pub(super) struct Known {
    pub(super) task: String,
    /// A network and the task's address there.
    pub(super) network: String,
    pub(super) addr: IpAddr,
}

impl Known {
    /// The task of a service of the stack `t`, which has that address on that network.
    pub(super) fn find(swarm: &Swarm, service: &str, network: &str, addr: &str) -> Result<Self> {
        let tasks = swarm.wait_tasks("m1", &format!("t_{service}"), 1, |_| true)?;
        let networks = http::get_unix(&swarm["m1"].socket(), "/networks")?.json()?;
        let networks = networks.as_array().context("a list")?;
        let of = networks.iter().find(|one| one["Name"] == format!("t_{network}"));
        let network = of.and_then(|one| one["Id"].as_str()).context("the network is there")?;
        Ok(Self { task: tasks[0].id.clone(), network: network.to_owned(), addr: addr.parse()? })
    }
}

/// The bytes of an id.
fn id(text: &str) -> Result<Vec<u8>> {
    Ok(text.parse::<Id<()>>()?.as_u128().to_be_bytes().to_vec())
}

/// An attacker with a node's stolen certificate, or none.
pub(super) struct Forger {
    endpoint: Endpoint,
    config: ClientConfig,
}

impl Forger {
    pub(super) fn new(swarm: &Swarm, stolen_from: Option<&str>) -> Result<Self> {
        let certs = swarm["m1"].data().join("certs");
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_file_iter(certs.join("roots.pem"))? {
            roots.add(root?)?;
        }
        let provider = Arc::new(skep_tls::provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots);
        let mut tls = match stolen_from {
            None => tls.with_no_client_auth(),
            Some(node) => {
                let file = swarm[node].data().join("certs/node.pem");
                let chain: Result<Vec<_>, _> = CertificateDer::pem_file_iter(&file)?.collect();
                tls.with_client_auth_cert(chain?, PrivateKeyDer::from_pem_file(&file)?)?
            }
        };
        tls.alpn_protocols = vec![b"skep-mesh/1".to_vec()];
        let config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
        let bind = || Ok(std::net::UdpSocket::bind("0.0.0.0:0")?);
        let socket = swarm.network().inside(CLIENT, bind)?;
        let (settings, runtime) = (EndpointConfig::default(), Arc::new(TokioRuntime));
        Ok(Self { endpoint: Endpoint::new(settings, None, socket, runtime)?, config })
    }

    /// Completes a handshake with a node, which may still close the connection afterwards.
    pub(super) async fn connect(&self, swarm: &Swarm, node: &str) -> Result<Connection> {
        let (addr, name) = (SocketAddr::from((swarm[node].address(), PORT)), swarm[node].id()?);
        let connecting = self.endpoint.connect_with(self.config.clone(), addr, &name)?;
        Ok(tokio::time::timeout(LIMIT, connecting).await??)
    }

    /// Waits until the node refuses a connection, during its handshake or after it.
    pub(super) async fn is_refused(&self, swarm: &Swarm, node: &str) -> bool {
        let Ok(connection) = self.connect(swarm, node).await else { return true };
        let closed = tokio::time::timeout(LIMIT, connection.closed()).await;
        closed.is_ok_and(|reason| reason != quinn::ConnectionError::TimedOut)
    }
}

/// Calls a task, claiming to be `caller`; true if it accepts.
pub(super) async fn call(connection: &Connection, caller: &Known, callee: &Known) -> Result<bool> {
    let from = pb::MeshTask {
        task: id(&caller.task)?,
        network: id(&caller.network)?,
        addr: SocketAddr::new(caller.addr, 50_000).to_string(),
    };
    let origin = Some(pb::mesh_call::Origin::FromTask(from));
    let task = id(&callee.task)?;
    let call = pb::MeshCall { task, port: 7000, origin, ..Default::default() }.encode_to_vec();
    let calling = async {
        let (mut send, mut receive) = connection.open_bi().await?;
        send.write_all(&u16::try_from(call.len())?.to_be_bytes()).await?;
        send.write_all(&call).await?;
        let mut answer = [0; 1];
        receive.read_exact(&mut answer).await?;
        anyhow::Ok(answer[0] == TAKEN)
    };
    tokio::time::timeout(LIMIT, calling).await?
}
