//! Every builtin and utility, with the options that it really implements.

use std::collections::HashMap;
use std::io::{self, ErrorKind};

use bashkit::builtins::{self as b, Context};
use bashkit::streams::{BoxFuture, Io, race, reason};
use bashkit::{Builtin, ExecResult, ExecutionPlan, StreamData, async_trait};

use crate::options::{Options, Spec, unsupported, usage};
use crate::{
    children, copies, entries, files, filters, http, launchers, modes, network, paths, reactor,
};

/// The spec of a command that reads its own arguments, and refuses unknown ones.
pub const OWN: Spec = "*";
/// Where a user has no number, `id` shows that of the first user of most images.
const FIRST_USER: &str = "1000";
const ONLY_TEXT: [&str; 6] = ["awk", "cut", "sed", "sort", "uniq", "xargs"];

/// A utility of our own, which returns its exit code.
type Function = for<'a> fn(&'a Context<'a>, Options) -> BoxFuture<'a, io::Result<i32>>;

struct Ours(&'static str, Spec, Function);
/// A builtin of bashkit.
struct Theirs(&'static str, Spec, Box<dyn Builtin>);

pub fn all() -> Vec<(&'static str, Box<dyn Builtin>)> {
    let ours = ours().into_iter().map(|it| (it.0, Box::new(it) as Box<dyn Builtin>));
    let theirs = builtins().into_iter().chain(utilities());
    let theirs = theirs.map(|it| (it.0, Box::new(it) as Box<dyn Builtin>));
    ours.chain(theirs).chain(launchers::all()).chain(children::programs()).collect()
}

macro_rules! theirs {
    ($($name:literal $builtin:expr, $spec:expr;)*) => {
        vec![$(Theirs($name, $spec, Box::new($builtin))),*]
    };
}

fn builtins() -> Vec<Theirs> {
    theirs! {
        ":" b::Colon, OWN; "true" b::True, OWN; "false" b::False, OWN; "echo" b::Echo, OWN;
        "exit" b::Exit, OWN; "return" b::Return, OWN; "break" b::Break, OWN;
        "continue" b::Continue, OWN; "cd" b::Cd, "+ L P"; "pwd" b::Pwd, "L P"; "test" b::Test, OWN;
        "[" b::Bracket, OWN; "set" b::Set, OWN; "shift" b::Shift, OWN; "shopt" b::Shopt, OWN;
        "trap" b::Trap, OWN; "umask" b::Umask, OWN; "alias" b::Alias, OWN;
        "unalias" b::Unalias, OWN; "type" b::Type, OWN; "hash" b::Hash, OWN; "wait" b::Wait, OWN;
        "kill" b::Kill, OWN; "jobs" b::Jobs, "p"; "pushd" b::Pushd, OWN; "popd" b::Popd, OWN;
        "printf" b::Printf::with_clock(b::Date::new()), OWN;
        "read" b::Read, "+ r s a= d= n= N= p= t= u=";
        "mapfile" b::Mapfile, "+ t d="; "readarray" b::Mapfile, "+ t d=";
        "ulimit" b::Ulimit, "H S c l n s u";
    }
}

const GREP: Spec = "E|extended-regexp F|fixed-strings P|perl-regexp e|regexp= f|file= i|ignore-case \
    v|invert-match w|word-regexp x|line-regexp c|count l|files-with-matches L m|max-count= \
    o|only-matching q|quiet|silent s|no-messages n|line-number h|no-filename H r|recursive R a \
    A= B= C= include= exclude= exclude-dir= line-buffered";

fn utilities() -> Vec<Theirs> {
    let clock = b::Date::new();
    theirs! {
        "awk" b::Awk::with_clock(clock), "+ F= v= f=";
        "base64" b::Base64, "d|decode w|wrap=";
        "basename" b::Basename, "+ a s=";
        "cmp" b::Cmp, "s|silent|quiet";
        "cut" b::Cut, "d|delimiter= f|fields= c= b= s";
        "date" clock, "u|utc d|date= I|iso-8601? R r=";
        "dirname" b::Dirname, "";
        "egrep" b::GrepAlias::egrep(), GREP;
        "env" b::Env, "+ i u= C=";
        "expr" b::Expr, OWN;
        "fgrep" b::GrepAlias::fgrep(), GREP;
        "find" b::Find::new(clock, ""), OWN;
        "grep" b::Grep, GREP;
        "ls" b::Ls, "l a|all A h 1 R t F C d";
        "md5sum" b::Md5sum, "c|check";
        "mktemp" b::Mktemp, "d|directory p= t u suffix=";
        "od" b::Od, "A= t= N= c x v";
        "printenv" b::Printenv, "";
        "sed" b::Sed, "n|quiet e|expression= f= i|in-place? E|r|regexp-extended z";
        "seq" b::Seq, OWN;
        "sha1sum" b::Sha1sum, "c|check";
        "sha256sum" b::Sha256sum, "c|check";
        "sleep" b::Sleep, "";
        "sort" b::Sort, "r n u f h V s z k= t= o=";
        "stat" b::Stat, "c|format= L";
        "timeout" b::Timeout, "+";
        "touch" b::Touch::with_clock(clock), "c d= t= r=";
        "tr" b::Tr, "+ d s c|C";
        "uniq" b::Uniq, "c d u i";
        "wc" b::Wc, "l|lines w|words c|bytes m";
        "which" b::Which, "";
        "xargs" b::Xargs, "+ 0 r|no-run-if-empty n= I= d=";
    }
}

fn ours() -> Vec<Ours> {
    vec![
        Ours("cat", "n", |call, options| Box::pin(filters::cat(call, options))),
        Ours("chmod", OWN, |call, _| Box::pin(modes::chmod(call))),
        Ours("chown", "R|recursive h", |call, options| Box::pin(entries::chown(call, options))),
        Ours("cp", "r|R|recursive a|archive p f|force n|no-clobber", |call, options| {
            Box::pin(copies::cp(call, options))
        }),
        Ours("curl", http::CURL, |call, options| Box::pin(http::curl(call, options))),
        Ours("envsubst", "", |call, options| Box::pin(filters::envsubst(call, options))),
        Ours("head", "n|lines= c|bytes= q", |call, options| Box::pin(filters::head(call, options))),
        Ours("hostname", "", |call, options| Box::pin(hostname(call, options))),
        Ours("id", "u g n", |call, options| Box::pin(id(call, options))),
        Ours("ln", "s|symbolic f|force n T v", |call, options| {
            Box::pin(entries::ln(call, options))
        }),
        Ours("mkdir", "p|parents m|mode= v|verbose", |call, it| Box::pin(entries::mkdir(call, it))),
        Ours("mv", "f|force", |call, options| Box::pin(copies::mv(call, options))),
        Ours("nc", "z v w=", |call, options| Box::pin(network::nc(call, options))),
        // An instance has one thread.
        Ours("nproc", "", |call, _| Box::pin(print(call, 1.to_string()))),
        Ours("pg_isready", network::PG_ISREADY, |call, it| Box::pin(network::pg_isready(call, it))),
        Ours("readlink", "f e m", |call, options| Box::pin(entries::readlink(call, options))),
        Ours("realpath", "e m", |call, options| Box::pin(entries::realpath(call, options))),
        Ours("rm", "r|R|recursive f|force", |call, options| Box::pin(entries::rm(call, options))),
        Ours("rmdir", "p", |call, options| Box::pin(entries::rmdir(call, options))),
        Ours("tail", "n|lines= c|bytes= f q", |call, options| {
            Box::pin(filters::tail(call, options))
        }),
        Ours("tee", "a|append", |call, options| Box::pin(filters::tee(call, options))),
        Ours("wget", http::WGET, |call, options| Box::pin(http::wget(call, options))),
        Ours("whoami", "", |call, _| Box::pin(print(call, user(call.env).1))),
        Ours("yes", "", |call, options| Box::pin(filters::yes(call, options))),
    ]
}

/// The result of a utility that could not do its work.
pub fn failure(name: &str, error: &io::Error) -> ExecResult {
    match error.kind() {
        ErrorKind::BrokenPipe => ExecResult::with_code("", 141),
        ErrorKind::Unsupported if children::is_health_check() => {
            children::abandon_check(name, &reason(error))
        }
        ErrorKind::InvalidInput | ErrorKind::Unsupported => {
            ExecResult::err(format!("{name}: {}\n", reason(error)), 2)
        }
        _ => ExecResult::err(format!("{name}: {}\n", reason(error)), 1),
    }
}

impl Ours {
    fn options(&self, args: &[String]) -> io::Result<Options> {
        let options =
            if self.1 == OWN { Options::default() } else { Options::parse(self.1, args)? };
        let extra = match self.0 {
            "nproc" | "whoami" => options.operands.first(),
            "envsubst" | "id" => options.operands.get(1),
            _ => None,
        };
        if let Some(extra) = extra {
            return Err(io::Error::other(format!("extra operand '{extra}'")));
        }
        Ok(options)
    }
}

#[async_trait]
impl Builtin for Ours {
    async fn execute(&self, call: Context<'_>) -> bashkit::Result<ExecResult> {
        let mut args = call.args.to_vec();
        let is_count = |arg: &&mut String| arg.starts_with('-') && arg[1..].parse::<u64>().is_ok();
        if let ("head" | "tail", Some(count)) = (self.0, args.first_mut().filter(is_count)) {
            count.insert(1, 'n');
        } else if let ("tail", [start] | [start, _]) = (self.0, &mut args[..])
            && start.strip_prefix('+').is_some_and(|it| it.parse::<u64>().is_ok())
        {
            start.insert_str(0, "-n");
        } else if let Some(verbosity) = args.iter_mut().find(|it| self.0 == "wget" && *it == "-nv")
        {
            "--no-verbose".clone_into(verbosity);
        }
        let run = async { self.2(&call, self.options(&args)?).await };
        Ok(run
            .await
            .map_or_else(|error| failure(self.0, &error), |it| ExecResult::with_code("", it)))
    }
}

impl Theirs {
    fn options(&self, args: &[String]) -> io::Result<Options> {
        let options =
            if self.1 == OWN { Options::default() } else { Options::parse(self.1, args)? };
        let of_owners =
            ["-user", "-group", "-uid", "-gid", "-nouser", "-nogroup", "-ls", "-printf"];
        let others = ["-inum", "-links", "-samefile", "-atime", "-amin", "-ctime", "-cmin", "-ok"];
        let rare =
            ["-fls", "-fprintf", "-anewer", "-cnewer", "-used", "-fstype", "-okdir", "-context"];
        let is_unknown = |arg: &&String| {
            [&of_owners[..], &others, &rare, &["-xdev", "-mount"]].concat().contains(&arg.as_str())
        };
        let is_known = |field: &str| field.starts_with(['a', 'A', 'n', 's', 'Y']);
        let has_fields = options.get("c").is_some_and(|it| it.split('%').skip(1).all(is_known));
        match (self.0, args.iter().find(is_unknown)) {
            ("find", Some(test)) => Err(unsupported(format!("{test} is not supported"))),
            ("ulimit", _)
                if !options.operands.is_empty()
                    && options.last_of(&["c", "l", "n", "s", "u"]).is_none() =>
            {
                Err(unsupported("limiting the size of files is not supported"))
            }
            ("expr", _) if args.len() != 3 || args[1] == ":" => Err(unsupported(
                "only one operator is supported, and not `:`; use $((...)) or `case`",
            )),
            ("cut", _)
                if !["b", "c", "f"].into_iter().filter_map(|it| options.get(it)).all(is_list) =>
            {
                Err(io::Error::other("positions begin at 1, and a range must not decrease"))
            }
            ("sleep" | "uniq", _) if options.operands.len() > 1 => {
                Err(unsupported("only one operand is supported"))
            }
            ("cmp", _) if options.operands.len() > 2 => {
                Err(unsupported("skipping bytes is not supported"))
            }
            ("stat", _) if !has_fields => {
                Err(unsupported("it needs -c, with only %a %A %n %s or %Y"))
            }
            _ => Ok(options),
        }
    }

    /// Whether it reads standard input, but cannot fetch that itself.
    fn needs_input(&self, options: &Options) -> bool {
        let has_script = !options.has("e") && !options.has("f");
        let mut files = match self.0 {
            "xargs" | "mapfile" | "readarray" => return true,
            "awk" if has_script && options.operands.first().is_some_and(|it| only_begins(it)) => {
                return false;
            }
            "awk" | "sed" => Vec::from_iter(options.operands.iter().skip(has_script.into())),
            "base64" | "cmp" | "cut" | "md5sum" | "od" | "sha1sum" | "sha256sum" | "sort"
            | "uniq" | "wc" => Vec::from_iter(&options.operands),
            _ => return false,
        };
        files.retain(|file| self.0 != "awk" || !file.contains('='));
        files.is_empty() || files.iter().any(|file| ["-", "/dev/stdin"].contains(&file.as_str()))
    }

    /// Refuses input whose bytes it would replace.
    fn checked(&self, input: Vec<u8>) -> io::Result<StreamData> {
        match ONLY_TEXT.contains(&self.0) && str::from_utf8(&input).is_err() {
            true => Err(io::Error::other("the input is not UTF-8; remove other bytes with `tr`")),
            false => Ok(input.into()),
        }
    }

    /// Whether it treats each line of standard input alone, so that it can run on a few at a time.
    fn is_line_filter(&self, options: &Options) -> bool {
        let operands = options.operands.iter().map(String::as_str);
        let scripts = Vec::from_iter(operands.chain(options.all("e")));
        match self.0 {
            "cut" => options.operands.is_empty(),
            "sed" if ["f", "i", "z"].iter().any(|name| options.has(name)) => false,
            "sed" if options.operands.len() != usize::from(!options.has("e")) => false,
            "sed" => scripts.into_iter().all(is_substitution),
            _ => false,
        }
    }

    /// Runs `touch` for each operand, since bashkit's stops at the first failure.
    async fn run_for_each(
        &self,
        mut call: Context<'_>,
        options: &Options,
    ) -> bashkit::Result<ExecResult> {
        let (mut said, mut code, input) = (Vec::new(), 0, StreamData::new());
        for name in &options.operands {
            if let Err(error) = paths::resolve(call.cwd, name).and_then(|it| it.metadata())
                && error.kind() != ErrorKind::NotFound
            {
                said.extend(format!("touch: '{name}': {}\n", reason(&error)).bytes());
                code = 1;
                continue;
            }
            let args = [options.short_forms(), vec!["--".to_owned(), name.clone()]].concat();
            let mut call = call.with_input(&input);
            call.args = &args;
            let one = self.2.execute(call).await?;
            said.extend_from_slice(one.stderr.as_bytes());
            code = code.max(one.exit_code);
        }
        Ok(ExecResult { stderr: said.into(), ..ExecResult::with_code("", code) })
    }

    async fn run(&self, mut call: Context<'_>, options: &Options) -> bashkit::Result<ExecResult> {
        if self.0 == "touch" && !options.operands.is_empty() {
            return self.run_for_each(call, options).await;
        } else if !self.is_line_filter(options) {
            for name in options.operands.iter().filter(|_| ONLY_TEXT.contains(&self.0)) {
                if let Some(path) = paths::resolve(call.cwd, name).ok().filter(|it| it.is_file()) {
                    self.checked(call.fs.read_file(&path).await?)?;
                }
            }
            return self.2.execute(call).await;
        }
        let io = call.io();
        loop {
            let lines =
                io.fd(0).take(|all| Some(all.iter().rposition(|it| *it == b'\n')? + 1)).await?;
            let lines = self.checked(lines)?;
            let result = self.2.execute(call.with_input(&lines)).await?;
            if lines.is_empty() || result.exit_code != 0 {
                return Ok(result);
            }
            io.fd(1).write(result.stdout.as_bytes()).await?;
        }
    }
}

#[async_trait]
impl Builtin for Theirs {
    async fn input(&self, args: &[String], io: &Io) -> Result<Option<StreamData>, ExecResult> {
        let read = async {
            let options = self.options(args)?;
            Ok(match self.0 {
                "read" => read_record(args, &options, io).await?,
                _ if self.is_line_filter(&options) || !self.needs_input(&options) => Ok(None),
                _ => Ok(Some(self.checked(io.fd(0).take(|_| None).await?)?)),
            })
        };
        read.await.map_err(|error| failure(self.0, &error))?
    }

    async fn execution_plan(&self, call: &Context<'_>) -> bashkit::Result<Option<ExecutionPlan>> {
        self.2.execution_plan(call).await
    }

    async fn execute(&self, call: Context<'_>) -> bashkit::Result<ExecResult> {
        let (options, mut args) = (self.options(call.args)?, call.args.to_vec());
        let mut call = call;
        match self.0 {
            "test" | "[" if args.iter().any(|arg| arg == "-t") => (0..3).for_each(|number| {
                let is_terminal = u8::from(call.io().fd(number).device.is_terminal());
                call.variables.insert(format!("_TTY_{number}"), is_terminal.to_string());
            }),
            "ls" if call.io().fd(1).device.is_terminal() => args.insert(0, "-C".to_owned()),
            "mktemp" => files::UMASK.set(0o077),
            "tr" => match without_repeat(&options) {
                Ok(plain) => args = plain,
                Err(error) => return Ok(failure(self.0, &error)),
            },
            _ => {}
        }
        call.args = &args;
        match self.run(call, &options).await {
            Err(bashkit::Error::Io(error)) => Ok(failure(self.0, &error)),
            result => result,
        }
    }
}

/// The input of `read`, or its result after a timeout.
async fn read_record(
    args: &[String],
    options: &Options,
    io: &Io,
) -> io::Result<Result<Option<StreamData>, ExecResult>> {
    let (input, output) = (io.fd(options.number("u")?.unwrap_or(0)), io.fd(2));
    // The send/receive mode of ECMA-48 turns the terminal's echo off.
    let (hide, show) = if options.has("s") { ("\x1b[12h", "\x1b[12l") } else { ("", "") };
    let is_terminal = input.device.is_terminal();
    if is_terminal {
        output.write([hide, options.get("p").unwrap_or_default()].concat().as_bytes()).await?;
    }
    if options.number("t")? == Some(0.0) {
        return Err(unsupported("-t 0 is not supported"));
    }
    // The record is whole if it would not take one more byte.
    let record = input.take(|bytes| {
        Some(b::read_consumed_len(&[bytes, b" "].concat(), args)).filter(|it| *it <= bytes.len())
    });
    let limit = options.seconds("t")?.unwrap_or(std::time::Duration::MAX);
    let record = race(record, reactor::sleep(limit)).await;
    if is_terminal {
        output.write(show.as_bytes()).await?;
    }
    Ok(match record {
        Ok(record) => Ok(Some(record?.into())),
        Err(()) => Err(ExecResult::with_code("", 142)),
    })
}

/// Whether the positions for `cut` are valid, as far as bashkit does not check.
fn is_list(list: &str) -> bool {
    list.split(',').all(|range| {
        let ends = Vec::from_iter(range.split('-').filter_map(|end| end.parse::<u64>().ok()));
        !ends.contains(&0) && ends.is_sorted()
    })
}

/// Whether an awk program is one `BEGIN` block that reads nothing.
fn only_begins(program: &str) -> bool {
    let mut depth = 0;
    let end = program.find(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        letter == '}' && depth == 0
    });
    let is_one_block = end.is_some_and(|end| program[end + 1..].trim().is_empty());
    is_one_block && program.trim_start().starts_with("BEGIN") && !program.contains("getline")
}

/// Whether a sed script is one `s` command without an address.
fn is_substitution(script: &str) -> bool {
    let Some(delimiter) = script.strip_prefix('s').and_then(|rest| rest.chars().next()) else {
        return false;
    };
    let plain = script.replace("\\\\", "").replace(&format!("\\{delimiter}"), "");
    let parts = Vec::from_iter(plain.split(delimiter));
    matches!(parts[..], [_, _, _, flags] if flags.chars().all(|it| "gIip123456789".contains(it)))
}

/// The arguments of `tr`. bashkit's lacks `[x*]`, which at the end of the second set is the same as `x`.
fn without_repeat(options: &Options) -> io::Result<Vec<String>> {
    let repeat = |text: &str| {
        let (letter, rest) = text.split_at(text.char_indices().skip(1).find(|it| it.1 == '*')?.0);
        let is_letter =
            letter.chars().count() == 1 || letter.starts_with('\\') && letter.len() <= 4;
        let after =
            rest[1..].trim_start_matches(|it: char| it.is_ascii_digit()).strip_prefix(']')?;
        is_letter.then(|| (letter.to_owned(), after.is_empty() && rest == "*]"))
    };
    let mut sets = options.operands.clone();
    for (index, set) in sets.iter_mut().enumerate() {
        let starts = set.match_indices('[').filter(|(at, _)| !set[..*at].ends_with('\\'));
        match starts.filter_map(|(at, _)| Some((at, repeat(&set[at + 1..])?))).next() {
            Some((at, (letter, true))) if index == 1 => set.replace_range(at.., &letter),
            Some(_) => {
                return Err(unsupported(
                    "[x*] is supported only at the end of the second set, without a count",
                ));
            }
            None => {}
        }
    }
    Ok([options.short_forms(), vec!["--".to_owned()], sets].concat())
}

pub async fn print(call: &Context<'_>, line: String) -> io::Result<i32> {
    call.io().fd(1).write(format!("{line}\n").as_bytes()).await.map(|()| 0)
}

/// The number and name of the user. A task owns all its files, as root does, until `gosu` sets `USER`.
pub fn user(env: &HashMap<String, String>) -> (String, String) {
    match env.get("USER").map_or("", String::as_str) {
        "" | "0" | "root" => ("0".to_owned(), "root".to_owned()),
        name if name.parse::<u32>().is_ok() => (name.to_owned(), name.to_owned()),
        name => (FIRST_USER.to_owned(), name.to_owned()),
    }
}

async fn id(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let (number, name) = user(call.env);
    if let Some(other) = options.operands.iter().find(|other| **other != name) {
        return Err(io::Error::other(format!("'{other}': no such user")));
    }
    let fields = u8::from(options.has("u")) + u8::from(options.has("g"));
    let line = match (fields, options.has("n")) {
        (1, true) => name,
        (1, false) => number,
        (0, false) => ["uid", "gid", "groups"].map(|it| format!("{it}={number}({name})")).join(" "),
        _ => return Err(io::Error::other("choose either -u or -g")),
    };
    print(call, line).await
}

async fn hostname(call: &Context<'_>, options: Options) -> io::Result<i32> {
    if !options.operands.is_empty() {
        return Err(usage("a task cannot change its name"));
    }
    print(call, host_name()).await
}

/// As in Python and JavaScript.
pub fn host_name() -> String {
    std::env::var("HOSTNAME").unwrap_or_else(|_| "localhost".to_owned())
}
