//! `cargo xtask test`: every check that a change must pass, and `fix`.

mod binaries;
mod counts;

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use self::binaries::{Build, TestBinary};
use self::counts::Counts;
use crate::command::{self, cargo, repository};
use crate::skips::Skips;
use crate::{guests, install, scripts, third_party};

/// Workspaces beside the main one; their code is tested on the host as well.
const GUEST_WORKSPACES: [&str; 2] = ["samples", "tests/guests"];

/// How many seeds the simulator runs. Unoptimised, one takes seconds, so `soak sim` runs the rest.
const SEEDS: &str = "50";

/// Names a directory with other projects' compose test files, for the optional corpus tests.
const CORPUS: &str = "SKEP_COMPOSE_CORPUS";

/// Selects the daemon without a compiler. With `--workspace`, it shares most dependencies with the tests.
pub(crate) const WORKER_BUILD: [&str; 6] =
    ["--workspace", "--bin", "skep", "--no-default-features", "--features", "skep-cli/worker"];

/// Selects the client-only build in the same way. `skep-edge` would add the daemon to it.
const CLIENT_BUILD: [&str; 7] = [
    "--workspace",
    "--exclude=skep-edge",
    "--bin",
    "skep",
    "--no-default-features",
    "--features",
    "skep-cli/client",
];

/// The niceness of the checks that run beside the tests.
const LOWEST_PRIORITY: i32 = 19;

/// Runs everything. Only a failure to format, install or build ends the run early.
pub(crate) fn run() -> Result<()> {
    part("formatting", format_check)?;
    let (skips, Build { binaries, warnings }) = prepare()?;
    // Tests with real processes leave the cores idle for much of their time.
    let (mut counts, mut own) = (Counts::default(), Counts::default());
    let (tested, checked) = concurrently(
        || {
            let all = part("tests", || binaries::run(&binaries, &[], &skips, &mut counts));
            all.and(part("compose corpus", || corpus(&binaries, &skips, &mut counts)))
        },
        || other_checks(&warnings, &mut own),
    );
    counts.add(own);
    print!("{skips}");
    println!("\n{} passed, {} failed, {} skipped", counts.passed, counts.failed, counts.skipped);
    match (tested, checked) {
        (Err(tested), Err(checked)) => Err(tested.context(format!("{checked:#}; and"))),
        (tested, checked) => tested.and(checked),
    }
}

/// Runs the workspace's tests whose names contain one of the filters.
///
/// It selects the same packages and features as [`run`], so neither rebuilds what the other built.
pub(crate) fn run_matching(filters: &[&str]) -> Result<()> {
    let mut counts = Counts::default();
    let (skips, Build { binaries, .. }) = prepare()?;
    let tested = part("tests", || binaries::run(&binaries, filters, &skips, &mut counts));
    print!("{skips}");
    println!("\n{} passed, {} failed", counts.passed, counts.failed);
    tested?;
    ensure!(
        counts.passed > 0,
        "no test that can run here has `{}` in its name",
        filters.join("` or `")
    );
    Ok(())
}

/// Builds the daemon and all test binaries.
pub(crate) fn build() -> Result<()> {
    binaries::build().map(drop)
}

/// Installs the tests' prerequisites, and builds the tests and their guests.
fn prepare() -> Result<(Skips, Build)> {
    // Installing mostly waits for downloads, and the workspace's build needs none of it.
    let (build, skips) = concurrently(
        || part("build", binaries::build),
        || {
            install_tools()?;
            let skips = Skips::find()?;
            part("guests", || guests::build().and_then(|_| third_party::small()))?;
            anyhow::Ok(skips)
        },
    );
    Ok((skips?, build?))
}

