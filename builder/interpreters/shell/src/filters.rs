//! The utilities that bashkit runs only on whole files, here in bounded memory.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::time::Duration;

use bashkit::builtins::Context;
use bashkit::streams::{CHUNK_BYTES, Fd, HELD_BYTES_MAX, Stream, reason, too_large};

use crate::options::{Options, unsupported, usage};
use crate::paths::resolve;
use crate::{files, reactor, streams};

/// How often `tail -f` looks for more.
const FOLLOW_EVERY: Duration = Duration::from_millis(250);

pub async fn open(call: &Context<'_>, name: &str) -> io::Result<Fd> {
    let path = resolve(call.cwd, name)?;
    if matches!(name, "-" | "/dev/stdin") {
        Ok(call.io().fd(0))
    } else if path.starts_with("/dev/fd") {
        Ok(Stream::of(call.fs.read_file(&path).await.map_err(io::Error::other)?))
    } else {
        Ok(streams::of_file(files::open(&path, File::options().read(true))?, &path))
    }
}

/// Opens a file for output. Standard output is `-`.
pub fn create(call: &Context<'_>, name: &str, appends: bool) -> io::Result<Fd> {
    let path = resolve(call.cwd, name)?;
    match name {
        "-" | "/dev/stdout" => Ok(call.io().fd(1)),
        "/dev/stderr" => Ok(call.io().fd(2)),
        "/dev/null" => Ok(Stream::of(Vec::new())),
        _ => Ok(streams::of_file(files::create(&path, appends)?, &path)),
    }
}

pub async fn complain(call: &Context<'_>, line: String) {
    // The exit code says it too.
    let _ = call.io().fd(2).write(format!("{line}\n").as_bytes()).await;
}

/// The files of a utility, one after the other.
struct Inputs<'a> {
    call: &'a Context<'a>,
    utility: &'static str,
    names: VecDeque<String>,
    /// What precedes the next file's name, if names are shown.
    header: Option<&'static str>,
    code: i32,
}

impl<'a> Inputs<'a> {
    fn new(call: &'a Context<'a>, utility: &'static str, options: &Options) -> Self {
        let mut names = VecDeque::from(options.operands.clone());
        names.extend(names.is_empty().then(|| "-".to_owned()));
        let header = (utility != "cat" && names.len() > 1 && !options.has("q")).then_some("");
        Self { call, utility, names, header, code: 0 }
    }

    async fn next(&mut self) -> io::Result<Option<(String, Fd)>> {
        while let Some(name) = self.names.pop_front() {
            match open(self.call, &name).await {
                Ok(input) => {
                    if let Some(gap) = self.header.as_mut().map(|it| std::mem::replace(it, "\n")) {
                        let shown = if name == "-" { "standard input" } else { name.as_str() };
                        crate::utilities::print(self.call, format!("{gap}==> {shown} <==")).await?;
                    }
                    return Ok(Some((name, input)));
                }
                Err(error) => {
                    complain(self.call, format!("{}: {name}: {}", self.utility, reason(&error)))
                        .await;
                    self.code = 1;
                }
            }
        }
        Ok(None)
    }
}

async fn chunk(input: &Fd) -> io::Result<Option<Vec<u8>>> {
    Ok(Some(input.read().await?).filter(|bytes| !bytes.is_empty()))
}

pub async fn copy(input: &Fd, output: &Fd) -> io::Result<()> {
    while let Some(bytes) = chunk(input).await? {
        output.write(&bytes).await?;
    }
    Ok(())
}

