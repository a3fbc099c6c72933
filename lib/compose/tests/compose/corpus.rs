//! Optional tests against the test files of compose-go and the Docker CLI, which are not in this
//! repository. `SKEP_COMPOSE_CORPUS` is the absolute path of a directory that holds them in
//! `compose-go/` and `docker-cli/`. Run `cargo test -p skep-compose -- --ignored corpus`.

#![expect(clippy::unwrap_used, reason = "a test may panic")]
#![expect(clippy::disallowed_methods, reason = "the cases are files; the crate itself reads none")]

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};
use skep_compose::{
    Compat, ComposeError, Loaded, Options, ReadFile, SourceFile, discover, load, print,
};

fn root() -> String {
    let root = std::env::var("SKEP_COMPOSE_CORPUS").expect("SKEP_COMPOSE_CORPUS");
    fs::canonicalize(root).unwrap().display().to_string()
}

fn data(path: &str) -> String {
    format!("{}/compose-go/{path}", root())
}

struct Disk;

impl ReadFile for Disk {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        fs::read(path)
    }
}

fn env(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
}

fn service(loaded: &Loaded, name: &str) -> Value {
    serde_json::to_value(&loaded.project.services[name]).unwrap()
}

/// Loads files of a directory below `compose-go`.
fn spec_with(
    dir: &str,
    files: &[&str],
    variables: &[(&str, &str)],
) -> Result<Loaded, ComposeError> {
    let dir = data(dir);
    let texts: Vec<(String, String)> = files
        .iter()
        .map(|file| format!("{dir}/{file}"))
        .map(|path| (path.clone(), fs::read_to_string(path).unwrap()))
        .collect();
    let sources: Vec<SourceFile<'_>> =
        texts.iter().map(|(name, text)| SourceFile { name, text }).collect();
    let working_dir = Path::new(&texts[0].0).parent().unwrap().to_str().unwrap().to_owned();
    let options =
        Options { env: env(variables), working_dir, compat: Compat::Spec, ..Options::default() };
    load(&sources, &options, &Disk)
}

