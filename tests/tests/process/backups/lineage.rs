//! Branches and restore checks. `swarm/lifecycle/source_damage.rs` has more faults, and retention.

use super::*;

#[test]
fn lost_data_starts_a_branch_that_a_restore_or_its_acceptance_ends() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    let enabled = skep(&daemon, &format!("{} --retention 30d", vault.enable()))?.ok()?;
    assert!(enabled.contains("720h"), "{enabled}");
    let port = deploy_shop(&daemon)?;
    skep(&daemon, "backup now")?.ok()?;
    let proven = "backup status --format {{.Proven}}";
    assert_eq!(skep(&daemon, proven)?.ok()?, "never\n".repeat(3));
    skep(&daemon, &format!("backup verify {}", vault.key()))?.ok()?;

    let id = skep(&daemon, "store ls --format {{.ID}}")?.ok()?;
    daemon.kill()?;
    fs::remove_file(daemon.data().join("worker/stores").join(id.trim()).join("key-value.db-wal"))?;
    fs::remove_file(note(&daemon))?;
    daemon.restart()?;
    get(port, "/default/set/other/later")?;
    assert!(skep(&daemon, "backup now")?.stderr.contains("lost all its files"));
    let status = skep(&daemon, "backup status --format {{.Status}}")?;
    assert_eq!((status.code, status.stdout.as_str()), (1, "OK\nBranched\nBranched\n"));

    let flags = format!("--force {}", vault.key());
    refused(&daemon, &format!("restore volume shop_data {flags}"), "have branched")?;
    let refusal = skep(&daemon, &format!("restore store shop/default {flags}"))?.refused()?;
    let advice = refusal.split('`').find_map(|it| it.strip_prefix("skep ")).context("a command")?;
    skep(&daemon, &format!("{advice} {flags}"))?.ok()?;
    wait_for("the lost value", || get(port, "/default/get/n"), |found| found == "marmalade")?;
    skep(&daemon, "backup accept shop_data")?.ok()?;
    refused(&daemon, "backup accept shop_data", "has no branch")?;
    skep(&daemon, "backup now")?.ok()?;
    assert_eq!(skep(&daemon, proven)?.ok()?.matches(" ago").count(), 3);

    skep(&daemon, "store rm --force shop/default")?.ok()?;
    get(port, "/default/set/other/anew")?;
    assert!(skep(&daemon, "backup now")?.stderr.contains("without its earlier data"));
    Ok(())
}
