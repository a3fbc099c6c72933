//! Who may call what: one table, asked before any service sees a request (semantics part 9).
//!
//! Who calls was proved by the transport ([`Caller`]). A request that a manager passes on for
//! somebody else is judged by whom it is passed on for. The table knows calls and roles; what a call
//! may touch is not its matter.

use sha2::{Digest as _, Sha256};
use skep_api::{
    Access, AccessSpec, Caller, Digest, Error, ErrorKind, NodeRole, Peer, Result, Role, Time,
};
use skep_manager_core::View;

/// Who may call a service or one of its methods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Rule {
    /// The path's beginning: `/package.Service/`, or a whole path.
    path: &'static str,
    /// Somebody at a node's own socket, or with a token or client certificate; see [`PEOPLE`].
    user: bool,
    /// A node with a manager's certificate.
    manager: bool,
    /// A node with a worker's certificate.
    worker: bool,
    /// Somebody without a certificate.
    stranger: bool,
}

const fn rule(path: &'static str, who: &[Who]) -> Rule {
    let mut rule = Rule { path, user: false, manager: false, worker: false, stranger: false };
    let mut n = 0;
    while n < who.len() {
        match who[n] {
            Who::User => rule.user = true,
            Who::Manager => rule.manager = true,
            Who::Worker => rule.worker = true,
            Who::Stranger => rule.stranger = true,
        }
        n += 1;
    }
    rule
}

/// A class of callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Who {
    User,
    Manager,
    Worker,
    Stranger,
}

use Role::{Admin, Config, Operator, Viewer};
use Who::{Manager, Stranger, User, Worker};

/// The table. The first rule whose path fits decides; what no rule names, nobody may call.
const RULES: &[Rule] = &[
    // The root is no secret, and a certificate wants a token or a certificate, which it looks at.
    rule("/skep.v1.Ca/GetRoot", &[User, Manager, Worker, Stranger]),
    rule("/skep.v1.Ca/Issue", &[Manager, Worker, Stranger]),
    rule("/skep.v1.Control/", &[User, Manager]),
    rule("/skep.v1.Stacks/", &[User, Manager]),
    rule("/skep.v1.Logs/", &[User, Manager]),
    // What a node answers for itself, at its own sockets.
    rule("/skep.v1.NodeControl/", &[User]),
    rule("/skep.v1.Archives/", &[User]),
    rule("/skep.v1.Dispatcher/", &[Manager, Worker]),
    rule("/skep.v1.LogBroker/", &[Manager, Worker]),
    rule("/skep.v1.Routes/", &[User]),
    rule("/skep.v1.Certificates/", &[User]),
    rule("/skep.v1.Stores/", &[User]),
    rule("/skep.v1.Tenants/", &[User]),
    rule("/skep.v1.StoreBroker/", &[Manager, Worker]),
    rule("/skep.v1.Blobs/Get", &[Manager, Worker]),
    rule("/skep.v1.Blobs/Hold", &[Manager]),
    rule("/skep.v1.Transfers/GetLoaded", &[Manager]),
    rule("/skep.v1.Transfers/", &[Manager, Worker]),
    rule("/skep.v1.Relay/", &[Manager, Worker]),
    rule("/skep.v1.Readmission/ReadmitNode", &[User]),
    // The request proves the expired certificate's key, and needs an admin's approval.
    rule("/skep.v1.Readmission/Reissue", &[Stranger]),
    rule("/skep.v1.Raft/", &[Manager]),
    rule("/skep.v1.RaftMembership/", &[Manager]),
];

/// Whose people may make a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// Those who are let at one stack alone too. The service shows them nothing else.
    Stack,
    /// Tenants, whose images and volumes have a recorded owner, but no other stack credentials.
    Tenant,
    /// Those who are let at all of the swarm.
    Swarm,
}

