//! Reports on its node every `EVERY_SECS` seconds, until it is told to stop. With 0, it
//! reports once and exits, as a job.
//!
//! The node's name comes from variables that the compose file sets. Its current speed is measured
//! by timing a fixed workload.

use std::hint::black_box;
use std::time::{Duration, Instant};

use wasip2::clocks::monotonic_clock::subscribe_duration;
use wasip2::io::poll::poll;

/// The task's stop notification: Skep's own interface, from the repository's `wit`.
mod notice {
    wit_bindgen::generate!({
        path: "../../wit",
        world: "skep:task/notified",
        with: { "wasi:io/poll@0.2.0": wasip2::io::poll },
    });

    pub(crate) use skep::task::lifecycle::subscribe_stop;
}

/// The default for `EVERY_SECS`.
const EVERY_SECS_DEFAULT: u64 = 60;

/// The workload's iterations: a few milliseconds on a small machine.
const STEPS: u64 = 1_000_000;

fn main() {
    let every = std::env::var("EVERY_SECS").ok().and_then(|secs| secs.parse().ok());
    let every = Duration::from_secs(every.unwrap_or(EVERY_SECS_DEFAULT));
    let stop = notice::subscribe_stop();
    loop {
        println!("{}", report());
        if every.is_zero() {
            return;
        }
        let pause = subscribe_duration(every.as_nanos() as u64);
        // Whichever comes first.
        if poll(&[&stop, &pause]).contains(&0) {
            println!("node={} was told to stop", variable("NODE"));
            return;
        }
    }
}

fn report() -> String {
    let start = Instant::now();
    black_box((0..STEPS).fold(1_u64, |sum, step| black_box(sum.wrapping_mul(31) ^ step)));
    let took = start.elapsed().as_micros();
    let (node, platform) = (variable("NODE"), variable("PLATFORM"));
    format!("node={node} platform={platform} work={took}us")
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| "unknown".to_owned())
}
