//! Lints shell scripts, JavaScript and Python, and type-checks the files that are not tests.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::command::{found, repository, repository_files, run};

/// The files that predate these checks.
const EXEMPT: &str = include_str!("../../tests/lint/exempt.txt");

/// The files that run in the Python interpreter.
const IN_INTERPRETER: [&str; 2] =
    ["builder/interpreters/python/src/", "builder/interpreters/python/steps/"];

/// Runs shellcheck, actionlint, ruff and mypy, then eslint and `tsc --checkJs`.
pub(crate) fn check() -> Result<()> {
    if found("shellcheck") {
        let shell = files(&[".ci/*", "packaging/*.sh", "packaging/debian/p*", "xtask/*.sh"])?;
        run(Command::new("shellcheck").current_dir(repository()).args(shell))?;
    } else {
        println!("skipped without shellcheck: the shell scripts");
    }
    if found("actionlint") {
        run(Command::new("actionlint").current_dir(repository()))?;
    } else {
        println!("skipped without actionlint: the GitHub workflows");
    }
    let python = files(&["*.py"])?;
    run(tool("sdk/bin/ruff").args(["check", "--quiet", "--no-cache"]).args(&python))?;
    // One run checks each of these programs. Files elsewhere can have the same module name.
    let mut programs = BTreeMap::<_, Vec<_>>::new();
    for file in sources(&python) {
        let mut roots = IN_INTERPRETER.into_iter().chain(["builder/interpreters/python/"]);
        let root = roots.find(|root| file.starts_with(root)).unwrap_or(file);
        programs.entry(root).or_default().push(file);
    }
    for (root, files) in programs {
        // componentize-py generates the bindings that a component imports when it is built.
        let flags = ["--disallow-untyped-defs", "--ignore-missing-imports"];
        let mut mypy = tool("sdk/bin/mypy");
        // The other files run on the machine's own Python.
        mypy.args(IN_INTERPRETER.contains(&root).then_some("--python-version=3.14"));
        run(mypy.args(flags).args(["--cache-dir", "target/lint/mypy"]).args(files))?;
    }
    if !found("npm") {
        println!("skipped without npm: eslint and tsc");
        return Ok(());
    }
    let scripts = files(&["*.js", "*.mjs"])?;
    let config = ["--config", "tests/lint/eslint.config.mjs"];
    run(tool("lint/node_modules/.bin/eslint").args(config).args(&scripts))?;
    let interpreter = "builder/interpreters/javascript";
    run(tool("lint/node_modules/.bin/tsc").args(["--project", interpreter]))?;
    // Files of one environment are checked together, because loading its declarations takes longest.
    let mut environments = BTreeMap::<_, Vec<_>>::new();
    for file in sources(&scripts).filter(|file| !file.starts_with(interpreter)) {
        let is_page = file.starts_with("node/page/") || file.ends_with("http/preview.js");
        let environment = (is_page, file.ends_with(".mjs"));
        environments.entry(environment).or_default().push(file);
    }
    for ((is_page, is_node), files) in environments {
        let libraries = if is_page { "es2023,dom" } else { "es2023,webworker" };
        let mut tsc = tool("lint/node_modules/.bin/tsc");
        tsc.args(["--allowJs", "--checkJs", "--noEmit", "--strict", "--skipLibCheck"]);
        // An `.mjs` file runs under Node.js.
        if is_node {
            tsc.args(["--typeRoots", "target/lint/node_modules/@types", "--types", "node"]);
        }
        if !is_page && !is_node {
            tsc.arg("tests/lint/starters.d.ts");
        }
        tsc.args(["--target", "es2023", "--module", "preserve", "--lib", libraries]);
        let checked = tsc.args(["--pretty", "false"]).args(files).output()?;
        let printed = String::from_utf8_lossy(&checked.stdout);
        let ran = checked.status.success() || !printed.is_empty();
        ensure!(ran, "tsc failed: {}", String::from_utf8_lossy(&checked.stderr));
        let errors = type_errors(&printed);
        ensure!(errors.is_empty(), "tsc found errors:\n{}", errors.join("\n"));
    }
    Ok(())
}

/// tsc also checks imported files. Returns the first line of each error outside the exempt ones.
fn type_errors(printed: &str) -> Vec<&str> {
    let exempt = |line: &str| line.split_once('(').is_some_and(|(file, _)| is_exempt(file));
    printed.lines().filter(|line| !line.starts_with(' ') && !exempt(line)).collect()
}

fn is_exempt(file: &str) -> bool {
    EXEMPT.lines().any(|exempt| exempt == file)
}

fn files(patterns: &[&str]) -> Result<Vec<String>> {
    Ok(repository_files(patterns)?.into_iter().filter(|file| !is_exempt(file)).collect())
}

fn sources(files: &[String]) -> impl Iterator<Item = &str> {
    files.iter().map(String::as_str).filter(|file| !file.starts_with("tests/"))
}

/// A program that [`crate::install`] put below `target/`.
fn tool(path: &str) -> Command {
    let mut command = Command::new(repository().join("target").join(path));
    command.current_dir(repository());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_in_exempt_files_are_ignored() {
        let printed = "node/page/web/dom.js(1,2): error TS7006: a\n  detail\n\
                       node/page/web/routes.js(3,4): error TS2322: b\nerror TS6053: c\n";
        let expected = ["node/page/web/routes.js(3,4): error TS2322: b", "error TS6053: c"];
        assert_eq!(type_errors(printed), expected);
    }
}
