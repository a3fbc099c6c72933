//! Images through a real registry: pushed here, read by an independent client, pulled by a node
//! that never saw them; and everything that is refused.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use skep_tests::{
    Access, Daemon, PASSWORD, Registry, Setup, USER, free_port, guest, http, wait_for,
};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const WASM_CONFIG: &str = "application/vnd.wasm.config.v0+json";
const WASM: &str = "application/wasm";

/// An independent client's view of an image.
fn skopeo(command: &[&str], image: &str) -> Result<String> {
    let url = format!("docker://{image}");
    let output = Command::new("skopeo")
        .args(command)
        .args(["--tls-verify=false", &url])
        .output()
        .context("skopeo can't be started: `apt-get install skopeo`")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Pushes `hello-http` to a registry through a node, and returns its name there.
fn push_hello(daemon: &Daemon, registry: &Registry) -> Result<String> {
    let image = registry.image("demo/hello:1.0");
    daemon.load("hello-http", &image)?;
    daemon.skep(&["image", "push", &image])?.ok()?;
    Ok(image)
}

#[test]
fn an_independent_client_reads_what_was_pushed() -> Result<()> {
    let registry = Registry::start(Access::Open)?;
    let daemon = Daemon::start()?;
    let image = push_hello(&daemon, &registry)?;
    let manifest: Value = serde_json::from_str(&skopeo(&["inspect", "--raw"], &image)?)?;
    assert_eq!(manifest["mediaType"], MANIFEST, "{manifest}");
    assert_eq!(manifest["config"]["mediaType"], WASM_CONFIG, "{manifest}");
    let layers = manifest["layers"].as_array().context("no layers")?;
    let wasm = fs::read(guest("hello-http")?)?;
    assert_eq!(layers.len(), 1, "{manifest}");
    assert_eq!(layers[0]["mediaType"], WASM, "{manifest}");
    assert_eq!(layers[0]["digest"], digest(&wasm), "{manifest}");
    assert_eq!(layers[0]["size"], wasm.len(), "{manifest}");
    let config: Value = serde_json::from_str(&skopeo(&["inspect", "--config", "--raw"], &image)?)?;
    assert_eq!(config["os"], "wasip2", "{config}");
    assert_eq!(config["layerDigests"], json!([digest(&wasm)]), "{config}");
    Ok(())
}

#[test]
fn a_node_with_an_empty_store_pulls_by_tag_and_by_digest_and_runs_it() -> Result<()> {
    let registry = Registry::start(Access::Open)?;
    let first = Daemon::start()?;
    let image = push_hello(&first, &registry)?;
    let raw = skopeo(&["inspect", "--raw"], &image)?;
    let by_digest = registry.image(&format!("demo/hello@{}", digest(raw.as_bytes())));
    for name in [&image, &by_digest] {
        let fresh = Daemon::start_swarm()?;
        fresh.skep(&["image", "pull", name])?.ok()?;
        let shown = fresh.skep(&["image", "inspect", name])?.ok()?;
        assert!(shown.contains("wasi:http/incoming-handler"), "{shown}");
    }
    // And without an explicit pull, when a task needs it.
    let fresh = Daemon::start_swarm()?;
    let port = free_port()?;
    let publish = format!("{port}:80");
    let create = ["service", "create", "-d", "--name", "hello", "-e", "TASK={{.Task.Name}}"];
    fresh.skep(&[&create[..], &["-p", &publish, &image]].concat())?.ok()?;
    let get = || http::get(port, "/where?a=b");
    let answer = wait_for("an answer", get, |answer| answer.status == 200)?;
    assert!(answer.body.starts_with("Hello from hello.1."), "{answer:?}");
    assert!(answer.body.contains("/where?a=b"), "{answer:?}");
    let service = fresh.skep(&["service", "inspect", "hello"])?.ok()?;
    assert!(service.contains(&digest(raw.as_bytes())), "the tag was resolved once: {service}");
    Ok(())
}

#[test]
fn a_registry_with_a_password_serves_clients_that_have_it() -> Result<()> {
    let registry = Registry::start(Access::Password)?;
    let daemon = Daemon::start()?;
    let image = registry.image("demo/hello:1.0");
    daemon.load("hello-http", &image)?;
    let refused = daemon.skep(&["image", "push", &image])?.refused()?;
    assert!(refused.contains("denies access to"), "{refused}");
    assert!(refused.contains("\nhint: "), "{refused}");
    sign_in(&daemon, &registry)?;
    daemon.skep(&["image", "push", &image])?.ok()?;

    let fresh = Daemon::start_swarm()?;
    let refused = fresh.skep(&["image", "pull", &image])?.refused()?;
    assert!(refused.contains("denies access to"), "{refused}");
    sign_in(&fresh, &registry)?;
    let port = free_port()?;
    let publish = format!("{port}:80");
    let create = ["service", "create", "-d", "--with-registry-auth", "--name", "hello"];
    fresh.skep(&[&create[..], &["-p", &publish, &image]].concat())?.ok()?;
    wait_for("an answer", || http::get(port, "/"), |answer| answer.status == 200)?;
    assert!(!fresh.log().contains(PASSWORD));

    // The node's copy gives a stack-scoped credential no access, but the daemon's login does.
    fresh.skep(&["logout", &format!("127.0.0.1:{}", registry.port())])?.ok()?;
    let token =
        fresh.skep(&["access", "create", "--role", "operator", "--stack", "shop", "ann"])?;
    let token = token.ok()?;
    let create = |rest: &str| {
        let line = format!("service create -d --replicas 0 --name shop_web {rest}");
        fresh.run(fresh.client().env("SKEP_TOKEN", token.trim()).args(line.split(' ')))
    };
    let digest = fresh.skep(&["image", "ls", "--format", "{{.Digest}}"])?.ok()?;
    let pinned = format!("{image}@{}", digest.trim());
    for rest in [image.as_str(), &pinned, &format!("--no-resolve-image {image}"), &digest[7..19]] {
        let refused = create(rest)?.refused()?;
        assert!(refused.contains("a registry must serve"), "{rest}: {refused}");
    }
    sign_in(&fresh, &registry)?;
    create(&image)?.ok()?;
    Ok(())
}

#[test]
fn a_deploy_of_a_tag_fails_while_the_registry_is_down() -> Result<()> {
    let registry = Registry::start(Access::Open)?;
    let daemon = Daemon::start_swarm()?;
    let image = push_hello(&daemon, &registry)?;
    let compose = format!("services:\n  web: {{image: '{image}', deploy: {{replicas: 0}}}}\n");
    fs::write(daemon.dir().join("stack.yml"), compose)?;
    let run =
        |line: &str| daemon.run(daemon.client().current_dir(daemon.dir()).args(line.split(' ')));
    let pinned =
        || run("service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} app_web")?.ok();
    run("stack deploy -d -c stack.yml app")?.ok()?;
    let pushed = pinned()?;
    let pipeline = Daemon::start()?;
    pipeline.load("rt-http", &image)?;
    pipeline.skep(&["image", "push", &image])?.ok()?;
    run("stack deploy -d -c stack.yml app")?.ok()?;
    let before = pinned()?;
    assert_ne!(before, pushed);
    drop(registry);

    let refusal = format!("cannot find the current image of {image}: registry `127.0.0.1:");
    for line in [
        &format!("service create -d --replicas 0 --name other {image}"),
        "stack deploy --dry-run -c stack.yml app",
        "stack deploy -d -c stack.yml app",
        &format!("service update -d --image {image} app_web"),
    ] {
        let refused = run(line)?.refused()?;
        ensure!(refused.contains(&refusal), "{line}: {refused}");
    }
    let distribution = http::get_unix(&daemon.socket(), &format!("/distribution/{image}/json"))?;
    assert_eq!(distribution.status, 503, "{distribution:?}");
    run("stack deploy -d --resolve-image changed -c stack.yml app")?.ok()?;
    assert_eq!(pinned()?, before);
    daemon.load("hello-http", &image)?;
    run("stack deploy -d -c stack.yml app")?.ok()?;
    assert_eq!(pinned()?, pushed);
    Ok(())
}

fn sign_in(daemon: &Daemon, registry: &Registry) -> Result<()> {
    let host = format!("127.0.0.1:{}", registry.port());
    let login = ["login", "-u", USER, "--password-stdin", &host];
    daemon.skep_input(&login, format!("{PASSWORD}\n").as_bytes())?.ok()?;
    Ok(())
}

#[test]
fn a_name_without_a_host_means_the_default_registry_if_there_is_one() -> Result<()> {
    let registry = Registry::start(Access::Open)?;
    push_hello(&Daemon::start()?, &registry)?;
    let host = format!("127.0.0.1:{}", registry.port());
    let args = vec!["--default-registry".to_owned(), host];
    let fresh = Daemon::start_with(Setup { args, ..Setup::default() })?;
    fresh.skep(&["image", "pull", "demo/hello:1.0"])?.ok()?;
    let without = Daemon::start()?;
    let refused = without.skep(&["image", "pull", "demo/hello:1.0"])?.refused()?;
    assert!(refused.contains("No such image: demo/hello:1.0"), "{refused}");
    Ok(())
}

#[test]
fn a_stack_scoped_credential_gets_no_cached_image_from_a_workers_default_registry() -> Result<()> {
    let registry = Registry::start(Access::Password)?;
    let host = format!("127.0.0.1:{}", registry.port());
    let args = vec!["--default-registry".to_owned(), host.clone()];
    let worker = Daemon::start_with(Setup { args, ..Setup::default() })?;
    let manager = Daemon::start_swarm()?;
    let run = |daemon: &Daemon, line: &str| daemon.skep(&Vec::from_iter(line.split(' ')))?.ok();
    let join = skep_tests::swarm::printed_join(&run(&manager, "swarm join-token worker")?)?;
    let listen = format!("--advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:{}", free_port()?);
    run(&worker, &format!("{} {listen}", join.join(" ")))?;
    let publisher = Daemon::start()?;
    sign_in(&publisher, &registry)?;
    push_hello(&publisher, &registry)?;
    sign_in(&worker, &registry)?;
    run(&worker, "image pull demo/hello:1.0")?;
    run(&worker, &format!("logout {host}"))?;

    let token = run(&manager, "access create --role operator --stack shop ann")?;
    let port = free_port()?;
    let create = format!(
        "service create -d --name shop_web --constraint node.role==worker --restart-delay 100ms \
         -p mode=host,published={port},target=80 demo/hello:1.0"
    );
    manager.run(manager.client().env("SKEP_TOKEN", token.trim()).args(create.split(' ')))?.ok()?;
    let is_denied = |task: &Value| task["Status"]["Err"].to_string().contains("denies access");
    wait_for("a refused task", || manager.tasks("shop_web"), |tasks| tasks.iter().any(is_denied))?;
    run(&manager, "access rm ann")?;
    let earlier = Vec::from_iter(manager.tasks("shop_web")?.iter().map(|task| task["ID"].clone()));
    let is_denied_again = |task: &Value| is_denied(task) && !earlier.contains(&task["ID"]);
    wait_for("another", || manager.tasks("shop_web"), |tasks| tasks.iter().any(is_denied_again))?;
    sign_in(&worker, &registry)?;
    manager.wait_running("shop_web", 1)?;
    wait_for("a response", || http::get(port, "/"), |answer| answer.status == 200)?;

    drop(registry);
    run(&worker, "daemon restart")?;
    wait_for("a response again", || http::get(port, "/"), |answer| answer.status == 200).map(drop)
}

#[test]
fn a_stack_scoped_service_waits_only_for_an_image_of_its_own_stack() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let token = daemon.skep(&["access", "create", "--role", "operator", "--stack", "shop", "ann"]);
    let token = token?.ok()?;
    for (service, image) in [("shop_own", "shop/api:1"), ("shop_other", "billing/api:1")] {
        let line = format!("service create -d --restart-delay 100ms --name {service} {image}");
        daemon.run(daemon.client().env("SKEP_TOKEN", token.trim()).args(line.split(' ')))?.ok()?;
        daemon.load("hello-http", image)?;
    }
    daemon.wait_running("shop_own", 1)?;
    let earlier = Vec::from_iter(daemon.tasks("shop_other")?.iter().map(|task| task["ID"].clone()));
    let is_refused = |task: &Value| {
        task["Status"]["Err"].to_string().contains("No such image")
            && !earlier.contains(&task["ID"])
    };
    wait_for("a refusal", || daemon.tasks("shop_other"), |tasks| tasks.iter().any(is_refused))?;
    Ok(())
}

