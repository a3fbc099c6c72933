//! Runs the jobs of a project in `tests/apps/libraries` on a node and on the original, and compares
//! their output and CPU time. `SKEP_JOBS` selects jobs, as in `jinja,bcrypt`.
#![expect(clippy::print_stdout, reason = "the ratios are printed, and not asserted")]

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Finished};

use crate::cpu_time::{cpu_seconds, timed};
use crate::pages::LIMIT;
use crate::source_apps::{add_interpreter, shell};

/// Size 0 only loads a job's libraries.
const SIZES: [u8; 3] = [0, 1, 10];
/// How many times faster than the original's a cost may grow. A quadratic one grows ten times faster.
const GROWTH_MAX: f64 = 3.0;
/// A job that seems to grow too fast is measured again, because other processes can slow a run.
const ATTEMPTS_MAX: usize = 3;
/// The kernel reports user and system time in hundredths of a second.
const RESOLUTION_SECONDS: f64 = 0.02;
/// The share by which the time to load the same libraries varies.
const LOAD_NOISE: f64 = 0.15;

pub(super) struct Project {
    /// In lower case, it names the project's directory.
    pub(super) language: &'static str,
    pub(super) entry: &'static str,
    /// What runs the entry in a task, and on this machine.
    pub(super) program: &'static str,
    pub(super) original: &'static str,
    /// The directory of the original's programs.
    pub(super) tools: PathBuf,
    /// Installs the dependencies for the original.
    pub(super) install: &'static str,
}

/// The CPU seconds of a job at each of [`SIZES`].
#[derive(Debug, Clone, Copy)]
struct Times([f64; 3]);

impl Times {
    fn load(self) -> f64 {
        self.0[0]
    }

    fn small(self) -> f64 {
        (self.0[1] - self.load()).max(0.0)
    }

    fn large(self) -> f64 {
        (self.0[2] - self.load()).max(RESOLUTION_SECONDS)
    }

    /// The least growth from the small to the large size that the noise allows.
    fn growth(self) -> f64 {
        self.large() / (self.small() + RESOLUTION_SECONDS + self.load() * LOAD_NOISE)
    }
}

#[derive(Debug, Clone, Copy)]
struct Costs {
    skep: Times,
    original: Times,
}

impl Costs {
    const UNKNOWN: Self =
        Self { skep: Times([f64::INFINITY; 3]), original: Times([f64::INFINITY; 3]) };

    fn ratio(self) -> f64 {
        self.skep.large() / self.original.large()
    }

    fn grows_too_fast(self) -> bool {
        self.skep.growth() > GROWTH_MAX * self.original.growth().max(f64::from(SIZES[2]))
    }
}

struct Runner<'a> {
    project: &'a Project,
    daemon: Daemon,
}

impl<'a> Runner<'a> {
    fn start(project: &'a Project) -> Result<Self> {
        let daemon = Daemon::start_swarm()?;
        add_interpreter(&daemon, project.language)?;
        let Project { entry, install, .. } = project;
        let (name, tools) = (project.language.to_lowercase(), project.tools.display());
        let script = format!(
            "cp -R \"$APPS/libraries/{name}\" original
             (cd original; PATH='{tools}':$PATH; {install})
             skep build -t jobs:1 --target {entry} \"$APPS/libraries/{name}\" 2>&1"
        );
        print!("{}", shell(&daemon, &script)?);
        Ok(Self { project, daemon })
    }

    fn on_original(&self, arguments: &str) -> Result<(Finished, f64)> {
        let Project { original, entry, tools, .. } = self.project;
        let command = format!("'{}'/{original} {entry} {arguments}", tools.display());
        timed(&command, |shell: &mut Command| {
            shell.current_dir(self.daemon.dir().join("original"));
            shell.env("TZ", "UTC").env("LC_ALL", "C.UTF-8");
        })
    }

