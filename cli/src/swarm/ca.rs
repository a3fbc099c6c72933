//! `skep swarm ca`: the root certificate that all nodes trust, and its replacement.

use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use skep_wire::pb;

use super::settings::{duration, refuse_external};
use crate::args::Ca;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::flags::os_text;
use crate::progress::{Line, Screen};
use crate::{out, system};

/// A certificate or a key takes a few kB in PEM.
const PEM_BYTES_MAX: u64 = 64 << 10;

/// How often a rotation is polled: nodes renew in batches, some seconds apart.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The nodes that the progress names. `skep swarm ca` names all.
const NAMED_MAX: usize = 5;

/// The columns of Docker's bar.
const BAR_COLUMNS: u64 = 50;

pub(super) async fn run(client: &Client, args: &Ca) -> CliResult<()> {
    check(args)?;
    if !args.rotate && !args.finish {
        return show(&root(client).await?);
    }
    let request = pb::RotateRootCaRequest {
        cert: args.ca_cert.as_deref().map(read_text).transpose()?,
        key: args.ca_key.as_deref().map(read).transpose()?,
        dry_run: false,
        finish: args.finish,
    };
    let expiry = args.cert_expiry.as_deref().map(|it| duration("--cert-expiry", it)).transpose()?;
    let dry_run = pb::RotateRootCaRequest { dry_run: true, ..request.clone() };
    let preview = client.control().rotate_root_ca(dry_run).await?.into_inner();
    if args.dry_run {
        return effects(&preview, args.finish).iter().try_for_each(|line| out::line(line));
    }
    announce(&preview, args)?;
    if let Some(expiry) = expiry {
        let cluster = super::cluster(client).await?;
        let spec = skep_api::ClusterSpec { node_cert_expiry: expiry, ..cluster.spec };
        super::write(client, cluster.meta.version, &spec).await?;
    }
    let state = client.control().rotate_root_ca(request).await?.into_inner();
    if args.finish {
        return show(&state);
    }
    if args.detach {
        return Ok(());
    }
    let screen = if args.quiet { Screen::Quiet } else { Screen::new() };
    let nodes = client.control().list_nodes(pb::ListRequest::default()).await?.into_inner().nodes;
    tokio::select! {
        done = follow(client, screen, nodes.len() as u64) => show(&done?),
        _ = tokio::signal::ctrl_c() => {
            out::note("Operation continuing in background.");
            out::note("Use `skep swarm ca` to see which nodes the root rotation waits for.");
            Err(crate::error::CliError::silent(crate::interrupt::CODE_INTERRUPTED))
        }
    }
}

/// What a request would do to offline nodes and to tokens, from the response to its dry run.
pub(super) fn effects(preview: &pb::RootCaState, finishes: bool) -> Vec<String> {
    if !preview.rotating {
        return vec!["This is the current root, which cancels any rotation.".to_owned()];
    }
    let mut lines = Vec::new();
    if !preview.awaited.is_empty() {
        let nodes = names(&preview.awaited, usize::MAX);
        lines.push(match finishes {
            true => format!("These nodes will need `skep node readmit`: {nodes}"),
            false => format!("The rotation will wait for these nodes: {nodes}"),
        });
    }
    let mut tokens = vec!["the worker token", "the manager token"];
    tokens.extend(preview.outdated_tokens.iter().map(String::as_str));
    lines.push(format!(
        "These join tokens will stop working, also in flashed images: {}",
        tokens.join(", ")
    ));
    lines
}

/// Shows the effects. On a terminal, a rotation that outdates a named token needs a confirmation.
fn announce(preview: &pb::RootCaState, args: &Ca) -> CliResult<()> {
    let text = effects(preview, args.finish).join("\n");
    let is_attended = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if preview.outdated_tokens.is_empty() || !is_attended || args.detach || args.quiet {
        out::note(&text);
    } else if !system::confirmed(&text)? {
        return Err(CliError::new("the root was not changed").hint("answer `y`, or add `--quiet`"));
    }
    Ok(())
}

/// The first `max` nodes, starting with the offline ones, and the number of the rest.
fn names(nodes: &[pb::RotationNode], max: usize) -> String {
    let (offline, online): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.is_offline);
    let named = Vec::from_iter(offline.into_iter().chain(online).take(max).map(|node| {
        let name = if node.hostname.is_empty() { &node.id } else { &node.hostname };
        format!("{name}{}", if node.is_offline { " (offline)" } else { "" })
    }));
    match nodes.len() - named.len() {
        0 => named.join(", "),
        rest => format!("{} and {rest} more", named.join(", ")),
    }
}

