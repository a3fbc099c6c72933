//! Finds a JavaScript project's entry point. The first row that names an existing file decides.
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

use super::kind::App;
use super::launch::{self, Server, Step};
use super::project::Project;
use crate::diagnostics::{Error, Origin, Result};
use crate::facts::Facts;
use crate::formats::names::INDEX;
use crate::formats::package::PACKAGE;

pub(super) const USUAL_NAMES: [&str; 5] = ["server", "index", "main", "app", "worker"];
const EXTENSIONS: [&str; 8] = ["ts", "tsx", "mts", "cts", "js", "mjs", "cjs", "jsx"];
const RUNNERS: [&str; 6] = ["node", "nodemon", "tsx", "ts-node", "ts-node-dev", "bun"];
/// Their next word is a file, but not the program.
const FLAGS_WITH_FILE: [&str; 6] =
    ["-r", "--require", "--import", "--loader", "--env-file", "--config"];
/// They ask for what Skep does anyway, or concern only development.
const HARMLESS_OPTIONS: [&str; 7] = [
    "run",
    "watch",
    "--watch",
    "--hot",
    "--enable-source-maps",
    "--experimental-strip-types",
    "--transpile-only",
];
/// Scripts for the developer's machine, also with a suffix such as `:watch`.
const TOOL_SCRIPTS: [&str; 6] = ["build", "dev", "lint", "postinstall", "prepare", "test"];

/// A script that a runner such as `node` starts.
pub(super) struct Program {
    pub(super) file: String,
    pub(super) arguments: Vec<String>,
    /// The runner's options, which have no effect.
    pub(super) unused: Vec<String>,
}

/// Returns `None` if the project, or the entry point that the user names, is not JavaScript.
pub(super) fn detect(
    project: &Project<'_>,
    entry: Option<&str>,
) -> Result<Option<(String, Origin)>> {
    let facts = project.facts;
    if let Some(name) = entry {
        return Ok(chosen(facts, name)?.map(|file| (file, Origin::Target)));
    }
    let script = |name: &str| match script_server(facts, name)? {
        (Ok(Server { app: App::JavaScript(file), .. }), origin) => Some((file, origin)),
        _ => None,
    };
    let main = project.wrangler.as_ref().and_then(|wrangler| wrangler.main(facts));
    Ok(main.or_else(|| ["start", "dev"].into_iter().find_map(script)).or_else(|| implied(facts)))
}

/// What a script of package.json serves.
pub(super) fn script_server(facts: &Facts, name: &str) -> Option<(Result<Server, String>, Origin)> {
    let script = facts.package.script(name)?;
    let before = facts.package.script(&format!("pre{name}"));
    let mut server = launch::server(facts, "", script);
    if let (Ok(server), Some(_)) = (&mut server, before) {
        server.skipped.insert(0, format!("the script `pre{name}`"));
    }
    Some((server, facts.package.origin(&["scripts", name])))
}

/// The file and arguments of each script that a task can run, which has no shell.
pub(super) fn scripts(facts: &Facts) -> BTreeMap<String, Vec<String>> {
    let is_tool =
        |name: &str| TOOL_SCRIPTS.iter().any(|tool| name.split(':').next() == Some(*tool));
    let scripts = facts.package.scripts().filter(|(name, _)| !is_tool(name));
    let runnable = scripts.filter_map(|(name, script)| {
        let [step] = <[Step; 1]>::try_from(launch::steps(facts, "", script).ok()?).ok()?;
        let is_plain = step.variables.is_empty() && !step.words.iter().any(|it| it.is_expanded);
        let Program { file, arguments, .. } = program(facts, &step).filter(|_| is_plain)?.ok()?;
        Some((name.to_owned(), [vec![file], arguments].concat()))
    });
    runnable.collect()
}

/// `None` if the step is not JavaScript.
pub(super) fn served(facts: &Facts, step: &Step) -> Option<Result<Server, String>> {
    Some(program(facts, step)?.map(|Program { file, arguments, mut unused }| {
        // A server gets no arguments, and is reached whatever address it listens on.
        let names = launch::option_names(arguments.iter().map(String::as_str));
        let is_address = |it: &String| ["-p", "--port", "--host", "$PORT"].contains(&it.as_str());
        unused.extend(names.into_iter().filter(|name| !is_address(name)));
        Server::new(App::JavaScript(file), unused)
    }))
}

/// `None` if the step is not JavaScript.
pub(super) fn program(facts: &Facts, step: &Step) -> Option<Result<Program, String>> {
    let (directory, mut words) = (step.directory.as_str(), step.texts());
    let own = source_of(facts, &launch::in_project(directory, words[0]));
    let has_node =
        |file: &String| facts.text(file).is_some_and(|it| it.lines().take(1).any(is_node));
    if own.as_ref().is_some_and(has_node) {
        words.insert(0, "node");
    } else if !RUNNERS.contains(&step.program()) {
        return None;
    }
    if !directory.is_empty() && facts.has(format!("{directory}{PACKAGE}")) {
        return Some(Err(format!(
            "{directory} is a project of its own; make it the build context"
        )));
    }
    let found = find_file(facts, directory, &words);
    let Some((at, file)) = found.filter(|(at, _)| are_options(&words[..*at])) else {
        return Some(Err(format!("`{}` names no script of the project", step.shown())));
    };
    let options = words[1..at].iter().copied().filter(|word| !HARMLESS_OPTIONS.contains(word));
    let mut unused = launch::option_names(options);
    unused.extend((!directory.is_empty()).then(|| format!("cd {directory}")));
    let arguments = words[at + 1..].iter().map(|word| (*word).to_owned()).collect();
    Some(Ok(Program { file, arguments, unused }))
}

