//! Restarts and upgrades keep the listening sockets, including those from systemd.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{MetadataExt, symlink};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use skep_tests::load::Load;
use skep_tests::{Daemon, Setup, binary, free_port, http, wait_for};

/// Does what systemd does: opens the sockets, then executes the daemon.
const ACTIVATE: &str = r#"
import os, socket, sys
tcp = socket.create_server(("127.0.0.1", int(sys.argv[1])))
unix = socket.create_server(os.path.abspath("activated.sock"), family=socket.AF_UNIX)
for number, copy in enumerate([os.dup(tcp.fileno()), os.dup(unix.fileno())], 3):
    os.dup2(copy, number)
os.execve(sys.argv[2], sys.argv[2:], dict(os.environ, LISTEN_PID=str(os.getpid()), LISTEN_FDS="2"))
"#;

fn serve(setup: Setup, port: u16) -> Result<Daemon> {
    let daemon = Daemon::start_with(setup)?;
    daemon.init_swarm()?;
    daemon.load("hello-http", "web:1")?;
    // Requests wait for a restart even where they otherwise wait for no task.
    let create = ["service", "create", "-d", "--name", "web", "--label", "skep.wait_for_task=0s"];
    daemon.skep(&[&create[..], &["-p", &format!("{port}:80"), "web:1"]].concat())?.ok()?;
    wait_for("a response", || http::get(port, "/"), |response| response.status == 200)?;
    Ok(daemon)
}

fn restart_twice_under_load(daemon: &Daemon, port: u16) -> Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let load = Load::start(&[address], |client| Ok(std::thread::spawn(client)))?;
    for _ in 0..2 {
        daemon.skep(&["daemon", "restart"])?.ok()?;
        load.go_on()?;
    }
    load.end().map(drop)
}

