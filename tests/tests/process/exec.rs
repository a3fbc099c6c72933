//! `exec` with Skep's client and Docker's, port forwards, and an attached `run`.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use skep_tests::servers::{Kind, Server};
use skep_tests::{Daemon, Setup, binary, http, memory_kb, wait_for};

use crate::service_run::Dialogue;
use crate::source_apps::{add_interpreter, shell};

/// A swarm whose service `app` has written `/note`, and has room for one command.
fn with_app() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.supply_shell()?;
    daemon.load("files", "files:1")?;
    let flags = "--name app -e A=1 --limit-pids 2 --stop-grace-period 1ms";
    shell(&daemon, &format!("skep service create -q {flags} files:1 write /note kept wait"))?;
    wait_for("the file", || shell(&daemon, "skep logs app"), |log| log.contains("waits"))?;
    Ok(daemon)
}

fn skep(daemon: &Daemon) -> Result<String> {
    Ok(format!("{} -H {}", binary()?.display(), daemon.host()))
}

fn docker(daemon: &Daemon) -> String {
    format!("docker -H {}", daemon.host())
}

fn start(line: &str) -> Result<Dialogue> {
    Dialogue::start(Command::new("sh").args(["-c", &format!("exec env {line} 2>&1")]))
}

/// Runs `line` on a pseudo-terminal, and then shows its code and the terminal's modes.
fn on_terminal(line: &str) -> Result<Dialogue> {
    let line = format!("{line}; echo code $?; stty -a");
    Dialogue::start(
        Command::new("script").args(["-qefc", &line, "/dev/null"]).env("SHELL", "/bin/sh"),
    )
}

/// Starts a command in `app`, and checks that it holds the task's only place until `end`.
fn check_no_child_is_left(
    daemon: &Daemon,
    client: &str,
    end: impl FnOnce(&mut Dialogue) -> Result<()>,
) -> Result<()> {
    let has_room = || Ok(daemon.skep(&["exec", "app", "true"])?.code == 0);
    let mut endless = start(&format!("{client} exec app.1 sh -c 'echo begun; sleep 3000'"))?;
    endless.expect("begun")?;
    ensure!(!has_room()?, "the task has room for a second command");
    end(&mut endless)?;
    wait_for("the command's end", has_room, |has_room| *has_room).map(drop)
}

fn check_streams(daemon: &Daemon, client: &str) -> Result<()> {
    let script = format!(
        r#"{client} exec -e B=2 -w /tmp app.1 sh -c 'echo "$(cat /note) $A $B $PWD"; echo bad >&2; exit 7' \
             2>errors || echo "code $? $(cat errors)"
           {client} exec app.1 cat < errors
           (unset A; {client} exec -e A app.1 sh -c 'echo "${{A-unset}} ${{TERM-unset}}"')
           {client} exec app.1 nothing 2>/dev/null || echo "code $?"
           head -c 3000000 /dev/urandom > sent
           {client} exec -i app.1 cat < sent | cmp - sent"#
    );
    assert_eq!(shell(daemon, &script)?, "kept 1 2 /tmp\ncode 7 bad\nunset unset\ncode 127\n");
    Ok(())
}

fn check_terminal(client: &str) -> Result<()> {
    let mut user = on_terminal(&format!("{client} exec -it -e PS1='ready> ' app.1 sh"))?;
    user.answer("ready> ", "ct /notx\x7fe\x01\x1b[Ca\r")?;
    user.answer("keptready> ", "echo $TERM $((6 * 7)); sleep 3000\r")?;
    user.answer("xterm 42\r\n", "\x03")?;
    user.answer("^C\r\n", "echo status $?; cat > /typed\r")?;
    user.answer("status 130\r\n", "line\r\x04wc -c < /typed; exit 3\r")?;
    let shown = user.expect("echoe")?;
    ensure!(shown.contains("5\r\n") && shown.contains("code 3\r\n"), "{shown:?}");
    ensure!(shown.contains(" icanon iexten echo "), "the terminal is still raw: {shown:?}");
    Ok(())
}

