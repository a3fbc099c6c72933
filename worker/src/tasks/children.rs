//! Commands and connections that reach into a running task: those of users, and health checks.

use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use skep_api::{Error, ErrorKind, Id, Task};
use skep_runtime::{CapturedOutput, Child, ChildRequest, Outcome, OutputStream, ShellCode};
use skep_runtime_base::Pipe;

use super::engine::{Engine, Running, check_result};
use crate::fabric::{Fabric, Member};
use crate::ingress::balance::LoadGuard;

/// How often a user who waits for the shell is told of a new reason.
const NOTICE_PERIOD: Duration = Duration::from_secs(2);

/// A user's command. It keeps a service that scales to zero awake.
pub(crate) struct Exec {
    child: Child,
    _held: (LoadGuard, Arc<()>),
}

/// A health check that runs in the shell.
pub(crate) struct ShellCheck {
    pub(super) shell: ShellCode,
    pub(super) command: Vec<String>,
    /// The task's notice, once a check has lacked a program. It stays, so that it is reported once.
    pub(super) notice: OnceLock<String>,
}

impl Deref for Exec {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

/// Runs a command in the shell, as a child of a task.
pub(crate) async fn exec(
    engine: &dyn Engine,
    fabric: &Fabric,
    task: Id<Task>,
    running: Arc<dyn Running>,
    mut request: ChildRequest,
) -> Result<Exec, Error> {
    let member = member(fabric, task)?;
    let _held = (fabric.loads().begin(&member.load), member.allow_own_calls());
    let tenant = running.tenant()?;
    // The first use compiles the shell, and the task must be able to end meanwhile.
    let weak = Arc::downgrade(&running);
    drop(running);
    let tell = |work: &str| {
        let line = format!("skep: the task's node is {work} the shell for its first use\n");
        request.console.write(OutputStream::Stderr, line.as_bytes());
    };
    let shell = with_notices(engine.shell(tenant.as_ref()), || engine.shell_work(), tell).await?;
    request.shell = Some(shell);
    let running = weak.upgrade().ok_or_else(|| not_running(task))?;
    Ok(Exec { child: running.spawn(request).await?, _held })
}

/// Waits for `ready`, and tells each new `work` that delays it.
async fn with_notices<T>(
    ready: impl Future<Output = T>,
    work: impl Fn() -> Option<&'static str>,
    tell: impl Fn(&str),
) -> T {
    let (mut ready, mut told) = (pin!(ready), None);
    loop {
        if let Ok(result) = tokio::time::timeout(NOTICE_PERIOD, &mut ready).await {
            return result;
        }
        if let Some(work) = work().filter(|work| told.replace(*work) != Some(*work)) {
            tell(work);
        }
    }
}

/// Connects to a port of a task, as the task itself would. Keep the guard while the pipe is open.
pub(crate) fn connect(
    fabric: &Fabric,
    task: Id<Task>,
    port: u16,
) -> Result<(Pipe, LoadGuard), Error> {
    let member = member(fabric, task)?;
    let pipe = member.connect_locally(port, None);
    let pipe = pipe.map_err(|reason| Error::new(ErrorKind::FailedPrecondition, reason))?;
    Ok((pipe, fabric.loads().begin(&member.load)))
}

fn member(fabric: &Fabric, task: Id<Task>) -> Result<Arc<Member>, Error> {
    fabric.members(std::iter::once(task)).pop().ok_or_else(|| not_running(task))
}

fn not_running(task: Id<Task>) -> Error {
    Error::new(ErrorKind::FailedPrecondition, format!("task {task} is stopping or has ended"))
        .hint("choose a running task; `skep service ps` lists them")
}

impl ShellCheck {
    /// A check that cannot run says nothing about the task, so it fails only a new version.
    pub(super) async fn run(
        &self,
        running: &dyn Running,
        member: &Member,
        must_run: bool,
    ) -> Result<(), String> {
        let (output, _calls) = (Arc::new(CapturedOutput::default()), member.allow_own_calls());
        let mut request = ChildRequest::new(self.command.clone(), output.clone());
        (request.shell, request.is_health_check) = (Some(self.shell.clone()), true);
        // With this variable, the shell exits with 127 at the first program that it lacks.
        request.env.push(("TASK_HEALTH_CHECK".to_owned(), Some("1".to_owned())));
        let child = running.spawn(request).await.map_err(|error| error.message)?;
        match child.wait().await {
            Outcome::Exited(127) => {
                let text = output.text();
                let cause = skep_api::excerpt(text.lines().last().unwrap_or("exit code 127"));
                let cause = cause.escape_debug().to_string();
                member.log_skipped_check(&cause);
                let notice = format!("its health check cannot run: {cause}");
                if must_run {
                    return Err(notice);
                }
                self.notice.get_or_init(|| notice);
                Ok(())
            }
            outcome => check_result((outcome, output.text())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_is_explained_once_for_each_reason() {
        for (seconds, expected) in [(1, ""), (9, "downloading,"), (90, "downloading,compiling,")] {
            let (began, told) = (Instant::now(), RefCell::new(String::new()));
            let work = || match began.elapsed().as_secs() {
                0..10 => Some("downloading"),
                10..60 => Some("compiling"),
                _ => None,
            };
            let tell = |work: &str| told.borrow_mut().extend([work, ","]);
            with_notices(sleep(Duration::from_secs(seconds)), work, tell).await;
            assert_eq!(told.into_inner(), expected);
        }
    }
}
