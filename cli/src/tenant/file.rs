//! The file of `tenant apply`.
//!
//! `tenants` is a list of names or of mappings with a `name`, or a mapping from names to settings.
//! `defaults` applies to each of them. Settings are named as their flags are.

use std::path::Path;

use serde_yaml::Value;
use skep_api::excerpt;

use crate::args::TenantSettings;
use crate::error::{CliError, CliResult};

type Tenants = Vec<(String, TenantSettings)>;

pub(super) fn parse(path: &Path, text: &str) -> CliResult<Tenants> {
    tenants(text).map_err(|reason| {
        let hint = match text.lines().position(|line| line.contains('\u{a0}')) {
            Some(line) => format!("line {} has a non-breaking space; use a plain space", line + 1),
            None => "for example `tenants: [ann, {name: bob, tasks: 20}]`".to_owned(),
        };
        CliError::new(format!("{}: {reason}", path.display())).hint(hint)
    })
}

/// Hands each of `stacks` over to the tenant that the file gives it to.
pub(super) fn adopt(tenants: &mut Tenants, stacks: &[String]) -> CliResult<()> {
    // A file is applied again later, when a stack of that name may be another one.
    if let Some((name, _)) = tenants.iter().find(|(_, settings)| settings.0.contains_key("adopt")) {
        return Err(CliError::new(format!("{}: `adopt` cannot be set in a file", excerpt(name)))
            .hint("use `skep tenant apply --adopt STACK FILE`"));
    }
    for stack in stacks {
        let owner = tenants.iter_mut().find(|(name, settings)| {
            let lists = settings.0.get("stacks").into_iter().flatten();
            name == stack || lists.flat_map(|list| list.split(',')).any(|own| own.trim() == stack)
        });
        let (_, settings) = owner.ok_or_else(|| {
            CliError::flag("--adopt", stack, &"no tenant in the file has this stack")
                .hint("add it to the `stacks` of a tenant")
        })?;
        settings.0.entry("adopt".to_owned()).or_default().push(stack.clone());
    }
    Ok(())
}

fn tenants(text: &str) -> Result<Tenants, String> {
    let mut file: Value = serde_yaml::from_str(text).map_err(|error| error.to_string())?;
    file.apply_merge().map_err(|error| error.to_string())?;
    for key in file.as_mapping().into_iter().flat_map(|file| file.keys()) {
        let key = scalar(key).unwrap_or_default();
        if !["defaults", "tenants"].contains(&key.as_str()) && !key.starts_with("x-") {
            return Err(format!(
                "unknown key `{}`; expected `defaults` or `tenants`",
                excerpt(&key)
            ));
        }
    }
    let defaults = settings(&file["defaults"]).map_err(|reason| format!("defaults: {reason}"))?;
    let entries: Vec<(Value, Value)> = match file["tenants"].clone() {
        Value::Mapping(entries) => entries.into_iter().collect(),
        Value::Sequence(entries) => entries.into_iter().map(split_name).collect(),
        _ => return Err("`tenants` must be a list or a mapping".to_owned()),
    };
    let tenant = |((name, own), number): ((Value, Value), usize)| {
        // YAML reads `1e3` and `0x10` as numbers, and their spelling is lost.
        let Value::String(name) = name else {
            return Err(format!(
                "tenant {number} needs a name, as in `- {{name: ann, tasks: 3}}`; put quotes around a number"
            ));
        };
        let own = settings(&own).map_err(|reason| format!("{}: {reason}", excerpt(&name)))?;
        let mut all = defaults.clone();
        all.0.extend(own.0);
        Ok((name, all))
    };
    entries.into_iter().zip(1..).map(tenant).collect()
}

fn split_name(entry: Value) -> (Value, Value) {
    match entry {
        Value::Mapping(mut own) => (own.remove("name").unwrap_or_default(), Value::Mapping(own)),
        name => (name, Value::Null),
    }
}

fn settings(value: &Value) -> Result<TenantSettings, String> {
    let mut settings = TenantSettings::default();
    if value.is_null() {
        return Ok(settings);
    }
    for (key, value) in value.as_mapping().ok_or("expected a mapping of settings")? {
        let name = scalar(key).ok_or("a setting has no name")?.replace('_', "-");
        let values = value.as_sequence().map_or(std::slice::from_ref(value), Vec::as_slice);
        let values = values.iter().map(scalar).collect::<Option<_>>();
        let values = values.ok_or_else(|| format!("`{name}` needs a value or a list of values"))?;
        if settings.0.insert(name.clone(), values).is_some() {
            return Err(format!("`{name}` is specified twice"));
        }
    }
    Ok(settings)
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.trim().to_owned()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_mappings_and_anchors_give_the_same_tenants() {
        let expected = tenants("tenants: {ann: {api-rate: '5'}, bob: {api-rate: '9'}}").unwrap();
        assert_eq!(expected[1].1.0["api-rate"], ["9"]);
        for text in [
            "defaults: {api_rate: 5}\ntenants: [ann, {name: bob, api-rate: 9}]",
            "defaults: {api-rate: 5}\ntenants:\n  ann:\n  bob: {api-rate: [9]}",
            "x-a: &a {api-rate: 5}\ntenants: {ann: *a, bob: {<<: *a, api-rate: 9}}",
        ] {
            assert_eq!(tenants(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_stack_is_handed_over_by_the_flag_only_and_to_its_tenant_only() {
        let mut listed = tenants("tenants: [ann, {name: bob, stacks: [lab, demo]}, eve]").unwrap();
        assert!(adopt(&mut listed, &["other".to_owned()]).is_err());
        assert!(adopt(&mut listed, &["ann", "lab"].map(str::to_owned)).is_ok());
        let adopted = listed.iter().map(|(_, of)| of.0.get("adopt").map(|all| all.join(",")));
        assert_eq!(Vec::from_iter(adopted), [Some("ann".into()), Some("lab".into()), None]);
        assert!(adopt(&mut tenants("tenants: [{name: ann, adopt: ann}]").unwrap(), &[]).is_err());
    }

    #[test]
    fn errors_name_their_cause() {
        for (text, cause) in [
            ("", "must be a list"),
            ("default: {}\ntenants: []", "unknown key `default`"),
            ("tenants: {ann: {}, ann: {}}", "duplicate"),
            ("tenants: [ann, 0x10]", "tenant 2 needs a name"),
            ("tenants: {ann: {tasks: }}", "ann: `tasks` needs a value"),
            ("tenants: {ann: {api-rate: 1, api_rate: 2}}", "specified twice"),
        ] {
            assert!(tenants(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
