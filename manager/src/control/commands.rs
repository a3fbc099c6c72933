//! Users' commands in the context of a service. The leader creates each one's job, relays between the
//! user and the job's node, and removes the job when the user leaves. It stores nothing that it relays.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Id, Node, Note, Result, Service};
use skep_manager_core::{
    Change, CommandJob, CommandRequest, Key, Object, View, admit_command, is_command_job,
};
use skep_wire::{pb, to_status};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;
use tonic::{Request, Status, Streaming};

use super::{Control, Inner};
use crate::response::{Messages, RpcResult, answer};

/// A client that sends nothing for this long is lost. It sends something every ten seconds.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The messages that may wait in each direction. Peers that wait for responses have at most five.
pub(super) const MESSAGES_MAX: usize = 8;
/// How often the leader looks for a job whose creation took effect after it was reported as unknown.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);
/// The delay after a removal that failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

type Sender<T> = mpsc::Sender<std::result::Result<T, Status>>;

/// The commands whose users are connected to this manager.
#[derive(Default)]
pub(super) struct Sessions {
    /// By job. The value is taken when the job's node calls.
    open: Mutex<BTreeMap<Id<Service>, Option<oneshot::Sender<NodeCall>>>>,
    closed: Notify,
}

/// Lists a job in [`Sessions`] until it is dropped.
struct Session(Arc<Sessions>, Id<Service>);

/// One side of the relay.
pub(super) struct Call<In, Out> {
    pub(super) from: Box<Streaming<In>>,
    pub(super) to: Sender<Out>,
}

type UserCall = Call<pb::CommandInput, pb::CommandOutput>;
type NodeCall = Call<pb::CommandOutput, pb::CommandInput>;

impl Control {
    pub(crate) async fn run_command(
        &self,
        request: Request<Streaming<pb::CommandInput>>,
    ) -> RpcResult<Messages<pb::CommandOutput>> {
        let (_, caller, mut from) = request.into_parts();
        let start = first(&mut from).await?.start;
        let start = start.ok_or_else(|| Status::invalid_argument("the request has no command"))?;
        let control = self.current_for_caller(&caller, "RunCommand").await?;
        let ((user, messages), (created, creation)) = (Call::new(from), oneshot::channel());
        // In a task of its own, so that the job is removed whenever the client disconnects.
        tokio::spawn(skep_api::boxed(async move { control.0.run(start, user, created).await }));
        let creation = creation.await.map_err(|_| Status::internal("the command was lost"))?;
        answer(creation.map(|()| messages))
    }

    pub(crate) async fn attach_command(
        &self,
        request: Request<Streaming<pb::CommandOutput>>,
    ) -> RpcResult<Messages<pb::CommandInput>> {
        let node = crate::logs::node(&request).map_err(|error| to_status(&error))?;
        let mut from = request.into_inner();
        let task = first(&mut from).await?.id;
        let (call, messages) = Call::new(from);
        answer(self.0.commands.attach(&self.view(), node, &task, call).map(|()| messages))
    }
}

/// The ID of the task, or else of the service, that `name` selects.
fn full_id(view: &View, name: &str) -> Option<String> {
    let task = view.find_task(name).map(|it| it.id.to_string());
    task.or_else(|_| view.find_service(name).map(|it| it.id.to_string())).ok()
}

impl Inner {
    async fn run(
        &self,
        start: pb::CommandStart,
        mut user: UserCall,
        created: oneshot::Sender<Result<()>>,
    ) {
        let id = self.ids.lock().next();
        let (session, node) = self.commands.open(id);
        let job = self.create_command(&start, id).await;
        // A client that has gone is noticed below.
        let _ = created.send(job.as_ref().map(drop).map_err(Error::clone));
        let Ok(job) = job else { return };
        let mut moved = self.group.reader().watch();
        let relayed = tokio::select! {
            relayed = relay(&mut user, node, start, job) => relayed,
            _ = moved.wait_for(|now| now.view.service(id).is_none()) => {
                Err(lost("the command's job was removed"))
            }
            () = self.stop.cancelled() => Err(lost("the leader is stopping")),
        };
        let removed = self.remove_commands(|job| job == id).await;
        drop(session);
        if let Err(error) = relayed.and(removed) {
            let _ = user.to.try_send(Err(to_status(&error)));
        }
    }

    async fn create_command(
        &self,
        start: &pb::CommandStart,
        id: Id<Service>,
    ) -> Result<CommandJob> {
        // Among all tasks, a prefix of the caller's own ID could select another tenant's.
        let own = start.is_temporary.then(|| full_id(&self.view(), &start.service)).flatten();
        let request = CommandRequest {
            service: own.unwrap_or_else(|| start.service.clone()),
            args: start.args.clone(),
            env: start.env.clone(),
            node: Some(start.node.clone()).filter(|node| !node.is_empty()),
            invoke: start.invoke.clone(),
            is_temporary: start.is_temporary,
        };
        if let Some(version) =
            request.is_temporary.then(|| self.version_of(&request.service)).flatten()
        {
            // An earlier image needs the signatures that a rollback to it would need.
            let changes = vec![Change::Update(Object::Service(version))];
            Box::pin(self.check_restored_images(changes)).await?;
        }
        let swarm = || self.group.reader().view();
        self.write(|view, ids| admit_command((view, &swarm()), &request, id, ids)).await
    }

