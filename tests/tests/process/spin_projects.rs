//! Spin projects, built from their `spin.toml`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use anyhow::{Result, ensure};
use sha2::{Digest as _, Sha256};
use skep_api::Digest;
use skep_tests::{Daemon, Finished, free_port, guest, http};

const HEADER: &str = "spin_manifest_version = 2\napplication.name = 'shop'\n";

/// A command that fails if its dependency sees an environment variable or can open a store.
const PARENT: &str = r#"(component
  (import "test:probe/access" (instance $access (export "count" (func (result u32)))))
  (core func $count (canon lower (func $access "count")))
  (core module $main
    (import "" "count" (func $count (result i32)))
    (func (export "run") (result i32) (i32.ne (call $count) (i32.const 0))))
  (core instance $main (instantiate $main (with "" (instance (export "count" (func $count))))))
  (func $run (result (result)) (canon lift (core func $main "run")))
  (instance $run (export "run" (func $run)))
  (export "wasi:cli/run@0.2.0" (instance $run)))"#;

/// Counts its environment variables, and adds one if it can open the store.
const DEPENDENCY: &str = r#"(component
  (import "wasi:cli/environment@0.2.0" (instance $environment
    (export "get-environment" (func (result (list (tuple string string)))))))
  (import "fermyon:spin/key-value@2.0.0" (instance $kv
    (export "store" (type $store (sub resource)))
    (type $cases (variant
      (case "store-table-full") (case "no-such-store") (case "access-denied") (case "other" string)))
    (export "error" (type $error (eq $cases)))
    (export "[static]store.open"
      (func (param "label" string) (result (result (own $store) (error $error)))))))
  (core module $heap
    (memory (export "memory") 1)
    (data (i32.const 32) "default")
    (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
  (core instance $heap (instantiate $heap))
  (alias core export $heap "memory" (core memory $memory))
  (alias core export $heap "realloc" (core func $realloc))
  (core func $get (canon lower (func $environment "get-environment") (memory $memory) (realloc $realloc)))
  (core func $open (canon lower (func $kv "[static]store.open") (memory $memory) (realloc $realloc)))
  (core module $main
    (import "" "memory" (memory 1))
    (import "" "get" (func $get (param i32)))
    (import "" "open" (func $open (param i32 i32 i32)))
    (func (export "count") (result i32)
      (call $get (i32.const 0))
      (call $open (i32.const 32) (i32.const 7) (i32.const 8))
      (i32.add (i32.load (i32.const 4)) (i32.eqz (i32.load8_u (i32.const 8))))))
  (core instance $main (instantiate $main (with "" (instance
    (export "memory" (memory $memory)) (export "get" (func $get)) (export "open" (func $open))))))
  (func $count (result u32) (canon lift (core func $main "count")))
  (instance $access (export "count" (func $count)))
  (export "test:probe/access" (instance $access)))"#;

fn write(daemon: &Daemon, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
    let path = daemon.dir().join(name);
    fs::create_dir_all(path.with_file_name(""))?;
    Ok(fs::write(path, content)?)
}

fn skep(daemon: &Daemon, line: &str) -> Result<Finished> {
    let mut client = daemon.client();
    daemon.run(client.args(line.split(' ')).env("XDG_CACHE_HOME", daemon.dir().join("cache")))
}

/// Serves `body` to that many requests, and returns its address.
fn serve(body: Vec<u8>, requests: usize) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/web.wasm", listener.local_addr()?);
    std::thread::spawn(move || {
        for stream in listener.incoming().take(requests) {
            let mut stream = stream?;
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len())?;
            stream.write_all(&body)?;
        }
        std::io::Result::Ok(())
    });
    Ok(url)
}