    /// A snapshot would change the time to load between the runs of one job.
    fn on_skep(&self, arguments: &str) -> Result<(Finished, f64)> {
        let Project { program, entry, .. } = self.project;
        let options = "--rm --limit-memory 1g -e TZ=UTC -e SKEP_SNAPSHOTS=0";
        let command = format!("run {options} jobs:1 {program} {entry} {arguments}");
        let (pid, mut client) = (self.daemon.pid()?, self.daemon.client());
        let before = cpu_seconds(pid)?;
        let finished = self.daemon.run_within(client.args(command.split(' ')), LIMIT)?;
        Ok((finished, cpu_seconds(pid)? - before))
    }

    /// Lowers `costs` to the times of one more attempt, and fails if an output differs.
    fn attempt(&self, job: &str, costs: &mut Costs) -> Result<()> {
        for (index, size) in SIZES.into_iter().enumerate() {
            let arguments = format!("{job} {size}");
            let (expected, original) = self.on_original(&arguments)?;
            let (actual, skep) = self.on_skep(&arguments)?;
            let (expected, actual) = (expected.ok()?, actual.ok()?);
            ensure!(size == 0 || !expected.trim().is_empty(), "size {size} prints nothing");
            ensure!(actual == expected, "size {size} prints\n{actual}instead of\n{expected}");
            costs.skep.0[index] = costs.skep.0[index].min(skep);
            costs.original.0[index] = costs.original.0[index].min(original);
        }
        Ok(())
    }

    fn measure(&self, job: &str) -> Result<Costs> {
        let mut costs = Costs::UNKNOWN;
        for _ in 0..ATTEMPTS_MAX {
            self.attempt(job, &mut costs)?;
            if !costs.grows_too_fast() {
                break;
            }
        }
        Ok(costs)
    }
}

pub(super) fn compare(project: &Project) -> Result<()> {
    let runner = Runner::start(project)?;
    // This first run also compiles the interpreter.
    let listed = runner.on_skep("list")?.0.ok()?;
    ensure!(listed == runner.on_original("list")?.0.ok()?, "the original lists other jobs");
    let selected = std::env::var("SKEP_JOBS").unwrap_or_else(|_| listed.clone());
    let (mut rows, mut faults) = (Vec::new(), Vec::new());
    for job in selected.split([',', '\n']).filter(|job| !job.is_empty()) {
        ensure!(listed.lines().any(|it| it == job), "`{job}` is not a job; choose from\n{listed}");
        match runner.measure(job) {
            Ok(costs) => rows.push((job, costs)),
            Err(error) => faults.push(format!("{job}: {error:#}")),
        }
    }
    rows.sort_by(|(_, one), (_, other)| other.ratio().total_cmp(&one.ratio()));
    println!("\nCPU seconds to load, and beyond that at each size");
    println!("{:32}{:>24}{:>24}", "", "Skep", project.original);
    println!("{:24}{:>8}{}", "job", "ratio", "    load       1      10".repeat(2));
    for (job, costs) in &rows {
        let columns = |it: Times| format!("{:8.2}{:8.2}{:8.2}", it.load(), it.small(), it.large());
        println!("{job:24}{:8.1}{}{}", costs.ratio(), columns(costs.skep), columns(costs.original));
        if costs.grows_too_fast() {
            faults.push(format!("{job}: its cost grows faster than the original's"));
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    ensure!(!rows.is_empty(), "no job ran");
    Ok(())
}

#[test]
fn only_a_cost_that_clearly_outgrows_the_originals_is_a_fault() {
    let (linear, quadratic) = ([0.2, 0.23, 0.5], [0.2, 0.3, 10.2]);
    for (skep, original, is_fault) in [
        ([0.5, 2.5, 20.5], linear, false),
        ([0.5, 0.7, 20.5], linear, true),
        ([0.5, 0.7, 20.5], quadratic, false),
        // Loading was slower than the small size, and an original's fixed cost hides its growth.
        ([1.0, 0.9, 3.0], linear, false),
        ([0.5, 0.7, 2.5], [0.2, 0.5, 0.6], false),
    ] {
        let costs = Costs { skep: Times(skep), original: Times(original) };
        assert_eq!(costs.grows_too_fast(), is_fault, "{costs:?}");
    }
}
