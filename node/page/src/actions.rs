//! `POST /api/act`: the web UI's equivalents of commands.

mod review;

use axum::Json;
use axum::extract::{Query, State};
use serde::{Deserialize, Serialize};
use skep_api::{Availability, Error, Mode, Node, NodeRole, NodeSpec, Result, Service, ServiceSpec};
use skep_wire::pb::perform_request::Call;
use skep_wire::{from_status, pb};
use tonic::Code;

pub(crate) use self::review::{Outcome, Review};
use crate::api::Api;
use crate::failure::{Failure, refusal};
use crate::removal::{self, Removal};
use crate::settings::{self, Settings};
use crate::tenants::{Expiry, set_expiries};

/// A change applies to the stored service, which managers also write while an update proceeds.
const ATTEMPTS_MAX: usize = 5;

#[derive(Debug, Deserialize)]
#[serde(tag = "act", rename_all = "kebab-case")]
pub(crate) enum Act {
    /// `skep service scale`
    Scale { service: String, replicas: u64 },
    /// `skep service update --image`
    Image { service: String, image: String },
    /// `skep service update --force`
    Restart { service: String },
    /// `skep service update` with `--env-add`, `--publish-add` and the like
    Edit { service: String, before: Settings, after: Settings },
    /// `skep KIND rm`
    Remove(Removal),
    /// `skep service rollback`
    Rollback { service: String, to: Option<u64> },
    /// `skep stack rollback --to`
    RollbackStack { stack: String, revision: String },
    /// `skep tenant suspend` and `skep tenant resume`
    Suspend { tenant: String, suspended: bool },
    /// `skep tenant update --expires`
    Expire { tenants: Vec<Expiry> },
    /// `skep node update --availability`
    Availability { node: String, to: Taking },
    /// `skep node promote` and `skep node demote`
    Role { node: String, to: Doing },
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Taking {
    Active,
    Pause,
    Drain,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Doing {
    Worker,
    Manager,
}

/// The response to a successful change that has no dry run.
#[derive(Serialize)]
pub(crate) struct Done {
    pub(crate) warnings: Vec<String>,
}

pub(crate) async fn act(
    State(api): State<Api>,
    Query(review): Query<Review>,
    Json(act): Json<Act>,
) -> std::result::Result<Json<Outcome>, Failure> {
    review.run(api, &|api| Box::pin(perform(api, &act))).await
}

async fn perform(api: Api, act: &Act) -> Result<Outcome> {
    match act {
        Act::Scale { service, replicas } => {
            update(&api, service, |spec| scale(&mut spec.mode, *replicas)).await
        }
        Act::Image { service, image } => {
            let set = |spec: &mut ServiceSpec| {
                spec.task.component.image.clone_from(image);
                Ok(())
            };
            update(&api, service, set).await
        }
        Act::Restart { service } => {
            let force = |spec: &mut ServiceSpec| {
                spec.task.force_update = spec.task.force_update.wrapping_add(1);
                Ok(())
            };
            update(&api, service, force).await
        }
        Act::Edit { service, before, after } => settings::edit(&api, service, before, after).await,
        Act::Remove(removal) => removal::remove(&api, removal).await,
        Act::Rollback { service, to } => {
            roll_back(&api, &find(&api, service.clone()).await?, *to).await
        }
        Act::RollbackStack { stack, revision } => {
            let name = pb::RevisionName { stack: stack.clone(), revision: revision.clone() };
            call(api, Call::RestoreRevision(name)).await
        }
        Act::Suspend { tenant, suspended } => {
            let (name, suspended) = (tenant.clone(), Some(*suspended));
            call(
                api,
                Call::UpdateTenant(pb::TenantChange { name, suspended, ..Default::default() }),
            )
            .await
        }
        Act::Expire { tenants } => set_expiries(&api, tenants).await,
        Act::Availability { node, to } => {
            let availability = match to {
                Taking::Active => Availability::Active,
                Taking::Pause => Availability::Pause,
                Taking::Drain => Availability::Drain,
            };
            change_node(api, node, |spec| spec.availability = availability).await
        }
        Act::Role { node, to } => {
            let role = match to {
                Doing::Worker => NodeRole::Worker,
                Doing::Manager => NodeRole::Manager,
            };
            change_node(api, node, |spec| spec.role = role).await
        }
    }
}

/// A change that is a single call of the leader.
pub(crate) async fn call(api: Api, call: Call) -> Result<Outcome> {
    api.perform(call).await.map_err(|status| refusal(&status))
}

fn scale(mode: &mut Mode, count: u64) -> Result<()> {
    match mode {
        Mode::Replicated { replicas } => *replicas = count,
        Mode::ReplicatedJob { total_completions, .. } => *total_completions = count,
        Mode::Global | Mode::GlobalJob => {
            let error = Error::invalid("a global service can't be scaled");
            return Err(error.hint("it runs one task on every node that meets its constraints"));
        }
    }
    Ok(())
}

pub(crate) async fn update(
    api: &Api,
    name: &str,
    change: impl Fn(&mut ServiceSpec) -> Result<()>,
) -> Result<Outcome> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let service = find(api, name.to_owned()).await?;
        let mut spec = ServiceSpec::clone(&service.spec);
        change(&mut spec)?;
        let request = pb::UpdateServiceRequest {
            id: service.id.to_string(),
            version: service.meta.version,
            spec: Some((&spec).into()),
            ..Default::default()
        };
        match api.perform(Call::UpdateService(request)).await {
            Ok(outcome) => return Ok(outcome),
            Err(status) if status.code() == Code::Aborted && attempt < ATTEMPTS_MAX => {}
            Err(status) => return Err(refusal(&status)),
        }
    }
}

