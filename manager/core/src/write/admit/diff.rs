//! The differences between two service specs in compose terms, as a dry run shows them.

use skep_api::{ComponentSpec, NetworkSpec, STACK_IMAGE_LABEL, ServiceSpec};

use crate::state::image_defaults::ImageDefaults;
use crate::write::follow::Tag;

/// The parts of the spec that changed.
pub(super) fn differences(old: &ServiceSpec, new: &ServiceSpec) -> Vec<&'static str> {
    let (a, b) = (&old.task.component, &new.task.component);
    let parts = [
        ("image", a.image != b.image || defaults(a) != defaults(b)),
        ("entrypoint", a.command != b.command),
        ("command", a.args != b.args),
        ("environment", a.env != b.env),
        ("working_dir", a.dir != b.dir),
        ("hostname", a.hostname != b.hostname),
        ("labels", stated_labels(a).ne(stated_labels(b))),
        ("volumes", a.mounts != b.mounts),
        ("secrets", a.secrets != b.secrets),
        ("configs", a.configs != b.configs),
        ("read_only", a.read_only != b.read_only),
        ("stop_grace_period", a.stop_grace_period != b.stop_grace_period),
        ("healthcheck", a.healthcheck != b.healthcheck),
        ("credentials", a.registry_auth != b.registry_auth),
        ("networks", old.task.networks != new.task.networks),
        ("logging", old.task.log_driver != new.task.log_driver),
        ("ports", old.endpoint.ports != new.endpoint.ports),
        ("deploy.endpoint_mode", old.endpoint.mode != new.endpoint.mode),
        ("deploy.labels", labels_differ(old, new)),
        ("deploy.replicas", old.mode != new.mode),
        ("deploy.resources.limits", old.task.limits != new.task.limits),
        ("deploy.resources.reservations", old.task.reservations != new.task.reservations),
        ("deploy.restart_policy", old.task.restart != new.task.restart),
        ("deploy.placement", old.task.placement != new.task.placement),
        ("deploy.update_config", old.update != new.update),
        ("deploy.rollback_config", old.rollback != new.rollback),
    ];
    parts.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
}

/// The parts of a network's spec that are not as they were, except for its addresses.
pub(super) fn network_differences(old: &NetworkSpec, new: &NetworkSpec) -> Vec<&'static str> {
    let parts = [
        ("internal", old.internal != new.internal),
        ("attachable", old.attachable != new.attachable),
        ("labels", old.labels != new.labels),
        ("driver_opts", old.options != new.options),
    ];
    parts.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
}

/// How a file spells the image is no difference, unless that decides whether a tag is followed.
fn labels_differ(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let [a, b] = [old, new].map(|it| it.labels.iter().filter(|(key, _)| *key != STACK_IMAGE_LABEL));
    a.ne(b) || Tag::of(old).is_some() != Tag::of(new).is_some()
}

fn defaults(component: &ComponentSpec) -> Option<&String> {
    component.labels.get(ImageDefaults::LABEL)
}

fn stated_labels(component: &ComponentSpec) -> impl Iterator<Item = (&String, &String)> {
    component.labels.iter().filter(|(key, _)| *key != ImageDefaults::LABEL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_and_its_digest_are_the_same_image() {
        let spelled = |image: &str| {
            let mut spec = ServiceSpec::default();
            spec.task.component.image = "web:1@sha256:a".to_owned();
            spec.labels.insert(STACK_IMAGE_LABEL.to_owned(), image.to_owned());
            spec
        };
        let (promoted, mut stated) = (spelled("web:1@sha256:a"), spelled("web:1"));
        assert_eq!(differences(&promoted, &stated), [""; 0]);
        stated.labels.insert("a".to_owned(), String::new());
        assert_eq!(differences(&promoted, &stated), ["deploy.labels"]);
    }
}
