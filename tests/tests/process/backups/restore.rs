//! `skep backup ls` and `skep restore`.

use super::*;

/// Flips a bit in the newest object whose path contains `part`.
fn damage(vault: &Vault, part: &str) -> Result<()> {
    let object = vault.objects(part)?.pop().context("a snapshot")?;
    let mut content = fs::read(&object)?;
    *content.last_mut().context("its content")? ^= 1;
    Ok(fs::write(object, content)?)
}

#[test]
fn a_volume_and_a_removed_stack_are_restored_and_files_need_no_swarm() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    let key = vault.key();
    let port = deploy_shop(&daemon)?;
    let label = "--label=com.docker.stack.namespace=shop";
    daemon.skep_input(&["secret", "create", label, "shop_token", "-"], b"quince")?.ok()?;
    skep(&daemon, &vault.enable())?.ok()?;
    skep(&daemon, "backup now")?.ok()?;
    let kinds = skep(&daemon, &format!("backup ls {key} --format {{{{.Kind}}}}"))?.ok()?;
    assert_eq!(kinds, "stack\nstore\nswarm\nvolume\n");

    let tasks = || skep(&daemon, "service ps -q shop_web")?.ok();
    let before = tasks()?;
    let later = note(&daemon).with_file_name("later");
    fs::rename(note(&daemon), &later)?;
    let volume = format!("restore volume shop_data {key}");
    refused(&daemon, &volume, "--force")?;
    refused(&daemon, &format!("{volume} --force --to 2200-01-01"), "in the future")?;
    // The node fails, because a file has the name of its staging directory.
    fs::write(daemon.data().join("worker/volumes/.new-.0"), "")?;
    refused(&daemon, &format!("{volume} --force"), "cannot restore volume")?;
    get(port, "/default/get/n")?;
    assert!(later.exists());
    skep(&daemon, &format!("{volume} --force"))?.ok()?;
    assert!(!later.exists() && note(&daemon).exists());
    get(port, "/default/get/n")?;
    assert_eq!(tasks()?, before, "the node restarts the task itself");

    skep(&daemon, "stack rm shop")?.ok()?;
    skep(&daemon, "store rm --force shop/default")?.ok()?;
    wait_for("its removal", || skep(&daemon, "volume rm shop_data"), |done| done.code == 0)?;
    skep(&daemon, "backup now")?.ok()?;
    damage(&vault, "/snapshots/state/")?;
    let restored = skep(&daemon, &format!("restore stack shop -d {key}"))?;
    assert!(restored.stderr.contains("skipping the state"), "{}", restored.stderr);
    restored.ok()?;
    assert_eq!(get(port, "/default/get/n")?, "marmalade");
    assert_eq!(fs::read_to_string(note(&daemon))?, "marmalade");
    skep(&daemon, "secret inspect shop_token")?.ok()?;

    fs::write(note(&daemon), "jam")?;
    skep(&daemon, "backup now")?.ok()?;
    damage(&vault, "/snapshots/volume/")?;
    let stack = format!("restore stack shop -d --force --to now {key}");
    refused(&daemon, &stack, "--abandon shop_data")?;
    skep(&daemon, &format!("{stack} --abandon shop_data"))?.ok()?;
    assert_eq!(fs::read_to_string(note(&daemon))?, "jam");
    skep(&daemon, "backup now")?.ok()?;
    daemon.kill()?;
    let (target, file) = (vault.path("target"), vault.path("file"));
    for (what, start) in [("store shop/default", "SQLite format 3"), ("volume shop_data", ".\0")] {
        let restore = format!("restore {what} --from {target} {key} -f -o {file}");
        skep(&daemon, &restore)?.ok()?;
        assert!(fs::read(&file)?.starts_with(start.as_bytes()), "{what}");
        damage(&vault, &format!("/snapshots/{}/", what.split(' ').next().unwrap_or_default()))?;
        let error = skep(&daemon, &restore)?.refused()?;
        let flag = error.split('`').find(|it| it.starts_with("--to ")).context(error.clone())?;
        skep(&daemon, &format!("{restore} {flag}"))?.ok()?;
    }
    Ok(())
}
