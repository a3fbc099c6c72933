//! Authorisation: the tables that are checked before any service sees a request.
//!
//! The transport has authenticated the [`Caller`]. A request that a manager forwards is authorised
//! as its original caller. The tables cover methods and roles, not the objects that a call may
//! touch.

use skep_api::{
    Access, AccessSpec, Caller, Digest, DockerApi, Error, ErrorCode, ErrorKind, NodeRole, Peer,
    Result, Role, Time,
};
use skep_manager_core::View;
use skep_manager_core::hosting::Visitor;
use skep_wire::node_call;

/// The callers that may use a service or method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Rule {
    /// A path prefix: `/package.Service/`, or a method's whole path.
    path: &'static str,
    /// A user of a node's own socket, or one with a token or client certificate; see
    /// [`USER_METHODS`].
    user: bool,
    /// A node with a manager's certificate.
    manager: bool,
    /// A node with a worker's certificate.
    worker: bool,
    /// An unauthenticated client.
    anonymous: bool,
}

const fn rule(path: &'static str, classes: &[CallerClass]) -> Rule {
    let mut rule = Rule { path, user: false, manager: false, worker: false, anonymous: false };
    let mut n = 0;
    while n < classes.len() {
        match classes[n] {
            CallerClass::User => rule.user = true,
            CallerClass::Manager => rule.manager = true,
            CallerClass::Worker => rule.worker = true,
            CallerClass::Anonymous => rule.anonymous = true,
        }
        n += 1;
    }
    rule
}

/// A class of callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CallerClass {
    User,
    Manager,
    Worker,
    Anonymous,
}

use CallerClass::{Anonymous, Manager, User, Worker};
use Role::{Admin, Config, Operator, Viewer};
use skep_api::membership::PROTOCOL_LEVEL;

/// The first rule whose path matches decides. A path without a rule is denied.
const RULES: &[Rule] = &[
    rule("/skep.v2.Control/", &[User, Manager]),
    rule("/skep.v2.Logs/", &[User, Manager]),
    rule("/skep.v2.Stacks/", &[User]),
    rule("/skep.v2.Stores/", &[User]),
    rule("/skep.v2.Backups/", &[User]),
    rule("/skep.v2.Operations/", &[User]),
    rule("/skep.v2.Tasks/", &[User]),
    // The request carries the invitation's token.
    rule("/skep.v2.Hosting/PreviewInvitation", &[User, Anonymous]),
    rule("/skep.v2.Hosting/AcceptInvitation", &[User, Anonymous]),
    rule("/skep.v2.Hosting/", &[User]),
    // Each node serves these itself, on its own sockets.
    rule("/skep.v1.NodeControl/", &[User]),
    rule("/skep.v2.LocalNode/", &[User]),
    rule("/skep.v2.LocalTasks/", &[User]),
    rule("/skep.v2.Rebuild/", &[User]),
    // Some of those calls, for another node.
    rule(node_call::PREFIX, &[User]),
    rule("/skep.v2.Dispatcher/", &[Manager, Worker]),
    rule("/skep.v2.Broker/", &[Manager, Worker]),
    rule("/skep.v2.Relay/", &[Manager, Worker]),
    // Browsers' requests, which the web UI authenticates itself.
    rule("/skep.v2.WebUiPages/", &[Manager, Worker]),
    rule("/skep.v2.Peers/", &[Manager]),
    rule("/skep.v2.Raft/", &[Manager]),
    rule("/skep.v2.RaftMembership/", &[Manager]),
    rule("/skep.v1.Releases/", &[Manager, Worker]),
    rule("/skep.v1.Transfers/GetLoaded", &[Manager]),
    rule("/skep.v1.Transfers/", &[Manager, Worker]),
    // The root certificate is public, and `Issue` itself checks the join token or node certificate.
    rule("/skep.v1.Ca/GetRoot", &[User, Manager, Worker, Anonymous]),
    rule("/skep.v1.Ca/Issue", &[Manager, Worker, Anonymous]),
    // The request proves the old certificate's key, and needs an admin's approval.
    rule("/skep.v1.Readmission/Reissue", &[Anonymous]),
];