#[test]
fn a_restart_fails_no_request_and_leaks_no_socket() -> Result<()> {
    let port = free_port()?;
    let daemon = serve(Setup::default(), port)?;
    let identity = || fs::metadata(daemon.socket()).and_then(|m| Ok((m.ino(), m.modified()?)));
    let before = identity()?;
    restart_twice_under_load(&daemon, port)?;
    assert_eq!(identity()?, before, "the API socket stays open too");
    daemon.skep(&["service", "rm", "web"])?.ok()?;
    let connect = || Ok(std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
    wait_for("the port to close", connect, |open| !open).map(drop)
}

#[test]
fn activated_sockets_are_used_and_outlive_restarts() -> Result<()> {
    let port = free_port()?;
    let launcher = ["python3", "-c", ACTIVATE, &port.to_string()].map(str::to_owned).to_vec();
    let args = vec!["-H".to_owned(), "fd://".to_owned()];
    let mut daemon = serve(Setup { launcher, args, ..Setup::default() }, port)?;
    restart_twice_under_load(&daemon, port)?;
    let socket = daemon.dir().join("activated.sock");
    assert_eq!(http::get_unix(&socket, "/_ping")?.status, 200);
    daemon.stop()?;
    ensure!(socket.exists() && !daemon.socket().exists(), "it removes only its own socket");
    Ok(())
}

#[test]
fn a_binary_that_adopts_no_sockets_finds_its_ports_free() -> Result<()> {
    let (directory, port) = (tempfile::tempdir()?, free_port()?);
    let link = directory.path().join("skep");
    symlink(binary()?, &link)?;
    let mut daemon = serve(Setup { binary: Some(link.clone()), ..Setup::default() }, port)?;
    daemon.set_binary(binary()?);
    let script = format!(
        "#!/bin/sh\n[ $2. = --check-socket-handover. ] && exit 125\nunset SKEP_SOCKETS\nexec '{}' \"$@\"\n",
        binary()?.display()
    );
    // A file that this process wrote could still be open in a forked child, and so not executable.
    fs::write(daemon.dir().join("script"), script)?;
    fs::remove_file(&link)?;
    let mut install = std::process::Command::new("install");
    daemon.run(install.arg(daemon.dir().join("script")).arg(&link))?.ok()?;
    daemon.skep(&["daemon", "restart"])?.ok()?;
    ensure!(daemon.log().contains("cannot adopt sockets"));
    wait_for("a response", || http::get(port, "/"), |response| response.status == 200).map(drop)
}

#[test]
fn a_restart_with_invalid_settings_is_refused_and_the_node_keeps_serving() -> Result<()> {
    let (directory, port) = (tempfile::tempdir()?, free_port()?);
    let file = directory.path().join("skep.toml");
    fs::write(&file, "")?;
    let args = vec!["--config".to_owned(), file.display().to_string()];
    let daemon = serve(Setup { args, ..Setup::default() }, port)?;
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let at = taken.local_addr()?;
    for (settings, reason) in [
        (format!("metrics-addr = '{at}'").as_str(), "in use"),
        (format!("listen-addr = '{at}'").as_str(), "in use"),
        ("log-maximum = '1g'", "log-maximum"),
        ("guest-memory = 'much'", "much"),
        ("http-port = 81\nhttps-port = 81", "both 81"),
        ("allow-bind = ['/missing']", "/missing"),
        ("group = 'no-such-group'", "no-such-group"),
        ("otlp = 'collector'", "collector"),
        ("default-registry = 'me'", "default registry"),
        ("registry-ca = ['/missing.pem']", "/missing.pem"),
        ("registry-mirror = ['ghcr.io=ftp://x']", "ftp://x"),
        ("seal-key-file = '/missing.key'", "/missing.key"),
        ("listen-addr = 'no-such-if'", "no-such-if"),
        ("listen-addr = '192.0.2.77'", "--listen-addr"),
        ("advertise-addr = '0.0.0.0'", "advertise address"),
        ("ui-addr = '127.0.0.1'", "--ui-addr"),
        ("ui-addr = '0.0.0.0:9401'\nmetrics-addr = '127.0.0.1:9401'", "both listen on"),
        ("metrics-addr = '192.0.2.77:9100'", "--metrics-addr"),
        ("ui-addr = '127.0.0.1:0'\ntlscacert = '/a'\ntlscert = '/b'\ntlskey = '/c'", "/b"),
    ] {
        fs::write(&file, settings)?;
        let refused = daemon.skep(&["daemon", "restart"])?;
        ensure!(refused.stderr.contains("not restarted"), "{refused:?}");
        ensure!(refused.stderr.contains(reason), "{refused:?}");
        ensure!(http::get(port, "/")?.status == 200);
    }
    // Only a node outside a swarm needs these.
    fs::write(&file, "join = 'not an address'\njoin-token = 'SWMTKN-1-x'")?;
    let mut outside = std::process::Command::new(binary()?);
    outside.args(["daemon", "--validate", "--config"]).arg(&file).arg("--data-root");
    let refusal = daemon.run(outside.arg(directory.path().join("new")))?.refused()?;
    ensure!(refusal.contains("not the address of a manager"), "{refusal}");
    daemon.skep(&["daemon", "restart"])?.ok()?;
    let info = daemon.skep(&["info"])?;
    ensure!(format!("{info:?}").contains("invalid join settings"), "{info:?}");
    Ok(())
}

#[test]
fn a_restart_that_fails_after_validation_returns_to_the_previous_settings() -> Result<()> {
    let (directory, port, metrics) = (tempfile::tempdir()?, free_port()?, free_port()?);
    let file = directory.path().join("skep.toml");
    let working = format!("metrics-addr = '127.0.0.1:{metrics}'");
    fs::write(&file, &working)?;
    let args = vec!["--config".to_owned(), file.display().to_string()];
    let daemon = serve(Setup { args, ..Setup::default() }, port)?;
    let join_command = || daemon.skep(&["swarm", "join-token", "worker"])?.ok();
    let before = join_command()?;
    let load = Load::start(&[([127, 0, 0, 1], port).into()], |it| Ok(std::thread::spawn(it)))?;
    let (taken, moved) = (TcpListener::bind("127.0.0.1:0")?, free_port()?);
    for settings in [
        // The last step of the start fails, when the node has stored its new address.
        format!("listen-addr = '127.0.0.1:{moved}'\nui-addr = '127.0.0.1:{moved}'"),
        format!("http-port = {}", taken.local_addr()?.port()),
        format!("http-port = {port}"),
    ] {
        fs::write(&file, settings)?;
        let failure = daemon.skep(&["daemon", "restart"])?.refused()?;
        ensure!(failure.contains("previous settings") && failure.contains("in use"), "{failure}");
        ensure!(http::get(metrics, "/metrics")?.status == 200);
        wait_for("the previous address", join_command, |now| *now == before)?;
        load.go_on()?;
    }
    assert_eq!(daemon.log().matches("the reload failed").count(), 3);

    fs::write(&file, format!("{working}\nnode-name = 'reloaded'"))?;
    kill_process(Pid::from_raw(daemon.pid()?.try_into()?).context("a PID")?, Signal::HUP)?;
    let info = || daemon.skep(&["info"]).map(|info| info.stdout + info.stderr.as_str());
    let info = wait_for("the new settings", info, |text| text.contains("Name: reloaded"))?;
    ensure!(!info.contains("previous settings"), "{info}");
    load.end().map(drop)
}

#[test]
fn the_previous_settings_survive_a_crash_until_the_file_works() -> Result<()> {
    let (directory, taken) = (tempfile::tempdir()?, TcpListener::bind("127.0.0.1:0")?);
    let file = directory.path().join("skep.toml");
    fs::write(&file, "node-name = 'previous'")?;
    let args = vec![format!("--config={}", file.display())];
    let mut daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    let at = taken.local_addr()?;
    // A boot fails with these as it reads the file, checks the route ports and opens its listeners.
    let late = format!("ui-addr = '{at}'");
    for settings in ["node-name = ".to_owned(), format!("http-port = {}", at.port()), late] {
        fs::write(&file, settings)?;
        daemon.skep(&["daemon", "restart"])?.refused()?;
        daemon.kill()?;
        daemon.restart()?;
        let info = format!("{:?}", daemon.skep(&["info"])?);
        ensure!(info.contains("Name: previous") && info.contains("previous settings"), "{info}");
    }
    daemon.kill()?;
    drop(taken);
    daemon.restart()?;
    let info = format!("{:?}", daemon.skep(&["info"])?);
    ensure!(!info.contains("previous"), "{info}");
    ensure!(!daemon.data().join("previous-settings.json").exists());
    Ok(())
}

#[test]
fn a_restart_survives_a_binary_that_cannot_start_and_a_directory_that_vanishes() -> Result<()> {
    let (directory, port) = (tempfile::tempdir()?, free_port()?);
    let [link, broken, bind, script] =
        ["skep", "broken", "bind", "script"].map(|name| directory.path().join(name));
    symlink(binary()?, &link)?;
    fs::create_dir(&bind)?;
    // With itself as the hook, a binary that every user can write refuses to start.
    let args = vec![
        "--acme-dns-hook=/proc/self/exe".to_owned(),
        format!("--allow-bind={}", bind.display()),
    ];
    let mut daemon = serve(Setup { binary: Some(link.clone()), args, ..Setup::default() }, port)?;
    daemon.set_binary(binary()?);
    let checks = format!("[ -z \"$SKEP_RELOAD\" ] && exec {:?} \"$@\"", binary()?);
    fs::write(&script, format!("#!/bin/sh\n{checks}\nrmdir {bind:?}\nexec {broken:?} \"$@\"\n"))?;
    fs::remove_file(&link)?;
    for (from, to) in [(binary()?, broken), (script, link)] {
        daemon.run(std::process::Command::new("install").arg("-m777").arg(from).arg(to))?.ok()?;
    }
    let failure = daemon.skep(&["daemon", "restart"])?.refused()?;
    ensure!(failure.contains("previous binary") && failure.contains("every user"), "{failure}");
    ensure!(daemon.log().contains("bind is missing"));
    ensure!(http::get(port, "/")?.status == 200);
    Ok(())
}

#[test]
fn a_member_boots_without_an_allowed_directory() -> Result<()> {
    let (directory, port) = (tempfile::tempdir()?, free_port()?);
    let args = vec![format!("--allow-bind={}", directory.path().display())];
    let mut daemon = serve(Setup { args, ..Setup::default() }, port)?;
    daemon.kill()?;
    directory.close()?;
    daemon.restart()?;
    wait_for("the service", || http::get(port, "/"), |response| response.status == 200)?;
    ensure!(daemon.log().contains("is missing, so tasks cannot use it yet"), "{}", daemon.log());
    Ok(())
}

#[test]
fn a_restart_survives_a_crash_and_the_loss_of_the_seal_key_and_the_access_log() -> Result<()> {
    let (directory, port) = (tempfile::tempdir()?, free_port()?);
    let [link, script, files, config, key, log] =
        ["skep", "script", "files", "files/config", "files/key", "files/log"]
            .map(|name| directory.path().join(name));
    symlink(binary()?, &link)?;
    fs::create_dir(&files)?;
    fs::write(&key, [7; 32])?;
    fs::write(&config, format!("seal-key-file = {key:?}\naccess-log = {log:?}"))?;
    let args = vec![format!("--config={}", config.display())];
    let mut daemon = serve(Setup { binary: Some(link.clone()), args, ..Setup::default() }, port)?;
    daemon.set_binary(binary()?);
    // The signal arrives while the daemon reads its settings from a pipe.
    let crash =
        format!("rm {config:?}; mkfifo {config:?}; (rm -r {files:?}; kill -SEGV $$) >{config:?} &");
    let run = format!("exec {:?} \"$@\"", binary()?);
    fs::write(&script, format!("#!/bin/sh\n[ -z \"$SKEP_RELOAD\" ] && {run}\n{crash}\n{run}\n"))?;
    fs::remove_file(&link)?;
    daemon.run(std::process::Command::new("install").arg(script).arg(link))?.ok()?;
    let failure = daemon.skep(&["daemon", "restart"])?.refused()?;
    ensure!(failure.contains("previous settings") && failure.contains("signal 11"), "{failure}");
    let log = daemon.log();
    ensure!(
        log.contains("previous sealing key") && log.contains("without its access log"),
        "{log}"
    );
    ensure!(http::get(port, "/")?.status == 200);
    Ok(())
}

#[test]
fn a_child_from_before_the_start_leaves_no_zombie() -> Result<()> {
    let launcher = ["sh", "-c", r#"true & exec "$@""#, "sh"].map(str::to_owned).to_vec();
    let daemon = Daemon::start_with(Setup { launcher, ..Setup::default() })?;
    let list = format!("/proc/{0}/task/{0}/children", daemon.pid()?);
    wait_for("no child", || Ok(fs::read_to_string(&list)?), String::is_empty).map(drop)
}
