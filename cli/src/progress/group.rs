//! The loop that waits for one or more services. It only reads: ending it changes nothing.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use skep_api::{Service, Task, TaskState};
use skep_wire::pb;

use super::screen::{Line, Screen};
use super::stages::{Progress, Stages};
use super::stall::{Obstacle, Stall, Surroundings, is_retry, is_under_way};
use super::{After, CODE_TIMEOUT, CODE_WAITING, End, Waiter, cause, observe};
use crate::args::Waiting;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::interrupt::CODE_INTERRUPTED;
use crate::waits::Waits;
use crate::{escape, out};

/// How often services are read while nothing signals a change.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// How often managers are asked for reasons, which costs them a pass over the nodes.
const EXPLAIN_EVERY: Duration = Duration::from_secs(1);
/// How long a timeout may be exceeded to collect the cause.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(2);
/// A stack was changed, and one of its services did not converge.
pub(crate) const CODE_FAILED: u8 = 2;

/// Waits for services, given as id and name, showing the tasks of one after the other as Docker does.
pub(crate) async fn wait_for_services(
    client: &Client,
    services: &[(String, &str)],
    after: After,
    waiting: Waiting,
) -> CliResult<()> {
    let members = services.iter().map(|(id, name)| Member::new(id, name, after)).collect();
    Group { client, members, waiting, layout: Layout::Tasks, has_waiting: false }.wait().await
}

/// Waits for the services that `actions` created or updated, with one line for each.
pub(crate) async fn wait_for_actions(
    client: &Client,
    actions: &[pb::Action],
    after: After,
    waiting: Waiting,
) -> CliResult<()> {
    let services = actions
        .iter()
        .filter(|a| a.kind() == pb::ActionKind::Service && a.verb() != pb::ActionVerb::Remove);
    let members = services.map(|action| Member::new(&action.id, &action.name, after)).collect();
    Group { client, members, waiting, layout: Layout::Services, has_waiting: false }.wait().await
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    Tasks,
    Services,
}

struct Group<'a> {
    client: &'a Client,
    /// The services that have not converged yet.
    members: Vec<Member<'a>>,
    waiting: Waiting,
    layout: Layout,
    /// Whether nodes of a former member still wait for their update windows or locks.
    has_waiting: bool,
}

struct Member<'a> {
    id: &'a str,
    name: &'a str,
    waiter: Waiter<'a>,
    stall: Stall,
    stages: Stages,
    is_starting: bool,
    explained_at: Instant,
    waits: Waits,
    dependencies_stall: bool,
    reason: Option<String>,
    /// The services that must complete before this one is updated.
    migrations: Vec<String>,
}

