//! `cargo xtask test`: every check that a change must pass, and `fix`.

mod binaries;
mod changed;
mod costs;
mod counts;
mod durations;
mod idle;
mod queue;
mod slow;

use std::fs;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cargo_metadata::{Metadata, MetadataCommand, Package};

use self::binaries::{Build, SWARM, Test};
use self::costs::part;
use self::counts::Counts;
use self::durations::Durations;
use self::queue::Queue;
use crate::command::{self, cargo, repository};
use crate::skips::Skips;
use crate::toolchain::Toolchain;
use crate::{guests, install, scripts, third_party};

/// How many seeds the simulator runs. Unoptimised, one takes seconds, so `soak sim` runs the rest.
const SEEDS: u32 = 10;
const SLOW_SEEDS: u32 = 50;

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

/// Gives the packages that a command selects the features that they have with `--workspace`.
const WORKSPACE_FEATURES: [&str; 3] =
    ["--package=skep-cli", "--package=xtask", "--features=xtask/workspace-features"];

/// Compiles and lints the workspace's crates.
const COMPILER: &str = "xtask/compiler.sh";

/// Makes clippy's warnings errors.
const DENY: [&str; 3] = ["--", "-D", "warnings"];

/// The niceness of the checks that run beside the tests.
const LOWEST_PRIORITY: i32 = 19;

/// The checks other than the workspace's tests, formatting and the lints of its main build.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Check {
    OtherBuilds,
    Reference,
    Guests,
    DocTests,
    Scripts,
    Simulator { seeds: u32 },
}

impl Check {
    /// The other builds have other features, so cargo checks nearly every dependency again.
    const SLOW: [Self; 3] =
        [Self::OtherBuilds, Self::Reference, Self::Simulator { seeds: SLOW_SEEDS }];

    const USUAL: [Self; 4] =
        [Self::Guests, Self::DocTests, Self::Scripts, Self::Simulator { seeds: SEEDS }];

    fn name(self) -> String {
        match self {
            Self::OtherBuilds => "lints of the client and worker builds".to_owned(),
            Self::Reference => "transcripts of wasmtime-wasi".to_owned(),
            Self::Guests => "lints and tests of the guests".to_owned(),
            Self::DocTests => "examples in doc comments".to_owned(),
            Self::Scripts => "lints of the scripts".to_owned(),
            Self::Simulator { seeds } => format!("{seeds} seeds of the simulator"),
        }
    }

    fn run(self, workspace: &Metadata, counts: &mut Counts) -> Result<()> {
        part(&self.name(), || match self {
            Self::OtherBuilds => lint_other_builds(),
            Self::Reference => {
                command::run(workspace_cargo("build").args(["--example", "reference"]))?;
                let binary = workspace.target_directory.join("debug/examples/reference");
                command::run(&mut Command::new(binary))
            }
            Self::Guests => {
                let linted = lint_guests();
                test_samples(counts).and(linted)
            }
            Self::DocTests => doc_tests(workspace, counts),
            Self::Scripts => scripts::check(),
            Self::Simulator { seeds } => {
                let binary = workspace.target_directory.join("debug/sim");
                command::run(Command::new(binary).args(["--seeds", &seeds.to_string()]))
            }
        })
    }
}

/// The built workspace, and what this machine cannot run.
struct Prepared {
    workspace: Metadata,
    skips: Skips,
    build: Build,
}

/// Runs everything except the slow tests. Only a failure to format, install or build, or a guest's lint, ends the run early.
pub(crate) fn run() -> Result<()> {
    costs::record_start();
    let (formatted, prepared) = concurrently(|| part("formatting", format_check), prepare);
    let prepared = formatted.and(prepared)?;
    let tests = prepared.build.tests()?;
    let durations = Durations::load(&tests);
    let (tests, slow) = slow::split(tests)?;
    if std::env::var_os(CORPUS).is_none() {
        println!("\nthe compose corpus is optional, and is not run: {CORPUS} is not set");
    }
    let (mut counts, result) = prepared.check(tests, durations, &Check::USUAL);
    costs::report();
    println!(
        "\n{} slow tests and the lints of the other builds are left to `cargo xtask soak slow`",
        slow.len()
    );
    counts.skipped += slow.len() as u64;
    println!("\n{} passed, {} failed, {} skipped", counts.passed, counts.failed, counts.skipped);
    result
}