/// The credential scopes that may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// All credentials. The service limits a stack-scoped one to its stack.
    Stack,
    /// Tenants, whose volumes have a recorded owner, but no other stack credentials.
    Tenant,
    /// Only swarm-wide credentials.
    Swarm,
}

/// The methods that need less than the admin role, with their minimum role and scope. Any other
/// method, including a new one, is for admins only.
#[rustfmt::skip]
const USER_METHODS: &[(Role, Scope, &str, &[&str])] = &[
    (Viewer, Scope::Swarm, "/skep.v2.Backups/", &[
        "ListVolumeMoves", "ListEarlierCopies", "GetBackupStatus", "GetLineage",
    ]),
    (Viewer, Scope::Stack, "/skep.v1.Ca/", &["GetRoot"]),
    (Viewer, Scope::Stack, "/skep.v2.Control/", &[
        "GetCluster", "GetRootCa", "GetService", "ListServices", "Explain", "GetTask", "ListTasks",
        "GetNode", "ListNodes", "GetSecret", "ListSecrets", "GetConfig", "ListConfigs", "GetNetwork",
        "ListNetworks", "Watch", "Events",
    ]),
    (Config, Scope::Stack, "/skep.v2.Control/", &[
        "CreateSecret", "UpdateSecret", "RemoveSecret", "CreateConfig", "UpdateConfig", "RemoveConfig",
        // These change nothing else in the services that use the object.
        "RotateSecret", "RotateConfig",
        // It also needs the role of the call that it performs.
        "Perform",
    ]),
    (Operator, Scope::Stack, "/skep.v2.Control/", &[
        "CreateService", "UpdateService", "RemoveService", "KillTask", "CreateNetwork", "RemoveNetwork",
        "DeployStack", "RemoveStack", "PutImage", "RemoveImage",
    ]),
    (Viewer, Scope::Stack, "/skep.v2.Hosting/", &[
        "ListTenants", "GetTenantUsage", "PreviewInvitation", "AcceptInvitation", "ListSharedImages",
    ]),
    (Operator, Scope::Swarm, "/skep.v2.Hosting/", &["GetLoan"]),
    (Operator, Scope::Tenant, "/skep.v2.Hosting/", &[
        "ListVisitors", "GetProject", "ListVersions", "RestoreVersion", "SaveProject", "ShareProject",
        "GetSharedProject", "ListLentUpstreams", "ListWrittenFiles",
        // Other stack credentials can run the images of the daemon's logins, and so could read them.
        "GetSources",
    ]),
    (Viewer, Scope::Swarm, "/skep.v2.LocalNode/", &[
        "ListLocalStores", "ListTasksHere", "ReadLogsHere", "TaskUsage", "DiskUsage", "GetMetrics",
    ]),
    (Viewer, Scope::Stack, "/skep.v2.LocalNode/", &["OpenPage", "ListDependents", "ListImages", "GetImage"]),
    (Viewer, Scope::Tenant, "/skep.v2.LocalNode/", &["ListVolumes", "GetVolume", "ListLocalCopies"]),
    (Operator, Scope::Stack, "/skep.v2.LocalNode/", &[
        "LoadImage", "RemoveImage",
        // Docker's client resolves a tag before it deploys.
        "ResolveImage", "CheckLogin",
    ]),
    (Operator, Scope::Tenant, "/skep.v2.LocalNode/", &[
        "RemoveVolume", "Stat", "Export", "Import", "StatPath",
        // A task's files include its volumes, which an operator's services could mount too.
        "PutFile", "GetFile",
    ]),
    (Operator, Scope::Swarm, "/skep.v2.LocalNode/", &[
        "LoadImages", "PullImage", "PushImage", "TagImage", "SaveImages", "PruneImages", "CreateVolume",
        "PruneVolumes",
    ]),
    (Viewer, Scope::Stack, "/skep.v2.Logs/", &["Read"]),
    (Viewer, Scope::Stack, "/skep.v1.NodeControl/", &[
        // A web UI session has the rights of the user who opened it.
        "Info",
    ]),
    (Viewer, Scope::Stack, "/skep.v2.Operations/", &[
        "ListProblems", "ListAcknowledgedProblems", "ListFailingServices", "CreateSignInCode", "GetCaller",
    ]),
    (Viewer, Scope::Swarm, "/skep.v2.Operations/", &["ListTargets", "GetUpgrade"]),
    (Operator, Scope::Swarm, "/skep.v2.Operations/", &[
        "PinNode", "UnpinNode", "UpdateNow",
        // An acknowledgement also hides a problem from administrators.
        "AcknowledgeProblem", "UnacknowledgeProblem",
    ]),
    (Viewer, Scope::Stack, "/skep.v2.Stacks/", &[
        "ListStackExpiries", "ListRevisions", "ListPrunedServices", "GetLocalCa", "GetRollout",
        "ListRoutes", "ListRetainedRoutes",
    ]),
    (Operator, Scope::Stack, "/skep.v2.Stacks/", &[
        "RestoreRevision", "ConfirmRollback", "RecordBuild", "RollbackStack",
        "PromoteRollout", "AbortRollout",
    ]),
    (Operator, Scope::Swarm, "/skep.v2.Stacks/", &[
        // Renewals count against the rate limits of the whole swarm.
        "RenewCertificate",
    ]),
    (Viewer, Scope::Stack, "/skep.v2.Stores/", &[
        "ListStores", "InspectStore", "ListStoreDetails", "GetStoreGroup",
    ]),
    (Operator, Scope::Stack, "/skep.v2.Stores/", &[
        "RunSql", "GetKey", "SetKey", "ListKeys", "ExportStorePages", "CreateEmptyStore", "MoveStore",
        // An operator could deploy a service that reads and writes the same data.
        "ExportStore", "ImportStore", "RemoveStore",
    ]),
    (Viewer, Scope::Stack, "/skep.v2.Tasks/", &["ReadServiceLogs"]),
    (Operator, Scope::Stack, "/skep.v2.Tasks/", &[
        "OpenTaskStream", "ReadProfile",
        // An operator could create the same job.
        "RunCommand",
    ]),
];

