//! What a visitor does with an invitation. The visitor has no credential, so no error or result here
//! names anything that is not the visitor's own.
//!
//! The counted use, the tenant, its credential and its starter are one Raft entry, so a refusal or a
//! change of leader leaves all of them or none. The credential's digest identifies a repeated call.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skep_api::{
    Author, Caller, Digest, Error, ErrorKind, IdGen, NodeState, OrderBy, Provenance, Result,
    RevisionOrigin, RoutePorts, RouteSpec, RouteTls, Service, Time,
};
use skep_manager_core::hosting::{
    self, Invitation, Starter, VISITOR_NAME_RULE, check_visitor_name,
};
use skep_manager_core::{Change, View};
use skep_wire::pb;
use tokio::time::Instant;

use super::starter::Prepared;
use crate::access::{proof_of, tenant_of};
use crate::control::tenants::describe;
use crate::control::{Inner, names};

/// There are 576,000 random names for at most 1,000 tenants.
const NAME_ATTEMPTS_MAX: usize = 5;
/// How long a response waits for the ports of a starter without routes. They take one more entry.
const PORTS_WAIT_MAX: Duration = Duration::from_secs(2);

/// A visitor who is about to get a tenant.
struct Visitor {
    /// The digest of the invitation's token.
    invitation: Digest,
    name: String,
    /// The digest of the tenant's token.
    proof: Digest,
    from: Option<IpAddr>,
    starter: Option<Prepared>,
    /// A write may be admitted several times, but counts against the rates once.
    is_counted: AtomicBool,
}

impl Inner {
    pub(super) async fn preview_invitation(
        &self,
        token: &pb::InvitationToken,
    ) -> Result<pb::InvitationPreview> {
        self.group.read().await.map_err(|error| conceal("", &error.into()))?;
        let view = self.group.reader().view();
        let (key, invitation) = Invitation::find(&view, proof_of(token.text.as_bytes()))?;
        invitation.check_open(&view, key, self.group.reader().expiry_time())?;
        let suggested_name = free_name(&view);
        let tenant = self.trial_tenant(&view, invitation, &suggested_name);
        let tenant = tenant.map_err(|error| conceal(key, &error))?;
        Ok(pb::InvitationPreview {
            suggested_name,
            name_rule: VISITOR_NAME_RULE.to_owned(),
            tenant_domain: view.swarm_settings().tenant_domain.clone(),
            has_starter: view.get::<Starter>(key).is_some(),
            tenant_expires_at_ns: tenant.expires_at_ns,
            tenant_deleted_at_ns: view.deletion_date(&tenant).map(Time::as_nanos),
        })
    }

    pub(super) async fn accept_invitation(
        &self,
        request: pb::AcceptInvitationRequest,
        from: Option<IpAddr>,
    ) -> Result<pb::AcceptedInvitation> {
        let proof = super::proof(&request.proof)?;
        if proof == super::invitations::TRIAL_PROOF {
            return Err(Error::invalid("the proof is not the digest of a token"));
        }
        self.group.read().await.map_err(|error| conceal("", &error.into()))?;
        crate::timekeeper::catch_up(&self.group).await;
        let view = self.group.reader().view();
        let token = proof_of(request.token.unwrap_or_default().text.as_bytes());
        let (key, invitation) = Invitation::find(&view, token)?;
        if view.access_of(proof).is_none() {
            invitation.check_open(&view, key, self.group.reader().expiry_time())?;
            self.accept_rates.check(invitation, from, Instant::now())?;
            let name = if request.name.is_empty() { free_name(&view) } else { request.name };
            check_visitor_name(&view, &name)?;
            let starter = self.starter_for(&view, key, invitation, &name).await;
            let starter = starter.map_err(|error| conceal(key, &error))?;
            let is_counted = AtomicBool::new(false);
            let visitor = Visitor { invitation: token, name, proof, from, starter, is_counted };
            let by = Author { name: format!("invitation {key}"), ..self.by.clone() };
            let provenance = Provenance::of_manager("The starter", Some(RevisionOrigin::Starter));
            let writer = Self { stack: None, caller: None, by, provenance, ..self.clone() };
            // The inner result is a refusal in the visitor's words.
            let written = writer.write(|view, ids| {
                Ok(match self.admit_acceptance(view, &visitor, ids) {
                    Ok(changes) => (changes, Ok(())),
                    Err(refusal) => (Vec::new(), Err(refusal)),
                })
            });
            written.await.map_err(|error| conceal(key, &error))??;
        }
        self.accepted(invitation, proof).await
    }

    async fn starter_for(
        &self,
        view: &View,
        key: &str,
        invitation: &Invitation,
        name: &str,
    ) -> Result<Option<Prepared>> {
        let Some(starter) = view.get::<Starter>(key) else { return Ok(None) };
        let tenant = self.trial_tenant(view, invitation, name)?;
        let prepared = Box::pin(self.prepare_starter(starter, &tenant)).await?;
        prepared.check_shared(view)?;
        Ok(Some(prepared))
    }

