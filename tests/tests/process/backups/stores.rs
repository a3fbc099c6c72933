//! The uploads of one store, and `skep store restore`. It belongs to a tenant, whose process runs
//! the checkpoints.

use std::time::{SystemTime, UNIX_EPOCH};

use super::*;

/// More than a log holds between two checkpoints.
const GROW: &str = "/default/sql/INSERT+INTO+t+VALUES+(randomblob(5000000))";

/// The current time as an argument, once everything is uploaded.
fn uploaded(daemon: &Daemon) -> Result<String> {
    let status = || skep(daemon, "backup status --format {{.Name}}:{{.Status}}");
    skep(daemon, "backup now")?.ok()?;
    wait_for("the upload", status, |done| done.stdout.contains("ann/default:Current"))?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(format!("{}.{:09}", now.as_secs(), now.subsec_nanos()))
}

#[test]
fn a_store_is_restored_to_each_time_across_a_restart_and_an_outage() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    let port =
        Tenant::create(&daemon, "ann", "", &["store-client"])?.serve("web", "", "store-client")?;
    get(port, "/default/sql/CREATE+TABLE+t(v)")?;
    skep(&daemon, &vault.enable())?.ok()?;
    let write = |value: &str| {
        assert_eq!(get(port, GROW)?, "");
        get(port, &format!("/default/set/n/{value}"))
    };
    write("first")?;
    let first = uploaded(&daemon)?;

    let objects = || Ok([vault.objects("/store/ann")?, vault.objects("/logs/")?]);
    let positions = || {
        let files = files_below(&daemon.data().join("worker/stores"))?;
        Ok(files.iter().filter(|path| path.ends_with("backup.json")).count())
    };
    get(port, "/default/set/other/small")?;
    wait_for("a log", objects, |[_, logs]| !logs.is_empty())?;
    uploaded(&daemon)?;
    wait_for("the position's file", positions, |count| *count == 1)?;
    let before = objects()?;
    daemon.kill()?;
    daemon.restart()?;
    assert_eq!(get(port, "/default/get/n")?, "first");
    uploaded(&daemon)?;
    assert_eq!(objects()?, before, "an idle store uploads nothing");

    fs::rename(vault.path("target"), vault.path("unmounted"))?;
    write("lost")?;
    write("second")?;
    fs::rename(vault.path("unmounted"), vault.path("target"))?;
    let second = uploaded(&daemon)?;
    assert_eq!(objects()?[0], before[0], "the generation goes on");
    assert_eq!(get(port, "/default/sql/DELETE+FROM+t/VACUUM")?, "");
    get(port, "/default/set/n/third")?;
    let third = uploaded(&daemon)?;

    let restore = format!("store restore ann/default {}", vault.key());
    refused(&daemon, &restore, "--force")?;
    refused(&daemon, &format!("{restore} --force --to yesterday"), "invalid value for --to")?;
    for (time, value, rows) in [(first, "first", 1), (third, "third", 0), (second, "second", 3)] {
        skep(&daemon, &format!("{restore} --force --to {time}"))?.ok()?;
        wait_for("the restored value", || get(port, "/default/get/n"), |found| found == value)?;
        let count = get(port, "/default/sql/SELECT+count(*)+FROM+t")?;
        assert!(count.contains(&format!("({rows})")), "{value}: {count}");
    }
    Ok(())
}

#[test]
fn backup_now_repairs_the_target_and_skips_an_unchanged_volume() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    let port = deploy_shop(&daemon)?;
    let refused = skep(&daemon, &format!("{} --upload-period 2h", vault.enable()))?;
    assert!(refused.stderr.contains("must be from 1s to 1h"));
    assert!(skep(&daemon, "backup status")?.stderr.contains("is not enabled"));
    skep(&daemon, &format!("{} --upload-period 1h", vault.enable()))?.ok()?;
    let back_up = || skep(&daemon, "backup now")?.ok();
    back_up()?;
    let archives = vault.objects("/volume/")?;
    for value in ["plum", "quince"] {
        get(port, &format!("/default/set/n/{value}"))?;
    }
    back_up()?;
    assert_eq!(vault.objects("/volume/")?, archives);

    fs::remove_file(vault.objects("/logs/")?.pop().context("a log")?)?;
    assert!(skep(&daemon, "backup status")?.stderr.contains("incomplete or damaged"));
    for kind in ["/volume/", "/blobs/"] {
        let object = vault.objects(kind)?.pop().context("an object")?;
        let mut content = fs::read(&object)?;
        *content.last_mut().context("a byte")? ^= 1;
        fs::write(object, content)?;
    }
    back_up()?;
    skep(&daemon, &format!("backup verify {}", vault.key()))?.ok()?;
    skep(&daemon, &format!("store restore shop/default --as a/default {}", vault.key()))?.ok()?;
    assert_eq!(skep(&daemon, "store get a/default n")?.ok()?.trim(), "quince");
    Ok(())
}

