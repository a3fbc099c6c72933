//! The shell of Skep's tasks. Its arguments are one command, such as `sh -c TEXT` or `cat FILE`.

mod children;
mod copies;
mod entries;
mod files;
mod filters;
mod http;
mod launchers;
mod modes;
mod network;
mod options;
mod paths;
mod reactor;
mod streams;
mod utilities;

use std::collections::HashMap;
use std::fs::OpenOptions;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bashkit::streams::{BoxFuture, Caller, Fd, HELD_BYTES_MAX, HOST, Host};
use bashkit::{Bash, ExecResult, ExecutionLimits, MemoryLimits, SessionLimits, async_trait};
use wasip2::cli::{environment, exit};

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

struct Task;

#[async_trait]
impl Host for Task {
    fn open(&self, path: &Path, options: &OpenOptions) -> io::Result<Fd> {
        match path.to_str().and_then(|path| path.strip_prefix("/dev/tcp/")?.split_once('/')) {
            Some((host, port)) => network::open(host, port),
            None => {
                let path = paths::physical(path)?;
                files::open(&path, options).map(|file| streams::of_file(file, &path))
            }
        }
    }

    fn rewrite(&self, path: &Path, content: &[u8], backup: Option<&Path>) -> io::Result<()> {
        files::rewrite(&paths::physical(path)?, content, backup)
    }

    fn is_same_file(&self, one: &Path, other: &Path) -> bool {
        let [one, other] = [one, other].map(|it| files::identity(&paths::physical(it).ok()?));
        one.is_some() && one == other
    }

    fn set_umask(&self, mask: u32) {
        files::UMASK.set(mask);
    }

    fn spawn(&self, job: BoxFuture<'static, ()>) {
        reactor::spawn(job);
    }

    async fn sleep(&self, duration: Duration) {
        reactor::sleep(duration).await;
    }

    fn signals(&self, first: usize) -> Vec<i32> {
        children::signals(first)
    }

    fn deliver(&self, signal: i32) {
        children::deliver(signal);
    }

    async fn more_signals(&self, count: usize) {
        children::more_signals(count).await;
    }

    async fn intercept(&self, words: &mut Vec<String>, caller: Caller<'_>) -> Option<ExecResult> {
        launchers::intercept(words, &caller)
    }
}

/// The task's own limits bound time and memory. bashkit's would stop a script that is merely long.
fn limits() -> ExecutionLimits {
    ExecutionLimits {
        max_work_units: u64::MAX,
        max_aggregate_input_bytes: u64::MAX,
        max_live_intermediate_bytes: 4 * HELD_BYTES_MAX as u64,
        max_function_depth: usize::MAX,
        timeout: Duration::MAX,
        parser_timeout: Duration::from_secs(3600),
        max_parser_operations: usize::MAX,
        max_input_bytes: HELD_BYTES_MAX,
        max_word_split_fields: HELD_BYTES_MAX,
        max_word_split_bytes: HELD_BYTES_MAX,
        max_stdout_bytes: HELD_BYTES_MAX,
        max_stderr_bytes: HELD_BYTES_MAX,
        ..ExecutionLimits::cli()
    }
}

fn main() {
    HOST.get_or_init(|| Box::new(Task));
    files::enable_modes();
    let mut env: HashMap<String, String> = environment::get_environment().into_iter().collect();
    let directory = environment::initial_cwd().or_else(|| env.get("PWD").cloned());
    let directory = directory.unwrap_or_else(|| "/".to_owned());
    env.insert("PWD".to_owned(), directory.clone());
    env.entry("PATH".to_owned()).or_insert_with(|| PATH.to_owned());
    env.entry("HOME".to_owned()).or_insert_with(|| "/root".to_owned());
    let (id, host) = (utilities::user(&env).0, utilities::host_name());
    let mut own = vec![("UID", &*id), ("EUID", &id), ("SHELL", "/bin/sh"), ("SHLVL", "0")];
    own.extend([("OSTYPE", "wasi"), ("HOSTTYPE", "wasm32"), ("MACHTYPE", "wasm32-wasi")]);
    own.extend([("USER", ""), ("HOSTNAME", &host)]);
    own.retain(|(name, _)| !env.contains_key(*name));
    let mut builder = Bash::builder()
        .fs(Arc::new(files::Files))
        .rootfs(false)
        .follow_symlinks(false)
        .cwd(directory)
        .limits(limits())
        .session_limits(SessionLimits::unlimited())
        .memory_limits(MemoryLimits::unlimited())
        .builtin_filter(|_| false)
        .command_resolver(Arc::new(children::ConsoleScripts));
    builder = env.iter().fold(builder, |builder, (name, value)| builder.env(name, value));
    for (name, builtin) in utilities::all() {
        builder = builder.builtin(name, builtin);
    }
    let (mut shell, words) = (builder.build(), environment::get_arguments());
    let code =
        reactor::run(shell.run(&words, &own, streams::standard()), children::watch_signals());
    exit::exit_with_code(if launchers::has_handed_over() { 0 } else { code as u8 });
}