    /// The service of the task `name`, with that task's spec.
    fn version_of(&self, name: &str) -> Option<Service> {
        let view = self.view();
        let task = view.find_task(name).ok()?;
        Some(Service { spec: view.spec_of(task)?.clone(), ..view.service(task.service)?.clone() })
    }

    /// Removes the jobs of commands that have no user, for as long as it is polled.
    pub(super) async fn keep_removing_commands(&self) -> Infallible {
        loop {
            let is_abandoned = |job| !self.commands.open.lock().contains_key(&job);
            let pause = match self.remove_commands(is_abandoned).await {
                Ok(()) => SWEEP_PERIOD,
                Err(error) => {
                    tracing::debug!(%error, "cannot remove the job of a command yet");
                    RETRY_AFTER
                }
            };
            let _ = tokio::time::timeout(pause, self.commands.closed.notified()).await;
        }
    }

    async fn remove_commands(&self, select: impl Fn(Id<Service>) -> bool + Sync) -> Result<()> {
        // The user's credential may have been revoked by now.
        let leader = Self { stack: None, caller: None, ..self.clone() };
        let removal = leader.write(|view, _| {
            let jobs = view.services().filter(|it| is_command_job(&it.spec) && select(it.id));
            Ok((jobs.map(|job| Change::Remove(Key::Service(job.id))).collect(), ()))
        });
        removal.await
    }
}

impl Sessions {
    fn open(self: &Arc<Self>, job: Id<Service>) -> (Session, oneshot::Receiver<NodeCall>) {
        let (sender, node) = oneshot::channel();
        self.open.lock().insert(job, Some(sender));
        (Session(self.clone(), job), node)
    }

    /// Gives the call of a task's node to its session. Only the first succeeds, so no command runs twice.
    fn attach(&self, view: &View, node: Id<Node>, task: &str, call: NodeCall) -> Result<()> {
        let task = task.parse().ok().and_then(|task| view.task(task));
        let own = task.filter(|task| task.node == Some(node));
        let session = own.and_then(|task| self.open.lock().get_mut(&task.service)?.take());
        session.and_then(|session| session.send(call).ok()).ok_or_else(|| {
            let message = "the command was interrupted, and is not started again";
            Error::new(ErrorKind::FailedPrecondition, message)
        })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.0.open.lock().remove(&self.1);
        self.0.closed.notify_one();
    }
}

impl<In, Out: Send + 'static> Call<In, Out> {
    pub(super) fn new(from: Streaming<In>) -> (Self, Messages<Out>) {
        let (to, mut queued) = mpsc::channel(MESSAGES_MAX);
        (Self { from: Box::new(from), to }, stream::poll_fn(move |cx| queued.poll_recv(cx)).boxed())
    }

    /// Never waits: a stream that is not read would hold up a connection that other calls share.
    pub(super) fn send(&self, message: Out) -> Result<()> {
        match self.to.try_send(Ok(message)) {
            Err(mpsc::error::TrySendError::Full(_)) => {
                Err(Error::invalid("the client sent responses that the command did not request"))
            }
            // The other half of a closed call says why it ended.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
        }
    }
}

/// Passes messages both ways until the user leaves. Returning disconnects the node, which then kills
/// the command.
async fn relay(
    user: &mut UserCall,
    mut attached: oneshot::Receiver<NodeCall>,
    start: pb::CommandStart,
    job: CommandJob,
) -> Result<()> {
    let (mut created, mut begin) = (pb::CommandOutput::default(), pb::CommandInput::default());
    (created.id, created.warnings, begin.start) =
        (job.id.to_string(), Note::texts(job.warnings), Some(start));
    user.send(created)?;
    let (mut node, mut heard) = (None::<NodeCall>, Instant::now());
    loop {
        tokio::select! {
            input = user.from.message() => {
                let Ok(Some(input)) = input else { return Ok(()) };
                heard = Instant::now();
                if let Some(node) = node.as_ref().filter(|_| input != pb::CommandInput::default()) {
                    node.send(input)?;
                }
            }
            Ok(call) = &mut attached, if !attached.is_terminated() => {
                node.insert(call).send(std::mem::take(&mut begin))?;
            }
            Some(output) = async { Some(node.as_mut()?.from.message().await) } => {
                let output = output.ok().flatten();
                let output = output.ok_or_else(|| lost("the command's node was disconnected"))?;
                node.take_if(|_| output.is_last);
                user.send(output)?;
            }
            () = user.to.closed() => return Ok(()),
            () = tokio::time::sleep_until(heard + SILENCE_MAX) => {
                return Err(lost(&format!("the client was silent for {} s", SILENCE_MAX.as_secs())));
            }
        }
    }
}

pub(super) async fn first<T: Default>(
    messages: &mut Streaming<T>,
) -> std::result::Result<T, Status> {
    let message = tokio::time::timeout(SILENCE_MAX, messages.message()).await;
    Ok(message.map_err(|_| Status::invalid_argument("the request is empty"))??.unwrap_or_default())
}

fn lost(cause: &str) -> Error {
    Error::new(ErrorKind::Unavailable, format!("{cause}, so the command was stopped"))
        .hint("check what it has changed before you run it again")
}
