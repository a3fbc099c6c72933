//! Optional tests of private functions against compose-go's test data. See `tests/compose/corpus.rs`.

#![expect(clippy::disallowed_methods, reason = "the cases are files; the crate itself reads none")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::dotenv;
use crate::{Dialect, merge, parse, template};

fn data(path: &str) -> PathBuf {
    Path::new(&std::env::var("SKEP_COMPOSE_CORPUS").expect("SKEP_COMPOSE_CORPUS"))
        .join("compose-go")
        .join(path)
}

fn json(path: &str) -> Value {
    serde_json::from_str(&fs::read_to_string(data(path)).unwrap()).unwrap()
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap()
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn templates_come_out_as_from_compose_go() {
    let file = json("template-cases.json");
    let variables: BTreeMap<String, String> = serde_json::from_value(file["vars"].clone()).unwrap();
    let lookup = |name: &str| variables.get(name);
    let cases = file["cases"].as_array().unwrap();
    assert_eq!(cases.len(), 67);
    for case in cases {
        let result = template::substitute(text(case, "template"), &lookup, Dialect::Spec);
        match case.get("error_contains").and_then(Value::as_str) {
            Some(part) => {
                let error = result.expect_err(text(case, "template")).to_string();
                assert!(error.contains(part), "{case}: {error}");
            }
            None => assert_eq!(result.unwrap(), text(case, "expected"), "{case}"),
        }
    }
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn lines_with_variables_are_read_as_by_compose_go() {
    let file = json("dotenv-cases.json");
    let lines = file["lines"].as_array().unwrap();
    assert_eq!(lines.len(), 47);
    for case in lines {
        let found = dotenv::parse(text(case, "line"), &BTreeMap::new()).unwrap();
        let expected = [(text(case, "key").to_owned(), text(case, "value").to_owned())];
        assert_eq!(found, BTreeMap::from(expected), "{case}");
    }
    let files = file["files"].as_array().unwrap();
    assert_eq!(files.len(), 8);
    for case in files {
        let found = dotenv::parse(text(case, "input"), &BTreeMap::new()).unwrap();
        assert_eq!(serde_json::to_value(found).unwrap(), case["expected"], "{case}");
    }
}

/// A file with variables, where `OS_ENV` and so on are set outside.
fn env_file(name: &str, outer: &[(&str, &str)]) -> Result<BTreeMap<String, String>, String> {
    let outer = outer.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let text = fs::read_to_string(data("dotenv").join(name)).unwrap();
    dotenv::parse(&text, &outer).map_err(|error| error.message)
}

fn pairs(pairs: &[(&str, &str)]) -> Result<BTreeMap<String, String>, String> {
    Ok(pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect())
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn files_with_variables_are_read_as_by_compose_go() {
    let plain = pairs(&[
        ("OPTION_A", "1"),
        ("OPTION_B", "2"),
        ("OPTION_C", "3"),
        ("OPTION_D", "4"),
        ("OPTION_E", "5"),
        ("456", "ABC"),
        ("OPTION_F", ""),
        ("OPTION_G", ""),
        ("OPTION_H", "my string"),
    ]);
    assert_eq!(env_file("plain.env", &[]), plain);
    assert_eq!(env_file("utf8-bom.env", &[]), plain);
    let exported = pairs(&[("OPTION_A", "2"), ("OPTION_B", "\\n")]);
    assert_eq!(env_file("exported.env", &[]), exported);
    let url = "postgres://localhost:5432/database?sslmode=disable";
    assert_eq!(env_file("equals.env", &[]), pairs(&[("OPTION_A", url)]));
    let quoted = pairs(&[
        ("OPTION_A", "1"),
        ("OPTION_B", "2"),
        ("OPTION_C", ""),
        ("OPTION_D", "\\n"),
        ("OPTION_E", "1"),
        ("OPTION_F", "2"),
        ("OPTION_G", ""),
        ("OPTION_H", "\n"),
        ("OPTION_I", "echo 'asd'"),
        ("OPTION_J", "first line\nsecond line\nthird line\nand so on"),
        ("OPTION_K", "Let's go!"),
        ("OPTION_Z", "last value"),
    ]);
    assert_eq!(env_file("quoted.env", &[]), quoted);
    let unquoted = pairs(&[
        ("OPTION_A", "some quoted phrase"),
        ("OPTION_B", "first one with an unquoted phrase"),
        ("OPTION_C", "then another one with an unquoted phrase"),
        ("OPTION_D", "then another one with an unquoted phrase special è char"),
        ("OPTION_E", "then another one quoted phrase"),
    ]);
    assert_eq!(env_file("unquoted.env", &[]), unquoted);
    let special = pairs(&[
        ("VAR.WITH.DOTS", "dots"),
        ("VAR_WITH_UNDERSCORES", "underscores"),
        ("VAR-WITH-DASHES", "dashes"),
    ]);
    assert_eq!(env_file("special.env", &[]), special);
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn values_and_bare_names_take_variables_as_in_compose_go() {
    let substituted = |a: &str| {
        let d = format!("{a}_{a}");
        let all = [("OPTION_A", a), ("OPTION_B", a), ("OPTION_C", a), ("OPTION_D", &d)];
        pairs(&[&all[..], &[("OPTION_E", "")]].concat())
    };
    assert_eq!(env_file("substitutions.env", &[]), substituted("1"));
    assert_eq!(env_file("substitutions-default.env", &[]), substituted("1"));
    let outer = [("OPTION_A", "9")];
    assert_eq!(env_file("substitutions-default.env", &outer), substituted("9"));
    let outer = [("VAR_TO_BE_LOADED_FROM_OS_ENV", "x")];
    assert_eq!(env_file("inherited-single-var.env", &outer), pairs(&outer));
    let multi = pairs(&[("foo", "bar"), outer[0], ("bar", "baz")]);
    assert_eq!(env_file("inherited-multi-var.env", &outer), multi);
    assert_eq!(env_file("inherited-not-found.env", &outer), pairs(&[]));
    let wrong = Err("line 7: key cannot contain a space".to_owned());
    assert_eq!(env_file("invalid1.env", &[]), wrong);
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn files_are_merged_as_by_compose_go() {
    let mut dirs: Vec<PathBuf> =
        fs::read_dir(data("merge")).unwrap().map(|entry| entry.unwrap().path()).collect();
    dirs.sort();
    assert_eq!(dirs.len(), 60);
    for dir in dirs {
        let tree = |name: &str| {
            let node = parse::parse(&fs::read_to_string(dir.join(name)).unwrap()).unwrap();
            (node.value(), node.marks())
        };
        let ((base, _), (over, marks)) = (tree("0.yml"), tree("1.yml"));
        let merged = merge::trees(base, over, &marks, &[]).unwrap();
        assert_eq!(merged, tree("expected.yml").0, "{}", dir.display());
    }
}