#[test]
fn a_command_runs_in_a_task_and_ends_with_its_client_or_token() -> Result<()> {
    let daemon = with_app()?;
    let client = skep(&daemon)?;
    check_streams(&daemon, &client)?;
    check_no_child_is_left(&daemon, &client, |endless| Ok(endless.client.kill()?))?;
    check_terminal(&client)?;
    let token = |line: &str| -> Result<String> {
        Ok(format!("SKEP_TOKEN={} {client}", shell(&daemon, &format!("skep {line}"))?.trim()))
    };
    check_no_child_is_left(&daemon, &token("access create --role operator ann")?, |endless| {
        shell(&daemon, "skep access rm ann")?;
        endless.expect("revoked").map(drop)
    })?;
    let log = shell(&daemon, "skep events --audit --since 1h --until 0s")?;
    let parts = ["ann", r#"exec "sh" in task app.1."#, ", running echo, sleep"];
    let is_entry = |line: &str| parts.iter().all(|part| line.contains(part));
    ensure!(log.lines().any(is_entry) && !log.contains("begun"), "{log}");

    let viewer = token("access create --role viewer bob")?;
    for (line, why) in [
        (format!("{viewer} exec app true"), "requires the role operator"),
        (format!("{viewer} port-forward app 0:80"), "requires the role operator"),
        (format!("{client} exec none true"), "no such task or service: none"),
        (format!("{client} exec -w data app true"), "is not an absolute path"),
        (format!("{client} exec -it app sh"), "not a TTY"),
    ] {
        let refusal = shell(&daemon, &format!("! {line} 2>&1"))?;
        ensure!(refusal.contains(why), "{line}: {refusal}");
    }
    let mut endless = start(&format!("{client} exec app sh -c 'echo begun; sleep 3000'"))?;
    endless.expect("begun")?;
    shell(&daemon, "skep service scale -d app=0")?;
    endless.expect("the task has ended")?;
    assert_eq!(endless.client.wait()?.code(), Some(125));
    Ok(())
}

#[test]
fn dockers_own_client_runs_a_command_in_a_task() -> Result<()> {
    let daemon = with_app()?;
    let client = docker(&daemon);
    check_streams(&daemon, &client)?;
    check_terminal(&client)?;
    let refusal = shell(&daemon, &format!("! {client} exec -u root app.1 true 2>&1"))?;
    ensure!(refusal.contains("components have no users"), "{refusal}");
    shell(&daemon, &format!("{client} exec -d app.1 sh -c 'echo detached > /note'"))?;
    let note = || Ok(daemon.skep(&["exec", "app", "cat", "/note"])?.stdout);
    wait_for("the detached command", note, |note| note == "detached\n")?;

    // The input ends only when the client is gone. The output is more than all buffers hold.
    let script = "echo begun; cat; head -c 1000000 /dev/zero && echo outlived > /note";
    let mut left = start(&format!("{client} exec -i app.1 sh -c '{script}'"))?;
    left.expect("begun")?;
    left.client.kill()?;
    wait_for("the command whose client left", note, |note| note == "outlived\n")?;

    let line = format!("{client} exec -it app.1 sh -c 'echo begun; cat; echo detached > /note'");
    let mut user = on_terminal(&line)?;
    user.answer("begun", "\x10\x11")?;
    wait_for("the command after the detach keys", note, |note| note == "detached\n")?;

    // No command outlives its credential.
    let token = shell(&daemon, "skep access create --role operator ann")?;
    let headers = serde_json::json!({ "Authorization": format!("Bearer {}", token.trim()) });
    let config = serde_json::json!({ "HttpHeaders": headers }).to_string();
    std::fs::write(daemon.dir().join("config.json"), config)?;
    let ann = format!("{client} --config {}", daemon.dir().display());
    check_no_child_is_left(&daemon, &ann, |endless| {
        endless.client.kill()?;
        shell(&daemon, "skep access rm ann").map(drop)
    })
}

#[test]
fn dockers_own_client_attaches_to_a_container_and_removes_it() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let (client, many) = (docker(&daemon), "args ".repeat(500));
    let script = format!(
        "{client} run --rm -e A=1 files:1 env A fail 2>&1 || echo code $?
         {client} run --rm files:1 {many} | wc -l
         {client} run --name kept -e A=2 files:1 env A; {client} start -a kept
         skep service ls --format '{{{{.Name}}}}'"
    );
    assert_eq!(shell(&daemon, &script)?, "env A: 1\ncode 1\n500\nenv A: 2\nenv A: 2\nkept\n");

    let refusal = shell(&daemon, &format!("! {client} run --network nope files:1 2>&1"))?;
    ensure!(refusal.contains("network nope not found"), "{refusal}");

    for command in ["stop", "kill", "rm -f"] {
        let flags = "--rm --name app --stop-timeout 1";
        let mut run = start(&format!("{client} run {flags} files:1 wait"))?;
        run.expect("waits")?;
        assert_eq!(shell(&daemon, &format!("{client} {command} app"))?, "app\n");
        ensure!(run.client.wait()?.code().is_some_and(|code| code > 128), "{command}");
        assert_eq!(shell(&daemon, "skep service ls --format '{{.Name}}'")?, "kept\n");
    }
    Ok(())
}

