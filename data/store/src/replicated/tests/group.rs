//! Three members that serve one store.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use skep_api::{Bytes, HostedStore, Id, StoreIdentity, StoreTable};
use skep_replication::{Group, GroupConfig, Stream, Transport};
use skep_storage::DiskReserve;
use skep_wal::{Snapshot, StoreFile};
use skep_wire::pb;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::{STORE, owner};
use crate::call::Request;
use crate::home::Home;
use crate::replicated::index::Index;
use crate::replicated::jobs::Loader;
use crate::replicated::machine::Machine;
use crate::replicated::member::Member;
use crate::replicated::server::{Outcome, ServedSession};
use crate::store::archive;

/// The members by address, each with a token that cuts its streams.
type Network = Arc<Mutex<BTreeMap<String, (Group, CancellationToken)>>>;

struct Link {
    network: Network,
    addr: String,
}

pub(super) struct Swarm {
    members: Vec<Arc<Member>>,
    network: Network,
    root: TempDir,
}

pub(super) struct Client(Arc<Member>, ServedSession);

#[async_trait]
impl Transport for Link {
    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Stream>> {
        let find = |addr: &str| {
            let found = self.network.lock().get(addr).cloned();
            found.filter(|(_, cut)| !cut.is_cancelled()).ok_or(io::ErrorKind::HostUnreachable)
        };
        let ((_, own_cut), (peer, cut)) = (find(&self.addr)?, find(addr)?);
        let (near, far) = tokio::io::duplex(1 << 16);
        let from = self.addr.clone();
        let accept = async move { peer.accept(&from, Box::new(far)).await };
        tokio::spawn(own_cut.run_until_cancelled_owned(cut.run_until_cancelled_owned(accept)));
        Ok(Box::new(near))
    }
}

