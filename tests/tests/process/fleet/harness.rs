//! Real managers on loopback, with many lightweight agents.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use anyhow::{Context, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use skep_fleet::{Agent, Connection, Received};
use skep_tests::{Daemon, LIMIT, Setup, free_port, wait_for};
use skep_wire::pb;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::timeout;

/// The first agents decode all that they receive.
const DECODING_AGENTS: usize = 2;

pub(super) struct Fleet {
    runtime: Runtime,
    pub(super) managers: Vec<Daemon>,
    pub(super) addresses: Vec<SocketAddr>,
    /// Each agent's node ID and state.
    pub(super) agents: Vec<(String, watch::Receiver<Received>)>,
    /// Each agent's identity.
    identities: Vec<Arc<ClientConfig>>,
    /// The mesh port that all agents announce. It never responds.
    mesh: (UdpSocket, TcpListener),
}

impl Fleet {
    /// Starts managers that run no tasks.
    pub(super) fn start(managers: u8, heartbeat: &str) -> Result<Self> {
        let mesh = (Ipv4Addr::LOCALHOST, free_port()?);
        let mut fleet = Self {
            runtime: Builder::new_multi_thread().worker_threads(1).enable_all().build()?,
            managers: Vec::new(),
            addresses: Vec::new(),
            agents: Vec::new(),
            identities: Vec::new(),
            mesh: (UdpSocket::bind(mesh)?, TcpListener::bind(mesh)?),
        };
        for number in 1..=managers {
            let ingress = Some([127, 0, 0, number].into());
            let daemon = Daemon::start_with(Setup { ingress, ..Setup::default() })?;
            let command = match number {
                1 => format!("init --dispatcher-heartbeat {heartbeat}"),
                _ => fleet.join_command("manager")?,
            };
            fleet.addresses.push(enter(&daemon, &format!("{command} --availability drain"))?);
            fleet.managers.push(daemon);
        }
        Ok(fleet)
    }

    /// Runs a client command at the first manager.
    pub(super) fn skep(&self, command: &str) -> Result<String> {
        let output = self.managers[0].skep(&Vec::from_iter(command.split(' ')))?.ok()?;
        Ok(output.trim().to_owned())
    }

    /// Adds a real worker.
    pub(super) fn worker(&self, name: &str) -> Result<Daemon> {
        let args = vec!["--node-name".to_owned(), name.to_owned()];
        let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
        enter(&daemon, &self.join_command("worker")?)?;
        Ok(daemon)
    }

    /// Adds agents and waits for their sessions.
    pub(super) fn add(&mut self, count: usize) -> Result<()> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.query("swarm ca")?.as_bytes())?)?;
        let provider = Arc::new(skep_tls::provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let csr = rcgen::CertificateParams::default().serialize_request(&key)?.der().to_vec();
        let token = self.query("swarm join-token -q worker")?;
        let request =
            pb::IssueRequest { csr, token, protocol: skep_wire::PROTOCOL, ..Default::default() };
        let (anonymous, mut open) = (Arc::new(tls.clone().with_no_client_auth()), None);
        for index in (self.agents.len()..).take(count) {
            let mut issue = async || {
                let connection = match open.take() {
                    Some(connection) => connection,
                    None => Connection::open(self.addresses[0], anonymous.clone()).await?,
                };
                let issued: pb::IssueResponse = connection.call("Ca/Issue", &request).await?;
                open = Some(connection);
                Ok(issued)
            };
            let issued = wait_for("a certificate", || self.runtime.block_on(issue()), |_| true)?;
            let chain = issued.chain.into_iter().map(CertificateDer::from).collect();
            let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
            let agent = Agent {
                index,
                tls: Arc::new(tls.clone().with_client_auth_cert(chain, key)?),
                registration: self.registration(&issued.node_id)?,
                decodes: index < DECODING_AGENTS,
                received: watch::Sender::default(),
            };
            self.agents.push((issued.node_id, agent.received.subscribe()));
            self.identities.push(agent.tls.clone());
            agent.spawn(&self.runtime, self.addresses.clone());
        }
        self.wait_all("a session", |agent| agent.manager.is_some())
    }

    /// The error of a call that the first agent makes.
    pub(super) fn refusal(&self, method: &str, request: &impl prost::Message) -> Result<String> {
        self.runtime.block_on(async {
            let connection =
                Connection::open(self.addresses[0], self.identities[0].clone()).await?;
            let response = timeout(LIMIT, connection.call::<()>(method, request)).await?;
            Ok(response.err().context("the call succeeded")?.to_string().replace("%20", " "))
        })
    }

    /// Creates the published service `web`, and waits until agents know all its tasks.
    pub(super) fn deploy(&self, replicas: usize) -> Result<()> {
        self.managers[0].load("hello-http", "web:1")?;
        let port = free_port()?;
        self.skep(&format!(
            "service create -d --name web --replicas {replicas} -p {port}:80 web:1"
        ))?;
        self.wait_routed(replicas)
    }

    /// Waits until the decoding agents' tables have that many tasks.
    pub(super) fn wait_routed(&self, replicas: usize) -> Result<()> {
        for (_, agent) in &self.agents[..DECODING_AGENTS] {
            let tasks = || Ok(agent.borrow().route.as_ref().context("no table")?.tasks.len());
            wait_for(&format!("{replicas} routed tasks"), tasks, |tasks| *tasks == replicas)?;
        }
        Ok(())
    }

    pub(super) fn wait_all(&self, what: &str, has: impl Fn(&Received) -> bool) -> Result<()> {
        let lacking = || Ok(self.agents.iter().filter(|(_, agent)| !has(&agent.borrow())).count());
        wait_for(&format!("no agent without {what}"), lacking, |lacking| *lacking == 0).map(drop)
    }

    pub(super) fn received(&self) -> Vec<Received> {
        self.agents.iter().map(|(_, agent)| agent.borrow().clone()).collect()
    }

    /// Runs a command that can be repeated during an election.
    pub(super) fn query(&self, command: &str) -> Result<String> {
        wait_for(command, || self.skep(command), |_| true)
    }

    fn join_command(&self, role: &str) -> Result<String> {
        let token = self.query(&format!("swarm join-token -q {role}"))?;
        Ok(format!("join --token {token} {}", self.addresses[0]))
    }

    pub(super) fn registration(&self, node: &str) -> Result<pb::SessionRequest> {
        let description = pb::NodeDescription {
            hostname: node.to_owned(),
            os: "linux".to_owned(),
            arch: "x86_64".to_owned(),
            nano_cpus: 4_000_000_000,
            memory_bytes: 4 << 30,
            capabilities: ["wasip1", "wasip2", "trigger:command", "trigger:http"]
                .map(str::to_owned)
                .into(),
            level: skep_api::membership::FEATURE_LEVEL,
            ..Default::default()
        };
        Ok(pb::SessionRequest {
            node_id: node.to_owned(),
            description: Some(description),
            addr: Ipv4Addr::LOCALHOST.to_string(),
            mesh_port: self.mesh.0.local_addr()?.port().into(),
            start_id: 0,
        })
    }
}

/// Runs `skep swarm COMMAND` with a free port, and returns the node's address.
fn enter(daemon: &Daemon, command: &str) -> Result<SocketAddr> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
    let command = format!("swarm {command} --listen-addr {address} --advertise-addr {address}");
    daemon.skep(&Vec::from_iter(command.split(' ')))?.ok()?;
    Ok(address)
}
