//! The operator's commands. Each is drawn without regard to what is in progress.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{IdGen, Mode, Result, RouteSpec, SecretSpec, Service, ServiceSpec};
use skep_manager_core::{
    Change, Promotion, ServiceWrite, View, admit_abort_rollout, admit_create_secret,
    admit_pin_node, admit_promote_rollout, admit_remove_secret, admit_rotate_secret,
    admit_unpin_node, admit_update_service, admit_update_settings, live_images,
};

use super::app::{self, FILE_SECRET, Placement, SECRETS, STACK};
use super::model::{Intent, Loss, Model};
use super::{Scope, restores, stack};
use crate::chance::Chance;
use crate::users::{self, Command};

/// A command and its meaning for the model, or `None` if it does not apply.
pub(super) type Drawn = Option<(Command, Intent)>;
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
    (remove_images, 2),
    (change_availability, 1),
    (remove_node, 1),
];
/// Those that [`Scope::Fleet`] adds.
const FLEET_ACTIONS: [(Action, usize); 8] = [
    (stack::deploy_unchanged, 3),
    (stack::dry_run, 2),
    (stack::restore, 3),
    (stack::rename, 1),
    (stack::deploy_placement, 1),
    (place, 1),
    (prune, 2),
    (pin, 3),
];
/// All commands of [`Scope::Restores`].
const RESTORE_ACTIONS: [(Action, usize); 8] = [
    (stack::deploy, 4),
    (restores::back_up, 3),
    (restores::begin, 3),
    (restores::deploy_undone, 4),
    (promote, 1),
    (scale, 1),
    (edit_routes, 1),
    (change_availability, 1),
];
const DEPLOY_WEIGHT: usize = 4;

/// The commands of one run. Leaving some out makes long sequences of the others likely.
pub(super) fn draw(chance: &mut Chance, scope: Scope) -> Vec<Action> {
    if scope == Scope::Restores {
        return RESTORE_ACTIONS
            .into_iter()
            .flat_map(|it| std::iter::repeat_n(it.0, it.1))
            .collect();
    }
    let further = FLEET_ACTIONS.into_iter().filter(|_| scope == Scope::Fleet);
    let used = ACTIONS.into_iter().chain(further).filter(|_| chance.permille(600));
    let used = used.chain([(stack::deploy as Action, DEPLOY_WEIGHT)]);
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
        if self.model.restores.is_unfinished {
            return restores::resume(self);
        }
        let fleet = &self.model.policy.fleet;
        let mut external =
            SECRETS.into_iter().filter(|it| !fleet.has_file_secret || *it != FILE_SECRET);
        if let Some(name) = external.find(|name| app::newest_serial(self.view, name).is_none()) {
            return create_secret(self, name);
        }
        let kept = self.view.swarm_settings().revisions_kept();
        if let Some(count) = fleet.revisions_kept.filter(|count| *count != kept) {
            return keep_revisions(self, count);
        }
        if let Some(preview) = self.model.preview.take() {
            return stack::deploy_previewed(self, preview);
        }
        if self.web().is_none() {
            self.model.releases.clear();
            return stack::deploy(self);
        }
        if self.model.has_served { action(self) } else { None }
    }

    fn web(&self) -> Option<&'a Service> {
        app::web(self.view)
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

pub(super) fn drawn(words: String, intent: Intent, changes: Result<Vec<Change>>) -> Drawn {
    Some((Command { words, changes }, intent))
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
    drawn(words, Intent::RemoveSecret, admit_remove_secret(cx.view, secret.id))
}

/// Removes each loaded image that `image rm` does not refuse.
fn remove_images(cx: &mut Context<'_>) -> Drawn {
    let kept = live_images(cx.view).map(str::to_owned).collect();
    delete_images(cx, &kept, Loss::Removed)
}

/// `image prune --all`.
fn prune(cx: &mut Context<'_>) -> Drawn {
    let kept = live_images(cx.view).map(str::to_owned).chain(cx.view.rollback_images()).collect();
    delete_images(cx, &kept, Loss::Pruned)
}

/// `kept` has names and digests.
fn delete_images(cx: &mut Context<'_>, kept: &BTreeSet<String>, loss: Loss) -> Drawn {
    let mut deleted = Vec::new();
    for known in cx.model.releases.iter_mut().filter(|it| it.release.registry.is_none()) {
        let reference = known.release.reference();
        if known.loss.is_none() && !kept.iter().any(|it| reference.ends_with(it)) {
            known.loss = Some(loss);
            deleted.push(known.release.number);
        }
    }
    drawn(format!("{loss:?} the images of {deleted:?}"), Intent::Other, Ok(Vec::new()))
}

fn place(cx: &mut Context<'_>) -> Drawn {
    let placement = Placement::of(&cx.web()?.spec).changed(cx.view, cx.chance);
    let edit = cx.edit(format!("update to {placement:?}"), |spec| placement.apply(spec));
    edit.filter(|_| cx.model.policy.fleet.places)
}

fn pin(cx: &mut Context<'_>) -> Drawn {
    let node = cx.chance.any(&Vec::from_iter(cx.view.nodes()))?;
    let stack = cx.chance.toss().then_some(STACK);
    let name = &node.description.hostname;
    if cx.model.shipped.pins.contains_key(&node.id) {
        let changes = admit_unpin_node(cx.view, node.id, stack).map(|it| it.changes);
        return drawn(format!("unpin {name}"), Intent::Unpin(node.id), changes);
    }
    if let Some(drawn) = stack.and_then(|_| stack::pin_to(cx, node)) {
        return Some(drawn);
    }
    let changes = admit_pin_node(cx.view, node.id, stack).map(|it| it.changes);
    drawn(format!("pin {name}"), Intent::Pin(node.id), changes)
}

fn keep_revisions(cx: &Context<'_>, count: usize) -> Drawn {
    let values = [("revision-history-limit".to_owned(), count.to_string())].into();
    let changes = admit_update_settings(cx.view, &values).map(Vec::from_iter);
    drawn(format!("keep {count} revisions"), Intent::Other, changes)
}

fn change_availability(cx: &mut Context<'_>) -> Drawn {
    Some((users::availability(cx.view, cx.chance)?, Intent::Other))
}

fn remove_node(cx: &mut Context<'_>) -> Drawn {
    Some((users::remove_node(cx.view, cx.chance)?, Intent::Other))
}
