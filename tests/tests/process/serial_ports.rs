//! Tasks on a serial port, which is a pseudo-terminal.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Receiver};

use anyhow::{Context, Result, ensure};
use rustix::termios::{ControlModes, InputModes, tcgetattr};
use serde_json::json;
use skep_tests::{Cable, Daemon, Finished, LIMIT, Setup, Tenant, free_port, wait_for};

/// A command of preview 1. It checks that the port has no position and no bytes yet, sends a line,
/// waits with `poll_oneoff`, and copies the response to its output.
const MODULE: &str = r#"(module
  (import "wasi_snapshot_preview1" "path_open"
    (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_tell" (func $tell (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_fdstat_set_flags" (func $flags (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 16) "dev/meter")
  (data (i32.const 32) "\28\00\00\00\04\00\00\00one\n")
  (data (i32.const 48) "\38\00\00\00\01\00\00\00")
  (data (i32.const 72) "\01\00\00\00\00\00\00\00\04")
  (func $is (param i32 i32) (if (i32.ne (local.get 0) (local.get 1)) (then unreachable)))
  (func (export "_start")
    (call $is (i32.const 0) (call $open (i32.const 3) (i32.const 0) (i32.const 16) (i32.const 9)
      (i32.const 0) (i64.const 66) (i64.const 0) (i32.const 4) (i32.const 0)))
    (call $is (i32.const 70) (call $tell (i32.const 4) (i32.const 0)))
    (call $is (i32.const 6) (call $read (i32.const 4) (i32.const 48) (i32.const 1) (i32.const 0)))
    (call $is (i32.const 0) (call $write (i32.const 4) (i32.const 32) (i32.const 1) (i32.const 0)))
    (call $is (i32.const 0) (call $poll (i32.const 64) (i32.const 128) (i32.const 1) (i32.const 0)))
    (loop $bytes
      (call $is (i32.const 0) (call $read (i32.const 4) (i32.const 48) (i32.const 1) (i32.const 0)))
      (call $is (i32.const 0) (call $write (i32.const 1) (i32.const 48) (i32.const 1) (i32.const 0)))
      (call $is (i32.const 0) (call $flags (i32.const 4) (i32.const 0)))
      (br_if $bytes (i32.ne (i32.load8_u (i32.const 56)) (i32.const 10))))))"#;

/// Plugs in a device that returns each line in upper case. It reports the line `quiet` instead.
pub(crate) fn plug(cable: &mut Cable) -> Result<Receiver<()>> {
    cable.plug()?;
    let end = Cable::open(cable.far_end())?;
    let (sender, quiet) = mpsc::channel();
    std::thread::spawn(move || {
        for line in BufReader::new(&end).lines().map_while(Result::ok) {
            // Both fail only when the test is over.
            if line == "quiet" {
                let _ = sender.send(());
            } else {
                let _ = writeln!(&end, "{}", line.to_uppercase());
            }
        }
    });
    Ok(quiet)
}

fn skep(daemon: &Daemon, line: &str) -> Result<Finished> {
    daemon.skep(&Vec::from_iter(line.split_whitespace()))
}

/// Sends an act to the guest that runs `obey`.
pub(crate) fn send(port: u16, act: &str) -> Result<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(format!("{act}\n").as_bytes())?;
    Ok(BufReader::new(stream))
}

pub(crate) fn result(sent: BufReader<TcpStream>) -> Result<String> {
    Ok(sent.lines().next().context("no result")??)
}

fn wait_listening(port: u16) -> Result<()> {
    wait_for("the guest", || result(send(port, "cwd")?), |cwd| cwd == "/").map(drop)
}

