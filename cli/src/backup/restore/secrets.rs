//! A restored stack keeps the secrets that it uses now, because a replaced value may have leaked.

use skep_api::{STACK_LABEL, Service, ServiceSpec};
use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;
use crate::out;

/// Takes each secret of which the `existing` services use another version out of `saved`, and gives
/// `services` that version.
pub(super) async fn keep_current(
    client: &Client,
    existing: &[Service],
    saved: &mut Vec<pb::SecretSpec>,
    services: &mut [ServiceSpec],
) -> CliResult<()> {
    let listed = client.control().list_secrets(pb::ListRequest::default()).await?;
    let all = Vec::from_iter(listed.into_inner().secrets.into_iter().filter_map(|it| it.spec));
    let used = existing.iter().flat_map(|it| &it.spec.task.component.secrets);
    let used = Vec::from_iter(used.filter_map(|own| all.iter().find(|it| it.name == own.name)));
    let mut replaced = Vec::new();
    for own in services.iter_mut().flat_map(|it| &mut it.task.component.secrets) {
        let earlier = saved.iter().chain(&all).find(|it| it.name == own.name);
        let Some(name) = earlier.map(original_name) else { continue };
        let versions = Vec::from_iter(used.iter().filter(|it| original_name(it) == name));
        if let Some(current) = versions.first()
            && versions.iter().all(|it| it.name != own.name)
        {
            if !replaced.contains(&own.name) {
                out::note(&format!("Keep secret {name}, which has been replaced since"));
            }
            replaced.push(std::mem::replace(&mut own.name, current.name.clone()));
        }
    }
    saved.retain(|it| !replaced.contains(&it.name));
    // A route or an upstream uses the newest version, which one that is created again would be.
    saved.retain(|secret| {
        let mut mounted = services.iter().flat_map(|it| &it.task.component.secrets);
        let returns = mounted.any(|it| it.name == secret.name) || !is_superseded(secret, &all);
        if !returns {
            let name = original_name(secret);
            out::note(&format!("Keep secret {name}, which has been replaced since"));
        }
        returns
    });
    Ok(())
}

/// Whether `secret` is gone, and its stack has another version of it.
fn is_superseded(secret: &pb::SecretSpec, present: &[pb::SecretSpec]) -> bool {
    let is_version = |it: &pb::SecretSpec| {
        original_name(it) == original_name(secret)
            && it.labels.get(STACK_LABEL) == secret.labels.get(STACK_LABEL)
    };
    present.iter().all(|it| it.name != secret.name) && present.iter().any(is_version)
}

fn original_name(secret: &pb::SecretSpec) -> &str {
    secret.labels.get(skep_api::VERSION_OF_LABEL).unwrap_or(&secret.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_in_its_own_stack_supersedes_a_secret() {
        let version = |name: &str, stack: &str| {
            let labels = [("skep.version_of", "staff"), (STACK_LABEL, stack)];
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            pb::SecretSpec { name: name.to_owned(), labels, ..Default::default() }
        };
        let saved = version("staff", "shop");
        assert!(is_superseded(&saved, &[version("staff-v3", "shop")]));
        assert!(!is_superseded(&saved, &[version("staff-v3", "blog")]));
        assert!(!is_superseded(&saved, &[version("staff", "shop")]));
    }
}
