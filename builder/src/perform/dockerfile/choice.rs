//! Finds a build's Dockerfile, and applies the rule that says whether it is followed.
//!
//! A Dockerfile that cannot be followed never fails a project that builds without it, unless that is a
//! site which could then publish more. It becomes an unknown item instead.

use std::collections::BTreeMap;
use std::path::Path;

use skep_api::CollectMap;

use super::prebuilt::add_modules;
use super::{Docker, Prepared};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::{Facts, Purpose};
use crate::formats::decode;
use crate::formats::dockerfile::{self, DOCKERFILE};
use crate::formats::dockerignore::Rules;
use crate::formats::names::DOCKERIGNORE;
use crate::perform::tools::read;
use crate::perform::{Job, Surveyed};
use crate::plan::dockerfile::assumed::{self, Assumed};
use crate::plan::dockerfile::choice::{
    DOCKERFILE_ARGUMENT, KEEP_BUILD, is_final, is_project, is_site, precedence,
};
use crate::plan::dockerfile::files::{self, Context};
use crate::plan::dockerfile::{Layout, MOUNTS_ARGUMENT, check_fallback};
use crate::plan::hosts::PathRules;
use crate::plan::scope;

/// Podman reads it in place of `.dockerignore`.
const CONTAINERIGNORE: &str = ".containerignore";