    /// Repeats each check against the state that the changes will apply to.
    fn admit_acceptance(
        &self,
        view: &View,
        visitor: &Visitor,
        ids: &mut IdGen,
    ) -> Result<Vec<Change>> {
        if view.access_of(visitor.proof).is_some() {
            return Ok(Vec::new());
        }
        let (key, invitation) = Invitation::find(view, visitor.invitation)?;
        invitation.check_open(view, key, self.group.reader().expiry_time())?;
        check_visitor_name(view, &visitor.name)?;
        let identity = (visitor.name.as_str(), visitor.proof);
        let admitted =
            self.admit_visitor(view, invitation, identity, visitor.starter.as_ref(), ids);
        let mut changes = admitted.map_err(|error| conceal(key, &error))?;
        if !visitor.is_counted.swap(true, Ordering::Relaxed) {
            self.accept_rates.take(invitation, visitor.from, Instant::now())?;
        }
        changes.insert(0, invitation.spend(view, key));
        changes.extend(hosting::Visitor::admit(view, &visitor.name, (key, invitation)));
        Ok(changes)
    }

    /// The response for the tenant that has the credential `proof`.
    async fn accepted(&self, of: &Invitation, proof: Digest) -> Result<pb::AcceptedInvitation> {
        let reader = self.group.reader();
        let deadline = Instant::now() + PORTS_WAIT_MAX;
        let mut writes = reader.watch();
        loop {
            writes.mark_unchanged();
            let view = reader.view();
            let tenant = tenant_of(&view, Caller::User(proof)).ok_or_else(|| {
                Error::new(ErrorKind::FailedPrecondition, "the token cannot be used")
                    .hint("open the invitation again")
            })?;
            let services = view.services().filter(|it| tenant.stacks.contains(&it.meta.stack));
            let services = Vec::from_iter(services);
            let urls = urls(&view, &services, of);
            let has_ports = services.iter().any(|it| !it.spec.endpoint.ports.is_empty());
            if urls.is_empty()
                && has_ports
                && matches!(tokio::time::timeout_at(deadline, writes.changed()).await, Ok(Ok(())))
            {
                continue;
            }
            let tenant = describe(&view, reader.clock.now(), |it| it.id == tenant.id).pop();
            return Ok(pb::AcceptedInvitation { tenant, urls, cli_setup: cli_setup(of) });
        }
    }
}

/// A random name that a visitor may have, unless every attempt fails.
pub(super) fn free_name(view: &View) -> String {
    let random = || names::random().replace('_', "-");
    let mut names = std::iter::repeat_with(random).take(NAME_ATTEMPTS_MAX);
    names.find(|name| check_visitor_name(view, name).is_ok()).unwrap_or_else(random)
}

/// What a visitor is told about a failure of the swarm or of the invitation `key`.
fn conceal(key: &str, error: &Error) -> Error {
    if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::OutOfSequence) {
        tracing::debug!(invitation = key, %error, "cannot serve a visitor now");
        return Error::new(ErrorKind::Unavailable, "the server cannot accept visitors right now")
            .hint("try again in a moment");
    }
    tracing::warn!(invitation = key, %error, "a visitor was refused");
    Error::new(ErrorKind::FailedPrecondition, "this invitation does not work at the moment")
        .hint("nothing was created; tell its sender, who can see the reason")
}

/// The URLs of the routes of `services`, or else of their published ports.
fn urls(view: &View, services: &[&Service], invitation: &Invitation) -> Vec<String> {
    let routes = services.iter().flat_map(|it| it.spec.options().routes.clone());
    let served = routes.filter(|it| it.wildcard_domain().is_none() && it.redirect_to.is_none());
    let mut urls = Vec::from_iter(served.map(|route| route_url(view, &route)));
    if urls.is_empty() {
        let api = invitation.api_host.strip_prefix("tcp://").and_then(|it| it.rsplit_once(':'));
        let node = view.nodes().find(|node| node.status.state == NodeState::Ready);
        let host = match (api, node.map_or("localhost", |node| node.status.addr.as_str())) {
            (Some((host, _)), _) => host.to_owned(),
            (None, address) if address.contains(':') => format!("[{address}]"),
            (None, address) => address.to_owned(),
        };
        let ports = services.iter().flat_map(|service| &service.endpoint.ports);
        let ports = ports.map(|port| port.published).filter(|port| *port != 0);
        urls.extend(ports.map(|port| format!("http://{host}:{port}/")));
    }
    urls.order_by_key(String::len);
    urls.dedup();
    urls
}

fn route_url(view: &View, route: &RouteSpec) -> String {
    let ready = view.nodes().filter(|node| node.status.state == NodeState::Ready);
    let nodes = Vec::from_iter(ready.map(|node| node.description.route_ports));
    let lowest = |port: fn(&RoutePorts) -> u16| nodes.iter().map(port).filter(|it| *it != 0).min();
    let settings = view.swarm_settings();
    let (scheme, port, default) = match lowest(|ports| ports.https) {
        // Visitors reach a proxy at the port that they use for the web UI.
        _ if !settings.trusted_proxies.is_empty() => ("https", settings.web_ui.port, 443),
        Some(port) if route.tls != RouteTls::Off => {
            ("https", settings.web_ui.port.or(Some(port)), 443)
        }
        _ => ("http", lowest(|ports| ports.http), 80),
    };
    let port = port.filter(|port| *port != default).map(|port| format!(":{port}"));
    format!("{scheme}://{}{}{}/", route.host, port.unwrap_or_default(), route.path)
}

fn cli_setup(Invitation { api_host, api_ca, .. }: &Invitation) -> String {
    if api_host.is_empty() {
        return String::new();
    }
    let save = match api_ca.as_str() {
        "" => "# Save the server's CA certificate, which your host has, as skep-ca.pem.".to_owned(),
        certificates => format!("cat > skep-ca.pem <<'EOF'\n{certificates}EOF"),
    };
    format!("{save}\nexport SKEP_HOST='{api_host}'\nexport SKEP_TLS_CA_CERT=\"$PWD/skep-ca.pem\"")
}
