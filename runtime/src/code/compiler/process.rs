//! The child process that compiles one component: its start, its work and its exit status.
//!
//! Its arguments give the limits and the job's files. It writes the code to standard output, which is
//! the new cache entry, and an error to standard error; the exit code gives the kind of error. Its
//! standard input carries no data and closes when the node exits, which ends the process.
//!
//! Managers also run the binaries of other releases, so all this is a contract between releases.
//! `runtime/tests/compiler/releases.rs` pins both sides.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus, Stdio};

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use skep_api::{Bytes, Digest};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use super::{CompileLimit, CompileLimits, Job, Plan, Priority};
use crate::PrepareError;
use crate::code::cache::CODE_CACHE_MAX;
use crate::code::target::{OWN, Target};
use crate::os::kernel::{Confinement, close_inherited_descriptors};

/// The first argument of a compiler process.
const VERB: &str = "compile-component";
/// The running binary, even if another version has replaced it on disk.
pub(crate) const OWN_BINARY: &str = "/proc/self/exe";
/// Half the CPU weight of a serving thread: requests go first, but a busy node still deploys.
const NICENESS: i32 = 3;
/// A tenth of that thread's weight.
const BACKGROUND_NICENESS: i32 = 10;
/// The variable that is set for a job in the background.
const BACKGROUND: &str = "COMPILE_IN_BACKGROUND";
/// The length of its error message.
const TEXT_MAX: u64 = 16 << 10;
/// What Rust prints before it aborts on a failed allocation.
const NO_MEMORY: &str = "memory allocation of ";

/// Compiles a component into a cache entry in a child process. Dropping the future kills the
/// process.
pub(crate) async fn compile_in_child(
    limits: CompileLimits,
    (binary, engine): (&Path, &str),
    job: &Job,
    entry: File,
) -> Result<(), PrepareError> {
    let wasm = fs::metadata(&job.wasm).map_err(|error| PrepareError::Read(error.to_string()))?;
    let limits = limits.scaled(Bytes(wasm.len()));
    let mut child = start(limits, (binary, engine), job, entry.into()).map_err(no_compiler)?;
    // Waiting for the process would close it.
    let lifeline = child.stdin.take();
    let end = tokio::time::timeout(limits.time(), wait_for_exit(&mut child)).await;
    drop(lifeline);
    match end {
        Ok(end) => {
            let (status, stderr_text) = end.map_err(no_compiler)?;
            result_of_exit(status, &stderr_text, job.component, limits)
        }
        Err(_) => Err(PrepareError::Limit(CompileLimit::Time(limits.time()))),
    }
}

/// Whether `binary` compiles for `engine`: only then does it get as far as reading its input.
pub(crate) async fn knows_engine(binary: &Path, engine: &str) -> io::Result<bool> {
    let job = Plan::default().job(Digest([0; 32]), Path::new(""));
    let limits = CompileLimits::new(Bytes::mib(512));
    let mut child = start(limits, (binary, engine), &job, Stdio::null())?;
    let _lifeline = child.stdin.take();
    let (status, text) = tokio::time::timeout(limits.cpu, wait_for_exit(&mut child)).await??;
    Ok(matches!(result_of_exit(status, &text, job.component, limits), Err(PrepareError::Read(_))))
}

fn no_compiler(error: io::Error) -> PrepareError {
    PrepareError::Engine(format!("cannot start the compiler process: {error}"))
}

