//! Stacks (semantics part 12.7): many objects in one request, admitted as a whole.
//!
//! Docker's client creates a stack's objects one by one and leaves a partial stack if one is
//! rejected. Here everything is checked first: each object against the store with the preceding
//! objects applied, and published ports against the whole stack.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Compat, ConfigSpec, Error, Id, IdGen, Meta, NetworkSpec, Note, OrderBy, Result, RouteSpec,
    STACK_LABEL, SecretSpec, Service, ServiceSpec, Subject,
};

use super::action::{Action, Actions, Verb};
use super::secret_variables::VARIABLE_LABEL;
use super::{config, migration, network, network_update, port, refuse_predefined, secret, service};
use crate::query::secrets::current_version;
use crate::query::secrets::replaced_content::{self, kept};
use crate::query::secrets::version::{self, Choice, Version};
use crate::state::{Change, Key, StackVariables, View, warnings};
use crate::write::secret_rotation::of_deploy;

/// A stack's desired state. All names are full names, `stack_web`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StackRequest {
    /// Its name.
    pub stack: String,
    /// Its networks; existing ones are updated, except for their addresses.
    pub networks: Vec<NetworkSpec>,
    /// Its secrets.
    pub secrets: Vec<SecretSpec>,
    /// Its configs.
    pub configs: Vec<ConfigSpec>,
    /// Its services; existing ones are updated.
    pub services: Vec<ServiceSpec>,
    /// The external networks that it uses.
    pub external_networks: Vec<String>,
    /// How to handle services that it no longer lists.
    pub prune: Prune,
    /// How to handle its secrets and configs whose content changed.
    pub content: Content,
}

/// How to handle a stack's secrets and configs whose content changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Content {
    /// A new version replaces them; see `x-skep.keep_versions`.
    #[default]
    Rotates,
    /// The stack is refused, as in Swarm.
    Fixed,
}

/// How to handle services that a new version of a stack omits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Prune {
    /// They stay.
    #[default]
    Keep,
    /// They are removed.
    Remove,
}

impl StackRequest {
    /// Adds the passwords from the web UI's form, which its file does not have.
    pub fn keep_logins(&mut self, view: &View) {
        let stored = || view.stack_services(&self.stack);
        let routes = stored().flat_map(|service| &service.spec.options().routes);
        let protected = Vec::from_iter(routes.filter(|route| route.login().is_some()).cloned());
        for spec in self.services.iter_mut().filter(|_| !protected.is_empty()) {
            let own = stored().find(|old| old.spec.name.eq_ignore_ascii_case(&spec.name));
            RouteSpec::keep_logins(&mut spec.labels, own, &protected);
        }
    }
}

/// Admits a stack. Returns the ordered changes and the actions to report.
pub fn admit_stack(
    view: &View,
    mut request: StackRequest,
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    request.keep_logins(view);
    let StackRequest {
        stack,
        networks,
        secrets,
        configs,
        mut services,
        external_networks,
        prune,
        content,
    } = request;
    check_stack_name(&stack)?;
    check_external(view, &external_networks)?;
    check_named_once(&services)?;
    let mut deploy = Deploy::new(view, stack);
    if view.compat() == Compat::Swarm {
        deploy.content = Content::Fixed;
    } else {
        deploy.content = content;
    }
    let kept = version::kept(services.iter());
    if prune == Prune::Remove {
        deploy.prune(&services);
    }
    for spec in networks {
        deploy.network(spec, ids)?;
    }
    for spec in secrets {
        deploy.secret(spec, ids)?;
    }
    for spec in configs {
        deploy.config(spec, ids)?;
    }
    if deploy.content == Content::Rotates {
        deploy.follow(&mut services);
    }
    let mut written = Vec::with_capacity(services.len());
    for spec in services {
        written.extend(deploy.service(spec, ids)?);
    }
    // Checked last, since a port may move between the stack's services; and in reverse, so that a
    // port conflict is reported on the later service.
    let after = deploy.acts.view();
    for (act, id) in written.into_iter().rev() {
        if let Some(service) = after.service(id) {
            port::check_conflicts(&after, id, &service.spec)
                .map_err(|error| failed(act, "service", &service.spec.name, error))?;
        }
    }
    drop(after);
    deploy.forget_versions(kept);
    let (mut changes, actions) = deploy.acts.finish();
    migration::add_runs(view, &actions, &mut changes);
    Ok((changes, actions))
}