fn digest(bytes: &[u8]) -> String {
    let hex: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}

/// Puts a blob into a registry and returns its descriptor.
pub(crate) fn put_blob(registry: &Registry, kind: &str, bytes: &[u8]) -> Result<Value> {
    let begin = http::send(registry.port(), "POST", "/v2/odd/blobs/uploads/", &[], b"")?;
    let location = begin.header("location").context("no location")?;
    let path = location.split_once("/v2/").map(|(_, rest)| format!("/v2/{rest}"));
    let path = format!("{}&digest={}", path.context("another location")?, digest(bytes));
    let kind_header = [("content-type", "application/octet-stream")];
    let end = http::send(registry.port(), "PUT", &path, &kind_header, bytes)?;
    ensure!(end.status == 201, "{end:?}");
    Ok(json!({ "mediaType": kind, "digest": digest(bytes), "size": bytes.len() }))
}

/// Puts an image into a registry as it is, and returns its name.
pub(crate) fn put_image(
    registry: &Registry,
    tag: &str,
    config: &Value,
    layers: &[Value],
) -> Result<String> {
    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers,
    });
    let path = format!("/v2/odd/manifests/{tag}");
    let kind = [("content-type", MANIFEST)];
    let body = manifest.to_string();
    let put = http::send(registry.port(), "PUT", &path, &kind, body.as_bytes())?;
    ensure!(put.status == 201, "{put:?}");
    Ok(registry.image(&format!("odd:{tag}")))
}

