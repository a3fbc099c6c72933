//! Finds a command's main program: a server, or else the last program that it starts for its own sake.

use skep_api::OrderBy;

use super::steps::{Program, Script};
use super::{Launch, Planner, line_of};
use crate::diagnostics::{Origin, Report, warnings};
use crate::formats::script::Word;
use crate::plan::dockerfile::supervisor;
use crate::plan::follow::{Command, Reading, Scripts, Usage};
use crate::plan::kind::App;
use crate::plan::{processes, project, python_command};

fn is_python_server(it: &Program) -> bool {
    python_command::is_server(it.command.step.program()) || it.command.step.has("runserver")
}

impl Planner<'_> {
    pub(super) fn split(
        &self,
        (words, origin): (Vec<String>, &Origin),
        mut reading: Reading,
        launch: &Launch,
        scripts: Scripts<'_>,
        report: &mut Report,
    ) -> Script {
        let commands = reading.commands.into_iter().filter(|it| !it.step.is_afterwards);
        let mut all = Vec::from_iter(commands.map(|mut command| {
            let mut pattern =
                Vec::from_iter(command.step.words.iter().map_while(Word::known).map(str::to_owned));
            pattern.iter_mut().take(1).for_each(|it| command.step.program().clone_into(it));
            supervisor::remove(&mut command, &launch.variables, scripts, report);
            Program { command: self.in_project(command), pattern }
        }));
        let has_jobs = all.iter().any(|it| it.command.is_beside);
        all.retain(|it| !(has_jobs && it.command.step.program() == "wait"));
        // A server never returns, so a script does not reach what follows it.
        let first = all.iter().position(|it| is_python_server(it) && it.command.is_certain);
        all.truncate(first.map_or(usize::MAX, |at| at + 1));
        if let [.., server, filter] = &all[..]
            && (self.is_assumed && reading.obstacle.as_ref().is_some_and(|it| it.contains("`|`")))
            && (!self.service.is_line() && self.app_of(filter).is_none())
            && (server.command.usage == Usage::Examined && self.app_of(server).is_some())
        {
            let Command { step, origin, .. } = &filter.command;
            report.warn(origin, warnings::unpiped(step.shown()));
            all.pop();
            all.last_mut().into_iter().for_each(|it| it.command.usage = Usage::Fatal);
            reading.wrapper.get_or_insert((self.layout.origin.clone(), "|".to_owned()));
            reading.doubt.take_if(|_| all.len() == 1);
        }
        let mut mains = Vec::from_iter(self.among_parallel(&mut all));
        // One that precedes another server on every path is a step.
        let is_open = mains.is_empty() && reading.doubt.is_some();
        let last =
            all.iter().rposition(|it| is_open && self.is_server(it)).map(|at| all.remove(at));
        let is_other = |it: &mut Program| {
            last.is_some() && !(it.command.is_certain || it.command.is_beside) && self.is_server(it)
        };
        mains.extend(all.extract_if(.., is_other));
        mains.extend(last);
        mains.reverse();
        mains.order_by_key(|it| it.command.step.has("runserver"));
        if let Some(at) = all.iter().rposition(|it| self.is_own(it)).filter(|_| mains.is_empty()) {
            mains.push(all.remove(at));
        }
        let is_empty = mains.is_empty() && !words.is_empty() && self.service.is_reached;
        let lack = || (origin.clone(), "its lack of a server".to_owned());
        let doubt = reading.doubt.or(is_empty.then(lack));
        Script { words, doubt, wrapper: reading.wrapper, earlier: all, mains }
    }

    /// Of the programs that run side by side, takes the first that is most like a server, if that is in the background.
    fn among_parallel(&self, all: &mut Vec<Program>) -> Option<Program> {
        let first = all.iter().position(|it| it.command.is_beside)?;
        let last = all.iter().rposition(|it| self.is_own(it)).filter(|at| *at >= first)?;
        let rank = |at: &usize| {
            let it = &all[*at];
            let is_worker =
                !self.service.has_command() && it.pattern.iter().any(|it| processes::is_worker(it));
            (self.is_server(it), self.app_of(it).is_some(), !is_worker, !it.command.is_background)
        };
        let others =
            (first..last).filter(|at| all[*at].command.is_beside && self.is_own(&all[*at]));
        let main = others.chain([last]).rev().max_by_key(rank)?;
        all[main].command.is_beside.then_some(())?;
        let Command { is_certain, is_beside, is_background, .. } = &mut all[last].command;
        if main != last && std::mem::take(is_certain) {
            (*is_beside, *is_background) = (true, true);
        }
        let mut main = all.remove(main);
        main.command.is_certain = true;
        Some(main)
    }

    fn app_of(&self, it: &Program) -> Option<App> {
        Some(project::of_command(self.facts, &line_of(&it.command.step)).ok()?.app)
    }

    fn is_server(&self, it: &Program) -> bool {
        is_python_server(it)
            || matches!(self.app_of(it), Some(App::JavaScript(file)) if self.facts.is_server_source(&file))
    }

    fn is_own(&self, it: &Program) -> bool {
        let Command { step, usage, is_repeated, .. } = &it.command;
        let is_auxiliary = step.program() == "tsc"
            || step.only_waits()
            || (*is_repeated && step.program() == "sleep")
            || (self.service.is_line() && self.is_done_by_build(self.usual_app().as_ref(), step));
        !is_auxiliary && !matches!(usage, Usage::Examined | Usage::Awaited)
    }
}