/// Admits the removal of a stack's services, secrets, configs and networks. No actions means no
/// such stack. Unlike Docker's client, which removes what it can, this rejects the whole request if
/// anything outside the stack uses part of it.
pub fn admit_remove_stack(view: &View, stack: &str) -> Result<(Vec<Change>, Vec<Action>)> {
    check_stack_name(stack)?;
    let stack = stack.to_owned();
    let mut deploy = Deploy::new(view, stack);
    deploy.prune(&[]);
    let stack = deploy.stack.clone();
    // An object that a tenant created by hand has an owner but no label.
    let has_tenant = view.tenant_of_stack(&stack).is_some();
    let is_part = |meta: &Meta, labels: &BTreeMap<String, String>| {
        labels.get(STACK_LABEL) == Some(&stack) || (has_tenant && meta.stack == stack)
    };
    for service in deploy.acts.view().services().filter(|o| is_part(&o.meta, &o.spec.labels)) {
        let key = Key::Service(service.id);
        deploy.acts.write(Verb::Remove, key, &service.spec.name, vec![Change::Remove(key)]);
    }
    let refused = |error: Error| {
        let message = format!("failed to remove some resources from stack: {stack}");
        Error::new(error.kind, message).hint(format!("{error}; nothing was removed"))
    };
    let mut secrets: Vec<_> = view.secrets().filter(|o| is_part(&o.meta, &o.spec.labels)).collect();
    secrets.order_by_key(|o| &o.spec.name);
    for secret in secrets {
        let changes = secret::admit_remove_secret(&deploy.acts.view(), secret.id);
        deploy.acts.write(
            Verb::Remove,
            Key::Secret(secret.id),
            &secret.spec.name,
            changes.map_err(refused)?,
        );
    }
    let mut configs: Vec<_> = view.configs().filter(|o| is_part(&o.meta, &o.spec.labels)).collect();
    configs.order_by_key(|o| &o.spec.name);
    for config in configs {
        let changes = config::admit_remove_config(&deploy.acts.view(), config.id);
        deploy.acts.write(
            Verb::Remove,
            Key::Config(config.id),
            &config.spec.name,
            changes.map_err(refused)?,
        );
    }
    let mut networks: Vec<_> =
        view.networks().filter(|o| is_part(&o.meta, &o.spec.labels)).collect();
    networks.order_by_key(|o| &o.spec.name);
    for network in networks {
        let changes = network::admit_remove_network(&deploy.acts.view(), network.id)
            .map_err(|error| refused(Error::invalid(error.message)))?;
        deploy.acts.write(Verb::Remove, Key::Network(network.id), &network.spec.name, changes);
    }
    let (mut changes, actions) = deploy.acts.finish();
    changes.extend(view.remove_record::<StackVariables>(&stack));
    Ok((changes, actions))
}

/// A deploy in progress.
struct Deploy {
    stack: String,
    acts: Actions,
    content: Content,
    /// The names of the secrets and configs that stand for those in the file.
    secrets: BTreeMap<String, String>,
    configs: BTreeMap<String, String>,
}

impl Deploy {
    fn new(view: &View, stack: String) -> Self {
        Self {
            stack,
            acts: Actions::new(view),
            content: Content::Fixed,
            secrets: BTreeMap::new(),
            configs: BTreeMap::new(),
        }
    }

    fn network(&mut self, mut spec: NetworkSpec, ids: &mut IdGen) -> Result<()> {
        spec.labels.insert(STACK_LABEL.to_owned(), self.stack.clone());
        let view = self.acts.view();
        let existing = view.network_named(&spec.name);
        if let Some(old) = existing.filter(|n| n.spec.labels.get(STACK_LABEL) == Some(&self.stack))
        {
            let change = network_update::draft(&view, old, spec)
                .map_err(|error| failed("update", "network", &old.spec.name, error))?;
            if let Some(change) = change {
                self.acts.write(Verb::Update, Key::Network(old.id), &old.spec.name, vec![change]);
            }
            return Ok(());
        }
        let name = spec.name.clone();
        let made = network::admit_create_network(&view, spec, ids)
            .map_err(|error| failed("create", "network", &name, error))?;
        drop(view);
        self.acts.write(Verb::Create, Key::Network(made.id), &name, made.changes);
        Ok(())
    }

