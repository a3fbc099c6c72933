//! Only the migration of old data searches the text of an error.
//!
//! This check goes by the names of fields, so it misses a text that is first bound to a variable.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{files_below, repository};

const DIRECTORIES: [&str; 9] =
    ["api", "builder", "cli", "data", "lib", "manager", "node", "runtime", "worker"];
/// The migration, and a test module.
const EXEMPT: [&str; 2] = ["manager/src/migrate", "lib/compose/src/schema/every_key.rs"];
const TEXTS: [&str; 3] = [".message", ".message()", ".err"];
const SEARCHES: [&str; 5] = [".contains(", ".starts_with(", ".ends_with(", " == \"", " != \""];

#[test]
fn no_branch_searches_an_errors_text() -> Result<()> {
    let mut problems = Vec::new();
    for directory in DIRECTORIES {
        let files = files_below(&repository().join(directory))?;
        ensure!(!files.is_empty(), "{directory} has no files");
        for file in files.iter().filter(|file| file.extension().is_some_and(|it| it == "rs")) {
            let path = file.strip_prefix(repository())?;
            let is_test = ["tests", "testing"].iter().any(|it| path.to_string_lossy().contains(it));
            if !is_test && !EXEMPT.iter().any(|exempt| path.starts_with(exempt)) {
                let found = search_in(&fs::read_to_string(file)?);
                problems.extend(found.map(|search| format!("{} has `{search}`", path.display())));
            }
        }
    }
    ensure!(problems.is_empty(), "match a kind, a code or a cause:\n{}", problems.join("\n"));
    Ok(())
}

#[test]
fn searches_are_found_across_lines_but_not_in_comments_or_tests() {
    assert!(search_in("status\n    .message()\n    .contains(\"full\")").is_some());
    assert!(search_in("#[cfg(test)]\nmod tests;\nstatus.err == \"full\"").is_some());
    assert!(search_in("// a.err.contains(b)\nmod tests {\n a.err.contains(b) }").is_none());
}

fn search_in(source: &str) -> Option<String> {
    let lines = source.lines().map(str::trim).take_while(|line| !line.ends_with("mod tests {"));
    let code: String = lines.filter(|line| !line.starts_with("//")).collect();
    let mut all = TEXTS.iter().flat_map(|text| SEARCHES.map(|search| format!("{text}{search}")));
    all.find(|search| code.contains(search))
}
