//! What a pipeline does with a stack, and with a token for it.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use skep_tests::{Access, Daemon, Finished, Registry, guest, wait_for};

/// Runs a command line in the daemon's directory. An empty token means the administrator.
fn run(daemon: &Daemon, token: &str, line: &str) -> Result<Finished> {
    let mut client = daemon.client();
    if !token.is_empty() {
        client.env("SKEP_TOKEN", token.trim());
    }
    daemon.run(client.current_dir(daemon.dir()).args(line.split(' ')))
}

/// Writes a compose file whose service `web` has these settings.
fn compose(daemon: &Daemon, settings: &str) -> Result<()> {
    Ok(fs::write(daemon.dir().join("compose.yaml"), format!("services:\n  web: {{{settings}}}\n"))?)
}

fn image_of(daemon: &Daemon, service: &str) -> Result<String> {
    let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
    Ok(daemon.skep(&["service", "inspect", "-f", format, service])?.ok()?.trim().to_owned())
}

#[test]
fn a_stacks_token_builds_into_its_own_names_and_quota() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "blog-web:latest")?;
    let token = run(&daemon, "", "access create --role operator --stack shop ci")?.ok()?;
    let ci = |line: &str| run(&daemon, &token, line);
    fs::copy(guest("hello-http")?, daemon.dir().join("app.wasm"))?;
    compose(&daemon, "build: app.wasm, deploy: {update_config: {monitor: 1ms}}")?;
    ci("stack deploy --build --dry-run shop")?.ok()?;
    ci("stack deploy --build shop")?.ok()?;
    ensure!(image_of(&daemon, "shop_web")?.starts_with("shop-web:latest@sha256:"));
    assert_eq!(ci("image ls --format {{.Repository}}")?.ok()?, "shop-web\n");
    for (line, refusal) in [
        ("image load -t blog-web app.wasm", "stack shop does not own the name"),
        ("image rm blog-web", "No such image"),
        ("image rm shop-web", "is used by service shop_web"),
        ("volume ls", "not available to credentials limited"),
    ] {
        let printed = ci(line)?.refused()?;
        ensure!(printed.contains(refusal), "{line}: {printed}");
    }
    run(&daemon, "", "swarm update --stack-image-quota 1m")?.ok()?;
    fs::copy(guest("rt-http")?, daemon.dir().join("app.wasm"))?;
    let printed = ci("stack deploy --build shop")?.refused()?;
    ensure!(printed.contains("the images of stack shop exceed its quota"), "{printed}");
    Ok(())
}

#[test]
fn a_deploy_that_another_replaces_fails_and_rolls_nothing_back() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let file = |mode: &str, monitor: &str| {
        format!(
            "services:\n  web: {{image: 'web:1', environment: [MODE={mode}], \
             deploy: {{update_config: {{monitor: {monitor}}}}}}}\n"
        )
    };
    let (remote, slow) = (daemon.remote(), file("first", "1h"));
    let args = ["stack", "deploy", "--rollback-on-failure", "-c", "-", "shop"];
    let first = std::thread::spawn(move || remote.run(&args, slow.as_bytes(), crate::pages::LIMIT));
    wait_for("the first deploy", || image_of(&daemon, "shop_web"), |_| true)?;
    daemon.skep_input(&args, file("second", "1ms").as_bytes())?.ok()?;
    let first = first.join().expect("it does not panic")?;
    ensure!(first.code == 2 && first.stderr.contains("has replaced this deploy"), "{first:?}");
    ensure!(run(&daemon, "", "service inspect shop_web")?.ok()?.contains("MODE=second"));
    Ok(())
}

#[test]
fn a_dry_run_reports_drift_with_values_but_no_secret() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let write = |mode: &str, replicas: u32| {
        fs::write(daemon.dir().join("key"), format!("hush-{mode}"))?;
        let web = json!({"image": "web:1", "environment": {"MODE": mode}, "secrets": ["key"],
            "deploy": {"replicas": replicas}});
        let file = json!({"services": {"web": web}, "secrets": {"key": {"file": "key"}}});
        fs::write(daemon.dir().join("compose.yaml"), file.to_string())
    };
    let check = || run(&daemon, "", "stack deploy --dry-run --exit-code --format json shop");
    write("blue", 0)?;
    run(&daemon, "", "stack deploy -d shop")?.ok()?;
    assert_eq!(serde_json::from_str::<Value>(&check()?.ok()?)?["Changes"], json!([]));
    write("green", 2)?;
    let drift = check()?;
    ensure!(drift.code == 3 && !drift.stdout.contains("hush"), "{drift:?}");
    let changes = serde_json::from_str::<Value>(&drift.stdout)?["Changes"].take();
    assert_eq!([&changes[0]["Kind"], &changes[0]["Action"]], ["secret", "create"]);
    let values = &changes[1]["Values"];
    assert_eq!(values[0], json!({"Setting": "deploy.replicas", "Old": "0", "New": "2"}));
    assert_eq!(values[1], json!({"Setting": "environment.MODE", "Old": "blue", "New": "green"}));
    assert_eq!(values[2]["Setting"], "secrets.key");
    Ok(())
}