/// The scope of a provisioner. No stack has this name, so its views are empty and it owns nothing.
const NO_STACK: &str = "@none";

/// All that a provisioner may call. The services limit it to its templates and their tenants.
const PROVISIONER_METHODS: &[&str] = &[
    "/skep.v1.NodeControl/Info",
    "/skep.v2.Hosting/ListTenantTemplates",
    "/skep.v2.Hosting/ListTenants",
    "/skep.v2.Hosting/PutTenants",
    "/skep.v2.Hosting/RemoveTenant",
];

/// The methods of `Hosting` with which an expired visitor downloads its work. They only read.
const GRACE_METHODS: [&str; 3] = ["ListVisitors", "GetProject", "ListLentUpstreams"];

/// The minimum role and the scope that a method requires.
fn needed(path: &str) -> (Role, Scope) {
    // The node serves such a call without knowing its caller, so it cannot limit it to a stack.
    if let Some(own) = node_call::own_path(path) {
        return (needed_directly(own).0, Scope::Swarm);
    }
    needed_directly(path)
}

fn needed_directly(path: &str) -> (Role, Scope) {
    let names = |(_, _, service, calls): &(Role, Scope, &str, &[&str])| {
        path.strip_prefix(service).is_some_and(|call| calls.contains(&call))
    };
    let row = USER_METHODS.iter().find(|row| names(row));
    row.map_or((Admin, Scope::Swarm), |(role, scope, ..)| (*role, *scope))
}

/// The digest by which managers identify a token or client certificate.
pub fn proof_of(credential: &[u8]) -> Digest {
    Digest::of(credential)
}

