//! Each directory in `data/cases` has compose files and the output of Docker's client, which must
//! match byte for byte.

#![expect(clippy::unwrap_used, reason = "a test may panic")]
#![expect(clippy::disallowed_methods, reason = "the cases are files; the crate itself reads none")]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use skep_compose::{Compat, Options, ReadFile, SourceFile, Warning, load, print};

struct Disk;

impl ReadFile for Disk {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        fs::read(path)
    }
}

/// A case's standard output, standard error and exit code.
#[derive(Debug, PartialEq)]
struct Outcome {
    stdout: String,
    stderr: String,
    rc: i64,
}

fn case_dirs() -> Vec<PathBuf> {
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/cases");
    let mut dirs: Vec<PathBuf> =
        fs::read_dir(cases).unwrap().map(|entry| entry.unwrap().path()).collect();
    dirs.sort();
    dirs
}

fn expected(directory: &Path) -> (BTreeMap<String, String>, Outcome) {
    let case = fs::read_to_string(directory.join("case.json")).unwrap();
    let case: serde_json::Value = serde_json::from_str(&case).unwrap();
    let env = serde_json::from_value(case["env"].clone()).unwrap();
    let dir = directory.to_str().unwrap();
    let fill_in = |text: &str| text.replace("$DIR", dir);
    let stdout = fs::read_to_string(directory.join("expected.yaml")).unwrap_or_default();
    let stderr = case["stderr"].as_str().unwrap();
    let rc = case["rc"].as_i64().unwrap();
    (env, Outcome { stdout: fill_in(&stdout), stderr: fill_in(stderr), rc })
}

fn actual(directory: &Path, env: BTreeMap<String, String>, compat: Compat) -> Outcome {
    let texts: Vec<(String, String)> = (0..)
        .map(|number| directory.join(format!("{number}.yml")))
        .take_while(|path| path.exists())
        .map(|path| (path.to_str().unwrap().to_owned(), fs::read_to_string(&path).unwrap()))
        .collect();
    let files: Vec<SourceFile<'_>> =
        texts.iter().map(|(name, text)| SourceFile { name, text }).collect();
    let options = Options {
        working_dir: directory.to_str().unwrap().to_owned(),
        home: env.get("HOME").cloned(),
        env,
        compat,
        ..Options::default()
    };
    match load(&files, &options, &Disk) {
        Ok(loaded) => {
            let mut stderr = String::new();
            for warning in &loaded.warnings {
                // `stack config` shows nothing of the others.
                if let Warning::Notice(text) = warning {
                    writeln!(stderr, "level=warning msg={text:?}").unwrap();
                }
            }
            Outcome { stdout: print(&loaded.project), stderr, rc: 0 }
        }
        Err(error) => {
            assert!(error.file.is_some(), "{}: {error} names no file", directory.display());
            Outcome { stdout: String::new(), stderr: format!("{error}\n"), rc: 1 }
        }
    }
}

/// The cases in which Docker drops a setting that Compose applies.
const DROPPING: [&str; 4] =
    ["interp-nested", "merge-bool-false", "merge-everything", "merge-zero-values"];

#[test]
fn every_case_comes_out_as_from_docker() {
    let dirs = case_dirs();
    assert!(dirs.len() > 60, "cases are missing: {}", dirs.len());
    for directory in dirs {
        let (env, expected) = expected(&directory);
        if expected.rc == 0 && !DROPPING.iter().any(|name| directory.ends_with(name)) {
            // `stack deploy` keeps Docker's meaning.
            let both = actual(&directory, env.clone(), Compat::Both);
            assert_eq!(both, expected, "{}", directory.display());
        }
        let actual = actual(&directory, env, Compat::Swarm);
        assert_eq!(actual.stderr, expected.stderr, "{}", directory.display());
        assert_eq!(actual.stdout, expected.stdout, "{}", directory.display());
        assert_eq!(actual.rc, expected.rc, "{}", directory.display());
    }
}
