//! `cargo xtask demo`: runs the to-do sample on a dedicated node.

use std::io::{IsTerminal, Write};
use std::net::TcpListener;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use skep_tests::todo::{Todo, file};
use skep_tests::{Daemon, Setup, free_port};

use crate::{guests, release};

/// The default published port of the compose files.
const PORT: u16 = 8080;

/// What happens once the stack is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Then {
    /// It stays up for interactive use.
    Stay,
    /// It is tested and removed.
    Check,
}

/// Runs the demo.
pub(crate) fn run(then: Then) -> Result<()> {
    guests::build()?;
    run_with(&release::build_for_demo()?, port()?, then)
}

fn run_with(binary: &Path, port: u16, then: Then) -> Result<()> {
    println!("starting a node with a fresh data directory");
    let setup = Setup { binary: Some(binary.to_owned()), ..Setup::default() };
    let mut daemon = Daemon::start_with(setup)?;
    deploy(&daemon, port)?;
    println!("\nThe to-do list is up: http://localhost:{port}\n");
    match then {
        Then::Check => {
            check(&Todo::new(&daemon, port))?;
            let code = daemon.stop()?;
            ensure!(code == 0, "the daemon stopped with exit code {code}");
            println!("the check passed");
            Ok(())
        }
        Then::Stay => stay(daemon, &binary.display().to_string()),
    }
}

fn port() -> Result<u16> {
    if TcpListener::bind(("127.0.0.1", PORT)).is_ok() {
        return Ok(PORT);
    }
    let port = free_port()?;
    println!("port {PORT} is in use: using {port}");
    Ok(port)
}

fn deploy(daemon: &Daemon, port: u16) -> Result<()> {
    let todo = Todo::new(daemon, port);
    daemon.init_swarm()?;
    todo.load_images()?;
    let config = file("config.json");
    daemon.skep(&["config", "create", "todo-config", &config.to_string_lossy()])?.ok()?;
    let node = daemon.skep(&["node", "ls", "-q"])?.ok()?;
    daemon.skep(&["node", "update", "--label-add", "storage=raid", node.trim()])?.ok()?;
    println!("deploying samples/todo/v6.yml");
    todo.deploy(6)?.ok()?;
    todo.wait_for_storage("todo-db 2.0").map(|_| ())
}

fn check(todo: &Todo<'_>) -> Result<()> {
    let id = todo.add("Look at the demo")?;
    let form = todo.form("/add", "title=Look+again")?;
    ensure!(form.status == 303, "unexpected response to a form: {form:?}");
    let shown = todo.shown()?;
    let titles = ["Look at the demo", "Look again"];
    ensure!(id == 1 && shown.titles() == titles, "the items are {shown:?}");
    let page = todo.page()?;
    let all = titles.iter().all(|title| page.body.contains(title));
    ensure!(page.status == 200 && all, "the page is {page:?}");
    println!("two items were added and read back");
    todo.remove().context("the stack was not removed")?;
    println!("the stack is removed");
    Ok(())
}

/// Waits for Enter; without a terminal, leaves the node running.
fn stay(mut daemon: Daemon, binary: &str) -> Result<()> {
    let host = daemon.host();
    println!("Try next, in another terminal:\n");
    println!("    export SKEP_HOST={host}");
    println!("    alias skep={binary}");
    println!("    skep stack services todo");
    println!("    skep stack ps todo");
    println!("    skep service logs todo_todo-db");
    println!("    skep service scale todo_web=4");
    println!("    skep service update --force todo_todo-db");
    println!("    skep stack rm todo\n");
    println!("samples/todo/README.md walks through all six versions.\n");
    if std::io::stdin().is_terminal() {
        print!("Press Enter to stop the node and remove its data. ");
        std::io::stdout().flush()?;
        std::io::stdin().read_line(&mut String::new())?;
        daemon.stop()?;
        return Ok(());
    }
    let dir = daemon.dir().display().to_string();
    let pid = daemon.leave()?;
    println!("To stop the node and remove its data: kill {pid}; rm -r {dir}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::{env, fs};

    use super::*;

    const BINARY: &str = "SKEP_DEMO_TEST_BINARY";

    /// As in a fresh clone, the demo runs in a program that has no `skep` near it: a copy of this test.
    #[test]
    fn the_demo_needs_no_binary_but_its_own() -> Result<()> {
        if let Some(binary) = env::var_os(BINARY) {
            ensure!(skep_tests::binary().is_err(), "the copy has found the tests' binary");
            return run_with(binary.as_ref(), free_port()?, Then::Check);
        }
        let this = env::current_exe()?;
        let directory = tempfile::tempdir_in(this.with_file_name(""))?;
        let copy = directory.path().join("xtask");
        fs::hard_link(this, &copy)?;
        let mut demo = Command::new(copy);
        demo.env_remove("SKEP_BIN").env_remove(skep_tests::RUN).env(BINARY, skep_tests::binary()?);
        let output = demo.args(["--nocapture", "demo::tests::"]).output()?;
        let has_passed = String::from_utf8_lossy(&output.stdout).contains("the check passed");
        ensure!(output.status.success() && has_passed, "{output:?}");
        Ok(())
    }
}
