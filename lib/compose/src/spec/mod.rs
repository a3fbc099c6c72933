//! The parts of loading that only the compose specification has. They follow its reference
//! implementation, compose-go.

#[cfg(test)]
mod corpus;
pub(crate) mod dotenv;
pub(crate) mod label_file;
pub(crate) mod lower;
pub(crate) mod order;
pub(crate) mod paths;

use std::collections::BTreeMap;

use crate::budget::Budget;
use crate::{ComposeError, ReadFile, load, path};

/// The variables of `.env`, or of the files that stand in for it, under those of the environment.
pub(crate) fn with_env_files(
    env: BTreeMap<String, String>,
    dir: &str,
    files: &[String],
    read_file: &dyn ReadFile,
) -> Result<BTreeMap<String, String>, ComposeError> {
    let budget = Budget::new(read_file);
    let mut found = env.clone();
    let mut add = |bytes: &[u8], path: &str| {
        let mut variables = dotenv::read(bytes, path, &found)?;
        budget.charge_texts(variables.keys().chain(variables.values()))?;
        variables.retain(|name, _| !env.contains_key(name));
        found.extend(variables);
        Ok::<(), ComposeError>(())
    };
    if files.is_empty() {
        let path = path::absolute(dir, ".env");
        match read_file.read(&path) {
            Ok(bytes) => add(&bytes, &path)?,
            // Such an error is a limit or a broken link.
            Err(error) if error.kind() == std::io::ErrorKind::Other => {
                return Err(ComposeError::new(format!("open {path}: {error}")));
            }
            // Python's virtual environments often have this name.
            Err(error) if error.kind() == std::io::ErrorKind::IsADirectory => {}
            Err(_) if read_file.has_entry(&path) => add(&load::read(read_file, &path)?, &path)?,
            Err(_) => {}
        }
    }
    for file in files {
        let path = path::absolute(dir, file);
        add(&load::read(read_file, &path)?, &path)?;
    }
    found.remove("");
    Ok(found)
}
