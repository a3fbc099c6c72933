//! An invitation's starter stack, and the admission of a visitor's tenant together with it.
//!
//! The starter passes the same checks as a deploy with the tenant's own credential, against the state
//! in which that tenant exists. It is outside the core because its stored form is protobuf.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use skep_api::{
    Bytes, Danger, Digest, Error, IdGen, KeyText, Note, Result, RouteSpec, ServiceSpec, Tenant,
    WorkloadKind,
};
use skep_manager_core::hosting::{Invitation, Starter};
use skep_manager_core::{Admission, Change, ENTRY_CHANGES_MAX, StackRequest, View, admit_stack};
use skep_wire::pb;

use crate::control::Inner;
use crate::control::image::Found;
use crate::control::write::stack_request;
use crate::images::fetch_listed;
use crate::warnings;

/// A third of a Raft entry, which also holds the tenant and what the services need besides their specs.
const STARTER_BYTES_MAX: usize = 512 << 10;
/// The rest of an entry is for the counted use, and for the audit entry with those that it displaces.
const VISITOR_CHANGES_MAX: usize = ENTRY_CHANGES_MAX - 20;

/// A starter for one tenant, with its images pinned.
pub(super) struct Prepared {
    pub(super) stack: StackRequest,
    pub(super) found: Found,
    /// The names of its images.
    pub(super) images: BTreeSet<String>,
}

/// The stored form of a starter.
pub(super) fn encode(request: &pb::DeployStackRequest) -> Result<Starter> {
    if request.stack != Tenant::NAME_PLACEHOLDER || request.services.is_empty() {
        let stack = Tenant::NAME_PLACEHOLDER;
        return Err(Error::invalid(format!("a starter needs services in the stack `{stack}`")));
    }
    if request.encoded_len() > STARTER_BYTES_MAX {
        let [size, limit] = [request.encoded_len(), STARTER_BYTES_MAX].map(|n| Bytes(n as u64));
        return Err(Error::invalid(format!("the starter has {size}; the limit is {limit}"))
            .hint("put large files into its image instead of configs"));
    }
    Ok(Starter { request: KeyText(STANDARD.encode(request.encode_to_vec())) })
}

/// The starter of the tenant `name`.
fn decode(starter: &Starter, name: &str, host: Option<&str>) -> Result<StackRequest> {
    let damaged = || Error::internal("the record of the starter is damaged");
    let encoded = STANDARD.decode(&starter.request.0).map_err(|_| damaged())?;
    let placeholder = Tenant::HOST_PLACEHOLDER.as_bytes();
    if host.is_none() && encoded.windows(placeholder.len()).any(|text| text == placeholder) {
        return Err(Error::invalid("it uses SKEP_TENANT_HOST, and the swarm has no tenant domain")
            .hint("run `skep swarm update --tenant-domain DOMAIN`"));
    }
    let fill = |text: &str| {
        let parts = text.split(Tenant::HOST_PLACEHOLDER);
        let parts = parts.map(|part| part.replace(Tenant::NAME_PLACEHOLDER, name));
        Vec::from_iter(parts).join(host.unwrap_or_default())
    };
    stack_request(pb::DeployStackRequest::decode_edited(&encoded, &fill).ok_or_else(damaged)?)
}

impl Prepared {
    /// Refuses a starter whose image is no longer shared.
    pub(super) fn check_shared(&self, view: &View) -> Result<()> {
        match self.images.iter().find(|name| view.shared_image(name).is_none()) {
            Some(name) => Err(Error::invalid(format!("the starter's image {name} is not shared"))
                .hint(format!("run `skep image share {name}`"))),
            None => Ok(()),
        }
    }

    /// Refuses ports and routes that only one tenant could have.
    pub(super) fn check_repeatable(&self) -> Result<()> {
        for spec in &self.stack.services {
            if let Some(port) = spec.endpoint.ports.iter().find(|port| port.published != 0) {
                let message = format!("only one visitor could publish port {}", port.published);
                return Err(Error::invalid(message)
                    .hint(format!("write `ports: [\"{}\"]` to get a free port", port.target)));
            }
            let routes = &spec.options().routes;
            if let Some(route) = routes.iter().find(|it| !it.host.contains(&self.stack.stack)) {
                return Err(Error::invalid(format!(
                    "only one visitor could have the route {route}"
                ))
                .hint("use the host `${SKEP_TENANT_HOST}` or `APP--${SKEP_TENANT_HOST}`"));
            }
        }
        Ok(())
    }
}

