//! Follows a command through shells, scripts and wrappers to the programs that it starts.
//!
//! A reading without a [`Reading::doubt`] is exact: if its programs succeed, dash starts the same ones,
//! in that order, with those arguments, variables and directories. That holds for a closed grammar:
//!
//! - words whose variables are known, assignments, `export`, `unset`, `set`, `shift`, `cd` and `exec`;
//! - `;`, `&&`, `||`, `!`, `if`, `case`, `for`, groups, subshells and functions, if they depend only on
//!   such words, and on no program's failure;
//! - `sh -c`, a script, a sourced file, and a script of package.json;
//! - a loop that only sleeps until `nc` or `pg_isready` succeeds.
//!
//! Anything else raises the doubt, and the script must be executed. The reader then goes on through
//! every branch, but only to list the programs that may start.

mod commands;
mod conditions;
mod flow;
mod programs;
mod runners;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

pub(super) use self::programs::{is_routine, unwrapped};
use crate::diagnostics::{Error, Origin, Result};
use crate::facts::Facts;
use crate::formats::normalized;
use crate::formats::script::{self, SEPARATOR, UNKNOWN, Variables, Word};
use crate::formats::script_tree::Node;
use crate::plan::launch::Step;

/// Marks the refusal of an input that is past a limit.
pub(crate) const LIMIT_HINT: &str = "make the file smaller or simpler";

/// The name in the project and the text of the file at a path.
pub(super) type Scripts<'a> = &'a dyn Fn(&Path) -> Option<(String, String)>;
/// Decides an operator of `test` for a path, after these commands.
pub(super) type FileTest<'a> = &'a dyn Fn(&str, &Path, &[Command]) -> Option<bool>;

pub(super) type Members<'a> = &'a dyn Fn(&Path, &str) -> Option<(PathBuf, serde_json::Value)>;

/// Where a command would run.
#[derive(Clone, Copy)]
pub(super) struct World<'a> {
    pub(super) directory: &'a Path,
    /// `None` if the variables are unknown.
    pub(super) environment: Option<&'a Variables>,
    pub(super) scripts: Scripts<'a>,
    /// The project whose package.json is followed, and its directory.
    pub(super) package: Option<(&'a Facts, &'a Path)>,
    /// Finds a package by the working directory and a workspace's filter, which may be empty.
    pub(super) members: Option<Members<'a>>,
    /// Only a build knows its files. A path that fails there gives no image, so it does not count.
    pub(super) build: Option<FileTest<'a>>,
    /// Its `sh` knows `[[` and `==`, unlike dash.
    pub(super) has_bash: bool,
}

/// What a script does with a program's result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Usage {
    /// A failure ends the script.
    #[default]
    Fatal,
    /// A failure skips the commands that are chained to it.
    Chained,
    Ignored,
    /// A loop repeats it until it succeeds.
    Awaited,
    /// Its status or output decides what happens.
    Examined,
}

#[derive(Clone)]
pub(super) struct Command {
    /// Its `directory` is empty.
    pub(super) step: Step,
    pub(super) directory: PathBuf,
    pub(super) origin: Origin,
    pub(super) usage: Usage,
    /// It runs once whenever the earlier programs succeed, and has the script's own streams.
    pub(super) is_certain: bool,
    pub(super) is_repeated: bool,
    pub(super) is_background: bool,
    /// It would be certain, but runs beside other programs.
    pub(super) is_beside: bool,
}

#[derive(Default)]
pub(super) struct Reading {
    pub(super) commands: Vec<Command>,
    /// The first construct outside the grammar.
    pub(super) doubt: Option<(Origin, String)>,
    /// The first that is more than an unknown value or condition.
    pub(super) obstacle: Option<String>,
    /// The first wrapper that the reader knows, and a task's shell does not.
    pub(super) wrapper: Option<(Origin, String)>,
}

/// The variables and options of one shell.
#[derive(Clone, Default)]
struct State {
    variables: Variables,
    exported: BTreeSet<String>,
    functions: BTreeMap<String, Rc<Node>>,
    /// The letters of `set`.
    options: BTreeSet<char>,
    directory: PathBuf,
    is_bash: bool,
}

/// What a command inherits from the constructs around it.
#[derive(Clone, Copy, Default)]
struct Scope {
    usage: Usage,
    /// What the failure of this whole shell means.
    on_exit: Usage,
    /// `set -e` does not apply.
    is_exempt: bool,
    is_undecided: bool,
    is_chained: bool,
    is_repeated: bool,
    /// In a loop that sleeps, and whose own status is no condition.
    is_waiting: bool,
    is_background: bool,
    is_afterwards: bool,
}

/// How a command ends. `Some(true)` is the status 0, and `None` is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Status(Option<bool>),
    Return(Option<bool>),
    Exit(Option<bool>),
}

const SUCCESS: End = End::Status(Some(true));

