//! Runs the commands in the pages of `docs/` exactly as written.
//!
//! block | what becomes of it
//! --- | ---
//! `LANGUAGE NAME` | is written to the file of that name
//! `sh` | runs, all of them in one shell that ends with the first command that fails
//! `text` | is what the commands right above it print, with ids masked and `<any>` for any text
//! any other | is for the reader; `guides.rs` and `guide_examples.rs` run those in `console`
//!
//! Two things are changed, so that tests can run beside each other: port 8080 is another one, and a new
//! swarm listens on a port of its own.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use skep_tests::transcript::{fits, masked, squeezed};
use skep_tests::{Daemon, free_port, repository, with_guest_compiler};

/// Where `cargo xtask test` puts compilers for other languages.
const COMPILERS: &str = "target/sdk";

/// A page takes seconds, except those that compile a whole interpreter, which is slow on a busy
/// machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(25 * 60);

/// Commands, and what they print.
#[derive(Debug, Default, PartialEq, Eq)]
struct Step {
    commands: String,
    /// None if the page does not say.
    prints: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) files: Vec<(String, String)>,
    steps: Vec<Step>,
}

impl Page {
    /// Reads the [`section`] with that heading.
    pub(crate) fn read(text: &str, heading: &str) -> Result<Self> {
        let (mut page, mut rest) = (Self::default(), section(text, heading)?);
        while let Some((_, block)) = rest.split_once("\n```") {
            let (info, block) = block.split_once('\n').context("a block has an end")?;
            let (content, behind) = block.split_once("```").context("a block has an end")?;
            rest = behind;
            match info.split_once(' ') {
                Some((_, name)) => page.files.push((name.to_owned(), content.to_owned())),
                None if info == "sh" => {
                    page.steps.push(Step { commands: content.to_owned(), prints: None });
                }
                None if info == "text" => {
                    let step = page.steps.last_mut().context("nothing prints this")?;
                    step.prints = Some(content.to_owned());
                }
                None => {}
            }
        }
        Ok(page)
    }

    /// Adds commands to the first `sh` block.
    pub(crate) fn extend_first_step(&mut self, commands: &str) {
        self.steps.iter_mut().take(1).for_each(|step| step.commands.push_str(commands));
    }
}

/// The text from a heading to the next `##` heading. For "", it is the page's guide, which ends
/// before the section "Reference": the examples there are not steps.
pub(crate) fn section<'a>(text: &'a str, heading: &str) -> Result<&'a str> {
    let rest = text.split_once(heading).with_context(|| format!("no section `{heading}`"))?.1;
    let end = if heading.is_empty() { "\n## Reference\n" } else { "\n## " };
    Ok(rest.split_once(end).map_or(rest, |(section, _)| section))
}

pub(crate) fn play(file: &str, heading: &str) -> Result<()> {
    play_and_keep(file, heading).map(drop)
}

/// Returns the daemon, which has compiled the page's components.
pub(crate) fn play_and_keep(file: &str, heading: &str) -> Result<Daemon> {
    let port = free_port()?.to_string();
    let text = fs::read_to_string(repository().join("docs").join(file))?.replace("8080", &port);
    let page = Page::read(&text, heading)?;
    let daemon = Daemon::start()?;
    if !page.steps.iter().any(|step| step.commands.contains("skep swarm init")) {
        daemon.init_swarm()?;
    }
    let dir = daemon.dir().join("page");
    write_files(&dir, &page.files)?;
    run_steps(&daemon, &dir, &page, &port).context(file.to_owned())?;
    Ok(daemon)
}

pub(crate) fn write_files(dir: &Path, files: &[(String, String)]) -> Result<()> {
    for (name, content) in files {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().context("a file is in a directory")?)?;
        fs::write(path, content)?;
    }
    Ok(())
}

/// Runs a page's commands in `dir`, and compares what they print.
pub(crate) fn run_steps(daemon: &Daemon, dir: &Path, page: &Page, port: &str) -> Result<()> {
    const MARK: &str = "@@ the next commands";
    ensure!(!page.steps.is_empty(), "the page has no commands");
    let init = format!(
        "skep swarm init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:{}",
        free_port()?
    );
    fs::create_dir_all(dir)?;
    // A reader has a clone in which `cargo xtask guests` has run.
    fs::create_dir_all(dir.join("target"))?;
    for path in ["target/guests", "samples"] {
        std::os::unix::fs::symlink(repository().join(path), dir.join(path))?;
    }

    let scripts: Vec<String> = page.steps.iter().map(|step| step.commands.clone()).collect();
    let script = scripts.join(&format!("echo '{MARK}'\n")).replace("skep swarm init", &init);
    // A page enters each project that `skep new` creates; its published port changes there.
    let cd = format!("cd() {{ command cd \"$1\"; sed -i s/8080/{port}/g compose.yaml; }}");
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("exec 2>&1\n{cd}\n{script}")]).current_dir(dir);
    let finished = daemon.run_within(with_tools(daemon, &mut shell)?, LIMIT)?;
    ensure!(finished.code == 0, "{finished:?}");
    for (step, printed) in page.steps.iter().zip(finished.stdout.split(&format!("{MARK}\n"))) {
        let Some(prints) = &step.prints else { continue };
        let lines = |text: &str| text.lines().map(|l| squeezed(&masked(l))).collect::<Vec<_>>();
        let (expected, seen) = (lines(prints), lines(printed));
        let same = expected.len() == seen.len();
        let same = same && expected.iter().zip(&seen).all(|(wanted, line)| fits(wanted, line));
        ensure!(same, "{}\nis to print:\n{prints}\nit prints:\n{printed}", step.commands);
    }
    Ok(())
}

