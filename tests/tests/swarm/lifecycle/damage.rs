//! Deletes and damages backup objects and copies at random, and checks Skep's claims against a model.
//!
//! | after | it must hold that |
//! |---|---|
//! | `backup now` succeeds | `verify` passes, and a restore equals the model |
//! | a store shows `3/3` | any one member can be lost, and the store still equals the model |

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use futures_util::TryStreamExt;
use skep_api::IdGen;
use skep_backup::{Credentials, Location, Target};
use skep_tests::swarm::Swarm;
use skep_tests::{LIMIT, files_below, run, wait_for, wait_for_within};

use super::plan::Random;
use crate::backups::{LOGIN, SeaweedFs, skep};
use crate::failures::number;

const MEMBERS: [&str; 3] = ["w1", "w2", "w3"];
const REPLICATED: &str = "service:app/default";
const STORES: [&str; 2] = [REPLICATED, "service:app/plain"];
const VOLUME_FILE: &str = "worker/volumes/uploads/_data/file";
const ROUNDS_PER_SEED: u64 = 20;
/// One seed in this many uses a bucket.
const BUCKET_PERIOD: u64 = 4;
const CONTENT: &str = "SELECT id || ':' || body AS line FROM t ORDER BY id";

#[derive(Debug, Clone, Copy)]
enum Damage {
    Delete,
    Truncate,
    FlipBit,
    ZeroBlock,
}

/// The check that an error comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    BackupSucceeds,
    VerifyPasses,
    RestoreSucceeds,
    StoreBackupEqualsModel,
    VolumeBackupEqualsModel,
    StoreEqualsModel,
    StoreResponds,
    CopiesReturn,
}

impl std::fmt::Display for Check {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the check {self:?} failed")
    }
}

struct World {
    bucket: Option<SeaweedFs>,
    swarm: Swarm,
    random: Random,
    /// The rows of both stores.
    rows: BTreeMap<u64, String>,
    /// The one member that may have damage that nobody has found yet.
    damaged: Option<&'static str>,
    /// How long a store may take to respond, or to get its copies back.
    patience: Duration,
}

