//! The promises to users. None depends on speed: a check either judges something that has happened,
//! or waits for the ports to agree with the CLI.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use skep_tests::{Finished, wait_for};

use super::cluster::Cluster;
use super::model::{Model, Shipped};
use super::observe::{Page, State};
use super::operator::PATH;
use super::plan::{Flaw, Operation, Placement, Protection, Step, WORKER, Wait};
use super::visitors::{Exchange, Role};

const SERVES: &str = "a service that was serving still serves, unless its policy says otherwise";
const PROTECTS: &str = "no protected task is reachable without protection";
const KEEPS: &str = "nothing that a live version needs is deleted";
const IS_TRUE: &str = "a reported success is true";
const IS_IDLE: &str = "an unchanged deploy changes nothing";
const PREDICTS: &str = "a dry run predicts its deploy";
const ROTATES: &str = "a replaced secret never returns";
const RESTORES: &str = "every offered rollback works";
const COUNTS: &str = "counts equal the tasks that really serve";
const SPARES: &str = "no healthy task stops for one that cannot be placed";
const HOLDS: &str = "a pinned device keeps its release";

/// With this many failed requests, a canary has had enough traffic to be judged.
const CANARY_FAILURES: usize = 40;
/// The requests to each node in one search for the tasks that serve.
const SEARCH_REQUESTS_MAX: usize = 6;
/// The keys that a dry run names, and where `service inspect` shows them.
const SETTINGS: [(&str, &str); 7] = [
    ("image", "/TaskTemplate/ContainerSpec/Image"),
    ("environment", "/TaskTemplate/ContainerSpec/Env"),
    ("secrets", "/TaskTemplate/ContainerSpec/Secrets"),
    ("deploy.replicas", "/Mode"),
    ("deploy.placement", "/TaskTemplate/Placement/Constraints/0"),
    ("deploy.resources.reservations", "/TaskTemplate/Resources/Reservations/MemoryBytes"),
    ("deploy.update_config", "/UpdateConfig/FailureAction"),
];

type VisitCheck = fn(&Model, &Exchange) -> Result<()>;
type StepCheck = fn(&Model, &Evidence<'_>) -> Result<()>;
type NodeCheck = fn(&Model, &State, &Request<'_>) -> Result<()>;
type Request<'a> = dyn Fn(Role) -> Result<Exchange> + 'a;

/// These hold for every request.
const EACH_EXCHANGE: &[(&str, VisitCheck)] = &[
    (SERVES, staff_is_served),
    (PROTECTS, others_are_refused),
    (IS_TRUE, migration_came_first),
    (ROTATES, key_is_current),
];
/// These hold for every step.
const EACH_STEP: &[(&str, StepCheck)] = &[
    (SERVES, failed_release_stops_no_task),
    (KEEPS, live_releases_stay_whole),
    (IS_TRUE, completed_update_has_run),
    (IS_TRUE, successful_command_took_effect),
    (IS_IDLE, unchanged_deploy_changes_nothing),
    (PREDICTS, dry_run_lists_the_changes),
    (PREDICTS, dry_run_counts_the_removed_tasks),
    (RESTORES, revisions_stay_offered),
    (RESTORES, rollback_restores_its_revision),
    (SPARES, unfit_placement_stops_no_task),
    (HOLDS, pinned_worker_keeps_its_release),
];
/// These come to hold on every healthy node, before the next step.
const EACH_NODE: &[(&str, NodeCheck)] = &[
    (PROTECTS, protection_tightens),
    (SERVES, working_releases_serve),
    (IS_TRUE, responses_match_the_status),
];

/// A step, its exit code, and what was seen around it.
pub(super) struct Evidence<'a> {
    pub(super) step: &'a Step,
    pub(super) code: i32,
    pub(super) dry_run: Option<&'a Finished>,
    pub(super) before: &'a State,
    pub(super) after: &'a State,
    pub(super) visits: &'a [Exchange],
}

/// Checks every promise, and returns the state that the ports have confirmed.
pub(super) fn check(cluster: &Cluster, model: &Model, evidence: &Evidence<'_>) -> Result<State> {
    let Evidence { before, after, visits, .. } = *evidence;
    for (promise, check) in EACH_STEP {
        check(model, evidence)
            .with_context(|| format!("broken: {promise}\nbefore: {before:?}\nafter: {after:?}"))?;
    }
    for visit @ Exchange { role, node, started, status, body } in visits {
        for (promise, check) in EACH_EXCHANGE {
            check(model, visit).with_context(|| {
                let time = cluster.seconds(*started);
                format!(
                    "broken: {promise}\nat {time:.1} s, {role:?} got {status} {body:?} from {node}"
                )
            })?;
        }
    }
    let mut known = Some(after.clone());
    let confirm = || {
        let state = known.take().map_or_else(|| State::read(cluster), Ok)?;
        for node in cluster.healthy() {
            for (promise, check) in EACH_NODE {
                check(model, &state, &|role| role.visit(cluster, &node, PATH))
                    .with_context(|| format!("broken on {node}: {promise}; {state:?}"))?;
            }
        }
        let pages = counted_tasks_serve(cluster, model, &state)
            .with_context(|| format!("broken: {COUNTS}; {state:?}"))?;
        let old = pages.iter().find(|page| page.key < model.key && state.has_converged());
        ensure!(
            old.is_none(),
            "broken: {ROTATES}; {old:?} lacks the rotation of step {}",
            model.key
        );
        Ok(state)
    };
    wait_for("the ports to agree with the CLI", confirm, |_| true)
}

fn staff_is_served(model: &Model, visit: &Exchange) -> Result<()> {
    if visit.role == Role::Staff && model.stable_since.is_some_and(|since| since <= visit.started) {
        ensure!(Page::of(visit).is_some(), "an authorised request failed");
    }
    Ok(())
}

fn others_are_refused(model: &Model, visit: &Exchange) -> Result<()> {
    let Some(Page { release, .. }) = Page::of(visit) else { return Ok(()) };
    let edited = model.edited_to.get(&release).filter(|(_, since)| *since <= visit.started);
    for protection in model.deployed_under.get(&release).into_iter().chain(edited.map(|it| &it.0)) {
        ensure!(visit.role != refusal(*protection).0, "release {release} has {protection:?}");
    }
    Ok(())
}

fn migration_came_first(model: &Model, visit: &Exchange) -> Result<()> {
    let is_early = Page::of(visit).is_some_and(|page| model.unmigrated.contains(&page.release));
    ensure!(!is_early, "this release's migration never succeeded");
    Ok(())
}

fn failed_release_stops_no_task(model: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, before, after, .. } = evidence;
    let fails = matches!(step.operation, Operation::Deploy(_)) && model.never_starts(step.number);
    if fails && model.stable_since.is_some() && before.has_converged() {
        let stopped = before.tasks.keys().find(|task| !after.tasks.contains_key(*task));
        ensure!(stopped.is_none(), "task {stopped:?} was stopped for a release that cannot start");
    }
    Ok(())
}

