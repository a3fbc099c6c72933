//! Incremental and last backups of volumes, and undoing restores.

use std::os::unix::fs::{FileExt, symlink};

use super::*;

/// Adds a file that does not repeat itself to the shop's volume.
fn add_photo(daemon: &Daemon) -> Result<PathBuf> {
    let mut random = skep_api::IdGen::from_u64(1);
    let noise = (0..1 << 19).flat_map(|_| random.below(u64::MAX).to_be_bytes());
    let path = note(daemon).with_file_name("photo");
    fs::write(&path, Vec::from_iter(noise))?;
    Ok(path)
}

/// Runs a restore, and returns the commands that undo it.
fn restore(daemon: &Daemon, line: &str) -> Result<Vec<String>> {
    let done = skep(daemon, line)?;
    let notes = done.stderr.lines().filter(|line| line.starts_with("To undo"));
    let undo = notes.flat_map(|note| note.split('`')).filter_map(|it| it.strip_prefix("skep "));
    let undo = Vec::from_iter(undo.filter(|it| it.starts_with("restore")).map(str::to_owned));
    ensure!(done.code == 0 && !undo.is_empty(), "{done:?}");
    Ok(undo)
}

fn undo(daemon: &Daemon, commands: &[String]) -> Result<()> {
    commands.iter().try_for_each(|command| restore(daemon, command).map(drop))
}

#[test]
fn an_edit_uploads_little_and_a_rebuild_has_the_files_and_labels() -> Result<()> {
    let mut old = Daemon::start_swarm()?;
    let vault = Vault::new(&old)?;
    deploy_shop(&old)?;
    let photo = add_photo(&old)?;
    skep(&old, &vault.enable())?.ok()?;
    let edit = |at: u64| -> Result<PathBuf> {
        fs::File::options().write(true).open(&photo)?.write_all_at(b"edited", at)?;
        skep(&old, "backup now")?.ok()?;
        vault.objects("/volume/")?.pop().context("a snapshot")
    };
    let full = edit(0)?;
    let full_bytes = full.metadata()?.len();
    for at in [1 << 20, 3 << 20] {
        assert!(edit(at)?.metadata()?.len() < full_bytes / 6);
    }

    // A restore names a lost base, and the next backup does without it.
    let verify = format!("backup verify {}", vault.key());
    skep(&old, &verify)?.ok()?;
    fs::remove_file(&full)?;
    refused(&old, &format!("restore volume shop_data -o file {}", vault.key()), "builds on")?;
    assert!(edit(1)?.metadata()?.len() > full_bytes / 2);

    symlink("/etc", photo.with_file_name("link"))?;
    refused(&old, "backup now", "skipped \"/link\"")?;
    let status = skep(&old, "backup status --format {{.Status}}")?;
    assert!(status.code == 1 && status.stdout.ends_with("Incomplete\n"), "{status:?}");
    // Causes go to chat services.
    let causes = skep(&old, "problems --format {{.Cause}}")?.stdout;
    assert!(causes.contains("1 file is missing") && !causes.contains("/link"), "{causes}");
    let verified = skep(&old, &verify)?;
    assert!(verified.code == 1 && verified.stdout.contains("INCOMPLETE"), "{verified:?}");
    let export = skep(&old, &format!("backup export-volume shop_data -o file {}", vault.key()))?;
    assert!(export.code == 0 && export.stderr.contains("skipped \"/link\""), "{export:?}");
    fs::remove_file(photo.with_file_name("link"))?;
    // A stack would replace the labels of a volume that it declares.
    skep(&old, "volume create --label team=sales notes")?.ok()?;
    let create = "service create --mount src=notes,dst=/data -l skep.backup_volumes=notes app:1";
    skep(&old, create)?.ok()?;
    assert!(edit(2 << 20)?.metadata()?.len() < full_bytes / 6);
    old.kill()?;

    let new = Daemon::start()?;
    let flags = format!("{} {} {}", vault.path("target"), vault.key(), addresses()?);
    skep(&new, &format!("restore swarm {flags}"))?.ok()?;
    assert!(fs::read(note(&new).with_file_name("photo"))? == fs::read(&photo)?);
    assert_eq!(skep(&new, "volume inspect -f {{.Labels.team}} notes")?.ok()?, "sales\n");
    Ok(())
}