impl Group<'_> {
    async fn wait(mut self) -> CliResult<()> {
        if self.waiting.detach {
            return Ok(());
        }
        let expired = super::expiry(self.waiting);
        tokio::select! {
            result = Box::pin(self.follow()) => result,
            () = expired => Err(Box::pin(self.timed_out()).await),
            _ = tokio::signal::ctrl_c() => {
                out::note("Operation continuing in background.");
                out::note(&format!("Use `skep service ps {}` to check progress.", self.names(" ")));
                Err(CliError::silent(CODE_INTERRUPTED))
            }
        }
    }

    async fn follow(&mut self) -> CliResult<()> {
        let mut moved = self.client.control().watch(pb::WatchRequest {}).await?.into_inner();
        let mut tick = tokio::time::interval(LOOK_EVERY);
        let mut screen = self.screen();
        loop {
            let mut at = 0;
            while at < self.members.len() {
                let is_done = self.look(at, &mut screen).await?;
                // The migrations outlast a member that has nothing to update.
                let migrations = self.members[at].migrations.clone();
                for other in &mut self.members {
                    other.waiter.is_awaited |= migrations.iter().any(|it| it == other.name);
                }
                if !is_done {
                    at += 1;
                    continue;
                }
                self.members.remove(at);
                if self.layout == Layout::Tasks {
                    screen = self.screen();
                }
            }
            if self.members.is_empty() {
                return if self.has_waiting { Err(CliError::silent(CODE_WAITING)) } else { Ok(()) };
            }
            tokio::select! {
                message = moved.message() => {
                    message?;
                }
                _ = tick.tick() => {}
            }
        }
    }

    fn screen(&self) -> Screen {
        if self.waiting.quiet { Screen::Quiet } else { Screen::new() }
    }

    /// Reads and shows one member. Returns whether it has converged.
    async fn look(&mut self, at: usize, screen: &mut Screen) -> CliResult<bool> {
        let around = self.surroundings(at);
        let member = &mut self.members[at];
        let (service, tasks) = observe::service(self.client, member.id).await?;
        if service.spec.is_scheduled() {
            let next =
                Waits::of_service(self.client, member.id).await?.schedule.unwrap_or_default().next;
            screen.show(&[Line::notice(member.name, format!("scheduled, next run at {next}"))])?;
            return Ok(true);
        }
        let reason = member.explain(self.client, &service, &tasks).await?;
        let stage =
            Box::pin(member.stages.look(self.client, &service, &tasks, &member.waits)).await?;
        let has_stages = stage.is_some();
        match stage {
            Some(Progress::Held(text)) => {
                out::note(&format!("{}: {text}", service.spec.name));
                return Ok(true);
            }
            Some(Progress::Waiting(text)) => return Box::pin(self.leave_waiting(at, &text)).await,
            Some(Progress::Blocked(error)) if self.waiting.timeout.is_none() => {
                return Err(self.failed(&service, error).await);
            }
            Some(Progress::Going(text)) if self.layout == Layout::Services || at == 0 => {
                let lines = vec![Line::notice("overall progress", text)];
                screen.show(&self.layout.lines(member.name, lines, reason.clone()))?;
            }
            _ => {}
        }
        if !has_stages && (self.layout == Layout::Services || at == 0) {
            let (lines, end) = member.waiter.look(&service, &tasks, Instant::now());
            if end == Some(End::Silent)
                && member.waiter.after == After::Change
                && let Some(error) = observe::deploy_fault(self.client, &service, &tasks).await?
            {
                return Err(self.failed(&service, error).await);
            }
            screen.show(&self.layout.lines(member.name, lines, reason))?;
            if end.is_some() {
                let mut warnings = observe::volume_warnings(self.client, &service).await?;
                warnings.extend(observe::held_warning(self.client, &service).await?);
                warnings.into_iter().for_each(out::warn);
            }
            match end {
                None => {}
                Some(End::Silent) => {
                    screen.show(warning(member.name, &tasks).as_slice())?;
                    return Ok(true);
                }
                Some(End::Job) => return self.layout.end_job(member.name, screen).map(|()| true),
                Some(End::Failed(why)) => {
                    return Err(self.failed(&service, CliError::new(why)).await);
                }
            }
        }
        let obstacle = member.stall.look(&service, &tasks, around, Instant::now());
        // A stage may tolerate failures.
        let obstacle = obstacle
            .filter(|o| !has_stages || matches!(o, Obstacle::NoNode | Obstacle::Dependency));
        // An explicit timeout replaces every estimate. A task without a successor is a fact.
        match obstacle.filter(|o| self.waiting.timeout.is_none() || *o == Obstacle::NotRestarted) {
            None => Ok(false),
            Some(obstacle) => {
                let error = cause::obstacle(obstacle, &service, &tasks, &member.waits);
                Err(self.failed(&service, error).await)
            }
        }
    }

    /// Ends the wait for a member whose remaining nodes wait for their update windows or locks.
    async fn leave_waiting(&mut self, at: usize, text: &str) -> CliResult<bool> {
        self.has_waiting = true;
        let member = &mut self.members[at];
        // A rollback may have begun since the service was read.
        let (service, tasks) = observe::service(self.client, member.id).await?;
        member.waiter.look(&service, &tasks, Instant::now());
        out::note(&format!("{}: {text}; see `skep node targets`", service.spec.name));
        match member.waiter.rolled_back.clone().filter(|_| member.waiter.after == After::Change) {
            Some(why) => {
                let error = CliError::new(format!("service rolled back: {why}"));
                Err(self.failed(&service, error).await)
            }
            None => Ok(true),
        }
    }

    fn surroundings(&self, at: usize) -> Surroundings {
        let member = &self.members[at];
        let mut others = self.members.iter().filter(|other| other.id != member.id);
        Surroundings {
            others_start: others.clone().any(|other| other.is_starting),
            is_moving: member.waits.is_moving,
            is_disconnected: !member.waits.disconnected_nodes.is_empty(),
            // A service of this group that depends on no other is judged by itself.
            dependencies_stall: member.dependencies_stall
                && others.all(|other| !other.waits.dependencies.is_empty()),
        }
    }

    async fn failed(&self, service: &Service, mut error: CliError) -> CliError {
        let cause = service.update_status.as_ref().and_then(|it| it.failed_migration.as_ref());
        if let Some((migration, tasks)) = observe::failed_migration(self.client, service).await
            && cause == Some(&migration.spec.name)
        {
            cause::add_failure(self.client, &migration, &tasks, &mut error).await;
        }
        let held = self.members.iter().filter(|it| {
            it.waiter.after == After::Change && it.migrations.contains(&service.spec.name)
        });
        let held: Vec<_> = held.map(|member| member.name).collect();
        if error.hint.is_none() {
            // After a rollback the failed task is no longer up to date.
            let id = service.id.to_string();
            let all = observe::tasks(self.client, &id, pb::ListTasksRequest::default()).await;
            cause::add_failure(self.client, service, &all.unwrap_or_default(), &mut error).await;
        }
        cause::restored_secrets(service).into_iter().for_each(out::warn);
        if !held.is_empty() {
            let (name, held) = (&service.spec.name, held.join(", "));
            error.message += &format!("\n{name} failed, so these were not deployed: {held}");
        }
        if self.layout == Layout::Services || self.members.len() > 1 {
            error.message = format!("{}: {}", service.spec.name, error.message);
        }
        if self.layout == Layout::Services { error.code(CODE_FAILED) } else { error }
    }

    async fn timed_out(&self) -> CliError {
        let mut error =
            CliError::new(format!("timed out waiting for services: {}", self.names(", ")))
                .code(CODE_TIMEOUT);
        let causes = async {
            for member in &self.members {
                let Ok((service, tasks)) = observe::service(self.client, member.id).await else {
                    continue;
                };
                if let Some(reason) = cause::reason(&service, &tasks, &member.waits) {
                    error.message += &format!("\n{}: {}", member.name, escape::field(&reason));
                    if cause::last_failure(&service, &tasks).is_some() {
                        cause::add_failure(self.client, &service, &tasks, &mut error).await;
                    }
                }
            }
        };
        // The managers may be what does not respond.
        let _ = tokio::time::timeout(REPORT_WAIT_MAX, causes).await;
        let see = || format!("see `skep service ps --no-trunc {}`", self.names(" "));
        let next = error.hint.take().unwrap_or_else(see);
        error.hint(format!("the swarm keeps trying; {next}"))
    }

    fn names(&self, separator: &str) -> String {
        self.members.iter().map(|member| member.name).collect::<Vec<_>>().join(separator)
    }
}