/// Runs the tests and checks that [`run`] leaves out for their cost.
pub(crate) fn run_slow() -> Result<()> {
    costs::record_start();
    let prepared = prepare()?;
    let tests = prepared.build.tests()?;
    let durations = Durations::load(&tests);
    let (counts, result) = prepared.check(slow::split(tests)?.1, durations, &Check::SLOW);
    costs::report();
    println!("\n{} passed, {} failed, {} skipped", counts.passed, counts.failed, counts.skipped);
    result
}

/// Runs the checks that the differences from the commit `base` call for, and says which it left out.
pub(crate) fn run_changed(base: &str) -> Result<()> {
    let files = changed::files_since(base)?;
    if files.is_empty() {
        println!(
            "Nothing was checked: no file differs from {base}. Name an earlier commit as the base."
        );
        return Ok(());
    }
    let (formatted, prepared) = concurrently(|| part("formatting", format_check), prepare);
    let prepared = prepared?;
    let tests = prepared.build.tests()?;
    let durations = Durations::load(&tests);
    let tests = Vec::from_iter(tests.into_iter().filter(is_wanted));
    let crates = changed::crates(&prepared.workspace);
    let selection = changed::select(&files, &crates, tests, &durations);
    let (counts, result) = prepared.check(selection.run.clone(), durations, &selection.checks);
    let result = result.and(crate::soak::recipes::run_changed(base, &files));
    print!("\nFiles that differ from {base}: {}\n{selection}", files.len());
    println!("\n{} passed, {} failed, {} skipped", counts.passed, counts.failed, counts.skipped);
    result.and(formatted)
}

/// Runs the workspace's tests whose names contain one of the filters.
///
/// It selects the same packages and features as [`run`], so neither rebuilds what the other built.
pub(crate) fn run_matching(filters: &[&str]) -> Result<()> {
    let prepared = prepare()?;
    let mut tests = prepared.build.tests()?;
    let (durations, mut counts) = (Durations::load(&tests), Counts::default());
    tests.retain(|test| filters.iter().any(|filter| test.name.contains(filter)));
    let tested = prepared.test(tests, durations, &mut counts);
    print!("{}", prepared.skips);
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
    binaries::build(&command::workspace()?).map(drop)
}

/// Installs the tests' prerequisites, and builds the tests and their guests.
fn prepare() -> Result<Prepared> {
    let workspace = command::workspace()?;
    // Installing mostly waits for downloads, and the workspace's build needs none of it.
    let (build, skips) = concurrently(
        || part("build", || binaries::build(&workspace)),
        || {
            install_tools()?;
            let skips = Skips::find()?;
            part("guests", || guests::build_and_lint().and_then(|()| third_party::small()))?;
            anyhow::Ok(skips)
        },
    );
    Ok(Prepared { skips: skips?, build: build?, workspace })
}

impl Prepared {
    /// Runs the tests, and the checks beside them.
    fn check(
        &self,
        tests: Vec<Test<'_>>,
        durations: Durations,
        checks: &[Check],
    ) -> (Counts, Result<()>) {
        let (mut counts, mut own) = (Counts::default(), Counts::default());
        let (tested, checked) = concurrently(
            || self.test(tests, durations, &mut counts),
            || self.other_checks(checks, &mut own),
        );
        counts.add(own);
        print!("{}", self.skips);
        let result = match (tested, checked) {
            (Err(tested), Err(checked)) => Err(tested.context(format!("{checked:#}; and"))),
            (tested, checked) => tested.and(checked),
        };
        (counts, result)
    }

