//! `skep service run` on one node: the service's context, standard input and terminals.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use skep_tests::{Daemon, binary, files_below, wait_for};

use crate::source_apps::{add_interpreter, shell};

/// A client whose input is typed in response to its output.
pub(crate) struct Dialogue {
    pub(crate) client: Child,
    shown: Arc<Mutex<String>>,
}

impl Dialogue {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        let mut client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut output = client.stdout.take().context("no output")?;
        let shown = Arc::new(Mutex::new(String::new()));
        let writer = shown.clone();
        std::thread::spawn(move || {
            let mut part = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut part) {
                writer.lock().push_str(&String::from_utf8_lossy(&part[..count]));
            }
        });
        Ok(Self { client, shown })
    }

    /// Runs a command of `app` on a terminal, and then shows the terminal's modes.
    fn on_terminal(daemon: &Daemon, command: &str) -> Result<Self> {
        let skep = binary()?.display().to_string();
        let line = format!("trap : INT; {skep} service run app {command}; echo code $?; stty -a");
        let mut script = Command::new("script");
        script.args(["-qefc", &line, "/dev/null"]).env("SHELL", "/bin/sh");
        Self::start(script.env("SKEP_HOST", daemon.host()))
    }

    pub(crate) fn expect(&self, text: &str) -> Result<String> {
        wait_for(text, || Ok(self.shown.lock().clone()), |shown| shown.contains(text))
    }

    pub(crate) fn answer(&mut self, prompt: &str, keys: &str) -> Result<()> {
        self.expect(prompt)?;
        Ok(self.client.stdin.as_mut().context("no input")?.write_all(keys.as_bytes())?)
    }
}

impl Drop for Dialogue {
    fn drop(&mut self) {
        let _ = (self.client.kill(), self.client.wait());
    }
}

/// A swarm with the service `app`, which has a variable, a secret and a volume.
fn with_app() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    daemon.skep_input(&["secret", "create", "key", "-"], b"hush")?.ok()?;
    let create =
        "service create -q --name app -e A=1 --secret key --mount src=data,dst=/data files:1";
    daemon.skep(&Vec::from_iter(create.split(' ').chain(["wait"])))?.ok()?;
    Ok(daemon)
}

fn services(daemon: &Daemon) -> Result<String> {
    daemon.skep(&["service", "ls", "--format", "{{.Name}}"])?.ok()
}

#[test]
fn a_command_shares_the_services_context_and_leaves_nothing() -> Result<()> {
    let daemon = with_app()?;
    let line = "service run -e B=2 app env A env B cat /run/secrets/key write /data/f x";
    let done = daemon.skep(&Vec::from_iter(line.split(' ')))?;
    let printed = "env A: 1\nenv B: 2\ncat /run/secrets/key: hush\nwrite /data/f: 1 bytes\n";
    assert_eq!((done.code, done.stdout.as_str(), done.stderr.as_str()), (0, printed, ""));
    assert_eq!(daemon.skep(&["cp", "app.1:/data/f", "-"])?.ok()?, "x");
    assert_eq!(services(&daemon)?, "app\n");

    // More than any buffer on the way, and without a last newline.
    let input = "private input, ".repeat(300_000);
    let copied = daemon.skep_input(&["service", "run", "app", "copy"], input.as_bytes())?.ok()?;
    ensure!(copied == format!("{input}copy : {}\n", input.len()), "{} bytes", copied.len());
    for file in files_below(&daemon.data())? {
        let content = std::fs::read(&file).unwrap_or_default();
        ensure!(!String::from_utf8_lossy(&content).contains("private input"), "{file:?} has it");
    }

    daemon.load("exit-code", "exit:1")?;
    daemon.skep(&["service", "create", "-d", "--replicas=0", "--name=exit", "exit:1"])?.ok()?;
    let done = daemon.skep(&["service", "run", "exit", "7"])?;
    assert_eq!((done.code, done.stderr.as_str()), (7, "ends with 7\n"));

    let apart = daemon.skep(&["run", "--rm", "files:1", "args"])?;
    ensure!(apart.stderr.contains("`skep service run app COMMAND`"), "{apart:?}");
    daemon.load("hello-http", "web:1")?;
    daemon.skep(&["service", "create", "-d", "--replicas=0", "--name=web", "web:1"])?.ok()?;
    for (service, why) in [("web", "is a handler, not a command"), ("none", "not found")] {
        let refused = daemon.skep(&["service", "run", service, "args"])?;
        ensure!(refused.code == 125 && refused.stderr.contains(why), "{refused:?}");
    }
    Ok(())
}

#[test]
fn a_client_that_ends_stops_its_command_without_ending_the_input() -> Result<()> {
    let daemon = with_app()?;
    for (signal, code) in
        [(Signal::INT, Some(130)), (Signal::TERM, Some(143)), (Signal::KILL, None)]
    {
        let line = "service run app ask Name? ask Again? write /data/finished x";
        let mut dialogue = Dialogue::start(daemon.client().args(line.split(' ')))?;
        dialogue.answer("Name?", "Ada\n")?;
        dialogue.expect("ask Name?: Ada\nAgain?")?;
        // `wait` would close it.
        let _input = dialogue.client.stdin.take();
        kill_process(Pid::from_child(&dialogue.client), signal)?;
        assert_eq!(dialogue.client.wait()?.code(), code);
        ensure!(code.is_none() || services(&daemon)? == "app\n", "the client did not wait");
        wait_for("the job's removal", || services(&daemon), |names| names == "app\n")?;
    }
    let listed = daemon.skep(&["service", "run", "app", "ls", "/data"])?.ok()?;
    assert_eq!(listed, "ls /data: \n");
    Ok(())
}