impl<'a> Member<'a> {
    fn new(id: &'a str, name: &'a str, after: After) -> Self {
        Self {
            id,
            name,
            waiter: Waiter::new(name, after),
            stall: Stall::default(),
            stages: Stages::default(),
            is_starting: false,
            explained_at: Instant::now(),
            waits: Waits::default(),
            dependencies_stall: false,
            reason: None,
            migrations: Vec::new(),
        }
    }

    /// Refreshes what the service waits for. Returns the reason once it has lasted a moment.
    async fn explain(
        &mut self,
        client: &Client,
        service: &Service,
        tasks: &[Task],
    ) -> CliResult<Option<String>> {
        if self.migrations.is_empty() {
            self.migrations = observe::migrations(service);
        }
        self.is_starting =
            self.waits.is_moving || tasks.iter().any(|task| is_under_way(task) && !is_retry(task));
        let lasting = cause::reason(service, tasks, &self.waits)
            .filter(|now| self.reason.as_ref() == Some(now));
        if self.explained_at.elapsed() >= EXPLAIN_EVERY {
            self.waits = Waits::of_service(client, self.id).await?;
            let names = &self.waits.dependencies;
            self.dependencies_stall =
                !names.is_empty() && !observe::dependencies_advance(client, names).await?;
            self.reason = cause::reason(service, tasks, &self.waits);
            self.explained_at = Instant::now();
        }
        Ok(lasting)
    }
}

/// The problems that running tasks report, such as a published port that is in use.
pub(super) fn warning(name: &str, tasks: &[Task]) -> Option<Line> {
    let problems: BTreeSet<&str> = tasks
        .iter()
        .filter(|task| task.status.state == TaskState::Running && !task.status.err.is_empty())
        .map(|task| task.status.err.as_str())
        .collect();
    let text = problems.into_iter().collect::<Vec<_>>().join("; ");
    (!text.is_empty()).then(|| Line::notice(format!("{name}: warning"), text))
}

impl Layout {
    fn lines(self, name: &str, mut lines: Vec<Line>, reason: Option<String>) -> Vec<Line> {
        const SUMS: [&str; 4] = ["overall progress", "verify", "rollback", "job progress"];
        let mut title = "waiting".to_owned();
        if self == Self::Services {
            lines.retain(|line| SUMS.contains(&line.name.as_str()));
            lines.iter_mut().for_each(|line| name.clone_into(&mut line.name));
            title = format!("{name}: waiting");
        }
        lines.push(match reason {
            Some(reason) => Line::notice(title, reason),
            None => Line::removed(title),
        });
        lines
    }

    fn end_job(self, name: &str, screen: &mut Screen) -> CliResult<()> {
        match self {
            Self::Tasks => screen.end("job complete"),
            Self::Services => screen.show(&[Line::notice(name, "job complete")]),
        }
    }
}