/// Runs `second` on a thread of its own.
fn concurrently<A, B: Send>(
    first: impl FnOnce() -> A,
    second: impl FnOnce() -> B + Send,
) -> (A, B) {
    std::thread::scope(|scope| {
        let second = scope.spawn(second);
        (first(), second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// The checks that only compute. They use the CPU time that the tests leave.
fn other_checks(warnings: &BTreeSet<String>, counts: &mut Counts) -> Result<()> {
    // On Linux, this affects only the calling thread, and the threads and processes that it starts.
    rustix::process::nice(LOWEST_PRIORITY).context("cannot lower the priority of the lints")?;
    // Linting is a chain of crates, which uses only one core.
    let (with_cargo, others) = concurrently(
        || {
            [
                part("lints of the other builds", lints),
                part("tests of the samples", || {
                    counts.run(guest_cargo("samples").args(["test", "--quiet"]))
                }),
                part("examples in doc comments", || {
                    counts.run(workspace_cargo("test").arg("--doc"))
                }),
            ]
        },
        || [part("JavaScript and Python", scripts::check), part("simulator", simulator)],
    );
    let linted = part("lints", || {
        ensure!(warnings.is_empty(), "\n{}", String::from_iter(warnings.iter().cloned()));
        Ok(())
    });
    with_cargo.into_iter().chain(others).chain([linted]).collect()
}

fn install_tools() -> Result<()> {
    part("programs the tests need", || {
        if let Err(error) = install::test_programs() {
            println!("some programs could not be installed: {error:#}");
        }
        install::python_packages()?;
        install::javascript()
    })
}

/// Runs the corpus tests, which the main run counted as ignored.
fn corpus(binaries: &[TestBinary], skips: &Skips, counts: &mut Counts) -> Result<()> {
    if std::env::var_os(CORPUS).is_none() {
        println!("optional, and not run: {CORPUS} is not set");
        return Ok(());
    }
    let mut own = Counts::default();
    let compose = binaries.iter().filter(|binary| binary.is_in("lib/compose"));
    let result = binaries::run(compose, &["--quiet", "--ignored", "corpus"], skips, &mut own);
    counts.passed += own.passed;
    counts.failed += own.failed;
    counts.skipped = counts.skipped.saturating_sub(own.passed + own.failed);
    result
}

/// Checks that the simulator finds nothing in [`SEEDS`] seeds.
fn simulator() -> Result<()> {
    let binary = command::target_dir()?.join("debug/sim");
    command::run(Command::new(binary).args(["--seeds", SEEDS]))
}

/// Applies every automatic correction.
pub(crate) fn fix() -> Result<()> {
    run_all(&["fmt", "--all"], &[])?;
    let clippy = ["clippy", "--fix", "--allow-dirty", "--allow-staged", "--all-targets"];
    command::run(tool().args(clippy).arg("--workspace"))?;
    let swarm = ["clippy", "--fix", "--allow-dirty", "--allow-staged", "--workspace"];
    command::run(tool().args(swarm).args(["--test", "swarm"]))?;
    run_all(&["fmt", "--all"], &[])?;
    // Snapshot expectations are only in unit tests, not in process tests.
    let renew = ["test", "--workspace", "--exclude", "skep-tests", "--no-fail-fast"];
    command::run(tool().args(renew).env("UPDATE_EXPECT", "1"))
}

fn format_check() -> Result<()> {
    run_all(&["fmt", "--all", "--check"], &[])
}

/// Lints what the build of the tests does not cover.
fn lints() -> Result<()> {
    let deny = ["--", "-D", "warnings"];
    for workspace in GUEST_WORKSPACES {
        let clippy = ["clippy", "--quiet", "--workspace", "--all-targets"];
        run_in(&mut guest_cargo(workspace), &clippy, &deny)?;
    }
    // `soak client` and `soak worker` run these builds.
    run_in(tool().args(["clippy", "--quiet"]), &CLIENT_BUILD, &deny)?;
    run_in(tool().args(["clippy", "--quiet"]), &WORKER_BUILD, &deny)
}

/// Runs cargo with those arguments in every workspace.
fn run_all(args: &[&str], last: &[&str]) -> Result<()> {
    run_in(&mut tool(), args, last)?;
    GUEST_WORKSPACES
        .iter()
        .try_for_each(|workspace| run_in(&mut guest_cargo(workspace), args, last))
}

fn run_in(cargo: &mut Command, args: &[&str], last: &[&str]) -> Result<()> {
    command::run(cargo.args(args).args(last))
}

/// A cargo command that shares the build of the tests.
///
/// Clippy is that build's compiler, so no crate is analysed a second time for its lints. The
/// simulator's planted bugs are part of it too: each is off until a test's thread switches it on.
pub(crate) fn workspace_cargo(subcommand: &str) -> Command {
    let mut command = tool();
    command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    command.args([subcommand, "--quiet", "--workspace", "--features", "sim/planted-bugs"]);
    command
}

/// Cargo in the main workspace, with colours if the output is a terminal.
fn tool() -> Command {
    let seen = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let mut command = cargo();
    command.env("CARGO_TERM_COLOR", if seen { "always" } else { "never" });
    with_test_settings(&mut command);
    command
}

/// Sets the variables that every test runs with.
fn with_test_settings(command: &mut Command) {
    // Test errors give the actual and expected state, and the test's name locates them.
    command.env("RUST_LIB_BACKTRACE", "0");
    // The same tree gives the same verdict. `soak fuzz` explores other seeds.
    command.env("PROPTEST_RNG_SEED", std::env::var_os("PROPTEST_RNG_SEED").unwrap_or("1".into()));
}

/// Cargo in a guest workspace, for the host, with a target directory outside it.
fn guest_cargo(workspace: &str) -> Command {
    let mut command = tool();
    command
        .current_dir(repository().join(workspace))
        .env("CARGO_TARGET_DIR", repository().join("target/guests/host"));
    command
}

/// Runs one part and prints how long it took.
fn part<T>(name: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    println!("\n== {name}");
    let start = Instant::now();
    let done = work().with_context(|| format!("{name} failed"));
    let end = if done.is_ok() { "done" } else { "FAILED" };
    println!("== {name}: {end} in {:.1} s", start.elapsed().as_secs_f32());
    done
}
