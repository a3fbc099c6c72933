//! The operator's commands for the whole stack.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_api::{IdGen, Node, Result, SecretSpec, ServiceSpec};
use skep_manager_core::revision::History;
use skep_manager_core::{
    Action, Change, Content, Prune, StackRequest, View, admit_stack, placement_warnings,
};

use super::app::{self, FILE_SECRET, File, MIGRATION, NAMES, Placement, Release, STACK};
use super::commands::{Context, Drawn, drawn};
use super::control;
use super::model::{Intent, Model};
use crate::sandbox::Image;

/// What a dry run has printed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Preview {
    pub(super) file: File,
    /// The specs that the stack had.
    pub(super) specs: BTreeMap<String, Arc<ServiceSpec>>,
    pub(super) actions: Vec<Action>,
    pub(super) warnings: String,
}

pub(super) fn specs(view: &View) -> BTreeMap<String, Arc<ServiceSpec>> {
    view.services().map(|it| (it.spec.name.clone(), it.spec.clone())).collect()
}

/// `stack history`.
pub(super) fn history(view: &View) -> History<'_> {
    History::of(view, STACK, &|_| Vec::new())
}

pub(super) fn deploy(cx: &mut Context<'_>) -> Drawn {
    let file = new_release(cx);
    send(cx, &file, "deploy", Intent::Other)
}

/// Deploys the file that describes the stack as it is.
pub(super) fn deploy_unchanged(cx: &mut Context<'_>) -> Drawn {
    let file = current_file(cx)?;
    send(cx, &file, "deploy again", Intent::Unchanged(file.clone()))
}

pub(super) fn deploy_placement(cx: &mut Context<'_>) -> Drawn {
    let file = new_placement(cx)?;
    send(cx, &file, "deploy another placement of", Intent::Other)
}

/// Deploys a release under the service's other name. A manager refuses that without an image.
pub(super) fn rename(cx: &mut Context<'_>) -> Drawn {
    let mut file = new_release(cx);
    file.name = NAMES.into_iter().find(|name| *name != file.name)?.to_owned();
    file.placement = Placement::default();
    let release = &mut cx.model.releases[file.release].release;
    (release.image, release.migration) = (Image::Good, release.migration.and(Some(Image::Good)));
    send(cx, &file, "deploy and prune", Intent::Other)
}

/// The next command deploys the same file.
pub(super) fn dry_run(cx: &mut Context<'_>) -> Drawn {
    let moved = if cx.chance.toss() { new_placement(cx) } else { None };
    let file = moved.unwrap_or_else(|| new_release(cx));
    let tried = admit(cx.view, cx.model, &file, &mut cx.chance.ids());
    let tried = tried.and_then(|(changes, actions)| {
        let changes = control::admitted(cx.view, cx.model, changes)?;
        Ok((actions, placement_warnings(cx.view, &changes).join("; ")))
    });
    let words = format!("dry run of {file:?}: {:?}", tried.as_ref().map(|it| &it.1));
    let changes = tried.map(|(actions, warnings)| {
        cx.model.preview = Some(Preview { file, specs: specs(cx.view), actions, warnings });
        Vec::new()
    });
    drawn(words, Intent::DryRun, changes)
}

pub(super) fn deploy_previewed(cx: &mut Context<'_>, preview: Preview) -> Drawn {
    let file = preview.file.clone();
    send(cx, &file, "deploy the previewed", Intent::Previewed(preview))
}

/// Rolls back to any revision whose image the operator has not removed.
pub(super) fn restore(cx: &mut Context<'_>) -> Drawn {
    let history = history(cx.view);
    let revision = cx.chance.any(&Vec::from_iter(history.entries().skip(1)))?;
    let file = cx.model.shipped.files.get(&revision.id)?;
    let known = &cx.model.releases[file.release];
    if known.loss.is_some() || known.release.image == Image::Missing {
        return None;
    }
    let prune = cx.chance.pick(&[Prune::Keep, Prune::Keep, Prune::Remove]);
    let changes = history.admit_rollback(revision, prune, cx.ids).map(|(changes, ..)| changes);
    let words = format!("roll the stack back to {} ({prune:?}): {file:?}", revision.id);
    drawn(words, Intent::Restore(file.clone()), changes)
}

