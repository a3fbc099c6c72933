//! Spin's locked application: the JSON document that `spin registry push` publishes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::IgnoredAny;
use skep_api::{
    App, AppComponent, AppRoute, AppVariable, CollectMap, Digest, EventTrigger, RouteHandler,
    RoutePattern,
};

use super::invalid;
use super::spin_events::{self, CRON_TRIGGERS_MAX, MESSAGE_TRIGGERS_MAX, Table};
use crate::NotRunnable;
use crate::blobs::digest_of;
use crate::name::excerpt;

/// The most components of an app. Each is compiled before a task starts.
const COMPONENTS_MAX: usize = 100;
/// The most triggers of an app. A request is matched against all routes.
const TRIGGERS_MAX: usize = 1000;
/// The requirements of an app or a component that nodes meet. Middleware is composed at the push.
const HOST_REQUIREMENTS: [&str; 2] = ["local_service_chaining", MIDDLEWARE];
const MIDDLEWARE: &str = "middleware";
/// The arguments of a WAGI command whose manifest states none.
const WAGI_ARGV: &str = "${SCRIPT_NAME} ${ARGS}";

/// A parsed app.
#[derive(Debug, Default)]
pub(crate) struct SpinApp {
    pub(crate) app: App,
    /// The content of small files, which have no layer.
    pub(crate) inline: BTreeMap<Digest, Vec<u8>>,
    /// The capabilities that a node needs for it, besides those for its components' imports.
    pub(crate) needs: BTreeSet<String>,
}

/// Parses an app, and refuses by name whatever it needs that is not supported.
pub(crate) fn read_app(bytes: &[u8]) -> Result<SpinApp, NotRunnable> {
    let locked: Locked =
        serde_json::from_slice(bytes).map_err(|error| invalid("Spin application", &error))?;
    check(&locked).and_then(|()| convert(locked)).map_err(NotRunnable::Config)
}

fn check(locked: &Locked) -> Result<(), String> {
    if locked.spin_lock_version > 1 {
        return Err(format!("Spin lock version {} is not supported", locked.spin_lock_version));
    }
    if locked.components.len() > COMPONENTS_MAX {
        return Err(format!("it has more than {COMPONENTS_MAX} components"));
    }
    if locked.triggers.len() > TRIGGERS_MAX {
        return Err(format!("it has more than {TRIGGERS_MAX} triggers"));
    }
    let types = || locked.triggers.iter().map(|trigger| trigger.trigger_type.as_str());
    let is_known =
        |name: &str| matches!(name, "http" | "command") || spin_events::TYPES.contains(&name);
    if let Some(other) = types().find(|name| !is_known(name)) {
        let other = excerpt(other);
        return Err(format!(
            "it needs the `{other}` trigger; only `http`, `command`, `redis`, `mqtt` and `cron` \
             are supported"
        ));
    }
    if types().filter(|name| *name == "cron").count() > CRON_TRIGGERS_MAX {
        return Err(format!("it has more than {CRON_TRIGGERS_MAX} cron triggers"));
    }
    if types().filter(|name| matches!(*name, "redis" | "mqtt")).count() > MESSAGE_TRIGGERS_MAX {
        return Err(format!("it has more than {MESSAGE_TRIGGERS_MAX} Redis and MQTT triggers"));
    }
    if locked.triggers.len() > 1 && types().any(|name| name == "command") {
        return Err("a `command` trigger must be the app's only trigger".to_owned());
    }
    let of_components = locked.components.iter().flat_map(|component| &component.host_requirements);
    let required = locked.host_requirements.iter().chain(of_components);
    let required = required.filter(|(_, level)| *level != "optional").map(|(name, _)| name);
    let required = required.filter(|name| !HOST_REQUIREMENTS.contains(&name.as_str()));
    let unknown = locked.must_understand.iter().filter(|name| !name.ends_with("host_requirements"));
    match required.chain(unknown).next() {
        Some(name) => Err(format!("it needs the unsupported Spin feature `{}`", excerpt(name))),
        None => Ok(()),
    }
}

