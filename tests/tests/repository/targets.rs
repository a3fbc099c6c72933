//! A target that turns its tests off, to save linking them or searching for them, has none.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use cargo_metadata::{MetadataCommand, Package, Target};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};
use skep_tests::{files_below, repository};

#[test]
fn no_test_is_in_a_target_that_does_not_run_it() -> Result<()> {
    let manifest = repository().join("Cargo.toml");
    let mut problems = Vec::new();
    for package in MetadataCommand::new().manifest_path(manifest).no_deps().exec()?.packages {
        // `cargo xtask test` runs every integration test, whatever its settings.
        for target in package.targets.iter().filter(|target| target.is_lib() || target.is_bin()) {
            for file in sources(&package, target)? {
                let (text, file) = (fs::read_to_string(&file)?, file.display());
                if !target.test && has_unit_test(&text) {
                    problems.push(format!(
                        "{file} has a test; remove `test = false` and `bench = false` from {}",
                        package.manifest_path
                    ));
                }
                if target.is_lib() && !target.doctest && has_doc_test(&text) {
                    problems.push(format!(
                        "{file} has a doc test; mark it as `text`, or remove `doctest = false` from {}",
                        package.manifest_path
                    ));
                }
            }
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

/// The files in the directory of a target's root. A binary beside a library has only its root.
fn sources(package: &Package, target: &Target) -> Result<Vec<PathBuf>> {
    let directory = target.src_path.parent().context("a file is in a directory")?;
    let is_tested_beside =
        |other: &Target| other.test && other.src_path.parent() == Some(directory);
    if target.is_bin() && package.targets.iter().any(is_tested_beside) {
        return Ok(vec![target.src_path.clone().into()]);
    }
    let files = files_below(Path::new(directory))?.into_iter();
    Ok(files.filter(|file| file.extension().is_some_and(|it| it == "rs")).collect())
}

fn has_unit_test(source: &str) -> bool {
    let mut attributes = source.lines().filter_map(|line| line.trim().strip_prefix("#["));
    attributes.any(|it| it.split([']', '(']).next().is_some_and(|name| name.ends_with("test")))
}

fn has_doc_test(source: &str) -> bool {
    let is_rust = |word: &str| {
        ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&word)
            || word.starts_with("edition")
    };
    let mut markdown = String::new();
    for line in source.lines().map(str::trim_start) {
        if line.starts_with("#![doc = include_str!") || line.starts_with("#[doc = include_str!") {
            return true;
        }
        match line.strip_prefix("///").or_else(|| line.strip_prefix("//!")) {
            Some(text) => markdown.extend([text.strip_prefix(' ').unwrap_or(text), "\n"]),
            // Ends a list, which would take in the next comment's indented code.
            None if !markdown.ends_with("---\n") => markdown.push_str("\n---\n"),
            None => {}
        }
    }
    Parser::new(&markdown).any(|event| match event {
        Event::Start(Tag::CodeBlock(CodeBlockKind::Indented)) => true,
        Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) => {
            info.split(',').map(str::trim).any(is_rust)
        }
        _ => false,
    })
}

#[test]
fn tests_are_recognised_in_each_spelling() {
    for (source, is_unit_test, is_doc_test) in [
        ("    #[test]\n    fn a() {}", true, false),
        ("#[tokio::test(start_paused = true)]", true, false),
        ("#[cfg(test)]\nfn helper() {}", false, false),
        ("/// ```\n/// a();\n/// ```", false, true),
        ("    //! ```no_run\n    //! a();\n    //! ```", false, true),
        ("/// - a\nfn a() {}\n/// Use:\n///\n///     a();", false, true),
        ("#![doc = include_str!(\"a.md\")]", false, true),
        ("//! ```text\n//! a\n//! ```\n//! - a\n//!     b", false, false),
        ("// ```\n// a();\n// ```", false, false),
    ] {
        let seen = (has_unit_test(source), has_doc_test(source));
        assert_eq!(seen, (is_unit_test, is_doc_test), "{source}");
    }
}
