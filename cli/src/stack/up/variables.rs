//! Gives a server without a compose file the exported variables that it would get on this machine.

use std::path::Path;

use super::warnings;
use crate::error::CliResult;
use crate::out;
use crate::stack::files::Found;

/// Passes on those that the code names. The values of an override file stay.
pub(super) fn inherit(found: &mut Found) -> CliResult<()> {
    if !found.is_generated {
        return Ok(());
    }
    let exported = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok())))
        .collect();
    let all = skep_build::inherited_variables(Path::new(&found.dir), &exported)
        .map_err(skep_api::Error::from)?;
    let services = found.loaded.project.services.iter_mut();
    for (service_name, service) in services.filter(|it| !it.1.build.context.is_empty()) {
        let mut passed = Vec::new();
        for it in &all {
            let (label, own) =
                (format!("{} {}", it.source, it.name), service.environment.get(&it.name));
            if it.value.is_none() {
                out::warn(warnings::invalid_variable(label));
            } else if own.is_some_and(|own| *own != it.value && *own != it.replaces) {
                out::warn(warnings::overridden_variable(label, service_name));
            } else {
                service.environment.insert(it.name.clone(), it.value.clone());
                passed.push(label);
            }
        }
        if !passed.is_empty() {
            let list = passed.join(", ");
            out::note(&format!("Giving {service_name} {list}, which the project names"));
        }
    }
    Ok(())
}