#[test]
fn a_terminal_is_restored_after_an_interrupted_password() -> Result<()> {
    let daemon = with_app()?;
    assert_eq!(daemon.skep(&["service", "run", "app", "tty"])?.ok()?, "tty : false false\n");
    let mut dialogue = Dialogue::on_terminal(&daemon, "tty hide ask First? ask Second?")?;
    dialogue.answer("First?", "hunter2\n")?;
    dialogue.answer("Second?", "\x03")?;
    let shown = dialogue.expect(" echo ")?;
    let expected = "tty : true true\r\nhide : \r\nFirst?ask First?: hunter2\r\nSecond?code 130\r\n";
    ensure!(shown.starts_with(expected) && shown.contains(" icanon "), "{shown:?}");
    Ok(())
}

#[test]
fn a_tenants_command_is_confined_to_its_services_and_quotas() -> Result<()> {
    let daemon = with_app()?;
    let token = daemon.skep(&["tenant", "create", "-q", "ann", "--services", "2"])?.ok()?;
    std::fs::copy(skep_tests::guest("files")?, daemon.dir().join("files.wasm"))?;
    let ann = |line: &str| {
        let mut client = daemon.client();
        client.current_dir(daemon.dir()).env("SKEP_TOKEN", token.trim()).args(line.split(' '));
        client
    };
    daemon.run(&mut ann("image load files.wasm -t ann/files:1"))?.ok()?;
    daemon.run(&mut ann("service create -q --name ann_app -e A=1 ann/files:1 wait"))?.ok()?;
    let foreign = daemon.run(&mut ann("service run app args"))?.refused()?;
    ensure!(foreign.contains("service app not found"), "{foreign}");

    let mut dialogue = Dialogue::start(&mut ann("service run ann_app env A ask Name? copy fail"))?;
    dialogue.expect("env A: 1\nName?")?;
    let second = daemon.run(&mut ann("service run ann_app args"))?.refused()?;
    ensure!(second.contains("quota"), "{second}");
    let input = "x".repeat(3_000_000);
    dialogue.answer("Name?", &format!("Ada\n{input}"))?;
    assert_eq!(dialogue.client.wait()?.code(), Some(1));
    let shown = dialogue.expect("copy : 3000000\n")?;
    ensure!(shown.contains(&format!("ask Name?: Ada\n{input}copy")), "{} bytes", shown.len());
    Ok(())
}

/// Builds `file`, whose command asks for a name and a password, and answers it in both ways.
fn check_prompts(language: &str, file: &str, source: &str, command: &str) -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, language)?;
    std::fs::create_dir(daemon.dir().join("app"))?;
    std::fs::write(daemon.dir().join("app").join(file), source)?;
    let create = "skep service create --name app --replicas 0 app:1";
    shell(&daemon, &format!("skep build -t app:1 --target {file} app; {create}"))?;
    let piped =
        shell(&daemon, &format!("printf 'Zoë\\nhunter2\\n' | skep service run app {command}"))?;
    ensure!(piped.starts_with("Name: ") && piped.ends_with("Zoë 7 pipe\n"), "{piped:?}");

    let mut dialogue = Dialogue::on_terminal(&daemon, command)?;
    dialogue.answer("Name: ", "Zoë\r")?;
    dialogue.answer("Password: ", "hunter22\x7f\r")?;
    let shown = dialogue.expect(" echo ")?;
    ensure!(shown.contains("Zoë 7 terminal\r\ncode 0") && !shown.contains("hunter"), "{shown:?}");
    assert_eq!(shown.matches("Zoë").count(), 2, "{shown:?}");
    Ok(daemon)
}

#[test]
fn a_python_command_reads_a_name_and_a_password() -> Result<()> {
    let source = "import getpass, sys
print(input('Name: '), len(getpass.getpass()), 'terminal' if sys.stdin.isatty() else 'pipe')
";
    check_prompts("Python", "ask.py", source, "python ask.py").map(drop)
}

/// `cargo xtask test` leaves this one out where there is no npm.
#[test]
fn a_command_reads_a_name_and_a_password_in_javascript() -> Result<()> {
    let source = "import fs from 'node:fs';
import readline from 'node:readline';
import { Writable } from 'node:stream';
const { stdin, stdout } = process;
if (process.argv[2]) {
  console.log(fs.readFileSync(0, 'utf8').length);
} else {
  let isHidden = false;
  const output = new Writable({ write(text, _, done) { isHidden || stdout.write(text); done(); } });
  const reader = readline.createInterface({ input: stdin, output, terminal: stdin.isTTY === true });
  const lines = reader[Symbol.asyncIterator]();
  stdout.write('Name: ');
  const name = await lines.next();
  isHidden = true;
  stdout.write('Password: ');
  const password = await lines.next();
  reader.close();
  console.log(name.value, password.value.length, stdin.isTTY ? 'terminal' : 'pipe');
}
";
    let daemon = check_prompts("JavaScript", "ask.js", source, "node ask.js")?;
    let whole = shell(&daemon, "head -c 300000 /dev/zero | skep service run app node ask.js all")?;
    assert_eq!(whole, "300000\n");
    Ok(())
}