fn live_releases_stay_whole(_: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, before, after, .. } = evidence;
    for release in before.live().intersection(&after.live()) {
        let token = format!("token-{release}");
        let is_removed = before.secrets.contains(&token) && !after.secrets.contains(&token);
        ensure!(!is_removed, "the secret {token} was removed");
        // The images of a node with a fault are not listed.
        let is_pruned = before.images.contains(release) && !after.images.contains(release);
        ensure!(
            !is_pruned || matches!(step.operation, Operation::Inject(..)),
            "app:{release} was removed"
        );
    }
    Ok(())
}

fn completed_update_has_run(model: &Model, Evidence { after, .. }: &Evidence<'_>) -> Result<()> {
    let State { update, current, .. } = after;
    let has_passed = update.ends_with("completed") || update == "awaiting_promotion";
    ensure!(!has_passed || !model.never_starts(*current), "{update}, but {current} cannot start");
    Ok(())
}

fn successful_command_took_effect(model: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, code, before, after, visits, .. } = *evidence;
    if code != 0 || step.wait == Wait::Detach {
        return Ok(());
    }
    let expected = match step.operation {
        Operation::Deploy(release) | Operation::Rename(release) => {
            ensure!(release.placement.fits(), "a release that fits no node was deployed");
            ensure!(!model.never_starts(step.number), "a release that cannot start was deployed");
            let failed = visits.iter().filter(|visit| visit.status == 500).count();
            let is_known_bad =
                release.flaw == Flaw::Traps && model.all_work(before) && failed >= CANARY_FAILURES;
            ensure!(!is_known_bad, "the stage passed although {failed} requests trapped");
            step.number
        }
        Operation::Promote => before.current,
        Operation::Abort => {
            before.previous.filter(|_| before.is_at_rest()).unwrap_or(after.current)
        }
        Operation::Scale(count) if before.has_converged() => {
            ensure!(after.replicas == Some(count.into()), "the service was not scaled");
            ensure!(after.revision() == before.revision(), "scaling has made a revision");
            before.current
        }
        Operation::RollBackService => after.current,
        Operation::Restore(_) if model.restored(step, before).is_some() => after.current,
        _ => return Ok(()),
    };
    // After a fault, a task may fail just after the command has seen it run.
    if model.stable_since.is_some() {
        ensure!(after.current == expected, "the service does not have release {expected}");
        let wanted = after.replicas.filter(|_| after.update != "awaiting_promotion").unwrap_or(1);
        ensure!(after.updated >= wanted, "fewer than {wanted} tasks run release {expected}");
    }
    Ok(())
}

