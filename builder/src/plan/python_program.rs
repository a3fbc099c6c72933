//! What a project's program does between creating its app and starting a server. Importing the app
//! skips that work. The first row that applies decides.
//!
//! | the program | Skep |
//! |---|---|
//! | starts the server whenever it is imported | runs the program |
//! | only starts the server, or the app is in `wsgi.py` or `asgi.py` | imports the app |
//! | adds routes, or only creates its tables | runs the program, if it knows the command |
//! | does other work with the app, and none of it is [`UNSUITED`] | the same |
//! | does other work in a function, with the app of a factory and without `debug=True` | the same |
//! | does other work, which may be only for development | imports the app, and warns; work with the app stops the build |

use std::collections::BTreeSet;

use super::python::{self, Entry};
use super::requirements;
use crate::diagnostics::{Origin, Report, warnings};
use crate::facts::Facts;
use crate::formats::python::{MAIN, Statement, has_word, statements};

/// Beside the usual modules, the files that are meant to start an app.
const PROGRAMS: [&str; 5] = ["__main__", "cli", "run", "serve", "start"];
const ROUTE_CALLS: [&str; 12] = [
    "@app.",
    ".add_api_route(",
    ".add_middleware(",
    ".add_resource(",
    ".add_route(",
    ".add_url_rule(",
    ".include_router(",
    ".init_app(",
    ".mount(",
    ".register_blueprint(",
    ".route(",
    ".wsgi_app = ",
];
/// A function with such a name adds routes to the app that it gets, and so does importing such a module.
const ROUTE_WORDS: [&str; 4] = ["blueprint", "register", "routes", "views"];
/// A statement that begins with one of these does not change the app.
const IDLE_STARTS: &str = "@|app.debug|async |def |elif |else:|except |except:|exit(|finally:|for |\
    from |global |if |import |parser.|raise |return|sys.|try:|with ";
/// The starts of a docstring, and of the statements that only write to a log.
const REPORTS: &str = "\"|app.logger.|log.|log(|logg|print(|server.log.|worker.log.";
/// Skep does not choose to run a program with these, which debug, delete data or listen on their own sockets.
const UNSUITED: [&str; 4] = [".drop_all(", "Debug", "Server((", "socketio.run("];
/// These run a server that another statement has created.
const SERVING_CALLS: [&str; 4] = [".serve(", ".serve_forever(", ".server_close(", "server.run("];
/// A program with one of these may need arguments before it starts its server.
const ARGUMENT_SIGNS: [&str; 5] =
    ["add_subparsers(", "click", "required=True", "sys.argv", "typer"];

struct Work {
    /// Of its first statement.
    origin: Origin,
    /// The command that does it, if the app needs that.
    launcher: Option<Vec<String>>,
    /// The app's own program does it with the app.
    sets_up: bool,
}

/// Has the program run, if the app is incomplete without it.
pub(super) fn complete(facts: &Facts, entry: Entry, target: Option<&str>) -> Entry {
    let for_work = || skipped_work(facts, &entry, target)?.launcher;
    match unguarded_program(facts, &entry).or_else(for_work) {
        Some(launcher) => Entry { launcher, needs_launcher: true, ..entry },
        None => entry,
    }
}

/// The command of the app's own file, if importing that would never return.
fn unguarded_program(facts: &Facts, entry: &Entry) -> Option<Vec<String>> {
    let file = entry.file(facts).filter(|file| python::starts_server(facts, file))?;
    let text = facts.text(&file)?;
    let serves = |statement: &Statement| {
        let line = text.lines().nth(statement.line - 1).unwrap_or_default();
        // Not in a block, a condition, an assignment or another call.
        let callee = line.split('(').next().unwrap_or_default();
        let is_plain = callee.chars().all(|it| it.is_alphanumeric() || "._".contains(it));
        is_plain
            && (python::has_server_call(&format!("{callee}(")) || line.starts_with("serve(app"))
    };
    let is_unguarded = entry.launcher.is_empty() && statements(&text).iter().any(serves);
    command_of(&file, &entry.root).filter(|_| is_unguarded)
}

/// Whether the program in the app's own file must run for the app to be complete.
pub(super) fn builds_app(facts: &Facts, entry: &Entry) -> bool {
    let file = entry.file(facts).unwrap_or_default();
    Program::read(facts, entry, &file).is_some_and(|it| it.builds_app() || it.set_up().is_some())
}

/// `origin` is that of the entry. A Procfile or a target that names the app leaves no doubt.
pub(super) fn warn(
    facts: &Facts,
    (entry, origin): (&Entry, &Origin),
    target: &str,
    report: &mut Report,
) {
    let target = Some(target.trim_start_matches("python:")).filter(|it| !it.is_empty());
    let is_found = match origin {
        Origin::File { name, .. } => name.ends_with(".py"),
        _ => target.is_some(),
    };
    let work = is_found.then(|| skipped_work(facts, entry, target)).flatten();
    if let (Some(work), Some(app)) = (work, &entry.app) {
        let fact = format!("this line does not run, because Skep imports `{app}` and serves that");
        let fix = format!("set the target to the program's command, or to `{app}` to skip that");
        let effect = if work.sets_up { warnings::NO_SETUP } else { warnings::SKIPPED };
        report.unknown(&work.origin, fact, effect.with_fix(fix));
    }
}

