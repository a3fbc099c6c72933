//! The project's env files, which no image has. Its service gets them as secrets.

use std::path::Path;

use super::{Launch, MODE, PORT, Planner, Start};
use crate::diagnostics::{Origin, Report, warnings};
use crate::formats::package::PACKAGE;
use crate::plan::dockerfile::Base;
use crate::plan::dockerfile::files::{Context, VIPER_ENV};
use crate::plan::dockerfile::member::STANDALONE;
use crate::plan::env_templates::only_names;
use crate::plan::framework;
use crate::plan::stack::withheld;

const ENV_FILE: &str = ".env";

impl Planner<'_> {
    /// `command` has the words of its programs.
    pub(super) fn add_secrets(
        &self,
        context: &Context<'_>,
        command: &str,
        start: &mut Start,
        report: &mut Report,
    ) {
        let (layout, service) = (self.layout, self.service);
        let home =
            if layout.base == Base::Compiled { &layout.root } else { Path::new(&layout.home) };
        let copied = |file: &str| context.text(&layout.stage.files, &layout.root.join(file));
        let own = |file: &str| Some((file.to_owned(), (context.read)(file.as_ref())?));
        let is_whole = service.is_generated && layout.base != Base::Compiled;
        let mut files = vec![if copied(VIPER_ENV).is_some() && copied(ENV_FILE).is_none() {
            VIPER_ENV
        } else {
            ENV_FILE
        }];
        if is_whole {
            let is_python = layout.base == Base::Python;
            let language = if is_python { &withheld::PYTHON } else { &withheld::JAVASCRIPT };
            files.extend(
                withheld::env_files(self.facts, language, command)
                    .into_iter()
                    .filter(|it| *it != ENV_FILE),
            );
        }
        for file in files {
            let Some((name, text)) = copied(file).or_else(|| own(file).filter(|_| is_whole)) else {
                continue;
            };
            let target = home.join(file).display().to_string();
            let is_hidden = service.mounts.iter().any(|it| Path::new(&target).starts_with(it));
            if text.trim().is_empty() || is_hidden {
                continue;
            }
            // Beside the user's own compose file, it is that file's, and may have other services' passwords.
            if service.name.is_empty() || name.starts_with('/') || (start.is_in_place && !is_whole)
            {
                let is_set =
                    |line: &str| service.variables.contains_key(line.trim_end_matches('='));
                if !only_names(&text).lines().all(is_set) {
                    report.warn(&Origin::file(name), warnings::env_file_omitted());
                }
                continue;
            }
            report.note(warnings::env_file_as_secret(&name, &target));
            if file.ends_with(ENV_FILE) {
                self.take_values(&text, start);
            }
            // Next.js's server starts in its own directory, unless the image has nothing else.
            let is_next =
                framework::find(self.facts).is_some_and(|it| it.0.entry.starts_with(STANDALONE));
            let inner = home.join(STANDALONE).join(file).display().to_string();
            start.launch.secrets.push((name.clone(), target));
            start.launch.secrets.extend((is_whole && is_next).then_some((name, inner)));
        }
    }

    /// Django's settings usually need an env file's values to load. JavaScript's defaults would hide the file's.
    fn take_values(&self, text: &str, start: &mut Start) {
        let package = self.facts.text(PACKAGE).unwrap_or_default();
        let is_loaded =
            ["dotenv", "env-file", "@nestjs/config"].iter().any(|it| package.contains(it));
        for (name, value) in skep_compose::dotenv(text).unwrap_or_default() {
            if self.layout.base == Base::Python {
                start.moved.entry(name).or_insert(value);
            } else if [MODE, PORT.0].contains(&&*name) && is_loaded && self.is_assumed {
                // The mode often selects the database, so all its programs need the same one.
                let Launch { variables, migrations, companions, .. } = &mut start.launch;
                let others = migrations.iter_mut().chain(companions).map(|it| &mut it.variables);
                for variables in others.chain([variables]) {
                    variables.entry(name.clone()).or_insert_with(|| value.clone());
                }
            }
        }
    }
}