/// Which of users' calls take less than an admin, and which role they take. Whoever adds a call adds one
/// for admins, until it stands here.
#[rustfmt::skip]
const PEOPLE: &[(Role, Reach, &str, &[&str])] = &[
    (Viewer, Reach::Stack, "/skep.v1.Ca/", &["GetRoot"]),
    (Viewer, Reach::Stack, "/skep.v1.Control/", &[
        "GetCluster", "GetRootCa", "GetService", "ListServices", "Explain", "GetTask", "ListTasks",
        "GetNode", "ListNodes", "GetSecret", "ListSecrets", "GetConfig", "ListConfigs", "GetNetwork",
        "ListNetworks", "Watch", "Events",
    ]),
    (Config, Reach::Stack, "/skep.v1.Control/", &[
        "CreateSecret", "UpdateSecret", "RemoveSecret", "CreateConfig", "UpdateConfig", "RemoveConfig",
        // Of the services that use them it changes nothing else.
        "RotateSecret", "RotateConfig",
    ]),
    (Operator, Reach::Stack, "/skep.v1.Control/", &[
        "CreateService", "UpdateService", "RemoveService", "KillTask", "CreateNetwork", "RemoveNetwork",
        "DeployStack", "RemoveStack",
    ]),
    (Operator, Reach::Tenant, "/skep.v1.Control/", &["PutImage", "RemoveImage"]),
    (Viewer, Reach::Stack, "/skep.v1.Tenants/", &["ListTenants", "GetTenantUsage"]),
    (Viewer, Reach::Stack, "/skep.v1.Stacks/", &["ListPrunedServices"]),
    (Operator, Reach::Stack, "/skep.v1.Stacks/", &["RollbackStack"]),
    (Viewer, Reach::Stack, "/skep.v1.Certificates/", &["GetLocalCa"]),
    // Renewals count against the rate limits of the whole swarm.
    (Operator, Reach::Swarm, "/skep.v1.Certificates/", &["RenewCertificate"]),
    (Viewer, Reach::Stack, "/skep.v1.Logs/", &["Read"]),
    (Viewer, Reach::Stack, "/skep.v1.Routes/", &["ListRoutes"]),
    (Viewer, Reach::Stack, "/skep.v1.Stores/", &["ListStores", "InspectStore"]),
    // An operator could deploy a service that reads and writes the same data.
    (Operator, Reach::Stack, "/skep.v1.Stores/", &["ExportStore", "ImportStore", "RemoveStore"]),
    // Who comes in by the page does so with the rights that they opened it with.
    (Viewer, Reach::Stack, "/skep.v1.NodeControl/", &["Info", "OpenPage"]),
    // Docker's client asks what a tag stands for before it deploys.
    (Operator, Reach::Stack, "/skep.v1.NodeControl/", &["ResolveImage", "CheckLogin"]),
    (Viewer, Reach::Swarm, "/skep.v1.NodeControl/", &[
        "ListTasksHere", "ReadLogsHere", "TaskUsage", "DiskUsage",
    ]),
    (Viewer, Reach::Tenant, "/skep.v1.NodeControl/", &["ListImages", "GetImage", "ListVolumes", "GetVolume"]),
    (Operator, Reach::Tenant, "/skep.v1.NodeControl/", &["LoadImage", "RemoveImage", "RemoveVolume"]),
    // A task's folder has its volumes in it, which an operator's services could mount too.
    (Operator, Reach::Swarm, "/skep.v1.NodeControl/", &[
        "LoadImages", "PullImage", "PushImage", "TagImage", "SaveImages",
        "PruneImages", "CreateVolume", "PruneVolumes", "PutFile", "GetFile",
    ]),
    (Operator, Reach::Swarm, "/skep.v1.Archives/", &["Stat", "Export", "Import"]),
];

/// The least role that may call a path, and whose people.
fn needed(path: &str) -> (Role, Reach) {
    let names = |(_, _, service, calls): &(Role, Reach, &str, &[&str])| {
        path.strip_prefix(service).is_some_and(|call| calls.contains(&call))
    };
    let row = PEOPLE.iter().find(|row| names(row));
    row.map_or((Admin, Reach::Swarm), |(role, reach, ..)| (*role, *reach))
}

/// What managers know a token or a client certificate by.
pub fn proof_of(shown: &[u8]) -> Digest {
    Digest(Sha256::digest(shown).into())
}

/// Whether `caller` may call `path`.
pub(crate) fn authorize(view: &View, now: Time, caller: Caller, path: &str) -> Result<()> {
    let rule = RULES.iter().find(|rule| path.starts_with(rule.path));
    let Some(rule) = rule else {
        return Err(denied(format!("unknown method {path}")));
    };
    match caller {
        Caller::Local | Caller::User(_) => {
            authorize_user(view, rule, rights_of(view, now, caller)?, path)
        }
        Caller::Node(peer) => authorize_node(view, rule, peer, path),
        Caller::Stranger if rule.stranger => Ok(()),
        Caller::Stranger => Err(denied("unauthorized peer: no node certificate".to_owned())),
    }
}

/// What somebody may do, and the stack that they are let at if it is one alone.
pub(crate) fn rights_of(view: &View, now: Time, caller: Caller) -> Result<(Role, Option<&str>)> {
    match caller {
        Caller::Local => Ok((Admin, None)),
        Caller::User(proof) => {
            let AccessSpec { role, stack, .. } = &access_of(view, now, proof)?.spec;
            Ok((*role, stack.as_deref()))
        }
        Caller::Node(_) | Caller::Stranger => {
            Err(denied("this method is not available to nodes".to_owned()))
        }
    }
}

/// Until when a caller may do what they may now, unless somebody takes it away before.
pub(crate) fn end_of(view: &View, caller: Caller) -> Option<Time> {
    match caller {
        Caller::User(proof) => view.access_of(proof)?.spec.expires_at,
        _ => None,
    }
}

