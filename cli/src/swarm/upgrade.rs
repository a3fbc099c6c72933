//! `skep swarm upgrade`: reads a release, gives it to the managers, and follows the nodes.

use std::collections::BTreeMap;
use std::io::Seek;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;
use skep_api::release::{CHECKSUMS_FILE, FILE_BYTES_MAX, SIGNATURES_FILE, SignedChecksums};
use skep_api::{Digest, UpgradeVerdict};
use skep_images::{HttpOptions, http_error_cause, release};
use skep_wire::pb;
use tokio::io::AsyncReadExt;

use crate::args::{SwarmUpgrade, UpgradeVerb};
use crate::client::Client;
use crate::error::{CliError, CliResult, os_text};
use crate::out;
use crate::progress::CODE_WAITING;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// How long a release's server may stay silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long the connected manager may stay away. It restarts too, and may have to fall back.
const ABSENCE_MAX: Duration = Duration::from_secs(600);

pub(super) async fn run(client: &Client, args: SwarmUpgrade) -> CliResult<()> {
    let mut calls = client.operations();
    let (status, detach) = match args.verb {
        None => match start(client, &args).await? {
            Some(status) => (status, args.detach),
            None => return Ok(()),
        },
        Some(UpgradeVerb::Status(args)) => {
            let status = calls.get_upgrade(pb::GetUpgradeRequest {}).await?.into_inner();
            return show(&status, args.format.as_deref());
        }
        Some(UpgradeVerb::Resume { skip, detach }) => {
            (calls.resume_upgrade(pb::ResumeUpgradeRequest { skip }).await?.into_inner(), detach)
        }
        Some(UpgradeVerb::Abort) => {
            (calls.abort_upgrade(pb::AbortUpgradeRequest {}).await?.into_inner(), true)
        }
    };
    if detach { out::line(&summary(&status)) } else { follow(client, status).await }
}

/// Returns nothing for a dry run.
async fn start(client: &Client, args: &SwarmUpgrade) -> CliResult<Option<pb::UpgradeStatus>> {
    let source = args.release.as_deref().unwrap_or_default();
    let timeout = skep_api::parse_duration(&args.timeout)
        .map_err(|error| CliError::flag("--timeout", &args.timeout, &error))?;
    let text = async |name| -> CliResult<String> {
        let bytes = read(source, name, FILE_BYTES_MAX as u64).await?;
        String::from_utf8(bytes).map_err(|_| CliError::new(format!("{name} is not UTF-8 text")))
    };
    let checksums = text(CHECKSUMS_FILE).await?;
    let signatures = text(SIGNATURES_FILE).await.map_err(|error| {
        error.hint(format!(
            "sign the release with `openssl dgst -sha256 -sign KEY {CHECKSUMS_FILE} | base64 \
             >{SIGNATURES_FILE}`"
        ))
    })?;
    let listed = SignedChecksums { checksums: checksums.clone(), signatures: signatures.clone() };
    let listed = listed.release()?;
    let request = pb::StartUpgradeRequest {
        checksums,
        signatures,
        rollout: args.rollout.clone().unwrap_or_default(),
        parallelism: args.parallelism,
        timeout_secs: timeout.as_secs(),
        dry_run: true,
    };
    let plan = client.operations().start_upgrade(request.clone()).await?.into_inner();
    if args.dry_run {
        out::line(&table(&plan))?;
    }
    if !plan.reason.is_empty() {
        return Err(CliError::new(plan.reason).hint(plan.hint));
    }
    let mut archives = Vec::new();
    for archive in plan.builds.iter().filter_map(|build| listed.archives.get(build)) {
        archives.push((archive.0.clone(), read_checked(source, archive).await?));
    }
    // An upgraded leader needs it, and has no interpreters installed beside its binary.
    let mut shell = Vec::new();
    if let Some(archive) = &listed.interpreters {
        let file = format!("shell-{}.wasm", listed.version);
        release::extract(read_checked(source, archive).await?.as_slice(), &file, &mut shell)?;
    }
    if args.dry_run {
        return Ok(None);
    }
    if !shell.is_empty() {
        let name = format!("{}:{}", skep_api::shell::REPOSITORY, listed.version);
        crate::image::upload(client, &name, Box::new(std::io::Cursor::new(shell))).await?;
    }
    let mut image = tempfile::tempfile()?;
    release::write(archives, &mut image)?;
    image.rewind()?;
    let image = Box::new(tokio::fs::File::from_std(image));
    crate::image::upload(client, &listed.image_name(), image).await?;
    let request = pb::StartUpgradeRequest { dry_run: false, ..request };
    Ok(Some(client.operations().start_upgrade(request).await?.into_inner()))
}

async fn read_checked(source: &str, (name, checksum): &(String, Digest)) -> CliResult<Vec<u8>> {
    let archive = read(source, name, release::BYTES_MAX.0).await?;
    if Digest::of(&archive) != *checksum {
        return Err(CliError::new(format!("{name} does not match {CHECKSUMS_FILE}"))
            .hint("it may be incomplete; copy it again"));
    }
    Ok(archive)
}

