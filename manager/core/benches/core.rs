//! Benchmarks decisions for ten thousand nodes and a million tasks, on one core.
//!
//! `cargo xtask bench core` runs it; `cargo bench -p skep-manager-core -- place` (`change`,
//! `update`) one part of it. There is no shell: changes are split into entries as by a leader and
//! applied to a store, and decisions repeat until none is left.
#![expect(clippy::print_stdout, reason = "a benchmark talks to its terminal")]
#![expect(clippy::unwrap_used, reason = "a benchmark may panic")]

mod swarm;

use std::time::Duration;

use skep_api::{Id, Service, UpdateConfig};

use self::swarm::{Swarm, cpu_clock, peak_memory, spec};

/// As the goals specify.
const NODES: usize = 10_000;
/// Below this, no earlier placement has used memory.
const SMALL: u64 = 100 << 20;
const TASKS: u64 = 1_000_000;
const SERVICES_MANY: u64 = 10_000;
/// The most that admission allows a service.
const REPLICAS_MAX: u64 = 10_000;
/// How many services are changed, one after the other.
const CHANGED: usize = 200;
/// Tasks of the smallest rolling update, and the multiples for the others.
const UPDATED: u64 = 10_000;
const UPDATED_TIMES: [u64; 3] = [1, 2, 4];
/// Rollouts per size when sizes alternate.
const UPDATED_ROUNDS: u64 = 3;
/// Nodes of a swarm that has nothing else: enough that no node is full.
const UPDATED_NODES: usize = 100;

fn main() {
    // `cargo test --benches` starts it too, to see that it starts.
    if std::env::args().any(|arg| arg == "--test") {
        return;
    }
    let only = std::env::args().skip(1).find(|arg| !arg.starts_with('-'));
    let is_asked = |what: &str| only.as_ref().is_none_or(|only| only == what);
    println!("{:52} {:>14} {:>14}", "", "measured", "goal");
    if is_asked("place") {
        place(TASKS / REPLICAS_MAX);
    }
    if is_asked("change") {
        place(SERVICES_MANY);
    }
    if is_asked("update") {
        update();
    }
}

/// Places all tasks, of `services` services; then changes some of the services.
fn place(services: u64) {
    let is_first = peak_memory() < SMALL;
    let mut swarm = Swarm::new(NODES);
    let begin = cpu_clock();
    for service in 0..services {
        let mut spec = spec(&format!("web-{service}"), TASKS / services);
        let placement = &mut spec.task.placement;
        placement.constraints =
            vec!["node.labels.disk != tape".to_owned(), "node.platform.os == linux".to_owned()];
        placement.preferences = ["zone", "rack"]
            .map(|label| skep_api::Preference::Spread(format!("node.labels.{label}")))
            .to_vec();
        swarm.create(spec);
        swarm.decide();
    }
    let took = cpu_clock() - begin;
    assert_eq!(swarm.assigned() as u64, TASKS, "all tasks are placed");
    let rate = |took: Duration| format!("{:.0} tasks/s", TASKS as f64 / took.as_secs_f64());
    let what = format!("{TASKS} tasks of {services} services on {NODES} nodes");
    row(&what, &rate(swarm.deciding), "100000 tasks/s");
    row("  ... with their services admitted and all stored", &rate(took), "");
    // The peak covers the whole process, so only the first run is meaningful.
    if is_first {
        row("  peak memory", &format!("{:.0} MB", peak_memory() as f64 / 1e6), "1000 MB");
    }
    swarm.run();
    if services == SERVICES_MANY {
        change(&mut swarm);
    }
}

