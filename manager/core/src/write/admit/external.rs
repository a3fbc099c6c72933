//! The admission of a service that is bound to an external server.

use skep_api::{Error, ExternalServer, HOST_GATEWAY_NAME, Note, Result, ServiceSpec};

use crate::ImageDefaults;
use crate::state::{View, warnings};

/// Prepares a user's spec for admission, if it has the option `external`. Returns the notices.
pub fn bind_external(view: &View, spec: &mut ServiceSpec) -> Vec<Note> {
    let mut notices = ExternalServer::bind(spec);
    let Some(server) = ExternalServer::of(spec) else { return notices };
    spec.task.component.labels.remove(ImageDefaults::LABEL);
    if server.addresses.iter().any(|address| address.host == HOST_GATEWAY_NAME)
        && spec.task.placement.constraints.is_empty()
        && !spec.options().is_local
        && view.nodes().nth(1).is_some()
    {
        notices.push(warnings::any_host_gateway(&spec.name, HOST_GATEWAY_NAME));
    }
    notices
}

/// A service has the placeholder for an image exactly if it is bound.
pub(super) fn check(spec: &ServiceSpec) -> Result<()> {
    let (name, label) = (&spec.name, ExternalServer::LABEL);
    let has_image = !spec.task.component.image.starts_with(ExternalServer::IMAGE_PREFIX);
    match (ExternalServer::is_bound(spec), has_image) {
        (false, true) => Ok(()),
        (false, false) => Err(Error::invalid(format!("service {name} needs {label} or an image"))
            .hint("to stop using the external server, also pass --image")),
        (true, true) => {
            Err(Error::invalid(format!("service {name} is external and runs no image"))
                .hint(format!("remove the label {label}")))
        }
        (true, false) if spec.mode.is_job() => {
            Err(Error::invalid_option(label, format!("the job {name} would never complete"))
                .hint("use the mode `replicated` or `global`"))
        }
        (true, false) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::owned_slot::tests::devices;
    use crate::tests::service_spec;

    const IMAGE: &str = "image=external.invalid/redis";
    const BOUND: &str = "label=skep.external:db.test:7000";

    #[test]
    fn only_a_lasting_service_without_an_image_is_bound() {
        assert!(check(&service_spec("db", &[IMAGE, BOUND])).is_ok());
        for settings in [&[IMAGE][..], &[BOUND], &[IMAGE, BOUND, "mode=global-job"]] {
            assert!(check(&service_spec("db", settings)).is_err(), "{settings:?}");
        }
    }

    #[test]
    fn its_task_reaches_only_the_server() {
        let service = format!("svc db mode=global net=back {IMAGE} {BOUND}");
        let swarm = devices(&format!("net back internal=yes\n{service}"));
        let grant = crate::grant(&swarm.view(), &swarm.find("db.n1")).unwrap();
        assert_eq!(grant.egress, skep_api::Destination::parse_list("db.test:7000").unwrap());
    }
}
