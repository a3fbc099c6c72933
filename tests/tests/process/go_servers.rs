//! Go servers, and the sockets that the node adds to preview 1 for them.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::process::Command;

use anyhow::Result;
use skep_tests::{Daemon, Setup, Tenant, free_port, http, repository, wait_for};

use crate::pages::{LIMIT, with_tools, write_files};

/// Calls, each with its error number. `@N` is the number at that address, `wait` polls a descriptor
/// for reading (1) or writing (2), and `same` compares two numbers. [`module`] has the constants.
const STEPS: &str = "tcp_listen 100 0=0; tcp_listen 100 4=3; sock_accept @0 0 4=6
    tcp_connect 100 8=0; wait @8 2=0; addresses @8 400=0; wait @0 1=0; sock_accept @0 0 4=0
    addresses @4 440=0; same @416 @474=0
    fd_read @4 168 1 20=6; fd_write @8 160 1 20=0; wait @4 1=0; fd_read @4 168 1 20=0
    same @300 @200=0; sock_shutdown @8 2=0; wait @4 1=0; fd_read @4 168 1 20=0; same @20 0=0
    fd_write @8 160 1 20=64
    tcp_connect 120 8=0; wait @8 2=0; addresses @8 400=14; fd_close @8=0
    udp_open 100 140 0=0; udp_open 120 100 4=0; udp_receive @0 310 9 400 20=6; fd_write @4 160 1 20=0
    wait @0 1=0; udp_receive @0 310 9 400 20=0; same @310 @200=0; udp_send @0 0 65536 120=35
    stop_notice 0=0; fd_read @0 168 1 20=6; authorities 0 0 0 0 20=0; sock_accept 1 0 4=57
    fill 2100=33; fd_close @4=0; fd_close @8=0";
/// These connect to the test's own listener.
const EGRESS: &str = "lookup_start 210 20 0=0; wait @0 1=0; lookup_next @0 500=0; port=0
    tcp_connect 500 4=0; wait @4 2=0; addresses @4 400=0";

fn steps(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split([';', '\n']).filter_map(|step| step.trim().split_once('='))
}

/// A module that exits with the number of the first step that fails.
fn module(port: u16) -> Result<Vec<u8>> {
    let (mut imports, mut body) = (BTreeMap::from([("poll_oneoff", 4)]), String::new());
    for (index, (call, errno)) in steps(STEPS).chain(steps(EGRESS)).enumerate() {
        let (name, words) = call.split_once(' ').unwrap_or((call, ""));
        let values =
            Vec::from_iter(words.split_whitespace().map(|it| match it.strip_prefix('@') {
                Some(at) => format!("(i32.load (i32.const {at}))"),
                None => format!("(i32.const {it})"),
            }));
        if !["wait", "same", "fill", "port"].contains(&name) {
            imports.insert(name, values.len());
        }
        let (values, number) = (values.concat(), index + 1);
        body += &format!(
            "(if (i32.ne (call ${name} {values}) (i32.const {errno})) (then (call $exit (i32.const {number}))))"
        );
    }
    let imports = Vec::from_iter(imports.into_iter().map(|(name, count)| {
        let is_standard = ["fd_", "sock_", "poll_"].iter().any(|it| name.starts_with(it));
        let from = if is_standard { "wasi_snapshot_preview1" } else { "skep:preview1@0.1.0" };
        let types = "i32 ".repeat(count);
        format!(r#"(import "{from}" "{name}" (func ${name} (param {types}) (result i32)))"#)
    }));
    let imports = imports.concat();
    Ok(wat::parse_str(format!(
        r#"(module {imports} (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1)
        (data (i32.const 110) "\ff\ff\7f\00\00\01\50") (data (i32.const 130) "\ff\ff\7f\00\00\01\51")
        (data (i32.const 160) "\c8\00\00\00\04\00\00\00\2c\01\00\00\09")
        (data (i32.const 200) "ping") (data (i32.const 210) "host.docker.internal")
        (func $same (param i32 i32) (result i32) (i32.and (i32.xor (local.get 0) (local.get 1)) (i32.const 65535)))
        (func $port (result i32) (i32.store16 (i32.const 516) (i32.const {port})) (i32.const 0))
        (func $wait (param i32 i32) (result i32)
            (i32.store8 (i32.const 608) (local.get 1)) (i32.store (i32.const 616) (local.get 0))
            (call $poll_oneoff (i32.const 600) (i32.const 700) (i32.const 1) (i32.const 20)))
        (func $fill (param i32) (result i32)
            (loop (drop (call $tcp_connect (i32.const 120) (i32.const 8)))
                (br_if 0 (local.tee 0 (i32.sub (local.get 0) (i32.const 1)))))
            (call $tcp_connect (i32.const 120) (i32.const 8)))
        (func (export "_start") {body}))"#
    ))?)
}