/// The stack that a caller is let at; none if it is all of the swarm.
pub(crate) fn stack_of(view: &View, now: Time, caller: Option<&Caller>) -> Result<Option<String>> {
    match caller {
        Some(Caller::User(proof)) => Ok(access_of(view, now, *proof)?.spec.stack.clone()),
        _ => Ok(None),
    }
}

/// The tenant that a caller's credential belongs to.
pub(crate) fn tenant_of(view: &View, caller: Caller) -> Option<&skep_api::Tenant> {
    let Caller::User(proof) = caller else { return None };
    view.tenant_of_stack(view.access_of(proof)?.spec.stack.as_ref()?)
}

fn expect_active(tenant: &skep_api::Tenant, now: Time) -> Result<()> {
    let state = match (tenant.is_expired(now), tenant.suspended) {
        (true, _) => "has expired and is suspended",
        (_, true) => "is suspended",
        _ => return Ok(()),
    };
    Err(denied(format!("tenant {} {state}", tenant.name))
        .hint("an administrator can resume it with `skep tenant resume`"))
}

/// What the audit log calls somebody.
pub(crate) fn name_of(view: &View, caller: Option<&Caller>) -> String {
    match caller {
        Some(Caller::User(proof)) => {
            view.access_of(*proof).map(|access| access.spec.name.clone()).unwrap_or_default()
        }
        Some(Caller::Node(peer)) => format!("node {}", peer.node),
        Some(Caller::Local) => "admin".to_owned(),
        Some(Caller::Stranger) | None => String::new(),
    }
}

/// What the holder of a token or certificate was given.
fn access_of(view: &View, now: Time, proof: Digest) -> Result<&Access> {
    let access = view.access_of(proof).ok_or_else(|| {
        denied("the token or certificate is unknown or was revoked".to_owned())
            .hint("ask an administrator for a new one: skep access create")
    })?;
    tenant_of(view, Caller::User(proof)).map_or(Ok(()), |tenant| expect_active(tenant, now))?;
    match access.is_good_at(now) {
        true => Ok(access),
        false => Err(denied(format!("the credential {} has expired", access.spec.name))
            .hint("ask an administrator for a new one: skep access create")),
    }
}

fn authorize_user(
    view: &View,
    rule: &Rule,
    (role, stack): (Role, Option<&str>),
    path: &str,
) -> Result<()> {
    if !rule.user {
        return Err(denied(format!("{path} is available only to nodes")));
    }
    let (least, reach) = needed(path);
    if role < least {
        return Err(denied(format!(
            "{path} requires the role {least}, but this credential has {role}"
        ))
        .hint("ask an administrator for another role: skep access create --role"));
    }
    let reaches = |stack: &str| {
        reach == Reach::Stack || (reach == Reach::Tenant && view.tenant_of_stack(stack).is_some())
    };
    match stack {
        Some(stack) if !reaches(stack) => Err(denied(format!(
            "{path} is not available to credentials limited to the stack {stack}"
        ))),
        _ => Ok(()),
    }
}

fn authorize_node(view: &View, rule: &Rule, peer: Peer, path: &str) -> Result<()> {
    if let Some(cluster) = view.cluster()
        && cluster.id != peer.cluster
    {
        return Err(denied(format!("remote certificate not part of organization: {}", cluster.id)));
    }
    if view.authority().is_some_and(|authority| authority.removed.contains_key(&peer.node)) {
        return Err(denied(format!("node {} was removed from swarm", peer.node)));
    }
    match peer.role {
        NodeRole::Manager if rule.manager => Ok(()),
        NodeRole::Worker if rule.worker => Ok(()),
        NodeRole::Worker if rule.manager => {
            Err(denied("remote certificate not part of OUs: [swarm-manager]".to_owned()))
        }
        _ => Err(denied(format!("{path} is not available to nodes"))),
    }
}

/// Refuses a node that was demoted what it asks as a manager. Its connections show the certificate that
/// they were made with; the leader knows better, and asks before it serves.
pub(crate) fn expect_manager(view: &View, peer: Peer) -> Result<()> {
    match view.node(peer.node) {
        Some(node) if peer.role == NodeRole::Manager && node.role == NodeRole::Worker => {
            Err(denied(format!("node {} is no longer a manager", peer.node)))
        }
        _ => Ok(()),
    }
}

/// Whether a path is for managers' nodes, and not for workers.
pub(crate) fn is_managers(path: &str) -> bool {
    let rule = RULES.iter().find(|rule| path.starts_with(rule.path));
    rule.is_some_and(|rule| rule.manager && !rule.worker)
}

fn denied(why: String) -> Error {
    Error::new(ErrorKind::PermissionDenied, format!("Permission denied: {why}"))
}

#[cfg(test)]
mod tests;
