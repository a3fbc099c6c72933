//! The third part of `cargo xtask bench stores`: what restoring a large store, and catching up with
//! it, cost.

use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use skep_tests::swarm::Swarm;
use skep_tests::{Setup, memory_kb, wait_for};

use super::protection::{MANAGERS, PORT, WORKER, create, skep, stop, store_leader};

pub(super) const PARTS: [&str; 2] = ["restore", "catch-up"];
const STORE: &str = "service:app/default";
/// Each row fills a page.
const PAGE_BYTES: usize = 4096;
/// The rows of one statement, which must end within the time limit of a call.
const BATCH_ROWS_MAX: usize = 2500;
/// So many changes outgrow the 128 MiB of log that are kept for an absent member.
const REWRITTEN_BYTES: usize = 200 << 20;
const SAMPLE_PERIOD: Duration = Duration::from_millis(10);

pub(super) fn run(setup: &Setup, parts: &[&str], megabytes: usize) -> Result<()> {
    let mut swarm = Swarm::form_with(3, 1, setup, &[])?;
    swarm["m1"].load("store-client", "app:1")?;
    let stores = r#"{"default": {"replicated": true, "size": "2GB"}}"#;
    create(&swarm, "app", PORT, stores, "--constraint=node.role==worker")?;
    store_leader(&swarm)?;
    sql(&swarm, "CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, body)")?;
    let recipient = skep(&swarm, &["backup", "keygen", "-o", "key"])?;
    let (rows, mut peaks) = (megabytes * 1_000_000 / PAGE_BYTES, Vec::new());
    for added in [0..rows / 10, rows / 10..rows] {
        grow(&swarm, &added)?;
        if parts.contains(&"restore") {
            peaks.push(restore(&swarm, recipient.trim(), added.end)?);
        }
    }
    if let [small, large] = peaks[..] {
        println!("peak RSS of a restore of {} MB and {megabytes} MB (goal: 1.5)", megabytes / 10);
        for ((process, small), large) in ["client", "leader", "node"].iter().zip(small).zip(large) {
            println!("  {process}: {small:.1} MB and {large:.1} MB, {:.2}", large / small);
        }
    }
    if parts.contains(&"catch-up") {
        let share = 100.0 * catch_up(&mut swarm, rows)? as f64 / (rows * PAGE_BYTES) as f64;
        println!("sent to a member that missed 1 % of {megabytes} MB: {share:.1} % (goal: 5 %)");
    }
    stop(swarm)
}

fn grow(swarm: &Swarm, rows: &Range<usize>) -> Result<()> {
    for first in rows.clone().step_by(BATCH_ROWS_MAX) {
        let count = BATCH_ROWS_MAX.min(rows.end - first);
        let insert = format!(
            "WITH n (i) AS (VALUES ({first}) UNION ALL SELECT i + 1 FROM n LIMIT {count}) \
             REPLACE INTO t SELECT i, randomblob(4000) FROM n"
        );
        sql(swarm, &insert)?;
    }
    wait_for_copies(swarm, "3/3")
}

/// Backs the store up, and restores it on the worker. Returns the peak RSS in MB of the client, of
/// the leader, which relays the data, and of the worker.
fn restore(swarm: &Swarm, recipient: &str, rows: usize) -> Result<[f64; 3]> {
    let (target, copy) = (swarm["m1"].dir().join(rows.to_string()), "restored/default");
    skep(swarm, &["backup", "enable", &target.to_string_lossy(), "--recipient", recipient])?;
    skep(swarm, &["backup", "now"])?;
    skep(swarm, &["backup", "disable"])?;
    let (leader, node) = (swarm[&swarm.wait_leader(&MANAGERS)?].pid()?, swarm[WORKER].pid()?);
    for daemon in [leader, node] {
        // This resets the peak to the present RSS.
        std::fs::write(format!("/proc/{daemon}/clear_refs"), "5")?;
    }
    let mut client = swarm["m1"].client();
    client.args(["restore", "store", STORE, "--key-file", "key", "--as", copy, "--node", WORKER]);
    let mut client = client.current_dir(swarm["m1"].dir()).stdout(Stdio::null()).spawn()?;
    let mut client_kb = 0;
    while client.try_wait()?.is_none() {
        // It fails once the process has ended.
        client_kb = memory_kb(client.id(), "VmHWM").unwrap_or(client_kb);
        std::thread::sleep(SAMPLE_PERIOD);
    }
    ensure!(client.wait()?.success(), "the restore failed");
    let peaks_kb = [client_kb, memory_kb(leader, "VmHWM")?, memory_kb(node, "VmHWM")?];
    let query = "SELECT count(*) AS n FROM t";
    let count = skep(swarm, &["store", "sql", "--format", "{{.n}}", copy, query])?;
    ensure!(count.trim() == rows.to_string(), "{count} of {rows} rows were restored");
    skep(swarm, &["store", "rm", "--force", copy])?;
    Ok(peaks_kb.map(|kb| kb as f64 / 1024.0))
}

/// Counts all bytes that a member receives after it has missed changes to every hundredth page.
fn catch_up(swarm: &mut Swarm, rows: usize) -> Result<u64> {
    let member = if store_leader(swarm)? == "m2" { "m3" } else { "m2" };
    let before = swarm[member].received_bytes()?;
    swarm[member].stop()?;
    wait_for_copies(swarm, "2/3")?;
    let changed = rows / 100;
    let update = format!(
        "WITH n (i) AS (VALUES (0) UNION ALL SELECT i + 100 FROM n LIMIT {changed}) \
         UPDATE t SET body = randomblob(4000) WHERE id IN n"
    );
    (0..REWRITTEN_BYTES).step_by(changed * PAGE_BYTES).try_for_each(|_| sql(swarm, &update))?;
    swarm[member].restart()?;
    wait_for_copies(swarm, "3/3")?;
    let received = swarm[member].received_bytes()? - before;
    ensure!(received >= changed as u64 * 4000, "3/3 was shown after only {received} bytes");
    Ok(received)
}

/// Repeats a statement until it succeeds, because bulk writes to one disk can cause an election.
fn sql(swarm: &Swarm, statement: &str) -> Result<()> {
    wait_for(statement, || skep(swarm, &["store", "sql", STORE, statement]), |_| true).map(drop)
}

fn wait_for_copies(swarm: &Swarm, wanted: &str) -> Result<()> {
    let filter = format!("name={STORE}");
    let copies = || skep(swarm, &["store", "ls", "--filter", &filter, "--format", "{{.Copies}}"]);
    wait_for("the copies", copies, |copies| copies.trim() == wanted).map(drop)
}
