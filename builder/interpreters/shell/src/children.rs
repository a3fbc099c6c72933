//! Runs the task's own component as a child, and handles the signals of the shell and its children.

use std::cell::RefCell;
use std::collections::HashMap;
use std::future::{pending, poll_fn};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Weak};
use std::task::{Poll, Waker};

use bashkit::builtins::Context;
use bashkit::streams::{Fd, SIGINT, race};
use bashkit::{Builtin, CommandResolver, ExecResult, async_trait, normalize_path};
use futures_util::future::join3;
use serde_json::Value;
use wasip2::io::streams::{InputStream, OutputStream};

pub use self::skep::children::spawn;
use self::spawn::{Child, Command, ComponentKind, Pipes};
use crate::{reactor, streams};

wit_bindgen::generate!({
    world: "parent",
    with: { "wasi:io/error@0.2.0": wasip2::io::error, "wasi:io/poll@0.2.0": wasip2::io::poll, "wasi:io/streams@0.2.0": wasip2::io::streams },
});

/// The name of a component that is not an interpreter.
pub const OWN_COMPONENT: &str = "/proc/self/exe";
const NOT_FOUND: &str = "command not found";

/// What the build has written for the task's interpreter.
static APP: LazyLock<Value> = LazyLock::new(|| {
    let json = std::fs::read("/deps/skep-app.json").unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
});

#[derive(Default)]
struct Signals {
    delivered: Vec<i32>,
    /// One that children have got, and whose end the shell awaits.
    deferred: Option<i32>,
    /// Each child, and whether it is in the background.
    children: Vec<(Weak<Child>, bool)>,
    waiting: Vec<Waker>,
}

thread_local!(static SIGNALS: RefCell<Signals> = RefCell::default());

impl Signals {
    fn receivers(&mut self, signal: i32) -> Vec<Arc<Child>> {
        self.children.retain(|(child, _)| child.strong_count() > 0);
        let reached = self.children.iter().filter(|(_, is_job)| signal != SIGINT || !is_job);
        reached.filter_map(|(child, _)| child.upgrade()).collect()
    }
}

pub fn deliver(signal: i32) {
    let waiting = SIGNALS.with_borrow_mut(|signals| {
        signals.delivered.push(signal);
        std::mem::take(&mut signals.waiting)
    });
    waiting.into_iter().for_each(Waker::wake);
}

pub fn signals(first: usize) -> Vec<i32> {
    SIGNALS.with_borrow(|signals| signals.delivered[first..].to_vec())
}

pub async fn more_signals(count: usize) {
    poll_fn(|context| {
        SIGNALS.with_borrow_mut(|signals| {
            if signals.waiting.iter().all(|waker| !waker.will_wake(context.waker())) {
                signals.waiting.push(context.waker().clone());
            }
            if signals.delivered.len() > count { Poll::Ready(()) } else { Poll::Pending }
        })
    })
    .await;
}

/// Passes each signal to the children that it concerns, or else to the shell.
pub async fn watch_signals() {
    loop {
        reactor::ready(spawn::subscribe_signals()).await;
        let Some(signal) = spawn::take_signal() else { continue };
        let children = SIGNALS.with_borrow_mut(|signals| signals.receivers(signal.into()));
        children.iter().for_each(|child| child.signal(signal));
        match children.is_empty() {
            true => deliver(signal.into()),
            false => SIGNALS.with_borrow_mut(|signals| signals.deferred = Some(signal.into())),
        }
    }
}

/// Once the children have ended, the shell gets their signal. As in bash, it continues if they
/// have handled Ctrl-C.
fn note_exit(code: i32) {
    let signal = SIGNALS.with_borrow_mut(|signals| {
        let signal = signals.deferred?;
        signals.receivers(signal).is_empty().then(|| signals.deferred.take())?
    });
    signal.into_iter().filter(|it| *it != SIGINT || code == 128 + SIGINT).for_each(deliver);
}

pub fn command(words: Vec<String>, env: &HashMap<String, String>, directory: &Path) -> Command {
    let (environment, directory) = (env.clone().into_iter().collect(), directory.display());
    Command { arguments: words, environment, directory: directory.to_string() }
}

/// The names of the task's component.
pub fn programs() -> impl Iterator<Item = (&'static str, Box<dyn Builtin>)> {
    let names: &[_] = match spawn::kind() {
        ComponentKind::Python => &["python", "python3"],
        ComponentKind::Javascript => &["node"],
        ComponentKind::Command => &[OWN_COMPONENT],
        ComponentKind::Other => &[],
    };
    names.iter().map(|name| (*name, Box::new(Program((*name).to_owned())) as Box<dyn Builtin>))
}

/// The commands of an interpreter's packages, which only the interpreter can find.
pub struct ConsoleScripts;

impl CommandResolver for ConsoleScripts {
    fn resolve(&self, name: &str) -> Option<Arc<dyn Builtin>> {
        let may_exist = match spawn::kind() {
            ComponentKind::Python => true,
            ComponentKind::Javascript => is_javascript_command(name),
            ComponentKind::Command | ComponentKind::Other => false,
        };
        match may_exist {
            true => Some(Arc::new(Program(name.to_owned()))),
            false if is_health_check() => Some(Arc::new(Missing(name.to_owned()))),
            false => None,
        }
    }
}

