//! The backup world: a store is uploaded and its backups expire, while its disk is reverted, cloned,
//! emptied or loses writes, and uploads are interrupted.
//!
//! The decisions are those of `skep_data_core::lineage`. Data is modelled as the set of its writes.
//!
//! | check | what must hold |
//! |---|---|
//! | `restorable` | some backup has each uploaded write, until the operator gives it up |
//! | `not_less` | a restore that asks no question has all of those writes |
//! | `proven` | the last backup that was proven exists |
//! | `no_false_branch` | crashes and failed uploads start no branch |
//! | `expires` | once every branch is decided, retention keeps only the newest and the proven backup |

use std::collections::BTreeSet;

use skep_api::Time;
use skep_data_core::lineage::{self, Backup, Branch, Choice, Head, Origin, Point, Relation};

use crate::chance::Chance;
use crate::{Report, Setting, Trace, Violation};

/// The retention period. Each tick has one ordinal.
const RETENTION_TICKS: u64 = 25;

type Writes = BTreeSet<u64>;

#[derive(Clone)]
struct Disk {
    writes: Writes,
    origin: Origin,
    /// The last upload of the generation that the running daemon continues.
    chain: Option<Point>,
}

struct Generation {
    point: Point,
    writes: Writes,
    is_proven: bool,
}

struct World {
    tick: u64,
    chance: Chance,
    trace: Trace,
    disk: Disk,
    /// An earlier image of the disk, or the disk of a clone.
    other: Disk,
    /// Whether the disk has had a fault since its last complete snapshot.
    may_branch: bool,
    target: Vec<Generation>,
    branches: Vec<Branch>,
    /// The writes that were uploaded, and not given up.
    owed: Writes,
    proven: Option<u64>,
}

/// Runs the backup world of a seed.
pub fn run_backups(seed: u64, setting: &Setting) -> Report {
    let disk = Disk { writes: Writes::new(), origin: Origin::New, chain: None };
    let mut world = World {
        tick: 0,
        chance: Chance::new(seed),
        trace: Trace::new(Time::ZERO),
        other: disk.clone(),
        disk,
        may_branch: false,
        target: Vec::new(),
        branches: Vec::new(),
        owed: Writes::new(),
        proven: None,
    };
    let end = setting.ticks + 2 * RETENTION_TICKS;
    let violation = (1..=end).find_map(|tick| {
        world.tick = tick;
        let (branches, may_branch) = (world.branches.len(), world.may_branch);
        if tick < setting.ticks {
            world.act();
        } else if tick == setting.ticks {
            world.settle();
        }
        world.sweep();
        let more = [
            ("no_false_branch", may_branch || world.branches.len() == branches),
            ("expires", tick < end || world.target.len() <= 2),
        ];
        let mut checks = world.checks().into_iter().chain(more);
        let failed = checks.find(|it| !it.1 && !setting.without.iter().any(|name| name == it.0))?;
        Some(Violation::new(failed.0, format!("at tick {tick}, with {:?}", world.branches)))
    });
    Report { violation, trace: world.trace }
}

impl World {
    fn act(&mut self) {
        match self.chance.below(100) {
            0..35 => _ = self.disk.writes.insert(self.tick),
            35..70 => self.upload_log(),
            70..80 => self.upload_snapshot(),
            80..84 => self.disk.chain = None,
            84..92 => self.other = Disk { chain: None, ..self.disk.clone() },
            92..96 => self.harm_disk(),
            96 => self.accept(),
            97 => self.restore(),
            _ => {
                let Some(newest) = self.target.last_mut() else { return };
                (newest.is_proven, self.proven) = (true, Some(newest.point.ordinal));
            }
        }
    }

    fn harm_disk(&mut self) {
        (self.disk.chain, self.may_branch) = (None, true);
        let fault = self.chance.pick(&["reverted", "cloned", "emptied", "reinstalled", "cut"]);
        self.note(format_args!("the disk is {fault}"));
        match fault {
            "reverted" => self.disk = self.other.clone(),
            "cloned" => std::mem::swap(&mut self.disk, &mut self.other),
            "emptied" => (self.disk.writes, self.disk.origin) = (Writes::new(), Origin::Emptied),
            "reinstalled" => (self.disk.writes, self.disk.origin) = (Writes::new(), Origin::New),
            _ => (_, self.disk.origin) = (self.disk.writes.pop_last(), Origin::Altered),
        }
    }

