//! Docker Swarm's walk-throughs against a real node: the same commands, states, history rows,
//! messages and exit codes, with components in place of container images.
//!
//! A scenario is a file in `transcripts/`, read from top to bottom:
//!
//! line | meaning
//! --- | ---
//! `# text` | for the reader; after `# Departures:` comes each difference to Docker and its reason
//! `load GUEST TAG` | puts a guest into the node's store
//! `$ skep ...` | runs the client once; words are split at blanks, `'...'` is one word
//! `$? skep ...` | runs the client until it says and does what is expected
//! `! text` | a line of standard error, after the lines of standard output
//! `= CODE` | ends a step: the exit code
//!
//! Both sides are normalized before comparison. IDs become `<id>`, times `<ago>`, digests are
//! truncated, and columns are three spaces apart. Only timing-independent progress remains: the
//! first and full counts, without intermediate ones or transient slot errors. `<any>` in an
//! expected line matches any text.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use skep_tests::transcript::{fits, folded, masked, squeezed};
use skep_tests::{Daemon, Finished, Setup, repository, wait_for};

macro_rules! scenarios {
    ($($test:ident: $file:literal,)*) => {
        $(
            #[test]
            fn $test() -> Result<()> {
                play($file)
            }
        )*

        /// A file that no test runs proves nothing.
        #[test]
        fn every_scenario_is_played() -> Result<()> {
            let mut files: Vec<String> = Vec::new();
            for entry in fs::read_dir(dir())? {
                files.push(entry?.file_name().to_string_lossy().into_owned());
            }
            files.sort();
            let mut played = vec![$(format!("{}.txt", $file)),*];
            played.sort();
            assert_eq!(files, played);
            Ok(())
        }
    };
}

scenarios! {
    services_are_scaled_as_in_swarm: "scale",
    an_update_and_its_rollback_go_as_in_swarm: "update",
    a_failing_update_pauses_as_in_swarm: "update-pause",
    a_failing_update_rolls_back_as_in_swarm: "update-rollback",
    a_failing_update_goes_on_if_told_so_as_in_swarm: "update-continue",
    restart_conditions_are_kept_as_in_swarm: "restart",
    global_services_and_tasks_that_fit_nowhere_are_shown_as_in_swarm: "global",
    jobs_run_to_completion_as_in_swarm: "jobs",
    a_drained_node_comes_back_as_in_swarm: "drain",
    former_specs_are_listed_and_restored: "history",
    the_history_limit_holds_as_in_swarm: "history-limit",
    networks_are_made_shown_and_removed_as_in_swarm: "networks",
}

fn dir() -> PathBuf {
    repository().join("tests/tests/transcripts")
}

/// An action and its expected result.
#[derive(Debug)]
enum Step {
    Load { guest: String, tag: String },
    Run { line: usize, words: Vec<String>, how: How, expected: Said },
}

/// How often a command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum How {
    Once,
    /// Until its output matches, since the cluster converges asynchronously.
    Until,
}

/// A command's result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Said {
    out: Vec<String>,
    err: Vec<String>,
    code: i32,
}

fn play(name: &str) -> Result<()> {
    let file = dir().join(format!("{name}.txt"));
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let steps = parse(&text).with_context(|| file.display().to_string())?;
    let args = ["--node-name", "node1"].map(str::to_owned).to_vec();
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    for step in &steps {
        match step {
            Step::Load { guest, tag } => daemon.load(guest, tag)?,
            Step::Run { line, words, how, expected } => {
                run(&daemon, words, *how, expected)
                    .with_context(|| format!("{}:{line}: {}", file.display(), words.join(" ")))?;
            }
        }
    }
    Ok(())
}

fn run(daemon: &Daemon, words: &[String], how: How, expected: &Said) -> Result<()> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match how {
        How::Once => {
            let said = normal(&daemon.skep(&words)?);
            ensure!(
                matches(expected, &said),
                "expected:\n{}said:\n{}",
                shown(expected),
                shown(&said)
            );
        }
        How::Until => {
            let look = || Ok(normal(&daemon.skep(&words)?));
            wait_for(&format!("this:\n{}", shown(expected)), look, |said| matches(expected, said))?;
        }
    }
    Ok(())
}