#[test]
fn one_task_at_a_time_has_a_port_of_socat_through_unplugging_and_updates() -> Result<()> {
    let mut cable = Cable::new()?;
    let mut quiet = plug(&mut cable)?;
    let (path, alias) = (cable.port(), format!("{}-alias", cable.port()));
    std::os::unix::fs::symlink(&path, &alias)?;
    let config = format!("{path}.toml");
    fs::write(&config, format!("allow-device = ['{path},baud=19200,parity=odd,stop-bits=2']"))?;
    let args = ["--config", &config, "--allow-device", &alias].map(str::to_owned).into();
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.load("rt-acts", "acts:1")?;

    let port = free_port()?;
    let file = json!({"services": {"meter": {
        "image": "acts:1", "command": "obey 80", "ports": [format!("{port}:80")],
        "devices": [{"source": path, "target": "/dev/meter"}], "stop_grace_period": "100ms",
    }}});
    let deploy = ["stack", "deploy", "-d", "-c", "-", "site"];
    daemon.skep_input(&deploy, file.to_string().as_bytes())?.ok()?;
    wait_listening(port)?;
    let act = |act: &str| result(send(port, act)?);
    assert_eq!(act("line-file /dev/meter file")?, "FILE");
    assert_eq!(act("line-socket meter.serial.internal socket")?, "SOCKET");
    // More than the buffers hold.
    ensure!(act(&format!("line-file /dev/meter {}", "x".repeat(300_000)))? == "X".repeat(300_000));
    let line = tcgetattr(Cable::open(&path)?)?;
    ensure!(line.output_speed() == 19_200 && line.control_modes.contains(ControlModes::CSTOPB));
    ensure!(line.input_modes.contains(InputModes::INPCK | InputModes::IGNPAR));
    ensure!(line.input_modes.contains(InputModes::IGNBRK));

    let other =
        skep(&daemon, "run --rm acts:1 stat /dev/meter resolve meter.serial.internal")?.ok()?;
    assert_eq!(other.matches(": error: ").count(), 2, "{other}");
    let rival = format!("--name rival --restart-condition none --device {alias}:/dev/gps:r");
    skep(&daemon, &format!("service create -d {rival} acts:1 line-file /dev/gps x"))?.ok()?;
    let waiting = || skep(&daemon, "service ps --no-trunc rival")?.ok();
    wait_for("the reason", waiting, |table| table.contains("serial port already in use"))?;

    for (waits, error) in [
        ("line-file /dev/meter quiet", "error: Io"),
        ("line-socket meter.serial.internal quiet", "error: "),
    ] {
        let blocked = send(port, waits)?;
        quiet.recv_timeout(LIMIT)?;
        cable.unplug()?;
        let ended = result(blocked)?;
        ensure!(ended.starts_with(error), "{ended}");
        ensure!(act("line-file /dev/meter gone")?.starts_with("error: "));
        ensure!(skep(&daemon, "info")?.stderr.contains(&format!("{path} is not available")));
        quiet = plug(&mut cable)?;
        assert_eq!(act("line-file /dev/meter back")?, "BACK");
    }
    let logs = || skep(&daemon, "service logs site_meter").map(|it| it.stdout + &it.stderr);
    wait_for("the reason", logs, |logs| logs.contains("cannot open the serial port"))?;

    // The stop ends a read that would wait forever, and the successor gets the port.
    let _blocked = send(port, "line-file /dev/meter quiet")?;
    quiet.recv_timeout(LIMIT)?;
    skep(&daemon, "service update --force --update-monitor 1ms site_meter")?.ok()?;
    wait_listening(port)?;
    assert_eq!(act("line-file /dev/meter next")?, "NEXT");
    ensure!(daemon.tasks("rival")?[0]["Status"]["State"] == "pending");

    skep(&daemon, "service rm site_meter")?.ok()?;
    let logs = || skep(&daemon, "service logs rival")?.ok();
    wait_for("a refused write", logs, |logs| logs.contains("error: PermissionDenied"))?;
    other_guests(&daemon, &path)
}

/// Guests of preview 1 and WASI 0.3, and one in a tenant's confined process.
fn other_guests(daemon: &Daemon, path: &str) -> Result<()> {
    let run = format!("run --rm --device {path}:/dev/meter");
    fs::write(daemon.dir().join("module.wasm"), wat::parse_str(MODULE)?)?;
    skep(daemon, "image load module.wasm -t module:1")?.ok()?;
    assert_eq!(skep(daemon, &format!("{run} module:1"))?.ok()?, "ONE\n");
    daemon.load("rt-conform-3", "three:1")?;
    let three = skep(daemon, &format!("{run} three:1 port /dev/meter"))?.ok()?;
    assert_eq!(three, "write: Ok(())\nread: \"THREE\"\n");

    let ann = Tenant::create(daemon, "ann", "", &[])?;
    ann.run("image load module.wasm -t ann/module")?.ok()?;
    let job = format!("{run} --name ann_job ann/module");
    ensure!(ann.run(&job)?.refused()?.contains("skep tenant update --devices"));
    skep(daemon, &format!("tenant update ann --devices {path}"))?.ok()?;
    assert_eq!(ann.run(&job)?.ok()?, "ONE\n");
    Ok(())
}