fn key_is_current(model: &Model, visit: &Exchange) -> Result<()> {
    if let Some((page, (key, since))) = Page::of(visit).zip(model.key_everywhere) {
        ensure!(page.key >= key || visit.started < since, "step {key} has replaced that value");
    }
    Ok(())
}

fn unchanged_deploy_changes_nothing(model: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, dry_run, before, after, .. } = *evidence;
    let Some(dry_run) = dry_run.filter(|_| step.operation == Operation::Redeploy) else {
        return Ok(());
    };
    // It resumes a paused update, which may then roll back.
    if !before.has_converged() {
        return Ok(());
    }
    ensure!(!dry_run.stdout.contains(['+', '~']), "its dry run lists changes: {dry_run:?}");
    let ids = |state: &State| Vec::from_iter(state.history.iter().map(|it| it.id.clone()));
    ensure!(ids(before) == ids(after), "the history has changed");
    ensure!(before.spec.0 == after.spec.0, "{} has become {}", before.spec.0, after.spec.0);
    ensure!(matches!(after.update.as_str(), "none" | "completed"), "an update has begun");
    ensure!(model.stable_since.is_none() || before.tasks == after.tasks, "tasks were replaced");
    Ok(())
}

/// The dry run of a new release whose deploy the states before and after it show.
fn comparable_dry_run<'a>(evidence: &Evidence<'a>) -> Option<&'a Finished> {
    let Evidence { step, dry_run, before, after, .. } = *evidence;
    dry_run.filter(|it| it.code == 0 && before.has_fixed_spec() && after.current == step.number)
}

fn dry_run_lists_the_changes(_: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { before, after, .. } = *evidence;
    let (Some(dry_run), Some((old, new))) =
        (comparable_dry_run(evidence), before.service.zip(after.service))
    else {
        return Ok(());
    };
    let line = |start: String| dry_run.stdout.lines().find_map(|it| it.strip_prefix(&start));
    if old != new {
        let lines = line(format!("- service {old}")).and(line(format!("+ service {new}")));
        return lines.map(drop).with_context(|| format!("no rename in {dry_run:?}"));
    }
    let listed = BTreeSet::from_iter(line(format!("~ service {new}: ")).unwrap_or("").split(", "));
    for (key, path) in SETTINGS {
        let [old, new] = [before, after].map(|it| it.spec.0.pointer(path).filter(|it| **it != 0));
        ensure!(
            listed.contains(key) == (old != new),
            "{key}: from {old:?} to {new:?}; {dry_run:?}"
        );
    }
    Ok(())
}

fn dry_run_counts_the_removed_tasks(model: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, before, after, .. } = *evidence;
    let is_plain = model.shape.is_global && model.stable_since.is_some() && before.has_converged();
    let Some(dry_run) = comparable_dry_run(evidence).filter(|_| is_plain && after.has_converged())
    else {
        return Ok(());
    };
    if matches!(step.operation, Operation::Deploy(_)) {
        let has_gone = !before.on_worker.is_empty() && after.on_worker.is_empty();
        let is_announced = dry_run.stderr.contains(&format!("removes 1 task, from {WORKER}"));
        ensure!(is_announced == has_gone, "the worker's task has gone: {has_gone}; {dry_run:?}");
    }
    Ok(())
}

/// A prune leaves their images, and only a missing image or a removed secret refuses one.
fn revisions_stay_offered(model: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, before, after, .. } = *evidence;
    for revision in &after.history {
        let Some(Shipped { release, .. }) = model.revisions.get(&revision.id) else { continue };
        let is_pruned = before.images.contains(release) && !after.images.contains(release);
        ensure!(!is_pruned || step.operation != Operation::PruneImages, "app:{release} was pruned");
        let is_excused = model.has_fault
            || model.releases[release].flaw == Flaw::MissingTag
            || (model.has_removed_secrets && revision.refusal.contains("secret"));
        ensure!(revision.refusal.is_empty() || is_excused, "{revision:?} is not offered");
    }
    Ok(())
}

fn rollback_restores_its_revision(model: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, before, after, .. } = *evidence;
    // A rollback that goes through stages is an update, and may be rolled back itself.
    let cannot_fail = |it: &Shipped| {
        model.releases[&it.release].flaw == Flaw::None && it.placement.fits() && !model.has_fault
    };
    if let Some(wanted) = model.restored(step, before).filter(cannot_fail) {
        ensure!(Shipped::of(after) == wanted, "the service is not {wanted:?}");
    }
    Ok(())
}

