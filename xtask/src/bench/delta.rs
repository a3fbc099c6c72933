//! The traffic of an update after a one-line change to a Rust component.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use skep_tests::swarm::{Seen, Swarm};
use skep_tests::{Setup, files_below, wait_for};

use crate::command::{repository, run as run_command, target_dir};
use crate::toolchain::{TARGET, Toolchain};

const SAMPLE: &str = "numbers-web";

/// Prints one row for a worker that compiles, and one for the small worker, which also gets code.
pub(super) fn run(full: &Path, small: &Path) -> Result<()> {
    let versions = build_versions()?;
    let setup = |binary: &Path| Setup { binary: Some(binary.to_owned()), ..Setup::default() };
    for (what, binary) in [("component", full), ("with compiled code", small)] {
        let mut swarm = Swarm::form_with(1, 0, &setup(full), &["--availability", "drain"])?;
        swarm.add_with("w1", setup(binary))?;
        swarm.join("w1", "worker", "m1")?.ok()?;
        swarm.wait_seen("m1", "w1", "ready", Seen::is_worker)?;
        deploy(&swarm, &versions[0], "app:1", &["create", "--name", "app"])?;
        let mut content = vec![versions[1].clone()];
        if binary != full {
            content.extend(files_below(&swarm["w1"].data().join("cache"))?);
        }
        let size: u64 = content.iter().flat_map(fs::metadata).map(|file| file.len()).sum();
        let received = deploy(&swarm, &versions[1], "app:2", &["update", "app", "--image"])?;
        let what = format!("one-line change, {what} ({} of {} kB)", received / 1000, size / 1000);
        println!("{what:56} {:>6.1} %  {:>4} %", received as f64 * 100.0 / size as f64, 10);
    }
    Ok(())
}

/// Returns all bytes that the worker received until it ran the image, assignments included.
fn deploy(swarm: &Swarm, wasm: &Path, image: &str, command: &[&str]) -> Result<u64> {
    swarm["m1"].skep(&["image", "load", &wasm.to_string_lossy(), "-t", image])?.ok()?;
    let before = swarm["w1"].received_bytes()?;
    swarm["m1"].skep(&[&["service", command[0], "-d"], &command[1..], &[image]].concat())?.ok()?;
    let list = ["service", "ps", "app", "--format", "{{.Image}} {{.CurrentState}}"];
    wait_for(
        image,
        || swarm["m1"].skep(&list)?.ok(),
        |text| text.contains(&format!("{image} Running")),
    )?;
    Ok(swarm["w1"].received_bytes()? - before)
}

/// Builds a copy of a sample, and again with a log line added to its request handler.
fn build_versions() -> Result<[PathBuf; 2]> {
    let directory = target_dir()?.join("bench-delta");
    fs::create_dir_all(&directory)?;
    run_command(Command::new("cp").arg("-r").arg(repository().join("samples/.")).arg(&directory))?;
    let build = |name: &str| -> Result<PathBuf> {
        let mut cargo = Toolchain::find()?.cargo()?;
        cargo.current_dir(&directory).args(["build", "--quiet", "--release", "-p", SAMPLE]);
        run_command(cargo.args([
            "--ignore-rust-version",
            "--target-dir",
            "out",
            "--target",
            TARGET,
        ]))?;
        let built = format!("out/{TARGET}/release/{}.wasm", SAMPLE.replace('-', "_"));
        fs::copy(directory.join(built), directory.join(name))?;
        Ok(directory.join(name))
    };
    let (before, source) = (build("before.wasm")?, directory.join(SAMPLE).join("src/lib.rs"));
    let (text, handler) = (fs::read_to_string(&source)?, "out: ResponseOutparam) {");
    ensure!(text.contains(handler), "{} has no `{handler}`", source.display());
    fs::write(source, text.replacen(handler, &format!("{handler}\neprintln!(\"a request\");"), 1))?;
    Ok([before, build("after.wasm")?])
}
