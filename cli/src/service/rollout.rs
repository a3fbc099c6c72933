//! `skep service rollout`.

use serde_json::{Value, json};
use skep_wire::pb;

use crate::args::ServiceRollout;
use crate::client::Client;
use crate::error::CliResult;
use crate::progress::After;
use crate::{escape, out};

pub(super) async fn run(client: &Client, verb: ServiceRollout) -> CliResult<()> {
    let (rollout, after, waiting) = match verb {
        ServiceRollout::Status { format, service } => {
            let request = pb::GetRolloutRequest { service };
            let rollout = client.stacks().get_rollout(request).await?.into_inner();
            return match format {
                Some(format) => out::print_formatted(&value(&rollout), Some(&format)),
                None => out::raw(page(&rollout).as_bytes()),
            };
        }
        ServiceRollout::Promote { force, waiting, service } => {
            let request = pb::PromoteRolloutRequest { service, force };
            let done = client.stacks().promote_rollout(request).await?;
            (done.into_inner(), After::Change, waiting)
        }
        ServiceRollout::Abort { waiting, service } => {
            let request = pb::AbortRolloutRequest { service, ..Default::default() };
            let call = async |request| client.stacks().abort_rollout(request).await;
            let done = crate::losses::show_first(
                client,
                request,
                call,
                |it| [&mut it.losses_first, &mut it.offers_shell],
                |it| [&mut it.losses, &mut it.warnings],
            )
            .await?;
            super::warn(&done.warnings);
            (done.rollout.unwrap_or_default(), After::Rollback, waiting)
        }
    };
    let pb::Rollout { service_id, service_name, .. } = rollout;
    out::line(&service_name)?;
    super::wait(client, &service_id, &service_name, after, waiting).await
}

fn value(rollout: &pb::Rollout) -> Value {
    let versions = rollout.versions.iter().map(|it| {
        json!({
            "Version": it.version, "Image": it.image, "Role": it.role,
            "Running": it.running, "NotRunning": it.not_running, "Offline": it.offline,
        })
    });
    let failures = rollout.failures.iter().map(
        |it| json!({ "Task": it.task_id, "Node": it.node, "Slot": it.slot, "Reason": it.reason }),
    );
    json!({
        "Service": rollout.service_name,
        "State": rollout.state,
        "Message": rollout.message,
        "Stage": rollout.stage,
        "Stages": rollout.stages,
        "Versions": Vec::from_iter(versions),
        "Failed": rollout.failed,
        "Failures": Vec::from_iter(failures),
    })
}

/// The state, and a table each of the stages, the versions and the failures.
fn page(rollout: &pb::Rollout) -> String {
    let table = |header: &[&str], rows: Vec<Vec<String>>| match rows.is_empty() {
        true => String::new(),
        false => format!("\n{}", out::table(header.iter().map(|it| (*it).into()).collect(), rows)),
    };
    let mut page = match rollout.state.as_str() {
        "none" if rollout.message.is_empty() => format!("{}: no update\n", rollout.service_name),
        _ => format!("{}: {}\n", rollout.service_name, escape::field(&rollout.message)),
    };
    let stages = rollout.stages.iter().zip(1_u32..).map(|(rules, number)| {
        let state = match rollout.stage {
            0 => String::new(),
            open if number < open => "passed".to_owned(),
            open if number == open => rollout.state.replace('_', " "),
            _ => "closed".to_owned(),
        };
        vec![number.to_string(), rules.clone(), state]
    });
    page += &table(&["STAGE", "RULES", "STATE"], stages.collect());
    let versions = rollout.versions.iter().map(|it| {
        let image = it.image.split('@').next().unwrap_or_default().to_owned();
        let counts = [it.running, it.not_running, it.offline].map(|count| count.to_string());
        [format!("{} ({})", it.version, it.role), image].into_iter().chain(counts).collect()
    });
    page += &table(&["VERSION", "IMAGE", "RUNNING", "NOT RUNNING", "OFFLINE"], versions.collect());
    let failures = rollout.failures.iter().map(|it| {
        let replica = (!rollout.global).then(|| it.slot.to_string());
        replica.into_iter().chain([it.node.clone(), it.reason.clone()]).collect()
    });
    let header: &[&str] = if rollout.global {
        &["FAILED NODE", "ERROR"]
    } else {
        &["FAILED REPLICA", "NODE", "ERROR"]
    };
    page += &table(header, failures.collect());
    match rollout.failed.saturating_sub(rollout.failures.len() as u64) {
        0 => page,
        more => format!("{page}and {more} more\n"),
    }
}
