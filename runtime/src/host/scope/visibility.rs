//! Decides which secrets, configs, mounts and environment variables a component of an app sees.
//!
//! For a secret or config, the first matching row applies:
//!
//! | situation | visible as a file |
//! |---|---|
//! | `expose_files` names the component and the path | yes |
//! | The component has files of its own, and `expose_files` does not name it | no |
//! | It sets a variable | if the component reads that variable |
//! | It is the token of the language model endpoint | no |
//! | It is a template with an input that is meant for other components | no |
//! | It is an input of templates that set variables | if the component reads one of them |
//! | Otherwise | yes |
//!
//! A mount, including `/tmp`, is hidden from a component that has files of its own, unless
//! `expose_files` names the component alone or with that path.
//!
//! An environment variable that sets a variable is visible if the component reads that variable,
//! or lists the name in its own `environment`.
//!
//! The worker records what each template read, so a rendered file is hidden along with its inputs.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{App, Grant, Result};

use crate::host::variables::file_name;
use crate::{PlanFile, TemplateInputs};

/// The parts of a task's plan that one component does not see.
pub(crate) struct Hidden {
    /// Indices of files.
    pub(crate) files: BTreeSet<usize>,
    /// Paths of mounts.
    pub(crate) mounts: BTreeSet<String>,
    /// Names of environment variables.
    pub(crate) env: BTreeSet<String>,
}

/// The inputs of the decision.
pub(super) struct Visibility<'a> {
    app: &'a App,
    files: &'a [PlanFile],
    mounts: &'a [&'a str],
    grant: &'a Grant,
    templates: &'a BTreeMap<usize, TemplateInputs>,
    readers: BTreeMap<String, BTreeSet<usize>>,
}

