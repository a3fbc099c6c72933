//! Files such as `.env.example` that a JavaScript app reads. No image has their values, since people
//! fill them with real keys.

use crate::diagnostics::{Origin, Report, warnings};
use crate::facts::Facts;

pub(crate) const EXAMPLE: &str = ".env.example";
const NAMES: [&str; 4] = [".env.defaults", EXAMPLE, ".env.sample", ".env.template"];

/// Those that the entry point takes values from.
fn loaded(facts: &Facts, entry: &str) -> Vec<&'static str> {
    let text = facts.text(entry).unwrap_or_default();
    let loads = |line: &&str| {
        ["loadEnvFile(", "path:"].iter().any(|it| line.contains(it))
            && !line.trim_start().starts_with(['/', '*'])
    };
    let is_loaded = |name: &&str| {
        let is_own = facts.entry(name.as_ref()).is_some_and(|it| it.link.is_none());
        is_own && text.lines().filter(loads).any(|line| line.contains(*name))
    };
    NAMES.into_iter().filter(is_loaded).collect()
}

/// Names those that are not among the stack's `private` files.
pub(super) fn warn(
    facts: &Facts,
    entry: &str,
    private: &[std::path::PathBuf],
    report: &mut Report,
) {
    for name in
        loaded(facts, entry).into_iter().filter(|it| !private.contains(&facts.root.join(it)))
    {
        report.warn(&Origin::file(entry), warnings::env_file_read(name));
    }
}

/// The file without its values and comments, which is all that dotenv-safe reads of it.
pub(crate) fn only_names(text: &str) -> String {
    let (mut names, mut quote) = (String::new(), None::<char>);
    for line in text.lines() {
        if let Some(open) = quote {
            quote = quote.filter(|_| !line.contains(open));
        } else if let Some((name, value)) =
            line.trim().trim_start_matches("export ").split_once('=')
            && name.trim().chars().all(|it| it.is_ascii_alphanumeric() || "_.-".contains(it))
        {
            names.extend([name.trim(), "=\n"]);
            let first = value.trim().chars().next();
            quote = first.filter(|it| "\"'`".contains(*it) && value.matches(*it).count() == 1);
        }
    }
    names
}
