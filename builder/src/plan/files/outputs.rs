//! Tells the git-ignored files that belong to one machine from those that a build produced.
//!
//! | git ignores | it is |
//! |---|---|
//! | a file that is committed anyway | a source |
//! | all of the site's directory, or of one with a name such as `dist` or `vendor` | output |
//! | a script, unless its name suggests settings | output |
//! | a page, a style sheet or another compiled file | output |
//! | any other file or directory | local |

use std::path::Path;

use crate::diagnostics::Origin;
use crate::facts::{Facts, Kind};

const OUTPUT_DIRECTORIES: [&str; 15] = [
    "_site",
    "assets",
    "bower_components",
    "build",
    "css",
    "dist",
    "gen",
    "generated",
    "js",
    "lib",
    "out",
    "public",
    "static",
    "staticfiles",
    "vendor",
];
const OUTPUT_EXTENSIONS: [&str; 5] = ["css", "html", "map", "mo", "wasm"];
const SCRIPT_EXTENSIONS: [&str; 5] = ["cjs", "js", "mjs", "py", "ts"];
/// They end a word of the name, as in `apiKeys.js` but not `keyboard.js`.
const SETTINGS_WORDS: [&str; 13] = [
    "conf",
    "config",
    "configuration",
    "credential",
    "env",
    "environment",
    "key",
    "local",
    "password",
    "private",
    "secret",
    "setting",
    "token",
];

/// The rule by which git ignores `path`, if it is not output. `root` is the directory that goes into
/// the image. `is_wanted` can keep an ignored path with all that it contains.
pub(super) fn local_rule<'a>(
    facts: &'a Facts,
    root: &Path,
    path: &Path,
    is_wanted: impl Fn(&Path) -> bool,
) -> Option<&'a Origin> {
    let rule = |path: &Path| facts.entry(path)?.ignored.as_ref();
    let own = rule(path).filter(|_| facts.entry(path).is_some_and(|entry| !entry.is_tracked))?;
    let is_kept = path.ancestors().any(|part| {
        let is_output = part == root || OUTPUT_DIRECTORIES.iter().any(|name| part.ends_with(name));
        let kind = facts.entry(part).map(|entry| &entry.kind);
        (is_output && matches!(kind, Some(Kind::Directory { ignores_all: true, .. })))
            || (rule(part).is_some() && is_wanted(part))
    });
    // A directory such as `coverage` is not kept for its pages.
    let is_alone = facts.has_file(path) && path.parent().and_then(rule).is_none();
    let is_output = is_kept || (is_alone && is_compiled(path));
    (!is_output).then_some(own)
}

fn is_compiled(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let (stem, extension) = name.rsplit_once('.').unwrap_or_default();
    let is_settings = stem.split(|it: char| !it.is_alphabetic()).any(|word| {
        SETTINGS_WORDS.iter().any(|ending| word.trim_end_matches('s').ends_with(ending))
    });
    OUTPUT_EXTENSIONS.contains(&extension)
        || (SCRIPT_EXTENSIONS.contains(&extension) && !is_settings)
}
