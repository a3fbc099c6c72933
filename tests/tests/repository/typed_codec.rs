//! The compatibility codec is closed: it gains no carrier, and reads no further text.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{files_below, repository};

/// The rows of the table in `api/src/codec/mod.rs`.
const CARRIERS: usize = 16;
/// The files of the codec, with the string literals in each: its labels, reserved IDs and patterns.
/// A number may fall, and never rises.
const LITERALS: &[(&str, usize)] = &[
    ("capabilities.rs", 8),
    ("conditions.rs", 2),
    ("decoder.rs", 0),
    ("devices.rs", 3),
    ("engine.rs", 9),
    ("fields.rs", 4),
    ("frozen_labels.rs", 3),
    ("items.rs", 16),
    ("mod.rs", 0),
    ("node_dates.rs", 2),
    ("provisioner.rs", 5),
    ("released.rs", 22),
    ("routes.rs", 3),
    ("store_home.rs", 0),
    ("texts.rs", 1),
    ("texts/detail.rs", 10),
    ("texts/disk.rs", 30),
    ("texts/error_code.rs", 9),
    ("texts/notice.rs", 18),
    ("texts/subject.rs", 31),
    ("texts/task_cause.rs", 24),
    ("texts/verdict.rs", 3),
];
/// The metadata keys, and the other constants that look like one. `skep-records-bin` carries everything new.
const METADATA: &[&str] = &[
    "skep-caller",
    "skep-client",
    "skep-code",
    "skep-disk",
    "skep-hint-bin",
    "skep-joining-host-bin",
    "skep-log-refusal-bin",
    "skep-mesh/1",
    "skep-parts",
    "skep-records-bin",
    "skep-remote",
    "skep-shell",
    "skep-shell:",
    "skep-start",
    "skep-starter-tenant",
    "skep-starter-tenant.invalid",
    "skep-unused-7f3c",
    "skep-warning-bin",
    "skep-worker-only",
];

const INSTEAD: &str = "send a `Record`, or give the error an `ErrorCode` where it arises \
                       (see Compatibility in ARCHITECTURE.md)";

#[test]
fn the_codec_gains_no_carrier_and_no_text() -> Result<()> {
    let root = repository().join("api/src/codec");
    let rows = fs::read_to_string(root.join("mod.rs"))?.matches("\n//! | ").count();
    ensure!(rows == 1 + CARRIERS, "the codec's table has changed; {INSTEAD}");
    let mut found = BTreeMap::new();
    for file in files_below(&root)?.iter().filter(|file| !file.ends_with("tests.rs")) {
        let name = file.strip_prefix(&root)?.display().to_string();
        found.insert(name, literals(&fs::read_to_string(file)?).len());
    }
    let allowed = BTreeMap::from_iter(LITERALS.iter().copied());
    ensure!(found.len() >= allowed.len(), "remove the deleted files from `LITERALS`");
    found.retain(|name, count| allowed.get(name.as_str()).is_none_or(|most| *count > *most));
    ensure!(found.is_empty(), "these files of the codec have grown: {found:?}; {INSTEAD}");
    Ok(())
}

#[test]
fn no_new_data_has_a_metadata_key_or_an_engine_label() -> Result<()> {
    let mut problems = Vec::new();
    for directory in ["api", "manager/src", "node/daemon/src", "worker/src"] {
        for file in files_below(&repository().join(directory))? {
            let path = file.strip_prefix(repository())?.display().to_string();
            if !path.ends_with(".rs") || path.contains("test") || path.contains("/codec/") {
                continue;
            }
            let source = fs::read_to_string(&file)?;
            let is_key = |it: &String| it.starts_with("skep-") && !METADATA.contains(&it.as_str());
            let constants = product(&source).filter(|line| line.contains("const "));
            let keys = constants.flat_map(literals).filter(is_key);
            problems.extend(keys.map(|key| format!("{path} has the key `{key}`")));
            let code = String::from_iter(product(&source));
            if ["insert", "extend", "entry"]
                .iter()
                .any(|it| code.contains(&format!("engine_labels.{it}(")))
            {
                problems.push(format!("{path} writes an engine label"));
            }
        }
    }
    ensure!(problems.is_empty(), "{}\n{INSTEAD}", problems.join("\n"));
    Ok(())
}

#[test]
fn literals_are_found_across_lines_but_not_in_comments_or_tests() {
    let source = "// \"a\"\nf(\"b \\\n \\\"c\\\"\", '\"', \"\");\nmod tests {\n\"d\" }";
    assert_eq!(literals(source), ["b \"c\"", ""]);
}

fn product(source: &str) -> impl Iterator<Item = &str> {
    let lines = source.lines().map(str::trim).take_while(|line| !line.ends_with("mod tests {"));
    lines.filter(|line| !line.starts_with("//"))
}

fn literals(source: &str) -> Vec<String> {
    let code = Vec::from_iter(product(source)).join("\n").replace("'\"'", "").replace("\\\n", "");
    let code = code.replace("\\\\", "").replace("\\\"", "\0");
    code.split('"').skip(1).step_by(2).map(|text| text.replace('\0', "\"")).collect()
}
