//! `include`: imports projects that have their own directories and variables.

use std::rc::Rc;

use serde_json::{Map, Value};

use super::{File, Loader, Scope, Source, file_name};
use crate::spec::with_env_files;
use crate::{ComposeError, path};

/// The longest directory of an included project: it is prefixed to every relative path.
const DIRECTORY_BYTES_MAX: usize = 1024;
const SECTIONS: [&str; 6] = ["services", "models", "networks", "volumes", "secrets", "configs"];

impl Loader<'_> {
    /// Adds a file's includes to its own definitions.
    pub(super) fn include(
        &mut self,
        root: &mut Value,
        file: &File,
        scope: &Scope,
    ) -> Result<(), ComposeError> {
        let Some(root) = root.as_object_mut() else { return Ok(()) };
        let Some(Value::Array(entries)) = root.remove("include") else { return Ok(()) };
        for (index, entry) in entries.iter().enumerate() {
            let at = ["include".to_owned(), index.to_string()];
            let (sources, inner) = match self.included(entry, scope) {
                Ok(found) => found,
                Err(error) => return Err(self.in_file(error.at(&at), file)),
            };
            let model = self.merged_tree(sources, &inner)?;
            import(model, root).map_err(|error| self.in_file(error.at(&at), file))?;
        }
        Ok(())
    }

    fn included(&self, entry: &Value, scope: &Scope) -> Result<(Vec<Source>, Scope), ComposeError> {
        let texts = |value: Option<&Value>| -> Vec<String> {
            match value {
                Some(Value::String(text)) => vec![text.clone()],
                Some(Value::Array(items)) => {
                    items.iter().filter_map(|item| item.as_str().map(str::to_owned)).collect()
                }
                _ => Vec::new(),
            }
        };
        let files = match entry {
            Value::String(_) => texts(Some(entry)),
            long => texts(long.get("path")),
        };
        let paths: Vec<String> =
            files.iter().map(|file| path::absolute(&scope.dir, file)).collect();
        let Some(first) = paths.first() else {
            return Err(ComposeError::new("`include` needs a path"));
        };
        if scope.chain.contains(first) {
            let chain = [scope.chain.as_slice(), std::slice::from_ref(first)].concat();
            return Err(ComposeError::new(format!(
                "include cycle detected:\n{}",
                chain.join("\n include ")
            )));
        }
        let dir = match entry.get("project_directory").and_then(Value::as_str) {
            Some(dir) => path::absolute(&scope.dir, dir),
            None => path::absolute(
                "/",
                first[..first.len() - file_name(first).len()].trim_end_matches('/'),
            ),
        };
        if dir.len() > DIRECTORY_BYTES_MAX {
            return Err(ComposeError::new(format!(
                "a project directory may have at most {DIRECTORY_BYTES_MAX} bytes in its path"
            )));
        }
        let env_files: Vec<String> = texts(entry.get("env_file"))
            .iter()
            .map(|file| path::absolute(&scope.dir, file))
            .collect();
        let env = (*scope.env).clone();
        let env = Rc::new(with_env_files(env, &dir, &env_files, self.budget)?);
        self.budget.charge_texts(env.keys().chain(env.values()))?;
        let sources = paths.iter().map(|path| Source::read(self.budget, path));
        let sources = sources.collect::<Result<_, _>>()?;
        Ok((sources, Scope { dir, env, chain: scope.chain.clone() }))
    }
}

/// Imports new definitions; identical duplicates are allowed.
fn import(model: Value, root: &mut Map<String, Value>) -> Result<(), ComposeError> {
    let Value::Object(mut model) = model else { return Ok(()) };
    for section in SECTIONS {
        let Some(Value::Object(found)) = model.remove(section) else { continue };
        let own = root.entry(section).or_insert_with(|| Value::Object(Map::new()));
        if own.is_null() {
            *own = Value::Object(Map::new());
        }
        let Some(own) = own.as_object_mut() else { continue };
        for (name, entry) in found {
            match own.get(&name) {
                None => {
                    own.insert(name, entry);
                }
                Some(there) if *there == entry => {}
                Some(_) => {
                    return Err(ComposeError::new(format!(
                        "{section}.{name} conflicts with imported resource"
                    ))
                    .hint("rename one of them, or merge the file with another -c"));
                }
            }
        }
    }
    Ok(())
}