    fn secret(&mut self, mut spec: SecretSpec, ids: &mut IdGen) -> Result<()> {
        spec.labels.insert(STACK_LABEL.to_owned(), self.stack.clone());
        let view = self.acts.view();
        // Swarm lets a deploy change a variable.
        if self.content == Content::Rotates || spec.labels.contains_key(VARIABLE_LABEL) {
            if let Some(kept) = replaced_content::kept(&view, &self.stack, &spec) {
                replaced_content::expect_current_version(&view, (&self.stack, &spec.name))?;
                self.secrets.insert(spec.name, kept.name);
                return Ok(());
            }
            let same = |data: &[u8]| data == spec.data.expose();
            let mut versions = version::secrets(&view, &self.stack, &spec.name, same);
            version::compare_templating(&mut versions, &spec.labels);
            super::route_secret::reuse_only_newest(&view, &mut versions);
            let is_taken = |name: &str| view.secret_named(name).is_some();
            let (Choice::Keep(name) | Choice::Make(name)) =
                version::choose(&spec.name, &versions, is_taken);
            version::label(&mut spec.labels, &name, &spec.name);
            self.secrets.insert(std::mem::replace(&mut spec.name, name.clone()), name);
        }
        let name = spec.name.clone();
        if let Some(old) = view.secret_named(&name).filter(|old| self.may_take(&view, &old.meta)) {
            let changes = secret::admit_update_secret(&view, old.id, old.meta.version, spec)
                .map_err(|error| failed("update", "secret", &name, error))?;
            drop(view);
            self.acts.add(changes);
            return Ok(());
        }
        let made = secret::admit_create_secret(&view, spec, ids)
            .map_err(|error| failed("create", "secret", &name, error))?;
        drop(view);
        self.acts.write(Verb::Create, Key::Secret(made.id), &name, made.changes);
        Ok(())
    }

    fn config(&mut self, mut spec: ConfigSpec, ids: &mut IdGen) -> Result<()> {
        spec.labels.insert(STACK_LABEL.to_owned(), self.stack.clone());
        let view = self.acts.view();
        if self.content == Content::Rotates {
            let same = |data: &[u8]| data == spec.data.as_slice();
            let mut versions = version::configs(&view, &self.stack, &spec.name, same);
            version::compare_templating(&mut versions, &spec.labels);
            let is_taken = |name: &str| view.config_named(name).is_some();
            let (Choice::Keep(name) | Choice::Make(name)) =
                version::choose(&spec.name, &versions, is_taken);
            version::label(&mut spec.labels, &name, &spec.name);
            self.configs.insert(std::mem::replace(&mut spec.name, name.clone()), name);
        }
        let name = spec.name.clone();
        if let Some(old) = view.config_named(&name).filter(|old| self.may_take(&view, &old.meta)) {
            let changes = config::admit_update_config(&view, old.id, old.meta.version, spec)
                .map_err(|error| failed("update", "config", &name, error))?;
            drop(view);
            self.acts.add(changes);
            return Ok(());
        }
        let made = config::admit_create_config(&view, spec, ids)
            .map_err(|error| failed("create", "config", &name, error))?;
        drop(view);
        self.acts.write(Verb::Create, Key::Config(made.id), &name, made.changes);
        Ok(())
    }

    /// Whether the stack may use an existing object in place of one in its file. If that were
    /// possible between a tenant and another owner, the result would reveal if the contents match.
    fn may_take(&self, view: &View, existing: &Meta) -> bool {
        let is_tenants = |stack: &str| view.tenant_of_stack(stack).is_some();
        view.is_in_scope(&self.stack, &existing.stack)
            || !(is_tenants(&self.stack) || is_tenants(&existing.stack))
    }

    /// Points external secrets and configs at their current versions, so that a deploy does not
    /// undo a rotation.
    fn follow(&self, services: &mut [ServiceSpec]) {
        let view = self.acts.view();
        let is_in_file = |key: Key, name: &str| match key {
            Key::Secret(_) => self.secrets.contains_key(name),
            _ => self.configs.contains_key(name),
        };
        for spec in services {
            current_version::follow(&view, &mut spec.task.component, is_in_file);
        }
    }