#[test]
#[ignore = "takes long and needs an S3 server; `cargo xtask soak lifecycle` runs it"]
fn random_damage_makes_no_claim_false() -> Result<()> {
    let first = number("SKEP_SOAK_SEED", SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    let rounds = number("SKEP_SOAK_ROUNDS", 200);
    for seed in first..first + rounds.div_ceil(ROUNDS_PER_SEED) {
        let mut world = World::new(seed)?;
        for round in 0..ROUNDS_PER_SEED.min(rounds - (seed - first) * ROUNDS_PER_SEED) {
            let started = Instant::now();
            world.round().with_context(|| format!("seed {seed} failed in round {round}"))?;
            println!("seed {seed}, round {round} passed in {:.0?}", started.elapsed());
        }
    }
    Ok(())
}

/// The control: each check passes at first, and fails for a fault that Skep cannot repair.
#[test]
#[ignore = "`cargo xtask soak lifecycle` runs it"]
fn each_check_fails_when_its_claim_is_false() -> Result<()> {
    let fails = |check: Check, outcome: Result<()>| {
        let error = outcome.err().with_context(|| format!("{check:?} missed its fault"))?;
        ensure!(error.downcast_ref() == Some(&check), "expected {check:?}: {error:#}");
        println!("{check:?} noticed its fault");
        Ok(())
    };
    let mut world = World::new(1)?;
    world.write()?;
    world.back_up()?;
    world.skep("backup disable")?;
    world.check_backup()?;
    fails(Check::BackupSucceeds, world.back_up())?;
    fs::write(world.swarm["m1"].data().join(VOLUME_FILE), "not backed up")?;
    fails(Check::VolumeBackupEqualsModel, world.check_backup())?;
    world.write()?;
    fails(Check::StoreBackupEqualsModel, world.check_backup())?;
    // Each call damages one directory in five.
    (0..100).try_for_each(|_| world.damage_objects())?;
    fails(Check::VerifyPasses, world.check_backup())?;
    fails(Check::RestoreSucceeds, world.check_restores())?;

    world.check_store()?;
    world.sql(REPLICATED, "DELETE FROM t WHERE id = (SELECT max(id) FROM t)")?;
    // This leaves the member stopped.
    fails(Check::StoreEqualsModel, world.lose_member(MEMBERS[0]))?;
    world.wait_for_copies("2/3")?;
    world.patience = Duration::ZERO;
    fails(Check::CopiesReturn, world.lose_member(MEMBERS[1]))?;
    world.swarm[MEMBERS[1]].kill()?;
    fails(Check::StoreResponds, world.write())
}

impl World {
    fn new(seed: u64) -> Result<Self> {
        let swarm = Swarm::form(1, 3)?;
        let bucket =
            seed.is_multiple_of(BUCKET_PERIOD).then(|| SeaweedFs::start(&swarm)).transpose()?;
        let random = Random(IdGen::from_u64(seed));
        let world =
            Self { bucket, swarm, random, rows: BTreeMap::new(), damaged: None, patience: LIMIT };
        let manager = &world.swarm["m1"];
        manager.load("store-client", "app:1")?;
        manager.skep_input(&["secret", "create", "s3", "-"], LOGIN.as_bytes())?.ok()?;
        fs::write(manager.dir().join("login"), LOGIN)?;
        for node in MEMBERS {
            world.skep(&format!("node update --label-add skep.stores=true {node}"))?;
        }
        world.skep(concat!(
            "service create --name app --constraint node.hostname==m1 -p 8080:80 ",
            "--mount src=uploads,dst=/d -l skep.backup_volumes=uploads ",
            r#"-l skep.stores={"default":{"replicated":true},"plain":{}} app:1"#
        ))?;
        for (label, store) in ["default", "plain"].into_iter().zip(STORES) {
            let open = || world.swarm.get("m1", 8080, &format!("/{label}/set/key/value"));
            wait_for("a store", open, |response| response.status == 200)?;
            world.sql(store, "CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, body)")?;
        }
        let public = world.skep("backup keygen -o key")?;
        world
            .skep(&format!("backup enable {} --recipient {public}", world.target("--secret s3")))?;
        world.back_up()?;
        world.wait_for_copies("3/3")?;
        Ok(world)
    }

    fn round(&mut self) -> Result<()> {
        self.write()?;
        if self.random.one_in(2) {
            self.damage_copy()?;
        }
        self.damage_objects()?;
        if self.random.one_in(2) {
            self.write()?;
        }
        self.back_up()?;
        self.check_backup()?;
        let node = self.random.pick(&MEMBERS);
        self.lose_member(node)
    }

    fn back_up(&self) -> Result<()> {
        self.skep("backup now --timeout 150s").map(drop).context(Check::BackupSucceeds)
    }

    fn write(&mut self) -> Result<()> {
        let mut script = String::new();
        for _ in 0..20 {
            let (id, deleted) = (self.random.0.below(200), self.random.0.below(1000));
            let body =
                self.random.0.below(1 << 30).to_string().repeat(self.random.pick(&[1, 100, 900]));
            script += &format!(
                "REPLACE INTO t VALUES ({id}, '{body}'); DELETE FROM t WHERE id = {deleted};"
            );
            self.rows.insert(id, body);
            self.rows.remove(&deleted);
        }
        STORES.iter().try_for_each(|store| self.sql(store, &script).map(drop))?;
        // An unchanged volume relies on its earlier upload.
        let file = self.swarm["m1"].data().join(VOLUME_FILE);
        if !file.exists() || self.random.one_in(3) {
            fs::write(file, self.text())?;
        }
        Ok(())
    }

    fn damage_copy(&mut self) -> Result<()> {
        let node = *self.damaged.get_or_insert(self.random.pick(&MEMBERS));
        let is_stopped = self.random.one_in(2);
        let copies = self.swarm[node].data().join("worker/replicas/member/stores");
        let list = || wait_for("a file to damage", || files_below(&copies), |all| !all.is_empty());
        // A member that was killed before its first checkpoint creates its files from the log.
        let mut files = list()?;
        if is_stopped {
            self.swarm[node].stop()?;
            files = list()?;
        }
        files.sort();
        let path = self.random.pick(&Vec::from_iter(&files));
        let damage = self.random.damage();
        println!("  {damage:?} {:?} on {node}, stopped: {is_stopped}", path.file_name());
        // The node may have replaced the file since it was listed.
        if let Ok(file) = fs::File::options().read(true).write(true).open(path) {
            let at = self.random.0.below(file.metadata()?.len().max(1));
            let mut byte = [0];
            file.read_at(&mut byte, at)?;
            match damage {
                Damage::Delete => ensure!(fs::remove_file(path).is_ok() || !path.exists()),
                Damage::Truncate => file.set_len(at)?,
                Damage::FlipBit => file.write_all_at(&[byte[0] ^ 1], at)?,
                Damage::ZeroBlock => file.write_all_at(&[0; 4096], at / 4096 * 4096)?,
            }
        }
        if is_stopped {
            self.swarm[node].restart()?;
        }
        Ok(())
    }

    fn damage_objects(&mut self) -> Result<()> {
        let location = match &self.bucket {
            Some(server) => Location::parse("s3://backups/soak", &server.endpoint, "")?,
            None => Location::parse(&self.target(""), "", "")?,
        };
        let random = &mut self.random;
        self.swarm.network().inside("m1", || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(damage_target(&location, random))
        })
    }

    fn check_backup(&self) -> Result<()> {
        self.skep("backup verify --key-file key").context(Check::VerifyPasses)?;
        self.check_restores()
    }

    fn check_restores(&self) -> Result<()> {
        let from = self.target("--credentials-file login");
        let file = self.swarm["m1"].dir().join("restored");
        let restore = |what: &str, reader: &mut Command| {
            self.skep(&format!("restore {what} --from {from} --key-file key -o restored"))
                .context(Check::RestoreSucceeds)?;
            let content = run(reader, b"", LIMIT)?.ok()?;
            fs::remove_file(&file)?;
            anyhow::Ok(content)
        };
        for store in STORES {
            let content = restore(
                &format!("store {store}"),
                Command::new("sqlite3").arg(&file).arg(CONTENT),
            )?;
            (content == self.text())
                .then_some(())
                .context(store)
                .context(Check::StoreBackupEqualsModel)?;
        }
        let content = restore("volume uploads", Command::new("tar").arg("-xOf").arg(&file))?;
        let expected = fs::read_to_string(self.swarm["m1"].data().join(VOLUME_FILE))?;
        ensure!(content == expected, Check::VolumeBackupEqualsModel);
        Ok(())
    }

    fn check_store(&self) -> Result<()> {
        ensure!(self.sql(REPLICATED, CONTENT)? == self.text(), Check::StoreEqualsModel);
        Ok(())
    }

    fn lose_member(&mut self, node: &str) -> Result<()> {
        self.wait_for_copies("3/3")?;
        let loses_copies = self.random.one_in(3);
        println!("  killing {node}, with its copies: {loses_copies}");
        self.swarm[node].kill()?;
        self.check_store()?;
        self.write()?;
        if loses_copies {
            // Otherwise the `3/3` below could be that from before the kill.
            self.wait_for_copies("2/3")?;
            fs::remove_dir_all(self.swarm[node].data().join("worker/replicas/member"))?;
            self.damaged.take_if(|damaged| *damaged == node);
        }
        self.swarm[node].restart()?;
        self.wait_for_copies("3/3")
    }

    fn wait_for_copies(&self, wanted: &str) -> Result<()> {
        let copies = || self.skep("store ls -f name=service:app/default --format {{.Copies}}");
        let shown = wait_for_within(self.patience, wanted, copies, |it| it.trim() == wanted);
        shown.map(drop).context(Check::CopiesReturn)
    }

    fn text(&self) -> String {
        Vec::from_iter(self.rows.iter().map(|(id, body)| format!("{id}:{body}\n"))).concat()
    }

    fn target(&self, login: &str) -> String {
        match &self.bucket {
            Some(server) => format!("s3://backups/soak --endpoint {} {login}", server.endpoint),
            None => self.swarm["m1"].dir().join("backups").display().to_string(),
        }
    }

    /// Runs a script that is safe to repeat, until it succeeds.
    fn sql(&self, store: &str, script: &str) -> Result<String> {
        let args = ["store", "sql", "--format", "{{.line}}", store];
        let send = || self.swarm["m1"].skep_input(&args, script.as_bytes())?.ok();
        wait_for_within(self.patience, store, send, |_| true).context(Check::StoreResponds)
    }

    fn skep(&self, line: &str) -> Result<String> {
        skep(&self.swarm, line)?.ok()
    }
}