/// Bytes in both directions, the log, a terminal, a client that leaves, and a stream that breaks.
fn check_attached_run(client: fn(&Daemon) -> Result<String>) -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let client = client(&daemon)?;
    // More than the log keeps, and than its rate limit lets pass at once.
    let script = format!(
        r#"head -c 6000000 /dev/urandom > sent
           ({client} run -i --name pipe files:1 copy fail < sent || echo "code $?" >&2) 2>&1 >got
           echo 'copy : 6000000' | cat sent - | cmp - got
           skep service logs --raw --tail 1 pipe | tail -c 15
           {client} run --rm files:1 copy tty < sent"#
    );
    assert_eq!(shell(&daemon, &script)?, "code 1\ncopy : 6000000\ncopy : 0\ntty : false false\n");

    let mut user =
        on_terminal(&format!("{client} run --rm -it files:1 tty env TERM ask Name? wait"))?;
    user.answer("Name?", "Adx\x7fa\r")?;
    user.answer("ask Name?: Ada\r\n", "\x03")?;
    let shown = user.expect("echoe")?;
    ensure!(
        shown.contains("true true\r\nenv TERM: xterm\r\n") && shown.contains("code 130\r\n"),
        "{shown:?}"
    );
    ensure!(shown.contains(" icanon iexten echo "), "the terminal is still raw: {shown:?}");

    // The task writes more than all buffers hold, to a client that is killed without having read it.
    let mount = "--mount type=volume,source=data,target=/data";
    let big = "x".repeat(100_000);
    shell(&daemon, &format!("{client} run --rm {mount} files:1 write /data/big {big}"))?;
    let line = format!(
        "exec {client} run --name left {mount} files:1 {}args",
        "cat /data/big ".repeat(30)
    );
    let mut left = Command::new("sh").args(["-c", &line]).stdout(Stdio::piped()).spawn()?;
    left.stdout.as_mut().context("no output")?.read_exact(&mut [0])?;
    left.kill()?;
    left.wait()?;
    let last = || shell(&daemon, "skep service logs --raw --tail 1 left | cut -c -20");
    wait_for("the task's last line", last, |line| line == "args : 62\n")?;

    let mut cut = start(&format!("{client} run --name cut files:1 wait"))?;
    cut.expect("waits")?;
    daemon.kill()?;
    ensure!(matches!(cut.client.wait()?.code(), Some(1 | 125)), "{}", cut.expect("")?);
    Ok(())
}

#[test]
fn an_attached_run_is_whole_or_fails() -> Result<()> {
    check_attached_run(skep)
}

#[test]
fn an_attached_run_of_dockers_own_client_is_whole_or_fails() -> Result<()> {
    check_attached_run(|daemon| Ok(docker(daemon)))
}

#[test]
fn a_task_never_takes_a_cut_input_for_the_whole() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let mut user = start(&format!("{} run -i --name import files:1 copy", skep(&daemon)?))?;
    user.answer("", "part\n")?;
    user.expect("part")?;
    user.client.kill()?;
    let status = || shell(&daemon, "skep service ps --no-trunc import");
    wait_for("the task's failure", status, |it| it.contains("its input was cut off"))?;
    assert_eq!(shell(&daemon, "skep service logs --raw import")?, "part\n");
    Ok(())
}

