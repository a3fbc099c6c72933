//! Builds a Rust project and finds the component among Cargo's artifacts.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;

use super::{INSTALL_RUST_TARGET, Job, execute};
use crate::error::{CliError, CliResult};

const TARGET: &str = "wasm32-wasip2";

/// A Cargo target's name and its `.wasm` file.
type Made = (String, PathBuf);

pub(super) async fn build(job: &Job<'_>) -> CliResult<PathBuf> {
    let mut cargo = job.command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--release", "--target", TARGET])
        .args(["--message-format", "json-render-diagnostics"])
        .stdout(Stdio::piped());
    let install = format!("install Rust from https://rustup.rs, then run `{INSTALL_RUST_TARGET}`");
    let output = execute(&mut cargo, &install).await?;
    if !output.status.success() {
        let hint = lacks_target(job).await.then(|| job.install_hint(INSTALL_RUST_TARGET));
        return Err(CliError { hint, ..job.failure("cargo", &output) });
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    choose(job.name, job.target, messages.lines().filter_map(made).collect())
}

async fn lacks_target(job: &Job<'_>) -> bool {
    let mut rustc = job.command(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    let output = rustc.args(["--print", "target-libdir", "--target", TARGET]).output().await;
    output.is_ok_and(|output| !Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

/// Parses one of Cargo's JSON messages.
fn made(line: &str) -> Option<Made> {
    let message: Value = serde_json::from_str(line).ok()?;
    let kinds = message["target"]["kind"].as_array()?;
    if !kinds.iter().any(|kind| kind == "bin" || kind == "cdylib") {
        return None;
    }
    let files = message["filenames"].as_array()?.iter().filter_map(Value::as_str);
    let wasm = files.into_iter().find(|file| file.ends_with(".wasm"))?;
    // A library's name has underscores where its package's has hyphens.
    Some((message["target"]["name"].as_str()?.replace('_', "-"), wasm.into()))
}

/// The component that `build.target` names, or the only one, or the one called as the service.
fn choose(service: &str, target: &str, mut made: Vec<Made>) -> CliResult<PathBuf> {
    let wanted = if target.is_empty() { service } else { target }.replace('_', "-");
    if let Some(at) = made.iter().position(|(name, _)| *name == wanted) {
        return Ok(made.swap_remove(at).1);
    }
    match made.len() {
        1 if target.is_empty() => Ok(made.swap_remove(0).1),
        0 => Err(CliError::new(format!("cannot build {service}: Cargo produced no component"))
            .hint("add a binary target or a library with `crate-type = [\"cdylib\"]`")),
        _ => {
            let names: Vec<_> = made.into_iter().map(|(name, _)| name).collect();
            Err(CliError::new(format!(
                "cannot build {service}: no Cargo target is named `{wanted}`"
            ))
            .hint(format!("select one with `build.target` or --target: {}", names.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cargo_made_is_found_and_chosen() {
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
        let all = || lines.iter().filter_map(|line| made(line)).collect::<Vec<_>>();
        assert_eq!(all().len(), 2);
        let chosen = |service, target| choose(service, target, all()).ok();
        assert_eq!(chosen("web", ""), Some("/t/web.wasm".into()));
        assert_eq!(chosen("front", "my_db"), Some("/t/my_db.wasm".into()));
        assert_eq!(chosen("front", ""), None);
        assert_eq!(choose("front", "", all()[..1].to_vec()).ok(), Some("/t/web.wasm".into()));
        assert!(choose("front", "other", all()[..1].to_vec()).is_err());
        assert!(choose("front", "", Vec::new()).is_err());
    }
}
