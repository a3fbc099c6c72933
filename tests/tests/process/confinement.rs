//! Tenants' tasks and stores in their confined processes.

use std::fs;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use skep_tests::{Daemon, Tenant, http, wait_for};

fn get(port: u16, path: &str) -> Result<String> {
    Ok(http::get(port, path)?.body)
}

fn crash(process: u32) -> Result<()> {
    Ok(kill_process(Pid::from_raw(process.cast_signed()).context("no process")?, Signal::KILL)?)
}

fn has_open(process: u32, file: &str) -> bool {
    let mut open = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    open.any(|entry| fs::read_link(entry.path()).is_ok_and(|path| path.ends_with(file)))
}

#[test]
fn a_process_crashes_alone_and_exits_only_when_idle_without_state() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let create = |name| Tenant::create(&daemon, name, "", &["rt-http"]);
    let (ann, bob, eve) = (create("ann")?, create("bob")?, create("eve")?);
    let stateful = bob.serve("web", "", "rt-http")?;
    assert_eq!(get(stateful, "/count")?.trim(), "1");
    let (idle, body) = (ann.serve("web", "", "rt-http")?, "0123456789".repeat(5000));
    assert!(http::send(idle, "POST", "/echo", &[], body.as_bytes())?.body == body);
    assert!(get(idle, "/get/127.0.0.1:80/headers")?.contains("127.0.0.1"));

    let crashing = eve.serve("web", "--restart-delay 1ms", "rt-http")?;
    get(crashing, "/count")?;
    let process = eve.processes()?[0];
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    for line in ["Seccomp:\t2", "NoNewPrivs:\t1", "CapPrm:\t0000000000000000"] {
        assert!(status.contains(line), "{status}");
    }
    assert!(daemon.skep(&["info"])?.ok()?.contains("seccomp"));
    assert!(!fs::read_to_string(format!("/proc/{}/maps", daemon.pid()?))?.contains(".cwasm"));
    crash(process)?;
    let tasks = || eve.run("service ps --no-trunc eve_web")?.ok();
    wait_for("the failure", tasks, |tasks| tasks.contains("process ended unexpectedly"))?;
    wait_for("a new task", || get(crashing, "/count"), |count| count.trim() == "1")?;

    wait_for("the idle process to exit", || ann.processes(), Vec::is_empty)?;
    assert_eq!(get(idle, "/count")?.trim(), "1");
    assert_eq!(get(stateful, "/count")?.trim(), "2");
    assert_eq!((daemon.tasks("ann_web")?.len(), daemon.tasks("bob_web")?.len()), (1, 1));
    Ok(())
}

#[test]
fn files_and_sockets_behave_as_in_the_daemon() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let ann = Tenant::create(&daemon, "ann", "", &["rt-conform"])?;
    daemon.load("rt-conform", "rt-conform")?;
    for args in ["files /data", "sockets"] {
        let line = format!("run --rm --mount dst=/data rt-conform {args}");
        let expected = daemon.run(daemon.client().args(line.split(' ')))?.ok()?;
        let line = format!("run --rm --name ann_job --mount dst=/data ann/rt-conform {args}");
        assert_eq!(ann.run(&line)?.ok()?, expected);
    }

    // A preview 1 module is compiled to another kind of code. This one prints `ok`.
    let module = r#"(module
        (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1)
        (data (i32.const 0) "\08\00\00\00\03\00\00\00ok\n")
        (func (export "_start")
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 16)))))"#;
    fs::write(daemon.dir().join("module.wasm"), wat::parse_str(module)?)?;
    ann.run("image load module.wasm -t ann/module")?.ok()?;
    assert_eq!(ann.run("run --rm --name ann_job ann/module")?.ok()?.trim(), "ok");
    Ok(())
}