/// Changes single services; how long one reconcile takes.
fn change(swarm: &mut Swarm) {
    let all: Vec<_> = swarm.view().services().map(|service| service.id).take(CHANGED).collect();
    for (what, write) in [
        ("  a service gets another label", 0),
        ("  a service gets one replica more", 1),
        ("  a service gets another image", 2),
    ] {
        let mut times: Vec<Duration> = Vec::with_capacity(all.len());
        for service in &all {
            swarm.update(*service, |spec| match write {
                0 => drop(spec.labels.insert("changed".to_owned(), "yes".to_owned())),
                1 => {
                    if let skep_api::Mode::Replicated { replicas } = &mut spec.mode {
                        *replicas += 1;
                    }
                }
                _ => "web:2".clone_into(&mut spec.task.component.image),
            });
            times.push(swarm.decide_once());
            // Settle, so that only one changed service is measured at a time.
            swarm.settle();
        }
        times.sort_unstable();
        let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
        row(what, &format!("{:.3} ms", median.as_secs_f64() * 1e3), "1 ms");
        row("    worst", &format!("{:.3} ms", worst.as_secs_f64() * 1e3), "");
    }
}

/// Rolling updates of services of several sizes.
fn update() {
    update_alone();
    update_among_many();
}

/// Each alone in a small swarm: the cost per task grows until the store exceeds the CPU caches.
fn update_alone() {
    for times in UPDATED_TIMES {
        let mut swarm = Swarm::new(UPDATED_NODES);
        let service = updated(&mut swarm, times);
        let took = roll(&mut swarm, service, UPDATED * times, 0);
        let what = format!("rolling update of {} tasks, alone", UPDATED * times);
        row_of_update(&what, took, times);
    }
}

/// In the large swarm, where no size fits the CPU caches. The sizes alternate.
fn update_among_many() {
    let updated_in_all: u64 = UPDATED_TIMES.iter().map(|times| UPDATED * times).sum();
    let mut swarm = Swarm::new(NODES);
    for service in 0..(TASKS - updated_in_all) / REPLICAS_MAX {
        swarm.create(spec(&format!("web-{service}"), REPLICAS_MAX));
        swarm.decide();
    }
    let services = UPDATED_TIMES.map(|times| updated(&mut swarm, times));
    let mut times_taken = UPDATED_TIMES.map(|_| Vec::new());
    for round in 0..UPDATED_ROUNDS {
        for ((times, service), taken) in UPDATED_TIMES.iter().zip(services).zip(&mut times_taken) {
            taken.push(roll(&mut swarm, service, UPDATED * times, round));
        }
    }
    for (times, mut taken) in UPDATED_TIMES.into_iter().zip(times_taken) {
        taken.sort_unstable();
        let what = format!("rolling update of {} tasks, among {TASKS}", UPDATED * times);
        row_of_update(&what, taken[taken.len() / 2], times);
    }
}

/// A running service of `times` the smallest size.
fn updated(swarm: &mut Swarm, times: u64) -> Id<Service> {
    let mut spec = spec(&format!("updated-{times}"), UPDATED * times);
    spec.update = Some(UpdateConfig { parallelism: 10, ..UpdateConfig::default() });
    let id = swarm.create(spec);
    swarm.decide();
    swarm.run();
    id
}

/// How long it takes until all tasks of a service run another image.
fn roll(swarm: &mut Swarm, service: Id<Service>, tasks: u64, round: u64) -> Duration {
    let begin = cpu_clock();
    swarm.update(service, |spec| spec.task.component.image = format!("web:{}", round + 2));
    swarm.settle();
    let took = cpu_clock() - begin;
    let view = swarm.view();
    let version = view.service(service).unwrap().spec_version;
    let is_new = |task: &&skep_api::Task| {
        task.spec_version == version && task.status.state == skep_api::TaskState::Running
    };
    let new = view.tasks_of(service).filter(is_new).count();
    assert_eq!(new as u64, tasks, "all of them were replaced");
    took
}

fn row_of_update(what: &str, took: Duration, times: u64) {
    row(what, &format!("{:.2} s", took.as_secs_f64()), &format!("{times} x"));
    let each = took.as_secs_f64() * 1e6 / (UPDATED * times) as f64;
    row("  for each of them", &format!("{each:.0} µs"), "");
}

fn row(what: &str, measured: &str, goal: &str) {
    let line = format!("{what:52} {measured:>14} {goal:>14}");
    println!("{}", line.trim_end());
}
