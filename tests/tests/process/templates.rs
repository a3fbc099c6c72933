//! Templated configs, from the command line to a task's log.

use anyhow::Result;
use skep_tests::{Daemon, wait_for};

#[test]
fn a_template_is_rendered_per_task_and_its_long_line_is_logged_whole() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("rt-acts", "acts:1")?;
    let padding = "x".repeat(200_000);
    let template = r#"{{.Service.Name}}.{{.Task.Slot}} {{secret "key"}} "#.to_owned() + &padding;
    daemon.skep_input(&["secret", "create", "key", "-"], b"hunter2")?.ok()?;
    let create = ["config", "create", "--template-driver", "golang", "conf", "-"];
    daemon.skep_input(&create, template.as_bytes())?.ok()?;
    let create = "service create -d --name app --replicas 2 --restart-condition none \
                  --secret key --config conf acts:1 cat /conf";
    daemon.skep(&create.split(' ').collect::<Vec<_>>())?.ok()?;
    for slot in [1, 2] {
        let line = format!("app.{slot} hunter2 {padding}");
        let is_logged = || Ok(daemon.skep(&["service", "logs", "app"])?.ok()?.contains(&line));
        wait_for("the rendered config", is_logged, |is_logged| *is_logged)?;
    }
    Ok(())
}
