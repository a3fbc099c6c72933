//! The shell of tasks: its results beside dash's, bash's and coreutils', and its way into a swarm.

mod changes;

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use skep_api::shell::{FILE, IMAGE};
use skep_tests::servers::{Kind, Server};
use skep_tests::{
    Daemon, Finished, LIMIT, Receiver, Setup, Tenant, binary, edge_binary, free_port, repository,
    run,
};

use crate::pages::write_files;
use crate::source_apps::{add_interpreter, shell};

const SCRIPTS: &str = include_str!("shell/scripts.txt");
const DRIVER: &str = include_str!("shell/driver.sh");
const MANUAL: &str = "docs/apps/shell.md";
const ONLY_BASH: &str = "bash: ";

/// Starts the service `app`, whose component takes actions as its arguments.
fn start_app(daemon: &Daemon, flags: &[&str]) -> Result<()> {
    daemon.load("files", "files:1")?;
    let create = ["service", "create", "-q", "--name", "app", "--stop-grace-period", "1ms"];
    daemon.skep(&[&create[..], flags, &["files:1", "wait"]].concat())?.ok().map(drop)
}

fn with_app(flags: &[&str]) -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.supply_shell()?;
    start_app(&daemon, flags)?;
    Ok(daemon)
}

fn sh(daemon: &Daemon, script: &str) -> Result<Finished> {
    daemon.skep(&["exec", "app", "sh", "-c", script])
}

fn scripts() -> Vec<&'static str> {
    SCRIPTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

