//! `stack config STACK`: the compose file of a running stack, rebuilt from its specs.

use std::collections::BTreeMap;

use skep_api::{Config, Network, Secret};
use skep_compose::StackSpec;
use skep_wire::pb;

use super::{of_stack, services_of};
use crate::client::Client;
use crate::error::CliResult;
use crate::out;

/// Prints it, with configs inline. Secrets cannot be read, so they are marked external.
pub(super) async fn config(client: &Client, stack: &str) -> CliResult<()> {
    let services = services_of(client, stack).await?;
    let request = || pb::ListRequest { labels: vec![of_stack(stack)], ..Default::default() };
    let mut spec = StackSpec {
        services: services.into_iter().map(|service| (*service.spec).clone()).collect(),
        ..StackSpec::default()
    };
    let mut control = client.control();
    for secret in control.list_secrets(request()).await?.into_inner().secrets {
        spec.secrets.push(Secret::try_from(secret)?.spec);
    }
    for config in control.list_configs(request()).await?.into_inner().configs {
        spec.configs.push(Config::try_from(config)?.spec);
    }
    // Services may use other stacks' networks; show those by name instead of ID.
    let mut names = BTreeMap::new();
    let all = control.list_networks(pb::ListRequest::default()).await?.into_inner().networks;
    for network in all {
        let network = Network::try_from(network)?;
        names.insert(network.id.to_string(), network.spec.name.clone());
        if network.spec.labels.get(skep_api::STACK_LABEL).map(String::as_str) == Some(stack) {
            spec.networks.push(network.spec);
        }
    }
    let project = skep_compose::recover(stack, &spec, &names);
    out::raw(skep_compose::print_spec(&project).as_bytes())
}
