//! `cargo xtask soak edge [PART...]`: the conditions that edge devices run in.

mod arm;
mod nat;
mod package;
mod slow_link;

use anyhow::{Context, Result};

/// A part's name and the function that runs it.
type Part = (&'static str, fn() -> Result<()>);

const PARTS: &[Part] = &[
    ("package", package::run),
    ("arm", arm::run),
    ("nat", nat::run),
    ("slow-link", slow_link::run),
];

/// Runs the named parts, or all of them.
pub(crate) fn run(names: &[&str]) -> Result<()> {
    let known: Vec<_> = PARTS.iter().map(|(name, _)| *name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        anyhow::bail!("unknown part `{name}`: choose from {}", known.join(", "));
    }
    for (name, run) in PARTS.iter().filter(|(name, _)| names.is_empty() || names.contains(name)) {
        println!("soak edge: {name}");
        run().with_context(|| format!("part `{name}` failed"))?;
    }
    Ok(())
}
