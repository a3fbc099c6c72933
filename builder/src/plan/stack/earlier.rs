//! Keeps building a service in the way of its last image, until the user changes that.
//!
//! A Dockerfile's paths, variables and entry script could hide or reset the data of that service.

use std::collections::BTreeMap;
use std::path::Path;

use skep_compose::{Build, Service};

use crate::facts::Disk;
use crate::plan::dockerfile::choice::{DOCKERFILE_ARGUMENT, KEEP_BUILD};

/// Marks a service whose Dockerfile applies. A site's image does not tell, nor does a node of 0.5.0.
pub const LABEL: &str = "io.skep.dockerfile";
/// Marks a service that has a Dockerfile which does not apply, and which the user has not named.
const UNNAMED_LABEL: &str = "io.skep.unnamed-dockerfile";

pub fn is_undecided(disk: &dyn Disk, context: &Path, build: &Build) -> bool {
    !build.args.contains_key(DOCKERFILE_ARGUMENT)
        && super::dockerfile_name(disk, context, build).is_some()
}

/// Whether the user has named a Dockerfile since the deploy that gave a service these `labels`.
pub fn is_newly_named(labels: &BTreeMap<String, String>, build: &Build) -> bool {
    labels.contains_key(UNNAMED_LABEL) && !build.dockerfile.is_empty()
}

pub fn keep(build: &mut Build) {
    build.args.insert(DOCKERFILE_ARGUMENT.to_owned(), Some(KEEP_BUILD.to_owned()));
}

/// Tells the plan of a service that its last image followed a Dockerfile.
pub fn keep_following(service: &mut Service) {
    service.deploy.labels.insert(LABEL.to_owned(), "followed".to_owned());
}

/// Notes how the service is built now, for its next deploy.
pub fn record(disk: &dyn Disk, context: &Path, service: &mut Service, is_followed: bool) {
    service.deploy.labels.remove(LABEL);
    if is_followed {
        keep_following(service);
    } else if service.build != Build::default()
        && service.build.dockerfile.is_empty()
        && super::dockerfile_name(disk, context, &service.build).is_some()
    {
        service.deploy.labels.insert(UNNAMED_LABEL.to_owned(), "unused".to_owned());
    }
}