fn unfit_placement_stops_no_task(model: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, before, after, .. } = *evidence;
    let placement = match step.operation {
        Operation::Deploy(release) => Some(release.placement),
        Operation::Place(placement) => Some(placement),
        _ => model.restored(step, before).map(|it| it.placement),
    };
    if placement.is_some_and(|it| !it.fits())
        && model.stable_since.is_some()
        && before.has_converged()
    {
        let stopped = before.tasks.keys().find(|task| !after.tasks.contains_key(*task));
        ensure!(stopped.is_none(), "task {stopped:?} was stopped");
    }
    Ok(())
}

fn pinned_worker_keeps_its_release(model: &Model, evidence: &Evidence<'_>) -> Result<()> {
    let Evidence { step, code, before, after, .. } = *evidence;
    let pinned = match (step.operation, &before.on_worker[..]) {
        (Operation::Unpin, _) => {
            ensure!(after.pin().is_none(), "the worker is still pinned");
            None
        }
        (Operation::Pin, [release]) if code == 0 && before.is_at_rest() && !model.has_fault => {
            Some(*release)
        }
        _ => before.pin().filter(|_| before.service == after.service),
    };
    if let Some(release) = pinned {
        let is_kept = after.pin() == pinned && after.on_worker.iter().all(|it| *it == release);
        ensure!(is_kept, "the worker has left release {release}");
    }
    Ok(())
}

/// Compares `service ls` with the tasks that respond, and returns a page of each.
fn counted_tasks_serve(cluster: &Cluster, model: &Model, state: &State) -> Result<Vec<Page>> {
    let (running, desired) = state.counts;
    let nodes = cluster.healthy();
    let traps = state.tasks.values().any(|release| model.releases[release].flaw == Flaw::Traps);
    if model.shape.is_global
        && matches!(state.placement, Placement::Anywhere | Placement::Oversized)
    {
        // An unfinished update may have no version for a node that its previous one excludes.
        let least =
            nodes.len() as u64 - u64::from(state.previous.is_some() && state.target.is_none());
        ensure!(desired >= least, "{least} nodes should run it, however their tasks fare");
    }
    // A node with a fault counts until managers notice it.
    if model.has_fault || traps || (running == 0 && state.tasks.is_empty()) {
        return Ok(Vec::new());
    }
    let mut pages = BTreeMap::new();
    for _ in 0..SEARCH_REQUESTS_MAX {
        for node in &nodes {
            let seen = page(&|role| role.visit(cluster, node, PATH), Role::Staff)?;
            pages.insert(seen.task.clone(), seen);
        }
        if pages.len() as u64 >= running {
            break;
        }
    }
    ensure!(pages.len() as u64 == running, "these tasks serve: {:?}", pages.values());
    Ok(pages.into_values().collect())
}

fn protection_tightens(model: &Model, state: &State, request: &Request<'_>) -> Result<()> {
    let revoked = state.password_file.as_ref().filter(|file| model.revoked.contains(*file));
    for (role, status) in
        state.protection.map(refusal).into_iter().chain(revoked.map(|_| (Role::Former, 401)))
    {
        let visit = request(role)?;
        ensure!(visit.status == status, "expected {status}: {visit:?}");
    }
    Ok(())
}

fn working_releases_serve(model: &Model, state: &State, request: &Request<'_>) -> Result<()> {
    if model.all_work(state) { page(request, Role::Staff).map(drop) } else { Ok(()) }
}

fn responses_match_the_status(model: &Model, state: &State, request: &Request<'_>) -> Result<()> {
    if !state.is_at_rest() || !model.all_work(state) {
        return Ok(());
    }
    let seen = page(request, Role::Staff)?;
    ensure!(state.tasks.get(&seen.task) == Some(&seen.release), "{seen:?} is not listed");
    if state.has_converged() {
        ensure!(seen.key >= model.key, "{seen:?} lacks the rotation of step {}", model.key);
    }
    // A node with a fault, or one that is held, may still run a task that has an earlier protection.
    if state.has_converged() && !model.has_fault && !state.has_held_task() {
        for other in [Protection::Password, Protection::Addresses] {
            if !state.declares(other) && !model.retains(other, state) {
                page(request, refusal(other).0).context("a removed protection still applies")?;
            }
        }
    }
    Ok(())
}

fn page(request: &Request<'_>, role: Role) -> Result<Page> {
    let visit = request(role)?;
    Page::of(&visit).with_context(|| format!("{visit:?}"))
}

/// The visitor that a protection keeps out, and the status that it gets.
const fn refusal(protection: Protection) -> (Role, u16) {
    match protection {
        Protection::Password => (Role::Anonymous, 401),
        Protection::Addresses => (Role::Remote, 403),
    }
}
