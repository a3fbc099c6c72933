//! Where the time of a test run goes.

use std::cmp::Reverse;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use parking_lot::Mutex;

use crate::cpu_time;

/// How many tests the report names.
const TESTS_SHOWN: usize = 10;

/// What a run without any cache may take on two cores.
const BUDGET: Duration = Duration::from_secs(50 * 60);

static COSTS: Mutex<Costs> = Mutex::new(Costs { parts: Vec::new(), tests: Vec::new() });

/// What one part of the run, or one test, has taken.
#[derive(Debug, Clone)]
pub(super) struct Cost {
    pub(super) name: String,
    pub(super) wall: Duration,
    pub(super) cpu: Duration,
}

struct Costs {
    parts: Vec<Cost>,
    /// With the group of each, such as its binary.
    tests: Vec<(&'static str, Cost)>,
}

/// Runs one part, prints how long it took, and records that for the report.
pub(super) fn part<T>(name: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    println!("\n== {name}");
    let (start, before) = (Instant::now(), cpu_time::of_this_thread());
    let done = work().with_context(|| format!("{name} failed"));
    let (wall, cpu) = (start.elapsed(), cpu_time::of_this_thread() - before);
    let end = if done.is_ok() { "done" } else { "FAILED" };
    println!("== {name}: {end} in {:.1} s", wall.as_secs_f32());
    COSTS.lock().parts.push(Cost { name: name.to_owned(), wall, cpu });
    done
}

/// Records the time that has passed before the first part.
pub(super) fn record_start() {
    COSTS.lock().parts.extend(of_this_process("build of xtask"));
}

pub(super) fn record_test(group: &'static str, cost: Cost) {
    cpu_time::add(cost.cpu);
    COSTS.lock().tests.push((group, cost));
}

/// Prints the parts, the costliest tests and the total.
pub(super) fn report() {
    print!("\n{}", Report { costs: &COSTS.lock(), total: of_this_process("total") });
}

fn of_this_process(name: &str) -> Option<Cost> {
    cpu_time::of_this_process().map(|(wall, cpu)| Cost { name: name.to_owned(), wall, cpu })
}

struct Report<'a> {
    costs: &'a Costs,
    total: Option<Cost>,
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Costs { parts, tests } = self.costs;
        writeln!(f, "    CPU    WALL  PART (some run at the same time)")?;
        parts.iter().chain(&self.total).try_for_each(|part| writeln!(f, "{part}"))?;

        writeln!(f, "\n    CPU    WALL  TESTS (summed)")?;
        let mut tests = Vec::from_iter(tests);
        tests.sort_by_key(|(group, _)| *group);
        for group in tests.chunk_by(|a, b| a.0 == b.0) {
            let sum = |time: fn(&Cost) -> Duration| group.iter().map(|it| time(&it.1)).sum();
            let name = format!("{} ({})", group[0].0, group.len());
            writeln!(f, "{}", Cost { name, wall: sum(|it| it.wall), cpu: sum(|it| it.cpu) })?;
        }

        writeln!(f, "\n    CPU    WALL  COSTLIEST TESTS")?;
        tests.sort_by_key(|(_, test)| Reverse(test.cpu));
        tests.iter().take(TESTS_SHOWN).try_for_each(|(_, test)| writeln!(f, "{test}"))?;

        let Some(total) = self.total.as_ref().filter(|it| it.wall > BUDGET) else { return Ok(()) };
        writeln!(
            f,
            "\nWARNING: this run took {}, and the budget is {} on two idle cores. Make the \
             costliest tests cheaper, or list some in tests/slow.txt.",
            clock(total.wall),
            clock(BUDGET)
        )
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>7} {:>7}  {}", clock(self.cpu), clock(self.wall), self.name)
    }
}

/// Minutes and seconds.
fn clock(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(name: &str, cpu: u64, wall: u64) -> Cost {
        let [cpu, wall] = [cpu, wall].map(Duration::from_secs);
        Cost { name: name.to_owned(), wall, cpu }
    }

    #[test]
    fn the_report_has_the_parts_the_groups_and_the_ten_costliest_tests() {
        let group = |n| if n % 2 == 0 { "even" } else { "odd" };
        let tests = (1..=12).map(|n| (group(n), cost(&format!("t{n}"), n, 100 - n))).collect();
        let costs = Costs { parts: vec![cost("build", 3601, 1830)], tests };
        let report = |wall| Report { costs: &costs, total: Some(cost("total", 0, wall)) };
        let text = report(3000).to_string();
        assert!(text.contains("\n  60:01   30:30  build\n   0:00   50:00  total\n"), "{text}");
        assert!(text.contains("\n   0:42    9:18  even (6)\n   0:36    9:24  odd (6)\n"), "{text}");
        assert!(text.contains("COSTLIEST TESTS\n   0:12    1:28  t12\n"), "{text}");
        assert!(text.ends_with("  t3\n"), "{text}");
        assert!(report(3001).to_string().contains("WARNING: this run took 50:01"));
    }
}
