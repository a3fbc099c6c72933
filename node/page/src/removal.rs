//! Removes an object, as the `rm` command of its kind does without `--force`.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::{Error, ErrorCode, ErrorKind, Result};
use skep_wire::pb;
use skep_wire::pb::perform_request::Call;
use tonic::Status;

use crate::actions::Outcome;
use crate::api::Api;
use crate::failure::refusal;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Config,
    Image,
    Invitation,
    Network,
    Node,
    Secret,
    Service,
    Stack,
    Store,
    Tenant,
    Token,
    /// On the named node, or else on this one.
    Volume,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Removal {
    kind: Kind,
    name: String,
    node: Option<String>,
    /// The names to remove of the image whose digest is `name`. None goes unless all can.
    #[serde(default)]
    tags: Vec<String>,
}

/// `GET /api/needs`: the dependents that a removal would affect. An entry with `unknown` says why the
/// list may be incomplete.
pub(crate) async fn needs(State(api): State<Api>, Query(removal): Query<Removal>) -> Json<Value> {
    let show = |it: &pb::Dependent| match it.kind == pb::Dependent::UNKNOWN {
        true => json!({ "unknown": it.reason }),
        false => json!({ "text": it.to_string(), "blocks": it.blocks_removal }),
    };
    Json(removal.dependents(&api, &removal.name).await.iter().map(show).collect())
}

/// A dry run also names the dependents that do not refuse the removal. They count as losses, so
/// that a confirmation covers them.
pub(crate) async fn remove(api: &Api, removal: &Removal) -> Result<Outcome> {
    let mut dependents = Vec::new();
    if api.is_dry_run || !removal.tags.is_empty() {
        for name in [&removal.name].into_iter().chain(&removal.tags) {
            let found = removal.dependents(api, name).await;
            let new = Vec::from_iter(found.into_iter().filter(|it| !dependents.contains(it)));
            dependents.extend(new);
        }
        check(&dependents)?;
    }
    let mut outcome = Box::pin(removal.call(api)).await.map_err(|status| {
        let error = refusal(&status);
        match error.code {
            // Its own hint offers a flag of the command line.
            Some(ErrorCode::StoreInUse) => error.hint("remove the services that use it first"),
            Some(ErrorCode::SeveralNames) => error.hint("remove the names one by one"),
            _ => error,
        }
    })?;
    if api.is_dry_run && !outcome.changes.is_empty() && removal.kind != Kind::Invitation {
        outcome.losses.extend(sentences(&dependents));
    }
    Ok(outcome)
}

/// Refuses with the dependents' names. The calls themselves use Docker's texts, which have only IDs.
fn check(dependents: &[pb::Dependent]) -> Result<()> {
    let named = |is_meant: fn(&pb::Dependent) -> bool| {
        let names =
            Vec::from_iter(dependents.iter().filter(|it| is_meant(it)).map(ToString::to_string));
        (!names.is_empty()).then(|| names.join(", "))
    };
    let (message, hint) = match (named(|it| it.blocks_removal), named(|it| it.requires_force)) {
        (Some(names), _) => (
            format!("Needed by {names}, which prevents the removal"),
            "update or remove that first",
        ),
        (None, Some(names)) => (
            format!("It has the only data of {names}"),
            "remove the service first, or run `skep volume rm --force`",
        ),
        (None, None) => return Ok(()),
    };
    Err(Error::new(ErrorKind::FailedPrecondition, message).hint(hint))
}

fn sentences(dependents: &[pb::Dependent]) -> Vec<String> {
    if dependents.is_empty() {
        return vec!["The manager knows of nothing that needs it.".to_owned()];
    }
    let sentence = |it: &pb::Dependent| match it.kind == pb::Dependent::UNKNOWN {
        true => format!("This list may be incomplete: {}", it.reason),
        false => format!("Needed by {it}"),
    };
    dependents.iter().map(sentence).collect()
}

impl Removal {
    async fn dependents(&self, api: &Api, name: &str) -> Vec<pb::Dependent> {
        let kind = match self.kind {
            Kind::Config => pb::ResourceKind::Config,
            Kind::Image => pb::ResourceKind::Image,
            Kind::Network => pb::ResourceKind::Network,
            Kind::Node => pb::ResourceKind::Node,
            Kind::Secret => pb::ResourceKind::Secret,
            Kind::Service => pb::ResourceKind::Service,
            Kind::Stack => pb::ResourceKind::Stack,
            Kind::Tenant => pb::ResourceKind::Tenant,
            Kind::Token => pb::ResourceKind::Access,
            Kind::Store => pb::ResourceKind::Store,
            Kind::Volume => pb::ResourceKind::Volume,
            Kind::Invitation => return Vec::new(),
        };
        match api.node_named(self.node.as_deref()) {
            Ok(node) => skep_wire::dependents(node, kind, name).await,
            Err(error) => vec![pb::Dependent::unknown(&error.message)],
        }
    }

