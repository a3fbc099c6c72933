//! The scripts of package.json that a package manager runs when it installs the project's packages.
//!
//! | they | an app's packages are installed |
//! |---|---|
//! | patch packages or generate code in them, also through another script | in the project, with the scripts |
//! | only set up tools for development | in the cache, without them |
//! | do anything else | the same, once the user has accepted that |

use crate::facts::Facts;

const EVENTS: [&str; 9] = [
    "pnpm:devPreinstall",
    "preinstall",
    "install",
    "postinstall",
    "prepublish",
    "preprepare",
    "prepare",
    "postprepare",
    "dependencies",
];
/// A command or a program that changes packages has one of these.
const WRITING_WORDS: [&str; 4] = ["patch", "prisma generate", "git apply", "node_modules/"];
/// These have no effect on what an app loads from `node_modules`.
const DEVELOPMENT_TOOLS: [&str; 10] = [
    "echo",
    "exit",
    "husky",
    "is-ci",
    "lefthook",
    "nuxt",
    "only-allow",
    "simple-git-hooks",
    "svelte-kit",
    "true",
];

/// Whether an installation without the scripts would give other packages.
pub(super) fn write_packages(facts: &Facts) -> bool {
    let writes = |text: &str| {
        // Not `dispatch`, and not the path of a tool.
        let text = text.replace("dispatch", "").replace("node_modules/.bin/", "");
        WRITING_WORDS.iter().any(|word| text.contains(word))
    };
    let runs_writer = |word: &str| facts.text(word).is_some_and(|program| writes(&program));
    let commands = commands(facts);
    let is_writing = |command: &&str| writes(command) || words(command).any(runs_writer);
    commands.iter().any(is_writing) || (facts.has_directory("patches") && unknown(facts).is_some())
}

/// The first of the scripts whose effect is not known.
pub(super) fn unknown(facts: &Facts) -> Option<&'static str> {
    let is_known = |part: &str| {
        let mut names = words(part).map(|word| word.rsplit('/').next().unwrap_or(word));
        part.trim().is_empty() || names.any(|name| DEVELOPMENT_TOOLS.contains(&name))
    };
    let is_unknown = |script: &str| !script.split(['&', '|', ';']).all(is_known);
    EVENTS.into_iter().find(|event| facts.package.script(event).is_some_and(is_unknown))
}

/// The commands of those scripts, and of all that they may run, as with `npm run X` or `run-s "X:*"`.
fn commands(facts: &Facts) -> Vec<&str> {
    let mut reached = Vec::from_iter(facts.package.scripts().filter(|it| EVENTS.contains(&it.0)));
    let mut next = 0;
    while let Some(&(_, command)) = reached.get(next) {
        let is_named = |name: &str| {
            let main = name.strip_prefix("pre").or(name.strip_prefix("post")).unwrap_or(name);
            words(command).any(|word| match word.trim_start_matches("npm:").split_once('*') {
                Some((start, _)) => !start.is_empty() && name.starts_with(start),
                None => [name, main].contains(&word.trim_start_matches("npm:")),
            })
        };
        let new = facts.package.scripts().filter(|it| is_named(it.0) && !reached.contains(it));
        let new = Vec::from_iter(new);
        reached.extend(new);
        next += 1;
    }
    reached.into_iter().map(|(_, command)| command).collect()
}

fn words(command: &str) -> impl Iterator<Item = &str> {
    command
        .split(|it: char| it.is_whitespace() || "\"';&|()".contains(it))
        .filter(|it| !it.is_empty())
}