fn spec(dir: &str, files: &[&str]) -> Result<Loaded, ComposeError> {
    spec_with(dir, files, &[])
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_files_and_names_are_found_as_by_compose() {
    let files = |dir: &str| discover::files(&data(dir), &env(&[]), &Disk);
    assert_eq!(files("cli/simple").unwrap(), ["compose.yaml"]);
    assert_eq!(files("cli/env-file").unwrap(), ["compose-with-env-file.yaml"]);
    assert_eq!(files("dotenv").unwrap(), [""; 0]);
    let name = |given: Option<&str>, variables: &[(&str, &str)], dir: &str, in_file: &str| {
        let dir = data(dir);
        let name = discover::name(given, &env(variables), &dir, in_file, &Disk).unwrap();
        name.unwrap_or_else(|| discover::name_of_folder(&dir))
    };
    let set = [("COMPOSE_PROJECT_NAME", "from-env")];
    assert_eq!(name(Some("flag"), &set, "cli/simple", "file"), "flag");
    assert_eq!(name(None, &set, "cli/simple", "file"), "from-env");
    assert_eq!(name(None, &[], "cli/simple", "file"), "file");
    assert_eq!(name(None, &[], "cli/simple", ""), "simple");
    assert_eq!(name(None, &[], "cli/env-file", ""), "my_project_from_dot_env");
    assert_eq!(name(None, &[], "cli/UNNORMALIZED PATH", ""), "unnormalizedpath");
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_the_cli_cases_load() {
    let loaded = spec("cli/simple", &["compose.yaml"]).unwrap();
    assert_eq!(loaded.project.services["simple"].image, "nginx");
    let loaded = spec("cli/simple", &["compose.yaml", "compose-with-overrides.yaml"]).unwrap();
    assert_eq!(loaded.project.services["simple"].image, "haproxy");
    let loaded = spec_with("cli/simple", &["compose-name.yaml"], &[("TEST", "x")]).unwrap();
    assert_eq!(loaded.project.name, "test-x-test");
    let loaded = spec("cli/simple", &["compose-with-variables.yaml"]).unwrap();
    assert_eq!(loaded.project.services["simple"].ports[0].published, 8000);
    let loaded = spec("cli/simple", &["compose-with-paths.yaml"]).unwrap();
    let volumes = &loaded.project.services["test"].volumes;
    let sources: Vec<&str> = volumes.iter().map(|volume| volume.source.as_str()).collect();
    let beside = |name: &str| data(&format!("cli/simple/{name}"));
    assert_eq!(sources, [r"C:\docker\project", &beside("relative"), &beside("relative2")]);

    let loaded = spec("cli/env-file", &["compose-with-env-file.yaml"]).unwrap();
    let environment = |loaded: &Loaded| service(loaded, "simple")["environment"].clone();
    assert_eq!(environment(&loaded), json!({"DEFAULT_PORT": "8080"}));
    let loaded = spec("cli/env-file", &["compose-with-env-files.yaml"]).unwrap();
    assert_eq!(environment(&loaded), json!({"DEFAULT_PORT": "9090"}));
    assert_eq!(loaded.project.services["simple"].ports[0].published, 8000);
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_files_of_old_or_nothing() {
    let error = spec("loader", &["empty.yaml"]).unwrap_err();
    assert_eq!(error.message, "empty compose file");
    let loaded = spec("loader", &["compose-test-with-version.yaml"]).unwrap();
    assert_eq!(loaded.project.name, "compose-test-with-version");
    assert_eq!(loaded.project.version, "");
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_services_extend_others() {
    let env_file = data("loader/subdir/extra.env");
    let loaded = spec("loader", &["compose-test-extends.yaml"]).unwrap();
    let importer = service(&loaded, "importer");
    assert_eq!(importer["image"], "nginx");
    assert_eq!(importer["container_name"], "imported");
    assert_eq!(importer["env_file"], json!([env_file]));
    assert_eq!(importer["environment"], json!({"SOURCE": "extends"}));
    let loaded = spec_with("loader", &["compose-test-extends.yaml"], &[("SOURCE", "s")]).unwrap();
    assert_eq!(service(&loaded, "importer")["container_name"], "s");
    let loaded = spec("loader", &["compose-test-extends-with-context-url.yaml"]).unwrap();
    let context = &loaded.project.services["importer-with-https-url"].build.context;
    assert_eq!(context, "https://github.com/docker/compose.git");
    let loaded = spec("loader/extends/withdir", &["compose.yaml"]).unwrap();
    assert_eq!(loaded.project.services["test"].image, "hello-world");
    let loaded = spec("loader/extends", &["reset.yaml"]).unwrap();
    assert_eq!(service(&loaded, "base"), json!({"image": "alpine:latest"}));
    let loaded = spec("loader/extends", &["interpolated.yaml"]).unwrap();
    assert_eq!(loaded.project.services["foo"].volumes[0].source, "/dev/null");
    let loaded = spec("loader/extends", &["nested.yaml"]).unwrap();
    let context = &loaded.project.services["with-build"].build.context;
    assert_eq!(*context, data("loader/extends"));
    let loaded = spec("loader/extends", &["base.yaml"]).unwrap();
    assert_eq!(loaded.project.services["another"].image, "base");
    assert_eq!(service(&loaded, "nil"), json!({}));
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_projects_include_others() {
    let loaded = spec("loader", &["compose-include.yaml"]).unwrap();
    assert_eq!(service(&loaded, "imported")["environment"], json!({"SOURCE": "extends"}));
    assert_eq!(service(&loaded, "imported")["container_name"], "imported");
    assert_eq!(service(&loaded, "bar")["environment"], json!({"FOO": "BAR"}));
    let loaded = spec("loader/include", &["compose.yaml"]).unwrap();
    let dir = data("loader/include");
    assert_eq!(loaded.project.services["included"].build.context, dir);
    assert_eq!(loaded.project.services["included"].volumes[0].source, dir);
    let loaded = spec("loader/include", &["project-directory.yaml"]).unwrap();
    let found = &loaded.project.services["service"];
    let subdir = data("loader/subdir");
    let source = format!("{subdir}/compose-test-extends-imported.yaml");
    assert_eq!(found.volumes[0].source, source);
    assert_eq!(found.env_file[0].path, format!("{subdir}/extra.env"));
    let loaded = spec("loader/combined", &["compose.yaml"]).unwrap();
    let context = &loaded.project.services["service"].build.context;
    assert_eq!(*context, data("loader/combined/dir"));
    let error = spec("loader", &["compose-include-cycle.yaml"]).unwrap_err();
    assert!(error.message.starts_with("include cycle detected:\n"), "{error}");
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_cycles_of_services_are_refused() {
    let message = |file: &str| spec("loader", &[file]).unwrap_err().message;
    assert_eq!(
        message("compose-depends-on-cycle.yaml"),
        "dependency cycle detected: service1 -> service2 -> service3 -> service1"
    );
    assert_eq!(
        message("compose-depends-on-self.yaml"),
        "dependency cycle detected: service1 -> service1"
    );
    // A departure: compose-go is said to load this one, which has the same text as the first.
    assert_eq!(
        message("compose-depends-on-profile-no-cycle.yaml"),
        "dependency cycle detected: service1 -> service2 -> service3 -> service1"
    );
}

/// The reference implementation's known result for a file.
#[derive(Clone, Copy)]
enum Stated {
    Loads,
    /// Refused, with these words among others.
    Refused(&'static str),
}

use Stated::{Loads, Refused};

/// Every file of `cli` and `loader` that is a project of its own or a part of one.
const FILES: [(&str, Stated); 32] = [
    ("cli/UNNORMALIZED PATH/compose.yaml", Loads),
    ("cli/env-file/compose-with-env-file.yaml", Loads),
    ("cli/env-file/compose-with-env-files.yaml", Loads),
    ("cli/simple/compose-name.yaml", Loads),
    ("cli/simple/compose-with-overrides.yaml", Loads),
    ("cli/simple/compose-with-paths.yaml", Loads),
    ("cli/simple/compose-with-variables.yaml", Loads),
    ("cli/simple/compose.yaml", Loads),
    ("loader/combined/compose.yaml", Loads),
    ("loader/compose-depends-on-cycle.yaml", Refused("dependency cycle detected: service1 -> ")),
    ("loader/compose-depends-on-profile-no-cycle.yaml", Loads),
    ("loader/compose-depends-on-self.yaml", Refused("dependency cycle detected: service1 -> ")),
    ("loader/compose-include-cycle.yaml", Refused("include cycle detected")),
    ("loader/compose-include.yaml", Loads),
    ("loader/compose-test-extends-with-context-url-imported.yaml", Loads),
    ("loader/compose-test-extends-with-context-url.yaml", Loads),
    ("loader/compose-test-extends.yaml", Loads),
    ("loader/compose-test-with-version.yaml", Loads),
    ("loader/empty.yaml", Refused("empty compose file")),
    ("loader/extends/base.yaml", Loads),
    ("loader/extends/interpolated.yaml", Loads),
    ("loader/extends/nested.yaml", Loads),
    ("loader/extends/ports.yaml", Loads),
    ("loader/extends/reset.yaml", Loads),
    ("loader/extends/sibling.yaml", Loads),
    ("loader/extends/withdir/compose.yaml", Loads),
    ("loader/include/compose.yaml", Loads),
    ("loader/include/project-directory.yaml", Loads),
    ("loader/remote/compose.yaml", Loads),
    ("loader/remote/cycle/compose.yaml", Refused("Circular reference")),
    ("loader/remote/nested/compose.yaml", Loads),
    ("loader/subdir/compose-test-extends-imported.yaml", Loads),
];

/// Where the result differs, and why.
const DEPARTURES: [(&str, &str); 4] = [
    (
        "loader/compose-depends-on-profile-no-cycle.yaml",
        "its text is that of the file before it, which has a cycle",
    ),
    ("loader/remote/cycle/compose.yaml", "nothing is loaded over the network"),
    ("loader/remote/nested/compose.yaml", "nothing is loaded over the network"),
    ("dotenv/custom.format", "there are no formats of variables but the usual one"),
];

/// Cases that other tests check exactly: templates, lines and files with variables, merges. Each of
/// those tests counts its own.
const HELD_ELSEWHERE: usize = 67 + 47 + 8 + 13 + 60;

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_every_case_of_the_specification_is_as_stated_except_one_in_twenty() {
    let departs = |file: &str| DEPARTURES.iter().any(|(departure, _)| *departure == file);
    for (file, stated) in FILES {
        let (dir, name) = file.rsplit_once('/').unwrap();
        let loaded = spec_with(dir, &[name], &[("TEST", "x")]);
        let as_stated = match (&loaded, stated) {
            (Ok(_), Loads) => true,
            (Err(error), Refused(words)) => error.message.contains(words),
            _ => false,
        };
        let seen = loaded.map(|_| "loads").map_err(|error| error.message);
        assert_eq!(as_stated, !departs(file), "{file}: {seen:?}");
    }
    let all = FILES.len() + HELD_ELSEWHERE + 1;
    assert!(DEPARTURES.len() * 20 <= all, "{} of {all} depart", DEPARTURES.len());
}

/// A file that the table does not have proves nothing.
#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_every_file_of_the_specification_is_counted() {
    // Parts of others, which mean nothing by themselves.
    const PARTS: [&str; 9] = [
        "loader/combined/dir/extended.yaml",
        "loader/combined/dir/included.yaml",
        "loader/extends/depends_on.yaml",
        "loader/extends/withdir/dir/base.yaml",
        "loader/extends/withdir/dir/compose.yaml",
        "loader/include/dir/compose.yaml",
        "loader/include/included.yaml",
        "loader/remote/cycle/compose-cycle.yaml",
        "loader/remote/nested/compose-nested.yaml",
    ];
    let mut dirs = vec!["cli".to_owned(), "loader".to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(data(&dir)).unwrap() {
            let entry = entry.unwrap();
            let path = format!("{dir}/{}", entry.file_name().to_str().unwrap());
            if entry.file_type().unwrap().is_dir() {
                dirs.push(path);
            } else if path.ends_with(".yaml") {
                let known = FILES.iter().any(|(file, _)| *file == path);
                assert!(known != PARTS.contains(&path.as_str()), "{path}");
            }
        }
    }
}

#[test]
#[ignore = "needs SKEP_COMPOSE_CORPUS"]
fn corpus_dockers_full_example_is_printed_as_by_docker() {
    let working_dir = format!("{}/docker-cli", root());
    let read = |name| fs::read_to_string(format!("{working_dir}/full-example.{name}")).unwrap();
    // Docker drops the host addresses of ports; Skep keeps them.
    let text = &read("yml").replace("\"127.0.0.1:", "\"");
    let expected = read("expected.yaml").replace("/PROJECT", &working_dir);
    let options = Options { working_dir, home: Some("/home/foo".to_owned()), ..Options::default() };
    let loaded = load(&[SourceFile { name: "full-example.yml", text }], &options, &Disk).unwrap();
    assert_eq!(print(&loaded.project), expected);
}
