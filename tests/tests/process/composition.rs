//! Services that are composed from parts, and calls of their functions.

use std::fs;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value, json};
use skep_tests::{
    Access, Daemon, Finished, Registry, Tenant, free_port, guest, http, repository, wait_for,
};

use crate::registry::{put_blob, put_image};

/// Exports `sum`, and `open`, which returns a resource.
const LIBRARY: &str = r#"(component
    (core module $m
        (func (export "sum") (param i32 i32) (result i32) (i32.add (local.get 0) (local.get 1)))
        (func (export "open") (result i32) unreachable))
    (core instance $i (instantiate $m))
    (func $sum (param "a" u32) (param "b" u32) (result u32) (canon lift (core func $i "sum")))
    (instance $math (export "sum" (func $sum)))
    (export "docs:calc/math@1.2.0" (instance $math))
    (type $hidden (resource (rep i32)))
    (export $file "file" (type $hidden))
    (func (export "open") (result (own $file)) (canon lift (core func $i "open"))))"#;

/// Exports `twice`, which calls `sum`.
const MAIN: &str = r#"(component
    (import "docs:calc/math@1.0.0" (instance $math
        (export "sum" (func (param "a" u32) (param "b" u32) (result u32)))))
    (core func $sum (canon lower (func $math "sum")))
    (core module $m
        (import "math" "sum" (func $sum (param i32 i32) (result i32)))
        (func (export "twice") (param i32) (result i32) (call $sum (local.get 0) (local.get 0))))
    (core instance $i (instantiate $m (with "math" (instance (export "sum" (func $sum))))))
    (func (export "twice") (param "n" u32) (result u32) (canon lift (core func $i "twice"))))"#;

/// A command that fails unless `sum` adds.
const CALLER: &str = r#"(component
    (import "docs:calc/math@1.0.0" (instance $math
        (export "sum" (func (param "a" u32) (param "b" u32) (result u32)))))
    (core func $sum (canon lower (func $math "sum")))
    (core module $m
        (import "math" "sum" (func $sum (param i32 i32) (result i32)))
        (func (export "run") (result i32) (i32.ne (call $sum (i32.const 2) (i32.const 3)) (i32.const 5))))
    (core instance $i (instantiate $m (with "math" (instance (export "sum" (func $sum))))))
    (func $run (result (result)) (canon lift (core func $i "run")))
    (instance $cli (export "run" (func $run)))
    (export "wasi:cli/run@0.2.0" (instance $cli)))"#;

fn swarm() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    for (name, text) in [
        ("main", MAIN.to_owned()),
        ("add", LIBRARY.to_owned()),
        ("mul", LIBRARY.replace("i32.add", "i32.mul")),
        ("newer", LIBRARY.replace("@1.2.0", "@2.0.0")),
        ("signed", LIBRARY.replace("u32", "s32")),
        ("other", LIBRARY.replace("docs:", "other:")),
    ] {
        fs::write(daemon.dir().join(format!("{name}.wasm")), wat::parse_str(text)?)?;
    }
    Ok(daemon)
}

fn run(daemon: &Daemon, line: &str) -> Result<Finished> {
    daemon.run(daemon.client().current_dir(daemon.dir()).args(line.split_whitespace()))
}

fn refused(finished: Finished, reason: &str) -> Result<()> {
    let error = finished.refused()?;
    ensure!(error.contains(reason), "{reason}: {error}");
    Ok(())
}

/// Writes a compose file with the service `calc`.
fn write(daemon: &Daemon, mut service: Value, libraries: &[&str]) -> Result<()> {
    service["deploy"] = json!({"replicas": 0, "update_config": {"monitor": "1ms"}});
    service["x-skep"] = json!({"libraries": libraries});
    Ok(fs::write(
        daemon.dir().join("compose.yaml"),
        json!({"services": {"calc": service}}).to_string(),
    )?)
}