async fn eventually<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    for _ in 0..6000 {
        if let Some(found) = find() {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting for {what}");
}

impl Swarm {
    pub(super) async fn start() -> Self {
        let root = tempfile::tempdir().unwrap();
        let network = Network::default();
        let mut members = Vec::new();
        let mut table = StoreTable::default();
        let clients = [Id::from_u128(1)].into();
        table.hosted.insert(STORE, HostedStore { size_bytes: 64 << 20, clients, tenant: None });
        for owner in [1, 2, 3].map(owner) {
            let addr = owner.node.to_string();
            let path = root.path().join(&addr);
            let machine = Machine::open(Index::create(&path, owner).unwrap()).unwrap();
            let link = Arc::new(Link { network: network.clone(), addr: addr.clone() });
            let config = GroupConfig::new(
                path.join("log"),
                7,
                addr.clone(),
                link,
                Arc::new(machine.clone()),
            );
            let group = Box::pin(Group::open(config)).await.unwrap();
            network.lock().insert(addr, (group.clone(), CancellationToken::new()));
            let home = Home::disposable(path.join("serving"), DiskReserve::Bytes(Bytes(0)), None);
            let member = Member::new(owner, group, machine, home);
            member.set_table(table.clone());
            members.push(member);
        }
        let founder = members[0].clone();
        founder.group.bootstrap().await.unwrap();
        let term = eventually("a leader", || founder.term()).await;
        let empty = tempfile::tempdir().unwrap();
        archive::create(empty.path()).unwrap();
        let mut loader = Loader::begin((founder.clone(), term), STORE).await.unwrap();
        for segment in Snapshot::open(empty.path()).unwrap() {
            loader.write(segment.unwrap(), u64::MAX).await.unwrap();
        }
        loader.finish(String::new()).await.unwrap();
        let all = BTreeSet::from_iter(network.lock().keys().cloned());
        founder.group.set_members(&all).await.unwrap();
        Self { members, network, root }
    }

    pub(super) async fn leader_except(&self, other: Option<&Arc<Member>>) -> Arc<Member> {
        let leads = |member: &&Arc<Member>| {
            member.term().is_some() && other.is_none_or(|other| other.owner != member.owner)
        };
        eventually("a leader", || self.members.iter().find(leads).cloned()).await
    }

    fn set_cut(&self, member: &Member, is_cut: bool) {
        let mut network = self.network.lock();
        let (_, cut) = network.get_mut(&member.owner.node.to_string()).unwrap();
        if is_cut { cut.cancel() } else { *cut = CancellationToken::new() }
    }

    /// Stops the members, checks that their files are the same, and returns their directory.
    pub(super) async fn finish(self) -> TempDir {
        let copy = |member: &Arc<Member>| member.machine.0.get(STORE).unwrap();
        let versions = || self.members.iter().map(|it| copy(it).lock().state.version);
        eventually("all copies", || (versions().min() == versions().max()).then_some(())).await;
        let mut contents = BTreeSet::new();
        for member in &self.members {
            member.stop().await;
            let unmounted = member.home.store(STORE).try_enter();
            assert!(matches!(unmounted, Some(Err(_))), "only a mounted store is served");
            let directory = copy(member).lock().directory.clone();
            let read = |file: StoreFile| std::fs::read(directory.join(file.name())).unwrap();
            contents.insert(StoreFile::ALL.map(read));
            assert!(!member.home.directory(STORE).exists());
        }
        assert_eq!(contents.len(), 1);
        self.root
    }
}

impl Client {
    pub(super) fn new(member: &Arc<Member>) -> Self {
        Self(member.clone(), ServedSession::default())
    }

    /// The values of the result, the error, `refused` or `lost`.
    pub(super) async fn sql(&mut self, text: &str) -> String {
        let request =
            Request::Sql(pb::SqlStatement { text: text.to_owned(), ..Default::default() });
        match Box::pin(self.0.call(STORE, &mut self.1, request)).await {
            Outcome::Served(Ok(rows), _) => {
                let values = rows.values.iter().flat_map(|it| &it.value);
                values.map(|value| format!("{value:?}")).collect()
            }
            Outcome::Served(Err(error), _) => error.to_string(),
            Outcome::Refused => "refused".to_owned(),
            Outcome::Lost => "lost".to_owned(),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_neither_uses_nor_backs_up_a_flipped_byte_and_serves_after_its_repair() {
    use std::os::unix::fs::FileExt;

    use crate::replicated::repair::{repair, serve};

    let swarm = Box::pin(Swarm::start()).await;
    let leader = swarm.leader_except(None).await;
    let created =
        Client::new(&leader).sql("CREATE TABLE t (a); INSERT INTO t VALUES ('precious')").await;
    assert_eq!(created, "");
    let copy = leader.machine.0.get(STORE).unwrap();
    let path = copy.lock().directory.join(StoreFile::Sql.name());
    let peer = swarm.members.iter().find(|it| it.owner != leader.owner).unwrap();
    let version = |member: &Member| member.machine.0.get(STORE).unwrap().lock().state.version;
    eventually("the write", || (version(peer) == version(&leader)).then_some(())).await;
    for statement in [Some("INSERT INTO t VALUES (1)"), Some("SELECT a FROM t"), None] {
        // Closing moves the row into the file.
        leader.lease(STORE).await.unwrap().unwrap().0.end.cancel();
        let lease = leader.lease(STORE).await.unwrap().unwrap();
        let offset = std::fs::read(&path).unwrap().windows(8).position(|it| it == b"precious");
        let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.write_all_at(b"P", offset.unwrap() as u64).unwrap();
        file.set_modified(modified).unwrap();
        if let Some(statement) = statement {
            let response = Client::new(&leader).sql(statement).await;
            assert!(response.contains("disk I/O error"), "{response}");
        } else {
            let mut follower = Box::pin(leader.follow(STORE)).await.unwrap();
            while let Ok(segment) = follower.next().await {
                assert!(!segment.is_commit());
            }
        }
        lease.0.closed.cancelled().await;
        assert!(leader.machine.0.is_damaged(STORE));

        let ((near, mut far), machine) = (tokio::io::duplex(1 << 16), peer.machine.clone());
        tokio::spawn(async move { serve(&machine, &mut far).await });
        let mut peers: Vec<Box<dyn Stream>> = vec![Box::new(near)];
        repair(&leader.machine, STORE, &mut peers).await.unwrap();
        let intact = Client::new(&leader).sql("SELECT min(a = 'precious') FROM t").await;
        assert_eq!(intact, "Integer(1)");
    }
    swarm.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_leader_acknowledges_and_shows_nothing_and_discards_its_writes() {
    let swarm = Box::pin(Swarm::start()).await;
    let old = swarm.leader_except(None).await;
    let [mut writer, mut reader, mut open] = [(); 3].map(|()| Client::new(&old));
    assert_eq!(writer.sql("CREATE TABLE t (a); INSERT INTO t VALUES (random())").await, "");
    let acknowledged = reader.sql("SELECT a FROM t").await;
    assert!(acknowledged.starts_with("Integer"), "{acknowledged}");
    assert_eq!(open.sql("BEGIN").await, "");

    swarm.set_cut(&old, true);
    let outcomes = tokio::join!(
        writer.sql("INSERT INTO t VALUES (1)"),
        reader.sql("SELECT count(*) FROM t"),
        open.sql("SELECT * FROM missing"),
    );
    for outcome in <[String; 3]>::from(outcomes) {
        assert!(outcome == "lost" || outcome == "refused", "{outcome}");
    }
    let new = swarm.leader_except(Some(&old)).await;
    let mut client = Client::new(&new);
    assert_eq!(client.sql("SELECT a FROM t").await, acknowledged);
    assert_eq!(client.sql("INSERT INTO t VALUES (2)").await, "");
    assert_eq!(open.sql("COMMIT").await, "refused");
    swarm.set_cut(&old, false);
    Box::pin(swarm.finish()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_reader_keeps_its_view_and_the_leaders_log_stays_bounded() {
    let swarm = Box::pin(Swarm::start()).await;
    let leader = swarm.leader_except(None).await;
    let [mut writer, mut reader] = [(); 2].map(|()| Client::new(&leader));
    let rewrite = "UPDATE t SET n = n + 1, pad = randomblob(3000)";
    let rows = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 300)";
    let create = format!("CREATE TABLE t AS {rows} SELECT 0 AS n, zeroblob(3000) AS pad FROM n");
    assert_eq!(writer.sql(&create).await, "");
    let log = leader.home.directory(STORE).join(StoreFile::Sql.log_name());
    let directory = leader.machine.0.get(STORE).unwrap().lock().directory.clone();
    let journal = super::super::copy::journal_path(&directory, StoreFile::Sql);
    let bytes = |path: &std::path::Path| path.metadata().map_or(0, |file| file.len());
    // Each of these rounds has 1.2 MB, in several parts.
    for _ in 0..3 {
        assert_eq!(writer.sql(rewrite).await, "");
    }
    eventually("a checkpoint", || (bytes(&journal) == 0).then_some(())).await;

    // The reader's pages are now in the database file.
    assert_eq!(reader.sql("BEGIN").await, "");
    assert_eq!(reader.sql("SELECT count(*) FROM sqlite_schema").await, "Integer(1)");
    for _ in 0..5 {
        assert_eq!(writer.sql(rewrite).await, "");
    }
    assert_eq!(reader.sql("SELECT sum(n) FROM t").await, "Integer(900)");
    assert_eq!(reader.sql("COMMIT").await, "");
    for _ in 0..24 {
        assert_eq!(writer.sql(rewrite).await, "");
    }
    assert!(bytes(&log).max(bytes(&journal)) < 20 << 20, "{} bytes", bytes(&log));
    assert_eq!(writer.sql("DELETE FROM t WHERE rowid > 10; VACUUM").await, "");

    leader.stop().await;
    let mut client = Client::new(&swarm.leader_except(Some(&leader)).await);
    assert_eq!(client.sql("SELECT sum(n) FROM t").await, "Integer(320)");
    assert_eq!(client.sql("PRAGMA integrity_check").await, r#"Text("ok")"#);
    Box::pin(swarm.finish()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_has_its_name_before_it_acknowledges_a_write() {
    let swarm = Box::pin(Swarm::start()).await;
    let leader = swarm.leader_except(None).await;
    let identity = StoreIdentity::new("shop/default".to_owned(), String::new(), String::new());
    let mut table = StoreTable::clone(&leader.home.table.borrow());
    table.identities.insert(STORE, identity.clone());
    leader.set_table(table);
    assert_eq!(Client::new(&leader).sql("CREATE TABLE t (a)").await, "");
    assert_eq!(leader.description(STORE).unwrap().identity, identity);
    Box::pin(swarm.finish()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_a_copy_is_missing_only_if_the_table_keeps_listing_it() {
    let swarm = Box::pin(Swarm::start()).await;
    let leader = swarm.leader_except(None).await;
    leader.remove(leader.term().unwrap(), STORE).await.unwrap();
    let mut client = Client::new(&leader);
    let outcome = client.sql("SELECT 1").await;
    assert!(outcome.contains("the store is missing"), "{outcome}");

    let late_table = async { leader.set_table(StoreTable::default()) };
    assert_eq!(tokio::join!(biased; client.sql("SELECT 1"), late_table).0, "refused");
    for member in &swarm.members {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_of_a_leaders_copy_has_the_writes_in_its_journal_and_log() {
    let swarm = Box::pin(Swarm::start()).await;
    let leader = swarm.leader_except(None).await;
    let mut client = Client::new(&leader);
    assert_eq!(client.sql("CREATE TABLE t (a)").await, "");
    let directory = leader.machine.0.get(STORE).unwrap().lock().directory.clone();
    // At first the index does not list the store, and then it has an earlier version.
    for rows in 1..=2_i64 {
        assert_eq!(client.sql("INSERT INTO t VALUES (1)").await, "");
        let scratch = tempfile::tempdir().unwrap();
        let whole = crate::complete_store(directory.clone(), scratch.path().to_owned()).await;
        let file = rusqlite::Connection::open(whole.unwrap().join(StoreFile::Sql.name())).unwrap();
        let found: i64 = file.query_row("SELECT count(*) FROM t", [], |row| row.get(0)).unwrap();
        assert_eq!(found, rows);
        leader.machine.run(|copies| copies.sync()).await.unwrap();
    }
    drop(client);
    swarm.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_checks_each_page_that_the_log_does_not_replace() {
    let swarm = Box::pin(Swarm::start()).await;
    let leader = swarm.leader_except(None).await;
    let mut client = Client::new(&leader);
    let progress = tokio::sync::Notify::new();
    let is_intact =
        async |machine: &Machine| super::super::survey::check(machine, &progress).await.is_ok();
    assert_eq!(client.sql("CREATE TABLE t (a); CREATE TABLE u (a)").await, "");
    let follower = swarm.members.iter().find(|it| it.owner != leader.owner).unwrap();
    let copy = |member: &Member| member.machine.0.get(STORE).unwrap();
    let version = |member: &Member| copy(member).lock().state.version;
    eventually("the tables", || (version(follower) == version(&leader)).then_some(())).await;
    follower.machine.run(|copies| copies.sync()).await.unwrap();
    assert_eq!(client.sql("INSERT INTO t VALUES (1)").await, "");
    eventually("the row", || (version(follower) == version(&leader)).then_some(())).await;

    assert!(is_intact(&leader.machine).await);
    let journal = copy(&leader).lock().directory.join("sqlite.db.pages");
    super::damage::spoil(journal.clone(), journal.metadata().unwrap().len() - 100);
    assert!(!is_intact(&leader.machine).await);

    // As after a crash, the page of `t` is ahead of its checksum.
    let index = Index::read(follower.machine.0.index.directory()).unwrap().unwrap();
    let restarted = Machine::open(index).unwrap();
    assert!(is_intact(&restarted).await);
    assert!(super::super::survey::has_stores(&restarted).await.unwrap());
    super::damage::spoil(copy(follower).lock().directory.join("sqlite.db"), 2 * 4096 + 100);
    assert!(!is_intact(&restarted).await);
    for member in &swarm.members {
        member.stop().await;
    }
    std::fs::remove_dir_all(restarted.0.index.directory().join("log")).unwrap();
    assert!(super::super::survey::has_stores(&restarted).await.is_err());
}
