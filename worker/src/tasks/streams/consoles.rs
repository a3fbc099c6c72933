//! The standard streams of the tasks that users attach to: standalone tasks, and the jobs of `skep run`.
//!
//! A user waits here for a run, so that it misses no output. Output goes to the log and to each user,
//! and the slowest user sets its pace. Without users, the log's rate limit does.
//!
//! A task outlasts its users. But it is killed if it reads an input whose only user is lost, because it
//! would take the part that it has read for the whole.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skep_api::{Error, Id, Service, StandardStreams, Task, WorkloadKind};
use skep_runtime::{Console, LineLog, Outcome, Output, OutputStream};
use skep_wire::pb;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::CODE_INTERRUPTED;
use super::terminal::Terminal;
use crate::tasks::attachment::Streams;
use crate::tasks::engine::Running;

/// How long a job waits for the user that has created it. It then runs without one.
const USER_WAIT_MAX: Duration = Duration::from_secs(30);
/// The runs that are remembered, for a user whose leader has not heard of their end yet.
const ENDED_MAX: usize = 256;
const INPUT_LOST: &str = "its input was cut off, because the attached client was lost";

/// This node's consoles. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Consoles(watch::Sender<State>);

#[derive(Default)]
struct State {
    waiting: Vec<(Id<Service>, Arc<User>)>,
    running: BTreeMap<Id<Task>, Arc<Users>>,
    ended: VecDeque<Id<Task>>,
}

struct User {
    streams: Arc<Streams>,
    has_input: bool,
    /// Cancelled when it has all the output that it will get.
    done: CancellationToken,
}

/// The users of one run, as one console.
struct Users {
    settings: StandardStreams,
    all: watch::Sender<Vec<Arc<User>>>,
    has_input_ended: AtomicBool,
    /// Set when the run must be killed.
    abort: watch::Sender<Option<Outcome>>,
}

/// The guest's end of the streams. As an [`Output`], it takes the host's own lines.
struct Tee {
    users: Arc<Users>,
    /// The users, or their terminal.
    front: Arc<dyn Console>,
    lines: LineLog,
    log: Arc<dyn Output>,
}

/// The console of a run. If it is dropped before the run has started, its users wait for the next.
pub(crate) struct RunConsole {
    consoles: Consoles,
    run: (Id<Service>, Id<Task>),
    tee: Arc<Tee>,
    terminal: Option<Arc<Terminal>>,
}

impl Consoles {
    /// Adds a user to a run. The result is cancelled when its output is complete.
    pub(super) fn attach(
        &self,
        service: &str,
        request: &pb::TaskAttachment,
        streams: Arc<Streams>,
    ) -> Result<CancellationToken, Error> {
        let invalid = |_| Error::invalid("the leader named an invalid service");
        let (service, task) = (service.parse().map_err(invalid)?, request.task.parse().ok());
        let done = CancellationToken::new();
        let user = Arc::new(User { streams, has_input: request.has_input, done: done.clone() });
        let mut has_begun = true;
        self.0.send_modify(|state| match task.and_then(|task| state.running.get(&task)) {
            Some(_) if request.is_from_start => {}
            Some(users) => users.add(user),
            None if task.is_some_and(|task| state.ended.contains(&task)) => done.cancel(),
            None => {
                state.waiting.retain(|(_, user)| user.is_present());
                state.waiting.push((service, user));
                has_begun = false;
            }
        });
        if has_begun && request.is_from_start {
            return Err(Error::invalid("the task has started before its output was attached")
                .hint("read it with `skep service logs`"));
        }
        Ok(done)
    }

    /// Waits until a user waits for the next run of `service`, for a limited time.
    pub(crate) async fn await_user(&self, service: Id<Service>) {
        let mut changes = self.0.subscribe();
        let user = changes.wait_for(|state| state.waiting.iter().any(|it| it.0 == service));
        drop(tokio::time::timeout(USER_WAIT_MAX, user).await);
    }

    /// Gives a run the users that wait for it. The guest's lines go to `guest_log`, and the host's to `log`.
    pub(crate) fn open(
        &self,
        run @ (service, task): (Id<Service>, Id<Task>),
        settings: StandardStreams,
        log: Arc<dyn Output>,
        guest_log: &Arc<dyn Output>,
    ) -> RunConsole {
        let (all, has_input_ended, abort) = Default::default();
        let users = Arc::new(Users { settings, all, has_input_ended, abort });
        self.0.send_modify(|state| {
            let waiting = state.waiting.extract_if(.., |it| it.0 == service).map(|it| it.1);
            users.all.send_replace(waiting.filter(|user| user.is_present()).collect());
            state.running.insert(task, users.clone());
        });
        let terminal = settings.has_terminal.then(|| Terminal::new(users.clone()));
        let front =
            terminal.clone().map_or_else(|| users.clone() as _, |it| it as Arc<dyn Console>);
        let tee = Arc::new(Tee { users, front, lines: LineLog::new(guest_log), log });
        RunConsole { consoles: self.clone(), run, tee, terminal }
    }

    /// Breaks the users' streams. A node that stops starts its tasks again, so their output is not complete.
    pub(crate) fn disconnect(&self) {
        for users in self.0.borrow().running.values() {
            users.all.borrow().iter().for_each(|user| user.streams.lost.cancel());
        }
    }
}

impl RunConsole {
    /// The guest's standard streams. Handlers have none, because each instance has its own lines.
    pub(crate) fn console(&self, kind: WorkloadKind) -> Option<Arc<dyn Console>> {
        (!kind.takes_requests()).then(|| self.tee.clone() as _)
    }

