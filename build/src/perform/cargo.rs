//! Builds a Rust project and finds the component among Cargo's artifacts.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;

use super::tools::{execute, read};
use super::{INSTALL_RUST_TARGET, Job, Unchanged};
use crate::diagnostics::{Error, Result};

const TARGET: &str = "wasm32-wasip2";

/// A Cargo target and its `.wasm` file.
#[derive(Clone)]
struct Built {
    name: String,
    is_library: bool,
    file: PathBuf,
}

pub(super) async fn build(job: &Job<'_>) -> Result<Vec<u8>> {
    let mut cargo = job.command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--release", "--target", TARGET])
        .args(["--message-format", "json-render-diagnostics"])
        .args(job.is_quiet.then_some("--quiet"))
        .stdout(Stdio::piped());
    // `cargo clean` would also delete what other projects keep in a shared directory.
    let fresh = (job.unchanged == Unchanged::Rebuild).then(tempfile::tempdir).transpose()?;
    if let Some(directory) = &fresh {
        cargo
            .arg("--target-dir")
            .arg(directory.path())
            .env("CARGO_BUILD_BUILD_DIR", directory.path());
    }
    let install = format!("install Rust from https://rustup.rs, then run `{INSTALL_RUST_TARGET}`");
    let output = execute(&mut cargo, &install).await?;
    if !output.status.success() {
        let hint = lacks_target(job).await.then(|| job.install_hint(INSTALL_RUST_TARGET));
        return Err(Error { hint, ..job.failure("cargo", &output) });
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    read(&choose(job.name, job.target, messages.lines().filter_map(built).collect())?)
}

async fn lacks_target(job: &Job<'_>) -> bool {
    let mut rustc = job.command(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    let output = rustc.args(["--print", "target-libdir", "--target", TARGET]).output().await;
    output.is_ok_and(|output| !Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

/// Parses one of Cargo's JSON messages.
fn built(line: &str) -> Option<Built> {
    let message: Value = serde_json::from_str(line).ok()?;
    let kinds = message["target"]["kind"].as_array()?;
    if !kinds.iter().any(|kind| kind == "bin" || kind == "cdylib") {
        return None;
    }
    let files = message["filenames"].as_array()?.iter().filter_map(Value::as_str);
    let wasm = files.into_iter().find(|file| file.ends_with(".wasm"))?;
    // A library's name has underscores where its package's has hyphens.
    let name = message["target"]["name"].as_str()?.replace('_', "-");
    Some(Built { name, is_library: kinds.iter().any(|kind| kind == "cdylib"), file: wasm.into() })
}

/// The component that `build.target` names. Without one: the one named after the service, the only
/// one, or the only library.
fn choose(service: &str, target: &str, mut all: Vec<Built>) -> Result<PathBuf> {
    let wanted = if target.is_empty() { service } else { target }.replace('_', "-");
    let libraries = all.iter().filter(|built| built.is_library).count();
    let is_default = |built: &Built| {
        target.is_empty() && (all.len() == 1 || (libraries == 1 && built.is_library))
    };
    let named = all.iter().position(|built| built.name == wanted);
    if let Some(at) = named.or_else(|| all.iter().position(is_default)) {
        return Ok(all.swap_remove(at).file);
    }
    if all.is_empty() {
        return Err(Error::new(format!("cannot build {service}: Cargo produced no component"))
            .hint("add a binary target or a library with `crate-type = [\"cdylib\"]`"));
    }
    let names: Vec<_> = all.into_iter().map(|built| built.name).collect();
    Err(Error::new(format!("cannot build {service}: no Cargo target is named `{wanted}`"))
        .hint(format!("select one with `build.target` or --target: {}", names.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_component_is_chosen_among_cargos_artifacts() {
        let line = |kind: &str, name: &str, file: &str| {
            serde_json::json!({"reason": "compiler-artifact", "filenames": [file],
                "target": {"kind": [kind], "name": name}})
            .to_string()
        };
        let lines = [
            line("bin", "web", "/t/web.wasm"),
            line("cdylib", "my_db", "/t/my_db.wasm"),
            line("lib", "rest", "/t/librest.rlib"),
            line("custom-build", "build-script-build", "/t/build"),
            "warning: not JSON".to_owned(),
        ];
        let all = || lines.iter().filter_map(|line| built(line)).collect::<Vec<_>>();
        assert_eq!(all().len(), 2);
        let chosen = |service, target| choose(service, target, all()).ok();
        assert_eq!(chosen("web", ""), Some("/t/web.wasm".into()));
        assert_eq!(chosen("front", "my_db"), Some("/t/my_db.wasm".into()));
        assert_eq!(chosen("front", ""), Some("/t/my_db.wasm".into()));
        assert!(choose("front", "", [all(), all()].concat()).is_err());
        assert_eq!(choose("front", "", all()[..1].to_vec()).ok(), Some("/t/web.wasm".into()));
        assert!(choose("front", "other", all()[..1].to_vec()).is_err());
        assert!(choose("front", "", Vec::new()).is_err());
    }
}
