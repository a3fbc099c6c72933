//! A deploy's changes to a network that its stack already has. Swarm ignores them silently.
//!
//! | the file changes | result |
//! |---|---|
//! | `internal`, `attachable`, `labels`, `driver_opts` | applied |
//! | `ipam` | a warning: tasks and services hold addresses of the old subnet |
//! | anything, with `--compat=swarm` | a warning |

use skep_api::{Compat, Network, NetworkSpec, Note, Result, STACK_LABEL, Subnet};

use super::diff::network_differences;
use super::network;
use crate::state::{Change, Object, View, warnings};

/// Warnings about the changes to `networks` that a deploy of `stack` does not apply.
pub(crate) fn unapplied_network_changes(
    view: &View,
    stack: &str,
    networks: &[NetworkSpec],
) -> Vec<Note> {
    let warning = |spec: &NetworkSpec| {
        let old = view.network_named(&spec.name)?;
        let mut keys = Vec::new();
        if view.compat() == Compat::Swarm {
            let mut spec = spec.clone();
            spec.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
            keys = network_differences(&old.spec, &spec);
        }
        keys.extend((!has_addresses(old, spec)).then_some("ipam"));
        (!keys.is_empty())
            .then(|| warnings::unchanged_network(&spec.name, &old.subnet, keys.join("`, `"), stack))
    };
    networks.iter().filter_map(warning).collect()
}

/// The update that gives `old` what it can take of `spec`, if that changes anything.
pub(super) fn draft(view: &View, old: &Network, mut spec: NetworkSpec) -> Result<Option<Change>> {
    network::check(&mut spec)?;
    let spec = NetworkSpec { name: old.spec.name.clone(), ipam: old.spec.ipam.clone(), ..spec };
    let applies = view.compat() == Compat::Skep && spec != old.spec;
    Ok(applies.then(|| Change::Update(Object::Network(Network { spec, ..old.clone() }))))
}

/// Whether the network has the addresses that `spec` asks for.
fn has_addresses(network: &Network, spec: &NetworkSpec) -> bool {
    let (has, wants) = (&network.spec.ipam, &spec.ipam);
    let same = |stored: &str, text: &str| {
        stored == text || Subnet::parse(text).is_some_and(|block| block.to_string() == stored)
    };
    (same(&has.subnet, &wants.subnet) || same(&network.subnet, &wants.subnet))
        && same(&has.ip_range, &wants.ip_range)
        && has.gateway == wants.gateway
}