fn skipped_work(facts: &Facts, entry: &Entry, target: Option<&str>) -> Option<Work> {
    let (module, _) = entry.app.as_ref()?.split_once(':')?;
    let is_for_servers = module.ends_with("wsgi") || module.ends_with("asgi");
    let is_named = target.is_some_and(|it| it.contains([':', ' ']));
    if is_for_servers || is_named || !entry.launcher.is_empty() {
        return None;
    }
    let own = entry.file(facts)?;
    let others = python::source_paths(facts).filter_map(|path| path.to_str());
    let others = others.filter(|file| target.is_none() && *file != own);
    let found = [own.as_str()].into_iter().chain(others).filter_map(|file| {
        let program = Program::read(facts, entry, file)?;
        let set_up = program.set_up();
        let origin = Origin::line(file, set_up.or_else(|| program.work().next())?.line);
        let is_suited = !program.work().any(is_unsuited);
        let is_needed = program.builds_app() || (set_up.is_some() && is_suited);
        let runs = is_needed && !program.may_need_arguments();
        let launcher = runs.then(|| program.command(facts, entry)).flatten();
        let sets_up = set_up.is_some() && (program.has_app || is_usual(file));
        Some(Work { origin, launcher, sets_up })
    });
    found.min_by_key(|work| (work.launcher.is_none(), !work.sets_up))
}

/// A file that starts a server for the app.
struct Program<'a> {
    file: &'a str,
    /// The name of the app or its factory.
    name: &'a str,
    is_factory: bool,
    /// Whether importing the app runs its top level.
    has_app: bool,
    statements: Vec<Statement>,
    /// The index of the statement that starts the server.
    server: usize,
}

impl<'a> Program<'a> {
    fn read(facts: &Facts, entry: &'a Entry, file: &'a str) -> Option<Self> {
        let (module, name) = entry.app.as_ref()?.split_once(':')?;
        let (name, is_factory) = (name.trim_end_matches("()"), name.ends_with(')'));
        let text = facts.text(file).filter(|text| python::has_server_call(text))?;
        let statements = statements(&text);
        let server = statements.iter().position(|it| python::has_server_call(&it.code))?;
        let imports_app = |code: &str| {
            let import = code.strip_prefix("from ").and_then(|it| it.split_once(" import "));
            import.is_some_and(|(from, names)| {
                let is_near = module.split('.').any(|part| has_word(from, part));
                (is_near || from.starts_with('.')) && has_word(names, name)
            }) || code.contains(&format!("{module}.{name}"))
        };
        let has_app = entry.file(facts).is_some_and(|own| own == file);
        let is_related = has_app || statements.iter().any(|it| imports_app(&it.code));
        is_related.then_some(Self { file, name, is_factory, has_app, statements, server })
    }

    /// The statements that run only in the program and may change the app.
    fn work(&self) -> impl Iterator<Item = &Statement> {
        let mut blocks = BTreeSet::from([MAIN, self.statements[self.server].block.as_str()]);
        blocks.extend((!self.has_app).then_some(""));
        // A server at the top level of the app's own file starts when that is imported.
        blocks.retain(|block| !(self.has_app && block.is_empty()));
        let blocks = self.with_callees(blocks);
        let skipped = self.statements.iter().filter(move |it| blocks.contains(it.block.as_str()));
        skipped.filter(move |it| adds_routes(&it.code) || !self.is_idle(&it.code))
    }

    /// The first of them that names the app.
    fn set_up(&self) -> Option<&Statement> {
        self.work().find(|it| self.names_app(&it.code) && !is_unsuited(it))
    }

    /// Other than to read its settings.
    fn names_app(&self, code: &str) -> bool {
        let rest = code.replace("app.config", "");
        code.starts_with("app.") || has_word(&rest, "app") || has_word(&rest, self.name)
    }

    /// Adds the file's functions that the blocks call, except the factory.
    fn with_callees<'s>(&'s self, mut blocks: BTreeSet<&'s str>) -> BTreeSet<&'s str> {
        loop {
            let callers = self.statements.iter().filter(|it| blocks.contains(it.block.as_str()));
            let called = Vec::from_iter(callers.flat_map(|it| self.functions_in(&it.code)));
            if called.iter().all(|name| blocks.contains(name)) {
                return blocks;
            }
            blocks.extend(called);
        }
    }

    fn functions_in(&self, code: &str) -> BTreeSet<&str> {
        let names = BTreeSet::from_iter(self.statements.iter().map(|it| it.block.as_str()));
        let is_called = |name: &&str| has_word(code, name) && code.contains(&format!("{name}("));
        names
            .into_iter()
            .filter(|it| !it.is_empty() && *it != self.name)
            .filter(is_called)
            .collect()
    }

