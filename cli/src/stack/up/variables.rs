//! Gives a server without a compose file the exported variables that it would get from `cargo run` or `go run`.

use std::collections::BTreeSet;
use std::path::Path;

use skep_build::stack::withheld::in_task;

use crate::error::CliResult;
use crate::out;
use crate::stack::files::Found;

/// Passes on those that the code names. The values of an override file and of Cargo's `[env]` stay.
pub(super) fn inherit(found: &mut Found) -> CliResult<()> {
    if !found.is_generated {
        return Ok(());
    }
    let all = BTreeSet::from_iter(std::env::vars_os().filter_map(|it| it.0.into_string().ok()));
    let names = skep_build::named_variables(Path::new(&found.dir), Vec::from_iter(all))
        .map_err(skep_api::Error::from)?;
    let built =
        found.loaded.project.services.iter_mut().filter(|it| !it.1.build.context.is_empty());
    for (service_name, service) in built {
        let mut passed = Vec::new();
        for name in &names {
            let value = std::env::var(name).ok().and_then(|it| in_task(&it, &found.dir));
            if value.is_none() {
                out::note(&format!(
                    "Ignoring the shell's {name}: a service's variable is UTF-8 without `{{{{`; put it in .env"
                ));
                continue;
            }
            if *service.environment.entry(name.clone()).or_insert_with(|| value.clone()) == value {
                passed.push(name.as_str());
            } else {
                out::note(&format!(
                    "Ignoring the shell's {name}: the project sets it for {service_name}"
                ));
            }
        }
        if !passed.is_empty() {
            let list = passed.join(", ");
            out::note(&format!("Giving {service_name} the shell's {list}, which its code names"));
        }
    }
    Ok(())
}