/// Validates the combination of flags, with Docker's messages.
pub(super) fn check(args: &Ca) -> CliResult<()> {
    refuse_external(args.external_ca.as_deref())?;
    if !args.rotate {
        let given = [
            ("ca-cert", args.ca_cert.is_some()),
            ("ca-key", args.ca_key.is_some()),
            ("cert-expiry", args.cert_expiry.is_some()),
            ("dry-run", args.dry_run && !args.finish),
        ];
        let Some((flag, _)) = given.into_iter().find(|(_, given)| *given) else { return Ok(()) };
        return Err(CliError::new(format!(
            "`--{flag}` flag requires the `--rotate` flag to update the CA"
        )));
    }
    if args.ca_cert.is_some() && args.ca_key.is_none() {
        return Err(CliError::new(
            "the --ca-cert flag requires that a --ca-key flag be provided as well",
        )
        .hint(
            "the swarm needs the key to sign node certificates; omit both flags to generate \
             a new CA",
        ));
    }
    Ok(())
}

fn read(path: &Path) -> CliResult<Vec<u8>> {
    use std::io::Read;
    let refused = |why: &dyn std::fmt::Display| {
        CliError::new(format!("can't read `{}`: {why}", path.display()))
    };
    let file = std::fs::File::open(path).map_err(|error| refused(&os_text(&error)))?;
    let mut bytes = Vec::new();
    file.take(PEM_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| refused(&os_text(&error)))?;
    if bytes.len() as u64 > PEM_BYTES_MAX {
        return Err(refused(&format!("a PEM file must not exceed {PEM_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

fn read_text(path: &Path) -> CliResult<String> {
    String::from_utf8(read(path)?)
        .map_err(|_| CliError::new(format!("`{}` is not a PEM file", path.display())))
}

async fn root(client: &Client) -> CliResult<pb::RootCaState> {
    Ok(client.control().get_root_ca(pb::GetRootCaRequest {}).await?.into_inner())
}

fn show(root: &pb::RootCaState) -> CliResult<()> {
    match root.cert.trim() {
        "" => Err(CliError::new("No CA information available")),
        cert => out::line(cert),
    }?;
    if !root.awaited.is_empty() {
        out::note(&format!("The rotation waits for: {}", names(&root.awaited, usize::MAX)));
    }
    if root.awaited.iter().any(|node| node.is_offline) {
        out::note("`skep swarm ca --finish` ends it without offline workers.");
    }
    for pb::RotationNode { id, hostname, .. } in &root.left_behind {
        out::note(&format!("{hostname} missed a rotation; run `skep node readmit {id}`"));
    }
    Ok(())
}

/// Waits until no node is left with a certificate of the old root. There are `nodes` of them.
async fn follow(client: &Client, mut screen: Screen, nodes: u64) -> CliResult<pb::RootCaState> {
    let mut tick = tokio::time::interval(LOOK_EVERY);
    let mut has_waited = false;
    loop {
        tick.tick().await;
        let root = root(client).await?;
        screen.show(&lines(&root, nodes))?;
        has_waited |= !root.awaited.is_empty();
        if has_waited {
            screen.show(&[waiting(&root.awaited)])?;
        }
        if !root.rotating {
            return Ok(root);
        }
    }
}

pub(super) fn waiting(awaited: &[pb::RotationNode]) -> Line {
    let text = match names(awaited, NAMED_MAX) {
        _ if awaited.is_empty() => "no node".to_owned(),
        names if awaited.iter().all(|node| node.is_offline) => {
            format!("{names}; `skep swarm ca --finish` ends the rotation without offline workers")
        }
        names => names,
    };
    Line::notice("  waiting for", text)
}

/// A rotation's progress. Once all nodes have a new certificate, they trust only the new root and
/// managers stop counting, so all `nodes` are done, except those that were left behind.
pub(super) fn lines(root: &pb::RootCaState, nodes: u64) -> Vec<Line> {
    // Like Docker's client, hash the text.
    let digest = skep_api::Digest::of(root.cert.as_bytes());
    let (all, certs, roots) = match root.rotating {
        true => (root.nodes_all, root.nodes_done.min(root.nodes_all), 0),
        false => {
            let done = nodes.saturating_sub(root.left_behind.len() as u64);
            (nodes, done, done)
        }
    };
    vec![
        Line::notice("desired root digest", digest.to_string()),
        Line::notice("  rotated TLS certificates", format!(" {}", bar(certs, all))),
        Line::notice("  rotated CA certificates", format!("  {}", bar(roots, all))),
    ]
}

fn bar(done: u64, all: u64) -> String {
    let filled = (done * BAR_COLUMNS).checked_div(all).unwrap_or(BAR_COLUMNS) as usize;
    let head = format!("{}>", "=".repeat(filled));
    format!("[{head:width$}] {done}/{all} nodes", width = BAR_COLUMNS as usize + 1)
}
