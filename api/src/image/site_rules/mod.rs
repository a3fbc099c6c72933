//! The rules of a static site, from its `_headers` and `_redirects`, in the syntax of Netlify and
//! Cloudflare Pages. Where those two differ, Netlify's meaning applies.
//!
//! Parsing never fails. A line that cannot be followed is reported and skipped, unless it may be
//! meant to protect something: then it closes all that it may have meant. No report quotes a file.

mod headers;
mod pattern;
mod redirects;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::headers::Block;
pub use self::headers::{HASH_PREFIX, HASH_ROUNDS, User, seal};
use self::pattern::{Budget, Pattern};
pub use self::pattern::{PATH_BYTES_MAX, Request};
pub use self::redirects::Action;
use self::redirects::Redirect;
use crate::{Bytes, OrderBy, decode_text};

/// The file of response headers and passwords.
pub const HEADERS: &str = "_headers";
/// The file of redirects and rewrites.
pub const REDIRECTS: &str = "_redirects";
/// The largest of either file. A task reads it whole, and follows much less.
pub const FILE_MAX: Bytes = Bytes::mib(16);

/// Begins the name of either file in an image. No release serves a name that starts with a dot.
const STORED_PREFIX: &str = ".skep";
/// The suffixes of the compressed copies that bundlers write beside a file.
const COMPRESSED: [&str; 4] = [".gz", ".br", ".zst", ".zstd"];
/// Stands for bytes that are not text.
const UNREADABLE: char = char::REPLACEMENT_CHARACTER;
const NOT_TEXT: &str = "the line is not valid text, and is ignored; save the file as UTF-8";

/// Why a line is not followed as it is written, what happens instead, and the fix.
type Problem = &'static str;

/// A line that is not empty or a comment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RuleLine {
    /// Its number, from 1.
    pub number: usize,
    /// `None` if it applies as it is written.
    pub problem: Option<&'static str>,
}

/// The rules of one site.
#[derive(Debug, Default)]
pub struct SiteRules {
    blocks: Vec<Block>,
    redirects: Vec<Redirect>,
    /// By the text of their patterns, which are in lower case. Without users, a path is closed.
    protections: BTreeMap<String, (Pattern, Vec<User>)>,
}

/// What becomes of each line of the file `name`, a path relative to the site's root.
pub fn explain(name: &str, bytes: &[u8]) -> Vec<RuleLine> {
    let (mut rules, mut report) = (SiteRules::default(), Vec::new());
    let mut note = |number, problem| report.push(RuleLine { number, problem });
    let text = text_of(bytes);
    match name.trim_start_matches("./") {
        HEADERS => headers::read(&text, &mut rules, &mut note),
        REDIRECTS => redirects::read(&text, &mut rules, &mut note),
        _ => {
            let problem = "the file is neither applied nor served; rules belong in `_headers` \
                           and `_redirects` at the site's root";
            lines(&text).for_each(|(number, _)| note(number, Some(problem)));
        }
    }
    report.order_by_key(|line| line.number);
    report
}

/// Whether the file at `path` holds rules or a copy of them, and so must never be served.
pub fn is_rule_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    let name = uncompressed(name.strip_prefix(STORED_PREFIX).unwrap_or(&name));
    name == HEADERS || name == REDIRECTS
}

/// The name that [`HEADERS`] or [`REDIRECTS`] has in an image. Skep 0.4.0 kept the plain name, and a
/// file of that name takes precedence.
pub fn stored_name(name: &str) -> String {
    format!("{STORED_PREFIX}{name}")
}

/// The paths that name `file`, or the file of which it is a compressed copy.
pub fn spellings(file: &str) -> Vec<String> {
    let mut paths = vec![format!("/{file}")];
    let plain = uncompressed(file);
    let page = plain.strip_suffix(".html");
    let directory = page.and_then(|page| page.strip_suffix("index"));
    let directory = directory.filter(|it| it.is_empty() || it.ends_with('/'));
    paths.extend([Some(plain), page, directory].into_iter().flatten().map(|it| format!("/{it}")));
    paths.dedup();
    paths
}

