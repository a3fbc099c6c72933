//! The members, network and state machine of the tests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep};

use super::InjectedFaults;
use crate::{Entry, Group, GroupConfig, GroupError, StateMachine, Stream, Term, Transport};

/// A generous limit for anything that must happen, because the machine may be busy.
pub(super) const LIMIT: Duration = Duration::from_secs(60);
pub(super) const RESERVE_BYTES: u64 = 32 << 20;
const POLL: Duration = Duration::from_millis(10);

pub(super) type Name = &'static str;
/// An entry's position and data.
pub(super) type Written = (u64, Bytes);

/// A state machine that keeps every entry, and loses the unsynced ones in a crash.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) entries: Mutex<BTreeMap<u64, Bytes>>,
    synced: Mutex<BTreeMap<u64, Bytes>>,
    /// The position that `sync` reports as held in memory.
    pub(super) unfinished: Mutex<Option<u64>>,
    pub(super) error: Mutex<Option<io::ErrorKind>>,
    /// The entries that arrived in snapshots.
    pub(super) received: AtomicUsize,
}

#[async_trait]
impl StateMachine for Ledger {
    async fn apply(&self, entries: &[Entry]) -> io::Result<()> {
        if let Some(kind) = *self.error.lock() {
            return Err(kind.into());
        }
        for entry in entries {
            let before = self.entries.lock().insert(entry.position, entry.data.clone());
            assert!(before.is_none_or(|before| before == entry.data), "a committed entry changed");
        }
        Ok(())
    }

    async fn sync(&self) -> io::Result<Option<u64>> {
        let unfinished = *self.unfinished.lock();
        let mut entries = self.entries.lock().clone();
        entries.retain(|position, _| *position < unfinished.unwrap_or(u64::MAX));
        *self.synced.lock() = entries;
        Ok(unfinished)
    }

    async fn send_snapshot(&self, stream: &mut dyn Stream) -> io::Result<()> {
        let has = stream.read_u64().await?;
        let missing = self.entries.lock().clone().split_off(&(has + 1));
        for (position, data) in missing {
            stream.write_u64(position).await?;
            stream.write_u64(data.len() as u64).await?;
            stream.write_all(&data).await?;
        }
        stream.write_u64(0).await
    }

    async fn install_snapshot(&self, stream: &mut dyn Stream) -> io::Result<()> {
        let has = self.entries.lock().keys().next_back().copied().unwrap_or_default();
        stream.write_u64(has).await?;
        while let position @ 1.. = stream.read_u64().await? {
            let mut data = vec![0; stream.read_u64().await? as usize];
            stream.read_exact(&mut data).await?;
            self.entries.lock().insert(position, data.into());
            self.received.fetch_add(1, Ordering::Relaxed);
        }
        self.sync().await.map(drop)
    }
}

/// The running members, and the links that are cut.
#[derive(Clone, Default)]
pub(super) struct Network(Arc<Mutex<Links>>);

#[derive(Default)]
struct Links {
    groups: BTreeMap<Name, Group>,
    /// The directions in which bytes wait, as they do in TCP.
    cut: BTreeSet<(Name, Name)>,
    /// The members that accept no new stream, as behind a firewall.
    firewalled: BTreeSet<Name>,
}

struct Dialer(Network, Name);

impl Network {
    pub(super) fn dialer(&self, from: Name) -> Arc<dyn Transport> {
        Arc::new(Dialer(self.clone(), from))
    }

    pub(super) fn cut(&self, from: Name, to: Name) {
        self.0.lock().cut.insert((from, to));
    }

    /// Drops everything that others send on streams that they have opened to `name`.
    pub(super) fn firewall(&self, name: Name) {
        self.0.lock().firewalled.insert(name);
    }

    pub(super) fn heal(&self) {
        let mut links = self.0.lock();
        links.cut.clear();
        links.firewalled.clear();
    }

    async fn carry(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
        is_blocked: impl Fn(&Links) -> bool,
    ) -> io::Result<()> {
        let mut bytes = vec![0; 64 << 10];
        while let len @ 1.. = from.read(&mut bytes).await? {
            while is_blocked(&self.0.lock()) {
                sleep(POLL).await;
            }
            to.write_all(&bytes[..len]).await?;
        }
        to.shutdown().await
    }
}

#[async_trait]
impl Transport for Dialer {
    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Stream>> {
        let network = self.0.clone();
        let from = self.1;
        let found =
            network.0.lock().groups.get_key_value(addr).map(|(to, group)| (*to, group.clone()));
        let (to, group) = found.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (client, near) = tokio::io::duplex(64 << 10);
        let (far, server) = tokio::io::duplex(64 << 10);
        tokio::spawn(async move { group.accept(from, Box::new(server)).await });
        tokio::spawn(async move {
            let (near_in, near_out) = tokio::io::split(near);
            let (far_in, far_out) = tokio::io::split(far);
            let there = move |links: &Links| {
                links.cut.contains(&(from, to)) || links.firewalled.contains(to)
            };
            let back = move |links: &Links| links.cut.contains(&(to, from));
            let _ = tokio::join!(
                network.carry(near_in, far_out, there),
                network.carry(far_in, near_out, back)
            );
        });
        Ok(Box::new(client))
    }
}