#[test]
fn dockers_own_client_attaches_to_a_task_that_runs() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let client = docker(&daemon);
    let script = format!(
        "{client} run -di --name open files:1 ask One? ask Two? >/dev/null
         echo a | {client} attach open >/dev/null &
         until skep logs open | grep -q 'One?: a'; do sleep 0.05; done
         echo b | {client} attach open | tail -c 12; wait
         {client} run -t --name keys files:1 tty; {client} logs keys"
    );
    assert_eq!(shell(&daemon, &script)?, "ask Two?: b\ntty : true true\r\ntty : true true\n");
    let socket = daemon.host().replace("unix://", "");
    let plain = "http://docker/containers/open/attach?stream=1&stdin=1";
    let refused = shell(&daemon, &format!("curl -s --unix-socket {socket} -X POST '{plain}'"))?;
    ensure!(refused.contains("needs an upgraded connection"), "{refused}");
    // A service's task has only its log, and ignores the request for input.
    shell(&daemon, "skep service create -q --name app --stop-grace-period 1ms files:1 wait")?;
    wait_for("the line", || shell(&daemon, "skep logs app"), |log| log.contains("waits"))?;
    let attach = "http://docker/containers/app.1/attach?logs=1&stream=1&stdin=1&stdout=1";
    let mut user = start(&format!("curl -sN --unix-socket {socket} -X POST '{attach}'"))?;
    user.expect("wait : waits\n")?;
    shell(&daemon, "skep service rm app")?;
    ensure!(user.client.wait()?.success(), "the attach did not end with the task");
    Ok(())
}

#[test]
fn docker_py_runs_commands_and_waits_for_a_removal() -> Result<()> {
    let (daemon, root) = (with_app()?, skep_tests::repository());
    let mut script = Command::new(root.join("target/sdk/bin/python"));
    script.arg(root.join("tests/sdk/docker_py_exec.py"));
    script.env("DOCKER_HOST", daemon.host()).env("HOME", daemon.dir().join("home"));
    daemon.run(&mut script)?.ok().map(drop)
}

#[test]
fn a_tenant_reaches_only_its_own_tasks_and_a_node_can_refuse_all() -> Result<()> {
    let mut daemon = with_app()?;
    let ann = skep_tests::Tenant::create(&daemon, "ann", "", &["files"])?;
    ann.run("service create -q --name ann_app -e A=own --stop-grace-period 1ms ann/files wait")?
        .ok()?;
    assert_eq!(ann.run("exec ann_app printenv A")?.ok()?, "own\n");
    for line in ["exec app true", "exec app.1 true", "port-forward app 0:80"] {
        ensure!(ann.run(line)?.refused()?.contains("no such task or service"), "{line}");
    }
    daemon.set_args(vec!["--no-exec".to_owned()]);
    daemon.stop()?;
    daemon.restart()?;
    for line in ["exec app true", "port-forward app 0:80"] {
        let refusal = || Ok(daemon.skep(&Vec::from_iter(line.split(' ')))?.stderr);
        wait_for("the refusal", refusal, |text| text.contains("--no-exec"))?;
    }
    Ok(())
}