pub async fn cat(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let (mut inputs, output) = (Inputs::new(call, "cat", &options), call.io().fd(1));
    let (mut number, mut starts_line) = (0, true);
    while let Some((name, input)) = inputs.next().await? {
        if files::is_own_output(input.device.path(), output.device.path()) {
            complain(call, format!("cat: {name}: input file is output file")).await;
            inputs.code = 1;
            continue;
        } else if !options.has("n") {
            copy(&input, &output).await?;
            continue;
        }
        while let Some(bytes) = chunk(&input).await? {
            let mut numbered = Vec::new();
            for line in bytes.split_inclusive(|byte| *byte == b'\n') {
                if std::mem::replace(&mut starts_line, line.ends_with(b"\n")) {
                    number += 1;
                    numbered.extend(format!("{number:>6}\t").bytes());
                }
                numbered.extend_from_slice(line);
            }
            output.write(&numbered).await?;
        }
    }
    Ok(inputs.code)
}

/// The argument of `head` or `tail`.
#[derive(Clone, Copy)]
struct Count {
    number: u64,
    is_bytes: bool,
    /// Whether it has the sign that makes the utility count from the other end.
    is_reversed: bool,
}

impl Count {
    fn of(options: &Options, reversing: char) -> io::Result<Self> {
        let (unit, text) = options.last_of(&["c", "n"]).unwrap_or(("n", "10"));
        let unsigned = text.trim_start_matches(['+', '-']);
        let power = unsigned.chars().last().and_then(|it| "KMG".find(it.to_ascii_uppercase()));
        let digits = &unsigned[..unsigned.len() - usize::from(power.is_some())];
        let number: u64 = digits.parse().map_err(|_| usage(format!("`{text}` is not a count")))?;
        let number = number.saturating_mul(power.map_or(1, |it| 1024 << (10 * it)));
        Ok(Self { number, is_bytes: unit == "c", is_reversed: text.starts_with(reversing) })
    }

    /// Copies that much from the start, and leaves the rest unread.
    async fn copy_first(mut self, input: &Fd, output: &Fd) -> io::Result<()> {
        while self.number > 0
            && let Some(bytes) = chunk(input).await?
        {
            let mut end = self.number.min(bytes.len() as u64) as usize;
            if self.is_bytes {
                self.number -= end as u64;
            } else {
                let lines = bytes.split_inclusive(|byte| *byte == b'\n').take(end);
                self.number -= lines.clone().filter(|line| line.ends_with(b"\n")).count() as u64;
                end = lines.map(<[u8]>::len).sum();
            }
            input.unread(&bytes[end..]);
            output.write(&bytes[..end]).await?;
        }
        Ok(())
    }

    /// Returns that much from the end, and writes all before it to `output`.
    async fn keep_last(self, input: &Fd, output: &Fd) -> io::Result<Vec<u8>> {
        let (mut last, number) = (Vec::new(), usize::try_from(self.number).unwrap_or(usize::MAX));
        while let Some(bytes) = chunk(input).await? {
            last.extend_from_slice(&bytes);
            let lines = last.split_inclusive(|byte| *byte == b'\n').rev().take(number);
            let length = if self.is_bytes { number } else { lines.map(<[u8]>::len).sum() };
            let kept = last.split_off(last.len().saturating_sub(length));
            output.write(&std::mem::replace(&mut last, kept)).await?;
            if last.len() > HELD_BYTES_MAX {
                return Err(too_large());
            }
        }
        Ok(last)
    }
}

pub async fn head(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let (mut inputs, count) = (Inputs::new(call, "head", &options), Count::of(&options, '-')?);
    while let Some((_, input)) = inputs.next().await? {
        match count.is_reversed {
            true => drop(count.keep_last(&input, &call.io().fd(1)).await?),
            false => count.copy_first(&input, &call.io().fd(1)).await?,
        }
    }
    Ok(inputs.code)
}

