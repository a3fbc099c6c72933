//! `chmod`.

use std::io;
use std::path::Path;

use bashkit::builtins::Context;

use crate::entries::for_each;
use crate::options::Options;
use crate::{files, paths};

const OPERATORS: [char; 3] = ['+', '-', '='];

pub async fn chmod(call: &Context<'_>) -> io::Result<i32> {
    // A mode such as `-w` looks like an option.
    let is_mode = |arg: &String| {
        arg.strip_prefix('-').is_some_and(|it| it.starts_with(|it| "rwxXstugo".contains(it)))
    };
    let mut args = call.args.to_vec();
    let dashed = args.iter().take_while(|it| *it != "--").position(is_mode);
    let dashed = dashed.map(|at| args.remove(at));
    let options = Options::parse("R|recursive", &args)?;
    let (text, operands) = match (&dashed, options.operands.split_first()) {
        (Some(text), _) => (text, &options.operands[..]),
        (None, found) => found.ok_or_else(|| io::Error::other("missing operand"))?,
    };
    if apply(text, 0, false, 0).is_none() {
        let fix = "write it like 644, u+x or go=rX";
        return Err(io::Error::other(format!("invalid mode: '{text}'; {fix}")));
    }
    let change = Change { text, is_recursive: options.has("R"), is_dashed: dashed.is_some() };
    for_each(call, "chmod", operands, |name| {
        change.make(&paths::resolve(call.cwd, name)?).map(|()| String::new())
    })
    .await
}

struct Change<'a> {
    text: &'a str,
    is_recursive: bool,
    /// For such a mode, GNU's fails if the umask has kept a bit.
    is_dashed: bool,
}

impl Change<'_> {
    /// Changes all that it can, and returns the first failure.
    fn make(&self, path: &Path) -> io::Result<()> {
        let found = files::stat(path)?;
        let is_directory = found.file_type.is_dir();
        let with = |mask| apply(self.text, found.mode, is_directory, mask).unwrap_or(found.mode);
        let mode = with(files::UMASK.get());
        let mut result = files::set_mode(path, mode);
        if self.is_dashed && mode & !with(0) != 0 {
            let why = format!("the umask leaves the mode {mode:o}; write a{}", self.text);
            result = result.and(Err(io::Error::other(why)));
        }
        if self.is_recursive && is_directory {
            let children = files::names(path)?.into_iter().map(|name| path.join(name));
            for child in children.filter(|it| !it.is_symlink()) {
                result = result.and(self.make(&child));
            }
        }
        result
    }
}

fn octal(text: &str) -> Option<u32> {
    let is_plain = text.bytes().all(|it| it.is_ascii_digit());
    u32::from_str_radix(text, 8).ok().filter(|it| is_plain && *it <= 0o7777).map(|it| it & 0o777)
}

/// The mode after the change `text`, unless that is invalid. A task's files have no set-ID or sticky bits.
fn apply(text: &str, mut mode: u32, is_directory: bool, umask: u32) -> Option<u32> {
    if let Some(mode) = octal(text) {
        return Some(mode);
    }
    for clause in text.split(',') {
        let (users, actions) = clause.split_at(clause.find(OPERATORS)?);
        let named = users.chars().try_fold(0, |bits, user| {
            Some(bits | [0o700, 0o070, 0o007, 0o777]["ugoa".find(user)?])
        })?;
        for (operator, letters) in actions.matches(OPERATORS).zip(actions.split(OPERATORS).skip(1))
        {
            let bits = match (named, octal(letters)) {
                (0, Some(bits)) => bits,
                (0, None) => permissions(letters, mode, is_directory)? & !umask,
                _ => permissions(letters, mode, is_directory)? & named,
            };
            mode = match operator {
                "+" => mode | bits,
                "-" => mode & !bits,
                _ if named == 0 => bits,
                _ => (mode & !named) | bits,
            };
        }
    }
    Some(mode)
}

/// The bits that `letters` mean for all users.
fn permissions(letters: &str, mode: u32, is_directory: bool) -> Option<u32> {
    if let Some(shift) = ["o", "g", "u"].iter().position(|it| *it == letters) {
        return Some(((mode >> (3 * shift)) & 0o7) * 0o111);
    }
    letters.chars().try_fold(0, |bits, letter| match letter {
        'r' => Some(bits | 0o444),
        'w' => Some(bits | 0o222),
        'x' => Some(bits | 0o111),
        'X' if is_directory || mode & 0o111 != 0 => Some(bits | 0o111),
        'X' | 's' | 't' => Some(bits),
        _ => None,
    })
}
