//! The code that decides reads typed state. It does not know how that state is stored or sent.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use skep_tests::{files_below, repository};

/// Directories and files in `manager/core/src`.
const DECISIONS: [&str; 8] = [
    "query/constraint.rs",
    "query/depends_on.rs",
    "query/devices.rs",
    "query/dirty.rs",
    "query/migration.rs",
    "query/outdated.rs",
    "write/decide",
    "report/assign",
];

/// What the code must not do, the patterns that show it, and what to do instead.
const RULES: [(&str, &[&str], &str); 4] = [
    ("handles JSON", &["serde", "json!"], "return a typed value, and encode it in api/wire"),
    (
        "decodes a record",
        &[".record(", ".record::", ".records(", ".records::", "encoded_records", ".settings()"],
        "use `View::get`, `View::all` or `View::swarm_settings`",
    ),
    (
        "reads a label",
        &[
            "_LABEL",
            "::LABEL",
            "\"skep.",
            "labels.get(",
            "labels.contains_key(",
            "labels[",
            ".has_option(",
            // These read labels on each call.
            "ServiceOption::",
            "ServiceOptions::",
            ".backs_off()",
            ".is_scheduled()",
        ],
        "add a field to `ServiceOptions`, or to `ServiceSettings` in manager/core/src/state/settings.rs",
    ),
    (
        "reads a feature level",
        &["_LEVEL", ".level()", "description.level"],
        "every node that gets tasks has the same level",
    ),
];

/// Users' placement rules name node labels, which are data and not Skep's options.
const PLACEMENT_LOOKUPS: [(&str, &str); 3] = [
    ("constraint.rs", "compare(labels.get(name)"),
    ("rank.rs", "node.spec.labels.get(name)"),
    ("rank.rs", "node.description.engine_labels().remove(name)"),
];

#[test]
fn decisions_use_no_json_labels_or_feature_levels() -> Result<()> {
    let mut problems = Vec::new();
    for name in DECISIONS {
        let path = repository().join("manager/core/src").join(name);
        let files = if path.is_file() { vec![path] } else { files_below(&path)? };
        ensure!(!files.is_empty(), "{name} has no files");
        for file in files {
            let path = file.strip_prefix(repository())?;
            if !path.iter().any(|part| part == "tests" || part == "tests.rs") {
                problems.extend(violations(path, &fs::read_to_string(&file)?));
            }
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

#[test]
fn violations_are_found_across_lines_but_not_in_comments_or_tests() {
    let count = |text| violations(Path::new("gate.rs"), text).len();
    assert_eq!(count("spec\n    .labels\n    .get(name)"), 1);
    assert_eq!(count("node.spec.labels.get(name)"), 1, "allowed only for placement");
    assert_eq!(count("#[cfg(test)]\nmod tests;\nif view.level() > 3 { json!(1) }"), 2);
    assert_eq!(count("// view.level()\n#[cfg(test)]\nmod tests {\n    view.level()\n}"), 0);
}

fn violations(path: &Path, text: &str) -> Vec<String> {
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    // Joining the lines finds a call chain that rustfmt has split.
    let lines = product.lines().map(str::trim).filter(|line| !line.starts_with("//"));
    let mut code: String = lines.collect();
    for (_, lookup) in PLACEMENT_LOOKUPS.iter().filter(|(file, _)| path.ends_with(file)) {
        code = code.replace(lookup, "");
    }
    let mut found = Vec::new();
    for (fault, patterns, fix) in RULES {
        for pattern in patterns.iter().filter(|pattern| code.contains(**pattern)) {
            found.push(format!("{} {fault} (`{pattern}`): {fix}", path.display()));
        }
    }
    found
}
