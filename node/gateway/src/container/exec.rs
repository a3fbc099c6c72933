//! `docker exec`. Its requests arrive on separate connections, so the daemon remembers each command
//! under a random ID. The ID grants no right: the start is a call of whichever user requests it.
//! That call lasts as long as the command, also after the client has left.

use std::cmp::Reverse;
use std::collections::VecDeque;

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use skep_api::{Id, Task, excerpt, map_of};
use skep_wire::pb;
use skep_wire::task_stream::TaskStream;

use super::upgrade::{Format, Streams, Upgrade, respond};
use super::{find, id_of};
use crate::api::Api;
use crate::body::Input;
use crate::failure::Failure;
use crate::json::Json;
use crate::version::RequestedVersion;

/// The commands that are remembered, and those of one task. The task with the most makes room.
const EXECS_MAX: usize = 1024;
const TASK_EXECS_MAX: usize = 256;
/// Docker's code for a command that could not run. It also stands for one that was lost.
const CODE_FAILED: i32 = 126;

/// The oldest first.
static EXECS: Mutex<VecDeque<Exec>> = Mutex::new(VecDeque::new());

#[derive(Clone)]
struct Exec {
    id: String,
    task: Id<Task>,
    container: String,
    config: Config,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Created,
    Running,
    Exited(i32),
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Config {
    attach_stdin: bool,
    attach_stdout: bool,
    attach_stderr: bool,
    tty: bool,
    cmd: Vec<String>,
    env: Vec<String>,
    working_dir: String,
    user: String,
    privileged: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Start {
    detach: bool,
    tty: bool,
}

/// Records the phase that a started command has when it is dropped.
struct Started(String, Phase);

/// `POST /containers/{id}/exec`
pub(crate) async fn create(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    Input(config): Input<Config>,
) -> Result<impl IntoResponse, Failure> {
    let (task, spec) = find(&api, &name).await?;
    if config.privileged {
        let fix = "a command can access only what its task's spec grants";
        return Err(Failure::invalid(format!("Privileged is not supported: {fix}")));
    }
    if !config.user.is_empty() {
        return Err(Failure::invalid("User is not supported: components have no users"));
    }
    let container = id_of(&task, &spec);
    if !matches!(task.status.state, skep_api::TaskState::Starting | skep_api::TaskState::Running) {
        let message = format!("container {container} is not running");
        return Err(Failure::new(StatusCode::CONFLICT, message));
    }
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|it| skep_api::Error::internal(it.to_string()))?;
    let id = String::from_iter(random.map(|byte| format!("{byte:02x}")));
    let exec = Exec { id: id.clone(), task: task.id, container, config, phase: Phase::Created };
    // Docker's client shows the reason of a refusal only for this request.
    exec.open(&api, true).await?;
    remember(&mut EXECS.lock(), exec)?;
    Ok((StatusCode::CREATED, Json(json!({ "Id": id }))))
}

/// `POST /exec/{id}/start`
pub(crate) async fn start(
    Extension(api): Extension<Api>,
    Extension(version): Extension<RequestedVersion>,
    Path(id): Path<String>,
    upgrade: Upgrade,
    Input(start): Input<Start>,
) -> Result<Response, Failure> {
    // A client that leaves cancels only this wait.
    let starting = tokio::spawn(run(api, id, start, (upgrade, version)));
    starting.await.map_err(|it| skep_api::Error::internal(it.to_string()))?
}

async fn run(
    api: Api,
    id: String,
    start: Start,
    (upgrade, version): (Upgrade, RequestedVersion),
) -> Result<Response, Failure> {
    let exec = with_exec(&id, |exec| {
        let before = exec.clone();
        if exec.phase == Phase::Created {
            exec.phase = Phase::Running;
        }
        before
    })?;
    if exec.phase != Phase::Created {
        let message = format!("exec command {id} has already been started");
        return Err(Failure::new(StatusCode::CONFLICT, message));
    }
    let mut started = Started(id, Phase::Created);
    let stream = exec.open(&api, false).await?;
    started.1 = Phase::Exited(CODE_FAILED);
    let has_input = exec.config.attach_stdin && upgrade.has_input() && !start.detach;
    let (stdout, stderr) = (exec.config.attach_stdout, exec.config.attach_stderr);
    // Docker's Go library takes 512 bytes of frames for the end of its wait.
    let format = Format { is_raw: start.tty, stdout, stderr, is_probed: false };
    let serve = move |mut streams: Streams| async move {
        let (code, reason) = match streams.relay_command(stream, has_input).await {
            Ok(end) => (end.exit_code, end.reason),
            Err(failure) => (CODE_FAILED, failure.message().to_owned()),
        };
        // The client requests the code as soon as the output ends.
        started.finish(code);
        if !reason.is_empty() {
            streams.output.report(&reason).await;
        }
        streams.close().await;
    };
    if start.detach {
        tokio::spawn(serve(Streams::new(tokio::io::empty(), tokio::io::sink(), format)));
        return Ok(StatusCode::OK.into_response());
    }
    Ok(respond((upgrade, version), format, serve))
}

/// `POST /exec/{id}/resize`: changes nothing, because WASI cannot tell a command the size.
pub(crate) async fn resize(
    Extension(api): Extension<Api>,
    Path(id): Path<String>,
) -> Result<StatusCode, Failure> {
    api.info().await?;
    with_exec(&id, |_| StatusCode::OK)
}

/// `GET /exec/{id}/json`. It also responds once the container is gone.
pub(crate) async fn inspect(
    Extension(api): Extension<Api>,
    Path(id): Path<String>,
) -> Result<impl IntoResponse, Failure> {
    // Only a valid credential gets a response.
    api.info().await?;
    let Exec { id, container, config, phase, .. } = with_exec(&id, |exec| exec.clone())?;
    let (program, arguments) = config.cmd.split_first().unzip();
    Ok(Json(json!({
        "ID": id,
        "Running": phase == Phase::Running,
        "ExitCode": if let Phase::Exited(code) = phase { Some(code) } else { None },
        "ProcessConfig": {
            "tty": config.tty, "entrypoint": program, "arguments": arguments, "privileged": false,
        },
        "OpenStdin": config.attach_stdin,
        "OpenStderr": config.attach_stderr,
        "OpenStdout": config.attach_stdout,
        "CanRemove": false,
        "ContainerID": container,
        "DetachKeys": "",
        "Pid": 0,
    })))
}

impl Exec {
    async fn open(&self, api: &Api, is_check: bool) -> Result<TaskStream, Failure> {
        let (mut start, mut command) = (pb::TaskStreamStart::default(), pb::TaskCommand::default());
        let Config { cmd, env, working_dir, tty, .. } = self.config.clone();
        (command.args, command.env, command.dir, command.has_terminal) =
            (cmd, env, working_dir, tty);
        (start.target, start.command, start.is_check) =
            (self.task.to_string(), Some(command), is_check);
        TaskStream::open(api.tasks(), start).await.map_err(|status| {
            let is_conflict = status.code() == tonic::Code::FailedPrecondition;
            let failure = Failure::from(status).with_hint_in_message();
            if is_conflict { failure.with_status(StatusCode::CONFLICT) } else { failure }
        })
    }
}

impl Started {
    fn finish(mut self, code: i32) {
        self.1 = Phase::Exited(code);
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        // A running command is never forgotten.
        let _ = with_exec(&self.0, |exec| exec.phase = self.1);
    }
}

fn with_exec<T>(id: &str, apply: impl FnOnce(&mut Exec) -> T) -> Result<T, Failure> {
    EXECS.lock().iter_mut().find(|exec| exec.id == id).map(apply).ok_or_else(|| {
        Failure::new(StatusCode::NOT_FOUND, format!("No such exec instance: {}", excerpt(id)))
    })
}

fn remember(execs: &mut VecDeque<Exec>, new: Exec) -> Result<(), Failure> {
    let mut counts = map_of([(new.task, 0_usize)]);
    execs.iter().for_each(|it| *counts.entry(it.task).or_default() += 1);
    let is_task_full = counts[&new.task] >= TASK_EXECS_MAX;
    if is_task_full || execs.len() >= EXECS_MAX {
        let is_spare =
            |it: &Exec| it.phase != Phase::Running && (!is_task_full || it.task == new.task);
        let spare = execs.iter().enumerate().filter(|it| is_spare(it.1));
        let Some((oldest, _)) = spare.min_by_key(|it| Reverse(counts[&it.1.task])) else {
            let message = format!(
                "too many commands are running: the limits are {TASK_EXECS_MAX} in a container, \
                 and {EXECS_MAX} through one manager"
            );
            return Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, message));
        };
        execs.remove(oldest);
    }
    execs.push_back(new);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_task_displaces_only_its_own_commands_that_do_not_run() {
        let exec = |id: &str, task, phase| Exec {
            id: id.to_owned(),
            task: Id::from_u128(task),
            container: String::new(),
            config: Config::default(),
            phase,
        };
        let mut execs =
            VecDeque::from([exec("other", 1, Phase::Created), exec("old", 2, Phase::Exited(0))]);
        for _ in 0..TASK_EXECS_MAX {
            remember(&mut execs, exec("new", 2, Phase::Running)).unwrap();
        }
        assert!(execs[0].id == "other" && execs.iter().all(|it| it.id != "old"));
        assert!(remember(&mut execs, exec("more", 2, Phase::Created)).is_err());
        for index in 0..EXECS_MAX as u128 {
            remember(&mut execs, exec("many", 3 + index % 8, Phase::Created)).unwrap();
        }
        assert_eq!((execs[0].id.as_str(), execs.len()), ("other", EXECS_MAX));
    }
}
