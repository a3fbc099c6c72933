//! The triggers that invoke a component for messages and at scheduled times.
//!
//! An [`App`] lists its triggers. Managers keep a [`TriggerSummary`] of each image that has some, and
//! divide the work among a service's tasks with a [`TriggerGrant`].

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{App, Time, TriggerKind};

/// A trigger of an app that is not for HTTP or a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventTrigger {
    /// The index of its component in [`App::components`].
    pub component: usize,
    /// Where its events come from.
    pub source: EventSource,
}

/// The source of a trigger's events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventSource {
    /// A channel of a Redis server.
    Redis {
        /// The template of the server's URL.
        address: String,
        /// The template of the channel's name.
        channel: String,
    },
    /// A topic filter at the app's [`MqttBroker`].
    Mqtt {
        /// The template of the filter.
        topic: String,
        /// The quality of service: 0, 1 or 2.
        qos: u8,
    },
    /// A cron expression in UTC that starts with a seconds field.
    Cron(String),
}

/// The broker of an app's MQTT triggers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MqttBroker {
    /// The template of its URL.
    pub address: String,
    /// The template of the user name; empty for none.
    pub username: String,
    /// The template of the password; empty for none.
    pub password: String,
    /// The keep-alive interval; zero for the default.
    pub keep_alive_secs: u16,
}

/// What managers need to know of an image's event triggers. Its JSON is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TriggerSummary {
    /// Whether it has an MQTT trigger.
    pub mqtt: bool,
    /// Whether it has a Redis trigger.
    pub redis: bool,
    /// Its cron triggers.
    pub cron: BTreeSet<CronTrigger>,
}

/// Identifies a cron trigger across the versions of an app.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CronTrigger {
    /// The name of its component.
    pub component: String,
    /// Its expression.
    pub expression: String,
}

/// One run of a cron trigger, which the leader has given to a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CronRun {
    /// The trigger.
    pub trigger: CronTrigger,
    /// The date at which it was due.
    pub due: Time,
    /// How often the task had been restarted. A later start of the task must not repeat the run.
    pub restarts: u64,
}

/// How the latest run of a cron trigger has ended in one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CronOutcome {
    /// The run.
    pub run: CronRun,
    /// Whether its handler failed.
    pub has_failed: bool,
}

impl CronOutcome {
    /// The outcome of `run`.
    pub const fn new(run: CronRun, has_failed: bool) -> Self {
        Self { run, has_failed }
    }
}

/// A task's share of its service's event triggers. It changes while the task runs.
///
/// It is also sent to confined processes, whose format cannot skip fields.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TriggerGrant {
    /// Names the tasks that share messages: the ID of their service.
    pub group: String,
    /// Whether every task handles every message.
    pub delivers_to_all: bool,
    /// How often a failing handler is called for one MQTT message; zero for no limit.
    pub attempts: u32,
    /// Whether an attempt counts only if another message has succeeded since the previous one. An
    /// outage of a database then drops no message.
    pub outlasts_outages: bool,
    /// The MQTT session that the task may use. No other running task has it.
    pub session: Option<String>,
    /// Whether it is the one task that subscribes at a broker without shared subscriptions.
    pub is_primary: bool,
    /// The MQTT sessions without a task, which this one must unsubscribe and empty.
    pub abandoned_sessions: BTreeSet<String>,
    /// Whether another task is about to take over the sessions that this one gives up.
    pub hands_over: bool,
    /// Whether the service is gone, so that the broker should forget the task's sessions.
    pub ends_sessions: bool,
    /// The latest cron runs that are this task's.
    pub cron_runs: Vec<CronRun>,
    /// If the service scales with its load, the two durations of its [`Sleeps`](crate::Sleeps).
    pub load_reports: Option<(Duration, Duration)>,
}

impl EventTrigger {
    /// A trigger for the component with this index.
    pub fn new(component: usize, source: EventSource) -> Self {
        Self { component, source }
    }

    /// Its kind.
    pub fn kind(&self) -> TriggerKind {
        match self.source {
            EventSource::Redis { .. } => TriggerKind::Redis,
            EventSource::Mqtt { .. } => TriggerKind::Mqtt,
            EventSource::Cron(_) => TriggerKind::Cron,
        }
    }
}

impl TriggerSummary {
    /// Whether the image has no event trigger.
    pub fn is_empty(&self) -> bool {
        !self.has_messages() && self.cron.is_empty()
    }

    /// Whether the image has a trigger that subscribes at a server.
    pub fn has_messages(&self) -> bool {
        self.mqtt || self.redis
    }
}

impl CronTrigger {
    /// The trigger of the named component.
    pub fn new(component: &str, expression: &str) -> Self {
        Self { component: component.to_owned(), expression: expression.to_owned() }
    }
}

impl CronRun {
    /// A run for a task that was restarted `restarts` times.
    pub fn new(trigger: CronTrigger, due: Time, restarts: u64) -> Self {
        Self { trigger, due, restarts }
    }
}

impl TriggerGrant {
    /// The default of [`Self::attempts`], which [outlasts outages](Self::outlasts_outages).
    pub const ATTEMPTS_DEFAULT: u32 = 10;
    /// How long a broker keeps an MQTT session without a connection.
    pub const SESSION_EXPIRY: Duration = Duration::from_secs(24 * 3600);
}

impl App {
    /// What managers need to know of its event triggers.
    pub fn trigger_summary(&self) -> TriggerSummary {
        let mut summary = TriggerSummary::default();
        for EventTrigger { component, source } in &self.events {
            match source {
                EventSource::Redis { .. } => summary.redis = true,
                EventSource::Mqtt { .. } => summary.mqtt = true,
                EventSource::Cron(expression) => {
                    let component = &self.components[*component].id;
                    summary.cron.insert(CronTrigger::new(component, expression));
                }
            }
        }
        summary
    }
}