#[test]
fn a_wash_projects_service_calls_its_component() -> Result<()> {
    let daemon = swarm()?;
    let settings =
        "build: {command: 'true', component_path: add.wasm}\ndev: {service_file: ./main.wasm}";
    fs::create_dir(daemon.dir().join(".wash"))?;
    fs::write(daemon.dir().join(".wash/config.yaml"), settings)?;
    fs::write(daemon.dir().join("main.wasm"), wat::parse_str(CALLER)?)?;
    let deployed = run(&daemon, "stack deploy --build --detach app")?;
    ensure!(deployed.code == 0 && !deployed.stderr.contains("Warning"), "{deployed:?}");
    run(&daemon, "service run app_web-service once")?.ok().map(drop)
}

#[test]
fn a_library_is_checked_composed_and_restored_with_its_revision() -> Result<()> {
    let daemon = swarm()?;
    let deploy = |libraries: &[&str]| {
        write(&daemon, json!({"build": "./main.wasm"}), libraries)?;
        run(&daemon, "stack deploy --build app")
    };
    let twice = || run(&daemon, "service run --invoke twice(5) app_calc")?.ok();
    for (libraries, reason) in [
        (
            &["./newer.wasm"][..],
            "math@1.0.0`, but library ./newer.wasm exports `docs:calc/math@2.0.0`",
        ),
        (&["./signed.wasm"], "exports a different `docs:calc/math@1.2.0`"),
        (&["./add.wasm", "./mul.wasm"], "both library ./add.wasm and library ./mul.wasm"),
        (&["./add.wasm", "./other.wasm"], "library ./other.wasm fills no import"),
    ] {
        refused(deploy(libraries)?, reason)?;
    }
    ensure!(run(&daemon, "image ls -q")?.ok()?.is_empty());
    deploy(&["./add.wasm"])?.ok()?;
    run(&daemon, "image load mul.wasm -t mul:1")?.ok()?;
    deploy(&["mul:1"])?.ok()?;
    assert_eq!(twice()?, "25\n");
    ensure!(
        run(&daemon, "stack config app")?.ok()?.contains("io.skep.part.library.1: mul:1@sha256:")
    );
    refused(run(&daemon, "service update -d --image mul:1 app_calc")?, "has no parts")?;
    refused(run(&daemon, "service scale -d app_calc=1")?, "cannot have tasks")?;
    run(&daemon, "stack rollback app")?.ok()?;
    assert_eq!(twice()?, "10\n");
    Ok(())
}

#[test]
fn a_tenant_calls_a_function_and_a_bad_call_is_explained() -> Result<()> {
    let daemon = swarm()?;
    let ann = Tenant::create(&daemon, "ann", "", &[])?;
    ann.run("image load add.wasm -t ann/add")?.ok()?;
    ann.run("service create -d --replicas 0 --name ann_add ann/add")?.ok()?;
    let invoke = |call: &str| ann.run(&format!("service run --invoke {call} ann_add"));
    for call in ["sum(1,2)", "docs:calc/math.sum@1.0.0(1,2)"] {
        assert_eq!(invoke(call)?.ok()?, "3\n");
    }
    refused(invoke("sum(1,-2)")?, "docs:calc/math.sum@1.2.0(a: u32, b: u32) -> u32")?;
    refused(invoke("open()")?, "no text form")
}

/// Signs the image `odd:TAG`, as cosign 2 does.
fn sign(registry: &Registry, key: &KeyPair, tag: &str) -> Result<()> {
    let accept = [("accept", "application/vnd.oci.image.manifest.v1+json")];
    let manifest =
        http::send(registry.port(), "GET", &format!("/v2/odd/manifests/{tag}"), &accept, b"")?;
    let digest = manifest.header("docker-content-digest").context("no digest")?;
    let claim = json!({"type": "cosign container image signature",
        "image": {"docker-manifest-digest": digest}});
    let claim = json!({"critical": claim}).to_string().into_bytes();
    let signature = base64::engine::general_purpose::STANDARD.encode(key.sign(&claim)?);
    let mut layer = put_blob(registry, "application/vnd.dev.cosign.simplesigning.v1+json", &claim)?;
    layer["annotations"] = json!({"dev.cosignproject.cosign/signature": signature});
    let config = put_blob(registry, "application/vnd.oci.image.config.v1+json", b"{}")?;
    put_image(registry, &format!("{}.sig", digest.replace(':', "-")), &config, &[layer]).map(drop)
}