    fn is_idle(&self, code: &str) -> bool {
        let is_name = |it: &str| it.chars().all(|c| c.is_alphanumeric() || "_,: ".contains(c));
        let value =
            code.split_once('=').filter(|(target, _)| is_name(target)).map(|it| it.1.trim());
        if python::has_server_call(code) || code.contains(".Config(") || code.contains(" Config(") {
            return !wraps_app(code);
        }
        match value {
            Some(value) if has_word(value, self.name) => {
                value.ends_with(&format!("{}()", self.name))
            }
            Some(value) => !has_word(value, "app"),
            None => {
                // A block's body may follow on the same line.
                let body = code.split_once(": ").unwrap_or_default().1;
                (IDLE_STARTS.split('|').any(|it| code.starts_with(it)) && !self.names_app(body))
                    || only_reports(code)
                    || SERVING_CALLS.iter().any(|call| code.contains(call))
                    || !self.functions_in(code).is_empty()
            }
        }
    }

    fn builds_app(&self) -> bool {
        let server = &self.statements[self.server];
        let is_in_function = !["", MAIN].contains(&server.block.as_str());
        let is_unusual = self.is_factory && is_in_function && !server.code.contains("debug=True");
        let creates_tables = |it: &Statement| it.code.contains(".create_all(");
        let is_for_tables =
            |it: &Statement| creates_tables(it) || it.code.contains(".app_context()");
        self.work().any(|it| is_unusual || adds_routes(&it.code))
            || (self.work().any(creates_tables) && self.work().all(is_for_tables))
    }

    fn may_need_arguments(&self) -> bool {
        self.statements.iter().any(|it| ARGUMENT_SIGNS.iter().any(|sign| it.code.contains(sign)))
    }

    /// The console script or file that reaches the server.
    fn command(&self, facts: &Facts, entry: &Entry) -> Option<Vec<String>> {
        let (root, block) = (&entry.root, self.statements[self.server].block.as_str());
        let reaches = |start: &str| self.with_callees(BTreeSet::from([start])).contains(block);
        let is_own = |module: &str| {
            python::module_file(facts, root, module).is_some_and(|file| file == self.file)
        };
        let mut scripts = requirements::own_scripts(facts, root).into_iter();
        let script = scripts.find(|(_, to)| {
            to.split_once(':').is_some_and(|(module, function)| is_own(module) && reaches(function))
        });
        if let Some((name, _)) = script {
            return Some(vec![name]);
        } else if reaches(MAIN) || reaches("") {
            return command_of(self.file, root).filter(|_| self.has_app || is_usual(self.file));
        }
        let calls_it = |file: &&str| {
            let statements = statements(&facts.text(file).unwrap_or_default());
            let imports =
                |it: &Statement| it.code.starts_with("from ") && has_word(&it.code, block);
            let calls = |it: &Statement| {
                ["", MAIN].contains(&it.block.as_str()) && it.code.contains(&format!("{block}()"))
            };
            statements.iter().any(imports) && statements.iter().any(calls)
        };
        let files = python::source_paths(facts).filter_map(|path| path.to_str());
        command_of(files.filter(|file| is_usual(file)).find(calls_it)?, root)
    }
}

pub(super) fn only_reports(code: &str) -> bool {
    code == "pass" || REPORTS.split('|').any(|start| code.starts_with(start))
}

fn is_unsuited(statement: &Statement) -> bool {
    UNSUITED.iter().any(|sign| statement.code.contains(sign))
}

fn adds_routes(code: &str) -> bool {
    let gets_app = ["(app)", "(app,"].iter().any(|argument| code.contains(argument));
    let imported = code.strip_prefix("import ").or_else(|| Some(code.split_once(" import ")?.1));
    ROUTE_CALLS.iter().any(|call| code.contains(call))
        || (gets_app && ROUTE_WORDS.iter().any(|word| code.contains(word)))
        || imported.is_some_and(|names| ROUTE_WORDS[2..].iter().any(|word| has_word(names, word)))
}

/// Whether a server's argument is itself a call with the app.
fn wraps_app(code: &str) -> bool {
    let calls = code.match_indices("(app").map(|(at, _)| &code[..at]);
    let mut wrappers = calls.filter(|before| before.contains('('));
    wrappers.any(|before| !["Config", "run", "serve"].iter().any(|name| before.ends_with(name)))
}

fn is_usual(file: &str) -> bool {
    let stem = file.rsplit('/').next().unwrap_or(file).trim_end_matches(".py");
    python::MODULES.contains(&stem) || PROGRAMS.contains(&stem)
}

fn command_of(file: &str, root: &str) -> Option<Vec<String>> {
    let file = file.strip_prefix(root)?;
    let module = python::module_name(file.strip_prefix("src/").unwrap_or(file));
    let words = match module.contains('.') {
        true if module.ends_with("__init__") => return None,
        true => vec!["python", "-m", module.trim_end_matches(".__main__")],
        false => vec!["python", file],
    };
    Some(words.into_iter().map(str::to_owned).collect())
}