fn convert(locked: Locked) -> Result<SpinApp, String> {
    let mut spin = SpinApp::default();
    let is_http = locked.triggers.iter().all(|trigger| trigger.trigger_type != "command");
    let mut unused = locked
        .components
        .into_iter()
        .map(|component| (component.id.clone(), component))
        .collect_map();
    let is_event = |trigger: &Trigger| spin_events::TYPES.contains(&trigger.trigger_type.as_str());
    let (events, others): (Vec<_>, Vec<_>) = locked.triggers.into_iter().partition(is_event);
    for Trigger { trigger_config: config, .. } in others {
        let wagi_argv = config.executor.map(Executor::wagi_argv).transpose()?.flatten();
        let handler = match (config.component, config.static_response) {
            (Some(id), None) => {
                let index = use_component(&mut spin, &mut unused, &id)?;
                if wagi_argv.is_some() {
                    spin.app.components[index].wagi_argv = wagi_argv;
                }
                RouteHandler::Component(index)
            }
            (None, Some(response)) => RouteHandler::Static {
                status: response.status_code.unwrap_or(200),
                headers: response.headers.into_iter().collect(),
                body: response.body.unwrap_or_default(),
            },
            _ => return Err("a trigger needs either a component or a static response".to_owned()),
        };
        match config.route.filter(|_| is_http) {
            Some(Route::Public(pattern)) => spin.app.routes.push(AppRoute { pattern, handler }),
            Some(Route::Private { private: Some(false) }) => {
                return Err("a route must be a path or `{ private = true }`".to_owned());
            }
            Some(Route::Private { .. }) | None => {}
        }
    }
    convert_events(&mut spin, &mut unused, events, &locked.metadata)?;
    let is_invoked = !spin.app.routes.is_empty() || !spin.app.events.is_empty();
    if !is_invoked && (is_http || spin.app.components.is_empty()) {
        return Err("it needs a public route or a command, or another trigger".to_owned());
    }
    spin.app.name = locked.metadata.name.unwrap_or_default();
    spin.app.version = locked.metadata.version;
    let base = locked.metadata.triggers.http.base.or(locked.metadata.trigger.base);
    spin.app.base_path = base.unwrap_or_default().trim_end_matches('/').to_owned();
    for (name, Variable { default, secret }) in locked.variables {
        spin.app.variables.insert(name, AppVariable { default, secret });
    }
    check_routes(&spin.app)?;
    Ok(spin)
}

/// The index of a component, which is converted when a trigger first names it.
fn use_component(
    spin: &mut SpinApp,
    unused: &mut BTreeMap<String, Component>,
    id: &str,
) -> Result<usize, String> {
    if let Some(component) = unused.remove(id) {
        let converted = convert_component(component, &mut spin.inline)
            .map_err(|reason| format!("component `{}` {reason}", excerpt(id)))?;
        spin.app.components.push(converted);
    }
    let index = spin.app.components.iter().position(|component| component.id == id);
    index.ok_or_else(|| format!("a trigger names the unknown component `{}`", excerpt(id)))
}

/// Adds the event triggers, after the components of all other triggers.
fn convert_events(
    spin: &mut SpinApp,
    unused: &mut BTreeMap<String, Component>,
    triggers: Vec<Trigger>,
    metadata: &AppMetadata,
) -> Result<(), String> {
    let others = spin.app.components.len();
    for Trigger { trigger_type: kind, trigger_config: config } in triggers {
        let id = config.component.ok_or_else(|| format!("a `{kind}` trigger needs a component"))?;
        // An app with one type of trigger may have its settings only in the older place.
        let shared = metadata.triggers.others.get(&kind).unwrap_or(&metadata.trigger.others);
        let source = spin_events::source(&kind, &id, &config.others, shared)?;
        if kind == "mqtt" {
            spin.app.mqtt_broker = spin_events::broker(shared)?;
        }
        let component = use_component(spin, unused, &id)?;
        spin.app.events.push(EventTrigger::new(component, source));
        spin.needs.insert(format!("trigger:{kind}"));
    }
    spin.app.event_only_components = spin.app.components.len() - others;
    Ok(())
}

/// Refuses an invalid pattern.
fn check_routes(app: &App) -> Result<(), String> {
    for route in &app.routes {
        let pattern = RoutePattern::parse(&format!(
            "{}/{}",
            app.base_path,
            route.pattern.trim_start_matches('/')
        ));
        pattern.map_err(|error| error.message)?;
    }
    Ok(())
}

