//! A service's variables: its own, those of its files, and the deployer's (semantics part 12.3).

use std::collections::BTreeMap;

use crate::budget::Budget;
use crate::load::{Compat, Options, ReadFile, read, text_of};
use crate::model::{EnvFile, Service};
use crate::spec::dotenv;
use crate::{ComposeError, Dialect, path};

type Variables = BTreeMap<String, Option<String>>;

/// Merges a service's `env_file`s in order, then its own variables, and fills missing or empty
/// values from the deployer's environment. So it does for build arguments without a value.
///
/// The compose specification keeps an explicit value, even if empty.
pub(crate) fn resolve(
    service: &mut Service,
    options: &Options,
    dialect: Dialect,
    budget: &Budget<'_>,
) -> Result<(), ComposeError> {
    let deployer = &options.env;
    let mut all = Variables::new();
    for file in &service.env_file {
        for (name, value) in read_env_file(file, options, dialect, budget)? {
            budget.charge_texts(value.iter().chain([&name]))?;
            all.insert(name, value);
        }
    }
    all.append(&mut service.environment);
    for (name, value) in &mut all {
        let missing =
            value.as_ref().is_none_or(|it| it.is_empty() && dialect.rules().inherits_empty_values);
        if missing && let Some(own) = deployer.get(name) {
            budget.charge_texts([own])?;
            *value = Some(own.clone());
        }
    }
    service.environment = all;
    // `docker stack deploy` builds nothing.
    for (name, value) in service.build.args.iter_mut().filter(|_| options.compat != Compat::Swarm) {
        if value.is_none()
            && let Some(own) = deployer.get(name)
        {
            budget.charge_texts([own])?;
            *value = Some(own.clone());
        }
    }
    Ok(())
}

pub(crate) fn read_env_file(
    file: &EnvFile,
    options: &Options,
    dialect: Dialect,
    files: &dyn ReadFile,
) -> Result<Vec<(String, Option<String>)>, ComposeError> {
    let path = path::absolute(&options.working_dir, &file.path);
    let bytes = match files.read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !file.required => {
            return Ok(Vec::new());
        }
        Ok(bytes) => bytes,
        Err(_) => read(files, &path)?,
    };
    match (dialect.rules().has_literal_env_files, file.format.as_str()) {
        (true, _) | (false, "raw") => parse_env_file(&bytes, &path, &options.env),
        (false, "") => {
            let parsed = dotenv::read(&bytes, &path, &options.env)?;
            Ok(parsed.into_iter().map(|(name, value)| (name, Some(value))).collect())
        }
        (false, format) => {
            Err(ComposeError::new(format!("unsupported env_file format {format:?}"))
                .hint("use `raw`, or omit it"))
        }
    }
}

/// Parses literal `NAME=value` lines, without quotes or variables. A bare `NAME` takes the
/// deployer's value, or is skipped if unset.
pub(crate) fn parse_env_file(
    bytes: &[u8],
    path: &str,
    deployer: &BTreeMap<String, String>,
) -> Result<Vec<(String, Option<String>)>, ComposeError> {
    let wrong = |line: usize, why: String| {
        let error = ComposeError::new(format!("invalid env file ({path}): {why}"));
        error.in_file(path).on_line(line + 1)
    };
    let mut out = Vec::new();
    let mut size = dotenv::Size::default();
    for (index, line) in text_of(bytes, path)?.lines().map(str::trim_start).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = match line.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (line, None),
        };
        if name.is_empty() {
            return Err(wrong(index, format!("no variable name on line '{line}'")));
        }
        if name.trim_end_matches([' ', '\t']).is_empty() || name.contains([' ', '\t']) {
            return Err(wrong(index, format!("variable '{name}' contains whitespaces"))
                .hint("write NAME=value, without spaces before the `=`"));
        }
        if let Some(value) = value.or(deployer.get(name).map(String::as_str)) {
            size.add(value.len()).map_err(|why| wrong(index, why))?;
            out.push((name.to_owned(), Some(value.to_owned())));
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<(String, Option<String>)>, ComposeError> {
        let deployer = [("OWN".to_owned(), "mine".to_owned())].into();
        parse_env_file(text.as_bytes(), "/p/.env", &deployer)
    }

    #[test]
    fn a_build_argument_without_a_value_takes_that_of_the_env_file() {
        struct Dotenv;
        impl ReadFile for Dotenv {
            fn read(&self, _: &str) -> std::io::Result<Vec<u8>> {
                Ok(b"A=file\nB=file\nC=file".to_vec())
            }
        }
        let text = "services: {web: {build: {context: ., args: [A, B, C=, D]}}}";
        for compat in [Compat::Both, Compat::Spec] {
            let env = [("B".to_owned(), "shell".to_owned())].into();
            let options = Options { env, compat, working_dir: "/p".into(), ..Options::default() };
            let loaded = crate::load(&[crate::SourceFile { name: "a", text }], &options, &Dotenv);
            let build = &loaded.expect("it is valid").project.services["web"].build;
            let values = Vec::from_iter(build.args.values().map(Option::as_deref));
            assert_eq!(values, [Some("file"), Some("shell"), Some(""), None]);
        }
    }

    #[test]
    fn values_are_literal_and_bare_names_are_the_deployers() {
        let text = "\u{feff}A=1\r\n # no\n\n  B = x # y\n";
        assert_eq!(
            parse(text).expect_err("a blank in a name").message,
            "invalid env file (/p/.env): variable 'B ' contains whitespaces"
        );
        let text = "\u{feff}A=1\r\n # no\n\n  B=\"x\" # $y\nOWN\nNOBODYS\nC=";
        let some = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
        assert_eq!(
            parse(text),
            Ok(vec![some("A", "1"), some("B", "\"x\" # $y"), some("OWN", "mine"), some("C", "")])
        );
        assert_eq!(
            parse("=x").expect_err("no name").message,
            "invalid env file (/p/.env): no variable name on line '=x'"
        );
    }
}
