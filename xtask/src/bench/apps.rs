//! `cargo xtask bench apps [--quick] [PART...]`: the speed of real apps, beside its goals.
//!
//! | part | measures |
//! |---|---|
//! | `waiting` | a Python handler that waits |
//! | `sql` | SQL reads and inserts, against a constant response and key-value writes |
//! | `python` | the start of a second Python app, against the first |
//! | `requests` | request rates against `wasmtime serve`; only this part needs it |
//! | `sources` | Flask, Hono and a static file of 10 kB, against gunicorn, workerd and nginx |
//! | `axum` | an axum server with a PostgreSQL query, against its native build, and its idle memory |
//! | `go` | a Go server with a PostgreSQL query, against its native build |
//! | `size` | the memory of idle tasks, and the binary |
//! | `scale` | SQL and compilation at ten times the size |

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use skep_tests::{Daemon, guest, http};

use super::peer::{self, in_turns, middle, milliseconds, publish, start};
use super::stores::{requests_per_second, wrk};
use super::{axum, go, leave_cache, memory, scale, sources};
use crate::command::repository;
use crate::{guests, install, release, soak};

const PARTS: [&str; 9] =
    ["waiting", "sql", "python", "requests", "sources", "axum", "go", "size", "scale"];
/// Each ratio's sides are measured in turns, so that a drift of the machine affects both.
const ROUNDS: usize = 3;
pub(super) const CONNECTIONS: usize = 32;
const WAITING_CONNECTIONS: usize = 200;
const IDLE_TASKS: usize = 103;

struct Bench {
    binary: PathBuf,
    /// One round and short waits, which shows that it works but gives rough figures.
    is_quick: bool,
    rounds: usize,
}

/// Runs the named parts, or all of them, with the binary in `SKEP_BIN` or else a release build.
pub(crate) fn run(args: &[&str]) -> Result<()> {
    let is_quick = args.contains(&"--quick");
    let named = Vec::from_iter(args.iter().copied().filter(|arg| *arg != "--quick"));
    for part in &named {
        ensure!(PARTS.contains(part), "unknown part `{part}`: choose from {}", PARTS.join(", "));
    }
    let is_chosen = |part: &str| named.is_empty() || named.contains(&part);
    // All that can be missing comes first, so that nothing fails late or interrupts the table.
    if is_chosen("requests") {
        peer::require_wasmtime()?;
        peer::plain()?;
        peer::hono()?;
    }
    if is_chosen("waiting") || is_chosen("python") {
        python_apps()?;
    }
    if is_chosen("sources") {
        sources::install_peers()?;
    }
    if is_chosen("axum") {
        install::test_programs()?;
    }
    if is_chosen("go") {
        go::require_tools()?;
    }
    install::programs(&[("wrk", "wrk")])?;
    if named != ["sources"] {
        guests::build()?;
    }
    let rounds = if is_quick { 1 } else { ROUNDS };
    let bench = Bench { binary: release::build()?, is_quick, rounds };
    println!();
    row("", "measured", "goal", &format!("from (medians of {rounds})"));
    let mut failed = Vec::new();
    for part in PARTS.into_iter().filter(|part| is_chosen(part)) {
        let outcome = match part {
            "waiting" => bench.waiting(),
            "sql" => bench.sql(),
            "python" => bench.second_python_app(),
            "requests" => bench.requests(),
            "sources" => sources::run(&bench.binary, rounds),
            "axum" => axum::run(&bench.binary, rounds),
            "go" => go::run(&bench.binary, rounds),
            "size" => bench.size(),
            _ => scale::run(&bench.binary, rounds),
        };
        if let Err(error) = outcome {
            println!("`{part}` failed: {error:#}");
            failed.push(part);
        }
    }
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    Ok(())
}

impl Bench {
    fn waiting(&self) -> Result<()> {
        let mut daemon = start(&self.binary)?;
        let port = publish(&daemon, &python_apps()?[1], &[])?;
        // The requests of the last second are not counted, so a short run understates the rate.
        let seconds = if self.is_quick { 5 } else { 20 };
        let report = wrk(port, "/wait", WAITING_CONNECTIONS, seconds)?;
        let line = |text: &str| report.lines().find(|line| line.contains(text));
        let all = line(" requests in ").and_then(|line| line.split_whitespace().next());
        let all: f64 = all.with_context(|| format!("no count in the report: {report}"))?.parse()?;
        let failed = line("Non-2xx").and_then(|line| line.split_whitespace().last());
        let failed: f64 = failed.map_or(Ok(0.0), str::parse)?;
        row(
            "Python handler that waits 1 s, 200 connections, requests/s",
            &format!("{:.0}", (all - failed) / f64::from(seconds)),
            "at least 180",
            &format!("{all} responses in {seconds} s, of which {failed} failed"),
        );
        daemon.kill()
    }

    fn sql(&self) -> Result<()> {
        let mut daemon = start(&self.binary)?;
        let table = Table::create(&daemon, Table::ROWS)?;
        // An increment, because SQLite neither writes nor syncs a value that has not changed.
        let paths = [table.read.as_str(), "/", Table::INSERT, "/default/increment/n"];
        let rate = |index: usize| requests_per_second(table.port, paths[index], CONNECTIONS);
        let rates = in_turns(paths.len(), self.rounds, rate)?;
        table.check_inserts(&rates[2])?;
        ratio("SQL read of one row, against a constant response", &rates[0], &rates[1], "0.6");
        ratio("SQL insert, against a key-value write", &rates[2], &rates[3], "0.6");
        daemon.kill()
    }