    /// Runs those of the tests that can run here, and counts the others as skipped.
    fn test(
        &self,
        mut tests: Vec<Test<'_>>,
        mut durations: Durations,
        counts: &mut Counts,
    ) -> Result<()> {
        let is_skipped = |test: &Test<'_>| {
            self.skips.has(&test.name) || (test.binary.name == SWARM && self.skips.has_swarms())
        };
        let skipped = tests.extract_if(.., |test| !is_wanted(test) || is_skipped(test));
        counts.skipped += skipped.count() as u64;
        if slow::has_any(&tests)? {
            part("compilers of the slow tests", install::compilers)?;
        }
        part("tests", || {
            let tested = Queue::new(&self.skips.arguments())?.run(tests, &mut durations, counts);
            tested.and(durations.save())
        })
    }

    fn other_checks(&self, checks: &[Check], counts: &mut Counts) -> Result<()> {
        let run = |checks: Vec<Check>| {
            let mut counts = Counts::default();
            let results = checks.into_iter().map(|check| check.run(&self.workspace, &mut counts));
            (Vec::from_iter(results), counts)
        };
        // Linting is a chain of crates, which uses only one core.
        let (without_cargo, with_cargo) =
            checks.iter().partition(|it| matches!(it, Check::Scripts | Check::Simulator { .. }));
        // The checks with cargo keep their priority, because tests wait for its lock on the guests' build.
        // On Linux, `nice` affects only the calling thread, and the threads and processes that it starts.
        let lowered = || rustix::process::nice(LOWEST_PRIORITY).map(|_| run(without_cargo));
        let (first, second) = concurrently(|| run(with_cargo), lowered);
        let second = second.context("cannot lower the priority of the lints")?;
        counts.add(first.1);
        counts.add(second.1);
        let warnings = &self.build.warnings;
        let linted = part("lints", || {
            ensure!(warnings.is_empty(), "\n{}", String::from_iter(warnings.iter().cloned()));
            Ok(())
        });
        first.0.into_iter().chain(second.0).chain([linted]).collect()
    }
}

/// Of the ignored tests, only those of the compose corpus run, if it is there.
fn is_wanted(test: &Test<'_>) -> bool {
    let is_corpus = test.binary.directory == "lib/compose" && test.name.contains("corpus");
    !test.is_ignored || (is_corpus && std::env::var_os(CORPUS).is_some())
}