pub fn is_health_check() -> bool {
    std::env::var_os("TASK_HEALTH_CHECK").is_some()
}

/// Ends a health check with 127, so that `|| exit 1` does not turn a missing program or option into
/// a verdict.
pub fn abandon_check(name: &str, why: &str) -> ExecResult {
    eprintln!("{name}: {why}");
    wasip2::cli::exit::exit_with_code(127);
    ExecResult::with_code("", 127)
}

/// A program that a health check needs, and the task lacks.
struct Missing(String);

#[async_trait]
impl Builtin for Missing {
    async fn execute(&self, _: Context<'_>) -> bashkit::Result<ExecResult> {
        Ok(abandon_check(&self.0, NOT_FOUND))
    }
}

/// The JavaScript interpreter would take any other name for a file of the app.
pub fn is_javascript_command(name: &str) -> bool {
    if name.contains('/') || ["npx", "tsx", "ts-node", "bun"].contains(&name) {
        return true;
    }
    !APP["links"][format!("{}/node_modules/.bin/{name}", home())].is_null()
}

fn home() -> &'static str {
    APP["home"].as_str().unwrap_or("/app")
}

/// Where an interpreter of release 0.6.0 or earlier starts, whatever the shell's directory is.
fn fixed_directory() -> Option<PathBuf> {
    let root = match spawn::kind() {
        ComponentKind::Python => APP["root"].as_str().unwrap_or_default(),
        ComponentKind::Javascript => "",
        ComponentKind::Command | ComponentKind::Other => return None,
    };
    APP["follows_shell"].is_null().then(|| normalize_path(&Path::new(home()).join(root)))
}

struct Program(String);

#[async_trait]
impl Builtin for Program {
    async fn execute(&self, call: Context<'_>) -> bashkit::Result<ExecResult> {
        let (io, words) = (call.io(), [std::slice::from_ref(&self.0), call.args].concat());
        if let Some(fixed) = fixed_directory().filter(|it| it.as_path() != call.cwd.as_path()) {
            let (name, fixed, wanted) = (&self.0, fixed.display(), call.cwd.display());
            let line = format!(
                "sh: {name} starts in {fixed} instead of {wanted}, because an earlier Skep built \
                 the image; build it again"
            );
            crate::filters::complain(&call, line).await;
        }
        let [stdin, stdout, stderr] = [0, 1, 2].map(|number| {
            io.fd(number).device.standard() != Some(number) || io.fd(number).has_unread()
        });
        let pipes = Pipes { stdin, stdout, stderr };
        let started = match spawn::start(&command(words, call.env, call.cwd), pipes) {
            Ok(started) => started,
            Err(why) => return Ok(ExecResult::err(format!("{}: {why}\n", self.0), 126)),
        };
        let child = Arc::new(started.child);
        SIGNALS.with_borrow_mut(|it| it.children.push((Arc::downgrade(&child), io.is_background)));
        let outputs = (drain(started.stdout, io.fd(1)), drain(started.stderr, io.fd(2)));
        let ended = join3(outputs.0, outputs.1, reactor::ready(child.subscribe()));
        let ended = race(ended, feed(io.fd(0), started.stdin)).await;
        let code = child.exit_code().map_or(1, i32::from);
        io.fd(0).unread(&child.unread_input());
        drop(child);
        note_exit(code);
        Ok(match ended {
            _ if code == 127 && is_health_check() => abandon_check(&self.0, NOT_FOUND),
            Ok((Ok(()), Ok(()), ())) => ExecResult::with_code("", code),
            Ok((Err(error), ..) | (_, Err(error), _)) | Err(error) => {
                crate::utilities::failure(&self.0, &error)
            }
        })
    }
}

/// Copies a child's output. A failure closes the pipe, which the child then notices.
async fn drain(pipe: Option<InputStream>, output: Fd) -> io::Result<()> {
    let Some(pipe) = pipe else { return Ok(()) };
    loop {
        match streams::read(&pipe).await? {
            bytes if bytes.is_empty() => return Ok(()),
            bytes => output.write(&bytes).await?,
        }
    }
}

/// Copies a child's input, and returns only if that cannot be read. What the pipe has not taken stays
/// in `input`, whenever the child ends.
async fn feed(input: Fd, pipe: Option<OutputStream>) -> io::Error {
    if let Some(pipe) = pipe {
        loop {
            reactor::ready(pipe.subscribe()).await;
            let bytes = match input.read().await {
                Ok(bytes) if bytes.is_empty() => break,
                Ok(bytes) => bytes,
                Err(error) => return error,
            };
            let room = pipe.check_write().map(|room| room.min(bytes.len() as u64) as usize);
            let written = room.and_then(|room| pipe.write(&bytes[..room]).map(|()| room));
            input.unread(&bytes[*written.as_ref().unwrap_or(&0)..]);
            if written.is_err() {
                break;
            }
        }
    }
    pending().await
}
