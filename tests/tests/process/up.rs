//! `skep up` and `skep down`.

use std::fs::{self, File};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use skep_tests::{Finished, LIMIT, binary, free_port, guest, http, wait_for, with_guest_compiler};
use tempfile::TempDir;

/// A project directory with a state directory of its own. Its node is stopped on drop.
struct Project {
    root: TempDir,
    state: PathBuf,
}

/// `skep up` in the foreground, killed on drop.
struct Foreground {
    process: Child,
    output: PathBuf,
}

impl Project {
    fn new(state: &str) -> Result<Self> {
        let root = tempfile::tempdir()?;
        fs::create_dir(root.path().join("project"))?;
        Ok(Self { state: root.path().join(state), root })
    }

    fn at(&self, name: &str) -> PathBuf {
        self.root.path().join("project").join(name)
    }

    fn command(&self, line: &str) -> Result<Command> {
        let mut command = Command::new(binary()?);
        command.args(line.split(' ')).current_dir(self.at(""));
        command.env("XDG_STATE_HOME", &self.state).env_remove("SKEP_HOST");
        for variable in ["XDG_CACHE_HOME", "XDG_CONFIG_HOME", "DOCKER_CONFIG"] {
            command.env(variable, self.root.path().join(variable));
        }
        Ok(command)
    }

    fn skep(&self, line: &str) -> Result<Finished> {
        skep_tests::run(&mut self.command(line)?, b"", LIMIT)
    }

    /// Waits until `stack logs`, with the stack's name from the file, contains `text`.
    fn logs(&self, text: &str) -> Result<String> {
        let logs = || self.skep("--context up stack logs")?.ok();
        wait_for(text, logs, |logs: &String| logs.contains(text))
    }

    /// Writes the output into the project, where it must not count as a change.
    fn spawn(&self, mut command: Command) -> Result<Foreground> {
        let output = self.at("output");
        let file = File::create(&output)?;
        Ok(Foreground { process: command.stdout(file.try_clone()?).stderr(file).spawn()?, output })
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        // The test's own result matters more.
        let _ = self.skep("down");
    }
}

impl Foreground {
    fn says(&self, text: &str) -> Result<String> {
        wait_for(text, || Ok(fs::read_to_string(&self.output)?), |it: &String| it.contains(text))
    }

    fn succeeds(&mut self) -> Result<()> {
        let status = || self.process.try_wait().context("cannot wait for `skep up`");
        let status = wait_for("the end of `skep up`", status, Option::is_some)?;
        ensure!(status.is_some_and(|status| status.success()), "{status:?}: {}", self.says("")?);
        Ok(())
    }
}

