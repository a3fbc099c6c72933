//! Reads `_headers`: lines with a path, each followed by the lines that apply to it.
//!
//! | line | effect |
//! |---|---|
//! | `Name: value`, `! Name` | sets or removes a header |
//! | `Basic-Auth: user:password ...` | the path needs one of these logins |
//! | anything else that looks like `Basic-Auth` | the path is closed |
//! | not understood, and possibly a path | ends the block; a password after it covers the whole site |

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;

use super::pattern::{Source, protected_path, split_url};
use super::{Budget, NOT_TEXT, Problem, Request, SiteRules, UNREADABLE, lines, text_of};
use crate::edit_distance;

/// Begins a password that is stored as `PREFIXSALT$HASH`.
pub const HASH_PREFIX: &str = "$pbkdf2-sha256$";
/// The iterations of PBKDF2 in such a hash. A visitor's first request waits for them.
pub const HASH_ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).expect("it is not zero");
/// The logins of a file. Building its image hashes each one.
const USERS_MAX: usize = 100;
/// The length of a user's name or password, as for routes.
const LOGIN_BYTES_MAX: usize = 255;
/// What the server derives from the content and the connection.
const RESERVED: [&str; 13] = [
    "accept-ranges",
    "connection",
    "content-length",
    "content-range",
    "date",
    "etag",
    "keep-alive",
    "location",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

const CLOSED: Problem = "the line is not `Basic-Auth: USER:PASSWORD`, with at most 100 users in the \
                         file and no space in a password, so it admits no user; correct it";
const WHOLE_SITE: Problem = "no valid path precedes the line, so it protects the whole site; put a \
                             path such as `/staff/*` on the line above";
const WIDER: Problem = "the path above has a special character, so the line protects every path \
                        that begins like it; percent-encode that character, or write one path per block";

/// A login of a protected path.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// The user's name.
    pub name: String,
    /// A hash after [`HASH_PREFIX`], or the password itself in an image of Skep 0.4.0.
    pub password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) struct Block {
    source: Source,
    /// Without a value, the header is removed.
    headers: Vec<(String, Option<String>)>,
}

enum Line<'a> {
    Path(&'a str),
    Header(&'a str, Option<&'a str>),
    /// No users if it is invalid. A path on the same line is invalid too.
    Auth(Option<&'a str>, Vec<User>),
    /// Not understood, but indented like a header and unlike a path.
    Stray,
    Unknown,
}

/// The block that is being read.
struct Open<'a> {
    number: usize,
    path: &'a str,
    block: Result<Block, Problem>,
    /// Whether the path is within the limits.
    is_counted: bool,
    has_lines: bool,
}

impl Block {
    pub(super) fn apply<'a>(
        &'a self,
        request: &Request<'_>,
        paths: &[String],
        headers: &mut BTreeMap<&'a str, Vec<String>>,
    ) {
        let Some(captures) = paths.iter().find_map(|path| self.source.find(request, path)) else {
            return;
        };
        for (name, value) in &self.headers {
            let values = headers.entry(name).or_default();
            match value {
                Some(value) => values.push(captures.fill(value)),
                None => values.clear(),
            }
        }
    }
}