pub async fn tail(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let (mut inputs, count) = (Inputs::new(call, "tail", &options), Count::of(&options, '+')?);
    let (output, nowhere) = (call.io().fd(1), Stream::of(Vec::new()));
    if options.has("f") && options.operands.len() > 1 {
        return Err(unsupported("-f follows only one file"));
    }
    while let Some((name, input)) = inputs.next().await? {
        if count.is_reversed {
            let skipped = Count { number: count.number.saturating_sub(1), ..count };
            skipped.copy_first(&input, &nowhere).await?;
            copy(&input, &output).await?;
        } else {
            output.write(&count.keep_last(&input, &nowhere).await?).await?;
        }
        if options.has("f") && name != "-" {
            follow(&resolve(call.cwd, &name)?, &input, &output).await?;
        }
    }
    Ok(inputs.code)
}

/// Copies what is added to a file, and starts again if the file shrinks.
async fn follow(path: &std::path::Path, input: &Fd, output: &Fd) -> io::Result<()> {
    let (mut input, mut size) = (input.clone(), 0);
    loop {
        copy(&input, output).await?;
        reactor::sleep(FOLLOW_EVERY).await;
        if let Ok(mut file) = File::open(path) {
            let now = file.metadata()?.len();
            if now < std::mem::replace(&mut size, now) {
                file.seek(SeekFrom::Start(0))?;
                input = streams::of_file(file, path);
            }
        }
    }
}

pub async fn tee(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let (input, mut code) = (call.io().fd(0), 0);
    let mut outputs = vec![("standard output", call.io().fd(1))];
    for name in &options.operands {
        let path = if name == "-" { "./-" } else { name.as_str() };
        match create(call, path, options.has("a")) {
            Ok(output) => outputs.push((name, output)),
            Err(error) => {
                complain(call, format!("tee: {name}: {}", reason(&error))).await;
                code = 1;
            }
        }
    }
    while !outputs.is_empty()
        && let Some(bytes) = chunk(&input).await?
    {
        // The others get all the input, even if one disk is full.
        for (name, output) in std::mem::take(&mut outputs) {
            match output.write(&bytes).await {
                Ok(()) => outputs.push((name, output)),
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Err(error),
                Err(error) => {
                    complain(call, format!("tee: {name}: {}", reason(&error))).await;
                    code = 1;
                }
            }
        }
    }
    Ok(code)
}

pub async fn yes(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let text =
        if options.operands.is_empty() { "y".to_owned() } else { options.operands.join(" ") };
    let lines = format!("{text}\n").repeat(CHUNK_BYTES.div_ceil(text.len() + 1));
    loop {
        call.io().fd(1).write(lines.as_bytes()).await?;
        reactor::sleep(Duration::ZERO).await;
    }
}

/// The name of the variable after a `$`, and the length of the reference.
fn reference(text: &[u8]) -> Option<(&str, usize)> {
    let braces = usize::from(text.starts_with(b"{"));
    let length = text[braces..].iter().take_while(|it| it.is_ascii_alphanumeric() || **it == b'_');
    let name = str::from_utf8(&text[braces..braces + length.count()]).ok()?;
    let is_closed = braces == 0 || text.get(name.len() + 1) == Some(&b'}');
    let is_name = name.starts_with(|first: char| !first.is_ascii_digit());
    (is_closed && is_name).then_some((name, name.len() + 2 * braces))
}

pub async fn envsubst(call: &Context<'_>, options: Options) -> io::Result<i32> {
    let listed = options.operands.iter().flat_map(|format| format.split('$').skip(1));
    let listed = Vec::from_iter(listed.filter_map(|part| Some(reference(part.as_bytes())?.0)));
    let text = call.io().fd(0).take(|_| None).await?;
    let mut parts = text.split(|byte| *byte == b'$');
    let mut result = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        match reference(part).filter(|it| options.operands.is_empty() || listed.contains(&it.0)) {
            Some((name, length)) => {
                result.extend(call.env.get(name).into_iter().flat_map(|value| value.bytes()));
                result.extend_from_slice(&part[length..]);
            }
            None => result.extend([b"$", part].concat()),
        }
    }
    call.io().fd(1).write(&result).await.map(|()| 0)
}