/// The driver's command line for `scripts`.
fn driver<'a>(shell: &'a str, scripts: &[&'a str]) -> Vec<&'a str> {
    let scripts = scripts.iter().map(|script| script.trim_start_matches(ONLY_BASH));
    ["sh", "-c", DRIVER, "driver", shell].into_iter().chain(scripts).collect()
}

fn reports(output: &str) -> Vec<&str> {
    output.split("== ").skip(1).collect()
}

#[test]
fn scripts_have_the_same_results_as_in_dash_and_bash() -> Result<()> {
    let (daemon, all) = (with_app(&[])?, scripts());
    sh(&daemon, "mkdir /w")?.ok()?;
    let ours =
        daemon.skep(&[&["exec", "-w", "/w", "app"], &driver("sh", &all)[..]].concat())?.ok()?;
    let ours = Vec::from_iter(all.iter().zip(reports(&ours)));
    ensure!(ours.len() == all.len(), "only {} scripts ran", ours.len());
    let mut differences = Vec::new();
    for shell in ["bash", "dash"] {
        let mut cases = ours.clone();
        cases.retain(|(script, _)| shell == "bash" || !script.starts_with(ONLY_BASH));
        let (scripts, directory) =
            (Vec::from_iter(cases.iter().map(|it| *it.0)), tempfile::tempdir()?);
        let mut command = Command::new("sh");
        command.args(["-c", "umask 022; exec \"$@\"", "sh"]).args(driver(shell, &scripts));
        command.env_clear().env("PATH", "/usr/bin:/bin").current_dir(&directory);
        let theirs = run(&mut command, b"", LIMIT)?.ok()?;
        ensure!(reports(&theirs).len() == cases.len(), "{shell} has stopped early");
        for ((script, ours), theirs) in cases.into_iter().zip(reports(&theirs)) {
            if ours.trim_end() != theirs.trim_end() {
                differences.push(format!("{script}\n  {shell}: {theirs:?}\n  ours: {ours:?}"));
            }
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}

#[test]
fn every_offered_command_is_tested_and_in_the_manual() -> Result<()> {
    let source =
        fs::read_to_string(repository().join("builder/interpreters/shell/src/utilities.rs"))?;
    let manual = fs::read_to_string(repository().join(MANUAL))?;
    let names = |part: &'static str, next: &'static str| -> Result<Vec<&str>> {
        let text = source.split(part).nth(1).and_then(|it| it.split(next).next()).context(part)?;
        let quoted = text.split(['(', ';', '{']).filter_map(|it| it.trim().strip_prefix('"'));
        Ok(quoted.filter_map(|it| it.split('"').next()).collect())
    };
    let utilities = [names("fn utilities(", "\n}")?, names("fn ours(", "\n}")?].concat();
    ensure!(utilities.len() > 50, "{utilities:?}");
    let has =
        |text: &str, name: &str| text.split(|it| " \n;()|`\"".contains(it)).any(|it| it == name);
    for name in [&utilities[..], &names("fn builtins(", "\n}")?].concat() {
        ensure!(
            has(SCRIPTS, name) || has(NETWORK, name) || has(NC, name),
            "no script has `{name}`"
        );
    }
    utilities.into_iter().try_for_each(|name| {
        ensure!(has(&manual, name), "{MANUAL} lacks `{name}`");
        Ok(())
    })
}

#[test]
fn what_the_shell_cannot_do_is_refused_by_name() -> Result<()> {
    let daemon = with_app(&["--limit-memory", "1g"])?;
    for (script, words) in [
        ("mv -n a b", "mv: the option -n is not supported"),
        ("mkdir -m u=rwx a", "octal"),
        ("rm --force=no a", "takes no value"),
        ("curl -H 'Host: a' localhost", "Host"),
        ("sed -u p", "the option -u"),
        ("curl -k https://a", "certificate"),
        ("read -e a", "the option -e"),
        ("expr a : a", "one operator"),
        ("ln a b", "add -s"),
        ("uniq a b", "one operand"),
        ("sleep 0 1", "one operand"),
        ("cmp a b 1", "skipping"),
        ("nohup -g true", "the option -g"),
        ("curl -w '%header{a}' localhost", "-w supports only"),
        ("pg_isready -h /run/postgresql", "TCP"),
        ("mkdir -p /d/e; ln -s d/e /l; rm -rf /l/", "it is a link"),
        ("find / -xdev -name a", "-xdev"),
        ("find /d -name e -prune -o -delete", "-prune has no effect"),
        ("cp -r /dev/zero /zero", "device"),
        ("tr a-c '[x*2]y'", "[x*]"),
        (r"sed -E 's/(a|ab)\1/x/'", "back-reference"),
        ("date -d '2020-01-31 10:00 +1 day'", "time zone"),
        ("ulimit -v 1", "the option -v"),
        ("ulimit 1", "size of files"),
        ("echo a\u{1e}b", "U+001E"),
        (r#"eval "$(printf 'echo "a\037"')""#, "U+001F"),
        ("echo {1..1000001}", "1,000,000 words"),
        ("for a in {1..1000001}; do exit 0; done", "1,000,000 words"),
        (r#"a=$(printf %9999s); b=${a// /$a}; exit 0"#, "64 MiB"),
        (r#"a=$(printf %99s); [[ $a = +(' ')x ]]; exit 0"#, "extended pattern"),
        ("ln -s /dev/stdout /a", "out of a mount"),
        ("stat -c %U /", "%a"),
        ("find / -user a", "-user"),
        (r"printf '\377' | sort", "UTF-8"),
        (r"printf '\377' >/tmp/bytes; awk 1 /tmp/bytes", "UTF-8"),
        ("id app", "no such user"),
        ("TZ=Asia/Tokyo date", "timezones"),
        ("free", "free: command not found"),
        ("df", "df: command not found"),
        ("python", "python: command not found"),
        ("exec -c env", "exec -c"),
        ("select a in b; do :; done", "select"),
        ("echo a | tee >(cat)", "redirection"),
        ("wc -c /dev/zero", "64 MiB"),
        ("a=$(cat /dev/zero); echo $?", "64 MiB"),
        ("f() { f; }; f", "depth"),
    ] {
        let refusal = sh(&daemon, script)?.refused().context(script)?;
        ensure!(refusal.contains(words), "{script}: {refusal}");
    }
    Ok(())
}

#[test]
fn a_failed_change_leaves_the_old_files_whole() -> Result<()> {
    let daemon = with_app(&["--mount=src=data,dst=/data,volume-label=skep.size=256k"])?;
    let script =
        "cd /data; seq -f %0999g 150 >rows; echo old >file; mkdir /d; seq -f %0999g 300 >/d/big
        fails() { \"$@\" 2>&1 | grep -c 'No space left\\|out of a mount'; }
        fails sed -i s/0/1/ rows; seq -f %0999g 150 | cmp - rows
        fails mv /d/big file; fails mv /d .; fails ln -sf /d/big file
        cat file; ls -A; wc -l </d/big; rm /d/big; mv /d . && ls";
    let output = sh(&daemon, script)?.ok()?;
    assert_eq!(output, "1\n1\n1\n1\nold\nfile\nrows\n300\nd\nfile\nrows\n");
    Ok(())
}

#[test]
fn a_file_in_two_mounts_is_one_file() -> Result<()> {
    let daemon = with_app(&["--mount=src=data,dst=/one", "--mount=src=data,dst=/two"])?;
    let script = "cd /one; mkdir d; echo old >d/f; ! cp d/f /two/d && ! mv d/f /two/d &&
        ! mv d /two && ! mv d /two/d/e && find . -type f -exec cat {} +";
    assert_eq!(sh(&daemon, script)?.ok()?, "old\n");
    Ok(())
}

#[test]
fn children_and_launchers_share_the_shells_streams() -> Result<()> {
    let daemon = with_app(&["--limit-memory", "64m"])?;
    let script = "c=/proc/self/exe; printf 'a\\nb\\n' >/f
        while read l; do echo $l; $c args >/dev/null; done </f
        head -c 100000000 /dev/zero | $c copy | tail -c 10
        $c fail || echo failed $?
        A=1 tini -- gosu app:app sh -c 'id -un; /proc/self/exe env A'; id -u";
    let expected = "a\nb\n100000000\nfailed 1\napp\nenv A: 1\n0";
    let output = sh(&daemon, script)?.ok()?;
    ensure!(output.trim_end() == expected, "{output}");
    Ok(())
}

/// The machine and a task run it, with the ports of a web server, PostgreSQL and nothing.
const NETWORK: &str = r#"h=$1 web=http://$1:$2
    curl -fsS $web/a >a; wget -qO b $web/a; wget -q --spider $web/a && cmp a b; echo $?
    curl -s -o /dev/null -w '%{http_code}\n' -H 'X-A: b' -u a:b -d a=1 $web/post
    curl -sI $web/a | head -n 1 | cut -d' ' -f2
    curl -fk --no-progress-meter --retry 1 --retry-connrefused --retry-delay 1 $h:$4 2>/dev/null; echo $?
    curl -s -m 9 $h:$4; echo $?; wget -q http://$h:$4/; echo $?
    pg_isready -q -h $h -p $3 -U a; echo $?; pg_isready -q -h $h -p $4; echo $?
    (: >/dev/tcp/$h/$3) && echo open; (: >/dev/tcp/$h/$4) 2>/dev/null || echo closed"#;
/// The machine may lack `nc`.
const NC: &str = "; nc -z -w 9 $h $3; echo $?; nc -z $h $4; echo $?";

#[test]
fn network_utilities_agree_with_the_real_ones_on_a_postgres_server() -> Result<()> {
    let ((receiver, web), postgres) = (Receiver::start()?, Server::start(Kind::Postgres)?);
    let web = web.rsplit(':').next().context("no port")?.to_owned();
    let ports = [web, postgres.port().to_string(), free_port()?.to_string()];
    let args = ports.iter().map(|port| format!("--allow-host-port={port}")).collect();
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.supply_shell()?;
    start_app(&daemon, &[])?;
    let (script, mut client) = ([NETWORK, NC].concat(), daemon.client());
    client.args(["exec", "app", "bash", "-c", &script, "bash", "host.docker.internal"]);
    let ours = daemon.run(client.args(&ports))?.ok()?;
    let mut bash = Command::new("bash");
    bash.args(["-c", NETWORK, "bash", "127.0.0.1"]).args(&ports).current_dir(daemon.dir());
    let theirs = run(bash.env_clear().env("PATH", "/usr/bin:/bin"), b"", LIMIT)?.ok()?;
    ensure!(ours == format!("{theirs}0\n1\n"), "ours:\n{ours}\ntheirs:\n{theirs}");
    daemon.load("http-socket", "server:1")?;
    let own = "curl -fsS --retry 9 --retry-connrefused --retry-delay 1 0.0.0.0:3000 >/dev/null &&
        wget -q --spider http://0.0.0.0:3000/ && nc -z 0.0.0.0 3000";
    shell(&daemon, "skep service create -q --name own --stop-grace-period 1ms server:1")?;
    daemon.skep(&["exec", "own", "sh", "-c", own])?.ok()?;
    let posts = receiver.requests("/post");
    ensure!(posts.len() == 2 && posts[0].body == posts[1].body, "{posts:?}");
    let headers = ["x-a", "authorization", "content-type"];
    ensure!(
        headers.iter().all(|it| posts[0].headers.get(*it) == posts[1].headers.get(*it)),
        "{posts:?}"
    );
    Ok(())
}

#[test]
fn a_client_supplies_the_shell_but_a_tenant_cannot_and_prunes_keep_it() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.add_shell_code()?;
    let tenant = Tenant::create(&daemon, "skep", "", &["files"])?;
    let flags = "--health-cmd false;false --health-interval 1ms --stop-grace-period 1ms";
    let create =
        |flags| tenant.run(&format!("service create -q --name skep_a {flags} skep/files wait"));
    let refusal = create(flags)?.refused()?;
    ensure!(refusal.contains("skep image shell"), "{refusal}");
    create("--stop-grace-period 1ms")?.ok()?;
    let refusal = tenant.run("exec skep_a true")?.refused()?;
    ensure!(refusal.contains("skep image shell"), "{refusal}");
    let refusal = tenant.run(&format!("image load image.wasm -t {IMAGE}"))?.refused()?;
    ensure!(refusal.contains("does not own the name"), "{refusal}");

    let script = "skep image tag skep/files files:1
        skep service create -q --name app --health-cmd 'true;true' --health-interval 50ms files:1 wait
        skep service rm app; skep image prune -af; skep image ls";
    let images = shell(&daemon, script)?;
    ensure!(images.contains("skep-shell"), "{images}");
    Ok(())
}

#[test]
fn the_leader_takes_the_shell_from_its_installation_for_a_tenant() -> Result<()> {
    let prefix = tempfile::tempdir_in(repository().join("target"))?;
    let (installed, shared) =
        (prefix.path().join("bin"), prefix.path().join("share/skep-interpreters"));
    [&installed, &shared].into_iter().try_for_each(fs::create_dir_all)?;
    let installed = installed.join("skep");
    let built = binary()?;
    fs::hard_link(&built, &installed).or_else(|_| fs::copy(&built, &installed).map(drop))?;
    fs::copy(skep_tests::shell()?, shared.join(FILE))?;
    let daemon = Daemon::start_with(Setup { binary: Some(installed), ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.add_shell_code()?;
    let tenant = Tenant::create(&daemon, "ann", "", &["files"])?;
    tenant.run("service create -q --name ann_a --stop-grace-period 1ms ann/files wait")?.ok()?;
    ensure!(tenant.run("exec ann_a seq 2")?.ok()? == "1\n2\n");
    Ok(())
}

#[test]
fn a_node_without_a_compiler_gets_the_shells_code_from_a_manager() -> Result<()> {
    let manager = Daemon::start_swarm()?;
    manager.supply_shell()?;
    let device = Daemon::start_with(Setup { binary: Some(edge_binary()?), ..Setup::default() })?;
    let join = manager.skep(&["swarm", "join-token", "worker"])?.ok()?;
    let join = join.split_whitespace().skip_while(|word| *word != "--token").take(3);
    let listen = format!("--listen-addr=127.0.0.1:{}", free_port()?);
    device.skep(&Vec::from_iter(["swarm", "join", &listen].into_iter().chain(join)))?.ok()?;
    let flags = "--constraint node.role==worker --health-cmd true;true --health-interval 50ms";
    start_app(&manager, &Vec::from_iter(flags.split(' ')))?;
    let output = sh(&manager, "printf abc | /proc/self/exe copy | tail -c 2")?.ok()?;
    ensure!(output == "3\n", "{output}");
    Ok(())
}

/// Serves a project as `app`, and also as `old`, whose image seems to be from release 0.6.0.
fn with_project(language: &str, files: &[(&str, &str)]) -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, language)?;
    daemon.supply_shell()?;
    let files = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
    write_files(&daemon.dir().join("project"), &Vec::from_iter(files))?;
    let script = "skep build -t app:1 project
        create='skep service create -q --stop-grace-period 1ms'
        $create --name app app:1
        skep exec app sed s/follows_shell/unknown/ /deps/skep-app.json | skep config create old -
        $create --name old --config source=old,target=/deps/skep-app.json app:1";
    shell(&daemon, script)?;
    Ok(daemon)
}

fn check_directory_warning(daemon: &Daemon, command: &str) -> Result<()> {
    for (service, directory, warns) in
        [("app", "/tmp", false), ("old", "/app", false), ("old", "/tmp", true)]
    {
        let done = daemon.skep(&["exec", "-w", directory, service, command, "--version"])?;
        let warning = done.stderr.contains("starts in /app instead of /tmp");
        ensure!(warning == warns, "{service} in {directory}: {}", done.stderr);
        done.ok()?;
    }
    Ok(())
}

#[test]
fn launchers_start_their_command_in_python() -> Result<()> {
    let app = "def app(environ, start_response):\n    start_response('200 OK', [])\n    return []";
    let tool = "import os, sys\nprint(os.getcwd(), sys.argv[1:])\nsys.exit(3)";
    let daemon = with_project("Python", &[("app.py", app), ("tool.py", tool)])?;
    let script = "uv run --frozen python tool.py -q a; echo $?
        cd /tmp; poetry run python /app/tool.py; echo 'print(6 * 7)' | uv run -- python -
        uv sync 2>/dev/null; echo $?; uv run nothing 2>/dev/null; echo $?";
    assert_eq!(sh(&daemon, script)?.ok()?, "/app ['-q', 'a']\n3\n/tmp []\n42\n2\n127\n");
    check_directory_warning(&daemon, "python")
}

#[test]
fn package_scripts_run_in_javascript() -> Result<()> {
    let package = r#"{"version": "1.2.3", "main": "app.js", "scripts": {
        "preseed": "echo before", "seed": "node tool.js one", "postseed": "echo $npm_package_version",
        "fail": "npm run -s seed >/dev/null && exit 3", "postfail": "echo lost"}}"#;
    let files = [
        ("package.json", package),
        ("app.js", "export default { fetch: () => new Response() };"),
        ("tool.js", "console.log(process.cwd(), process.argv.slice(2).join());"),
    ];
    let daemon = with_project("JavaScript", &files)?;
    let script = "mkdir /app/below; cd /app/below; npm run seed -- -s 'a b' --; yarn seed --two
        npm run fail; echo $?; npm run none --if-present; echo $?; npm run none 2>/dev/null; echo $?
        npm run seed --workspace=a 2>/dev/null; echo $?; npx --yes tsx ../tool.js";
    let expected = "before\n/app one,-s,a b,--\n1.2.3\nbefore\n/app one,--two\n1.2.3\n\
                    3\n0\n1\n2\n/app/below \n";
    assert_eq!(sh(&daemon, script)?.ok()?, expected);
    check_directory_warning(&daemon, "node")
}
