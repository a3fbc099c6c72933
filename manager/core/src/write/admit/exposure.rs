//! Compares a service's mounts, secrets and configs with the files of its image.
//!
//! | situation | result |
//! |---|---|
//! | `expose_files` names a component or a path that does not exist | refused |
//! | `expose_files` is set, and the image is not a Spin app | note |
//! | A volume or a secret that a component sees lies among the component's files | note |
//! | So does a templated config that includes a secret | note |
//! | The component sees that secret or config only because `expose_files` has no path | danger |
//! | No component of a Spin app can read a secret, config or volume | note |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    App, AppComponent, ConfigSpec, FileExposure, FileTemplates, MountKind, Note, Result,
    ServiceSpec, TEMPLATE_DRIVER_LABEL, Warnings, excerpt,
};
use skep_template::Template;

use super::Action;
use crate::query::live::live_versions;
use crate::query::secrets::current_version;
use crate::state::path::{self, CONFIGS_DIR, SECRETS_DIR};
use crate::state::{Key, View, warnings};

/// How many warnings one service gets. An app can have 100 components and 1,000 mounts.
const WARNINGS_MAX: usize = 16;

/// Given a component's index and a path, the directory of the component's files that contains it.
type EnclosingDirectory<'a> = &'a dyn Fn(usize, &str) -> Option<String>;

/// The components that read each variable, by their indexes.
type Readers = BTreeMap<String, BTreeSet<usize>>;

/// The absolute paths at which a service places something.
struct Targets {
    volumes: Vec<String>,
    secrets: Vec<String>,
    configs: Vec<String>,
    /// The configs that include a secret.
    templates: Vec<String>,
}

/// Whether [`check_exposure`] has anything to check, so that the image is worth opening.
pub fn may_expose_files(spec: &ServiceSpec) -> bool {
    let targets = Targets::of(spec);
    !targets.volumes.is_empty()
        || targets.files().next().is_some()
        || spec.has_option(FileExposure::LABEL)
}

/// The paths of a service's templated configs that include a secret. The configs that are `deployed`
/// with the service replace stored ones of the same name.
pub fn secret_templates(view: &View, spec: &ServiceSpec, deployed: &[ConfigSpec]) -> Vec<String> {
    let in_request = |name: &str| deployed.iter().find(|config| config.name == name);
    let mut component = spec.task.component.clone();
    current_version::follow(view, &mut component, |_, name: &str| in_request(name).is_some());
    // One config can have many targets, and is parsed once.
    let mut names = BTreeSet::from_iter(component.configs.iter().map(|it| it.name.as_str()));
    names.retain(|name| match in_request(name) {
        Some(config) => includes_secret(config),
        None => view.config_named(name).is_some_and(|config| includes_secret(&config.spec)),
    });
    let templates = component.configs.iter().filter(|it| names.contains(it.name.as_str()));
    templates.filter_map(|it| path::absolute(CONFIGS_DIR, &it.target.name).ok()).collect()
}

/// The live versions with [`secret_templates`] of the services that a rotation has updated.
pub fn updated_template_users<'a>(view: &'a View, actions: &[Action]) -> Vec<&'a ServiceSpec> {
    let services = actions.iter().filter_map(|action| match action.key {
        Key::Service(id) => view.service(id),
        _ => None,
    });
    let specs = services.flat_map(|service| live_versions(view, service)).map(|it| &**it.spec);
    specs.filter(|spec| !secret_templates(view, spec, &[]).is_empty()).collect()
}

/// An admitted template calls `secret` if it does not parse without that function.
fn includes_secret(config: &ConfigSpec) -> bool {
    let others = Vec::from_iter(FileTemplates::FUNCTIONS.into_iter().filter(|it| *it != "secret"));
    config.labels.contains_key(TEMPLATE_DRIVER_LABEL)
        && Template::parse_file(&String::from_utf8_lossy(&config.data), &others).is_err()
}

/// Returns the warnings for a service whose image is `app`, or else a single component.
pub fn check_exposure(
    spec: &ServiceSpec,
    app: Option<&App>,
    enclosing: EnclosingDirectory<'_>,
) -> Result<Warnings> {
    check_exposure_with_templates(spec, app, enclosing, Vec::new())
}