    /// Returns the action, and the service's ID if its ports may be new.
    fn service(
        &mut self,
        mut spec: ServiceSpec,
        ids: &mut IdGen,
    ) -> Result<Option<(&'static str, Id<Service>)>> {
        spec.labels.insert(STACK_LABEL.to_owned(), self.stack.clone());
        for reference in &mut spec.task.component.secrets {
            if let Some(version) = self.secrets.get(&reference.name) {
                reference.name.clone_from(version);
            }
        }
        for reference in &mut spec.task.component.configs {
            if let Some(version) = self.configs.get(&reference.name) {
                reference.name.clone_from(version);
            }
        }
        let view = self.acts.view();
        let name = spec.name.clone();
        let own = view
            .service_named(&name)
            .filter(|old| old.spec.labels.get(STACK_LABEL) == Some(&self.stack));
        let Some(old) = own else {
            let made = service::draft_create(&view, spec, ids)
                .map_err(|error| failed("create", "service", &name, error))?;
            drop(view);
            self.acts.write(Verb::Create, Key::Service(made.id), &name, made.changes);
            return Ok(Some(("create", made.id)));
        };
        let id = old.id;
        let new_ports = old.spec.endpoint != spec.endpoint;
        // Keep the `--force` counter, or redeploying the same file would replace all tasks.
        spec.task.force_update = old.spec.task.force_update;
        let mut changes = service::draft_update(&view, old, spec)
            .map_err(|error| failed("update", "service", &name, error))?;
        port::release_dropped(&mut changes);
        of_deploy(&view, old, &mut changes);
        drop(view);
        self.acts.write(Verb::Update, Key::Service(id), &name, changes);
        Ok(new_ports.then_some(("update", id)))
    }

    /// Removes old versions of the stack's secrets and configs, except the newest ones.
    fn forget_versions(&mut self, kept: usize) {
        let view = self.acts.view();
        let mut gone = Vec::new();
        let all = |_: &[u8]| false;
        for (base, in_use) in &self.secrets {
            let versions = version::secrets(&view, &self.stack, base, all);
            gone.extend(version::surplus(&view, &versions, in_use, kept));
        }
        for (base, in_use) in &self.configs {
            let versions = version::configs(&view, &self.stack, base, all);
            gone.extend(version::surplus(&view, &versions, in_use, kept));
        }
        drop(view);
        for Version { key, name, .. } in gone {
            self.acts.write(Verb::Remove, key, &name, vec![Change::Remove(key)]);
        }
    }

    /// Removes the stack's services that are not in `kept`.
    fn prune(&mut self, kept: &[ServiceSpec]) {
        let view = self.acts.view();
        let kept: BTreeSet<_> = kept.iter().map(|spec| spec.name.to_lowercase()).collect();
        let mut gone: Vec<_> = view
            .stack_services(&self.stack)
            .filter(|service| !kept.contains(&service.spec.name.to_lowercase()))
            // A running command is in no file, and ends only with the whole stack.
            .filter(|service| kept.is_empty() || !super::is_command_job(&service.spec))
            .map(|service| (service.spec.name.clone(), service.id))
            .collect();
        gone.sort();
        drop(view);
        for (name, id) in gone {
            let key = Key::Service(id);
            self.acts.write(Verb::Remove, key, &name, vec![Change::Remove(key)]);
        }
    }
}

fn check_stack_name(stack: &str) -> Result<()> {
    let blank = stack.chars().all(|c| c.is_whitespace() || c == '"' || c == '\'');
    if blank { Err(Error::invalid(format!("invalid stack name: {stack:?}"))) } else { Ok(()) }
}

fn check_named_once(services: &[ServiceSpec]) -> Result<()> {
    let mut seen = BTreeSet::new();
    match services.iter().find(|spec| !seen.insert(spec.name.to_lowercase())) {
        Some(spec) => Err(Error::invalid(format!("service {} is in the stack twice", spec.name))),
        None => Ok(()),
    }
}

fn check_external(view: &View, names: &[String]) -> Result<()> {
    names.iter().try_for_each(|name| refuse_predefined(name))?;
    match names.iter().find(|name| view.network_named(name).is_none()) {
        Some(name) => Err(Error::invalid(format!(
            "network {name:?} is declared as external, but could not be found. You need to create \
             a swarm-scoped network before the stack is deployed"
        ))
        .hint("remove `external` to let the stack create the network")
        .about(Subject::Network(name.clone()))),
        None => Ok(()),
    }
}

/// Names the rejected stack object in the error.
pub(super) fn failed(act: &str, kind: &str, name: &str, error: Error) -> Error {
    Error { message: format!("failed to {act} {kind} {name}: {}", error.message), ..error }
        .about(Subject::Object { kind: kind.to_owned(), name: name.to_owned() })
}

impl StackRequest {
    /// A warning for each secret whose content the deploy does not use.
    pub(crate) fn replaced_content_warnings(&self, view: &View) -> Vec<Note> {
        let warning = |spec: &SecretSpec| {
            let (name, kept) = (&spec.name, kept(view, &self.stack, spec).filter(|it| !it.same)?);
            Some(warnings::rotated_content(name, &kept.name))
        };
        self.secrets
            .iter()
            .filter(|_| self.content == Content::Rotates)
            .filter_map(warning)
            .collect()
    }
}
