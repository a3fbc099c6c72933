//! A secret is nowhere on the disk and in no log, whatever happens to the tasks that use it, and no
//! API response shows it.

use std::path::Path;

use anyhow::Result;
use skep_tests::leaks::Traces;
use skep_tests::{Daemon, http, wait_for};

/// A secret of text, what it is rotated to, and one of bytes. Nothing else here looks like them.
const TEXT: &[u8] = b"swarm-of-7319-bees-and-one-queen-Qz8rT2";
const NEXT: &[u8] = b"one-queen-left-with-3104-of-the-bees-Lw5";
const BYTES: &[u8] = &[
    0xf3, 0x01, 0x9a, 0x77, 0xe4, 0x0d, 0x0a, 0xc8, 0x5b, 0x92, 0x3e, 0xd1, 0x6f, 0xa0, 0x48, 0xb7,
    0x1c, 0x85, 0xee, 0x29,
];

/// No file in the directory has a trace of the secrets.
fn nothing_in(dir: &Path, when: &str) -> Result<()> {
    Traces::of(&[TEXT, NEXT, BYTES]).none_in(dir, when)
}

fn logs(daemon: &Daemon, service: &str, line: &str) -> Result<String> {
    let read = || daemon.skep(&["service", "logs", "--raw", service])?.ok();
    wait_for("a line of the task", read, |logs| logs.contains(line))
}

#[test]
fn no_byte_of_a_secret_is_on_the_disk_in_a_log_or_in_a_response() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    daemon.load("trap", "trap:1")?;
    // From standard input: the test's own file would count as a leak.
    daemon.skep_input(&["secret", "create", "text", "-"], TEXT)?.ok()?;
    daemon.skep_input(&["secret", "create", "bytes", "-"], BYTES)?.ok()?;
    nothing_in(daemon.dir(), "after create")?;

    let image =
        ["--name", "s", "--secret", "text", "--secret", "source=bytes,target=/app/key,mode=0400"];
    let acts = ["files:1", "sum", "/run/secrets/text", "sum", "/app/key", "wait"];
    daemon.skep(&[&["service", "create", "-d"], &image[..], &acts[..]].concat())?.ok()?;
    let shown = logs(&daemon, "s", "sum /app/key: 20 ")?;
    assert!(shown.contains(&format!("sum /run/secrets/text: {} ", TEXT.len())), "{shown}");
    nothing_in(daemon.dir(), "while a task uses it")?;

    // Tasks that fail while they hold it, an update, a kill, a restart.
    let trap = ["service", "create", "-d", "--name", "t", "--secret", "text"];
    daemon.skep(&[&trap[..], &["--restart-condition", "none", "trap:1"]].concat())?.ok()?;
    wait_for(
        "the trap",
        || daemon.tasks("t"),
        |tasks| tasks.iter().any(|task| task["Status"]["State"] == "failed"),
    )?;
    daemon.skep(&["service", "update", "-d", "--env-add", "A=b", "s"])?.ok()?;
    let rotated = daemon.skep_input(&["secret", "rotate", "-d", "text", "-"], NEXT)?.ok()?;
    assert!(rotated.contains("Creating secret text-v2\nUpdating service s (id: "), "{rotated}");
    logs(&daemon, "s", &format!("sum /run/secrets/text: {} ", NEXT.len()))?;
    daemon.kill()?;
    nothing_in(daemon.dir(), "after a kill")?;
    daemon.restart()?;
    daemon.wait_running("s", 1)?;
    nothing_in(daemon.dir(), "after a restart")?;
    answers_show_nothing(&daemon)?;

    daemon.skep(&["service", "rm", "s", "t"])?.ok()?;
    daemon.skep(&["secret", "rm", "text", "text-v2", "bytes"])?.ok()?;
    assert_eq!(daemon.stop()?, 0);
    nothing_in(daemon.dir(), "after the end")
}

fn answers_show_nothing(daemon: &Daemon) -> Result<()> {
    let traces = Traces::of(&[TEXT, NEXT, BYTES]);
    let commands: [&[&str]; 8] = [
        &["secret", "inspect", "text", "bytes"],
        &["secret", "inspect", "--pretty", "text"],
        &["secret", "ls"],
        &["service", "inspect", "s"],
        &["service", "inspect", "--pretty", "s"],
        &["service", "logs", "s"],
        &["service", "logs", "t"],
        &["service", "ps", "--no-trunc", "s", "t"],
    ];
    for command in commands {
        let finished = daemon.skep(command)?;
        assert_eq!(finished.code, 0, "{finished:?}");
        let all = [finished.stdout_bytes.as_slice(), finished.stderr.as_bytes()].concat();
        assert!(traces.found(&all).is_empty(), "{finished:?}");
    }
    for path in ["/secrets", "/secrets/text", "/services", "/tasks", "/info", "/nodes"] {
        let answer = http::get_unix(&daemon.socket(), path)?;
        assert!(traces.found(answer.body.as_bytes()).is_empty(), "{answer:?}");
    }
    Ok(())
}