/// A pull of it is refused with that text and a hint, and leaves nothing in the store.
fn refused(daemon: &Daemon, image: &str, text: &str) -> Result<()> {
    let error = daemon.skep(&["image", "pull", image])?.refused()?;
    ensure!(error.contains(text), "{image}: waited for `{text}`, got: {error}");
    ensure!(error.contains("\nhint: "), "{image}: there is no hint: {error}");
    let listed = daemon.skep(&["image", "ls", "-q"])?.ok()?;
    ensure!(listed.is_empty(), "{image} left something in the store: {listed}");
    Ok(())
}

#[test]
fn unrunnable_images_are_refused_with_the_reason() -> Result<()> {
    let registry = Registry::start(Access::Open)?;
    let daemon = Daemon::start()?;
    let wasm = fs::read(guest("hello-http")?)?;
    let config = put_blob(&registry, WASM_CONFIG, b"{}")?;
    let layer = put_blob(&registry, WASM, &wasm)?;

    let linux =
        put_blob(&registry, "application/vnd.oci.image.config.v1+json", br#"{"os":"linux"}"#)?;
    let tar = put_blob(&registry, "application/vnd.oci.image.layer.v1.tar+gzip", b"a tar file")?;
    let image = put_image(&registry, "linux", &linux, &[tar])?;
    refused(&daemon, &image, "is a Linux container, not a component")?;

    let image = put_image(&registry, "two", &config, &[layer.clone(), layer])?;
    refused(&daemon, &image, "has 2 layers, and a component has exactly one")?;

    let text = put_blob(&registry, WASM, b"this is not wasm")?;
    let image =
        put_image(&registry, "text", &wasm_config(&registry, b"this is not wasm")?, &[text])?;
    refused(&daemon, &image, "is not WebAssembly")
}

/// A valid wasm config for one layer.
fn wasm_config(registry: &Registry, layer: &[u8]) -> Result<Value> {
    let config = json!({
        "created": "2026-01-01T00:00:00Z", "architecture": "wasm", "os": "wasip2",
        "layerDigests": [digest(layer)], "component": { "exports": [], "imports": [] },
    });
    put_blob(registry, WASM_CONFIG, config.to_string().as_bytes())
}

#[test]
fn damaged_or_missing_data_is_refused_with_the_reason() -> Result<()> {
    let registry = Registry::start(Access::Open)?;
    let first = Daemon::start()?;
    let image = push_hello(&first, &registry)?;
    let wasm = fs::read(guest("hello-http")?)?;
    let blob = registry.blob(&digest(&wasm));

    let mut flipped = wasm.clone();
    flipped[1000] ^= 1;
    fs::write(&blob, &flipped)?;
    refused(&Daemon::start()?, &image, &format!("not {}", digest(&wasm)))?;

    fs::write(&blob, &wasm[..wasm.len() / 2])?;
    let cut = Daemon::start()?;
    let error = cut.skep(&["image", "pull", &image])?.refused()?;
    ensure!(error.contains(&wasm.len().to_string()), "the size is told: {error}");
    assert_eq!(cut.skep(&["image", "ls", "-q"])?.ok()?, "");

    fs::write(&blob, &wasm)?;
    cut.skep(&["image", "pull", &image])?.ok()?;

    let fresh = Daemon::start()?;
    refused(&fresh, &registry.image("demo/hello:9.9"), "No such image: ")?;
    let offline = format!("127.0.0.1:{}/demo/hello:1.0", free_port()?);
    refused(&fresh, &offline, "cannot be reached")
}
