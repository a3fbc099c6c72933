//! Finds a project's entry point. The first row that names an existing file decides.
//!
//! | source | example |
//! |---|---|
//! | the build's target | `src/api.ts`, `worker` |
//! | `main` in Wrangler's configuration | `main = "src/index.ts"` |
//! | the script `start`, then `dev` | `node ./bin/www`, `tsx watch src/index.ts` |
//! | `main` in package.json | `server.js` |
//! | a usual name | `index.js`, `src/app.ts` |
//!
//! In a directory with index.html, the last two rows apply only to a file that looks like a server.
//!
//! A compiler's output, such as `dist/index.js`, stands for its TypeScript source, because the
//! output may be stale.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs};

use crate::error::{CliError, CliResult};
use crate::toolchain::package::Package;
use crate::toolchain::server::is_server_source;
use crate::toolchain::site::INDEX;

const EXTENSIONS: [&str; 8] = ["ts", "tsx", "mts", "cts", "js", "mjs", "cjs", "jsx"];
const USUAL_NAMES: [&str; 5] = ["server", "index", "main", "app", "worker"];
const RUNNERS: [&str; 6] = ["node", "nodemon", "tsx", "ts-node", "ts-node-dev", "bun"];
/// Their next word is a file, but not the program.
const FLAGS_WITH_FILE: [&str; 6] =
    ["-r", "--require", "--import", "--loader", "--env-file", "--config"];
/// Scripts for the developer's machine, also with a suffix such as `:watch`.
const TOOL_SCRIPTS: [&str; 6] = ["build", "dev", "lint", "postinstall", "prepare", "test"];

/// What to bundle. Paths are relative to the project.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) file: String,
    /// The file and arguments of each script that a task can run.
    pub(super) scripts: BTreeMap<String, Vec<String>>,
    pub(super) dependencies: Vec<String>,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_typed = self.file.rsplit_once('.').is_some_and(|(_, end)| end.contains("ts"));
        write!(f, "{}, {}", if is_typed { "TypeScript" } else { "JavaScript" }, self.file)
    }
}

/// Returns `None` if the project, or the entry point that the user names, is not JavaScript.
pub(crate) fn detect(project: &Path, entry: Option<&str>) -> CliResult<Option<Entry>> {
    let package = Package::read(project)?;
    let file = match entry {
        Some(name) => chosen(project, name)?,
        None => declared(project, &package).or_else(|| implied(project, &package)),
    };
    let scripts = package
        .scripts()
        .filter(|(name, _)| !TOOL_SCRIPTS.iter().any(|tool| name.split(':').next() == Some(*tool)))
        .filter_map(|(name, script)| {
            // A task has no shell.
            let script =
                Some(script).filter(|it| !it.contains(['&', '|', ';', '$', '"', '\'', '>']))?;
            RUNNERS.contains(&script.split(' ').next()?).then_some(())?;
            Some((name.to_owned(), program(project, script)?))
        })
        .collect();
    let dependencies = package.dependencies().map(str::to_owned).collect();
    Ok(file.map(|file| Entry { file, scripts, dependencies }))
}

fn chosen(project: &Path, name: &str) -> CliResult<Option<String>> {
    let file = existing(project, name);
    if file.is_none() && name.rsplit_once('.').is_some_and(|(_, end)| EXTENSIONS.contains(&end)) {
        return Err(CliError::new(format!(
            "the entry point {name} is not a file in {}",
            project.display()
        ))
        .hint(
            "set `build.target` or --target to a path within the project, such as src/index.ts",
        ));
    }
    Ok(file)
}

fn declared(project: &Path, package: &Package) -> Option<String> {
    let wrangler = |name: &str| {
        let text = fs::read_to_string(project.join(name)).ok()?;
        // One reading fits TOML, and JSON with comments.
        text.split(['\n', '{', ',']).find_map(|member| {
            let (key, value) = member.split_once([':', '='])?;
            let value = value.split(['"', '\'']).nth(1)?;
            (key.trim().trim_matches('"') == "main").then(|| source_of(project, value))?
        })
    };
    let script = |name: &str| {
        let last = package.script(name)?.rsplit("&&").next()?;
        program(project, last)?.into_iter().next()
    };
    ["wrangler.jsonc", "wrangler.json", "wrangler.toml"]
        .into_iter()
        .find_map(wrangler)
        .or_else(|| ["start", "dev"].into_iter().find_map(script))
}

/// `npm init` sets `main` to any script that it finds, so that alone does not show a server.
fn implied(project: &Path, package: &Package) -> Option<String> {
    let main = package.main().filter(|name| {
        !name.contains(".config.") && !["Gruntfile.js", "gulpfile.js"].contains(name)
    });
    let main = main.and_then(|name| source_of(project, name));
    let is_started = package.script("start").is_some_and(|script| script.ends_with("node ."));
    let usual = USUAL_NAMES.iter().flat_map(|name| [(*name).to_owned(), format!("src/{name}")]);
    let usual = usual.filter_map(|stem| with_extension(project, &stem));
    main.clone()
        .into_iter()
        .chain(usual)
        .find(|name| {
            let file = Path::new(name);
            let is_in_site =
                file.ancestors().any(|parent| project.join(parent).join(INDEX).exists());
            !is_in_site
                || file.with_extension("").ends_with("server")
                || is_server_source(&project.join(file))
                || (is_started && main.as_ref() == Some(name))
        })
        .or_else(|| main.filter(|_| package.has_server()))
}

