//! The promises to users. None depends on speed: a check either judges something that has happened,
//! or waits for the ports to agree with the CLI.

use anyhow::{Context, Result, ensure};
use skep_tests::wait_for;

use super::cluster::Cluster;
use super::model::Model;
use super::observe::{Page, State};
use super::operator::PATH;
use super::plan::{Flaw, Operation, Protection, Step, Wait};
use super::visitors::{Exchange, Role};

const SERVES: &str = "a service that was serving still serves, unless its policy says otherwise";
const PROTECTS: &str = "no protected task is reachable without protection";
const KEEPS: &str = "nothing that a live version needs is deleted";
const IS_TRUE: &str = "a reported success is true";

/// With this many failed requests, a canary has had enough traffic to be judged.
const CANARY_FAILURES: usize = 40;

type VisitCheck = fn(&Model, &Exchange) -> Result<()>;
type StepCheck = fn(&Model, &Evidence<'_>) -> Result<()>;
type NodeCheck = fn(&Model, &State, &Request<'_>) -> Result<()>;
type Request<'a> = dyn Fn(Role) -> Result<Exchange> + 'a;

/// These hold for every request.
const EACH_EXCHANGE: &[(&str, VisitCheck)] =
    &[(SERVES, staff_is_served), (PROTECTS, others_are_refused), (IS_TRUE, migration_came_first)];
/// These hold for every step.
const EACH_STEP: &[(&str, StepCheck)] = &[
    (SERVES, failed_release_stops_no_task),
    (KEEPS, live_releases_stay_whole),
    (IS_TRUE, completed_update_has_run),
    (IS_TRUE, successful_command_took_effect),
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
    let Evidence { step, code, before, after, visits } = *evidence;
    if code != 0 || step.wait == Wait::Detach {
        return Ok(());
    }
    let expected = match step.operation {
        Operation::Deploy(release) => {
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
            before.current
        }
        Operation::RollBackService => after.current,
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
    // A node with a fault may still run a task that has an earlier protection.
    if state.has_converged() && !model.has_fault {
        for other in [Protection::Password, Protection::Addresses] {
            if state.protection != Some(other) {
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
