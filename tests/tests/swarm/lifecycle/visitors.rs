//! Clients with and without authorisation, which keep requesting a page from every node.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use skep_tests::swarm::CLIENT;
use skep_tests::{LIMIT, http};

use super::cluster::{BUILDER, Cluster};

pub(super) const HOST: &str = "shop.test";
/// The address of [`CLIENT`], the first host of every test network.
pub(super) const OFFICE: &str = "192.168.99.1";
/// Lines of htpasswd, both for the password `secret`.
pub(super) const STAFF_HASH: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
pub(super) const FORMER_HASH: &str = "bob:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
/// Between two requests of a visitor. It leaves the CPU to the daemons.
const PAUSE: Duration = Duration::from_millis(400);
/// One attempt of a request that is repeated. It may have gone to a partitioned node.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Has the password, and is in the office.
    Staff,
    /// Is in the office, without a password.
    Anonymous,
    /// Has the password, and is outside the office.
    Remote,
    /// Is in the office, with a password that may have been revoked.
    Former,
}

/// A request and its response.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) role: Role,
    pub(super) node: String,
    pub(super) started: Instant,
    /// 0 if there was no response. The body is then the error.
    pub(super) status: u16,
    pub(super) body: String,
}

impl Role {
    /// Sends one request.
    pub(super) fn visit(self, cluster: &Cluster, node: &str, path: &str) -> Result<Exchange> {
        let address = cluster.swarm[node].address();
        cluster
            .swarm
            .network()
            .inside(self.host(), || Ok(self.get(node, address, path, ATTEMPT_MAX)))
    }

    pub(super) fn headers(self) -> Vec<(&'static str, &'static str)> {
        let login = match self {
            Self::Staff | Self::Remote => "Basic YW5uOnNlY3JldA==",
            Self::Former => "Basic Ym9iOnNlY3JldA==",
            Self::Anonymous => return vec![("host", HOST)],
        };
        vec![("host", HOST), ("authorization", login)]
    }

    fn host(self) -> &'static str {
        if self == Self::Remote { BUILDER } else { CLIENT }
    }

    fn get(self, node: &str, address: Ipv4Addr, path: &str, limit: Duration) -> Exchange {
        let started = Instant::now();
        let send = || {
            let stream = TcpStream::connect_timeout(&(address, 80).into(), limit)?;
            stream.set_read_timeout(Some(limit))?;
            http::exchange(stream, "GET", path, &self.headers(), b"")
        };
        let (status, body) =
            send().map_or_else(|error| (0, format!("{error:#}")), |it| (it.status, it.body));
        Exchange { role: self, node: node.to_owned(), started, status, body }
    }
}

/// One thread for each role and node. They end after this is dropped.
pub(super) struct Visitors {
    visits: Receiver<(usize, Exchange)>,
    count: usize,
}

impl Visitors {
    pub(super) fn start(cluster: &Cluster, roles: &[Role], path: &'static str) -> Result<Self> {
        let (sender, visits) = mpsc::channel();
        let mut count = 0;
        for node in cluster.swarm.nodes() {
            for &role in roles {
                let (sender, name, address) =
                    (sender.clone(), node.name().to_owned(), node.address());
                cluster.swarm.network().spawn_inside(role.host(), move || {
                    while sender.send((count, role.get(&name, address, path, LIMIT))).is_ok() {
                        std::thread::sleep(PAUSE);
                    }
                })?;
                count += 1;
            }
        }
        Ok(Self { visits, count })
    }

    /// The requests that have ended since the last call.
    pub(super) fn finished(&self) -> Vec<Exchange> {
        self.visits.try_iter().map(|(_, visit)| visit).collect()
    }

    /// The same, once each visitor has finished a new request. Otherwise the next change could hide
    /// an outage, by starting a task for the requests that wait.
    pub(super) fn catch_up(&self) -> Result<Vec<Exchange>> {
        let (now, mut visits) = (Instant::now(), Vec::new());
        let mut pending = BTreeSet::from_iter(0..self.count);
        while !pending.is_empty() {
            let (visitor, visit) = self.visits.recv().context("the visitors have ended")?;
            if visit.started >= now {
                pending.remove(&visitor);
            }
            visits.push(visit);
        }
        Ok(visits)
    }
}
