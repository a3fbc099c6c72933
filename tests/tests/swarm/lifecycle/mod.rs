//! A random operator changes a service on real daemons, while nodes fail and visitors send requests.
//!
//! | module | holds |
//! |---|---|
//! | [`plan`] | the operations, and their choice from a seed |
//! | [`operator`] | the commands of each operation |
//! | [`model`] | what the operator may expect after its commands |
//! | [`observe`], [`visitors`] | what the CLI and the ports show |
//! | [`promises`] | the checks |
//! | [`damage`] | a second soak, which damages backups and copies |
//! | [`source_damage`] | a third, which damages the data that is backed up |
//! | [`data`] | a fourth, which follows numbered writes through the lives of two stacks' volumes |
//!
//! Each round has its own swarm and seed. The seed determines the operations, but not their timing.
#![expect(clippy::print_stdout, reason = "the soak reports its progress")]

mod cluster;
mod damage;
mod data;
mod guestbook;
mod model;
mod observe;
mod operator;
mod plan;
mod promises;
mod source_damage;
mod visitors;

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};

use self::cluster::Cluster;
use self::model::Model;
use self::observe::State;
use self::plan::Plan;
use self::promises::Evidence;
use self::visitors::{Role, Visitors};
use crate::failures::number;

#[test]
#[ignore = "takes 30 minutes; `cargo xtask soak lifecycle` runs it"]
fn a_random_operator_finds_no_broken_promise() -> Result<()> {
    let end = Instant::now() + Duration::from_secs(60 * number("SKEP_SOAK_MINUTES", 30));
    let first = number("SKEP_SOAK_SEED", SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    let mut seed = first;
    loop {
        let plan = Plan::new(seed);
        println!("seed {seed}: {:?}", plan.shape);
        let mut cluster = Cluster::form(3, 1)?;
        run_round(&mut cluster, &plan).with_context(|| {
            let commands = cluster.transcript();
            format!("{commands}\nseed {seed} failed: cargo xtask soak lifecycle 0 {seed}")
        })?;
        cluster.stop()?;
        if Instant::now() >= end {
            println!("seeds {first} to {seed} kept every promise");
            return Ok(());
        }
        seed = seed.wrapping_add(1);
    }
}

fn run_round(cluster: &mut Cluster, plan: &Plan) -> Result<()> {
    let mut model = Model::new(plan.shape);
    let visitors =
        Visitors::start(cluster, &[Role::Staff, Role::Anonymous, Role::Remote], operator::PATH)?;
    let mut before = State::default();
    operator::prepare(cluster)?;
    for step in &plan.steps {
        let started = Instant::now();
        model.begin(step, &before);
        let outcome = operator::perform(cluster, &model, step, &before)?;
        let code = outcome.code;
        let after = State::read(cluster)?;
        model.end(step, &outcome, &before, &after);
        let visits =
            if model.stable_since.is_some() { visitors.catch_up()? } else { visitors.finished() };
        println!(
            "{:4} {:?}: exit {code}, {}, {:?} {:?}, {} requests, {:.0?}",
            step.number,
            step.operation,
            after.update,
            after.counts,
            after.target,
            visits.len(),
            started.elapsed()
        );
        let dry_run = outcome.dry_run.as_ref();
        let evidence =
            Evidence { step, code, dry_run, before: &before, after: &after, visits: &visits };
        before = promises::check(cluster, &model, &evidence)?;
        model.confirm(step, &before);
    }
    Ok(())
}
