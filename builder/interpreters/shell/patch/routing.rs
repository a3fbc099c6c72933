//! The methods of bashkit's interpreter that the patch replaces, so that they use [`crate::streams`].

use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::redirection::StdinSetup;
use super::*;
use crate::streams::{
    BoxFuture, Caller, Fd, Io, SIGINT, SIGTERM, Stream, Timeout, host, pipe, race, reason,
};

/// The script of a shell that has neither `-c` nor a file.
pub(super) const READ_COMMANDS: &str = "__read_commands";
/// How often a busy shell lets its jobs run and looks for signals.
const COMMANDS_PER_TURN: usize = 32;

const TIMED_OUT: i32 = 124;
pub(super) const TOO_LONG: &str = "an expansion of more than 64 MiB";
pub(super) const TOO_MANY_WORDS: &str =
    "a brace expansion of more than 1,000,000 words or 100 levels";
pub(super) const TOO_MANY_STEPS: &str = "an extended pattern that needs so many steps or levels";

/// The descriptors that redirections have replaced.
type Replaced = Vec<(i32, Option<Fd>)>;

impl crate::Bash {
    /// Runs one command with its jobs, and returns its exit code. `own` are unexported variables.
    pub async fn run(&mut self, words: &[String], own: &[(&str, &str)], io: Io) -> i32 {
        let shell = &mut self.interpreter;
        shell.begin_execution_budget();
        let mut extensions = crate::ExecutionExtensions::new();
        let _ = extensions.insert(shell.limits.clone());
        let _ = extensions.insert(shell.execution_budget.clone());
        extensions.bind(crate::execution_capability::ExecutionScope::new());
        let _guard = shell.scoped_execution_extensions(extensions);
        for name in Vec::from_iter(shell.env.keys().cloned()) {
            shell.add_var_attr(&name, VarAttrs::EXPORT);
        }
        own.iter().for_each(|(name, value)| shell.set_var(name, value));
        let mut main = shell.fork_for_job();
        (main.io, main.bash_subshell, main.bashpid) = (io, 0, 0);
        main.run_forked(vec![Command::Simple(literal_command(words))]).await
    }
}

fn literal_command(words: &[String]) -> SimpleCommand {
    let mut words = words.iter().map(Word::quoted_literal);
    let name = words.next().unwrap_or_else(|| Word::literal("sh"));
    let (redirects, assignments) = (Vec::new(), Vec::new());
    SimpleCommand { name, args: words.collect(), redirects, assignments, span: Span::new() }
}