impl Inner {
    /// Fills in the starter for `tenant`, which does not exist yet, and pins its images.
    pub(super) async fn prepare_starter(
        &self,
        starter: &Starter,
        tenant: &Tenant,
    ) -> Result<Prepared> {
        let view = self.group.reader().view();
        let host = Tenant::default_host(&tenant.name, &view.swarm_settings().tenant_domain);
        let mut stack = decode(starter, &tenant.name, host.as_deref())?;
        let mut found = Found::default();
        found.dangers.extend(check_secrets(&stack, &tenant.name)?);
        let mut images = BTreeSet::new();
        let mut handlers = Vec::new();
        for (index, spec) in stack.services.iter_mut().enumerate() {
            let image = view.shareable_image(&spec.task.component.image)?;
            let pinned = format!("{}@{}", image.name, image.info.digest);
            if self.images.known(&pinned).is_none() {
                fetch_listed(&self.group, &self.store, &image.name).await;
            }
            if self.images.known(&pinned).is_none() {
                return Err(Error::not_found(format!("no manager has the image {}", image.name))
                    .hint("load it again"));
            }
            self.check_signatures_for(Some(tenant), (&image.name, &pinned), None).await?;
            found.describe(&*self.images, &pinned);
            if let Some(app) = self.store.app(&pinned).await {
                found.apps.insert(pinned.clone(), app);
            }
            spec.task.component.image = pinned;
            found.place_blobs(&view, &*self.images, spec, None)?;
            found.warnings.extend(Box::pin(self.store_image_defaults(spec)).await);
            images.insert(image.name.clone());
            handlers.extend((image.info.kind == WorkloadKind::Http).then_some(index));
        }
        if let Some(host) = host {
            found.warnings.extend(add_route(&mut stack.services, &handlers, host));
        }
        found.configs.clone_from(&stack.configs);
        for spec in &stack.services {
            Box::pin(self.find_dangers(spec, None, &mut found)).await?;
        }
        Ok(Prepared { stack, found, images })
    }

    /// Admits a visitor's tenant, credential and starter, as changes that fit into one entry.
    pub(super) fn admit_visitor(
        &self,
        view: &View,
        invitation: &Invitation,
        (name, proof): (&str, Digest),
        starter: Option<&Prepared>,
        ids: &mut IdGen,
    ) -> Result<Vec<Change>> {
        let now = self.group.reader().clock.now();
        let (mut changes, after) = invitation.admit_tenant(view, name, proof, now, ids)?;
        if let Some(Prepared { stack, found, .. }) = starter {
            let (mut deployed, _) = admit_stack(&after, stack.clone(), ids)?;
            self.with_admission(&after, found, |admission| {
                admission.complete(&after, &mut deployed)?;
                Admission { stack: Some(name), ..admission }.check(&after, &mut deployed)
            })?;
            changes.append(&mut deployed);
        }
        if changes.len() > VISITOR_CHANGES_MAX {
            return Err(Error::invalid(format!(
                "a tenant with the starter has {} objects; the limit is {VISITOR_CHANGES_MAX}",
                changes.len()
            ))
            .hint("use fewer services, configs or secrets"));
        }
        Ok(changes)
    }
}

/// Each visitor owns a copy of the starter's secrets, and could mount it or send it elsewhere.
fn check_secrets(stack: &StackRequest, tenant: &str) -> Result<Option<Danger>> {
    let fix = "lend an API key with `skep invite create --upstream` instead";
    if stack.services.iter().any(|spec| spec.has_option(skep_api::Upstream::LABEL)) {
        let message = "a starter cannot have `upstreams`, because visitors would own their secrets";
        return Err(Error::invalid(message).hint(fix));
    }
    let names = stack.secrets.iter().map(|it| it.name.replace(tenant, "NAME"));
    Ok(skep_manager_core::name_some(names).map(warnings::starter_secrets))
}

/// Routes `host` to the only service that publishes a port, or else to the only HTTP handler, unless
/// the starter has routes of its own. Returns a warning if there is no such service.
fn add_route(services: &mut [ServiceSpec], handlers: &[usize], host: String) -> Option<Note> {
    if services.iter().any(|spec| spec.has_option(RouteSpec::LABEL)) {
        return None;
    }
    let publishes = |index: &usize| !services[*index].endpoint.ports.is_empty();
    let mut candidates = Vec::from_iter((0..services.len()).filter(publishes));
    if candidates.is_empty() {
        candidates.extend(handlers);
    }
    candidates.retain(|index| !services[*index].mode.is_job());
    let [index] = candidates[..] else {
        return Some(warnings::starter_without_route());
    };
    services[index].labels.insert(RouteSpec::LABEL.to_owned(), host);
    None
}