#[test]
fn a_project_is_built_and_deployed_only_when_it_changes() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let port = free_port()?;
    // Like an interpreter's toolchain, the command gives another file each time.
    let script = format!(
        "echo >> \"$LOG\"; cp {} out.wasm; printf '\\0\\2\\1%s' \"$(wc -l < \"$LOG\" | tr -d ' ')\" >> out.wasm",
        guest("hello-http")?.display()
    );
    write(&daemon, "shop/web/build.sh", &script)?;
    let manifest = "[[trigger.http]]\nroute = '/api/...'\ncomponent = 'web'\n\
        [[trigger.http]]\nroute = '/ping'\nstatic_response.body = 'pong'\n\
        [component.web]\nsource = 'web/out.wasm'\nenvironment.TASK = 'the manifest'\n\
        build = {command = 'sh build.sh', workdir = 'web'}\n";
    write(&daemon, "shop/spin.toml", format!("{HEADER}{manifest}"))?;
    let log = daemon.dir().join("builds.log");
    let build = format!("{{context: shop, args: {{LOG: '{}'}}}}", log.display());
    let compose =
        format!("{{name: shop, services: {{web: {{build: {build}, ports: ['{port}:80']}}}}}}");
    write(&daemon, "compose.yaml", compose)?;
    let deploy = || {
        let output = skep(&daemon, "stack deploy --build")?.ok()?;
        let task = skep(&daemon, "service ps -q --filter desired-state=running shop_web")?.ok()?;
        anyhow::Ok((output.contains("Image is up to date"), fs::read(&log)?.len(), task))
    };

    let (_, _, first) = deploy()?;
    let body = http::get(port, "/api/a")?.body;
    ensure!(body.starts_with("Hello from the manifest\n"), "{body}");
    assert_eq!(http::get(port, "/ping")?.body, "pong");
    assert_eq!(deploy()?, (true, 1, first.clone()));

    write(&daemon, "shop/web/source.txt", "changed")?;
    let (is_same, builds, second) = deploy()?;
    ensure!(!is_same && builds == 2 && second != first, "{builds} builds, {second}");
    skep(&daemon, "build --no-cache")?.ok()?;
    assert_eq!(fs::read(&log)?.len(), 3);

    write(&daemon, "shop/web/build.sh", "exit 3")?;
    let error = skep(&daemon, "build")?.refused()?;
    ensure!(error.contains("web (component web) does not build: `sh build.sh` failed"), "{error}");
    Ok(())
}

#[test]
fn a_download_is_checked_and_kept() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let wasm = fs::read(guest("hello-http")?)?;
    let digest = Digest(Sha256::digest(&wasm).into());
    let url = serve(wasm, 2)?;
    let build = |digest: Digest| {
        let manifest = format!(
            "spin_manifest_version = '1'\nname = 'old'\ntrigger.type = 'http'\n[[component]]\n\
             id = 'web'\ntrigger.route = '/'\nsource = {{url = '{url}?key=hidden', digest = '{digest}'}}\n"
        );
        write(&daemon, "spin.toml", manifest)?;
        skep(&daemon, "build")
    };
    let error = build(Digest([0; 32]))?.refused()?;
    ensure!(error.contains(&format!("has the digest {digest}, not")), "{error}");
    ensure!(!error.contains("hidden"), "{error}");
    assert_eq!(build(digest)?.ok()?, "Loaded image: old-app:latest\n");
    // The server is gone.
    assert_eq!(build(digest)?.ok()?, "Image is up to date: old-app:latest\n");
    Ok(())
}

#[test]
fn a_dependency_gets_only_what_it_inherits() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    write(&daemon, "parent.wasm", wat::parse_str(PARENT)?)?;
    write(&daemon, "probe.wasm", wat::parse_str(DEPENDENCY)?)?;
    let build = |dependency: &str, inherited: &str| {
        let manifest = format!(
            "{HEADER}trigger.command = [{{component = 'a'}}]\n[component.a]\nsource = 'parent.wasm'\n\
             environment.KEY = 'value'\nkey_value_stores = ['default']\n\
             dependencies.'{dependency}' = {{path = 'probe.wasm', inherit_configuration = {inherited}}}\n"
        );
        write(&daemon, "spin.toml", manifest)?;
        skep(&daemon, "build -t probe:1")
    };
    for (inherited, code) in
        [("false", 0), ("['files']", 0), ("['environment']", 1), ("['key_value_stores']", 1)]
    {
        build("test:probe", inherited)?.ok()?;
        let run = skep(&daemon, "run --rm probe:1")?;
        ensure!(run.code == code, "{inherited}: {run:?}");
    }
    let error = build("test:other", "true")?.refused()?;
    ensure!(error.contains("dependency `test:other`: the component has no such import"), "{error}");
    Ok(())
}

#[test]
fn an_unsupported_trigger_is_refused_by_name() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    fs::copy(guest("hello-http")?, daemon.dir().join("a.wasm"))?;
    write(
        &daemon,
        "spin.toml",
        format!("{HEADER}trigger.sqs = [{{component.source = 'a.wasm'}}]"),
    )?;
    let error = skep(&daemon, "build")?.refused()?;
    ensure!(error.contains("`sqs`"), "{error}");
    Ok(())
}