impl Drop for Foreground {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// `web` publishes `port`. `app` adds an `x` to a volume at each start, and prints it and a secret.
fn write_stack(project: &Project, port: u16) -> Result<()> {
    fs::copy(guest("hello-http")?, project.at("web.wasm"))?;
    fs::copy(guest("files")?, project.at("app.wasm"))?;
    fs::write(project.at("key.txt"), "first")?;
    let compose = format!(
        "name: notes
services:
  web:
    build: web.wasm
    ports: ['{port}:80']
    networks: [shared]
    deploy: {{update_config: {{monitor: 1ms}}}}
  app:
    build: app.wasm
    command: [append, /upload, x, append, /own/upload, x, cat, /upload, cat, /own/upload,
      append, /data/runs, x, cat, /data/runs, cat, /run/secrets/key, wait]
    secrets: [key]
    volumes: ['data:/data', /own]
    stop_grace_period: 1ms
    deploy: {{update_config: {{monitor: 1ms}}}}
volumes: {{data: {{}}}}
networks: {{shared: {{external: true}}}}
secrets: {{key: {{external: true, name: api_key}}}}
"
    );
    Ok(fs::write(project.at("compose.yaml"), compose)?)
}

#[test]
fn all_obstacles_are_listed_and_the_override_file_removes_the_containers() -> Result<()> {
    let project = Project::new("state")?;
    let compose = "services:
  db: {image: 'postgres:16', container_name: pg}
  admin: {image: adminer}
  proxy: {image: nginx}
  web:
    build: web.wasm
    depends_on: [db, proxy]
    volumes: ['undeclared:/data']
    deploy: {resources: {limits: {memory: 1b}}}
networks: {default: {driver: bridge}}
";
    fs::write(project.at("compose.yaml"), compose)?;
    let all = project.skep("up -d")?.refused()?;
    ensure!(all.contains("has 6 obstacles"), "{all}");
    for line in [2, 3, 4, 8, 9, 10] {
        ensure!(all.contains(&format!("compose.yaml, line {line},")), "{line}: {all}");
    }
    let command = "docker compose -f compose.yaml -f compose.skep.yaml up -d --no-deps admin db\n";
    assert_eq!(project.skep("up --write-override")?.stdout, command);
    let rest = project.skep("up -d")?.refused()?;
    ensure!(rest.contains("has 2 obstacles") && rest.contains("Allowing host port"), "{rest}");
    Ok(())
}

#[test]
fn a_dockerfiles_site_gets_its_proxys_port_from_the_override_file() -> Result<()> {
    let (project, port) = (Project::new("state")?, free_port()?);
    let compose = format!(
        "services:
  proxy: {{image: nginx, ports: ['{port}:80'], volumes: ['./a.conf:/etc/nginx/conf.d/a.conf']}}
  web: {{build: {{context: ., args: [PAGE=b]}}, deploy: {{update_config: {{monitor: 1ms}}}}}}"
    );
    let dockerfile = "FROM alpine AS pages\nARG PAGE=a\nWORKDIR /out\nCOPY $PAGE.html index.html\n\
                      FROM nginx\nCOPY --from=pages /out /usr/share/nginx/html";
    fs::write(project.at("compose.yaml"), compose)?;
    fs::write(project.at("Dockerfile"), dockerfile)?;
    fs::write(project.at("a.conf"), "server { location / { proxy_pass http://web; } }")?;
    fs::write(project.at("b.html"), "chosen")?;
    project.skep("up --write-override")?.ok()?;
    project.skep("up -d")?.ok()?;
    assert_eq!([http::get(port, "/")?.status, http::get(port, "/b.html")?.status], [200, 404]);
    Ok(())
}

#[test]
fn mounted_pages_routes_and_static_files_replace_nginx_at_its_port() -> Result<()> {
    let (project, port) = (Project::new("state")?, free_port()?);
    let quick = "deploy: {update_config: {monitor: 1ms}}";
    let compose = format!(
        "services:
  front:
    image: nginx
    ports: ['{port}:80']
    volumes: [./a.conf:/etc/nginx/conf.d/default.conf, ./www:/usr/share/nginx/html, ./media:/media]
    {quick}
  api: {{build: api.wasm, {quick}}}"
    );
    let settings = "server { root /usr/share/nginx/html; location / { try_files $uri /index.html; }
        location /media/ { alias /media/; } location /api/ { proxy_pass http://api/; } }";
    let page = "<script src=/media/a.js></script><script src=/gone.js></script>";
    for directory in ["www", "media"] {
        fs::create_dir(project.at(directory))?;
    }
    let files = [
        ("compose.yaml", &*compose),
        ("a.conf", settings),
        ("www/index.html", page),
        ("media/a.js", "1"),
    ];
    files.iter().try_for_each(|(name, text)| fs::write(project.at(name), text))?;
    fs::copy(guest("hello-http")?, project.at("api.wasm"))?;
    project.skep("up --write-override")?.ok()?;
    let notes = project.skep("up -d")?.stderr;
    ensure!(notes.contains("`GET /gone.js` returns 404") && !notes.contains("a.js`"), "{notes}");
    let get = |path: &str| -> Result<String> {
        Ok(http::get_over(TcpStream::connect(("127.0.0.1", port))?, "localhost", path)?.body)
    };
    fs::write(project.at("media/a.js"), "uploaded")?;
    assert_eq!([get("/a/page")?, get("/media/a.js")?], [page, "uploaded"]);
    ensure!(get("/api/")?.to_lowercase().contains("hello"));
    Ok(())
}

#[test]
fn a_detached_stack_is_reachable_and_keeps_its_data_until_down_volumes() -> Result<()> {
    let project = Project::new("state")?;
    let port = free_port()?;
    write_stack(&project, port)?;
    let missing = project.skep("up -d -f compose.yaml")?.refused()?;
    ensure!(missing.contains("--secret key=FILE"), "{missing}");
    let stopped = project.skep("--context up stack ls")?.refused()?;
    ensure!(stopped.contains("`skep up` is not running"), "{stopped}");
    let mistaken = project.skep("up -d --secret key=hunter2")?.refused()?;
    ensure!(mistaken.contains("no such file") && !mistaken.contains("hunter2"), "{mistaken}");

    let other_server = TcpListener::bind(("127.0.0.1", port))?;
    let blocked = project.skep("up -d --secret key=key.txt")?;
    ensure!(blocked.code == 2 && !blocked.stderr.contains("is published on"), "{blocked:?}");
    ensure!(blocked.stderr.contains(&format!("port {port} is in use")), "{blocked:?}");
    drop(other_server);
    let again = wait_for("the port", || project.skep("up -d"), |up: &Finished| up.code == 0)?;
    ensure!(again.stderr.contains(&format!("web is published on 127.0.0.1:{port}")), "{again:?}");
    ensure!(again.stdout.contains("No service has changed"), "{again:?}");
    assert_eq!(http::get(port, "/")?.status, 200);
    project.logs("cat /run/secrets/key: first\n")?;
    ensure!(!project.skep("--context up stack logs --service web")?.ok()?.contains("/data/runs"));
    let invalid = project.skep("up -d --guest-memory lots")?.refused()?;
    ensure!(invalid.contains("--guest-memory"), "{invalid}");
    let names = project.skep("--context up stack services --format {{.Name}}")?.ok()?;
    assert_eq!(names, "notes_app\nnotes_web\n");
    ensure!(project.skep("--context up ui")?.ok()?.starts_with("http://127.0.0.1:"));
    for command in ["service restart", "service history", "stack logs"] {
        let short = project.skep(&format!("--context up {command} app"))?.refused()?;
        ensure!(short.contains("notes_app`"), "{short}");
    }
    project.skep("--context up service restart notes_app")?.ok()?;
    project.logs("cat /data/runs: xx\n")?;

    project.skep("down")?.ok()?;
    ensure!(TcpStream::connect(("127.0.0.1", port)).is_err(), "the port is still open");
    project.skep("up -d")?.ok()?;
    let logs = project.logs("/run/secrets/key: first\n")?;
    for path in ["/data/runs", "/upload", "/own/upload"] {
        ensure!(logs.contains(&format!("cat {path}: xxx\n")), "{logs}");
    }
    project.skep("--context up stack rm")?.ok()?;
    assert_eq!(project.skep("--context up service ls -q")?.ok()?, "");

    // A broken file must not keep the node running.
    fs::write(project.at("compose.yaml"), "services: [")?;
    let unnamed = project.skep("down --volumes")?.refused()?;
    ensure!(unnamed.contains("`skep down --volumes notes`"), "{unnamed}");
    let mut elsewhere = project.command("down --volumes notes")?;
    skep_tests::run(elsewhere.current_dir(project.root.path()), b"", LIMIT)?.ok()?;
    assert_eq!(fs::read_dir(project.state.join("skep/up"))?.count(), 1);
    project.skep("down")?.ok()?;
    project.skep("--context up stack ls")?.refused()?;
    project.skep("down --volumes notes")?.ok()?;
    assert_eq!(fs::read_dir(project.state.join("skep/up"))?.count(), 0);
    Ok(())
}

#[test]
fn a_moved_project_keeps_its_data_and_a_second_checkout_gets_none() -> Result<()> {
    let project = Project::new("state")?;
    let (first, second) = (project.root.path().join("first"), project.root.path().join("second"));
    for directory in [&first, &second] {
        fs::create_dir(directory)?;
        fs::copy(guest("files")?, directory.join("app.wasm"))?;
        let service = "build: app.wasm, command: [wait], deploy: {update_config: {monitor: 1ms}}";
        fs::write(
            directory.join("compose.yaml"),
            format!("{{name: notes, services: {{app: {{{service}}}}}}}"),
        )?;
    }
    let skep = |directory: &PathBuf, line: &str| {
        skep_tests::run(project.command(line)?.current_dir(directory), b"", LIMIT)?.ok()
    };
    skep(&first, "up -d")?;
    skep(&first, "--context up volume create kept")?;
    skep(&first, "down")?;
    skep(&second, "up -d")?;
    let of_second = skep(&second, "--context up volume ls -q");
    skep(&second, "down")?;
    assert_eq!(of_second?, "");
    fs::rename(&first, project.root.path().join("project"))?;
    project.skep("up -d")?.ok()?;
    assert_eq!(project.skep("--context up volume ls -q")?.ok()?, "kept\n");
    Ok(())
}

#[test]
fn a_volume_that_skep_gave_is_not_dropped_after_the_node_has_stopped() -> Result<()> {
    let project = Project::new("state")?;
    fs::copy(guest("files")?, project.at("app.wasm"))?;
    let service = "build: app.wasm, command: [wait], deploy: {update_config: {monitor: 1ms}}";
    let given = "volumes: ['sqlite:/var/lib/sqlite']}}, volumes: {sqlite: {}}}";
    fs::write(project.at("compose.yaml"), format!("{{services: {{web: {{{service}, {given}"))?;
    project.skep("up -d")?.ok()?;
    project.skep("down")?.ok()?;
    fs::write(project.at("compose.yaml"), format!("services: {{app: {{{service}}}}}"))?;
    let refused = project.skep("up -d")?.refused()?;
    let (fix, key) = refused.split_once("SKEP_ACCEPT=").context(refused.clone())?;
    ensure!(fix.contains("`volumes: [sqlite:/var/lib/sqlite]`"), "{refused}");
    skep_tests::run(project.command("up -d")?.env("SKEP_ACCEPT", &key[..8]), b"", LIMIT)?.ok()?;
    project.skep("up -d")?.ok().map(drop)
}

#[test]
fn another_reading_of_the_files_does_not_part_a_service_from_its_data() -> Result<()> {
    let project = Project::new("state")?;
    fs::copy(guest("files")?, project.at("app.wasm"))?;
    fs::write(project.at("app.env"), "KEY=\"hunter2\"\nPLAIN=1")?;
    let compose = |name: &str| {
        let service = "build: app.wasm, command: [wait], env_file: app.env, volumes: ['data:/data'], \
                       deploy: {update_config: {monitor: 1ms}}";
        let text = format!("services: {{app: {{{service}}}}}\nvolumes: {{data: {{name: {name}}}}}");
        fs::write(project.at("compose.yaml"), format!("version: '3.8'\n{text}"))
    };
    compose("old")?;
    project.skep("up -d --compat=swarm -f compose.yaml")?.ok()?;
    compose("new")?;
    let refused = project.skep("up -d")?;
    let parts = ["at /data in volume old, and would get new", "of KEY in its value"];
    assert!(refused.code != 0 && parts.iter().all(|it| refused.stderr.contains(it)), "{refused:?}");
    assert!(!refused.stderr.contains("hunter2"));
    // The fixes that the error names.
    compose("old")?;
    fs::write(project.at("app.env"), "KEY='\"hunter2\"'\nPLAIN=2")?;
    project.skep("up -d")?.ok()?;
    compose("new")?;
    project.skep("up -d --compat=spec")?.ok()?;
    project.skep("up -d")?.ok().map(drop)
}

#[test]
fn a_node_in_the_foreground_ends_with_its_command() -> Result<()> {
    // Too long for the path of a socket.
    let project = Project::new(&"s".repeat(120))?;
    let port = free_port()?;
    write_stack(&project, port)?;
    let up = project.spawn(project.command("up --secret key=key.txt")?)?;
    up.says("web is published on")?;
    up.says("app.1 | cat /data/runs: x\n")?;
    let second = project.skep("up -d")?.refused()?;
    ensure!(second.contains("already running"), "{second}");
    drop(up);
    wait_for("a closed port", || Ok(TcpStream::connect(("127.0.0.1", port)).is_err()), |it| *it)?;

    let mut command = project.command("up --secret key")?;
    command.env("KEY", "second");
    let mut up = project.spawn(command)?;
    up.says("app.1 | cat /run/secrets/key: second\n")?;
    project.skep("down")?.ok()?;
    up.succeeds()
}

#[test]
fn watch_survives_mistakes_and_updates_only_the_service_that_changed() -> Result<()> {
    let project = Project::new("state")?;
    fs::create_dir_all(project.at("app/src"))?;
    let write = |text: &str| {
        let main = "loop { std::thread::sleep(std::time::Duration::from_secs(99)) }";
        let source = format!("fn main() {{ println!(\"{text}\"); {main} }}");
        fs::write(project.at("app/src/main.rs"), source)
    };
    write("{undefined}")?;
    let package =
        "[package]\nname = \"app\"\nversion = \"0.1.0\"\nedition = \"2024\"\n[workspace]\n";
    fs::write(project.at("app/Cargo.toml"), package)?;
    fs::copy(guest("hello-http")?, project.at("other.wasm"))?;
    let compose = |key: &str| {
        let web = format!("web: {{{key}: app, stop_grace_period: 1ms}}");
        fs::write(
            project.at("compose.yaml"),
            format!("services:\n  {web}\n  other: {{build: other.wasm}}\n"),
        )
    };
    compose("buidl")?;

    let mut command = project.command("up --watch")?;
    with_guest_compiler(&mut command, Vec::new())?;
    let mut up = project.spawn(command)?;
    up.says("Waiting for a change")?;
    compose("build")?;
    up.says("cannot find value `undefined`")?;
    up.says("web does not build")?;
    write("the first")?;
    up.says("web.1 | the first\n")?;
    write("the second")?;
    up.says("web.1 | the second\n")?;
    compose("biuld")?;
    let log = up.says("biuld")?;
    ensure!(log.contains("did you mean `build`?") && !log.contains("/output changed"), "{log}");
    ensure!(log.contains("Updating service project_web"), "{log}");
    ensure!(!log.contains("Updating service project_other"), "{log}");
    kill_process(Pid::from_child(&up.process), Signal::INT)?;
    up.succeeds()?;
    project.skep("--context up stack ls")?.refused().map(drop)
}

#[test]
fn a_lone_component_is_served_with_its_override_file() -> Result<()> {
    let (project, port) = (Project::new("state")?, free_port()?);
    fs::copy(guest("hello-http")?, project.at("hello.wasm"))?;
    let text = format!("services: {{web: {{ports: !override ['{port}:80']}}}}");
    fs::write(project.at("compose.skep.yaml"), text)?;
    project.skep("up -d")?.ok()?;
    assert_eq!(http::get(port, "/")?.status, 200);
    Ok(())
}

#[test]
fn a_project_reaches_the_servers_of_its_compose_file_on_localhost() -> Result<()> {
    let project = Project::new("state")?;
    let servers = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let [db, other] = [servers[0].local_addr()?.port(), servers[1].local_addr()?.port()];
    for (mut name, server) in ["db", "other"].map(str::as_bytes).into_iter().zip(servers) {
        std::thread::spawn(move || std::io::copy(&mut name, &mut server.accept()?.0));
    }
    let compose =
        format!("name: shop\nservices: {{db: {{image: postgres, ports: ['{db}:5432']}}}}");
    let settings = format!(
        "services: {{web: {{ports: !override [], stop_grace_period: 1ms,
          command: [talk, localhost, '{db}', '', talk, 127.0.0.1, '{other}', '', obey, '7']}}}}"
    );
    fs::copy(guest("rt-acts")?, project.at("app.wasm"))?;
    fs::write(project.at("compose.yaml"), compose)?;
    fs::write(project.at("compose.skep.yaml"), settings)?;
    let up = project.skep(&format!("up -d --allow-host-port {other}"))?;
    ensure!(up.code == 0 && up.stderr.contains("`docker compose up -d db`"), "{up:?}");
    let logs = project.logs(": other")?;
    ensure!(logs.contains(": db"), "{logs}");
    assert_eq!(project.skep("down")?.ok()?.trim(), "Stopped shop");

    // With a binding, the compose file is the stack.
    fs::remove_file(project.at("compose.skep.yaml"))?;
    project.skep("up --write-override")?.ok()?;
    project.spawn(project.command("up")?)?.says("`skep up -f app.wasm --allow-host-port").map(drop)
}