fn convert_component(
    locked: Component,
    inline: &mut BTreeMap<Digest, Vec<u8>>,
) -> Result<AppComponent, String> {
    if !locked.dependencies.is_empty() || !locked.trigger_dependencies.is_empty() {
        return Err("has dependencies that are not composed; push it with `--compose`".to_owned());
    }
    let mut component = AppComponent::new(locked.id, locked.source.digest()?);
    for file in locked.files {
        let digest = match &file.inline {
            None => file.digest()?,
            Some(text) => {
                let content = crate::auth::decode(text).ok_or("has a file that is not base64")?;
                let digest = digest_of(&content);
                inline.insert(digest, content);
                digest
            }
        };
        component.files.insert(file.path, digest);
    }
    let metadata = locked.metadata;
    component.environment = locked.env;
    component.variables = locked.config;
    component.key_value_stores = metadata.key_value_stores.unwrap_or_default();
    component.databases = metadata.databases.unwrap_or_default();
    component.ai_models = metadata.ai_models.unwrap_or_default();
    component.allowed_hosts = metadata.allowed_outbound_hosts.unwrap_or_default();
    // Spin 1 listed hosts for HTTP only, and ignored their scheme.
    for host in metadata.allowed_http_hosts.iter().flatten() {
        let host = host.split_once("://").map_or(host.as_str(), |(_, rest)| rest);
        let host = if host == "insecure:allow-all" { "*:*" } else { host.trim_end_matches('/') };
        component.allowed_hosts.extend([format!("http://{host}"), format!("https://{host}")]);
    }
    Ok(component)
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Locked {
    spin_lock_version: u32,
    must_understand: Vec<String>,
    host_requirements: BTreeMap<String, String>,
    metadata: AppMetadata,
    variables: BTreeMap<String, Variable>,
    triggers: Vec<Trigger>,
    components: Vec<Component>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct AppMetadata {
    name: Option<String>,
    version: Option<String>,
    trigger: HttpSettings,
    triggers: TriggerSettings,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct TriggerSettings {
    http: HttpSettings,
    #[serde(flatten)]
    others: BTreeMap<String, Table>,
}

#[derive(Deserialize, Default)]
struct HttpSettings {
    base: Option<String>,
    #[serde(flatten)]
    others: Table,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Variable {
    default: Option<String>,
    secret: bool,
}

#[derive(Deserialize)]
struct Trigger {
    trigger_type: String,
    trigger_config: TriggerConfig,
}

#[derive(Deserialize)]
struct TriggerConfig {
    component: Option<String>,
    route: Option<Route>,
    executor: Option<Executor>,
    static_response: Option<StaticResponse>,
    /// The settings of an event trigger.
    #[serde(flatten)]
    others: Table,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Route {
    Public(String),
    Private { private: Option<bool> },
}

#[derive(Deserialize)]
struct Executor {
    r#type: String,
    argv: Option<String>,
    entrypoint: Option<String>,
}

impl Executor {
    /// The template of a WAGI command's arguments; `None` for an ordinary handler.
    fn wagi_argv(self) -> Result<Option<String>, String> {
        match (self.r#type.as_str(), self.entrypoint.as_deref()) {
            ("http" | "spin", _) => Ok(None),
            ("wagi", None | Some("_start")) => {
                Ok(Some(self.argv.unwrap_or_else(|| WAGI_ARGV.to_owned())))
            }
            ("wagi", Some(other)) => {
                Err(format!("a WAGI entrypoint must be `_start`, not `{}`", excerpt(other)))
            }
            (other, _) => Err(format!("it needs the unsupported `{}` executor", excerpt(other))),
        }
    }
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct StaticResponse {
    status_code: Option<u16>,
    headers: BTreeMap<String, String>,
    body: Option<String>,
}

#[derive(Deserialize)]
struct Component {
    id: String,
    source: Content,
    #[serde(default)]
    metadata: ComponentMetadata,
    #[serde(default)]
    env: BTreeMap<String, String>,
    #[serde(default)]
    files: Vec<Content>,
    #[serde(default)]
    config: BTreeMap<String, String>,
    #[serde(default)]
    dependencies: BTreeMap<String, IgnoredAny>,
    #[serde(default)]
    trigger_dependencies: BTreeMap<String, IgnoredAny>,
    #[serde(default)]
    host_requirements: BTreeMap<String, String>,
}

#[derive(Deserialize, Default)]
struct ComponentMetadata {
    allowed_outbound_hosts: Option<Vec<String>>,
    allowed_http_hosts: Option<Vec<String>>,
    key_value_stores: Option<Vec<String>>,
    databases: Option<Vec<String>>,
    ai_models: Option<Vec<String>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Content {
    digest: String,
    inline: Option<String>,
    path: String,
}

impl Content {
    fn digest(&self) -> Result<Digest, String> {
        self.digest
            .parse()
            .map_err(|_| format!("has the invalid digest `{}`", excerpt(&self.digest)))
    }
}
