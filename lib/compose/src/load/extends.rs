//! `extends`: a service that overrides another one, of the same file or another.

use std::rc::Rc;

use serde_json::Value;

use super::{File, Loader, Scope, Source, file_name};
use crate::{ComposeError, merge, path};

/// How many services may extend each other in a row. Each may add its lists to those before it, so
/// that this bounds how much a file can grow by being read.
const CHAIN_MAX: usize = 32;

impl Loader<'_> {
    /// A file's tree in which every service has what it extends.
    pub(super) fn with_extends(
        &mut self,
        file: &Rc<File>,
        scope: &Scope,
    ) -> Result<Value, ComposeError> {
        let mut root = file.root.clone();
        let Some(services) = root.get_mut("services").and_then(Value::as_object_mut) else {
            return Ok(root);
        };
        for (name, service) in services.iter_mut() {
            if service.get("extends").is_some() {
                *service = self.extended(file, name, scope, &mut Vec::new())?;
            }
        }
        Ok(root)
    }

    fn extended(
        &mut self,
        file: &Rc<File>,
        name: &str,
        scope: &Scope,
        chain: &mut Vec<(String, String)>,
    ) -> Result<Value, ComposeError> {
        let at = ["services".to_owned(), name.to_owned()];
        self.budget
            .charge_tree(&file.root["services"][name])
            .map_err(|error| self.in_file(error.at(&at), file))?;
        let mut service = file.root["services"][name].clone();
        let extends = service.as_object_mut().and_then(|service| service.remove("extends"));
        let (base_name, base_file) = match &extends {
            Some(Value::String(base)) => (base.as_str(), None),
            Some(Value::Object(map)) => (
                map.get("service").and_then(Value::as_str).unwrap_or_default(),
                map.get("file").and_then(Value::as_str),
            ),
            _ => return Ok(service),
        };
        let here = [at[0].clone(), at[1].clone(), "extends".to_owned()];
        let link = (file.name.clone(), name.to_owned());
        if chain.contains(&link) {
            chain.push(link);
            return Err(self.in_file(cycle_error(chain).at(&here), file));
        }
        chain.push(link);
        if chain.len() > CHAIN_MAX {
            let why = format!("an `extends` chain may have at most {CHAIN_MAX} services");
            return Err(self.in_file(ComposeError::new(why).at(&here), file));
        }
        let base = match base_file {
            None => Rc::clone(file),
            Some(path) => self.base_file(path, file, scope).map_err(|error| {
                let error = if error.path.is_empty() { error.at(&here) } else { error };
                self.in_file(error, file)
            })?,
        };
        if base.root.get("services").and_then(|services| services.get(base_name)).is_none() {
            let error = ComposeError::new(format!(
                "cannot extend service {name:?} in {}: service {base_name:?} not found{}",
                file.name,
                base_file.map_or(String::new(), |path| format!(" in {path}")),
            ));
            return Err(self.in_file(error.at(&here), file));
        }
        let base = self.extended(&base, base_name, scope, chain)?;
        merge::trees(base, service, &file.marks, &at).map_err(|error| self.in_file(error, file))
    }

    fn base_file(
        &mut self,
        named: &str,
        from: &File,
        scope: &Scope,
    ) -> Result<Rc<File>, ComposeError> {
        let path = path::absolute(&from.dir, named);
        let key = (path.clone(), scope.dir.clone());
        if let Some(file) = self.base_files.get(&key) {
            return Ok(Rc::clone(file));
        }
        let source = Source::read(self.budget, &path)?;
        let dir = path[..path.len() - file_name(&path).len()].trim_end_matches('/').to_owned();
        let dir = if dir.is_empty() { "/".to_owned() } else { dir };
        let file = Rc::new(self.file(source, &Scope { dir, ..scope.clone() })?);
        self.base_files.insert(key, Rc::clone(&file));
        Ok(file)
    }
}

fn cycle_error(chain: &[(String, String)]) -> ComposeError {
    let mut text = "Circular reference:".to_owned();
    for (index, (file, service)) in chain.iter().enumerate() {
        let verb = if index == 0 { "" } else { "extends " };
        text.push_str(&format!("\n  {verb}{service} in {file}"));
    }
    ComposeError::new(text)
}
