//! `cargo xtask bench up BINARY`: the time from `skep up` to a new Flask app's first response, on a
//! new node, with two builds of Skep in turns.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use skep_tests::{free_port, http};

use super::apps::row;
use super::peer::{in_turns, middle, milliseconds};
use crate::command::{self, repository};
use crate::release;

const ROUNDS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Compares the binary in `SKEP_BIN`, or else a release build, with `other`.
pub(crate) fn run(other: &str) -> Result<()> {
    let other = Path::new(other).canonicalize().with_context(|| other.to_owned())?;
    let binaries = [release::build()?.canonicalize()?, other];
    println!("preparing each interpreter, which a release would have installed");
    let measure = |index: usize| first_response(&binaries[index]);
    in_turns(2, 1, measure)?;
    let times = in_turns(2, ROUNDS, measure)?;
    let [own, other] = [&times[0], &times[1]].map(|it| middle(it) / 1e3);
    row(
        "`skep up` of a new Flask app on a new node, against 0.5.0",
        &format!("{:.2}", own / other),
        "at most 0.25",
        &format!("{own:.1} and {other:.1} s; {} stands for 0.5.0", binaries[1].display()),
    );
    Ok(())
}

/// In milliseconds.
fn first_response(binary: &Path) -> Result<f64> {
    let (root, port) = (tempfile::tempdir()?, free_port()?);
    let (project, log) = (root.path().join("flask"), root.path().join("log"));
    let source = repository().join("tests/apps/frameworks/flask");
    fs::create_dir(&project)?;
    fs::copy(source.join("app.py"), project.join("app.py"))?;
    // The comment keeps the build from finding the last round's dependencies.
    let requirements = fs::read_to_string(source.join("requirements.txt"))?;
    fs::write(project.join("requirements.txt"), format!("# {}\n{requirements}", log.display()))?;
    let compose = format!("services: {{web: {{build: ., ports: ['{port}:80']}}}}");
    fs::write(project.join("compose.yaml"), compose)?;
    let skep = |args: [&str; 2]| {
        let mut skep = Command::new(binary);
        skep.args(args).current_dir(&project).env("XDG_STATE_HOME", root.path());
        skep
    };
    let output = File::create(&log)?;
    let mut up = skep(["up", "--detach"]).stdout(output.try_clone()?).stderr(output).spawn()?;
    let time = milliseconds(|| {
        loop {
            let has_ended = up.try_wait()?.is_some();
            if http::get(port, "/").is_ok_and(|response| response.body == "hello") {
                return Ok(());
            }
            ensure!(!has_ended, "the app does not respond: {}", fs::read_to_string(&log)?);
            std::thread::sleep(POLL_INTERVAL);
        }
    });
    up.wait()?;
    let stopped = command::output(&mut skep(["down", "--volumes"]));
    time.and_then(|time| stopped.map(|_| time))
}
