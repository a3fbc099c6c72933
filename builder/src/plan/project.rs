//! The files that say how a project starts, parsed once for all rules.

use super::kind::{App, Kind};
use super::launch::{self, Server};
use super::wrangler::Wrangler;
use super::{Request, python};
use crate::diagnostics::{Error, Origin, Report, warnings};
use crate::facts::Facts;
use crate::formats::procfile::{self, Line, PROCFILE, Process};
use crate::formats::script::Word;

pub(super) const WEB: &str = "web";
pub(super) const RELEASE: &str = "release";
const COMMAND: &str = "command";

pub(super) struct Project<'a> {
    pub(super) facts: &'a Facts,
    pub(super) request: Request<'a>,
    pub(super) procfile: Procfile,
    /// What the command or else the Procfile's `web` line serves, or why it is not understood.
    pub(super) web: Web,
    pub(super) wrangler: Option<Wrangler>,
}

pub(super) type Web = Option<(Result<Server, String>, Origin)>;

/// Empty if the project has none.
pub(super) struct Procfile {
    /// The directory in which its commands run: empty, or a name and a slash.
    pub(super) directory: String,
    lines: Vec<Line>,
    /// Why the file could not be read.
    failure: Option<String>,
}

impl<'a> Project<'a> {
    pub(super) fn new(facts: &'a Facts, request: Request<'a>) -> Self {
        let procfile = Procfile::find(facts);
        let web = procfile.processes().find(|(process, _)| process.name == WEB);
        let serve = |command| launch::server(facts, &procfile.directory, command);
        let web = web.map(|(process, origin)| (serve(&process.command), origin));
        let line = request.start.and_then(|start| start.line.as_ref());
        let web = web.filter(|_| request.start.is_none_or(|start| !start.has_command));
        let web = line.map(|(line, origin)| (of_command(facts, line), origin.clone())).or(web);
        Self { facts, request, procfile, web, wrangler: Wrangler::find(facts) }
    }

    /// Fails if Wrangler's settings are invalid, and could matter to a project of this kind.
    pub(super) fn check_wrangler(&self, kind: Option<&Kind>) -> Result<(), Error> {
        let matters = match kind {
            None | Some(Kind::App(App::JavaScript(_))) => true,
            Some(Kind::Site(_)) => self.target().is_none(),
            Some(_) => false,
        };
        self.wrangler.as_ref().filter(|_| matters).map_or(Ok(()), |it| it.check_syntax(self.facts))
    }

    /// What messages call the line that starts the server.
    pub(super) fn web_name(&self) -> &'static str {
        if self.request.start.is_some_and(|start| start.line.is_some()) { COMMAND } else { WEB }
    }

    pub(super) fn target(&self) -> Option<&'a str> {
        Some(self.request.target).filter(|target| !target.is_empty())
    }
}

/// No app stands in for a console script that fails: it would lack the script's settings, such as
/// its passwords.
pub(super) fn of_command(facts: &Facts, line: &str) -> Result<Server, String> {
    let mut server = launch::server(facts, "", line)?;
    if let App::Python(entry) = &mut server.app {
        entry.needs_launcher |= entry.launcher.first().is_some_and(|it| it != "python");
    }
    Ok(server)
}

impl Procfile {
    fn find(facts: &Facts) -> Self {
        let inner = python::django_directory(facts).filter(|_| !facts.has_file(PROCFILE));
        let directory = inner.unwrap_or_default();
        let text = facts.required_text(format!("{directory}{PROCFILE}"));
        let failure = text.as_ref().err().map(ToString::to_string);
        Self {
            directory,
            lines: procfile::parse(&text.ok().flatten().unwrap_or_default()),
            failure,
        }
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = (&Process, Origin)> {
        self.lines.iter().filter_map(|line| Some((line.process.as_ref().ok()?, self.origin(line))))
    }

    /// The command of a line's service. In `release`, any failure ends the line.
    pub(super) fn words(&self, Process { name, command, .. }: &Process) -> Vec<String> {
        let line = match self.directory.as_str() {
            "" => command.clone(),
            directory => {
                format!("cd {}; {command}", Word::fixed(format!("./{directory}")).quoted())
            }
        };
        vec!["sh".to_owned(), if name == RELEASE { "-ec" } else { "-c" }.to_owned(), line]
    }

    /// Names the lines that define no process, or that have an unusual space.
    pub(super) fn warn_of_invalid_lines(&self, consequence: &str, report: &mut Report) {
        if let Some(failure) = &self.failure {
            report.warn(&Origin::file(PROCFILE), warnings::unread_procfile(failure, consequence));
        }
        for line in &self.lines {
            if let Some(space) = line.unusual_space {
                let code = format!("{:04X}", u32::from(space));
                report.warn(&self.origin(line), warnings::unusual_space(code));
            }
            if let Err(reason) = &line.process {
                report.warn(&self.origin(line), warnings::invalid_process(reason, consequence));
            }
        }
    }

    /// Explains why the file did not lead to a project.
    pub(super) fn warn_of_all(&self, web: &Web, report: &mut Report) {
        self.warn_of_invalid_lines("", report);
        if let Some((Err(reason), origin)) = web {
            report.warn(origin, warnings::unknown_web(reason));
        }
    }

    fn origin(&self, line: &Line) -> Origin {
        Origin::line(format!("{}{PROCFILE}", self.directory), line.number)
    }
}
