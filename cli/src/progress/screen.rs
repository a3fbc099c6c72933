//! Progress output: updated in place on a terminal, appended elsewhere.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use crate::error::CliResult;
use crate::{escape, out};

/// A line of progress: `1/3: running`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    /// Its key; on a terminal, a later line with this name replaces it.
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) kind: Kind,
}

/// Where a line is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Everywhere, on change.
    Notice,
    /// Terminals only: a transient state, as in Docker.
    Passing,
    /// Removes the named line from a terminal.
    Removed,
}

impl Line {
    pub(crate) fn notice(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self { name: name.into(), text: text.into(), kind: Kind::Notice }
    }

    pub(super) const fn removed(name: String) -> Self {
        Self { name, text: String::new(), kind: Kind::Removed }
    }

    pub(super) fn passing(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self { name: name.into(), text: text.into(), kind: Kind::Passing }
    }
}

/// Where progress is shown.
pub(crate) enum Screen {
    /// Nowhere.
    Quiet,
    /// On a terminal, in place.
    Live { bars: MultiProgress, lines: Vec<(String, ProgressBar)> },
    /// A line when something changed. Docker writes every line again five times a second.
    Plain { last: BTreeMap<String, String> },
}

impl Screen {
    pub(crate) fn new() -> Self {
        if !std::io::stdout().is_terminal() {
            return Self::Plain { last: BTreeMap::new() };
        }
        let bars = MultiProgress::with_draw_target(indicatif::ProgressDrawTarget::stdout());
        Self::Live { bars, lines: Vec::new() }
    }

    /// Shows lines, each replacing the one with its name.
    pub(crate) fn show(&mut self, shown: &[Line]) -> CliResult<()> {
        shown.iter().try_for_each(|line| self.show_one(line))
    }

    fn show_one(&mut self, line: &Line) -> CliResult<()> {
        match self {
            Self::Quiet => Ok(()),
            Self::Live { bars, lines } if line.kind == Kind::Removed => {
                if let Some(at) = lines.iter().position(|(name, _)| *name == line.name) {
                    let (_, bar) = lines.remove(at);
                    bar.finish_and_clear();
                    bars.remove(&bar);
                }
                Ok(())
            }
            Self::Live { bars, lines } => {
                let found = lines.iter().find(|(name, _)| *name == line.name);
                let bar = match found {
                    Some((_, bar)) => bar,
                    None => {
                        lines.push((line.name.clone(), bars.add(bar(&line.name))));
                        &lines[lines.len() - 1].1
                    }
                };
                bar.set_message(escape::field(&line.text));
                Ok(())
            }
            Self::Plain { .. } if line.kind != Kind::Notice => Ok(()),
            Self::Plain { last } => {
                if last.get(&line.name) == Some(&line.text) {
                    return Ok(());
                }
                last.insert(line.name.clone(), line.text.clone());
                out::line(&format!("{}: {}", line.name, escape::field(&line.text)))
            }
        }
    }

    /// Prints the final message.
    pub(super) fn end(&mut self, text: &str) -> CliResult<()> {
        match self {
            Self::Quiet => Ok(()),
            Self::Live { bars, .. } => Ok(bars.println(text)?),
            Self::Plain { .. } => out::line(text),
        }
    }
}

impl Drop for Screen {
    /// The final state stays on the terminal.
    fn drop(&mut self) {
        if let Self::Live { lines, .. } = self {
            lines.iter().for_each(|(_, bar)| bar.abandon());
        }
    }
}

fn bar(name: &str) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix}: {msg}");
    let bar = ProgressBar::new_spinner().with_prefix(escape::field(name));
    // The template above is a constant that parses; a bar without it would still work.
    if let Ok(style) = style { bar.with_style(style) } else { bar }
}
