//! The same readers and writers of SQLite on Skep's volumes, and natively with a read-only mount.

use anyhow::Result;
use skep_tests::Daemon;

use super::conda::node;
use crate::differences::{TWO_MOUNTS, build_probes, check_against_manual};
use crate::source_apps::shell;

/// Runs the probes, and then two writers and two readers at once.
fn scenario(command: &str) -> String {
    format!(
        "{command}; {command} create
         for role in 'write 1' 'write 2' 'read 1' 'read 2'; do {command} $role & all=\"$all $!\"; done
         for one in $all; do wait $one; done"
    )
}

fn compare(language: &str, native: &str, program: &str, file: &str) -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    build_probes(&daemon, language, file)?;
    let original = format!(
        "mkdir writable protected
         unshare --map-root-user --mount sh -e <<'END'
         mount -o bind,ro writable protected; mount -o bind,ro probes probes
         {}\nEND",
        scenario(&format!("'{native}' probes/{file} writable protected"))
    );
    let run = format!("skep run --rm {TWO_MOUNTS} probes:1 {program} {file} /data /app/data");
    check_against_manual("SQLite", &shell(&daemon, &original)?, &shell(&daemon, &scenario(&run))?)
}

#[test]
#[ignore = "installs Node.js; `cargo xtask soak originals` runs it"]
fn the_manual_lists_every_difference_from_sqlite_in_javascript() -> Result<()> {
    compare("JavaScript", &node()?.join("node").to_string_lossy(), "node", "volumes.cjs")
}

#[test]
#[ignore = "needs a mount namespace; `cargo xtask soak originals` runs it"]
fn the_manual_lists_every_difference_from_sqlite_in_python() -> Result<()> {
    compare("Python", "python3", "python", "volumes.py")
}
