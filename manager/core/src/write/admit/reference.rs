//! Service spec references: secrets, configs and networks (semantics part 1.4).

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{ComponentSpec, Error, Id, Result, ServiceSpec};

use super::refuse_predefined;
use crate::state::stack_view::INGRESS_NETWORK;
use crate::state::{View, path};

/// Resolves the spec's references to IDs and checks that they all exist.
pub(super) fn resolve(view: &View, spec: &mut ServiceSpec) -> Result<()> {
    let component = &mut spec.task.component;
    check_targets(component)?;
    let mut missing = Vec::new();
    for reference in &mut component.secrets {
        let by_id = view.secret(reference.id).filter(|found| found.spec.name == reference.name);
        let unknown = reference.id == Id::from_u128(0);
        let found = by_id.or_else(|| unknown.then(|| view.secret_named(&reference.name)).flatten());
        match found {
            Some(secret) => reference.id = secret.id,
            None => missing.push(reference.name.clone()),
        }
    }
    refuse_missing("secret", missing)?;
    let mut missing = Vec::new();
    for reference in &mut component.configs {
        let by_id = view.config(reference.id).filter(|found| found.spec.name == reference.name);
        let unknown = reference.id == Id::from_u128(0);
        let found = by_id.or_else(|| unknown.then(|| view.config_named(&reference.name)).flatten());
        match found {
            Some(config) => reference.id = config.id,
            None => missing.push(reference.name.clone()),
        }
    }
    refuse_missing("config", missing)?;
    resolve_networks(view, spec).map_err(|error| error.in_setting("networks"))
}

fn refuse_missing(kind: &str, missing: Vec<String>) -> Result<()> {
    let plural = if missing.len() > 1 { "s" } else { "" };
    match missing.is_empty() {
        true => Ok(()),
        false => Err(Error::invalid(format!("{kind}{plural} not found: {}", missing.join(", ")))
            .hint(format!("create it first: `skep {kind} create NAME FILE`"))
            .in_setting(&format!("{kind}s"))),
    }
}

/// Checks that a task's file and directory targets are distinct.
pub(super) fn check_targets(component: &ComponentSpec) -> Result<()> {
    let secrets = component.secrets.iter().map(|r| ("secret", &r.name, &r.target.name));
    let configs = component.configs.iter().map(|r| ("config", &r.name, &r.target.name));
    let mut taken: BTreeMap<String, (&str, &str)> = BTreeMap::new();
    for (kind, name, target) in secrets.chain(configs) {
        if name.is_empty() {
            return Err(Error::invalid(format!("malformed {kind} reference")));
        }
        if target.is_empty() {
            let message =
                format!("malformed file {kind} reference, invalid target file name provided");
            return Err(Error::invalid(message));
        }
        let refused = |message: String| Error::invalid(message).in_setting(&format!("{kind}s"));
        let base = if kind == "secret" { path::SECRETS_DIR } else { path::CONFIGS_DIR };
        // Swarm's managers accept any name and rely on the node to protect its files.
        let place = path::absolute(base, target).map_err(|reason| {
            refused(format!("{kind} reference '{name}': target `{target}` {reason}"))
        })?;
        match taken.insert(place.clone(), (kind, name)) {
            Some((other_kind, other)) if other_kind == kind => {
                return Err(refused(format!(
                    "{kind} references '{other}' and '{name}' have a conflicting target: '{target}'"
                )));
            }
            Some((other_kind, other)) => {
                return Err(refused(format!(
                    "{other_kind} '{other}' and {kind} '{name}' are both at {place}"
                )));
            }
            None => {}
        }
    }
    let mut mounts = component.mounts.iter().filter_map(|m| path::absolute("/", &m.target).ok());
    match mounts.find(|target| taken.contains_key(target)) {
        Some(target) => {
            Err(Error::invalid(format!("ContainerSpec: {target} is both a file and a mount point")))
        }
        None => Ok(()),
    }
}

/// Replaces the names of networks by their ids.
fn resolve_networks(view: &View, spec: &mut ServiceSpec) -> Result<()> {
    let mut seen = BTreeSet::new();
    for attachment in &mut spec.task.networks {
        refuse_predefined(&attachment.target)?;
        let network = view.find_network(&attachment.target)?;
        if network.spec.name == INGRESS_NETWORK {
            return Err(Error::invalid(
                "Service cannot be explicitly attached to the ingress network \"ingress\"",
            ));
        }
        if !seen.insert(network.id) {
            let message = format!("service is already attached to network {}", network.spec.name);
            return Err(Error::invalid(message));
        }
        attachment.target = network.id.to_string();
    }
    Ok(())
}
