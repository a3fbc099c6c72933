//! Moves the values of a Spin app's secret variables out of a service's spec, which viewers can read.
//!
//! | source of a variable with `secret = true` | result |
//! |---|---|
//! | an environment variable | a version of the secret `SERVICE.var.NAME`, whose target is that name |
//! | the same, but a secret or config of that name overrides it | removed |
//! | the same, but empty | stays: a secret cannot be empty |
//! | a config | refused, unless it is a template that includes a secret |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    App, AppVariable, Digest, Error, FileTarget, Id, IdGen, Result, STACK_LABEL, SecretBytes,
    SecretRef, SecretSpec, ServiceSpec, TEMPLATE_DRIVER_LABEL,
};

use super::action::Actions;
use super::name::FILE_NAME_MAX;
use super::secret::admit_create_secret;
use crate::query::secrets::version::{self, Choice};
use crate::state::{Change, View};

/// Marks a secret that holds a variable's value, and names that variable.
pub(super) const VARIABLE_LABEL: &str = "skep.variable";
/// Leaves room for the suffix of a version.
const NAME_BYTES_MAX: usize = FILE_NAME_MAX - "-v1000000".len();

type AdmitService<'a> = dyn Fn(&View, ServiceSpec, &mut IdGen) -> Result<Vec<Change>> + 'a;

/// Applies the table, and returns the secrets to which `spec` now refers. `templates` are the paths
/// of its configs that include a secret.
pub fn take_secret_variables(
    spec: &mut ServiceSpec,
    app: &App,
    templates: &[String],
) -> Result<Vec<SecretSpec>> {
    let secret = app.variables.iter().filter(|(_, variable)| variable.secret);
    let sources = BTreeSet::from_iter(secret.flat_map(|(name, _)| AppVariable::source_names(name)));
    let (component, mut secrets) = (&mut spec.task.component, Vec::new());
    for source in sources {
        let sets = |path: &str| path.rsplit('/').next() == Some(source.as_str());
        let config = component.configs.iter().find(|it| sets(&it.target.name));
        if let Some(config) = config.filter(|_| !templates.iter().any(|path| sets(path))) {
            return Err(Error::invalid(format!(
                "service {}: config {} sets `{source}`, but the app declares that variable as \
                 secret, and viewers can read configs",
                spec.name, config.name
            ))
            .hint("make it a secret with the same target"));
        }
        let prefix = format!("{source}=");
        let value = component.env.iter().rev().find_map(|entry| entry.strip_prefix(&prefix));
        let value = value.map(str::to_owned).unwrap_or_default();
        let name = secret_name(&spec.name, &source);
        if component.env.iter().any(|entry| entry.starts_with(&prefix)) {
            component
                .secrets
                .retain(|it| !(it.target.name == source && it.name.starts_with(&name)));
        }
        if value.is_empty() {
            continue;
        }
        component.env.retain(|entry| !entry.starts_with(&prefix));
        if config.is_some() || component.secrets.iter().any(|it| sets(&it.target.name)) {
            continue;
        }
        let mut labels = BTreeMap::from([(VARIABLE_LABEL.to_owned(), source.clone())]);
        if value.contains("{{") {
            labels.insert(TEMPLATE_DRIVER_LABEL.to_owned(), "golang".to_owned());
        }
        let target = FileTarget { name: source, uid: "0".into(), gid: "0".into(), mode: 0o444 };
        component.secrets.push(SecretRef { id: Id::from_u128(0), name: name.clone(), target });
        secrets.push(SecretSpec { name, labels, data: SecretBytes::new(value.into_bytes()) });
    }
    Ok(secrets)
}

/// Admits one service of `stack`, which may be empty, with the result of [`take_secret_variables`].
/// In a deploy, those secrets join the stack's instead.
pub fn admit_with_secret_variables(
    view: &View,
    (stack, mut spec): (&str, ServiceSpec),
    secrets: &[SecretSpec],
    ids: &mut IdGen,
    admit: &AdmitService<'_>,
) -> Result<Vec<Change>> {
    if secrets.is_empty() {
        return admit(view, spec, ids);
    }
    let (mut acts, mut used) = (Actions::new(view), Vec::new());
    for secret in secrets {
        let (base, view) = (secret.name.as_str(), acts.view());
        let mut versions =
            version::secrets(&view, stack, base, |data| data == secret.data.expose());
        // Outside a deploy, a reference to the first version would get the newest.
        versions.iter_mut().skip(1).for_each(|older| older.same = false);
        let is_taken = |name: &str| view.secret_named(name).is_some();
        let (name, changes) = match version::choose(base, &versions, is_taken) {
            Choice::Keep(name) => (name, Vec::new()),
            Choice::Make(name) => {
                let name = if is_taken(&name) { version::next(base, &[], is_taken) } else { name };
                let mut new = SecretSpec { name: name.clone(), ..secret.clone() };
                version::label(&mut new.labels, &name, base);
                new.labels.extend((!stack.is_empty()).then(|| (STACK_LABEL.into(), stack.into())));
                (name, admit_create_secret(&view, new, ids)?.changes)
            }
        };
        drop(view);
        acts.add(changes);
        let references = spec.task.component.secrets.iter_mut();
        references.filter(|it| it.name == base).for_each(|it| it.name.clone_from(&name));
        used.push((base, name));
    }
    let kept = version::kept([&spec].into_iter());
    let changes = admit(&acts.view(), spec, ids)?;
    acts.add(changes);
    for (base, name) in used {
        let view = acts.view();
        let versions = version::secrets(&view, stack, base, |_| false);
        let surplus = version::surplus(&view, &versions, &name, kept);
        drop(view);
        acts.add(surplus.into_iter().map(|it| Change::Remove(it.key)).collect());
    }
    Ok(acts.finish().0)
}

