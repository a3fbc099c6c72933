//! The fourth part of `cargo xtask bench stores`: what a small edit of a large volume uploads, and
//! how a backup's memory grows with the data. It runs a manager and a worker that has the data.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use skep_tests::swarm::Swarm;
use skep_tests::{Setup, files_below, memory_kb};

use super::protection::{WORKER, skep};

pub(super) const PARTS: [&str; 2] = ["edit", "memory"];
const STORE: &str = "service:app/default";
/// The size of a chunk varies with its content, so several places are edited, one at a time.
const EDITS: u64 = 3;
/// The rows of one statement, each of which fills a page.
const BATCH_ROWS: usize = 250;

pub(super) fn run(setup: &Setup, parts: &[&str], megabytes: usize) -> Result<()> {
    let mut swarm = Swarm::form_with(1, 1, setup, &[])?;
    swarm["m1"].load("store-client", "app:1")?;
    let create = concat!(
        "service create --name app --constraint node.role==worker --mount src=data,dst=/data ",
        r#"-l skep.backup_volumes=data -l skep.stores={"default":{"size":"2GB"}} app:1"#
    );
    skep(&swarm, &Vec::from_iter(create.split(' ')))?;
    skep(&swarm, &["store", "create", "--node", WORKER, STORE])?;
    skep(&swarm, &["store", "sql", STORE, "CREATE TABLE t (body)"])?;
    let recipient = skep(&swarm, &["backup", "keygen", "-o", "key"])?;
    let file = swarm[WORKER].data().join("worker/volumes/data/_data/file");
    let (mut peaks, mut target) = (Vec::new(), PathBuf::new());
    for added in [megabytes / 10, megabytes - megabytes / 10] {
        let mut noise = File::open("/dev/urandom")?.take(added as u64 * 1_000_000);
        io::copy(&mut noise, &mut File::options().create(true).append(true).open(&file)?)?;
        if parts.contains(&"memory") {
            grow_store(&swarm, added)?;
        }
        // A new target needs a full backup of everything.
        target = swarm["m1"].dir().join(format!("backups-{}", peaks.len()));
        peaks.push(back_up(&swarm, &target, recipient.trim())?);
    }
    if parts.contains(&"memory") {
        let sizes = format!("{} MB and {megabytes} MB", megabytes / 10);
        println!("peak RSS of a backup of a store and a volume of {sizes} each (goal: 1.5)");
        for (index, process) in ["leader", "node"].into_iter().enumerate() {
            let (small, large) = (peaks[0][index], peaks[1][index]);
            println!("  {process}: {small:.1} MB and {large:.1} MB, {:.2}", large / small);
        }
    }
    if parts.contains(&"edit") {
        skep(
            &swarm,
            &["backup", "enable", &target.to_string_lossy(), "--recipient", recipient.trim()],
        )?;
        edit(&swarm, &file, &target)?;
    }
    ["m1", WORKER].into_iter().try_for_each(|node| swarm[node].kill())
}

fn grow_store(swarm: &Swarm, megabytes: usize) -> Result<()> {
    let insert = format!(
        "WITH n (i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n LIMIT {BATCH_ROWS}) \
         INSERT INTO t SELECT randomblob(4000) FROM n;"
    );
    for first in (0..megabytes).step_by(10) {
        skep(swarm, &["store", "sql", STORE, &insert.repeat((megabytes - first).min(10))])?;
    }
    Ok(())
}

/// Returns the peak RSS in MB of the leader, which relays the data, and of the worker.
fn back_up(swarm: &Swarm, target: &Path, recipient: &str) -> Result<[f64; 2]> {
    let daemons = [swarm["m1"].pid()?, swarm[WORKER].pid()?];
    for daemon in daemons {
        // This resets the peak to the present RSS.
        fs::write(format!("/proc/{daemon}/clear_refs"), "5")?;
    }
    skep(swarm, &["backup", "enable", &target.to_string_lossy(), "--recipient", recipient])?;
    skep(swarm, &["backup", "now"])?;
    let peaks_kb = [memory_kb(daemons[0], "VmHWM")?, memory_kb(daemons[1], "VmHWM")?];
    skep(swarm, &["backup", "disable"])?;
    Ok(peaks_kb.map(|kb| kb as f64 / 1024.0))
}

/// Compares what each edit adds to the volume's snapshots and to a repository of restic.
fn edit(swarm: &Swarm, path: &Path, target: &Path) -> Result<()> {
    let repository = swarm["m1"].dir().join("restic");
    let restic = |args: &[&str]| {
        let mut restic = Command::new("restic");
        restic.args(["--quiet", "--no-cache", "--repo"]).arg(&repository).args(args);
        let done = restic.env("RESTIC_PASSWORD", "benchmark").output()?;
        ensure!(done.status.success(), "restic failed: {}", String::from_utf8_lossy(&done.stderr));
        Ok(())
    };
    let back_up_both = || -> Result<[u64; 2]> {
        skep(swarm, &["backup", "now"])?;
        restic(&["backup", &path.to_string_lossy()])?;
        Ok([bytes_below(target, "/snapshots/volume/")?, bytes_below(&repository, "")?])
    };
    restic(&["init"])?;
    let (before, file) = (back_up_both()?, File::options().read(true).write(true).open(path)?);
    let (size, mut after) = (file.metadata()?.len(), before);
    for at in (1..=EDITS).map(|number| size * number / (EDITS + 1)) {
        let mut byte = [0];
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[!byte[0]], at)?;
        after = back_up_both()?;
    }
    let [own, peer] = [0, 1].map(|index| (after[index] - before[index]) / EDITS);
    println!(
        "uploaded for a one-byte edit of {} MB: {own} bytes, {:.3} % (goal: 1 %); restic {peer} \
         bytes, {:.2} (goal: 2)",
        size / 1_000_000,
        100.0 * own as f64 / size as f64,
        own as f64 / peer as f64
    );
    Ok(())
}

/// The size of the files whose path contains `part`.
fn bytes_below(directory: &Path, part: &str) -> Result<u64> {
    let files =
        files_below(directory)?.into_iter().filter(|it| it.to_string_lossy().contains(part));
    files.map(|file| Ok(file.metadata()?.len())).sum()
}
