//! Damages, reverts, empties and clones the data that is backed up, while retention runs.
//!
//! | after | it must hold that |
//! |---|---|
//! | a restart or a crash alone | the status reports no branch |
//! | a fault, and a whole retention period | a restore gives the last good data, or fails and names the command that does |
//! | that restore | the node has the data again, and the status is clear |

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use skep_api::IdGen;
use skep_tests::swarm::Swarm;
use skep_tests::{LIMIT, files_below, run, wait_for};

use super::plan::Random;
use crate::backups::skep;
use crate::failures::number;

const STORE: &str = "service:app/default";
const VOLUME: &str = "worker/volumes/uploads";
/// The intact rows.
const CONTENT: &str = "SELECT group_concat(id) AS ids FROM t WHERE body = printf('%.30000c', 'x')";

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// A byte of this file changes, and its date does not.
    Rot(&'static str),
    Overwrite,
    Cut(&'static str),
    Revert,
    Clone,
    Empty,
}

/// Each seed has all of them, and begins with another.
const FAULTS: [Fault; 8] = [
    Fault::Revert,
    Fault::Rot("sqlite.db"),
    Fault::Clone,
    Fault::Rot("sqlite.db-wal"),
    Fault::Empty,
    Fault::Cut("sqlite.db-wal"),
    Fault::Overwrite,
    Fault::Cut("sqlite.db"),
];

struct World {
    swarm: Swarm,
    random: Random,
    /// The store has the rows from 1 to this one, and the volume has a file that lists them.
    rows: u64,
}

#[test]
#[ignore = "takes long; `cargo xtask soak lifecycle` runs it"]
fn no_fault_of_the_source_replaces_its_good_backup() -> Result<()> {
    let first = number("SKEP_SOAK_SEED", SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    let rounds = Vec::from_iter(0..number("SKEP_SOAK_ROUNDS", 200));
    for (seed, rounds) in (first..).zip(rounds.chunks(2 * FAULTS.len())) {
        let mut world = World::new(seed)?;
        for round in rounds {
            let (started, fault) = (Instant::now(), FAULTS[(seed + round) as usize % FAULTS.len()]);
            world.round(fault).with_context(|| format!("seed {seed} failed after {fault:?}"))?;
            println!("seed {seed}, round {round}: {fault:?} passed in {:.0?}", started.elapsed());
        }
    }
    Ok(())
}

/// The control: once a branch is accepted, a restore gives less, and the check notices.
#[test]
#[ignore = "`cargo xtask soak lifecycle` runs it"]
fn the_check_fails_once_the_good_data_is_given_up() -> Result<()> {
    let mut world = World::new(1)?;
    world.suffer(Fault::Revert)?;
    for (kind, name) in [("store", STORE), ("volume", "uploads")] {
        world.good_restore(kind, name)?;
        world.skep(&format!("backup accept {name}"))?;
        let error = world.good_restore(kind, name).err().context("the check passed")?;
        ensure!(error.to_string().contains("succeeded with less"), "{error:#}");
    }
    Ok(())
}

impl World {
    fn new(seed: u64) -> Result<Self> {
        let world =
            Self { swarm: Swarm::form(1, 1)?, random: Random(IdGen::from_u64(seed)), rows: 0 };
        world.swarm["m1"].load("store-client", "app:1")?;
        world.skep(concat!(
            "service create --name app --constraint node.hostname==w1 ",
            "--mount src=uploads,dst=/d -l skep.backup_volumes=uploads app:1"
        ))?;
        world.skep(&format!("store create --node w1 {STORE}"))?;
        world.sql("CREATE TABLE t (id INTEGER PRIMARY KEY, body)")?;
        let (public, target) = (world.skep("backup keygen -o key")?, world.path("backups"));
        let settings = "--interval 2s --retention 4s";
        world
            .skep(&format!("backup enable {} {settings} --recipient {public}", target.display()))?;
        Ok(world)
    }

    fn round(&mut self, fault: Fault) -> Result<()> {
        self.suffer(fault)?;
        let states = || {
            let all = files_below(&self.path("backups"))?.into_iter();
            Ok(Vec::from_iter(all.filter(|it| it.to_string_lossy().contains("/snapshots/state/"))))
        };
        let last = wait_for("a state", states, |all| !all.is_empty())?.into_iter().max();
        wait_for("retention", states, |all| all.iter().min() > last.as_ref())?;
        for (kind, name) in [("store", STORE), ("volume", "uploads")] {
            let command = self.good_restore(kind, name)?;
            println!("  {command}");
            self.skep(&format!("{command} --node w1 --key-file key --force"))?;
        }
        let found = [self.sql(CONTENT)?, fs::read_to_string(self.file())?];
        ensure!(found.iter().all(|it| it.trim() == self.text()), "the node has {found:?}");
        self.skep("backup now")?;
        self.skep("backup status").map(drop)
    }

    /// Backs up new data, harms it on its node, and lets the node upload what it then has.
    fn suffer(&mut self, fault: Fault) -> Result<()> {
        let (data, image) = (self.swarm["w1"].data(), self.path("image"));
        let swap = |world: &mut Self| {
            fs::rename(&data, world.path("swapped"))?;
            fs::rename(&image, &data)?;
            Ok(fs::rename(world.path("swapped"), &image)?)
        };
        self.write()?;
        self.while_down(|_| {
            run(Command::new("cp").arg("-a").args([&data, &image]), b"", LIMIT)?.ok().map(drop)
        })?;
        self.write()?;
        self.skep("backup now")?;
        self.skep("backup status").context("a restart alone caused a fault")?;
        let id = self.skep(&format!("store inspect -f {{{{.ID}}}} {STORE}"))?;
        let store = data.join("worker/stores").join(id.trim());
        match fault {
            Fault::Revert => self.while_down(swap)?,
            Fault::Clone => {
                self.while_down(swap)?;
                self.sql("DELETE FROM t")?;
                fs::write(self.file(), "the clone's")?;
                self.skep("backup now")?;
                self.while_down(swap)?;
            }
            _ => self.while_down(|world| world.harm(fault, &store))?,
        }
        fs::remove_dir_all(&image)?;
        // Both fail if the store is damaged.
        self.swarm["m1"].skep(&["store", "sql", STORE, "CREATE TABLE IF NOT EXISTS later (v)"])?;
        skep(&self.swarm, "backup now --timeout 10s").map(drop)
    }

    fn harm(&mut self, fault: Fault, store: &std::path::Path) -> Result<()> {
        let name = if let Fault::Rot(name) | Fault::Cut(name) = fault { name } else { "sqlite.db" };
        let file = fs::File::options().write(true).open(store.join(name))?;
        let before = file.metadata()?;
        let at = self.random.0.below(before.len().max(1));
        match fault {
            Fault::Rot(_) => {
                file.write_all_at(b"?", at).and(file.set_modified(before.modified()?))?
            }
            Fault::Cut(_) => file.set_len(at)?,
            Fault::Overwrite => file.write_all_at(&[0; 4096], at / 4096 * 4096)?,
            _ => {
                file.set_len(0)?;
                match self.random.one_in(2) {
                    true => fs::remove_file(self.file())?,
                    false => fs::remove_dir_all(self.swarm["w1"].data().join(VOLUME))?,
                }
            }
        }
        // Without its position, the store needs a snapshot, which reads every page.
        if self.random.one_in(2) {
            fs::write(store.join("backup.json"), "")?;
        }
        Ok(())
    }

    /// The command that restores the last good data.
    fn good_restore(&self, kind: &str, name: &str) -> Result<String> {
        let save =
            |command: &str| skep(&self.swarm, &format!("{command} --key-file key -f -o saved"));
        let mut command = format!("restore {kind} {name}");
        let first = save(&command)?;
        if first.code != 0 {
            let named = first.stderr.split('`').find_map(|part| part.strip_prefix("skep "));
            command = named.with_context(|| first.stderr.clone())?.to_owned();
            save(&command)?.ok()?;
        }
        let found = match kind {
            "store" => {
                run(Command::new("sqlite3").arg(self.path("saved")).arg(CONTENT), b"", LIMIT)
            }
            _ => run(Command::new("tar").arg("-xOf").arg(self.path("saved")), b"", LIMIT),
        };
        let found = found?.ok()?;
        ensure!(found.trim() == self.text(), "`{command}` succeeded with less: {found}");
        Ok(command)
    }

    fn while_down(&mut self, change: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        match self.random.one_in(2) {
            true => self.swarm["w1"].kill()?,
            false => _ = self.swarm["w1"].stop()?,
        }
        change(self)?;
        self.swarm["w1"].restart()?;
        self.swarm.wait_settled("m1").map(drop)
    }

    fn write(&mut self) -> Result<()> {
        for _ in 0..3 {
            self.rows += 1;
            self.sql(&format!("REPLACE INTO t VALUES ({}, printf('%.30000c', 'x'))", self.rows))?;
        }
        Ok(fs::write(self.file(), self.text())?)
    }

    fn text(&self) -> String {
        Vec::from_iter((1..=self.rows).map(|id| id.to_string())).join(",")
    }

    fn file(&self) -> PathBuf {
        self.swarm["w1"].data().join(VOLUME).join("_data/file")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.swarm["m1"].dir().join(name)
    }

    fn sql(&self, text: &str) -> Result<String> {
        let args = ["store", "sql", "--format", "{{.ids}}", STORE, text];
        wait_for(text, || self.swarm["m1"].skep(&args)?.ok(), |_| true)
    }

    fn skep(&self, line: &str) -> Result<String> {
        skep(&self.swarm, line)?.ok()
    }
}
