//! `skep swarm`: creating a swarm, joining and leaving one, its settings and its keys.
//!
//! Standard output matches Docker's exactly; anything else goes to standard error.

mod acme;
pub(crate) mod backup;
mod ca;
mod keys;
mod settings;
mod signing_keys;
#[cfg(test)]
mod tests;
mod time;
mod upgrade;

use skep_api::{Cluster, NodeRole};
use skep_wire::pb;

pub(crate) use self::keys::join_command;
pub(crate) use self::settings::duration;
use crate::args::{Swarm, SwarmInit, SwarmUpdate};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::membership::{availability, join, leave, without_effect};
use crate::{out, warnings};

const TENANT_DOMAIN: &str = "tenant-domain";

pub(crate) async fn run(client: &Client, verb: Swarm) -> CliResult<()> {
    match verb {
        Swarm::Init(args) => init(client, *args).await,
        Swarm::Join(args) => join(client, args).await,
        Swarm::JoinToken { rotate, quiet, role } => {
            keys::join_token(client, &role, rotate, quiet).await
        }
        Swarm::Token(verb) => crate::enrolment::token(client, verb).await,
        Swarm::Leave { force, nodes } => leave(client, force, &nodes).await,
        Swarm::Backup(args) => backup::write(client, &args).await,
        Swarm::Update(args) => update(client, &args).await,
        Swarm::Upgrade(args) => Box::pin(upgrade::run(client, args)).await,
        Swarm::Ca(args) => ca::run(client, &args).await,
        Swarm::AcceptTime => time::accept(client).await,
        Swarm::Unlock => keys::unlock(client).await,
        Swarm::UnlockKey { rotate, quiet } => keys::unlock_key(client, rotate, quiet).await,
    }
}

async fn init(client: &Client, args: SwarmInit) -> CliResult<()> {
    if let Some(file) = &args.restore {
        return backup::restore(client, file, &args).await;
    }
    let request = init_request(args)?;
    let autolock = request.spec.as_ref().is_some_and(|spec| spec.autolock);
    let done = client.node().init_swarm(request).await?.into_inner();
    out::line(&format!("Swarm initialized: current node ({}) is now a manager.\n", done.node_id))?;
    // The swarm exists even if this fails. An error would make a script retry and be refused.
    match keys::join_command(client, &done.node_id, NodeRole::Worker).await {
        Ok(text) => {
            out::line(&text)?;
            out::line(
                "To add a manager to this swarm, run 'skep swarm join-token manager' and follow \
                 the instructions.",
            )?;
        }
        Err(error) => {
            out::note(&format!("cannot fetch the join token: {error}"));
            out::note("hint: `skep swarm join-token worker` shows it");
        }
    }
    if autolock {
        out::line(&format!("\n{}", keys::unlock_command(&keys::fetch(client).await?)))?;
    }
    Ok(())
}

fn init_request(args: SwarmInit) -> CliResult<pb::InitSwarmRequest> {
    let availability = availability(&args.place.availability)?;
    let mut spec = skep_api::ClusterSpec::default();
    settings::change(&mut spec, &args.settings, args.autolock)?;
    settings::pool(&mut spec, &args.default_addr_pools, args.default_addr_pool_mask_length)?;
    without_effect(&args.place);
    if args.data_path_port.is_some() {
        out::warn(warnings::unused_data_path_port());
    }
    Ok(pb::InitSwarmRequest {
        advertise_addr: args.place.advertise_addr.unwrap_or_default(),
        listen_addr: args.place.listen_addr.unwrap_or_default(),
        availability: availability.into(),
        spec: Some((&spec).into()),
        force_new_cluster: args.force_new_cluster,
    })
}

/// Reads the settings, applies the flags and writes them back against the version read.
async fn update(client: &Client, args: &SwarmUpdate) -> CliResult<()> {
    let cluster = cluster(client).await?;
    let mut spec = cluster.spec.clone();
    settings::change(&mut spec, &args.settings, args.autolock)?;
    let mut settings = settings::own(args);
    settings.extend(acme::settings(args)?);
    settings.extend(signing_keys::setting(&args.signing_key)?);
    let tenant_domain =
        if settings.contains_key(TENANT_DOMAIN) { tenant_domain(client).await? } else { None };
    let message = pb::ClusterSpec { settings: settings.clone(), ..(&spec).into() };
    let request = pb::UpdateClusterRequest { version: cluster.meta.version, spec: Some(message) };
    let stored = client.control().update_cluster(request).await?.into_inner();
    let stored = stored.spec.unwrap_or_default().settings;
    if let Some(name) =
        settings.keys().find(|name| !settings[*name].is_empty() && !stored.contains_key(*name))
    {
        return Err(CliError::new(format!(
            "--{name} was not applied: the leader does not support it"
        ))
        .hint("upgrade every manager, then repeat the command"));
    }
    out::line("Swarm updated.")?;
    acme::note_if_off(args, &stored);
    if let Some(previous) = tenant_domain.filter(|old| stored.get(TENANT_DOMAIN) != Some(old)) {
        out::warn(warnings::earlier_tenant_domain(previous));
    }
    if spec.autolock && !cluster.spec.autolock {
        out::line(&keys::unlock_command(&keys::fetch(client).await?))?;
    }
    Ok(())
}

/// The swarm's tenant domain, if it has one.
async fn tenant_domain(client: &Client) -> CliResult<Option<String>> {
    let response = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    let mut settings = response.cluster.and_then(|it| it.spec).unwrap_or_default().settings;
    Ok(settings.remove(TENANT_DOMAIN).filter(|domain| !domain.is_empty()))
}

/// The stored swarm object.
async fn cluster(client: &Client) -> CliResult<Cluster> {
    let answer = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    Ok(Cluster::try_from(answer.cluster.unwrap_or_default())?)
}

async fn write(client: &Client, version: u64, spec: &skep_api::ClusterSpec) -> CliResult<()> {
    let request = pb::UpdateClusterRequest { version, spec: Some(spec.into()) };
    client.control().update_cluster(request).await?;
    Ok(())
}
