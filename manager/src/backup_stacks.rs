//! The stacks of a backed-up state, as requests that deploy them again.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Id, Meta, OrderBy, STACK_LABEL, ServiceSpec};
use skep_manager_core::View;
use skep_manager_core::backup::restore::{Runs, StackRestore, saved_spec};
use skep_wire::pb;

use crate::{Backup, warnings};

impl Backup {
    /// Each stack with its secrets, and the ID of the tenant that owned it.
    pub fn stacks(&self) -> Vec<(pb::DeployStackRequest, Option<String>)> {
        let all = self.saved_stacks().into_iter();
        all.map(|it| (it.deploy.unwrap_or_default(), it.tenant)).collect()
    }

    /// The same, with all that the leader needs for a restore.
    pub fn saved_stacks(&self) -> Vec<pb::BackedUpStack> {
        let names = self.view.services().filter_map(|it| it.spec.labels.get(STACK_LABEL));
        BTreeSet::from_iter(names).into_iter().map(|it| saved(&self.view, it)).collect()
    }
}

fn saved(view: &View, stack: &str) -> pb::BackedUpStack {
    let mut saved = pb::BackedUpStack {
        deploy: Some(request(view, stack)),
        tenant: view.tenant_of_stack(stack).map(|tenant| tenant.id.clone()),
        runs: serde_json::to_vec(&Runs::of(view, stack)).expect("all map keys are strings"),
        ..Default::default()
    };
    for service in view.stack_services(stack).filter(|it| saved_spec(view, it) != *it.spec) {
        let name = &service.spec.name;
        saved.warnings.push(warnings::unfinished_update(name).into());
    }
    if view.get::<StackRestore>(stack).is_some_and(|it| it.is_saved) {
        saved.warnings.push(warnings::unfinished_restore(stack).into());
    }
    saved
}

/// Everything that `stack rm` removes, except superseded versions that no service uses.
fn request(view: &View, stack: &str) -> pb::DeployStackRequest {
    let has_tenant = view.tenant_of_stack(stack).is_some();
    let is_part = |meta: &Meta, labels: &BTreeMap<String, String>| {
        labels.get(STACK_LABEL).is_some_and(|it| it == stack) || (has_tenant && meta.stack == stack)
    };
    let networks = view.networks().filter(|it| is_part(&it.meta, &it.spec.labels));
    let secrets = view.secrets().filter(|it| is_part(&it.meta, &it.spec.labels));
    let configs = view.configs().filter(|it| is_part(&it.meta, &it.spec.labels));
    let services = view.services().filter(|it| is_part(&it.meta, &it.spec.labels));
    let services = services.filter(|it| !skep_manager_core::is_command_job(&it.spec));
    let specs = Vec::from_iter(services.map(|it| saved_spec(view, it)));
    let components = || specs.iter().map(|it| &it.task.component);
    let mut current = newest(secrets.clone().map(|it| (&it.meta, &it.spec.name, &it.spec.labels)));
    current.extend(components().flat_map(|it| &it.secrets).map(|it| &it.name));
    let secrets = secrets.filter(|it| current.contains(&it.spec.name));
    let mut current = newest(configs.clone().map(|it| (&it.meta, &it.spec.name, &it.spec.labels)));
    current.extend(components().flat_map(|it| &it.configs).map(|it| &it.name));
    let configs = configs.filter(|it| current.contains(&it.spec.name));
    pb::DeployStackRequest {
        stack: stack.to_owned(),
        networks: networks.map(|it| (&it.spec).into()).collect(),
        secrets: secrets.map(|it| (&it.spec).into()).collect(),
        configs: configs.map(|it| (&it.spec).into()).collect(),
        services: specs.iter().map(|it| (&without_ids(view, it)).into()).collect(),
        // With `changed`, a service would keep a later build of the same tag.
        resolve_image: "always".to_owned(),
        // Each version of a secret keeps its name.
        fixed_content: true,
        ..Default::default()
    }
}

/// The names of the newest versions. Versions that are created together would lose their order.
fn newest<'a>(
    all: impl Iterator<Item = (&'a Meta, &'a String, &'a BTreeMap<String, String>)>,
) -> BTreeSet<&'a String> {
    let mut all = Vec::from_iter(all);
    all.order_by_key(|(meta, ..)| meta.created_at);
    let mut newest = BTreeMap::new();
    for (_, name, labels) in all {
        newest.insert(labels.get(skep_api::VERSION_OF_LABEL).unwrap_or(name), name);
    }
    newest.into_values().collect()
}

/// The restored objects get new IDs, so the spec must refer to them by name.
fn without_ids(view: &View, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.task.component.secrets.iter_mut().for_each(|it| it.id = Id::from_u128(0));
    spec.task.component.configs.iter_mut().for_each(|it| it.id = Id::from_u128(0));
    for attachment in &mut spec.task.networks {
        if let Some(network) = attachment.target.parse().ok().and_then(|id| view.network(id)) {
            attachment.target.clone_from(&network.spec.name);
        }
    }
    spec
}