#[test]
fn a_restore_has_the_writes_that_waited_for_their_upload() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    skep(&daemon, &format!("{} --upload-period 1h", vault.enable()))?.ok()?;
    skep(&daemon, "store create a/default")?.ok()?;
    let set = |value: &str| skep(&daemon, &format!("store set a/default n {value}"))?.ok();
    // A log starts the period, for which the next write waits.
    let write = |value: &str| {
        skep(&daemon, "backup now")?.ok()?;
        let logs = vault.objects("/logs/")?;
        set("uploaded")?;
        skep(&daemon, "backup now")?.ok()?;
        ensure!(vault.objects("/logs/")? != logs, "no log was uploaded");
        set(value)
    };
    let flags = format!("a/default --force {}", vault.key());
    for (value, before, restore) in [
        ("plum", None, "restore store"),
        ("quince", None, "store restore --no-save"),
        ("damson", Some("store rm --force a/default"), "restore store"),
    ] {
        write(value)?;
        before.map(|line| skep(&daemon, line)?.ok()).transpose()?;
        skep(&daemon, &format!("{restore} {flags}"))?.ok()?;
        assert_eq!(skep(&daemon, "store get a/default n")?.ok()?.trim(), value);
    }
    write("sloe")?;
    let user = skep_tests::Visitor::enter(&skep(&daemon, "ui")?.ok()?)?;
    let removal = r#"{"act":"remove","kind":"store","name":"a/default"}"#;
    assert_eq!(user.ask("POST", "/api/act", removal)?.status, 200);
    skep(&daemon, &format!("restore store {flags}"))?.ok()?;
    assert_eq!(skep(&daemon, "store get a/default n")?.ok()?.trim(), "sloe");
    Ok(())
}

#[test]
fn a_store_whose_last_writes_cannot_be_uploaded_is_removed_only_by_force() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    skep(&daemon, &vault.enable())?.ok()?;
    let stores = ["a/kept", "a/forced"];
    for store in stores {
        skep(&daemon, &format!("store create {store}"))?.ok()?;
    }
    skep(&daemon, "backup now")?.ok()?;
    fs::rename(vault.path("target"), vault.path("unmounted"))?;
    for store in stores {
        skep(&daemon, &format!("store set {store} n plum"))?.ok()?;
    }
    refused(&daemon, "store rm a/kept", "skep store rm --force a/kept")?;
    let token = skep(&daemon, "access create --role operator --stack a ann")?.ok()?;
    let mut as_stack = daemon.client();
    let refusal = daemon
        .run(as_stack.env("SKEP_TOKEN", token.trim()).args(["store", "rm", "a/kept"]))?
        .refused()?;
    ensure!(
        refusal.contains("the swarm's backups fail") && !refusal.contains("target"),
        "{refusal}"
    );
    assert_eq!(skep(&daemon, "store get a/kept n")?.ok()?.trim(), "plum");
    let forced = skep(&daemon, "store rm --force a/forced")?;
    ensure!(forced.code == 0 && forced.stderr.contains("may lack its last writes"), "{forced:?}");

    fs::rename(vault.path("unmounted"), vault.path("target"))?;
    skep(&daemon, "backup now")?.ok()?;
    daemon.run(&mut as_stack)?.ok()?;
    assert_eq!(skep(&daemon, "store ls -q")?.ok()?, "");
    skep(&daemon, &format!("restore store a/kept --force {}", vault.key()))?.ok()?;
    assert_eq!(skep(&daemon, "store get a/kept n")?.ok()?.trim(), "plum");
    Ok(())
}

#[test]
fn backup_now_waits_for_the_writes_that_were_made_during_an_upload() -> Result<()> {
    let mut old = Daemon::start_swarm()?;
    let vault = Vault::new(&old)?;
    let sql = |daemon: &Daemon, text: &str| daemon.skep(&["store", "sql", "a/default", text])?.ok();
    skep(&old, &vault.enable())?.ok()?;
    skep(&old, "store create a/default")?.ok()?;
    sql(&old, "CREATE TABLE t (v)")?;
    skep(&old, "backup now")?.ok()?;
    // The outage stalls the first round, which is too large for the buffer, until both are written.
    fs::rename(vault.path("target"), vault.path("unmounted"))?;
    for _ in 0..2 {
        sql(&old, &"INSERT INTO t VALUES (zeroblob(1000000));".repeat(20))?;
    }
    refused(&old, "backup now --timeout 1s", "store a/default")?;
    fs::rename(vault.path("unmounted"), vault.path("target"))?;
    skep(&old, "backup now")?.ok()?;
    old.kill()?;

    let new = Daemon::start()?;
    let restore =
        format!("backup restore {} {} {}", vault.path("target"), vault.key(), addresses()?);
    skep(&new, &restore)?.ok()?;
    assert_eq!(sql(&new, "SELECT count(*) FROM t")?.lines().last(), Some("40"));
    Ok(())
}
