//! The process that compiles one component: how it is started, what it does, what its end means.
//!
//! Its arguments say what to compile, and within which limits. The code goes to its standard output, which
//! is the new entry of the cache; what is wrong goes to standard error, and the exit code says what kind of
//! error that is. Nothing comes on its standard input: that ends when the node does, and the process with
//! it.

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

use super::{CompileLimit, CompileLimits, compile, read_component};
use crate::PrepareError;
use crate::code::cache::CODE_CACHE_MAX;
use crate::code::settings::compiling_engine;
use crate::code::target::Target;
use crate::os::kernel::{Confinement, close_inherited_descriptors};

/// What a process is asked by to compile, as its first argument.
const VERB: &str = "compile-component";
/// This very program, also when another version has taken its place on the disk.
const PROGRAM: &str = "/proc/self/exe";
/// Half the CPU weight of a serving thread: requests go first, but a busy node still deploys.
const NICENESS: i32 = 3;
/// How much it can say of what is wrong.
const TEXT_MAX: u64 = 16 << 10;
/// What Rust says when memory is refused, and then ends the process.
const NO_MEMORY: &str = "memory allocation of ";

/// Has a component compiled into an entry of the cache, by a process that is ended if this is dropped.
pub(crate) async fn compile_aside(
    limits: CompileLimits,
    target: &Target,
    component: Digest,
    wasm: &Path,
    entry: File,
) -> Result<(), PrepareError> {
    let size = fs::metadata(wasm).map_err(|error| PrepareError::Read(error.to_string()))?.len();
    let limits = limits.scaled(Bytes(size));
    let mut child = start(limits, target, component, wasm, entry).map_err(no_compiler)?;
    // Waiting for the process would close it.
    let lifeline = child.stdin.take();
    let end = tokio::time::timeout(limits.time(), end_of(&mut child)).await;
    drop(lifeline);
    match end {
        Ok(end) => {
            let (status, said) = end.map_err(no_compiler)?;
            verdict(status, &said, component, limits)
        }
        Err(_) => Err(PrepareError::Limit(CompileLimit::Time(limits.time()))),
    }
}

fn no_compiler(error: io::Error) -> PrepareError {
    PrepareError::Engine(format!("cannot start the compiler process: {error}"))
}

fn start(
    limits: CompileLimits,
    target: &Target,
    component: Digest,
    wasm: &Path,
    entry: File,
) -> io::Result<Child> {
    let (memory, seconds) = (limits.memory.0.to_string(), limits.cpu.as_secs().to_string());
    Command::new(PROGRAM)
        .arg0("skep")
        .args([VERB, &target.engine(), &component.to_string(), &memory, &seconds])
        .arg(wasm)
        .env_clear()
        .env("RAYON_NUM_THREADS", limits.threads().to_string())
        .stdin(Stdio::piped())
        .stdout(entry)
        .stderr(Stdio::piped())
        // Ctrl-C in a terminal is for the node, which ends what it started.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

async fn end_of(child: &mut Child) -> io::Result<(ExitStatus, String)> {
    let mut said = Vec::new();
    if let Some(stderr) = child.stderr.take() {
        stderr.take(TEXT_MAX).read_to_end(&mut said).await?;
    }
    Ok((child.wait().await?, String::from_utf8_lossy(&said).trim().to_owned()))
}

fn verdict(
    status: ExitStatus,
    said: &str,
    component: Digest,
    limits: CompileLimits,
) -> Result<(), PrepareError> {
    if status.success() {
        return Ok(());
    }
    let is_signal = |signal: Signal| status.signal() == Some(signal.as_raw());
    let refusal = status.code().and_then(|code| refusal(code, said, component));
    Err(match refusal {
        Some(refusal) => refusal,
        None if is_signal(Signal::XCPU) => PrepareError::Limit(CompileLimit::Cpu(limits.cpu)),
        None if is_signal(Signal::XFSZ) => PrepareError::Limit(CompileLimit::Code),
        None if said.contains(NO_MEMORY) => {
            PrepareError::Limit(CompileLimit::Memory(limits.memory))
        }
        None if is_signal(Signal::KILL) => PrepareError::Compiler(
            "it was killed, probably because the machine is out of memory".into(),
        ),
        None => {
            let said: Vec<_> = said.split_whitespace().collect();
            PrepareError::Compiler(format!("{status}: {}", said.join(" ")))
        }
    })
}

/// The error that a process ended with.
fn refusal(code: i32, said: &str, component: Digest) -> Option<PrepareError> {
    let text = said.to_owned();
    Some(match code {
        3 => PrepareError::Read(text),
        4 => PrepareError::Digest { expected: component, found: said.parse().ok()? },
        5 => PrepareError::Module(text),
        6 => PrepareError::Compile(text),
        7 => PrepareError::Engine(text),
        8 => PrepareError::Keep(text),
        _ => return None,
    })
}

/// The other way round: its exit code, and what to say.
fn told(error: PrepareError) -> (u8, String) {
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

/// Compiles a component if this process was started for that, and says how to end. Has to be called before
/// anything else, by programs whose [`Compiler`](crate::Compiler) is a process aside.
pub fn compile_if_asked() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    if args.next()? != VERB {
        return None;
    }
    let Some((target, component, limits, wasm)) = order(args) else {
        let _ = writeln!(io::stderr(), "`{VERB}` is for the daemon's own use");
        return Some(ExitCode::FAILURE);
    };
    Some(match work(&target, component, limits, &wasm) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let (code, text) = told(error);
            // Who does not listen knows the exit code.
            let _ = io::stderr().write_all(text.as_bytes());
            ExitCode::from(code)
        }
    })
}