/// Checks that `caller` may call `path`.
pub(crate) fn authorize(view: &View, now: Time, caller: Caller, path: &str) -> Result<()> {
    // A node of any release must learn of its removal.
    if let Caller::Node(peer) = caller {
        expect_member(view, peer)?;
        skep_manager_core::enrolment::expect_approved(view, peer.node)?;
    }
    skep_wire::check_protocol(path).map_err(|refusal| match view.level() < PROTOCOL_LEVEL {
        // The earlier release may still lead, and only this kind sends its nodes to another manager.
        true => Error { kind: ErrorKind::Unavailable, ..refusal },
        false => refusal,
    })?;
    let rule = RULES.iter().find(|rule| path.starts_with(rule.path));
    let Some(rule) = rule else {
        return Err(denied(format!("unknown method {path}")).with_code(ErrorCode::UnknownMethod));
    };
    match caller {
        Caller::Local | Caller::User(_) => {
            let call = path.strip_prefix("/skep.v2.Hosting/").unwrap_or_default();
            let rights = match in_grace_period(view, now, caller, call) {
                Some(AccessSpec { role, stack, .. }) => (*role, stack.as_deref()),
                None => rights_of(view, now, caller)?,
            };
            let is_task = DockerApi::task_of(caller).is_some();
            authorize_user(view, rule, rights, path).map_err(|error| match is_task {
                true => {
                    error.hint("a task is a viewer, or an operator with `docker_api: operator`")
                }
                false => error,
            })
        }
        Caller::Node(peer) => authorize_node(rule, peer, path),
        Caller::Stranger if rule.anonymous => Ok(()),
        Caller::Stranger => Err(denied("unauthorized peer: no node certificate".to_owned())),
    }
}

/// A user's role, and the stack to which their credential is limited, if any.
pub(crate) fn rights_of(view: &View, now: Time, caller: Caller) -> Result<(Role, Option<&str>)> {
    if let Some(task) = DockerApi::task_of(caller) {
        let ended =
            || denied(format!("task {task} has ended, lost `docker_api` or become a tenant's"));
        return Ok((view.role_of_task(task).ok_or_else(ended)?, None));
    }
    match caller {
        Caller::Local => Ok((Admin, None)),
        Caller::User(proof) => {
            let AccessSpec { role, stack, .. } = &access_of(view, now, proof)?.spec;
            Ok((*role, if *role == Role::Provisioner { Some(NO_STACK) } else { stack.as_deref() }))
        }
        Caller::Node(_) | Caller::Stranger => {
            Err(denied("this method is not available to nodes".to_owned()))
        }
    }
}

/// The stack to which a caller is limited, or `None` for swarm-wide access.
pub(crate) fn stack_of(view: &View, now: Time, caller: Option<&Caller>) -> Result<Option<String>> {
    match caller {
        Some(user @ Caller::User(_)) => Ok(rights_of(view, now, *user)?.1.map(str::to_owned)),
        _ => Ok(None),
    }
}

/// The credential of an invited tenant that has expired, if it may still use the method `call`.
pub(crate) fn in_grace_period<'a>(
    view: &'a View,
    now: Time,
    caller: Caller,
    call: &str,
) -> Option<&'a AccessSpec> {
    let Caller::User(proof) = caller else { return None };
    let access = GRACE_METHODS.contains(&call).then(|| view.access_of(proof))??;
    let tenant = tenant_of(view, caller).filter(|it| view.has_only_expired(it, view.date(now)))?;
    let is_invited = view.get::<Visitor>(&tenant.name).is_some();
    (is_invited && !view.has_expired(access, now)).then_some(&access.spec)
}

/// The caller's credential, if it is a provisioner's.
pub(crate) fn provisioner_of<'a>(
    view: &'a View,
    caller: Option<&Caller>,
) -> Option<&'a AccessSpec> {
    let Caller::User(proof) = caller? else { return None };
    Some(&view.access_of(*proof)?.spec).filter(|spec| spec.role == Role::Provisioner)
}

/// The tenant that a caller's credential belongs to.
pub(crate) fn tenant_of(view: &View, caller: Caller) -> Option<&skep_api::Tenant> {
    let Caller::User(proof) = caller else { return None };
    view.tenant_of_stack(view.access_of(proof)?.spec.stack.as_ref()?)
}

fn expect_active(tenant: &skep_api::Tenant, date: Time) -> Result<()> {
    let state = match (tenant.is_expired(date), tenant.suspended) {
        (true, _) => "has expired and is suspended",
        (_, true) => "is suspended",
        _ => return Ok(()),
    };
    Err(denied(format!("tenant {} {state}", tenant.name))
        .hint("an administrator can resume it with `skep tenant resume`"))
}

