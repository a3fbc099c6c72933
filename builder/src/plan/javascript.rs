//! Finds a JavaScript project's entry point. The first row that names an existing file decides.
//!
//! | source | example |
//! |---|---|
//! | the build's target | `src/api.ts`, `worker` |
//! | `main` in Wrangler's configuration | `main = "src/index.ts"` |
//! | the script `start` or `start:prod` | `node ./bin/www`, `fastify start app.js` |
//! | the server that a framework's build writes | `.output/server/index.mjs` |
//! | the script `dev` | `tsx watch src/index.ts` |
//! | `main` in package.json | `server.js` |
//! | a usual name | `index.js`, `src/app.ts` |
//!
//! In a directory with index.html, the last two rows apply only to a file that looks like a server.
//!
//! With a build script, a file such as `dist/index.js` need not exist yet. Without one, it stands for
//! its TypeScript source, because it may be stale.

use std::collections::BTreeMap;
use std::path::Path;

use skep_api::CollectMap;

use super::kind::App;
use super::launch::{self, Server, Step};
use super::project::Project;
use super::{framework, tools};
use crate::diagnostics::{Error, Origin, Result};
use crate::facts::Facts;
use crate::formats::names::INDEX;
use crate::formats::package::PACKAGE;

pub(super) const USUAL_NAMES: [&str; 5] = ["server", "index", "main", "app", "worker"];
const EXTENSIONS: [&str; 8] = ["ts", "tsx", "mts", "cts", "js", "mjs", "cjs", "jsx"];
pub(super) const RUNNERS: [&str; 6] = ["node", "nodemon", "tsx", "ts-node", "ts-node-dev", "bun"];
/// Their next word is a file, but not the program.
const FLAGS_WITH_FILE: [&str; 6] =
    ["-r", "--require", "--import", "--loader", "--env-file", "--config"];
const PRELOAD_FLAGS: [&str; 3] = ["-r", "--require", "--import"];
/// Skep translates TypeScript and keeps its line numbers, without these.
const HARMLESS_PRELOADS: [&str; 6] =
    ["@swc-node", "esbuild-register", "source-map-support", "ts-node", "tsconfig-paths", "tsx"];
/// The first part of a path that a build script writes.
const OUTPUT_DIRECTORIES: [&str; 6] = [".next", ".output", "build", "dist", "lib", "out"];
/// Where a package manager links the commands of packages.
const COMMANDS: &str = "node_modules/.bin/";
/// With these before its path, a preload is an env file. The second replaces the service's values.
const ENV_FILE: &str = "env-file:";
const ENV_OVERRIDE: &str = "env-override:";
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
/// A program that has a package start its server has one of these, and so does a handler.
const SERVER_WORDS: &str = "fetch: fetch(req default listen serve( Server PORT port: .start( .lift( bootstrap addEventListener";
/// Scripts for the developer's machine, also with a suffix such as `:watch`.
const TOOL_SCRIPTS: [&str; 6] = ["build", "dev", "lint", "postinstall", "prepare", "test"];

#[derive(Clone, Default)]
pub(crate) struct Options {
    pub(crate) arguments: Vec<String>,
    /// The modules and env files that are loaded before the program.
    pub(crate) preloads: Vec<String>,
    /// The commands before it that the build runs.
    pub(crate) generators: Vec<serde_json::Value>,
}

/// A script that a runner such as `node` starts.
pub(super) struct Program {
    pub(super) file: String,
    pub(super) options: Options,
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
    let built = || framework::find(facts).map(|(it, origin)| (it.entry.to_owned(), origin));
    let started = main.or_else(|| script(start_script(facts))).or_else(built);
    Ok(started.or_else(|| script("dev")).or_else(|| implied(facts)))
}