/// Like [`check_exposure`], and treats the result of [`secret_templates`] as secrets.
pub fn check_exposure_with_templates(
    spec: &ServiceSpec,
    app: Option<&App>,
    enclosing: EnclosingDirectory<'_>,
    templates: Vec<String>,
) -> Result<Warnings> {
    let label = FileExposure::LABEL;
    let exposed = FileExposure::parse_list(spec.labels.get(label).map_or("", String::as_str))?;
    let targets = Targets { templates, ..Targets::of(spec) };
    let mut dangers = Vec::new();
    let mut notes: Vec<_> = match app {
        Some(app) => {
            let mounts = spec.task.component.mounts.iter();
            let mounts = Vec::from_iter(mounts.filter_map(|it| path::mount_point(&it.target).ok()));
            let paths: Vec<_> = targets.files().chain(mounts.iter().map(String::as_str)).collect();
            exposed.iter().try_for_each(|entry| entry.check(app, &paths))?;
            let served = served_files(spec, app, &targets, &exposed, enclosing);
            dangers = served.dangers;
            let unseen = unseen_files(spec, app, &targets, &exposed);
            served.notes.into_iter().chain(unseen).take(WARNINGS_MAX + 1).collect()
        }
        None => {
            let unused = (!exposed.is_empty()).then(|| warnings::exposure_without_app(label));
            let secrets = targets.confidential();
            let served = targets.mounts().chain(secrets).filter_map(|(kind, path)| {
                Some(served_warning(kind, path, &enclosing(0, path)?, "the image"))
            });
            unused.into_iter().chain(served).take(WARNINGS_MAX + 1).collect()
        }
    };
    if let Some(last) = notes.get_mut(WARNINGS_MAX) {
        *last = warnings::further_files();
    }
    dangers.truncate(WARNINGS_MAX);
    let notes = notes.into_iter().map(|note| warnings::of_service(&spec.name, note)).collect();
    Ok(Warnings { notes, dangers })
}

/// Whether the component at `index` can open the secret or config at `path`.
fn sees(app: &App, exposed: &[FileExposure], readers: &Readers, index: usize, path: &str) -> bool {
    let component = &app.components[index];
    let is_named = exposed.iter().any(|it| it.component == component.id && it.path.is_none());
    let is_permitted = readers_of(readers, path).is_none_or(|all| all.contains(&index));
    is_listed(exposed, component, path)
        || (is_permitted && (is_named || component.files.is_empty()))
}

fn is_listed(exposed: &[FileExposure], component: &AppComponent, path: &str) -> bool {
    exposed.iter().any(|it| it.component == component.id && it.path.as_deref() == Some(path))
}

fn sees_mount(component: &AppComponent, exposed: &[FileExposure], path: &str) -> bool {
    let mut entries = exposed.iter().filter(|entry| entry.component == component.id);
    component.files.is_empty() || entries.any(|it| it.path.as_ref().is_none_or(|it| it == path))
}

/// The volumes and secrets that lie among the files of a component which sees them.
fn served_files(
    spec: &ServiceSpec,
    app: &App,
    targets: &Targets,
    exposed: &[FileExposure],
    enclosing: EnclosingDirectory<'_>,
) -> Warnings {
    let (readers, mut found) = (app.variable_readers(), Warnings::default());
    for (index, component) in app.components.iter().enumerate().filter(|it| !it.1.files.is_empty())
    {
        let (id, owner) = (shown(&component.id), format!("component `{}`", shown(&component.id)));
        let mounts = targets.mounts().filter(|it| sees_mount(component, exposed, it.1));
        let secrets = targets.confidential().filter(|it| sees(app, exposed, &readers, index, it.1));
        let placed = mounts
            .map(|it| (it, true))
            .chain(secrets.map(|it| (it, is_listed(exposed, component, it.1))));
        for ((kind, path), is_stated) in placed {
            let is_full =
                if is_stated { found.notes.len() } else { found.dangers.len() } > WARNINGS_MAX;
            match (!is_full).then(|| enclosing(index, path)).flatten() {
                None => {}
                Some(directory) if is_stated => {
                    found.notes.push(served_warning(kind, path, &directory, &owner))
                }
                Some(directory) => found.dangers.push(warnings::served_secret(
                    &spec.name,
                    kind,
                    shown(path),
                    shown(&directory),
                    &id,
                )),
            }
        }
    }
    found
}

