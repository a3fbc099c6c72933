//! The typed settings of a service.
//!
//! Skep's options are stored as labels, because Docker's client preserves
//! those. The store parses them once for each version of a spec, and decisions read only the result.
//! Admission refuses invalid values. One that an earlier release admitted unchecked has no effect.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use skep_api::{
    Bytes, DependencyCondition, FileSource, Id, Mount, MountKind, OptionChange, RolloutStage,
    STACK_LABEL, Service, ServiceOption, ServiceOptions, ServiceSpec, SpecVersion,
    TEMPLATE_DRIVER_LABEL, Task, VOLUME_SIZE_LABEL,
};

use super::{Tables, View};
use crate::state::labels::{INVOKE_LABEL, RunOf};

/// The directory in which an interpreter's tasks have a volume for temporary files.
const TEMPORARY_VOLUME: &str = "/var/tmp";

/// The options of one spec, and what follows from the rest of it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ServiceSettings {
    pub(crate) options: Arc<ServiceOptions>,
    /// The stack that the spec names; empty for none.
    pub(crate) stack: String,
    /// The server that the service stands for.
    pub(crate) external: Option<skep_api::ExternalServer>,
    /// The mounts of the spec and of its image, each with its size limit.
    pub(crate) mounts: Vec<(Mount, Option<Bytes>)>,
    /// The spec's health check, completed by its image's.
    pub(crate) healthcheck: Option<skep_api::Healthcheck>,
    /// Whether the restart delay grows in a crash loop. A delay that the user stated is fixed, even
    /// if it equals the default.
    pub(crate) backs_off: bool,
    /// Whether it is a job that runs on a schedule instead of at each deploy.
    pub(crate) is_scheduled: bool,
    /// The targets of the mounts whose volumes are not filled from the image.
    pub(crate) nocopy: Vec<String>,
    /// The stages of an update; empty if it has none.
    pub(crate) stages: Vec<RolloutStage>,
    /// Set for the job of a command: the service that it runs in.
    pub(crate) command_of: Option<Id<Service>>,
    /// The function call that such a job makes.
    pub(crate) invoke: Option<String>,
    /// The values of the options that a running task cannot change.
    task_options: Vec<Option<String>>,
}

impl ServiceSettings {
    /// The targets of the anonymous volumes, except the one for temporary files.
    pub(crate) fn anonymous_volumes(&self) -> impl Iterator<Item = &str> {
        let anonymous = self.mounts.iter().filter(|(mount, _)| {
            matches!(&mount.kind, MountKind::Volume { source, .. } if source.as_deref().is_none_or(str::is_empty))
        });
        anonymous.map(|(mount, _)| mount.target.as_str()).filter(|it| *it != TEMPORARY_VOLUME)
    }

    /// The labels that a task's node is sent. A grant names the stack, except under
    /// [`skep_api::Compat::Swarm`], so most tasks need none.
    pub(crate) fn task_labels(
        &self,
        spec: &ServiceSpec,
        compat: skep_api::Compat,
    ) -> BTreeMap<String, String> {
        let mut labels = spec.task.component.labels.clone();
        labels.remove(crate::ImageDefaults::LABEL);
        if compat == skep_api::Compat::Skep && !self.stack.is_empty() {
            labels.remove(STACK_LABEL);
        }
        labels
    }

    pub(crate) fn parse(spec: &ServiceSpec) -> Self {
        let labels = &spec.labels;
        let component = crate::ImageDefaults::applied(&spec.task.component);
        let docker_api = spec.options().docker_api;
        let is_directory =
            |it: &&Mount| docker_api.is_none() || !skep_api::DockerApi::is_socket(it);
        let mounts = component.mounts.iter().filter(is_directory);
        let task_options =
            ServiceOption::ALL.iter().filter(|option| option.change == OptionChange::ReplacesTasks);
        Self {
            options: spec.options().clone(),
            stack: labels.get(STACK_LABEL).cloned().unwrap_or_default(),
            external: skep_api::ExternalServer::of(spec),
            mounts: mounts.map(|it| (it.clone(), volume_size(it))).collect(),
            healthcheck: component.healthcheck.clone(),
            backs_off: spec.backs_off(),
            is_scheduled: spec.is_scheduled(),
            nocopy: spec.task.component.mounts.iter().filter_map(nocopy_target).collect(),
            stages: RolloutStage::of(spec).unwrap_or_default(),
            command_of: RunOf::of(spec).map(|origin| origin.service),
            invoke: labels.get(INVOKE_LABEL).cloned(),
            task_options: task_options.map(|o| o.value(labels).map(str::to_owned)).collect(),
        }
    }

