//! Finds the package that a Node.js image starts, such as a workspace's member, and its build script.

use super::files::{self, Context};
use super::start::Invocation;
use super::{Layout, Output};
use crate::diagnostics::{Report, warnings};
use crate::formats::package::PACKAGE;
use crate::plan::follow::{self, World};

pub(super) const STANDALONE: &str = ".next/standalone";

impl Layout {
    /// Moves the `root` to the package of the command's last program.
    pub(super) fn enter_member(
        &mut self,
        context: &Context<'_>,
        service: &Invocation,
        report: &mut Report,
    ) -> Option<()> {
        let (words, origin) = self.stage.words(context, service);
        let mut variables = self.stage.environment.clone();
        variables.extend(service.variables.clone());
        let members = context.members(&self.files);
        let world = World {
            directory: &files::absolute(&self.stage.directory, &service.directory),
            environment: Some(&variables),
            scripts: &|path| context.text(&self.files, path),
            package: None,
            members: Some(&members),
            build: None,
            has_bash: self.stage.has_bash(),
        };
        let all = follow::read(&words, &origin, world).ok()?.commands;
        let last = all.into_iter().rfind(|it| !it.step.is_afterwards)?;
        let around = context.member(&self.files, &last.directory, "");
        self.root = around.filter(|it| !self.root.starts_with(it)).unwrap_or(self.root.clone());
        // A file that a script has yet to write belongs to the package in which it does so.
        let file = last.step.texts().into_iter().skip(1).find(|it| !it.starts_with('-'))?;
        let path = files::absolute(&last.directory, file);
        (last.step.program() == "node" && !self.files.contains_key(&path)).then_some(())?;
        let (output, written) =
            self.outputs.iter().rev().find_map(|it| Some((it, it.source_of(&path)?)))?;
        let member = context.member(&output.script.files, &written, "")?;
        let inner = written.strip_prefix(&member).ok()?;
        let is_next = inner.starts_with(STANDALONE);
        let root = match path.ends_with(inner) {
            true => path.ancestors().nth(inner.iter().count()),
            false => path.parent().filter(|_| is_next),
        };
        self.source = Some(member).filter(|it| *it != output.script.directory);
        let root = root.filter(|it| *it != self.root)?;
        (self.source.is_some() || self.files.contains_key(&root.join(PACKAGE))).then_some(())?;
        self.root = root.to_owned();
        if !is_next && root != last.directory {
            let text = format!("the app starts in {}", root.display());
            report.unknown(&origin, text, warnings::OTHER_DIRECTORY);
        }
        Some(())
    }

    /// Skep builds an app and packs it in one directory, so that gets the sources of its build stage.
    pub(super) fn take_script(&mut self, context: &Context<'_>) {
        let (own, member) = (self.files.get(&self.root.join(PACKAGE)), self.source.take());
        let found = self.outputs.iter().rev().find_map(|Output { script, .. }| {
            let (all, top) = (&script.files, &script.directory);
            let same = files::projects(all).filter(|it| all.get(&it.join(PACKAGE)) == own);
            let same = same.filter(|it| it.starts_with(top)).min_by_key(|it| it.iter().count());
            let source = member.as_deref().or(same).or(own.is_none().then_some(top.as_path()))?;
            let is_workspace = all.contains_key(&top.join("pnpm-workspace.yaml"))
                || !context.package(all, top)["workspaces"].is_null();
            // Such a script takes the place of the app's `build`.
            let stands_in = context.package(all, source)["scripts"]["build"].is_string()
                && (source == top || (is_workspace && source.starts_with(top)));
            (stands_in || (source == top && !script.is_command))
                .then(|| (script.clone(), source.to_owned()))
        });
        (self.script, self.source) = found.unzip();
        if let Some(script) = &self.script {
            self.files = self.with_sources(self.files.clone(), script);
        }
    }
}