#[test]
fn a_tenant_copies_only_to_and_from_its_own_tasks_and_within_their_limits() -> Result<()> {
    let daemon = with_app()?;
    let ann = skep_tests::Tenant::create(&daemon, "ann", "", &["files"])?;
    let flags = "--mount type=tmpfs,target=/small,tmpfs-size=1m --mount source=ann_data,target=/data \
                 --stop-grace-period 1ms";
    ann.run(&format!("service create -q --name ann_app {flags} ann/files wait"))?.ok()?;
    shell(&daemon, "mkdir site; echo hello > site/page; head -c 2000000 /dev/zero > large")?;
    for line in ["cp site ann_app.1:/", "cp site/page ann_app.1:/small", "cp ann_app.1:/site back"]
    {
        ann.run(line)?.ok()?;
    }
    assert_eq!(ann.run("cp ann_app.1:/small/page -")?.ok()?, shell(&daemon, "cat back/page")?);
    assert_eq!(ann.run("exec ann_app cat /site/page")?.ok()?, "hello\n");
    ann.run("cp large ann_app.1:/small/page")?.refused()?;
    assert_eq!(ann.run("exec ann_app cat /small/page")?.ok()?, "hello\n");
    let other = shell(&daemon, "skep service ps -q --no-trunc app")?;
    for line in ["cp large app.1:/x".to_owned(), format!("cp {}:/note -", other.trim())] {
        ensure!(ann.run(&line)?.refused()?.contains("not found"), "{line}");
    }
    let refusal = ann.run("volume export ann_data -o x")?.refused()?;
    ensure!(refusal.contains("a tenant cannot"), "{refusal}");
    Ok(())
}

/// Starts a forward from a free port, and returns that.
fn forward(client: &str, target: &str, port: u16) -> Result<(Dialogue, u16)> {
    let forward = start(&format!("{client} port-forward {target} 0:{port}"))?;
    let shown = forward.expect(" to port ")?;
    let local = shown.split([':', ' ']).nth(2).context("no port")?.parse()?;
    Ok((forward, local))
}

/// Sends `mebibytes` to an echo server, ends the input, and compares the response.
fn check_echo(port: u16, mebibytes: u32) -> Result<()> {
    let block = |index: u32| Vec::from_iter(index.to_le_bytes().repeat(1 << 18));
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (0..mebibytes).try_for_each(|index| (&socket).write_all(&block(index)))?;
            socket.shutdown(Shutdown::Write)
        });
        let mut received = vec![0; 1 << 20];
        for index in 0..mebibytes {
            (&socket).read_exact(&mut received)?;
            ensure!(received == block(index), "block {index} differs");
        }
        ensure!((&socket).read(&mut received)? == 0, "the response is too long");
        Ok(())
    })
}

#[test]
fn a_forward_reaches_unpublished_ports_and_ends_with_its_token() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    daemon.load("hello-http", "web:1")?;
    shell(
        &daemon,
        "skep service create -q --name echo echo:1; skep service create -q --name web web:1",
    )?;
    wait_for("the listener", || shell(&daemon, "skep logs echo"), |log| log.contains("listens"))?;
    let token = shell(&daemon, "skep access create --role operator ann")?;
    let client = format!("SKEP_TOKEN={} {}", token.trim(), skep(&daemon)?);
    let (mut echo, port) = forward(&client, "echo.1", 7)?;
    check_echo(port, 3)?;

    let (closed, closed_port) = forward(&client, "echo", 8)?;
    ensure!(TcpStream::connect(("127.0.0.1", closed_port))?.read(&mut [0]).is_err(), "no reset");
    closed.expect("a connection failed")?;

    let (mut web, web_port) = forward(&client, "web", 80)?;
    let sockets = (0..100).map(|_| TcpStream::connect(("127.0.0.1", web_port)));
    let mut sockets = sockets.collect::<Result<Vec<_>, _>>()?;
    for socket in sockets.iter_mut().rev() {
        assert_eq!(http::get_kept(socket, "localhost", "/")?.status, 200);
    }
    let log = shell(&daemon, "skep events --audit --since 1h --until 0s")?;
    assert_eq!(log.matches("forward port 80 of service web").count(), 1, "{log}");
    shell(&daemon, "skep service rm web")?;
    web.expect("service web was removed")?;
    assert_eq!(web.client.wait()?.code(), Some(1));

    let mut open = TcpStream::connect(("127.0.0.1", port))?;
    open.write_all(b"x")?;
    open.read_exact(&mut [0])?;
    shell(&daemon, "skep access rm ann")?;
    echo.expect("revoked")?;
    assert_eq!(echo.client.wait()?.code(), Some(1));
    ensure!(open.read(&mut [0]).is_err(), "the connection was not reset");
    Ok(())
}