    /// Whether changing from `old` to these settings must replace the service's tasks.
    pub(crate) fn replaces_tasks_of(&self, old: &Self) -> bool {
        self.task_options != old.task_options
    }

    /// Whether the service waits for another one to complete.
    pub(crate) fn has_migrations(&self) -> bool {
        let mut conditions = self.options.depends_on.iter().map(|need| need.condition);
        conditions.any(|condition| condition == DependencyCondition::CompletedSuccessfully)
    }
}

impl Tables {
    pub(super) fn service_settings(&self, service: &Service) -> Cow<'_, ServiceSettings> {
        match self.specs.get(&(service.id, service.spec_version)) {
            // A stored service shares its spec, so this compares two pointers.
            Some(shared) if shared.spec == service.spec => Cow::Borrowed(&*shared.settings),
            _ => Cow::Owned(ServiceSettings::parse(&service.spec)),
        }
    }
}

impl View {
    /// The settings of a service. They are parsed here only if its spec is not stored yet.
    pub(crate) fn service_settings(&self, service: &Service) -> Cow<'_, ServiceSettings> {
        self.tables().service_settings(service)
    }

    /// The settings of the spec that a task was created from.
    pub(crate) fn task_settings(&self, task: &Task) -> Option<&ServiceSettings> {
        self.spec_settings(task.service, task.spec_version)
    }

    /// The settings of the spec that [`Self::spec`] returns.
    pub(crate) fn spec_settings(
        &self,
        service: Id<Service>,
        version: SpecVersion,
    ) -> Option<&ServiceSettings> {
        self.tables().specs.get(&(service, version)).map(|shared| &*shared.settings)
    }

    /// Whether the content of a secret or config is a template.
    pub(crate) fn is_template(&self, file: FileSource) -> bool {
        let labels = match file {
            FileSource::Secret(id) => self.secret(id).map(|secret| &secret.spec.labels),
            FileSource::Config(id) => self.config(id).map(|config| &config.spec.labels),
        };
        labels.is_some_and(|labels| labels.contains_key(TEMPLATE_DRIVER_LABEL))
    }
}

fn nocopy_target(mount: &Mount) -> Option<String> {
    let MountKind::Volume { labels, .. } = &mount.kind else { return None };
    labels.contains_key(skep_api::VOLUME_NOCOPY_LABEL).then(|| mount.target.clone())
}

fn volume_size(mount: &Mount) -> Option<Bytes> {
    let MountKind::Volume { labels, .. } = &mount.kind else { return None };
    labels.get(VOLUME_SIZE_LABEL)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster;
    use crate::{Change, Store};

    #[test]
    fn settings_are_parsed_once_per_spec_and_tasks_keep_those_of_their_own() {
        let mut swarm = cluster("node n1\nsvc web label=skep.max_concurrency:4\nrun");
        let before = swarm.view();
        let web = before.service_named("web").unwrap();
        swarm.apply(vec![Change::ServiceDemand { service: web.id, tasks: 1 }]);
        for view in [swarm.view(), swarm.view().of_stack("")] {
            let settings = view.service_settings(view.service(web.id).unwrap());
            assert!(std::ptr::eq(&*settings, &*before.service_settings(web)));
        }

        swarm.run("update web label=skep.max_concurrency:8");
        let task = swarm.find("web.1");
        for view in [swarm.view(), Store::restore(swarm.view().snapshot()).unwrap().view()] {
            let old = view.task_settings(&task).unwrap();
            let new = view.service_settings(view.service(web.id).unwrap());
            assert_eq!([old.options.max_concurrency, new.options.max_concurrency], [4, 8]);
            assert!(new.replaces_tasks_of(old));
        }
    }

    #[test]
    fn a_spec_that_is_not_stored_has_its_own_settings() {
        let view = cluster("node n1\nsvc web").view();
        let mut proposed = view.service_named("web").unwrap().clone();
        assert!(view.service_settings(&proposed).backs_off);

        let spec = Arc::make_mut(&mut proposed.spec);
        spec.fix_restart_delay();
        spec.labels.insert(ServiceOptions::EGRESS.to_owned(), "what?".to_owned());
        let settings = view.service_settings(&proposed);
        assert!(!settings.backs_off);
        assert_eq!(settings.options.egress, Some(Vec::new()), "an invalid list allows nothing");
    }
}
