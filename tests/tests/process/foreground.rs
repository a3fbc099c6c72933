//! What developers run in a terminal: `skep run`, `skep cp` and `skep up`.

use std::fs::{self, File};
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use skep_tests::{Daemon, wait_for, with_guest_compiler};

#[test]
fn a_job_is_attached_and_ends_as_its_task_does() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("exit-code", "exit:1")?;
    daemon.load("files", "files:1")?;
    let done = daemon.skep(&["run", "--rm", "exit:1", "3"])?;
    let said = (done.code, done.stdout.as_str(), done.stderr.as_str());
    assert_eq!(said, (3, "standard output before the end\n", "ends with 3\n"));
    // All of it comes, however quickly it was written.
    let many = [&["run", "--rm", "files:1"][..], &["args"; 500]].concat();
    assert_eq!(daemon.skep(&many)?.ok()?, "args : 501\n".repeat(500));
    assert_eq!(daemon.skep(&["service", "ls", "-q"])?.ok()?, "", "nothing is left");

    daemon.skep(&["run", "--name", "job", "exit:1"])?.ok()?;
    assert_eq!(daemon.skep(&["service", "ls", "--format", "{{.Name}}"])?.ok()?, "job\n");
    let missing = daemon.skep(&["run", "nosuch:1"])?;
    ensure!(
        missing.code == 125 && missing.stderr.contains("No such image: nosuch:1"),
        "{missing:?}"
    );
    let several = daemon.skep(&["run", "--replicas", "2", "exit:1"])?.refused()?;
    ensure!(several.contains("runs one task"), "{several}");
    assert_eq!(daemon.skep(&["service", "ls", "--format", "{{.Name}}"])?.ok()?, "job\n");
    Ok(())
}

#[test]
fn files_go_into_a_tasks_folders_and_out_of_them() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    daemon.skep_input(&["secret", "create", "key", "-"], b"hunter2")?.ok()?;
    let mount = "type=volume,source=data,target=/data";
    let create = ["service", "create", "-q", "--name", "f", "--secret", "key", "--mount", mount];
    daemon.skep(&[&create[..], &["files:1", "wait"]].concat())?.ok()?;
    let bytes: Vec<u8> = (0..600_000_u32).map(|number| number as u8).collect();
    fs::write(daemon.folder().join("large"), &bytes)?;
    daemon.skep(&["cp", "large", "f.1:/data/"])?.ok()?;
    daemon.skep(&["cp", "f.1:/data/large", "again"])?.ok()?;
    ensure!(fs::read(daemon.folder().join("again"))? == bytes, "it is another file now");
    daemon.skep_input(&["cp", "-", "f.1:/tmp/note"], b"hello\n")?.ok()?;
    assert_eq!(daemon.skep(&["cp", "f.1:/tmp/note", "-"])?.ok()?, "hello\n");
    // Another task that has the volume sees it, too.
    let seen = daemon.skep(&["run", "--rm", "--mount", mount, "files:1", "ls", "/data"])?.ok()?;
    assert_eq!(seen, "ls /data: large\n");
    for (from, to, words) in [
        ("f.1:/run/secrets/key", "-", "is a config or a secret"),
        ("large", "f.1:/run/secrets/key", "is a config or a secret"),
        ("large", "f.1:/etc/passwd", "not in any of the task's mounts"),
        ("large", "f.2:/data/x", "not found"),
        ("large", "again", "neither path is in a task"),
    ] {
        let refused = daemon.skep(&["cp", from, to])?.refused()?;
        ensure!(refused.contains(words) && !refused.contains("hunter2"), "{from} {to}: {refused}");
    }
    Ok(())
}

/// `skep up`, ended with its handle.
struct Up(Child);

impl Drop for Up {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_compose_file_runs_in_the_foreground_and_leaves_nothing() -> Result<()> {
    let (folder, temporary) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let at = |name: &str| folder.path().join(name);
    fs::create_dir_all(at("app/src"))?;
    let write = |text: &str| {
        let main = "loop { std::thread::sleep(std::time::Duration::from_secs(99)) }";
        fs::write(at("app/src/main.rs"), format!("fn main() {{ println!(\"{text}\"); {main} }}"))
    };
    write("{undefined}")?;
    let package =
        "[package]\nname = \"app\"\nversion = \"0.1.0\"\nedition = \"2024\"\n[workspace]\n";
    fs::write(at("app/Cargo.toml"), package)?;
    fs::write(at("compose.yaml"), "services: {web: {buidl: app}}\n")?;

    let mut up = Command::new(skep_tests::binary()?);
    with_guest_compiler(&mut up, Vec::new())?;
    up.args(["up", "--watch"]).current_dir(folder.path()).env("TMPDIR", temporary.path());
    let (out, err) = (at("out"), at("err"));
    up.stdout(File::create(&out)?).stderr(File::create(&err)?);
    let mut up = Up(up.spawn()?);
    let said = || Ok(fs::read_to_string(&out)? + &fs::read_to_string(&err)?);
    let says = |text: &'static str| wait_for(text, said, |said: &String| said.contains(text));
    // Watching continues after an invalid compose file and a failed first build.
    says("Waiting for a change")?;
    fs::write(at("compose.yaml"), "services: {web: {build: app}}\n")?;
    says("cannot find value `undefined`")?;
    says("web does not build")?;
    write("the first")?;
    says("web.1 | the first\n")?;
    write("the second")?;
    says("web.1 | the second\n")?;
    // A mistake ends nothing.
    fs::write(at("compose.yaml"), "services: {web: {biuld: app}}\n")?;
    let log = says("biuld")?;
    ensure!(log.contains("did you mean `build`?"), "{log}");
    ensure!(!log.contains("/out changed") && !log.contains("/err changed"), "{log}");
    kill_process(Pid::from_child(&up.0), Signal::INT)?;
    let ended = || up.0.try_wait().context("it can be waited for");
    let ended = wait_for("the end of `skep up`", ended, Option::is_some)?;
    ensure!(ended.is_some_and(|status| status.success()), "{ended:?}: {}", said()?);
    ensure!(fs::read_dir(&temporary)?.count() == 0, "its folder is gone: {}", said()?);
    Ok(())
}