fn shown(said: &Said) -> String {
    let err = said.err.iter().map(|line| format!("! {line}"));
    let lines: Vec<String> = said.out.iter().cloned().chain(err).collect();
    format!("{}\n= {}\n", lines.join("\n"), said.code)
}

fn matches(expected: &Said, said: &Said) -> bool {
    let all = |expected: &[String], said: &[String]| {
        let same = expected.len() == said.len();
        same && expected.iter().zip(said).all(|(wanted, line)| fits(wanted, line))
    };
    expected.code == said.code && all(&expected.out, &said.out) && all(&expected.err, &said.err)
}

fn parse(text: &str) -> Result<Vec<Step>> {
    ensure!(text.contains("\n# Departures:"), "a scenario lists its departures, or says `none`");
    let mut steps = Vec::new();
    let mut open: Option<(usize, Vec<String>, How, Said)> = None;
    for (at, line) in text.lines().enumerate().map(|(at, line)| (at + 1, line.trim_end())) {
        if let Some((number, words, how, mut said)) = open.take() {
            if let Some(code) = line.strip_prefix("= ") {
                said.code = code.parse().with_context(|| format!("line {at}"))?;
                said.out = folded(said.out);
                steps.push(Step::Run { line: number, words, how, expected: said });
                continue;
            }
            match line.strip_prefix('!') {
                Some(err) => said.err.push(squeezed(err.strip_prefix(' ').unwrap_or(err))),
                None => said.out.push(squeezed(line)),
            }
            open = Some((number, words, how, said));
        } else if let Some(command) = line.strip_prefix("$? skep ") {
            open = Some((at, split(command)?, How::Until, Said::default()));
        } else if let Some(command) = line.strip_prefix("$ skep ") {
            open = Some((at, split(command)?, How::Once, Said::default()));
        } else if let Some(what) = line.strip_prefix("load ") {
            let (guest, tag) = what.split_once(' ').with_context(|| format!("line {at}"))?;
            steps.push(Step::Load { guest: guest.to_owned(), tag: tag.to_owned() });
        } else if !line.is_empty() && !line.starts_with('#') {
            bail!("line {at} is nothing: {line}");
        }
    }
    ensure!(open.is_none(), "the last step has no `= CODE`");
    Ok(steps)
}

/// Splits at spaces, except inside `'...'`.
fn split(command: &str) -> Result<Vec<String>> {
    let (mut words, mut word, mut quoted) = (Vec::new(), None::<String>, false);
    for letter in command.chars() {
        match letter {
            '\'' => {
                quoted = !quoted;
                word.get_or_insert_default();
            }
            ' ' if !quoted => words.extend(word.take()),
            letter => word.get_or_insert_default().push(letter),
        }
    }
    ensure!(!quoted, "a quote is open: {command}");
    words.extend(word);
    Ok(words)
}

/// A command's normalized output.
fn normal(finished: &Finished) -> Said {
    let lines =
        |text: &str| -> Vec<String> { text.lines().map(|line| squeezed(&masked(line))).collect() };
    Said { out: folded(lines(&finished.stdout)), err: lines(&finished.stderr), code: finished.code }
}

#[test]
fn a_scenario_is_read_step_by_step() -> Result<()> {
    let text = "# x\n# Departures: none\nload echo echo:1\n$? skep service ls --format 'a b'\n\
                one   two\n! three\n= 1\n";
    let steps = parse(text)?;
    let [Step::Load { .. }, Step::Run { words, how: How::Until, expected, .. }] = &steps[..] else {
        bail!("{steps:?}");
    };
    assert_eq!(words[..], ["service", "ls", "--format", "a b"]);
    let said = Said { out: vec!["one   two".into()], err: vec!["three".into()], code: 1 };
    assert_eq!(*expected, said);
    assert!(parse("$ skep x\n# Departures: none\n= 0").is_err() || parse("x").is_err());
    Ok(())
}