type Order = (Target, Digest, CompileLimits, PathBuf);

fn order(mut args: impl Iterator<Item = OsString>) -> Option<Order> {
    let mut text = || args.next()?.into_string().ok();
    let target = Target::of_engine(&text()?)?;
    let component = text()?.parse().ok()?;
    let memory = Bytes(text()?.parse().ok()?);
    let cpu = std::time::Duration::from_secs(text()?.parse().ok()?);
    Some((target, component, CompileLimits { memory, cpu }, args.next()?.into()))
}

fn work(
    target: &Target,
    component: Digest,
    limits: CompileLimits,
    wasm: &Path,
) -> Result<(), PrepareError> {
    let engine = |error: io::Error| PrepareError::Engine(error.to_string());
    confine(limits).map_err(engine)?;
    let wasm = read_component(wasm)?;
    // Cached now, because older kernels report it only through a file.
    rustix::param::page_size();
    close_inherited_descriptors().map_err(engine)?;
    Confinement::available().apply(&[]).map_err(engine)?;
    std::thread::spawn(end_with_the_node);
    let entry = io::stdout().as_fd().try_clone_to_owned().map_err(engine)?;
    let engine = compiling_engine(target).map_err(PrepareError::Engine)?;
    compile(&engine, target, component, wasm, &entry.into())
}

/// Has the kernel hold this process to its limits.
fn confine(limits: CompileLimits) -> io::Result<()> {
    // What it writes to, not address space: threads set much of that aside and use little.
    limit(Resource::Data, limits.memory.0, 0)?;
    // At the first limit there is a signal that says why, at the second the plain end.
    limit(Resource::Cpu, limits.cpu.as_secs(), 1)?;
    limit(Resource::Fsize, CODE_CACHE_MAX, 0)?;
    // Where memory runs out all the same, this process is the one to lose. Without that the kernel
    // chooses by size, as a rule well.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    // Where this is forbidden, it compiles at the node's priority.
    let _ = rustix::process::nice(NICENESS);
    // For `top`, which would show the link that it was started by.
    Ok(rustix::thread::set_name(c"skep-compile")?)
}

fn limit(what: Resource, most: u64, more: u64) -> io::Result<()> {
    let allowed = getrlimit(what).maximum.unwrap_or(u64::MAX);
    let maximum = most.saturating_add(more).min(allowed);
    let limit = Rlimit { current: Some(most.min(maximum)), maximum: Some(maximum) };
    Ok(setrlimit(what, limit)?)
}

fn end_with_the_node() {
    // Whatever comes, even an error: nobody writes here.
    let _ = io::stdin().read(&mut [0]);
    std::process::exit(1);
}
