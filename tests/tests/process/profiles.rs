//! The lines of a trap, and `skep service profile`.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::Value;
use skep_tests::{Daemon, guest, wait_for};

use crate::pages::write_files;
use crate::source_apps::{add_interpreter, shell};

/// Waits for a profile in which `function` is the costliest, and checks that its file has `caller` too.
fn expect_profile(daemon: &Daemon, command: &str, function: &str, caller: &str) -> Result<()> {
    let profile = || shell(daemon, &format!("{command} -d 1s -o profile.json || true"));
    wait_for(function, profile, |table| {
        table.lines().nth(1).is_some_and(|it| it.ends_with(function))
    })?;
    let file: Value = serde_json::from_slice(&fs::read(daemon.dir().join("profile.json"))?)?;
    let names = file["threads"][0]["stringArray"].to_string();
    ensure!(names.contains(function) && names.contains(caller), "{names}");
    Ok(())
}

/// Runs `source`, in which `main` on line 1 calls `slow` on line 2.
fn check_interpreter(language: &str, program: &str, file: &str, source: &str) -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, language)?;
    write_files(&daemon.dir().join("app"), &[(file.to_owned(), source.to_owned())])?;
    let create = "skep service create --name app --limit-cpu 0.3 --stop-grace-period 0s app:1";
    shell(&daemon, &format!("skep build -t app:1 app; {create} {program} {file}"))?;
    let (function, caller) = (format!("slow (/app/{file}:2)"), format!("main (/app/{file}:1)"));
    expect_profile(&daemon, "skep service profile app", &function, &caller)
}

#[test]
fn a_tenants_trap_has_its_lines_and_its_profile_names_the_slow_function() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    fs::copy(guest("planted")?, daemon.dir().join("app.wasm"))?;
    let token = shell(&daemon, "skep tenant create -q ann --cpus unlimited --api-rate unlimited")?;
    let skep = format!("SKEP_TOKEN={} skep", token.trim());
    let script = format!(
        "{skep} image load app.wasm -t ann/app:1
        {skep} service create -d --name ann_fault --restart-condition none ann/app:1 fault
        {skep} service create -d --name ann_slow --stop-grace-period 0s ann/app:1"
    );
    shell(&daemon, &script)?;
    let status = || Ok(daemon.tasks("ann_fault")?.pop().unwrap_or_default()["Status"].clone());
    let status = wait_for("a trap", status, |status| status["State"] == "failed")?;
    let calls = "faulty (planted/src/main.rs:8) < planted::main (planted/src/main.rs:19)";
    ensure!(status["Err"].to_string().contains(calls), "{status}");

    daemon.wait_running("ann_slow", 1)?;
    let command = format!("{skep} service profile ann_slow.1");
    expect_profile(&daemon, &command, "slow (planted/src/main.rs)", "planted::main")
}

#[test]
fn a_busy_loop_is_named_in_python() -> Result<()> {
    let source = "def main(): slow()\ndef slow():\n    while True: pass\n\
                  import threading\nthreading.Thread(target=main).start()\n";
    check_interpreter("Python", "python", "app.py", source)
}

#[test]
fn a_busy_loop_is_named_in_javascript() -> Result<()> {
    let source =
        "async function main() { await 0; slow(); }\nconst slow = () => { for (;;); };\nmain();\n";
    check_interpreter("JavaScript", "node", "app.js", source)
}