#[test]
fn a_task_gets_its_secret_and_meets_the_memory_disk_and_log_quotas() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let ann =
        Tenant::create(&daemon, "ann", "--memory 32m --disk 16m --log-rate 1k", &["rt-acts"])?;
    fs::write(daemon.dir().join("secret"), "sesame")?;
    ann.run("secret create ann_key secret")?.ok()?;
    for (acts, expected) in [
        ("cat /run/secrets/ann_key", "sesame"),
        ("fill /data/file", "blocks, then"),
        ("grow 64", "memory quota of 32 MiB"),
    ] {
        let flags = "--rm --name ann_job --secret ann_key --mount src=ann_data,dst=/data";
        let done = ann.run(&format!("run {flags} ann/rt-acts {acts}"))?;
        assert!(done.stdout.contains(expected) || done.stderr.contains(expected), "{done:?}");
    }
    // The quota limits the log, but not an attached client.
    let shown =
        ann.run(&format!("run --name ann_job ann/rt-acts {}", "cwd ".repeat(1000)))?.ok()?;
    assert_eq!(shown, "cwd: /\n".repeat(1000));
    let log = ann.run("service logs ann_job")?;
    assert!(log.stderr.contains("log quota is 1 KiB per second"), "{log:?}");
    Ok(())
}

#[test]
fn only_the_tenants_process_opens_its_store() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let ann = Tenant::create(&daemon, "ann", "", &["store-client"])?;
    let port = ann.serve("web", "", "store-client")?;
    assert_eq!(get(port, "/default/increment/n")?, "1");
    assert_eq!(get(port, "/default/race/a/b")?, "[true, false]");
    assert!(get(port, "/other/get/n")?.contains("NoSuchStore"));
    get(port, "/default/sql/CREATE+TABLE+t+AS+SELECT+4711/BEGIN/DELETE+FROM+t")?;
    let select = || get(port, "/default/sql/SELECT+*+FROM+t");
    let find = || {
        select()?;
        ann.processes()?.into_iter().find(|pid| has_open(*pid, "sqlite.db")).context("no process")
    };
    crash(wait_for("the store's process", find, |_| true)?)?;
    assert!(!has_open(daemon.pid()?, "sqlite.db") && !has_open(daemon.pid()?, "key-value.db"));
    wait_for("the committed row", select, |rows| rows.contains("4711"))?;

    assert_eq!(ann.run("store inspect -f {{.Usage.Keys}} ann/default")?.ok()?, "2\n");
    ann.run("store export ann/default -o one.db")?.ok()?;
    assert_eq!(get(port, "/default/increment/n")?, "2");
    assert!(
        ann.run("store import -f ann/default image.wasm")?.refused()?.contains("not a database")
    );
    ann.run("store import -f ann/default one.db")?.ok()?;
    wait_for("the imported value", || get(port, "/default/get/n"), |value| value == "1")?;
    Ok(())
}

#[test]
fn a_tenants_store_is_vacuumed_through_temporary_files_within_its_quota() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let ann = Tenant::create(&daemon, "ann", "--disk 200m", &["store-client"])?;
    let port = ann.serve("web", "--limit-memory 32m", "store-client")?;
    let sql = |statements: &str| get(port, &format!("/default/sql/{statements}"));
    assert_eq!(sql("CREATE+TABLE+t(v)/INSERT+INTO+t+VALUES+(randomblob(1300))")?, "");
    assert_eq!(sql(&["INSERT+INTO+t+SELECT+randomblob(1300)+FROM+t"; 15].join("/"))?, "");
    assert_eq!(sql("VACUUM")?, "");

    daemon.skep(&["tenant", "update", "--disk", "70m", "ann"])?.ok()?;
    wait_for("the lower quota", || sql("VACUUM"), |error| !error.is_empty())?;
    assert!(sql("SELECT+count(*)+FROM+t")?.contains("32768"));
    assert_eq!(sql("DELETE+FROM+t+WHERE+rowid+NOT+BETWEEN+1+AND+9/VACUUM")?, "");
    Ok(())
}
