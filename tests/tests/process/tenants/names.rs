//! A tenant does not acquire what already exists.

use std::fs;

use anyhow::Result;
use skep_tests::wait_for;

use super::Class;

#[test]
fn a_removed_stacks_volume_reaches_a_tenant_only_when_the_stack_is_handed_over() -> Result<()> {
    let class = Class::start("")?;
    class.admin("image load app.wasm -t app:1")?;
    let compose = |image: &str| {
        format!(
            "services: {{web: {{image: '{image}', volumes: ['data:/d']}}}}\nvolumes: {{data: {{}}}}"
        )
    };
    class.write("admin.yaml", &compose("app:1"))?;
    class.write("ann.yaml", &compose("ann/app:1"))?;
    class.admin("stack deploy -d -c admin.yaml portal")?;
    class.daemon.wait_running("portal_web", 1)?;
    let file = class.daemon.data().join("worker/volumes/portal_data/_data/private");
    fs::write(&file, "kept")?;
    for line in ["tenant create portal", "tenant update --stacks portal ann"] {
        let refusal = class.run(None, line)?.refused()?;
        assert!(refusal.contains("stack portal already exists"), "{refusal}");
    }

    class.admin("stack rm portal")?;
    class.admin("tenant update --stacks portal ann")?;
    class.ann("image load app.wasm -t ann/app:1")?.ok()?;
    class.ann("stack deploy -d -c ann.yaml portal")?.ok()?;
    let tasks = || class.admin("service ps --no-trunc portal_web");
    wait_for("a refusal", tasks, |text| text.contains("belongs to another owner"))?;
    assert_eq!(class.ann("volume ls -q")?.ok()?, "");

    class.admin("tenant update --adopt portal ann")?;
    class.ann("service update -d --force portal_web")?.ok()?;
    class.daemon.wait_running("portal_web", 1)?;
    assert_eq!(class.ann("volume ls -q")?.ok()?, "portal_data\n");
    assert_eq!(fs::read_to_string(file)?, "kept");
    Ok(())
}

#[test]
fn reserved_names_survive_other_updates_and_a_restart() -> Result<()> {
    let mut class = Class::start("")?;
    class.admin("swarm update --reserved-names www,api --reserved-names mail")?;
    class.admin("swarm update --tenant-domain example.test")?;
    class.daemon.stop()?;
    class.daemon.restart()?;
    assert!(class.run(None, "tenant create www")?.refused()?.contains("www is reserved"));
    assert!(class.admin("info")?.contains("Reserved Names: api,mail,www"));
    class.admin("swarm update --reserved-names=")?;
    class.admin("tenant create www").map(drop)
}
