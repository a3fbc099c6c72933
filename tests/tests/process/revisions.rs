//! A stack's history, and rollbacks to its revisions.

use std::fs;
use std::process::Command;

use anyhow::Result;
use skep_tests::{Daemon, guest, wait_for};

use crate::client::{output, run};
use crate::stack::{deploy, ends};

const FILE: &str = "services: {web: {image: app, deploy: {update_config: {monitor: 1ms}}}}";

/// Loads a component that has a custom section with `mark`.
fn load(daemon: &Daemon, mark: u8) -> Result<()> {
    let path = daemon.dir().join("app.wasm");
    fs::write(&path, [fs::read(guest("hello-http")?)?, vec![0, 3, 1, b'x', mark]].concat())?;
    daemon.skep(&["image", "load", &path.to_string_lossy(), "-t", "app"])?.ok().map(drop)
}

#[test]
fn every_listed_revision_survives_a_prune_and_can_be_restored() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let image =
        || output(&daemon, "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} s_web");
    ends(&run(&daemon, "swarm update --revision-history-limit 1")?, 1, "a number from 2 to 100")?;
    output(&daemon, "swarm update --revision-history-limit 5")?;
    output(&daemon, "swarm update --revision-history-limit 4")?;
    let mut images = Vec::new();
    for mark in 1..=5 {
        load(&daemon, mark)?;
        deploy(&daemon, FILE, &["-m", &format!("build {mark}"), "s"])?.ok()?;
        images.push(image()?);
    }
    deploy(&daemon, FILE, &["-m", "unchanged", "s"])?.ok()?;
    output(&daemon, "image prune --all --force")?;
    let history = "stack history --format {{.Message}}{{.Refusal}} s";
    assert_eq!(output(&daemon, history)?, "build 5\nbuild 4\nbuild 3\nbuild 2\n");

    ends(&run(&daemon, "stack rollback --to 5 s")?, 1, "stack s has no revision 5")?;
    ends(&run(&daemon, "stack rollback --dry-run --to 4 s")?, 0, "~ service s_web: image")?;
    assert_eq!(image()?, images[4]);
    let ids = output(&daemon, "stack history --format {{.ID}} s")?;
    let oldest = ids.lines().last().unwrap_or_default();
    output(&daemon, &format!("stack rollback --to {oldest} s"))?;
    assert_eq!(image()?, images[1]);
    daemon.wait_running("s_web", 1)?;
    assert!(output(&daemon, history)?.starts_with(&format!("Roll back to {oldest}\n")));
    Ok(())
}

#[test]
fn an_update_of_a_service_does_not_take_the_build_of_another_stack() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let image =
        || output(&daemon, "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} s_web");
    let file = FILE.replace("image: app", "image: app, build: app.wasm");
    for (mark, stack) in [(1, "s"), (2, "preview")] {
        load(&daemon, mark)?;
        deploy(&daemon, &file, &["--build", stack])?.ok()?;
    }
    let own = image()?;
    let updated = run(&daemon, "service update -d --image app:latest s_web")?;
    ends(&updated, 0, "was last built for stack preview")?;
    assert_eq!(image()?, own);
    Ok(())
}

#[test]
fn a_revision_has_its_projects_commit_and_shows_its_text_as_text() -> Result<()> {
    let (daemon, project) = (Daemon::start_swarm()?, tempfile::tempdir()?);
    let path = project.path().join("compose.yaml");
    let git = |args: &[&str]| {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
        daemon.run(git.args(args).current_dir(&project))?.ok()
    };
    let deploy = |more: &[&str]| {
        daemon
            .skep(&[&["stack", "deploy", "-d", "-c", &path.to_string_lossy(), "s"], more].concat())
    };
    load(&daemon, 1)?;
    fs::write(&path, FILE)?;
    git(&["init"])?;
    git(&["config", "status.showUntrackedFiles", "no"])?;
    git(&["add", "."])?;
    git(&["commit", "-m", "Add\x1b[2Jit"])?;
    deploy(&[])?.ok()?;
    git(&["update-index", "--assume-unchanged", "compose.yaml"])?;
    fs::write(project.path().join("untracked"), "")?;
    fs::write(&path, FILE.replace("image: app", "image: app, environment: {A: \"1\\n\\e[2J\"}"))?;
    ends(&deploy(&["-m", "two\nlines"])?, 1, "must be one line")?;
    deploy(&["-m", "Try"])?.ok()?;

    let commit = git(&["rev-parse", "HEAD"])?.trim().to_owned();
    let history = output(&daemon, "stack history --format {{.Commit}},{{.Message}} s")?;
    assert_eq!(history, format!("{commit}-dirty,Try\n{commit},Add [2Jit\n"));
    let differences = output(&daemon, "stack history --diff s")?;
    assert!(differences.contains("  + s_web environment.A: 1\\n"), "{differences}");
    assert!(!differences.contains('\x1b'), "{differences}");
    Ok(())
}

#[test]
fn a_repeated_rollback_is_completed_and_a_node_can_be_pinned_to_any_revision() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    load(&daemon, 1)?;
    // The rollback to the second outlasts a client that detaches.
    for (version, monitor) in [("one", "1ms"), ("two", "3s"), ("three", "1ms")] {
        let more = format!(
            "environment: [V={version}], deploy: {{mode: global, \
             rollback_config: {{monitor: {monitor}}}, "
        );
        deploy(&daemon, &FILE.replace("deploy: {", &more), &["-m", version, "s"])?.ok()?;
    }
    ends(&run(&daemon, "stack rollback -d s")?, 0, "(two), the last different one that worked")?;
    ends(&run(&daemon, "stack rollback s")?, 0, "completing the rollback to revision")?;
    ends(&run(&daemon, "stack rollback s")?, 0, "(one), the last different one that worked")?;
    ends(&run(&daemon, "stack rollback --dry-run s")?, 0, "this undoes the rollback from")?;

    let ids = output(&daemon, "stack history --format {{.ID}} s")?;
    let ids = Vec::from_iter(ids.lines());
    ends(&run(&daemon, "node pin self --to 9")?, 1, "stack s has no revision 9")?;
    for (command, id) in [("node pin self --to 3", ids[2]), ("node unpin self", ids[0])] {
        output(&daemon, command)?;
        let running = || output(&daemon, "node targets --format {{.Running}}");
        wait_for("the node's revision", running, |shown| shown.trim() == id)?;
    }
    Ok(())
}