impl<'a> Visibility<'a> {
    /// Fails if `expose_files` names a component or a file that does not exist.
    pub(super) fn new(
        app: &'a App,
        files: &'a [PlanFile],
        mounts: &'a [&'a str],
        grant: &'a Grant,
        templates: &'a BTreeMap<usize, TemplateInputs>,
    ) -> Result<Self> {
        let paths: Vec<_> =
            files.iter().map(|file| file.path.as_str()).chain(mounts.iter().copied()).collect();
        grant.exposed_files.iter().try_for_each(|entry| entry.check(app, &paths))?;
        Ok(Self { app, files, mounts, grant, templates, readers: app.variable_readers() })
    }

    pub(super) fn hidden_from(&self, index: usize) -> Hidden {
        let component = &self.app.components[index];
        let entries = self.grant.exposed_files.iter();
        let exposed: BTreeSet<_> = entries
            .filter(|entry| entry.component == component.id)
            .map(|entry| entry.path.as_deref())
            .collect();
        let sees_files = component.files.is_empty() || exposed.contains(&None);
        let files = self.files.iter().zip(self.permitted_files(index)).enumerate();
        let files = files.filter(|(_, (file, is_permitted))| {
            !(exposed.contains(&Some(file.path.as_str())) || (sees_files && *is_permitted))
        });
        let env = self.grant.env.iter().map(|(name, _)| name).filter(|name| {
            self.reads(index, name) == Some(false) && !component.environment.contains_key(*name)
        });
        let mounts =
            self.mounts.iter().filter(|path| !sees_files && !exposed.contains(&Some(**path)));
        let mounts = mounts.map(|path| (*path).to_owned()).collect();
        Hidden {
            files: files.map(|(number, _)| number).collect(),
            mounts,
            env: env.cloned().collect(),
        }
    }

    /// For each file, whether the app's variables permit the component to see it.
    fn permitted_files(&self, component: usize) -> Vec<bool> {
        let templates = self.templates;
        let token = self.grant.llm.as_ref().and_then(|llm| llm.token_path.as_ref());
        let reads_file = |file: usize| {
            let file = self.files.get(file)?;
            self.reads(component, file_name(file)).or((token == Some(&file.path)).then_some(false))
        };
        let reads_env = |entry: usize| self.reads(component, &self.grant.env.get(entry)?.0);
        let mut reads_through_template = BTreeMap::new();
        for (template, inputs) in templates {
            let Some(reads) = reads_file(*template) else { continue };
            for input in &inputs.files {
                *reads_through_template.entry(*input).or_insert(false) |= reads;
            }
        }
        let is_for_others = |file: usize| {
            reads_file(file).or_else(|| reads_through_template.get(&file).copied()) == Some(false)
        };
        let has_input_for_others = |file: usize| {
            templates.get(&file).is_some_and(|inputs| {
                inputs.files.iter().any(|input| is_for_others(*input))
                    || inputs.env.iter().any(|entry| reads_env(*entry) == Some(false))
            })
        };
        let is_permitted = |file: usize| {
            reads_file(file).unwrap_or_else(|| !is_for_others(file) && !has_input_for_others(file))
        };
        (0..self.files.len()).map(is_permitted).collect()
    }

    /// Whether the component reads the variable that `name` sets; `None` if it sets no variable.
    fn reads(&self, component: usize, name: &str) -> Option<bool> {
        self.readers.get(name).map(|readers| readers.contains(&component))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use skep_api::{AppComponent, AppVariable, Digest, FileExposure};

    use super::*;
    use crate::FileData;

    const PATHS: [&str; 8] = [
        "/run/secrets/key",
        "/etc/SPIN_VARIABLE_KEY",
        "/run/secrets/host",
        "/url",
        "/run/secrets/password",
        "/with-key",
        "/with-env",
        "/plain",
    ];

    /// `api` reads `key` and `url`, `proxy` uses `host` as an allowed host, and `site` has files.
    fn app() -> App {
        let mut app = App {
            variables: ["key", "url", "host"]
                .map(|name| (name.into(), AppVariable::default()))
                .into(),
            components: ["api", "proxy", "site"]
                .map(|id| AppComponent::new(id, Digest([0; 32])))
                .into(),
            ..Default::default()
        };
        app.components[0].variables.insert("db".into(), "{{url}}?key={{ key }}".into());
        app.components[1].allowed_hosts.push("https://{{ host }}".into());
        app.components[1].environment.insert("URL".into(), "default".into());
        app.components[2].files.insert("index.html".into(), Digest([0; 32]));
        app
    }

    /// The paths and environment variables that a component sees.
    fn visible(component: usize, option: &str) -> Result<String> {
        let data = FileData::Public(Arc::default());
        let files =
            PATHS.map(|path| PlanFile { path: path.into(), mode: 0o444, data: data.clone() });
        let names = ["SPIN_VARIABLE_URL", "URL", "MODE"];
        let env = names.map(|name| (name.to_owned(), String::new()));
        let exposed_files = FileExposure::parse_list(option)?;
        let grant = Grant { env: env.into(), exposed_files, ..Grant::default() };
        let template_inputs = [
            (3, TemplateInputs { files: [4].into(), env: [2].into() }),
            (5, TemplateInputs { files: [0].into(), env: [].into() }),
            (6, TemplateInputs { files: [7].into(), env: [0].into() }),
        ]
        .into();
        let mounts = ["/data", "/tmp"];
        let hidden = Visibility::new(&app(), &files, &mounts, &grant, &template_inputs)?
            .hidden_from(component);
        let paths = PATHS.iter().enumerate().filter(|(index, _)| !hidden.files.contains(index));
        let names = names.into_iter().filter(|name| !hidden.env.contains(*name));
        let mounts = mounts.into_iter().filter(|path| !hidden.mounts.contains(*path));
        Ok(paths.map(|(_, path)| *path).chain(mounts).chain(names).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_component_sees_only_what_it_was_given() {
        let of_api = "/run/secrets/key /etc/SPIN_VARIABLE_KEY /url /run/secrets/password \
                      /with-key /with-env /plain /data /tmp SPIN_VARIABLE_URL URL MODE";
        for (component, option, expected) in [
            (0, "", of_api),
            (1, "", "/plain /data /tmp URL MODE"),
            (2, "", "MODE"),
            (2, "api,proxy:/plain", "MODE"),
            (2, "site", "/plain /data /tmp MODE"),
            (2, "site:/data", "/data MODE"),
            (2, "site:/with-env", "/with-env MODE"),
        ] {
            assert_eq!(visible(component, option).as_deref(), Ok(expected), "{component} {option}");
        }
        for option in ["sight", "site:/missing"] {
            assert!(visible(0, option).is_err(), "{option}");
        }
    }
}