impl Interpreter {
    pub(super) fn execute_command<'a>(
        &'a mut self,
        command: &'a Command,
    ) -> BoxFuture<'a, Result<ExecResult>> {
        Box::pin(async move {
            if self.counters.commands % COMMANDS_PER_TURN == COMMANDS_PER_TURN - 1 {
                crate::execution::yield_once().await;
            }
            // The count of a 32-bit build would otherwise stop at its maximum.
            self.counters.commands %= COMMANDS_PER_TURN;
            self.check_expansions()?;
            let mut result = self.execute_unrouted_command(command).await?;
            self.check_expansions()?;
            if !self.io.timeouts.is_empty()
                && (self.signal_trap(SIGTERM).is_some() || self.scoped.traps.contains_key("EXIT"))
            {
                self.io.timeouts.iter().for_each(|it| it.is_trapped.store(true, Relaxed));
            }
            if let Some(signal) = self.io.pending_signal() {
                self.io.handled = host().signals(0).len();
                if self.bash_subshell > 0 {
                    self.traps_mut().retain(|name, action| name == "EXIT" || action.is_empty());
                }
                Box::pin(self.deliver_self_signal(signal, &mut result)).await;
            }
            self.emit(&mut result).await;
            Ok(result)
        })
    }

    /// Notes that an expansion has reached a limit. bashkit would go on with a wrong result.
    pub(super) fn exceed(&self, limit: &'static str) {
        *self.exceeded.lock().unwrap() = Some(limit);
    }

    fn check_expansions(&self) -> Result<()> {
        let limit = self.exceeded.lock().unwrap().take();
        limit.map_or(Ok(()), |it| {
            Err(std::io::Error::other(format!("{it} is not supported")).into())
        })
    }

    /// `${x#pattern}` and its kin in linear time, unless the pattern is an extended one.
    pub(super) fn trim_by_regex(
        value: &str,
        pattern: &str,
        prefix: bool,
        longest: bool,
    ) -> Option<String> {
        let glob = Self::glob_pattern_regex(pattern, expansion::PatternAnchor::None, false)?;
        let whole = match (prefix, longest) {
            (true, true) => format!(r"\A({glob})"),
            (true, false) => format!(r"\A((?U){glob})"),
            (false, true) => format!(r"({glob})\z"),
            (false, false) => format!(r"\A(?s:.*)({glob})\z"),
        };
        let found = regex::Regex::new(&whole).ok()?.captures(value).and_then(|it| it.get(1));
        Some(found.map_or(value.into(), |it| [&value[..it.start()], &value[it.end()..]].concat()))
    }

    /// Writes the output that a command has returned.
    async fn emit(&mut self, result: &mut ExecResult) {
        let written = self.io.fd(1).write(std::mem::take(&mut result.stdout).as_bytes()).await;
        match written {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                (result.exit_code, result.control_flow) = (141, ControlFlow::Exit(141));
            }
            Err(error) => {
                result.stderr.push_str(&self.diag(format!("write error: {}\n", reason(&error))));
                result.exit_code = 1;
            }
        }
        self.say(std::mem::take(&mut result.stderr).as_bytes()).await;
    }

    /// Writes to standard error, whose own failure cannot be reported.
    async fn say(&self, text: impl AsRef<[u8]>) {
        let _ = self.io.fd(2).write(text.as_ref()).await;
    }

    fn refusal(&self, what: &str) -> ExecResult {
        ExecResult::err(self.diag(format!("{what} is not supported by Skep's shell\n")), 2)
    }

    pub(super) fn execute_dispatched_command<'a>(
        &'a mut self,
        name: &'a str,
        args: Vec<String>,
        command: &'a SimpleCommand,
        _: Option<crate::StreamData>,
    ) -> BoxFuture<'a, Result<ExecResult>> {
        Box::pin(async move {
            let trace = std::mem::take(&mut self.subst_stderr);
            self.say(trace.as_bytes()).await;
            self.check_expansions()?;
            if let Some(message) = self.nounset_error.take() {
                return Ok(self.expansion_error_result(message));
            }
            let mut replaced = Vec::new();
            let result = match self.redirect(&command.redirects, &mut replaced).await? {
                Some(failure) => Ok(failure),
                None if name == "exec" && args.is_empty() => return Ok(ExecResult::default()),
                None if name == READ_COMMANDS => Box::pin(self.read_commands()).await,
                None => self.dispatch([vec![name.to_owned()], args].concat()).await,
            };
            self.restore(replaced, result).await
        })
    }

    async fn dispatch(&mut self, mut words: Vec<String>) -> Result<ExecResult> {
        if !self.scoped.functions.contains_key(&words[0]) {
            let caller = Caller { env: &self.env, cwd: &self.cwd, io: &self.io };
            let intercepted = self.io.clone().until_signal(host().intercept(&mut words, caller));
            match intercepted.await {
                Ok(None) => {}
                Ok(Some(result)) => return Ok(result),
                Err(signal) => return Ok(ExecResult::with_code("", 128 + signal)),
            }
        }
        let (command, name) = (literal_command(&words[..1]), words.remove(0));
        if name == "exec" && words.first().is_some_and(|it| it.starts_with('-') && it != "--") {
            return Ok(self.refusal(&format!("exec {}", words[0])));
        }
        self.execute_dispatched_command_inner(&name, words, &command, None).await
    }

    pub(super) fn execute_compound_with_redirects<'a>(
        &'a mut self,
        compound: &'a CompoundCommand,
        redirects: &'a [Redirect],
    ) -> BoxFuture<'a, Result<ExecResult>> {
        Box::pin(async move {
            let mut replaced = Vec::new();
            let result = match (self.redirect(redirects, &mut replaced).await?, compound) {
                (Some(failure), _) => Ok(failure),
                (_, CompoundCommand::Select(_)) => Ok(self.refusal("select")),
                (_, CompoundCommand::Coproc(_)) => Ok(self.refusal("coproc")),
                _ => Box::pin(self.execute_compound(compound)).await,
            };
            self.restore(replaced, result).await
        })
    }

    pub(super) async fn execute_null_command_redirects(
        &mut self,
        exit_code: i32,
        redirects: &[Redirect],
    ) -> Result<ExecResult> {
        let mut replaced = Vec::new();
        let failure = self.redirect(redirects, &mut replaced).await?;
        self.restore(replaced, Ok(failure.unwrap_or(ExecResult::with_code("", exit_code)))).await
    }

    /// Only `$(< FILE)` still calls it with redirections.
    pub(super) async fn process_input_redirections(
        &mut self,
        _: Option<crate::StreamData>,
        redirects: &[Redirect],
        _: StdinDemand,
        _: HighFdStdin,
    ) -> Result<StdinSetup> {
        let (mut stdin, io) = (None, self.io.clone());
        if let Some(failure) = self.redirect(redirects, &mut Vec::new()).await? {
            return Err(crate::Error::CommandFailure(failure.stderr.to_string()));
        } else if !redirects.is_empty() {
            stdin = Some(std::mem::replace(&mut self.io, io).fd(0).take(|_| None).await?.into());
        }
        Ok(StdinSetup { stdin, stdin_lease: [None, None, None] })
    }

    async fn restore(
        &mut self,
        replaced: Replaced,
        mut result: Result<ExecResult>,
    ) -> Result<ExecResult> {
        if let Ok(result) = &mut result {
            self.emit(result).await;
        }
        for (number, fd) in replaced.into_iter().rev() {
            self.replace(number, fd);
        }
        result
    }

    fn replace(&mut self, number: i32, fd: Option<Fd>) -> Option<Fd> {
        match fd {
            Some(fd) => self.io.fds.insert(number, fd),
            None => self.io.fds.remove(&number),
        }
    }

    /// Applies redirections in order, and returns the failure of the first that cannot be.
    fn redirect<'a>(
        &'a mut self,
        redirects: &'a [Redirect],
        replaced: &'a mut Replaced,
    ) -> BoxFuture<'a, Result<Option<ExecResult>>> {
        use RedirectKind::*;
        Box::pin(async move {
            let mask = self.scoped.variables.get("_UMASK");
            host().set_umask(mask.and_then(|it| u32::from_str_radix(it, 8).ok()).unwrap_or(0o022));
            for redirect in redirects {
                if let Some(name) = &redirect.fd_var {
                    return Ok(Some(self.refusal(&format!("the redirection {{{name}}}"))));
                }
                let (fd, is_file) = match self.open_target(redirect).await? {
                    Ok(opened) => opened,
                    Err(failure) => return Ok(Some(failure)),
                };
                let numbers = match (redirect.kind, redirect.fd) {
                    (OutputBoth, _) => vec![1, 2],
                    (DupOutput, None | Some(1)) if is_file => vec![1, 2],
                    (Output | Clobber | Append | DupOutput, number) => vec![number.unwrap_or(1)],
                    (_, number) => vec![number.unwrap_or(0)],
                };
                replaced.extend(numbers.into_iter().map(|it| (it, self.replace(it, fd.clone()))));
            }
            Ok(None)
        })
    }

    /// The new stream of a redirection, or none to close it, and whether a path named it.
    async fn open_target(
        &mut self,
        redirect: &Redirect,
    ) -> Result<std::result::Result<(Option<Fd>, bool), ExecResult>> {
        use RedirectKind::*;
        if let [WordPart::ProcessSubstitution { commands, is_input }] = &redirect.target.parts[..] {
            let ((own, other), mut job) = (pipe(), self.fork_for_job());
            job.io.is_background = true;
            job.io.fds.insert(i32::from(*is_input), other);
            let job = job.run_forked(commands.clone());
            host().spawn(Box::pin(async { drop(job.await) }));
            return Ok(Ok((Some(own), false)));
        }
        let target =
            match self.resolve_split_redirect_targets(std::slice::from_ref(redirect)).await? {
                Ok(Some(resolved)) => self.expand_word(&resolved[0].target).await?,
                Ok(None) => self.expand_word(&redirect.target).await?,
                Err(failure) => return Ok(Err(failure)),
            };
        if let Some(message) = self.nounset_error.take() {
            return Ok(Err(self.expansion_error_result(message)));
        }
        self.check_expansions()?;
        let (path, mut options) = (self.resolve_path(&target), OpenOptions::new());
        let is_copy = matches!(redirect.kind, DupInput | DupOutput);
        let number = target.parse().ok().filter(|_| is_copy);
        let keeps = self.scoped.variables.get("SHOPT_C").is_some_and(|it| it == "1");
        let opened = match (redirect.kind, number.or(dev_fd_alias(&path))) {
            (HereDoc | HereDocStrip, _) => Ok(Stream::of(target.clone().into_bytes())),
            (HereString, _) => Ok(Stream::of(format!("{target}\n").into_bytes())),
            _ if is_copy && target == "-" => return Ok(Ok((None, false))),
            (Input, Some(number)) if self.proc_subs.is_open(number) => {
                Ok(Stream::of(self.fs.read_file(&path).await?))
            }
            (_, Some(number)) => (self.io.fds.get(&number).cloned())
                .ok_or_else(|| std::io::Error::other("Bad file descriptor")),
            _ if is_dev_null(&path) => Ok(Stream::of(Vec::new())),
            _ if is_copy && target.ends_with('-') => return Ok(Err(self.refusal(&target))),
            _ if is_copy
                && (redirect.kind == DupInput || redirect.fd.is_some_and(|it| it != 1)) =>
            {
                Err(std::io::Error::other("ambiguous redirect"))
            }
            _ if target.ends_with('/') => Err(std::io::Error::other("Is a directory")),
            (Input, _) => host().open(&path, options.read(true)),
            (ReadWrite, _) => host().open(&path, options.read(true).write(true).create(true)),
            (Append, _) => host().open(&path, options.append(true).create(true)),
            (kind, _) => {
                let is_new = keeps && kind != Clobber;
                host()
                    .open(&path, options.write(true).create(true).truncate(true).create_new(is_new))
            }
        };
        let failure =
            |error| ExecResult::err(self.diag(format!("{target}: {}\n", reason(&error))), 1);
        Ok(opened.map(|fd| (Some(fd), number.is_none())).map_err(failure))
    }

    /// Runs `commands` in this copy of a shell, and waits for their jobs.
    fn run_forked(mut self, commands: Vec<Command>) -> BoxFuture<'static, i32> {
        Box::pin(async move {
            let jobs = Arc::clone(&self.jobs);
            self.err_trap_skip_stage = true;
            let result = match self.counters.push_subshell(&self.limits) {
                Ok(()) => jobs::with_jobs(&jobs, self.execute_command_sequence(&commands)).await,
                Err(limit) => Err(limit.into()),
            };
            if let Err(error) = &result {
                self.say(self.diag(format!("{error}\n"))).await;
            }
            drop(self);
            jobs.finish_all().await;
            result.map_or(2, |result| result.exit_code)
        })
    }

    /// Runs the command of `timeout` in a copy, which unlike the shell itself can be dropped at any point.
    pub(super) fn execute_within(
        &self,
        limit: Duration,
        command: Command,
    ) -> BoxFuture<'static, i32> {
        let (mut job, timeout) = (self.fork_for_job(), Timeout::new());
        job.io.timeouts.push(timeout.clone());
        job.traps_mut().clear();
        let mut job = job.run_forked(vec![command]);
        Box::pin(async move {
            let limit = if limit.is_zero() { Duration::MAX } else { limit };
            if let Ok(code) = race(&mut job, host().sleep(limit)).await {
                return code;
            }
            if timeout.is_trapped.load(Relaxed) {
                host().deliver(timeout.signal);
                job.await;
            }
            TIMED_OUT
        })
    }

    /// Runs a command for `xargs`, `find` or `awk`, which expect its output.
    pub(super) async fn execute_captured(&mut self, command: Command) -> Result<ExecResult> {
        let mut step = self.fork_for_job();
        if let Some(input) = self.pipeline_stdin.take() {
            step.io.fds.insert(0, Stream::of(input.into_bytes()));
        }
        let output = step.io.capture();
        let code = step.run_forked(vec![command]).await;
        Ok(ExecResult::with_code(output.take()?, code))
    }

    pub(super) fn execute_pipeline<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
    ) -> BoxFuture<'a, Result<ExecResult>> {
        if pipeline.commands.len() == 1 {
            return self.execute_buffered_pipeline(pipeline);
        }
        Box::pin(async move {
            if self.plan_pipeline(pipeline).1 {
                return Ok(self.refusal("lastpipe"));
            }
            let (mut stages, mut input) = (Vec::new(), None);
            for (index, command) in pipeline.commands.iter().enumerate() {
                let mut stage = self.fork_for_job();
                stage.io.is_piped = true;
                stage.io.fds.extend(input.take().map(|input| (0, input)));
                if index + 1 < pipeline.commands.len() {
                    let (reader, writer) = pipe();
                    stage.io.fds.insert(1, writer);
                    input = Some(reader);
                }
                stages.push(stage.run_forked(vec![command.clone()]));
            }
            let statuses = futures_util::future::join_all(stages).await;
            let last = ExecResult::with_code("", statuses[statuses.len() - 1]);
            Ok(self.finish_pipeline(pipeline, PipelineAcc { statuses, last, ..Default::default() }))
        })
    }

    /// Starts a file's interpreter, as the kernel would.
    pub(super) async fn execute_script_content(
        &mut self,
        name: &str,
        content: &str,
        args: &[String],
        _: Option<crate::StreamData>,
        _: &[Redirect],
    ) -> Result<ExecResult> {
        let first = content.split('\n').next().unwrap_or_default();
        if first.contains('\0') || self.counters.push_function(&self.limits).is_err() {
            let why = if first.contains('\0') { "it is not a script" } else { "too many levels" };
            return Ok(ExecResult::err(self.diag(format!("{name}: cannot execute: {why}\n")), 126));
        }
        let line = first.strip_prefix("#!").unwrap_or("sh").split([' ', '\t']);
        let mut words = Vec::from_iter(line.filter(|word| !word.is_empty()).map(str::to_owned));
        if words.len() > 1 && words[0].ends_with("/env") && words[1] == "-S" {
            words.remove(1);
        } else if words.is_empty() {
            words.push("sh".to_owned());
        }
        words.push(name.to_owned());
        words.extend_from_slice(args);
        let functions = std::mem::take(&mut self.scoped.functions);
        let result = Box::pin(self.dispatch(words)).await;
        self.scoped.functions = functions;
        self.counters.pop_function();
        result
    }

    /// Runs each command of standard input before it reads the next, which that command may do instead.
    async fn read_commands(&mut self) -> Result<ExecResult> {
        let input = self.io.fd(0);
        let asks = input.device.is_terminal() || self.scoped.variables.contains_key("SHOPT_i");
        self.interactive = asks;
        self.set_var("SHOPT_expand_aliases", if asks { "1" } else { "0" });
        let (mut text, mut code) = (String::new(), 0);
        loop {
            if asks {
                let mut prompt = self.expand_variable("PS1");
                if prompt.is_empty() || prompt.contains('\\') {
                    prompt = format!("{} # ", self.cwd.display());
                }
                self.say(if text.is_empty() { &prompt } else { "> " }).await;
            }
            let line = input.take(|bytes| Some(bytes.iter().position(|it| *it == b'\n')? + 1));
            let line = match self.io.clone().until_signal(line).await {
                Ok(line) => line?,
                Err(SIGINT) if asks => {
                    (text, self.io.handled) = (String::new(), host().signals(0).len());
                    continue;
                }
                Err(signal) => return Ok(ExecResult::with_code("", 128 + signal)),
            };
            text += &String::from_utf8_lossy(&line);
            if !line.is_empty() && self.is_unfinished(&text) {
                continue;
            }
            let (signals, before) = (self.io.handled, self.io.clone());
            let mut result = self.execute_text(&std::mem::take(&mut text), code).await;
            self.emit(&mut result).await;
            code = result.exit_code;
            let is_interrupted = asks && host().signals(signals).last() == Some(&SIGINT);
            match result.control_flow {
                ControlFlow::Exit(_) if !is_interrupted => break,
                ControlFlow::Abort if asks => self.io.fds = before.fds,
                _ if line.is_empty() => break,
                _ => {}
            }
        }
        if asks {
            self.jobs.lock().clear();
            crate::streams::forget_interrupts();
        }
        Ok(ExecResult::with_code("", code))
    }

    fn is_unfinished(&self, text: &str) -> bool {
        let backslashes = text.trim_end_matches('\n').chars().rev().take_while(|it| *it == '\\');
        let ends = ["unexpected end", "unexpected EOF", "unterminated"];
        match self.parse_shell_text(text) {
            _ if backslashes.count() % 2 == 1 => true,
            // The parser gives only a text.
            Err(error) => ends.iter().any(|end| error.to_string().contains(end)),
            // Only a here-document accepts a stray parenthesis.
            Ok(_) => text.contains("<<") && self.parse_shell_text(&format!("{text})")).is_ok(),
        }
    }

    /// Runs one complete command. A fatal error ends a script, but only the line at a prompt.
    async fn execute_text(&mut self, text: &str, last: i32) -> ExecResult {
        let (frames, sources) = (self.call_stack.len(), self.bash_source_stack.len());
        let (counters, depth) = (self.counters.clone(), self.child_shell_depth);
        self.last_exit_code = last;
        let result = match self.parse_shell_text(text) {
            Ok(script) if script.commands.is_empty() => Ok(ExecResult::with_code("", last)),
            Ok(script) => self.execute_command_sequence(&script.commands).await,
            Err(error) => Err(error),
        };
        self.line_base += text.lines().count() as isize;
        let mut result = result.unwrap_or_else(|error| {
            self.reconcile_cancelled_execution_state(frames, sources, 0, None);
            (self.counters, self.child_shell_depth, self.bash_subshell) = (counters, depth, 0);
            self.expansion_error_result(self.diag(format!("{error}\n")))
        });
        if self.errexit_active() && result.exit_code != 0 && !result.errexit_suppressed {
            result.control_flow = ControlFlow::Exit(result.exit_code);
        }
        result
    }
}