    fn upload_snapshot(&mut self) {
        if let Some(head) = self.target.last().map(|it| it.point)
            && let Some(cause) = Head::new(head, Relation::Same).branch(self.disk.origin)
            && self.branches.iter().all(|it| it.after != head.ordinal)
        {
            self.note(format_args!("a branch after {}: {cause:?}", head.ordinal));
            self.branches.push(Branch::new(head.ordinal, None));
        }
        let point = Point::new(self.tick, Time::from_secs(self.tick), 0);
        if self.send(point) {
            let writes = self.disk.writes.clone();
            self.target.push(Generation { point, writes, is_proven: false });
            self.may_branch = false;
        }
    }

    fn upload_log(&mut self) {
        let Some(mut point) = self.disk.chain else { return self.upload_snapshot() };
        point.sequence += 1;
        if self.send(point)
            && let Some(head) = self.target.last_mut()
        {
            (head.point, head.writes) = (point, self.disk.writes.clone());
        }
    }

    /// Returns whether the object is stored. The node may crash before each of its three steps.
    fn send(&mut self, point: Point) -> bool {
        let steps = self.chance.below(20);
        self.note(format_args!("upload of {point:?}: {} of 3 steps", steps.min(3)));
        if steps >= 1 {
            self.disk.origin = Origin::After(point);
        }
        if steps >= 2 {
            self.owed.extend(&self.disk.writes);
        }
        self.disk.chain = (steps >= 3).then_some(point);
        steps >= 2
    }

    /// The operator gives up whatever the newest backup lacks.
    fn accept(&mut self) {
        let Some(newest) = self.target.last() else { return };
        let last = self.branches.last().filter(|it| it.is_open());
        if !last.is_some_and(|it| it.can_be_accepted(newest.point.ordinal)) {
            return;
        }
        self.owed = &self.owed & &newest.writes;
        self.note("the operator accepts");
        self.branches.iter_mut().for_each(|it| it.accepted = it.accepted.or(Some(self.tick)));
    }

    /// The operator restores the data from before the first open branch.
    fn restore(&mut self) {
        let Choice::Refuse(branch) = self.choice() else { return };
        let Some(found) = self.target.iter().find(|it| it.point.ordinal == branch.after) else {
            return;
        };
        self.disk = Disk { writes: found.writes.clone(), origin: Origin::Restored, chain: None };
        self.settle();
    }

    /// The present data is backed up, and accepted.
    fn settle(&mut self) {
        while self.target.last().is_none_or(|it| it.point.ordinal != self.tick) {
            self.upload_snapshot();
        }
        self.accept();
    }

    fn sweep(&mut self) {
        let series = Vec::from_iter(self.target.iter().map(|it| {
            let mut backup = Backup::default();
            (backup.ordinal, backup.is_sound) = (it.point.ordinal, true);
            backup.is_proven = it.is_proven;
            backup
        }));
        let horizon = self.tick.saturating_sub(RETENTION_TICKS);
        let held = lineage::held(&series, &self.branches, horizon);
        for two in series.windows(2) {
            if lineage::is_expired(two[0].ordinal, two[1].ordinal, horizon, &held) {
                self.target.retain(|it| it.point.ordinal != two[0].ordinal);
            }
        }
    }

    fn choice(&self) -> Choice {
        lineage::choose(self.target.last().map_or(0, |it| it.point.ordinal), &self.branches, false)
    }

    fn checks(&self) -> [(&'static str, bool); 3] {
        let is_stored = |write| self.target.iter().rev().any(|it| it.writes.contains(write));
        let is_whole = self.target.last().is_none_or(|it| self.owed.is_subset(&it.writes));
        let exists = |ordinal| self.target.iter().any(|it| it.point.ordinal == ordinal);
        [
            ("restorable", self.owed.iter().all(is_stored)),
            ("not_less", is_whole || self.choice() != Choice::Use),
            ("proven", self.proven.is_none_or(exists)),
        ]
    }

    fn note(&mut self, what: impl std::fmt::Display) {
        self.trace.note(Time::from_secs(self.tick), what);
    }
}