/// Gives a shell what a reader has: `skep` for the daemon, and compilers.
pub(crate) fn with_tools<'a>(daemon: &Daemon, shell: &'a mut Command) -> Result<&'a mut Command> {
    let tools = daemon.dir().join("tools");
    if !tools.exists() {
        fs::create_dir(&tools)?;
        std::os::unix::fs::symlink(daemon.client().get_program(), tools.join("skep"))?;
        // Each interpreter is built once for all tests.
        let (shared, cache) =
            (repository().join(COMPILERS).join("interpreters"), daemon.dir().join("cache/skep"));
        fs::create_dir_all(&shared)?;
        fs::create_dir_all(&cache)?;
        std::os::unix::fs::symlink(shared, cache.join("interpreters"))?;
    }
    let sdk = repository().join(COMPILERS);
    with_guest_compiler(shell, vec![tools, daemon.dir().join("bin"), sdk.join("bin")])?;
    skep_tests::lint_shell(shell)
        .env("SKEP_HOST", daemon.host())
        .env("XDG_CONFIG_HOME", daemon.dir())
        .env("XDG_CACHE_HOME", daemon.dir().join("cache"))
        .env("CARGO", repository().join("tests/project-cargo.sh"))
        .env("DOCKER_CONFIG", daemon.dir().join("docker"))
        .env("ZIG_GLOBAL_CACHE_DIR", sdk.join("zig-cache"))
        .env("ZIG_LOCAL_CACHE_DIR", sdk.join("zig-cache"));
    Ok(shell)
}

#[test]
fn getting_started_works_as_it_is_written() -> Result<()> {
    play("start/getting-started.md", "")
}

#[test]
fn the_volumes_guide_works_as_it_is_written() -> Result<()> {
    play("data/volumes.md", "")
}

#[test]
fn the_contexts_guide_works_as_it_is_written() -> Result<()> {
    play("swarm/access.md", "\n## Contexts\n")
}

#[test]
fn a_component_in_rust_works_as_it_is_written() -> Result<()> {
    play("start/writing-components.md", "\n## Rust\n")
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_works_as_it_is_written() -> Result<()> {
    play("start/rust.md", "")
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_go_server_works_as_it_is_written() -> Result<()> {
    play("start/go.md", "")
}

#[test]
fn a_component_in_c_works_as_it_is_written() -> Result<()> {
    play("start/writing-components.md", "\n## C\n")
}

#[test]
fn the_guide_to_configs_and_secrets_works_as_it_is_written() -> Result<()> {
    play("services/configs-and-secrets.md", "")
}

#[test]
fn the_operations_guides_work_as_they_are_written() -> Result<()> {
    play("swarm/access.md", "\n## Granting access\n")?;
    play("swarm/access.md", "\n## Over TCP\n")?;
    play("swarm/node-reference.md", "")?;
    play("swarm/upgrading.md", "")
}

#[test]
fn the_workshop_guide_works_as_it_is_written() -> Result<()> {
    play("tenants/workshop.md", "")
}

#[test]
fn the_images_guide_works_as_it_is_written() -> Result<()> {
    play("services/images.md", "")
}

#[test]
fn the_stores_guide_works_as_it_is_written() -> Result<()> {
    play("data/stores.md", "")
}

#[test]
fn the_guide_to_tenant_data_works_as_it_is_written() -> Result<()> {
    play("tenants/tenants.md", "\n## Giving tenants images\n")
}

/// `cargo xtask test` leaves this one out where there is no `docker`.
#[test]
fn dockers_own_client_works_as_the_compatibility_guide_says() -> Result<()> {
    play("reference/docker-compatibility.md", "")
}

#[test]
fn a_page_is_read_block_by_block() -> Result<()> {
    let text = "# x\n## A\n\n```sh\na\n```\n\n```text\nb\n```\n\n```c d/e.c\nf\n```\n```console\n$ g\n```\n\n## B\n\n```sh\nh\n```\n";
    let page = Page::read(text, "\n## A\n")?;
    assert_eq!(page.files, [("d/e.c".to_owned(), "f\n".to_owned())]);
    let step = Step { commands: "a\n".to_owned(), prints: Some("b\n".to_owned()) };
    assert_eq!(page.steps, [step]);
    assert_eq!(Page::read(text, "")?.steps.len(), 2);
    assert_eq!(Page::read(&text.replace("## B", "## Reference"), "")?.steps.len(), 1);
    assert!(Page::read(text, "\n## C\n").is_err());
    Ok(())
}
