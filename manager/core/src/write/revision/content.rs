//! The part of a service's spec that belongs to a revision.
//!
//! | left out | a rollback uses |
//! |---|---|
//! | the replica count | the current one; for a removed service, the last that the spec had |
//! | the version of each secret | the current one |
//! | the registry's login | the stack's current one for that repository, or else the last that the spec had |
//! | the count of restarts | that of the tasks which have the spec, so that they stay |
//! | the maintenance of routes | the current one |
//! | the IDs of networks | the networks with those names |

use serde::Serialize;
use sha2::{Digest, Sha256};
use skep_api::{Id, Mode, Reference, RouteSpec, SecretBytes, Service, ServiceSpec};

use super::members;
use crate::query::rollout::previous_spec;
use crate::query::secrets::kept_secrets;
use crate::query::updates::replaces_tasks;
use crate::state::{RevisionSpec, View};

impl RevisionSpec {
    pub(super) fn new(view: &View, spec: &ServiceSpec) -> Self {
        let mut spec = spec.clone();
        let login = spec.task.component.registry_auth.take().map(|it| it.expose().to_vec());
        spec.task.force_update = 0;
        for secret in &mut spec.task.component.secrets {
            secret.name = kept_secrets::original_name(view, secret).to_owned();
            secret.id = Id::from_u128(0);
        }
        for attachment in &mut spec.task.networks {
            if let Some(network) = attachment.target.parse().ok().and_then(|id| view.network(id)) {
                attachment.target.clone_from(&network.spec.name);
            }
        }
        let mut routes = spec.options().routes.clone();
        routes.iter_mut().for_each(|route| route.maintenance = None);
        spec.set_maintenance(&routes);
        Self { spec, login }
    }

    /// Switching maintenance rewrites the label of the routes, so their spelling does not count.
    pub(super) fn digest(&self) -> String {
        let mut spec = self.spec.clone();
        spec.labels.remove(RouteSpec::LABEL);
        if let Mode::Replicated { replicas } = &mut spec.mode {
            *replicas = 1;
        }
        hash(&(spec, &self.spec.options().routes))
    }

    /// Whether the digests are equal. Most specs are identical or differ in their tasks, which is
    /// cheaper to see.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.spec == other.spec
            || (self.spec.task == other.spec.task && self.digest() == other.digest())
    }

    /// Whether `service` has this spec now.
    pub(super) fn is_of(&self, view: &View, service: &Service) -> bool {
        self.is_same(&Self::new(view, &service.spec))
    }

    /// This spec with the sources that the secrets of `other` have.
    pub(super) fn with_secrets_of(&self, other: &Self) -> Self {
        let mut like = self.clone();
        let secrets = like.spec.task.component.secrets.iter_mut();
        for (own, other) in secrets.zip(&other.spec.task.component.secrets) {
            own.name.clone_from(&other.name);
        }
        like
    }

    /// The spec to give to `current`, or to a new service of `stack`. Secrets keep the names that
    /// [`kept_secrets`] resolves.
    pub(super) fn restored(
        &self,
        view: &View,
        stack: &str,
        current: Option<&Service>,
    ) -> ServiceSpec {
        let mut spec = self.spec.clone();
        let repository = Reference::split_tag(&self.spec.task.component.image).0;
        let login = (current.into_iter().chain(members(view, stack)))
            .filter(|service| service.workload.is_some())
            .map(|service| &service.spec.task.component)
            .filter(|it| Reference::split_tag(&it.image).0 == repository)
            .find_map(|it| it.registry_auth.clone());
        spec.task.component.registry_auth = login.or(self.login.clone().map(SecretBytes::new));
        let Some(service) = current else { return spec };
        if let [Mode::Replicated { .. }, Mode::Replicated { .. }] = [spec.mode, service.spec.mode] {
            spec.mode = service.spec.mode;
        }
        spec.set_maintenance(view.declared_routes(service.id));
        spec.task.force_update = service.spec.task.force_update;
        let mut running =
            [Some(&service.spec), previous_spec(view, service), service.previous.as_ref()]
                .into_iter()
                .flatten();
        if let Some(same) =
            running.find(|it| !replaces_tasks(&Self::new(view, it).spec, &self.spec))
        {
            let placement = std::mem::take(&mut spec.task.placement);
            spec.task = skep_api::TaskSpec { placement, ..same.task.clone() };
        }
        spec
    }
}

/// SHA-256 of a value's JSON, cut to 128 bits.
pub(super) fn hash(value: &impl Serialize) -> String {
    let hash = Sha256::digest(serde_json::to_vec(value).expect("all map keys are strings"));
    format!("{:032x}", u128::from_be_bytes(std::array::from_fn(|index| hash[index])))
}