/// A name that is too long, or not valid, ends with a hash instead.
fn secret_name(service: &str, source: &str) -> String {
    let name = format!("{service}.var.{source}");
    if name.len() <= NAME_BYTES_MAX && super::name::check_file(&name).is_ok() {
        return name;
    }
    let digest = Digest::of(name.as_bytes());
    let hash = u64::from_be_bytes(std::array::from_fn(|index| digest.0[index]));
    let start = String::from_iter(service.chars().take(NAME_BYTES_MAX - ".var.".len() - 16));
    format!("{start}.var.{hash:016x}")
}

#[cfg(test)]
mod tests {
    use skep_api::ConfigRef;

    use super::*;
    use crate::tests::{cluster, service_spec};
    use crate::{ServiceWrite, admit_create_service, admit_update_service};

    fn take(spec: &mut ServiceSpec, env: &str) -> Result<Vec<SecretSpec>> {
        let mut app = App::default();
        for (name, secret) in [("key", true), ("colour", false)] {
            app.variables.insert(name.into(), AppVariable { default: None, secret });
        }
        spec.task.component.env.extend(env.split_whitespace().map(str::to_owned));
        take_secret_variables(spec, &app, &[])
    }

    #[test]
    fn every_name_of_a_secret_variable_leaves_the_environment() {
        let mut spec = service_spec("web", &[]);
        let secrets = take(&mut spec, "SPIN_VARIABLE_KEY=a key=b key=c=d KEY= COLOUR=red").unwrap();
        assert_eq!(spec.task.component.env, ["KEY=", "COLOUR=red"]);
        let found = Vec::from_iter(secrets.iter().map(|it| (it.name.as_str(), it.data.expose())));
        assert_eq!(found, [("web.var.SPIN_VARIABLE_KEY", &b"a"[..]), ("web.var.key", b"c=d")]);

        spec.task.component.secrets[1].name = "own".into();
        assert!(take(&mut spec, "key=unused").unwrap().is_empty());
        assert_eq!(spec.task.component.env, ["KEY=", "COLOUR=red"]);
        let SecretRef { target, .. } = spec.task.component.secrets.remove(1);
        let config = ConfigRef { id: Id::from_u128(0), name: "plain".into(), target };
        spec.task.component.configs.push(config);
        assert!(take(&mut spec, "").unwrap_err().message.contains("config plain sets `key`"));
    }

    #[test]
    fn long_names_stay_valid_and_distinct() {
        let [a, b] = ["a", "b_"].map(|source| secret_name(&"s".repeat(63), source));
        assert!(a != b && a.len() == NAME_BYTES_MAX && super::super::name::check_file(&b).is_ok());
    }

    #[test]
    fn an_update_creates_a_version_only_for_a_new_value() {
        let mut swarm = cluster("node n1");
        for (value, expected) in [("a", ""), ("b", "-v2"), ("b", "-v2"), ("a", "-v3")] {
            let view = swarm.view();
            let old = view.service_named("web");
            let mut spec = old.map_or_else(|| service_spec("web", &[]), |it| (*it.spec).clone());
            let secrets = take(&mut spec, &format!("key={value}")).unwrap();
            let admit = |view: &View, spec, ids: &mut IdGen| match old {
                None => Ok(admit_create_service(view, spec, ids)?.changes),
                Some(old) => {
                    let write = ServiceWrite::Spec(Box::new(spec));
                    admit_update_service(view, old.id, old.meta.version, write)
                }
            };
            let changes =
                admit_with_secret_variables(&view, ("", spec), &secrets, &mut swarm.ids, &admit);
            swarm.apply(changes.unwrap());
            let view = swarm.view();
            let [used] = &view.service_named("web").unwrap().spec.task.component.secrets[..] else {
                panic!("expected one secret")
            };
            assert_eq!(used.name, format!("web.var.key{expected}"));
            assert_eq!(view.secret(used.id).unwrap().spec.data.expose(), value.as_bytes());
        }
    }
}