/// The files and volumes that no component can open.
fn unseen_files(
    spec: &ServiceSpec,
    app: &App,
    targets: &Targets,
    exposed: &[FileExposure],
) -> Vec<Note> {
    let readers = &app.variable_readers();
    // The node reads a store's password, a language model's token and a private CA itself.
    let skep_api::ServiceOptions { connections, stores, blobs, llm, .. } = &**spec.options();
    let passwords = stores.values().filter_map(|it| it.redis.as_ref()?.password_file.as_ref());
    let passwords = passwords.chain(blobs.iter().map(|it| &it.credentials_path));
    let passwords = Vec::from_iter(passwords.chain(llm.iter().flat_map(|it| &it.token_path)));
    let unread = targets.files().filter(|path| {
        readers_of(readers, path).is_none()
            && !connections.iter().any(|settings| settings.has_ca_at(path))
            && passwords.iter().all(|password| *password != path)
            && !(0..app.components.len()).any(|index| sees(app, exposed, readers, index, path))
    });
    let unread = unread.map(|path| {
        let path = shown(path);
        warnings::unread_file(path)
    });
    let unseen = targets.volumes.iter().filter(|path| {
        !app.components.is_empty()
            && *path != skep_api::BLOBS_DIRECTORY
            && !app.components.iter().any(|it| sees_mount(it, exposed, path))
    });
    let unseen = unseen.map(|path| {
        let path = shown(path);
        warnings::unread_volume(path)
    });
    unread.chain(unseen).take(WARNINGS_MAX + 1).collect()
}

/// The components that read the variable which the file at `path` sets, if it sets one.
fn readers_of<'a>(readers: &'a Readers, path: &str) -> Option<&'a BTreeSet<usize>> {
    readers.get(path.rsplit('/').next()?)
}

fn served_warning(kind: &str, path: &str, directory: &str, owner: &str) -> Note {
    warnings::served_file(kind, shown(path), shown(directory), owner)
}

fn shown(text: &str) -> String {
    excerpt(text).escape_debug().to_string()
}

impl Targets {
    /// Leaves out invalid targets, which admission refuses.
    fn of(spec: &ServiceSpec) -> Self {
        let component = &spec.task.component;
        let mounts = component.mounts.iter();
        let volumes = mounts.filter(|mount| !matches!(mount.kind, MountKind::Tmpfs { .. }));
        let secrets = component.secrets.iter().map(|secret| &secret.target.name);
        let configs = component.configs.iter().map(|config| &config.target.name);
        Self {
            volumes: volumes.filter_map(|mount| path::mount_point(&mount.target).ok()).collect(),
            secrets: secrets.filter_map(|name| path::absolute(SECRETS_DIR, name).ok()).collect(),
            configs: configs.filter_map(|name| path::absolute(CONFIGS_DIR, name).ok()).collect(),
            templates: Vec::new(),
        }
    }

    fn mounts(&self) -> impl Iterator<Item = (&'static str, &String)> {
        self.volumes.iter().map(|path| ("volume", path))
    }

    fn confidential(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let templates = self.templates.iter().map(|path| ("included secret", path));
        self.secrets.iter().map(|path| ("secret", path)).chain(templates)
    }