#[test]
fn down_finds_a_project_that_its_override_file_has_named() -> Result<()> {
    let project = Project::new("state")?;
    fs::copy(guest("hello-http")?, project.at("app.wasm"))?;
    fs::write(
        project.at("compose.skep.yaml"),
        "name: shop\nservices: {web: {ports: !override []}}",
    )?;
    project.skep("up -d")?.ok()?;
    assert_eq!(project.skep("down")?.ok()?.trim(), "Stopped shop");
    Ok(())
}

#[test]
fn a_built_service_that_expects_its_server_on_localhost_reaches_it_with_a_warning() -> Result<()> {
    let project = Project::new("state")?;
    let server = TcpListener::bind("127.0.0.1:0")?;
    let port = server.local_addr()?.port();
    std::thread::spawn(move || std::io::copy(&mut &b"the server"[..], &mut server.accept()?.0));
    let compose = format!(
        "networks: {{back: }}
services:
  db: {{image: postgres, ports: ['{port}:5432'], networks: [back], healthcheck: {{disable: true}},
    x-skep: {{external: ['5432=host.docker.internal:{port}']}}}}
  web: {{build: app.wasm, networks: [back], stop_grace_period: 1ms, env_file: .env,
    command: [talk, 127.0.0.1, '5432', '', obey, '7']}}"
    );
    fs::copy(guest("rt-acts")?, project.at("app.wasm"))?;
    fs::write(project.at("compose.yaml"), compose)?;
    fs::write(project.at(".env"), "DB_HOST=127.0.0.1")?;
    let up = project.skep("up -d")?;
    ensure!(up.code == 0 && up.stderr.contains("DB_HOST of web names localhost"), "{up:?}");
    project.logs(": the server").map(drop)
}

