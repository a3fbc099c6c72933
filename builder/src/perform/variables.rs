//! Reads what a server without a compose file inherits from this machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::diagnostics::Result;
use crate::facts::{Disk, Facts, LocalDisk, Purpose};
use crate::plan::stack::withheld::{self, Inherited};
use crate::plan::{rust, scope};

/// The variables that the server in `directory` would get on this machine, if its code or its own
/// `[env]` names them. `exported` has the shell's, without a value if that is not UTF-8.
pub fn inherited_variables(
    directory: &Path,
    exported: &BTreeMap<String, Option<String>>,
) -> Result<Vec<Inherited>> {
    let top = Facts::read(directory, Purpose::Build, &scope::of_project(""))?;
    let Some(language) = withheld::language(&top) else { return Ok(Vec::new()) };
    let whole = || Facts::read(directory, Purpose::Build, &scope::of_server(false));
    let whole = rust::names_tokio(&top).then(whole).transpose()?;
    let path = |name: &str| exported.get(name)?.as_ref().map(PathBuf::from);
    let home = path("CARGO_HOME").or_else(|| Some(path("HOME")?.join(".cargo")));
    let places = top.root.ancestors().map(|it| it.join(".cargo")).chain(home);
    let places = Vec::from_iter(places.filter(|_| rust::names_tokio(&top)));
    let settings = rust::environment::settings(&places, &|it| LocalDisk.text(it));
    Ok(withheld::inherited(
        (whole.as_ref().unwrap_or(&top), directory),
        language,
        exported,
        &settings,
    ))
}
