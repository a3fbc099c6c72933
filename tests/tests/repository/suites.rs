//! The lists of the outside tests that pass, the recipes, and the manual's tables of both.

use std::fs;
use std::process::Command;

use anyhow::Result;
use skep_tests::{Finished, LIMIT, repository, run};

const LIST: &str = r#"source: a/b v1

[one] digest=1 tests=3
a.js
b.js > "first"

[two] digest=2 tests=1
c.js
"#;

fn python(arguments: &[&str]) -> Result<Finished> {
    let mut python = Command::new("python3");
    python.current_dir(repository().join("tests/suites/scripts")).arg("-B").args(arguments);
    run(&mut python, b"", LIMIT)
}

/// Applies a command of `lists.py` to [`LIST`] and a run. Also returns the list afterwards.
fn compare(command: &str, results: &str) -> Result<(Finished, String)> {
    let directory = tempfile::tempdir()?;
    let (list, path) = (directory.path().join("suite.txt"), directory.path().to_string_lossy());
    fs::write(&list, LIST)?;
    fs::write(list.with_extension("run"), results)?;
    Ok((python(&["lists.py", command, &path, &path])?, fs::read_to_string(list)?))
}

#[test]
fn the_manuals_tables_are_those_of_the_recipes_and_the_lists() -> Result<()> {
    python(&["tables.py", "check"])?.ok().map(drop)
}

#[test]
fn a_run_fails_if_it_loses_a_listed_test_whatever_it_gains() -> Result<()> {
    for (results, passes, text) in [
        ("[one] digest=1\na.js\nb.js > \"first\"", true, "Every listed test"),
        ("[one] digest=1\na.js\nb.js", true, "new: suite/one: b.js\n"),
        ("[one] digest=1\nb.js\nd.js", false, "LOST: suite/one: a.js\n"),
        ("[one] digest=1\na.js\nb.js > \"second\"", false, "LOST: suite/one: b.js > \"first\"\n"),
        ("[two] digest=2", false, "LOST: suite/two: c.js\n"),
        (
            "[two] digest=3\nc.js",
            true,
            "is for a/b v1, but these tests are of another version: two",
        ),
        ("", false, ""),
    ] {
        let (check, list) = compare("check", results)?;
        assert!(check.stdout.contains(text), "{results}: {}", check.stdout);
        assert_eq!((check.ok().is_ok(), list.as_str()), (passes, LIST), "{results}");
    }
    Ok(())
}

#[test]
fn renewing_replaces_the_modules_that_ran_but_not_with_another_version() -> Result<()> {
    let (renewal, list) = compare("renew", "[two] digest=2 tests=1\nd.js")?;
    renewal.ok()?;
    assert_eq!(list, LIST.replace("c.js", "d.js"));
    let (renewal, list) = compare("renew", "[two] digest=3 tests=1\nd.js")?;
    assert!(renewal.ok().is_err());
    assert_eq!(list, LIST);
    Ok(())
}

#[test]
fn the_ends_of_a_range_are_its_oldest_and_newest_final_releases() -> Result<()> {
    let script = "from try_recipes import ends
published = '2.0.0 1.11rc1 1.10 1.9 1.2.0 1.1'.split()
print(*ends('>=1.2,<2', published), *ends('>=1.2.1', published))";
    assert_eq!(python(&["-c", script])?.ok()?, "1.2.0 1.10 1.9 2.0.0\n");
    Ok(())
}

#[test]
fn a_recipe_has_changed_only_if_one_of_its_inputs_has() -> Result<()> {
    let script = "import shutil, sys
from describe_recipes import *
root, before = Path(sys.argv[1]), recipes_in()
for directory in (INTERPRETER, Path(APP).parent):
    shutil.copytree(REPOSITORY / directory, root / directory)
for name in ('argon2/module.c', 'postgres/_skep_libpq.py', 'expat/module.c', 'plain.py'):
    with open(root / INTERPRETER / 'recipes' / name, 'a') as file:
        file.write('\\n')
print(*sorted(name for name, it in recipes_in(root).items() if it != before[name]))";
    let root = tempfile::tempdir()?;
    let changed = python(&["-c", script, &root.path().to_string_lossy()])?.ok()?;
    assert_eq!(changed, "argon2-cffi-bindings psycopg-c psycopg2\n");
    Ok(())
}