#[test]
fn a_restore_can_be_undone_and_a_stopped_stack_gets_a_last_backup() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    let (port, flags) = (deploy_shop(&daemon)?, format!("--force {}", vault.key()));
    skep(&daemon, &format!("{} --upload-period 1h", vault.enable()))?.ok()?;
    skep(&daemon, "backup now")?.ok()?;
    let then = to_now()?;
    // The second of two writes waits for the upload period.
    let write = |value: &str| -> Result<()> {
        get(port, "/default/set/n/first")?;
        get(port, &format!("/default/set/n/{value}"))?;
        Ok(fs::write(note(&daemon), value)?)
    };
    let expect = |values: [&str; 2]| {
        let found = || Ok([get(port, "/default/get/n")?, fs::read_to_string(note(&daemon))?]);
        wait_for(&values.join(" and "), found, |found| *found == values).map(drop)
    };
    let image = || {
        skep(&daemon, "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_web")?
            .ok()
    };

    write("plum")?;
    let store = restore(&daemon, &format!("restore store shop/default {then} {flags}"))?;
    let volume = restore(&daemon, &format!("restore volume shop_data {flags}"))?;
    restore(&daemon, &format!("restore volume shop_data {flags}"))?;
    expect(["marmalade"; 2])?;
    undo(&daemon, &[store, volume].concat())?;
    expect(["plum"; 2])?;

    // The same component with a custom section is another image.
    let (first, other) = (image()?, [fs::read(guest("store-client")?)?, b"\0\x03\x01a1".to_vec()]);
    fs::write(daemon.dir().join("other.wasm"), other.concat())?;
    skep(&daemon, "image load other.wasm -t app:1")?.ok()?;
    skep(&daemon, "service update -d --image app:1 shop_web")?.ok()?;
    let second = image()?;
    assert_ne!(first, second);
    write("quince")?;
    let stack = restore(&daemon, &format!("restore stack shop -d {then} {flags}"))?;
    expect(["marmalade"; 2])?;
    assert_eq!(image()?, first);
    undo(&daemon, &stack)?;
    expect(["quince"; 2])?;
    assert_eq!(image()?, second);

    let archive =
        || skep(&daemon, &format!("backup export-volume shop_data {}", vault.key()))?.ok();
    skep(&daemon, "backup now")?.ok()?;
    write("damson")?;
    assert!(skep(&daemon, "stack rm shop")?.stderr.contains("Took a last backup"));
    assert!(archive()?.contains("damson"));
    skep(&daemon, &format!("restore store shop/default --as copy/default {flags}"))?.ok()?;
    assert_eq!(skep(&daemon, "store get copy/default n")?.ok()?.trim(), "damson");

    // The leader takes it for any client.
    skep(&daemon, &format!("restore stack shop {flags}"))?.ok()?;
    skep(&daemon, "backup now")?.ok()?;
    write("medlar")?;
    skep(&daemon, "service scale -d shop_web=0")?.ok()?;
    wait_for("the last backup", archive, |archive| archive.contains("medlar")).map(drop)
}

#[test]
fn a_restore_and_its_undo_spare_kept_data_a_rotated_secret_and_files_that_cannot_be_saved()
-> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    let (_, flags) = (deploy_shop(&daemon)?, format!("--force {}", vault.key()));
    let create = "secret create -l com.docker.stack.namespace=shop shop_token -";
    let with_input = |line: &str, input: &str| {
        daemon.skep_input(&Vec::from_iter(line.split(' ')), input.as_bytes())?.ok()
    };
    with_input(create, "leaked")?;
    skep(&daemon, "service update --update-monitor 1ms --secret-add shop_token shop_web")?.ok()?;
    skep(&daemon, &vault.enable())?.ok()?;
    skep(&daemon, "backup now")?.ok()?;
    let then = to_now()?;
    with_input("secret rotate shop_token -", "fresh")?;
    fs::write(note(&daemon), "invoice")?;

    let commands = restore(&daemon, &format!("restore stack shop --keep-data {then} {flags}"))?;
    let spec = skep(&daemon, "service inspect -f {{.Spec.TaskTemplate}} shop_web")?.ok()?;
    assert!(spec.contains("shop_token-v2"), "{spec}");
    undo(&daemon, &commands)?;
    assert_eq!(fs::read_to_string(note(&daemon))?, "invoice");

    symlink("/etc", note(&daemon).with_file_name("link"))?;
    refused(&daemon, &format!("restore volume shop_data {flags}"), "skipped \"/link\"")?;
    assert_eq!(fs::read_to_string(note(&daemon))?, "invoice");
    skep(&daemon, &format!("restore volume shop_data --no-save {flags}"))?.ok()?;
    assert_eq!(fs::read_to_string(note(&daemon))?, "marmalade");
    Ok(())
}