/// Runs `second` on a thread of its own.
pub(crate) fn concurrently<A, B: Send>(
    first: impl FnOnce() -> A,
    second: impl FnOnce() -> B + Send,
) -> (A, B) {
    std::thread::scope(|scope| {
        let second = scope.spawn(second);
        (first(), second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn install_tools() -> Result<()> {
    part("programs the tests need", || {
        if let Err(error) = install::test_programs() {
            println!("some programs could not be installed: {error:#}");
        }
        install::test_packages()
    })
}

/// Runs the doc tests of the libraries that do not have `doctest = false`.
fn doc_tests(workspace: &Metadata, counts: &mut Counts) -> Result<()> {
    let has_some = |package: &&Package| package.targets.iter().any(|target| target.doctest);
    let packages = workspace.packages.iter().filter(has_some);
    let selection = Vec::from_iter(packages.flat_map(|package| ["-p", package.name.as_str()]));
    if selection.is_empty() {
        println!("no crate has any");
        return Ok(());
    }
    let mut cargo = tool();
    cargo.env("RUSTC_WORKSPACE_WRAPPER", repository().join(COMPILER));
    cargo.args(["test", "--quiet", "--doc"]);
    counts.run(cargo.args(selection).args(WORKSPACE_FEATURES))
}

/// Applies every automatic correction.
pub(crate) fn fix() -> Result<()> {
    run_all(&["fmt", "--all"], &[])?;
    let clippy = ["clippy", "--fix", "--allow-dirty", "--allow-staged", "--all-targets"];
    command::run(tool().args(clippy).arg("--workspace"))?;
    let swarm = ["clippy", "--fix", "--allow-dirty", "--allow-staged", "--workspace"];
    command::run(tool().args(swarm).args(["--test", "swarm"]))?;
    run_all(&["fmt", "--all"], &[])?;
    format_shell(&[])?;
    crate::soak::suites::write_tables()?;
    // Snapshot expectations are only in unit tests, not in process tests.
    let renew = ["test", "--workspace", "--exclude", "skep-tests", "--no-fail-fast"];
    command::run(tool().args(renew).env("UPDATE_EXPECT", "1"))
}

fn format_check() -> Result<()> {
    run_all(&["fmt", "--all", "--check"], &[])?;
    format_shell(&["--check"])
}

/// The shell is in no workspace, and its patch adds modules to another crate.
fn format_shell(flags: &[&str]) -> Result<()> {
    let mut rustfmt = std::process::Command::new("rustfmt");
    rustfmt.current_dir(repository().join("builder/interpreters/shell")).args(flags);
    let patch = ["dates", "editing", "routing", "streams"].map(|it| format!("patch/{it}.rs"));
    command::run(rustfmt.args(["build.rs", "src/main.rs"]).args(patch))
}

/// Debian's compiler comes without Clippy. With any other, the guests' build has linted them.
fn lint_guests() -> Result<()> {
    if matches!(Toolchain::find()?, Toolchain::Host) {
        return Ok(());
    }
    let clippy = ["clippy", "--quiet", "--workspace"];
    guests::WORKSPACES.iter().try_for_each(|name| run_in(&mut guest_cargo(name), &clippy, &DENY))
}

/// Lints and runs the samples' unit tests on the host. Samples without any are not compiled for it.
fn test_samples(counts: &mut Counts) -> Result<()> {
    let samples =
        MetadataCommand::new().current_dir(repository().join("samples")).no_deps().exec()?;
    let mut cargo = guest_cargo("samples");
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver").env("RUSTFLAGS", "-Dwarnings");
    cargo.args(["test", "--quiet"]);
    for package in samples.packages {
        let directory = package.manifest_path.with_file_name("");
        let has_tests = |file: &PathBuf| {
            let is_rust = file.extension().is_some_and(|it| it == "rs");
            is_rust && fs::read_to_string(file).is_ok_and(|text| text.contains("#[test]"))
        };
        if skep_tests::files_below(directory.as_std_path())?.iter().any(has_tests) {
            cargo.args(["--package", &package.name]);
        }
    }
    counts.run(&mut cargo)
}

/// `soak client` and `soak worker` run these builds.
fn lint_other_builds() -> Result<()> {
    run_in(tool().args(["clippy", "--quiet"]), &CLIENT_BUILD, &DENY)?;
    run_in(tool().args(["clippy", "--quiet"]), &WORKER_BUILD, &DENY)
}

/// Runs cargo with those arguments in every workspace.
fn run_all(args: &[&str], last: &[&str]) -> Result<()> {
    run_in(&mut tool(), args, last)?;
    guests::WORKSPACES
        .iter()
        .try_for_each(|workspace| run_in(&mut guest_cargo(workspace), args, last))
}

fn run_in(cargo: &mut Command, args: &[&str], last: &[&str]) -> Result<()> {
    command::run(cargo.args(args).args(last))
}

/// A cargo command that shares the build of the tests.
///
/// With [`COMPILER`], no crate is analysed a second time for its lints. The
/// simulator's planted bugs are part of it too: each is off until a test's thread switches it on.
pub(crate) fn workspace_cargo(subcommand: &str) -> Command {
    let mut command = tool();
    command.env("RUSTC_WORKSPACE_WRAPPER", repository().join(COMPILER));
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