#[test]
fn a_deploy_takes_the_digests_of_another_stack() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let admin = |line: &str| run(&daemon, "", line);
    fs::copy(guest("hello-http")?, daemon.dir().join("app.wasm"))?;
    compose(&daemon, "build: app.wasm, deploy: {update_config: {monitor: 1ms}}")?;
    admin("stack deploy --build staging")?.ok()?;
    daemon.load("rt-http", "staging-web:latest")?;
    admin("stack deploy --images-from staging shop")?.ok()?;
    assert_eq!(image_of(&daemon, "shop_web")?, image_of(&daemon, "staging_web")?);
    fs::write(daemon.dir().join("compose.yaml"), "services: {api: {image: 'staging-web'}}")?;
    let printed = admin("stack deploy --images-from staging shop")?.refused()?;
    ensure!(printed.contains("staging_api: there is no such service"), "{printed}");
    compose(&daemon, "image: staging-web, deploy: {placement: {constraints: [node.labels.a==b]}}")?;
    admin("stack deploy -d unplaced")?.ok()?;
    let printed = admin("stack deploy -d --images-from unplaced shop")?.refused()?;
    ensure!(printed.contains("unplaced_web: its last deploy has"), "{printed}");
    Ok(())
}

#[test]
fn a_promotion_leaves_no_drift_and_takes_no_release_that_was_rolled_back() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let admin = |line: &str| run(&daemon, "", line);
    daemon.load("hello-http", "web:1")?;
    let policy = "deploy: {update_config: {monitor: 1ms, failure_action: rollback}, \
                  rollback_config: {monitor: 1ms}}";
    compose(&daemon, &format!("image: 'web:1', {policy}"))?;
    admin("stack deploy staging")?.ok()?;
    admin("stack deploy --images-from staging shop")?.ok()?;
    admin("stack deploy --dry-run --exit-code shop")?.ok()?;
    admin("service update --image web:missing staging_web")?.refused()?;
    let printed = admin("stack deploy --images-from staging shop")?.refused()?;
    ensure!(printed.contains("staging_web: its last deploy was rolled back"), "{printed}");
    Ok(())
}

#[test]
fn a_token_keeps_its_names_through_a_promotion_a_hotfix_and_a_rival_build() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let token = run(&daemon, "", "access create --role operator --stack staging ci")?.ok()?;
    let build = |token: &str, page: &str| {
        fs::create_dir_all(daemon.dir().join("site"))?;
        fs::write(daemon.dir().join("site/index.html"), page)?;
        compose(&daemon, "build: site, deploy: {update_config: {monitor: 1ms}}")?;
        run(&daemon, token, "stack deploy --build staging")?.ok()
    };
    build(&token, "first")?;
    run(&daemon, "", "stack deploy --images-from staging shop")?.ok()?;
    build("", "hotfix")?;
    build(&token, "second")?;
    let displaced = format!("staging-web:latest@sha256:{}", "1".repeat(64));
    compose(&daemon, &format!("image: '{displaced}'"))?;
    let printed = run(&daemon, &token, "stack deploy -d staging")?.refused()?;
    ensure!(printed.contains("is not the last build of its name"), "{printed}");
    Ok(())
}

#[test]
fn a_service_follows_its_tag_but_not_twice_to_a_digest_that_failed() -> Result<()> {
    let (registry, laptop) = (Registry::start(Access::Open)?, Daemon::start()?);
    let mut daemon = Daemon::start_swarm()?;
    let [web, clock] = ["web:1", "clock:1"].map(|name| registry.image(name));
    let push = |guest: &str, image: &str| -> Result<String> {
        laptop.load(guest, image)?;
        let printed = laptop.skep(&["image", "push", image])?.ok()?;
        Ok(format!("{image}@{}", printed.split_whitespace().last().unwrap_or_default()))
    };
    let first = push("hello-http", &web)?;
    push("hello-http", &clock)?;
    let token = run(&daemon, "", "access create --role operator --stack shop ci")?.ok()?;
    let file = json!({"services": {
        "web": {"image": web, "x-skep": {"follow_tag": "1s"},
            "deploy": {"update_config": {"monitor": "2s", "failure_action": "rollback"},
                "rollback_config": {"monitor": "1ms"}}},
        "clock": {"image": clock, "x-skep": {"follow_tag": "1s"}, "deploy": {"replicas": 0}},
    }});
    fs::write(daemon.dir().join("compose.yaml"), file.to_string())?;
    run(&daemon, &token, "stack deploy shop")?.ok()?;

    push("trap", &web)?;
    let state = || run(&daemon, "", "service inspect -f {{.UpdateStatus.State}} shop_web")?.ok();
    wait_for("the rollback", state, |state| state.trim() == "rollback_completed")?;
    daemon.stop()?;
    daemon.restart()?;
    // The services take turns, so `web` is polled between two updates of `clock`.
    for guest in ["rt-http", "todo-web"] {
        let pinned = push(guest, &clock)?;
        wait_for("the other service", || image_of(&daemon, "shop_clock"), |it| *it == pinned)?;
    }
    assert_eq!(image_of(&daemon, "shop_web")?, first);
    let audit = run(&daemon, "", "events --audit")?.ok()?;
    assert_eq!(audit.matches("FollowTag: update service shop_web").count(), 1, "{audit}");
    let problems = || Ok(run(&daemon, "", "problems")?.stdout);
    wait_for("the skipped digest", problems, |listed| listed.contains("tag-failing"))?;

    let fixed = push("rt-http", &web)?;
    wait_for("the next digest", || image_of(&daemon, "shop_web"), |it| *it == fixed)?;
    wait_for("no problem", problems, |listed| !listed.contains("tag-failing"))?;
    registry.clear()?;
    wait_for("a problem", problems, |listed| listed.contains("tag-failing")).map(drop)
}