impl Random {
    fn damage(&mut self) -> Damage {
        self.pick(&[Damage::Delete, Damage::Truncate, Damage::FlipBit, Damage::ZeroBlock])
    }
}

/// Damages some objects, and mostly the newest of each directory. Sometimes it empties a bucket.
async fn damage_target(location: &Location, random: &mut Random) -> Result<()> {
    let target = Target::open(location, Some(&Credentials::parse(LOGIN.as_bytes())?))?;
    let mut names = target.list("").await?;
    // A directory without its marker cannot be told from an unmounted share.
    names.retain(|name| location.directory().is_none() || !name.ends_with("/skep-backup"));
    if random.one_in(15) {
        println!("  emptying the target");
        return Ok(target.delete_all(names).await?);
    }
    names.retain(|name| !name.ends_with("/skep-backup"));
    let parent = |name: &str| name.rsplit_once('/').map(|(parent, _)| parent.to_owned());
    for directory in names.chunk_by(|a, b| parent(a) == parent(b)) {
        if !random.one_in(5) {
            continue;
        }
        let name = &directory[directory.len().saturating_sub(random.pick(&[1, 1, 2, 3]))];
        // Retention may have deleted it.
        let Ok(stream) = target.read(name).await else { continue };
        let mut content = stream.try_collect::<Vec<_>>().await?.concat();
        let (damage, at) = (random.damage(), random.0.below(content.len().max(1) as u64) as usize);
        println!("  {damage:?} {name}");
        match damage {
            Damage::Delete | Damage::Truncate => content.truncate(at),
            Damage::FlipBit => content[at..].iter_mut().take(1).for_each(|byte| *byte ^= 1),
            Damage::ZeroBlock => content[at..].iter_mut().take(4096).for_each(|byte| *byte = 0),
        }
        target.delete(name).await?;
        if !matches!(damage, Damage::Delete) {
            // Skep may have put it back already.
            target.put(name, &content).await.or_else(|error| match error.kind {
                skep_api::ErrorKind::AlreadyExists => Ok(()),
                _ => Err(error),
            })?;
        }
    }
    Ok(())
}
