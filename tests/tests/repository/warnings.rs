//! Every warning is an entry of a `warnings!` table, which gives its class.
//!
//! This check goes by the words and names that warnings have, so it misses one that reads like a result.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{files_below, repository};

const DIRECTORIES: [&str; 9] =
    ["api", "builder/src", "cli", "data", "lib", "manager", "node", "runtime", "worker"];
/// These report conditions at run time, such as a full disk. No command causes those.
const CONDITIONS: [&str; 21] = [
    "api/src/node/membership/mod.rs",
    "cli/base/src/restart.rs",
    "manager/core/src/write/replication/status.rs",
    "manager/core/src/write/stores/lifecycle.rs",
    "manager/src/continuous_backup",
    "manager/src/control/stores/listing.rs",
    "manager/src/logs",
    "node/daemon/src/devices.rs",
    "node/daemon/src/disk_probe.rs",
    "node/daemon/src/engine_switch.rs",
    "node/daemon/src/identity/dial.rs",
    "node/daemon/src/info.rs",
    "node/daemon/src/reload/missing.rs",
    "node/daemon/src/run.rs",
    "node/daemon/src/system.rs",
    "node/gateway/src/swarm/info.rs",
    "node/src/local_manager.rs",
    "runtime/clients/mqtt/src/client_id.rs",
    "runtime/src/host/mqtt",
    "runtime/src/trigger/events",
    "worker/src/telemetry",
];
const MECHANISM: &str = "api/src/base/warning.rs";
/// In lower case, and without spaces between lines.
const PREFIXES: [&str; 4] = ["\"warning:", "\"note: ", "note::declared", "danger::declared"];
const LISTS: [&str; 4] = ["warnings", "notices", "losses", "dangers"];
const ADDITIONS: [&str; 4] = [".push(format!", ".push(\"", ".insert(format!", " = vec![format!"];

#[test]
fn every_warning_is_declared_in_a_table() -> Result<()> {
    let mut problems = Vec::new();
    for directory in DIRECTORIES {
        let files = files_below(&repository().join(directory))?;
        for file in files.iter().filter(|file| file.extension().is_some_and(|it| it == "rs")) {
            let path = file.strip_prefix(repository())?;
            let is_test = ["tests", "testing"].iter().any(|it| path.to_string_lossy().contains(it));
            if !is_test && !CONDITIONS.iter().chain([&MECHANISM]).any(|it| path.starts_with(it)) {
                let found = undeclared(&fs::read_to_string(file)?);
                problems.extend(found.map(|text| format!("{} has `{text}`", path.display())));
            }
        }
    }
    ensure!(problems.is_empty(), "declare it as a note or a danger:\n{}", problems.join("\n"));
    Ok(())
}

#[test]
fn a_warning_is_found_outside_tables_comments_and_tests() {
    assert!(undeclared("out::note(&format!(\n    \"Warning: {a}\"))").is_some());
    assert!(undeclared("found\n    .warnings\n    .push(format!(\"a\"))").is_some());
    assert!(undeclared("warnings! {\n}\nout::note(\"note: a\")").is_some());
    assert!(undeclared("warnings! {\n    note a() = \"warning: a\";\n}").is_none());
    assert!(undeclared("// \"warning: a\"\nmod tests {\n\"warning: a\"").is_none());
}

fn undeclared(source: &str) -> Option<String> {
    let (mut code, mut is_table) = (String::new(), false);
    for line in source.lines().take_while(|line| !line.ends_with("mod tests {")) {
        is_table = line.ends_with("warnings! {") || (is_table && line != "}");
        if !is_table && !line.trim().starts_with("//") {
            code += &line.trim().to_lowercase();
        }
    }
    let additions =
        LISTS.iter().flat_map(|list| ADDITIONS.map(|addition| format!("{list}{addition}")));
    PREFIXES.map(str::to_owned).into_iter().chain(additions).find(|text| code.contains(text))
}
