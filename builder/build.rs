//! Embeds the sources of the interpreters: for each directory of `interpreters/`, it writes a list of
//! `(name, include_str!(path))` to `OUT_DIR/LANGUAGE.rs`.
//!
//! The hash of that list names the interpreter, so it is sorted and has only what a build reads.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// A source of both interpreters, where their tools look for the packages that they import.
const TLS_WIT: (&str, &str) = ("wit/deps/skep-tls/client.wit", "../wit/tls/client.wit");
const BUS_WIT: (&str, &str) = ("wit/deps/skep-bus/devices.wit", "../wit/bus/devices.wit");
const CHILDREN_WIT: (&str, &str) = ("wit/children.wit", "../wit/children/children.wit");
const IO_WIT: (&str, &str) = ("wit/deps/io/streams.wit", "../wit/blobstore/deps/io/streams.wit");
/// Tasks of both languages can open one SQLite file, so they must lock it alike.
const VFS: (&str, &str) = ("engine/vfs.c", "interpreters/python/recipes/sqlite/vfs.c");

/// Each interpreter, and the files that it takes from elsewhere.
const LANGUAGES: [(&str, &[(&str, &str)]); 3] = [
    ("javascript", &[TLS_WIT, VFS]),
    ("python", &[TLS_WIT, BUS_WIT]),
    ("shell", &[CHILDREN_WIT, IO_WIT]),
];

/// What tools leave among the sources, and what only tests and linters read.
const IGNORED: [&str; 5] = ["__pycache__", "node_modules", "target", "tests", "tsconfig.json"];
/// The same by their ends, with the leftovers of editors and merges.
const IGNORED_ENDS: [&str; 11] =
    ["#", ".bak", ".d.ts", ".md", ".orig", ".pyc", ".rej", ".swp", ".tmp", ".wasm", "~"];

fn main() -> io::Result<()> {
    // For a directory, cargo looks at everything below it, and so notices a new file.
    println!("cargo::rerun-if-changed=interpreters");
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    for (language, shared) in LANGUAGES {
        let directory = format!("interpreters/{language}");
        let mut names = Vec::new();
        collect(Path::new(&directory), "", &mut names)?;
        names.sort();
        let own = names.iter().map(|name| (name.as_str(), format!("{directory}/{name}")));
        let mut list = String::new();
        for (name, path) in own.chain(shared.iter().map(|&(name, path)| (name, path.to_owned()))) {
            let path = format!("concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/\", {path:?})");
            writeln!(list, "({name:?}, include_str!({path})),").map_err(io::Error::other)?;
        }
        fs::write(out.join(format!("{language}.rs")), format!("&[\n{list}]\n"))?;
    }
    Ok(())
}

/// Adds the sources below `directory` to `names`, each after `prefix`.
fn collect(directory: &Path, prefix: &str, names: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_ignored(&name) {
            continue;
        }
        if entry.path().is_dir() {
            collect(&entry.path(), &format!("{prefix}{name}/"), names)?;
        } else {
            names.push(format!("{prefix}{name}"));
        }
    }
    Ok(())
}

fn is_ignored(name: &str) -> bool {
    name.starts_with('.')
        || IGNORED.contains(&name)
        || IGNORED_ENDS.iter().any(|end| name.ends_with(end))
}
