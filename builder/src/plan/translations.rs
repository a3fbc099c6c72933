//! The gettext catalogues that a Python app's build compiles.

use std::path::{Path, PathBuf};

use super::files::Selection;
use super::launch::Step;
use crate::diagnostics::{Origin, Report};
use crate::facts::Facts;

/// The names in the image of the `.po` files that have no `.mo` file.
pub(super) fn find(facts: &Facts, files: &Selection, report: &mut Report) -> Vec<PathBuf> {
    let is_source = |name: &Path| {
        name.extension().is_some_and(|end| end == "po")
            && name.parent().is_some_and(|parent| parent.ends_with("LC_MESSAGES"))
            && !files.contains_key(&name.with_extension("mo"))
    };
    let found = files.iter().filter(|(name, path)| is_source(name) && facts.has_file(path));
    let names = Vec::from_iter(found.map(|(name, _)| name.clone()));
    if let Some(first) = names.first() {
        let origin = Origin::file(first.to_string_lossy());
        report.choose("translations", format!("{} to compile", names.len()), &origin);
    }
    names
}

/// Whether compiling them is all that the step does.
pub(super) fn are_compiled_by(step: &Step) -> bool {
    let words = step.texts();
    words.contains(&"compilemessages")
        || words.windows(2).any(|pair| matches!(pair, ["pybabel" | "translate", "compile"]))
}
