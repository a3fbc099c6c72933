//! `skep backup`: continuous backups. The secret key is used here, and never sent to a daemon.

mod lineage;
mod list;
mod mounts;
mod rebuild;
pub(crate) mod restore;
mod status;
mod store_files;
mod verify;

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use skep_backup::{PublicKey, SecretKey};
use skep_wire::pb;

use crate::args::{BackupEnable, BackupExportVolume, Backups};
use crate::backup_source::{Source, in_file, is_key, key_paths, span_seconds, time};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::swarm::duration;
use crate::user_file::read_text;

pub(crate) async fn run(client: &Client, verb: Backups) -> CliResult<()> {
    match verb {
        Backups::Keygen { output } => keygen(&output),
        Backups::Enable(args) => enable(client, *args).await,
        Backups::Disable => {
            client.backups().disable_backups(pb::DisableBackupsRequest {}).await?;
            out::line("Continuous backup is disabled. The existing backups are kept.")
        }
        Backups::Now { detach, timeout } => {
            let timeout = duration("--timeout", &timeout)?;
            status::request(client, (!detach).then_some(timeout)).await
        }
        Backups::Status { format } => status::show(client, format.as_deref()).await,
        Backups::Ls(args) => Box::pin(list::run(client, &args)).await,
        Backups::Verify { key_file, every } => match seconds("--every", every.as_deref())? {
            Some(secs) => {
                Box::pin(verify::repeat(client, &key_file, Duration::from_secs(secs))).await
            }
            None => Box::pin(verify::run(client, &key_file)).await,
        },
        Backups::Accept { name } => lineage::accept(client, &name).await,
        Backups::ExportVolume(args) => export_volume(client, *args).await,
        Backups::Restore(args) => Box::pin(rebuild::run(client, &args)).await,
        Backups::Drill(args) => rebuild::drill::run(client, &args).await,
        Backups::RetireOriginal => {
            let request = pb::RetireOriginalRequest {};
            let status = client.backups().retire_original(request).await?.into_inner();
            let sets = status.earlier_sets.join(", ");
            out::line(&format!(
                "Removed tenants' backups will also be deleted from: {sets}\nThat waits until \
                 these sets have had no upload for three intervals."
            ))
        }
    }
}

/// Never replaces a file, which may be the only key to the existing backups.
pub(crate) fn keygen(path: &Path) -> CliResult<()> {
    let key = SecretKey::generate();
    let created = File::options().write(true).create_new(true).mode(0o600).open(path);
    let mut file = created.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => CliError::new(format!("{} already exists", path.display()))
            .hint("choose another file name; keys are never overwritten"),
        _ => CliError::io("create", path, &error),
    })?;
    let written = file.write_all(key.to_file().as_bytes()).and_then(|()| file.sync_all());
    if let Err(error) = written.and_then(|()| skep_durable::sync_parent(path)) {
        // The first error is the one to report.
        let _ = std::fs::remove_file(path);
        return Err(CliError::io("write", path, &error));
    }
    key_paths::remember(path, &key);
    out::note(&format!(
        "The key was written to {}. Keep it outside the swarm: no backup can be restored without it.",
        path.display()
    ));
    out::line(&key.public().to_string())
}

async fn enable(client: &Client, args: BackupEnable) -> CliResult<()> {
    // Checked here, so that a secret key that was given by mistake is not sent.
    let recipient = read_recipient(&args.recipient)?;
    let request = pb::EnableBackupsRequest {
        target: args.target.target,
        endpoint: args.target.endpoint.unwrap_or_default(),
        region: args.target.region.unwrap_or_default(),
        secret: args.secret.unwrap_or_default(),
        recipient: recipient.to_string(),
        retention_secs: seconds("--retention", args.retention.as_deref())?,
        interval_secs: seconds("--interval", args.interval.as_deref())?,
        upload_period_secs: seconds("--upload-period", args.upload_period.as_deref())?,
        tenant_budget: args.tenant_budget,
    };
    let status = client.backups().enable_backups(request).await?.into_inner();
    status::print_warnings(&status);
    out::line(&format!("Continuous backup is enabled.\n{}", status::settings(&status)))?;
    status::omitted(&status.omitted).map_or(Ok(()), |text| out::line(&text))
}

fn seconds(flag: &str, text: Option<&str>) -> CliResult<Option<u64>> {
    let Some(text) = text else { return Ok(None) };
    let value = match span_seconds(text) {
        Some(secs) => Duration::from_secs(secs),
        None => duration(flag, text)
            .map_err(|it| it.hint("write a duration such as 90s, 12h or 30d"))?,
    };
    if value < Duration::from_secs(1) || value.subsec_nanos() != 0 {
        return Err(CliError::flag(flag, text, &"it must be whole seconds, and at least 1s"));
    }
    Ok(Some(value.as_secs()))
}

async fn export_volume(client: &Client, args: BackupExportVolume) -> CliResult<()> {
    let at = time(args.to.as_deref())?;
    let source = Source::of_swarm(client, &args.key_file).await?;
    source.check_time(at)?;
    let (set, snapshot) = source.find_volume(&args.name, args.node.as_deref(), at)?;
    let archive = source.archive((set, snapshot));
    let saved = restore::save(args.output.unwrap_or_else(|| "-".into()), move || archive.open());
    source.or_older(&snapshot.name(set), saved.await).await
}

/// The value of `--recipient`. Errors do not repeat a value that could be a key.
fn read_recipient(value: &str) -> CliResult<PublicKey> {
    let path = Path::new(value);
    if path.exists() {
        return PublicKey::parse(&read_text(path)?).map_err(|it| in_file("recipient", path, it));
    }
    if is_key(value) {
        return Ok(PublicKey::parse(value)?);
    }
    Err(CliError::new(format!("--recipient {value:?} is neither a public key nor a file"))
        .hint("give the key `age1pq1...` that `skep backup keygen` printed, or a file with it"))
}