/// Whether a runner is followed only by its own options, and not yet by a program.
fn are_options(words: &[&str]) -> bool {
    words.windows(2).all(|pair| {
        let (before, word) = (pair[0], pair[1]);
        let is_script = word.contains("node_modules")
            || word.rsplit_once('.').is_some_and(|(_, end)| EXTENSIONS.contains(&end));
        let is_value = before.starts_with('-') && !before.contains('=') && !is_script;
        let is_code = words[0].ends_with("node")
            && ["-e", "--eval", "-p", "--print", "--test"].contains(&word);
        !is_code
            && (word.starts_with('-')
                || is_value
                || FLAGS_WITH_FILE.contains(&before)
                || HARMLESS_OPTIONS.contains(&word))
    })
}

fn is_node(first_line: &str) -> bool {
    first_line.starts_with("#!") && first_line.contains("node")
}

/// A file that a runner starts somewhere in a line that is not understood.
pub(super) fn mentioned_file(facts: &Facts, line: &str) -> Option<String> {
    let words = line.rsplit("&&").next()?.split_whitespace().map(|it| it.trim_matches(['"', '\'']));
    let words = Vec::from_iter(words.skip_while(|word| !RUNNERS.contains(word)));
    Some(find_file(facts, "", &words)?.1)
}

/// The position and path of the file that the runner in `words[0]` starts.
fn find_file(facts: &Facts, directory: &str, words: &[&str]) -> Option<(usize, String)> {
    let find = |suffix: &str| {
        (1..words.len()).filter(|at| !FLAGS_WITH_FILE.contains(&words[at - 1])).find_map(|at| {
            let file = match launch::in_project(directory, words[at].trim_end_matches('/')).as_str()
            {
                "." => main(facts).or_else(|| source_of(facts, "index")),
                path => source_of(facts, &format!("{path}{suffix}")),
            };
            Some((at, file?))
        })
    };
    find("").or_else(|| find("/index"))
}

fn chosen(facts: &Facts, name: &str) -> Result<Option<String>> {
    let file = existing(facts, name);
    if file.is_none() && name.rsplit_once('.').is_some_and(|(_, end)| EXTENSIONS.contains(&end)) {
        let message = format!("the entry point {name} is not a file in {}", facts.root.display());
        return Err(Error::new(message).hint(
            "set `build.target` or --target to a path within the project, such as src/index.ts",
        ));
    }
    Ok(file)
}

fn main(facts: &Facts) -> Option<String> {
    let name = facts.package.get("main").as_str()?;
    let is_tool = name.contains(".config.") || ["Gruntfile.js", "gulpfile.js"].contains(&name);
    source_of(facts, name).filter(|_| !is_tool)
}

/// `npm init` sets `main` to any script that it finds, so that alone does not show a server.
fn implied(facts: &Facts) -> Option<(String, Origin)> {
    let main = main(facts).map(|file| (file, facts.package.origin(&["main"])));
    let usual = USUAL_NAMES.iter().flat_map(|name| [(*name).to_owned(), format!("src/{name}")]);
    let usual = usual.filter_map(|stem| with_extension(facts, &stem));
    main.clone()
        .into_iter()
        .chain(usual.map(|file| (file.clone(), Origin::file(file))))
        .find(|(name, _)| {
            let file = Path::new(name);
            !file.ancestors().any(|parent| facts.has(parent.join(INDEX)))
                || file.with_extension("").ends_with("server")
                || facts.is_server_source(file)
        })
        .or_else(|| main.filter(|_| facts.package.has_server()))
}

/// The script of this name, or the TypeScript that it is compiled from.
pub(super) fn source_of(facts: &Facts, name: &str) -> Option<String> {
    let source = || {
        let (directory, rest) = name.trim_start_matches("./").split_once('/')?;
        let stem = rest.trim_end_matches(".js");
        let sources = [format!("src/{stem}.ts"), format!("src/{stem}.tsx"), format!("{stem}.ts")];
        let found = sources.iter().find_map(|source| existing(facts, source));
        found.filter(|_| ["dist", "build", "out", "lib"].contains(&directory))
    };
    source().or_else(|| existing(facts, name))
}

/// The script of this name within the project. As in Node, the extension may be left out.
fn existing(facts: &Facts, name: &str) -> Option<String> {
    let name = name.trim_start_matches("./");
    if name.split('/').any(|part| matches!(part, "" | ".." | "node_modules")) {
        return None;
    }
    let is_known = |end: &std::ffi::OsStr| EXTENSIONS.iter().any(|known| end == *known);
    match Path::new(name).extension().is_none_or(is_known) && facts.has_file(name) {
        true => Some(name.to_owned()),
        false => with_extension(facts, name),
    }
}

fn with_extension(facts: &Facts, stem: &str) -> Option<String> {
    EXTENSIONS.iter().map(|end| format!("{stem}.{end}")).find(|file| facts.has_file(file))
}