#[test]
fn a_server_gets_only_the_exported_variables_that_it_names_and_can_have() -> Result<()> {
    let project = Project::new("state")?;
    // The component stands for the build of this module, which would need Go.
    fs::copy(guest("rt-acts")?, project.at("app.wasm"))?;
    fs::write(project.at("go.mod"), "module a")?;
    fs::write(project.at("main.go"), r#""NAMED", "BRACES", "OWN""#)?;
    let settings = "services: {web: {ports: !override [], stop_grace_period: 1ms,
        command: [obey, '7'], environment: {OWN: file}}}";
    fs::write(project.at("compose.skep.yaml"), settings)?;
    let mut command = project.command("up -d app.wasm")?;
    command.envs([("NAMED", "a$b"), ("BRACES", "{{"), ("OWN", "shell"), ("UNNAMED", "a")]);
    let up = skep_tests::run(&mut command, b"", LIMIT)?;
    for text in
        ["web the shell's NAMED,", "Ignoring the shell's BRACES", "Ignoring the shell's OWN"]
    {
        ensure!(up.code == 0 && up.stderr.contains(text), "{up:?}");
    }
    let spec = project.skep("--context up service inspect project_web")?.ok()?;
    let found = ["NAMED=a$b", "OWN=file", "BRACES", "UNNAMED"].map(|it| spec.contains(it));
    ensure!(found == [true, true, false, false], "{spec}");
    Ok(())
}

