//! Plans each service's build without running it.

use std::path::PathBuf;

use skep_build::stack::containers::FailedPlan;
use skep_build::stack::context;

use super::Builds;
use crate::error::CliResult;
use crate::stack::as_error;
use crate::stack::files::Found;

pub(in crate::stack) fn failed_plans(found: &mut Found, stack: &str) -> Vec<FailedPlan> {
    super::adapt(found, stack);
    let (mut failed, mut earlier) = (found.unaccepted.clone(), Vec::<PathBuf>::new());
    for (name, service) in found.loaded.project.services.clone() {
        if failed.iter().any(|it| it.service == name) {
            continue;
        }
        let Some(own) = context(&found.dir, &service.build) else { continue };
        match plan(found, stack, &name).map_err(as_error) {
            Ok(()) => earlier.push(own),
            Err(error) => {
                let is_certain = !earlier.iter().any(|it| own != *it && own.starts_with(it));
                failed.push(FailedPlan { service: name, error, is_certain, acceptance: None });
            }
        }
    }
    // Two builds can conflict, which is the fault of no one service.
    if let Err(error) = Builds::of(found, stack, &[]).map_err(as_error) {
        match failed.iter().position(|it| it.error.message == error.message) {
            Some(index) => failed[index].is_certain = true,
            None => failed.push(FailedPlan {
                service: String::new(),
                error,
                is_certain: true,
                acceptance: None,
            }),
        }
    }
    failed
}

fn plan(found: &mut Found, stack: &str, service: &str) -> CliResult<()> {
    let builds = Builds::of(found, stack, &[service.to_owned()])?;
    for image in &builds.images {
        builds.job(image, &found.build_files).check().map_err(skep_api::Error::from)?;
    }
    Ok(())
}