impl<'a> Job<'a> {
    /// The path or text of the file that the user names, or else the context's own.
    pub(in crate::perform) fn dockerfile(&self) -> Option<&'a str> {
        match self.docker.file {
            "" => dockerfile::default_name(|name| self.context.join(name).is_file()),
            file => Some(file),
        }
    }

    /// `None` if no Dockerfile, written or assumed, concerns the build. A site that is built
    /// without its Dockerfile gets that file's `rules`.
    pub(in crate::perform) fn prepare(
        &self,
        rules: &mut Option<PathRules>,
        report: &mut Report,
    ) -> Result<Option<Prepared>> {
        let (file, service) = (self.dockerfile(), self.docker.service);
        let name = match file.unwrap_or(DOCKERFILE).trim_start_matches("./") {
            text if text.starts_with(&format!("# {}\n", assumed::NAME)) => assumed::NAME,
            text if text.contains('\n') => "dockerfile_inline",
            name => name,
        };
        let has_file = file.is_some() && self.may_follow(report)?;
        let is_kept_site = file.is_some() && !has_file && self.is_kept_site();
        let surveyed = match has_file || is_kept_site {
            _ if !self.context.is_dir() => None,
            true => Some(self.survey_context(name)?.into()),
            // The build itself reports a failure.
            false => self.survey().ok(),
        };
        let (Some(surveyed), mut own) = (surveyed, Report::default()) else { return Ok(None) };
        let facts = &surveyed.facts;
        let text = |path: &Path| {
            self.files.add_inputs([self.context.join(path)]);
            Some(decode(&read(&facts.root.join(path)).ok()?))
        };
        let exists = |path: &Path| {
            let is_kept = facts.dockerignore.as_ref().is_ok_and(|it| it.ignoring(path).is_none());
            is_kept && facts.root.join(path).symlink_metadata().is_ok()
        };
        let mut context = Context {
            name,
            files: BTreeMap::new(),
            arguments: self.arguments().collect_map(),
            read: &text,
            exists: &exists,
        };
        let listed = files::of_context(facts, self.request(&surveyed), &mut own)
            .map(|all| context.files = all);
        if is_kept_site {
            let instructions = self.instructions(name);
            *rules = check_fallback(&context, facts, self.target, instructions, service, report)?;
        } else if has_file {
            add_modules(&mut context, &facts.root, &self.instructions(name).unwrap_or_default());
            let reason = self.reason_to_pass(facts, name).map(Error::new);
            let layout = reason.clone().map_or(listed, Err).and_then(|()| {
                let layout = self.layout(&context, facts, &mut own)?;
                // Without a compose file, the project is as valid a description as the Dockerfile.
                match self.lay_out(&context, facts, layout, &mut own) {
                    Err(error) if service.is_some_and(|it| it.is_generated) => Err(error),
                    prepared => Ok(prepared),
                }
            });
            match layout {
                Ok(prepared) => {
                    report.extend(own);
                    return prepared.map(Some);
                }
                Err(error) => {
                    *rules = self
                        .fall_back(&context, facts, (error, reason.is_some()), report)
                        .map_err(|it| it.within(&format!("cannot build {}", self.name)))?
                }
            }
        }
        self.assume(&context, facts, rules, report)
    }

    /// Prepares an app that is built without a Dockerfile of its own.
    fn assume(
        &self,
        context: &Context<'_>,
        facts: &Facts,
        rules: &mut Option<PathRules>,
        report: &mut Report,
    ) -> Result<Option<Prepared>> {
        let (service, mut variables) =
            (self.docker.service.cloned().unwrap_or_default(), self.own_variables());
        let layout = match assumed::of(context, facts, (self.target, &service), report) {
            None => return Ok(None),
            Some(Assumed::InPlace(layout)) => *layout,
            Some(Assumed::Text(file)) => {
                let docker = Docker { file: &file, ..self.docker };
                return Job { docker, variables: &variables, ..*self }.prepare(rules, report);
            }
        };
        let start = self.start(context, &layout, facts, &mut variables, report)?;
        let directory = self.context.to_owned();
        Ok(Some(Prepared { layout, start, directory, variables, stages: None, calls: None }))
    }

    /// Fails unless the project may be built without its Dockerfile, for the cause in `error`.
    fn fall_back(
        &self,
        context: &Context<'_>,
        facts: &Facts,
        (error, is_by_rule): (Error, bool),
        report: &mut Report,
    ) -> Result<Option<PathRules>> {
        let (name, service) = (context.name, self.docker.service);
        if !is_project(facts, self.target) || is_final(&error, self.docker.file) {
            return Err(error);
        }
        let rules =
            check_fallback(context, facts, self.target, self.instructions(name), service, report)
                .map_err(|it| if it.message == error.message { it } else { it.within(&error) })?;
        if is_by_rule {
            report.note(warnings::without_dockerfile(self.name, error));
        } else {
            let effect = match (service.is_some_and(|it| it.had_dockerfile), &rules) {
                (true, _) => warnings::ABANDONED,
                (false, Some(_)) => warnings::CHECKED_DOCKERFILE,
                (false, None) => warnings::UNUSED_DOCKERFILE,
            };
            report.unknown(&Origin::file(name), format!("it is not used: {error}"), effect);
        }
        Ok(rules)
    }

    /// Whether it is a site that is built like its last image. The user has not chosen to ignore its
    /// Dockerfile, so that file's rules still count.
    fn is_kept_site(&self) -> bool {
        self.dockerfile_argument() == Some(KEEP_BUILD)
            && self.survey().is_ok_and(|it| is_site(&it.facts, self.target))
    }

    fn dockerfile_argument(&self) -> Option<&str> {
        self.variables.get(DOCKERFILE_ARGUMENT)?.as_deref()
    }

    fn may_follow(&self, report: &mut Report) -> Result<bool> {
        match self.dockerfile_argument() {
            Some("ignore") => Ok(false),
            Some(KEEP_BUILD) if self.check_project().is_ok() => {
                report.note(warnings::kept_without_dockerfile(self.name));
                Ok(false)
            }
            None | Some("follow" | KEEP_BUILD) => Ok(true),
            Some(other) => Err(Error::new(format!(
                "the build argument {DOCKERFILE_ARGUMENT} must be `follow` or `ignore`, got `{other}`"
            ))),
        }
    }

    /// Why the rule prefers another description of the project to the file `name`.
    fn reason_to_pass(&self, facts: &Facts, name: &str) -> Option<String> {
        let (target, service) = (self.target, self.docker.service);
        if self.dockerfile_argument() == Some("follow") {
            return None;
        } else if service.is_some_and(|it| it.keeps_sqlite(facts)) {
            return Some(
                "the service sets SKEP_SQLITE_DIRECTORY, and its databases could move".into(),
            );
        } else if !target.is_empty() {
            let is_entry = is_project(facts, target) && self.check_stage(name).is_err();
            return is_entry.then(|| format!("the target `{target}` is not a stage of {name}"));
        }
        let is_named = !self.docker.file.is_empty() || self.variables.contains_key(MOUNTS_ARGUMENT);
        let reason = precedence(facts, service).filter(|_| !is_named)?;
        Some(format!("{reason}; the build argument {DOCKERFILE_ARGUMENT}=follow selects it"))
    }

    /// `NAME.dockerignore` beside the Dockerfile replaces the context's rules.
    fn survey_context(&self, name: &str) -> Result<Surveyed> {
        let mut names = vec![format!("{name}{DOCKERIGNORE}")];
        if name.contains("Containerfile") {
            names.extend([format!("{name}{CONTAINERIGNORE}"), CONTAINERIGNORE.to_owned()]);
        }
        let paths = Vec::from_iter(names.iter().map(|it| self.context.join(it)));
        self.files.add_inputs([name, DOCKERIGNORE].map(|it| self.context.join(it)));
        self.files.add_inputs(paths.clone());
        // With a target, the directories of a Rust project are read too.
        let mut surveyed = Job { target: self.target_or(DOCKERFILE), ..*self }.read_project()?;
        if let Some(rules) = paths.iter().find(|it| it.is_file()) {
            surveyed.facts = Facts::read(self.context, Purpose::Build, &scope::whole)?;
            surveyed.facts.dockerignore =
                Ok(Rules::parse(&skep_api::decode_text(&read(rules)?).map_err(Error::from)?)?);
        }
        Ok(surveyed)
    }

    pub(super) fn instructions(&self, name: &str) -> Result<Vec<dockerfile::Instruction>> {
        match self.docker.file {
            inline if inline.contains('\n') => dockerfile::parse(name, inline),
            _ => dockerfile::parse(name, &decode(&read(&self.context.join(name))?)),
        }
    }

    /// The file's instructions, if the target is empty or one of its stages.
    fn check_stage(&self, name: &str) -> Result<Vec<dockerfile::Instruction>> {
        let (instructions, target) = (self.instructions(name)?, self.target);
        let stages = instructions.iter().filter(|it| it.name == "FROM");
        let stages = Vec::from_iter(stages.filter_map(|it| it.words.get(1).cloned()));
        if !target.is_empty() && !stages.contains(&target.to_lowercase()) {
            let stages =
                if stages.is_empty() { "it names none".to_owned() } else { stages.join(", ") };
            return Err(Error::new(format!("the target `{target}` is not a stage of {name}"))
                .hint(format!("name an entry point, or one of its stages: {stages}")));
        }
        Ok(instructions)
    }

    fn layout(&self, context: &Context<'_>, facts: &Facts, report: &mut Report) -> Result<Layout> {
        let (service, name) = (self.docker.service, context.name);
        let layout = Layout::of(context, (&self.check_stage(name)?, self.target), service, report)?;
        let stranded = service.and_then(|service| layout.stranded(service)).map(|mount| {
            format!("the service mounts {mount}, but {name} puts the project in {}", layout.home)
        });
        let sqlite = service.filter(|it| it.keeps_sqlite(facts)).map(|_| {
            "the service sets SKEP_SQLITE_DIRECTORY, and its databases could move".to_owned()
        });
        match stranded.or(sqlite.filter(|_| layout.home != crate::plan::dockerfile::HOME)) {
            Some(text) if self.dockerfile_argument() == Some("follow") => {
                report.unknown(&layout.origin, text, warnings::MOVES_DATA);
            }
            Some(text) if is_project(facts, self.target) => return Err(Error::new(text)),
            _ => {}
        }
        Ok(layout)
    }
}