#[test]
fn a_node_in_the_background_keeps_only_the_descriptors_that_its_flags_name() -> Result<()> {
    let project = Project::new("state")?;
    fs::write(project.at("compose.yaml"), "services: {}")?;
    let (lock, log) = (File::create(project.at("lock"))?, File::create(project.at("log"))?);
    for file in [&lock, &log] {
        file.lock()?;
        rustix::io::fcntl_setfd(file, rustix::io::FdFlags::empty())?;
    }
    project.skep(&format!("up -d --access-log /dev/fd/{}", log.as_raw_fd()))?.ok()?;
    drop((lock, log));
    let is_free = |name: &str| anyhow::Ok(File::open(project.at(name))?.try_lock().is_ok());
    wait_for("the lock", || is_free("lock"), |is_free| *is_free)?;
    ensure!(!is_free("log")?);
    Ok(())
}

#[test]
fn a_compose_file_that_cannot_be_read_is_not_taken_for_absent() -> Result<()> {
    for (name, command) in [
        ("compose.yaml", "stack config"),
        ("compose.override.yaml", "stack config"),
        (".env", "stack config"),
        ("compose.skep.yaml", "up -d"),
    ] {
        for fault in ["link", "larger", "directory"] {
            let project = Project::new("state")?;
            fs::write(project.at("docker-compose.yml"), "services: {}")?;
            if name != "compose.yaml" {
                fs::write(project.at("compose.yaml"), "services: {}")?;
            }
            match fault {
                "link" => std::os::unix::fs::symlink("gone", project.at(name))?,
                "larger" => File::create(project.at(name))?.set_len(5 << 20)?,
                _ => fs::create_dir(project.at(name))?,
            }
            if (name, fault) == (".env", "directory") {
                project.skep(command)?.ok()?;
                continue;
            }
            let error = project.skep(command)?.refused()?;
            ensure!(error.contains(name) && error.contains(fault), "{name}: {error}");
        }
    }
    Ok(())
}