/// Members by address, some of which may be down.
pub(super) struct Cluster {
    pub(super) network: Network,
    pub(super) group_id: u128,
    disks: BTreeMap<Name, (TempDir, Arc<Ledger>)>,
}

impl Cluster {
    pub(super) async fn of(names: &[Name]) -> Self {
        let mut cluster = Self { network: Network::default(), group_id: 1, disks: BTreeMap::new() };
        for name in names {
            cluster.add(name).await;
        }
        cluster.group(names[0]).bootstrap().await.expect("founded");
        cluster.set_members(names).await;
        cluster
    }

    /// Starts a member on an empty disk.
    pub(super) async fn add(&mut self, name: Name) {
        self.disks.insert(name, (tempfile::tempdir().expect("a directory"), Arc::default()));
        self.start(name).await;
    }

    pub(super) fn config(&self, name: Name) -> GroupConfig {
        let dir = self.dir(name).to_owned();
        let ledger = self.disks[name].1.clone();
        GroupConfig::new(dir, self.group_id, name.to_owned(), self.network.dialer(name), ledger)
            .with_reserve(|_| RESERVE_BYTES)
    }

    pub(super) async fn start(&self, name: Name) {
        self.plug(name, Group::open(self.config(name)).await.expect("opened"));
    }

    pub(super) fn plug(&self, name: Name, group: Group) {
        self.network.0.lock().groups.insert(name, group);
    }

    /// Stops a member without notice, and discards what its state machine has not synced.
    pub(super) async fn crash(&self, name: Name) {
        let group = self.network.0.lock().groups.remove(name).expect("it is up");
        group.abort().await;
        let synced = self.ledger(name).synced.lock().clone();
        *self.ledger(name).entries.lock() = synced;
    }

    pub(super) fn group(&self, name: Name) -> Group {
        self.network.0.lock().groups[name].clone()
    }

    pub(super) fn dir(&self, name: Name) -> &Path {
        self.disks[name].0.path()
    }

    pub(super) fn ledger(&self, name: Name) -> &Ledger {
        &self.disks[name].1
    }

    pub(super) fn inject(&self, name: Name, inject: impl FnOnce(&InjectedFaults)) {
        inject(&self.group(name).member.log.injected);
    }

    /// The running members except `name`.
    pub(super) fn others(&self, name: Name) -> Vec<Name> {
        self.network.0.lock().groups.keys().copied().filter(|other| *other != name).collect()
    }

    pub(super) fn term(&self, name: Name) -> Option<Term> {
        self.group(name).leadership().borrow().own_term
    }

    pub(super) async fn leader(&self) -> (Name, Term) {
        self.leader_among(&self.others("")).await
    }

    pub(super) async fn leader_among(&self, names: &[Name]) -> (Name, Term) {
        let mut found = None;
        wait_for("a leader", || {
            let leaders = names.iter().filter_map(|name| Some((*name, self.term(name)?)));
            found = leaders.max_by_key(|(_, term)| *term);
            found.is_some()
        })
        .await;
        found.expect("it was found")
    }

    /// Has the leader make these members the voters.
    pub(super) async fn set_members(&self, names: &[Name]) {
        let wanted: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let deadline = Instant::now() + LIMIT;
        while let Err(error) = self.group(self.leader().await.0).set_members(&wanted).await {
            assert!(Instant::now() < deadline, "{error}");
            sleep(POLL).await;
        }
    }

    pub(super) async fn try_write(
        &self,
        name: Name,
        term: Term,
        data: Bytes,
    ) -> Result<Written, GroupError> {
        let position = self.group(name).propose(term, data.clone()).await?.await?;
        Ok((position, data))
    }

    /// Repeats a write through the leader among `names`, until it is acknowledged.
    pub(super) async fn write_among(&self, names: &[Name], data: impl Into<Bytes>) -> Written {
        let data = data.into();
        let deadline = Instant::now() + LIMIT;
        loop {
            let (leader, term) = self.leader_among(names).await;
            match self.try_write(leader, term, data.clone()).await {
                Ok(written) => return written,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            sleep(POLL).await;
        }
    }

    pub(super) async fn write(&self, data: impl Into<Bytes>) -> Written {
        self.write_among(&self.others(""), data).await
    }

    /// Waits until these members have the written entries, and the same state.
    pub(super) async fn wait_to_have(&self, names: &[Name], written: &[Written]) {
        wait_for("equal copies", || {
            let first = self.ledger(names[0]).entries.lock().clone();
            written.iter().all(|(position, data)| first.get(position) == Some(data))
                && names.iter().all(|name| *self.ledger(name).entries.lock() == first)
        })
        .await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let groups = std::mem::take(&mut self.network.0.lock().groups);
        groups.values().for_each(|group| group.member.shell.stop.cancel());
    }
}

pub(super) async fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        sleep(POLL).await;
    }
}
