//! Judges a command that Skep does not run. Only one that is known to leave the app as it is may be skipped without asking.

use std::path::Path;

use super::files::{self, Source};
use super::stage::Stage;
use crate::plan::follow::{self, Command, Usage, is_among};

/// These only read, print, or set up the container's own system.
const HARMLESS: &str = "cat dpkg du echo eslint file flake8 grep head id ldconfig ldd locale-gen mypy printenv printf pylint \
    pytest sha256sum sleep ssh-keyscan stat tail test tree uname update-alternatives which whoami";
/// With one of [`CHECKS`] among their first words, so do these.
const RUNNERS: &str = "bun cargo go make npm pip pnpm poetry python python3 ruff uv yarn";
const CHECKS: &str = "audit check clippy compileall lint pytest test unittest vet";
/// Their last operand is the only file that they change.
const EDITORS: &str = "cp install ln mkdir mv sed tee touch";
/// No task has the container's files in these.
const SYSTEM: &str = "/bin /dev /etc /lib /root /sbin /tmp /usr/bin /usr/lib /usr/local /usr/sbin /usr/share /var/lib /var/log";
const LEFTOVERS: &str = "cache node_modules .pyc .pyo .py[ var/tmp";
/// A stage with only such files has no code yet.
const MANIFESTS: &str = "json lock mod sum toml txt yaml";

/// Whether a container's command works without this step.
pub(super) fn is_dispensable(Command { step, usage, .. }: &Command) -> bool {
    let matters = is_among("envsubst ln nginx rimraf rm sed tee", step.program());
    *usage == Usage::Awaited || (follow::is_routine(step) && !matters)
}

/// Whether a command of `RUN` changes none of the app's files, unless its output is redirected.
pub(super) fn is_harmless(stage: &Stage, Command { step, directory, .. }: &Command) -> bool {
    let (program, words) = (step.program(), step.texts());
    let operands = Vec::from_iter(words.iter().skip(1).copied().filter(|it| !it.starts_with('-')));
    let is_check =
        is_among(RUNNERS, program) && operands.iter().take(2).any(|it| is_among(CHECKS, it));
    let is_tool = is_among("cargo go", program) && operands.first() == Some(&"install");
    let is_file = |it: &&str| {
        !files::matching(&stage.files, &files::absolute(directory, it), true).is_empty()
    };
    let stays_outside = match is_among(EDITORS, program) {
        true => operands.last().is_some_and(|it| is_system(stage, directory, it)),
        false => is_tool || !has_code(stage),
    };
    is_among(HARMLESS, program) || is_check || (stays_outside && !operands.iter().any(is_file))
}

/// Whether an `rm` or a `find` deletes only the system's files, or those that a tool leaves behind.
pub(super) fn only_cleans(stage: &Stage, Command { step, directory, .. }: &Command) -> bool {
    let (words, is_find) = (step.texts(), step.has("find") || step.program() == "find");
    let is_leftover = |it: &str| LEFTOVERS.split(' ').any(|part| it.contains(part));
    let is_outside = |word: &&str| {
        let path = files::absolute(directory, word);
        let own = files::below(&stage.files, &path).filter(|it| *it.1 != Source::Directory).count();
        let inner = path.strip_prefix(&stage.directory).unwrap_or(&path).to_string_lossy();
        (own == 0 && is_leftover(&inner)) || (own <= 1 && is_system(stage, directory, word))
    };
    let rest = words[1..].iter().copied().filter(|it| !is_among("find rm", it));
    let starts = rest.take_while(|it| !is_find || !it.starts_with(['-', '(', '!']));
    let starts = Vec::from_iter(starts.filter(|it| !it.starts_with('-')));
    // Each alternative of `find` must prune, or select leftovers with a test that is not negated.
    let selects = |it: &[&str]| is_among("-name -iname -path -regex", it[0]) && is_leftover(it[1]);
    let cleans = |part: &[&str]| {
        let runs = part.split(|it| is_among("! -not", it)).enumerate();
        let mut tests = runs.flat_map(|(at, run)| run.windows(2).skip(2 * at.min(1)));
        part.ends_with(&["-prune"]) || tests.any(selects)
    };
    (!starts.is_empty() && starts.iter().all(is_outside))
        || (is_find && words.split(|it| *it == "-o").all(cleans))
}

/// Whether the `text` of a `RUN` may redirect some output into the app.
pub(super) fn redirects_into_app(stage: &Stage, text: &str) -> bool {
    // `>&` names a descriptor, and `>=` a version.
    let rests = text.split('>').skip(1).filter(|it| !it.starts_with(['&', '=']));
    let mut targets = rests.filter_map(|it| {
        it.split([' ', '\n', ';', '&', '|', ')', '"', '\'']).find(|it| !it.is_empty())
    });
    targets.any(|it| !is_system(stage, &stage.directory, it))
}

pub(super) fn has_code(stage: &Stage) -> bool {
    let is_manifest =
        |path: &Path| path.extension().is_some_and(|it| is_among(MANIFESTS, &it.to_string_lossy()));
    !stage.outputs.is_empty()
        || stage.files.iter().any(|it| *it.1 != Source::Directory && !is_manifest(it.0))
}

fn is_system(stage: &Stage, directory: &Path, word: &str) -> bool {
    let path = files::absolute(directory, &word.replace('~', "/root"));
    let is_own = stage.directory.parent().is_some() && path.starts_with(&stage.directory);
    let is_package = word.contains("-packages") || word.contains("node_modules");
    !is_own && !is_package && SYSTEM.split(' ').any(|it| path.starts_with(it))
}