/// The text of a file, with line feeds. A line that cannot be decoded stays unreadable in it.
pub fn text_of(bytes: &[u8]) -> String {
    let decoded = decode_text(bytes).ok().filter(|text| !text.contains('\0'));
    let is_wide = decoded.is_none() && bytes.contains(&0);
    let text = decoded.unwrap_or_else(|| {
        let lossy = String::from_utf8_lossy(bytes).replace('\0', "");
        lossy.replace("\r\n", "\n").replace('\r', "\n")
    });
    let text = text.replace(['\u{b}', '\u{c}', '\u{85}', '\u{2028}', '\u{2029}'], "\n");
    // Joined files have byte order marks within.
    let text = text.replace('\u{feff}', "");
    if !is_wide {
        return text;
    }
    // In an unknown encoding, even the parts that look like ASCII may be something else.
    let mark = |line: &str| match line.trim_start_matches(UNREADABLE).trim() {
        rest if rest.is_empty() || rest.starts_with('#') => format!("{rest}\n"),
        rest => format!("{UNREADABLE}{rest}\n"),
    };
    text.lines().map(mark).collect()
}

impl SiteRules {
    /// The rules in the contents of the two files.
    pub fn parse(headers: &[u8], redirects: &[u8]) -> Self {
        let mut rules = Self::default();
        headers::read(&text_of(headers), &mut rules, &mut |_, _| {});
        redirects::read(&text_of(redirects), &mut rules, &mut |_, _| {});
        rules
    }

    /// Whether no line has any effect.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.redirects.is_empty() && self.protections.is_empty()
    }

    /// Whether a node that ignored the rules would expose something of a site with these files.
    pub fn protects<'a>(&self, mut files: impl Iterator<Item = &'a str>) -> bool {
        let withholding = Vec::from_iter(self.redirects.iter().filter(|rule| rule.withholds()));
        !self.protections.is_empty()
            || files.any(|file| withholding.iter().any(|rule| rule.covers(&spellings(file))))
    }

    /// The users that may read the content that `paths` name, or `None` if it is public. Of several
    /// rules, those with the longest literal text decide. Case and hosts are ignored.
    pub fn users(&self, paths: &[String]) -> Option<Vec<&User>> {
        let paths = Vec::from_iter(paths.iter().map(|path| path.to_lowercase()));
        let applies = |pattern: &Pattern| paths.iter().any(|path| pattern.find(path).is_some());
        let found = Vec::from_iter(self.protections.values().filter(|(it, _)| applies(it)));
        let longest = found.iter().map(|(pattern, _)| pattern.literal_length()).max()?;
        let deciding = found.into_iter().filter(|(it, _)| it.literal_length() == longest);
        Some(deciding.flat_map(|(_, users)| users).collect())
    }

    /// The first rule for a request. If its path names a file or a directory, that is the first
    /// forced one.
    pub fn action(&self, request: &Request<'_>, found: Found) -> Option<Action> {
        let mut rules = self.redirects.iter().filter(|it| it.is_forced || found == Found::Nothing);
        rules.find_map(|rule| rule.action(request, &request.path))
    }

    /// The error that a forced rule puts in the place of `file`, however the request reached it.
    pub fn withheld(&self, request: &Request<'_>, file: &str) -> Option<Action> {
        let paths = spellings(file);
        let forced = self.redirects.iter().filter(|rule| rule.is_forced);
        let mut actions =
            forced.filter_map(|rule| paths.iter().find_map(|path| rule.action(request, path)));
        let first = actions.find(|action| matches!(action, Action::Serve(..)));
        first.filter(|action| !matches!(action, Action::Serve(200, _)))
    }

    /// The values of each header that the rules for any of `paths` set. None means that it is
    /// removed. Names are in lower case.
    pub fn headers(&self, request: &Request<'_>, paths: &[String]) -> BTreeMap<&str, Vec<String>> {
        let mut headers = BTreeMap::new();
        self.blocks.iter().for_each(|block| block.apply(request, paths, &mut headers));
        headers
    }

    fn protect(&mut self, path: &str, users: Vec<User>) {
        let entry = self.protections.entry(path.to_lowercase());
        entry.or_insert_with(|| (Pattern::of_path(path).lowercase(), Vec::new())).1.extend(users);
    }
}

/// Whether a request's path names something in the site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// A file, or a directory with an index.
    Content,
    /// Neither.
    Nothing,
}

/// The lines that are not empty or comments, with their numbers.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_rule = |line: &str| !line.is_empty() && !line.starts_with('#');
    (1..).zip(text.lines()).filter(move |(_, line)| is_rule(line.trim()))
}

fn uncompressed(name: &str) -> &str {
    COMPRESSED.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name)
}