    pub(crate) fn output(&self) -> Arc<dyn Output> {
        self.tee.clone()
    }

    /// Lasts until the run ends. The result gives an outcome if the run must be killed.
    pub(crate) fn follow(self, running: Arc<dyn Running>) -> watch::Receiver<Option<Outcome>> {
        let abort = self.tee.users.abort.subscribe();
        tokio::spawn(skep_api::boxed(async move {
            self.serve_until(running.wait()).await;
        }));
        abort
    }

    async fn serve_until(self, ended: impl Future) {
        let users = &self.tee.users;
        let keys = async {
            let Some(terminal) = &self.terminal else { return pending().await };
            terminal.read_keys(|| users.abort(Outcome::Exited(CODE_INTERRUPTED))).await
        };
        tokio::select! {
            _ = ended => {}
            never = keys => match never {},
        }
        self.tee.lines.flush();
        self.consoles.0.send_modify(|state| {
            self.unlist(state);
            state.ended.truncate(ENDED_MAX - 1);
            state.ended.push_front(self.run.1);
        });
        users.all.send_replace(Vec::new()).iter().for_each(|user| user.done.cancel());
    }

    /// The node may already have started the same task again.
    fn unlist(&self, state: &mut State) {
        state.running.retain(|_, users| !Arc::ptr_eq(users, &self.tee.users));
    }
}

impl Drop for RunConsole {
    fn drop(&mut self) {
        self.consoles.0.send_modify(|state| {
            self.unlist(state);
            let users = self.tee.users.all.send_replace(Vec::new());
            state.waiting.extend(users.into_iter().map(|user| (self.run.0, user)));
        });
    }
}

impl User {
    fn is_present(&self) -> bool {
        !self.streams.lost.is_cancelled() && !self.done.is_cancelled()
    }
}

impl Users {
    fn add(&self, user: Arc<User>) {
        self.all.send_modify(|all| {
            // The next read must find that the only input is lost.
            let only = all.iter().find(|it| it.has_input && self.settings.is_input_once).cloned();
            all.retain(|it| it.is_present() || only.as_ref().is_some_and(|o| Arc::ptr_eq(o, it)));
            all.push(user);
        });
    }

    fn present(&self) -> Vec<Arc<User>> {
        self.all.borrow().iter().filter(|user| user.is_present()).cloned().collect()
    }

    /// The user whose input the task reads: the first if it has only one input, or else the latest.
    fn typist(&self, all: &[Arc<User>]) -> Option<Arc<User>> {
        let mut typists = all.iter().filter(|user| user.has_input);
        match self.settings.is_input_once {
            true => typists.next().cloned(),
            false => typists.rfind(|user| user.is_present()).cloned(),
        }
    }

    fn abort(&self, outcome: Outcome) {
        self.abort.send_replace(Some(outcome));
    }

    async fn lose_input(&self) -> Vec<u8> {
        self.abort(Outcome::Failed(INPUT_LOST.to_owned()));
        pending().await
    }
}

#[skep_async_impl::async_impl]
impl Console for Users {
    fn terminals(&self) -> [bool; 3] {
        [false; 3]
    }

    async fn read(&self) -> Vec<u8> {
        let StandardStreams { has_input, is_input_once, awaits_user, .. } = self.settings;
        let mut changes = self.all.subscribe();
        while has_input && !self.has_input_ended.load(Ordering::Relaxed) {
            let typist = self.typist(&changes.borrow_and_update());
            let Some(user) = typist else {
                if awaits_user {
                    return self.lose_input().await;
                }
                let _ = changes.changed().await;
                continue;
            };
            let piece = tokio::select! {
                biased;
                piece = user.streams.read() => Some(piece),
                () = user.streams.lost.cancelled() => None,
                _ = changes.changed() => continue,
            };
            match (piece, is_input_once) {
                (Some(piece), _) if !piece.is_empty() => return piece,
                (Some(_), true) => self.has_input_ended.store(true, Ordering::Relaxed),
                (None, true) => return self.lose_input().await,
                // As in Docker, the end of its input detaches the user.
                (_, false) => user.done.cancel(),
            }
        }
        Vec::new()
    }

    fn write(&self, stream: OutputStream, bytes: &[u8]) {
        self.present().iter().for_each(|user| user.streams.write(stream, bytes));
    }

    async fn writable(&self) {
        for user in self.present() {
            user.streams.writable().await;
        }
    }
}

#[skep_async_impl::async_impl]
impl Console for Tee {
    fn terminals(&self) -> [bool; 3] {
        self.front.terminals()
    }

    async fn read(&self) -> Vec<u8> {
        self.front.read().await
    }

    fn write(&self, stream: OutputStream, bytes: &[u8]) {
        self.lines.write(stream, bytes, self.users.present().is_empty());
        self.front.write(stream, bytes);
    }

    async fn writable(&self) {
        self.front.writable().await;
        while let Some(pause) = self.lines.wait() {
            tokio::time::sleep(pause).await;
        }
    }

    fn is_throttled(&self) -> bool {
        self.lines.wait().is_some()
    }
}

impl Output for Tee {
    fn line(&self, stream: OutputStream, text: &[u8]) {
        self.log.line(stream, text);
        if !self.users.present().is_empty() {
            self.front.write(stream, &[text, b"\n"].concat());
        }
    }
}