#[test]
fn a_modules_sockets_have_the_limits_and_egress_rules_of_its_task() -> Result<()> {
    let server = TcpListener::bind("127.0.0.1:0")?;
    let port = server.local_addr()?.port();
    let args = vec![format!("--allow-host-port={port}")];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    let ann = Tenant::create(&daemon, "ann", "", &[])?;
    fs::write(daemon.dir().join("module.wasm"), module(port)?)?;
    ann.run("image load module.wasm -t ann/module")?.ok()?;
    let failed = |code: i32| steps(STEPS).chain(steps(EGRESS)).nth(code as usize - 1);
    let own = daemon.skep(&["run", "--rm", "ann/module"])?;
    assert!(own.code == 0, "{:?}: {own:?}", failed(own.code));
    let confined = ann.run("run --rm --name ann_job ann/module")?;
    let egress = steps(STEPS).count() + 1..=steps(STEPS).chain(steps(EGRESS)).count();
    assert!(egress.contains(&(confined.code as usize)), "{confined:?}");
    Ok(())
}

/// Builds with the `go` on PATH.
fn build(daemon: &Daemon, project: &std::path::Path) -> Result<skep_tests::Finished> {
    let mut shell = Command::new("sh");
    shell.args(["-c", "skep build -t probe:1 ."]).current_dir(project);
    daemon.run_within(with_tools(daemon, &mut shell)?, LIMIT)
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_go_server_uses_the_network_and_finishes_its_requests() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let built = build(&daemon, &repository().join("tests/apps/go"))?;
    assert!(built.code == 0 && built.stderr.contains("Adapting go1."), "{built:?}");
    let large = "0123456789".repeat(300_000);
    for (name, variable, last) in
        [("plain", "A=1", "began"), ("graceful", "GRACEFUL=1", "down: <nil>")]
    {
        let port = free_port()?;
        let flags = format!(
            "-e {variable} -e TZ=Europe/Berlin -e HOSTNAME=ada -p {port}:3000 --stop-grace-period 9m"
        );
        let create = format!("service create --name {name} {flags} probe:1");
        daemon.run_within(daemon.client().args(create.split(' ')), LIMIT)?.ok()?;
        wait_for("the server", || http::get(port, "/peer"), |it| it.body.contains("127.0.0.1:"))?;
        assert!(http::get(port, "/panic").is_err());
        for (path, expected) in [
            ("/get?http://localhost:3000/pages/index.txt", "a page"),
            ("/get?http://localhost:3001", "refused"),
            ("/udp", "ping!"),
            ("/contracts", "[]"),
            ("/beside", "a page"),
            ("/write", "written"),
            ("/hostname", "ada"),
            ("/zones", "01:00 09:00"),
            ("/nested", "parsed"),
        ] {
            let body = http::get(port, path)?.body;
            assert!(body.ends_with(expected), "{path}: {body}");
        }
        assert!(http::send(port, "POST", "/echo", &[], large.as_bytes())?.body == large);

        let logs = || Ok(daemon.skep(&["service", "logs", "--raw", name])?.stderr);
        let slow = std::thread::spawn(move || http::get(port, "/slow"));
        wait_for("the request", logs, |log| log.contains("began"))?;
        // The update would take the whole grace period if the old task did not exit by itself.
        daemon.skep(&["service", "update", "--force", name])?.ok()?;
        assert_eq!(slow.join().expect("no panic")?.body, "finished");
        wait_for("the last line", logs, |log| log.contains(last))?;
    }
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_go_server_among_a_dockerfiles_commands_is_the_one_that_it_starts() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let project = daemon.dir().join("app");
    let program = "package main\nfunc main() {}\n";
    let dockerfile = "FROM golang\nCOPY . .\nRUN go install ./cmd/...\nCMD [\"user\"]";
    let files = [
        ("go.mod", "module shop\ngo 1.22\n"),
        ("cmd/admin/main.go", program),
        ("cmd/user/main.go", program),
        ("Dockerfile", dockerfile),
    ];
    write_files(&project, &files.map(|(name, text)| (name.into(), text.into())))?;
    let built = build(&daemon, &project)?;
    assert!(built.code == 0 && built.stderr.contains("the command shop/cmd/user"), "{built:?}");
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_go_server_that_needs_cgo_is_refused_by_name() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let files = [
        ("go.mod", "module example.test/app\n\ngo 1.22\n"),
        ("main.go", "package main\nimport _ \"example.test/app/zlib\"\nfunc main() {}\n"),
        ("zlib/zlib.go", "package zlib\nimport \"C\"\n"),
    ];
    let project = daemon.dir().join("app");
    write_files(&project, &files.map(|(name, text)| (name.to_owned(), text.to_owned())))?;
    let error = build(&daemon, &project)?.refused()?;
    assert!(error.contains("is needed by example.test/app/zlib"), "{error}");
    Ok(())
}
