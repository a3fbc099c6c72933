//! `cargo xtask bench against BINARY`: the request rates of two builds of Skep, measured in turns.

use std::path::Path;

use anyhow::{Context, Result};
use skep_tests::{Daemon, guest};

use super::apps::{CONNECTIONS, Table};
use super::peer::{in_turns, middle, publish, start};
use super::stores::requests_per_second;
use crate::{guests, install, release};

/// Enough to tell 5 % from the noise of an idle machine.
const ROUNDS: usize = 9;

/// Compares the binary in `SKEP_BIN`, or else a release build, with `other`.
pub(crate) fn run(other: &str) -> Result<()> {
    let other = Path::new(other).canonicalize().with_context(|| other.to_owned())?;
    install::programs(&[("wrk", "wrk")])?;
    guests::build()?;
    let own = release::build()?;
    let daemons = [start(&own)?, start(&other)?];
    println!("requests/s of {} and {}", own.display(), other.display());
    println!("medians of {ROUNDS} rounds, with their range");
    for (own, other) in loads(&daemons[0])?.into_iter().zip(loads(&daemons[1])?) {
        let name = own.0;
        let rate = |index: usize| {
            let (_, port, path) = [&own, &other][index];
            requests_per_second(*port, path, CONNECTIONS)
        };
        let rates = in_turns(2, ROUNDS, rate)?;
        let [own, other] = [&rates[0], &rates[1]]
            .map(|it| format!("{:.0} ({:.0} to {:.0})", middle(it), it[0], it[ROUNDS - 1]));
        let ratio = middle(&rates[0]) / middle(&rates[1]);
        println!("{name:20} {own:26} {other:26} ratio {ratio:.3}");
    }
    Ok(())
}

/// Starts the services, and returns each load's name, port and path.
fn loads(daemon: &Daemon) -> Result<[(&'static str, u16, String); 4]> {
    let hello = |flag| publish(daemon, &guest("hello-http")?, &[flag]);
    let table = Table::create(daemon, Table::ROWS)?;
    Ok([
        ("fresh instances", hello("--label=skep.instance_reuse=false")?, "/world".to_owned()),
        ("reused instances", hello("--label=skep.instance_reuse=true")?, "/world".to_owned()),
        ("SQL read", table.port, table.read),
        ("key-value write", table.port, "/default/increment/n".to_owned()),
    ])
}
