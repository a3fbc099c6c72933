//! `skep restore`. Each command shows its plan, has the whole backup at hand, and saves the present
//! data before it changes anything.

mod by_deploy;
mod current_key;
mod jobs;
mod maintenance;
mod operation;
mod secrets;
mod stack;
pub(crate) mod store;
mod undo;
mod volume;

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use skep_api::Time;
use skep_wire::pb;

use self::stack::Data;
use self::store::StorePlan;
use self::undo::{Undo, warn_unsaved};
use self::volume::VolumePlan;
use super::{rebuild, store_files};
use crate::args::{BackupOrigin, BackupTarget, Restore, RestoreData, RestoreFlags, RestoreStack};
use crate::backup_save::{flush, is_named};
use crate::backup_source::{Source, open_target, read_key, time, with_age};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::objects::print_actions;
use crate::output_file::OutputFile;
use crate::progress::{self, After};
use crate::transfer::blocking;
use crate::{out, system, warnings};

/// One line of a plan.
pub(super) struct Step {
    what: String,
    /// Whether something is there that the restore replaces.
    exists: bool,
    /// The time of the data.
    time: Time,
}

pub(crate) async fn run(client: &Client, verb: Restore) -> CliResult<()> {
    match verb {
        Restore::Store(args) => Box::pin(restore_store(client, &args)).await,
        Restore::Volume(args) => Box::pin(restore_volume(client, &args)).await,
        Restore::Stack(args) => Box::pin(restore_stack(client, &args)).await,
        Restore::Swarm(args) => Box::pin(rebuild::run(client, &args)).await,
    }
}

/// The backups in the target that `--from` names, or else the swarm's.
pub(super) async fn open(client: &Client, origin: &BackupOrigin, key: &Path) -> CliResult<Source> {
    let Some(target) = origin.from.clone() else { return Source::of_swarm(client, key).await };
    let (endpoint, region) = (origin.endpoint.clone(), origin.region.clone());
    let target = BackupTarget { target, endpoint, region };
    let target = open_target(&target, origin.credentials_file.as_deref())?;
    Box::pin(rebuild::choose_source(&target, &read_key(key)?, origin.set.as_deref())).await
}

/// Like [`open`], without the data of tenants that this swarm lacks. The stores that the restore
/// `reads` first upload their waiting writes, which the time to restore may need.
async fn open_for_swarm(
    client: &Client,
    (origin, key): (&BackupOrigin, &Path),
    reads: &dyn Fn(&pb::StoreInfo) -> bool,
    no_save: bool,
) -> CliResult<Source> {
    let flushed = Box::pin(flush(client, reads)).await;
    let mut source = open(client, origin, key).await?;
    let status = client.backups().get_backup_status(pb::GetBackupStatusRequest::default()).await?;
    let status = status.into_inner();
    match flushed {
        _ if status.set != source.own().0 => {}
        Ok(gaps) => gaps.iter().for_each(|gap| out::warn(warnings::condition(gap))),
        Err(error) if no_save => out::warn(warnings::condition(error)),
        Err(error) => {
            return Err(error.hint(
                "nothing was changed; see `skep backup status`, or add `--no-save` to restore \
                 without them",
            ));
        }
    }
    source.tenants = status.tenants.into_iter().collect();
    Ok(source)
}

async fn begin(
    client: &Client,
    flags: &RestoreFlags,
    output: Option<&Path>,
    reads: &dyn Fn(&pb::StoreInfo) -> bool,
) -> CliResult<(Source, Option<Time>)> {
    let (at, origin) = (time(flags.to.as_deref())?, &flags.origin);
    let source = match output.is_some() && origin.from.is_some() {
        true => open(client, origin, &flags.key_file).await?,
        false => open_for_swarm(client, (origin, &flags.key_file), reads, flags.no_save).await?,
    };
    source.check_time(at)?;
    Ok((source, at))
}

async fn restore_store(client: &Client, args: &RestoreData) -> CliResult<()> {
    let reads = |store: &pb::StoreInfo| is_named(store, &args.name);
    let (source, at) = Box::pin(begin(client, &args.flags, args.output.as_deref(), &reads)).await?;
    if let Some(output) = &args.output {
        let (scratch, time) = store_files::rebuild(&source, &args.name, at).await?;
        let file = crate::store::pack_unchecked(scratch.path()).await?;
        if approve(&[&file_step(output, time)], &args.flags)? {
            save(output.clone(), move || File::open(file)).await?;
        }
        return Ok(());
    }
    let target = args.new_name.as_ref().unwrap_or(&args.name);
    let plan = StorePlan::new(client, &source, &args.name, at, target, args.node.clone()).await?;
    if approve(&[&plan.step], &args.flags)? {
        let undo = new_undo(client, &source, &args.flags).await?;
        let restored = Box::pin(plan.apply_with(client, &undo)).await?;
        out::line(&format!("Restored store {restored}."))?;
    }
    Ok(())
}