/// The script that starts the server in production. NestJS's and Angular's `start` are for development.
pub(super) fn start_script(facts: &Facts) -> &str {
    let start = facts.package.script("start").unwrap_or_default();
    let is_for_development = start.starts_with("nest ") || start.starts_with("ng ");
    let mut names = facts.package.scripts().map(|(name, _)| name);
    let other = names.find(|name| *name == "start:prod" || name.starts_with("serve:ssr"));
    other.filter(|_| is_for_development && facts.package.has_build()).unwrap_or("start")
}

/// Whether only the project's build script makes this program complete.
pub(super) fn is_output(facts: &Facts, file: &str) -> bool {
    let Some((top, _)) = file.split_once('/') else { return false };
    let is_ignored = facts.entry(Path::new(top)).is_some_and(|it| it.ignored.is_some());
    // Many projects keep sources in `lib`.
    let is_source = top == "lib" && !is_ignored && source_of(facts, file).as_deref() == Some(file);
    let is_named =
        OUTPUT_DIRECTORIES.contains(&top) || (top.starts_with("dist-") && !facts.has(top));
    let is_usual = (is_named && !is_source) || file.starts_with(COMMANDS);
    facts.package.has_build() && (is_usual || is_ignored && top != "node_modules")
}

/// The program of this name, which the build script may have to write first.
pub(super) fn program_of(facts: &Facts, name: &str) -> Option<String> {
    let name = name.trim_start_matches("./");
    if name.split('/').any(|part| matches!(part, "" | "..")) {
        return None;
    }
    let has_extension = name.rsplit_once('.').is_some_and(|(_, end)| EXTENSIONS.contains(&end));
    if name.starts_with("node_modules/") {
        return tools::package_of(facts, name).map(|_| name.to_owned());
    }
    let file = if has_extension { name.to_owned() } else { format!("{name}.js") };
    let is_script = has_extension || Path::new(name).extension().is_none();
    let is_built = is_script && !facts.has_directory(name) && is_output(facts, &file);
    if is_built { Some(file) } else { source_of(facts, name) }
}

/// What a script of package.json serves.
pub(super) fn script_server(facts: &Facts, name: &str) -> Option<(Result<Server, String>, Origin)> {
    let server = launch::server(facts, "", facts.package.script(name)?);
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
        let (words, _) = command(facts, &step).ok().filter(|_| is_plain)?;
        Some((name.to_owned(), words[1..].to_vec()))
    });
    runnable.collect_map()
}

/// A task's command for a step, and the options that have no effect.
pub(super) fn command(facts: &Facts, step: &Step) -> Result<(Vec<String>, Vec<String>), String> {
    let cannot = || Err(format!("Skep cannot run `{}` in a JavaScript image", step.shown()));
    let program = program(facts, step).unwrap_or_else(cannot)?;
    let Options { arguments, preloads, .. } = program.options;
    let preloads = preloads.into_iter().flat_map(|name| ["--import".to_owned(), name]);
    let words = ["node".to_owned()].into_iter().chain(preloads).chain([program.file]);
    Ok((words.chain(arguments).collect(), program.unused))
}

/// Whether nothing in the project could lead to a server, as in a bot. Either mistake fails the task.
pub(super) fn serves_nothing(facts: &Facts, entry: &str) -> bool {
    let is_script = |it: &&Path| EXTENSIONS.iter().any(|end| it.extension() == Some(end.as_ref()));
    let serves = |path: &Path| {
        let text = facts.text(path).unwrap_or_default();
        SERVER_WORDS.split(' ').any(|it| text.contains(it)) || facts.is_server_source(path)
    };
    facts.text(entry).is_some_and(|it| !it.trim().is_empty())
        && !facts.package.has_server()
        && ![entry.as_ref()].into_iter().chain(facts.paths().filter(is_script)).any(serves)
}