#[test]
fn each_part_from_a_registry_needs_a_signature() -> Result<()> {
    let (daemon, registry, key) = (swarm()?, Registry::start(Access::Open)?, KeyPair::generate()?);
    let [main, add, whole] = ["odd:main", "odd:add", "odd:whole"].map(|name| registry.image(name));
    fs::write(daemon.dir().join("key.pub"), key.public_key_pem())?;
    run(&daemon, "swarm update --signing-key key.pub")?.ok()?;
    run(&daemon, &format!("build --push -t {main} main.wasm"))?.ok()?;
    run(&daemon, &format!("build --push -t {add} add.wasm"))?.ok()?;
    write(&daemon, json!({"build": "./main.wasm", "image": whole}), &[&add])?;
    run(&daemon, "build --push")?.ok()?;
    sign(&registry, &key, "main")?;
    sign(&registry, &key, "whole")?;
    write(&daemon, json!({"image": main}), &[&add])?;
    let lines = ["stack deploy app".to_owned(), format!("service create -d --replicas 0 {whole}")];
    for line in &lines {
        refused(run(&daemon, line)?, &format!("the part {add} of"))?;
    }
    sign(&registry, &key, "add")?;
    for line in &lines {
        run(&daemon, line)?.ok()?;
    }
    write(&daemon, json!({"image": main}), &["./mul.wasm"])?;
    refused(run(&daemon, "stack deploy --build app")?, "has no signature")
}

/// Deploys `handler` behind the sample's middleware, which must refuse a write. Returns the port.
fn serve_behind_auth(daemon: &Daemon, handler: &std::path::Path) -> Result<u16> {
    let port = free_port()?;
    let file = json!({"secrets": {"token": {"file": "./token"}}, "services": {"web": {
        "build": handler, "ports": [format!("{port}:80")], "secrets": ["token"],
        "x-skep": {"middleware": [guest("uploads-auth")?]},
    }}});
    fs::write(daemon.dir().join("token"), "sesame")?;
    fs::write(daemon.dir().join("compose.yaml"), file.to_string())?;
    run(daemon, "stack deploy --build -d app")?.ok()?;
    daemon.wait_running("app_web", 1)?;
    wait_for("a refusal", || http::send(port, "PUT", "/a", &[], b""), |it| it.status == 401)?;
    Ok(port)
}

#[test]
fn middleware_gets_a_request_before_the_handler() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let port = serve_behind_auth(&daemon, &guest("hello-http")?)?;
    assert_eq!(http::get(port, "/")?.status, 200);
    daemon.load("hello-http", "plain:1")?;
    let removal =
        run(&daemon, "service update -d --label-rm skep.middleware --image plain:1 app_web")?;
    ensure!(removal.stderr.contains("removes the middleware ./uploads-auth.wasm"), "{removal:?}");
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn the_uploads_sample_stores_a_blob() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let mut build = std::process::Command::new("sh");
    build.args(["-ec", r#"cp -r "$0" .; cd handler; npm install; npm run build"#]);
    build.arg(repository().join("samples/uploads/handler")).current_dir(daemon.dir());
    ensure!(build.status()?.success(), "the handler does not build");
    let port = serve_behind_auth(&daemon, &daemon.dir().join("handler/app.wasm"))?;
    let token = [("authorization", "Bearer sesame")];
    assert_eq!(http::send(port, "PUT", "/a", &token, b"text")?.status, 201);
    assert_eq!(http::get(port, "/a")?.body, "text");
    Ok(())
}