async fn restore_volume(client: &Client, args: &RestoreData) -> CliResult<()> {
    let (source, at) =
        Box::pin(begin(client, &args.flags, args.output.as_deref(), &|_| false)).await?;
    let (name, host) = match args.name.split_once('@') {
        Some((name, host)) => (name, Some(host)),
        None => (args.name.as_str(), None),
    };
    let has_swarm = args.output.is_none() || args.flags.origin.from.is_none();
    let holder = match host {
        None if has_swarm => volume::holder_then(client, &source, name, at).await?,
        _ => None,
    };
    let backup = source.find_volume(name, host.or(holder.as_deref()), at)?;
    let time = source.volume_time(backup, at);
    if let Some(output) = &args.output {
        let archive = source.archive(backup);
        if approve(&[&file_step(output, time)], &args.flags)? {
            let saved = save(output.clone(), move || archive.open()).await;
            source.or_older(&backup.1.name(backup.0), saved).await?;
        }
        return Ok(());
    }
    let target = args.new_name.as_deref().unwrap_or(name);
    let mut plan = VolumePlan::new(client, backup, target, args.node.as_deref(), &[]).await?;
    plan.step.time = time;
    if approve(&[&plan.step], &args.flags)? {
        let undo = new_undo(client, &source, &args.flags).await?;
        let archive = plan.download(&source).await?;
        let save = undo.is_wanted.then_some(None);
        match Box::pin(plan.apply(client, archive, save)).await? {
            Some(time) => undo.print("volume", &plan.destination(), time),
            None if undo.is_wanted && plan.step.exists => warn_unsaved(),
            None => {}
        }
    }
    Ok(())
}

async fn restore_stack(client: &Client, args: &RestoreStack) -> CliResult<()> {
    let (flags, prefix) = (&args.flags, format!("{}/", args.name));
    let replaces = flags.to.is_some() && !args.keep_data;
    let is_replaced = |store: &pb::StoreInfo| replaces && store.name.starts_with(&prefix);
    let request = pb::GetRestoreRequest { stack: args.name.clone(), attempt: 0 };
    let status = client.backups().get_restore(request).await?.into_inner();
    let repeated = status.to_ns.filter(|_| flags.to.as_ref() == Some(&status.to));
    let (source, at) = match repeated.map(Time::from_nanos) {
        Some(at) => {
            out::note(&format!("Continuing the restore to {at}"));
            let origin = (&flags.origin, flags.key_file.as_path());
            (Box::pin(open_for_swarm(client, origin, &is_replaced, flags.no_save)).await?, Some(at))
        }
        None => Box::pin(begin(client, flags, None, &is_replaced)).await?,
    };
    let saved = stack::find(client, &source, args, at).await?;
    let stores = Box::pin(saved.stores(client)).await?;
    let data = Data { stores, volumes: Box::pin(saved.volumes(client)).await?, archives: vec![] };
    let stops =
        replaces || saved.goes_back(&data) || saved.present.is_empty() || status.attempt > 0;
    let done = match stops {
        true => Box::pin(operation::run(client, &saved, data)).await?,
        false => Box::pin(by_deploy::run(client, &saved, data)).await?,
    };
    let Some(done) = done else { return Ok(()) };
    done.warnings.iter().for_each(|warning| out::note(warning));
    print_actions(&done.actions)?;
    let started = progress::wait_for_actions(client, &done.actions, After::Change, args.waiting);
    Box::pin(started).await
}

async fn new_undo(client: &Client, source: &Source, flags: &RestoreFlags) -> CliResult<Undo> {
    Undo::new(client, source, &flags.key_file, flags.no_save).await
}

fn file_step(output: &Path, time: Time) -> Step {
    Step { what: format!("file {}", output.display()), exists: output.is_file(), time }
}

/// Writes a file, or standard output for `-`. An incomplete file replaces nothing.
pub(super) async fn save<R: Read>(
    output: PathBuf,
    open: impl FnOnce() -> io::Result<R> + Send + 'static,
) -> CliResult<()> {
    let is_stdout = output == Path::new("-");
    if is_stdout && io::stdout().is_terminal() {
        return Err(CliError::new("an archive is binary data")
            .hint("add `--output FILE`, or redirect standard output"));
    }
    blocking(move || {
        let mut content = open()?;
        if is_stdout {
            return io::copy(&mut content, &mut io::stdout()).map(drop);
        }
        let mut file = OutputFile::create(&output)?;
        io::copy(&mut content, &mut file)?;
        file.finish()
    })
    .await
}

/// Shows a plan, and returns whether to carry it out.
fn approve(steps: &[&Step], flags: &RestoreFlags) -> CliResult<bool> {
    for step in steps {
        let verb = if step.exists { "Replace" } else { "Create" };
        out::note(&format!("{verb} {} with the backup of {}", step.what, with_age(step.time)));
    }
    if flags.dry_run {
        out::note("Nothing was changed.");
        return Ok(false);
    }
    if flags.force
        || steps.iter().all(|step| !step.exists)
        || (io::stdin().is_terminal() && system::confirmed("This replaces the present data.")?)
    {
        return Ok(true);
    }
    Err(CliError::new("the restore replaces existing data and was not confirmed")
        .hint("nothing was changed; add `--force` to replace it"))
}