/// Returns to the version `to`, or else to the previous one.
async fn roll_back(api: &Api, service: &Service, to: Option<u64>) -> Result<Outcome> {
    let request = pb::UpdateServiceRequest {
        id: service.id.to_string(),
        version: service.meta.version,
        rollback: true,
        rollback_to: to,
        ..Default::default()
    };
    call(api.clone(), Call::UpdateService(request)).await
}

pub(crate) async fn find(api: &Api, name: String) -> Result<Service> {
    let found = api.control().get_service(pb::ByName { name }).await;
    let found = found.map_err(|status| from_status(&status))?.into_inner();
    Ok(Service::try_from(found)?)
}

async fn change_node(api: Api, name: &str, change: impl Fn(&mut NodeSpec)) -> Result<Outcome> {
    let by_name = pb::ByName { name: name.to_owned() };
    let found = api.control().get_node(by_name).await.map_err(|status| from_status(&status))?;
    let node = Node::try_from(found.into_inner())?;
    let mut spec = node.spec.clone();
    change(&mut spec);
    let request = pb::UpdateNodeRequest {
        id: node.id.to_string(),
        version: node.meta.version,
        spec: Some((&spec).into()),
    };
    call(api, Call::UpdateNode(request)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_web_uis_requests_are_understood() {
        let read = |text: &str| serde_json::from_str::<Act>(text);
        for text in [
            r#"{"act":"scale","service":"a","replicas":3}"#,
            r#"{"act":"image","service":"a","image":"b:1"}"#,
            r#"{"act":"restart","service":"a"}"#,
            r#"{"act":"remove","kind":"stack","name":"a"}"#,
            r#"{"act":"rollback","service":"a"}"#,
            r#"{"act":"rollback","service":"a","to":0}"#,
            r#"{"act":"availability","node":"a","to":"drain"}"#,
            r#"{"act":"role","node":"a","to":"manager"}"#,
        ] {
            assert!(read(text).is_ok(), "{text}");
        }
        assert!(read(r#"{"act":"scale","service":"a","replicas":-1}"#).is_err());
        assert!(read(r#"{"act":"remove","service":"a"}"#).is_err());
    }

    #[test]
    fn a_service_without_a_replica_count_cannot_be_scaled() {
        let mut mode = Mode::Replicated { replicas: 1 };
        assert_eq!(scale(&mut mode, 4), Ok(()));
        assert_eq!(mode, Mode::Replicated { replicas: 4 });
        assert!(scale(&mut Mode::Global, 4).is_err());
    }
}