struct Reader<'a> {
    world: World<'a>,
    reading: Reading,
    state: State,
    /// `None` for a command line.
    script: Option<String>,
    origin: Origin,
    /// The script may have ended before this point.
    may_have_left: bool,
    /// The scripts and functions that are being read.
    active: Vec<String>,
    count: usize,
}

pub(crate) fn is_among(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|it| it == word)
}

/// Fails only past a limit.
pub(super) fn read(words: &[String], origin: &Origin, world: World<'_>) -> Result<Reading> {
    let mut state = State { directory: world.directory.to_owned(), ..State::default() };
    for (name, value) in world.environment.into_iter().flatten() {
        // A node fills in a template.
        state.set(name, Some(value.as_str()).filter(|it| !it.contains("{{")));
        state.exported.insert(name.clone());
    }
    if world.environment.is_none() {
        state.set(UNKNOWN, None);
    }
    let mut reader = Reader {
        world,
        reading: Reading::default(),
        state,
        script: None,
        origin: origin.clone(),
        may_have_left: false,
        active: Vec::new(),
        count: 0,
    };
    reader.start(Vec::from_iter(words.iter().cloned().map(Word::fixed)), Scope::default())?;
    Ok(reader.reading)
}

impl Reading {
    /// Its doubt, unless that concerns only the last program's arguments, such as a server's port.
    pub(super) fn doubt_of_steps(self) -> Option<(Origin, String)> {
        let is_open = |(at, it): (usize, &Command)| {
            let has_word = it.step.words.iter().any(|word| word.is_expanded);
            !it.is_certain
                || it.step.variables.iter().any(|(_, value)| value.is_expanded)
                || (has_word && at + 1 < self.commands.len())
        };
        let matters = self.commands.iter().enumerate().any(is_open);
        self.doubt.filter(|_| matters)
    }
}

impl End {
    fn status(self) -> Option<bool> {
        let (Self::Status(it) | Self::Return(it) | Self::Exit(it)) = self;
        it
    }
}

impl Usage {
    /// That of a program whose failure ends a construct with this usage.
    fn inner(self) -> Self {
        if self == Self::Ignored { Self::Chained } else { self }
    }
}

impl Scope {
    /// For a command whose status is checked.
    fn checked(self, usage: Usage) -> Self {
        let is_kept = matches!(self.usage, Usage::Examined);
        Self { usage: if is_kept { self.usage } else { usage }, is_exempt: true, ..self }
    }

    fn undecided(self) -> Self {
        Self { is_undecided: true, ..self }
    }
}

impl State {
    fn value(&self, word: &str) -> Option<String> {
        script::value(word, &self.variables)
    }

    fn known(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|it| *it != UNKNOWN)
    }

    fn set(&mut self, name: &str, value: Option<&str>) {
        self.variables.insert(name.to_owned(), value.unwrap_or(UNKNOWN).to_owned());
    }

    /// Any variable may have been assigned.
    fn forget(&mut self) {
        let named = self.variables.iter_mut().filter(|it| script::is_name(it.0));
        named.for_each(|it| UNKNOWN.clone_into(it.1));
        self.set(UNKNOWN, None);
    }

    fn set_arguments(&mut self, arguments: &[Word]) {
        self.variables.retain(|name, _| !is_argument(name));
        let texts = Vec::from_iter(arguments.iter().map_while(Word::known));
        for (at, text) in (1_usize..).zip(&texts) {
            self.set(&at.to_string(), Some(text));
        }
        let is_known = texts.len() == arguments.len();
        self.set("@", is_known.then(|| texts.join(SEPARATOR)).as_deref());
        self.set("#", is_known.then(|| texts.len().to_string()).as_deref());
    }

    fn path(&self, path: &str) -> PathBuf {
        normalized(&self.directory.join(path))
    }
}

fn is_argument(name: &str) -> bool {
    matches!(name, "@" | "#") || name.parse::<usize>().is_ok_and(|it| it > 0)
}

impl Reader<'_> {
    /// Notes a value or a condition that only a running shell knows.
    fn doubt(&mut self, subject: &str) {
        self.reading.doubt.get_or_insert_with(|| (self.origin.clone(), subject.to_owned()));
    }

    /// Notes any other construct outside the grammar.
    fn decline(&mut self, subject: &str) {
        self.refuse(subject, format!("{subject} needs a shell"));
    }

    fn refuse(&mut self, subject: &str, reason: String) {
        self.doubt(subject);
        self.reading.obstacle.get_or_insert(reason);
    }

    fn past_limit(&self, rule: &str) -> Error {
        Error::new(format!("{}: a script can have at most {rule}", self.origin)).hint(LIMIT_HINT)
    }

    fn locate(&mut self, line: usize) {
        if let Some(name) = &self.script {
            self.origin = Origin::line(name, line);
        }
    }
}
