//! The operator's commands. Each is drawn without regard to what is in progress.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{IdGen, Mode, Result, RouteSpec, SecretSpec, Service, ServiceSpec};
use skep_manager_core::{
    Change, Content, Promotion, Prune, ServiceWrite, StackRequest, View, admit_abort_rollout,
    admit_create_secret, admit_promote_rollout, admit_remove_secret, admit_rotate_secret,
    admit_stack, admit_update_service, live_images,
};

use super::app::{self, Release, SECRETS, STACK, WEB};
use super::model::{Intent, Model};
use crate::chance::Chance;
use crate::users::{self, Command};

/// A command and its meaning for the model, or `None` if it does not apply.
type Drawn = Option<(Command, Intent)>;
pub(super) type Action = fn(&mut Context<'_>) -> Drawn;

/// The commands besides a deploy, and their weights.
const ACTIONS: [(Action, usize); 10] = [
    (promote, 2),
    (abort, 2),
    (roll_back, 1),
    (scale, 2),
    (edit_routes, 1),
    (rotate_secret, 3),
    (remove_secret, 1),
    (prune, 2),
    (change_availability, 1),
    (remove_node, 1),
];
const DEPLOY_WEIGHT: usize = 4;

/// The commands of one run. Leaving some out makes long sequences of the others likely.
pub(super) fn draw(chance: &mut Chance) -> Vec<Action> {
    let used = ACTIONS.into_iter().filter(|_| chance.permille(600));
    let used = used.chain([(deploy as Action, DEPLOY_WEIGHT)]);
    used.flat_map(|(action, weight)| std::iter::repeat_n(action, weight)).collect()
}

/// A command's context.
pub(super) struct Context<'a> {
    pub(super) view: &'a View,
    pub(super) model: &'a mut Model,
    pub(super) chance: &'a mut Chance,
    pub(super) ids: &'a mut IdGen,
}

impl<'a> Context<'a> {
    /// Runs `action`, once the application is set up and has served.
    pub(super) fn run(&mut self, action: Action) -> Drawn {
        let exists = |name: &str| self.view.secrets().any(|it| it.spec.name.starts_with(name));
        if let Some(name) = SECRETS.into_iter().find(|name| !exists(name)) {
            return create_secret(self, name);
        }
        if self.web().is_none() {
            self.model.releases.clear();
            return deploy(self);
        }
        if self.model.has_served { action(self) } else { None }
    }

    fn web(&self) -> Option<&'a Service> {
        self.view.service_named(WEB)
    }

    fn update(&self, words: String, intent: Intent, write: ServiceWrite) -> Drawn {
        let web = self.web()?;
        drawn(words, intent, admit_update_service(self.view, web.id, web.meta.version, write))
    }

    /// Changes the spec as `service update` does, which cannot read the stored login.
    fn edit(&self, words: String, edit: impl FnOnce(&mut ServiceSpec)) -> Drawn {
        let mut spec = ServiceSpec::clone(&self.web()?.spec);
        spec.task.component.registry_auth = None;
        edit(&mut spec);
        self.update(words, Intent::Other, ServiceWrite::Spec(Box::new(spec)))
    }
}

fn drawn(words: String, intent: Intent, changes: Result<Vec<Change>>) -> Drawn {
    Some((Command { words, changes }, intent))
}

fn deploy(cx: &mut Context<'_>) -> Drawn {
    let policy = &cx.model.policy;
    let release = Release::draw(cx.model.releases.len(), policy, cx.chance);
    let stored = cx.web().map(|web| &web.spec);
    let routes = stored.and_then(|spec| spec.labels.get(RouteSpec::LABEL).cloned());
    let routes = routes.filter(|_| cx.chance.toss());
    let routes = routes.unwrap_or_else(|| app::draw_routes(cx.chance));
    let words = format!("deploy {release:?} with {routes}");
    let request = StackRequest {
        stack: STACK.to_owned(),
        networks: Vec::new(),
        secrets: Vec::new(),
        configs: Vec::new(),
        services: release.specs(policy, stored.map_or(policy.mode, |spec| spec.mode), routes),
        external_networks: Vec::new(),
        prune: Prune::Keep,
        content: Content::Rotates,
    };
    cx.model.add(release);
    let changes = admit_stack(cx.view, request, cx.ids).map(|(changes, _)| changes);
    drawn(words, Intent::Other, changes)
}