/// The file that a command line runs, followed by its arguments.
fn program(project: &Path, script: &str) -> Option<Vec<String>> {
    let words: Vec<&str> =
        script.split_whitespace().skip_while(|word| !RUNNERS.contains(word)).collect();
    let find = |suffix: &str| {
        (1..words.len()).filter(|at| !FLAGS_WITH_FILE.contains(&words[at - 1])).find_map(|at| {
            // `main` in package.json decides what `.` is.
            let word = Some(words[at].trim_end_matches('/')).filter(|word| *word != ".")?;
            let mut program = vec![source_of(project, &format!("{word}{suffix}"))?];
            program.extend(words[at + 1..].iter().map(|word| (*word).to_owned()));
            Some(program)
        })
    };
    find("").or_else(|| find("/index"))
}

fn source_of(project: &Path, name: &str) -> Option<String> {
    let source = || {
        let (directory, rest) = name.trim_start_matches("./").split_once('/')?;
        let stem = rest.trim_end_matches(".js");
        let sources = [format!("src/{stem}.ts"), format!("src/{stem}.tsx"), format!("{stem}.ts")];
        let found = sources.iter().find_map(|source| existing(project, source));
        found.filter(|_| ["dist", "build", "out", "lib"].contains(&directory))
    };
    source().or_else(|| existing(project, name))
}

/// The script of this name within the project. As in Node, the extension may be left out.
fn existing(project: &Path, name: &str) -> Option<String> {
    let name = name.trim_start_matches("./");
    if name.split('/').any(|part| matches!(part, "" | ".." | "node_modules")) {
        return None;
    }
    let path = project.join(name);
    let is_script = path.extension().is_none_or(|end| EXTENSIONS.iter().any(|known| end == *known));
    if is_script && path.is_file() { Some(name.to_owned()) } else { with_extension(project, name) }
}

fn with_extension(project: &Path, stem: &str) -> Option<String> {
    EXTENSIONS.iter().map(|end| format!("{stem}.{end}")).find(|file| project.join(file).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each file gets the same content.
    fn detect_in(files: &str, content: &str, entry: Option<&str>) -> CliResult<Option<Entry>> {
        let project = tempfile::tempdir()?;
        for file in files.split(' ').map(|file| project.path().join(file)) {
            fs::create_dir_all(file.with_file_name(""))?;
            fs::write(file, content)?;
        }
        detect(project.path(), entry)
    }

    #[test]
    fn the_first_source_that_names_a_file_decides() {
        let start =
            |script: &str| format!(r#"{{"main":"app.js","scripts":{{"start":"{script}"}}}}"#);
        for (files, content, expected) in [
            ("package.json app.js bin/www", start("node ./bin/www"), Some("bin/www")),
            ("package.json a.js b.js", start("A=1 node -r ./a.js b"), Some("b.js")),
            ("package.json dist/a.js src/a.ts", start("tsc && node dist/a.js"), Some("src/a.ts")),
            ("package.json api/index.js", start("node api/"), Some("api/index.js")),
            ("package.json a/index.js b.js", start("nodemon -w a b"), Some("b.js")),
            ("package.json app.js index.js", start("node ."), Some("app.js")),
            (
                "wrangler.toml w.ts index.js",
                "# main = 'index.js'\nmain = 'w.ts'".into(),
                Some("w.ts"),
            ),
            ("wrangler.jsonc w.ts", r#"{ "name": "a", "main": "w.ts" } // b"#.into(), Some("w.ts")),
            ("src/app.ts src/server.ts", String::new(), Some("src/server.ts")),
            ("index.html app.js", String::new(), None),
            ("index.html app.js", "import Koa from 'koa'".into(), Some("app.js")),
            ("package.json index.html app.js", start("serve"), None),
            ("package.json index.html app.js", start("node ."), Some("app.js")),
            ("package.json public/index.html app.js", start("serve"), Some("app.js")),
            ("package.json a.config.js", r#"{"main": "a.config.js"}"#.into(), None),
            ("app.py", String::new(), None),
        ] {
            let entry = detect_in(files, &content, None).expect("a valid project");
            assert_eq!(entry.map(|entry| entry.file).as_deref(), expected, "{files}");
        }
    }

    #[test]
    fn a_target_must_be_a_script_within_the_project() {
        let chosen = |name| detect_in("app.js job.ts app.py", "", Some(name));
        assert_eq!(chosen("job").expect("valid").expect("found").to_string(), "TypeScript, job.ts");
        assert!(matches!(chosen("app.py"), Ok(None)));
        assert!(chosen("missing.js").is_err());
        assert!(chosen("../app.js").is_err());
    }

    #[test]
    fn only_scripts_that_need_no_shell_are_kept() {
        let package = r#"{"scripts": {"seed": "tsx app.js --all", "build:css": "node app.js",
            "both": "node app.js && node app.js", "other": "A=1 node app.js"}}"#;
        let entry = detect_in("package.json app.js", package, None).expect("valid").expect("found");
        assert_eq!(serde_json::json!(entry.scripts).to_string(), r#"{"seed":["app.js","--all"]}"#);
    }
}
