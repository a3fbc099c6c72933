//! The dependents of resources, and the losses that a change lists first.

use std::fs;

use anyhow::Result;
use skep_tests::Daemon;

/// Writes 1 MiB to each volume, and returns what `system df` then calls reclaimable.
fn reclaimable(daemon: &Daemon, volumes: &[&str]) -> Result<String> {
    for name in volumes {
        let directory = daemon.skep(&["volume", "inspect", "-f", "{{.Mountpoint}}", name])?.ok()?;
        fs::write(format!("{}/file", directory.trim()), vec![1; 1 << 20])?;
    }
    let usage = daemon.skep(&["system", "df", "--format", "{{.Type}}:{{.Reclaimable}}"])?.ok()?;
    Ok(usage.lines().filter_map(|it| it.strip_prefix("Local Volumes:")).collect())
}

#[test]
fn a_dropped_mount_is_listed_once_and_its_volume_stays_for_the_rollback() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let run = |line: &str| daemon.skep(&Vec::from_iter(line.split(' ')));
    let deploy = |keys: &str, flags: &str| {
        let service = format!("{{image: 'web:1', deploy: {{replicas: 0}}, {keys}}}");
        let file = format!(
            "{{volumes: {{data: {{}}}}, networks: {{back: {{}}}}, services: {{web: {service}}}}}"
        );
        fs::write(daemon.dir().join("stack.yml"), file)?;
        run(&format!("stack deploy {flags} -c stack.yml shop"))
    };
    let needs = |object: &str| {
        let each = "{{range\t.SkepNeededBy}}{{.Kind}}/{{.BlocksRemoval}},{{end}}";
        run(&format!("{object} -f {each}"))?.ok().map(|text| text.trim().to_owned())
    };
    let lost = "service shop_web: this change removes the mount of volume shop_data at /data";
    daemon.load("rt-http", "web:1")?;
    deploy("volumes: ['data:/data'], networks: [back]", "-d")?.ok()?;
    run("volume create shop_data")?.ok()?;
    run("volume create unused")?.ok()?;
    assert_eq!(reclaimable(&daemon, &["shop_data", "unused"])?, "1MiB (50%)");
    assert_eq!(needs("volume inspect shop_data")?, "service/false,");
    assert_eq!(needs("network inspect shop_back")?, "service/true,");
    assert_eq!(needs("image inspect web:1")?, "service/true,");
    run("image tag web:1 web:other")?.ok()?;
    let digest = run("image inspect -f {{.Id}} web:1")?.ok()?;
    run(&format!("image rm -f web@{}", digest.trim()))?.refused()?;
    assert_eq!(run("image inspect -f {{.Id}} web:1")?.ok()?, digest);
    let dangling = run("network ls -f dangling=true")?.ok()?;
    assert!(!dangling.contains("shop_back"), "{dangling}");
    assert!(!run("volume inspect unused")?.ok()?.contains("SkepNeededBy"));
    assert_eq!(run("volume ls -q -f dangling=true")?.ok()?, "unused\n");
    let anonymous = run("volume create")?.ok()?;
    assert!(!run("volume prune -af --filter label=absent")?.ok()?.contains("Deleted"));
    assert!(run("volume prune -f")?.ok()?.contains(&format!(":\n{anonymous}\n")));

    for flags in ["--dry-run", "-d"] {
        let done = deploy("", flags)?;
        assert_eq!(done.stderr.matches(lost).count(), 1, "{flags}: {}", done.stderr);
    }
    assert_eq!(deploy("", "-d")?.stderr, "");
    skep_tests::wait_for(
        "the update's end",
        || needs("network inspect shop_back"),
        |it| !it.contains("true"),
    )?;
    assert_eq!(reclaimable(&daemon, &[])?, "1MiB (50%)");
    let pruned = run("volume prune -af")?;
    assert!(pruned.stderr.contains("volume shop_data is needed by"), "{}", pruned.stderr);
    assert!(!run("network prune -f")?.ok()?.contains("shop_back"));
    assert_eq!(run("volume ls -q")?.ok()?, "shop_data\n");

    run("stack rollback -d shop")?.ok()?;
    let again = run("service update -d --mount-rm /data shop_web")?;
    assert_eq!(again.stderr.matches(lost).count(), 1, "{}", again.stderr);
    skep_tests::wait_for(
        "the update's end",
        || needs("volume inspect shop_data"),
        |it| !it.contains("true"),
    )?;
    let removed = run("volume rm shop_data")?;
    assert!(
        removed.stderr.starts_with("warning: shop_data is needed by service shop_web"),
        "{}",
        removed.stderr
    );
    removed.ok().map(drop)
}