    /// The leader plans the removal of an object. Data is removed by the node that has it.
    async fn call(&self, api: &Api) -> std::result::Result<Outcome, Status> {
        let name = self.name.clone();
        let call = match self.kind {
            Kind::Config => Call::RemoveConfig(name),
            Kind::Network => Call::RemoveNetwork(name),
            Kind::Node => Call::RemoveNode(name),
            Kind::Secret => Call::RemoveSecret(name),
            Kind::Service => Call::RemoveService(name),
            Kind::Stack => Call::RemoveStack(name),
            Kind::Tenant => Call::RemoveTenant(name),
            Kind::Token => Call::RemoveAccess(name),
            Kind::Image => return self.remove_image(api).await,
            Kind::Volume => return self.remove_volume(api).await,
            Kind::Store => return self.remove_store(api).await,
            Kind::Invitation => return crate::invitations::remove(api, name).await,
        };
        api.perform(call).await
    }

    async fn remove_store(&self, api: &Api) -> std::result::Result<Outcome, Status> {
        let name = self.name.clone();
        let mut outcome = changed(format!("store {name} is removed, with its keys and tables"));
        if !api.is_dry_run {
            let request = pb::RemoveStoreRequest { name, force: false };
            outcome.warnings = api.stores().remove_store(request).await?.into_inner().warnings;
        } else if name.contains('/') {
            // A copy that no store uses has an ID instead of such a name, and cannot be inspected.
            let found = api.stores().inspect_store(pb::StoreByName { name }).await?;
            outcome.warnings = found.into_inner().warnings;
        }
        Ok(outcome)
    }

    async fn remove_image(&self, api: &Api) -> std::result::Result<Outcome, Status> {
        let mut node =
            api.node_named(self.node.as_deref()).map_err(|it| skep_wire::to_status(&it))?;
        let names =
            if self.tags.is_empty() { std::slice::from_ref(&self.name) } else { &self.tags };
        let mut outcome = Outcome::default();
        for name in names {
            let request = pb::ImageByName { name: name.clone(), force: false };
            let done = match api.is_dry_run {
                true => node.get_image(request).await.map(drop),
                false => node.remove_image(request).await.map(drop),
            };
            match done {
                Ok(()) => outcome.changes.push(format!("image {name} is removed")),
                Err(status) if api.is_dry_run || outcome.changes.is_empty() => return Err(status),
                // The earlier names are gone, and the result must say so.
                Err(status) => outcome
                    .warnings
                    .push(crate::warnings::not_removed(name, status.message()).into()),
            }
        }
        Ok(outcome)
    }

    async fn remove_volume(&self, api: &Api) -> std::result::Result<Outcome, Status> {
        let mut node =
            api.node_named(self.node.as_deref()).map_err(|it| skep_wire::to_status(&it))?;
        let request = pb::VolumeByName { name: self.name.clone(), ..Default::default() };
        if api.is_dry_run {
            // Only the node knows the users of an anonymous volume, and the tasks that still stop.
            let mut users = Vec::new();
            for id in node.get_volume(request).await?.into_inner().used_by {
                let found = api.control().get_task(pb::ByName { name: id.clone() }).await;
                let name = found.ok().and_then(|it| task_name(it.into_inner()));
                users.push(pb::Dependent::new("task", &name.unwrap_or(id), "running", true));
            }
            check(&users).map_err(|it| skep_wire::to_status(&it))?;
        } else {
            node.remove_volume(request).await?;
        }
        Ok(changed(format!("volume {} is removed from its node, with its files", self.name)))
    }
}

/// As in `web.1`, or with its node's name for a global service.
fn task_name(row: pb::TaskRow) -> Option<String> {
    let slot = skep_api::Task::try_from(row.task?).ok()?.slot;
    let place = if slot.node().is_some() { row.node_name } else { slot.number().to_string() };
    Some(format!("{}.{place}", row.service_name))
}

fn changed(line: String) -> Outcome {
    Outcome { changes: vec![line], ..Outcome::default() }
}