/// `None` if the step is not JavaScript.
pub(super) fn served(facts: &Facts, step: &Step) -> Option<Result<Server, String>> {
    // A server is reached whatever address it listens on.
    let is_address = |it: &str| ["-p", "--port", "-H", "--host", "--hostname"].contains(&it);
    let names = |words: &[&str]| {
        let all = launch::option_names(words.iter().copied()).into_iter();
        Vec::from_iter(all.filter(|name| !is_address(name) && name != "$PORT"))
    };
    let own = framework::find(facts).filter(|(it, _)| it.commands.contains(&step.program()));
    if let Some((framework, _)) = own.filter(|_| step.directory.is_empty()) {
        let unused = names(step.texts().get(2..).unwrap_or_default());
        return Some(Ok(Server::new(App::JavaScript(framework.entry.to_owned()), unused)));
    }
    Some(program(facts, step)?.map(|Program { file, mut options, mut unused }| {
        // No shell gives a variable its value, so it is left out together with its option.
        let words = &step.words[step.words.len() - options.arguments.len()..];
        let is_open = |at: usize| {
            let is_option = words[at].text.starts_with('-');
            words[at].is_expanded || is_option && words.get(at + 1).is_some_and(|it| it.is_expanded)
        };
        let (open, fixed): (Vec<_>, Vec<_>) = (0..words.len()).partition(|at| is_open(*at));
        unused.extend(names(&Vec::from_iter(open.iter().map(|at| words[*at].text.as_str()))));
        options.arguments = fixed.iter().map(|at| words[*at].text.clone()).collect();
        Server { options, ..Server::new(App::JavaScript(file), unused) }
    }))
}

/// `None` if the step is not JavaScript.
pub(super) fn program(facts: &Facts, step: &Step) -> Option<Result<Program, String>> {
    let after = |length: usize| Step { words: step.words[length..].to_vec(), ..step.clone() };
    let (file, length) = match (step.program(), &step.texts()[1..]) {
        ("dotenv", ["-e", file, "--", _, ..]) => (*file, 4),
        ("dotenv", ["--", _, ..]) => (".env", 2),
        ("dotenvx", ["run", "--", _, ..]) => (".env", 3),
        ("env-cmd", ["-f" | "--file", file, _, ..]) => (*file, 3),
        ("env-cmd", [_, ..]) => (".env", 1),
        // Without a script of that name, they run a package's command.
        ("yarn" | "pnpm", ["run", _, ..]) => return direct_program(facts, &after(2)),
        ("yarn" | "pnpm", [_, ..]) => return direct_program(facts, &after(1)),
        _ => return direct_program(facts, step),
    };
    let inner = super::follow::unwrapped(after(length));
    let is_code = file.ends_with("js") || file.ends_with(".json");
    if is_code || inner.words.is_empty() || inner.variables.len() > step.variables.len() {
        return None;
    }
    Some(direct_program(facts, &inner)?.map(|mut found| {
        let start = if step.program() == "env-cmd" { ENV_OVERRIDE } else { ENV_FILE };
        found.options.preloads.insert(0, format!("{start}{}{file}", step.directory));
        found
    }))
}

fn direct_program(facts: &Facts, step: &Step) -> Option<Result<Program, String>> {
    let (directory, mut words) = (step.directory.as_str(), step.texts());
    let own = source_of(facts, &launch::in_project(directory, words[0]));
    let has_node =
        |file: &String| facts.text(file).is_some_and(|it| it.lines().take(1).any(is_node));
    // TypeORM's variants only start its own command again, with a loader for TypeScript.
    let name =
        if step.program().starts_with("typeorm-ts-node-") { "typeorm" } else { step.program() };
    let command = format!("{COMMANDS}{name}");
    if own.as_ref().is_some_and(has_node) {
        words.insert(0, "node");
    } else if directory.is_empty()
        && program_of(facts, &command).is_some()
        && !tools::exceeds_stand_in(facts, step)
    {
        words.splice(..1, ["node", &command]);
    } else if !RUNNERS.contains(&step.program()) {
        return None;
    }
    if !directory.is_empty() && facts.has(format!("{directory}{PACKAGE}")) {
        return Some(Err(format!(
            "{directory} is a project of its own; make it the build context"
        )));
    }
    // Without a script, it runs the package's `main`.
    if step.program() == "nodemon" && words[1..].iter().all(|word| word.starts_with('-')) {
        words.push(".");
    }
    let found = find_file(facts, directory, &words);
    let Some((at, file)) = found.filter(|(at, _)| are_options(&words[..*at])) else {
        return Some(Err(format!("`{}` names no script of the project", step.shown())));
    };
    let (preloads, others) = split_preloads(&words[1..at]);
    let mut unused = launch::option_names(others);
    unused.extend((!directory.is_empty()).then(|| format!("cd {directory}")));
    let mut arguments = Vec::from_iter(words[at + 1..].iter().map(|word| (*word).to_owned()));
    // These also take options after the file, up to that word.
    let end = arguments.iter().position(|it| it == "--");
    if let Some(end) = end.filter(|_| ["nodemon", "ts-node-dev"].contains(&step.program())) {
        arguments.remove(end);
    }
    Some(Ok(Program {
        file,
        options: Options { arguments, preloads, generators: Vec::new() },
        unused,
    }))
}