pub(super) fn read(
    text: &str,
    rules: &mut SiteRules,
    note: &mut dyn FnMut(usize, Option<Problem>),
) {
    let (mut budget, mut room, mut open) = (Budget::default(), USERS_MAX, None::<Open<'_>>);
    for (number, line) in lines(text) {
        let problem = match classify(line, &mut room) {
            Line::Path(path) => {
                close(open.replace(Open::new(number, path, &mut budget)), rules, note);
                continue;
            }
            Line::Auth(Some(path), _) => {
                close(open.take(), rules, note);
                protect(Some(&mut Open::new(number, path, &mut budget)), Vec::new(), rules)
            }
            Line::Auth(None, users) => protect(open.as_mut(), users, rules),
            Line::Header(name, value) => {
                budget.charge(line).and_then(|()| add(open.as_mut(), name, value)).err()
            }
            unknown => {
                if matches!(unknown, Line::Unknown) {
                    close(open.take(), rules, note);
                }
                Some(match line.contains(UNREADABLE) {
                    true => NOT_TEXT,
                    false => {
                        "the line is ignored; write a path such as `/docs/*`, a header as \
                         `Name: value`, or `! Name`"
                    }
                })
            }
        };
        note(number, problem);
    }
    close(open, rules, note);
}

/// The text of a `_headers` file with the same effect and line numbers, and no password. `hash` gets
/// each user whose password is not hashed yet.
pub fn seal(bytes: &[u8], hash: impl Fn(&User) -> String) -> String {
    let mut room = USERS_MAX;
    let login = |user: &User| match user.password.starts_with(HASH_PREFIX) {
        true => format!(" {}:{}", user.name, user.password),
        false => format!(" {}:{}", user.name, hash(user)),
    };
    let mut seal_line = |line: &str| {
        if line.trim().is_empty() || line.trim().starts_with('#') {
            return format!("{}\n", &line[..mention(line).map_or(line.len(), |(_, end)| end)]);
        }
        match classify(line, &mut room) {
            Line::Auth(path, users) => {
                let users = String::from_iter(users.iter().map(login));
                format!("{}  Basic-Auth:{users}\n", path.unwrap_or_default())
            }
            Line::Path(path) if mention(&line.trim()[path.len()..]).is_some() => {
                format!("{path}\n")
            }
            _ => format!("{line}\n"),
        }
    };
    text_of(bytes).lines().map(&mut seal_line).collect()
}

impl<'a> Open<'a> {
    fn new(number: usize, path: &'a str, budget: &mut Budget) -> Self {
        let counted = budget.charge(path);
        let source = counted.and_then(|()| Source::parse(path));
        let block = source.map(|source| Block { source, headers: Vec::new() });
        Self { number, path, block, is_counted: counted.is_ok(), has_lines: false }
    }
}

fn close(
    open: Option<Open<'_>>,
    rules: &mut SiteRules,
    note: &mut dyn FnMut(usize, Option<Problem>),
) {
    let Some(Open { number, block, has_lines, .. }) = open else { return };
    let unused =
        "the path has no effect, because no header follows it; give each path its own lines";
    note(number, block.as_ref().err().copied().or((!has_lines).then_some(unused)));
    rules.blocks.extend(block.ok().filter(|block| !block.headers.is_empty()));
}

fn add(open: Option<&mut Open<'_>>, name: &str, value: Option<&str>) -> Result<(), Problem> {
    let Some(Open { block: Ok(block), has_lines, .. }) = open else {
        return Err("the line is ignored; put a valid path such as `/*` above it");
    };
    *has_lines = true;
    let name = name.to_ascii_lowercase();
    if RESERVED.contains(&name.as_str()) {
        return Err("the line is ignored, because the server controls this header; remove it");
    }
    if is_like_auth(&name) {
        return Err("a password cannot be removed, so the path stays protected; protect only \
                    the other paths");
    }
    block.headers.push((name, value.map(str::to_owned)));
    Ok(())
}

fn protect(
    open: Option<&mut Open<'_>>,
    users: Vec<User>,
    rules: &mut SiteRules,
) -> Option<Problem> {
    let path = open.filter(|open| open.is_counted).map(|open| {
        open.has_lines = true;
        protected_path(open.path)
    });
    let (path, problem) = match path {
        Some(Ok(path)) => (path, None),
        Some(Err(path)) if path != "/*" => (path, Some(WIDER)),
        _ => ("/*".to_owned(), Some(WHOLE_SITE)),
    };
    let problem =
        users.is_empty().then_some(CLOSED).filter(|_| problem != Some(WHOLE_SITE)).or(problem);
    rules.protect(&path, users);
    problem
}

/// `room` is how many more users the file may have.
fn classify<'a>(whole: &'a str, room: &mut usize) -> Line<'a> {
    let line = whole.trim();
    let is_indented = whole.starts_with(char::is_whitespace);
    if split_url(line).is_some() {
        let (first, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        return match (mention(rest), rest.trim_start().starts_with('#')) {
            (_, true) => Line::Path(first),
            (Some((start, _)), _) => {
                Line::Auth(Some(line[..line.len() - rest.len() + start].trim_end()), Vec::new())
            }
            (None, _) => Line::Path(line),
        };
    }
    if let Some(name) = line.strip_prefix('!').map(str::trim).filter(|name| is_name(name)) {
        return Line::Header(name, None);
    }
    let header = line.split_once(':').filter(|(name, _)| is_name(name.trim_end()));
    match header.map(|(name, value)| (name.trim_end(), value)) {
        Some((name, value)) if name.eq_ignore_ascii_case("basic-auth") => {
            let users = users(value).filter(|users| users.len() <= *room).unwrap_or_default();
            *room -= users.len();
            Line::Auth(None, users)
        }
        Some((name, _)) if is_like_auth(name) => Line::Auth(None, Vec::new()),
        // `example.com:8080/staff/*` is not a header.
        Some((name, value)) if is_indented || !(name.contains('.') || value.starts_with('/')) => {
            Line::Header(name, Some(value.trim()))
        }
        _ if mention(line).is_some() => Line::Auth(None, Vec::new()),
        _ => match line.split_once(char::is_whitespace) {
            Some((first, _)) if is_indented && is_name(first) && !line.contains('/') => Line::Stray,
            _ => Line::Unknown,
        },
    }
}

fn users(value: &str) -> Option<Vec<User>> {
    let user = |word: &str| {
        let (name, password) = word.split_once(':')?;
        let is_valid = !name.is_empty() && !password.is_empty() && !word.contains(UNREADABLE);
        (is_valid && name.len().max(password.len()) <= LOGIN_BYTES_MAX)
            .then(|| User { name: name.to_owned(), password: password.to_owned() })
    };
    let words = value.split_whitespace().take_while(|word| !word.starts_with('#'));
    words.take(USERS_MAX + 1).map(user).collect()
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Whether a header's name may be a misspelling of `Basic-Auth`. Sending it would publish a password.
fn is_like_auth(name: &str) -> bool {
    let letters = name.chars().filter(char::is_ascii_alphabetic).take(32);
    let letters = String::from_iter(letters).to_ascii_lowercase();
    letters.contains("basicauth") || edit_distance(&letters, "basicauth") <= 2
}

/// Where a line has `Basic-Auth`, in any case and with any one character or none between the words.
fn mention(line: &str) -> Option<(usize, usize)> {
    let lower = line.to_ascii_lowercase();
    lower.match_indices("basic").find_map(|(start, word)| {
        let rest = &lower[start + word.len()..];
        let skipped = rest.strip_prefix(|_: char| true).unwrap_or_default();
        let after = rest.strip_prefix("auth").or_else(|| skipped.strip_prefix("auth"))?;
        Some((start, line.len() - after.len()))
    })
}