/// Pins a node to the oldest revision that works there, unless that is the current one.
pub(super) fn pin_to(cx: &mut Context<'_>, node: &Node) -> Drawn {
    let history = history(cx.view);
    let usable = history.entries().skip(1).filter_map(|revision| {
        let file = cx.model.shipped.files.get(&revision.id)?;
        let known = &cx.model.releases[file.release];
        let works =
            known.release.image == Image::Good && !known.release.fails_on(&node.description);
        (works && known.loss.is_none()).then(|| (revision, file.clone()))
    });
    let (revision, file) = usable.last()?;
    let draft = history.draft_pin(revision, node, cx.ids).ok()?;
    let draft = control::admitted(cx.view, cx.model, draft).ok()?;
    let changes = history.admit_pin(revision, node, &draft).ok()?.changes;
    let words = format!("pin {} to {}: {file:?}", node.description.hostname, revision.id);
    drawn(words, Intent::PinTo(node.id, file), Ok(changes))
}

fn new_release(cx: &mut Context<'_>) -> File {
    let (policy, stored) = (&cx.model.policy, File::of(cx.view));
    let release = Release::draw(cx.model.releases.len(), policy, cx.chance);
    let routes = stored.as_ref().map(|it| it.routes.clone()).filter(|_| cx.chance.toss());
    let routes = routes.unwrap_or_else(|| app::draw_routes(cx.chance));
    let (name, mode, placement) = match stored {
        Some(it) if policy.fleet.places && cx.chance.toss() => {
            let from = if cx.chance.toss() { it.placement } else { Placement::default() };
            (it.name, it.mode, from.changed(cx.view, cx.chance))
        }
        Some(it) => (it.name, it.mode, it.placement),
        None => (NAMES[0].to_owned(), policy.mode, Placement::default()),
    };
    let file = File { name, release: release.number, mode, placement, routes };
    cx.model.add(release);
    file
}

fn new_placement(cx: &mut Context<'_>) -> Option<File> {
    let file = current_file(cx).filter(|_| cx.model.policy.fleet.places)?;
    Some(File { placement: file.placement.changed(cx.view, cx.chance), ..file })
}

/// `None` if the service and its migration are of different releases.
fn current_file(cx: &Context<'_>) -> Option<File> {
    let migration = cx.view.service_named(MIGRATION).and_then(|it| Release::number_of(&it.spec));
    File::of(cx.view).filter(|file| {
        migration == cx.model.releases[file.release].release.migration.map(|_| file.release)
    })
}

pub(super) fn send(cx: &mut Context<'_>, file: &File, verb: &str, intent: Intent) -> Drawn {
    let known = &mut cx.model.releases[file.release];
    // The deploy loads its image.
    known.loss = None;
    let words = format!("{verb} {:?} as {file:?}", known.release);
    drawn(words, intent, admit(cx.view, cx.model, file, cx.ids).map(|(changes, _)| changes))
}

fn admit(
    view: &View,
    model: &Model,
    file: &File,
    ids: &mut IdGen,
) -> Result<(Vec<Change>, Vec<Action>)> {
    let secret = model.policy.fleet.has_file_secret.then(|| SecretSpec {
        name: FILE_SECRET.to_owned(),
        labels: BTreeMap::new(),
        data: app::secret_content(0),
    });
    let is_renamed = app::web(view).is_some_and(|web| web.spec.name != file.name);
    let request = StackRequest {
        stack: STACK.to_owned(),
        networks: Vec::new(),
        secrets: Vec::from_iter(secret),
        configs: Vec::new(),
        services: model.releases[file.release].release.specs(&model.policy, file),
        external_networks: Vec::new(),
        prune: if is_renamed { Prune::Remove } else { Prune::Keep },
        content: Content::Rotates,
    };
    admit_stack(view, request, ids)
}