fn start(
    limits: CompileLimits,
    (binary, engine): (&Path, &str),
    job: &Job,
    entry: Stdio,
) -> io::Result<Child> {
    let (memory, seconds) = (limits.memory.0.to_string(), limits.cpu.as_secs().to_string());
    let is_background = job.priority == Priority::Background;
    // Niceness counts only within a session or cgroup, so the user's other programs get cores too.
    let threads = if is_background { limits.threads().div_ceil(2) } else { limits.threads() };
    Command::new(binary)
        .arg0("skep")
        .args([VERB, engine, &job.component.to_string(), &memory, &seconds])
        .arg(&job.wasm)
        .arg(job.write.as_deref().unwrap_or(Path::new("")))
        .args(&job.reads)
        .env_clear()
        .env("RAYON_NUM_THREADS", threads.to_string())
        .envs(is_background.then_some((BACKGROUND, "1")))
        .stdin(Stdio::piped())
        .stdout(entry)
        .stderr(Stdio::piped())
        // Ctrl-C in a terminal goes to the node, which stops its children.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

async fn wait_for_exit(child: &mut Child) -> io::Result<(ExitStatus, String)> {
    let mut stderr_text = Vec::new();
    if let Some(stderr) = child.stderr.take() {
        stderr.take(TEXT_MAX).read_to_end(&mut stderr_text).await?;
    }
    Ok((child.wait().await?, String::from_utf8_lossy(&stderr_text).trim().to_owned()))
}

fn result_of_exit(
    status: ExitStatus,
    stderr_text: &str,
    component: Digest,
    limits: CompileLimits,
) -> Result<(), PrepareError> {
    if status.success() {
        return Ok(());
    }
    let is_signal = |signal: Signal| status.signal() == Some(signal.as_raw());
    let error_of_exit = status.code().and_then(|code| error_of_exit(code, stderr_text, component));
    Err(match error_of_exit {
        Some(error_of_exit) => error_of_exit,
        None if is_signal(Signal::XCPU) => PrepareError::Limit(CompileLimit::Cpu(limits.cpu)),
        None if is_signal(Signal::XFSZ) => PrepareError::Limit(CompileLimit::Code),
        None if stderr_text.contains(NO_MEMORY) => {
            PrepareError::Limit(CompileLimit::Memory(limits.memory))
        }
        None if is_signal(Signal::KILL) => PrepareError::Compiler(
            "it was killed, probably because the machine is out of memory".into(),
        ),
        None => {
            let stderr_text: Vec<_> = stderr_text.split_whitespace().collect();
            PrepareError::Compiler(format!("{status}: {}", stderr_text.join(" ")))
        }
    })
}

/// The error for a process's exit code and message.
fn error_of_exit(code: i32, stderr_text: &str, component: Digest) -> Option<PrepareError> {
    let text = stderr_text.to_owned();
    Some(match code {
        3 => PrepareError::Read(text),
        4 => PrepareError::Digest { expected: component, found: stderr_text.parse().ok()? },
        5 => PrepareError::Module(text),
        6 => PrepareError::Compile(text),
        7 => PrepareError::Engine(text),
        8 => PrepareError::Keep(text),
        _ => return None,
    })
}

/// The inverse: the exit code and message for an error.
fn exit_report(error: PrepareError) -> (u8, String) {
    match error {
        PrepareError::Read(text) => (3, text),
        PrepareError::Digest { found, .. } => (4, found.to_string()),
        PrepareError::Module(text) => (5, text),
        PrepareError::Compile(text) => (6, text),
        PrepareError::Engine(text) => (7, text),
        PrepareError::Keep(text) => (8, text),
        other => (1, other.to_string()),
    }
}

/// Compiles a component if this process was started for that, and returns its exit code. A program
/// whose [`Compiler`](crate::Compiler) is a child process must call this first in `main`.
pub fn compile_if_asked() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    if args.next()? != VERB {
        return None;
    }
    let Some((target, limits, job)) = arguments(args) else {
        let _ = writeln!(io::stderr(), "`{VERB}` is for the daemon's own use");
        return Some(ExitCode::FAILURE);
    };
    Some(match work(&target, limits, &job) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let (code, text) = exit_report(error);
            // If the write fails, the exit code still reports the error.
            let _ = io::stderr().write_all(text.as_bytes());
            ExitCode::from(code)
        }
    })
}

fn arguments(mut args: impl Iterator<Item = OsString>) -> Option<(Target, CompileLimits, Job)> {
    let mut text = || args.next()?.into_string().ok();
    let engine = text()?;
    let baseline = || OWN.baseline().filter(|target| target.engine() == engine);
    let target = Target::of_engine(&engine).or_else(baseline)?;
    let component = text()?.parse().ok()?;
    let memory = Bytes(text()?.parse().ok()?);
    let cpu = std::time::Duration::from_secs(text()?.parse().ok()?);
    let wasm = args.next()?.into();
    let write = args.next().filter(|path| !path.is_empty()).map(PathBuf::from);
    let priority =
        std::env::var_os(BACKGROUND).map_or(Priority::Ordinary, |_| Priority::Background);
    let job = Job { component, wasm, write, priority, reads: args.map(PathBuf::from).collect() };
    Some((target, CompileLimits { memory, cpu }, job))
}

fn work(target: &Target, limits: CompileLimits, job: &Job) -> Result<(), PrepareError> {
    let engine = |error: io::Error| PrepareError::Engine(error.to_string());
    confine(limits, job.priority).map_err(engine)?;
    // Cached now, because older kernels report it only through a file.
    rustix::param::page_size();
    close_inherited_descriptors().map_err(engine)?;
    let job = job.open()?;
    Confinement::available().apply(&[]).map_err(engine)?;
    std::thread::spawn(exit_with_the_node);
    let entry = io::stdout().as_fd().try_clone_to_owned().map_err(engine)?;
    job.compile(target, &entry.into())
}

/// Has the kernel enforce this process's limits.
fn confine(limits: CompileLimits, priority: Priority) -> io::Result<()> {
    // Limits writable memory, not address space: threads reserve much of that and use little.
    limit(Resource::Data, limits.memory.0, 0)?;
    // The soft limit sends a signal that identifies the cause. The hard limit kills.
    limit(Resource::Cpu, limits.cpu.as_secs(), 1)?;
    limit(Resource::Fsize, CODE_CACHE_MAX, 0)?;
    // If the machine still runs out of memory, the kernel should kill this process. Without the
    // setting it chooses by size, which is usually right too.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    // Where this is forbidden, it compiles at the node's priority.
    let _ = rustix::process::nice(match priority {
        Priority::Ordinary => NICENESS,
        Priority::Background => BACKGROUND_NICENESS,
    });
    // For `top`, which would otherwise show the name of the link that started it.
    Ok(rustix::thread::set_name(c"skep-compile")?)
}

fn limit(what: Resource, most: u64, more: u64) -> io::Result<()> {
    let allowed = getrlimit(what).maximum.unwrap_or(u64::MAX);
    let maximum = most.saturating_add(more).min(allowed);
    let limit = Rlimit { current: Some(most.min(maximum)), maximum: Some(maximum) };
    Ok(setrlimit(what, limit)?)
}

fn exit_with_the_node() {
    // Nothing writes to this pipe, so any result means that the node is gone.
    let _ = io::stdin().read(&mut [0]);
    std::process::exit(1);
}
