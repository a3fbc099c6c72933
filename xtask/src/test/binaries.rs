//! Builds the workspace's test binaries and lists their tests. They run without cargo, whose lock
//! the lints hold.

use std::collections::BTreeSet;
use std::io::BufReader;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cargo_metadata::{Artifact, CompilerMessage, Message, Metadata};

use super::{with_test_settings, workspace_cargo};
use crate::command::{output, repository};
use crate::cpu_time;

/// How long the gateway is fuzzed; `soak gateway` runs for ten minutes.
const FUZZ_SECS: &str = "10";

/// The binary of the multi-node tests.
pub(super) const SWARM: &str = "swarm";
/// The binary of the tests with one real node.
pub(super) const PROCESS: &str = "process";

/// Every target, in one run of cargo. `--all-targets` would leave out [`SWARM`], and `--tests` would
/// override the pattern. `--benches` also selects the unit tests of each target without `bench = false`.
const TARGETS: [&str; 5] = ["--lib", "--bins", "--benches", "--test", "*"];

/// One compiled test target.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TestBinary {
    /// The directory of its package, in which it runs, relative to the repository.
    pub(super) directory: String,
    pub(super) name: String,
    pub(super) executable: PathBuf,
}

/// One test function.
#[derive(Debug, Clone)]
pub(super) struct Test<'a> {
    pub(super) binary: &'a TestBinary,
    pub(super) name: String,
    pub(super) is_ignored: bool,
}

impl Test<'_> {
    /// Names it among all tests of the workspace.
    pub(super) fn id(&self) -> String {
        format!("{} ({}) {}", self.binary.name, self.binary.directory, self.name)
    }
}

impl TestBinary {
    /// Whether its tests start the `skep` binary.
    pub(super) fn is_end_to_end(&self) -> bool {
        [PROCESS, SWARM].contains(&self.name.as_str())
    }

    /// The heading under which the report sums its tests.
    pub(super) fn group(&self) -> &'static str {
        match self.name.as_str() {
            PROCESS => "with one node",
            SWARM => "with several nodes",
            _ => "of single crates",
        }
    }

    pub(super) fn command(&self) -> Command {
        let directory = repository().join(&self.directory);
        let mut command = Command::new(&self.executable);
        command.current_dir(&directory).env("CARGO_MANIFEST_DIR", &directory);
        with_test_settings(command.env("SKEP_FUZZ_SECS", FUZZ_SECS));
        command
    }

    /// Its tests. A binary without any is an error, because it is linked in vain or cannot list them.
    pub(super) fn tests(&self) -> Result<Vec<Test<'_>>> {
        let list = |flags: &[&str]| -> Result<BTreeSet<String>> {
            let listed = output(self.command().args(["--list", "--format", "terse"]).args(flags))?;
            let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
            Ok(names.map(str::to_owned).collect())
        };
        let (all, ignored) = (list(&[])?, list(&["--ignored"])?);
        ensure!(
            !all.is_empty(),
            "the target {} in {}/Cargo.toml has no tests; set `test = false` and `bench = false`",
            self.name,
            self.directory
        );
        let test = |name| Test { binary: self, is_ignored: ignored.contains(&name), name };
        Ok(all.into_iter().map(test).collect())
    }
}

/// What building the workspace has produced.
#[derive(Default)]
pub(super) struct Build {
    pub(super) binaries: Vec<TestBinary>,
    /// The messages of rustc and clippy. Cargo repeats those of crates that are up to date.
    pub(super) warnings: BTreeSet<String>,
}

/// Builds and lints every target of the workspace.
///
/// Process tests run the `skep` binary beside them. Built with the tests, it shares their
/// dependencies; built alone, it would need them with other features.
pub(super) fn build(workspace: &Metadata) -> Result<Build> {
    let mut cargo = workspace_cargo("build");
    cargo.args(["--message-format", "json"]).args(TARGETS);
    let mut child = cargo.stdout(Stdio::piped()).spawn().context("cannot start cargo")?;
    let stdout = child.stdout.take().context("cargo's output is not captured")?;
    let (mut build, mut tested) = (Build::default(), BTreeSet::new());
    for message in Message::parse_stream(BufReader::new(stdout)) {
        match message? {
            Message::CompilerArtifact(artifact) if artifact.profile.test => {
                tested.insert(artifact.target.src_path.clone());
                build.add_artifact(artifact, workspace)?;
            }
            Message::CompilerMessage(CompilerMessage { message, .. }) => {
                let text = message.rendered.unwrap_or(message.message);
                if build.warnings.insert(text.clone()) {
                    eprint!("{text}");
                }
            }
            _ => {}
        }
    }
    ensure!(cpu_time::wait(&mut child)?.success(), "the tests do not compile");
    for target in workspace.packages.iter().flat_map(|package| &package.targets) {
        ensure!(
            !target.test || tested.contains(&target.src_path),
            "the tests of {} were not built; remove `bench = false` from its target",
            target.src_path
        );
    }
    build.binaries.sort();
    Ok(build)
}

impl Build {
    pub(super) fn tests(&self) -> Result<Vec<Test<'_>>> {
        let lists = self.binaries.iter().map(TestBinary::tests).collect::<Result<Vec<_>>>()?;
        Ok(lists.concat())
    }

    fn add_artifact(&mut self, artifact: Artifact, workspace: &Metadata) -> Result<()> {
        if let Some(executable) = artifact.executable.filter(|_| !artifact.target.is_bench()) {
            let directory = artifact.manifest_path.parent().context("a manifest has no parent")?;
            let directory = directory.strip_prefix(&workspace.workspace_root)?.to_string();
            let executable = executable.into();
            self.binaries.push(TestBinary { directory, name: artifact.target.name, executable });
        }
        Ok(())
    }
}