#[test]
fn psql_reaches_an_external_postgres_server_through_a_forward() -> Result<()> {
    let server = Server::start(Kind::Postgres)?;
    let args = vec![format!("--allow-host-port={}", server.port())];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    let external = format!("host.docker.internal:{}", server.port());
    let file =
        format!("services: {{db: {{image: 'postgres:16', x-skep: {{external: '{external}'}}}}}}");
    daemon.skep_input(&["stack", "deploy", "-d", "-c", "-", "shop"], file.as_bytes())?.ok()?;
    daemon.wait_running("shop_db", 1)?;
    let (_forward, port) = forward(&skep(&daemon)?, "shop_db", 5432)?;
    let url =
        server.url("127.0.0.1").replace(&format!(":{}/", server.port()), &format!(":{port}/"));
    assert_eq!(shell(&daemon, &format!("psql -Atc 'select 6 * 7' '{url}'"))?, "42\n");
    let refusal = daemon.skep(&["exec", "shop_db", "psql"])?.refused()?;
    ensure!(refusal.contains("skep port-forward shop_db"), "{refusal}");
    Ok(())
}

#[test]
fn a_gigabyte_passes_through_a_command_and_a_forward_in_bounded_memory() -> Result<()> {
    const GROWTH_KB_MAX: u64 = 64 << 10;
    let daemon = with_app()?;
    daemon.load("echo", "echo:1")?;
    shell(&daemon, "skep service create -q --name echo echo:1; skep exec app true")?;
    wait_for("the listener", || shell(&daemon, "skep logs echo"), |log| log.contains("listens"))?;
    // This resets the peak.
    std::fs::write(format!("/proc/{}/clear_refs", daemon.pid()?), "5")?;
    let before = memory_kb(daemon.pid()?, "VmHWM")?;
    let numbers = "seq 1000000000 | head -c 1000000000";
    let sums =
        shell(&daemon, &format!("{numbers} | cksum; {numbers} | skep exec -i app cat | cksum"))?;
    ensure!(sums.lines().next() == sums.lines().nth(1), "{sums}");
    let (client, port) = forward(&skep(&daemon)?, "echo", 7)?;
    check_echo(port, 1000)?;
    let peak = memory_kb(daemon.pid()?, "VmHWM")?;
    ensure!(peak < before + GROWTH_KB_MAX, "the daemon grew from {before} kB to {peak} kB");
    let client = memory_kb(client.client.id(), "RssAnon")?;
    ensure!(client < GROWTH_KB_MAX, "the client has {client} kB");
    Ok(())
}

#[test]
fn dockers_own_client_and_skeps_answer_a_python_childs_prompts() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, "Python")?;
    daemon.supply_shell()?;
    let app = "def app(_, start):\n    start('200 OK', [])\n    return [b'served']\n";
    let ask = "import getpass\nprint(input('Name: '), len(getpass.getpass()))\n";
    let (directory, port) = (daemon.dir().join("app"), skep_tests::free_port()?);
    std::fs::create_dir(&directory)?;
    std::fs::write(directory.join("app.py"), app)?;
    std::fs::write(directory.join("ask.py"), ask)?;
    shell(
        &daemon,
        &format!("skep build -t app app; skep service create --name app -p {port}:80 app"),
    )?;
    for client in [skep(&daemon)?, docker(&daemon)] {
        let mut user = on_terminal(&format!("{client} exec -it -e PS1='ready> ' app.1 sh"))?;
        user.answer("ready> ", "python ask.py\r")?;
        user.answer("Name: ", "Zoé\x7fë\r")?;
        assert_eq!(http::get(port, "/")?.body, "served");
        user.answer("Password: ", "hunter22\x7f\r")?;
        user.answer("Zoë 7\r\nready> ", "python\r")?;
        user.answer(">>> ", "\x04echo $((3 * 5)) more\r")?;
        user.answer("15 more\r\nready> ", "python -c 'input(str(6 * 7))'\r")?;
        user.answer("42", "\x03")?;
        user.answer("^C", "exit $?\r")?;
        let shown = user.expect("code 130")?;
        ensure!(!shown.contains("hunter"), "{shown:?}");
    }
    Ok(())
}
