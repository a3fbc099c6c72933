//! An app of several components, as an image published with `spin registry push` describes it.
//!
//! The image store parses and validates it; the runtime routes requests and resolves variables.
//! A *template* is text in which `{{ name }}` stands for one of the app's variables.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Digest, EventTrigger, MqttBroker, TriggerKind, WorkloadKind};

/// An app. It has HTTP routes, event triggers or both, or else one command.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct App {
    /// The components that a trigger uses. A command app has exactly one, and an app whose routes
    /// all have static responses has none.
    pub components: Vec<AppComponent>,
    /// The public HTTP routes. A command app has none.
    pub routes: Vec<AppRoute>,
    /// The prefix of every route, without a trailing slash; usually empty.
    pub base_path: String,
    /// The variables that templates may use, by name.
    pub variables: BTreeMap<String, AppVariable>,
    /// The name in its manifest.
    #[serde(default)]
    pub name: String,
    /// The version in its manifest.
    #[serde(default)]
    pub version: Option<String>,
    /// Its Redis, MQTT and cron triggers.
    #[serde(default)]
    pub events: Vec<EventTrigger>,
    /// How many components, at the end of the list, have no trigger besides those.
    #[serde(default)]
    pub event_only_components: usize,
    /// The broker of its MQTT triggers.
    #[serde(default)]
    pub mqtt_broker: MqttBroker,
    /// Set for a static site, which has neither components nor routes.
    #[serde(default)]
    pub site: Option<StaticSite>,
}

/// The settings of a static site. Their JSON is the config of its image.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StaticSite {
    /// The file that is served for a page that does not exist, relative to the site's root.
    pub fallback: Option<String>,
}

impl StaticSite {
    /// Where a task has the site's files.
    pub const DIRECTORY: &str = "/site";
}

impl App {
    /// Its triggers in order of precedence, each with the indexes of the components that it invokes.
    /// Never empty.
    pub fn triggers(&self) -> Vec<(TriggerKind, Vec<usize>)> {
        let mut triggers: BTreeMap<TriggerKind, BTreeSet<usize>> = BTreeMap::new();
        for event in &self.events {
            triggers.entry(event.kind()).or_default().insert(event.component);
        }
        let others = self.components.len().saturating_sub(self.event_only_components);
        if self.events.is_empty() && self.routes.is_empty() && others == 1 {
            triggers.insert(TriggerKind::Command, BTreeSet::from([0]));
        } else if self.events.is_empty() || !self.routes.is_empty() || others > 0 {
            triggers.insert(TriggerKind::Http, (0..others).collect());
        }
        triggers.into_iter().map(|(kind, invoked)| (kind, Vec::from_iter(invoked))).collect()
    }

    /// How the swarm treats its tasks, which follows from its first trigger.
    pub fn workload_kind(&self) -> WorkloadKind {
        self.triggers()[0].0.workload_kind()
    }

    /// For each name that sets one of the app's variables, the indices of the components that can
    /// read that variable. A variable that only allowed hosts and triggers use has no readers.
    pub fn variable_readers(&self) -> BTreeMap<String, BTreeSet<usize>> {
        let mut by_variable: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
        for (index, component) in self.components.iter().enumerate() {
            let templates = component.variables.values();
            let openings = templates.flat_map(|template| template.split("{{").skip(1));
            for (name, _) in openings.filter_map(|rest| rest.split_once("}}")) {
                by_variable.entry(name.trim()).or_default().insert(index);
            }
        }
        let mut by_source: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
        for variable in self.variables.keys() {
            let readers = by_variable.remove(variable.as_str()).unwrap_or_default();
            for source in AppVariable::source_names(variable) {
                by_source.entry(source).or_default().extend(&readers);
            }
        }
        by_source
    }
}

/// One component of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppComponent {
    /// Its name, unique in the app.
    pub id: String,
    /// The digest of its WebAssembly.
    pub digest: Digest,
    /// Its environment variables. The service's own take precedence.
    pub environment: BTreeMap<String, String>,
    /// The variables that it can read: a template for each name.
    pub variables: BTreeMap<String, String>,
    /// Its read-only files: the digest of the content for each path relative to `/`.
    pub files: BTreeMap<String, Digest>,
    /// Templates of the destinations it may connect to, such as `https://*.example.com:443`. They
    /// only narrow the service's egress rules. An empty list allows no destination.
    pub allowed_hosts: Vec<String>,
    /// The names of the key-value stores that it may open.
    pub key_value_stores: Vec<String>,
    /// The names of the SQLite databases that it may open.
    pub databases: Vec<String>,
    /// The names of the language models that it may call.
    #[serde(default)]
    pub ai_models: Vec<String>,
    /// If it is a command that handles requests through WAGI, the template of its arguments.
    #[serde(default)]
    pub wagi_argv: Option<String>,
}

impl AppComponent {
    /// A component with no settings and no permissions.
    pub fn new(id: impl Into<String>, digest: Digest) -> Self {
        Self {
            id: id.into(),
            digest,
            environment: BTreeMap::new(),
            variables: BTreeMap::new(),
            files: BTreeMap::new(),
            allowed_hosts: Vec::new(),
            key_value_stores: Vec::new(),
            databases: Vec::new(),
            ai_models: Vec::new(),
            wagi_argv: None,
        }
    }

    /// The trigger whose export it must have, so that `trigger` can invoke it.
    pub fn export_for(&self, trigger: TriggerKind) -> TriggerKind {
        let is_wagi = trigger == TriggerKind::Http && self.wagi_argv.is_some();
        if is_wagi { TriggerKind::Command } else { trigger }
    }
}

/// An HTTP route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppRoute {
    /// The [pattern](crate::RoutePattern) as written: `/exact`, `/users/:id` or `/prefix/...`.
    pub pattern: String,
    /// The handler of matching requests.
    pub handler: RouteHandler,
}

/// The handler of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteHandler {
    /// The component at this index of [`App::components`].
    Component(usize),
    /// A fixed response.
    Static {
        /// The status code.
        status: u16,
        /// The headers.
        headers: Vec<(String, String)>,
        /// The body.
        body: String,
    },
}

/// A variable that an app declares.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AppVariable {
    /// The value if the service sets none. A variable without a default is required.
    pub default: Option<String>,
    /// Whether the value must stay out of logs and errors.
    pub secret: bool,
}

impl AppVariable {
    /// The names of the secrets, configs and environment variables that set the variable `name`,
    /// in order of precedence: `SPIN_VARIABLE_NAME`, `name` and `NAME`.
    pub fn source_names(name: &str) -> [String; 3] {
        let upper = name.to_ascii_uppercase();
        [format!("SPIN_VARIABLE_{upper}"), name.to_owned(), upper]
    }
}