    fn second_python_app(&self) -> Result<()> {
        let apps = python_apps()?;
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..self.rounds {
            let mut daemon = start(&self.binary)?;
            for (times, wasm) in times.iter_mut().zip(&apps) {
                times.push(milliseconds(|| publish(&daemon, wasm, &[]).map(drop))?);
                times.sort_by(f64::total_cmp);
            }
            daemon.kill()?;
        }
        let [first, second] = times.map(|times| middle(&times));
        row(
            "first response of a second Python app, against the first",
            &format!("{:.2}", second / first),
            "at most 0.3",
            &format!("{second:.0} and {first:.0} ms"),
        );
        Ok(())
    }

    fn requests(&self) -> Result<()> {
        let (hello, plain) = (guest("hello-http")?, peer::plain()?);
        let version = peer::version()?;
        for (what, wasm, reuse, goal) in [
            ("Rust hello world, fresh", &hello, false, "1.3"),
            ("Rust hello world, reused", &hello, true, "1.1"),
            ("Rust without reads, fresh", &plain, false, "1.3"),
            ("Rust without reads, reused", &plain, true, "1.1"),
            ("JavaScript (Hono), fresh", &peer::hono()?, false, "1.0"),
        ] {
            let (own, peer, pool) =
                peer::rates(&self.binary, wasm, (reuse, CONNECTIONS), self.rounds)?;
            ratio(&format!("{what} instances, against wasmtime"), &own, &peer, goal);
            row("", "", "", &format!("{version}, whose fastest pool {pool}"));
        }
        Ok(())
    }

    fn size(&self) -> Result<()> {
        leave_cache(&self.binary)?;
        let mut daemon = start(&self.binary)?;
        let flags = ["--name=web", &format!("--replicas={IDLE_TASKS}")];
        let port = publish(&daemon, &guest("hello-http")?, &flags)?;
        daemon.wait_running("web", IDLE_TASKS)?;
        // Sequential requests go to each task in turn.
        (0..IDLE_TASKS).try_for_each(|_| http::get(port, "/").map(drop))?;
        let idle = if self.is_quick { 5 } else { 65 };
        std::thread::sleep(Duration::from_secs(idle));
        let memory = memory(&daemon)?;
        row(
            "PSS of a manager with 103 idle tasks, MB",
            &format!("{:.1}", memory.pss_kb / 1000.0),
            "at most 40",
            &format!("{:.1} MB anonymous, after {idle} s", memory.anonymous_kb / 1000.0),
        );
        let megabytes = self.binary.metadata()?.len() as f64 / 1e6;
        row("binary, MB", &format!("{megabytes:.1}"), "", "");
        daemon.kill()
    }
}

/// A service that runs the SQL in its path, and has a table of 100-byte rows.
pub(super) struct Table {
    pub(super) port: u16,
    rows: usize,
    /// The path that reads a random row.
    pub(super) read: String,
    pub(super) fill_ms: f64,
}

impl Table {
    pub(super) const ROWS: usize = 100_000;
    pub(super) const INSERT: &str = "/default/sql/INSERT+INTO+t(v)+VALUES(hex(randomblob(50)))";

    pub(super) fn create(daemon: &Daemon, rows: usize) -> Result<Self> {
        let port = publish(daemon, &guest("store-client")?, &[])?;
        // A path cannot have `%` or `/`.
        let factor = rows as f64 / f64::from(1 << 24);
        let id = format!("CAST((random()&16777215)*{factor}+AS+INT)");
        let read = format!("/default/sql/SELECT+v+FROM+t+WHERE+id=(SELECT+{id})");
        let mut table = Self { port, rows, read, fill_ms: 0.0 };
        table.expect("CREATE TABLE t(id INTEGER PRIMARY KEY,v)", "")?;
        let numbers = format!("WITH n(i) AS (SELECT 0 UNION ALL SELECT i-1 FROM n LIMIT {rows})");
        let fill = format!("{numbers} INSERT INTO t SELECT -i,hex(randomblob(50)) FROM n");
        table.fill_ms = milliseconds(|| table.expect(&fill, ""))?;
        let row = http::get(port, &table.read)?.body;
        ensure!(row.starts_with("Value::Text("), "a read returned {row:?}");
        Ok(table)
    }

    /// Runs a statement, and checks its result.
    pub(super) fn expect(&self, statement: &str, expected: &str) -> Result<()> {
        let path = format!("/default/sql/{}", statement.replace(' ', "+"));
        let result = http::get(self.port, &path)?.body;
        ensure!(result == expected, "`{statement}` returned {result:?}");
        Ok(())
    }

    /// The guest responds with status 200 even if its statement fails, so this counts the rows.
    pub(super) fn check_inserts(&self, rates: &[f64]) -> Result<()> {
        // Each rate is from two seconds.
        let last = self.rows + (1.9 * rates.iter().sum::<f64>()) as usize;
        self.expect(&format!("SELECT count(*) FROM t WHERE id={last}"), "Value::Integer(1)")
    }
}

/// Two different apps from one toolchain. The second waits at `/wait`.
fn python_apps() -> Result<[PathBuf; 2]> {
    let build = |source: &str, name| soak::apps::python(&repository().join(source), name);
    Ok([
        build("tests/apps/released/python/app.py", "python-template")?,
        build("tests/apps/python-waiter/app.py", "python-waiter")?,
    ])
}

pub(super) fn ratio(what: &str, own: &[f64], other: &[f64], goal: &str) {
    let own = middle(own);
    let other = middle(other);
    let detail = format!("{own:.0} and {other:.0} requests/s");
    row(what, &format!("{:.2}", own / other), &format!("at least {goal}"), &detail);
}

pub(super) fn row(what: &str, measured: &str, goal: &str, detail: &str) {
    println!("{}", format!("{what:60} {measured:>8}  {goal:13} {detail}").trim_end());
}
