//! Plans how each service with a built image starts.

use skep_build::stack::commands::{apply, build_of, invocation};
use skep_build::stack::containers::FailedPlan;
use skep_build::stack::{context, earlier};
use skep_build::{Docker, Job, LocalDisk, Unchanged};
use skep_compose::Build;

use crate::out;
use crate::stack::files::Found;
use crate::stack::warnings;

/// Without a compose file, no list of obstacles has the steps that need to be accepted.
pub(in crate::stack) fn refusal(found: &Found) -> Option<skep_api::Error> {
    found.unaccepted.first().filter(|_| found.is_generated).map(|it| it.error.clone())
}

/// Adapts each service that runs a built image, once. A service whose build cannot be planned stays as
/// it is, because that build reports the reason.
pub(in crate::stack) fn adapt(found: &mut Found, stack: &str) {
    if !found.invocations.is_empty() {
        return;
    }
    let project = found.loaded.project.clone();
    for (name, service) in &project.services {
        let Some(build) = build_of(&project, service) else { continue };
        let Some(context) = context(&found.dir, build) else { continue };
        let invocation = invocation(&found.stack(), name, service);
        let job = Job {
            name,
            context: &context,
            target: &build.target,
            variables: &build.args,
            docker: Docker::new(&build.dockerfile, Some(&invocation)),
            contexts: &[],
            services: &[],
            files: &found.build_files,
            unknowns: &found.unknowns,
            unchanged: Unchanged::Skip,
            is_quiet: true,
            may_ask: false,
            is_development: false,
            note: out::note,
        };
        match job.launch() {
            Ok(launch) => {
                let is_followed = launch.as_ref().is_some_and(|it| it.has_dockerfile);
                if let Some(own) = found.loaded.project.services.get_mut(name) {
                    earlier::record(&LocalDisk, &context, own, is_followed);
                }
                if let Some(launch) = launch {
                    apply(&mut found.loaded.project, stack, &invocation, &context, launch);
                }
            }
            Err(error) if error.acceptance.is_some() => {
                let owner =
                    project.services.iter().find(|it| std::ptr::eq(&raw const it.1.build, build));
                let service = owner.map_or(name, |it| it.0).clone();
                let (acceptance, error) = (error.acceptance.clone(), error.into());
                found.unaccepted.push(FailedPlan { service, error, is_certain: true, acceptance });
            }
            Err(error) if service.build == Build::default() => {
                out::warn(warnings::unplanned_command(error))
            }
            Err(_) => {}
        }
        found.invocations.insert(name.clone(), invocation);
    }
}