    fn files(&self) -> impl Iterator<Item = &str> {
        self.secrets.iter().chain(&self.configs).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{
        AppComponent, AppVariable, ConfigRef, Digest, FileTarget, Id, Mount, SecretRef,
    };

    use super::*;

    /// Two components with files in `/srv`. `api` reads the variable `key`.
    fn app() -> App {
        let mut app = App::default();
        app.variables.insert("key".into(), AppVariable::default());
        for id in ["api", "site"] {
            let mut component = AppComponent::new(id, Digest([0; 32]));
            component.files.insert("srv/page".into(), Digest([0; 32]));
            app.components.push(component);
        }
        app.components[0].variables.insert("key".into(), "{{ key }}".into());
        app
    }

    fn check(app: Option<&App>, secret: &str, volume: &str, option: &str) -> Result<Vec<String>> {
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        spec.labels.insert(FileExposure::LABEL.into(), option.into());
        let component = &mut spec.task.component;
        let target =
            FileTarget { name: secret.into(), uid: "0".into(), gid: "0".into(), mode: 0o444 };
        component.secrets.push(SecretRef { id: Id::from_u128(1), name: "s".into(), target });
        let kind = MountKind::Volume { source: None, labels: BTreeMap::new(), subpath: None };
        component.mounts.push(Mount { kind, target: volume.into(), read_only: false });
        check_exposure(&spec, app, &|_, path| path.starts_with("/srv/").then(|| "/srv".into()))
            .map(|it| Note::texts(it.into_notes()))
    }

    #[test]
    fn a_deploy_warns_about_files_that_may_be_served_or_that_no_component_can_open() {
        let app = app();
        let served = "the secret at `/srv/key` lies inside `/srv`, which holds files of";
        for (app, secret, volume, option, expected) in [
            (None, "key", "/data", "", &[][..]),
            (None, "/srv/key", "/data", "", &[served]),
            (None, "key", "/srv//data/", "", &["the volume at `/srv/data` lies inside `/srv`"]),
            (None, "key", "/data", "site", &["has no effect"]),
            (Some(&app), "/srv/key", "/data", "site", &[]),
            (Some(&app), "/srv/key", "/data", "api", &["files of component `api`"]),
            (
                Some(&app),
                "/srv/key",
                "/data",
                "site:/srv/key,api:/data",
                &["files of component `site`"],
            ),
            (Some(&app), "key", "/srv/data", "", &["add `COMPONENT:/srv/data`"]),
            (Some(&app), "key", "/srv/data", "site:/srv/data,api:/tmp", &["component `site`"]),
            (Some(&app), "other", "/data", "api:/data", &["add `COMPONENT:/run/secrets/other`"]),
            (Some(&app), "other", "/data", "api", &[]),
        ] {
            let warnings = check(app, secret, volume, option).expect("admitted");
            assert_eq!(warnings.len(), expected.len(), "{secret} {volume} {option}: {warnings:?}");
            for (warning, text) in warnings.iter().zip(expected) {
                assert!(
                    warning.starts_with("service web: ") && warning.contains(text),
                    "{warning}"
                );
            }
        }
    }

    #[test]
    fn a_template_that_includes_a_secret_counts_as_a_secret() {
        let (view, app) = (crate::Store::new().view(), app());
        let mut spec = ServiceSpec::default();
        spec.labels.insert(FileExposure::LABEL.into(), "site".into());
        let target =
            FileTarget { name: "/srv/c".into(), uid: "0".into(), gid: "0".into(), mode: 0o444 };
        spec.task.component.configs.push(ConfigRef {
            id: Id::from_u128(1),
            name: "c".into(),
            target,
        });
        for (label, text, expected) in [
            (TEMPLATE_DRIVER_LABEL, r#"{{ secret "key" }}"#, 1),
            (TEMPLATE_DRIVER_LABEL, r#"{{ if env "A" }}{{ "key" | secret }}{{ end }}"#, 1),
            (TEMPLATE_DRIVER_LABEL, r#"secret {{ env "secret" }}"#, 0),
            ("other", r#"{{ secret "key" }}"#, 0),
        ] {
            let labels = [(label.to_owned(), "golang".to_owned())].into();
            let configs = [ConfigSpec { name: "c".into(), labels, data: Vec::from(text).into() }];
            for app in [None, Some(&app)] {
                let templates = secret_templates(&view, &spec, &configs);
                let warnings = check_exposure_with_templates(
                    &spec,
                    app,
                    &|_, _| Some("/srv".into()),
                    templates,
                )
                .expect("admitted");
                let mut warnings = warnings.into_notes();
                warnings.retain(|it| it.contains("secret at `/srv/c` lies inside `/srv`"));
                assert_eq!(warnings.len(), expected, "{text}");
            }
        }
    }

    #[test]
    fn the_option_names_only_existing_components_and_files() {
        for (option, reason) in [
            ("api, sight", "`sight` is not a component of the app"),
            ("site:/key", "`/key` is not the target of one of the service's secrets"),
            ("site:key", "an absolute path"),
            (":/run/secrets/key", "must be a component's ID"),
        ] {
            let error = check(Some(&app()), "key", "/data", option).expect_err(option);
            assert!(error.message.contains(reason), "{error}");
        }
    }
}