/// The modules that a runner's options load first, and the options that have no effect.
fn split_preloads<'a>(options: &[&'a str]) -> (Vec<String>, Vec<&'a str>) {
    let (mut preloads, mut others, mut words) = (Vec::new(), Vec::new(), options.iter().copied());
    while let Some(word) = words.next() {
        let (flag, value) = word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
        if PRELOAD_FLAGS.contains(&flag) {
            let is_needed =
                |it: &&str| !HARMLESS_PRELOADS.contains(&it.split('/').next().unwrap_or(it));
            preloads.extend(value.or_else(|| words.next()).filter(is_needed).map(str::to_owned));
        } else if ["--env-file", "--env-file-if-exists"].contains(&flag) {
            preloads.extend(value.or_else(|| words.next()).map(|it| format!("{ENV_FILE}{it}")));
        } else if !HARMLESS_OPTIONS.contains(&word) {
            others.push(word);
        }
    }
    (preloads, others)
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

/// The position and path of the file that the runner in `words[0]` starts.
fn find_file(facts: &Facts, directory: &str, words: &[&str]) -> Option<(usize, String)> {
    let find = |suffix: &str| {
        (1..words.len()).filter(|at| !FLAGS_WITH_FILE.contains(&words[at - 1])).find_map(|at| {
            let file = match launch::in_project(directory, words[at].trim_end_matches('/')).as_str()
            {
                "." => main(facts).or_else(|| source_of(facts, "index")),
                path => program_of(facts, &format!("{path}{suffix}")),
            };
            Some((at, file?))
        })
    };
    find("").or_else(|| find("/index"))
}

fn chosen(facts: &Facts, name: &str) -> Result<Option<String>> {
    let built = || program_of(facts, name).filter(|file| is_output(facts, file));
    let file = existing(facts, name).or_else(built);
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
    main.clone()
        .into_iter()
        .chain(usual_files(facts).map(|file| (file.clone(), Origin::file(file))))
        .find(|(name, _)| {
            let file = Path::new(name);
            !file.ancestors().any(|parent| facts.has(parent.join(INDEX)))
                || file.with_extension("").ends_with("server")
                || facts.is_server_source(file)
        })
        .or_else(|| main.filter(|_| facts.package.has_server()))
}

fn usual_files(facts: &Facts) -> impl Iterator<Item = String> {
    let stems = USUAL_NAMES.into_iter().flat_map(|name| [name.to_owned(), format!("src/{name}")]);
    stems.filter_map(move |stem| with_extension(facts, &stem))
}

/// The files that may be the entry point.
pub(super) fn targets(facts: &Facts) -> Vec<String> {
    let near = facts.paths().filter(|path| path.components().count() <= 2);
    let mut servers = Vec::from_iter(near.filter_map(|path| existing(facts, path.to_str()?)));
    servers.retain(|file| !file.contains("test") && facts.is_server_source(file));
    servers.into_iter().chain(main(facts)).chain(usual_files(facts)).collect()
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