fn promote(cx: &mut Context<'_>) -> Drawn {
    cx.model.policy.stages?;
    let (promotion, intent) = match cx.chance.permille(200) {
        true => (Promotion::Forced, Intent::AcceptFailures),
        false => (Promotion::AfterPass, Intent::Other),
    };
    let changes = admit_promote_rollout(cx.view, cx.web()?.id, promotion);
    drawn(format!("promote {promotion:?}"), intent, changes)
}

fn abort(cx: &mut Context<'_>) -> Drawn {
    drawn("abort".to_owned(), Intent::Abort, admit_abort_rollout(cx.view, cx.web()?.id))
}

fn roll_back(cx: &mut Context<'_>) -> Drawn {
    let versions = Vec::from_iter(cx.web()?.history.iter().map(|it| it.version));
    let version = cx.chance.any(&versions).filter(|_| cx.chance.permille(300));
    let write = version.map_or(ServiceWrite::Rollback, ServiceWrite::RollbackTo);
    cx.update(format!("{write:?}"), Intent::Rollback, write)
}

fn scale(cx: &mut Context<'_>) -> Drawn {
    cx.web()?.replicas()?;
    let replicas = cx.chance.between(1, 4);
    cx.edit(format!("scale to {replicas}"), |spec| spec.mode = Mode::Replicated { replicas })
}

fn edit_routes(cx: &mut Context<'_>) -> Drawn {
    let routes = app::draw_routes(cx.chance);
    cx.edit(format!("set the routes to {routes}"), |spec| {
        spec.labels.insert(RouteSpec::LABEL.to_owned(), routes);
    })
}

fn create_secret(cx: &mut Context<'_>, name: &'static str) -> Drawn {
    let serial = cx.view.version();
    let data = app::secret_content(serial);
    let spec = SecretSpec { name: name.to_owned(), labels: BTreeMap::new(), data };
    let changes = admit_create_secret(cx.view, spec, cx.ids).map(|it| it.changes);
    drawn(format!("create secret {name} as {serial}"), Intent::Rotate(name, serial), changes)
}

fn rotate_secret(cx: &mut Context<'_>) -> Drawn {
    let (name, serial) = (cx.chance.pick(&SECRETS), cx.view.version());
    let admitted = admit_rotate_secret(cx.view, name, app::secret_content(serial), cx.ids);
    let changes = admitted.map(|(changes, _)| changes);
    drawn(format!("rotate secret {name} to {serial}"), Intent::Rotate(name, serial), changes)
}

fn remove_secret(cx: &mut Context<'_>) -> Drawn {
    let secret = cx.chance.any(&Vec::from_iter(cx.view.secrets()))?;
    let words = format!("remove secret {}", secret.spec.name);
    drawn(words, Intent::Other, admit_remove_secret(cx.view, secret.id))
}

/// Deletes the loaded images that the managers do not list as used.
fn prune(cx: &mut Context<'_>) -> Drawn {
    let kept = BTreeSet::from_iter(live_images(cx.view));
    for known in cx.model.releases.iter_mut().filter(|it| it.release.registry.is_none()) {
        known.is_pruned |= !kept.contains(known.release.reference().as_str());
    }
    drawn(format!("prune all images except {kept:?}"), Intent::Other, Ok(Vec::new()))
}

fn change_availability(cx: &mut Context<'_>) -> Drawn {
    Some((users::availability(cx.view, cx.chance)?, Intent::Other))
}

fn remove_node(cx: &mut Context<'_>) -> Drawn {
    Some((users::remove_node(cx.view, cx.chance)?, Intent::Other))
}