/// A file of the release in the directory or at the URL `source`.
async fn read(source: &str, name: &str, bytes_max: u64) -> CliResult<Vec<u8>> {
    let failed = |why: String| CliError::new(format!("cannot read {name} of the release: {why}"));
    let mut bytes = Vec::new();
    if source.starts_with("https://") || source.starts_with("http://") {
        let url = format!("{}/{name}", source.trim_end_matches('/'));
        let url = url::Url::parse(&url).map_err(|error| failed(error.to_string()))?;
        let limit = Some(SILENCE_MAX);
        let options =
            HttpOptions { connect_timeout: limit, read_timeout: limit, ..HttpOptions::default() };
        let mut response = options.get(&url).await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(failed(format!("the server responded with {}", response.status())));
        }
        while bytes.len() as u64 <= bytes_max
            && let Some(chunk) = response.chunk().await.map_err(http_error_cause).map_err(failed)?
        {
            bytes.extend_from_slice(&chunk);
        }
    } else {
        let path = Path::new(source).join(name);
        let failed = |error| failed(format!("{}: {}", path.display(), os_text(&error)));
        let file = tokio::fs::File::open(&path).await.map_err(failed)?;
        file.take(bytes_max + 1).read_to_end(&mut bytes).await.map_err(failed)?;
    }
    match bytes.len() as u64 > bytes_max {
        true => Err(failed(format!("it has more than {bytes_max} bytes"))),
        false => Ok(bytes),
    }
}

/// Prints each node's result, until the upgrade ends or needs something.
async fn follow(client: &Client, mut status: pb::UpgradeStatus) -> CliResult<()> {
    let is_result = |node: &&pb::NodeUpgradeStatus| ["upgraded", "failed"].contains(&&*node.state);
    let shown = |node: &pb::NodeUpgradeStatus| (node.node_id.clone(), node.state.clone());
    let mut printed = BTreeMap::from_iter(status.nodes.iter().map(shown));
    let mut heard_at = Instant::now();
    while status.is_busy {
        tokio::time::sleep(POLL_EVERY).await;
        match client.operations().get_upgrade(pb::GetUpgradeRequest {}).await {
            Ok(next) => (status, heard_at) = (next.into_inner(), Instant::now()),
            Err(error) if heard_at.elapsed() > ABSENCE_MAX || is_refusal(&error) => {
                return Err(error.into());
            }
            Err(_) => {}
        }
        for node in status.nodes.iter().filter(is_result) {
            if printed.get(&node.node_id) != Some(&node.state) {
                let separator = if node.detail.is_empty() { "" } else { ": " };
                out::line(&format!("{}: {}{separator}{}", node.hostname, node.state, node.detail))?;
            }
        }
        printed = BTreeMap::from_iter(status.nodes.iter().map(shown));
    }
    out::line(&outcome(&status)?)
}

/// The summary of an upgrade that has done what was asked.
fn outcome(status: &pb::UpgradeStatus) -> CliResult<String> {
    let error = CliError::new(summary(status));
    Err(match UpgradeVerdict::from(status.verdict) {
        UpgradeVerdict::Succeeded | UpgradeVerdict::StagePassed => return Ok(error.message),
        UpgradeVerdict::InProgress | UpgradeVerdict::Waiting => error
            .hint("it continues by itself; `skep swarm upgrade status` shows what it waits for")
            .code(CODE_WAITING),
        UpgradeVerdict::Paused => {
            error.hint("remove the cause and run `skep swarm upgrade resume`, or `abort` it")
        }
        UpgradeVerdict::Aborted => error,
        // Without a verdict, the leader itself has not been upgraded.
        UpgradeVerdict::Incomplete | UpgradeVerdict::Unknown => {
            error.hint("`skep swarm upgrade status` says why the other nodes are not upgraded")
        }
    })
}

fn is_refusal(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::PermissionDenied | tonic::Code::Unauthenticated)
}

fn show(status: &pb::UpgradeStatus, format: Option<&str>) -> CliResult<()> {
    if format.is_some() {
        let nodes = Vec::from_iter(status.nodes.iter().map(|node| {
            json!({
                "ID": node.node_id, "Hostname": node.hostname, "Role": node.role,
                "Version": node.version, "State": node.state, "Detail": node.detail,
            })
        }));
        let value = json!({
            "Version": status.version, "State": status.state, "Reason": status.reason, "Nodes": nodes,
            "Verdict": UpgradeVerdict::from(status.verdict).words(),
        });
        return out::print_formatted(&value, format);
    }
    match status.version.is_empty() {
        true => out::line("This swarm has had no upgrade."),
        false => out::line(&format!("{}\n{}", summary(status), table(status))),
    }
}

fn table(status: &pb::UpgradeStatus) -> String {
    let header = ["NODE", "ROLE", "VERSION", "STATE", "DETAIL"].map(str::to_owned);
    let rows = status.nodes.iter().map(|it| {
        [&it.hostname, &it.role, &it.version, &it.state, &it.detail].map(String::clone).to_vec()
    });
    out::table(header.to_vec(), rows.collect()).trim_end().to_owned()
}

/// Such as `Upgrade to 1.2.3 running: 9 of 11 nodes upgraded (offline: 2)`.
fn summary(status: &pb::UpgradeStatus) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for node in &status.nodes {
        *counts.entry(&node.state).or_default() += 1;
    }
    let (done, total) = (counts.remove("upgraded").unwrap_or_default(), status.nodes.len());
    let rest = Vec::from_iter(counts.iter().map(|(state, count)| format!("{state}: {count}")));
    let rest = if rest.is_empty() { String::new() } else { format!(" ({})", rest.join(", ")) };
    format!(
        "Upgrade to {} {}: {done} of {total} nodes upgraded{rest}",
        status.version, status.state
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_good_verdict_is_a_success() {
        use UpgradeVerdict::{Incomplete, StagePassed, Succeeded, Unknown, Waiting};
        for (verdict, code) in
            [(Succeeded, 0), (StagePassed, 0), (Waiting, 4), (Incomplete, 1), (Unknown, 1)]
        {
            let status = pb::UpgradeStatus { verdict: verdict as u32, ..Default::default() };
            assert_eq!(outcome(&status).err().map_or(0, |it| it.code), code, "{verdict:?}");
        }
    }
}