/// The caller's name in the audit log.
pub(crate) fn name_of(view: &View, caller: Option<&Caller>) -> String {
    if let Some(id) = caller.copied().and_then(DockerApi::task_of) {
        let name = view.task(id).and_then(|it| Some(it.name(&view.service(it.service)?.spec.name)));
        return format!("task {}", name.unwrap_or_else(|| id.to_string()));
    }
    match caller {
        Some(Caller::User(proof)) => {
            view.access_of(*proof).map(|access| access.spec.name.clone()).unwrap_or_default()
        }
        Some(Caller::Node(peer)) => format!("node {}", peer.node),
        Some(Caller::Local) => "admin".to_owned(),
        Some(Caller::Stranger) | None => String::new(),
    }
}

/// The credential with this digest, if it is valid and its tenant is active.
fn access_of(view: &View, now: Time, proof: Digest) -> Result<&Access> {
    let access = view.access_of(proof).ok_or_else(|| {
        denied("the token or certificate is unknown or was revoked".to_owned())
            .hint("ask an administrator for a new one: skep access create")
    })?;
    tenant_of(view, Caller::User(proof))
        .map_or(Ok(()), |tenant| expect_active(tenant, view.date(now)))?;
    match view.has_expired(access, now) {
        false => Ok(access),
        true => Err(denied(format!("the credential {} has expired", access.spec.name))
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
    if role == Role::Provisioner {
        return match PROVISIONER_METHODS.contains(&path) {
            true => Ok(()),
            false => Err(denied(format!("{path} is not available to a provisioner"))
                .hint("it can only create, list, suspend and remove tenants")),
        };
    }
    let (minimum, scope) = needed(path);
    if role < minimum {
        return Err(denied(format!(
            "{path} requires the role {minimum}, but this credential has {role}"
        ))
        .hint("ask an administrator for another role: skep access create --role"));
    }
    let is_in_scope = |stack: &str| {
        scope == Scope::Stack || (scope == Scope::Tenant && view.tenant_of_stack(stack).is_some())
    };
    match stack {
        Some(stack) if !is_in_scope(stack) => Err(denied(format!(
            "{path} is not available to credentials limited to the stack {stack}"
        ))),
        _ => Ok(()),
    }
}

fn expect_member(view: &View, peer: Peer) -> Result<()> {
    if let Some(cluster) = view.cluster()
        && cluster.id != peer.cluster
    {
        return Err(denied(format!("remote certificate not part of organization: {}", cluster.id)));
    }
    if view.authority().is_some_and(|authority| authority.removed.contains_key(&peer.node)) {
        return Err(node_removed(&peer.node.to_string()));
    }
    Ok(())
}

fn authorize_node(rule: &Rule, peer: Peer, path: &str) -> Result<()> {
    match peer.role {
        NodeRole::Manager if rule.manager => Ok(()),
        NodeRole::Worker if rule.worker => Ok(()),
        NodeRole::Worker if rule.manager => {
            Err(denied("remote certificate not part of OUs: [swarm-manager]".to_owned()))
        }
        _ => Err(denied(format!("{path} is not available to nodes"))),
    }
}

/// Rejects a demoted node that calls as a manager. Its connections still carry the certificate from
/// their handshake, so the leader checks the stored role before it serves a call.
pub(crate) fn expect_manager(view: &View, peer: Peer) -> Result<()> {
    match view.node(peer.node) {
        Some(node) if peer.role == NodeRole::Manager && node.role == NodeRole::Worker => {
            Err(denied(format!("node {} is no longer a manager", peer.node)))
        }
        _ => Ok(()),
    }
}

/// Whether managers may call a path but workers may not.
pub(crate) fn is_managers(path: &str) -> bool {
    let rule = RULES.iter().find(|rule| path.starts_with(rule.path));
    rule.is_some_and(|rule| rule.manager && !rule.worker)
}

pub(crate) fn node_removed(node: &str) -> Error {
    denied(format!("node {node} was removed from swarm")).with_code(ErrorCode::NodeRemoved)
}

pub(crate) fn denied(why: String) -> Error {
    Error::new(ErrorKind::PermissionDenied, format!("Permission denied: {why}"))
}

#[cfg(test)]
mod tests;
