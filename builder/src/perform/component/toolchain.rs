//! Downloads a project's WIT dependencies with its own tool, and names the tools that a build lacks.

use std::collections::BTreeSet;

use crate::diagnostics::warnings;
use crate::facts::Facts;
use crate::perform::{Job, cargo};
use crate::plan::component::wit;

/// Each program, and how it is installed.
const TOOLS: [(&str, &str); 12] = [
    ("cargo", "from https://rustup.rs"),
    ("cargo-component", "with `cargo install --locked cargo-component`"),
    ("go", "from https://go.dev/dl"),
    ("tinygo", "with `brew install tinygo-org/tools/tinygo`, or from https://tinygo.org"),
    ("componentize-go", "with `go install github.com/bytecodealliance/componentize-go@latest`"),
    ("componentize-py", "with `pip install componentize-py`"),
    ("jco", "with `npm install --save-dev @bytecodealliance/jco`"),
    ("wac", "with `cargo install --locked wac-cli`"),
    ("wash", "with `curl -fsSL https://wasmcloud.com/sh | bash`"),
    ("wasm-tools", "with `cargo install --locked wasm-tools`"),
    ("wit-deps", "with `cargo install --locked wit-deps-cli`"),
    ("wkg", "with `cargo install --locked wkg`"),
];

/// A failure is only a warning, because many builds take their bindings from a library instead.
pub(in crate::perform) async fn fetch_wit(job: &Job<'_>, facts: &Facts) {
    let mut lines = wit::fetchers(facts).iter();
    let Some(line) = lines.find(|line| is_installed(job, program(line))) else { return };
    (job.note)(&format!("Fetching wit/deps with `{line}`"));
    let status = job.command(program(line)).args(line.split(' ').skip(1)).status().await;
    if !status.is_ok_and(|status| status.success()) {
        (job.note)(&warnings::wit_not_fetched(line));
    }
}

/// What to install after the command `line` has failed.
pub(in crate::perform) async fn hint(job: &Job<'_>, facts: &Facts, line: &str) -> Option<String> {
    let line = line
        .replace("cargo component", "cargo cargo-component")
        .replace("go tool componentize-go", "go")
        .replace("tinygo build -target=wasip2", "tinygo wasm-tools");
    let (mut words, mut pending) = (BTreeSet::new(), vec![line.as_str()]);
    while let Some(text) = pending.pop() {
        let new = text.split([' ', ';', '&', '=', '\n']).filter(|word| words.insert(*word));
        pending.extend(new.filter_map(|word| facts.package.script(word)));
    }
    let fetch = wit::fetchers(facts).first().filter(|_| !job.context.join("wit/deps").exists());
    words.extend(fetch.map(|line| program(line)));
    let missing =
        TOOLS.iter().filter(|(name, _)| words.contains(*name) && !is_installed(job, name));
    let mut steps = Vec::from_iter(missing.map(|(name, how)| format!("install {name} {how}")));
    for target in words.iter().filter(|word| word.starts_with("wasm32-")) {
        if cargo::lacks_target(job, target).await {
            steps.push(job.install_hint(&format!("rustup target add {target}")));
        }
    }
    steps.extend(fetch.map(|line| format!("wit/deps is missing, which `{line}` downloads")));
    (!steps.is_empty()).then(|| steps.join("; "))
}

pub(in crate::perform) fn is_installed(job: &Job<'_>, program: &str) -> bool {
    let path = job.variable("PATH").unwrap_or_default();
    let local = job.context.ancestors().map(|directory| directory.join("node_modules/.bin"));
    std::env::split_paths(&path).chain(local).any(|directory| directory.join(program).is_file())
}

fn program(line: &str) -> &str {
    line.split(' ').next().unwrap_or(line)
}
